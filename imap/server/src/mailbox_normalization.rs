//! Unicode normalisation of mailbox names, so that "Entwürfe" is the same mailbox whether it comes
//! from macOS or another platform.
//!
//! New names are normalised to NFC, as RFC 9051 §5.1 requires through RFC 5198. Existing mailboxes
//! keep their names, and are found by either form.

use std::{borrow::Cow, sync::Arc};

use mailrook_store_api::{
    Mailstore,
    shard::{MailboxRef, MailboxStatus},
};
use mailrook_types::{AccountId, MailboxName};
use unicode_normalization::{IsNormalized, UnicodeNormalization, is_nfc_quick};

use crate::{command_result::CommandError, session::ImapSession};

/// Normalises a text to NFC.
pub(crate) fn to_nfc(text: &str) -> Cow<'_, str> {
    match text.is_ascii() || is_nfc_quick(text.chars()) == IsNormalized::Yes {
        true => Cow::Borrowed(text),
        false => text.nfc().collect::<String>().into(),
    }
}

/// Returns the leading ASCII characters of `text`: a prefix of every stored mailbox name that
/// equals or starts with `text` after normalisation.
pub(crate) fn stored_prefix(text: &str) -> &str {
    // The Kelvin sign and two other characters normalise to these, and may be stored unnormalised.
    let is_other = |c: char| !c.is_ascii() || matches!(c, 'K' | ';' | '`');
    &text[..text.find(is_other).unwrap_or(text.len())]
}

/// True if two mailbox names are equal after NFC normalisation.
pub(crate) fn is_same_in_nfc(one: &MailboxName, other: &MailboxName) -> bool {
    to_nfc(one.as_str()) == to_nfc(other.as_str())
}

impl ImapSession {
    /// Normalises the name of a new mailbox to NFC, except for the part that names an existing
    /// mailbox. Returns the stored name if the mailbox itself exists.
    pub(crate) async fn normalize_new_name(
        &mut self,
        account: AccountId,
        name: MailboxName,
    ) -> Result<MailboxName, CommandError> {
        if name.as_str().is_ascii() {
            return Ok(name);
        }
        let known = self.names_like(account, &name).await?;
        Ok(MailboxName::parse(&spelling(name.as_str(), &known))?)
    }

    /// Normalises a new mailbox name as if the mailbox `besides` did not exist.
    pub(crate) async fn normalize_new_name_except(
        &mut self,
        account: AccountId,
        name: MailboxName,
        besides: &MailboxName,
    ) -> Result<MailboxName, CommandError> {
        let mut known = self.names_like(account, &name).await?;
        known.retain(|known| known != besides);
        Ok(MailboxName::parse(&spelling(name.as_str(), &known))?)
    }

    /// Finds a mailbox by its name, or else by one that is equal after normalisation.
    pub(crate) async fn find_mailbox(
        &mut self,
        name: &MailboxName,
    ) -> Result<Option<(MailboxName, MailboxStatus)>, CommandError> {
        let account = self.account()?.id;
        self.find_mailbox_in(account, name).await
    }

    /// Finds a mailbox of any account, by its name or by one that is equal after normalisation.
    pub(crate) async fn find_mailbox_in(
        &mut self,
        account: AccountId,
        name: &MailboxName,
    ) -> Result<Option<(MailboxName, MailboxStatus)>, CommandError> {
        let store = Arc::clone(&self.context.store);
        let found = status(&*store, account, name.clone()).await?;
        if found.is_some() || name.as_str().is_ascii() {
            return Ok(found);
        }
        let normalized = to_nfc(name.as_str());
        let known = self.names_like(account, name).await?.into_iter();
        let mut same = known.filter(|known| to_nfc(known.as_str()) == normalized);
        match same.next() {
            Some(known) => status(&*store, account, known).await,
            None => Ok(None),
        }
    }

    /// Returns a superset of the stored mailbox names that are equivalent to `name` or to one of
    /// its non-ASCII ancestors.
    async fn names_like(
        &mut self,
        account: AccountId,
        name: &MailboxName,
    ) -> Result<Vec<MailboxName>, CommandError> {
        let store = Arc::clone(&self.context.store);
        let name = to_nfc(name.as_str());
        let list = store.mailboxes_by_prefix(account, stored_prefix(&name));
        let list = list.await?.unwrap_or_default();
        Ok(list.mailboxes.into_iter().map(|info| info.name).collect())
    }
}

async fn status(
    store: &dyn Mailstore,
    account: AccountId,
    name: MailboxName,
) -> Result<Option<(MailboxName, MailboxStatus)>, CommandError> {
    let mailbox = MailboxRef::Name(name.clone());
    let status = store.status(account, mailbox).await?;
    Ok(status.map(|status| (name, status)))
}

fn spelling(name: &str, known: &[MailboxName]) -> String {
    if known.iter().any(|known| known.as_str() == name) {
        return name.to_owned();
    }
    let name = to_nfc(name);
    let above = known.iter().filter_map(|known| {
        let rest = name.strip_prefix(&*to_nfc(known.as_str()))?;
        let is_above = rest.is_empty() || rest.starts_with(MailboxName::SEPARATOR);
        is_above.then_some((known.as_str(), rest))
    });
    // Use the nearest existing ancestor.
    match above.min_by_key(|(_, rest)| rest.len()) {
        Some((known, rest)) => format!("{known}{rest}"),
        None => name.into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_name_is_one_mailbox() {
        let (nfc, nfd) = ("Entw\u{fc}rfe", "Entwu\u{308}rfe");
        let known = |names: &[&str]| -> Vec<MailboxName> {
            let names = names.iter().map(|name| MailboxName::parse(name));
            names.collect::<Result<_, _>>().unwrap()
        };
        assert_eq!(spelling(nfd, &[]), nfc);
        assert_eq!(spelling(nfc, &known(&[nfd])), nfd);
        assert_eq!(spelling(nfd, &known(&[nfc])), nfc);
        // Created before this rule: both mailboxes stay, and each is found by its own name.
        assert_eq!(spelling(nfd, &known(&[nfc, nfd])), nfd);
        let (old, new) = (format!("{nfd}/{nfd}"), format!("{nfd}/{nfc}"));
        assert_eq!(spelling(&old, &known(&["x", nfd])), new);
        assert_eq!(spelling(&format!("{nfd}2"), &known(&[nfd])), format!("{nfc}2"));
    }
}
