//! Incremental parsing of a method call's arguments.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::{Id, MethodError, id::by_creation_id};

/// Arguments that a method has not consumed yet. [`Arguments::finish`] rejects any unknown ones.
///
/// ```text
/// let mut arguments = Arguments::new(arguments);
/// let get = GetArguments::take(&mut arguments, limits)?;
/// let max_bytes: u64 = arguments.take_or("maxBodyValueBytes", 0)?;
/// arguments.finish()?;
/// ```
#[derive(Clone, Debug)]
pub struct Arguments {
    values: Map<String, Value>,
}

impl Arguments {
    /// Wraps all arguments of a call, or all properties of an object.
    pub fn new(values: Map<String, Value>) -> Arguments {
        Arguments { values }
    }

    /// Takes a required argument.
    ///
    /// # Errors
    /// `invalidArguments` if the argument is missing or has the wrong type.
    pub fn take<T: DeserializeOwned>(&mut self, name: &str) -> Result<T, MethodError> {
        let value = self.values.remove(name).ok_or_else(|| {
            MethodError::invalid_arguments(format_args!("the argument \"{name}\" is missing"))
        })?;
        parse_argument(name, value)
    }

    /// Takes an argument that may be missing or `null`.
    ///
    /// # Errors
    /// `invalidArguments` if the argument has the wrong type.
    pub fn take_optional<T: DeserializeOwned>(
        &mut self,
        name: &str,
    ) -> Result<Option<T>, MethodError> {
        match self.values.remove(name) {
            None | Some(Value::Null) => Ok(None),
            Some(value) => parse_argument(name, value).map(Some),
        }
    }

    /// Takes an argument, using the default if it is missing or `null`.
    ///
    /// # Errors
    /// `invalidArguments` if the argument has the wrong type.
    pub fn take_or<T: DeserializeOwned>(
        &mut self,
        name: &str,
        default: T,
    ) -> Result<T, MethodError> {
        Ok(self.take_optional(name)?.unwrap_or(default))
    }

    /// Takes a required map from creation ids to new objects.
    ///
    /// # Errors
    /// `invalidArguments` if the argument is missing or has the wrong type.
    pub fn take_creations(
        &mut self,
        name: &str,
    ) -> Result<BTreeMap<Id, Map<String, Value>>, MethodError> {
        by_creation_id(self.take(name)?).map_err(MethodError::invalid_arguments)
    }

    /// Checks that all remaining arguments are `null`.
    ///
    /// # Errors
    /// `invalidArguments` with the name of an argument that the method does not know.
    pub fn finish(self) -> Result<(), MethodError> {
        match self.values.iter().find(|(_, value)| !value.is_null()) {
            None => Ok(()),
            Some((name, _)) => Err(MethodError::invalid_arguments(format_args!(
                "this method has no argument \"{name}\""
            ))),
        }
    }
}

fn parse_argument<T: DeserializeOwned>(name: &str, value: Value) -> Result<T, MethodError> {
    serde_json::from_value(value).map_err(|error| {
        MethodError::invalid_arguments(format_args!("invalid argument \"{name}\": {error}"))
    })
}
