//! The replicated state of one account's synchronization.
//!
//! It is one entry of a cluster-wide table, written by compare-and-set: an LZ4 block of the postcard
//! encoding of [`Stored`]. Before the cutover it only saves work, because a pass compares the two
//! sides. From the cutover on, it is the only record of what both sides had in common.

use mailrook_migrate_mailbox::Grantee;
use mailrook_shared_state::{Codec, Swap, Table, table_ids::SYNC_CHECKPOINTS};
use mailrook_store_api::{SharedTables, StoreError, shard::limits::TABLE_ENTRY_BYTES_MAX};
use mailrook_types::{AccountId, MailboxId, MailboxName, ModSeq, Rights, Uid, UidSet, UidValidity};
use serde::{Deserialize, Serialize};

use crate::{SyncError, uid_ranges::UidPairs};

/// Encoded checkpoints. [`CheckpointEntry`] compares and measures the bytes before it writes them.
const ROWS: Table<Vec<u8>> = Table::new(SYNC_CHECKPOINTS, Codec::BYTES);

#[derive(Serialize, Deserialize)]
enum Stored<T> {
    V1(T),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// Highest fencing token that any caller has presented.
    pub lease_token: u64,
    /// Last token that was reserved for the fence in the account's shard.
    pub shard_token: u64,
    pub stage: Stage,
    pub links: Vec<Link>,
    /// Local folders that had no counterpart on the old server at the cutover: default folders and
    /// parents.
    pub placeholders: Vec<MailboxId>,
    /// Sieve scripts that both sides have, with the digest of the local text.
    pub scripts: Vec<(String, [u8; 32])>,
    pub active_script: Option<String>,
    /// ID, UIDNEXT and message count of INBOX when all its UIDLs were last stored.
    pub uidls_done: Option<(MailboxId, Uid, u64)>,
    /// RENAME command that may have been sent to the old server, with unknown outcome.
    pub renaming: Option<Renaming>,
    /// Number of temporary folder names used so far.
    pub parked: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The local account mirrors the one on the old server.
    #[default]
    Mirror,
    /// The cutover point is recorded. The cutover may still be abandoned.
    CutOver,
    /// This cluster has served the account.
    Live,
}

/// A folder of the old server, and its local counterpart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Link {
    /// Name on the old server, as LIST gives it.
    pub source: Vec<u8>,
    /// UIDVALIDITY on the old server.
    pub validity: UidValidity,
    /// Local folder, which the user may have renamed or deleted since.
    pub mailbox: Option<MailboxId>,
    /// Local name that `source` stands for; `None` while `source` is a temporary name.
    pub name: Option<MailboxName>,
    /// Status on the old server before the last pass, if that pass copied everything.
    /// After the cutover, its message count is the baseline of the removal guard.
    pub marks: Option<Marks>,
    /// Local HIGHESTMODSEQ after the last pass.
    pub local_modseq: ModSeq,
    /// UIDs below this value identify the same message on both sides.
    pub shared_below: Uid,
    /// UIDs on the old server that need not be fetched: those already fetched, those that will
    /// never exist, and those that a rollback appended.
    pub accounted: UidSet,
    /// True until a folder that is new, or has a new UIDVALIDITY, has been read once after the
    /// cutover. Its messages may already exist locally, and can be recognised only by their content.
    pub is_renumbered: bool,
    /// Messages that a rollback has appended.
    pub returned: UidPairs,
    /// Messages whose APPEND may have been sent, with their fingerprints.
    pub sending: Vec<(Uid, [u8; 16])>,
    /// ACL entries that both sides have; `None` before the first pass.
    pub acl: Option<Vec<SharedRights>>,
}

/// Message count, UIDNEXT and HIGHESTMODSEQ of a folder on the old server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    pub messages: u32,
    pub uid_next: Uid,
    pub modseq: Option<ModSeq>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SharedRights {
    /// Name of the grantee on the old server.
    pub identifier: String,
    pub grantee: Grantee,
    pub rights: Rights,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Renaming {
    pub from: Vec<u8>,
    pub to: Vec<u8>,
    /// Value that [`Link::name`] gets once the RENAME has succeeded.
    pub name: Option<MailboxName>,
    /// Message count and UIDNEXT before the RENAME; no UIDNEXT if the link's UIDs were invalid.
    pub counters: (Option<u32>, Option<Uid>),
}

impl Link {
    /// Creates a link between folders that have no message in common.
    pub fn new(
        source: Vec<u8>,
        validity: UidValidity,
        name: MailboxName,
        mailbox: Option<MailboxId>,
    ) -> Link {
        Link {
            source,
            validity,
            mailbox,
            name: Some(name),
            marks: None,
            local_modseq: ModSeq::ZERO,
            shared_below: Uid::MIN,
            accounted: UidSet::new(),
            is_renumbered: false,
            returned: UidPairs::default(),
            sending: Vec::new(),
            acl: None,
        }
    }

    /// Forgets all UIDs of the old server.
    pub fn renumber(&mut self, validity: UidValidity) {
        self.validity = validity;
        self.shared_below = Uid::MIN;
        self.accounted = UidSet::new();
        self.returned = UidPairs::default();
        self.is_renumbered = true;
    }
}

impl Checkpoint {
    pub fn position(&self, source: &[u8]) -> Option<usize> {
        self.links.iter().position(|link| link.source == source)
    }

    pub fn encode(&self) -> Vec<u8> {
        lz4_flex::block::compress_prepend_size(&mailrook_kv::encode(&Stored::V1(self)))
    }

    pub fn decode(bytes: &[u8]) -> Result<Checkpoint, StoreError> {
        let damaged =
            |error: String| StoreError::Internal(format!("invalid migration checkpoint: {error}"));
        let plain = lz4_flex::block::decompress_size_prepended(bytes)
            .map_err(|error| damaged(error.to_string()))?;
        let Stored::V1(checkpoint) =
            mailrook_kv::decode(&plain).map_err(|error| damaged(error.to_string()))?;
        Ok(checkpoint)
    }
}

/// An account's entry in the checkpoint table, as last read or written.
pub(crate) struct CheckpointEntry {
    account: AccountId,
    stored: Option<Vec<u8>>,
}

impl CheckpointEntry {
    pub async fn load(
        tables: &dyn SharedTables,
        account: AccountId,
    ) -> Result<(CheckpointEntry, Checkpoint), StoreError> {
        let stored = ROWS.get(tables, &key(account)).await?;
        let checkpoint = stored.as_deref().map(Checkpoint::decode).transpose()?;
        Ok((CheckpointEntry { account, stored }, checkpoint.unwrap_or_default()))
    }

    /// Fails if another worker has written the entry.
    pub async fn require_current(&self, tables: &dyn SharedTables) -> Result<(), SyncError> {
        match ROWS.get(tables, &key(self.account)).await? == self.stored {
            true => Ok(()),
            false => Err(SyncError::Fenced),
        }
    }

    /// Stores the checkpoint if it has changed.
    pub async fn save(
        &mut self,
        tables: &dyn SharedTables,
        checkpoint: &Checkpoint,
    ) -> Result<(), SyncError> {
        let value = checkpoint.encode();
        if self.stored.as_ref() == Some(&value) {
            return Ok(());
        }
        let key = key(self.account);
        if key.len() + value.len() > TABLE_ENTRY_BYTES_MAX {
            let count = checkpoint.links.len();
            return Err(SyncError::Refused(format!(
                "the state of the account's {count} folders exceeds {TABLE_ENTRY_BYTES_MAX} bytes; merge some folders"
            )));
        }
        let put = ROWS.compare_and_put(&key, self.stored.clone(), &value, None);
        let Swap::Conflict(current) = put.apply(tables).await? else {
            self.stored = Some(value);
            return Ok(());
        };
        match current.as_deref().map(Checkpoint::decode).transpose()? {
            // A delayed write of this worker, or of its predecessor.
            Some(current) if current.lease_token <= checkpoint.lease_token => {
                Err(StoreError::Unavailable(
                    "the migration checkpoint was changed concurrently".to_owned(),
                )
                .into())
            }
            _ => Err(SyncError::Fenced),
        }
    }
}

/// Removes the checkpoint of a migration that has ended, or of a removed account. Idempotent.
pub async fn forget(tables: &dyn SharedTables, account: AccountId) -> Result<(), SyncError> {
    Ok(ROWS.delete(&key(account)).apply(tables).await?)
}

fn key(account: AccountId) -> Vec<u8> {
    account.0.to_be_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_V1: &str = "\
        76000000f067000102020107494e424f582e41070108010141010109010a0001010b0b00010c0d01010e0f0f\
        0f0f0f0f0f0f0f0f0f0f0f0f0f0f010106616e796f6e65010201030101730404040404040404040404040404\
        040404040404040404040404040404040404010173010506010101610162000101010210";

    #[test]
    fn version_1_stays_readable() {
        let (uid, name) = (|n| Uid::new(n).unwrap(), MailboxName::parse("A").unwrap());
        let mut link =
            Link::new(b"INBOX.A".to_vec(), UidValidity::new(7).unwrap(), name, Some(MailboxId(8)));
        link.marks = Some(Marks { messages: 1, uid_next: uid(9), modseq: Some(ModSeq(10)) });
        link.accounted.insert(uid(11));
        link.returned.push(uid(12), uid(13));
        link.sending.push((uid(14), [15; 16]));
        link.acl = Some(vec![SharedRights {
            identifier: "anyone".to_owned(),
            grantee: Grantee::Anyone,
            rights: Rights::READ,
        }]);
        let checkpoint = Checkpoint {
            lease_token: 1,
            shard_token: 2,
            stage: Stage::Live,
            links: vec![link],
            placeholders: vec![MailboxId(3)],
            scripts: vec![("s".to_owned(), [4; 32])],
            active_script: Some("s".to_owned()),
            uidls_done: Some((MailboxId(5), uid(6), 1)),
            renaming: Some(Renaming {
                from: b"a".to_vec(),
                to: b"b".to_vec(),
                name: None,
                counters: (Some(1), Some(uid(2))),
            }),
            parked: 16,
        };
        let sample = Checkpoint::decode(&hex::decode(SAMPLE_V1).unwrap());
        assert_eq!(sample.ok().as_ref(), Some(&checkpoint), "{}", hex::encode(checkpoint.encode()));
    }
}
