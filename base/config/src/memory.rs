//! Table `[memory]`, and the comparison of the budget with what the other settings need.

use mailrook_sizing::{MemoryLimit, MemoryShare};
use mailrook_types::{NodeRole, message_memory::pool_memory_min};
use serde::Serialize;

use super::{
    Config,
    declaration::settings,
    value::{AutoSize, ByteSize, auto_size},
};

const MIB: u64 = 1 << 20;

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

/// Returns the share of `budget` for messages in transit, raised to fit one of `size_max`.
pub(crate) fn message_share(budget: u64, size_max: ByteSize) -> ByteSize {
    let needed = pool_memory_min(size_max.0).next_multiple_of(MIB);
    ByteSize(MemoryShare::Messages.of(budget).max(needed))
}

impl Config {
    /// Size of the pool for messages in transit. It fits the largest message and each `memory_max`.
    pub fn message_memory(&self) -> ByteSize {
        let size_max = self.smtp.message_size_max.max(self.imap.append_size_max);
        message_share(self.memory.budget_bytes(), size_max)
            .max(self.smtp.memory_max)
            .max(self.imap.memory_max)
            .max(self.web.memory_max)
    }

    /// Returns a warning, with its remedy, if the caches and buffers can outgrow the memory.
    pub fn memory_warning(&self) -> Option<(String, String)> {
        self.memory_warning_under(MemoryLimit::current())
    }

    fn memory_warning_under(&self, limit: MemoryLimit) -> Option<(String, String)> {
        let sizes = MemoryShare::ALL.iter().map(|share| self.size_of(*share));
        let total: u64 = sizes.sum();
        // Above the default budget, because all caches are rarely full at once.
        let tolerated = limit.bytes / 4 * 3;
        let (bound, mut remedy) = match self.memory.budget {
            AutoSize::Fixed(budget) if total > budget.0 && total <= limit.bytes => (
                format!("memory.budget = \"{budget}\""),
                "raise memory.budget".to_owned(),
            ),
            AutoSize::Fixed(_) if total <= limit.bytes => return None,
            AutoSize::Auto if total <= tolerated => return None,
            _ => (
                format!("a node with {} MiB of memory", limit.bytes / MIB),
                "give the node more memory".to_owned(),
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

    /// Names the settings that take more than their share.
    fn oversized_settings(&self, limit: MemoryLimit) -> Vec<&'static str> {
        let (smtp, imap, store) = (&self.smtp, &self.imap, &self.store);
        let budget = self.memory.budget_bytes();
        let exceeds = |size: ByteSize, share: MemoryShare| size.0 > share.of(budget);
        let for_smtp = message_share(budget, smtp.message_size_max);
        let for_imap = message_share(budget, imap.append_size_max);
        let settings = [
            ("memory.budget", budget > limit.bytes),
            (
                "smtp.message_size_max",
                exceeds(for_smtp, MemoryShare::Messages),
            ),
            (
                "imap.append_size_max",
                exceeds(for_imap, MemoryShare::Messages),
            ),
            ("smtp.memory_max", smtp.memory_max > for_smtp),
            ("imap.memory_max", imap.memory_max > for_imap),
            (
                "web.memory_max",
                self.web.memory_max > for_smtp.max(for_imap),
            ),
            (
                "imap.body_cache",
                exceeds(imap.body_cache, MemoryShare::Bodies),
            ),
            (
                "store.block_cache",
                exceeds(store.block_cache, MemoryShare::BlockCache),
            ),
            (
                "store.write_buffer",
                exceeds(store.write_buffer, MemoryShare::WriteBuffers),
            ),
            (
                "store.log_cache",
                exceeds(store.log_cache, MemoryShare::LogCache),
            ),
        ];
        let oversized = settings.into_iter().filter(|(_, is_over)| *is_over);
        oversized.map(|(key, _)| key).collect()
    }
}

#[cfg(test)]
mod tests {
    use mailrook_sizing::LimitSource;

    use super::*;
    use crate::testing::{assert_shown_whole, parse};

    fn limit(mib: u64) -> MemoryLimit {
        MemoryLimit {
            bytes: mib * MIB,
            source: LimitSource::Cgroup,
        }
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
    fn size_limits_raise_the_pool_with_a_warning() {
        for (table, key) in [("smtp", "message_size_max"), ("imap", "append_size_max")] {
            let config = node(512, &format!("[{table}]\n{key} = \"1GB\""));
            assert!(config.message_memory().0 >= pool_memory_min(1_000_000_000));
            let (found, remedy) = config.memory_warning_under(limit(512)).unwrap();
            assert!(found.ends_with("a node with 512 MiB of memory"), "{found}");
            assert!(
                remedy.ends_with(&format!("or lower {table}.{key}")),
                "{remedy}"
            );
            assert!(config.warnings().iter().any(|text| text.contains(key)));
        }
    }

    #[test]
    fn explicit_sizes_override_their_shares() {
        let tables = "[store]\nblock_cache = \"64MiB\"\n[web]\nmemory_max = \"200MiB\"";
        let config = node(512, tables);
        assert_eq!(config.store.block_cache.0, 64 * MIB);
        assert_eq!(config.message_memory().0, 200 * MIB);
        let (_, remedy) = config.memory_warning_under(limit(512)).unwrap();
        assert_eq!(
            remedy,
            "raise memory.budget, or lower web.memory_max, store.block_cache"
        );
    }

    #[test]
    fn budget_above_the_limit_is_a_warning() {
        let (_, remedy) = node(4096, "").memory_warning_under(limit(512)).unwrap();
        assert!(remedy.ends_with("or lower memory.budget"), "{remedy}");
    }
}
