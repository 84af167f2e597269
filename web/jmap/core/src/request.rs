//! Requests and responses (RFC 8620 §3.2 to §3.4).

use std::collections::BTreeMap;

use serde::{Serialize, ser::SerializeTuple};
use serde_json::{Map, Value};

use crate::{
    Id, Limits, MethodErrorType, RequestError,
    id::by_creation_id,
    json::{JsonError, parse_json},
};

/// Method call, or one response to it.
#[derive(Clone, Debug, PartialEq)]
pub struct Invocation {
    /// Name of the method, or of the response.
    pub name: String,
    /// Arguments by name.
    pub arguments: Map<String, Value>,
    /// Client-chosen call id. A method may leave it empty in its responses.
    pub call_id: String,
}

impl Invocation {
    /// True if the call may create something.
    pub fn may_create(&self) -> bool {
        let is_empty =
            |value: &Value| value.is_null() || value.as_object().is_some_and(Map::is_empty);
        let is_given = |name: &&str| self.arguments.get(*name).is_some_and(|of| !is_empty(of));
        ["create", "#create", "emails", "#emails"].iter().any(is_given)
    }

    /// Response of a method, with the properties of `arguments`.
    pub fn reply(name: &str, arguments: &impl Serialize) -> Invocation {
        match serde_json::to_value(arguments) {
            Ok(Value::Object(arguments)) => {
                Invocation { name: name.to_owned(), arguments, call_id: String::new() }
            }
            // Reached only if a method's response is not an object, which is a bug.
            _ => {
                Invocation::reply("error", &BTreeMap::from([("type", MethodErrorType::ServerFail)]))
            }
        }
    }
}

impl Serialize for Invocation {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut tuple = serializer.serialize_tuple(3)?;
        tuple.serialize_element(&self.name)?;
        tuple.serialize_element(&self.arguments)?;
        tuple.serialize_element(&self.call_id)?;
        tuple.end()
    }
}

/// Request of a client.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// Capabilities that the client uses. Methods of other capabilities are treated as unknown.
    pub using: Vec<String>,
    /// Method calls, in the order of execution.
    pub method_calls: Vec<Invocation>,
    /// Objects that earlier requests created, by creation id.
    pub created_ids: Option<BTreeMap<Id, Id>>,
}

impl Request {
    /// Parses a request, and checks it against the limits and the server's capabilities.
    ///
    /// # Errors
    /// [`RequestError`] with the reason.
    pub fn parse(
        body: &[u8],
        limits: &Limits,
        capabilities: &[&str],
    ) -> Result<Request, RequestError> {
        let too_large = |detail: &str| RequestError::Limit {
            limit: "maxSizeRequest",
            detail: detail.to_owned(),
        };
        if body.len() as u64 > limits.max_size_request {
            return Err(too_large("the request is too large"));
        }
        let request = parse_json(body).map_err(|error| match error {
            JsonError::Syntax(detail) => RequestError::NotJson(detail),
            JsonError::TooManyValues => too_large("the request has too many values"),
        })?;
        let Value::Object(mut request) = request else {
            return Err(not_request("the request must be a JSON object"));
        };
        let using = parse_using(request.remove("using"), capabilities)?;
        let Some(Value::Array(calls)) = request.remove("methodCalls") else {
            return Err(not_request("\"methodCalls\" must be an array"));
        };
        if calls.len() > limits.max_calls_in_request {
            return Err(RequestError::Limit {
                limit: "maxCallsInRequest",
                detail: format!("too many method calls in one request: {}", calls.len()),
            });
        }
        let method_calls = calls.into_iter().map(parse_call);
        let method_calls = method_calls.collect::<Option<_>>().ok_or_else(|| {
            not_request(
                "a method call must be an array of a name, an arguments object, and a call id",
            )
        })?;
        let created_ids = match request.remove("createdIds") {
            None | Some(Value::Null) => None,
            Some(ids) => {
                let ids = serde_json::from_value(ids).map_err(|error| error.to_string());
                Some(ids.and_then(by_creation_id).map_err(|error| {
                    not_request(&format!("\"createdIds\" must map ids to ids: {error}"))
                })?)
            }
        };
        Ok(Request { using, method_calls, created_ids })
    }

    /// True if a call may create something, so that the request must not be executed twice.
    pub fn may_create(&self) -> bool {
        self.method_calls.iter().any(Invocation::may_create)
    }
}

fn not_request(detail: &str) -> RequestError {
    RequestError::NotRequest(detail.to_owned())
}

fn parse_using(using: Option<Value>, capabilities: &[&str]) -> Result<Vec<String>, RequestError> {
    let using: Option<Vec<String>> = using.and_then(|using| serde_json::from_value(using).ok());
    let mut using =
        using.ok_or_else(|| not_request("\"using\" must be an array of capabilities"))?;
    if let Some(unknown) = using.iter().find(|name| !capabilities.contains(&&***name)) {
        return Err(RequestError::UnknownCapability(unknown.clone()));
    }
    using.sort_unstable();
    using.dedup();
    Ok(using)
}

fn parse_call(call: Value) -> Option<Invocation> {
    let Value::Array(parts) = call else {
        return None;
    };
    match <[Value; 3]>::try_from(parts) {
        Ok([Value::String(name), Value::Object(arguments), Value::String(call_id)]) => {
            Some(Invocation { name, arguments, call_id })
        }
        _ => None,
    }
}

/// Response to a request.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Response {
    /// Responses to the method calls, in the order of the calls.
    pub method_responses: Vec<Invocation>,
    /// Ids of the created objects by creation id; present only if the request had `createdIds`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_ids: Option<BTreeMap<Id, Id>>,
    /// State of the session object.
    pub session_state: String,
}
