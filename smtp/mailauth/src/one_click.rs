//! Conditions for one-click unsubscribing (RFC 8058).

use std::time::Duration;

use mailrook_dns::Resolve;
use mailrook_mime::{HeaderField, decode_header};
use mailrook_types::Timestamp;
use thiserror::Error;
use tokio::time::Instant;

use crate::{
    DkimResult,
    dkim::{self, BodyHashes, Signature},
    message::Message,
    timed_resolver::TimedResolver,
};

/// Value of `List-Unsubscribe-Post`, and body of the request that unsubscribes (RFC 8058 §3.1).
pub const ONE_CLICK_BODY: &str = "List-Unsubscribe=One-Click";

const URI_FIELD: &str = "List-Unsubscribe";
const POST_FIELD: &str = "List-Unsubscribe-Post";

/// Timeout for the key lookups; a user is waiting.
const KEY_TIMEOUT: Duration = Duration::from_secs(10);

/// Reason why a message does not allow one-click unsubscribing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum OneClickError {
    /// A field is missing, repeated or malformed.
    #[error("the message does not offer one-click unsubscribing")]
    NotOffered,
    /// No valid signature covers both fields.
    #[error("no valid DKIM signature covers {URI_FIELD} and {POST_FIELD}")]
    NotSigned,
    /// A key lookup failed, so a later attempt may succeed.
    #[error("the DKIM key of the message cannot be looked up now")]
    KeyLookup,
}

/// Returns the `https` URI to which [`ONE_CLICK_BODY`] may be posted for a message.
///
/// Signatures must have been unexpired when the message was `received` (RFC 6376 §3.5).
///
/// # Errors
/// Fails unless one valid DKIM signature covers both header fields (RFC 8058 §4).
pub async fn one_click_unsubscribe_uri(
    dns: &dyn Resolve,
    octets: &[u8],
    received: Timestamp,
) -> Result<String, OneClickError> {
    let message = Message::parse(octets);
    let uri = offered_uri(&message).ok_or(OneClickError::NotOffered)?;
    let mut signatures = dkim::parse_signatures(&message);
    signatures.retain(|signature| signature.as_ref().is_ok_and(covers_both_fields));
    let covering: Vec<_> = signatures.iter().flatten().collect();
    let body_hashes = BodyHashes::compute(message.body, &covering).await;
    let resolver = TimedResolver::new(dns, Instant::now() + KEY_TIMEOUT);
    let at = received.since_epoch().as_secs();
    let verified = dkim::verify_signatures(&message, signatures, &body_hashes, resolver, at).await;
    let has = |result| verified.iter().any(|one| one.result() == result);
    if has(DkimResult::Pass) {
        Ok(uri)
    } else if has(DkimResult::TempError) {
        Err(OneClickError::KeyLookup)
    } else {
        Err(OneClickError::NotSigned)
    }
}

fn offered_uri(message: &Message<'_>) -> Option<String> {
    let post = compact_value(only_field(message, POST_FIELD)?);
    if !post.eq_ignore_ascii_case(ONE_CLICK_BODY) {
        return None;
    }
    let list = compact_value(only_field(message, URI_FIELD)?);
    let bracketed = list.split('<').skip(1);
    let mut uris = bracketed.filter_map(|rest| Some(rest.split_once('>')?.0));
    let is_https = |uri: &&str| {
        let scheme = uri.split_once("://");
        scheme.is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case("https"))
    };
    uris.find(is_https).map(str::to_owned)
}

/// Returns a field that occurs exactly once. If it occurred twice, the signature might cover only
/// the lower instance.
fn only_field<'a>(message: &Message<'a>, name: &str) -> Option<HeaderField<'a>> {
    let mut fields = message.fields_named(name).copied();
    fields.next().filter(|_| fields.next().is_none())
}

/// Value without white space (RFC 2369 §2). Some senders use encoded words even for URIs.
fn compact_value(field: HeaderField<'_>) -> String {
    decode_header(field.value).split_whitespace().collect()
}

fn covers_both_fields(signature: &Signature<'_>) -> bool {
    [URI_FIELD, POST_FIELD].iter().all(|field| {
        let mut signed = signature.signed_fields.iter();
        signed.any(|name| name.eq_ignore_ascii_case(field))
    })
}
