//! Translates the configuration of Postfix and Dovecot into Mailrook's settings and commands.
//!
//! Every setting in the input is translated, listed as not needed, or named in a [`Note`]. Notes
//! never contain a value that may be a password. [`account_file`] reads the accounts of any server.
//!
//! *Architecture Invariant:* this crate only reads files. It runs no program, and knows neither the
//! server nor the store.

pub mod account_file;
mod alias_commands;
mod config_dir;
mod dovecot;
mod homes;
mod plan;
mod postfix;
mod site;
#[cfg(test)]
mod tests;
mod translation;

use std::path::Path;

pub use homes::{HomeFiles, Homes};
pub use site::{SendAs, Site};
pub use translation::{Note, NoteKind, Translation};

use crate::{
    config_dir::ConfigDir,
    plan::{Plan, Step},
};

/// Translates the configuration in these directories: `/etc/postfix` and `/etc/dovecot`, or copies
/// of them.
///
/// # Errors
/// Fails if `main.cf` or `dovecot.conf` cannot be read. Any other unreadable file gets a [`Note`].
pub fn translate(postfix: Option<&Path>, dovecot: Option<&Path>) -> Result<Translation, String> {
    let mut plan = Plan::default();
    let postfix = postfix.map(|dir| ConfigDir::new(dir, "/etc/postfix"));
    let dovecot = dovecot.map(|dir| ConfigDir::new(dir, "/etc/dovecot"));
    let mut options = Vec::new();
    // Dovecot goes first: its passwd-files decide which of Postfix's mailboxes need no command.
    if let Some(dir) = &dovecot {
        dovecot::translate(dir, &mut plan)?;
        options.push(format!("--dovecot={}", dir.path().display()));
    }
    if let Some(dir) = &postfix {
        postfix::translate(dir, &mut plan)?;
        plan.site.homes.add_system_users(dir);
        options.push(format!("--postfix={}", dir.path().display()));
        // Only the server knows which targets exist, and which aliases are accounts.
        let mut words = vec!["migrate", "aliases"];
        words.extend(options.iter().map(String::as_str));
        plan.command(Step::AliasImport, &words, &[""; 0]);
    }
    Ok(plan.finish())
}
