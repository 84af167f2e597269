//! Groups destinations into providers.

use mailrook_dns::{DnsName, resolve::QueryType};
use mailrook_routing::route::MailRouteTarget;
use mailrook_types::Domain;

use super::SmtpTransportDependencies;
use crate::{OutboundRoute, Provider};

/// Providers that are not one registered domain, by the suffix of their hosts. The first match
/// applies. Release 0.4.0 has one `outlook.com` for Outlook.com and Microsoft 365, so neither has
/// that name.
const OPERATORS: &[(&str, &str)] = &[
    (".olc.protection.outlook.com", "olc.protection.outlook.com"),
    (".outlook.com", "mail.protection.outlook.com"),
    (".googlemail.com", "google.com"),
];

/// Finds the provider that gets a destination's mail on a route.
pub(super) async fn find_provider(
    dependencies: &SmtpTransportDependencies,
    destination: &Domain,
    route: &OutboundRoute,
) -> Option<Provider> {
    let settings = &dependencies.settings;
    let hop = settings.next_hop(destination, route).ok()?;
    let (mut name, mut next_hop) = match hop.as_ref().map(|hop| (&hop.route.target, hop.route.port))
    {
        Some((MailRouteTarget::Host(host), port)) => (format!("{host}:{port}"), String::new()),
        Some((MailRouteTarget::Address(ip), port)) => (format!("[{ip}]:{port}"), String::new()),
        Some((MailRouteTarget::Domain(domain) | MailRouteTarget::PrimaryMx(domain), _)) => {
            (mx_operator(dependencies, domain.as_str()).await, domain.to_string())
        }
        Some((MailRouteTarget::Dns, _)) | None => {
            (mx_operator(dependencies, destination.as_str()).await, destination.to_string())
        }
    };
    let mut is_by_mx = !next_hop.is_empty();
    let relay = hop.as_ref().and_then(|hop| match &hop.route.target {
        MailRouteTarget::Host(_) | MailRouteTarget::Address(_) => Some(name.clone()),
        MailRouteTarget::Domain(domain) => Some(format!("{domain}:{}", hop.route.port)),
        MailRouteTarget::PrimaryMx(_) | MailRouteTarget::Dns => None,
    });
    if let Some(hop) = &hop {
        // Corrected settings end a backoff. Two bytes tell passwords apart without revealing one.
        let mut hasher = blake3::Hasher::new();
        hasher.update(format!("{:?}", hop.route).as_bytes());
        if let Some(login) = &hop.login {
            hasher.update(login.credentials.password.as_bytes());
            // A relay host limits each of its customers separately.
            let user = blake3::hash(login.credentials.user.as_bytes());
            name = format!("{name} (login {:.8})", user.to_hex().as_str());
            is_by_mx = false;
        }
        next_hop = format!("{next_hop} {:.4}", hasher.finalize().to_hex().as_str());
    }
    let sources = route.source_addresses.iter().chain(&settings.outgoing.source_addresses);
    let source = sources.copied().min_by_key(|source| source.is_ipv6());
    Some(Provider { name, source, next_hop, is_by_mx, relay })
}

/// Returns the provider of a host: normally its registered domain, since large providers give each
/// customer a host name of its own.
pub(crate) fn host_operator(host: &str) -> &str {
    let listed = OPERATORS.iter().find(|(suffix, _)| host.ends_with(suffix));
    listed.map(|(_, name)| *name).or_else(|| psl::domain_str(host)).unwrap_or(host)
}

/// Returns the provider of the preferred MX host. Without an MX record, a domain is its own.
async fn mx_operator(dependencies: &SmtpTransportDependencies, domain: &str) -> String {
    if let Ok(name) = DnsName::parse(domain)
        && let Ok(answer) = dependencies.resolver.lookup(&name, QueryType::Mx).await
        && let Some((_, host)) = answer.mx_records().map(|mx| (mx.preference, &mx.exchange)).min()
        && host.as_str().contains('.')
    {
        return host_operator(host.as_str()).to_owned();
    }
    domain.to_owned()
}
