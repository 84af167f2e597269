//! Messages that no folder takes, as held mail in the queue.

use std::{ops::ControlFlow, time::Duration};

use mailrook_admin_api::counted;
use mailrook_store_api::shard::{
    Custody, DeduplicationKey, DirectFiling, LocalTarget, NewDeliveryJob, NewMessage,
    NewQueuedMessage, QueuedEnvelope, QueuedMessageOrigin, QueuedRecipient, TransportRequirements,
};
use mailrook_types::{AccountId, ReversePath, Timestamp};

use super::account::ReturnedAccount;
use crate::{
    account_state::{PastMailbox, PastMessage},
    error::RestoreError,
    live_directory::origin,
    merge::{
        MergeReport,
        queue::{NO_ACCOUNT, enqueue},
    },
};

/// Time for which a released message is retried: the default of the queue.
const LIFETIME: Duration = Duration::from_secs(5 * 86_400);

/// Place to which the release of a held message leads.
#[derive(Clone, Copy)]
pub(super) enum Destination {
    /// The message's folder in this live account.
    Folders(AccountId),
    /// The account that the administrator creates at the address, which never had one.
    Address,
    /// None, so that it does not reach the next owner of the address.
    Nobody,
}

impl ReturnedAccount<'_, '_> {
    /// Queues each message once, on hold, and names those that are lost.
    pub(super) fn hold(
        &self,
        mail: &[PastMailbox],
        to: Destination,
        why: &str,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        let (address, mut count) = (&self.record.address, 0);
        for mailbox in mail {
            let mut hold = |message: &PastMessage, stored: Option<NewMessage>| {
                let stored =
                    stored.ok_or_else(|| RestoreError::Damaged("it is damaged".to_owned()));
                let name = format!("{} {}", origin(self.record), message.entry.message);
                let key = blake3::derive_key("mailrook held message 1", name.as_bytes());
                let sent = stored.and_then(|stored| {
                    let key = DeduplicationKey(key);
                    enqueue(self.restore, self.queued(stored, mailbox, to, key), key)
                });
                let item = format!("{address}: {}", message.loss_text(&mailbox.info));
                count += u64::from(report.unless_lost(&item, sent)?.is_some());
                Ok::<_, RestoreError>(ControlFlow::Continue(()))
            };
            let messages = Vec::from_iter(&mailbox.messages);
            self.new.state().visit_stored(mailbox.info.status.id, &messages, &mut hold)?;
        }
        let messages = counted(count, "message", "messages");
        let note = format!("{messages} for {address}, now held in the queue, because {why}");
        report.notes.extend((count > 0).then_some(note));
        Ok(())
    }

    fn queued(
        &self,
        NewMessage { body, prefix, internal_date, flags }: NewMessage,
        mailbox: &PastMailbox,
        to: Destination,
        key: DeduplicationKey,
    ) -> NewQueuedMessage {
        let filing = Some(DirectFiling { mailbox: Some(mailbox.info.name.clone()), flags });
        let recipient = QueuedRecipient {
            address: self.record.address.clone(),
            original_recipient: None,
            notify: None,
            last_diagnostic: None,
            target: match to {
                Destination::Folders(account) => Some(LocalTarget { account, filing }),
                Destination::Address => None,
                Destination::Nobody => Some(LocalTarget { account: NO_ACCOUNT, filing: None }),
            },
        };
        let envelope = QueuedEnvelope {
            // The sender was told that it is delivered. After a failure, it is held again.
            reverse_path: ReversePath::Null,
            prefix,
            envid: None,
            return_full: None,
            requirements: TransportRequirements::default(),
            account: None,
            origin: QueuedMessageOrigin::Inbound(key),
            log_id: blake3::Hash::from(key.0).to_hex()[..16].to_owned(),
            received: internal_date,
            expires: Timestamp::now().saturating_add(LIFETIME),
            custody: Custody::default(),
        };
        let (destination, due) = (self.record.address.domain.clone(), Some(Timestamp::now()));
        let job = NewDeliveryJob { destination, recipients: vec![recipient], due, hold: None };
        NewQueuedMessage { envelope, body, jobs: vec![job] }
    }
}
