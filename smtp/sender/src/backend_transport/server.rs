//! A back end's LMTP or SMTP server, and connections to it.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_net::{Trust, connect_unix, proxy_protocol};
use mailrook_routing::tls::MessageTlsPreference;
use mailrook_smtp_proto::client::{
    ConnectionSecurity, RemoteProtocol, SmtpClientConfig, StartTlsPolicy,
};
use mailrook_store_api::meta::{
    Backend, BackendDelivery, BackendRecord, BackendTls, ClientAddressForwarding, DeliveryProtocol,
};
use mailrook_types::Domain;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    sync::Semaphore,
    time::{Instant, timeout},
};

use crate::{
    ByteStream, DeliveryDiagnostic, SmtpConnection, SmtpTransport, TlsHandshake,
    smtp_connection::disconnect_status,
};

/// Timeout for connection setup. A back end is on a nearby network and responds within seconds.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Like [`SETUP_TIMEOUT`], for all primary MX hosts of a domain together.
const MX_SETUP_TIMEOUT: Duration = Duration::from_secs(120);

/// Minimum duration of a failed connection attempt that starts a backoff. Fast failures delay
/// nothing.
const SLOW_FAILURE: Duration = Duration::from_secs(5);

/// Time for which a server is not tried after a slow failure. Local deliveries in the same domain
/// share the queue's connection slots, and must not wait behind a dead back end.
const BACKOFF: Duration = Duration::from_secs(30);

/// Maximum number of concurrent probes, so that a dictionary attack does not exhaust the server.
const PROBES_MAX: usize = 8;

/// LMTP or SMTP server that accepts mail for an external back end.
pub(super) struct DeliveryServer {
    pub(super) backend: Backend,
    pub(super) epoch: u64,
    pub(super) delivery: BackendDelivery,
    pub(super) probes: Semaphore,
    hostname: Domain,
    internet: Option<SmtpTransport>,
    trust: Trust,
    /// End of the backoff, and the failure that caused it.
    backoff: Mutex<Option<(Instant, DeliveryDiagnostic)>>,
}

/// Properties of a message that are fixed when a connection is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct ConnectionOptions {
    /// Address of the client from which the message was received.
    pub(super) client: Option<IpAddr>,
    pub(super) tls: MessageTlsPreference,
}

impl DeliveryServer {
    pub(super) fn new(
        record: BackendRecord,
        hostname: Domain,
        internet: Option<SmtpTransport>,
    ) -> Result<DeliveryServer, DeliveryDiagnostic> {
        let BackendRecord { backend, epoch, .. } = record;
        // RFC 3463 §3.4: system incorrectly configured.
        let invalid = |why: &str| {
            DeliveryDiagnostic::local("4.3.5", format!("back end {}: {why}", backend.name))
        };
        let delivery = backend.delivery.clone();
        let delivery = delivery.ok_or_else(|| invalid("no LMTP or SMTP server is set"))?;
        let trust = match &backend.ca_pem {
            Some(pem) => Trust::from_pem(pem.as_bytes()).map_err(|why| invalid(&why))?,
            None => Trust::system(),
        };
        Ok(DeliveryServer {
            backend,
            epoch,
            delivery,
            probes: Semaphore::new(PROBES_MAX),
            hostname,
            internet,
            trust,
            backoff: Mutex::default(),
        })
    }

    pub(super) fn is_lmtp(&self) -> bool {
        self.delivery.protocol == DeliveryProtocol::Lmtp
    }

    /// True if the original client's address is passed to the server. An MTA does not get it,
    /// because it would apply its own restrictions to that client, and bounce mail that this
    /// cluster has accepted.
    pub(super) fn takes_client_address(&self) -> bool {
        self.is_lmtp() && self.backend.client_address != ClientAddressForwarding::Off
    }

    /// Opens a connection. All errors are temporary.
    pub(super) async fn connect(
        &self,
        options: ConnectionOptions,
    ) -> Result<SmtpConnection, DeliveryDiagnostic> {
        let (endpoint, start) = (&self.delivery.endpoint, Instant::now());
        let backoff = self.backoff.lock().clone();
        if let Some((_, failure)) = backoff.filter(|(end, _)| start < *end) {
            return Err(failure);
        }
        let connected = match (self.delivery.protocol, &self.internet) {
            (DeliveryProtocol::BackupMx, Some(internet)) => {
                let mx = internet.connect_to_primary_mx(&endpoint.host, endpoint.port, options.tls);
                timeout(MX_SETUP_TIMEOUT, mx).await
            }
            (DeliveryProtocol::BackupMx, None) => {
                let reason = "outbound delivery is suspended";
                return Err(DeliveryDiagnostic::local("4.3.2", reason));
            }
            _ => timeout(SETUP_TIMEOUT, self.connect_to_endpoint(options.client)).await,
        };
        let connected = connected.unwrap_or_else(|_| Err(self.no_connection(&"timed out")));
        if let Err(failure) = &connected
            && start.elapsed() >= SLOW_FAILURE
        {
            *self.backoff.lock() = Some((Instant::now() + BACKOFF, failure.clone()));
        }
        connected
    }

    async fn connect_to_endpoint(
        &self,
        client: Option<IpAddr>,
    ) -> Result<SmtpConnection, DeliveryDiagnostic> {
        let endpoint = &self.delivery.endpoint;
        let stream = self.open_stream(client).await;
        let mut stream = stream.map_err(|error| self.no_connection(&error))?;
        let protocol = match self.is_lmtp() {
            true => RemoteProtocol::Lmtp,
            false => RemoteProtocol::Smtp,
        };
        let is_in_band = self.backend.client_address == ClientAddressForwarding::InBand;
        let mut config = SmtpClientConfig {
            starttls: StartTlsPolicy::Never,
            original_client: client.filter(|_| is_in_band),
            ..SmtpClientConfig::new(protocol, self.hostname.clone())
        };
        let tls = Arc::new(VerifiedHandshake {
            trust: self.trust.clone(),
            name: self.backend.tls_name_of(endpoint).to_owned(),
            failure: Mutex::default(),
        });
        match endpoint.tls {
            BackendTls::Implicit => {
                let secured = tls.handshake(stream).await;
                (stream, _) = secured.map_err(|error| self.tls_failure(&error))?;
                config.tls = ConnectionSecurity::Verified;
            }
            BackendTls::StartTls => config.starttls = StartTlsPolicy::Required,
            BackendTls::Plaintext => {}
        }
        let handshake = Arc::clone(&tls) as Arc<dyn TlsHandshake>;
        let opened = SmtpConnection::open(stream, config, handshake, endpoint.host.clone()).await;
        opened.map_err(|ended| match tls.failure.lock().take() {
            Some(why) => self.tls_failure(&why),
            None => disconnect_status(&endpoint.host, &ended),
        })
    }

    async fn open_stream(&self, client: Option<IpAddr>) -> io::Result<Box<dyn ByteStream>> {
        let endpoint = &self.delivery.endpoint;
        if let Some(path) = endpoint.socket() {
            return Ok(Box::new(connect_unix(path).await?));
        }
        let mut stream = TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await?;
        stream.set_nodelay(true)?;
        if self.backend.client_address == ClientAddressForwarding::ProxyProtocol {
            // The queue does not keep the client's port.
            let here = stream.local_addr()?;
            let source = SocketAddr::new(client.unwrap_or(here.ip()), here.port());
            let header = proxy_protocol::v1_header(source, stream.peer_addr()?);
            stream.write_all(header.as_bytes()).await?;
        }
        Ok(Box::new(stream))
    }

    /// Builds the status "no answer from host" (RFC 3463 §3.5).
    fn no_connection(&self, why: &dyn std::fmt::Display) -> DeliveryDiagnostic {
        self.failure("4.4.1", &format!("no connection: {why}"))
    }

    /// Builds the status "cryptographic failure" (RFC 3463 §3.8).
    fn tls_failure(&self, why: &dyn std::fmt::Display) -> DeliveryDiagnostic {
        self.failure("4.7.5", &format!("TLS failed: {why}"))
    }

    fn failure(&self, status: &str, why: &str) -> DeliveryDiagnostic {
        DeliveryDiagnostic::about_host(&self.delivery.endpoint.host, status, why)
    }
}

/// TLS handshake that verifies the server's certificate, and keeps the reason for a failure.
struct VerifiedHandshake {
    trust: Trust,
    name: String,
    failure: Mutex<Option<String>>,
}

impl TlsHandshake for VerifiedHandshake {
    fn handshake<'a>(
        &'a self,
        stream: Box<dyn ByteStream>,
    ) -> BoxFuture<'a, io::Result<(Box<dyn ByteStream>, bool)>> {
        async move {
            let name = ServerName::try_from(self.name.clone()).map_err(io::Error::other)?;
            let stream = self.trust.connector().connect(name, stream).await?;
            Ok((Box::new(stream) as Box<dyn ByteStream>, true))
        }
        .inspect(|result: &io::Result<_>| {
            *self.failure.lock() = result.as_ref().err().map(ToString::to_string);
        })
        .boxed()
    }
}
