//! Checks that this host can connect to port 25 of a remote host, which many providers block.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use mailrook_admin_api::{Finding, Severity};
use mailrook_dns::{
    DnsName,
    resolve::{LookupError, Resolve},
};
use mailrook_types::Domain;
use tokio::{io::AsyncReadExt, net::TcpStream, time::timeout};

use super::findings_builder::FindingsBuilder;

/// Greeting timeout. RFC 5321 §4.5.3.2.1 allows five minutes, which is too long for an interactive
/// check.
const GREETED_WITHIN: Duration = Duration::from_secs(20);

pub(super) async fn examine(dns: &dyn Resolve, host: &Domain) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("outbound", host);
    match addresses(dns, host).await {
        Ok(addresses) if addresses.is_empty() => notes.add(
            Severity::Broken,
            format!("{host} has no A or AAAA record, so port 25 was not tested."),
            "Specify a host from a domain's MX records, such as mx.example.net.",
        ),
        Ok(addresses) => {
            let greeted = timeout(GREETED_WITHIN, greeting(&addresses, 25)).await;
            let greeted = greeted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            return judge(host, &greeted);
        }
        Err(error) => notes.unknown(host, &error),
    }
    notes.into_findings()
}

/// Resolves a host name as the queue resolves a relay host, or parses an address literal.
async fn addresses(dns: &dyn Resolve, host: &Domain) -> Result<Vec<IpAddr>, LookupError> {
    let literal = host.as_str().trim_start_matches('[').trim_end_matches(']');
    if let Ok(address) = literal.trim_start_matches("ipv6:").parse() {
        return Ok(vec![address]);
    }
    let Ok(name) = DnsName::parse(host.as_str()) else {
        return Ok(Vec::new());
    };
    let lookups = dns.lookup_configured_host(&name).await;
    let answers = lookups.iter().flatten();
    let found: Vec<IpAddr> = answers.flat_map(|answer| answer.addresses()).collect();
    let mut errors = lookups.into_iter().filter_map(Result::err);
    match errors.find(|error| !error.is_not_found()) {
        Some(error) if found.is_empty() => Err(error),
        _ => Ok(found),
    }
}

async fn greeting(addresses: &[IpAddr], port: u16) -> io::Result<bool> {
    let peers: Vec<SocketAddr> = addresses.iter().map(|ip| (*ip, port).into()).collect();
    let mut stream = TcpStream::connect(&*peers).await?;
    let mut code = [0; 3];
    stream.read_exact(&mut code).await?;
    Ok(code == *b"220")
}

fn judge(host: &Domain, greeted: &io::Result<bool>) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("outbound", host);
    match greeted {
        Ok(true) => notes
            .good(format!("{host} responds on port 25: outbound SMTP works from this machine.")),
        Ok(false) => notes.add(
            Severity::Warning,
            format!(
                "{host} is reachable on port 25, but its greeting refuses service to this machine."
            ),
            "`mailrook queue list` shows its response once mail is queued for it. Check whether \
             this machine's address is on a block list.",
        ),
        Err(error) => notes.add(
            Severity::Broken,
            format!("{host} cannot be reached on port 25: {error}."),
            "If other hosts are unreachable too, your provider blocks outbound port 25: ask to \
             have it opened, or send through a relay host ([outgoing] route).",
        ),
    }
    notes.into_findings()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use mailrook_dns::resolve::RecordData;
    use mailrook_test_dns::FakeResolver;

    use super::*;

    #[tokio::test]
    async fn the_host_is_resolved_with_the_configured_resolver() {
        let dns = FakeResolver::new();
        dns.add("mx.test", RecordData::A([192, 0, 2, 1].into()));
        for (host, expected) in [
            ("mx.test", "192.0.2.1"),
            ("[192.0.2.2]", "192.0.2.2"),
            ("[IPv6:2001:db8::1]", "2001:db8::1"),
        ] {
            let found = addresses(&dns, &Domain::parse(host).unwrap()).await;
            assert_eq!(found.unwrap(), [expected.parse::<IpAddr>().unwrap()]);
        }
        let findings = examine(&dns, &Domain::parse("missing.test").unwrap()).await;
        let text = format!("{findings:?}");
        assert!(text.contains("no A or AAAA record"), "{text}");
        assert!(!text.contains("provider"), "{text}");
    }

    #[tokio::test]
    async fn a_greeting_shows_that_mail_can_leave() {
        for (said, expected) in
            [("220 hi\r\n", Some(true)), ("554 no\r\n", Some(false)), ("", None)]
        {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let port = listener.local_addr().unwrap().port();
            let server = std::thread::spawn(move || {
                listener.accept().unwrap().0.write_all(said.as_bytes()).unwrap()
            });
            let greeted = greeting(&[[127, 0, 0, 1].into()], port).await;
            server.join().unwrap();
            assert_eq!(greeted.as_ref().ok().copied(), expected, "{said:?}");
            let severity = judge(&Domain::parse("mx.test").unwrap(), &greeted)[0].severity;
            assert_eq!(severity == Severity::Good, expected == Some(true));
        }
    }
}
