//! Mail addresses in the configuration. The declared parsers tell which settings can hold one.

use std::{path::Path, sync::LazyLock};

use mailrook_types::Address;
use serde_json::Value;
use toml::de::DeValue;

use crate::{Config, Setting, SettingTable, reader::TomlValue};

impl Config {
    /// Lists the dotted names of the settings that take mail addresses, such as `local.senders`.
    pub fn address_settings() -> &'static [String] {
        static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
            let mut names = Vec::new();
            for table in SettingTable::all() {
                // Free text would accept both.
                let takes_address = |of: &&Setting| of.takes("a@example.org") && !of.takes("a@");
                for setting in table.settings.iter().filter(takes_address) {
                    let name = format!("{}.{}", table.name, setting.key);
                    names.push(name.trim_start_matches('.').to_owned());
                }
            }
            names
        });
        &NAMES
    }

    /// Lists the addresses in these settings, each after its setting's name. Patterns for whole
    /// domains are left out.
    pub fn named_addresses(&self) -> Vec<(String, Address)> {
        let (all, mut found) = (self.to_json().unwrap_or_default(), Vec::new());
        for name in Config::address_settings() {
            let mut values = vec![&all];
            for key in name.split('.') {
                let nested = values.into_iter().filter_map(|table| table.get(key));
                values = nested.flat_map(elements).collect();
            }
            let addresses = values.iter().filter_map(|value| Address::parse(value.as_str()?).ok());
            found.extend(addresses.map(|address| (name.clone(), address)));
        }
        found
    }
}

impl Setting {
    /// True if the parser accepts this string, alone or in a list.
    fn takes(&self, text: &str) -> bool {
        [format!("'{text}'"), format!("['{text}']")].iter().any(|toml| {
            DeValue::parse(toml).ok().zip(self.accepts).is_some_and(|(value, accepts)| {
                accepts(&TomlValue { value: value.get_ref(), folder: Path::new("/") })
            })
        })
    }
}

/// Returns the elements of an array, or else the value itself.
fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}
