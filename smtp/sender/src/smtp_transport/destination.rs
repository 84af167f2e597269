//! Resolution of a destination: its hosts, and the TLS that each must provide.

use mailrook_dns::{DnsName, resolve::LookupError};
use mailrook_routing::{
    dane::{DaneStatus, look_up_dane_status},
    mta_sts::{MtaStsLookupResult, mta_sts_status},
    route::{
        MailDestination, MailHost, MailRouteError, MailRouteTarget, MailRouteTls, find_destination,
    },
    tls::{
        HostRefusal, MessageTlsPreference, MtaStsStatus, TlsDecision, TlsDecisionInput, decide_tls,
    },
};
use mailrook_types::Domain;

use super::{
    SmtpRoute, SmtpTransportDependencies, TlsReportCollector,
    tls_counter::{self, TlsResultCounter},
};
use crate::{DeliveryDiagnostic, OutboundRoute, UnreachableDestination};

/// TLS decision for one host.
pub(super) struct HostTlsDecision<'a> {
    pub(super) decision: Result<TlsDecision, HostRefusal>,
    /// True if an MTA-STS policy in testing mode requests reports on hosts that it would exclude.
    pub(super) is_policy_testing: bool,
    /// Counter for the TLS results of connections to this host.
    pub(super) counter: Option<TlsResultCounter<'a>>,
}

/// Information about a destination that is resolved before the first connection.
pub(super) struct ResolvedDestination {
    pub(super) lookup: MailDestination,
    pub(super) route: Option<SmtpRoute>,
    pub(super) outbound: OutboundRoute,
    sts: MtaStsLookupResult,
}

impl ResolvedDestination {
    /// Performs the lookups that apply to all hosts of the destination.
    pub(super) async fn resolve(
        dependencies: &SmtpTransportDependencies,
        domain: &Domain,
        outbound: &OutboundRoute,
    ) -> Result<ResolvedDestination, UnreachableDestination> {
        let next_hop = dependencies.settings.next_hop(domain, outbound)?;
        let mut found =
            ResolvedDestination::resolve_by(dependencies, domain, next_hop.as_ref()).await?;
        found.outbound.clone_from(outbound);
        Ok(found)
    }

    /// Like [`Self::resolve`], but uses the given route instead of the configured routes.
    pub(super) async fn resolve_by(
        dependencies: &SmtpTransportDependencies,
        domain: &Domain,
        route: Option<&SmtpRoute>,
    ) -> Result<ResolvedDestination, UnreachableDestination> {
        let (resolver, finding) = (&*dependencies.resolver, &dependencies.settings.finding);
        let by = route.map(|route| &route.route);
        let destination = find_destination(resolver, domain.as_str(), by, finding).await.map_err(
            |error| match by {
                Some(route) if route.target != MailRouteTarget::Dns => broken_route(domain, &error),
                _ => unreachable_destination(domain, &error),
            },
        )?;
        let sts = match (&dependencies.policies, &destination.next_hop) {
            (Some(policies), Some(next_hop)) if destination.is_from_dns => {
                policies.look_up_policy(next_hop).await
            }
            _ => MtaStsLookupResult::default(),
        };
        let found = ResolvedDestination {
            lookup: destination,
            route: route.cloned(),
            outbound: OutboundRoute::default(),
            sts,
        };
        if let (Some(fault), Some((reports, domain))) =
            (&found.sts.error, found.reports(dependencies))
        {
            tls_counter::count_missing_policy(reports, domain, fault);
        }
        Ok(found)
    }

    /// Returns the TLS report collector and the domain to attribute results to. `None` if the hosts
    /// come from a configured route.
    fn reports<'a>(
        &'a self,
        dependencies: &'a SmtpTransportDependencies,
    ) -> Option<(&'a TlsReportCollector, &'a DnsName)> {
        let domain = self.lookup.next_hop.as_ref();
        let domain = domain.filter(|_| self.lookup.is_from_dns);
        dependencies.reports.as_deref().zip(domain)
    }

    /// Decides which TLS a host must provide for messages with this preference.
    pub(super) async fn decide_tls<'a>(
        &'a self,
        dependencies: &'a SmtpTransportDependencies,
        host: &'a MailHost,
        message: MessageTlsPreference,
    ) -> HostTlsDecision<'a> {
        let mx = self.lookup.security;
        let dane = match dependencies.settings.outgoing.dane {
            true => look_up_dane_status(&*dependencies.resolver, host, mx).await,
            false => DaneStatus::NotApplicable,
        };
        let sts = match &host.name {
            Some(name) => mta_sts_status(self.sts.policy.as_deref(), name),
            None => MtaStsStatus::NoPolicy,
        };
        let by_policy = MailRouteTls::ByPolicy;
        let decision = decide_tls(&TlsDecisionInput {
            host: host.name.as_ref(),
            next_hop: self.lookup.next_hop.as_ref(),
            mx_dnssec: mx,
            dane: &dane,
            mta_sts: sts,
            message,
            route: self.route.as_ref().map_or(&by_policy, |route| &route.route.tls),
        });
        let counter = self.reports(dependencies).map(|(reports, domain)| {
            let policy = self.sts.policy.as_deref();
            TlsResultCounter::new(reports, domain, host, (&dane, policy))
        });
        if let (Some(counter), Err(refusal)) = (&counter, &decision) {
            counter.count_refusal(refusal);
        }
        HostTlsDecision {
            decision,
            is_policy_testing: matches!(sts, MtaStsStatus::Testing { .. }),
            counter,
        }
    }
}

fn unreachable_destination(domain: &Domain, error: &MailRouteError) -> UnreachableDestination {
    let status = DeliveryDiagnostic::local(error.enhanced_status(), format!("{domain}: {error}"));
    match error.is_permanent() {
        true => UnreachableDestination::Permanent(status),
        false => UnreachableDestination::Temporary(status),
    }
}

/// Error for a configured route without hosts. It is temporary, because the operator can fix the
/// route and the mail need not bounce.
fn broken_route(domain: &Domain, error: &MailRouteError) -> UnreachableDestination {
    if *error == MailRouteError::LookupFailed(LookupError::Bogus) {
        tracing::warn!(%domain, "mail is deferred: the route's host fails DNSSEC validation; if its zone is internal, add the zone to dns.insecure_zones");
    }
    if !error.is_permanent() {
        return unreachable_destination(domain, error);
    }
    tracing::warn!(%domain, %error, "mail is deferred: the configured route has no hosts");
    // RFC 3463 §3.4: system incorrectly configured.
    let reason = format!("{domain}: the configured route has no usable host: {error}");
    UnreachableDestination::Temporary(DeliveryDiagnostic::local("4.3.5", reason))
}
