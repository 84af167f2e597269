//! Join requests from new nodes, which do not have a certificate yet.
//!
//! The new node connects without a client certificate, sends one join frame, and receives a joined
//! or reject frame. It trusts the member if the member's certificate is signed by the CA whose
//! fingerprint is in the join token; members include their CA certificates in the chain for this
//! purpose. The member decides based on the request's contents, which are opaque to this module.

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use rustls::{
    CertificateError as TlsCertificateError, ClientConfig, DigitallySignedStruct,
    Error as TlsError, OtherError, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    version::TLS13,
};
use sha2::{Digest, Sha256};
use thiserror::Error;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, server::TlsStream};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use super::{
    ConnectError,
    accept::reject,
    credentials::{ALPN, crypto_provider},
    dial::write_frame,
    frame::{Frame, FrameDecoder, FrameKind, printable_text},
    tcp,
    tls_network::NetworkState,
};
use crate::{
    NodeRequestError,
    certificate::{certified_node, time_within_validity},
};

/// Maximum size of a join request or response.
pub const JOIN_BYTES_MAX: usize = 64 << 10;

/// Timeout for a member to handle a join request.
pub(crate) const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

/// The joining node's timeout. It exceeds [`MEMBER_TIMEOUT`], so that the node receives the
/// member's error.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum number of join requests that a node handles concurrently. Joins are rare, and each
/// request costs a round of consensus.
pub(crate) const JOIN_REQUESTS_MAX: usize = 4;

/// Placeholder server name for the handshake, because the joining node does not know the member's
/// ID.
pub(crate) const ANY_MEMBER: &str = "member.mailrook.internal";

/// Handler for join requests.
pub trait JoinRequestHandler: Send + Sync + 'static {
    /// Handles a join request. The text of an error is sent to the joining node. `peer` is
    /// unauthenticated.
    fn handle_join(
        &self,
        peer: SocketAddr,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>>;
}

/// Reason why a join request failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum JoinRequestError {
    /// The request is longer than [`JOIN_BYTES_MAX`].
    #[error("the request is too large: {0} bytes, and the limit is {JOIN_BYTES_MAX}")]
    TooLong(usize),
    /// The address is unreachable, or the connection was lost.
    #[error("no response from {address}: {cause}")]
    Unreachable {
        /// The address that was dialed.
        address: String,
        /// Human-readable reason.
        cause: String,
    },
    /// The server is not in the cluster that issued the token. The request was not sent.
    #[error("{address} is not in the cluster that issued the token: {cause}")]
    Untrusted {
        /// The address that was dialed.
        address: String,
        /// Human-readable reason.
        cause: String,
    },
    /// The member refused the request.
    #[error("{address} refused: {cause}")]
    Refused {
        /// The address that was dialed.
        address: String,
        /// Error message from the member.
        cause: String,
    },
}

/// Asks the member at `address` (`host:port`) to add this machine to its cluster.
///
/// `ca_fingerprint` is the SHA-256 of the CA certificate, from the join token. The request is sent
/// only if the server's certificate was issued by that CA.
pub async fn request_join(
    address: &str,
    ca_fingerprint: [u8; 32],
    request: Bytes,
) -> Result<Bytes, JoinRequestError> {
    if request.len() > JOIN_BYTES_MAX {
        return Err(JoinRequestError::TooLong(request.len()));
    }
    let asked = timeout(REQUEST_TIMEOUT, send_join_request(address, ca_fingerprint, request)).await;
    asked.unwrap_or_else(|_| Err(unreachable(address, "timed out")))
}

fn unreachable(address: &str, cause: impl ToString) -> JoinRequestError {
    JoinRequestError::Unreachable { address: address.into(), cause: cause.to_string() }
}

async fn send_join_request(
    address: &str,
    ca_fingerprint: [u8; 32],
    request: Bytes,
) -> Result<Bytes, JoinRequestError> {
    let io_error = |error: std::io::Error| unreachable(address, error);
    let tcp = tcp::connect(address, |_| {}).await.map_err(|error| unreachable(address, error))?;
    let connector = connector(Some(ca_fingerprint)).map_err(|error| unreachable(address, error))?;
    let name = ServerName::try_from(ANY_MEMBER).map_err(|error| unreachable(address, error))?;
    let mut tls =
        connector.connect(name, tcp).await.map_err(|error| handshake_error(address, error))?;
    let frame = Frame::new(FrameKind::Join, 0, request);
    write_frame(&mut tls, &frame).await.map_err(io_error)?;
    let mut decoder = FrameDecoder::new(JOIN_BYTES_MAX);
    let answer = decoder.read(&mut tls).await.map_err(|error| unreachable(address, error))?;
    match answer.kind {
        FrameKind::Joined => Ok(answer.body),
        FrameKind::Reject => Err(JoinRequestError::Refused {
            address: address.into(),
            cause: printable_text(&answer.body),
        }),
        _ => Err(unreachable(address, "protocol error")),
    }
}

/// Distinguishes a rejected certificate from a broken connection.
fn handshake_error(address: &str, error: std::io::Error) -> JoinRequestError {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>());
    match tls {
        Some(tls) => JoinRequestError::Untrusted {
            address: address.into(),
            cause: match tls {
                TlsError::InvalidCertificate(TlsCertificateError::Other(OtherError(why))) => {
                    why.to_string()
                }
                other => other.to_string(),
            },
        },
        None => unreachable(address, error),
    }
}

/// Creates a connector without a client certificate. Without a fingerprint it accepts any server,
/// which the caller must then authenticate.
pub(crate) fn connector(ca_fingerprint: Option<[u8; 32]>) -> Result<TlsConnector, TlsError> {
    connector_with_check(move |shown, others| {
        let Some(fingerprint) = ca_fingerprint else {
            return Ok(());
        };
        verify_chain(fingerprint, shown, others)
            .map_err(|why| TlsCertificateError::Other(OtherError(Arc::new(why))))
    })
}

/// Creates a connector without a client certificate. `check` gets the server's certificate and the
/// rest of its chain.
pub(super) fn connector_with_check<F>(check: F) -> Result<TlsConnector, TlsError>
where
    F: Fn(&CertificateDer<'_>, &[CertificateDer<'_>]) -> CheckResult + Send + Sync + 'static,
{
    let provider = crypto_provider();
    let verifier = ChainVerifier { check, provider: Arc::clone(&provider) };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    // The name in `ANY_MEMBER` does not exist.
    config.enable_sni = false;
    Ok(Arc::new(config).into())
}

pub(super) type CheckResult = Result<(), TlsCertificateError>;

/// Leaves the decision on a chain to a function, and verifies the handshake's signature.
struct ChainVerifier<F> {
    check: F,
    provider: Arc<CryptoProvider>,
}

impl<F> fmt::Debug for ChainVerifier<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ChainVerifier")
    }
}

#[derive(Debug, Error)]
enum VerificationError {
    #[error("the server did not present the CA certificate with the token's fingerprint")]
    NoCa,
    #[error("the server's certificate is not signed by the CA with the token's fingerprint ({0})")]
    NotSigned(webpki::Error),
    #[error("the server's certificate is not a node certificate")]
    NoNode,
}

/// Verifies that the CA with this fingerprint signed the presented certificate, whose key signs the
/// handshake. Presenting the CA certificate alone proves nothing, because it is public.
fn verify_chain(
    fingerprint: [u8; 32],
    shown: &CertificateDer<'_>,
    others: &[CertificateDer<'_>],
) -> Result<(), VerificationError> {
    let is_ca = |other: &&CertificateDer<'_>| Sha256::digest(other)[..] == fingerprint;
    let ca = others.iter().find(is_ca).ok_or(VerificationError::NoCa)?;
    let anchor = anchor_from_trusted_cert(ca).map_err(VerificationError::NotSigned)?;
    let certificate = EndEntityCert::try_from(shown).map_err(VerificationError::NotSigned)?;
    certificate
        .verify_for_usage(
            crypto_provider().signature_verification_algorithms.all,
            &[anchor],
            // No intermediate certificates: the CA signs nodes directly.
            &[],
            time_within_validity(shown),
            KeyUsage::server_auth(),
            None,
            None,
        )
        .map_err(VerificationError::NotSigned)?;
    certified_node(shown).map(drop).ok_or(VerificationError::NoNode)
}

impl<F> ServerCertVerifier for ChainVerifier<F>
where
    F: Fn(&CertificateDer<'_>, &[CertificateDer<'_>]) -> CheckResult + Send + Sync,
{
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        (self.check)(end_entity, intermediates).map_err(TlsError::InvalidCertificate)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        Err(TlsError::General("TLS 1.3 only".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Serves one join request on the member's side.
pub(crate) async fn answer_join_request(
    shared: &NetworkState,
    mut tls: TlsStream<TcpStream>,
    from: SocketAddr,
    request: Bytes,
) -> Result<(), ConnectError> {
    let answer = match call_join_handler(shared, from, request).await {
        Ok(answer) => answer,
        Err(cause) => {
            tracing::warn!(%from, %cause, "a join request was refused");
            return Err(reject(&mut tls, cause.to_string().into()).await);
        }
    };
    let frame = Frame::new(FrameKind::Joined, 0, answer);
    let written = async {
        write_frame(&mut tls, &frame).await?;
        tokio::io::AsyncWriteExt::shutdown(&mut tls).await
    };
    match timeout(MEMBER_TIMEOUT, written).await {
        Ok(written) => written.map_err(ConnectError::other),
        Err(_) => Err(ConnectError::other("timed out sending the response")),
    }
}

async fn call_join_handler(
    shared: &NetworkState,
    from: SocketAddr,
    request: Bytes,
) -> Result<Bytes, NodeRequestError> {
    let handler = shared
        .join_handler
        .as_ref()
        .ok_or_else(|| NodeRequestError::refused("this node does not accept join requests"))?;
    let busy =
        |_| NodeRequestError::unavailable("too many nodes are joining; try again in a moment");
    let _one = shared.join_permits.try_acquire().map_err(busy)?;
    if request.len() > JOIN_BYTES_MAX {
        let cause = format!("the request is longer than {JOIN_BYTES_MAX} bytes");
        return Err(NodeRequestError::Invalid(cause));
    }
    let answered = timeout(MEMBER_TIMEOUT, handler.handle_join(from, request)).await;
    let answer = answered.map_err(|_| {
        NodeRequestError::unavailable("the cluster did not respond in time; try again in a moment")
    })??;
    match answer.len() <= JOIN_BYTES_MAX {
        true => Ok(answer),
        false => Err(NodeRequestError::unavailable("the response is too long")),
    }
}
