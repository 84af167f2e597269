//! Table `[ldap]`: accounts, groups and passwords from an LDAP server or Active Directory.

use std::{fmt, net::IpAddr, path::PathBuf, time::Duration};

use mailrook_types::Domain;
use serde::{Serialize, Serializer};

use super::{
    minutes,
    reader::{TableReader, TomlValue},
    value::{self, TimeSpan},
};

/// Maximum length of a search filter: room for a few dozen group DNs.
const FILTER_BYTES_MAX: usize = 4_096;

/// LDAP settings, with the preset's defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LdapConfig {
    /// Servers with the same data, in order of preference; at least one.
    pub urls: Vec<LdapUrl>,
    /// Kind of server.
    pub preset: LdapPreset,
    /// Name of the service account: a DN, or for Active Directory also `user@domain`.
    pub bind_dn: String,
    /// File with the service account's password.
    pub bind_password_file: PathBuf,
    /// Subtree with the users.
    pub base_dn: String,
    /// Subtree with the groups.
    pub group_base_dn: String,
    /// CA certificates for the servers, replacing the system trust store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Timeout for a password check on one server.
    pub timeout: TimeSpan,
    /// Interval between syncs.
    pub sync_interval: TimeSpan,
    /// Largest share of the synced accounts that one sync may disable.
    pub disable_percent_max: u64,
    /// Domain for groups without an address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_domain: Option<Domain>,
    /// Time for which an accepted password is trusted without asking a server.
    pub password_cache_lifetime: TimeSpan,
    /// Time for which the last accepted password stays valid while no LDAP server responds.
    pub outage_password_lifetime: TimeSpan,
    /// Maximum number of consecutive failed binds that the cluster makes for one account; 0 for no
    /// limit.
    pub failed_binds_max: u64,
    /// Time after which the LDAP server resets its count of failed binds.
    pub failed_binds_window: TimeSpan,
    /// Filter that selects users.
    pub user_filter: String,
    /// Filter that selects groups; empty if no groups are read.
    pub group_filter: String,
    /// Filter that selects disabled users, in addition to the preset's flags; may be empty.
    pub disabled_filter: String,
    /// Attribute with the ID that survives renames.
    pub id_attribute: String,
    /// Attributes with login names.
    pub login_attributes: Vec<String>,
    /// Attribute with the primary address.
    pub address_attribute: String,
    /// Attributes with secondary addresses.
    pub alias_attributes: Vec<String>,
    /// Attributes with the display name; the first one present is used.
    pub name_attributes: Vec<String>,
    /// Attribute with the storage quota; may be empty.
    pub quota_attribute: String,
    /// Attributes with the members of a group, as DNs or login names.
    pub member_attributes: Vec<String>,
}

/// Kind of LDAP server, which sets the default filters and attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LdapPreset {
    /// OpenLDAP, and other servers with the `inetOrgPerson` schema.
    OpenLdap,
    /// Microsoft Active Directory, and Samba as a domain controller.
    ActiveDirectory,
    /// FreeIPA and Red Hat Identity Management.
    FreeIpa,
}

/// Address of an LDAP server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LdapUrl {
    /// True for `ldaps://`.
    pub implicit_tls: bool,
    /// Host name in lower case, or IP address without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

/// Filters and attributes of a preset.
struct PresetDefaults {
    user_filter: &'static str,
    group_filter: &'static str,
    id: &'static str,
    logins: &'static [&'static str],
    aliases: &'static [&'static str],
    members: &'static [&'static str],
}

const PRESETS: &[(&str, LdapPreset)] = &[
    (LdapPreset::OpenLdap.name(), LdapPreset::OpenLdap),
    (
        LdapPreset::ActiveDirectory.name(),
        LdapPreset::ActiveDirectory,
    ),
    (LdapPreset::FreeIpa.name(), LdapPreset::FreeIpa),
];

impl LdapPreset {
    /// Name in the configuration.
    pub const fn name(self) -> &'static str {
        match self {
            LdapPreset::OpenLdap => "openldap",
            LdapPreset::ActiveDirectory => "active-directory",
            LdapPreset::FreeIpa => "freeipa",
        }
    }

    fn defaults(self) -> PresetDefaults {
        match self {
            LdapPreset::OpenLdap => PresetDefaults {
                user_filter: "(&(objectClass=inetOrgPerson)(mail=*))",
                group_filter: "(|(objectClass=groupOfNames)(objectClass=groupOfUniqueNames)\
                               (objectClass=posixGroup))",
                id: "entryUUID",
                logins: &["uid"],
                aliases: &["mailAlternateAddress", "mailLocalAddress", "mailAlias"],
                members: &["member", "uniqueMember", "memberUid"],
            },
            LdapPreset::ActiveDirectory => PresetDefaults {
                // Computers have the class "user" too, and contacts the category "person".
                user_filter: "(&(objectCategory=person)(objectClass=user)\
                              (|(mail=*)(proxyAddresses=*)))",
                group_filter: "(&(objectClass=group)(|(mail=*)(!(isCriticalSystemObject=TRUE))))",
                id: "objectGUID",
                logins: &["sAMAccountName", "userPrincipalName"],
                aliases: &["proxyAddresses"],
                members: &["member"],
            },
            LdapPreset::FreeIpa => PresetDefaults {
                user_filter: "(&(objectClass=inetOrgPerson)(mail=*))",
                group_filter: "(objectClass=ipaUserGroup)",
                id: "ipaUniqueID",
                logins: &["uid"],
                aliases: &["mailAlternateAddress"],
                members: &["member"],
            },
        }
    }
}

impl LdapUrl {
    /// Parses `ldaps://host`, `ldap://host:port` and the like.
    pub fn parse(text: &str) -> Result<LdapUrl, String> {
        let wrong = |why: &str| {
            format!("{text:?} {why}; expected a URL such as \"ldaps://ldap1.example.org\"")
        };
        let lower = text.trim().to_lowercase();
        let (implicit_tls, rest) = match lower.split_once("://") {
            Some(("ldaps", rest)) => (true, rest),
            Some(("ldap", rest)) => (false, rest),
            _ => return Err(wrong("starts with neither ldaps:// nor ldap://")),
        };
        let rest = rest.trim_end_matches('/');
        if rest.contains("://") {
            return Err(wrong("has several URLs, which must be separate strings"));
        }
        if rest.contains(['/', '?', '@']) {
            return Err(wrong(
                "has a DN or user, which belong in base_dn and bind_dn",
            ));
        }
        let (host, port) = match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)),
            None => (rest, Some(if implicit_tls { 636 } else { 389 })),
        };
        let port = port.ok_or_else(|| wrong("has an invalid port"))?;
        let in_brackets = host.strip_prefix('[').and_then(|ip| ip.strip_suffix(']'));
        let host = match (in_brackets, in_brackets.unwrap_or(host).parse::<IpAddr>()) {
            (None, Ok(ip @ IpAddr::V4(_))) => ip.to_string(),
            (Some(_), Ok(ip @ IpAddr::V6(_))) if ip.is_loopback() && !implicit_tls => {
                ip.to_string()
            }
            // The LDAP library cannot match a certificate against an IPv6 address.
            (_, Ok(_)) => {
                return Err(wrong(
                    "has an IPv6 address, but needs the host name in the server's certificate",
                ));
            }
            (_, Err(_)) => value::hostname(host.strip_suffix('.').unwrap_or(host))
                .map_err(|_| wrong("has no valid host name"))?
                .as_str()
                .to_owned(),
        };
        Ok(LdapUrl {
            implicit_tls,
            host,
            port,
        })
    }

    /// True if the server is on this host.
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }
}

impl fmt::Display for LdapUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, default_port) = match self.implicit_tls {
            true => ("ldaps", 636),
            false => ("ldap", 389),
        };
        match self.host.contains(':') {
            true => write!(f, "{scheme}://[{}]", self.host)?,
            false => write!(f, "{scheme}://{}", self.host)?,
        }
        match self.port == default_port {
            true => Ok(()),
            false => write!(f, ":{}", self.port),
        }
    }
}

impl Serialize for LdapUrl {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for LdapPreset {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// Reads the table and reports errors. Returns `None` if the table is absent or incomplete.
pub(super) fn read(section: &TableReader<'_, '_>) -> Option<LdapConfig> {
    let preset = section.get("preset", value::choice(PRESETS));
    let defaults = preset.unwrap_or(LdapPreset::OpenLdap).defaults();
    let filter = |key, default: &str, parse: fn(&str) -> Result<String, String>| {
        section.get_or(key, default.to_owned(), value::parsed_string(parse))
    };
    let one = |key, default: &str| {
        section.get_or(key, default.to_owned(), value::parsed_string(attribute))
    };
    let many = |key, default: &[&str]| {
        let default = default.iter().map(|name| (*name).to_owned()).collect();
        section.get_or(key, default, one_or_more(attribute))
    };
    let span = |key, default, min, max| section.get_or(key, default, value::span(min, max));
    let base_dn = section.get("base_dn", dn).unwrap_or_default();
    // A missing required key gets a placeholder, so that the other keys are still validated.
    let config = LdapConfig {
        urls: section.get("urls", urls).unwrap_or_default(),
        preset: preset.unwrap_or(LdapPreset::OpenLdap),
        bind_dn: section.get_or("bind_dn", String::new(), value::single_line),
        bind_password_file: section.get_or("bind_password_file", PathBuf::new(), value::path),
        group_base_dn: section.get_or("group_base_dn", base_dn.clone(), dn),
        base_dn,
        ca_file: section.get("ca_file", value::path),
        timeout: span("timeout", TimeSpan(Duration::from_secs(5)), "1s", "1m"),
        sync_interval: span("sync_interval", minutes(10), "1s", "1d"),
        disable_percent_max: section.get_or("disable_percent_max", 10, value::number(0, 100)),
        group_domain: section.get("group_domain", value::parsed_string(value::hostname)),
        password_cache_lifetime: span("password_cache_lifetime", minutes(5), "0s", "1d"),
        outage_password_lifetime: span("outage_password_lifetime", WEEK, "0s", "90d"),
        failed_binds_max: section.get_or("failed_binds_max", 4, value::number(0, 1_000)),
        failed_binds_window: span("failed_binds_window", minutes(30), "1s", "1d"),
        user_filter: filter("user_filter", defaults.user_filter, search_filter),
        group_filter: filter("group_filter", defaults.group_filter, optional_filter),
        disabled_filter: filter("disabled_filter", "", optional_filter),
        id_attribute: one("id_attribute", defaults.id),
        login_attributes: many("login_attributes", defaults.logins),
        address_attribute: one("address_attribute", "mail"),
        alias_attributes: many("alias_attributes", defaults.aliases),
        name_attributes: many("name_attributes", &["displayName", "cn"]),
        quota_attribute: section.get_or("quota_attribute", String::new(), optional_attribute),
        member_attributes: many("member_attributes", defaults.members),
    };
    section.report_unknown_keys();
    (section.exists() && has_required_keys(section)).then_some(config)
}

/// One week: covers a long weekend, plus a few days since the user's last login.
const WEEK: TimeSpan = minutes(7 * 24 * 60);

/// Reports each missing key. An invalid value has already been reported.
fn has_required_keys(section: &TableReader<'_, '_>) -> bool {
    const REQUIRED: [(&str, &str); 5] = [
        (
            "urls",
            "list the servers, such as urls = [\"ldaps://ldap1.example.org\"]",
        ),
        (
            "preset",
            "set it to \"openldap\", \"active-directory\" or \"freeipa\"",
        ),
        (
            "bind_dn",
            "name the service account, such as bind_dn = \"cn=mailrook,dc=example,dc=org\"",
        ),
        (
            "bind_password_file",
            "name a file that contains only the service account's password",
        ),
        (
            "base_dn",
            "name the subtree with the users, such as base_dn = \"dc=example,dc=org\"",
        ),
    ];
    let mut complete = true;
    for (name, remedy) in REQUIRED {
        if section.line_of(name).is_none() {
            let text = format!("{} is missing: {remedy}", section.full_key(name));
            section.reader.report(None, text);
            complete = false;
        }
    }
    complete
}

/// Reads a list of strings, or a single string as a list of one.
fn one_or_more<T>(
    parse: fn(&str) -> Result<T, String>,
) -> impl Fn(&TomlValue<'_, '_>) -> Result<Vec<T>, String> {
    move |value| match value.value.as_str() {
        Some(text) => Ok(vec![parse(text)?]),
        None => value::string_list(parse)(value),
    }
}

fn urls(value: &TomlValue<'_, '_>) -> Result<Vec<LdapUrl>, String> {
    let mut urls = Vec::new();
    for url in one_or_more(LdapUrl::parse)(value)? {
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    match urls.is_empty() {
        true => Err("expected at least one entry".to_owned()),
        false => Ok(urls),
    }
}

fn dn(value: &TomlValue<'_, '_>) -> Result<String, String> {
    let text = value::single_line(value)?;
    match text.split_once('=') {
        Some((name, _)) if attribute(name).is_ok() => Ok(text.trim().to_owned()),
        _ => Err(format!(
            "{text:?} is not a DN; expected one such as \"dc=example,dc=org\""
        )),
    }
}

/// Parses an attribute description (RFC 4512 §2.5).
fn attribute(text: &str) -> Result<String, String> {
    let name = text.trim();
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-.;".contains(&byte);
    match name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.bytes().all(fits) {
        true => Ok(name.to_owned()),
        false => Err(format!(
            "{text:?} is not an attribute name; expected one such as \"mail\""
        )),
    }
}

fn optional_attribute(value: &TomlValue<'_, '_>) -> Result<String, String> {
    match value::string(value)?.trim() {
        "" => Ok(String::new()),
        name => attribute(name),
    }
}

fn optional_filter(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Ok(String::new()),
        text => search_filter(text),
    }
}

/// Checks the parentheses of a filter (RFC 4515 §3); the LDAP client parses the rest. Like
/// `ldapsearch`, accepts blanks between the parts and a filter without its outer parentheses.
fn search_filter(text: &str) -> Result<String, String> {
    let wrong = |why: &str| {
        format!("{text:?} {why}; expected a filter such as \"(&(objectClass=person)(mail=*))\"")
    };
    if text.len() > FILTER_BYTES_MAX {
        return Err(format!("expected at most {FILTER_BYTES_MAX} bytes"));
    }
    if ["=%s", "=%u", "=%n", "%{"]
        .iter()
        .any(|variable| text.contains(variable))
    {
        return Err(wrong("has a variable, but must select all entries at once"));
    }
    let whole = match text.trim() {
        text if text.starts_with('(') => text.to_owned(),
        text => format!("({text})"),
    };
    let (mut filter, mut depth, mut in_item) = (String::new(), 0_usize, false);
    for c in whole.chars() {
        if c.is_whitespace() && !in_item {
            continue;
        }
        if depth == 0 && !filter.is_empty() {
            return Err(wrong("has text after its last closing parenthesis"));
        }
        match c {
            '(' => (depth, in_item) = (depth + 1, false),
            ')' => (depth, in_item) = (depth - 1, false),
            '&' | '|' | '!' => {}
            _ => in_item = true,
        }
        filter.push(c);
    }
    match (depth, filter.contains('=')) {
        (0, true) => Ok(filter),
        (0, false) => Err(wrong("compares nothing")),
        _ => Err(wrong("lacks a closing parenthesis")),
    }
}

#[cfg(test)]
mod tests;
