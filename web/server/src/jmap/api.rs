//! Method calls (RFC 8620 §3).

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes},
    extract::State,
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse, Response},
};
use futures::{StreamExt, stream};
use mailrook_auth::{RequestUser, StoredLogin};
use mailrook_jmap::{CORE_CAPABILITY, CallContext, Methods, Request, RequestError, execute};
use mailrook_jmap_principals::{PRINCIPALS_CAPABILITY, PRINCIPALS_OWNER_CAPABILITY};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::{
    JmapServer, JmapState, JmapUser, Problem,
    answers::RequestIdentity,
    body_memory::{BodyBuffer, BufferError, NO_MEMORY, RequestBuffer},
    capability::AllMethods,
};
use crate::usage::{RequestKind, UsagePermit};

/// Header field by which a client marks a request and its retries (draft-ietf-httpapi-idempotency-key-header).
const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Timeout for a request body; enough for the largest one at 0.3 Mbit/s.
const BODY_TIMEOUT: Duration = Duration::from_secs(300);

/// Size of the pieces of a response. hyper may copy a piece into a buffer that the connection
/// keeps, outside the memory budget.
const PIECE_BYTES: usize = 64 << 10;

/// Executes the calls of a request.
pub(super) async fn api(
    State(JmapState(server)): State<JmapState>,
    JmapUser { user, .. }: JmapUser,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let permit = server.usage.begin(user.account, RequestKind::Api)?;
    let memory = server.memory.clone();
    let buffer = memory.request(user.account);
    let reading = read_body(&headers, body, buffer, server.limits.max_size_request);
    let body = server.while_authorized(&user, reading).await?;
    let key = headers.get(IDEMPOTENCY_KEY).map(HeaderValue::as_bytes);
    let answer = server.run_request(&user, body, key, permit).await?;
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    let length = [(header::CONTENT_LENGTH, HeaderValue::from(answer.len()))];
    let body = body_in_pieces(memory.response(user.account, answer));
    Ok((headers, length, body).into_response())
}

fn body_in_pieces(bytes: Bytes) -> Body {
    let starts = (0..bytes.len()).step_by(PIECE_BYTES);
    let pieces = starts.map(move |start| bytes.slice(start..bytes.len().min(start + PIECE_BYTES)));
    Body::from_stream(stream::iter(pieces.map(Ok::<Bytes, Infallible>)))
}

impl JmapServer {
    /// Executes the body of a request, and returns the response body. `key` is the client's
    /// idempotency key.
    pub(super) async fn run_request(
        self: Arc<Self>,
        user: &RequestUser,
        body: BodyBuffer,
        key: Option<&[u8]>,
        permit: UsagePermit,
    ) -> Result<Vec<u8>, Problem> {
        let supported = self.capabilities.iter().map(|capability| capability.uri);
        let mut supported: Vec<&str> = supported.chain([CORE_CAPABILITY]).collect();
        supported.extend([
            super::websocket::WEBSOCKET_CAPABILITY,
            super::websocket::TICKET_CAPABILITY,
            super::web_push::VAPID_CAPABILITY,
        ]);
        if self.has_principals() {
            supported.push(PRINCIPALS_OWNER_CAPABILITY);
        }
        let request = Request::parse(body.as_ref(), &self.limits, &supported)?;

        let mut context = CallContext::new(Arc::clone(&self.limits), self.accounts(user));
        context.login = mailrook_kv::encode(&StoredLogin::of(user));
        context.shared_accounts = self.shared_accounts.cached(user.account);
        context.session_state = self.session_state(user, &context.shared_accounts);
        if request.using.iter().any(|uri| uri == PRINCIPALS_CAPABILITY) {
            context.session_accounts =
                Arc::new(self.session_accounts(user, &context.shared_accounts));
        }
        if !request.may_create() {
            let _reservation = body.into_reservation();
            return Ok(run_calls(request, &AllMethods(&self.capabilities), context).await);
        }
        let identity =
            RequestIdentity::new(user.account, key.filter(|key| !key.is_empty()), body.as_ref());
        let reservation = body.into_reservation();
        // If the client disconnects, this future is dropped. The work continues in a task, because
        // the client will retry.
        let (client, answer) = oneshot::channel();
        tokio::spawn(async move {
            let _held = (permit, reservation);
            self.answer_once(request, context, identity, client).await;
        });
        let failed = |_| Problem::new(500, "the request failed; see the server log for details");
        let answer = answer.await.map_err(failed)?;
        answer.map_err(|error| Problem::unavailable(&error))
    }
}

pub(super) async fn run_calls(
    request: Request,
    methods: &dyn Methods,
    context: CallContext,
) -> Vec<u8> {
    let response = execute(request, methods, context).await;
    // Cannot fail: all map keys are strings.
    serde_json::to_vec(&response).unwrap_or_default()
}

/// Reads the body of a request.
async fn read_body(
    headers: &HeaderMap,
    body: Body,
    mut buffer: RequestBuffer,
    bytes_max: u64,
) -> Result<BodyBuffer, Problem> {
    let content_type = headers.get(header::CONTENT_TYPE);
    let content_type = content_type.and_then(|value| value.to_str().ok());
    let essence = content_type.and_then(|text| text.split(';').next());
    if !essence.is_some_and(|essence| essence.trim().eq_ignore_ascii_case("application/json")) {
        let detail = "the Content-Type of a request must be application/json";
        return Err(RequestError::NotJson(detail.to_owned()).into());
    }
    let refusal = |error: BufferError| match error {
        BufferError::NoMemory => Problem::new(503, NO_MEMORY),
        BufferError::TooLarge => Problem::from(RequestError::Limit {
            limit: "maxSizeRequest",
            detail: format!("a request can be at most {bytes_max} bytes long"),
        }),
    };
    let deadline = Instant::now() + BODY_TIMEOUT;
    let mut pieces = body.into_data_stream();
    loop {
        let piece = match timeout_at(deadline, pieces.next()).await {
            Ok(Some(Ok(piece))) => piece,
            Ok(None) => return buffer.finish().map_err(refusal),
            Ok(Some(Err(_))) => return Err(Problem::new(400, "the request body is incomplete")),
            Err(_) => return Err(Problem::new(408, "timed out reading the request")),
        };
        buffer.append(&piece).map_err(refusal)?;
    }
}
