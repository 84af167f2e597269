//! Revocation log: the accounts whose open sessions may have lost their access.
//!
//! An entry is written in the same batch as the change that it announces, so no node can miss a change that is
//! committed. It names only the account; readers compare their sessions with the account's record. The log is a ring of
//! [`REVOCATIONS_KEPT`] entries, numbered from 1.

use mailrook_kv::KvError;
use mailrook_types::AccountId;
use serde::{Deserialize, Serialize};

use crate::{key, tables::Tables};

/// Number of entries in the revocation log's ring buffer. Nodes read the log twice a second, so
/// only a partitioned node falls behind.
pub const REVOCATIONS_KEPT: u64 = 4096;

/// Latest entries of the revocation log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocations {
    /// Number of the last entry; 0 if there is none.
    pub last: u64,
    /// Accounts of the requested entries. `None` if some are no longer kept: any account may have changed.
    pub accounts: Option<Vec<AccountId>>,
}

/// Reads the entries that follow `after`.
pub(crate) fn read(tables: Tables<'_>, after: Option<u64>) -> Result<Revocations, KvError> {
    let last = tables.counter(key::LAST_REVOCATION)?;
    let is_kept = |after: &u64| *after <= last && last - after <= REVOCATIONS_KEPT;
    let accounts = match after.filter(is_kept) {
        Some(after) => (after..last)
            .map(|previous| tables.revocation(previous + 1))
            .collect::<Result<_, _>>()?,
        None => None,
    };
    Ok(Revocations { last, accounts })
}
