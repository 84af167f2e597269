//! Commands that add, change and remove accounts.

use mailrook_kv::{KvError, decrease_counter};
use mailrook_types::{AccountId, Address, Feature, ShardId};

use super::{CommandHandler, HandlerError, HandlerResult};
use crate::{
    AccountHome, AccountRecord, AliasRecord, Credential, ForeignPassword, IDS_SKIPPED, MetaRefusal,
    MetaReply, NewAccount, PendingAccountRemoval, PolicyKey, PolicyKind, PolicySubject, key,
    tables::{delete, put},
};

/// Number of account IDs for each millisecond of log time. It is a prime, so that their remainders spread
/// evenly, and small enough for IDs to stay exact in JavaScript.
const IDS_PER_MILLISECOND: u64 = 127;

impl CommandHandler<'_, '_> {
    /// Assigns an ID above all earlier ones. In a cluster it keeps up with the time, because a reverted
    /// directory has forgotten IDs under which other nodes' shards still hold mail.
    fn next_account_id(&mut self) -> Result<AccountId, KvError> {
        let tables = self.tables();
        let mut id = tables.counter(key::NEXT_ACCOUNT)? + 1;
        if tables.has_feature(Feature::TimedAccountIds)? && tables.nodes(None, 2)?.len() > 1 {
            let time = u64::try_from(self.now.0).unwrap_or(0);
            let due = time.saturating_mul(IDS_PER_MILLISECOND);
            // After a clock that was ahead, only a varying step keeps two histories apart.
            let is_ahead = id.saturating_sub(due) > IDS_SKIPPED;
            id = if is_ahead { id.saturating_add(time % IDS_SKIPPED) } else { id.max(due) };
        }
        put(self.view, key::counter(key::NEXT_ACCOUNT), &id);
        Ok(AccountId(id))
    }

    pub(super) fn add_account(&mut self, new: NewAccount, home: AccountHome) -> HandlerResult {
        let row = self.require_primary_domain(&new.address.domain)?;
        if let Some(present) = self.tables().account_by_address(&new.address)? {
            // Either a retry of the command, or a different account with the same address.
            return if is_as_asked(&present, &new) && present.home == home {
                Ok(MetaReply::Account(Box::new(present)))
            } else {
                Err(MetaRefusal::AddressTaken(new.address).into())
            };
        }
        self.refuse_taken(&new.address)?;
        self.check_room(&row, new.quota_storage_bytes)?;
        if let Some(credential) = &new.credential {
            super::credentials::check_credential(credential, self.feature_level()?)?;
        }
        self.check_home(&home)?;
        if !home.is_here() {
            self.refuse_held_domain(&new.address.domain)?;
        }
        let shard = self.emptiest_shard()?;

        self.remove_default_alias(&new.address)?;
        self.count_home(&home, 1)?;
        let is_first = self.tables().counter(key::NEXT_ACCOUNT)? == 0;
        let id = self.next_account_id()?;
        let credentials_version = 1;
        let stamp = |credential| Credential {
            version: credentials_version,
            created: self.now,
            ..credential
        };
        let mut record = AccountRecord {
            id,
            address: new.address,
            shard,
            enabled: true,
            quota_storage_bytes: new.quota_storage_bytes,
            quota_messages: new.quota_messages,
            credentials: new.credential.map(stamp).into_iter().collect(),
            credentials_version,
            created: self.now,
            home_epoch: if home.is_here() { 0 } else { self.next_epoch()? },
            home,
        };
        self.refer_password_to_home(&mut record)?;
        self.link_account(&record)?;
        self.put_account(&record);
        self.count_on_shard(shard, true)?;
        self.claim_from_backend(&record)?;
        let mut row = self.require_domain(&record.address.domain)?;
        row.accounts += 1;
        self.put_domain(&row);
        if is_first {
            self.appoint_first_account(&record)?;
        }
        Ok(MetaReply::Account(Box::new(record)))
    }

    pub(super) fn remove_account(&mut self, address: Address) -> HandlerResult {
        let record = self.require_account(&address)?;
        self.check_held_removal(&record)?;
        // Do this before removing the account, while its subaddresses still resolve to it.
        self.replace_target(&record.address, None)?;
        self.delete_account(record)
    }

    fn delete_account(&mut self, record: AccountRecord) -> HandlerResult {
        self.unlink_account(&record)?;
        self.end_move_of(record.id)?;
        self.replace_policy_subject(&PolicySubject::Account(record.id), None)?;
        delete(self.view, key::account(record.id));
        self.index_foreign_passwords(record.id, None);
        if self.tables().second_factor(record.id)?.is_some() {
            delete(self.view, key::second_factor(record.id));
        }
        self.count_on_shard(record.shard, false)?;
        self.count_home(&record.home, -1)?;
        let mut row = self.require_domain(&record.address.domain)?;
        row.accounts = decrease_counter(row.accounts, 1);
        self.put_domain(&row);
        // The client that should remove the mail from the shard may fail; the note lets others do it.
        let removal =
            PendingAccountRemoval { account: record.id, shard: record.shard, removed: self.now };
        put(self.view, key::removal(record.id), &removal);
        Ok(MetaReply::Removed(Box::new(record)))
    }

    pub(super) fn replace_account(
        &mut self,
        address: Address,
        targets: Vec<Address>,
    ) -> HandlerResult {
        self.atomically(|handler| {
            let record = handler.require_account(&address)?;
            handler.check_held_removal(&record)?;
            handler.leave_groups(&record.address)?;
            let removed = handler.delete_account(record)?;
            handler.add_alias(address, targets)?;
            Ok(removed)
        })
    }

    pub(super) fn confirm_removal(&mut self, account: AccountId) -> MetaReply {
        delete(self.view, key::removal(account));
        MetaReply::Done
    }

    pub(super) fn rename_account(&mut self, from: Address, to: Address) -> HandlerResult {
        let mut record = self.require_account(&from)?;
        self.check_arrival(&record, &to)?;
        if key::folded(&from) != key::folded(&to) {
            self.refuse_taken(&to)?;
        }
        self.remove_default_alias(&to)?;
        self.leave_default_alias(&record.address, &to)?;
        // Aliases name the account, and follow it.
        self.replace_target(&record.address, Some(&to))?;
        let suspension = PolicySubject::Domain(to.domain.clone());
        let suspension = PolicyKey::of(PolicyKind::DOMAIN_SUSPENSION, suspension);
        if self.tables().policy(&suspension)?.is_some() {
            self.append_revocation(record.id)?;
        }
        self.readdress_account(&mut record, to)?;
        self.claim_from_backend(&record)?;
        Ok(MetaReply::Account(Box::new(record)))
    }

    pub(super) fn rename_account_with_alias(
        &mut self,
        from: Address,
        to: Address,
        keep_old_address: bool,
    ) -> HandlerResult {
        let record = self.require_account(&from)?;
        self.require_primary_domain(&record.address.domain)?;
        self.check_arrival(&record, &to)?;
        let old = record.address;
        if let Some(alias) = self.tables().alias(&to)?
            && let [only] = alias.targets.as_slice()
            && key::folded(&self.tables().primary_address(only)?) == key::folded(&old)
        {
            // This frees the address, so the rename cannot be refused any more.
            self.remove_alias(to.clone(), &[])?;
        }
        let reply = self.rename_account(from, to.clone())?;
        if keep_old_address && key::folded(&old) != key::folded(&to) {
            let mut row = self.require_domain(&old.domain)?;
            row.aliases += 1;
            self.put_domain(&row);
            self.insert_alias(&AliasRecord { address: old, targets: vec![to] });
        }
        Ok(reply)
    }

    /// Refuses a new address in an alias domain, in another domain that has no room, or that a legal
    /// hold forbids.
    fn check_arrival(&self, record: &AccountRecord, to: &Address) -> Result<(), HandlerError> {
        let row = self.require_primary_domain(&to.domain)?;
        self.check_held_rename(record, to)?;
        match record.address.domain == to.domain {
            true => Ok(()),
            false => self.check_room(&row, record.quota_storage_bytes),
        }
    }

    /// Stores an account under a free address of a local domain.
    pub(super) fn readdress_account(
        &mut self,
        record: &mut AccountRecord,
        to: Address,
    ) -> Result<(), HandlerError> {
        self.unlink_account(record)?;
        let old = std::mem::replace(&mut record.address, to);
        self.link_account(record)?;
        self.put_account(record);
        if old.domain != record.address.domain {
            let mut left = self.require_domain(&old.domain)?;
            left.accounts = decrease_counter(left.accounts, 1);
            self.put_domain(&left);
            let mut joined = self.require_domain(&record.address.domain)?;
            joined.accounts += 1;
            self.put_domain(&joined);
        }
        Ok(())
    }

    pub(super) fn set_enabled(&mut self, address: Address, enabled: bool) -> HandlerResult {
        let mut record = self.require_account(&address)?;
        if record.enabled != enabled {
            record.enabled = enabled;
            record.credentials_version += 1;
            // Browser sessions end permanently: they are not revived when the account is enabled
            // again.
            if !enabled && self.feature_level()? >= Feature::AppPasswords.level() {
                super::revocations::renew_password_versions(&mut record);
            }
            self.put_account(&record);
        }
        Ok(MetaReply::Account(Box::new(record)))
    }

    pub(super) fn set_quota(
        &mut self,
        address: Address,
        storage_bytes: Option<u64>,
        messages: Option<u64>,
    ) -> HandlerResult {
        let mut record = self.require_account(&address)?;
        self.check_quota(&record, storage_bytes)?;
        let old = std::mem::replace(&mut record.quota_storage_bytes, storage_bytes);
        let domain = &record.address.domain;
        self.update_quota_totals(domain, |totals| totals.minus(old).plus(storage_bytes))?;
        record.quota_messages = messages;
        self.put_account(&record);
        Ok(MetaReply::Account(Box::new(record)))
    }

    /// Ends the proxied sessions of a user of the domain's back end, whose address now belongs to
    /// an account whose mail is stored on a different server.
    fn claim_from_backend(&mut self, record: &AccountRecord) -> Result<(), KvError> {
        let domain = self.tables().domain(&record.address.domain)?;
        let home = record.home.external().map(|home| &home.backend);
        match domain.and_then(|row| row.record.backend) {
            Some(backend) if home != Some(&backend) => self.append_revocation(record.id),
            _ => Ok(()),
        }
    }

    /// Refuses an address that is already in use. Accounts and aliases share one address namespace.
    /// A default alias does not count: the caller removes it.
    pub(super) fn refuse_taken(&self, address: &Address) -> Result<(), HandlerError> {
        if self.tables().is_taken(address)? && !self.tables().is_default_alias(address)? {
            return Err(MetaRefusal::AddressTaken(address.clone()).into());
        }
        Ok(())
    }

    /// Shard with the fewest accounts. Ties go to the lowest ID.
    fn emptiest_shard(&self) -> Result<ShardId, HandlerError> {
        let shards = self.tables().shards()?;
        let emptiest = shards.into_iter().min_by_key(|(shard, accounts)| (*accounts, *shard));
        Ok(emptiest.ok_or(MetaRefusal::NoShards)?.0)
    }

    pub(super) fn count_on_shard(&mut self, shard: ShardId, added: bool) -> Result<(), KvError> {
        let shards = self.tables().shards()?;
        let (_, accounts) = shards.into_iter().find(|(id, _)| *id == shard).unwrap_or((shard, 0));
        let accounts = if added { accounts + 1 } else { accounts.saturating_sub(1) };
        put(self.view, key::shard(shard), &(shard, accounts));
        Ok(())
    }

    pub(super) fn link_account(&mut self, record: &AccountRecord) -> Result<(), KvError> {
        put(self.view, key::address(&record.address), &record.id);
        put(self.view, key::account_by_age(&record.address.domain, record.id), &record.id);
        let quota = record.quota_storage_bytes;
        self.update_quota_totals(&record.address.domain, |totals| totals.plus(quota))
    }

    fn unlink_account(&mut self, record: &AccountRecord) -> Result<(), KvError> {
        delete(self.view, key::address(&record.address));
        delete(self.view, key::account_by_age(&record.address.domain, record.id));
        let quota = record.quota_storage_bytes;
        self.update_quota_totals(&record.address.domain, |totals| totals.minus(quota))
    }
}

/// True if the existing account is identical to the one that the command would create.
fn is_as_asked(present: &AccountRecord, new: &NewAccount) -> bool {
    let same_password = match (&new.credential, present.credentials.as_slice()) {
        (None, []) => true,
        (None, [one]) => matches!(one.foreign(), Some(ForeignPassword::AtBackend(_))),
        (Some(asked), [one]) => {
            (&asked.name, &asked.scopes, &asked.verifier) == (&one.name, &one.scopes, &one.verifier)
        }
        _ => false,
    };
    same_password
        && present.quota_storage_bytes == new.quota_storage_bytes
        && present.quota_messages == new.quota_messages
}
