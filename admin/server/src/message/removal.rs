//! Removal of messages by an administrator.
//!
//! The bodies are marked first, so that the purge does not keep the messages and restores skip
//! them. Under a legal hold, the shard keeps them all the same.

use std::collections::HashSet;

use mailrook_admin_api::{MESSAGES_REMOVED_MAX, MailboxLocation};
use mailrook_store_api::{
    MailstoreCalls,
    meta::AccountRecord,
    shard::{
        AccountOperationCall, KEPT_MAILBOX_ID, KeptKind, KeptMessage, account_operation,
        retention_call,
    },
};
use mailrook_types::{AccountId, Address, BlobHash, MailboxId, Uid, UidSet};

use crate::request_handler::{AdminError, RequestHandler};

impl RequestHandler {
    /// Removes messages, and returns those that were still there.
    pub(super) async fn remove_messages(
        &self,
        has_site_role: bool,
        location: &MailboxLocation,
        uids: UidSet,
    ) -> Result<UidSet, AdminError> {
        check_count(uids.len())?;
        let (record, mailbox) = self.check_location(location).await?;
        if mailbox == KEPT_MAILBOX_ID {
            return self.remove_kept(has_site_role, &record, uids).await;
        }
        let (mut rest, mut bodies) = (uids.clone(), Vec::new());
        while let Some(page) = self.next_bodies(record.id, mailbox, &mut rest).await? {
            bodies.extend(page.into_iter().map(|(_, body)| body));
        }
        self.write_removal(record.id, retention_call::mark_removed(bodies)).await?;
        Ok(self.write_removal(record.id, account_operation::remove(mailbox, uids)).await?.uids)
    }

    /// Removes an account's messages with these bodies, and returns the number of new marks.
    pub(super) async fn remove_bodies(
        &self,
        address: &Address,
        bodies: &[String],
    ) -> Result<u64, AdminError> {
        check_count(bodies.len() as u64)?;
        let bodies: Vec<BlobHash> = bodies.iter().map(parse_body).collect::<Result<_, _>>()?;
        let record = self.known_account(address).await?;
        let wanted: HashSet<BlobHash> = bodies.iter().copied().collect();
        let marked = self.write_removal(record.id, retention_call::mark_removed(bodies)).await?;
        for info in self.mailstore.mailboxes(record.id).await?.unwrap_or_default().mailboxes {
            let (mailbox, mut rest) = (info.status.id, UidSet::from_range(Uid::MIN..=Uid::MAX));
            while let Some(mut page) = self.next_bodies(record.id, mailbox, &mut rest).await? {
                page.retain(|(_, body)| wanted.contains(body));
                if !page.is_empty() {
                    let uids = page.into_iter().map(|(uid, _)| uid).collect();
                    self.write_removal(record.id, account_operation::remove(mailbox, uids)).await?;
                }
            }
        }
        let mut rest = UidSet::from_range(Uid::MIN..=Uid::MAX);
        while let Some((mut page, last)) = self.kept_page(true, &record, rest.clone()).await? {
            page.retain(|message| wanted.contains(&message.hash));
            self.end_kept(record.id, &page).await?;
            rest = above(&rest, last);
        }
        Ok(marked)
    }

    /// Removes kept messages, and returns those that no administrator had removed before.
    async fn remove_kept(
        &self,
        has_site_role: bool,
        record: &AccountRecord,
        mut rest: UidSet,
    ) -> Result<UidSet, AdminError> {
        // All are read first, because a mark changes the kind of each message with that body.
        let mut found = Vec::new();
        while let Some((page, last)) = self.kept_page(has_site_role, record, rest.clone()).await? {
            found.extend(page);
            rest = above(&rest, last);
        }
        self.end_kept(record.id, &found).await?;
        found.retain(|message| message.kind != KeptKind::Removed);
        Ok(found.iter().map(|message| message.uid).collect())
    }

    async fn end_kept(&self, account: AccountId, kept: &[KeptMessage]) -> Result<(), AdminError> {
        if !kept.is_empty() {
            let (bodies, ids): (Vec<_>, Vec<_>) =
                kept.iter().map(|message| (message.hash, message.message)).unzip();
            self.write_removal(account, retention_call::mark_removed(bodies)).await?;
            self.write_removal(account, retention_call::end(ids)).await?;
        }
        Ok(())
    }

    /// Takes the first messages off `rest`, and returns their bodies; `None` at the end.
    async fn next_bodies(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        rest: &mut UidSet,
    ) -> Result<Option<Vec<(Uid, BlobHash)>>, AdminError> {
        let limit = MESSAGES_REMOVED_MAX as u32;
        let page = self.mailstore.details(account, mailbox, rest.clone(), limit).await?;
        let page = page.unwrap_or_default();
        let Some(last) = page.last() else {
            return Ok(None);
        };
        *rest = above(rest, last.uid);
        Ok(Some(page.iter().map(|detail| (detail.uid, detail.hash)).collect()))
    }

    async fn write_removal<T>(
        &self,
        account: AccountId,
        call: AccountOperationCall<T>,
    ) -> Result<T, AdminError> {
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let outcome = self.mailstore.write_account(&mut sequence, account, call).await?;
        outcome.map_err(|refusal| AdminError::Refused(refusal.to_string()))
    }
}

fn check_count(count: u64) -> Result<(), AdminError> {
    if count > MESSAGES_REMOVED_MAX as u64 {
        let text = format!("a request can remove at most {MESSAGES_REMOVED_MAX} messages");
        return Err(AdminError::Invalid(text));
    }
    Ok(())
}

fn parse_body(text: impl AsRef<str>) -> Result<BlobHash, AdminError> {
    let (text, mut hash) = (text.as_ref(), [0; 32]);
    match hex::decode_to_slice(text, &mut hash) {
        Ok(()) => Ok(BlobHash(hash)),
        Err(_) => Err(AdminError::Invalid(format!("{text:?} is not 64 hexadecimal digits"))),
    }
}

fn above(uids: &UidSet, last: Uid) -> UidSet {
    uids.difference(&UidSet::from_range(Uid::MIN..=last))
}
