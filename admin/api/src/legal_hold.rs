//! Requests and replies of `mailrook legal-hold`.

use std::fmt;

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::operation::operations;

operations! {
    command: "legal-hold" => LegalHold;
    replies: LegalHoldReply in LegalHold { legal_hold_reply } => *legal_hold_reply;

    /// Request about legal holds, which preserve all mail that is deleted from an account.
    pub enum LegalHoldRequest {
        /// Sets a legal hold, or replaces its reason. Succeeds once every account concerned has it in
        /// force. After a failure, repeat the request.
        Set {
            scope: LegalHoldScope,
            /// Note such as a case number.
            #[serde(default)]
            reason: String,
        } => {
            operation: write "set" in Messages;
            call: set -> LegalHoldOutcome;
            reply: Outcome(outcome) => outcome;
            subject: Some(format!("{scope}: {reason:?}"));
            deadline: None;
        }

        /// Lifts a legal hold. The autoexpunge sweep then ends the kept mail that is due.
        Lift {
            scope: LegalHoldScope,
        } => {
            operation: write "lift" in Messages;
            call: lift -> LegalHoldOutcome;
            reply: Outcome(outcome) => outcome;
            subject: Some(scope.to_string());
            deadline: None;
        }

        /// Lists all legal holds.
        List => {
            operation: read "list" in Messages;
            call: list -> Vec<LegalHoldInfo>;
            reply: Holds(holds) => holds;
        }
    }
}

/// Mail that a legal hold covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LegalHoldScope {
    Account(Address),
    /// All accounts of a domain, also future ones. An alias domain means its primary domain.
    Domain(Domain),
}

/// Reply to a [`LegalHoldRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LegalHoldReply {
    /// Result of `set` or `lift`.
    Outcome(LegalHoldOutcome),
    /// All legal holds.
    Holds(Vec<LegalHoldInfo>),
}

/// Result of setting or lifting a legal hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LegalHoldOutcome {
    pub scope: LegalHoldScope,
    /// False if the legal hold was already as requested.
    pub changed: bool,
    /// Number of accounts in the scope that are under a legal hold afterwards. After `lift`, they have
    /// another one: their domain's, or their own.
    pub held_accounts: u64,
}

/// Legal hold in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LegalHoldInfo {
    pub scope: LegalHoldScope,
    pub reason: String,
    /// Time at which it was set, or its reason last changed (RFC 3339).
    pub modified: String,
}

impl fmt::Display for LegalHoldScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LegalHoldScope::Account(address) => write!(f, "{address}"),
            LegalHoldScope::Domain(domain) => write!(f, "{domain}"),
        }
    }
}
