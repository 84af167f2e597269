//! Settings of hooks.

use std::{io, path::PathBuf, time::Duration};

use thiserror::Error;

use crate::HookAddress;

/// Settings of one hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HookSettings {
    /// Name in logs and header fields.
    pub name: String,
    /// Protocol.
    pub protocol: HookProtocol,
    /// Address.
    pub address: HookAddress,
    /// True if the hook applies to inbound mail.
    pub inbound: bool,
    /// True if the hook applies to submitted mail.
    pub submission: bool,
    /// Timeout of each reply.
    pub timeout: Duration,
    /// Action when the hook fails.
    pub on_failure: HookFailurePolicy,
}

/// Protocol of a hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HookProtocol {
    /// Milter protocol, version 6.
    Milter,
    /// HTTP protocol of rspamd's normal worker.
    Rspamd {
        /// File with the password.
        password_file: Option<PathBuf>,
    },
}

/// Action when a hook fails or violates the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookFailurePolicy {
    /// Accepts the mail and records the failure in a [`HookNote`](crate::HookNote).
    Accept,
    /// Defers the mail.
    Defer,
}

/// Failure to set up a hook.
#[derive(Debug, Error)]
pub enum HookSetupError {
    /// The password file cannot be read.
    #[error("cannot read the password of hook {hook:?} from {path}: {error}")]
    Password {
        /// Name of the hook.
        hook: String,
        /// Path of the file.
        path: PathBuf,
        /// Cause.
        error: io::Error,
    },
}
