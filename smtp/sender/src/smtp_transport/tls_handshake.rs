//! TLS handshake with a host, as decided by its policies, and the reason for a failure.

use std::{
    io,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_dns::DnsName;
use mailrook_routing::tls::{
    HostCertificateError, TlsRequirement, certificate_error, client_config, report_only_config,
};
use mailrook_smtp_proto::client::StartTlsPolicy;
use parking_lot::Mutex;
use rustls::{RootCertStore, pki_types::ServerName};
use tokio_rustls::TlsConnector;

use super::host_failure::TlsFailure;
use crate::{ByteStream, TlsHandshake};

/// TLS handshake that enforces the host's TLS requirement on one connection.
pub(super) struct PolicyTlsHandshake {
    /// TLS connector; `None` if the connection does not use TLS.
    connector: Option<TlsConnector>,
    name: ServerName<'static>,
    verifies: bool,
    /// Certificate error that an MTA-STS policy in testing mode would have raised if enforced.
    tested_fault: Arc<OnceLock<HostCertificateError>>,
    /// Reason why the TLS handshake failed, if it did.
    failure: Mutex<Option<TlsFailure>>,
}

impl PolicyTlsHandshake {
    /// Prepares the handshake for a host with this name or address. If `watch` is true, the
    /// certificate is also verified for the name, but failures are only recorded.
    pub(super) fn new(
        need: &TlsRequirement,
        host: Option<&DnsName>,
        address: IpAddr,
        roots: &Arc<RootCertStore>,
        watch: bool,
    ) -> Result<PolicyTlsHandshake, rustls::Error> {
        // RFC 7672 §8.1: send the TLSA base domain as SNI. A name with an underscore is not valid
        // in SNI.
        let asked = match need {
            TlsRequirement::Dane { names, .. } => names.first(),
            _ => host,
        };
        let name = asked.and_then(|name| ServerName::try_from(name.as_str().to_owned()).ok());
        let watched = Arc::default();
        let config = match (need, host) {
            (TlsRequirement::Opportunistic, Some(host)) if watch => {
                Some(report_only_config(std::slice::from_ref(host), roots, &watched)?)
            }
            _ => client_config(need, roots)?,
        };
        Ok(PolicyTlsHandshake {
            connector: config.map(TlsConnector::from),
            tested_fault: watched,
            name: name.unwrap_or(ServerName::IpAddress(address.into())),
            verifies: matches!(need, TlsRequirement::Pkix { .. } | TlsRequirement::Dane { .. }),
            failure: Mutex::default(),
        })
    }

    /// Returns the reason why the TLS handshake failed, if it did.
    pub(super) fn failure(&self) -> Option<TlsFailure> {
        self.failure.lock().clone()
    }

    /// Verification error of a certificate that was accepted anyway.
    pub(super) fn tested_fault(&self) -> Option<HostCertificateError> {
        self.tested_fault.get().copied()
    }

    async fn connect(
        &self,
        stream: Box<dyn ByteStream>,
    ) -> io::Result<(Box<dyn ByteStream>, bool)> {
        let connector = self.connector.as_ref();
        let connector =
            connector.ok_or_else(|| io::Error::other("TLS is disabled for this connection"))?;
        let connected = connector.connect(self.name.clone(), stream).await;
        match connected {
            Ok(stream) => Ok((Box::new(stream), self.verifies)),
            Err(error) => {
                *self.failure.lock() = Some(tls_failure(&error));
                Err(error)
            }
        }
    }
}

impl TlsHandshake for PolicyTlsHandshake {
    fn handshake<'a>(
        &'a self,
        stream: Box<dyn ByteStream>,
    ) -> BoxFuture<'a, io::Result<(Box<dyn ByteStream>, bool)>> {
        self.connect(stream).boxed()
    }
}

/// Policy for STARTTLS that follows from the TLS requirement.
pub(super) fn starttls_policy(need: &TlsRequirement) -> StartTlsPolicy {
    match need {
        TlsRequirement::Never => StartTlsPolicy::Never,
        TlsRequirement::Opportunistic => StartTlsPolicy::Opportunistic,
        TlsRequirement::Encrypted | TlsRequirement::Pkix { .. } | TlsRequirement::Dane { .. } => {
            StartTlsPolicy::Required
        }
    }
}

/// Describes a handshake failure, using the specific certificate error if there is one.
fn tls_failure(error: &io::Error) -> TlsFailure {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    let fault = inner.and_then(certificate_error);
    TlsFailure { text: fault.map_or_else(|| error.to_string(), |fault| fault.to_string()), fault }
}
