//! Test fixtures for the checks: a site with a fake resolver.

use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_admin_api::{Finding, ServerStatus, Severity};
use mailrook_dns::{
    DnsName,
    https::HttpsError,
    resolve::{MxRecord, RecordData},
};
use mailrook_routing::mta_sts::MtaStsPolicyFetcher;
use mailrook_test_dns::FakeResolver;
use mailrook_types::Domain;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::{RootCertStore, pki_types::CertificateDer};

use super::{SiteFacts, site::SourceAddresses};

/// The site `mail.example.test`, which sends from 198.51.100.7, with a certificate valid until
/// 2040.
pub(super) struct Test {
    pub dns: Arc<FakeResolver>,
    pub site: SiteFacts,
}

struct OnePolicy(Result<String, HttpsError>);

impl MtaStsPolicyFetcher for OnePolicy {
    fn fetch<'a>(&'a self, _domain: &'a DnsName) -> BoxFuture<'a, Result<Bytes, HttpsError>> {
        let policy = self.0.clone().map(Bytes::from);
        async { policy }.boxed()
    }
}

impl Test {
    pub fn new() -> Test {
        Test::with_policy(Err(HttpsError::Timeout))
    }

    pub fn with_policy(policy: Result<String, HttpsError>) -> Test {
        let dns = Arc::new(FakeResolver::new());
        let (ca, leaf) = certificates();
        let mut roots = RootCertStore::empty();
        roots.add(ca).unwrap();
        let site = SiteFacts {
            hostname: Domain::parse("mail.example.test").unwrap(),
            names: [DnsName::parse("mail.example.test").unwrap()].into(),
            sources: SourceAddresses {
                addresses: vec![[198, 51, 100, 7].into()],
                translated: false,
            },
            is_store_only: false,
            route_sources: Vec::new(),
            smart_host: None,
            reports_from: None,
            spam_filter: None,
            clients: Vec::new(),
            client_findings: Vec::new(),
            hook_findings: Vec::new(),
            chain: vec![leaf],
            is_chain_unknown: false,
            ordered_names: Vec::new(),
            roots: Arc::new(roots),
            dns: Arc::clone(&dns) as _,
            policies: Arc::new(OnePolicy(policy)),
        };
        Test { dns, site }
    }
}

fn certificates() -> (CertificateDer<'static>, CertificateDer<'static>) {
    let mut ca = CertificateParams::new(Vec::new()).unwrap();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca_key = KeyPair::generate().unwrap();
    let ca_certificate = ca.self_signed(&ca_key).unwrap();
    let mut leaf = CertificateParams::new(vec!["mail.example.test".to_owned()]).unwrap();
    (leaf.not_before, leaf.not_after) =
        (rcgen::date_time_ymd(2020, 1, 1), rcgen::date_time_ymd(2040, 1, 1));
    let leaf = leaf.signed_by(&KeyPair::generate().unwrap(), &Issuer::new(ca, ca_key)).unwrap();
    (ca_certificate.der().clone(), leaf.der().clone())
}

pub(super) fn mx(preference: u16, exchange: &str) -> RecordData {
    let exchange = DnsName::parse(exchange).unwrap();
    RecordData::Mx(MxRecord { preference, exchange })
}

pub(super) fn txt(text: &str) -> RecordData {
    RecordData::Txt(text.as_bytes().into())
}

/// Reduces findings to their severity and check.
pub(super) fn short(findings: &[Finding]) -> Vec<(Severity, String)> {
    let of = |finding: &Finding| (finding.severity, format!("{} {}", finding.check, finding.about));
    findings.iter().map(of).collect()
}

pub(super) fn told(expected: &[(Severity, &str)]) -> Vec<(Severity, String)> {
    let of = |(severity, text): &(Severity, &str)| (*severity, (*text).to_owned());
    expected.iter().map(of).collect()
}

/// Returns the status of a healthy standalone node.
pub(super) fn status() -> ServerStatus {
    ServerStatus {
        version: "0".to_owned(),
        pid: 1,
        hostname: Domain::parse("mail.example.test").unwrap(),
        uptime_seconds: 1,
        ready: true,
        not_ready_because: Vec::new(),
        draining: false,
        refuses: Vec::new(),
        listeners: Vec::new(),
        node: serde_json::Value::Null,
        certificates: Vec::new(),
        failed_orders: Vec::new(),
        queue: None,
        cluster: None,
        cluster_unreached: None,
        catch_ups: Vec::new(),
        memory: Vec::new(),
        backup: None,
        cold: None,
        scrub: None,
        migrations: None,
        account_sync: None,
        upgrade: None,
        reported_problems: Vec::new(),
    }
}
