//! Looks whether all is there that mail needs to flow: names, records, certificates, ports, and what the node itself tells.
//!
//! Each check is a file: what it asks for, and a function that judges the answers and asks nobody. What could not be asked is
//! [`Severity::Unknown`], and never taken for something that is missing.
//!
//! *Architecture Invariant:* nothing is changed here, no mail is sent, and nobody is asked but the DNS, the policies' web servers, this
//! site's own ports, and a host that the operator names.

mod block_lists;
mod certificate;
mod certificate_names;
mod client_records;
mod dane;
mod dkim;
mod dmarc;
mod findings_builder;
mod host_names;
mod loss_forecast;
mod mta_sts;
mod mx;
mod node;
mod outbound;
mod ports;
mod queue;
mod relay;
mod reports;
mod scrub;
mod site;
mod spf;
#[cfg(test)]
mod testing;
mod tlsrpt;

use std::net::SocketAddr;

use mailrook_admin_api::{DnsRecord, Finding, ServerStatus, Severity};
use mailrook_dns::DnsName;
use mailrook_mailauth::DomainDkimKeys;
use mailrook_types::{Domain, Timestamp};

pub use certificate::renewed_before;
pub use certificate_names::OrderedName;
pub use dkim::examine_key;
pub use loss_forecast::stopped_mail;
pub use node::{CLOCK_OFF_MS, SEEDS_ADVICE, clock_off, problems};
pub use site::SiteFacts;

/// Facts that only a running server knows of itself.
pub struct RunningServerFacts<'a> {
    /// Its status.
    pub status: &'a ServerStatus,
    /// Address of each service; `None` for a unix socket.
    pub listeners: Vec<(&'static str, Option<SocketAddr>)>,
    /// The keys of the domain from which others get reports, if they get any and the keys can be read.
    pub reporter: Option<DomainDkimKeys>,
}

/// Facts that only a running server knows of a domain.
pub struct ServerDomainFacts {
    /// True if mail for it is taken.
    pub is_ours: bool,
    /// Keys that sign its mail, or the reason why they are not known.
    pub keys: Result<DomainDkimKeys, String>,
    /// Records that it should publish; none if they are not known.
    pub records: Vec<DnsRecord>,
}

/// Looks at this machine and its addresses. `try_out` is a mail server to connect to, as outgoing mail does.
pub async fn examine_host(
    site: &SiteFacts,
    running: Option<&RunningServerFacts<'_>>,
    try_out: Option<&Domain>,
) -> Vec<Finding> {
    let own = async {
        let Some(running) = running else {
            return Vec::new();
        };
        let ports = ports::examine(&running.listeners).await;
        let relay = relay::examine(&running.listeners).await;
        let reports = running.reporter.as_ref().map(reports::judge);
        let reports = reports.unwrap_or_default();
        [node::judge(running.status), ports, relay, reports].concat()
    };
    let out = async {
        match try_out {
            Some(host) => outbound::examine(host).await,
            None => Vec::new(),
        }
    };
    let certificate = certificate::judge(site, Timestamp::now());
    let (own, out, names, ordered, lists) = futures::join!(
        own,
        out,
        host_names::examine(site),
        certificate_names::examine(site),
        block_lists::examine(site)
    );
    sorted([own, names, certificate, ordered, lists, out].concat())
}

/// Looks at what a domain publishes.
pub async fn examine_domain(
    site: &SiteFacts,
    domain: &Domain,
    registered: Option<&ServerDomainFacts>,
) -> Vec<Finding> {
    let Ok(name) = DnsName::parse(domain.as_str()) else {
        let found =
            format!("{domain} is an address: it has no records, and few systems send mail there.");
        return vec![Finding::new(Severity::Warning, "mx", domain, found)];
    };
    let hosts = mx::ask(site, &name).await;
    let dkim = async {
        match registered {
            Some(registered) => dkim::examine(site, domain, &registered.keys).await,
            None => Vec::new(),
        }
    };
    let expected = registered.map_or(&[][..], |registered| &registered.records);
    let (spf, dkim, dmarc, sts, dane, tlsrpt, clients) = futures::join!(
        spf::examine(site, domain),
        dkim,
        dmarc::examine(site, &name),
        mta_sts::examine(site, &name, &hosts),
        dane::examine(site, &hosts),
        tlsrpt::examine(site, &name),
        client_records::examine(site, domain, expected),
    );
    let mut all = mx::judge(site, &name, &hosts);
    if registered.is_some_and(|registered| !registered.is_ours) {
        let found = format!("Mail for {domain} is refused here: it is not one of the domains.");
        let finding = Finding::new(Severity::Broken, "domain", domain, found);
        all.push(finding.with_advice(format!("mailrook domain add {domain}")));
    }
    sorted([all, spf, dkim, dmarc, sts, dane, tlsrpt, clients].concat())
}

/// The worst first; of the same weight as they were found.
fn sorted(mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.sort_by_key(|finding| finding.severity);
    findings
}
