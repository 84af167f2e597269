//! Kept mail in a backup, and its return as kept mail.
//!
//! Kept messages are grouped into [`PastMailbox`]es, so that they are read like any others. Each has
//! the name of a former folder, and the special use `\Drafts` if its messages were drafts.

use std::collections::{BTreeMap, HashMap, HashSet};

use mailrook_admin_api::counted;
use mailrook_migrate_mailbox::{Destination, UidChoice};
use mailrook_restore_plan::LiveMail;
use mailrook_store_api::shard::{
    KEPT_MAILBOX_ID, KeptKind, MailboxInfo, MailboxRef, RetentionState, retention_call,
};
use mailrook_types::{SpecialUse, Uid, UidSet};

use super::{
    account_state::{AccountState, PAGE, PastMailbox, PastMessage},
    error::RestoreError,
    mail_writer::MailWriter,
    removed_mail::RemovedBodies,
};

impl AccountState<'_> {
    /// Retention of the account, which is the default if the shard lacks the account.
    pub fn retention(&self) -> Result<RetentionState, RestoreError> {
        Ok(self.read(retention_call::state(self.account))?.unwrap_or_default())
    }

    /// Lists the kept mail. In a state [of a view](AccountState::of_view), the latest deletions are
    /// missing until [`finish_purges`](mailrook_mailbox::finish_purges) has run on that view.
    pub fn kept(&self) -> Result<Vec<PastMailbox>, RestoreError> {
        let Some(mut info) = self.mailboxes()?.mailboxes.pop() else {
            return Ok(Vec::new());
        };
        info.status.id = KEPT_MAILBOX_ID;
        let by_uid = self.messages(&info)?.into_iter().map(|of| (of.entry.uid, of));
        let mut messages: HashMap<Uid, PastMessage> = by_uid.collect();
        let (mut folders, mut next) = (BTreeMap::<_, Vec<_>>::new(), Some(Uid::MIN));
        while let Some(first) = next {
            let uids = UidSet::from_range(first..=Uid::MAX);
            let page =
                self.read_mailbox(retention_call::messages(self.account, uids, PAGE.get_u32()))?;
            next = page.last().and_then(|last| last.uid.next());
            for kept in page {
                if let Some(mut message) = messages.remove(&kept.uid) {
                    message.entry.flags = kept.flags;
                    let is_draft = kept.kind == KeptKind::Draft;
                    folders.entry((kept.folder.name, is_draft)).or_default().push(message);
                }
            }
        }
        let mailboxes = folders.into_iter().map(|((name, is_draft), messages)| {
            let special_use = is_draft.then_some(SpecialUse::Drafts);
            let info = MailboxInfo { name, special_use, status: info.status.clone() };
            PastMailbox { info, subscribed: false, acl: Vec::new(), messages }
        });
        Ok(mailboxes.collect())
    }

    /// Selects the messages that may return as kept mail, each once, and none that is `sent` to a
    /// folder. Removed mail returns only under a legal hold.
    ///
    /// `has_new_legal_hold` adds the mail in folders, because the live site did not know of that
    /// legal hold, and may have deleted the mail for good.
    pub fn mail_to_keep(
        &self,
        has_new_legal_hold: bool,
        removed: &RemovedBodies,
        sent: &[PastMailbox],
    ) -> Result<Vec<PastMailbox>, RestoreError> {
        let mut mailboxes = self.kept()?;
        if has_new_legal_hold {
            mailboxes.extend(self.contents()?);
        }
        let is_held = has_new_legal_hold || self.retention()?.retention.has_legal_hold;
        let is_removed = |message: &PastMessage| removed.contains(&message.detail.hash);
        let sent = sent.iter().flat_map(|mailbox| &mailbox.messages).filter(|of| !is_removed(of));
        let mut ids: HashSet<_> = sent.map(|message| message.entry.message).collect();
        retain_messages(&mut mailboxes, |message| {
            (is_held || !is_removed(message)) && ids.insert(message.entry.message)
        });
        Ok(mailboxes)
    }
}

impl MailWriter<'_, '_> {
    /// Marks the removed bodies in the account, and adds the `wanted` messages as kept mail, except
    /// those whose bytes are in `live`.
    pub fn restore_kept(
        &mut self,
        wanted: Vec<PastMailbox>,
        live: &LiveMail,
    ) -> Result<(), RestoreError> {
        match self.send_kept(wanted, live) {
            Err(RestoreError::Refused(why)) => self.report.losses.push(format!("kept mail: {why}")),
            sent => sent?,
        }
        Ok(())
    }

    fn send_kept(
        &mut self,
        mut wanted: Vec<PastMailbox>,
        live: &LiveMail,
    ) -> Result<(), RestoreError> {
        let dry_run = self.restore.dry_run;
        // The marks come first, because they hide removed mail from its owner.
        if !dry_run && !live.removed.is_empty() {
            self.target.mark_removed(&(&live.removed - &self.target.removed_bodies()?))?;
        }
        let present: HashSet<_> = live.messages().map(|of| of.body).collect();
        retain_messages(&mut wanted, |of| !present.contains(&of.detail.hash));
        let mut count = 0;
        for past in &wanted {
            count += past.messages.len();
            if !dry_run {
                let is_draft = is_drafts(&past.info);
                let to = Destination::Kept { folder: past.info.name.clone(), is_draft };
                let (_, lost) = self.send(past, to, &|of| UidChoice::Keep(of.entry.uid))?;
                count -= lost.len();
                self.report.losses.extend(lost);
            }
        }
        if count > 0 {
            let verb = if dry_run { "Missing" } else { "Restored" };
            let messages = counted(count as u64, "kept message", "kept messages");
            self.report.notes.push(format!("{verb}: {messages}."));
            self.report.creates = true;
        }
        Ok(())
    }
}

/// Target under which the messages of a mailbox become kept mail.
pub(super) fn kept_target(info: &MailboxInfo) -> MailboxRef {
    MailboxRef::Kept { folder: info.name.clone(), is_draft: is_drafts(info) }
}

fn is_drafts(info: &MailboxInfo) -> bool {
    info.special_use == Some(SpecialUse::Drafts)
}

/// Leaves only the wanted messages, and the mailboxes that have some.
pub fn retain_messages(
    mailboxes: &mut Vec<PastMailbox>,
    mut is_wanted: impl FnMut(&PastMessage) -> bool,
) {
    mailboxes.retain_mut(|mailbox| {
        mailbox.messages.retain(&mut is_wanted);
        !mailbox.messages.is_empty()
    });
}
