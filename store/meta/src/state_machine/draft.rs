//! Throwaway copy of the directory, on which a series of commands is tried before any is sent.

use mailrook_kv::{KvError, KvStore, MemoryStore, ReadView, WriteOverlay};
use mailrook_types::{Address, Domain, ShardId, Timestamp};

use super::CommandHandler;
use crate::{
    AccountRecord, AliasRecord, BackendRecord, ClusterSettings, DomainRecord, MetaAnswer,
    MetaCommand, MetaQuery, MetaRefusal, MetaReply, PolicyKey, PolicyRecord, answer_query, key,
    tables::{DomainRow, Tables, put},
};

/// Distance of the draft's new account ids from the existing ones. The shards may still know a
/// removed account by one of the next ids.
const ACCOUNT_ID_GAP: u64 = 1 << 40;

/// Records to copy into a draft. They need not be from one instant.
#[derive(Clone, Default)]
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
    /// All back ends.
    pub backends: Vec<BackendRecord>,
    /// All policy records.
    pub policies: Vec<PolicyRecord>,
}

/// Directory in memory, which refuses the same changes of domains, accounts, aliases and policies
/// as its original. The ids and shards of new accounts are not those that the original would assign.
pub struct DirectoryDraft(MemoryStore);

impl DirectoryDraft {
    /// Creates a draft with the given records, without checking them.
    pub fn new(contents: DirectoryContents) -> Result<DirectoryDraft, KvError> {
        let mut draft = DirectoryDraft(MemoryStore::new());
        draft.write(Timestamp(0), |handler| handler.load_draft(contents))?;
        Ok(draft)
    }

    /// Applies a command, or returns the refusal.
    pub fn execute(&mut self, command: MetaCommand) -> Result<Result<(), MetaRefusal>, KvError> {
        Ok(match self.apply(Timestamp(0), command)? {
            MetaReply::Refused(refusal) => Err(refusal),
            _ => Ok(()),
        })
    }

    /// Applies a command, and returns its reply.
    pub fn apply(&mut self, now: Timestamp, command: MetaCommand) -> Result<MetaReply, KvError> {
        Ok(self.write(now, |handler| handler.apply_command(command))?.0)
    }

    /// Answers a query from the draft's records.
    pub fn answer(&self, now: Timestamp, query: &MetaQuery) -> Result<MetaAnswer, KvError> {
        answer_query(&self.0.snapshot(), now.0, query)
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
        now: Timestamp,
        edit: impl FnOnce(&mut CommandHandler<'_, '_>) -> Result<T, KvError>,
    ) -> Result<T, KvError> {
        // The store copies all its records at a write unless the snapshot is dropped first.
        let (result, batch) = {
            let snapshot = self.0.snapshot();
            let base: &dyn ReadView = &snapshot;
            let mut view = WriteOverlay::new(base);
            let result = edit(&mut CommandHandler { view: &mut view, now })?;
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
        for record in contents.backends {
            put(self.view, key::backend(&record.backend.name), &record);
        }
        for record in contents.domains {
            let target = record.catch_all.clone();
            let mut row = DomainRow { record, accounts: 0, aliases: 0 };
            self.put_catch_all(&mut row, target);
        }
        let last_id = contents.accounts.iter().map(|record| record.id.0).max();
        put(self.view, key::counter(key::NEXT_ACCOUNT), &(last_id.unwrap_or(0) + ACCOUNT_ID_GAP));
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
        contents.policies.into_iter().try_for_each(|record| self.insert_policy(record))
    }
}
