//! SMTP transport against scripted hosts on loopback. A DNS server of the test, with signed zones, has their names.

mod backends;
mod host;
mod hosts;
mod reports;
mod routes;
mod tls;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_dns::https::HttpsError;
use mailrook_routing::mta_sts::MtaStsPolicyFetcher;
use mailrook_store_api::shard::TransportRequirements;
use mailrook_test_dns::TestDnsServer;
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::RootCertStore;
use tokio::{
    net::{TcpListener, TcpSocket},
    task::JoinSet,
};

use super::*;
use crate::{
    AttemptResults, DeliveryResult,
    testing::{domain, envelope, errand_of},
};
use host::{Certificate, Manners};

/// DNS, CA and hosts, on one port of 127.0.0.1, 127.0.0.2 and so on.
struct World {
    dns: TestDnsServer,
    port: u16,
    ca: CertifiedIssuer<'static, KeyPair>,
    policy: Option<&'static str>,
    settings: SmtpTransportSettings,
    reports: Option<Arc<TlsReportCollector>>,
    /// Received commands, each behind its host's number.
    heard: Arc<Mutex<Vec<String>>>,
    hosts: JoinSet<()>,
    /// Reserves the port on all addresses. It does not listen, so the hosts can.
    _port: TcpSocket,
}

/// MTA-STS policy of the test's domains.
struct Published(&'static str);

impl MtaStsPolicyFetcher for Published {
    fn fetch<'a>(&'a self, _: &'a DnsName) -> BoxFuture<'a, Result<Bytes, HttpsError>> {
        Box::pin(async { Ok(Bytes::from_static(self.0.as_bytes())) })
    }
}

impl World {
    /// Creates `remote.test` with three hosts, none of which listens yet.
    async fn new() -> World {
        let dns = TestDnsServer::start().await.unwrap();
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.set_reuseaddr(true).unwrap();
        reserved.bind("0.0.0.0:0".parse().unwrap()).unwrap();
        let port = reserved.local_addr().unwrap().port();
        dns.add_records(
            "remote.test MX 10 mx1.remote.test
             remote.test MX 20 mx2.remote.test
             remote.test MX 30 mx3.remote.test
             mx1.remote.test A 127.0.0.1
             mx2.remote.test A 127.0.0.2
             mx3.remote.test A 127.0.0.3",
        );
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let mut settings = SmtpTransportSettings::new(domain("mx.example.test"));
        settings.routes.default = Some(SmtpRoute {
            route: MailRoute { target: MailRouteTarget::Dns, port, tls: MailRouteTls::ByPolicy },
            implicit_tls: false,
            login: None,
        });
        World {
            dns,
            port,
            ca,
            policy: None,
            settings,
            reports: None,
            heard: Arc::default(),
            hosts: JoinSet::new(),
            _port: reserved,
        }
    }

    /// Starts the host with this number.
    async fn host(&mut self, number: u8, manners: Manners) {
        let listener = TcpListener::bind((std::net::Ipv4Addr::new(127, 0, 0, number), self.port));
        let listener = listener.await.unwrap();
        let heard = Arc::clone(&self.heard);
        self.hosts.spawn(host::serve(number, listener, manners, heard));
    }

    /// Certificate for the host with this number, or for another name.
    fn certificate(&self, name: &str) -> Certificate {
        Certificate::new(name, &self.ca)
    }

    fn courier(&self) -> SmtpTransport {
        let resolver: Arc<dyn Resolve> = Arc::new(self.dns.resolver());
        let mut roots = RootCertStore::empty();
        roots.add(self.ca.der().clone()).unwrap();
        let policies = self
            .policy
            .map(|text| MtaStsPolicyCache::new(Arc::clone(&resolver), Arc::new(Published(text))));
        SmtpTransport::new(SmtpTransportDependencies {
            settings: self.settings.clone(),
            resolver,
            policies,
            roots: Arc::new(roots),
            reports: self.reports.clone(),
        })
    }

    async fn way(&self) -> Result<Box<dyn TransportConnection>, UnreachableDestination> {
        self.courier().open(&domain("remote.test")).await
    }

    /// Sends a message on a new connection.
    async fn send(&self, text: &str) -> String {
        match self.way().await {
            Ok(mut connection) => {
                send(&mut connection, text, TransportRequirements::default()).await
            }
            Err(UnreachableDestination::Temporary(told)) => format!("later: {told}"),
            Err(UnreachableDestination::Permanent(told)) => format!("never: {told}"),
        }
    }

    /// Commands received by the hosts that begin with one of `verbs`, without their arguments.
    fn heard(&self, verbs: &[&str]) -> Vec<String> {
        let heard = self.heard.lock();
        let verb = |line: &String| {
            let (host, said) = line.split_once(' ')?;
            let verb = verbs.iter().find(|verb| said.starts_with(**verb))?;
            Some(format!("{host} {verb}"))
        };
        heard.iter().filter_map(verb).collect()
    }
}

/// Sends a message, and describes the result.
async fn send(
    connection: &mut Box<dyn TransportConnection>,
    text: &str,
    needs: TransportRequirements,
) -> String {
    let mut envelope = envelope();
    envelope.requirements = needs;
    let attempt = errand_of(envelope, text.as_bytes(), &["a@remote.test"]).await;
    words(&connection.send(&attempt).await)
}

fn words(results: &AttemptResults) -> String {
    let word = |outcome: &DeliveryResult| match outcome {
        DeliveryResult::Delivered { status, .. } => {
            format!("delivered by {}", status.remote.as_deref().unwrap_or("nobody"))
        }
        DeliveryResult::Refused(status) => format!("refused: {status}"),
        DeliveryResult::Deferred(status) => format!("deferred: {status}"),
        DeliveryResult::NotAttempted => "not tried".to_owned(),
    };
    let words: Vec<String> = results.results.iter().map(word).collect();
    words.join(", ")
}
