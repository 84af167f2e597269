//! Encodings of the types that have fields for back ends.
//!
//! Records are not self-describing, and nodes below [`LEVEL_BACKENDS`](crate::LEVEL_BACKENDS) must
//! decode all that they are sent. A `bool`, an `Option` and an enum are each encoded as a variant
//! number, so the new fields are in a further variant of an old field. A value that names no back
//! end has the same bytes as at lower levels.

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
    WithHome {
        enabled: bool,
        home: AccountHome,
        home_epoch: u64,
    },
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
                (enabled, home, home_epoch) => AccountState::WithHome {
                    enabled,
                    home,
                    home_epoch,
                },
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
            AccountState::WithHome {
                enabled,
                home,
                home_epoch,
            } => (enabled, home, home_epoch),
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
}

impl From<DomainRecord> for EncodedDomain {
    fn from(record: DomainRecord) -> EncodedDomain {
        EncodedDomain {
            domain: record.domain,
            unknown_users: match (record.backend, record.catch_all) {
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
        let (catch_all, backend) = match encoded.unknown_users {
            UnknownUsers::Rejected => (None, None),
            UnknownUsers::CatchAll(target) => (Some(target), None),
            UnknownUsers::Backend(backend) => (None, Some(backend)),
        };
        DomainRecord {
            domain: encoded.domain,
            catch_all,
            created: encoded.created,
            backend,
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
            RecipientResolution::Local {
                accounts,
                elsewhere,
                external,
            } => match external.is_empty() {
                true => EncodedResolution::Local(accounts, elsewhere),
                false => EncodedResolution::WithExternal(accounts, elsewhere, external),
            },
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
