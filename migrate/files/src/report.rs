//! Result of an import or export, built from what happened to each message.

use std::collections::{BTreeMap, HashSet};

use mailrook_admin_cli::{CliError, Output, counted, table};
use mailrook_migrate_formats::Problem;
use mailrook_migrate_mailbox::MailError;
use mailrook_types::{Address, MailboxName};
use serde::{Serialize, Serializer};

#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    pub(crate) dry_run: bool,
    /// Counts by local folder name.
    #[serde(serialize_with = "as_list")]
    folders: BTreeMap<MailboxName, Counts>,
    /// Messages that the source had deleted, but not yet removed from its files.
    pub(crate) deleted: u64,
    /// Messages on which the spam filter was trained, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) trained: Option<u64>,
    /// Rights that an import granted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) shares: Vec<Share>,
    /// Mail that was not copied.
    failures: Vec<Problem>,
    /// Metadata that was changed or left out.
    warnings: Vec<Problem>,
    #[serde(skip)]
    seen_warnings: HashSet<String>,
}

/// Rights of one grantee to one folder.
#[derive(Debug, Serialize)]
pub(crate) struct Share {
    pub(crate) folder: MailboxName,
    pub(crate) with: String,
    pub(crate) rights: String,
}

/// Message counts for one folder.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Counts {
    pub(crate) copied: u64,
    /// Messages that were already at the destination.
    pub(crate) present: u64,
    pub(crate) failed: u64,
}

impl Counts {
    /// Records the arrival of messages that were provisionally counted as failed.
    pub(crate) fn confirm(&mut self, copied: u64, present: u64) {
        self.copied += copied;
        self.present += present;
        self.failed -= copied + present;
    }
}

impl Report {
    pub(crate) fn folder(&mut self, name: &MailboxName) -> &mut Counts {
        self.folders.entry(name.clone()).or_default()
    }

    /// Records a failure that is not specific to one message.
    pub(crate) fn fail(&mut self, problem: Problem) {
        self.failures.push(problem);
    }

    pub(crate) fn fail_message(&mut self, folder: &MailboxName, problem: Problem) {
        self.folder(folder).failed += 1;
        self.fail(problem);
    }

    /// Records a warning, unless the same one is already recorded.
    pub(crate) fn warn(&mut self, problem: Problem) {
        if self.seen_warnings.insert(problem.to_string()) {
            self.warnings.push(problem);
        }
    }

    /// Records the failure of a single folder, but propagates an error that would affect all
    /// folders.
    pub(crate) fn isolate(
        &mut self,
        folder: &MailboxName,
        result: Result<(), MailError>,
    ) -> Result<(), MailError> {
        match result {
            Err(error @ (MailError::Refused(_) | MailError::NoSuchFolder)) => {
                self.fail(Problem::new(folder, error));
                Ok(())
            }
            other => other,
        }
    }

    /// Returns the number of copied messages, and the failures.
    pub(crate) fn into_totals(self) -> (u64, Vec<Problem>) {
        let copied = self.folders.values().map(|of| of.copied).sum();
        (copied, self.failures)
    }

    /// Prints the report, and fails unless all mail was copied. `verb` is in the past tense, and
    /// `remedy` says how to retry.
    pub(crate) fn finish(
        &self,
        output: &Output,
        result: Result<(), CliError>,
        verb: &str,
        remedy: &str,
    ) -> Result<(), CliError> {
        if result.is_err() && self.folders.is_empty() && self.failures.is_empty() {
            return result;
        }
        if !output.is_json() {
            self.warnings.iter().for_each(|warning| output.warn(&warning.to_string()));
            self.failures.iter().for_each(|failure| output.error(&failure.to_string()));
        }
        output.print(self, || self.text(verb));
        match (result, self.failures.len() as u64) {
            (Ok(()), 0) => Ok(()),
            (Ok(()), count) => Err(CliError::Refused(format!(
                "{}; {remedy}",
                counted(count, "failure", "failures")
            ))),
            (Err(CliError::Unreachable(why)), _) => {
                Err(CliError::Unreachable(format!("stopped early: {why}; {remedy}")))
            }
            (Err(error), _) => Err(error),
        }
    }

    fn text(&self, verb: &str) -> String {
        let row = |(name, counts): (&MailboxName, &Counts)| {
            let counts =
                [counts.copied, counts.present, counts.failed].map(|count| count.to_string());
            [name.to_string()].into_iter().chain(counts).collect()
        };
        let rows: Vec<Vec<String>> = self.folders.iter().map(row).collect();
        let copied =
            counted(self.folders.values().map(|of| of.copied).sum(), "message", "messages");
        let mut text = table(&["FOLDER", &verb.to_uppercase(), "PRESENT", "FAILED"], &rows, "");
        text += &match self.dry_run {
            true => format!("Dry run: {copied} would be {verb}.\n"),
            false => format!("{copied} {verb}.\n"),
        };
        let shared = if self.dry_run { "Would share" } else { "Shared" };
        for Share { folder, with, rights } in &self.shares {
            text += &format!("{shared} {folder} with {with} ({rights}).\n");
        }
        if self.deleted > 0 {
            let deleted = counted(self.deleted, "message", "messages");
            text += &format!("Skipped {deleted} that Thunderbird had deleted.\n");
        }
        if let Some(trained) = self.trained {
            let trained = counted(trained, "message", "messages");
            text += &format!("Trained the spam filter on {trained}.\n");
        }
        text
    }
}

/// Serializes the folders as a list. In a map, the JSON output would mistake a folder name such as
/// `junk` for a renamed field, and add an alias for it.
fn as_list<S: Serializer>(
    folders: &BTreeMap<MailboxName, Counts>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Row<'a> {
        name: &'a MailboxName,
        #[serde(flatten)]
        counts: &'a Counts,
    }
    serializer.collect_seq(folders.iter().map(|(name, counts)| Row { name, counts }))
}

/// Converts an error that ends the command.
pub(crate) fn fatal(address: &Address, error: MailError) -> CliError {
    match error {
        MailError::Unavailable(why) => CliError::Unreachable(why),
        MailError::NoSuchAccount => CliError::Refused(format!("there is no account {address}")),
        other => CliError::Refused(other.to_string()),
    }
}
