//! Encodings of the types that have fields for back ends and alias domains.
//!
//! Records are not self-describing, and nodes below feature level 13 must decode all that they are
//! sent. A `bool`, an `Option` and an enum are each encoded as a variant number, so the new fields
//! are stored in an additional variant of an existing field. A value that refers to no back end has
//! the same bytes as at lower levels.

use mailrook_types::{AccountId, Address, Domain, ShardId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{
    AccountHome, AccountRecord, Credential, DomainRecord, ExternalRecipient, LocalRecipient,
    RecipientResolution,
};

#[derive(Serialize, Deserialize)]
pub(crate) struct EncodedAccount {
    id: AccountId,
    address: Address,
    shard: ShardId,
    state: AccountState,
    quota_storage_bytes: Option<u64>,
    quota_messages: Option<u64>,
    credentials: Vec<Credential>,
    credentials_version: u64,
    created: Timestamp,
}

/// Extends `enabled: bool`.
#[derive(Serialize, Deserialize)]
enum AccountState {
    Disabled,
    Enabled,
    WithHome { enabled: bool, home: AccountHome, home_epoch: u64 },
}

impl From<AccountRecord> for EncodedAccount {
    fn from(record: AccountRecord) -> EncodedAccount {
        EncodedAccount {
            id: record.id,
            address: record.address,
            shard: record.shard,
            state: match (record.enabled, record.home, record.home_epoch) {
                (false, AccountHome::Here, 0) => AccountState::Disabled,
                (true, AccountHome::Here, 0) => AccountState::Enabled,
                (enabled, home, home_epoch) => AccountState::WithHome { enabled, home, home_epoch },
            },
            quota_storage_bytes: record.quota_storage_bytes,
            quota_messages: record.quota_messages,
            credentials: record.credentials,
            credentials_version: record.credentials_version,
            created: record.created,
        }
    }
}

impl From<EncodedAccount> for AccountRecord {
    fn from(encoded: EncodedAccount) -> AccountRecord {
        let (enabled, home, home_epoch) = match encoded.state {
            AccountState::Disabled => (false, AccountHome::Here, 0),
            AccountState::Enabled => (true, AccountHome::Here, 0),
            AccountState::WithHome { enabled, home, home_epoch } => (enabled, home, home_epoch),
        };
        AccountRecord {
            id: encoded.id,
            address: encoded.address,
            shard: encoded.shard,
            enabled,
            quota_storage_bytes: encoded.quota_storage_bytes,
            quota_messages: encoded.quota_messages,
            credentials: encoded.credentials,
            credentials_version: encoded.credentials_version,
            created: encoded.created,
            home,
            home_epoch,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct EncodedDomain {
    domain: Domain,
    unknown_users: UnknownUsers,
    created: Timestamp,
}

/// Extends `catch_all: Option<Address>`. A domain never has both a catch-all and a back end.
#[derive(Serialize, Deserialize)]
enum UnknownUsers {
    Rejected,
    CatchAll(Address),
    Backend(String),
    WithAliases {
        catch_all: Option<Address>,
        backend: Option<String>,
        alias_of: Option<Domain>,
        alias_domains: Vec<Domain>,
        renaming_from: Option<Domain>,
    },
}

impl From<DomainRecord> for EncodedDomain {
    fn from(record: DomainRecord) -> EncodedDomain {
        // A domain that is the target of a rename has the old one as an alias.
        let has_aliases = record.alias_of.is_some() || !record.alias_domains.is_empty();
        EncodedDomain {
            domain: record.domain,
            unknown_users: match (record.backend, record.catch_all) {
                (backend, catch_all) if has_aliases => UnknownUsers::WithAliases {
                    catch_all,
                    backend,
                    alias_of: record.alias_of,
                    alias_domains: record.alias_domains,
                    renaming_from: record.renaming_from,
                },
                (Some(backend), _) => UnknownUsers::Backend(backend),
                (None, Some(target)) => UnknownUsers::CatchAll(target),
                (None, None) => UnknownUsers::Rejected,
            },
            created: record.created,
        }
    }
}

impl From<EncodedDomain> for DomainRecord {
    fn from(encoded: EncodedDomain) -> DomainRecord {
        let mut record = DomainRecord::new(encoded.domain, encoded.created);
        match encoded.unknown_users {
            UnknownUsers::Rejected => {}
            UnknownUsers::CatchAll(target) => record.catch_all = Some(target),
            UnknownUsers::Backend(backend) => record.backend = Some(backend),
            UnknownUsers::WithAliases {
                catch_all,
                backend,
                alias_of,
                alias_domains,
                renaming_from,
            } => {
                record.catch_all = catch_all;
                record.backend = backend;
                record.alias_of = alias_of;
                record.alias_domains = alias_domains;
                record.renaming_from = renaming_from;
            }
        }
        record
    }
}

impl DomainRecord {
    /// Creates the record of a domain that rejects unknown users and has no alias domains.
    pub(crate) fn new(domain: Domain, created: Timestamp) -> DomainRecord {
        DomainRecord {
            domain,
            catch_all: None,
            created,
            backend: None,
            alias_of: None,
            alias_domains: Vec::new(),
            renaming_from: None,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum EncodedResolution {
    Local(Vec<LocalRecipient>, Vec<Address>),
    NoSuchUser,
    NotLocal,
    TooManyTargets,
    WithExternal(Vec<LocalRecipient>, Vec<Address>, Vec<ExternalRecipient>),
}

impl From<RecipientResolution> for EncodedResolution {
    fn from(resolution: RecipientResolution) -> EncodedResolution {
        match resolution {
            RecipientResolution::Local { accounts, elsewhere, external } => {
                match external.is_empty() {
                    true => EncodedResolution::Local(accounts, elsewhere),
                    false => EncodedResolution::WithExternal(accounts, elsewhere, external),
                }
            }
            RecipientResolution::NoSuchUser => EncodedResolution::NoSuchUser,
            RecipientResolution::NotLocal => EncodedResolution::NotLocal,
            RecipientResolution::TooManyTargets => EncodedResolution::TooManyTargets,
        }
    }
}

impl From<EncodedResolution> for RecipientResolution {
    fn from(encoded: EncodedResolution) -> RecipientResolution {
        let local = |accounts, elsewhere, external| RecipientResolution::Local {
            accounts,
            elsewhere,
            external,
        };
        match encoded {
            EncodedResolution::Local(accounts, elsewhere) => local(accounts, elsewhere, Vec::new()),
            EncodedResolution::WithExternal(accounts, elsewhere, external) => {
                local(accounts, elsewhere, external)
            }
            EncodedResolution::NoSuchUser => RecipientResolution::NoSuchUser,
            EncodedResolution::NotLocal => RecipientResolution::NotLocal,
            EncodedResolution::TooManyTargets => RecipientResolution::TooManyTargets,
        }
    }
}
