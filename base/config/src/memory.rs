//! Table `[memory]`, and the comparison of the budget with what the other settings need.

use mailrook_budget::sizing::{MemoryLimit, MemoryShare, spam_model_excess};
use mailrook_types::{NodeRole, message_memory::pool_memory_min};
use serde::Serialize;

use super::{
    Config,
    declaration::settings,
    value::{AutoSize, ByteSize, auto_size},
};

const MIB: u64 = 1 << 20;

/// Memory of the smallest supported node. Its default budget is the minimum of `memory.budget`.
const NODE_BYTES_MIN: u64 = 512 * MIB;

/// Smallest staging area. It may exceed its share, because one large copy does so anyway. With
/// less, ordinary messages would wait for that copy.
const STAGING_BYTES_MIN: u64 = 32 * MIB;

settings! {
    /// Memory of this node.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct MemoryConfig for Plain("memory") {
        /// [Memory for all caches and buffers](../guides/cluster/sizing.md#memory). `"auto"` is
        /// five eighths of the cgroup's limit or the machine's memory, whichever is less.
        budget: AutoSize = "auto", auto_size("320MiB", "100TiB");
    }
}

impl MemoryConfig {
    /// Effective budget, in bytes.
    pub fn budget_bytes(&self) -> u64 {
        match self.budget {
            AutoSize::Auto => MemoryLimit::current().default_budget(),
            AutoSize::Fixed(size) => size.0,
        }
    }
}

/// Most memory for caches and buffers that leaves room for the rest of the process, including spam
/// models. It is above the default budget, because all caches are rarely full at once.
fn tolerated(limit: MemoryLimit) -> u64 {
    let room = limit.bytes / 4 * 3;
    // A machine of 512 MiB reports less, and cannot lower its budget.
    let budget_min: u64 = MemoryShare::ALL.iter().map(|share| share.of(0)).sum();
    room.saturating_sub(spam_model_excess(limit.default_budget())).max(room.min(budget_min))
}

/// Largest size limit, in whole MB, that fits the share of `budget` for messages.
fn fitting_size_max(budget: u64) -> u64 {
    let sizes = (1..=1_000).map(|mb| mb * 1_000_000);
    let fitting =
        sizes.take_while(|size| pool_memory_min(*size) <= MemoryShare::Messages.of(budget));
    fitting.last().unwrap_or(0)
}

impl Config {
    /// Size of the pool for messages in transit: its share, raised to fit the largest message.
    pub fn message_memory(&self) -> ByteSize {
        let size_max = self.smtp.message_size_max.max(self.imap.append_size_max);
        let needed = pool_memory_min(size_max.0).next_multiple_of(MIB);
        ByteSize(MemoryShare::Messages.of(self.memory.budget_bytes()).max(needed))
    }

    /// Size of the staging area, for copies of messages that wait for the pool.
    pub fn staging_memory(&self) -> ByteSize {
        let share = MemoryShare::StagedMessages.of(self.memory.budget_bytes());
        ByteSize(share.max(STAGING_BYTES_MIN))
    }

    /// Returns a warning, with its remedy, if the caches and buffers can outgrow the memory.
    pub fn memory_warning(&self) -> Option<(String, String)> {
        self.memory_warning_under(MemoryLimit::current())
    }

    fn memory_warning_under(&self, limit: MemoryLimit) -> Option<(String, String)> {
        let sizes = MemoryShare::ALL.iter().map(|share| self.size_of(*share));
        let total: u64 = sizes.sum();
        let tolerated = tolerated(limit);
        let (bound, mut remedy) = match self.memory.budget {
            AutoSize::Fixed(budget) if total > budget.0 && total <= tolerated => {
                (format!("memory.budget = \"{budget}\""), "raise memory.budget".to_owned())
            }
            _ if total <= tolerated => return None,
            _ => (
                format!("a node with {} MiB of memory", limit.bytes / MIB),
                format!("give the node {} MiB of memory", self.memory_needed(limit) / MIB),
            ),
        };
        let keys = self.oversized_settings(limit);
        if !keys.is_empty() {
            remedy += &format!(", or lower {}", keys.join(", "));
        }
        let total_mib = total.div_ceil(MIB);
        let found = format!("caches and buffers can take {total_mib} MiB, too much for {bound}");
        Some((found, remedy))
    }

    /// Memory that is enough for these settings, although an automatic budget grows with it.
    fn memory_needed(&self, mut limit: MemoryLimit) -> u64 {
        limit.bytes = NODE_BYTES_MIN;
        loop {
            let size = |share: &MemoryShare| match (self.size_of(*share), self.memory.budget) {
                (bytes @ 1.., AutoSize::Auto) => bytes.max(share.of(limit.default_budget())),
                (bytes, _) => bytes,
            };
            let total: u64 = MemoryShare::ALL.iter().map(size).sum();
            if total <= tolerated(limit) {
                return limit.bytes;
            }
            limit.bytes = (total.div_ceil(3) * 4).max(limit.bytes + 1).next_multiple_of(128 * MIB);
        }
    }

    /// Size of a share under this configuration, in bytes.
    fn size_of(&self, share: MemoryShare) -> u64 {
        use MemoryShare::{BlockCache, Bodies, LogCache, Messages, WriteBuffers};
        let has_clients = self.has_role(NodeRole::Front) || self.has_role(NodeRole::Proxy);
        match share {
            Messages | Bodies if !has_clients => 0,
            BlockCache | WriteBuffers | LogCache if !self.has_role(NodeRole::Store) => 0,
            Messages => self.message_memory().0,
            Bodies => self.imap.body_cache.0,
            BlockCache => self.store.block_cache.0,
            WriteBuffers => self.store.write_buffer.0,
            LogCache => self.store.log_cache.0,
            _ => share.of(self.memory.budget_bytes()),
        }
    }

    /// Names the settings that take more than their share, each with a value that fits.
    fn oversized_settings(&self, mut limit: MemoryLimit) -> Vec<String> {
        use MemoryShare::{BlockCache, Bodies, LogCache, WriteBuffers};
        let (smtp, imap, store) = (&self.smtp, &self.imap, &self.store);
        let budget = self.memory.budget_bytes();
        limit.bytes = limit.bytes.max(NODE_BYTES_MIN);
        let fitting_budget = match budget > tolerated(limit) {
            true => limit.default_budget(),
            false => budget,
        };
        let size_max = fitting_size_max(fitting_budget);
        let settings = [
            ("memory.budget", ByteSize(budget), fitting_budget),
            ("smtp.message_size_max", smtp.message_size_max, size_max),
            ("imap.append_size_max", imap.append_size_max, size_max),
            ("imap.body_cache", imap.body_cache, Bodies.of(budget)),
            ("store.block_cache", store.block_cache, BlockCache.of(budget)),
            ("store.write_buffer", store.write_buffer, WriteBuffers.of(budget)),
            ("store.log_cache", store.log_cache, LogCache.of(budget)),
        ];
        settings
            .into_iter()
            .filter(|(_, size, fitting)| size.0 > *fitting)
            .map(|(key, _, fitting)| format!("{key} to {}", ByteSize(fitting)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use mailrook_budget::sizing::LimitSource;

    use super::*;
    use crate::testing::{assert_shown_whole, parse};

    fn limit(mib: u64) -> MemoryLimit {
        MemoryLimit { bytes: mib * MIB, source: LimitSource::Cgroup }
    }

    /// Configuration of a node with all roles, and the default budget for `mib` of memory.
    fn node(mib: u64, tables: &str) -> Config {
        let budget = ByteSize(limit(mib).default_budget());
        let mut config = parse(&format!("[memory]\nbudget = \"{budget}\"\n{tables}")).unwrap();
        assert_shown_whole(&config);
        config.roles = NodeRole::ALL.to_vec();
        config
    }

    #[test]
    fn defaults_fit_nodes_from_512_mib() {
        for mib in [512, 513, 700, 1024, 3900, 1 << 15, 1 << 24] {
            assert_eq!(node(mib, "").memory_warning_under(limit(mib)), None);
        }
    }

    #[test]
    fn staging_area_has_a_floor_and_grows_with_the_budget() {
        assert_eq!(node(512, "").staging_memory().0, 32 * MIB);
        assert_eq!(node(1 << 15, "").staging_memory().0, 256 * MIB);
    }

    #[test]
    fn size_limits_raise_the_pool_with_a_warning() {
        for (table, key) in [("smtp", "message_size_max"), ("imap", "append_size_max")] {
            let config = node(512, &format!("[{table}]\n{key} = \"1GB\""));
            assert!(config.message_memory().0 >= pool_memory_min(1_000_000_000));
            let (found, remedy) = config.memory_warning_under(limit(512)).unwrap();
            assert!(found.ends_with("a node with 512 MiB of memory"), "{found}");
            assert!(remedy.ends_with(&format!("or lower {table}.{key} to 51MB")), "{remedy}");
            assert!(config.warnings().iter().any(|text| text.contains(key)));
        }
    }

    #[test]
    fn explicit_sizes_override_their_shares() {
        let tables = "[store]\nblock_cache = \"64MiB\"";
        let config = node(512, tables);
        assert_eq!(config.store.block_cache.0, 64 * MIB);
        let (_, remedy) = config.memory_warning_under(limit(1024)).unwrap();
        assert_eq!(remedy, "raise memory.budget, or lower store.block_cache to 8MiB");
    }

    #[test]
    fn budget_above_the_limit_is_a_warning() {
        let (_, remedy) = node(4096, "").memory_warning_under(limit(512)).unwrap();
        assert!(remedy.ends_with("or lower memory.budget to 320MiB"), "{remedy}");
    }

    #[test]
    fn budget_must_leave_room_for_the_process() {
        let config = node(820, "");
        assert_eq!(config.memory.budget_bytes(), 512 * MIB);
        let (_, remedy) = config.memory_warning_under(limit(512)).unwrap();
        assert_eq!(remedy, "give the node 768 MiB of memory, or lower memory.budget to 320MiB");
        assert_eq!(config.memory_warning_under(limit(768)), None);
    }

    #[test]
    fn budget_must_leave_room_for_the_spam_models() {
        assert_eq!(node(512, "").memory_warning_under(limit(460)), None);
        let (_, remedy) = node(608, "").memory_warning_under(limit(512)).unwrap();
        assert_eq!(remedy, "give the node 640 MiB of memory, or lower memory.budget to 320MiB");
    }

    #[test]
    fn undersized_node_is_told_the_minimum() {
        let (_, remedy) = node(512, "").memory_warning_under(limit(256)).unwrap();
        assert_eq!(remedy, "give the node 512 MiB of memory");
    }

    #[test]
    fn example_in_an_error_is_a_valid_budget() {
        for value in ["512", "\"512 megs\""] {
            let error = parse(&format!("[memory]\nbudget = {value}")).unwrap_err();
            assert!(error.contains("such as \"320MiB\""), "{error}");
        }
    }
}
