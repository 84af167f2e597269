//! Request for a member's shared settings by a machine that is about to join. It travels like a join
//! request and needs a valid token, but does not use it up. The settings are opaque text here.

use bytes::Bytes;
use mailrook_transport::{JoinRequestError, JoinToken, request_join};
use thiserror::Error;

use crate::wire::{self, RemoteError};

/// First byte of the request, before the token's secret. No join request has this version.
const REQUEST_TAG: u8 = 127;

/// The settings, or the reason why the token was not accepted.
pub(crate) type SettingsResponse = Result<String, RemoteError>;

/// Failure to fetch the shared settings.
#[derive(Debug, Error)]
pub enum SharedSettingsError {
    /// The members have too many settings. The machine can still join.
    #[error("{0}")]
    NotProvided(String),
    /// No member is reachable and accepts the token.
    #[error("{0}")]
    Failed(String),
}

/// Queries the token's members and returns the longest response, because a witness or a node without
/// clients may have few settings.
///
/// # Errors
/// Fails if no member provides its settings.
pub async fn fetch_shared_settings(token: &JoinToken) -> Result<String, SharedSettingsError> {
    let request = Bytes::from([&[REQUEST_TAG][..], &token.secret()[..]].concat());
    let (mut responses, mut failures, mut refusal) = (Vec::new(), Vec::new(), None);
    for address in token.addresses() {
        match request_join(address, token.ca_fingerprint(), request.clone()).await {
            Ok(reply) => match wire::decode_message::<SettingsResponse>(&reply) {
                Ok(Ok(settings)) => responses.push(settings),
                Ok(Err(RemoteError(cause))) => failures.push(format!("{address} refused: {cause}")),
                Err(error) => failures.push(error.to_string()),
            },
            Err(error @ JoinRequestError::Refused { .. }) => refusal = Some(error.to_string()),
            Err(error) => failures.push(error.to_string()),
        }
    }
    responses.into_iter().max_by_key(String::len).ok_or_else(|| match refusal {
        Some(cause) => SharedSettingsError::NotProvided(cause),
        None => SharedSettingsError::Failed(failures.join("; ")),
    })
}

/// Returns the token's secret, if `request` asks for the settings.
pub(crate) fn read_request(request: &[u8]) -> Option<[u8; 16]> {
    request.strip_prefix(&[REQUEST_TAG])?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::join::JoinRequest;

    #[test]
    fn settings_request_is_not_a_join_request() {
        let request = b"\x7f0123456789abcdef";
        assert_eq!(read_request(request), Some(*b"0123456789abcdef"));
        assert!(JoinRequest::read(request).is_err());
    }
}
