//! Interface to the signatures of outgoing mail (DKIM, RFC 6376).

use std::sync::Arc;

use mailrook_mailauth::AuthenticationResults;
use mailrook_store_api::StoreFuture;
use mailrook_types::Domain;

/// Access to the signing keys of local domains.
pub trait SignerLookup: Send + Sync + 'static {
    /// Returns a domain's signer, or `None` if it has no keys. An error defers the message, because
    /// remote hosts may permanently reject unsigned mail.
    fn signer_for<'a>(
        &'a self,
        domain: &'a Domain,
    ) -> StoreFuture<'a, Option<Arc<dyn DomainSigner>>>;
}

/// Signs messages for one domain.
pub trait DomainSigner: Send + Sync + 'static {
    /// Returns the `DKIM-Signature` fields, including line endings, for the message made up of
    /// `head` and `message`. Called on a blocking thread.
    fn dkim_signature(&self, head: &[u8], message: &[u8]) -> Vec<u8>;

    /// ARC fields (RFC 8617) for a forwarded message, with the authentication results that `hostname` found when it
    /// arrived. Empty if a seal would prove nothing.
    fn arc_seal(
        &self,
        head: &[u8],
        message: &[u8],
        verdict: &AuthenticationResults,
        host: &Domain,
    ) -> Vec<u8>;
}
