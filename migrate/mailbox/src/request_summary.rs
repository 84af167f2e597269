//! Summaries of encoded requests and responses, for the server's audit log.

use mailrook_types::Address;

use crate::{
    MailError,
    request::{Request, WireRequest, WireResponse},
};

/// Returns `import` for a request that changes an account's mail or `export` for one that reads
/// messages, with the account; `None` for any other.
pub fn summarize_request(body: &[u8]) -> Option<(&'static str, Address)> {
    let WireRequest { user, request, .. } = WireRequest::decode(body).ok()?;
    match request {
        Request::Read(..) => Some(("export", user)),
        other => (!other.is_read_only()).then_some(("import", user)),
    }
}

/// Returns the error in a response of [`serve_request`](crate::serve_request).
pub fn response_error(response: &[u8]) -> Option<MailError> {
    WireResponse::decode(response).ok()?.0.err()
}
