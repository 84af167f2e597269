//! The model's remote hosts. Their providers are found by the real SMTP transport.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_dns::{
    DnsName,
    resolve::{MxRecord, RecordData},
};
use mailrook_routing::route::{MailRoute, MailRouteTarget, MailRouteTls};
use mailrook_smtp_proto::client::SmtpCredentials;
use mailrook_test_dns::FakeResolver;
use mailrook_types::Domain;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{
    AttemptResults, DeliveryAttempt, DeliveryDiagnostic, DeliveryResult, MailTransport,
    OutboundRoute, Provider, SmtpRoute, SmtpTransport, SmtpTransportDependencies,
    SmtpTransportSettings, TransportConnection, UnreachableDestination,
    smtp_connection::LOGIN_REFUSED_STATUS, testing::domain,
};

/// Relay host for the domains below `relayed.test` and `routed.test`.
pub(super) const RELAY: &str = "smtp-relay.gmail.com";

const RELAY_CONNECTIONS_MAX: u64 = 3;

/// Time that a connection's setup takes, and a transmission.
const LATENCY: Duration = Duration::from_millis(400);

/// Domains and their MX hosts, of which only the last is reachable.
const MX: &[(&str, &[&str])] = &[
    ("hotmail.com", &["hotmail-com.olc.protection.outlook.com"]),
    ("live.com", &["live-com.olc.protection.outlook.com"]),
    ("contoso.test", &["contoso-test.mail.protection.outlook.com"]),
    ("gmail.com", &["gmail-smtp-in.l.google.com"]),
    ("hosted1.test", &["aspmx.l.google.com"]),
    ("hosted2.test", &["aspmx.l.google.com", "aspmx2.googlemail.com"]),
    ("detour.test", &["gone.google.com", "mx.backup.test"]),
    ("icloud.com", &["mx01.mail.icloud.com"]),
    ("comcast.net", &["mx1.comcast.net"]),
    ("orange.fr", &["smtp-in.orange.fr"]),
];

/// A message on its way to one recipient.
#[derive(Clone)]
pub(super) struct Transmission {
    pub(super) host: &'static str,
    pub(super) author: String,
    pub(super) id: String,
    pub(super) to: String,
    pub(super) began: Instant,
    pub(super) ended: Instant,
    pub(super) is_accepted: bool,
}

/// Reply to any transaction with a recipient that the limit applies to.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    pub(super) applies: fn(&Transmission) -> bool,
    pub(super) reply: &'static str,
}

/// Step at which the relay host refuses a further connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    Greeting,
    Login,
    Mail,
    /// Every connection is one too many.
    Always,
    /// Every connection times out.
    Silence,
}

pub(super) struct Outside {
    /// The limit, and its end.
    limit: Option<(Limit, Instant)>,
    refusal: Option<Refusal>,
    log: Mutex<Vec<Transmission>>,
    connections: AtomicU64,
    refused_connections: AtomicU64,
}

impl Outside {
    pub(super) fn new(limit: Option<(Limit, Duration)>, refusal: Option<Refusal>) -> Arc<Outside> {
        Arc::new(Outside {
            limit: limit.map(|(limit, lasts)| (limit, Instant::now() + lasts)),
            refusal,
            log: Mutex::default(),
            connections: AtomicU64::new(0),
            refused_connections: AtomicU64::new(0),
        })
    }

    pub(super) fn log(&self) -> Vec<Transmission> {
        self.log.lock().clone()
    }

    pub(super) fn refused_connections(&self) -> u64 {
        self.refused_connections.load(Relaxed)
    }
}

pub(super) struct ModelTransport {
    outside: Arc<Outside>,
    smtp: SmtpTransport,
}

impl ModelTransport {
    pub(super) fn new(outside: &Arc<Outside>) -> ModelTransport {
        let (dns, name) = (FakeResolver::new(), |text: &str| DnsName::parse(text).unwrap());
        for (domain, hosts) in MX {
            for (preference, host) in (0..).zip(*hosts) {
                dns.add(domain, RecordData::Mx(MxRecord { preference, exchange: name(host) }));
            }
        }
        let mut settings = SmtpTransportSettings::new(domain("mx.example.test"));
        for (parent, tls) in
            [("relayed.test", MailRouteTls::ByPolicy), ("routed.test", MailRouteTls::Never)]
        {
            let route = MailRoute { target: MailRouteTarget::Host(name(RELAY)), port: 587, tls };
            let login =
                SmtpCredentials { user: "site".into(), password: "secret".to_owned().into() };
            let route = SmtpRoute { route, implicit_tls: false, login: Some(login.into()) };
            settings.routes.subdomains.insert(name(parent), route);
        }
        let smtp = SmtpTransport::new(SmtpTransportDependencies {
            settings,
            resolver: Arc::new(dns),
            policies: None,
            roots: Arc::new(rustls::RootCertStore::empty()),
            reports: None,
        });
        ModelTransport { outside: Arc::clone(outside), smtp }
    }
}

impl MailTransport for ModelTransport {
    fn open<'a>(
        &'a self,
        destination: &'a Domain,
    ) -> BoxFuture<'a, Result<Box<dyn TransportConnection>, UnreachableDestination>> {
        async move {
            let hosts = MX.iter().find(|(domain, _)| *domain == destination.as_str());
            let host = hosts.map_or(RELAY, |(_, hosts)| hosts[hosts.len() - 1]);
            let outside = Arc::clone(&self.outside);
            let is_full = outside.connections.load(Relaxed) >= RELAY_CONNECTIONS_MAX;
            let refusal = outside
                .refusal
                .filter(|step| is_full || matches!(step, Refusal::Always | Refusal::Silence));
            outside.connections.fetch_add(refusal.is_none().into(), Relaxed);
            outside.refused_connections.fetch_add(refusal.is_some().into(), Relaxed);
            let connection = ModelConnection { outside, host, is_refused: refusal.is_some() };
            sleep(if refusal == Some(Refusal::Greeting) { LATENCY / 4 } else { LATENCY }).await;
            let status = match refusal {
                Some(Refusal::Greeting | Refusal::Always) => {
                    said(host, "421 4.7.0 Error: too many connections")
                }
                Some(Refusal::Silence) => {
                    sleep(Duration::from_secs(30)).await;
                    DeliveryDiagnostic::about_host(host, "4.4.1", "no connection: timed out")
                }
                Some(Refusal::Login) => DeliveryDiagnostic {
                    status: LOGIN_REFUSED_STATUS.to_owned(),
                    ..said(host, TOO_MANY_CONNECTIONS)
                },
                _ => return Ok(Box::new(connection) as Box<dyn TransportConnection>),
            };
            Err(UnreachableDestination::Temporary(status))
        }
        .boxed()
    }

    fn provider<'a>(
        &'a self,
        destination: &'a Domain,
        route: &'a OutboundRoute,
    ) -> BoxFuture<'a, Option<Provider>> {
        self.smtp.provider(destination, route)
    }
}

const TOO_MANY_CONNECTIONS: &str = "432 4.3.2 Concurrent connections limit exceeded.";

fn said(host: &str, reply: &str) -> DeliveryDiagnostic {
    DeliveryDiagnostic::parse(&format!("{host} said: {reply}"))
}

struct ModelConnection {
    outside: Arc<Outside>,
    host: &'static str,
    is_refused: bool,
}

impl TransportConnection for ModelConnection {
    fn send<'a>(&'a mut self, attempt: &'a DeliveryAttempt) -> BoxFuture<'a, AttemptResults> {
        async move {
            let (host, recipients, began) = (self.host, &attempt.job.recipients, Instant::now());
            let all = |result| AttemptResults::all(recipients.len(), &result);
            sleep(LATENCY).await;
            if self.is_refused {
                return all(DeliveryResult::Deferred(said(host, TOO_MANY_CONNECTIONS)));
            }
            let text = String::from_utf8(attempt.body.read_message(1_000).await.unwrap()).unwrap();
            let between = |start: &str, end: char| {
                text.split_once(start).unwrap().1.split_once(end).unwrap().0.to_owned()
            };
            let Ok(_awaited) = attempt.lease.begin_commit().await else {
                return all(DeliveryResult::NotAttempted);
            };
            let mut transmissions = Vec::new();
            for (_, to) in recipients {
                transmissions.push(Transmission {
                    host,
                    author: between("From: ", '\r'),
                    id: between("Message-ID: <", '@'),
                    to: to.address.to_string(),
                    began,
                    ended: Instant::now(),
                    is_accepted: true,
                });
            }
            let limit = self
                .outside
                .limit
                .filter(|(limit, ends)| began < *ends && transmissions.iter().any(limit.applies));
            transmissions.iter_mut().for_each(|one| one.is_accepted = limit.is_none());
            self.outside.log.lock().extend(transmissions);
            all(match limit {
                Some((limit, _)) => DeliveryResult::Deferred(said(host, limit.reply)),
                None => DeliveryResult::Delivered {
                    status: DeliveryDiagnostic::from_remote(host, "2.0.0", "250 2.0.0 ok"),
                    reports: false,
                    is_final: false,
                },
            })
        }
        .boxed()
    }

    fn is_open(&self) -> bool {
        true
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }
}

impl Drop for ModelConnection {
    fn drop(&mut self) {
        self.outside.connections.fetch_sub((!self.is_refused).into(), Relaxed);
    }
}
