//! Training labels for the Bayes classifier.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Label that a message is trained with: spam or ham.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TrainingLabel {
    /// Spam.
    Junk,
    /// Ham.
    Good,
}
