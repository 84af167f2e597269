//! DKIM signing keys.

use mailrook_types::Domain;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Algorithm of a DKIM key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "lowercase")]
pub enum DkimKeyKind {
    /// RSA with 2,048 bits, supported by all verifiers
    Rsa,
    /// Short and fast, but not yet supported by all verifiers
    Ed25519,
}

/// A DKIM key, without its private part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DkimKey {
    pub domain: Domain,
    pub selector: String,
    pub algorithm: DkimKeyKind,
    /// `next` (to be published), `active` (used for signing) or `retired` (no longer used).
    pub state: String,
    /// Time of the last state change (RFC 3339).
    pub since: String,
    /// DNS name of the key's record.
    pub name: String,
    /// Value of the key's TXT record.
    pub record: String,
    /// Next step of the key, if the domain's keys rotate automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<DkimRotationStep>,
}

/// Next step of a key in an automatic rotation. Times are in RFC 3339.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "step", rename_all = "kebab-case")]
pub enum DkimRotationStep {
    /// The active key gets a successor at this time.
    Rotate { at: String, every_seconds: u64 },
    /// The active key signs until its successor is activated.
    AwaitSuccessor,
    /// The key's record is not visible in DNS yet.
    Publish {
        /// True if the rotation has waited too long for the record.
        overdue: bool,
    },
    /// The key's record is visible, and the key starts signing at this time.
    Activate { at: String },
    /// The retired key's record must stay published until this time.
    KeepRecord { until: String },
    /// The retired key's record can be deleted.
    DeleteRecord,
}

/// Change of a domain's automatic key rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "operation", rename_all = "kebab-case", deny_unknown_fields)]
pub enum DkimRotationRequest {
    /// Sets the schedule, starts a rotation, or both.
    Start {
        domain: Domain,
        /// Age at which a key gets a successor; `None` keeps the schedule.
        #[serde(default)]
        every_seconds: Option<u64>,
        /// True to replace the active keys whatever their age.
        #[serde(default)]
        now: bool,
    },
    /// Ends the schedule and any rotation in progress. The keys stay as they are.
    Off { domain: Domain },
}

impl DkimRotationRequest {
    /// Name of the command, for the log.
    pub fn name(&self) -> &'static str {
        "dkim-rotate"
    }

    /// Domain and new setting, for the log.
    pub fn subject(&self) -> Option<String> {
        Some(match self {
            DkimRotationRequest::Off { domain } => format!("{domain}: off"),
            DkimRotationRequest::Start {
                domain,
                every_seconds,
                now,
            } => {
                let every = every_seconds.map(|seconds| format!(" every {}d", seconds / 86_400));
                let now = if *now { " now" } else { "" };
                format!("{domain}:{}{now}", every.unwrap_or_default())
            }
        })
    }

    /// True if the request belongs in the audit log.
    pub fn is_audited(&self) -> bool {
        true
    }
}

/// State of a domain's key rotation after a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DkimRotationReply {
    /// False if the request had no effect.
    pub changed: bool,
    /// Age at which a key gets a successor; `None` without a schedule.
    pub every_seconds: Option<u64>,
    /// Selectors of the keys that the request created.
    pub created: Vec<String>,
    /// All keys of the domain.
    pub keys: Vec<DkimKey>,
}
