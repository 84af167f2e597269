//! Errors in setting up hooks.

use std::{io, path::PathBuf};

use thiserror::Error;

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
