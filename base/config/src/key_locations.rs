//! Maps each key to its tables. The map is built from the example configuration, so it also covers
//! tables that a file omits.

use std::{cmp::Reverse, sync::LazyLock};

use super::EXAMPLE;

/// Key and its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct KeyLocation {
    /// Header of the table, `[smtp]` or `[[hook]]`; empty for the keys before the first table.
    header: &'static str,
    key: &'static str,
}

impl KeyLocation {
    /// Name of the table, `outgoing.route`.
    fn table(&self) -> &'static str {
        self.header.trim_matches(['[', ']'])
    }
}

/// Locations of all keys. Built once, because an unrelated TOML file can cause thousands of
/// lookups.
static KEY_LOCATIONS: LazyLock<Vec<KeyLocation>> = LazyLock::new(read);

fn read() -> Vec<KeyLocation> {
    let mut header = "";
    let locations = EXAMPLE.lines().filter_map(|line| {
        let line = line.trim_start_matches(['#', ' ']);
        if line.starts_with('[') && line.ends_with(']') {
            header = line;
            return None;
        }
        let (key, _) = line.split_once(" = ")?;
        let is_key = !key.is_empty()
            && key
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
        is_key.then_some(KeyLocation { header, key })
    });
    locations.collect()
}

/// True if the key exists in any table or at the top level.
pub fn is_known(key: &str) -> bool {
    KEY_LOCATIONS
        .iter()
        .any(|location| location.key == key || location.table() == key)
}

/// Describes the closest tables, other than `table`, in which the key is valid.
pub fn describe_location(key: &str, table: &str) -> Option<String> {
    let shared = |location: &KeyLocation| {
        let both = location.table().split('.').zip(table.split('.'));
        both.take_while(|(one, other)| one == other).count()
    };
    let mut found: Vec<KeyLocation> = KEY_LOCATIONS
        .iter()
        .copied()
        .filter(|location| location.key == key && location.table() != table)
        .collect();
    found.sort_by_key(|location| Reverse(shared(location)));
    let nearest = shared(found.first()?);
    let words = found.iter().filter(|location| shared(location) == nearest);
    let words: Vec<String> = words
        .map(|location| match location.header {
            "" => "before the first table".to_owned(),
            header => format!("in {header}"),
        })
        .collect();
    Some(words.join(" or "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_table_comes_first() {
        let of = |key, table| describe_location(key, table).unwrap_or_default();
        assert_eq!(of("user", "outgoing"), "in [[outgoing.route]]");
        assert_eq!(
            of("user", "smtp"),
            "before the first table or in [[outgoing.route]]"
        );
        assert_eq!(of("shards", "listen"), "in [store]");
        assert_eq!(of("xyzzy", "smtp"), "");
        assert!(is_known("admin") && is_known("data_dir") && !is_known("data_dri"));
    }
}
