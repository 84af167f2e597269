//! DKIM signatures for DSNs. With its null reverse path, an unsigned DSN can pass DMARC only by the HELO name.

use std::{fmt::Debug, time::Duration};

use mailrook_store_api::{OutgoingMessage, StoreFuture};
use mailrook_types::Domain;
use tokio::time::timeout;

/// Timeout for reading the DKIM keys. The result of the failed delivery is not stored until signing
/// has finished.
const SIGNING_TIMEOUT: Duration = Duration::from_secs(5);

/// Signer of DSNs.
pub trait DsnSigner: Debug + Send + Sync + 'static {
    /// `DKIM-Signature` fields for a message from `postmaster@hostname`. Empty if no domain has keys for that name.
    fn sign_dsn<'a>(&'a self, hostname: &'a Domain, message: &'a [u8]) -> StoreFuture<'a, Vec<u8>>;
}

/// Signs the DSN in `octets`. If the keys cannot be read, the DSN is sent unsigned, because it
/// would never be regenerated.
pub(crate) async fn sign(
    signer: &dyn DsnSigner,
    hostname: &Domain,
    mail: &mut OutgoingMessage,
    octets: &[u8],
) {
    let id = &mail.envelope.log_id;
    match timeout(SIGNING_TIMEOUT, signer.sign_dsn(hostname, octets)).await {
        Ok(Ok(fields)) => mail.envelope.prefix = fields,
        Ok(Err(error)) => {
            tracing::warn!(id, %error, "sending an unsigned DSN: cannot read the DKIM keys")
        }
        Err(_) => {
            tracing::warn!(id, "sending an unsigned DSN: timeout while reading the DKIM keys")
        }
    }
}
