//! Sequential execution of a request's method calls.

use futures::future::BoxFuture;
use serde_json::{Map, Value};

use crate::{
    CallContext, Invocation, MethodError, MethodErrorType, Request, Response,
    creation_reference::resolve_creations, result_reference::ReferenceResolver,
};

/// Total response size at which further calls are refused; equal to the largest single response.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Methods of one or more data types.
pub trait Methods: Send + Sync {
    /// Executes a call and returns its responses: usually one, with the same name. References in
    /// the arguments are already resolved.
    ///
    /// # Errors
    /// `unknownMethod` for an unknown name. Other errors may be returned only if nothing was
    /// changed.
    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>>;

    /// Returns the current account properties of a capability, if they can change at run time.
    fn live_account_properties(&self, _capability: &str) -> Option<Value> {
        None
    }
}

/// Executes a request's calls in order. A failed call does not prevent the next one
/// (RFC 8620 §3.6.2).
pub async fn execute(
    request: Request,
    methods: &dyn Methods,
    mut context: CallContext,
) -> Response {
    context.using = request.using;
    let wants_created_ids = request.created_ids.is_some();
    context.created_ids = request.created_ids.unwrap_or_default();
    let mut references = ReferenceResolver::new();
    let mut responses: Vec<Invocation> = Vec::with_capacity(request.method_calls.len());
    let mut response_bytes = 0;
    for (index, mut call) in (0..).zip(request.method_calls) {
        context.call_index = index;
        let call_id = call.call_id.clone();
        let answers = match references.resolve_arguments(&mut call.arguments, &responses) {
            Err(error) => Err(error),
            Ok(()) if response_bytes > RESPONSE_BYTES_MAX => Err(MethodError::new(
                MethodErrorType::RequestTooLarge,
                "the responses so far are too large; send the remaining calls in another request",
            )),
            // RFC 8620 §4: the arguments are echoed unchanged.
            Ok(()) if call.name == "Core/echo" => Ok(vec![call]),
            Ok(()) => {
                resolve_creations(&mut call.arguments, &context.created_ids);
                methods.call(call, &mut context).await
            }
        };
        let answers = answers.unwrap_or_else(|error| vec![error.into_invocation()]);
        let sizes = answers.iter().map(|answer| object_bytes(&answer.arguments));
        response_bytes += sizes.sum::<usize>();
        responses.extend(
            answers.into_iter().map(|answer| Invocation { call_id: call_id.clone(), ..answer }),
        );
    }
    Response {
        method_responses: responses,
        created_ids: wants_created_ids.then_some(context.created_ids),
        session_state: context.session_state,
    }
}

/// Approximate size of an object in memory.
fn object_bytes(object: &Map<String, Value>) -> usize {
    let entry_bytes = |(name, value): (&String, &Value)| name.len() + value_bytes(value);
    object.iter().map(entry_bytes).sum()
}

fn value_bytes(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(value_bytes).sum(),
            Value::Object(object) => object_bytes(object),
            Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        }
}
