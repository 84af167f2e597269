//! The command that applies transactions.
//!
//! Each transaction writes to an overlay of its own, which is dropped if an edit is refused. Edits
//! may therefore write before they check.

use std::collections::HashSet;

use mailrook_kv::{KvError, ReadView, WriteOp, WriteOverlay};
use mailrook_types::{AccountId, Address};

use super::{CommandHandler, HandlerError, HandlerResult, invalid, limit};
use crate::{
    AccountHome, AccountRecord, AliasRecord, AliasTarget, DirectoryEdit, GROUP_MEMBERS_MAX,
    MetaRefusal, MetaReply, NewAccount, PolicyChange, PolicyKey, PolicyKind, PolicySubject,
    SETTING_TRANSACTION_EPOCH, TRANSACTIONS_MAX, Transaction, TransactionEffects, key,
    tables::{delete, put},
    transaction_epoch,
};

impl CommandHandler<'_, '_> {
    pub(super) fn transact(&mut self, before: u64, all: Vec<Transaction>) -> HandlerResult {
        let now = transaction_epoch(self.tables().setting(SETTING_TRANSACTION_EPOCH)?);
        if before != now {
            return Err(MetaRefusal::EpochChanged { before, now }.into());
        }
        if all.len() > TRANSACTIONS_MAX {
            return Err(limit(format!("one command has at most {TRANSACTIONS_MAX} transactions")));
        }
        let epoch = now.wrapping_add(1).to_be_bytes().to_vec();
        put(self.view, key::setting(SETTING_TRANSACTION_EPOCH), &epoch);
        let outcomes = all.into_iter().map(|one| self.apply_transaction(one));
        let outcomes = outcomes.collect::<Result<_, KvError>>()?;
        Ok(MetaReply::Transacted(outcomes))
    }

    fn apply_transaction(
        &mut self,
        transaction: Transaction,
    ) -> Result<Result<TransactionEffects, MetaRefusal>, KvError> {
        let applied = self.atomically(|handler| {
            let mut effects = TransactionEffects::default();
            for edit in transaction.0 {
                handler.apply_edit(edit, &mut effects)?;
            }
            Ok(effects)
        });
        match applied {
            Ok(effects) => Ok(Ok(effects)),
            Err(HandlerError::Refused(refusal)) => Ok(Err(refusal)),
            Err(HandlerError::Failed(error)) => Err(error),
        }
    }

    /// Runs `change`, and keeps its writes only if it succeeds.
    pub(super) fn atomically<T>(
        &mut self,
        change: impl FnOnce(&mut CommandHandler<'_, '_>) -> Result<T, HandlerError>,
    ) -> Result<T, HandlerError> {
        let base: &dyn ReadView = &*self.view;
        let mut view = WriteOverlay::new(base);
        let mut handler = CommandHandler { view: &mut view, now: self.now };
        let output = change(&mut handler)?;
        let batch = view.into_batch();
        for (space, key, write) in batch.into_writes() {
            match write {
                WriteOp::Put(value) => self.view.put(space, key, value),
                WriteOp::Delete => self.view.delete(space, key),
            }
        }
        Ok(output)
    }

    fn apply_edit(
        &mut self,
        edit: DirectoryEdit,
        effects: &mut TransactionEffects,
    ) -> HandlerResult {
        match edit {
            DirectoryEdit::ExpectAccount { account, credentials_version } => {
                unchanged(self.known_id(account)?.credentials_version == credentials_version)
            }
            DirectoryEdit::ExpectPolicy { key, value } => {
                unchanged(self.tables().policy(&key)?.map(|record| record.value) == value)
            }
            DirectoryEdit::ChangePolicy(change) => self.change_policies(vec![change]),
            DirectoryEdit::AddAccount { account, home, enabled, policies } => {
                let record = self.add_with_policies(account, home, enabled, policies)?;
                effects.added.push(record);
                Ok(MetaReply::Done)
            }
            DirectoryEdit::RenameAccount { account, to } => {
                let from = self.known_id(account)?.address;
                let changes_domain = from.domain != to.domain;
                self.rename_account(from, to)?;
                if changes_domain {
                    effects.quota_changed.push(self.known_id(account)?);
                }
                Ok(MetaReply::Done)
            }
            DirectoryEdit::SetStorageQuota { account, bytes } => {
                let record = self.known_id(account)?;
                self.set_quota(record.address, bytes, record.quota_messages)?;
                effects.quota_changed.push(self.known_id(account)?);
                Ok(MetaReply::Done)
            }
            DirectoryEdit::SetEnabled { account, enabled } => {
                let record = self.recheck(account)?;
                self.set_enabled(record.address, enabled)
            }
            DirectoryEdit::PutCredential { account, credential } => {
                let record = self.recheck(account)?;
                self.put_credential(record.address, credential)
            }
            DirectoryEdit::RemoveCredential { account, name } => {
                let record = self.recheck(account)?;
                match record.credentials.iter().any(|known| known.name == name) {
                    true => self.remove_credential(record.address, name),
                    false => Ok(MetaReply::Done),
                }
            }
            DirectoryEdit::AddAlias { address, targets } => {
                let targets = self.target_addresses(targets)?;
                let alias = self.new_alias(address)?;
                self.retarget(alias, targets)
            }
            DirectoryEdit::SetTargets { address, targets } => {
                self.retarget(self.known_alias(&address)?, self.target_addresses(targets)?)
            }
            DirectoryEdit::RenameAlias { from, to } => self.rename_alias(&from, to),
            DirectoryEdit::RemoveAlias { address, successor } => {
                let successor = self.target_addresses(Vec::from_iter(successor))?;
                self.retire_alias(&address, successor.first())
            }
        }
    }

    fn add_with_policies(
        &mut self,
        account: NewAccount,
        home: AccountHome,
        enabled: bool,
        policies: Vec<(PolicyKind, Vec<u8>)>,
    ) -> Result<AccountRecord, HandlerError> {
        let address = account.address.clone();
        // `add_account` would take an identical account for a retry.
        self.refuse_taken(&address)?;
        self.add_account(account, home)?;
        self.set_enabled(address.clone(), enabled)?;
        let record = self.require_account(&address)?;
        let change = |(kind, value)| PolicyChange {
            key: PolicyKey::of(kind, PolicySubject::Account(record.id)),
            version_before: None,
            value: Some(value),
        };
        self.change_policies(policies.into_iter().map(change).collect())?;
        Ok(record)
    }

    fn rename_alias(&mut self, from: &Address, to: Address) -> HandlerResult {
        let alias = self.known_alias(from)?;
        self.remove_default_alias(&to)?;
        let is_from = |target: &Address| key::folded(target) == key::folded(from);
        let successor = match self.tables().alias(&to)? {
            Some(present) if present.targets.iter().map(is_from).eq([true]) => present,
            _ => self.new_alias(to)?,
        };
        let to = successor.address.clone();
        self.retarget(successor, alias.targets)?;
        let subject = PolicySubject::Alias(to.clone());
        self.replace_policy_subject(&PolicySubject::Alias(alias.address), Some(&subject))?;
        self.retire_alias(from, Some(&to))
    }

    fn retire_alias(&mut self, address: &Address, successor: Option<&Address>) -> HandlerResult {
        // The alias may be among its own targets, and must not vanish while they are replaced.
        self.retarget(self.known_alias(address)?, Vec::new())?;
        self.replace_target(address, successor)?;
        self.remove_alias(address.clone(), &[])
    }

    /// Counts a new alias, which the caller stores.
    fn new_alias(&mut self, address: Address) -> Result<AliasRecord, HandlerError> {
        self.remove_default_alias(&address)?;
        let mut row = self.require_primary_domain(&address.domain)?;
        self.refuse_taken(&address)?;
        row.aliases += 1;
        self.put_domain(&row);
        let targets = Vec::new();
        Ok(AliasRecord { address, targets })
    }

    /// Stores an alias with new targets, and writes only the references that change.
    fn retarget(&mut self, mut alias: AliasRecord, mut targets: Vec<Address>) -> HandlerResult {
        let mut wanted = HashSet::new();
        targets.retain(|target| wanted.insert(key::folded(target)));
        let referrer = key::folded(&alias.address);
        for target in &alias.targets {
            if !wanted.remove(&key::folded(target)) {
                delete(self.view, key::referrer(target, &referrer));
            }
        }
        for target in &targets {
            if wanted.contains(&key::folded(target)) {
                self.link_target(&alias.address, target);
            }
        }
        alias.targets = targets;
        put(self.view, key::alias(&alias.address), &alias);
        Ok(MetaReply::Done)
    }

    fn target_addresses(&self, targets: Vec<AliasTarget>) -> Result<Vec<Address>, HandlerError> {
        if targets.len() > GROUP_MEMBERS_MAX {
            return Err(limit(format!("a group has at most {GROUP_MEMBERS_MAX} members")));
        }
        let mut addresses = Vec::with_capacity(targets.len());
        for target in targets {
            addresses.extend(match target {
                AliasTarget::Account(id) => self.tables().account(id)?.map(|found| found.address),
                AliasTarget::Address(address) if self.tables().is_taken(&address)? => Some(address),
                AliasTarget::Address(address) => {
                    return Err(MetaRefusal::NoSuchAccount(address).into());
                }
                AliasTarget::Remote(address) => match self.tables().domain(&address.domain)? {
                    Some(_) => return Err(invalid("a remote target is in a local domain")),
                    None => Some(address),
                },
            });
        }
        Ok(addresses)
    }

    /// Makes all nodes check the account's sessions, and returns its record.
    fn recheck(&mut self, account: AccountId) -> Result<AccountRecord, HandlerError> {
        self.append_revocation(account)?;
        self.known_id(account)
    }

    fn known_id(&self, account: AccountId) -> Result<AccountRecord, HandlerError> {
        let record = self.tables().account(account)?;
        record.ok_or_else(|| MetaRefusal::AccountRemoved(account).into())
    }

    fn known_alias(&self, address: &Address) -> Result<AliasRecord, HandlerError> {
        let alias = self.tables().alias(address)?;
        alias.ok_or_else(|| MetaRefusal::NoSuchAlias(address.clone()).into())
    }
}

fn unchanged(is_unchanged: bool) -> HandlerResult {
    match is_unchanged {
        true => Ok(MetaReply::Done),
        false => Err(invalid("a record was changed concurrently")),
    }
}
