//! Commands to the cluster-wide tables and for moving their slots, with the replies. The rules of
//! [`crate::command`] for new variants apply.

use mailrook_types::{OperationId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::limits::TABLE_SLOTS;

/// ID of a cluster-wide table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SharedTableId(pub u16);

impl SharedTableId {
    /// Sessions of users in a browser.
    pub const BROWSER_SESSIONS: SharedTableId = SharedTableId(13);
    /// Recently used or wrong second-factor codes.
    pub const SECOND_FACTOR_CODES: SharedTableId = SharedTableId(14);
    /// Submissions that can still be cancelled (undo send).
    pub const HELD_SUBMISSIONS: SharedTableId = SharedTableId(17);
    /// Progress of the sweep that ends kept mail.
    pub const QUOTA_SWEEP: SharedTableId = SharedTableId(28);
    /// Hashes of the passwords that LDAP last accepted or refused.
    pub const LDAP_PASSWORDS: SharedTableId = SharedTableId(35);
    /// OpenID Connect sign-ins.
    pub const OIDC_SIGN_INS: SharedTableId = SharedTableId(36);

    /// False for the tables that are written for most messages and read only by key: transmissions,
    /// greylist, reputation, rates, spam tokens and trace segments. A scan of one costs a seek per
    /// slot. The list is part of the stored format.
    pub const fn is_indexed(self) -> bool {
        !matches!(self.0, 1 | 2 | 3 | 5 | 6 | 22)
    }
}

/// Changes of table entries in the slots of one shard, applied atomically and exactly once: a retry
/// returns the first reply. Even setting a value twice would be wrong, because another client may
/// have changed it in between.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedTableCommand {
    /// ID of the operation.
    pub op: OperationId,
    /// Changes in order.
    pub ops: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
}

impl SharedTableCommand {
    /// True if the command removes entries, cancels a queued message, logs in a user who may then
    /// delete mail, or advances the sweep. These changes need only a few entries per account.
    pub(crate) fn frees_space(&self) -> bool {
        let for_logins = [
            SharedTableId::BROWSER_SESSIONS,
            SharedTableId::SECOND_FACTOR_CODES,
            SharedTableId::LDAP_PASSWORDS,
            SharedTableId::OIDC_SIGN_INS,
        ];
        let mut ops = self.ops.iter();
        ops.all(|(table, _, op)| match (*table, op) {
            (_, SharedTableOp::Delete) | (SharedTableId::QUOTA_SWEEP, _) => true,
            (SharedTableId::HELD_SUBMISSIONS, SharedTableOp::CompareAndPut { expected, .. }) => {
                expected.is_some()
            }
            (table, _) => for_logins.contains(&table),
        })
    }
}

/// Change of one entry. An entry that has expired by log time counts as absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharedTableOp {
    /// Sets the value.
    Put {
        /// New value.
        value: Vec<u8>,
        /// Log time at which the entry expires.
        expires: Option<Timestamp>,
    },
    /// Sets the value if the current one is `expected`.
    CompareAndPut {
        /// Expected value; `None` if the entry must not exist.
        expected: Option<Vec<u8>>,
        /// New value.
        value: Vec<u8>,
        /// Log time at which the entry expires.
        expires: Option<Timestamp>,
    },
    /// Adds to a counter (8 bytes, little-endian, two's complement). An absent entry counts as
    /// zero. Saturates.
    Add {
        /// Number to add.
        delta: i64,
        /// New expiry time.
        expires: Option<Timestamp>,
    },
    /// Removes the entry.
    Delete,
}

/// Reply to one table change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharedTableReply {
    /// The change was made. For `Add`, with the new value of the counter.
    Done(Option<i64>),
    /// `CompareAndPut` found this value instead.
    Mismatch(Option<Vec<u8>>),
    /// `Add` found a value that is not a counter.
    NotACounter,
}

/// Step of a move of table slots, sent to the source or the target shard. Every step is idempotent,
/// even if several controllers send it. A step of an older move is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotMoveCommand {
    /// Number of the move. Later moves of a slot have higher numbers.
    pub move_id: u64,
    /// Slots of the move, ascending, at most
    /// [`SLOTS_PER_MOVE_MAX`](crate::limits::SLOTS_PER_MOVE_MAX).
    pub slots: Vec<u16>,
    /// The step.
    pub step: SlotMoveStep,
}

/// Steps of a slot move, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SlotMoveStep {
    /// Target shard: deletes any leftover entries of the slots, and starts to accept new entries.
    Begin,
    /// Source shard: refuses all reads and writes of the slots' entries, which freezes them.
    Fence,
    /// Target shard: stores some entries, at most
    /// [`SLOT_ENTRIES_MAX`](crate::limits::SLOT_ENTRIES_MAX) and
    /// [`SLOT_BYTES_MAX`](crate::limits::SLOT_BYTES_MAX), or one that is larger.
    Install(Vec<MovedTableEntry>),
    /// Target shard: all entries have arrived, and the shard serves the slots.
    Open,
    /// Source shard: deletes some entries, after the meta group has assigned the slots to the
    /// target.
    Drop,
}

/// Table entry that moves with its slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedTableEntry {
    /// Table of the entry.
    pub table: SharedTableId,
    /// Key of the entry.
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    /// Value of the entry.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// Log time at which the entry expires.
    pub expires: Option<Timestamp>,
}

/// Reply to a step of a slot move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SlotMoveReply {
    /// The step is complete.
    Done,
    /// A part of the step is done. Repeat the command to continue.
    More,
}

/// Slot of a table entry, which determines its shard. The result never changes, on any node.
pub fn slot_of_table_key(table: SharedTableId, key: &[u8]) -> u16 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&table.0.to_be_bytes()).update(key);
    let digest = hasher.finalize();
    let [low, high, ..] = *digest.as_bytes();
    u16::from_le_bytes([low, high]) % TABLE_SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sweep_records_its_progress_on_a_full_disk() {
        let op = OperationId {
            client: mailrook_types::StoreClientId(1),
            sequence: 1,
            number: 1,
            lowest_unanswered: 1,
        };
        let put = SharedTableOp::Put { value: Vec::new(), expires: None };
        let command =
            |table| SharedTableCommand { op, ops: vec![(table, Vec::new(), put.clone())] };
        assert!(command(SharedTableId::QUOTA_SWEEP).frees_space());
        assert!(!command(SharedTableId(27)).frees_space());
    }

    #[test]
    fn slots_never_change() {
        // A changed result would lose entries: these numbers are part of the format.
        let slots = [(1, &b""[..]), (1, b"192.0.2.1"), (2, b"192.0.2.1")];
        assert_eq!(
            slots.map(|(table, key)| slot_of_table_key(SharedTableId(table), key)),
            [123, 3877, 2319]
        );
    }
}
