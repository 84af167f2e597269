//! Display names of accounts.
//!
//! A name has two sources. The name in an account's link to its LDAP entry takes precedence; the
//! record that an administrator, an import or the user has set applies otherwise.
//!
//! This module knows no protocol in which a name is shown.

use std::{collections::HashMap, fmt, sync::Arc};

use futures::future::try_join;
use mailrook_meta::{
    PolicyChange, PolicyKey, PolicyKind, PolicySelection, PolicySubject, meta_list,
};
use mailrook_mime::fold_char;
use mailrook_shared_state::policies::{self as policies, Policy, PolicyCache, Stored};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError};
use mailrook_types::AccountId;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use unicode_normalization::{UnicodeNormalization, char::is_combining_mark};

/// Maximum length of a display name: 64 characters of any script (`ub-common-name`, RFC 5280).
pub const DISPLAY_NAME_BYTES_MAX: usize = 256;

/// Name of a person: one line of visible text, with single spaces between its words.
///
/// Quotes, angle brackets and the like are valid, so each output must quote the name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisplayName {
    name: Box<str>,
}

/// Reason why a text is not a display name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DisplayNameError {
    /// The text exceeds [`DISPLAY_NAME_BYTES_MAX`].
    #[error("a display name has at most {DISPLAY_NAME_BYTES_MAX} bytes")]
    TooLong,
    /// The text has a character that controls a terminal or reorders the text around the name.
    #[error("a display name cannot contain the control character U+{:04X}", u32::from(*.0))]
    Control(char),
}

/// An account's display name, with its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountName {
    /// The name.
    pub name: DisplayName,
    /// True if the name comes from LDAP, and can be changed only there.
    pub is_from_ldap: bool,
}

/// Cache of the display names of all accounts, for lists and searches.
pub struct DisplayNameCache {
    own: PolicyCache<DisplayName, NamesByAccount>,
    ldap: PolicyCache<LdapName, NamesByAccount>,
}

/// Display names of all accounts, from [`DisplayNameCache::get`].
pub struct DisplayNames {
    own: Arc<NamesByAccount>,
    ldap: Arc<NamesByAccount>,
}

/// Value that changes whenever a display name does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamesVersion([Option<Vec<u8>>; 2]);

type NamesByAccount = HashMap<AccountId, DisplayName>;

/// Link to an LDAP entry, reduced to the name. The account sync writes these records.
#[derive(Serialize, Deserialize)]
struct LdapName {
    #[serde(default)]
    name: Option<String>,
}

impl Policy for DisplayName {
    const KIND: PolicyKind = PolicyKind::DISPLAY_NAME;
}

impl Policy for LdapName {
    const KIND: PolicyKind = PolicyKind::LDAP_LINK;
}

impl DisplayName {
    /// Validates a name that somebody has typed, and normalises its spaces. Returns `None` for a
    /// blank text.
    pub fn parse(text: &str) -> Result<Option<DisplayName>, DisplayNameError> {
        if let Some(control) = text.trim().chars().find(|c| is_control(*c)) {
            return Err(DisplayNameError::Control(control));
        }
        let name = single_line(text);
        if name.len() > DISPLAY_NAME_BYTES_MAX {
            return Err(DisplayNameError::TooLong);
        }
        Ok(DisplayName::unless_blank(&name))
    }

    /// Converts a name from another system: drops control characters, and truncates the rest.
    /// Returns `None` if nothing visible remains.
    pub fn sanitize(text: &str) -> Option<DisplayName> {
        let name = single_line(text);
        let end = name.floor_char_boundary(DISPLAY_NAME_BYTES_MAX);
        DisplayName::unless_blank(name[..end].trim_end())
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.name
    }

    /// Returns the key of an account's record.
    pub fn key(account: AccountId) -> PolicyKey {
        PolicyKey::of(DisplayName::KIND, PolicySubject::Account(account))
    }

    /// Builds the change that sets or removes an account's name.
    pub fn change(account: AccountId, name: Option<&DisplayName>) -> PolicyChange {
        match name {
            Some(name) => policies::put(DisplayName::key(account), name),
            None => policies::delete(DisplayName::key(account)),
        }
    }

    /// Reads the name of one account.
    pub async fn read(
        directory: &dyn AccountDirectory,
        account: AccountId,
    ) -> Result<Option<AccountName>, StoreError> {
        let ldap = read_record::<LdapName>(directory, account);
        let (ldap, own) = try_join(ldap, read_record(directory, account)).await?;
        let ldap = ldap.and_then(LdapName::into_name);
        let is_from_ldap = ldap.is_some();
        Ok(ldap.or(own).map(|name| AccountName { name, is_from_ldap }))
    }

    fn unless_blank(name: &str) -> Option<DisplayName> {
        let is_blank = name.chars().all(|c| c == ' ' || is_zero_width(c));
        (!is_blank).then(|| DisplayName { name: name.into() })
    }
}

impl fmt::Display for DisplayName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.name)
    }
}

impl LdapName {
    fn into_name(self) -> Option<DisplayName> {
        DisplayName::sanitize(&self.name?)
    }
}

impl Default for DisplayNameCache {
    fn default() -> DisplayNameCache {
        DisplayNameCache {
            own: PolicyCache::new(|records| index(records, Some)),
            ldap: PolicyCache::new(|records| index(records, LdapName::into_name)),
        }
    }
}

impl DisplayNameCache {
    /// Returns the current names. They are listed again only after a change.
    pub async fn get(&self, directory: &dyn AccountDirectory) -> Result<DisplayNames, StoreError> {
        let (own, ldap) = try_join(self.own.get(directory), self.ldap.get(directory)).await?;
        Ok(DisplayNames { own, ldap })
    }
}

impl DisplayNames {
    /// Returns the name of an account.
    pub fn of(&self, account: AccountId) -> Option<&DisplayName> {
        self.ldap.get(&account).or_else(|| self.own.get(&account))
    }
}

impl NamesVersion {
    /// Reads the current version, which is local under a directory lease.
    pub async fn read(directory: &dyn AccountDirectory) -> Result<NamesVersion, StoreError> {
        let own = directory.setting(&DisplayName::KIND.version_setting()).await?;
        let ldap = directory.setting(&LdapName::KIND.version_setting()).await?;
        Ok(NamesVersion([own, ldap]))
    }
}

/// Visits all names, holding one page at a time. Of an account's two names, the later one applies.
pub async fn for_each_name(
    directory: &dyn AccountDirectory,
    mut visit: impl FnMut(AccountId, DisplayName) + Send,
) -> Result<(), StoreError> {
    visit_records::<DisplayName>(directory, Some, &mut visit).await?;
    visit_records(directory, LdapName::into_name, &mut visit).await
}

/// Removes case and accents from a name, an address or a search text, so that `muller` finds
/// `Müller`.
pub fn fold(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let letters = text.nfkd().filter(|c| !is_combining_mark(*c));
    letters.flat_map(fold_char).collect()
}

fn index<P>(records: Vec<Stored<P>>, name_of: fn(P) -> Option<DisplayName>) -> NamesByAccount {
    let named = records.into_iter().filter_map(|record| match record.key.owner {
        PolicySubject::Account(account) => Some((account, name_of(record.value)?)),
        _ => None,
    });
    named.collect()
}

async fn visit_records<P: Policy>(
    directory: &dyn AccountDirectory,
    name_of: fn(P) -> Option<DisplayName>,
    visit: &mut (impl FnMut(AccountId, DisplayName) + Send),
) -> Result<(), StoreError> {
    let setting = P::KIND.version_setting();
    if directory.setting(&setting).await?.is_none() {
        return Ok(());
    }
    let mut records = directory.list(meta_list::policies(PolicySelection::Kind(P::KIND)));
    while let Some(record) = records.next_record().await? {
        let record = Stored::<P>::try_from(record)?;
        if let PolicySubject::Account(account) = record.key.owner
            && let Some(name) = name_of(record.value)
        {
            visit(account, name);
        }
    }
    Ok(())
}

async fn read_record<P: Policy>(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<Option<P>, StoreError> {
    // The setting is cached, and spares a site without such records the query.
    let setting = P::KIND.version_setting();
    if directory.setting(&setting).await?.is_none() {
        return Ok(None);
    }
    let key = PolicyKey::of(P::KIND, PolicySubject::Account(account));
    let stored = policies::get::<P>(directory, key).await?;
    Ok(stored.map(|stored| stored.value))
}

/// Joins the words of `text` with single spaces. Control characters separate words.
fn single_line(text: &str) -> String {
    let words = text.split(|c| c == ' ' || c == '\u{a0}' || is_control(c));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    words.join(" ").trim().to_owned()
}

/// True for C0 and C1 controls, line and paragraph separators, and the bidirectional embeddings,
/// overrides and isolates (UAX #9 §2.1 to §2.5).
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// True for joiners and directional marks, which names in Persian, Hebrew and other scripts need.
fn is_zero_width(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Option<String>, DisplayNameError> {
        Ok(DisplayName::parse(text)?.map(|name| name.to_string()))
    }

    #[test]
    fn parse_keeps_punctuation_and_every_script() {
        for name in [
            "O'Neil, \"Bob\" <b@x.test>",
            "=1+1",
            "山田\u{3000}太郎",
            "علی\u{200c}رضا",
            &"é".repeat(128),
        ] {
            assert_eq!(parsed(name), Ok(Some(name.to_owned())));
        }
        assert_eq!(parsed(" Bob \u{a0} Stone\n"), Ok(Some("Bob Stone".into())));
        for blank in ["", " \t", "\u{200b} \u{200e}"] {
            assert_eq!(parsed(blank), Ok(None));
        }
    }

    #[test]
    fn parse_refuses_controls_and_long_names() {
        for control in ['\0', '\n', '\u{1b}', '\u{9b}', '\u{2028}', '\u{202e}'] {
            let error = DisplayNameError::Control(control);
            assert_eq!(parsed(&format!("a{control}b")), Err(error));
        }
        assert_eq!(parsed(&"a".repeat(257)), Err(DisplayNameError::TooLong));
    }

    #[test]
    fn sanitize_yields_a_valid_name() {
        let long = format!("{} é", "a".repeat(254));
        for (text, name) in
            [("Bob\r\nBcc: x", "Bob Bcc: x"), ("\u{202e}Bob", "Bob"), (long.as_str(), &long[..254])]
        {
            let sanitized = DisplayName::sanitize(text);
            assert_eq!(sanitized.as_ref().map(DisplayName::as_str), Some(name));
            assert_eq!(DisplayName::parse(name), Ok(sanitized));
        }
        assert_eq!(DisplayName::sanitize("\u{7}"), None);
    }

    #[test]
    fn record_keeps_its_format() {
        let name = DisplayName::sanitize("Bob Stone").unwrap();
        let golden = r#"{"name":"Bob Stone"}"#;
        assert_eq!(serde_json::to_string(&name).unwrap(), golden);
        assert_eq!(serde_json::from_str::<DisplayName>(golden).unwrap(), name);
    }
}
