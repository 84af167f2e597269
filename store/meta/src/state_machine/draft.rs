//! Throwaway copy of the directory, on which a series of commands is tried before any is sent.

use mailrook_kv::{KvError, KvStore, MemoryStore, ReadView, WriteOverlay};
use mailrook_types::{Address, Domain, ShardId, Timestamp};

use super::CommandHandler;
use crate::{
    AccountRecord, AliasRecord, ClusterSettings, DomainRecord, MetaCommand, MetaRefusal, MetaReply,
    PolicyChange, PolicyKey, PolicyRecord, key,
    tables::{DomainRow, Tables, put},
};

/// Records to copy into a draft. They need not be from one instant.
#[derive(Default)]
pub struct DirectoryContents {
    /// Feature level of the cluster.
    pub feature_level: u32,
    /// Names and values of the settings that the commands depend on.
    pub settings: Vec<(&'static str, Vec<u8>)>,
    /// All domains.
    pub domains: Vec<DomainRecord>,
    /// All accounts.
    pub accounts: Vec<AccountRecord>,
    /// All aliases.
    pub aliases: Vec<AliasRecord>,
    /// Policy records that the commands depend on.
    pub policies: Vec<PolicyRecord>,
}

/// Directory in memory, which refuses the same changes of domains, accounts, aliases and policies
/// as its original. The ids and shards of new accounts are not those that the original would assign.
pub struct DirectoryDraft(MemoryStore);

impl DirectoryDraft {
    /// Creates a draft with the given records, without checking them.
    pub fn new(contents: DirectoryContents) -> Result<DirectoryDraft, KvError> {
        let mut draft = DirectoryDraft(MemoryStore::new());
        draft.write(|handler| handler.load_draft(contents))?;
        Ok(draft)
    }

    /// Applies a command, or returns the refusal.
    pub fn execute(&mut self, command: MetaCommand) -> Result<Result<(), MetaRefusal>, KvError> {
        let (reply, _) = self.write(|handler| handler.apply_command(command))?;
        Ok(match reply {
            MetaReply::Refused(refusal) => Err(refusal),
            _ => Ok(()),
        })
    }

    /// Looks up a domain.
    pub fn domain(&self, name: &Domain) -> Result<Option<DomainRecord>, KvError> {
        let row = Tables(&self.0.snapshot()).domain(name)?;
        Ok(row.map(|row| row.record))
    }

    /// Looks up an account.
    pub fn account(&self, address: &Address) -> Result<Option<AccountRecord>, KvError> {
        Tables(&self.0.snapshot()).account_by_address(address)
    }

    /// Looks up an alias. A default alias counts as absent, because any declaration replaces it.
    pub fn alias(&self, address: &Address) -> Result<Option<AliasRecord>, KvError> {
        if Tables(&self.0.snapshot()).is_default_alias(address)? {
            return Ok(None);
        }
        Tables(&self.0.snapshot()).alias(address)
    }

    /// Looks up a policy record.
    pub fn policy(&self, of: &PolicyKey) -> Result<Option<PolicyRecord>, KvError> {
        Tables(&self.0.snapshot()).policy(of)
    }

    fn write<T>(
        &mut self,
        edit: impl FnOnce(&mut CommandHandler<'_, '_>) -> Result<T, KvError>,
    ) -> Result<T, KvError> {
        // The store copies all its records at a write unless the snapshot is dropped first.
        let (result, batch) = {
            let snapshot = self.0.snapshot();
            let base: &dyn ReadView = &snapshot;
            let mut view = WriteOverlay::new(base);
            let result = edit(&mut CommandHandler { view: &mut view, now: Timestamp(0) })?;
            (result, view.into_batch())
        };
        self.0.write(batch)?;
        Ok(result)
    }
}

impl CommandHandler<'_, '_> {
    fn load_draft(&mut self, contents: DirectoryContents) -> Result<(), KvError> {
        let settings =
            ClusterSettings { feature_level: contents.feature_level, ..ClusterSettings::default() };
        put(self.view, key::cluster(key::SETTINGS), &settings);
        self.apply_command(MetaCommand::SetShards(vec![ShardId(1)]))?;
        for (name, value) in contents.settings {
            put(self.view, key::setting(name), &value);
        }
        for record in contents.domains {
            let target = record.catch_all.clone();
            let mut row = DomainRow { record, accounts: 0, aliases: 0 };
            self.put_catch_all(&mut row, target);
        }
        let last_id = contents.accounts.iter().map(|record| record.id.0).max();
        put(self.view, key::counter(key::NEXT_ACCOUNT), &last_id.unwrap_or(0));
        for record in contents.accounts {
            if let Some(mut row) = self.tables().domain(&record.address.domain)? {
                row.accounts += 1;
                self.put_domain(&row);
                self.link_account(&record)?;
                self.put_account(&record);
            }
        }
        for record in contents.aliases {
            if let Some(mut row) = self.tables().domain(&record.address.domain)? {
                row.aliases += 1;
                self.put_domain(&row);
                self.insert_alias(&record);
            }
        }
        let changes = contents.policies.into_iter().map(|record| PolicyChange {
            key: record.key,
            version_before: None,
            value: Some(record.value),
        });
        self.write_policies(changes.collect()).map(drop)
    }
}
