//! The part of a member's configuration that a joining node copies: the settings on which nodes must
//! agree, with the keys that they depend on. Of a secret in a file, only the path is included.

use std::{collections::BTreeSet, path::Path};

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::{
    Config, ListenAddress, SettingTable, SiteSettings, TableKind, reader::join_key,
    site::has_url_secret,
};

/// Smallest valid configuration, which supplies the defaults.
pub(crate) const MINIMAL: &str =
    "hostname = 'mail.invalid'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n";

/// Settings in shared tables that name one machine, or that can embed a secret, as the zone of a
/// commercial DNS list and the arguments of a command do.
const WITHHELD: [&str; 5] = [
    "acme.dns_hook",
    "acme.names",
    "filter.list",
    "outgoing.route.helo",
    "outgoing.route.source_addresses",
];

/// Zones of the DNS lists that `setup` offers, which embed no secret.
const PUBLIC_ZONES: [&str; 3] = ["bl.spamcop.net", "dbl.spamhaus.org", "zen.spamhaus.org"];

/// Settings for a joining node, sent as TOML. Fields may only be added.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SharedSettings {
    /// Names of the settings that the administrator must set by hand.
    pub withheld: BTreeSet<String>,
    /// Files that the cluster's stored settings name, each after its key.
    pub files: Vec<(String, String)>,
    /// Values that differ from the defaults, in the layout of the configuration file.
    pub tables: Table,
}

impl SharedSettings {
    /// Selects the shared settings of an effective configuration.
    pub fn of(config: &Config) -> SharedSettings {
        let defaults = Config::parse(MINIMAL, Path::new("/mailrook.toml"));
        let defaults = defaults.ok().map(|defaults| Value::Table(to_table(&defaults)));
        let mut shared = SharedSettings::default();
        let mut tables = to_table(config);
        shared.select(&mut tables, "", defaults.as_ref(), config);
        SharedSettings { tables, ..shared }
    }

    /// Leaves only the site settings that the member sets itself and the cluster does not store,
    /// because a copy would override later changes.
    pub fn beside(mut self, site: &SiteSettings, is_local: impl Fn(&str) -> bool) -> Self {
        let is_copied =
            |name: &str| !SiteSettings::knows(name) || (is_local(name) && site.get(name).is_none());
        self.withheld.retain(|name| is_copied(name));
        retain(&mut self.tables, "", &is_copied);
        SharedSettings { files: site.files(), ..self }
    }

    /// Writes the settings in the form in which they are sent.
    pub fn to_toml(&self) -> Option<String> {
        toml::to_string(self).ok()
    }

    /// Removes all that is not copied from the table at `path`.
    fn select(&mut self, table: &mut Table, path: &str, defaults: Option<&Value>, config: &Config) {
        for (key, mut value) in std::mem::take(table) {
            let name = format!("{path}.{key}").trim_start_matches('.').to_owned();
            // The default of `listen.acme` depends on `[acme]`.
            let default = defaults
                .and_then(|defaults| defaults.get(key.as_str()))
                .filter(|_| path != "listen" && name != "listen");
            if default == Some(&value) || !is_shared(&name, config) {
                continue;
            }
            let is_unset = value.as_array().is_some_and(Vec::is_empty);
            let mut zones = config.filter.list.iter().map(|list| list.zone.as_str());
            let is_public = name == "filter.list" && zones.all(|zone| PUBLIC_ZONES.contains(&zone));
            if (WITHHELD.contains(&name.as_str()) && !is_unset && !is_public)
                || config.cluster.may_differ.contains(&name)
                || is_secret(&value)
            {
                self.withheld.insert(name);
                continue;
            }
            if let Some(nested) = value.as_table_mut() {
                self.select(nested, &name, default, config);
            }
            for row in value.as_array_mut().into_iter().flatten().filter_map(Value::as_table_mut) {
                self.select(row, &name, None, config);
            }
            if !value.as_table().is_some_and(Table::is_empty) {
                table.insert(key, value);
            }
        }
    }
}

fn retain(table: &mut Table, path: &str, keep: &impl Fn(&str) -> bool) {
    table.retain(|key, value| match value {
        Value::Table(nested) => {
            retain(nested, &join_key(path, key), keep);
            !nested.is_empty()
        }
        _ => keep(&join_key(path, key)),
    });
}

/// Tables are left to their keys.
fn is_secret(value: &Value) -> bool {
    let is_table = value.is_table() || value.get(0).is_some_and(Value::is_table);
    !is_table && has_url_secret(value)
}

fn to_table(config: &Config) -> Table {
    const TESTED: &str = "the tests show every setting as TOML, and read it again";
    toml::from_str(&config.to_toml().expect(TESTED)).expect(TESTED)
}

/// True if the table or key with this dotted name is shared, at least in part.
fn is_shared(name: &str, config: &Config) -> bool {
    let is_portable = |addresses: &[ListenAddress]| {
        addresses.iter().all(|address| matches!(address, ListenAddress::Any(_)))
    };
    match name {
        "listen" => true,
        "listen.https" => !config.listen.https.is_empty() && is_portable(&config.listen.https),
        "listen.acme" => config.acme.is_some() && is_portable(&config.listen.acme),
        _ => SettingTable::all().iter().any(|table| table_shares(table, name)),
    }
}

fn table_shares(table: &SettingTable, name: &str) -> bool {
    // These tables do not work without their addresses and credentials.
    let is_whole = table.kind != TableKind::Plain || table.name == "backup";
    let key = name.strip_prefix(table.name).and_then(|rest| rest.strip_prefix('.'));
    table.settings.iter().any(|setting| {
        setting.must_agree.is_some()
            && (name == table.name || key.is_some_and(|key| is_whole || key == setting.key))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(tables: &str) -> Config {
        Config::parse(&format!("{MINIMAL}{tables}"), Path::new("/m.toml")).unwrap()
    }

    #[test]
    fn shared_settings_reproduce_the_configuration() {
        let member = parse(
            "[listen]\nhttps = ['*:443']\n[acme]\naccept_terms = true\n[smtp]\nrecipients_max = 500\n\
             [[hook]]\nkind = 'milter'\naddress = 'unix:/run/a'\n\
             [[outgoing.route]]\ndomain = '*'\nhost = 'a.test'\nuser = 'u'\npassword_file = 'p'\n",
        );
        let shared = SharedSettings::of(&member);
        assert!(shared.withheld.is_empty(), "{shared:?}");
        assert_eq!(parse(&shared.tables.to_string()), member);
    }

    #[test]
    fn stored_settings_are_not_copied() {
        let stored = "[smtp]\nrecipients_max = 500\n[[filter.list]]\nzone = 'key.a.test'\npoints = 3.0\n\
                      [ldap]\nurls = ['ldaps://a.test']\npreset = 'openldap'\nbase_dn = 'dc=a'\n\
                      bind_dn = 'cn=a'\nbind_password_file = '/p'\n";
        let own = "[acme]\naccept_terms = true\n[sieve]\nscripts_max = 7\n";
        let is_local = |name: &str| ["sieve.scripts_max", "smtp.recipients_max"].contains(&name);
        let site = SiteSettings::parse_toml(stored).unwrap();
        let shared = SharedSettings::of(&parse(&format!("{stored}{own}"))).beside(&site, is_local);
        let shared: SharedSettings = toml::from_str(&shared.to_toml().unwrap()).unwrap();
        assert_eq!(parse(&shared.tables.to_string()), parse(own));
        assert!(shared.withheld.is_empty(), "{shared:?}");
        assert_eq!(shared.files, [("ldap.bind_password_file".to_owned(), "/p".to_owned())]);
    }

    #[test]
    fn local_settings_and_secrets_are_not_shared() {
        let shared = SharedSettings::of(&parse(
            "[listen]\nhttps = ['127.0.0.1:443']\n[outgoing]\nsource_addresses = ['127.0.0.2']\n\
             [[filter.list]]\nzone = 'key.list.test'\npoints = 3.0\n[smtp]\nrecipients_max = 500\n\
             [cluster]\nname = 'n1'\nmay_differ = ['smtp.recipients_max']\n",
        ));
        assert!(shared.tables.is_empty(), "{shared:?}");
        assert_eq!(Vec::from_iter(shared.withheld), ["filter.list", "smtp.recipients_max"]);
    }
}
