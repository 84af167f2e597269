//! Data of an empty account, in the form in which a move installs it. Not a command: a mover builds
//! it to replace an account that a recovery has lost on every shard.
//!
//! The lost account's counters are unknown, so the new ones are derived from the time. They start
//! where an account would be after more than 3,000 restores of its shard, and stay below 2^53.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, MemorySnapshot, ReadView, WriteOverlay};
use mailrook_types::{AccountId, ModSeq, Timestamp};

use crate::{
    AccountAdminOperation, MovedKeyValue,
    field_reader::Damage,
    key,
    limits::{SKIPPED_IDS, SKIPPED_MODSEQS, SKIPPED_UID_VALIDITIES},
    scan::scan_prefix,
    transaction::{ShardTransaction, split_refusal},
};

/// Time in which the first IDs and the first MODSEQ grow as much as by one restore: six days.
const SECONDS_PER_SKIP: u64 = 1 << 19;

/// Account without messages, whose IDs, MODSEQs and UIDVALIDITY values no client has seen.
#[derive(Debug)]
pub struct EmptyAccount {
    /// Argument of [`AccountMoveStep::Install`](crate::AccountMoveStep::Install).
    pub pairs: Vec<MovedKeyValue>,
    /// Argument of [`AccountMoveStep::Complete`](crate::AccountMoveStep::Complete).
    pub record: Vec<u8>,
}

impl EmptyAccount {
    /// Builds the account that `creation` would create at the time `now`.
    ///
    /// # Errors
    /// Fails if a shard would refuse `creation`.
    pub fn new(
        id: AccountId,
        creation: &AccountAdminOperation,
        now: Timestamp,
    ) -> Result<EmptyAccount, KvError> {
        let empty = MemorySnapshot::default();
        let mut view = WriteOverlay::new(&empty as &dyn ReadView);
        let mut tx = ShardTransaction::begin(&mut view, now.0)?;
        let mut account = tx.account_or_new(id)?;
        let seconds = u64::try_from(now.as_secs()).unwrap_or(0);
        account.record.modseq = ModSeq(seconds * (SKIPPED_MODSEQS / SECONDS_PER_SKIP));
        account.record.next_mailbox += seconds * (SKIPPED_IDS / SECONDS_PER_SKIP);
        account.record.next_message += seconds * (SKIPPED_IDS / SECONDS_PER_SKIP);
        account.record.last_uid_validity =
            u32::try_from(seconds + SKIPPED_UID_VALIDITIES).unwrap_or(0);
        if split_refusal(super::account::apply(&mut account, creation))?.is_err() {
            return Err(Damage("the mailboxes of a new account are invalid").into());
        }
        // Without a commit, the account record is not among the pairs.
        let mut pairs = Vec::new();
        let prefix = key::account_prefix(id);
        scan_prefix(account.view.as_read_view(), KeySpace::Index, &prefix, |key, value| {
            pairs.push(MovedKeyValue {
                key: key.to_vec(),
                value: Some(value.to_vec().into()),
                message: None,
            });
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(EmptyAccount { pairs, record: account.record.encode() })
    }
}
