//! Stores a message in a given mailbox without running the account's scripts: a forward that is
//! returned to its owner, or a `fileinto` into a shared mailbox.

use std::sync::Arc;

use mailrook_directory::restored::current_account;
use mailrook_sharing::guest_access::{FILING_RIGHTS, GuestGrants};
use mailrook_store_api::{
    AccountDirectory, DeliveryRequest, MailboxRecipient, MailstoreCalls, PreparedActions,
    PreparedMessage, StoreError, TransmissionBegin,
    meta::{AccountRecord, LocalRecipient},
    shard::{
        DeduplicationKey, DirectFiling, Filing, QueuedEnvelope, QueuedMessageOrigin,
        QueuedRecipient, ScriptSelection, shard_query,
    },
};
use mailrook_trace::note_for;
use mailrook_types::{AccountId, Flags, MailboxName};

use super::{
    LocalTransport, deduplication_key, final_prefix, internal_date,
    resolution::{AddressTargets, account_record},
    results::{missing_result, refused_result, store_error_result, to_delivery_result},
};
use crate::{DeliveryAttempt, DeliveryResult, last_resort::returned_copy_key};

impl LocalTransport {
    /// Resolves a filing into a mailbox of `account`. It fails for good if the mailbox is gone, or
    /// if the account that filed the message may no longer insert there.
    pub(super) async fn resolve_filing(
        &self,
        directory: &dyn AccountDirectory,
        envelope: &QueuedEnvelope,
        account: AccountId,
        filing: &DirectFiling,
    ) -> Result<AddressTargets, DeliveryResult> {
        let owner = account_record(directory, account).await?;
        let name = filing.mailbox.clone().unwrap_or_else(MailboxName::inbox);
        let guest = envelope.custody.forwarded_by.as_ref().map(|by| by.account);
        let refusal = match guest.filter(|guest| *guest != account) {
            // Guests cannot see the mailboxes at a back end.
            Some(_) if !owner.home.is_here() => Ok(Some(no_right_to_insert())),
            Some(guest) => self.check_guest(directory, guest, &owner, &name).await,
            None if name.is_inbox() || !owner.home.is_here() => Ok(None),
            None => self.check_mailbox(owner.id, &name).await,
        };
        if let Some(refusal) = refusal.map_err(|error| store_error_result(&error))? {
            return Err(refusal);
        }
        let mut targets = AddressTargets::of_account(owner, Some(name));
        targets.filed = targets.accounts.pop();
        Ok(targets)
    }

    /// Stores the message for a recipient that [`Self::resolve_filing`] has resolved to `target`.
    pub(super) async fn file(
        &self,
        attempt: &DeliveryAttempt,
        message: &Arc<PreparedMessage>,
        recipient: &QueuedRecipient,
        target: &LocalRecipient,
    ) -> DeliveryResult {
        let envelope = &attempt.job.envelope;
        let filing = recipient.target.as_ref().and_then(|to| to.filing.as_ref());
        let original_to = match self.addressed_as(envelope, (target, recipient)).await {
            Ok(address) => address,
            Err(error) => return store_error_result(&error),
        };
        let flags = filing.map(|of| of.flags.clone()).unwrap_or_default();
        let actions = match self.filing_actions(target, &flags).await {
            Ok(actions) => actions,
            Err(error) => return store_error_result(&error),
        };
        let delivery = DeliveryRequest {
            message: Arc::clone(message),
            received: internal_date(envelope),
            key: Some(filing_key(attempt, target)),
            // The shard requires scripts to have run only for transmissions, which have a start.
            begun: actions.is_some().then(TransmissionBegin::now),
            recipients: vec![MailboxRecipient {
                account: target.account,
                mailbox: target.mailbox.clone(),
                instead_of: None,
                prefix: final_prefix(envelope, &original_to, &target.address),
                flags,
            }],
            confirmed_acks: Vec::new(),
        };
        if attempt.lease.ensure_valid().await.is_err() {
            return DeliveryResult::NotAttempted;
        }
        let outcomes = match self.mailstore.open_operation_sequence().await {
            Ok(mut sequence) if actions.is_some() => {
                self.mailstore.deliver_with_sieve(&mut sequence, delivery, vec![actions]).await
            }
            Ok(mut sequence) => self.mailstore.deliver(&mut sequence, delivery).await,
            Err(error) => Err(error),
        };
        let result = match outcomes {
            Ok(mut outcomes) => outcomes.pop().map_or_else(missing_result, to_delivery_result),
            Err(error) => store_error_result(&error),
        };
        if let (DeliveryResult::Delivered { .. }, Some(mailbox)) = (&result, &target.mailbox) {
            note_for("stored", &target.address, format_args!("in {mailbox}"));
        }
        result
    }

    /// Expresses a filing as a `fileinto`, which the shard refuses if the mailbox has just gone. A
    /// plain delivery would fall back to INBOX, which has other readers. `None` for INBOX itself.
    async fn filing_actions(
        &self,
        target: &LocalRecipient,
        flags: &Flags,
    ) -> Result<Option<PreparedActions>, StoreError> {
        if target.mailbox.as_ref().is_none_or(MailboxName::is_inbox) {
            return Ok(None);
        }
        let query = shard_query::sieve(target.account, ScriptSelection::None);
        let snapshot = self.mailstore.read_account(target.account, query).await?;
        Ok(Some(PreparedActions {
            state: snapshot.map_or(0, |snapshot| snapshot.sieve.delivery_state()),
            assumptions: Vec::new(),
            rejection: None,
            bodies: Vec::new(),
            filings: vec![Filing {
                mailbox: target.mailbox.clone(),
                flags: flags.clone(),
                ..Filing::default()
            }],
            notice: None,
            outgoing: Vec::new(),
            tracked: Vec::new(),
        }))
    }

    /// Returns a refusal unless `guest` may insert messages into the owner's mailbox.
    async fn check_guest(
        &self,
        directory: &dyn AccountDirectory,
        guest: AccountId,
        owner: &AccountRecord,
        name: &MailboxName,
    ) -> Result<Option<DeliveryResult>, StoreError> {
        let Some(guest) = current_account(directory, guest).await? else {
            return Ok(Some(no_right_to_insert()));
        };
        let grants = GuestGrants::read(directory, &guest, owner).await?;
        let shared = grants.mailboxes(&*self.mailstore, owner.id).await?;
        let may_insert = (shared.iter())
            .any(|mailbox| mailbox.info.name == *name && mailbox.rights.has_any(FILING_RIGHTS));
        Ok((!may_insert).then(no_right_to_insert))
    }

    /// Returns a refusal unless the mailbox exists.
    async fn check_mailbox(
        &self,
        account: AccountId,
        name: &MailboxName,
    ) -> Result<Option<DeliveryResult>, StoreError> {
        let list = self.mailstore.mailboxes(account).await?.unwrap_or_default();
        let exists = list.mailboxes.iter().any(|mailbox| mailbox.name == *name);
        Ok((!exists).then(|| refused_result("5.2.0", "the mailbox does not exist")))
    }
}

/// Key of a filing. The queue deduplicates by address, so a returned forward is queued again after
/// a rename. Both then have the same key.
fn filing_key(attempt: &DeliveryAttempt, target: &LocalRecipient) -> DeduplicationKey {
    let envelope = &attempt.job.envelope;
    let is_returned = matches!(envelope.origin, QueuedMessageOrigin::LocalRedirect(_))
        && envelope.custody.forwarded_by.is_none()
        && target.mailbox.as_ref().is_none_or(MailboxName::is_inbox);
    match is_returned {
        true => returned_copy_key(&attempt.job, target.account),
        false => deduplication_key(attempt),
    }
}

/// The same for a missing mailbox, whose existence a guest must not learn (RFC 4314 §6).
fn no_right_to_insert() -> DeliveryResult {
    let reason = "the mailbox does not exist, or you may not add messages to it";
    refused_result("5.7.1", reason)
}
