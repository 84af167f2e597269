//! Report of everything that a restore could not recover.

use std::{collections::BTreeMap, fmt::Display};

use mailrook_admin_api::counted;
use serde::Serialize;

use super::error::RestoreError;

/// Data that could not be restored, grouped by account, shard or the directory.
#[derive(Debug, Default, Serialize)]
pub struct Losses(BTreeMap<String, Vec<String>>);

impl Losses {
    /// Label under which lost accounts, passwords, aliases and settings are reported.
    pub(super) const DIRECTORY: &str = "directory";

    /// Adds a loss of an account, a shard or the directory.
    pub fn add(&mut self, owner: impl Display, loss: impl Into<String>) {
        self.0.entry(owner.to_string()).or_default().push(loss.into());
    }

    pub(super) fn add_all(&mut self, owner: impl Display, losses: &[String]) {
        for loss in losses {
            self.add(&owner, loss);
        }
    }

    /// True if nothing is lost.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn into_map(self) -> BTreeMap<String, Vec<String>> {
        self.0
    }

    /// Formats the losses as the last section of a report; empty if nothing is lost.
    pub fn text(&self) -> String {
        if self.is_empty() {
            return String::new();
        }
        let mut text = "\nNOT RESTORED:\n".to_owned();
        for (owner, losses) in &self.0 {
            text += &format!("  {owner}\n");
            for loss in losses {
                text += &format!("    {loss}\n");
            }
        }
        text
    }

    /// Fails if anything was lost, which sets the exit status. `restored` is the number of messages
    /// restored, or restorable in a dry run.
    pub(super) fn check(&self, restored: usize, dry_run: bool) -> Result<(), RestoreError> {
        let mut owners = self.0.keys();
        let Some(first) = owners.next() else {
            return Ok(());
        };
        let more = match owners.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let losses: usize = self.0.values().map(Vec::len).sum();
        Err(RestoreError::Failed(format!(
            "the restore is incomplete for {first}{more}: {} {} restored, and the report lists {}",
            counted(restored as u64, "message", "messages"),
            if dry_run {
                "would be"
            } else if restored == 1 {
                "was"
            } else {
                "were"
            },
            counted(losses as u64, "loss", "losses")
        )))
    }
}
