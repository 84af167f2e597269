//! Mapping between the configuration and entries: the searches to send, and the users and groups
//! that their results describe.

use std::collections::HashSet;

use ldap3::{Scope, ldap_escape, parse_filter};
use mailrook_config::{ByteSize, LdapConfig, LdapPreset};
use mailrook_types::{Address, Date, Timestamp};

use crate::{
    Contact, EntryId, Group, User,
    connection::Search,
    entry::{Entry, printable},
};

/// Maximum length of an LDAP entry's ID; a UUID has 36 characters.
const ID_BYTES_MAX: usize = 128;

/// Maximum length of a login name; the same as for an address.
const LOGIN_BYTES_MAX: usize = 254;

/// Attributes of Active Directory whose value is a GUID of 16 bytes.
const GUID_ATTRIBUTES: [&str; 2] = ["objectGUID", "mS-DS-ConsistencyGuid"];

/// Bit `ACCOUNTDISABLE` of `userAccountControl`.
const ACCOUNT_DISABLE: i64 = 2;

/// Seconds from the Windows epoch (1601) to the Unix epoch.
const WINDOWS_EPOCH_OFFSET_SECS: i64 = 11_644_473_600;

/// Filter for the groups that Active Directory creates itself, such as Domain Users.
const BUILT_IN_GROUPS: &str = "(&(objectClass=group)(isCriticalSystemObject=TRUE))";

/// Attribute in which Exchange keeps the remote address of a contact.
const TARGET_ADDRESS: &str = "targetAddress";

const DAY_SECS: i64 = 86_400;

/// LDAP search filters and attribute names from the configuration.
pub(crate) struct Schema {
    pub config: LdapConfig,
    user_base: String,
    group_base: String,
    user_attributes: Vec<String>,
    group_attributes: Vec<String>,
    contact_attributes: Vec<String>,
}

impl Schema {
    /// Builds the schema from the configuration, and checks the syntax of the filters.
    pub fn new(config: &LdapConfig) -> Result<Schema, String> {
        for (key, filter) in [
            ("user_filter", &config.user_filter),
            ("group_filter", &config.group_filter),
            ("disabled_filter", &config.disabled_filter),
            ("contact_filter", &config.contact_filter),
        ] {
            if !filter.is_empty() && parse_filter(filter).is_err() {
                return Err(format!(
                    "ldap.{key} is not a valid filter (RFC 4515): {filter:?}; in a value, write \
                     \\28 and \\29 for parentheses, and \\5c for a backslash"
                ));
            }
        }
        let (of_users, of_groups): (&[&str], &[&str]) = match config.preset {
            LdapPreset::OpenLdap => (
                &["pwdAccountLockedTime", "pwdEndTime", "shadowExpire", "nsAccountLock"],
                &["cn", "mail"],
            ),
            LdapPreset::ActiveDirectory => (
                &["userAccountControl", "accountExpires", "objectSid", "primaryGroupID"],
                &["cn", "mail", "objectSid"],
            ),
            LdapPreset::FreeIpa => (&["nsAccountLock", "krbPrincipalExpiration"], &["cn", "mail"]),
        };
        let attributes = |fixed: &[&str], configured: &[&[String]]| {
            let mut names = vec![config.id_attribute.clone(), config.address_attribute.clone()];
            names.extend(config.alias_attributes.iter().cloned());
            names.extend(configured.concat());
            names.extend(fixed.iter().map(|name| (*name).to_owned()));
            let mut seen = HashSet::new();
            names.retain(|name| !name.is_empty() && seen.insert(name.to_ascii_lowercase()));
            names
        };
        let quota = std::slice::from_ref(&config.quota_attribute);
        let (logins, names) = (&config.login_attributes[..], &config.name_attributes[..]);
        let (members, senders) = (&config.member_attributes[..], &config.sender_attributes[..]);
        let of_contacts = [TARGET_ADDRESS, "mail"].map(str::to_owned);
        // Below FreeIPA's suffix, cn=compat repeats every user and cn=provisioning has deleted ones.
        let base = |dn: &str| match config.preset {
            LdapPreset::FreeIpa if dn.to_ascii_lowercase().starts_with("dc=") => {
                format!("cn=accounts,{dn}")
            }
            _ => dn.to_owned(),
        };
        Ok(Schema {
            user_base: base(&config.base_dn),
            group_base: base(&config.group_base_dn),
            user_attributes: attributes(of_users, &[logins, names, quota]),
            group_attributes: attributes(of_groups, &[members, senders]),
            contact_attributes: attributes(of_users, &[&of_contacts[..]]),
            config: config.clone(),
        })
    }

    /// Builds the search for users that match both `user_filter` and `filter`, which may be empty.
    pub fn users(&self, filter: &str) -> Search<'_> {
        self.entries(match filter {
            "" => self.config.user_filter.clone(),
            filter => format!("(&{filter}{})", self.config.user_filter),
        })
    }

    /// Search in the users' subtree that ignores `user_filter`.
    pub fn entries(&self, filter: String) -> Search<'_> {
        Search {
            base: &self.user_base,
            scope: Scope::Subtree,
            filter,
            attributes: &self.user_attributes,
        }
    }

    /// Search for the entry at the top of the users' subtree.
    pub fn base_entry(&self) -> Search<'_> {
        Search::entry(&self.user_base, std::slice::from_ref(&self.config.id_attribute))
    }

    /// Search for all groups; `None` if groups are not read.
    pub fn groups(&self) -> Option<Search<'_>> {
        (!self.config.group_filter.is_empty()).then(|| Search {
            base: &self.group_base,
            scope: Scope::Subtree,
            filter: self.config.group_filter.clone(),
            attributes: &self.group_attributes,
        })
    }

    /// Search for Active Directory's built-in groups; `None` for other servers. It starts at the
    /// domain's root, because they are usually outside the subtree with a site's own groups.
    pub fn built_in_groups(&self) -> Option<Search<'_>> {
        let lower = self.group_base.to_ascii_lowercase();
        let mut starts = lower.match_indices("dc=").map(|(at, _)| at);
        let root = starts.find(|at| *at == 0 || lower[..*at].trim_end().ends_with(','));
        (self.config.preset == LdapPreset::ActiveDirectory).then(|| Search {
            base: &self.group_base[root.unwrap_or(0)..],
            scope: Scope::Subtree,
            filter: BUILT_IN_GROUPS.to_owned(),
            attributes: &self.group_attributes,
        })
    }

    /// Search for all contacts; `None` if contacts are not read.
    pub fn contacts(&self) -> Option<Search<'_>> {
        (!self.config.contact_filter.is_empty()).then(|| Search {
            attributes: &self.contact_attributes,
            ..self.entries(self.config.contact_filter.clone())
        })
    }

    /// Filter for the entry with this ID.
    pub fn id_filter(&self, id: &EntryId) -> String {
        let guid = self.has_guids().then(|| parse_guid(&id.0)).flatten();
        let value = match guid {
            Some(bytes) => bytes.map(|byte| format!("\\{byte:02x}")).concat(),
            None => ldap_escape(id.0.as_str()).into_owned(),
        };
        format!("({}={value})", self.config.id_attribute)
    }

    /// Filter for the entries with this login name or address.
    pub fn login_filter(&self, login: &str) -> String {
        let (config, login) = (&self.config, ldap_escape(login.trim()));
        let item = |name: &String| match name.eq_ignore_ascii_case("proxyAddresses") {
            true => format!("({name}=smtp:{login})"),
            false => format!("({name}={login})"),
        };
        let mut items: Vec<String> = config.login_attributes.iter().map(item).collect();
        items.push(item(&config.address_attribute));
        items.extend(config.alias_attributes.iter().map(item));
        format!("(|{})", items.concat())
    }

    /// Reads the stable ID of an entry.
    pub fn id(&self, entry: &Entry) -> Result<EntryId, String> {
        let name = &self.config.id_attribute;
        let Some(value) = entry.values(name).next() else {
            return Err(format!(
                "the entry has no {name}, or the service account may not read it; check \
                 ldap.preset and ldap.id_attribute"
            ));
        };
        if let (true, Ok(guid)) = (self.has_guids(), value.try_into()) {
            return Ok(EntryId(format_guid(guid)));
        }
        if !(1..=ID_BYTES_MAX).contains(&value.len()) || !value.iter().all(u8::is_ascii_graphic) {
            return Err(format!(
                "{name} is not usable as an ID: expected 1 to {ID_BYTES_MAX} printable ASCII \
                 characters without spaces"
            ));
        }
        let text = String::from_utf8_lossy(value);
        Ok(EntryId(match parse_guid(&text) {
            Some(_) => text.to_ascii_lowercase(),
            None => text.into_owned(),
        }))
    }

    /// Reads a user from an LDAP entry, and reports each skipped value in `problems`.
    pub fn user(&self, id: EntryId, entry: &Entry, problems: &mut Vec<String>) -> User {
        let config = &self.config;
        let (address, aliases) = self.addresses(entry, &config.address_attribute, problems);
        let mut seen = HashSet::new();
        let logins = (config.login_attributes.iter())
            .flat_map(|name| entry.texts(name))
            .map(str::to_lowercase)
            .filter(|login| login.len() <= LOGIN_BYTES_MAX && !login.contains(char::is_control))
            .filter(|login| seen.insert(login.clone()))
            .collect();
        if config.preset == LdapPreset::ActiveDirectory
            && entry.number("userAccountControl").is_none()
        {
            let text = "the service account may not read userAccountControl, so the sync cannot \
                        tell whether the user is disabled";
            problems.push(text.to_owned());
        }
        let mut names = config.name_attributes.iter();
        User {
            id,
            dn: printable(&entry.dn),
            logins,
            address,
            aliases,
            name: names.find_map(|name| entry.texts(name).next().map(printable)),
            quota_bytes: self.quota(entry, problems),
            disabled: disabling_attribute(entry, Timestamp::now()).is_some(),
        }
    }

    /// Reads a group without its members, and reports each skipped value in `problems`.
    pub fn group(&self, id: EntryId, entry: &Entry, problems: &mut Vec<String>) -> Group {
        // Groups lack attributes such as userPrincipalName.
        let primary = match entry.texts(&self.config.address_attribute).next() {
            Some(_) => self.config.address_attribute.as_str(),
            None => "mail",
        };
        let (address, aliases) = self.addresses(entry, primary, problems);
        Group {
            name: printable(entry.texts("cn").next().unwrap_or(&id.0)),
            id,
            dn: printable(&entry.dn),
            address,
            aliases,
            members: Vec::new(),
            missing_members: Vec::new(),
            senders: None,
        }
    }

    /// Reads a contact; `None` if it is disabled, or lacks an ID or a valid address.
    pub fn contact(&self, entry: &Entry) -> Option<Contact> {
        if disabling_attribute(entry, Timestamp::now()).is_some() {
            return None;
        }
        let primary = match entry.texts(TARGET_ADDRESS).next() {
            Some(_) => TARGET_ADDRESS,
            None => "mail",
        };
        Some(Contact {
            id: self.id(entry).ok()?,
            dn: printable(&entry.dn),
            address: self.addresses(entry, primary, &mut Vec::new()).0?,
        })
    }

    fn has_guids(&self) -> bool {
        let is_id = |name: &&str| name.eq_ignore_ascii_case(&self.config.id_attribute);
        GUID_ATTRIBUTES.iter().any(is_id)
    }

    /// Returns the primary address and the aliases.
    fn addresses(
        &self,
        entry: &Entry,
        primary_attribute: &str,
        problems: &mut Vec<String>,
    ) -> (Option<Address>, Vec<Address>) {
        let aliases = self.config.alias_attributes.iter().map(String::as_str);
        let (mut first, mut marked, mut all) = (None, None, Vec::new());
        for name in std::iter::once(primary_attribute).chain(aliases) {
            for value in entry.texts(name) {
                // Values of proxyAddresses have a type, such as `smtp:`, `sip:` or `X500:`.
                let is_type = |kind: &str| kind.bytes().all(|byte| byte.is_ascii_alphanumeric());
                let typed = value.split_once(':').filter(|(kind, _)| is_type(kind));
                let (kind, text) = typed.unwrap_or(("smtp", value));
                if !kind.eq_ignore_ascii_case("smtp") {
                    continue;
                }
                match Address::parse(text.trim()) {
                    Ok(address) => {
                        if kind == "SMTP" {
                            marked.get_or_insert_with(|| address.clone());
                        }
                        if name == primary_attribute {
                            first.get_or_insert_with(|| address.clone());
                        }
                        all.push(address);
                    }
                    Err(error) => problems.push(format!(
                        "{name} {:?} is not a valid address: {}",
                        printable(value),
                        printable(&error.to_string())
                    )),
                }
            }
        }
        // Exchange marks the primary address with upper case; `mail` is only a copy of it.
        let primary = match primary_attribute.eq_ignore_ascii_case("mail") {
            true => marked.or(first),
            false if primary_attribute.eq_ignore_ascii_case("proxyAddresses") => marked.or(first),
            false => first,
        };
        let mut seen: HashSet<Address> = primary.iter().map(Address::to_lowercase).collect();
        all.retain(|address| seen.insert(address.to_lowercase()));
        (primary, all)
    }

    fn quota(&self, entry: &Entry, problems: &mut Vec<String>) -> Option<u64> {
        let name = &self.config.quota_attribute;
        let text = entry.texts(name).next()?;
        let bytes = text.parse::<u64>().ok();
        let bytes = bytes.or_else(|| ByteSize::parse(text).ok().map(|size| size.0));
        if bytes.is_none() {
            problems.push(format!(
                "{name} {:?} is not a quota; expected bytes, or a size such as 5G",
                printable(text)
            ));
        }
        bytes
    }
}

/// Returns the attribute by which the server marks a user as disabled or expired. A lockout after
/// wrong passwords does not count: anyone can cause one.
pub(crate) fn disabling_attribute(entry: &Entry, now: Timestamp) -> Option<&'static str> {
    let now = now.as_secs();
    let disables = |name: &&str| {
        let positive = || entry.number(name).filter(|number| *number > 0);
        let Some(text) = entry.texts(name).next() else {
            return false;
        };
        match *name {
            "userAccountControl" => entry.number(name).is_some_and(|n| n & ACCOUNT_DISABLE != 0),
            // In units of 100 ns; "never" is 0 or the largest number.
            "accountExpires" => positive()
                .is_some_and(|ticks| ticks / 10_000_000 - WINDOWS_EPOCH_OFFSET_SECS <= now),
            "nsAccountLock" => text.eq_ignore_ascii_case("true"),
            // The year 0 marks a lock that only an administrator sets and removes.
            "pwdAccountLockedTime" => text.starts_with("00000101"),
            "shadowExpire" => positive().is_some_and(|days| days <= now / DAY_SECS),
            _ => generalized_time(text).is_some_and(|end| end <= now),
        }
    };
    [
        "userAccountControl",
        "accountExpires",
        "nsAccountLock",
        "pwdAccountLockedTime",
        "shadowExpire",
        "pwdEndTime",
        "krbPrincipalExpiration",
    ]
    .into_iter()
    .find(disables)
}

/// Parses `YYYYMMDDHH[MM[SS]]` (RFC 4517 §3.3.13) into Unix time. Servers use UTC.
fn generalized_time(text: &str) -> Option<i64> {
    let digits = text.split(|c: char| !c.is_ascii_digit()).next()?;
    let pair = |at: usize| digits.get(at..at + 2)?.parse::<u8>().ok();
    let date = Date::new(digits.get(..4)?.parse().ok()?, pair(4)?, pair(6)?)?;
    let [hour, minute, second] = [8, 10, 12].map(|at| i64::from(pair(at).unwrap_or(0)));
    Some(date.days_since_epoch() * DAY_SECS + hour * 3_600 + minute * 60 + second)
}

/// Converts a GUID between its binary and textual byte order: the first three fields are
/// little-endian.
fn swap_guid_fields(mut bytes: [u8; 16]) -> [u8; 16] {
    for field in [0..4, 4..6, 6..8] {
        bytes[field].reverse();
    }
    bytes
}

fn format_guid(stored: [u8; 16]) -> String {
    let digits = hex::encode(swap_guid_fields(stored));
    let fields = [0..8, 8..12, 12..16, 16..20, 20..32];
    fields.map(|field| &digits[field]).join("-")
}

fn parse_guid(text: &str) -> Option<[u8; 16]> {
    let mut bytes = [0; 16];
    hex::decode_to_slice(text.replace('-', ""), &mut bytes).ok()?;
    Some(swap_guid_fields(bytes))
}
