//! Journal of call responses, for requests that may be executed again.
//!
//! The store recognizes each creation by its key, but a later call may have moved or destroyed the
//! object: a draft is created, sent, and moved to Sent. The responses of a creating call are
//! therefore stored before the next call runs, and a rerun of the request replays them.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::future::{BoxFuture, FutureExt};
use mailrook_jmap::{CallContext, Id, Invocation, MethodError, MethodErrorType, Methods};
use serde_json::{Map, Value};

use super::answers::AnswerStore;

/// Wrapper that journals the method responses of a request that may create objects.
pub(super) struct JournaledMethods<'a> {
    methods: &'a dyn Methods,
    answers: &'a AnswerStore,
    calls_left: AtomicUsize,
    is_in_doubt: AtomicBool,
    has_created: AtomicBool,
    has_missed_store: AtomicBool,
}

impl<'a> JournaledMethods<'a> {
    /// Wraps `methods` for a request with the given number of calls.
    pub(super) fn new(
        methods: &'a dyn Methods,
        answers: &'a AnswerStore,
        calls: usize,
    ) -> JournaledMethods<'a> {
        JournaledMethods {
            methods,
            answers,
            calls_left: AtomicUsize::new(calls),
            is_in_doubt: AtomicBool::new(false),
            has_created: AtomicBool::new(false),
            has_missed_store: AtomicBool::new(false),
        }
    }

    /// True if the outcome of a change is unknown. It may have been applied, so the client must not
    /// see a failure: it would retry with a different request.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.is_in_doubt.load(Ordering::Relaxed)
    }

    /// True if the request created nothing, and the store was unavailable for one of its changes.
    /// Clients retry such a request until it succeeds, which a stored response would prevent.
    pub(super) fn should_run_again(&self) -> bool {
        self.has_missed_store.load(Ordering::Relaxed) && !self.has_created.load(Ordering::Relaxed)
    }

    async fn call_once(
        &self,
        call: Invocation,
        context: &mut CallContext,
    ) -> Result<Vec<Invocation>, MethodError> {
        let unavailable = |error| MethodError::new(MethodErrorType::ServerUnavailable, error);
        // The last call's responses are stored with the complete response.
        let is_last = self.calls_left.fetch_sub(1, Ordering::Relaxed) == 1;
        if is_last || !call.may_create() {
            return self.methods.call(call, context).await;
        }
        let key = context.call_key();
        if let Some(responses) = self.answers.find_call(key).await.map_err(unavailable)? {
            record_creations(&responses, context);
            return Ok(responses);
        }
        let responses = self.methods.call(call, context).await?;
        let should_run_again = has_missed_store(&responses) && !has_created(&responses);
        if !should_run_again && !responses.first().is_some_and(has_unknown_outcome) {
            let kept = self.answers.keep_call(key, &responses).await;
            kept.map_err(unavailable)?;
        }
        Ok(responses)
    }
}

impl Methods for JournaledMethods<'_> {
    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        async move {
            if self.is_in_doubt() {
                return Err(MethodErrorType::ServerUnavailable.into());
            }
            let result = self.call_once(call, context).await;
            if let Ok(responses) = &result {
                self.has_created.fetch_or(has_created(responses), Ordering::Relaxed);
                self.has_missed_store.fetch_or(has_missed_store(responses), Ordering::Relaxed);
            }
            let is_in_doubt = match &result {
                // Later responses belong to follow-up actions, such as moving a sent message.
                Ok(responses) => responses.first().is_some_and(has_unknown_outcome),
                Err(error) => has_unknown_outcome(&Invocation::reply("error", error)),
            };
            self.is_in_doubt.store(is_in_doubt, Ordering::Relaxed);
            result
        }
        .boxed()
    }
}

/// True if a response reports that the store did not respond, for the call or one of its creations.
fn has_unknown_outcome(response: &Invocation) -> bool {
    match response.name.as_str() {
        "error" => is_unknown(&response.arguments),
        _ => objects_in(response, "notCreated").any(|(_, error)| is_unknown(error)),
    }
}

/// True if the store did not respond for any part of a call, including updates and destructions.
fn has_missed_store(responses: &[Invocation]) -> bool {
    responses.iter().any(|response| {
        let mut errors =
            objects_in(response, "notUpdated").chain(objects_in(response, "notDestroyed"));
        has_unknown_outcome(response) || errors.any(|(_, error)| is_unknown(error))
    })
}

fn is_unknown(error: &Map<String, Value>) -> bool {
    let kind = error.get("type").and_then(Value::as_str);
    matches!(kind, Some("serverUnavailable" | "serverPartialFail"))
}

fn has_created(responses: &[Invocation]) -> bool {
    responses.iter().any(|of| objects_in(of, "created").next().is_some())
}

/// Lets later calls refer to what these responses have created (RFC 8620 §5.3).
fn record_creations(responses: &[Invocation], context: &mut CallContext) {
    let created = responses.iter().flat_map(|of| objects_in(of, "created"));
    for (creation, object) in created {
        let id = object.get("id").and_then(Value::as_str).map(Id::parse);
        if let (Ok(creation), Some(Ok(id))) = (Id::parse_creation(creation), id) {
            context.record_created(creation, id);
        }
    }
}

/// Objects in an argument that maps ids or creation ids to them.
fn objects_in<'a>(
    response: &'a Invocation,
    argument: &str,
) -> impl Iterator<Item = (&'a String, &'a Map<String, Value>)> + use<'a> {
    let map = response.arguments.get(argument).and_then(Value::as_object);
    let entries = map.into_iter().flatten();
    entries.filter_map(|(creation, object)| Some((creation, object.as_object()?)))
}
