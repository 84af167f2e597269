//! Tables `[[smtp_client]]`: the rights of gateways, MTAs, list managers, applications and devices.
//!
//! A field holds what the file says. The method of the same name applies the preset's default.

mod patterns;
mod table;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use mailrook_net::IpNetwork;
use serde::Serialize;

pub use self::patterns::{ClientPattern, SigningDomain};
pub(crate) use self::table::overlap;
use super::{
    NetworkSetting,
    declaration::settings,
    reader::TableReader,
    value::{self, boolean, choice, number, parsed_string, single_line, string_list},
};

/// Maximum number of tables; each connection is matched against all of them.
const CLIENTS_MAX: usize = 1_000;

settings! {
    /// Rights of an [SMTP client](../guides/outbound/smtp-clients.md). Each table has one of
    /// `networks`, `logins` and `local_users`. The first table that matches applies.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
    pub struct SmtpClientConfig for Array("smtp_client") {
        /// Kind of client, which sets the defaults of the other keys.
        preset: Option<ClientPreset>, choice(PRESETS), required,
            reloadable, agree(Front), shown("device");
        /// Name of the entry. Entries for networks share their hourly counts if they share a name.
        name: Option<String>, single_line, reloadable, agree(Front), example("scanners");
        /// Networks of clients that do not log in. Ranges that would create an open relay are
        /// refused.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        networks: Vec<NetworkSetting>, string_list(network),
            reloadable, agree(Front), shown(["192.0.2.32/28"]);
        /// Accounts by primary address, in SMTP and JMAP. Same syntax as `senders`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        logins: Vec<ClientPattern>, string_list(ClientPattern::parse),
            reloadable, agree(Front), example(["shop@example.org"]);
        /// Unix users that run `sendmail`, by name or uid.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        local_users: Vec<String>, string_list(word), reloadable, agree(Front), example(["www-data"]);
        /// Allows mail to remote recipients.
        relay: Option<bool>, boolean, reloadable, agree(Front), example(false),
            default_is("`true`, except for a gateway");
        /// Envelope senders: `"shop@example.org"` (with its subaddresses), `"@example.org"`,
        /// `"@*.example.org"` or `"*"`. A login also keeps its own addresses.
        senders: Option<Vec<ClientPattern>>, string_list(ClientPattern::parse),
            reloadable, agree(Front), shown(["scanner@example.org"]), default_is("by preset");
        /// Addresses allowed in From and Sender, besides those that `senders` names. Same syntax.
        authors: Option<Vec<ClientPattern>>, string_list(ClientPattern::parse),
            reloadable, agree(Front), example(["*"]), default_is("by preset");
        /// Domains that sign the client's mail: `"example.org"` or `"*.example.org"`. A login also
        /// keeps the domains of its own addresses.
        signing_domains: Option<Vec<SigningDomain>>, string_list(SigningDomain::parse),
            reloadable, agree(Front), example(["example.org"]),
            default_is("the domains that `senders` names");
        /// Maximum messages per hour, cluster-wide; 0 means no limit.
        messages_per_hour: Option<u64>, number(0, 1_000_000_000),
            reloadable, agree(Front), example(100), default_is("by preset, or as in `[local]`");
        /// Maximum total recipients per hour, cluster-wide; 0 means no limit.
        recipients_per_hour: Option<u64>, number(0, 1_000_000_000),
            reloadable, agree(Front), example(1000), default_is("by preset, or as in `[local]`");
        /// Runs the `[[hook]]` filters on the client's mail.
        hooks: Option<bool>, boolean, reloadable, agree(Front), example(false), default_is("`true`");
        /// Runs the built-in spam filter on the client's inbound mail.
        spam_filter: Option<bool>, boolean, reloadable, agree(Front), example(true),
            default_is("`true`, except for a gateway or MTA");
        /// Authenticates inbound mail by the original client, which this one names in the header.
        gateway: Option<bool>, boolean, reloadable, agree(Front), example(true),
            default_is("`true` for a gateway");
        /// Networks of a gateway's inner hops, which are skipped in `Received` like `networks` and
        /// loopback. They get no rights.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        inner_hops: Vec<NetworkSetting>, string_list(network),
            reloadable, agree(Front), example(["10.1.0.0/24"]);
        /// Treats all of the client's senders as authenticated. Only for a server that passes on no
        /// mail from outside.
        senders_authenticated: Option<bool>, boolean, reloadable, agree(Front), example(true),
            default_is("`false`");
        /// Header field that holds the client's spam verdict.
        spam_header: Option<String>, parsed_string(word), reloadable, agree(Front),
            example("X-Spam-Flag");
        /// Beginning of that field's value for spam, in any case.
        spam_value: Option<String>, single_line, reloadable, agree(Front), example("yes"),
            default_is("`\"yes\"`");
    }
}

/// Kind of SMTP client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientPreset {
    /// Receives mail for this site and passes it on. It never relays.
    Gateway,
    /// Mail server that uses this one as its relay host.
    Mta,
    /// Distributes other authors' posts.
    ListManager,
    /// Writes in its customers' or visitors' names.
    Application,
    /// Writes only in its own name.
    Device,
}

const PRESETS: &[(&str, ClientPreset)] = &[
    ("gateway", ClientPreset::Gateway),
    ("mta", ClientPreset::Mta),
    ("list-manager", ClientPreset::ListManager),
    ("application", ClientPreset::Application),
    ("device", ClientPreset::Device),
];

impl SmtpClientConfig {
    /// Returns the entry for networks whose inbound mail skips all checks.
    pub fn unfiltered(networks: Vec<NetworkSetting>) -> SmtpClientConfig {
        SmtpClientConfig {
            preset: Some(ClientPreset::Gateway),
            networks,
            hooks: Some(false),
            gateway: Some(false),
            senders_authenticated: Some(true),
            ..SmtpClientConfig::default()
        }
    }

    /// Returns the name, or else the clients that the entry matches.
    pub fn name(&self) -> String {
        self.name.clone().unwrap_or_else(|| {
            let networks = self.networks.iter().map(|network| network.0.to_string());
            let logins = self.logins.iter().map(ClientPattern::to_string);
            let users = self.local_users.iter().cloned();
            Vec::from_iter(networks.chain(logins).chain(users)).join(" ")
        })
    }

    /// True if the client may send to remote recipients.
    pub fn relay(&self) -> bool {
        !self.is(ClientPreset::Gateway) && self.relay.unwrap_or(true)
    }

    /// Returns the allowed envelope senders.
    pub fn senders(&self) -> Vec<ClientPattern> {
        let any = self.is(ClientPreset::Mta).then_some(ClientPattern::Any);
        self.senders.clone().unwrap_or_else(|| Vec::from_iter(any))
    }

    /// Returns the authors that are allowed besides the named senders.
    pub fn authors(&self) -> Vec<ClientPattern> {
        self.authors.clone().unwrap_or_else(|| match self.preset {
            Some(ClientPreset::Mta | ClientPreset::ListManager | ClientPreset::Application) => {
                vec![ClientPattern::Any]
            }
            Some(ClientPreset::Gateway | ClientPreset::Device) | None => self.senders(),
        })
    }

    /// Returns the domains that may sign the client's mail. A wildcard sender adds none.
    pub fn signing_domains(&self) -> Vec<SigningDomain> {
        let named = self.senders.iter().flatten().filter_map(ClientPattern::named);
        let domains = self.signing_domains.clone();
        domains.unwrap_or_else(|| named.map(SigningDomain::of).collect())
    }

    /// Returns the limits on messages and recipients per hour for a network; 0 means no limit.
    pub fn hourly_limits(&self) -> (u64, u64) {
        let (messages, recipients) = match self.preset {
            Some(ClientPreset::Device) => (100, 1_000),
            Some(ClientPreset::Application) => (1_000, 10_000),
            _ => (0, 0),
        };
        (self.messages_per_hour.unwrap_or(messages), self.recipients_per_hour.unwrap_or(recipients))
    }

    /// True if the hooks run.
    pub fn hooks(&self) -> bool {
        self.hooks.unwrap_or(true)
    }

    /// True if the built-in filter judges the client's inbound mail.
    pub fn spam_filter(&self) -> bool {
        let has_its_own = self.is(ClientPreset::Gateway) || self.is(ClientPreset::Mta);
        self.spam_filter.unwrap_or(!has_its_own)
    }

    /// True if the client names the original client in the header.
    pub fn gateway(&self) -> bool {
        self.gateway.unwrap_or(self.is(ClientPreset::Gateway))
    }

    /// True for a gateway or MTA. It carries many senders' mail, so the limits for one do not apply.
    pub fn is_mail_server(&self) -> bool {
        self.gateway() || self.is(ClientPreset::Mta)
    }

    /// True if all of the client's senders count as authenticated.
    pub fn senders_authenticated(&self) -> bool {
        self.senders_authenticated.unwrap_or(false)
    }

    /// Returns the beginning of the value of `spam_header` that means spam.
    pub fn spam_value(&self) -> &str {
        self.spam_value.as_deref().unwrap_or("yes")
    }

    /// True if every account may write in any name, but gets only its own domains' signatures.
    pub fn allows_unsigned_authors(&self) -> bool {
        self.logins.contains(&ClientPattern::Any)
            && self.authors().contains(&ClientPattern::Any)
            && self.signing_domains.is_none()
    }

    fn is(&self, preset: ClientPreset) -> bool {
        self.preset == Some(preset)
    }
}

/// Reads all `[[smtp_client]]` tables and reports errors.
pub(super) fn read(root: &TableReader<'_, '_>) -> Vec<SmtpClientConfig> {
    let tables = root.tables("smtp_client");
    if let Some((entry, line)) = tables.get(CLIENTS_MAX) {
        let text = format!("smtp_client: at most {CLIENTS_MAX} tables are allowed");
        entry.reader.report(Some(*line), text);
    }
    let mut clients = Vec::new();
    for (entry, line) in &tables {
        let client = SmtpClientConfig::read(entry);
        check_rights(&client, entry, *line);
        check_unused_keys(&client, entry);
        clients.push(client);
    }
    clients
}

/// Reports missing keys, and rights that the client cannot have.
fn check_rights(client: &SmtpClientConfig, entry: &TableReader<'_, '_>, line: usize) {
    let has = |key: &str| entry.line_of(key).is_some();
    let report = |key: &str, text: &str| {
        let place = entry.line_of(key).or(Some(line));
        entry.reader.report(place, format!("smtp_client: {text}"));
    };
    if !has("preset") {
        report("preset", "preset is missing; for example, preset = \"device\"");
    }
    let selectors = [client.networks.len(), client.logins.len(), client.local_users.len()];
    if selectors.iter().filter(|len| **len > 0).count() != 1 {
        let text = "set exactly one of networks, logins and local_users; for example, networks = \
                    [\"192.0.2.32/28\"]";
        report("networks", text);
    }
    if client.is(ClientPreset::Gateway) {
        if client.relay == Some(true) {
            let text = "a gateway never relays; for a server that also sends through this one, use \
                        preset = \"mta\" with gateway = true";
            report("relay", text);
        }
        return;
    }
    if client.preset.is_some() && has("networks") && client.senders().is_empty() {
        report("senders", "senders is missing; for example, senders = [\"@example.org\"]");
    }
    if has("local_users") && client.senders().contains(&ClientPattern::Any) {
        let text = "the sender \"*\" needs logins or networks; for local users, list the senders";
        report("senders", text);
    }
    // A hosted gateway has wide networks, but cannot relay.
    for network in &client.networks {
        if let Err(text) = reject_wide_network(network.0) {
            report("networks", &text);
        }
    }
}

/// Reports keys that would have no effect for this client.
fn check_unused_keys(client: &SmtpClientConfig, entry: &TableReader<'_, '_>) {
    let refuse = |keys: &[&str], why: &str| {
        for key in keys {
            if let Some(line) = entry.line_of(key) {
                entry.reader.report(Some(line), format!("smtp_client: remove {key}: {why}"));
            }
        }
    };
    let limits = ["messages_per_hour", "recipients_per_hour"];
    if client.is(ClientPreset::Gateway) {
        refuse(&["logins", "local_users"], "a gateway is known by its networks");
        let why = "a gateway only delivers inbound mail; preset = \"mta\" also sends";
        refuse(&["senders", "authors", "signing_domains"], why);
        refuse(&limits, why);
    } else if !client.logins.is_empty() {
        refuse(&limits, "`mailrook sending limits` sets the limits of accounts");
    } else if !client.local_users.is_empty() {
        let keys = ["spam_filter", "gateway", "senders_authenticated", "spam_header"];
        refuse(&keys, "it does not apply to local users");
    }
    if !client.gateway() {
        refuse(&["inner_hops"], "it needs preset = \"gateway\", or gateway = true");
    }
    if entry.line_of("spam_header").is_none() {
        refuse(&["spam_value"], "it needs spam_header");
    }
}

/// Refuses networks too large to belong to one site, which would create an open relay.
pub(crate) fn reject_wide_network(network: IpNetwork) -> Result<IpNetwork, String> {
    match has_strangers(&network) {
        false => Ok(network),
        true => Err(format!(
            "{network} is too broad: untrusted hosts could send spam through this server without \
             authentication (an open relay); list only the networks of your own devices, such as \
             \"192.0.2.16/28\""
        )),
    }
}

/// True if a network is too large to belong to one site.
pub(crate) fn has_strangers(network: &IpNetwork) -> bool {
    let prefix_len_min = match network.base() {
        IpAddr::V4(v4) => match v4.octets() {
            // RFC 1918 and loopback.
            [10 | 127, ..] => 8,
            [172, 16..32, ..] => 12,
            _ => 16,
        },
        // Unique local addresses (RFC 4193). Otherwise a site gets a /48 (RFC 6177).
        IpAddr::V6(v6) if v6.is_unique_local() => 7,
        IpAddr::V6(_) => 48,
    };
    network.prefix_len() < prefix_len_min
}

/// Parses the name of a Unix user or a header field (RFC 5322 §2.2).
fn word(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b":*".contains(&byte);
    match !text.is_empty() && text.bytes().all(is_allowed) {
        true => Ok(text.to_owned()),
        false => Err(format!("{text:?} must be a name without spaces, colons or wildcards")),
    }
}

fn network(text: &str) -> Result<NetworkSetting, String> {
    value::network(text).map(NetworkSetting)
}
