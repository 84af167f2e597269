//! Totals of the deleted mail that accounts keep.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Kept mail of all accounts, as the background check last counted it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeptMailTotals {
    pub messages: u64,
    pub bytes: u64,
    /// Number of the messages that are under a legal hold.
    pub held_messages: u64,
}
