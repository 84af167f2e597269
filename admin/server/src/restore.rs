//! Restores accounts' mail from a backup. The client reads the backup, with a key that the server
//! never sees.

use std::{fmt::Display, sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use mailrook_admin_api::{
    AdminReply, ForwardingInfo, QUOTA_UNLIMITED, RestoreBatch, RestoreReply, RestoreStep,
    RestoredPassword, RestoredSecondFactor, RestoredUidl, StoredMessageInfo,
};
use mailrook_directory::restored::origin_setting;
use mailrook_limits::retention::complete_purge;
use mailrook_migrate_mailbox::{AccountMail, MailError, StoredUidl, Stores, Uidl};
use mailrook_recovery_state::AbandonedHistory;
use mailrook_sharing::MailboxRecreation;
use mailrook_sieve_store::Forwarding;
use mailrook_store_api::call_context::with_busy_wait_limit;
use mailrook_store_api::{
    DirectoryCalls, MailstoreCalls, PreparedMessage, RestoreRequest, RestoredMessage, StoreError,
    meta::{
        AccountRecord, Credential, MetaCommand, NewAccount, SecondFactor, TotpKey, meta_command,
    },
    shard::{
        AccountOperation, AccountOperationReply, AnnotationUpdate, AppendBatch, CommandRefusal,
        KEPT_MAILBOX_ID, MailboxRef, NewMailbox, NewMessage, RestoredNumbers, SERVER_MAILBOX_ID,
        ShardAnswer, ShardQuery, retention_call,
    },
};
use mailrook_types::{
    AccountId, Address, BatchSize, BlobHash, MailboxId, MailboxName, ModSeq, SpecialUse, Timestamp,
    Uid, UidSet, UidValidity,
};
use tokio::task::{JoinError, spawn_blocking};

use super::{
    folder_restore::update_lease,
    quota::note_kept_mail,
    request_handler::{AdminError, AdminResult, PAGE, RequestHandler, meta_scope},
};

/// Maximum message bytes per store command, unless a single message is larger. Up to 384 KiB fit in
/// one Raft log entry. More would be uploaded first, which hashes and stores every body twice.
const COMMAND_BYTES: usize = 376 << 10;
/// Allowance for a message's digest, sizes, date and flags in a command.
const MESSAGE_FIELDS_BYTES: usize = 128;
/// Number of parts of a batch that are validated concurrently.
const PREPARED_AT_ONCE: usize = 2;

fn restored(reply: RestoreReply) -> AdminResult {
    Ok(AdminReply::Restored { restored: reply })
}

fn refused(refusal: CommandRefusal) -> AdminError {
    AdminError::Refused(match refusal {
        CommandRefusal::OverQuota => {
            "the account would exceed its quota: raise it with `mailrook quota set` (for a removed \
             account, raise the storage limit with `mailrook domain limit`)"
                .to_owned()
        }
        other => other.to_string(),
    })
}

pub(super) fn mailbox_name(text: &str) -> Result<MailboxName, AdminError> {
    let name = MailboxName::parse(text);
    name.map_err(|error| {
        AdminError::Invalid(format!("{text:?} is not a valid mailbox name: {error}"))
    })
}

/// True for the address that an account has while it is being restored.
pub(crate) fn is_staged(address: &Address) -> bool {
    address.local.as_str().starts_with(mailrook_admin_api::RESTORE_STAGING_PREFIX)
}

impl RequestHandler {
    pub(super) async fn take_restore_step(&self, user: &Address, step: RestoreStep) -> AdminResult {
        if let RestoreStep::Lease { holder, release } = step {
            let holder = update_lease(&self.tables, holder, release).await?;
            return restored(RestoreReply::Lease { holder });
        }
        if let RestoreStep::Histories {} = step {
            return restored(self.abandoned_histories().await?);
        }
        if let RestoreStep::ForgetHistory { end_ms } = step {
            AbandonedHistory::forget(&*self.directory, end_ms).await?;
            return restored(RestoreReply::Done);
        }
        if let RestoreStep::Access { query } = step {
            let answer = STANDARD.encode(self.read_access(&decode_base64(&query)?).await?);
            return restored(RestoreReply::Access { answer });
        }
        if let RestoreStep::Account {
            enabled,
            quota_bytes,
            quota_messages,
            passwords,
            second_factor,
        } = step
        {
            let new = NewAccount {
                address: user.clone(),
                credential: None,
                quota_storage_bytes: quota_bytes,
                quota_messages,
            };
            return self.restore_account(new, enabled, passwords, second_factor).await;
        }
        if let RestoreStep::FindRestored { origin } = &step {
            let id = self.directory.setting(&origin_setting(origin)).await?;
            return restored(RestoreReply::RestoredAs {
                id: id.map(|id| String::from_utf8_lossy(&id).into_owned()),
            });
        }
        if let RestoreStep::Policy { policy, add } = step {
            return restored(RestoreReply::Policy(self.restore_policy(*policy, add).await?));
        }
        if let RestoreStep::Unfinished { object, set } = step {
            let is_marked = self.unfinished_mark(&object, set).await?;
            return restored(RestoreReply::Unfinished(is_marked));
        }
        if let RestoreStep::Setting { objects, item, setting } = step {
            let state = Box::pin(self.restore_once(user, &objects, &item, *setting)).await?;
            return restored(RestoreReply::Policy(state));
        }
        if let RestoreStep::Recipients { address } = &step {
            return restored(RestoreReply::Recipients(self.final_recipients(address).await?));
        }
        if let RestoreStep::DkimKeys { keys } = step {
            self.restore_keys(&user.domain, &decode_base64(keys.reveal())?).await?;
            return restored(RestoreReply::Done);
        }
        if let RestoreStep::RebindForwarding { accounts, after } = step {
            return restored(Box::pin(self.rebind_forwarding(accounts, after)).await?);
        }
        let account = self.known_account(user).await?;
        match step {
            RestoreStep::MarkRestored { origin } => {
                let inherit =
                    mailrook_auth::inherit_storage_key(&*self.directory, &account, &origin).await?;
                self.change(inherit).await?;
                self.change(MetaCommand::PutSetting {
                    name: origin_setting(&origin),
                    value: Some(account.id.to_string().into_bytes()),
                })
                .await?;
                restored(RestoreReply::Done)
            }
            RestoreStep::Defer { address } => {
                let directory = &*self.directory;
                mailrook_recovery_state::defer_while_staged(directory, &address, &account.address)
                    .await?;
                restored(RestoreReply::Done)
            }
            RestoreStep::Script { name, script } => {
                let text = crate::sieve::decode_script(&script)?;
                self.sieve.restore_script(account.id, &name, text).await?;
                restored(RestoreReply::Done)
            }
            RestoreStep::Forwarding { forwarding } => {
                self.restore_forwarding(account.id, forwarding).await
            }
            RestoreStep::Cards { cards, add } => {
                restored(self.restore_cards(account.id, cards, add).await?)
            }
            RestoreStep::Annotation { mailbox, entry, value } => {
                let update = AnnotationUpdate {
                    entry: entry.to_ascii_lowercase(),
                    value: Some(decode_base64(&value)?),
                };
                self.restore_annotation(account.id, mailbox, update).await
            }
            RestoreStep::RebindShares { removed } => {
                restored(Box::pin(self.rebind_shares(removed, &account)).await?)
            }
            RestoreStep::Uidls { uidls } => self.restore_uidls(account.id, uidls).await,
            RestoreStep::FindDamaged { digests } => self.find_damaged(account.id, digests).await,
            RestoreStep::List { mailbox, after } => {
                let name = MailboxRef::Name(mailbox_name(&mailbox)?);
                let messages = match self.mailstore.status(account.id, name).await? {
                    Some(status) => self.stored_messages(&account, status.id, after).await?,
                    None => Vec::new(),
                };
                restored(RestoreReply::Messages(messages))
            }
            RestoreStep::ListKept { after } => {
                if after.is_none() {
                    complete_purge(&*self.mailstore, account.id).await?;
                }
                let messages = self.stored_messages(&account, KEPT_MAILBOX_ID, after).await?;
                restored(RestoreReply::Messages(messages))
            }
            RestoreStep::ListRemoved { after } => {
                let call = retention_call::removed(account.id, after);
                let bodies = self.mailstore.read_account(account.id, call).await?;
                restored(RestoreReply::Removed(bodies.unwrap_or_default()))
            }
            RestoreStep::Begin { mailbox, special_use, uid_validity, highest_modseq } => {
                let new = NewMailbox {
                    name: mailbox_name(&mailbox)?,
                    special_use: special_use.as_deref().and_then(SpecialUse::parse),
                    subscribed: false,
                };
                let numbers = UidValidity::new(uid_validity).map(|uid_validity| {
                    RestoredNumbers::Begin { uid_validity, highest_modseq: ModSeq(highest_modseq) }
                });
                let numbers = numbers.ok_or_else(|| zero("UIDVALIDITY"))?;
                self.begin_mailbox(account.id, new, numbers, uid_validity).await
            }
            RestoreStep::End { mailbox, uid_next, rename_to, subscribed } => {
                let uid_next = Uid::new(uid_next).ok_or_else(|| zero("UIDNEXT"))?;
                let name = mailbox_name(&mailbox)?;
                let end = AccountOperation::RestoreNumbers {
                    mailbox: MailboxRef::Name(name.clone()),
                    numbers: RestoredNumbers::End { uid_next },
                };
                self.operate(account.id, end).await?.map_err(refused)?;
                let rename_to = rename_to.as_deref().map(mailbox_name).transpose()?;
                if subscribed {
                    let name = rename_to.as_ref().unwrap_or(&name).clone();
                    let subscribe = AccountOperation::Subscribe { name, subscribed };
                    self.operate(account.id, subscribe).await?.map_err(refused)?;
                }
                // Last, because a repeated restore takes a mailbox with its name for complete.
                if let Some(to) = rename_to {
                    let rename = AccountOperation::RenameMailbox { from: name, to };
                    self.operate(account.id, rename).await?.map_err(refused)?;
                }
                restored(RestoreReply::Done)
            }
            RestoreStep::Discard { mailbox } => {
                let name = mailbox_name(&mailbox)?;
                let delete = AccountOperation::DeleteMailbox(name.clone());
                match self.operate(account.id, delete).await? {
                    Ok(_) | Err(CommandRefusal::NoSuchMailbox) => {}
                    Err(refusal) => return Err(refused(refusal)),
                }
                let unsubscribe = AccountOperation::Subscribe { name, subscribed: false };
                self.operate(account.id, unsubscribe).await?.map_err(refused)?;
                restored(RestoreReply::Done)
            }
            other @ (RestoreStep::Account { .. }
            | RestoreStep::Lease { .. }
            | RestoreStep::Histories {}
            | RestoreStep::ForgetHistory { .. }
            | RestoreStep::Access { .. }
            | RestoreStep::Unfinished { .. }
            | RestoreStep::Setting { .. }
            | RestoreStep::Recipients { .. }
            | RestoreStep::DkimKeys { .. }
            | RestoreStep::RebindForwarding { .. }
            | RestoreStep::Policy { .. }
            | RestoreStep::FindRestored { .. }) => {
                Err(AdminError::Internal(format!("no handler for {other:?}")))
            }
        }
    }

    /// Returns the parts of the store that hold an account's mail and its shares.
    pub(super) fn stores(&self) -> Stores {
        Stores {
            mailstore: Arc::clone(&self.mailstore),
            directory: Arc::clone(&self.directory),
            tables: Arc::clone(&self.tables),
        }
    }

    pub(super) async fn restore_forwarding(
        &self,
        account: AccountId,
        forwarding: ForwardingInfo,
    ) -> AdminResult {
        let forwarding = Forwarding {
            targets: forwarding.targets,
            keep_copy: forwarding.keep_copy,
            ..Forwarding::default()
        };
        self.sieve.restore_forwarding(account, forwarding).await?;
        restored(RestoreReply::Done)
    }

    async fn restore_annotation(
        &self,
        account: AccountId,
        mailbox: Option<String>,
        update: AnnotationUpdate,
    ) -> AdminResult {
        let mailbox = match mailbox {
            Some(name) => {
                let name = MailboxRef::Name(mailbox_name(&name)?);
                let status = self.mailstore.status(account, name).await?;
                status.ok_or_else(|| refused(CommandRefusal::NoSuchMailbox))?.id
            }
            None => SERVER_MAILBOX_ID,
        };
        let annotate = AccountOperation::Annotate { mailbox, annotations: vec![update] };
        self.operate(account, annotate).await?.map_err(refused)?;
        restored(RestoreReply::Done)
    }

    async fn restore_uidls(&self, account: AccountId, uidls: Vec<RestoredUidl>) -> AdminResult {
        let stored = |RestoredUidl { uid, order, uidl }| {
            let uidl = Uidl::try_from(uidl).map_err(|why| AdminError::Invalid(why.to_owned()))?;
            Ok(StoredUidl { uid, order, uidl })
        };
        let uidls = uidls.into_iter().map(stored).collect::<Result<_, AdminError>>()?;
        let failed = |error: MailError| match error {
            MailError::Unavailable(text) => AdminError::Unavailable(text),
            other => AdminError::Refused(other.to_string()),
        };
        let mail = AccountMail::open(self.stores(), account);
        let folders = mail.folders().await.map_err(failed)?.folders;
        let inbox = folders.iter().find(|folder| folder.name.is_inbox());
        let inbox = inbox.ok_or_else(|| refused(CommandRefusal::NoSuchMailbox))?;
        mail.set_uidls(inbox, uidls).await.map_err(failed)?;
        restored(RestoreReply::Done)
    }

    async fn operate(
        &self,
        account: AccountId,
        operation: AccountOperation,
    ) -> Result<Result<AccountOperationReply, CommandRefusal>, StoreError> {
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let done = self.mailstore.execute_operation(&mut sequence, account, operation);
        done.await
    }

    async fn restore_account(
        &self,
        mut new: NewAccount,
        enabled: bool,
        passwords: Vec<RestoredPassword>,
        second_factor: Option<RestoredSecondFactor>,
    ) -> AdminResult {
        let address = new.address.clone();
        let staged = address.clone();
        // A restore lifts the quota, which the mail may exceed. A storage limit allows no unlimited
        // account, so the account borrows all that is left until it gets its own quota.
        if new.quota_storage_bytes == Some(QUOTA_UNLIMITED)
            && let Some(free) = self.unallocated_storage(&address.domain).await?
        {
            // In a full domain, the directory refuses even one byte.
            new.quota_storage_bytes = Some(free.max(1));
        }
        self.record_staging(&staged).await?;
        let mut commands = vec![MetaCommand::AddAccount(new)];
        if !enabled {
            // Disable the account before adding passwords, so that no login can succeed.
            let address = address.clone();
            commands.push(MetaCommand::SetEnabled { address, enabled });
        }
        for password in passwords {
            let verifier = STANDARD.decode(password.verifier.reveal());
            let invalid =
                |_| AdminError::Invalid("a password verifier is not valid Base64".to_owned());
            commands.push(MetaCommand::PutCredential {
                address: address.clone(),
                credential: Credential {
                    name: password.name,
                    scopes: password.scopes.into_iter().map(meta_scope).collect(),
                    verifier: verifier.map_err(invalid)?,
                    // The version and creation time are assigned when the command is applied.
                    version: 0,
                    created: Timestamp(0),
                },
            });
        }
        if let Some(factor) = second_factor {
            let address = address.clone();
            let factor = Some(stored_second_factor(&factor)?);
            commands.push(MetaCommand::SetSecondFactor { address, factor });
        }
        for command in commands {
            self.directory.write(meta_command::edit(command)).await??;
        }
        // A concurrent restore may have pruned the address before the account existed.
        self.record_staging(&staged).await?;
        restored(RestoreReply::Done)
    }

    async fn stored_messages(
        &self,
        account: &AccountRecord,
        mailbox: MailboxId,
        after: Option<u32>,
    ) -> Result<Vec<StoredMessageInfo>, AdminError> {
        let mut first = match after {
            Some(after) => Uid::new(after).and_then(Uid::next),
            None => Some(Uid::MIN),
        };
        let (mut messages, limit) = (Vec::new(), BatchSize::new(PAGE as usize).get_u32());
        // The caller takes an empty page for the end, so go on past messages that were just expunged.
        while let Some(from) = first.filter(|_| messages.is_empty()) {
            let uids = UidSet::from_range(from..=Uid::MAX);
            let details = self.mailstore.details(account.id, mailbox, uids, limit);
            let details = details.await?.unwrap_or_default();
            first = details.last().and_then(|detail| detail.uid.next());
            let uids = details.iter().map(|detail| detail.uid).collect();
            let index = self.mailstore.index(account.id, mailbox, uids, limit);
            for entry in index.await?.unwrap_or_default() {
                if let Ok(at) = details.binary_search_by_key(&entry.uid, |detail| detail.uid) {
                    messages.push(StoredMessageInfo {
                        uid: entry.uid.get(),
                        id: entry.message.to_string(),
                        digest: details[at].hash.to_string(),
                    });
                }
            }
        }
        Ok(messages)
    }

    async fn find_damaged(&self, account: AccountId, asked: Vec<String>) -> AdminResult {
        if asked.len() > RestoreStep::DIGESTS_MAX {
            let text = format!("send at most {} digests at a time", RestoreStep::DIGESTS_MAX);
            return Err(AdminError::Invalid(text));
        }
        let mut reads = Vec::new();
        for digest in &asked {
            let bytes = STANDARD.decode(digest).unwrap_or_default();
            let invalid = |_| AdminError::Invalid("a digest must be 32 bytes in Base64".to_owned());
            let hash = BlobHash(<[u8; 32]>::try_from(bytes).map_err(invalid)?);
            reads.push(self.is_body_damaged(account, hash));
        }
        // In a cluster, each damaged body takes the store's timeout, so read them concurrently.
        let results = futures::future::try_join_all(reads).await?;
        let digests = (asked.into_iter().zip(results))
            .filter_map(|(digest, is_damaged)| is_damaged.then_some(digest))
            .collect();
        restored(RestoreReply::Damaged { digests })
    }

    async fn is_body_damaged(
        &self,
        account: AccountId,
        hash: BlobHash,
    ) -> Result<bool, StoreError> {
        // With two chunks per query, a small body needs only one.
        let (mut first, count) = (0, 2);
        loop {
            let query = ShardQuery::CheckChunks { hash, first, count };
            match self.mailstore.query(account, query).await {
                Ok(ShardAnswer::CheckedChunks { needs_lost_pack: true, .. }) => return Ok(true),
                Ok(ShardAnswer::CheckedChunks { count: read, .. }) if read == count => {
                    first += count
                }
                Ok(_) => return Ok(false),
                Err(StoreError::Damaged(_)) => return Ok(true),
                Err(error) => return Err(error),
            }
        }
    }

    async fn begin_mailbox(
        &self,
        account: AccountId,
        mut new: NewMailbox,
        numbers: RestoredNumbers,
        uid_validity: u32,
    ) -> AdminResult {
        let mailbox = MailboxRef::Name(new.name.clone());
        loop {
            match self.create_unshared(account, &new).await? {
                Ok(()) => break,
                // The special use has since been assigned to another mailbox.
                Err(CommandRefusal::SpecialUseTaken) if new.special_use.is_some() => {
                    new.special_use = None;
                }
                Err(refusal) => return Err(refused(refusal)),
            }
        }
        let begin = AccountOperation::RestoreNumbers { mailbox: mailbox.clone(), numbers };
        self.operate(account, begin).await?.map_err(refused)?;
        let status = self.mailstore.status(account, mailbox).await?;
        let status = status.ok_or_else(|| refused(CommandRefusal::NoSuchMailbox))?;
        let found = status.uid_validity.get();
        restored(RestoreReply::Mailbox {
            uid_validity: found,
            keeps_uids: found == uid_validity && status.uid_next == Uid::MIN,
        })
    }

    /// Creates a mailbox without an ACL, unless it exists. Its shares follow its mail.
    async fn create_unshared(
        &self,
        account: AccountId,
        new: &NewMailbox,
    ) -> Result<Result<(), CommandRefusal>, StoreError> {
        let recreation = MailboxRecreation {
            store: &*self.mailstore,
            account,
            token: None,
            name: &new.name,
            special_use: new.special_use,
            acl: &[],
        };
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let created = Box::pin(recreation.run(&mut sequence)).await?;
        Ok(created.map(drop))
    }

    /// Adds messages to a mailbox, or as kept mail. `octets` is an encoded [`AppendBatch`].
    pub(super) async fn restore_messages(&self, batch: RestoreBatch, octets: Bytes) -> AdminResult {
        if batch.queue {
            return restored(RestoreReply::Policy(Box::pin(self.restore_queued(octets)).await?));
        }
        let account = self.known_account(&batch.user).await?;
        let mut mailbox = match batch.repair {
            true => MailboxRef::REPAIR_ONLY,
            false => MailboxRef::Name(mailbox_name(&batch.mailbox)?),
        };
        let internal = |error: JoinError| AdminError::Internal(error.to_string());
        let parts = spawn_blocking(move || split_for_commands(&batch.uids, &octets));
        let (target, parts) = parts.await.map_err(internal)??;
        if matches!(target, MailboxRef::Kept { .. }) {
            note_kept_mail(&*self.directory).await?;
            mailbox = target;
        }
        let prepared = parts.into_iter().map(|part| spawn_blocking(move || prepare(part)));
        // Validate the next messages while the previous ones are being committed.
        let mut prepared = stream::iter(prepared).buffered(PREPARED_AT_ONCE);
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let mut uids = UidSet::new();
        while let Some(messages) = prepared.next().await {
            let request =
                RestoreRequest { mailbox: mailbox.clone(), messages: messages.map_err(internal)?? };
            let adding = self.mailstore.restore(&mut sequence, account.id, request);
            // The write must end within the lease of a folder restore.
            let added = with_busy_wait_limit(Duration::ZERO, adding).await?;
            match added {
                Err(CommandRefusal::NoSuchMailbox) if mailbox == MailboxRef::REPAIR_ONLY => {}
                added => uids = uids.union(&added.map_err(refused)?.uids),
            }
        }
        restored(RestoreReply::Added { uids: uids.to_string() })
    }
}

fn stored_second_factor(restored: &RestoredSecondFactor) -> Result<SecondFactor, AdminError> {
    let invalid = || AdminError::Invalid("malformed second factor".to_owned());
    let code = |hash: &String| -> Option<[u8; 32]> { STANDARD.decode(hash).ok()?.try_into().ok() };
    let codes = restored.recovery_codes.iter().map(code);
    let key = STANDARD.decode(restored.totp_key.reveal());
    Ok(SecondFactor {
        totp_key: TotpKey::new(key.map_err(|_| invalid())?),
        recovery_codes: codes.collect::<Option<Vec<_>>>().ok_or_else(invalid)?,
        created: Timestamp::default(),
    })
}

fn decode_base64(text: &str) -> Result<Vec<u8>, AdminError> {
    let invalid = |_| AdminError::Invalid("a value is not valid Base64".to_owned());
    STANDARD.decode(text).map_err(invalid)
}

fn zero(what: &str) -> AdminError {
    AdminError::Invalid(format!("a {what} must not be zero"))
}

/// A message of a batch, with its original UID.
type StoredMessage = (Uid, NewMessage);

/// Reads a batch, and returns its target with parts of [`COMMAND_BYTES`] or a single message.
fn split_for_commands(
    uids: &[u32],
    octets: &[u8],
) -> Result<(MailboxRef, Vec<Vec<StoredMessage>>), AdminError> {
    let invalid =
        |error: &dyn Display| AdminError::Invalid(format!("invalid message batch: {error}"));
    let AppendBatch { mailbox, messages } =
        AppendBatch::decode(octets).map_err(|error| invalid(&error))?;
    if messages.len() != uids.len() {
        let text = format!("the batch has {} messages but {} UIDs", messages.len(), uids.len());
        return Err(invalid(&text));
    }
    let mut parts: Vec<Vec<StoredMessage>> = Vec::new();
    let mut bytes = 0;
    for (uid, message) in uids.iter().zip(messages) {
        let uid = Uid::new(*uid).ok_or_else(|| zero("UID"))?;
        let len = message.inline_len() + MESSAGE_FIELDS_BYTES;
        bytes += len;
        match parts.last_mut() {
            Some(part) if bytes <= COMMAND_BYTES => part.push((uid, message)),
            _ => {
                bytes = len;
                parts.push(vec![(uid, message)]);
            }
        }
    }
    Ok((mailbox, parts))
}

/// Validates messages before they are stored.
fn prepare(messages: Vec<StoredMessage>) -> Result<Vec<RestoredMessage>, AdminError> {
    let prepare = |(uid, message): StoredMessage| {
        Ok(RestoredMessage {
            message: Arc::new(PreparedMessage::from_stored(message.body)?),
            prefix: message.prefix.into(),
            flags: message.flags,
            internal_date: message.internal_date,
            uid,
        })
    };
    messages.into_iter().map(prepare).collect()
}
