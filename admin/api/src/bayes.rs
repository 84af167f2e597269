//! Training of the spam classifier.

use mailrook_types::BlobHash;
use serde::{Deserialize, Serialize};

/// A message to train on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BayesTrainingMessage {
    /// BLAKE3 digest of the message.
    pub digest: BlobHash,
    /// Tokens in the format of `MessageTokens::to_text`.
    pub tokens: String,
    /// The message or its start, in Base64. Without it, only the built-in classifier learns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
}

/// Size of the spam classifier's training data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BayesStatistics {
    /// Number of spam messages.
    pub junk: u32,
    /// Number of ham messages.
    pub good: u32,
    /// Number of tokens: words, word pairs and other features of the messages.
    pub tokens: usize,
    /// Memory that the training data uses on a front end.
    pub memory_bytes: usize,
    /// True if the account's mail is classified, or without an account, everybody's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub active: Option<bool>,
}

/// Classification of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BayesClassification {
    /// `junk`, `good` or `unsure`.
    pub verdict: String,
    /// Spam score from 0 (ham) to 1000 (spam).
    pub score: u32,
    /// Summary of the classification, as it appears in the message header.
    pub summary: String,
    /// Tokens that contributed to the score, each with its spam probability in thousandths.
    pub clues: Vec<(String, u32)>,
}
