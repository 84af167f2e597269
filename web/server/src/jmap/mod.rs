//! JMAP over HTTP (RFC 8620).
//!
//! | path | |
//! |---|---|
//! | `/.well-known/jmap`, `/jmap/session` | session object |
//! | `/jmap/api` | method calls |
//! | `/jmap/upload/ACCOUNT` | files for new mail |
//! | `/jmap/download/ACCOUNT/BLOB/NAME?accept=TYPE` | messages, their parts and uploaded files |
//! | `/jmap/events?types=…&closeafter=…&ping=…` | push notifications |
//! | `/jmap/ws`, `/jmap/ws/ticket` | method calls and push notifications over WebSocket |
//!
//! Methods are provided by [`JmapCapability`] values, and download contents by a [`BlobSource`].

mod account_row;
mod answers;
mod api;
mod blobs;
mod body_memory;
mod capability;
mod cors;
mod download;
mod events;
mod journal;
mod media_type;
mod polled_states;
mod retry;
mod session;
mod state_changes;
mod upload;
mod web_push;
mod websocket;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::{
    Router,
    extract::{FromRef, FromRequestParts},
    http::{HeaderValue, StatusCode, header, request::Parts},
    middleware,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use mailrook_auth::{BrowserLogins, RequestUser};
use mailrook_jmap::uploads::UploadedFiles;
use mailrook_jmap::{AccessibleAccount, Id, Limits, RequestError, SharedAccountSource};
use mailrook_store_api::{Mailstore, SharedTables, budget::MemoryUse};
use mailrook_types::AccountId;

use answers::AnswerStore;
pub use blobs::{BlobContent, BlobSource, UploadedBlobs};
use body_memory::BodyMemory;
pub use capability::JmapCapability;
use web_push::WebPush;
pub use web_push::{WebPushCounters, WebPushServices};

use crate::{AuthRefusal, SignedInUser, request_connection::RequestConnection, usage::UserUsage};

/// Error text of a 503 response.
const UNAVAILABLE: &str = "the mail store cannot be reached now; try again later";

/// Dependencies of the JMAP server.
pub struct JmapServices {
    /// Authenticates requests.
    pub logins: Arc<BrowserLogins>,
    /// Mail store, watched for push notifications.
    pub mailstore: Arc<dyn Mailstore>,
    /// Tables that all nodes share.
    pub tables: Arc<dyn SharedTables>,
    /// Files that users have uploaded.
    pub uploads: UploadedFiles,
    /// Source of download contents.
    pub blobs: Arc<dyn BlobSource>,
    /// Source of the accounts that are shared with users.
    pub shared_accounts: Arc<dyn SharedAccountSource>,
    /// Supported JMAP capabilities, in addition to the core capability.
    pub capabilities: Vec<JmapCapability>,
    /// Limits that are advertised and enforced.
    pub limits: Limits,
    /// Cap on JMAP's use of the memory pool, in bytes. One user's bodies get an eighth, which must
    /// hold the largest request.
    pub memory_bytes_max: usize,
    /// Dependencies of push subscriptions; `None` on a node that cannot send requests.
    pub web_push: Option<WebPushServices>,
}

/// JMAP server of a process.
struct JmapServer {
    logins: Arc<BrowserLogins>,
    mailstore: Arc<dyn Mailstore>,
    uploads: UploadedFiles,
    blobs: Arc<dyn BlobSource>,
    shared_accounts: Arc<dyn SharedAccountSource>,
    capabilities: Vec<JmapCapability>,
    /// Digest of the capabilities and limits, for the state of session objects.
    capabilities_digest: [u8; 32],
    limits: Arc<Limits>,
    answers: AnswerStore,
    tables: Arc<dyn SharedTables>,
    web_push: Option<Arc<WebPush>>,
    usage: Arc<UserUsage>,
    memory: BodyMemory,
}

/// Router state of the JMAP routes.
#[derive(Clone)]
struct JmapState(Arc<JmapServer>);

impl FromRef<JmapState> for Arc<BrowserLogins> {
    fn from_ref(state: &JmapState) -> Arc<BrowserLogins> {
        Arc::clone(&state.0.logins)
    }
}

/// Routes for JMAP.
pub fn jmap_router(services: JmapServices) -> Router {
    let JmapServices {
        logins,
        mailstore,
        tables,
        uploads,
        blobs,
        shared_accounts,
        mut capabilities,
        limits,
        memory_bytes_max,
        web_push,
    } = services;
    let web_push = web_push.map(|services| WebPush::new(services, &mailstore, &tables));
    capabilities.extend(web_push.as_ref().map(WebPush::capability));
    let pool = mailstore.memory_pool().clone();
    pool.set_cap(MemoryUse::Jmap, memory_bytes_max as u64);
    let server = Arc::new(JmapServer {
        logins,
        mailstore,
        uploads,
        blobs,
        shared_accounts,
        capabilities_digest: session::capabilities_digest(&limits, &capabilities),
        capabilities,
        answers: AnswerStore::new(Arc::clone(&tables)),
        tables,
        web_push,
        usage: UserUsage::new(&limits),
        memory: BodyMemory { pool, request_bytes_max: limits.max_size_request },
        limits: Arc::new(limits),
    });
    if let Some(web_push) = &server.web_push {
        web_push.start(&server);
    }
    Router::new()
        // Served directly, because browsers do not follow redirects in a CORS preflight.
        .route("/.well-known/jmap", get(session::session))
        .route("/jmap/session", get(session::session))
        .route("/jmap/api", post(api::api))
        .route("/jmap/upload/{account}", post(upload::upload))
        .route("/jmap/download/{account}/{blob}/{name}", get(download::download))
        .route("/jmap/events", get(events::events))
        .route("/jmap/ws", get(websocket::open))
        .route("/jmap/ws/ticket", post(websocket::ticket::issue))
        .layer(middleware::from_fn(cors::allow_other_sites))
        .with_state(JmapState(server))
}

impl JmapServer {
    /// Accounts that belong to a user.
    fn accounts(&self, user: &RequestUser) -> Vec<AccessibleAccount> {
        let id = Id::parse(&user.account.to_string());
        let own = id.ok().map(|id| AccessibleAccount { id, account: user.account });
        own.into_iter().collect()
    }

    /// Reads a request's body, and rechecks authorization if that was slow. Otherwise a client
    /// could hold a request open and complete it after a revocation.
    async fn while_authorized<T>(
        &self,
        user: &RequestUser,
        reading: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        let start = tokio::time::Instant::now();
        let body = reading.await?;
        if start.elapsed() >= mailrook_auth::REVOCATION_DELAY_MAX / 4 {
            let is_revoked = self.logins.is_revoked(user).await;
            if is_revoked.map_err(|error| Problem::unavailable(&error))? {
                return Err(Problem::new(401, "the login is no longer valid"));
            }
        }
        Ok(body)
    }

    /// True if an account is the user's own, or shares something with the user now.
    async fn can_reach(&self, user: &RequestUser, account: &str) -> Result<bool, Problem> {
        match AccountId::parse(account) {
            None => Ok(false),
            Some(account) if account == user.account => Ok(true),
            Some(owner) => {
                let has_access = self.shared_accounts.has_access(user.account, owner).await;
                has_access.map_err(|_| Problem::new(503, UNAVAILABLE))
            }
        }
    }
}

/// The authenticated user of a request, and its connection.
struct JmapUser {
    user: RequestUser,
    connection: RequestConnection,
}

impl FromRequestParts<JmapState> for JmapUser {
    type Rejection = AuthRefusal;

    async fn from_request_parts(
        parts: &mut Parts,
        state: &JmapState,
    ) -> Result<JmapUser, AuthRefusal> {
        let SignedInUser(user) = SignedInUser::from_request_parts(parts, state).await?;
        let connection = parts.extensions.get::<RequestConnection>();
        let connection = connection.cloned().unwrap_or_default();
        connection.set_user(&user);
        Ok(JmapUser { user, connection })
    }
}

/// Problem details (RFC 7807) for a request that is rejected as a whole.
struct Problem {
    status: u16,
    body: serde_json::Value,
}

impl Problem {
    fn new(status: u16, detail: &str) -> Problem {
        let body = serde_json::json!({"type": "about:blank", "status": status, "detail": detail});
        Problem { status, body }
    }

    /// Builds the error for an unreachable store. The client may retry on this or another node.
    fn unavailable(error: &mailrook_store_api::StoreError) -> Problem {
        tracing::warn!(%error, "JMAP request failed");
        Problem::new(503, UNAVAILABLE)
    }
}

impl From<RequestError> for Problem {
    fn from(error: RequestError) -> Problem {
        Problem { status: error.status(), body: error.to_json() }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = [
            (header::CONTENT_TYPE, "application/problem+json"),
            (header::CACHE_CONTROL, "no-store"),
        ];
        let mut response = (status, headers, self.body.to_string()).into_response();
        if matches!(self.status, 429 | 503) {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}
