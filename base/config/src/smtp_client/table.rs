//! The client table as a whole.

use std::path::Path;

use super::SmtpClientConfig;
use crate::{Config, ConfigProblems, NetworkSetting};

impl Config {
    /// True if the mail of another host is neither authenticated nor traced to its original client.
    pub fn has_trusted_hosts(&self) -> bool {
        self.smtp_client.iter().any(|entry| {
            entry.senders_authenticated()
                && !(entry.hooks() || entry.spam_filter() || entry.gateway())
                && entry.networks.iter().any(|network| !network.0.base().is_loopback())
        })
    }

    /// Describes each network, login and local user that an earlier entry takes entirely.
    pub fn shadowed_clients(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (at, entry) in self.smtp_client.iter().enumerate() {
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
}

impl SmtpClientConfig {
    /// Builds a client table from configuration tables alone.
    pub fn parse_all(tables: &str) -> Result<Vec<SmtpClientConfig>, ConfigProblems> {
        let text = format!(
            "hostname = 'm.invalid'\n{tables}\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n"
        );
        Ok(Config::parse(&text, Path::new("/tables"))?.smtp_client)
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
pub(crate) fn overlap(a: NetworkSetting, b: NetworkSetting) -> Option<NetworkSetting> {
    let (wide, narrow) = match a.0.prefix_len() <= b.0.prefix_len() {
        true => (a, b),
        false => (b, a),
    };
    wide.0.contains(narrow.0.base()).then_some(narrow)
}
