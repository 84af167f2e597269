//! Results of diagnostic checks, with advice.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Severity of a finding, ordered from worst to best.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Mail is not delivered, or remote hosts reject our mail.
    Broken,
    /// Mail works, but some receivers will distrust it, or delivery will fail in the future.
    Warning,
    /// The check could not be run.
    Unknown,
    /// An improvement is recommended.
    Advice,
    /// The check passed.
    Good,
}

/// Result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// Severity of the finding.
    pub severity: Severity,
    /// Name of the check, such as `mx` or `spf`.
    pub check: String,
    /// Subject of the check: a domain, host or address.
    pub about: String,
    /// One-sentence description of the finding.
    pub found: String,
    /// Suggested remedy, if any.
    #[serde(default)]
    pub advice: Option<String>,
    /// Affected subsystem of the running server; `None` for DNS, TLS and port checks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subsystem: Option<Subsystem>,
    /// Kind of the finding, if programs treat it specially. The wording of `found` may change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<FindingKind>,
}

/// Finding on which other output depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    /// A primary acknowledges mail without waiting for its standby.
    PrimaryAlone,
    /// Both nodes of a pair were recovered, and refuse each other.
    PairSplit,
    /// A kind that only a later release knows.
    #[serde(other)]
    Unknown,
}

/// Server component that a problem belongs to; the `subsystem` label of `mailrook_problems`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Subsystem {
    /// Ordering and renewal of certificates.
    Acme,
    /// External back ends.
    Backend,
    /// Snapshots, the log archive, pruning and verification.
    Backup,
    /// Disks that are filling up, long before mail is refused.
    Capacity,
    /// Certificates in use.
    Certificate,
    /// Clocks of the nodes.
    Clock,
    /// Attachments in the cold tier.
    Cold,
    /// Settings that must agree on all nodes.
    Configuration,
    /// Free space, and corruption that the scrub finds.
    Disk,
    /// Milters and rspamd.
    Filter,
    /// LDAP servers, and the sync of accounts from them.
    Ldap,
    /// Shards with more work than they can do.
    Load,
    /// Errors that were logged.
    Log,
    /// Migrations from external back ends.
    Migration,
    /// Single sign-on through the identity provider.
    Oauth,
    /// Outbound mail.
    Queue,
    /// Nodes, replicas and quorums.
    Replica,
    /// Holds on the outbound mail of accounts.
    Sending,
    /// Readiness of the server, and any subsystem unknown to this version.
    #[serde(other)]
    Server,
}

impl Subsystem {
    /// All subsystems.
    pub const ALL: [Subsystem; 19] = [
        Subsystem::Acme,
        Subsystem::Backend,
        Subsystem::Backup,
        Subsystem::Capacity,
        Subsystem::Certificate,
        Subsystem::Clock,
        Subsystem::Cold,
        Subsystem::Configuration,
        Subsystem::Disk,
        Subsystem::Filter,
        Subsystem::Ldap,
        Subsystem::Load,
        Subsystem::Log,
        Subsystem::Migration,
        Subsystem::Oauth,
        Subsystem::Queue,
        Subsystem::Replica,
        Subsystem::Sending,
        Subsystem::Server,
    ];

    /// Name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Subsystem::Acme => "acme",
            Subsystem::Backend => "backend",
            Subsystem::Backup => "backup",
            Subsystem::Capacity => "capacity",
            Subsystem::Certificate => "certificate",
            Subsystem::Clock => "clock",
            Subsystem::Cold => "cold",
            Subsystem::Configuration => "configuration",
            Subsystem::Disk => "disk",
            Subsystem::Filter => "filter",
            Subsystem::Ldap => "ldap",
            Subsystem::Load => "load",
            Subsystem::Log => "log",
            Subsystem::Migration => "migration",
            Subsystem::Oauth => "oauth",
            Subsystem::Queue => "queue",
            Subsystem::Replica => "replica",
            Subsystem::Sending => "sending",
            Subsystem::Server => "server",
        }
    }
}

impl Severity {
    /// True if the finding requires action.
    pub fn is_trouble(self) -> bool {
        self <= Severity::Warning
    }
}

impl Finding {
    /// Creates a finding without advice.
    pub fn new(
        severity: Severity,
        check: &str,
        about: &dyn fmt::Display,
        found: impl Into<String>,
    ) -> Finding {
        Finding {
            severity,
            check: check.to_owned(),
            about: about.to_string(),
            found: found.into(),
            advice: None,
            subsystem: None,
            kind: None,
        }
    }

    /// Assigns the finding to a subsystem.
    #[must_use]
    pub fn in_subsystem(mut self, subsystem: Subsystem) -> Finding {
        self.subsystem = Some(subsystem);
        self
    }

    /// Adds a suggested remedy.
    #[must_use]
    pub fn with_advice(mut self, advice: impl Into<String>) -> Finding {
        self.advice = Some(advice.into());
        self
    }
}
