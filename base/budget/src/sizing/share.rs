//! The division of the memory budget.
//!
//! Each share gets its minimum, and a fixed fraction of the rest of the budget, up to its maximum.

use std::sync::OnceLock;

static BUDGET: OnceLock<u64> = OnceLock::new();

/// Factor by which the only entry of a cache may exceed the cache's share.
const OVERSIZE_FACTOR: u64 = 16;

/// Sets the budget of this process, in bytes. Only the first call has an effect. Without one, as in
/// tests and administrative commands, each share has its maximum size.
pub fn install_budget(bytes: u64) {
    BUDGET.get_or_init(|| bytes);
}

/// Memory of the process that extracts a document's text, in bytes. It is reserved in the pool for
/// messages while the process runs.
pub fn extraction_bytes() -> u64 {
    (MemoryShare::Messages.bytes() / 3).clamp(64 << 20, 256 << 20)
}

/// Least capacity of the cache of personal spam models: four full ones. A miss costs a load and a
/// fit, which a small machine can afford even less than the memory.
pub const PERSONAL_MODELS_BYTES_MIN: u64 = 12 << 20;

/// Size of the site's spam model when full. It is the same on all nodes, which must agree on scores.
const SITE_MODEL_BYTES: u64 = 35 << 20;

/// Memory that spam models can take beyond their share of `budget`, in bytes.
pub fn spam_model_excess(budget: u64) -> u64 {
    SITE_MODEL_BYTES + PERSONAL_MODELS_BYTES_MIN.saturating_sub(MemoryShare::BayesModels.of(budget))
}

struct Rule {
    min_mib: u64,
    per_mille: u64,
    max_mib: u64,
}

macro_rules! shares {
    ($($(#[$doc:meta])+ $name:ident: $min:literal..=$max:literal, $per_mille:literal;)+) => {
        /// Cache or buffer that is sized from the memory budget.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum MemoryShare {
            $($(#[$doc])+ $name,)+
        }

        impl MemoryShare {
            /// All shares.
            pub const ALL: &[MemoryShare] = &[$(MemoryShare::$name),+];

            const MIN_TOTAL_MIB: u64 = 0 $(+ $min)+;

            fn rule(self) -> Rule {
                match self {
                    $(MemoryShare::$name => {
                        Rule { min_mib: $min, per_mille: $per_mille, max_mib: $max }
                    })+
                }
            }
        }
    };
}

// The range in MiB, and the thousandths of the budget beyond the sum of the minimums.
shares! {
    /// Pool for messages in transit. The minimum fits the default size limits.
    Messages: 176..=3072, 165;
    /// Copies that JMAP methods hold while they wait for that pool.
    StagedMessages: 1..=256, 30;
    /// Concurrent password hashes, of 19 MiB each.
    PasswordHashing: 19..=4864, 60;
    /// RocksDB's block cache.
    BlockCache: 8..=1_048_576, 270;
    /// RocksDB's memtables, for all groups.
    WriteBuffers: 16..=256, 70;
    /// Newest entries of the Raft log.
    LogCache: 4..=64, 16;
    /// Proposals that are not yet applied.
    RaftProposals: 8..=128, 26;
    /// Replicated entries that are not yet on disk.
    RaftReplication: 8..=32, 8;
    /// Send queues of two congested connections to other nodes. Each fits the largest frame.
    PeerQueues: 18..=64, 8;
    /// Backup packs that are being filled or uploaded.
    BackupPacks: 24..=192, 20;
    /// Raft log entries that are being archived.
    BackupLogs: 4..=64, 7;
    /// Remote images that are being fetched for the webmail.
    RemoteImages: 10..=320, 33;
    /// Hot records of the store.
    Records: 1..=32, 7;
    /// Responses of the account directory.
    Directory: 1..=32, 7;
    /// Shards of accounts.
    Placements: 1..=32, 4;
    /// Search signatures, of about 1 KiB per message.
    SearchIndex: 2..=256, 54;
    /// Bodies that IMAP and POP3 clients read repeatedly.
    Bodies: 1..=128, 27;
    /// IMAP's threads, at about 160 bytes per message.
    ImapThreads: 1..=64, 10;
    /// IMAP's sort tables, at about 64 bytes per message.
    ImapSortTables: 1..=64, 10;
    /// IMAP's maps of sequence numbers.
    ImapSequenceMaps: 1..=32, 4;
    /// IMAP's ranges of received dates.
    ImapDates: 1..=12, 2;
    /// POP3's listings, at about 8 bytes per message.
    Pop3Listings: 1..=64, 7;
    /// JMAP's indexes of accounts, at about 50 bytes per email.
    JmapIndexes: 1..=256, 27;
    /// Summaries of the word index's files, and recently extracted text.
    WordIndex: 1..=64, 7;
    /// JMAP's sort keys.
    JmapSortKeys: 1..=64, 7;
    /// Emails of shared accounts that JMAP clients have read.
    JmapSharedEmails: 1..=50, 5;
    /// JMAP's indexes of contacts.
    JmapContacts: 1..=128, 13;
    /// JMAP's listings of principals.
    JmapPrincipals: 1..=300, 31;
    /// Compiled Sieve scripts.
    SieveScripts: 1..=256, 26;
    /// Sieve's tracking IDs.
    SieveTracking: 1..=25, 3;
    /// Spam models of users, of up to 3 MiB each.
    BayesModels: 1..=64, 7;
    /// Reputation of domains and networks, and users' known senders.
    Reputation: 1..=25, 3;
    /// DNS answers.
    Dns: 1..=32, 5;
    /// Counts for DMARC reports that are not yet stored.
    Reports: 1..=128, 13;
    /// Trace events that are not yet stored, at about 1 KiB per message.
    Trace: 1..=40, 8;
}

impl MemoryShare {
    /// Size of this share of `budget`, in bytes; a multiple of 1 MiB.
    pub fn of(self, budget: u64) -> u64 {
        let rule = self.rule();
        let spare_mib = (budget >> 20).saturating_sub(MemoryShare::MIN_TOTAL_MIB);
        (rule.min_mib + spare_mib * rule.per_mille / 1000).min(rule.max_mib) << 20
    }

    /// Size of this share in this process, in bytes.
    pub fn bytes(self) -> u64 {
        self.of(BUDGET.get().copied().unwrap_or(u64::MAX))
    }

    /// Converts [`MemoryShare::bytes`] to `usize`, saturating.
    pub fn as_usize(self) -> usize {
        usize::try_from(self.bytes()).unwrap_or(usize::MAX)
    }

    /// Converts [`MemoryShare::bytes`] to KiB, for the permits of a semaphore.
    pub fn kib(self) -> u32 {
        u32::try_from(self.bytes() >> 10).unwrap_or(u32::MAX)
    }

    /// Maximum size of an entry that has the cache to itself, in bytes. Rebuilding a large entry for
    /// every request would take at least as much memory as keeping it.
    pub fn entry_bytes_max(self) -> u64 {
        (self.bytes() * OVERSIZE_FACTOR).min(self.of(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn shares_fit_every_budget() {
        let weights = MemoryShare::ALL.iter().map(|share| share.rule().per_mille);
        assert_eq!(weights.sum::<u64>(), 1000);
        let next = |budget: &u64| budget.checked_add(budget / 199);
        for budget in std::iter::successors(Some(320 << 20), next) {
            let total: u64 = MemoryShare::ALL.iter().map(|share| share.of(budget)).sum();
            assert!(total <= budget, "{total} of {budget}");
        }
    }

    #[test]
    fn no_share_is_ever_empty() {
        assert!(MemoryShare::ALL.iter().all(|share| share.of(0) > 0));
    }

    #[test]
    fn large_budget_fills_the_caches_and_grows_the_block_cache() {
        use MemoryShare::{BlockCache, Messages, PasswordHashing};
        let mut growing = MemoryShare::ALL.to_vec();
        growing.retain(|share| share.of(10 * GIB) < share.of(u64::MAX));
        assert_eq!(growing, [Messages, PasswordHashing, BlockCache]);
        assert!(BlockCache.of(GIB) > 128 << 20);
        assert!(BlockCache.of(160 * GIB) > 40 * GIB);
    }
}
