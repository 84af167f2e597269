//! Losses that the administrator has agreed to, one by one.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::SyncItem;

/// Maximum size of an account's exceptions, which must fit into one table row.
const BYTES_MAX: usize = 64 << 10;

/// Prefix of the accepted item that holds a number of lost messages.
const LOSS: &str = "loss of ";

/// Accepted item that detaches an account from those with which it shares folders.
const SHARING: &str = "sharing";

/// Exceptions for one account. Callers may persist them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exceptions {
    /// Folders that are skipped with their subfolders, by their names on the old server.
    pub(crate) excluded: BTreeSet<String>,
    /// Items whose failure is only a note, as [`item_key`] spells them.
    accepted: BTreeSet<String>,
    /// True if a pass may remove any number of messages.
    pub accepts_removal: bool,
    /// True if the spam filter must not be trained on the account's mail.
    pub skips_training: bool,
}

impl Exceptions {
    /// Skips a folder of the old server, and its subfolders.
    ///
    /// # Errors
    /// The folder is INBOX, or there are too many exceptions.
    pub fn exclude(&mut self, folder: &str) -> Result<(), String> {
        if folder.is_empty() || folder.eq_ignore_ascii_case("INBOX") {
            return Err(format!("cannot exclude {folder:?}; expected a folder other than INBOX"));
        }
        self.require_room(folder)?;
        self.excluded.insert(folder.to_owned());
        Ok(())
    }

    /// Accepts `removal`, `sharing`, or the failure of an item that is spelled as in a report. Its quotation
    /// marks are optional.
    ///
    /// # Errors
    /// The text names no item, or there are too many exceptions.
    pub fn accept(&mut self, item: &str) -> Result<(), String> {
        if item == "removal" {
            self.accepts_removal = true;
            return Ok(());
        }
        let starts = ["UID ", "folder ", "ACL of ", "Sieve script", "subscriptions", "POP3 UIDLs"];
        let is_word = ["quota", SHARING].contains(&item);
        if !is_word && !starts.iter().any(|start| item.starts_with(start)) {
            return Err(format!(
                "cannot accept {item:?}; expected \"removal\", \"sharing\", or an item that `mailrook migrate \
                 status` lists as not copied, such as 'UID 7 in \"INBOX\"'"
            ));
        }
        self.require_room(item)?;
        self.accepted.insert(item_key(item));
        Ok(())
    }

    /// Narrows the consent to any removal to the `lost` messages that its pass has retained.
    pub fn limit_removal(&mut self, lost: u64) {
        let lost = self.accepted_loss().saturating_add(lost);
        self.accepts_removal = false;
        self.accepted.retain(|item| !item.starts_with(LOSS));
        self.accepted.insert(format!("{LOSS}{lost}"));
    }

    /// True if the account may be cut over apart from those with which it shares folders.
    pub fn accepts_separation(&self) -> bool {
        self.accepted.contains(SHARING)
    }

    pub(crate) fn accepted_loss(&self) -> u64 {
        let count = self.accepted.iter().find_map(|item| item.strip_prefix(LOSS));
        count.and_then(|count| count.parse().ok()).unwrap_or(0)
    }

    pub(crate) fn is_accepted(&self, item: &SyncItem) -> bool {
        self.accepted.contains(&item_key(&item.to_string()))
    }

    pub(crate) fn is_excluded(&self, folder: &str, delimiter: Option<u8>) -> bool {
        self.excluded.iter().any(|top| is_within(folder, top, delimiter))
    }

    fn require_room(&self, text: &str) -> Result<(), String> {
        let used: usize = self.excluded.iter().chain(&self.accepted).map(String::len).sum();
        match used + text.len() <= BYTES_MAX {
            true => Ok(()),
            false => Err(format!("an account's exceptions are limited to {BYTES_MAX} bytes")),
        }
    }
}

/// True if `folder` is `top` or one of its subfolders.
pub(crate) fn is_within(folder: &str, top: &str, delimiter: Option<u8>) -> bool {
    let rest = folder.strip_prefix(top);
    rest.is_some_and(|rest| rest.is_empty() || rest.as_bytes().first() == delimiter.as_ref())
}

/// Drops the quotation marks, as a shell may have done.
fn item_key(item: &str) -> String {
    item.replace('"', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_exceptions_keep_their_wording() {
        let golden = ["UID 7 in INBOX", "loss of 12", "sharing"].map(str::to_owned);
        let stored = Exceptions { accepted: golden.into(), ..Exceptions::default() };
        assert_eq!((stored.accepted_loss(), stored.accepts_separation()), (12, true));
        assert!(stored.is_accepted(&SyncItem::Message { folder: "INBOX".to_owned(), uid: 7 }));

        let mut written = stored.clone();
        written.limit_removal(0);
        assert_eq!(written, stored);
    }
}
