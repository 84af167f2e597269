//! Result of a merge.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
};

use mailrook_admin_api::{AdminRequest, counted};
use mailrook_cluster::replace_file;
use mailrook_recovery::REVOKED;
use mailrook_types::ShardId;
use serde::{Deserialize, Serialize};

use mailrook_restore::{
    account_report::AccountReport,
    admin_connection::AdminConnection,
    error::{RestoreError, failed},
};

/// Outcome of a merge, or of its dry run.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MergeReport {
    /// True if nothing was changed.
    pub dry_run: bool,
    /// True for a repair of bodies, which has only notes and problems.
    #[serde(skip)]
    pub is_repair: bool,
    /// True for the merge of a removed node, which leaves nothing to dismiss.
    #[serde(skip)]
    pub is_of_removed_node: bool,
    /// Number of restored messages, by account.
    pub messages: BTreeMap<String, usize>,
    /// Number of messages that return to the queue, on hold.
    pub queued: usize,
    /// Number of queued messages whose deletion or cancellation is repeated.
    pub dequeued: usize,
    /// Access that is revoked again.
    pub revoked: BTreeSet<String>,
    /// Accounts and domains whose legal holds are set again.
    pub legal_holds: BTreeSet<String>,
    /// Accounts that are recreated, without any access.
    pub recreated: BTreeSet<String>,
    /// Accounts whose new password is not copied.
    pub needs_password: BTreeSet<String>,
    /// Changes that the administrator may want to repeat.
    pub not_copied: BTreeSet<String>,
    /// Further sentences.
    pub notes: BTreeSet<String>,
    /// Mail, revocations or legal holds that are still missing.
    pub problems: BTreeSet<String>,
    /// Shards that have such mail.
    #[serde(skip)]
    pub incomplete: BTreeSet<ShardId>,
    /// Steps that another attempt need not repeat.
    #[serde(skip)]
    pub done: BTreeSet<String>,
    /// Directory with the result of each such step, if nobody watches the merge.
    #[serde(skip)]
    pub progress: Option<PathBuf>,
}

impl MergeReport {
    /// True if no mail, revocation or legal hold is missing.
    pub fn is_complete(&self) -> bool {
        self.problems.is_empty()
    }

    /// Formats the report for a terminal.
    pub fn text(&self) -> String {
        let tense = |done: &'static str, due: &'static str| if self.dry_run { due } else { done };
        let messages = |count: usize| counted(count as u64, "message", "messages");
        let mut lines = Vec::new();
        if !self.is_repair {
            lines.push(format!(
                "{} {} to {}.",
                tense("Restored", "Would restore"),
                messages(self.messages.values().sum()),
                counted(self.messages.len() as u64, "account", "accounts")
            ));
        }
        if self.queued > 0 {
            lines.push(format!(
                "{} {} to the queue, on hold, because they may have been sent already: see \
                 `mailrook queue list`.",
                tense("Returned", "Would return up to"),
                messages(self.queued)
            ));
        }
        if self.dequeued > 0 {
            let verb = tense("Took", "Would take");
            lines.push(format!(
                "{verb} {} out of the queue that had been sent, cancelled or deleted.",
                messages(self.dequeued)
            ));
        }
        lines.extend(self.notes.iter().cloned());
        let mut list = |heading: &str, items: &BTreeSet<String>| {
            if !items.is_empty() {
                lines.push(format!("{heading}:"));
                lines.extend(items.iter().map(|item| format!("  {item}")));
            }
        };
        list(tense("Revoked again", "Would revoke again"), &self.revoked);
        list(tense("Legal holds set again", "Would set legal holds again"), &self.legal_holds);
        let recreated = tense("Recreated without any access", "Would recreate without any access");
        list(recreated, &self.recreated);
        list("These accounts need a new password", &self.needs_password);
        list("Changes that are not copied", &self.not_copied);
        list("NOT RECOVERED", &self.problems);
        if !self.is_complete() && !self.is_repair && !self.is_of_removed_node {
            let advice = "Correct this and repeat the command. For what cannot be corrected, or \
                          is restored by hand, end with `mailrook backup dismiss-rollback`.";
            lines.push(advice.to_owned());
        }
        lines.join("\n")
    }

    /// Lists what an operator who has not watched the merge needs to know.
    pub(crate) fn lines(&self) -> Vec<String> {
        let queued = counted(self.queued as u64, "queued message", "queued messages");
        let queued = format!(
            "{queued}, now held because the node may have sent it: see `mailrook queue list`"
        );
        let passwords = self.needs_password.iter().map(|of| format!("the new password of {of}"));
        let lines =
            (self.problems.iter().cloned().chain(passwords).chain(self.notes.iter().cloned()))
                .chain(self.revoked.iter().map(|what| format!("{REVOKED}{what}")))
                .chain(self.not_copied.iter().cloned())
                .chain((self.queued > 0).then_some(queued));
        lines.map(|line| line.trim_end_matches('.').to_owned()).collect()
    }

    /// Adds the result of one account.
    pub fn add(&mut self, account: &AccountReport) {
        let about = |text: &String| format!("{}: {text}", account.address);
        let notes = account.notes.iter().chain(&account.share_notes).chain(&account.skipped);
        self.notes.extend(notes.map(about));
        self.problems.extend(account.losses.iter().map(about));
        if account.restored() > 0 {
            self.messages.insert(account.address.to_string(), account.restored());
        }
    }

    /// Runs the step `name` unless it is done. A failure is a problem of `item` on `shard`, unless
    /// another attempt may succeed.
    pub(crate) fn step(
        &mut self,
        (name, item): (&str, &str),
        shard: Option<ShardId>,
        work: impl FnOnce(&mut MergeReport) -> Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        if self.done.contains(name) {
            return Ok(());
        }
        let path = self.progress.as_ref().map(|folder| folder.join(name));
        let stored =
            path.as_ref().and_then(|path| serde_json::from_slice(&fs::read(path).ok()?).ok());
        let (part, result) = stored.map(|part| (part, Ok(()))).unwrap_or_else(|| {
            let mut part = MergeReport { dry_run: self.dry_run, ..MergeReport::default() };
            let result = work(&mut part);
            let result = part.unless_lost(item, result).and_then(|_| {
                let Some(path) = &path else { return Ok(()) };
                let written = replace_file(path, &serde_json::to_vec(&part).map_err(failed)?);
                written.map_err(|error| failed(format!("cannot write {}: {error}", path.display())))
            });
            (part, result)
        });
        self.incomplete.extend(shard.filter(|_| !part.is_complete()));
        self.done.extend(result.is_ok().then(|| name.to_owned()));
        self.absorb(part);
        result.map_err(|error| match error {
            RestoreError::Unavailable(why) => RestoreError::Unavailable(format!("{item}: {why}")),
            other => other,
        })
    }

    fn absorb(&mut self, part: MergeReport) {
        self.messages.extend(part.messages);
        self.queued += part.queued;
        self.dequeued += part.dequeued;
        self.revoked.extend(part.revoked);
        self.recreated.extend(part.recreated);
        self.needs_password.extend(part.needs_password);
        self.not_copied.extend(part.not_copied);
        self.notes.extend(part.notes);
        self.problems.extend(part.problems);
    }

    /// Sends the request that revokes `what`, unless this is a dry run. Returns false if the server
    /// refuses it.
    pub(crate) fn revoke(
        &mut self,
        server: &AdminConnection,
        what: String,
        request: &AdminRequest,
    ) -> Result<bool, RestoreError> {
        let sent = if self.dry_run { Ok(()) } else { server.execute(request) };
        let is_done = self.unless_lost(&format!("Cannot revoke {what}"), sent)?.is_some();
        if is_done {
            self.revoked.insert(what);
        }
        Ok(is_done)
    }

    /// Turns the failure of one item into a problem, so that the others go on.
    pub fn unless_lost<T>(
        &mut self,
        item: &str,
        result: Result<T, RestoreError>,
    ) -> Result<Option<T>, RestoreError> {
        match result {
            Err(RestoreError::Damaged(why) | RestoreError::Refused(why)) => {
                self.problems.insert(format!("{item}: {why}"));
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
