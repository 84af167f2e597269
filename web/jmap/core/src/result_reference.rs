//! Arguments that come from the response to an earlier call (RFC 8620 §3.7).

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::{
    Invocation, MethodError, MethodErrorType, method_error::shorten, patch::unescape_pointer_token,
};

/// Maximum bytes that result references may copy in one request. The ids of the largest `/get` take
/// 128 KiB. Without a limit, each call in a chain could double the arguments.
const COPIED_BYTES_MAX: usize = 16 << 20;

/// Approximate size of a value in memory, besides its text.
const VALUE_BYTES: usize = size_of::<Value>();

/// A `ResultReference` object.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ResultReference {
    /// Id of the earlier call.
    result_of: String,
    /// Name of that call's response.
    name: String,
    /// JSON pointer into the response's arguments, where `*` stands for all items of an array.
    path: String,
}

/// Resolves result references, and tracks their total cost for a request.
#[derive(Debug)]
pub(crate) struct ReferenceResolver {
    bytes_left: usize,
}

impl ReferenceResolver {
    pub(crate) fn new() -> ReferenceResolver {
        ReferenceResolver { bytes_left: COPIED_BYTES_MAX }
    }

    /// Replaces the arguments that start with `#` with the values that they reference.
    pub(crate) fn resolve_arguments(
        &mut self,
        arguments: &mut Map<String, Value>,
        responses: &[Invocation],
    ) -> Result<(), MethodError> {
        let references = arguments.keys().filter(|name| name.starts_with('#'));
        let references: Vec<String> = references.cloned().collect();
        for reference in references {
            let name = &reference[1..];
            if arguments.contains_key(name) {
                return Err(MethodError::invalid_arguments(format_args!(
                    "the argument \"{name}\" is given twice, once as a reference"
                )));
            }
            let value = arguments.remove(&reference).unwrap_or_default();
            let value = self.resolve(value, responses).map_err(|problem| {
                let problem = format!("{reference}: {problem}");
                MethodError::new(MethodErrorType::InvalidResultReference, problem)
            })?;
            arguments.insert(name.to_owned(), value);
        }
        Ok(())
    }

    fn resolve(&mut self, reference: Value, responses: &[Invocation]) -> Result<Value, String> {
        let reference: ResultReference =
            serde_json::from_value(reference).map_err(|error| error.to_string())?;
        let response = responses
            .iter()
            .find(|response| response.call_id == reference.result_of)
            .ok_or("\"resultOf\" does not match the id of an earlier call")?;
        if response.name != reference.name {
            return Err(format!("\"name\" must match the response name \"{}\"", response.name));
        }
        let tokens: Vec<String> = match reference.path.strip_prefix('/') {
            None if reference.path.is_empty() => Vec::new(),
            None => return Err("the path must start with \"/\"".to_owned()),
            Some(path) => path
                .split('/')
                .map(unescape_pointer_token)
                .collect::<Option<_>>()
                .ok_or("the path contains an invalid escape")?,
        };
        let Some((first, rest)) = tokens.split_first() else {
            response.arguments.iter().try_for_each(|(name, value)| self.charge(name, value))?;
            return Ok(Value::Object(response.arguments.clone()));
        };
        let start = response.arguments.get(first);
        self.evaluate(start.ok_or_else(|| missing(first))?, rest)
    }

    /// Evaluates the remaining path against a value. The value's depth bounds the recursion.
    fn evaluate(&mut self, value: &Value, path: &[String]) -> Result<Value, String> {
        let Some((token, rest)) = path.split_first() else {
            self.charge("", value)?;
            return Ok(value.clone());
        };
        match value {
            Value::Object(object) => {
                self.evaluate(object.get(token).ok_or_else(|| missing(token))?, rest)
            }
            Value::Array(items) if token == "*" => {
                let mut all = Vec::new();
                for item in items {
                    self.spend(VALUE_BYTES)?;
                    match self.evaluate(item, rest)? {
                        Value::Array(found) => all.extend(found),
                        found => all.push(found),
                    }
                }
                Ok(Value::Array(all))
            }
            Value::Array(items) => {
                // RFC 6901 §4: digits without a leading zero.
                let index = token.parse::<usize>().ok();
                let index = index.filter(|index| index.to_string() == *token);
                let item = index.and_then(|index| items.get(index));
                self.evaluate(item.ok_or_else(|| missing(token))?, rest)
            }
            _ => Err(missing(token)),
        }
    }

    /// Charges a value that is about to be copied against the limit.
    fn charge(&mut self, name: &str, value: &Value) -> Result<(), String> {
        self.spend(VALUE_BYTES + name.len())?;
        match value {
            Value::String(text) => self.spend(text.len()),
            Value::Array(items) => items.iter().try_for_each(|item| self.charge("", item)),
            Value::Object(object) => {
                object.iter().try_for_each(|(name, value)| self.charge(name, value))
            }
            _ => Ok(()),
        }
    }

    fn spend(&mut self, bytes: usize) -> Result<(), String> {
        let left = self.bytes_left.checked_sub(bytes);
        self.bytes_left = left.ok_or("the result references in this request copy too much data")?;
        Ok(())
    }
}

fn missing(token: &str) -> String {
    shorten(format!("path segment \"{token}\" not found in the response"))
}
