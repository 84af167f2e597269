//! Executes a request that may create something exactly once across retries ([`super::answers`]).

use mailrook_jmap::{CallContext, Request};
use mailrook_store_api::StoreError;
use tokio::sync::oneshot;

use super::{
    JmapServer,
    answers::{RequestAttempt, RequestIdentity},
    api::run_calls,
    capability::AllMethods,
    journal::JournaledMethods,
};

/// Maximum runs of one request. A request is run again whenever an identical concurrent request
/// consumes its response, and a user can have eight concurrent requests per node.
const RUNS_MAX: usize = 32;

/// Channel that passes the response to the HTTP connection. Closed when the client disconnects.
pub(super) type ResponseSender = oneshot::Sender<Result<Vec<u8>, StoreError>>;

impl JmapServer {
    /// Responds to a request, or stores the response for a retry if the client has disconnected.
    pub(super) async fn answer_once(
        &self,
        request: Request,
        context: CallContext,
        identity: RequestIdentity,
        client: ResponseSender,
    ) {
        let (unsent, error) = 'failed: {
            for _ in 0..RUNS_MAX {
                let attempted = self.attempt(&request, context.clone(), identity);
                let (mut attempt, response) = match attempted.await {
                    Ok(attempted) => attempted,
                    Err(error) => break 'failed (None, error),
                };
                if identity.has_idempotency_key {
                    let _ = client.send(Ok(response));
                    return;
                }
                if client.is_closed() {
                    return self.keep_unsent(&attempt, &response).await;
                }
                match self.answers.end(&mut attempt).await {
                    Ok(true) => {
                        if let Err(Ok(response)) = client.send(Ok(response)) {
                            self.keep_unsent(&attempt, &response).await;
                        }
                        return;
                    }
                    Ok(false) if client.is_closed() => return,
                    Ok(false) => {}
                    Err(error) => break 'failed (Some((attempt, response)), error),
                }
            }
            let text = "too many identical requests at once";
            (None, StoreError::Unavailable(text.to_owned()))
        };
        // The entry may have been removed although the store did not respond, and the retry after a
        // 503 needs it.
        if let Some((attempt, response)) = unsent {
            self.keep_unsent(&attempt, &response).await;
        }
        let _ = client.send(Err(error));
    }

    /// Runs the calls, unless an earlier attempt has stored its response.
    async fn attempt(
        &self,
        request: &Request,
        mut context: CallContext,
        identity: RequestIdentity,
    ) -> Result<(RequestAttempt, Vec<u8>), StoreError> {
        let mut attempt = self.answers.begin(identity).await?;
        if let Some(response) = attempt.response.take() {
            return Ok((attempt, response));
        }
        context.request_key = attempt.key;
        let all = AllMethods(&self.capabilities);
        let methods = JournaledMethods::new(&all, &self.answers, request.method_calls.len());
        let response = run_calls(request.clone(), &methods, context).await;
        // Store no response, so that a retry continues under the same key.
        if methods.is_in_doubt() {
            let text = "a change may or may not have been applied; retry the same request";
            return Err(StoreError::Unavailable(text.to_owned()));
        }
        if identity.has_idempotency_key && !methods.should_run_again() {
            self.answers.keep(&attempt, &response).await?;
        }
        Ok((attempt, response))
    }

    async fn keep_unsent(&self, attempt: &RequestAttempt, response: &[u8]) {
        if let Err(error) = self.answers.keep(attempt, response).await {
            tracing::debug!(%error, "cannot store a JMAP response for retries");
        }
    }
}
