//! Method calls (RFC 8620 §3).

use std::{sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes, to_bytes},
    extract::State,
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use mailrook_jmap::{CORE_CAPABILITY, CallContext, Methods, Request, RequestError, execute};
use mailrook_store_api::StoreError;
use tokio::time::timeout;

use super::{
    JmapServer, JmapState, JmapUser, Problem,
    answers::{AnswerStore, KnownRequest, RequestAttempt},
    capability::AllMethods,
    journal::JournaledMethods,
};
use crate::{
    request_connection::{RequestConnection, UnseenAnswer},
    usage::RequestKind,
};

/// Time for a request's body: the largest one over a line of 0.3 Mbit/s.
const BODY_TIMEOUT: Duration = Duration::from_secs(300);

/// Carries out the calls of a request.
pub(super) async fn api(
    State(JmapState(server)): State<JmapState>,
    JmapUser { user, connection }: JmapUser,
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
    let seen = connection.take_unseen();
    let answer = if request.may_create() {
        let digest = AnswerStore::digest(user.account, &body);
        drop(body);
        // The webmail never means the same bytes anew, and what a browser has received, its page may not have seen.
        let may_repeat_on_purpose = user.session.is_none();
        // A client that leaves does not stop the work in the middle: it will ask for the answer again.
        let work = async move {
            let _permit = permit;
            let answering = server.answer_once(request, context, digest, &connection, seen);
            let (attempt, answer) = answering.await?;
            if may_repeat_on_purpose {
                connection.add_unseen((server.answers.clone(), attempt));
            }
            Ok(answer)
        };
        let done = tokio::spawn(work).await;
        done.map_err(|_| Problem::new(500, "the request failed; the server's log says why"))?
    } else {
        drop(body);
        let methods = AllMethods(&server.capabilities);
        let (answer, ()) = tokio::join!(
            run_calls(request, &methods, context),
            confirm_answers(&connection, seen)
        );
        Ok(answer)
    };
    let answer = answer.map_err(|error| Problem::unavailable(&error))?;
    let headers = [
        (header::CONTENT_TYPE, "application/json"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, answer).into_response())
}

async fn run_calls(request: Request, methods: &dyn Methods, context: CallContext) -> Vec<u8> {
    let response = execute(request, methods, context).await;
    // Maps with text as keys, and nothing that could fail.
    serde_json::to_vec(&response).unwrap_or_default()
}

impl JmapServer {
    /// Answers a request that may create something; one that was answered before, and whose answer may be lost, by the
    /// same answer.
    async fn answer_once(
        &self,
        request: Request,
        mut context: CallContext,
        digest: [u8; 32],
        connection: &RequestConnection,
        mut seen: Vec<UnseenAnswer>,
    ) -> Result<(RequestAttempt, Vec<u8>), StoreError> {
        // After an answer that the client has seen, the same bytes are a new request.
        let same = seen.extract_if(.., |(_, attempt)| attempt.has_digest(&digest));
        let same: Vec<UnseenAnswer> = same.collect();
        confirm_answers(connection, same).await;
        let answer = async {
            Ok(match self.answers.find(digest).await? {
                KnownRequest::Answered(attempt, answer) => (attempt, answer),
                KnownRequest::New(attempt) => {
                    context.request_key = attempt.key();
                    let all = AllMethods(&self.capabilities);
                    let calls = request.method_calls.len();
                    let methods = JournaledMethods::new(&all, &self.answers, calls);
                    let answer = run_calls(request, &methods, context).await;
                    // Nothing is kept, so that the same request goes on under the same key.
                    if methods.is_in_doubt() {
                        return Err(StoreError::Unavailable(
                            "a change may have been made or not; send the same request again"
                                .into(),
                        ));
                    }
                    self.answers.keep(&attempt, &answer).await?;
                    (attempt, answer)
                }
            })
        };
        tokio::join!(answer, confirm_answers(connection, seen)).0
    }
}

/// Records that the client has seen these answers.
pub(crate) async fn confirm_answers(connection: &RequestConnection, seen: Vec<UnseenAnswer>) {
    for (answers, attempt) in seen {
        if let Err(error) = answers.confirm(&attempt).await {
            tracing::debug!(%error, "an answer stays in doubt for a while");
            connection.add_unseen((answers, attempt));
        }
    }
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
        // If the client has left instead, nobody reads this.
        Ok(Err(_)) => Err(RequestError::Limit {
            limit: "maxSizeRequest",
            detail: format!("a request may have at most {bytes_max} bytes"),
        }
        .into()),
        Err(_) => Err(Problem::new(408, "the request did not arrive in time")),
    }
}
