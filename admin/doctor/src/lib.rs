//! Checks of everything that mail delivery depends on: host names, DNS records, certificates,
//! ports, and the node's own status.
//!
//! Each check is a module with two parts: the lookups, and a function without I/O that evaluates
//! their results. A failed lookup is [`Severity::Unknown`], and is never treated as a missing
//! record.
//!
//! *Architecture Invariant:* this crate changes nothing and sends no mail. It contacts only the
//! DNS, the web servers of MTA-STS policies, this site's own ports, and a host that the operator
//! specifies.

mod account_sync;
mod block_lists;
mod capacity;
mod certificate;
mod certificate_names;
mod client_records;
mod cold;
mod dane;
mod dkim;
mod dmarc;
mod findings_builder;
mod host_names;
mod loss_forecast;
mod migrations;
mod mta_sts;
mod mx;
mod node;
mod old_copies;
mod outbound;
mod pair;
mod ports;
mod published_records;
mod queue;
mod recovery;
mod relay;
mod reports;
mod rolling_update;
mod route_sources;
mod scrub;
mod site;
mod smtp_clients;
mod spam_filter;
mod spf;
mod spf_listing;
#[cfg(test)]
mod testing;
mod tlsrpt;
mod upgrade;
mod verdict;

use std::net::SocketAddr;

use futures::future::BoxFuture;
use mailrook_admin_api::{DnsRecord, Finding, ServerStatus, Severity};
use mailrook_dns::DnsName;
use mailrook_mailauth::DomainDkimKeys;
use mailrook_types::{Domain, Timestamp};

pub use certificate::renewed_before;
pub use certificate_names::OrderedName;
pub use cold::cold_findings;
pub use dkim::{examine_key, find_conflicting_record, is_key_published};
pub use loss_forecast::stopped_mail;
pub use node::{
    CLOCK_OFF_MS, SEEDS_ADVICE, advice_beyond_status, clock_off, outdated_release_advice, problems,
};
pub use old_copies::old_copy_advice;
pub use pair::awaited_standby_advice;
pub use published_records::check_records;
pub use recovery::report_abandoned_history;
pub use rolling_update::{check_safe_to_stop, check_synced};
pub use route_sources::missing_source_addresses;
pub use site::SiteFacts;
pub use smtp_clients::{unsigned_authors, withheld_signature};
pub use spam_filter::BayesTraining;
pub use spf_listing::{OutboundIdentity, SpfListing, check_spf_listing};
pub use upgrade::{UPGRADE_ADVICE, downgrade_window, upcoming_default_notices};
pub use verdict::overview;

/// Information about the host that only a running server can provide.
pub struct RunningServerFacts<'a> {
    /// Server status.
    pub status: &'a ServerStatus,
    /// Address of each service; `None` for a unix socket.
    pub listeners: Vec<(&'static str, Option<SocketAddr>)>,
    /// Configured services that have no listener, because another program was using their port.
    pub skipped_services: Vec<&'static str>,
    /// DKIM keys of the domain that DMARC and TLS reports are sent from, if reporting is enabled
    /// and the keys are readable.
    pub reporter: Option<DomainDkimKeys>,
    /// Training state of the site-wide Bayesian model, if it is readable.
    pub training: Option<BayesTraining>,
}

/// Information about a domain that only a running server can provide.
pub struct ServerDomainFacts {
    /// True if the server accepts mail for the domain.
    pub is_ours: bool,
    /// DKIM keys of the domain, or the error in reading them.
    pub keys: Result<DomainDkimKeys, String>,
    /// DNS records that the domain should publish; empty if unknown.
    pub records: Vec<DnsRecord>,
}

/// Checks this host and its addresses. `try_out` is a remote mail server for testing outbound
/// connections.
pub fn examine_host<'a>(
    site: &'a SiteFacts,
    running: Option<&'a RunningServerFacts<'_>>,
    try_out: Option<&'a Domain>,
) -> BoxFuture<'a, Vec<Finding>> {
    Box::pin(examine_host_unboxed(site, running, try_out))
}

async fn examine_host_unboxed(
    site: &SiteFacts,
    running: Option<&RunningServerFacts<'_>>,
    try_out: Option<&Domain>,
) -> Vec<Finding> {
    if site.is_store_only {
        return sorted(running.map_or(Vec::new(), |running| node::judge(running.status)));
    }
    let own = async {
        let Some(running) = running else {
            return Vec::new();
        };
        let ports = ports::examine(&running.listeners).await;
        let skipped = ports::judge_skipped(&running.skipped_services);
        let relay = relay::examine(&running.listeners).await;
        let reports = running.reporter.as_ref().map(reports::judge);
        let reports = reports.unwrap_or_default();
        [node::judge(running.status), ports, skipped, relay, reports].concat()
    };
    let out = async {
        match try_out {
            Some(host) => outbound::examine(&*site.dns, host).await,
            None => Vec::new(),
        }
    };
    let certificate = certificate::judge(site, Timestamp::now());
    let training = running.and_then(|running| running.training);
    let mut filter = spam_filter::judge(&site.hostname, site.spam_filter.as_ref(), training);
    filter.extend_from_slice(&site.hook_findings);
    filter.extend_from_slice(&site.client_findings);
    let (own, out, names, ordered, lists) = futures::join!(
        own,
        out,
        host_names::examine(site),
        certificate_names::examine(site),
        block_lists::examine(site)
    );
    sorted([own, names, certificate, ordered, lists, filter, out].concat())
}

/// Checks the DNS records and policies that a domain publishes.
pub fn examine_domain<'a>(
    site: &'a SiteFacts,
    domain: &'a Domain,
    registered: Option<&'a ServerDomainFacts>,
) -> BoxFuture<'a, Vec<Finding>> {
    Box::pin(examine_domain_unboxed(site, domain, registered))
}

async fn examine_domain_unboxed(
    site: &SiteFacts,
    domain: &Domain,
    registered: Option<&ServerDomainFacts>,
) -> Vec<Finding> {
    if site.is_store_only {
        // MX and SPF records would be compared with an address that handles no mail.
        let found = format!(
            "The DNS records of {domain} are not checked on a node that only holds replicas."
        );
        let finding = Finding::new(Severity::Advice, "domain", domain, found);
        return vec![finding.with_advice("Run `mailrook doctor` on a node with the `front` role.")];
    }
    let Ok(name) = DnsName::parse(domain.as_str()) else {
        let found = format!(
            "{domain} is an address literal: it has no DNS records, and few MTAs send mail to it."
        );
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
        let found = format!("Mail for {domain} is rejected: it is not a local domain.");
        let finding = Finding::new(Severity::Broken, "domain", domain, found);
        all.push(finding.with_advice(format!("mailrook domain add {domain}")));
    }
    sorted([all, spf, dkim, dmarc, sts, dane, tlsrpt, clients].concat())
}

/// Sorts findings by severity, most severe first (a stable sort), and drops duplicates.
fn sorted(mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.sort_by_key(|finding| finding.severity);
    findings.dedup();
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn store_only_node_needs_no_certificate_ports_or_dns() {
        let mut site = testing::Test::new().site;
        (site.is_store_only, site.chain) = (true, Vec::new());
        let status = testing::status();
        let running = RunningServerFacts {
            status: &status,
            listeners: Vec::new(),
            skipped_services: Vec::new(),
            reporter: None,
            training: None,
        };
        assert_eq!(examine_host(&site, Some(&running), None).await, node::judge(&status));
        let found = examine_domain(&site, &Domain::parse("example.test").unwrap(), None).await;
        assert_eq!(
            testing::short(&found),
            testing::told(&[(Severity::Advice, "domain example.test")])
        );
    }
}
