//! Server-side TLS: handshakes, and certificate replacement without dropping connections.
//!
//! A reload builds a new configuration and swaps it in; handshakes in progress and open connections
//! keep the old one. Resumption uses session tickets, so it needs no server memory
//! ([`TicketKeys`]).

mod challenge;
mod ticket_keys;

use std::{
    io,
    sync::{Arc, OnceLock},
    time::{Duration, Instant, UNIX_EPOCH},
};

use mailrook_pacing::LogLimiter;
use parking_lot::RwLock;
use rustls::{
    NamedGroup, ServerConfig,
    crypto::SupportedKxGroup,
    pki_types::CertificateDer,
    server::{Acceptor, NoServerSessionStorage, ResolvesServerCert},
};
use thiserror::Error;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::Semaphore,
    time::timeout,
};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};
use tracing::{debug, info, warn};

pub use challenge::TlsChallenges;
pub use ticket_keys::TicketKeys;

use crate::{
    CertificateExpiry, CertificateFiles, Certificates, TlsCertificateError,
    tls_provider::{KX_GROUPS, tls_provider},
};

static FAILURE_LOG: LogLimiter = LogLimiter::for_clients();

/// Limits for handshakes.
#[derive(Clone, Debug)]
pub struct TlsHandshakeLimits {
    /// Timeout for the whole handshake.
    pub handshake_timeout: Duration,
    /// Maximum concurrent handshakes; others wait, within the same timeout. Matches the limit on
    /// unauthenticated connections
    /// ([`ConnectionLimits::pending_max`](crate::ConnectionLimits::pending_max)), because a slow
    /// client holds a slot but costs little else.
    pub handshakes_max: usize,
}

impl Default for TlsHandshakeLimits {
    fn default() -> TlsHandshakeLimits {
        TlsHandshakeLimits { handshake_timeout: Duration::from_secs(20), handshakes_max: 4_096 }
    }
}

/// Error of a handshake.
#[derive(Debug, Error)]
pub enum TlsError {
    /// The handshake timed out.
    #[error("TLS handshake timed out")]
    Timeout,
    /// The client violated the protocol, rejected the certificate or disconnected.
    #[error("TLS handshake failed: {0}")]
    Handshake(#[from] io::Error),
    /// TLS is already active on the stream.
    #[error("TLS is already active")]
    AlreadyActive,
}

impl TlsError {
    /// Logs a failed handshake; the current span names the client. A client that only closes or idles, as health checks
    /// and port scans do, is logged at debug level.
    pub(crate) fn log(&self) {
        match self {
            // tokio-rustls reports protocol errors and the client's alerts with this kind.
            TlsError::Handshake(error) if error.kind() == io::ErrorKind::InvalidData => {
                let Some(left_out) = FAILURE_LOG.try_take(Instant::now()) else {
                    return;
                };
                if left_out > 0 {
                    warn!(left_out, "suppressed log lines for some failed TLS handshakes");
                }
                info!(%error, "TLS handshake failed");
            }
            error => debug!(%error, "TLS handshake not completed"),
        }
    }
}

/// Accepts TLS handshakes. Clones share all state.
#[derive(Clone)]
pub struct TlsAcceptor(Arc<AcceptorState>);

struct AcceptorState {
    settings: TlsHandshakeLimits,
    handshake_slots: Semaphore,
    ticket_keys: TicketKeys,
    /// Files that [`TlsAcceptor::reload`] reads again.
    files: Vec<CertificateFiles>,
    current: RwLock<CurrentCertificates>,
    /// Responder for ACME TLS-ALPN-01 challenges.
    challenges: OnceLock<Arc<dyn TlsChallenges>>,
}

struct CurrentCertificates {
    /// Certificates configured by the administrator.
    chosen: Certificates,
    /// Certificates obtained through ACME.
    ordered: Certificates,
    /// Configured and ACME certificates, merged, as currently served.
    snapshot: Arc<CertificateSnapshot>,
}

/// Immutable configuration that a handshake uses from start to finish.
struct CertificateSnapshot {
    /// One configuration per certificate, because tickets are bound to a certificate.
    configs: Vec<Arc<ServerConfig>>,
    /// The same with P-384, for clients that prefer it. Rustls prefers that group to X25519 and P-256
    /// whatever their order, which would cost all other classical clients a round trip.
    p384_configs: Vec<Arc<ServerConfig>>,
    certificates: Arc<Certificates>,
    /// Time for which the certificates were selected, since the Unix epoch.
    built: Duration,
}

/// Result of a handshake.
pub(crate) struct CompletedHandshake<IO> {
    pub(crate) stream: TlsStream<IO>,
    pub(crate) end_point: Option<Arc<[u8]>>,
}

impl TlsAcceptor {
    /// Acceptor with certificates from files, which [`TlsAcceptor::reload`] reads again.
    pub fn from_files(
        files: Vec<CertificateFiles>,
        settings: TlsHandshakeLimits,
    ) -> Result<TlsAcceptor, TlsCertificateError> {
        let certificates = Certificates::from_files(&files)?;
        TlsAcceptor::build(certificates, files, settings)
    }

    /// Acceptor with certificates from memory.
    pub fn new(
        certificates: Certificates,
        settings: TlsHandshakeLimits,
    ) -> Result<TlsAcceptor, TlsCertificateError> {
        TlsAcceptor::build(certificates, Vec::new(), settings)
    }

    fn build(
        certificates: Certificates,
        files: Vec<CertificateFiles>,
        settings: TlsHandshakeLimits,
    ) -> Result<TlsAcceptor, TlsCertificateError> {
        let ticket_keys = TicketKeys::new();
        let snapshot = CertificateSnapshot::build(certificates.clone(), &ticket_keys, unix_time())?;
        let current = RwLock::new(CurrentCertificates {
            chosen: certificates,
            ordered: Certificates::default(),
            snapshot,
        });
        let slots = Semaphore::new(settings.handshakes_max.clamp(1, Semaphore::MAX_PERMITS));
        Ok(TlsAcceptor(Arc::new(AcceptorState {
            settings,
            handshake_slots: slots,
            ticket_keys,
            files,
            current,
            challenges: OnceLock::new(),
        })))
    }

    /// Reloads the certificate files. If any is invalid, nothing changes.
    pub fn reload(&self) -> Result<(), TlsCertificateError> {
        if self.0.files.is_empty() {
            return Ok(());
        }
        self.replace(Certificates::from_files(&self.0.files)?)
    }

    /// Reads the files of one configured certificate again, and returns true if that replaced it.
    /// If they are invalid, nothing changes.
    pub fn refresh(&self, files: &CertificateFiles) -> Result<bool, TlsCertificateError> {
        // Handshakes must not wait for the disk, so the files are read without the lock.
        let before = self.snapshot();
        let chosen = self.0.current.read().chosen.clone();
        let Some(certificates) = chosen.refreshed(files)? else {
            return Ok(false);
        };
        let mut current = self.0.current.write();
        // A concurrent replacement wins.
        if !Arc::ptr_eq(&before, &current.snapshot) {
            return Ok(false);
        }
        current.snapshot = self.0.join(&certificates, &current.ordered)?;
        current.chosen = certificates;
        Ok(true)
    }

    /// Replaces the configured certificates, starting with the next handshake.
    pub fn replace(&self, certificates: Certificates) -> Result<(), TlsCertificateError> {
        let mut current = self.0.current.write();
        current.snapshot = self.0.join(&certificates, &current.ordered)?;
        current.chosen = certificates;
        Ok(())
    }

    /// Replaces the ACME certificates, starting with the next handshake. They are used for names
    /// that no valid configured certificate covers.
    pub fn replace_ordered(&self, certificates: Certificates) -> Result<(), TlsCertificateError> {
        let mut current = self.0.current.write();
        current.snapshot = self.0.join(&current.chosen, &certificates)?;
        current.ordered = certificates;
        Ok(())
    }

    /// Sets the responder for TLS-ALPN-01 challenges (RFC 8737). Later calls have no effect.
    pub fn answer_challenges(&self, challenges: Arc<dyn TlsChallenges>) {
        let _ = self.0.challenges.set(challenges);
    }

    fn snapshot(&self) -> Arc<CertificateSnapshot> {
        Arc::clone(&self.0.current.read().snapshot)
    }

    /// Lets valid certificates take over from those that have expired by `now`, a time since the
    /// Unix epoch.
    pub fn retire_expired(&self, now: Duration) -> Result<(), TlsCertificateError> {
        let snapshot = self.snapshot();
        let served = &snapshot.certificates;
        if served.expired_count(now) != served.expired_count(snapshot.built) {
            let mut current = self.0.current.write();
            let all = Certificates::join(&current.chosen, &current.ordered, now);
            current.snapshot = CertificateSnapshot::build(all, &self.0.ticket_keys, now)?;
        }
        Ok(())
    }

    /// True if a configured certificate covers this name, and remains valid for a margin that is
    /// computed from its lifetime.
    pub fn has_chosen(&self, name: &str, margin: fn(Duration) -> Duration) -> bool {
        let current = self.0.current.read();
        let validity = current.chosen.validity_for(name);
        current.chosen.covers(name)
            && validity.is_none_or(|(from, to)| unix_time() + margin(to.saturating_sub(from)) < to)
    }

    /// Remaining validity of the certificate served for this name, if it is a configured one and
    /// not self-generated.
    pub fn chosen_time_left(&self, name: &str) -> Option<Duration> {
        let current = self.0.current.read();
        let (chosen, served) = (&current.chosen, &current.snapshot.certificates);
        let (_, expires) = chosen.validity_for(name)?;
        (chosen.covers(name) && chosen.chain(Some(name)) == served.chain(Some(name)))
            .then(|| expires.saturating_sub(unix_time()))
    }

    /// True if an active certificate that is not self-generated covers this name.
    pub fn covers(&self, name: &str) -> bool {
        self.snapshot().certificates.covers(name)
    }

    /// Returns the chain currently served for the SNI `name`, leaf first.
    pub fn chain(&self, name: Option<&str>) -> Vec<CertificateDer<'static>> {
        self.snapshot().certificates.chain(name).to_vec()
    }

    /// Returns the expiry of each active certificate.
    pub fn expiries(&self) -> Vec<CertificateExpiry> {
        self.snapshot().certificates.expiries()
    }

    /// Returns the session ticket keys, for sharing with other nodes.
    pub fn ticket_keys(&self) -> &TicketKeys {
        &self.0.ticket_keys
    }

    /// Performs the server side of a handshake.
    pub(crate) async fn accept<IO>(&self, io: IO) -> Result<CompletedHandshake<IO>, TlsError>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let handshake = async {
            let _place = self.0.handshake_slots.acquire().await.map_err(|_| TlsError::Timeout)?;
            let handshake = LazyConfigAcceptor::new(Acceptor::default(), io).await?;
            if let Some(challenges) = self.0.challenges.get()
                && let Some(name) = challenge::challenged_name(&handshake.client_hello())
            {
                let config = challenge::config(&**challenges, name).await?;
                let stream = handshake.into_stream(config).await?;
                return Ok(CompletedHandshake { stream, end_point: None });
            }
            let snapshot = self.snapshot();
            let certificate =
                snapshot.certificates.index_for(handshake.client_hello().server_name());
            // A client sends its key share for the first of its groups.
            let curves = [NamedGroup::X25519, NamedGroup::secp256r1, NamedGroup::secp384r1];
            let prefers_p384 = handshake.client_hello().named_groups().is_some_and(|groups| {
                groups.iter().find(|group| curves.contains(*group)) == Some(&NamedGroup::secp384r1)
            });
            let configs = if prefers_p384 { &snapshot.p384_configs } else { &snapshot.configs };
            let config = Arc::clone(&configs[certificate]);
            let stream = handshake.into_stream(config).await?;
            let end_point = snapshot.certificates.end_point(stream.get_ref().1.server_name());
            Ok(CompletedHandshake { stream, end_point })
        };
        timeout(self.0.settings.handshake_timeout, handshake)
            .await
            .map_err(|_| TlsError::Timeout)?
    }
}

impl AcceptorState {
    fn join(
        &self,
        chosen: &Certificates,
        ordered: &Certificates,
    ) -> Result<Arc<CertificateSnapshot>, TlsCertificateError> {
        let now = unix_time();
        CertificateSnapshot::build(Certificates::join(chosen, ordered, now), &self.ticket_keys, now)
    }
}

fn unix_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

impl CertificateSnapshot {
    fn build(
        certificates: Certificates,
        ticket_keys: &TicketKeys,
        built: Duration,
    ) -> Result<Arc<CertificateSnapshot>, TlsCertificateError> {
        if certificates.is_empty() {
            return Err(TlsCertificateError::NoCertificates);
        }
        let certificates = Arc::new(certificates);
        let resolver: Arc<dyn ResolvesServerCert> = certificates.clone();
        let build_configs =
            |kx_groups: &[&'static dyn SupportedKxGroup]| -> Result<Vec<_>, TlsCertificateError> {
                // RFC 8314 §4.1, RFC 8996: TLS 1.2 and 1.3, all versions that rustls has.
                let mut config = ServerConfig::builder_with_provider(tls_provider(kx_groups))
                    .with_safe_default_protocol_versions()
                    .map_err(|error| TlsCertificateError::Unusable {
                        name: "TLS versions".to_owned(),
                        error,
                    })?
                    .with_no_client_auth()
                    .with_cert_resolver(Arc::clone(&resolver));
                config.session_storage = Arc::new(NoServerSessionStorage {});
                let config_of = |certificate_hash| {
                    let mut config = config.clone();
                    config.ticketer = ticket_keys.for_certificate(certificate_hash);
                    Arc::new(config)
                };
                Ok(certificates.hashes().map(config_of).collect())
            };
        let [fast_groups @ .., _p384] = &KX_GROUPS;
        let (configs, p384_configs) = (build_configs(fast_groups)?, build_configs(&KX_GROUPS)?);
        Ok(Arc::new(CertificateSnapshot { configs, p384_configs, certificates, built }))
    }
}

impl std::fmt::Debug for TlsAcceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsAcceptor").field("files", &self.0.files).finish_non_exhaustive()
    }
}
