//! Parsing of the properties of an object that a client sends.

use mailrook_jmap::SetError;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// Properties that have not been consumed yet. Errors are `invalidProperties` with the name.
pub(crate) struct Properties(pub(crate) Map<String, Value>);

impl Properties {
    /// Takes a property; `None` if it is missing or `null`.
    pub(crate) fn take<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>, SetError> {
        let value = self.0.remove(name).unwrap_or_default();
        serde_json::from_value(value).map_err(|error| SetError::invalid_properties([name], error))
    }

    /// Takes a server-set property, which may be sent back unchanged (RFC 8620 §5.3).
    pub(crate) fn take_unchanged(&mut self, name: &str, current: &Value) -> Result<(), SetError> {
        match self.take::<Value>(name)? {
            Some(value) if value != *current => {
                let text = format!("\"{name}\" can only be set by the server");
                Err(SetError::invalid_properties([name], text))
            }
            _ => Ok(()),
        }
    }

    /// Checks that no unknown property has a value.
    pub(crate) fn finish(mut self) -> Result<(), SetError> {
        self.0.retain(|_, value| !value.is_null());
        match self.0.is_empty() {
            true => Ok(()),
            false => Err(SetError::invalid_properties(self.0.keys(), "unknown property")),
        }
    }
}
