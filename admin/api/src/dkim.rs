//! DKIM signing keys.

use mailrook_types::Domain;
use serde::{Deserialize, Serialize};

use crate::{Target, operation::operations};

/// Algorithm of a DKIM key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum DkimKeyKind {
    /// RSA with 2,048 bits, supported by all verifiers
    Rsa,
    /// Ed25519: short and fast, but not yet supported by all verifiers
    Ed25519,
}

/// A DKIM key, without its private part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
    /// Next rotation step for this key, if the domain's keys rotate automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<DkimRotationStep>,
}

/// Next step of a key in an automatic rotation. Times are in RFC 3339.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "step", rename_all = "kebab-case")]
pub enum DkimRotationStep {
    /// A successor to the active key will be created at the given time.
    Rotate { at: String, every_seconds: u64 },
    /// The active key signs until its successor is activated.
    AwaitSuccessor,
    /// The key's record is not visible in DNS yet.
    Publish {
        /// True if the rotation has waited too long for the record.
        overdue: bool,
    },
    /// The key's record is visible in DNS, and the key starts signing at the given time.
    Activate { at: String },
    /// The retired key's DNS record must stay published until the given time.
    KeepRecord { until: String },
    /// The retired key's record can be deleted.
    DeleteRecord,
}

operations! {
    command: "dkim-rotation" => DkimRotation;

    /// Request to change a domain's automatic key rotation.
    pub enum DkimRotationRequest {
        /// Sets the schedule, starts a rotation, or both.
        Start {
            domain: Domain,
            /// Age at which a key is rotated; `None` leaves the schedule unchanged.
            #[serde(default)]
            every_seconds: Option<u64>,
            /// True to replace the active keys whatever their age.
            #[serde(default)]
            now: bool,
        } => {
            operation: write "start" in Dkim;
            call: start -> DkimRotationReply;
            reply: DkimRotation { dkim_rotation } => *dkim_rotation;
            permission: Manage;
            targets: [Target::Domain(domain)];
            subject: {
                let every = every_seconds.map(|seconds| format!(" every {}d", seconds / 86_400));
                let now = if *now { " now" } else { "" };
                Some(format!("{domain}:{}{now}", every.unwrap_or_default()))
            };
            log_name: "dkim-rotate";
        }

        /// Cancels the rotation schedule and any rotation in progress. The keys are left unchanged.
        Off { domain: Domain } => {
            operation: write "off" in Dkim;
            call: off -> DkimRotationReply;
            reply: DkimRotation { dkim_rotation } => *dkim_rotation;
            permission: Manage;
            targets: [Target::Domain(domain)];
            subject: Some(format!("{domain}: off"));
            log_name: "dkim-rotate";
        }
    }
}

/// State of a domain's key rotation after a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DkimRotationReply {
    /// False if the request had no effect.
    pub changed: bool,
    /// Age at which a key is rotated; `None` if no rotation is scheduled.
    pub every_seconds: Option<u64>,
    /// Selectors of the keys that the request created.
    pub created: Vec<String>,
    /// All keys of the domain.
    pub keys: Vec<DkimKey>,
}
