//! ACME certificates: their records in the cluster-wide table, and the DNS names that this node
//! needs certificates for.

use std::{
    net::IpAddr,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use axum::Router;
use futures::future::{BoxFuture, FutureExt, join_all};
use mailrook_acme::{
    AcmeSettings, AcmeTiming, CertificateHost, CertificateManager, ChallengeKind, RenewalOutcome,
    SharedState, StateError, StateFuture, TlsaLookup, WantedCertificate,
};
use mailrook_admin_host::AdminError;
use mailrook_config::{AcmeConfig, Config};
use mailrook_dns::{
    DnsName, Resolve,
    resolve::{QueryType, ZoneLookup, open_resolver},
};
use mailrook_doctor::{OrderedName, renewed_before};
use mailrook_net::{Certificates, TlsAcceptor};
use mailrook_shared_state::{Codec, Table, table_ids::CERTIFICATES};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls as _, SharedTables, StoreError, meta::meta_list,
};
use mailrook_types::{Domain, Timestamp};
use mailrook_web::{ChallengeAnswers, SiteUnavailable};
use tokio::sync::Mutex;
use tracing::{error, warn};

use super::{RunningServer, web};

/// Maximum number of certificates per site; their records are read in one request.
const CERTIFICATES_MAX: u32 = 20_000;
/// Time for which the list of domains is cached.
const DOMAINS_KEPT: Duration = Duration::from_secs(60);
/// Time to wait for previously ordered certificates to load before serving clients.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts ACME certificate management; returns `None` if `[acme]` is not configured.
///
/// # Errors
/// Fails if the trust roots for the ACME server cannot be read, or the DNS resolver cannot be
/// created.
pub(super) async fn start(
    running: &Arc<RunningServer>,
    tables: &Arc<dyn SharedTables>,
    directory: &Arc<dyn AccountDirectory>,
    dns: Option<&Arc<dyn Resolve>>,
) -> Result<Option<Arc<CertificateManager>>, String> {
    let config = running.config.read().clone();
    let (Some(acme), Some(tls)) = (&config.acme, &running.tls) else {
        return Ok(None);
    };
    let dns = match dns {
        Some(dns) => Arc::clone(dns),
        None => open_resolver(config.dns.resolver_settings(), config.dns.validation())
            .map_err(|error| error.to_string())?,
    };
    let settings = settings(&config, acme)?;
    let host = OwnCertificates {
        running: Arc::downgrade(running),
        tls: tls.clone(),
        directory: Arc::clone(directory),
        dns,
        zones: settings.dns.clone(),
        domains: Mutex::default(),
    };
    let entries = CertificateEntries(Arc::clone(tables));
    let manager = CertificateManager::new(settings, Arc::new(entries), Arc::new(host));
    tls.answer_challenges(Arc::clone(&manager) as _);
    match tokio::time::timeout(FIRST_READ_TIMEOUT, manager.refresh()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => warn!(%error, "cannot read the ACME certificates yet"),
        Err(_) => warn!("cannot read the ACME certificates yet"),
    }
    Ok(Some(manager))
}

fn settings(config: &Config, acme: &AcmeConfig) -> Result<AcmeSettings, String> {
    let listen = &config.listen;
    let http = (!listen.acme.is_empty()).then_some(ChallengeKind::Http);
    let handshake = (!listen.https.is_empty()).then_some(ChallengeKind::TlsAlpn);
    let dns = acme.uses_dns().then_some(ChallengeKind::Dns);
    Ok(AcmeSettings {
        acme: acme.clone(),
        roots: mailrook_net::trusted_roots(acme.ca_file.as_deref())?,
        challenges: http.into_iter().chain(dns).chain(handshake).collect(),
        dns: ZoneLookup::new(config.dns.resolver_settings().servers),
        external_account: crate::tls::external_account(acme)?,
        timing: AcmeTiming::default(),
    })
}

/// Host names for which this server needs certificates.
pub(super) fn own_names(config: &Config) -> Vec<Domain> {
    let Some(acme) = &config.acme else {
        return Vec::new();
    };
    let default = || {
        let mut names = vec![config.hostname.clone()];
        names.extend(config.web.mail_host.clone());
        names
    };
    let mut names = acme.names.clone().unwrap_or_else(default);
    let mut seen = std::collections::BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

/// Host names for `mailrook doctor` to check, excluding those with a certificate from a file.
pub(super) fn examined_names(config: &Config, tls: Option<&TlsAcceptor>) -> Vec<OrderedName> {
    let Some(tls) = tls else {
        return Vec::new();
    };
    // With DNS-01, the CA connects to none of them.
    if config.acme.as_ref().is_some_and(AcmeConfig::uses_dns) {
        return Vec::new();
    }
    let names = own_names(config).into_iter();
    let ordered = names.filter(|name| !tls.has_chosen(name.as_str(), renewed_before));
    let port = if config.listen.acme.is_empty() { 443 } else { 80 };
    ordered.map(|name| OrderedName { is_covered: tls.covers(name.as_str()), name, port }).collect()
}

/// ACME certificates that this node needs and serves.
struct OwnCertificates {
    running: Weak<RunningServer>,
    tls: TlsAcceptor,
    directory: Arc<dyn AccountDirectory>,
    dns: Arc<dyn Resolve>,
    zones: ZoneLookup,
    domains: Mutex<Option<(Instant, Vec<Domain>)>>,
}

impl OwnCertificates {
    /// Returns the site's domains, cached for a minute, or longer while the directory is
    /// unreachable.
    async fn domains(&self) -> Vec<Domain> {
        let mut known = self.domains.lock().await;
        if let Some((asked, domains)) = &*known
            && asked.elapsed() < DOMAINS_KEPT
        {
            return domains.clone();
        }
        match self.read_domains().await {
            Ok(domains) => {
                *known = Some((Instant::now(), domains.clone()));
                domains
            }
            Err(_) => known.as_ref().map_or(Vec::new(), |(_, old)| old.clone()),
        }
    }

    async fn read_domains(&self) -> Result<Vec<Domain>, StoreError> {
        let records = self.directory.list(meta_list::domains()).all().await?;
        Ok(records.into_iter().map(|record| record.domain).collect())
    }

    async fn addresses(&self, name: &Domain) -> Vec<IpAddr> {
        let Ok(name) = DnsName::parse(name.as_str()) else {
            return Vec::new();
        };
        let kinds = [QueryType::A, QueryType::Aaaa];
        let answers = join_all(kinds.map(|kind| self.dns.lookup(&name, kind))).await;
        let found = answers.iter().flatten();
        found.flat_map(|answer| answer.addresses()).collect()
    }
}

impl CertificateHost for OwnCertificates {
    fn wanted(&self) -> BoxFuture<'_, Vec<WantedCertificate>> {
        async move {
            let Some(running) = self.running.upgrade() else {
                return Vec::new();
            };
            let config = running.config.read().clone();
            let is_open = |name: &Domain| !self.tls.has_chosen(name.as_str(), renewed_before);
            let own = own_names(&config).into_iter().filter(is_open);
            let mut wanted: Vec<WantedCertificate> = own
                .map(|name| WantedCertificate {
                    id: name.clone(),
                    names: vec![name],
                    only_if_led_here: false,
                })
                .collect();
            if let Some(site) = web::public_site(&config) {
                for domain in self.domains().await {
                    let hosts = site.document_hosts(&domain);
                    let Some(id) = hosts.first().cloned() else {
                        continue;
                    };
                    wanted.push(WantedCertificate {
                        id,
                        names: hosts.into_iter().filter(is_open).collect(),
                        only_if_led_here: true,
                    });
                }
            }
            wanted
        }
        .boxed()
    }

    fn names_led_here<'a>(&'a self, names: &'a [Domain]) -> BoxFuture<'a, Vec<Domain>> {
        async move {
            let Some(running) = self.running.upgrade() else {
                return Vec::new();
            };
            let hosts = {
                let config = running.config.read();
                let mail_host = config.web.mail_host.clone();
                [Some(config.hostname.clone()), mail_host]
            };
            let hosts = hosts.iter().flatten().map(|host| self.addresses(host));
            let own = join_all(hosts).await.concat();
            let found = join_all(names.iter().map(|name| self.addresses(name))).await;
            let led_here = names.iter().zip(found).filter(|(_, found)| {
                // All addresses must be ours, because the CA may validate against any of them.
                !found.is_empty() && found.iter().all(|address| own.contains(address))
            });
            led_here.map(|(name, _)| name.clone()).collect()
        }
        .boxed()
    }

    fn tlsa_records<'a>(&'a self, name: &'a Domain) -> BoxFuture<'a, TlsaLookup> {
        async move {
            match DnsName::parse(&format!("_25._tcp.{name}")) {
                Ok(name) => self.zones.tlsa_records(&name).await,
                // The name is too long to exist.
                Err(_) => Ok((Vec::new(), Duration::ZERO)),
            }
        }
        .boxed()
    }

    fn served_certificate(&self, name: &Domain) -> Option<Vec<u8>> {
        let running = self.running.upgrade()?;
        let has_files = !running.config.read().tls.certificate.is_empty();
        let leaf = self.tls.chain(Some(name.as_str())).first().map(|leaf| leaf.to_vec());
        leaf.filter(|_| has_files || self.tls.covers(name.as_str()))
    }

    fn file_time_left(&self, name: &Domain) -> Option<Duration> {
        self.tls.chosen_time_left(name.as_str())
    }

    fn install(&self, certificates: Certificates) {
        if let Err(error) = self.tls.replace_ordered(certificates) {
            error!(%error, "cannot use the new ACME certificates; keeping the old ones");
        }
    }
}

/// ACME certificate state, stored in the cluster-wide table.
struct CertificateEntries(Arc<dyn SharedTables>);

const ENTRIES: Table<Vec<u8>> = Table::new(CERTIFICATES, Codec::BYTES);

fn unavailable(error: StoreError) -> StateError {
    StateError(error.to_string())
}

fn expiry(lifetime: Duration) -> Timestamp {
    Timestamp::now().saturating_add(lifetime)
}

impl SharedState for CertificateEntries {
    fn get<'a>(&'a self, key: &'a str) -> StateFuture<'a, Option<Vec<u8>>> {
        let value = self.0.get(CERTIFICATES, key.as_bytes().to_vec());
        async { value.await.map_err(unavailable) }.boxed()
    }

    fn list<'a>(&'a self, prefix: &'a str) -> StateFuture<'a, Vec<(String, Vec<u8>)>> {
        let prefix = prefix.as_bytes().to_vec();
        let entries = self.0.scan(CERTIFICATES, prefix, CERTIFICATES_MAX);
        async {
            let entries = entries.await.map_err(unavailable)?.into_iter();
            let text = |(key, value)| Some((String::from_utf8(key).ok()?, value));
            Ok(entries.filter_map(text).collect())
        }
        .boxed()
    }

    fn put<'a>(
        &'a self,
        key: &'a str,
        value: Option<Vec<u8>>,
        lifetime: Option<Duration>,
    ) -> StateFuture<'a, ()> {
        let change = match value {
            Some(value) => ENTRIES.put(key.as_bytes(), &value, lifetime.map(expiry)),
            None => ENTRIES.delete(key.as_bytes()),
        };
        async move { change.apply(&*self.0).await.map_err(unavailable) }.boxed()
    }

    fn replace<'a>(
        &'a self,
        key: &'a str,
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
        lifetime: Duration,
    ) -> StateFuture<'a, bool> {
        let change =
            ENTRIES.compare_and_put(key.as_bytes(), expected, &value, Some(expiry(lifetime)));
        async move {
            let swap = change.apply(&*self.0).await.map_err(unavailable)?;
            Ok(swap.is_written())
        }
        .boxed()
    }
}

/// Router of the port for ACME challenges.
pub(super) fn port_router(config: &Config, manager: Option<Arc<CertificateManager>>) -> Router {
    let has_https = config.listen.serves_site();
    mailrook_web::plain_http_router(Arc::new(PortAnswers(manager)), has_https)
}

struct PortAnswers(Option<Arc<CertificateManager>>);

impl ChallengeAnswers for PortAnswers {
    fn answer<'a>(
        &'a self,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, SiteUnavailable>> {
        async move {
            match &self.0 {
                Some(manager) => (manager.http_answer(token).await).map_err(|_| SiteUnavailable),
                None => Ok(None),
            }
        }
        .boxed()
    }
}

/// Requests renewals for `mailrook certificate renew`.
pub(super) async fn renew(
    manager: Option<&Arc<CertificateManager>>,
    name: Option<Domain>,
    new_key: bool,
) -> Result<String, AdminError> {
    let Some(manager) = manager else {
        let text = "this node does not order certificates: it was started without [acme]";
        return Err(AdminError::Refused(text.to_owned()));
    };
    let outcome = manager.renew(name.as_ref(), new_key).await;
    let RenewalOutcome { requested, refused, needs_other_node } =
        outcome.map_err(|error| AdminError::Unavailable(error.to_string()))?;
    let requested = (!requested.is_empty()).then(|| requested.join(", "));
    if !refused.is_empty() {
        let refused = refused.iter().map(|(id, reason)| format!("cannot renew {id}: {reason}"));
        let requested = requested.map(|names| format!("renewal requested for {names}"));
        return Err(AdminError::Refused(refused.chain(requested).collect::<Vec<_>>().join("; ")));
    }
    let Some(names) = requested else {
        let what = name.map_or(String::new(), |name| format!(" for {name}"));
        return Err(AdminError::Refused(format!(
            "this node orders no certificate{what}: see acme.names, and remove any [[tls.certificate]] with the same name"
        )));
    };
    if needs_other_node {
        return Ok(format!(
            "Renewal requested for {names}, but this node cannot order certificates: it has no \
             listener for ACME challenges. They are renewed only if another node with such a \
             listener orders the same names. To order on this node, set acme = [\"*:80\"] in \
             [listen], and restart."
        ));
    }
    let dane = match new_key {
        true => " If TLSA records exist, the new key waits for its own, which is shown there too.",
        false => "",
    };
    Ok(format!(
        "Renewal requested for {names}. `mailrook status` shows the new expiry date, or the failure.{dane}"
    ))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use mailrook_store_memory::MemoryCluster;

    use super::*;

    #[test]
    fn a_certificate_is_for_the_names_of_the_server() {
        let names = |more: &str| {
            let text = format!("hostname = \"mx1.b.test\"\n[acme]\naccept_terms = true\n{more}");
            let config = Config::parse(&text, Path::new("/etc/x.toml")).unwrap();
            own_names(&config).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(names(""), ["mx1.b.test"]);
        let web = "[web]\nmail_host = \"mail.b.test\"";
        assert_eq!(names(web), ["mx1.b.test", "mail.b.test"]);
        let own = "names = [\"imap.b.test\", \"imap.b.test\"]\n";
        assert_eq!(names(&format!("{own}{web}")), ["imap.b.test"]);
    }

    #[tokio::test]
    async fn entries_are_replaced_only_if_they_are_as_expected() {
        let entries = CertificateEntries(Arc::new(MemoryCluster::new()));
        let minute = Duration::from_secs(60);
        let replace = async |expected: Option<&str>, new: &str, lifetime| {
            let expected = expected.map(|value| value.as_bytes().to_vec());
            let new = new.as_bytes().to_vec();
            entries.replace("lease", expected, new, lifetime).await
        };
        assert!(replace(None, "a", minute).await.unwrap());
        assert!(!replace(None, "b", minute).await.unwrap());
        assert!(replace(Some("a"), "", Duration::ZERO).await.unwrap());
        assert!(replace(None, "b", minute).await.unwrap());
        assert_eq!(entries.get("lease").await.unwrap(), Some(b"b".to_vec()));
        entries.put("x/1", Some(vec![1]), None).await.unwrap();
        assert_eq!(entries.list("x/").await.unwrap(), [("x/1".to_owned(), vec![1])]);
        entries.put("x/1", None, None).await.unwrap();
        assert_eq!(entries.get("x/1").await.unwrap(), None);
    }
}
