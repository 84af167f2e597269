//! Translates `[[relay]]`, `filter.trusted` and `submission.authors` into entries of the client
//! table, which is all that the server reads.

use std::path::Path;

use super::{ClientPattern, ClientPreset, SmtpClientConfig};
use crate::{AuthorPolicyConfig, Config, ConfigProblems, NetworkSetting, RelayConfig};

impl Config {
    /// Returns the networks of other hosts in `filter.trusted` that no `[[smtp_client]]` overrides.
    pub fn trusted_hosts(&self) -> Vec<NetworkSetting> {
        let mut networks = self.filter.trusted.clone();
        networks.retain(|network| {
            let mut listed = self.smtp_client.iter().flat_map(|entry| &entry.networks);
            !network.0.base().is_loopback()
                && !listed.any(|other| overlap(*other, *network) == Some(*network))
        });
        networks
    }

    /// Describes each network, login and local user that an earlier entry takes entirely.
    pub fn shadowed_clients(&self) -> Vec<String> {
        let mut entries = self.smtp_client.clone();
        for relay in &self.relay {
            entries.extend(SmtpClientConfig::from_relay(relay, &[]));
        }
        let mut found = Vec::new();
        for (at, entry) in entries.iter().enumerate() {
            let mut earlier = self.smtp_client.iter().take(at);
            found.extend(earlier.find_map(|first| {
                let clients = entry.clients_taken_by(first).join(", ");
                (!clients.is_empty()).then(|| format!(
                    "SMTP client entry {:?} never applies to {clients}, because {:?} matches first",
                    entry.name(), first.name()
                ))
            }));
        }
        found
    }

    /// Returns the complete client table. The entries of `[[smtp_client]]` come first.
    pub fn smtp_clients(&self) -> Vec<SmtpClientConfig> {
        let mut clients = self.smtp_client.clone();
        let trusted = &self.filter.trusted;
        for relay in &self.relay {
            clients.extend(SmtpClientConfig::from_relay(relay, trusted));
        }
        if !trusted.is_empty() {
            clients.push(SmtpClientConfig {
                preset: Some(ClientPreset::Gateway),
                networks: trusted.clone(),
                hooks: Some(false),
                gateway: Some(false),
                senders_authenticated: Some(true),
                ..SmtpClientConfig::default()
            });
        }
        if self.submission.authors == AuthorPolicyConfig::Any {
            clients.push(SmtpClientConfig {
                preset: Some(ClientPreset::Application),
                logins: vec![ClientPattern::Any],
                ..SmtpClientConfig::default()
            });
        }
        clients
    }
}

impl SmtpClientConfig {
    /// Translates a `[[relay]]` table. Its clients that are also `trusted` get an entry of their own,
    /// because only one entry applies to a client.
    pub fn from_relay(relay: &RelayConfig, trusted: &[NetworkSetting]) -> Vec<SmtpClientConfig> {
        let senders = relay.senders.iter().cloned().map(ClientPattern::Named);
        let mut device = SmtpClientConfig {
            preset: Some(ClientPreset::Device),
            networks: relay.networks.clone(),
            relay: Some(relay.allow_remote),
            senders: Some(senders.collect()),
            messages_per_hour: Some(relay.messages_per_hour),
            recipients_per_hour: Some(relay.recipients_per_hour),
            ..SmtpClientConfig::default()
        };
        // Nodes of all versions count the hourly limits under this name.
        device.name = Some(format!("relay {}", device.name()));
        let mut both =
            SmtpClientConfig { networks: Vec::new(), spam_filter: Some(false), ..device.clone() };
        for network in &relay.networks {
            let shared = trusted.iter().filter_map(|other| overlap(*network, *other));
            both.networks.extend(shared);
        }
        device.networks.retain(|network| !both.networks.contains(network));
        let mut entries = vec![both, device];
        entries.retain(|entry| !entry.networks.is_empty());
        entries
    }

    /// Builds a client table from configuration tables alone. Unlike in a file, no network is
    /// trusted by default.
    pub fn parse_all(tables: &str) -> Result<Vec<SmtpClientConfig>, ConfigProblems> {
        let text = format!(
            "hostname = 'm.invalid'\n{tables}\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n"
        );
        let mut config = Config::parse(&text, Path::new("/tables"))?;
        if !tables.contains("[filter]") {
            config.filter.trusted.clear();
        }
        Ok(config.smtp_clients())
    }

    /// Formats the entry as a table of the configuration file.
    pub fn to_toml(&self) -> String {
        let keys = toml::to_string(self).expect("all keys are scalars or lists of strings");
        format!("[[smtp_client]]\n{keys}")
    }

    fn clients_taken_by(&self, first: &SmtpClientConfig) -> Vec<String> {
        let mut taken = Vec::new();
        for network in &self.networks {
            if first.networks.iter().any(|wide| overlap(*wide, *network) == Some(*network)) {
                taken.push(network.0.to_string());
            }
        }
        for login in &self.logins {
            if first.logins.iter().any(|wide| wide.includes(login)) {
                taken.push(login.to_string());
            }
        }
        let users = self.local_users.iter();
        taken.extend(users.filter(|user| first.local_users.contains(user)).cloned());
        taken
    }
}

/// Returns the addresses that two networks share. Prefixes are either nested or disjoint.
fn overlap(a: NetworkSetting, b: NetworkSetting) -> Option<NetworkSetting> {
    let (wide, narrow) = match a.0.prefix_len() <= b.0.prefix_len() {
        true => (a, b),
        false => (b, a),
    };
    wide.0.contains(narrow.0.base()).then_some(narrow)
}
