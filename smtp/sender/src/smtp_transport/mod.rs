//! SMTP transport to remote hosts. It resolves a destination's hosts, connects to the first that
//! accepts the connection with the TLS that the domain, the operator and the message require, and
//! sends the messages ([`SmtpConnection`]).
//!
//! - `destination`: the hosts, and their TLS policies (`mailrook_routing`).
//! - `provider`: groups destinations for traffic shaping.
//! - `policy_table`: shares MTA-STS policies between nodes.
//! - `dial`: the connection to one host.
//! - `tls_handshake`: the TLS handshake.
//! - `connection`: sends messages sequentially, each over a connection with suitable TLS.
//! - `host_failure`: reasons why a host could not be used.
//! - `tls_counter`, `tls_reports`: TLS results for the daily TLSRPT reports.
//!
//! The work that a hostile host or DNS server can cause is bounded by the number of hosts and
//! addresses tried ([`settings`]), a timeout per reply, and an overall timeout for all hosts.

mod connection;
mod destination;
mod dial;
mod host_failure;
mod policy_table;
mod provider;
mod settings;
#[cfg(test)]
mod tests;
mod tls_counter;
mod tls_handshake;
mod tls_reports;

use std::sync::Arc;

use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use mailrook_dns::{DnsName, Resolve};
use mailrook_routing::{
    mta_sts::MtaStsPolicyCache,
    route::{MailRoute, MailRouteTarget, MailRouteTls},
    tls::MessageTlsPreference,
};
use mailrook_types::Domain;
use rustls::RootCertStore;

pub use policy_table::MtaStsPolicyTable;
pub use settings::{RouteLogin, SmtpRoute, SmtpTransportSettings};
pub use tls_reports::TlsReportCollector;

use crate::{
    DeliveryDiagnostic, MailTransport, NextHop, OutboundRoute, Provider, SmtpConnection,
    TransportConnection, UnreachableDestination,
};
use connection::SmtpTransportConnection;
pub(crate) use connection::message_tls;
use destination::ResolvedDestination;
use dial::dial_hosts;
pub(crate) use provider::host_operator;

/// SMTP transport to remote hosts. Clones share all state.
#[derive(Clone)]
pub struct SmtpTransport {
    dependencies: Arc<SmtpTransportDependencies>,
}

/// Node services that the transport depends on.
pub struct SmtpTransportDependencies {
    /// Configured settings.
    pub settings: SmtpTransportSettings,
    /// DNS resolver.
    pub resolver: Arc<dyn Resolve>,
    /// MTA-STS policies of other domains. `None` disables MTA-STS.
    pub policies: Option<MtaStsPolicyCache>,
    /// Trusted CAs.
    pub roots: Arc<RootCertStore>,
    /// Collector for TLS reports. `None` disables them.
    pub reports: Option<Arc<TlsReportCollector>>,
}

impl SmtpTransport {
    /// Creates a transport.
    pub fn new(dependencies: SmtpTransportDependencies) -> SmtpTransport {
        SmtpTransport { dependencies: Arc::new(dependencies) }
    }

    async fn connect(
        &self,
        hosts: ResolvedDestination,
    ) -> Result<Box<dyn TransportConnection>, UnreachableDestination> {
        let connection = SmtpTransportConnection::open(Arc::clone(&self.dependencies), hosts);
        Ok(Box::new(connection.await?))
    }

    /// Connects to an MX host of `domain` that is more preferred than this cluster, which is the
    /// domain's backup MX. Configured routes do not apply, because a relay host would send the mail
    /// back.
    pub(crate) async fn connect_to_primary_mx(
        &self,
        domain: &str,
        port: u16,
        tls: MessageTlsPreference,
    ) -> Result<SmtpConnection, DeliveryDiagnostic> {
        let (Ok(name), Ok(domain)) = (DnsName::parse(domain), Domain::parse(domain)) else {
            let reason = format!("{domain} is not a mail domain");
            return Err(DeliveryDiagnostic::local("4.3.5", reason));
        };
        let route = SmtpRoute {
            route: MailRoute {
                target: MailRouteTarget::PrimaryMx(name),
                port,
                tls: MailRouteTls::ByPolicy,
            },
            implicit_tls: false,
            login: None,
        };
        let dependencies = &*self.dependencies;
        let connected = async {
            let hosts =
                ResolvedDestination::resolve_by(dependencies, &domain, Some(&route)).await?;
            let connection = dial_hosts(dependencies, &hosts, tls, 0).await?;
            Ok::<_, UnreachableDestination>(connection.smtp)
        };
        // The mail has been accepted for this domain, so it waits until the DNS is corrected.
        connected.await.map_err(|unreachable| match unreachable {
            UnreachableDestination::Temporary(status)
            | UnreachableDestination::Permanent(status) => status.as_temporary(),
        })
    }
}

impl MailTransport for SmtpTransport {
    fn open<'a>(
        &'a self,
        destination: &'a Domain,
    ) -> BoxFuture<'a, Result<Box<dyn TransportConnection>, UnreachableDestination>> {
        async move { self.open_route(destination, &OutboundRoute::default()).await }.boxed()
    }

    /// A route configured for the destination takes precedence over a sender's relay host, like
    /// Postfix's transport maps.
    fn allows_sender_relay(&self, destination: &Domain) -> bool {
        let routes = &self.dependencies.settings.routes;
        !DnsName::parse(destination.as_str()).is_ok_and(|name| routes.find_named(&name).is_some())
    }

    fn open_route<'a>(
        &'a self,
        destination: &'a Domain,
        route: &'a OutboundRoute,
    ) -> BoxFuture<'a, Result<Box<dyn TransportConnection>, UnreachableDestination>> {
        let connected = async move {
            let hosts = ResolvedDestination::resolve(&self.dependencies, destination, route);
            self.connect(hosts.await?).await
        };
        let is_relayed = matches!(route.next_hop, NextHop::Relay(_));
        // The administrator can correct the relay host, so the mail waits.
        let deferring = connected.map_err(move |unreachable| match unreachable {
            UnreachableDestination::Temporary(status)
            | UnreachableDestination::Permanent(status)
                if is_relayed =>
            {
                UnreachableDestination::Temporary(status.as_temporary())
            }
            other => other,
        });
        deferring.boxed()
    }

    fn provider<'a>(
        &'a self,
        destination: &'a Domain,
        route: &'a OutboundRoute,
    ) -> BoxFuture<'a, Option<Provider>> {
        provider::find_provider(&self.dependencies, destination, route).boxed()
    }
}
