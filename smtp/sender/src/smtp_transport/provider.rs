//! Groups destinations into providers.

use mailrook_dns::{DnsName, resolve::QueryType};
use mailrook_routing::route::MailRouteTarget;
use mailrook_types::Domain;

use super::SmtpTransportDependencies;
use crate::{OutboundRoute, Provider};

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
    if let Some(hop) = &hop {
        // Corrected settings end a backoff. Two bytes tell passwords apart without revealing one.
        let mut hasher = blake3::Hasher::new();
        hasher.update(format!("{:?}", hop.route).as_bytes());
        if let Some(login) = &hop.login {
            hasher.update(login.credentials.password.as_bytes());
            // A relay host limits each of its customers separately.
            let user = blake3::hash(login.credentials.user.as_bytes());
            name = format!("{name} (login {:.8})", user.to_hex().as_str());
        }
        next_hop = format!("{next_hop} {:.4}", hasher.finalize().to_hex().as_str());
    }
    let sources = route.source_addresses.iter().chain(&settings.outgoing.source_addresses);
    let source = sources.copied().min_by_key(|source| source.is_ipv6());
    Some(Provider { name, source, next_hop })
}

/// Returns the registered domain of the preferred MX host, since large providers give each customer
/// a host name of its own. Without an MX record, a domain is its own provider.
async fn mx_operator(dependencies: &SmtpTransportDependencies, domain: &str) -> String {
    if let Ok(name) = DnsName::parse(domain)
        && let Ok(answer) = dependencies.resolver.lookup(&name, QueryType::Mx).await
        && let Some((_, host)) = answer.mx_records().map(|mx| (mx.preference, &mx.exchange)).min()
        && let Some(operator) = psl::domain_str(host.as_str())
    {
        return operator.to_owned();
    }
    domain.to_owned()
}
