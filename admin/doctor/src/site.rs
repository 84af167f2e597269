//! Information about this host that the checks use as input.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    slice,
    sync::Arc,
};

use mailrook_admin_api::Finding;
use mailrook_config::{Config, SmtpClientConfig, SpamFilterConfig};
use mailrook_dns::{
    DnsName, Resolve,
    resolve::{LookupError, QueryType, open_resolver},
};
use mailrook_net::{Certificates, is_public_address};
use mailrook_routing::mta_sts::{HttpsPolicyFetcher, MtaStsPolicyFetcher};
use mailrook_types::{Domain, NodeRole};
use rustls::{RootCertStore, pki_types::CertificateDer};

use super::{
    OrderedName,
    route_sources::{self, RouteSource},
    smtp_clients, spam_filter,
};

/// Names, addresses and certificate of this mail server, as input to the checks.
pub struct SiteFacts {
    /// HELO name.
    pub hostname: Domain,
    /// True on a witness, or any other node that only holds replicas. Such a node needs no
    /// certificate, mail ports or public DNS records.
    pub is_store_only: bool,
    /// All names of the site's mail servers.
    pub names: BTreeSet<DnsName>,
    /// Source addresses of outbound mail, as remote hosts see them.
    pub sources: SourceAddresses,
    /// Source addresses that routes set.
    pub route_sources: Vec<RouteSource>,
    /// Relay host for all outbound mail without a specific route. If it is set, other remote hosts
    /// never see the source addresses.
    pub smart_host: Option<String>,
    /// Certificate chain presented to TLS clients that request `hostname`; empty without TLS.
    pub chain: Vec<CertificateDer<'static>>,
    /// True if the certificate chain is unknown, because it comes from ACME and the server is not
    /// running.
    pub is_chain_unknown: bool,
    /// Host names for which the running server orders ACME certificates.
    pub ordered_names: Vec<OrderedName>,
    /// CAs that this machine trusts.
    pub roots: Arc<RootCertStore>,
    /// Domain that DMARC and TLS reports are sent from, if reporting is enabled.
    pub reports_from: Option<Domain>,
    /// Settings of the built-in spam filter, if this node runs it.
    pub spam_filter: Option<SpamFilterConfig>,
    /// Entries of `[[smtp_client]]`.
    pub clients: Vec<SmtpClientConfig>,
    /// Findings on the configured SMTP clients.
    pub client_findings: Vec<Finding>,
    /// Findings on the configured hooks.
    pub hook_findings: Vec<Finding>,
    /// DNS resolver.
    pub dns: Arc<dyn Resolve>,
    /// Fetcher of MTA-STS policies.
    pub policies: Arc<dyn MtaStsPolicyFetcher>,
}

/// Source addresses of outbound mail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceAddresses {
    /// The public source addresses.
    pub addresses: Vec<IpAddr>,
    /// True if this host is behind NAT and has no public address, so the hostname's addresses are
    /// used instead.
    pub translated: bool,
}

impl SourceAddresses {
    /// Returns the configured source addresses, or else those that the kernel would choose. Behind
    /// NAT, returns the addresses that the hostname resolves to.
    pub async fn find(
        configured: &[IpAddr],
        hostname: &Domain,
        dns: &dyn Resolve,
    ) -> SourceAddresses {
        let own = match configured {
            [] => chosen(),
            some => some.to_vec(),
        };
        let addresses: Vec<IpAddr> = own.into_iter().filter(|ip| is_public_address(*ip)).collect();
        if !addresses.is_empty() {
            return SourceAddresses { addresses, translated: false };
        }
        let found = match DnsName::parse(hostname.as_str()) {
            Ok(name) => ResolvedAddresses::of(dns, &name).await.found,
            Err(_) => Vec::new(),
        };
        SourceAddresses {
            addresses: found.into_iter().filter(|ip| is_public_address(*ip)).collect(),
            translated: true,
        }
    }
}

/// Finds the source addresses that the kernel would choose, by connecting a UDP socket without
/// sending anything.
fn chosen() -> Vec<IpAddr> {
    // Any non-local destination will do; these are documentation addresses (RFC 5737, RFC 3849).
    let ways: [(IpAddr, IpAddr); 2] = [
        (Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::new(192, 0, 2, 1).into()),
        (Ipv6Addr::UNSPECIFIED.into(), Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into()),
    ];
    let source = |(any, far): (IpAddr, IpAddr)| {
        let socket = UdpSocket::bind(SocketAddr::new(any, 0)).ok()?;
        socket.connect(SocketAddr::new(far, 25)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    ways.into_iter().filter_map(source).collect()
}

/// Addresses that a name resolves to, possibly incomplete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ResolvedAddresses {
    pub found: Vec<IpAddr>,
    /// Lookup error that may have hidden additional addresses.
    pub trouble: Option<LookupError>,
}

impl ResolvedAddresses {
    pub async fn of(dns: &dyn Resolve, name: &DnsName) -> ResolvedAddresses {
        let mut all = ResolvedAddresses::default();
        for kind in [QueryType::A, QueryType::Aaaa] {
            match dns.lookup(name, kind).await {
                Ok(answer) => all.found.extend(answer.addresses()),
                Err(error) if error.is_not_found() => {}
                Err(error) => all.trouble = Some(error),
            }
        }
        all
    }
}

impl SiteFacts {
    /// Builds the checks' input from the configuration. `chain` is the certificate chain presented
    /// to TLS clients, and `nodes` are the cluster's node names. Uses a fresh resolver instead of
    /// the server's cache, so that a record that was just fixed shows at once.
    ///
    /// # Errors
    /// Returns a description of the configuration error.
    pub async fn new(
        config: &Config,
        chain: Vec<CertificateDer<'static>>,
        nodes: &[String],
    ) -> Result<SiteFacts, String> {
        let dns = open_resolver(config.dns.resolver_settings(), config.dns.validation())
            .map_err(|error| error.to_string())?;
        let roots = mailrook_net::trusted_roots(config.outgoing.ca_file.as_deref())?;
        let policies = HttpsPolicyFetcher::new(Arc::clone(&dns), Arc::clone(&roots));
        let hostname = config.hostname.clone();
        let own = nodes.iter().map(String::as_str).chain([hostname.as_str()]);
        let own = own.filter_map(|name| DnsName::parse(name).ok());
        Ok(SiteFacts {
            is_store_only: config.roles == [NodeRole::Store] && !config.listen.serves_site(),
            names: own.chain(config.outgoing.own_names.iter().cloned()).collect(),
            sources: SourceAddresses::find(&config.outgoing.source_addresses, &hostname, &*dns)
                .await,
            route_sources: route_sources::find(&config.outgoing),
            smart_host: config.outgoing.smart_host().map(ToString::to_string),
            reports_from: config.reports.from.as_ref().map(|from| from.domain.clone()),
            spam_filter: spam_filter::in_use(config),
            clients: config.smtp_client.clone(),
            client_findings: smtp_clients::judge(config),
            hook_findings: spam_filter::judge_hooks(config),
            hostname,
            chain,
            is_chain_unknown: false,
            ordered_names: Vec::new(),
            roots,
            dns,
            policies: Arc::new(policies),
        })
    }

    /// Builds the checks' input without a running server, using the configured certificate if it is
    /// readable.
    ///
    /// # Errors
    /// Returns a description of the configuration error.
    pub async fn configured(config: &Config) -> Result<SiteFacts, String> {
        let chain = match config.tls.certificate.is_empty() {
            true => Vec::new(),
            false => {
                let certificates = Certificates::from_files(&config.certificate_files())
                    .map_err(|error| error.to_string())?;
                certificates.chain(Some(config.hostname.as_str())).to_vec()
            }
        };
        let is_chain_unknown = chain.is_empty() && config.acme.is_some();
        let site = SiteFacts::new(config, chain, slice::from_ref(&config.cluster.name)).await?;
        Ok(SiteFacts { is_chain_unknown, ..site })
    }

    /// True if `host` is one of the site's mail servers, by name or by address.
    pub(super) fn has(&self, host: &DnsName, addresses: &[IpAddr]) -> bool {
        self.names.contains(host)
            || addresses.iter().any(|address| self.sources.addresses.contains(address))
    }
}

#[cfg(test)]
mod tests {
    use mailrook_dns::resolve::RecordData;
    use mailrook_test_dns::FakeResolver;

    use super::*;

    #[tokio::test]
    async fn behind_a_translator_the_hostname_tells_the_addresses() {
        let dns = FakeResolver::new();
        dns.add("mail.example.test", RecordData::A([198, 51, 100, 7].into()));
        let hostname = Domain::parse("mail.example.test").unwrap();
        let find = async |configured: &[&str]| {
            let configured: Vec<IpAddr> =
                configured.iter().map(|address| address.parse().unwrap()).collect();
            SourceAddresses::find(&configured, &hostname, &dns).await
        };
        let found = find(&["10.0.0.1", "fd00::1", "100.64.3.4"]).await;
        assert_eq!(
            found,
            SourceAddresses { addresses: vec![[198, 51, 100, 7].into()], translated: true }
        );
        let found = find(&["10.0.0.1", "203.0.113.9"]).await;
        assert_eq!(
            found,
            SourceAddresses { addresses: vec![[203, 0, 113, 9].into()], translated: false }
        );
    }
}
