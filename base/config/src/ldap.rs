//! Table `[ldap]`: accounts, groups and passwords from an LDAP server or Active Directory.

use std::{fmt, net::IpAddr, path::PathBuf};

use mailrook_types::Domain;
use serde::{Serialize, Serializer};

use super::{
    declaration::settings,
    reader::{TableReader, TomlValue},
    value::{self, TimeSpan, boolean, choice, number, parsed_string, path, single_line, span},
};

/// Maximum length of a search filter: room for a few dozen group DNs.
const FILTER_BYTES_MAX: usize = 4_096;

settings! {
    /// Accounts, groups and passwords from an [LDAP](../guides/accounts/ldap.md) server or Active
    /// Directory. Disabled unless this table is present.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct LdapConfig for Optional("ldap") {
        /// Servers with the same data, in order of preference, as `ldaps://HOST[:PORT]` or
        /// `ldap://HOST[:PORT]`. The latter uses StartTLS, except on loopback without `ca_file`.
        urls: Vec<LdapUrl>, urls, required,
            shown(["ldaps://ldap1.example.org", "ldaps://ldap2.example.org"]), reloadable;
        /// Kind of server, which sets the defaults of the filters and attributes. The example
        /// configuration has those of `"openldap"`; `mailrook config show` prints yours.
        preset: LdapPreset = "openldap", choice(PRESETS), required, agree(Clients), reloadable;
        /// Service account that reads users and groups: a DN, or for Active Directory also
        /// `user@domain`.
        bind_dn: String, single_line, required, shown("cn=mailrook,dc=example,dc=org"), reloadable;
        /// File that contains only the service account's password; spaces are part of it.
        bind_password_file: PathBuf, path, required, shown("/etc/mailrook/ldap-password"),
            reloadable;
        /// Subtree with the users.
        base_dn: String, dn, required, agree(Clients), shown("dc=example,dc=org"), reloadable;
        /// Subtree with the groups.
        group_base_dn: String, dn, agree(Clients), default_is("`base_dn`"),
            shown("dc=example,dc=org"), reloadable => |_| base_dn.clone();
        /// PEM file of CA certificates for verifying the servers, replacing the system trust store.
        #[serde(skip_serializing_if = "Option::is_none")]
        ca_file: Option<PathBuf>, path, default_is("the system's CAs"),
            example("/etc/mailrook/ldap-ca.pem"), reloadable;
        /// Time that a server has to check a password before the next server is tried. During a
        /// sync, the timeout for each page of results is 12 times as long.
        timeout: TimeSpan = "5s", span("1s", "1m"), reloadable;
        /// Interval between syncs.
        sync_interval: TimeSpan = "10m", span("1s", "1d"), agree(Clients), reloadable;
        /// A sync [holds back](../guides/accounts/ldap.md#protection-against-mistakes) the loss of
        /// more than this percentage of the synced accounts, groups, main addresses or aliases.
        /// Users who are disabled in LDAP do not count. `100` turns the check off.
        disable_percent_max: u64 = 10, number(0, 100), agree(Clients), reloadable;
        /// Domain used to form an address for groups that have none in LDAP. Without it, such
        /// groups get no address.
        #[serde(skip_serializing_if = "Option::is_none")]
        group_domain: Option<Domain>, parsed_string(value::hostname), agree(Clients),
            example("groups.example.org"), reloadable;
        /// Time for which an accepted password is trusted without asking a server.
        password_cache_lifetime: TimeSpan = "5m", span("0s", "1d"), agree(Clients), reloadable;
        // Covers a long weekend, plus a few days since the user's last login.
        /// Time for which the last accepted password works while no server answers. `"0s"` disables
        /// this [fallback](../guides/accounts/ldap-logins.md#outages).
        outage_password_lifetime: TimeSpan = "7d", span("0s", "90d"), agree(Clients), reloadable;
        /// Protection against [lockouts](../guides/accounts/ldap-logins.md): maximum number of
        /// consecutive wrong passwords that the cluster sends to LDAP for one account; `0` for no
        /// limit. Keep it at least two below the server's lockout threshold.
        failed_binds_max: u64, number(0, 1_000), agree(Clients),
            default_is("`0` for `openldap`, otherwise `4`"), shown(0), reloadable
            => |_| if preset == LdapPreset::OpenLdap { 0 } else { 4 };
        /// Time after which the LDAP server resets its count of wrong passwords.
        failed_binds_window: TimeSpan = "30m", span("1s", "1d"), agree(Clients), reloadable;
        /// Filter that selects all users, without variables such as `%u`.
        user_filter: String, parsed_string(search_filter), agree(Clients),
            default_is("by preset"), shown((LdapPreset::OpenLdap.defaults().user_filter)),
            reloadable
            => |_| preset.defaults().user_filter.to_owned();
        /// Filter that selects all groups, without variables. If it is empty, no groups are read.
        group_filter: String, parsed_string(optional_filter), agree(Clients),
            default_is("by preset"), shown((LdapPreset::OpenLdap.defaults().group_filter)),
            reloadable
            => |_| preset.defaults().group_filter.to_owned();
        /// Filter that selects disabled users, in addition to those that the server marks as
        /// disabled or expired. If the server cannot evaluate the filter, the sync reports the
        /// problem and enables no account.
        disabled_filter: String = "", parsed_string(optional_filter), agree(Clients), reloadable;
        /// Attribute that identifies an entry across renames. Changing it later disconnects all
        /// accounts from their entries.
        id_attribute: String, parsed_string(attribute), agree(Clients),
            default_is("by preset"), shown((LdapPreset::OpenLdap.defaults().id)), reloadable
            => |_| preset.defaults().id.to_owned();
        /// Attributes with names that users may log in with, in addition to their address.
        login_attributes: Vec<String>, one_or_more(attribute), agree(Clients),
            default_is("by preset"), shown((LdapPreset::OpenLdap.defaults().logins)), reloadable
            => |_| strings(preset.defaults().logins);
        /// Attribute with the primary address; additional values become aliases.
        address_attribute: String = "mail", parsed_string(attribute), agree(Clients), reloadable;
        /// Attributes with aliases.
        alias_attributes: Vec<String>, one_or_more(attribute), agree(Clients),
            default_is("by preset"), shown((LdapPreset::OpenLdap.defaults().aliases)), reloadable
            => |_| strings(preset.defaults().aliases);
        /// Attributes with the display name; the first one present is used.
        name_attributes: Vec<String> = ["displayName", "cn"], one_or_more(attribute),
            agree(Clients), reloadable;
        /// Attribute with the storage quota, in bytes or with a unit, such as `5G`; a value of `0`
        /// means unlimited.
        quota_attribute: String = "", optional_attribute, agree(Clients), reloadable;
        /// Attributes with the members of a group, as DNs or login names.
        member_attributes: Vec<String>, one_or_more(attribute), agree(Clients),
            default_is("by preset"), shown((LdapPreset::OpenLdap.defaults().members)), reloadable
            => |_| strings(preset.defaults().members);
        /// Filter that selects the entries below `base_dn` that get their groups' mail at a [remote
        /// address](../guides/accounts/ldap.md#external-members). If it is empty, no group has such
        /// members.
        contact_filter: String = "", parsed_string(optional_filter), agree(Clients), reloadable;
        /// Attributes of a group that [restrict its
        /// senders](../guides/accounts/ldap.md#sender-restrictions), such as `authOrig`.
        sender_attributes: Vec<String> = [], one_or_more(attribute), agree(Clients), reloadable;
        /// Report each group with members who get no mail as a problem of the sync.
        report_missing_members: bool = true, boolean, reloadable;
    }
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
    (LdapPreset::ActiveDirectory.name(), LdapPreset::ActiveDirectory),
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
            return Err(wrong("has a DN or user, which belong in base_dn and bind_dn"));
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
        Ok(LdapUrl { implicit_tls, host, port })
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
    // A missing required key gets a placeholder, so that the other keys are still validated.
    let config = LdapConfig::read(section);
    (section.exists() && has_required_keys(section)).then_some(config)
}

fn strings(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Reports each missing key. An invalid value has already been reported.
fn has_required_keys(section: &TableReader<'_, '_>) -> bool {
    const REQUIRED: [(&str, &str); 5] = [
        ("urls", "list the servers, such as urls = [\"ldaps://ldap1.example.org\"]"),
        ("preset", "set it to \"openldap\", \"active-directory\" or \"freeipa\""),
        (
            "bind_dn",
            "name the service account, such as bind_dn = \"cn=mailrook,dc=example,dc=org\"",
        ),
        ("bind_password_file", "name a file that contains only the service account's password"),
        ("base_dn", "name the subtree with the users, such as base_dn = \"dc=example,dc=org\""),
    ];
    let mut complete = true;
    for (name, remedy) in REQUIRED {
        if section.line_of(name).is_none() {
            let text = format!("{} is missing: {remedy}", section.full_key(name));
            section.reader.report_conflict(None, text);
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
    let text = single_line(value)?;
    match text.split_once('=') {
        Some((name, _)) if attribute(name).is_ok() => Ok(text.trim().to_owned()),
        _ => Err(format!("{text:?} is not a DN; expected one such as \"dc=example,dc=org\"")),
    }
}

/// Parses an attribute description (RFC 4512 §2.5).
fn attribute(text: &str) -> Result<String, String> {
    let name = text.trim();
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-.;".contains(&byte);
    match name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.bytes().all(fits) {
        true => Ok(name.to_owned()),
        false => Err(format!("{text:?} is not an attribute name; expected one such as \"mail\"")),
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
    if ["=%s", "=%u", "=%n", "%{"].iter().any(|variable| text.contains(variable)) {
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
