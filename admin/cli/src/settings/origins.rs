//! The origin of each value that `config show` prints.

use std::collections::BTreeMap;

use mailrook_config::{ConfigSource, LocalOrigin, SiteSettings};
use toml::de::{DeTable, DeValue};

/// Adds a comment to each value of a configuration in TOML, and also returns the origins by name.
pub fn annotate_origins(
    toml: &str,
    source: &ConfigSource,
    site: &SiteSettings,
) -> (String, BTreeMap<String, String>) {
    let (own, mut values) = (source.origins(), Vec::new());
    find_values(DeTable::parse_recoverable(toml).0.get_ref(), "", &mut values);
    values.sort_by_key(|(end, _)| std::cmp::Reverse(*end));
    let (mut text, mut origins) = (toml.to_owned(), BTreeMap::new());
    for (end, name) in values {
        let origin = match own.get(&name) {
            Some(LocalOrigin::File(_)) => "file",
            Some(LocalOrigin::Variable(variable)) => variable,
            None if site.get(&name).is_some() || name == "smtp_client" => "cluster",
            None => "default",
        };
        text.insert_str(end, &format!("  # {origin}"));
        origins.insert(name, origin.to_owned());
    }
    for note in site.removed_in_force() {
        text.insert_str(0, &format!("# {note}\n"));
    }
    (text, origins)
}

/// Collects the end and the name of each value. For an array of tables, that is each header.
fn find_values(table: &DeTable<'_>, prefix: &str, found: &mut Vec<(usize, String)>) {
    for (key, value) in table {
        let name = format!("{prefix}{}", key.get_ref());
        match value.get_ref() {
            DeValue::Table(inner) => find_values(inner, &format!("{name}."), found),
            DeValue::Array(rows) if rows.first().is_some_and(|row| row.get_ref().is_table()) => {
                found.extend(rows.iter().map(|row| (row.span().end, name.clone())));
            }
            _ => found.push((value.span().end, name)),
        }
    }
}
