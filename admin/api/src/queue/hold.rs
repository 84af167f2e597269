//! Holds on queued mail.

use mailrook_types::Domain;
use serde::{Deserialize, Serialize};

use crate::HoldReason;

/// Kind of a hold, where its reason covers several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum QueuedHoldKind {
    /// Quarantine by a hook.
    Hook,
    /// An administrator's hold that outlasts the release of the account's ongoing hold or lockout.
    Individual,
    /// Any other hold, or one whose detail the role may not see.
    Ordinary,
}

/// Owner and reason of a hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueuedHoldInfo {
    pub reason: HoldReason,
    pub kind: QueuedHoldKind,
    /// Domain whose role may review and release the job; `None` for a hold of the site. A role that
    /// is limited to domains also gets `None` for another domain's hold.
    pub domain: Option<Domain>,
    /// The rule, the administrator, the limit or the last error. Empty if the role may not see it.
    pub detail: String,
    /// Start of the hold (RFC 3339).
    pub since: String,
    /// Time at which undeliverable or quarantined mail is deleted (RFC 3339). Other holds do not expire.
    pub expires: Option<String>,
}
