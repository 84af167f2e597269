//! One-click unsubscribing (RFC 8058): `POST /unsubscribe/ACCOUNT/EMAIL`, with the header
//! `X-Mailrook: 1`.
//!
//! The client names a message of its own account by the JMAP ids. The URL always comes from that
//! message. A list treats a repeated request like the first, so a client may retry.
//!
//! | status | meaning |
//! |---|---|
//! | 204 | the list has accepted the request |
//! | 404 | the user's own account has no such message |
//! | 422 | the message does not meet the conditions, and nothing was sent |
//! | 424 | the list's DNS or web server failed; not 502, which clients treat as an unreachable front end |
//! | 429 | the user has too many requests in flight |
//! | 503 | the store is unavailable |

#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::{FromRef, Path, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
    routing::post,
};
use bytes::Bytes;
use mailrook_auth::BrowserLogins;
use mailrook_dns::Resolve;
use mailrook_jmap::Limits;
use mailrook_mailauth::{ONE_CLICK_BODY, OneClickError, one_click_unsubscribe_uri};
use mailrook_read_ahead::BodyReadAhead;
use mailrook_store_api::{Mailstore, StoreError};
use mailrook_types::{AccountId, MessageId};
use thiserror::Error;
use tokio::sync::Semaphore;

use crate::{
    GuardedClient, OutboundError, SignedInUser,
    auth::require_own_page,
    request_connection::RequestConnection,
    usage::{RequestKind, UserUsage},
};

/// Maximum size of a message whose signature is verified; far above that of a newsletter.
const MESSAGE_BYTES_MAX: u32 = 10 << 20;

/// Maximum concurrent verifications per node, for all users: 160 MiB in the worst case.
const VERIFICATIONS_MAX: usize = 16;

struct Unsubscriber {
    logins: Arc<BrowserLogins>,
    mailstore: Arc<dyn Mailstore>,
    dns: Arc<dyn Resolve>,
    client: GuardedClient,
    usage: Arc<UserUsage>,
    verifications: Semaphore,
}

#[derive(Clone)]
struct UnsubscribeState(Arc<Unsubscriber>);

impl FromRef<UnsubscribeState> for Arc<BrowserLogins> {
    fn from_ref(state: &UnsubscribeState) -> Arc<BrowserLogins> {
        Arc::clone(&state.0.logins)
    }
}

#[derive(Debug, Error)]
enum UnsubscribeError {
    #[error("there is no such message in your account")]
    NoSuchMessage,
    #[error("the message is larger than {} MiB", MESSAGE_BYTES_MAX >> 20)]
    TooLarge,
    #[error(transparent)]
    Conditions(#[from] OneClickError),
    #[error("cannot unsubscribe: {0}")]
    Request(#[from] OutboundError),
    #[error("the list's server responded with {0}")]
    Status(StatusCode),
    #[error("too many concurrent requests to unsubscribe: try again in a moment")]
    Busy,
    #[error("the message is temporarily unavailable")]
    Store(#[from] StoreError),
}

/// Builds the router for `/unsubscribe`. DKIM keys are looked up with `dns`.
pub fn unsubscribe_router(
    logins: Arc<BrowserLogins>,
    mailstore: Arc<dyn Mailstore>,
    dns: Arc<dyn Resolve>,
    client: GuardedClient,
) -> Router {
    Router::new().route("/unsubscribe/{account}/{email}", post(unsubscribe)).with_state(
        UnsubscribeState(Arc::new(Unsubscriber {
            logins,
            mailstore,
            dns,
            client,
            usage: UserUsage::new(&Limits::default()),
            verifications: Semaphore::new(VERIFICATIONS_MAX),
        })),
    )
}

async fn unsubscribe(
    State(UnsubscribeState(unsubscriber)): State<UnsubscribeState>,
    SignedInUser(user): SignedInUser,
    connection: Option<Extension<RequestConnection>>,
    headers: HeaderMap,
    Path((account, email)): Path<(String, String)>,
) -> Response {
    // RFC 8058 §3.2 requires the user's consent, so a form on another site must not get here.
    if let Err(refusal) = require_own_page(&headers) {
        return refusal.into_response();
    }
    if let Some(Extension(connection)) = connection {
        connection.set_user(&user);
    }
    let is_own = AccountId::parse(&account) == Some(user.account);
    let Some(message) = MessageId::parse(&email).filter(|_| is_own) else {
        return UnsubscribeError::NoSuchMessage.into_response();
    };
    let done = Box::pin(unsubscriber.unsubscribe(user.account, message)).await;
    done.map(|()| StatusCode::NO_CONTENT).into_response()
}

impl Unsubscriber {
    async fn unsubscribe(
        &self,
        account: AccountId,
        message: MessageId,
    ) -> Result<(), UnsubscribeError> {
        let permit = self.usage.begin(account, RequestKind::Unsubscribe);
        let _permit = permit.map_err(|_| UnsubscribeError::Busy)?;
        let uri = self.verified_uri(account, message).await?;
        let form = HeaderValue::from_static("application/x-www-form-urlencoded");
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, form)]);
        let body = Bytes::from_static(ONE_CLICK_BODY.as_bytes());
        let status = self.client.post(&uri, headers, body).await?.status();
        // RFC 8058 §3.1 forbids redirects, and one does not show that the request had an effect.
        match status.is_success() {
            true => Ok(()),
            false => Err(UnsubscribeError::Status(status)),
        }
    }

    /// Verifies the stored message. Its `Authentication-Results` do not say which fields were
    /// signed, and may have come with an import.
    async fn verified_uri(
        &self,
        account: AccountId,
        message: MessageId,
    ) -> Result<String, UnsubscribeError> {
        // The semaphore is never closed.
        let _turn = self.verifications.acquire().await;
        let found = self.mailstore.emails(account, vec![message], true).await?;
        let email = found.unwrap_or_default().pop();
        let email = email.ok_or(UnsubscribeError::NoSuchMessage)?;
        let stored = email.detail.ok_or(UnsubscribeError::NoSuchMessage)?;
        if stored.body_size > MESSAGE_BYTES_MAX {
            return Err(UnsubscribeError::TooLarge);
        }
        let (hash, size, mut octets) = (stored.hash, stored.body_size, stored.prefix);
        let reader = BodyReadAhead::default();
        reader.plan(hash, size, 0..size);
        reader.read_into(&*self.mailstore, account, hash, 0..size, &mut octets).await?;
        Ok(one_click_unsubscribe_uri(&*self.dns, &octets, email.received).await?)
    }
}

impl IntoResponse for UnsubscribeError {
    fn into_response(self) -> Response {
        let status = match &self {
            UnsubscribeError::NoSuchMessage => StatusCode::NOT_FOUND,
            UnsubscribeError::TooLarge
            | UnsubscribeError::Conditions(OneClickError::NotOffered | OneClickError::NotSigned)
            | UnsubscribeError::Request(OutboundError::BadUrl) => StatusCode::UNPROCESSABLE_ENTITY,
            UnsubscribeError::Conditions(OneClickError::KeyLookup)
            | UnsubscribeError::Request(OutboundError::Unreachable | OutboundError::Timeout)
            | UnsubscribeError::Status(_) => StatusCode::FAILED_DEPENDENCY,
            UnsubscribeError::Busy => StatusCode::TOO_MANY_REQUESTS,
            UnsubscribeError::Store(error) => {
                tracing::warn!(%error, "one-click unsubscribe failed: cannot read the message");
                match error {
                    StoreError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
                    _ => StatusCode::INTERNAL_SERVER_ERROR,
                }
            }
        };
        (status, format!("{self}\n")).into_response()
    }
}
