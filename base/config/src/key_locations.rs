//! Finds the tables that declare a key, including those that a file omits.

use std::cmp::Reverse;

use super::{SettingTable, TableKind};

/// True if the key exists in any table or at the top level.
pub fn is_known(key: &str) -> bool {
    let mut tables = SettingTable::all().iter();
    tables.any(|table| table.name == key || declares(table, key))
}

/// True for the name of a key, such as `smtp.recipients_max`, or of an array of tables.
pub fn is_setting(name: &str) -> bool {
    let (parent, key) = name.rsplit_once('.').unwrap_or(("", name));
    SettingTable::all().iter().any(|table| {
        (table.kind == TableKind::Array && table.name == name)
            || (table.name == parent && declares(table, key))
    })
}

/// Describes the closest tables, other than `table`, in which the key is valid.
pub fn describe_location(key: &str, table: &str) -> Option<String> {
    let shared = |other: &SettingTable| {
        let both = other.name.split('.').zip(table.split('.'));
        both.take_while(|(one, other)| one == other).count()
    };
    let mut found: Vec<&SettingTable> = SettingTable::all()
        .iter()
        .filter(|other| declares(other, key) && other.name != table)
        .collect();
    found.sort_by_key(|other| Reverse(shared(other)));
    let nearest = shared(found.first()?);
    let words = found.iter().filter(|other| shared(other) == nearest);
    let words: Vec<String> = words
        .map(|other| match other.name {
            "" => "before the first table".to_owned(),
            _ => format!("in {}", other.header()),
        })
        .collect();
    Some(words.join(" or "))
}

fn declares(table: &SettingTable, key: &str) -> bool {
    table.settings.iter().any(|setting| setting.key == key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_table_comes_first() {
        let of = |key, table| describe_location(key, table).unwrap_or_default();
        assert_eq!(of("user", "outgoing"), "in [[outgoing.route]]");
        assert_eq!(of("user", "smtp"), "before the first table or in [[outgoing.route]]");
        assert_eq!(of("shards", "listen"), "in [store]");
        assert_eq!(of("xyzzy", "smtp"), "");
        assert!(is_known("admin") && is_known("data_dir") && !is_known("data_dri"));
    }
}
