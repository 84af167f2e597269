//! The meta group's state machine, which applies the log's commands one by one.
//!
//! Each handler makes all checks before its first write: a refused command changes nothing.

mod account_moves;
mod accounts;
mod aliases;
mod backends;
mod ca;
mod cluster;
mod credentials;
mod domain_aliases;
mod domain_limits;
mod domain_rename;
mod domains;
mod draft;
mod foreign_passwords;
mod legal_holds;
mod nodes;
mod operations;
mod placement;
mod policies;
mod postmaster;
mod revocations;
mod rewind_time;
mod second_factor;
mod settings;
mod shared_scripts;
mod slots;
mod transactions;

use mailrook_kv::{ApplyError, ApplyResult, KvError, StateMachine, StateView};
use mailrook_types::{Address, Domain, Feature, Timestamp};

use crate::{
    AccountHome, AccountRecord, MetaCommand, MetaRefusal, MetaReply, key,
    log_entry::decode_log_entry,
    resolve::{ExpansionError, VISITED_MAX},
    tables::{DomainRow, Tables, put},
};

pub use aliases::{ALIAS_DEPTH_MAX, ALIAS_EXPANSION_MAX, ALIAS_TARGETS_MAX};
pub use ca::{CA_TRUSTED_MAX, PEM_BYTES_MAX};
pub use cluster::{HEAL_AFTER_MAX, HEAL_AFTER_MIN};
pub use credentials::{CREDENTIAL_NAME_BYTES_MAX, CREDENTIALS_MAX, VERIFIER_BYTES_MAX};
pub use draft::{DirectoryContents, DirectoryDraft};
pub use nodes::{
    JOIN_TOKEN_LIFE_MAX, JOIN_TOKENS_MAX, NODE_ADDRESS_BYTES_MAX, NODE_NAME_BYTES_MAX, NODES_MAX,
    ZONE_BYTES_MAX,
};
pub use operations::{REPLY_RETENTION, UNANSWERED_MAX};
pub use placement::{REPLICAS_MAX, SHARDS_MAX};
pub use second_factor::RECOVERY_CODES_MAX;
pub use settings::{CLIENT_GRANTS_KEPT, SETTING_BYTES_MAX, SETTING_NAME_BYTES_MAX};

/// State machine of the meta group. It has no fields, as all state is in the store.
///
/// [`ApplyResult::change_notifications`] notifies watchers of the directory: key 0 stands for all of it, and any other
/// key for the account with that id; the number counts the changes.
#[derive(Clone, Copy, Debug, Default)]
pub struct MetaStateMachine;

/// Applies one command.
struct CommandHandler<'v, 'a> {
    view: &'v mut StateView<'a>,
    now: Timestamp,
}

type HandlerResult = Result<MetaReply, HandlerError>;

/// Reason why a command handler stopped early.
enum HandlerError {
    Refused(MetaRefusal),
    Failed(KvError),
}

impl From<MetaRefusal> for HandlerError {
    fn from(refusal: MetaRefusal) -> HandlerError {
        HandlerError::Refused(refusal)
    }
}

impl From<KvError> for HandlerError {
    fn from(error: KvError) -> HandlerError {
        HandlerError::Failed(error)
    }
}

impl From<ExpansionError> for HandlerError {
    fn from(error: ExpansionError) -> HandlerError {
        match error {
            ExpansionError::TooMany => limit(format!(
                "aliases and catch-alls lead from there to more than {VISITED_MAX} addresses"
            )),
            ExpansionError::Failed(error) => HandlerError::Failed(error),
        }
    }
}

impl StateMachine for MetaStateMachine {
    fn apply(
        &self,
        view: &mut StateView<'_>,
        time_ms: i64,
        command: &[u8],
    ) -> Result<ApplyResult, ApplyError> {
        let (op, command) = decode_log_entry(command)?;
        let mut machine = CommandHandler { view, now: Timestamp(time_ms) };
        let (reply, touched) = match op {
            Some(op) => machine.run_once(&op, command)?,
            None => machine.apply_command(command)?,
        };
        Ok(ApplyResult {
            reply: reply.encode(),
            change_notifications: touched,
            space_changes: Vec::new(),
        })
    }

    /// Returns true for most commands, because the directory is small and its commands remove
    /// accounts and replace replicas. Commands that require a follow-up write on a shard must wait
    /// for space.
    fn frees_space(&self, command: &[u8]) -> bool {
        let followed = |command| {
            matches!(
                command,
                MetaCommand::AddAccount(_)
                    | MetaCommand::AddAccountWithHome { .. }
                    | MetaCommand::SetQuota { .. }
                    | MetaCommand::ChangeQuota { .. }
            )
        };
        decode_log_entry(command).is_ok_and(|(_, command)| !followed(command))
    }

    fn rewinds_time(&self, command: &[u8]) -> bool {
        matches!(decode_log_entry(command), Ok((_, MetaCommand::RewindTime)))
    }
}

/// Reply and change notifications.
type ReplyAndChanges = (MetaReply, Vec<(u64, u64)>);

impl CommandHandler<'_, '_> {
    fn apply_command(&mut self, command: MetaCommand) -> Result<ReplyAndChanges, KvError> {
        let is_grant = matches!(command, MetaCommand::GrantClient { .. });
        let may_revoke = revocations::may_revoke(&command);
        let reply = match self.dispatch(command) {
            Ok(reply) => reply,
            Err(HandlerError::Refused(refusal)) => MetaReply::Refused(refusal),
            Err(HandlerError::Failed(error)) => return Err(error),
        };
        if may_revoke {
            self.log_revocation(&reply)?;
        }
        let touched = match &reply {
            MetaReply::Refused(_) | MetaReply::SettingConflict(_) => Vec::new(),
            _ if is_grant => Vec::new(),
            changed => self.record_change(changed)?,
        };
        Ok((reply, touched))
    }

    fn dispatch(&mut self, command: MetaCommand) -> HandlerResult {
        match command {
            MetaCommand::GrantClient { nonce } => self.grant_client(nonce),
            MetaCommand::SetShards(shards) => self.set_shards(&shards),
            MetaCommand::AddDomain(domain) => self.add_domain(domain),
            MetaCommand::RemoveDomain(domain) => self.remove_domain(domain),
            MetaCommand::SetCatchAll { domain, target } => self.set_catch_all(domain, target),
            MetaCommand::AddAccount(new) => self.add_account(new, AccountHome::Here),
            MetaCommand::RemoveAccount(address) => self.remove_account(address),
            MetaCommand::ReplaceAccount { address, targets } => {
                self.replace_account(address, targets)
            }
            MetaCommand::RenameAccount { from, to } => self.rename_account(from, to),
            MetaCommand::SetEnabled { address, enabled } => self.set_enabled(address, enabled),
            MetaCommand::SetQuota { address, storage_bytes, messages } => {
                self.set_quota(address, storage_bytes, messages)
            }
            MetaCommand::ChangeQuota { address, storage_bytes, messages } => {
                let record = self.require_account(&address)?;
                let storage_bytes = storage_bytes.unwrap_or(record.quota_storage_bytes);
                self.set_quota(address, storage_bytes, messages.unwrap_or(record.quota_messages))
            }
            MetaCommand::PutCredential { address, credential } => {
                self.put_credential(address, credential)
            }
            MetaCommand::RemoveCredential { address, name } => {
                self.remove_credential(address, name)
            }
            MetaCommand::ReplaceVerifier { account, name, before, verifier } => {
                self.replace_verifier(account, &name, &before, verifier)
            }
            MetaCommand::RenewCredential { account, name, version_before, verifier } => {
                self.renew_credential(account, &name, version_before, verifier)
            }
            MetaCommand::AddAlias { address, targets } => self.add_alias(address, targets),
            MetaCommand::RemoveAlias { address, targets } => {
                self.refuse_site_default(&address)?;
                self.remove_alias(address, &targets)
            }
            MetaCommand::PutSetting { name, value } => self.put_setting(&name, value),
            MetaCommand::CompareAndPutSetting { name, expected, value } => {
                match self.tables().setting(&name)? {
                    found if found == expected => self.put_setting(&name, value),
                    found => Ok(MetaReply::SettingConflict(found)),
                }
            }
            MetaCommand::EndRemoval(account) => Ok(self.confirm_removal(account)),
            MetaCommand::AnnounceNode(node) => self.announce_node(node, None),
            MetaCommand::JoinNode { secret_hash, node } => self.join_node(secret_hash, node, None),
            MetaCommand::SetNodeDraining { node, draining } => {
                self.set_node_draining(node, draining)
            }
            MetaCommand::RemoveNode(node) => self.remove_node(node),
            MetaCommand::AddJoinToken { secret_hash, expires } => {
                self.add_join_token(secret_hash, expires)
            }
            MetaCommand::SetReplicas { shard, epoch_before, replicas } => {
                self.set_replicas(shard, epoch_before, replicas)
            }
            MetaCommand::AddShards { to } => self.add_shards(to),
            MetaCommand::SetCopies(copies) => self.set_copies(copies),
            MetaCommand::SetHealAfter { ms } => self.set_heal_after(ms),
            MetaCommand::RaiseFeatureLevel { to } => self.raise_feature_level(to),
            MetaCommand::PutClusterCa { epoch_before, trusted, signer } => {
                self.put_cluster_ca(epoch_before, trusted, signer)
            }
            MetaCommand::RemoveLostNode(node) => self.remove_lost_node(node),
            MetaCommand::BeginCaRotation { epoch_before, successor } => {
                self.begin_ca_rotation(epoch_before, successor)
            }
            MetaCommand::AdvanceCaRotation { epoch_before } => {
                self.advance_ca_rotation(epoch_before)
            }
            MetaCommand::RewindTime => self.rewind_time(),
            MetaCommand::SkipIds { by } => self.skip_ids(by),
            MetaCommand::BeginSlotMove { epoch_before, slots, from, to } => {
                self.begin_slot_move(epoch_before, slots, from, to)
            }
            MetaCommand::FinishSlotMove { id } => self.finish_slot_move(id),
            MetaCommand::ForgetSlotMove { id } => self.forget_slot_move(id),
            MetaCommand::MoveAccounts { accounts, to } => self.move_accounts(&accounts, to),
            MetaCommand::ClaimMove { id, takeover_before } => self.claim_move(id, takeover_before),
            MetaCommand::SaveCopyProgress { id, takeover, progress } => {
                self.save_copy_progress(id, takeover, progress)
            }
            MetaCommand::CommitMove { id, takeover, found_open } => {
                self.commit_move(id, takeover, found_open)
            }
            MetaCommand::AbandonMove { id, cause } => self.abandon_move(id, &cause),
            MetaCommand::EndMove { id, takeover } => self.end_move(id, takeover),
            MetaCommand::PauseMove { id, paused } => self.pause_move(id, paused),
            MetaCommand::AnnounceStorelessNode { node, roles } => {
                self.announce_node(node, Some(roles))
            }
            MetaCommand::JoinStorelessNode { secret_hash, node, roles } => {
                self.join_node(secret_hash, node, Some(roles))
            }
            MetaCommand::SetSecondFactor { address, factor } => {
                self.set_second_factor(address, factor)
            }
            MetaCommand::UseRecoveryCode { account, code_hash } => {
                self.use_recovery_code(account, code_hash)
            }
            MetaCommand::RevokeSessions(account) => self.revoke_sessions(account),
            MetaCommand::RecheckSessions(account) => self.recheck_sessions(account),
            MetaCommand::PutSharedScript { domain, name, text } => {
                self.put_shared_script(domain.as_ref(), name, text)
            }
            MetaCommand::PutBackend { backend, epoch_before } => {
                self.put_backend(*backend, epoch_before)
            }
            MetaCommand::RemoveBackend(name) => self.remove_backend(name),
            MetaCommand::SetHome { account, epoch_before, home } => {
                self.set_home(account, epoch_before, home)
            }
            MetaCommand::SetDomainBackend { domain, backend } => {
                self.set_domain_backend(domain, backend)
            }
            MetaCommand::AddAccountWithHome { account, home } => self.add_account(account, home),
            MetaCommand::AddDomainAlias { alias, primary } => self.add_domain_alias(alias, primary),
            MetaCommand::RenameDomain { from, to } => self.rename_domain(from, to),
            MetaCommand::RenameAccountWithAlias { from, to, keep_old_address } => {
                self.rename_account_with_alias(from, to, keep_old_address)
            }
            MetaCommand::ChangePolicies(changes) => self.change_policies(changes),
            MetaCommand::Transact { epoch_before, transactions } => {
                self.transact(epoch_before, transactions)
            }
        }
    }

    fn tables(&self) -> Tables<'_> {
        Tables(&*self.view)
    }

    /// Counts a change, and returns its notifications.
    fn record_change(&mut self, reply: &MetaReply) -> Result<Vec<(u64, u64)>, KvError> {
        let revision = self.next_number(key::REVISION)?;
        let account = match reply {
            MetaReply::Account(record) | MetaReply::Removed(record) => {
                Some((record.id.0, revision))
            }
            MetaReply::AccountMove(of) => Some((of.account.0, revision)),
            _ => None,
        };
        Ok([(0, revision)].into_iter().chain(account).collect())
    }

    /// Next number of a counter, from 1 and never reused.
    fn next_number(&mut self, name: &str) -> Result<u64, KvError> {
        let next = self.tables().counter(name)? + 1;
        put(self.view, key::counter(name), &next);
        Ok(next)
    }

    fn skip_ids(&mut self, by: u64) -> HandlerResult {
        for name in [key::NEXT_ACCOUNT, key::NEXT_CLIENT] {
            let next = self.tables().counter(name)?.saturating_add(by);
            put(self.view, key::counter(name), &next);
        }
        // Readers of the revocation log may have seen lost entries. The gap makes them check all their sessions.
        if self.feature_level()? >= Feature::Revocations.level() {
            let last = self.tables().counter(key::LAST_REVOCATION)?.saturating_add(by);
            put(self.view, key::counter(key::LAST_REVOCATION), &last);
        }
        // Caches and old replicas may have seen lost revisions, and must not be mistaken for
        // current.
        if self.feature_level()? >= Feature::ReadLeases.level() {
            let revision = self.tables().counter(key::REVISION)?.saturating_add(by);
            put(self.view, key::counter(key::REVISION), &revision);
        }
        // The lost entries may have moved accounts. Older versions do not mark moves as doubtful,
        // so neither does this one below the feature level for moves.
        let moving =
            self.tables().cluster_settings()?.feature_level >= Feature::AccountMoves.level();
        for name in [key::NEXT_SLOT_MOVE, key::NEXT_ACCOUNT_MOVE] {
            let moves = self.tables().counter(name)?;
            if moves > 0 || moving {
                put(self.view, key::counter(name), &moves.saturating_add(by));
            }
        }
        if moving {
            self.doubt_moves()?;
        }
        Ok(MetaReply::Done)
    }

    fn feature_level(&self) -> Result<u32, KvError> {
        Ok(self.tables().cluster_settings()?.feature_level)
    }

    fn require_domain(&self, domain: &Domain) -> Result<DomainRow, HandlerError> {
        let row = self.tables().domain(domain)?;
        row.ok_or_else(|| MetaRefusal::NoSuchDomain(domain.clone()).into())
    }

    fn require_account(&self, address: &Address) -> Result<AccountRecord, HandlerError> {
        let record = self.tables().account_by_address(address)?;
        record.ok_or_else(|| MetaRefusal::NoSuchAccount(address.clone()).into())
    }

    fn put_domain(&mut self, row: &DomainRow) {
        put(self.view, key::domain(&row.record.domain), row);
    }

    fn put_account(&mut self, record: &AccountRecord) {
        put(self.view, key::account(record.id), record);
        self.index_foreign_passwords(record.id, Some(record));
    }
}

/// Returns a refusal for an exceeded limit. `text` is stored in the reply cache and must never
/// change.
fn limit(text: String) -> HandlerError {
    MetaRefusal::Limit(text).into()
}

/// Returns a refusal for an invalid value. `text` is stored in the reply cache and must never
/// change.
fn invalid(text: impl Into<String>) -> HandlerError {
    MetaRefusal::Invalid(text.into()).into()
}
