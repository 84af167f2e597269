//! Restores accounts' mail from a backup. The client reads the backup, with a key that the server
//! never sees.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{
    AdminReply, QUOTA_UNLIMITED, RestoreReply, RestoreStep, RestoredPassword, RestoredSecondFactor,
};
use mailrook_directory::restored::origin_setting;
use mailrook_migrate_mailbox::Stores;
use mailrook_recovery_state::{Fork, defer_while_staged};
use mailrook_store_api::{
    DirectoryCalls, MailstoreCalls, StoreError,
    meta::{Credential, MetaCommand, NewAccount, SecondFactor, TotpKey, meta_command},
    shard::{
        AccountOperation, AnnotationUpdate, CommandRefusal, MailboxRef, SERVER_MAILBOX_ID,
        ShardAnswer, ShardQuery, retention_call,
    },
};
use mailrook_types::{AccountId, Address, BlobHash, MailboxName, ShardId, Timestamp};

use super::{
    folder_restore::update_lease,
    request_handler::{AdminError, AdminResult, RequestHandler, meta_scope},
};

fn refused(refusal: CommandRefusal) -> AdminError {
    AdminError::Refused(refusal.to_string())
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
        let (directory, account) = (&*self.directory, || self.known_account(user));
        let done = |()| RestoreReply::Done;
        let restored = match step {
            RestoreStep::Lease { holder, release } => {
                RestoreReply::Lease { holder: update_lease(&self.tables, holder, release).await? }
            }
            RestoreStep::Histories {} => self.abandoned_histories().await?,
            RestoreStep::ForgetHistory { end_ms } => {
                done(Fork::forget_backup(directory, end_ms).await?)
            }
            RestoreStep::Access { query } => {
                let answer = self.read_access(&decode_base64(&query)?).await?;
                RestoreReply::Access { answer: STANDARD.encode(answer) }
            }
            RestoreStep::Dequeue { shard, message, received_ms, recipients } => {
                let dequeue =
                    self.dequeue(ShardId(shard), message, Timestamp(received_ms), recipients);
                RestoreReply::Policy(Box::pin(dequeue).await?)
            }
            RestoreStep::Account {
                enabled,
                quota_bytes,
                quota_messages,
                passwords,
                second_factor,
            } => {
                let new = NewAccount {
                    address: user.clone(),
                    credential: None,
                    quota_storage_bytes: quota_bytes,
                    quota_messages,
                };
                done(self.restore_account(new, enabled, passwords, second_factor).await?)
            }
            RestoreStep::FindRestored { origin } => {
                let id = directory.setting(&origin_setting(&origin)).await?;
                RestoreReply::RestoredAs {
                    id: id.map(|id| String::from_utf8_lossy(&id).into_owned()),
                }
            }
            RestoreStep::Policy { policy, add } => {
                RestoreReply::Policy(self.restore_policy(*policy, add).await?)
            }
            RestoreStep::Unfinished { object, set } => {
                RestoreReply::Unfinished(self.unfinished_mark(&object, set).await?)
            }
            RestoreStep::Setting { objects, item, setting } => RestoreReply::Policy(
                Box::pin(self.restore_once(user, &objects, &item, *setting)).await?,
            ),
            RestoreStep::Recipients { address } => {
                RestoreReply::Recipients(self.final_recipients(&address).await?)
            }
            RestoreStep::DkimKeys { keys } => {
                self.restore_keys(&user.domain, &decode_base64(keys.reveal())?).await?;
                RestoreReply::Done
            }
            RestoreStep::RebindForwarding { accounts, after } => {
                Box::pin(self.rebind_forwarding(accounts, after)).await?
            }
            RestoreStep::MarkRestored { origin } => {
                let account = account().await?;
                self.change(
                    mailrook_auth::inherit_storage_key(directory, &account, &origin).await?,
                )
                .await?;
                let (name, id) = (origin_setting(&origin), account.id.to_string());
                self.change(MetaCommand::PutSetting { name, value: Some(id.into_bytes()) }).await?;
                RestoreReply::Done
            }
            RestoreStep::Defer { address } => {
                done(defer_while_staged(directory, &address, &account().await?.address).await?)
            }
            RestoreStep::Script { name, script } => {
                let text = crate::sieve::decode_script(&script)?;
                self.sieve.restore_script(account().await?.id, &name, text).await?;
                RestoreReply::Done
            }
            RestoreStep::Cards { cards, add } => {
                self.restore_cards(account().await?.id, cards, add).await?
            }
            RestoreStep::Annotation { mailbox, entry, value } => {
                let (entry, value) = (entry.to_ascii_lowercase(), Some(decode_base64(&value)?));
                let update = AnnotationUpdate { entry, value };
                done(self.restore_annotation(account().await?.id, mailbox, update).await?)
            }
            RestoreStep::RebindShares { removed } => {
                Box::pin(self.rebind_shares(removed, &*account().await?)).await?
            }
            RestoreStep::FindDamaged { digests } => RestoreReply::Damaged {
                digests: self.find_damaged(account().await?.id, digests).await?,
            },
            RestoreStep::ListRemoved { after } => {
                let id = account().await?.id;
                let bodies = self.mailstore.read_account(id, retention_call::removed(id, after));
                RestoreReply::Removed(bodies.await?.unwrap_or_default())
            }
        };
        Ok(AdminReply::Restored { restored })
    }

    /// Returns the parts of the store that hold an account's mail and its shares.
    pub(super) fn stores(&self) -> Stores {
        Stores {
            mailstore: Arc::clone(&self.mailstore),
            directory: Arc::clone(&self.directory),
            tables: Arc::clone(&self.tables),
        }
    }

    async fn restore_annotation(
        &self,
        account: AccountId,
        mailbox: Option<String>,
        update: AnnotationUpdate,
    ) -> Result<(), AdminError> {
        let mailbox = match mailbox {
            Some(name) => {
                let name = MailboxRef::Name(mailbox_name(&name)?);
                let status = self.mailstore.status(account, name).await?;
                status.ok_or_else(|| refused(CommandRefusal::NoSuchMailbox))?.id
            }
            None => SERVER_MAILBOX_ID,
        };
        let annotate = AccountOperation::Annotate { mailbox, annotations: vec![update] };
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        self.mailstore
            .execute_operation(&mut sequence, account, annotate)
            .await?
            .map_err(refused)?;
        Ok(())
    }

    async fn restore_account(
        &self,
        mut new: NewAccount,
        enabled: bool,
        passwords: Vec<RestoredPassword>,
        second_factor: Option<RestoredSecondFactor>,
    ) -> Result<(), AdminError> {
        let address = new.address.clone();
        // A restore lifts the quota, which the mail may exceed. A storage limit allows no unlimited
        // account, so the account borrows all that is left until it gets its own quota.
        if new.quota_storage_bytes == Some(QUOTA_UNLIMITED)
            && let Some(free) = self.unallocated_storage(&address.domain).await?
        {
            // In a full domain, the directory refuses even one byte.
            new.quota_storage_bytes = Some(free.max(1));
        }
        self.record_staging(&address).await?;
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
        self.record_staging(&address).await?;
        Ok(())
    }

    async fn find_damaged(
        &self,
        account: AccountId,
        asked: Vec<BlobHash>,
    ) -> Result<Vec<BlobHash>, AdminError> {
        if asked.len() > RestoreStep::DIGESTS_MAX {
            let text = format!("send at most {} digests at a time", RestoreStep::DIGESTS_MAX);
            return Err(AdminError::Invalid(text));
        }
        let reads = Vec::from_iter(asked.iter().map(|hash| self.is_body_damaged(account, *hash)));
        // In a cluster, each damaged body takes the store's timeout, so read them concurrently.
        let results = futures::future::try_join_all(reads).await?;
        let results = asked.into_iter().zip(results);
        Ok(results.filter_map(|(hash, is_damaged)| is_damaged.then_some(hash)).collect())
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
