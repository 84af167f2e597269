//! Keeps a node's certificates valid.

mod early_renewal;
mod key_rollover;
mod problems;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::{BoxFuture, FutureExt};
use mailrook_config::AcmeConfig;
use mailrook_dns::{
    resolve::{LookupError, ZoneLookup},
    tlsa::TlsaRecord,
};
use mailrook_net::{CertificatePem, Certificates, TlsChallenges};
use mailrook_pacing::Backoff;
use mailrook_types::{Domain, Timestamp};
use parking_lot::Mutex;
use rustls::RootCertStore;
use tokio::{
    sync::{Notify, Semaphore},
    task::spawn_blocking,
};
use tracing::{debug, info, warn};

use early_renewal::RenewalInfoQuery;
pub use early_renewal::RenewalOutcome;
use key_rollover::OrderKey;
pub use problems::CertificateProblem;

use crate::{
    ChallengeKind, ExternalAccount, SharedState, StateError, answer,
    dns_challenge::{DnsSolver, check_dns_files},
    lease::ordering_lease,
    order::{OrderError, OrderRequest},
    record::{
        self, CERTIFICATE, CertificateRecord, FailureRecord, ISSUED, IssuedFacts, IssuedRecord,
        ORDER, REVISION, RenewalRequest,
    },
    schedule,
};

/// Interval at which all certificate records are reread even without a notification, because a node
/// may crash between a change and its notification.
const FULL_READ_INTERVAL: Duration = Duration::from_secs(600);
/// Backoff for repeating the DNS lookup of a host name that does not resolve to
/// this server.
const LOOKUP_BACKOFF: Backoff = Backoff::new(Duration::from_secs(300), Duration::from_secs(21_600));
/// Maximum concurrent lookups of challenge responses for unauthenticated clients.
const LOOKUPS_MAX: usize = 16;
/// Maximum attempts to update a certificate record under contention.
const CHANGE_ATTEMPTS: usize = 8;

/// Settings for obtaining the site's certificates through ACME.
#[derive(Clone)]
pub struct AcmeSettings {
    /// Table `[acme]`.
    pub acme: AcmeConfig,
    /// Root certificates for verifying the CA's own server.
    pub roots: Arc<RootCertStore>,
    /// Challenge types that this node supports. After a failure, the next type is tried. If empty,
    /// this node leaves ordering to other nodes.
    pub challenges: Vec<ChallengeKind>,
    /// Lookups for DNS-01 challenges.
    pub dns: ZoneLookup,
    /// Credentials that some CAs require for a new account.
    pub external_account: Option<ExternalAccount>,
    /// Timing parameters.
    pub timing: AcmeTiming,
}

/// Timing parameters of the certificate manager.
#[derive(Clone, Copy, Debug)]
pub struct AcmeTiming {
    /// Polling interval for the shared state.
    pub poll: Duration,
    /// Lease duration: the time after which another node takes over from a failed one.
    pub lease: Duration,
    /// Backoff after the first failure. Doubles with each further failure.
    pub retry: Duration,
    /// Maximum backoff.
    pub retry_max: Duration,
    /// Default interval of ARI queries, and the minimum certificate age for an ARI-triggered
    /// renewal.
    pub renewal_info: Duration,
}

impl Default for AcmeTiming {
    fn default() -> AcmeTiming {
        AcmeTiming {
            poll: Duration::from_secs(15),
            lease: Duration::from_secs(60),
            retry: Duration::from_secs(300),
            retry_max: Duration::from_secs(43_200),
            renewal_info: Duration::from_secs(21_600),
        }
    }
}

/// A certificate that a node needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedCertificate {
    /// Name of the certificate, the same on all nodes.
    pub id: Domain,
    /// DNS names that the certificate should cover.
    pub names: Vec<Domain>,
    /// True to omit names that do not resolve to this server.
    pub only_if_led_here: bool,
}

/// TLSA records, which may be none, with their TTL.
pub type TlsaLookup = Result<(Vec<TlsaRecord>, Duration), LookupError>;

/// Interface to the node that the manager obtains and installs certificates for.
pub trait CertificateHost: Send + Sync + 'static {
    /// Certificates that the node needs, starting with the default for clients without SNI.
    fn wanted(&self) -> BoxFuture<'_, Vec<WantedCertificate>>;

    /// Returns those of `names` that resolve to this site.
    fn names_led_here<'a>(&'a self, names: &'a [Domain]) -> BoxFuture<'a, Vec<Domain>>;

    /// Looks up the TLSA records for SMTP at this host.
    fn tlsa_records<'a>(&'a self, name: &'a Domain) -> BoxFuture<'a, TlsaLookup>;

    /// Returns the DER certificate served for this name, unless it is a temporary one.
    fn served_certificate(&self, name: &Domain) -> Option<Vec<u8>>;

    /// Remaining validity of the certificate served for this name, if it is from a file and not
    /// self-generated.
    fn file_time_left(&self, name: &Domain) -> Option<Duration>;

    /// Installs these certificates for all subsequent handshakes.
    fn install(&self, certificates: Certificates);
}

/// State of a certificate, for administrators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateState {
    /// Name of the certificate.
    pub id: String,
    /// Expiry time; `None` until the first certificate is issued.
    pub expires: Option<Timestamp>,
    /// Consecutive failed attempts, if any.
    pub failure: Option<OrderFailure>,
}

/// Failed attempts to get a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderFailure {
    /// Number of consecutive failures.
    pub attempts: u32,
    /// Reason for the last failure.
    pub reason: String,
    /// Time of the next attempt.
    pub next_attempt: Timestamp,
}

/// Keeps the certificates of a node valid, in cooperation with the other nodes.
pub struct CertificateManager {
    settings: AcmeSettings,
    state: Arc<dyn SharedState>,
    host: Arc<dyn CertificateHost>,
    known: Mutex<KnownRecords>,
    /// Next lookup time and current backoff for each name that does not resolve to this server.
    lookups: Mutex<HashMap<Domain, (Instant, Backoff)>>,
    /// State of the ARI queries by certificate. Lock order: `known` first, then this mutex.
    renewal_queries: Mutex<HashMap<String, RenewalInfoQuery>>,
    started: Instant,
    wake: Notify,
    strangers: Semaphore,
}

/// This node's cache of the certificate records that all nodes share.
#[derive(Default)]
struct KnownRecords {
    revision: Option<Vec<u8>>,
    read: Option<Instant>,
    records: BTreeMap<String, CertificateRecord>,
    /// Issued certificates by ID, each with the digest of its chain.
    issued: BTreeMap<String, (String, Certificates)>,
    /// Certificates that this node wants, by ID.
    wanted: BTreeMap<String, WantedCertificate>,
    /// Time since which the renewal loop has been unable to access the shared state, and the last
    /// error.
    state_error: Option<(Instant, StateError)>,
    /// Reason for which a new key is not in use yet, by certificate ID.
    waiting_keys: BTreeMap<String, String>,
    /// Reason for which an issued certificate must not replace a file, by certificate ID.
    withheld: BTreeMap<String, String>,
    /// Failure to remove DNS-01 records after a successful order, by certificate ID.
    cleanup_errors: BTreeMap<String, String>,
    /// Problem of the TSIG key file or the hook.
    dns_file_error: Option<String>,
}

impl CertificateManager {
    /// Creates a manager for the certificates of `host`.
    pub fn new(
        settings: AcmeSettings,
        state: Arc<dyn SharedState>,
        host: Arc<dyn CertificateHost>,
    ) -> Arc<CertificateManager> {
        Arc::new(CertificateManager {
            settings,
            state,
            host,
            known: Mutex::default(),
            lookups: Mutex::default(),
            renewal_queries: Mutex::default(),
            started: Instant::now(),
            wake: Notify::new(),
            strangers: Semaphore::new(LOOKUPS_MAX),
        })
    }

    /// Runs the renewal loop until the future is dropped.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                let error = self.work().await.err();
                if let Some(error) = &error {
                    debug!(%error, "cannot read the shared certificates");
                }
                {
                    let last = &mut self.known.lock().state_error;
                    let since = last.as_ref().map_or_else(Instant::now, |(since, _)| *since);
                    *last = error.map(|error| (since, error));
                }
                tokio::select! {
                    () = tokio::time::sleep(self.settings.timing.poll) => {}
                    () = self.wake.notified() => {}
                }
            }
        })
    }

    /// Retries failed operations immediately, unless the CA has requested a delay.
    pub fn retry_now(&self) -> BoxFuture<'_, Result<(), StateError>> {
        Box::pin(async move {
            self.refresh().await?;
            (self.renewal_queries.lock()).retain(|_, query| query.failure.is_none());
            self.lookups.lock().clear();
            self.known.lock().cleanup_errors.clear();
            let failed: Vec<String> = {
                let known = self.known.lock();
                let failed = known.records.iter();
                let failed = failed.filter(|(_, record)| record.failure.is_some());
                failed.map(|(id, _)| id.clone()).collect()
            };
            for id in failed {
                self.change_record(&id, CertificateRecord::clear_backoff).await?;
            }
            self.wake.notify_one();
            Ok(())
        })
    }

    /// State of all certificates of the site.
    pub fn states(&self) -> Vec<CertificateState> {
        let known = self.known.lock();
        let now = Timestamp::now();
        let directory = &self.settings.acme.directory;
        // Show a failure that this node has yet to resolve, no matter how far off the next attempt
        // is.
        let is_pending = |id: &String, record: &CertificateRecord| {
            (known.wanted.get(id))
                .is_some_and(|wanted| schedule::needs_order(record, &wanted.names, directory, now))
        };
        let state = |(id, record): (&String, &CertificateRecord)| CertificateState {
            id: id.clone(),
            expires: (record.issued.as_ref()).map(|issued| Timestamp::from_secs(issued.expires)),
            failure: (record.failure_at(directory).or(record.failure.as_ref()))
                .filter(|failure| failure.is_current(now) || is_pending(id, record))
                .map(|failure| OrderFailure {
                    attempts: failure.attempts,
                    reason: failure.reason.clone(),
                    next_attempt: Timestamp::from_secs(failure.retry_at()).max(now),
                }),
        };
        known.records.iter().map(state).collect()
    }

    /// Content of `/.well-known/acme-challenge/TOKEN`; `None` if no order has this token.
    ///
    /// # Errors
    /// Fails if the shared state is unreachable.
    pub async fn http_answer(&self, token: &str) -> Result<Option<String>, StateError> {
        // A CA validates from several locations at once, so excess requests wait instead of
        // failing.
        let _place = self.strangers.acquire().await;
        answer::http_answer(&*self.state, token).await
    }

    /// Loads certificates that other nodes ordered, or that this node ordered before a restart.
    pub fn refresh(&self) -> BoxFuture<'_, Result<(), StateError>> {
        Box::pin(self.refresh_unboxed())
    }

    async fn refresh_unboxed(&self) -> Result<(), StateError> {
        let revision = self.state.get(REVISION).await?;
        {
            let known = self.known.lock();
            let is_recent = (known.read).is_some_and(|read| read.elapsed() < FULL_READ_INTERVAL);
            if is_recent && known.revision == revision {
                return Ok(());
            }
        }
        let mut records = BTreeMap::<String, CertificateRecord>::new();
        for (key, value) in self.state.list(CERTIFICATE).await? {
            if let (Some(id), Some(record)) =
                (key.strip_prefix(CERTIFICATE), record::decode(&key, &value))
            {
                records.insert(id.to_owned(), record);
            }
        }
        let mut issued = self.known.lock().issued.clone();
        issued.retain(|id, _| records.contains_key(id));
        let mut has_all = true;
        for (id, record) in &records {
            let Some(facts) = &record.issued else {
                continue;
            };
            if (issued.get(id)).is_none_or(|(digest, _)| *digest != facts.digest) {
                match self.read_issued(id, &facts.digest).await? {
                    Some(certificate) => {
                        issued.insert(id.clone(), (facts.digest.clone(), certificate));
                    }
                    // The certificate is being written right now.
                    None => has_all = false,
                }
            }
        }
        let wanted = self.host.wanted().await;
        let withheld = self.withheld_certificates(&wanted).await?;
        let needed = wanted.iter().filter(|wanted| !wanted.only_if_led_here);
        let needed: Vec<&str> = needed.map(|wanted| wanted.id.as_str()).collect();
        let now = Timestamp::now();
        let others = records.iter().filter(|(id, record)| {
            !needed.contains(&id.as_str()) && schedule::is_kept_up(record, now)
        });
        let mut all = Certificates::default();
        for id in (needed.iter().copied()).chain(others.map(|(id, _)| id.as_str())) {
            if let Some((_, certificate)) = issued.get(id)
                && !withheld.contains_key(id)
            {
                all.append(certificate.clone());
            }
        }
        let mut known = self.known.lock();
        (known.records, known.issued) = (records, issued);
        known.read = has_all.then(Instant::now);
        known.revision = revision;
        known.withheld = withheld;
        // Install under the lock, so that concurrent calls leave a matching revision and
        // certificate set.
        self.host.install(all);
        Ok(())
    }

    async fn read_issued(
        &self,
        id: &str,
        digest: &str,
    ) -> Result<Option<Certificates>, StateError> {
        let key = format!("{ISSUED}{id}");
        let Some(issued) = record::read::<IssuedRecord>(&*self.state, &key).await? else {
            return Ok(None);
        };
        if issued.digest() != digest {
            return Ok(None);
        }
        match Certificates::from_named_pem(id, &issued.to_pem()) {
            Ok(certificate) => Ok(Some(certificate)),
            Err(error) => {
                warn!(certificate = id, %error, "an issued certificate is unusable");
                Ok(None)
            }
        }
    }

    /// Orders the certificates that are due, unless another node holds the lease.
    pub(crate) async fn work(&self) -> Result<(), StateError> {
        self.refresh().await?;
        let mut wanted = self.host.wanted().await;
        wanted.retain(|wanted| !wanted.names.is_empty());
        let by_id = wanted.iter().map(|one| (one.id.to_string(), one.clone()));
        self.known.lock().wanted = by_id.collect();
        if self.settings.acme.uses_dns() {
            let acme = self.settings.acme.clone();
            let checked = spawn_blocking(move || check_dns_files(&acme)).await;
            self.known.lock().dns_file_error = checked.ok().and_then(Result::err);
        }
        self.advance_rollovers(&wanted).await?;
        if self.settings.challenges.is_empty() {
            return Ok(());
        }
        self.order_due(&wanted).await?;
        self.follow_renewal_info(&wanted).await
    }

    async fn order_due(&self, wanted: &[WantedCertificate]) -> Result<(), StateError> {
        let mut due = Vec::new();
        for wanted in wanted {
            let names = self.due_names(wanted).await;
            if !names.is_empty() {
                due.push((wanted.id.clone(), names));
            }
        }
        if due.is_empty() {
            return Ok(());
        }
        let timing = self.settings.timing;
        let mut lease = ordering_lease(&*self.state, timing.lease);
        if !lease.try_acquire().await? {
            return Ok(());
        }
        let ordered = tokio::select! {
            biased;
            () = lease.hold() => None,
            ordered = self.order_all(&due) => Some(ordered),
        };
        if ordered.is_some() {
            // If this fails, the lease expires.
            let _ = lease.release().await;
        }
        self.refresh().await?;
        ordered.unwrap_or(Ok(()))
    }

    /// Returns the DNS names to order for a certificate; empty if it is not due for renewal.
    async fn due_names(&self, wanted: &WantedCertificate) -> Vec<Domain> {
        let record = self.known.lock().records.get(wanted.id.as_str()).cloned();
        let lacks_key = record.as_ref().is_none_or(|record| record.issued.is_none())
            && (self.known.lock().waiting_keys).contains_key(wanted.id.as_str());
        if lacks_key || !self.is_due(record.as_ref(), &wanted.names) {
            return Vec::new();
        }
        if !wanted.only_if_led_here {
            return wanted.names.clone();
        }
        let now = Instant::now();
        let next = self.lookups.lock().get(&wanted.id).copied();
        if next.is_some_and(|(next, _)| now < next) {
            return Vec::new();
        }
        let names = self.host.names_led_here(&wanted.names).await;
        // A name may start resolving to this server later, even if others already do.
        let mut backoff = next.map_or(LOOKUP_BACKOFF, |(_, backoff)| backoff);
        let due = now + backoff.next_delay();
        (self.lookups.lock()).insert(wanted.id.clone(), (due, backoff));
        if !names.is_empty() && self.is_due(record.as_ref(), &names) {
            return names;
        }
        if record.is_some_and(|record| record.failure.is_some()) {
            // No node is retrying any more, so clear the failure. If that fails, the next lookup
            // retries.
            let forget = |record: &mut CertificateRecord| record.failure = None;
            let _ = self.change_record(wanted.id.as_str(), forget).await;
        }
        Vec::new()
    }

    fn is_due(&self, record: Option<&CertificateRecord>, names: &[Domain]) -> bool {
        schedule::is_due(record, names, &self.settings.acme.directory, Timestamp::now())
    }

    /// Orders each certificate, continuing after individual failures.
    async fn order_all(&self, due: &[(Domain, Vec<Domain>)]) -> Result<(), StateError> {
        let mut result = Ok(());
        for (id, names) in due {
            match self.order(id.as_str(), names).await {
                // Install the certificate before ordering the next, which may take minutes.
                Ok(()) => drop(self.refresh().await),
                Err(error) => {
                    warn!(certificate = %id, %error, "cannot save the state of an ACME order");
                    result = Err(error);
                }
            }
        }
        result
    }

    /// Orders a certificate, and stores the result.
    async fn order(&self, id: &str, names: &[Domain]) -> Result<(), StateError> {
        let key = format!("{CERTIFICATE}{id}");
        let record = record::read::<CertificateRecord>(&*self.state, &key).await?;
        // Another node may have ordered it a moment ago.
        if !self.is_due(record.as_ref(), names) {
            return Ok(());
        }
        let mut record = record.unwrap_or_default();
        let needs_new_key = (record.request.as_ref()).is_some_and(|request| request.new_key);
        let reuse_key = self.settings.acme.reuse_key && !needs_new_key;
        let required_key = match self.choose_key(id, names, reuse_key).await? {
            OrderKey::Any => None,
            // The CA is not involved, so the backoff does not grow.
            OrderKey::Unknown(reason) => {
                return self.keep_failure(id, 1, OrderError::new(reason)).await;
            }
            OrderKey::Next(key) => Some(key),
            OrderKey::Current(key) => {
                if needs_new_key {
                    // The rollover takes the place of the request.
                    let taken = record.request.take();
                    self.change_record(id, |stored| {
                        if stored.request == taken {
                            stored.request = None;
                        }
                    })
                    .await?;
                }
                if key.is_none() || !self.is_due(Some(&record), names) {
                    return Ok(());
                }
                key
            }
        };
        (self.place_order(id, names, record, reuse_key, required_key)).await
    }

    /// Chooses the challenge type. The server's own names use only DNS-01 if it is configured; the
    /// zones of hosted domains may be out of its reach.
    fn challenge(&self, id: &str, attempts: u32) -> ChallengeKind {
        let kinds = &self.settings.challenges;
        let is_own = (self.known.lock().wanted.get(id)).is_some_and(|it| !it.only_if_led_here);
        match is_own && kinds.contains(&ChallengeKind::Dns) {
            true => ChallengeKind::Dns,
            false => kinds[attempts as usize % kinds.len()],
        }
    }

    async fn place_order(
        &self,
        id: &str,
        names: &[Domain],
        record: CertificateRecord,
        reuse_key: bool,
        required_key: Option<String>,
    ) -> Result<(), StateError> {
        let settings = &self.settings;
        let directory = &settings.acme.directory;
        let names = &schedule::names_to_order(&record, names, Timestamp::now());
        let attempts = (record.failure_at(directory)).map_or(0, |failure| failure.attempts);
        let dns =
            DnsSolver { acme: &settings.acme, lookup: &settings.dns, state: &*self.state, id };
        let contact = settings.acme.email.as_ref().map(ToString::to_string);
        let request = OrderRequest {
            state: &*self.state,
            directory,
            contact: contact.as_deref(),
            roots: &settings.roots,
            id,
            names,
            challenge: self.challenge(id, attempts),
            dns: &dns,
            external_account: settings.external_account.as_ref(),
            profile: settings.acme.profile.as_deref(),
            reuse_key,
            required_key: required_key.as_ref(),
            renewal_request: record.request_at(directory).map(|request| request.id),
            is_same_ca: (record.issued.as_ref())
                .is_some_and(|issued| issued.directory == *directory),
        };
        info!(certificate = id, ?names, "ordering a certificate");
        let result = request.carry_out().boxed().await;
        let cleaned = match settings.acme.uses_dns() {
            true => dns.clean_up().boxed().await,
            false => Ok(()),
        };
        // After a failed order, the records may never have been added.
        if let (Ok(_), Err(error)) = (&result, cleaned) {
            (self.known.lock().cleanup_errors).insert(id.to_owned(), error);
        }
        match result {
            Ok(issued) => self.keep_issued(id, names, &issued, record.request.as_ref()).await,
            Err(error) => self.keep_failure(id, attempts + 1, error).await,
        }
    }

    async fn keep_issued(
        &self,
        id: &str,
        names: &[Domain],
        issued: &IssuedRecord,
        fulfilled: Option<&RenewalRequest>,
    ) -> Result<(), StateError> {
        let certificate = Certificates::from_named_pem(id, &issued.to_pem());
        let certificate = certificate.map_err(|error| StateError(error.to_string()))?;
        // A certificate without an expiry cannot come from a CA. Renew it after a year.
        let (valid_from, expires) = (certificate.expiries().first())
            .map_or((now(), now() + Duration::from_secs(365 * 86_400)), |one| {
                (one.valid_from, one.expires)
            });
        let renewal = schedule::renewal_time(valid_from, expires, rand::random());
        let facts = IssuedFacts {
            directory: self.settings.acme.directory.clone(),
            names: names.iter().map(ToString::to_string).collect(),
            digest: issued.digest(),
            expires: seconds(expires),
            renewal: seconds(renewal),
        };
        let record = CertificateRecord { issued: Some(facts), ..CertificateRecord::default() };
        let lifetime = Some(record.lifetime(Timestamp::now()));
        record::write(&*self.state, &format!("{ISSUED}{id}"), issued, lifetime).await?;
        self.change_record(id, |stored| {
            let request = stored.request.take().filter(|request| Some(request) != fulfilled);
            *stored = CertificateRecord { request, ..record.clone() };
        })
        .await?;
        self.state.put(&format!("{ORDER}{id}"), None, None).await?;
        let expires = Timestamp::from_secs(seconds(expires)).rfc3339();
        info!(certificate = id, expires, "obtained a new certificate");
        self.renewal_queries.lock().remove(id);
        Ok(())
    }

    async fn keep_failure(
        &self,
        id: &str,
        attempts: u32,
        error: OrderError,
    ) -> Result<(), StateError> {
        let OrderError { reason, pause, .. } = error;
        let timing = self.settings.timing;
        let wait = schedule::pause(attempts, timing.retry, timing.retry_max, rand::random());
        let wait = wait.max(pause.unwrap_or_default());
        let now = Timestamp::now();
        let next_attempt = now.saturating_add(wait);
        warn!(
            certificate = id,
            reason,
            next_attempt = next_attempt.rfc3339(),
            "cannot get a certificate; the old one stays in use"
        );
        let failure = FailureRecord {
            attempts,
            reason,
            at: now.as_secs(),
            next_attempt: next_attempt.as_secs(),
            not_before: pause.map_or(0, |pause| now.saturating_add(pause).as_secs()),
            directory: Some(self.settings.acme.directory.clone()),
        };
        self.change_record(id, |record| record.add_failure(failure.clone())).await
    }

    /// Changes a record by compare-and-swap, since nodes without the lease write to it, too.
    async fn change_record(
        &self,
        id: &str,
        change: impl Fn(&mut CertificateRecord),
    ) -> Result<(), StateError> {
        let key = format!("{CERTIFICATE}{id}");
        for _ in 0..CHANGE_ATTEMPTS {
            let old = self.state.get(&key).await?;
            let record = old.as_ref().and_then(|value| record::decode(&key, value));
            let mut record: CertificateRecord = record.unwrap_or_default();
            change(&mut record);
            let new = serde_json::to_vec(&record).map_err(|error| StateError(error.to_string()))?;
            let lifetime = record.lifetime(Timestamp::now());
            if self.state.replace(&key, old, new, lifetime).await? {
                return self.announce().await;
            }
        }
        Err(StateError(format!("too many concurrent updates to the record of {id}")))
    }

    /// Notifies all nodes to reread the certificate records.
    async fn announce(&self) -> Result<(), StateError> {
        let revision = rand::random::<[u8; 16]>().to_vec();
        self.state.put(REVISION, Some(revision), None).await
    }
}

impl TlsChallenges for CertificateManager {
    fn certificate(&self, name: String) -> BoxFuture<'_, Option<CertificatePem>> {
        Box::pin(async move {
            let _place = self.strangers.acquire().await;
            answer::tls_answer(&*self.state, &name).await.ok()?
        })
    }
}

impl IssuedRecord {
    fn to_pem(&self) -> CertificatePem {
        CertificatePem {
            chain: self.chain.clone().into_bytes(),
            key: self.key.clone().into_bytes(),
        }
    }
}

fn now() -> Duration {
    Timestamp::now().since_epoch()
}

fn seconds(since_1970: Duration) -> i64 {
    i64::try_from(since_1970.as_secs()).unwrap_or(i64::MAX)
}
