//! Method calls (RFC 8620 §3).

use std::{sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes, to_bytes},
    extract::State,
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse, Response},
};
use mailrook_jmap::{CORE_CAPABILITY, CallContext, Methods, Request, RequestError, execute};
use tokio::{sync::oneshot, time::timeout};

use super::{JmapState, JmapUser, Problem, answers::RequestIdentity, capability::AllMethods};
use crate::usage::RequestKind;

/// Header field by which a client marks a request and its retries (draft-ietf-httpapi-idempotency-key-header).
const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Timeout for a request body; enough for the largest one at 0.3 Mbit/s.
const BODY_TIMEOUT: Duration = Duration::from_secs(300);

/// Executes the calls of a request.
pub(super) async fn api(
    State(JmapState(server)): State<JmapState>,
    JmapUser { user, .. }: JmapUser,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let permit = server.usage.begin(user.account, RequestKind::Api)?;
    let reading = read_body(&headers, body, server.limits.max_size_request);
    let body = server.while_authorized(&user, reading).await?;
    let supported = server.capabilities.iter().map(|capability| capability.uri);
    let supported: Vec<&str> = supported.chain([CORE_CAPABILITY]).collect();
    let request = Request::parse(&body, &server.limits, &supported)?;

    let mut context = CallContext::new(Arc::clone(&server.limits), server.accounts(&user));
    context.session_state = server.session_state(&user);
    let answer = if request.may_create() {
        let key = headers.get(IDEMPOTENCY_KEY).map(HeaderValue::as_bytes);
        let identity = RequestIdentity::new(user.account, key.filter(|key| !key.is_empty()), &body);
        drop(body);
        // If the client disconnects, this handler is dropped. The work continues in a task, because
        // the client will retry.
        let (client, answer) = oneshot::channel();
        tokio::spawn(async move {
            let _permit = permit;
            server.answer_once(request, context, identity, client).await;
        });
        let answer = answer.await;
        answer
            .map_err(|_| Problem::new(500, "the request failed; see the server log for details"))?
    } else {
        drop(body);
        Ok(run_calls(request, &AllMethods(&server.capabilities), context).await)
    };
    let answer = answer.map_err(|error| Problem::unavailable(&error))?;
    let headers = [
        (header::CONTENT_TYPE, "application/json"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, answer).into_response())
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
async fn read_body(headers: &HeaderMap, body: Body, bytes_max: u64) -> Result<Bytes, Problem> {
    let content_type = headers.get(header::CONTENT_TYPE);
    let content_type = content_type.and_then(|value| value.to_str().ok());
    let essence = content_type.and_then(|text| text.split(';').next());
    if !essence.is_some_and(|essence| essence.trim().eq_ignore_ascii_case("application/json")) {
        let detail = "the Content-Type of a request has to be application/json";
        return Err(RequestError::NotJson(detail.to_owned()).into());
    }
    let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
    match timeout(BODY_TIMEOUT, to_bytes(body, bytes_max)).await {
        Ok(Ok(bytes)) => Ok(bytes),
        // The body may also have failed because the client disconnected; then nobody sees this
        // error.
        Ok(Err(_)) => Err(RequestError::Limit {
            limit: "maxSizeRequest",
            detail: format!("a request can be at most {bytes_max} bytes long"),
        }
        .into()),
        Err(_) => Err(Problem::new(408, "timed out reading the request")),
    }
}
