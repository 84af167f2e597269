//! Transport that chooses by destination: local mailboxes for local domains, SMTP for all others.

use futures::{FutureExt, future::BoxFuture};
use mailrook_store_api::StoreError;
use mailrook_types::Domain;

use crate::{
    DeliveryDiagnostic, LocalTransport, MailTransport, OutboundRoute, Provider, SmtpTransport,
    TransportConnection, UnreachableDestination,
};

/// Transport that selects local delivery or SMTP by the destination domain.
pub struct RoutingTransport {
    /// Transport for local domains.
    pub local: LocalTransport,
    /// Transport for remote domains. If `None`, their mail is deferred.
    pub remote: Option<SmtpTransport>,
}

impl MailTransport for RoutingTransport {
    fn open<'a>(
        &'a self,
        destination: &'a Domain,
    ) -> BoxFuture<'a, Result<Box<dyn TransportConnection>, UnreachableDestination>> {
        async move { self.open_route(destination, &OutboundRoute::default()).await }.boxed()
    }

    fn open_route<'a>(
        &'a self,
        destination: &'a Domain,
        route: &'a OutboundRoute,
    ) -> BoxFuture<'a, Result<Box<dyn TransportConnection>, UnreachableDestination>> {
        async move {
            let is_local = self.local.is_local_domain(destination).await;
            if is_local.map_err(|error| lookup_failed(destination, &error))? {
                return self.local.open(destination).await;
            }
            let Some(remote) = &self.remote else {
                return Err(suspended());
            };
            let opened = remote.open_route(destination, route).await;
            if matches!(opened, Err(UnreachableDestination::Permanent(_))) {
                // The cache may lack a domain that was added a moment ago.
                let is_local = self.local.is_local_domain_now(destination).await;
                if is_local.map_err(|error| lookup_failed(destination, &error))? {
                    return self.local.open(destination).await;
                }
            }
            opened
        }
        .boxed()
    }

    fn open_local<'a>(
        &'a self,
        destination: &'a Domain,
    ) -> BoxFuture<'a, Result<Box<dyn TransportConnection>, UnreachableDestination>> {
        self.local.open(destination)
    }

    fn allows_sender_relay(&self, destination: &Domain) -> bool {
        (self.remote.as_ref()).is_some_and(|remote| remote.allows_sender_relay(destination))
    }

    fn provider<'a>(
        &'a self,
        destination: &'a Domain,
        route: &'a OutboundRoute,
    ) -> BoxFuture<'a, Option<Provider>> {
        async move {
            if matches!(self.local.is_local_domain(destination).await, Ok(true)) {
                return None;
            }
            self.remote.as_ref()?.provider(destination, route).await
        }
        .boxed()
    }
}

fn suspended() -> UnreachableDestination {
    // RFC 3463 §3.4: disabled by the system's administrator.
    later("4.3.2", "outbound delivery is suspended")
}

/// Defers mail whose domain cannot be looked up: the domain may be local, and sending the mail out
/// would loop it back.
fn lookup_failed(destination: &Domain, error: &StoreError) -> UnreachableDestination {
    tracing::debug!(%destination, %error, "cannot check whether a destination is local");
    later("4.3.0", "temporary directory lookup failure")
}

fn later(status: &str, reason: &str) -> UnreachableDestination {
    UnreachableDestination::Temporary(DeliveryDiagnostic::local(status, reason))
}
