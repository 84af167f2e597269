//! Account moves between shards.

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

/// Destination of an account move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub enum AccountMoveTarget {
    /// A specific shard.
    Shard(u32),
    /// Any shard that the named node leads.
    Node(String),
}

impl AccountMoveTarget {
    /// Parses `shard:3` or a node name.
    pub fn parse(text: &str) -> Result<AccountMoveTarget, String> {
        match text.strip_prefix("shard:") {
            Some(number) => match number.parse() {
                Ok(number) if number > 0 => Ok(AccountMoveTarget::Shard(number)),
                _ => Err(format!(
                    "{number:?} is not a shard number; expected a target such as `shard:3`"
                )),
            },
            None if text.is_empty() => {
                Err("expected a shard, such as `shard:3`, or a node name".to_owned())
            }
            None => Ok(AccountMoveTarget::Node(text.to_owned())),
        }
    }
}

impl TryFrom<String> for AccountMoveTarget {
    type Error = String;

    fn try_from(text: String) -> Result<AccountMoveTarget, String> {
        AccountMoveTarget::parse(&text)
    }
}

impl From<AccountMoveTarget> for String {
    fn from(target: AccountMoveTarget) -> String {
        match target {
            AccountMoveTarget::Shard(number) => format!("shard:{number}"),
            AccountMoveTarget::Node(name) => name,
        }
    }
}

/// Result of a move request for one account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountMoveRequest {
    pub user: Address,
    pub from: u32,
    pub to: u32,
    pub outcome: AccountMoveRequestOutcome,
    /// ID of the move, if there is one.
    pub id: Option<u64>,
    /// Messages in the account.
    pub messages: u64,
    pub bytes: u64,
    /// Reason why the account was chosen for the move, if the administrator did not name it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// Outcome of a move request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum AccountMoveRequestOutcome {
    /// The move was queued by this request or an earlier one.
    Asked,
    /// The account is already at the destination.
    There,
    /// The account is already moving to a different shard.
    MovesElsewhere,
    /// Dry run: the account would be moved.
    WouldMove,
}

/// State of an account move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountMoveInfo {
    pub id: u64,
    /// The account's address; its id if the account was removed.
    pub user: String,
    pub from: u32,
    pub to: u32,
    /// `waiting`, `copying`, `moved` (the source shard still keeps the old data), `abandoned` (the
    /// copied data has yet to be removed), `done` or `failed`.
    pub state: String,
    /// Cause of the failure.
    pub cause: Option<String>,
    /// True once the move is committed or aborted, and a single shard serves the account.
    pub settled: bool,
    /// Number of messages copied.
    pub messages: u64,
    pub bytes: u64,
    /// Time for which the account was unavailable.
    pub pause_ms: u32,
    pub paused: bool,
    /// Time of the request (RFC 3339).
    pub asked: String,
    /// Time of the last state change (RFC 3339).
    pub changed: String,
}

/// Load of a shard, before and after the planned account moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ShardLoad {
    pub shard: u32,
    pub accounts: u64,
    pub bytes: u64,
    /// Number of accounts on the shard after the planned moves.
    pub accounts_after: u64,
    pub bytes_after: u64,
    /// Requests per hour; `None` if unknown.
    #[serde(default)]
    pub load: Option<u64>,
    #[serde(default)]
    pub load_after: Option<u64>,
}
