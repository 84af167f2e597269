//! One page of a key range of a cluster-wide table, in descending order.
//!
//! Keys are spread over slots and shards by hash, so a shard merges the greatest keys of its slots,
//! and the client merges those of the shards.

use std::collections::BTreeMap;

use mailrook_kv::ANSWER_BYTES_MAX;
use serde::{Deserialize, Serialize};

/// The entries with the greatest keys of a range. A page has at least one entry, unless the range
/// is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablePage {
    /// Keys and values, descending by key.
    pub entries: Vec<(Vec<u8>, Vec<u8>)>,
    /// Greatest key that did not fit; `None` on the last page.
    pub next_key: Option<Vec<u8>>,
}

impl TablePage {
    /// Exclusive end of the range that is yet to be read; `None` on the last page.
    pub fn unread_end(&self) -> Option<Vec<u8>> {
        self.next_key.as_ref().map(|key| [&key[..], &[0]].concat())
    }
}

/// Collects a [`TablePage`] from entries in any order, in bounded memory.
#[derive(Debug)]
pub struct TablePageBuilder {
    /// All entries so far with keys above `next_key`.
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    next_key: Option<Vec<u8>>,
    bytes: usize,
    limit: usize,
}

impl TablePageBuilder {
    /// Starts a page of at most `limit` entries and [`ANSWER_BYTES_MAX`].
    pub fn new(limit: u32) -> TablePageBuilder {
        TablePageBuilder {
            entries: BTreeMap::new(),
            next_key: None,
            bytes: 0,
            limit: limit as usize,
        }
    }

    /// False if neither this key nor a smaller one can change the page.
    pub fn accepts(&self, key: &[u8]) -> bool {
        self.next_key.as_deref().is_none_or(|next| key > next)
    }

    /// Adds an entry, which may displace those with the smallest keys. A repeated key is ignored.
    pub fn add(&mut self, key: Vec<u8>, value: Vec<u8>) {
        if !self.accepts(&key) || self.entries.contains_key(&key) {
            return;
        }
        self.bytes += key.len() + value.len();
        self.entries.insert(key, value);
        while self.entries.len() > 1
            && (self.entries.len() > self.limit || self.bytes > ANSWER_BYTES_MAX)
        {
            self.next_key = self.remove_smallest();
        }
    }

    /// Merges in a page that was read from other slots.
    pub fn merge(&mut self, page: TablePage) {
        // Below its next key, the other page has gaps.
        if let Some(next) = page.next_key.filter(|next| self.accepts(next)) {
            while (self.entries.first_key_value()).is_some_and(|(key, _)| *key <= next) {
                self.remove_smallest();
            }
            self.next_key = Some(next);
        }
        for (key, value) in page.entries {
            self.add(key, value);
        }
    }

    /// Returns the page.
    pub fn finish(self) -> TablePage {
        TablePage { entries: self.entries.into_iter().rev().collect(), next_key: self.next_key }
    }

    fn remove_smallest(&mut self) -> Option<Vec<u8>> {
        let (key, value) = self.entries.pop_first()?;
        self.bytes -= key.len() + value.len();
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(limit: u32, keys: &[u8], value_len: usize) -> TablePage {
        let mut builder = TablePageBuilder::new(limit);
        for key in keys {
            builder.add(vec![*key], vec![0; value_len]);
        }
        builder.finish()
    }

    fn keys(page: &TablePage) -> (Vec<u8>, Option<u8>) {
        let listed = page.entries.iter().map(|(key, _)| key[0]).collect();
        (listed, page.next_key.as_ref().map(|key| key[0]))
    }

    #[test]
    fn page_ends_at_its_limit_or_size_but_has_one_entry() {
        assert_eq!(keys(&page(3, &[2, 9, 4, 9], 1)), (vec![9, 4, 2], None));
        assert_eq!(keys(&page(2, &[2, 9, 4, 3], 1)), (vec![9, 4], Some(3)));
        assert_eq!(keys(&page(0, &[2, 9], 1)), (vec![9], Some(2)));
        let large = page(9, &[2, 9, 4], ANSWER_BYTES_MAX);
        assert_eq!(keys(&large), (vec![9], Some(4)));
    }

    #[test]
    fn merged_page_ends_where_one_of_its_parts_does() {
        let parts = [page(1, &[8, 6], 1), page(9, &[7, 5, 1], 1)];
        for order in [[0, 1], [1, 0]] {
            let mut builder = TablePageBuilder::new(9);
            for part in order {
                builder.merge(parts[part].clone());
            }
            assert_eq!(keys(&builder.finish()), (vec![8, 7], Some(6)));
        }
    }
}
