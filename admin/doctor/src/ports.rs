//! Checks that this host's listeners accept connections, and that none is missing.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use futures::future::join_all;
use mailrook_admin_api::{Finding, Severity};
use tokio::{net::TcpStream, time::timeout};

use super::findings_builder::FindingsBuilder;

/// Connect timeout. Local connections are instant, so a server with a backlog this long is
/// effectively down.
const CONNECT_WITHIN: Duration = Duration::from_secs(3);

/// Services that most sites need, and the effect of their absence.
const NEEDED: [(&[&str], &str, Severity); 3] = [
    (&["smtp"], "remote hosts cannot deliver mail", Severity::Advice),
    (&["submissions", "submission"], "users cannot send mail", Severity::Advice),
    (&["imaps", "imap"], "users cannot read their mail", Severity::Advice),
];

pub(super) async fn examine(listeners: &[(&'static str, Option<SocketAddr>)]) -> Vec<Finding> {
    let bound = listeners.iter().filter_map(|(service, address)| Some((*service, (*address)?)));
    let tried =
        bound.map(|(service, address)| async move { (service, address, try_port(address).await) });
    let tried = join_all(tried).await;
    let services: Vec<&str> = listeners.iter().map(|(service, _)| *service).collect();
    judge(&services, &tried)
}

/// Reports the services that were skipped at startup.
pub(super) fn judge_skipped(services: &[&str]) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("ports", &"this machine");
    for service in services {
        notes.add(
            Severity::Advice,
            format!("There is no {service} listener: another program had its port at startup."),
            format!(
                "Stop that program and restart Mailrook, or set {service} in [listen] to another \
                 address, or to []."
            ),
        );
    }
    notes.into_findings()
}

/// Returns an address for connecting to a local listener: a wildcard address becomes loopback.
pub(super) fn reachable(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

pub(super) async fn try_port(address: SocketAddr) -> Result<(), String> {
    match timeout(CONNECT_WITHIN, TcpStream::connect(reachable(address))).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("connection timed out".to_owned()),
    }
}

fn judge(services: &[&str], tried: &[(&str, SocketAddr, Result<(), String>)]) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("ports", &"this machine");
    for (any_of, without, severity) in NEEDED {
        if !any_of.iter().any(|needed| services.contains(needed)) {
            notes.add(
                severity,
                format!(
                    "There is no {} listener: {without}, unless another node provides one.",
                    any_of[0]
                ),
                format!(
                    "Set `{}` in [listen], and make sure that `roles` includes \"front\" and \"proxy\".",
                    any_of[0]
                ),
            );
        }
    }
    let mut good = Vec::new();
    for (service, address, result) in tried {
        match result {
            Ok(()) => good.push(format!("{service} ({})", address.port())),
            Err(error) => notes.add(
                Severity::Broken,
                format!("{service} does not accept connections at {address}: {error}."),
                "Check the server's log; a packet filter can block even local connections.",
            ),
        }
    }
    if !good.is_empty() {
        good.dedup();
        notes.good(format!(
            "These listeners accept local connections: {}. Test from outside to see whether the \
         firewall allows remote clients.",
            good.join(", ")
        ));
    }
    notes.into_findings()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ports_answer_or_not() {
        let open = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let listeners = [("smtp", open.local_addr().ok()), ("imaps", Some(closed)), ("lmtp", None)];
        let found = examine(&listeners).await;
        let severities: Vec<_> = found.iter().map(|finding| finding.severity).collect();
        assert_eq!(severities, [Severity::Advice, Severity::Broken, Severity::Good]);
        assert!(found[0].found.contains("users cannot send mail"), "{found:?}");
    }
}
