//! Mail that a snapshot omits because its bodies cannot be read.

use mailrook_backup::{BackupWriter, OmittedValue};
use mailrook_kv::{KvError, ReadView};
use mailrook_mailbox::find_chunk_owners;
use mailrook_store_api::AccountDirectory;
use mailrook_types::{AccountId, ShardId};
use serde::{Deserialize, Serialize};

/// Maximum number of messages that are named. The text is stored in a setting of 64 KiB.
const NAMED_MAX: usize = 10;

/// Maximum number of listed chunks and parts per group. Their list takes 1 MB of a response.
pub const OMITTED_MAX: usize = 50_000;

/// Unreadable chunks and parts of one or several shards.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Omissions {
    pub values: Vec<OmittedValue>,
    /// Account, mailbox and UID of the first affected messages.
    messages: Vec<(u64, String, u32)>,
}

impl Omissions {
    /// Looks up the messages that need the values with these keys.
    pub fn find(
        state: &dyn ReadView,
        writer: &BackupWriter,
        shard: ShardId,
        keys: &[Vec<u8>],
    ) -> Result<Omissions, KvError> {
        if keys.is_empty() {
            return Ok(Omissions::default());
        }
        let owners = find_chunk_owners(state, keys, NAMED_MAX + 1)?.into_iter();
        Ok(Omissions {
            values: keys
                .iter()
                .map(|key| writer.omitted_value(shard.0, key))
                .chain((keys.len() > OMITTED_MAX).then_some(OmittedValue::MORE))
                .collect(),
            messages: owners.map(|owner| (owner.account.0, owner.mailbox, owner.uid)).collect(),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub fn extend(&mut self, other: Omissions) {
        self.values.extend(other.values);
        self.messages.extend(other.messages);
    }

    /// Names the messages for the administrator; `None` if nothing is omitted.
    pub async fn describe(&self, directory: &dyn AccountDirectory) -> Option<String> {
        if self.is_empty() {
            return None;
        }
        let mut names = Vec::new();
        for (account, mailbox, uid) in self.messages.iter().take(NAMED_MAX) {
            let owner = match directory.account_by_id(AccountId(*account)).await {
                Ok(Some(record)) => record.address.to_string(),
                _ => AccountId(*account).to_string(),
            };
            names.push(format!("UID {uid} in {mailbox} of {owner}"));
        }
        if names.is_empty() {
            names.push("queued, moved or already deleted mail".to_owned());
        } else if self.messages.len() > NAMED_MAX {
            names.push("and more (`mailrook backup verify --key FILE` lists them)".to_owned());
        }
        Some(format!(
            "it omits damaged mail that no replica could supply: {}. Run `mailrook recover --key \
             backup.key` or delete that mail, and back up again",
            names.join(", ")
        ))
    }
}
