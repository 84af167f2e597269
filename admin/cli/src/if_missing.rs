//! Repeatable commands: the option `--if-missing`, and the JSON field `changed`.

use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{CliError, Context};

/// Option of the commands that add something. Those that are repeatable anyway ignore it.
#[derive(Clone, Copy, Debug, Args)]
pub struct IfMissing {
    /// Succeed without a change if it already exists
    #[arg(long = "if-missing")]
    pub is_given: bool,
}

impl IfMissing {
    /// Runs `add`, unless the option is given and `find` returns the existing object. In that case,
    /// prints the object and returns `None`.
    pub fn add<T>(
        self,
        name: &str,
        context: &Context,
        find: impl Fn() -> Result<Option<Value>, CliError>,
        add: impl FnOnce() -> Result<T, CliError>,
    ) -> Result<Option<T>, CliError> {
        if !self.is_given {
            return add().map(Some);
        }
        let existing = match find()? {
            Some(existing) => existing,
            None => match add() {
                // A concurrent command may have added it.
                Err(refusal @ CliError::Refused(_)) => find()?.ok_or(refusal)?,
                outcome => return outcome.map(Some),
            },
        };
        match context.output.is_json() {
            true => context.output.print(&with_changed(&existing, false), String::new),
            // A script may take standard output for a token.
            false => context.output.warn(&format!("nothing changed: {name} already exists")),
        }
        Ok(None)
    }
}

/// Interprets the refusal of a lookup as "not found".
pub fn found<T>(lookup: Result<T, CliError>) -> Result<Option<T>, CliError> {
    match lookup {
        Err(CliError::Refused(_)) => Ok(None),
        other => other.map(Some),
    }
}

/// Adds the field `changed` to a result, which must be a JSON object.
pub fn with_changed(result: &impl Serialize, changed: bool) -> Value {
    let mut value = json!(result);
    value["changed"] = json!(changed);
    value
}
