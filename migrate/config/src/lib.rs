//! Translates the configuration of Postfix and Dovecot into Mailrook's settings and commands.
//!
//! Every setting in the input is translated, listed as not needed, or named in a [`Note`]. Notes
//! never contain a value that may be a password.
//!
//! *Architecture Invariant:* this crate only reads files. It runs no program, and knows neither the
//! server nor the store.

mod config_dir;
mod dovecot;
mod plan;
mod postfix;
#[cfg(test)]
mod tests;
mod translation;

use std::path::Path;

pub use translation::{Note, Translation};

use crate::{config_dir::ConfigDir, plan::Plan};

/// Translates the configuration in these directories: `/etc/postfix` and `/etc/dovecot`, or copies
/// of them.
///
/// # Errors
/// Fails if `main.cf` or `dovecot.conf` cannot be read. Any other unreadable file gets a [`Note`].
pub fn translate(postfix: Option<&Path>, dovecot: Option<&Path>) -> Result<Translation, String> {
    let mut plan = Plan::default();
    // Dovecot goes first: its passwd-files decide which of Postfix's mailboxes need no command.
    if let Some(dir) = dovecot {
        dovecot::translate(&ConfigDir::new(dir, "/etc/dovecot"), &mut plan)?;
    }
    if let Some(dir) = postfix {
        postfix::translate(&ConfigDir::new(dir, "/etc/postfix"), &mut plan)?;
    }
    Ok(plan.finish())
}
