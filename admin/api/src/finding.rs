//! Results of an examination, with advice.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Weight of a finding; the worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Mail does not arrive, or others refuse ours.
    Broken,
    /// It works, and some will mistrust it, or it will break.
    Warning,
    /// It could not be looked at.
    Unknown,
    /// It would be better otherwise.
    Advice,
    /// As it should be.
    Good,
}

/// One thing that was looked at.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Its weight.
    pub severity: Severity,
    /// Name of the check: `mx`, `spf`.
    pub check: String,
    /// Of what: a domain, a host, an address.
    pub about: String,
    /// The finding, in a sentence.
    pub found: String,
    /// Remedy, if there is one to name.
    #[serde(default)]
    pub advice: Option<String>,
    /// Part of the running server that it is about; none for checks of DNS, TLS and ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subsystem: Option<Subsystem>,
}

/// Part of a running server that can have a problem: the label `subsystem` of `mailrook_problems`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subsystem {
    /// Ordering and renewal of certificates.
    Acme,
    /// Snapshots, the log archive, pruning and verification.
    Backup,
    /// Certificates in use.
    Certificate,
    /// Clocks of the nodes.
    Clock,
    /// Settings that must agree on all nodes.
    Configuration,
    /// Free space, and damage that the scrub finds.
    Disk,
    /// Milters and rspamd.
    Filter,
    /// Errors that were logged.
    Log,
    /// Outbound mail.
    Queue,
    /// Nodes, replicas and quorums.
    Replica,
    /// Readiness, and any subsystem that only a newer version knows.
    #[serde(other)]
    Server,
}

impl Subsystem {
    /// All subsystems.
    pub const ALL: [Subsystem; 11] = [
        Subsystem::Acme,
        Subsystem::Backup,
        Subsystem::Certificate,
        Subsystem::Clock,
        Subsystem::Configuration,
        Subsystem::Disk,
        Subsystem::Filter,
        Subsystem::Log,
        Subsystem::Queue,
        Subsystem::Replica,
        Subsystem::Server,
    ];

    /// Name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Subsystem::Acme => "acme",
            Subsystem::Backup => "backup",
            Subsystem::Certificate => "certificate",
            Subsystem::Clock => "clock",
            Subsystem::Configuration => "configuration",
            Subsystem::Disk => "disk",
            Subsystem::Filter => "filter",
            Subsystem::Log => "log",
            Subsystem::Queue => "queue",
            Subsystem::Replica => "replica",
            Subsystem::Server => "server",
        }
    }
}

impl Severity {
    /// True if something has to be done.
    pub fn is_trouble(self) -> bool {
        self <= Severity::Warning
    }
}

impl Finding {
    /// Without advice.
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
        }
    }

    /// Assigns it to a subsystem.
    #[must_use]
    pub fn in_subsystem(mut self, subsystem: Subsystem) -> Finding {
        self.subsystem = Some(subsystem);
        self
    }

    /// With what to do.
    #[must_use]
    pub fn with_advice(mut self, advice: impl Into<String>) -> Finding {
        self.advice = Some(advice.into());
        self
    }
}
