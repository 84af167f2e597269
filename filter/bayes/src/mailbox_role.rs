//! Meaning of mailboxes for training. Many clients ignore special-use attributes and create their
//! own folders, so names count too.

use std::{collections::HashMap, iter::successors};

use mailrook_store_api::{Mailstore, StoreError};
use mailrook_types::{AccountId, MailboxId, MailboxName, SpecialUse};

/// Roles of all mailboxes of an account.
pub(crate) type MailboxRoles = HashMap<MailboxId, MailboxRole>;

/// Kind of mail that a mailbox holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MailboxRole {
    /// INBOX, Archive and the user's own folders.
    Ordinary,
    Junk,
    /// A folder such as `Junk/Checked` or `Work/Spam`. Filing into it is no report, because it
    /// could also be `Junk/False positives`.
    NearJunk,
    Trash,
    /// Sent and Drafts.
    Outgoing,
}

/// Reads the roles of an account's mailboxes. A deleted account has none.
pub(crate) async fn read_roles(
    store: &dyn Mailstore,
    account: AccountId,
) -> Result<MailboxRoles, StoreError> {
    let list = store.mailboxes(account).await?.unwrap_or_default();
    let declared: HashMap<MailboxName, SpecialUse> = (list.mailboxes.iter())
        .filter_map(|info| Some((info.name.clone(), info.special_use?)))
        .collect();
    Ok((list.mailboxes.iter()).map(|info| (info.status.id, role(&info.name, &declared))).collect())
}

fn role(name: &MailboxName, declared: &HashMap<MailboxName, SpecialUse>) -> MailboxRole {
    let is_main = declared.contains_key(name) || name.parent().is_none_or(|up| up.is_inbox());
    for level in successors(Some(name.clone()), MailboxName::parent) {
        match declared.get(&level).copied().or_else(|| usual_use(&level)) {
            Some(SpecialUse::Junk) if is_main && level == *name => return MailboxRole::Junk,
            Some(SpecialUse::Junk) => return MailboxRole::NearJunk,
            Some(SpecialUse::Trash) => return MailboxRole::Trash,
            Some(SpecialUse::Sent | SpecialUse::Drafts | SpecialUse::Scheduled) => {
                return MailboxRole::Outgoing;
            }
            Some(SpecialUse::Archive) | None => {}
        }
    }
    MailboxRole::Ordinary
}

fn usual_use(name: &MailboxName) -> Option<SpecialUse> {
    let last = name.as_str().rsplit(MailboxName::SEPARATOR).next()?;
    let last = last.to_lowercase();
    // A client that was set up for Courier or Cyrus keeps their prefix.
    let last = last.trim_start_matches("inbox.");
    // Too vague to get the attribute in a migration, but no source of ham.
    if matches!(last, "bin" | "deleted" | "gelöscht" | "bulk" | "quarantine") {
        return Some(SpecialUse::Trash);
    }
    (SpecialUse::USUAL_NAMES.into_iter())
        .find_map(|(special_use, names)| names.contains(&last).then_some(special_use))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_names_and_subfolders_have_roles() {
        let name = |text: &str| MailboxName::parse(text).unwrap();
        let declared = HashMap::from([(name("Mail/Bad"), SpecialUse::Junk)]);
        for (mailbox, expected) in [
            ("Mail/Bad", MailboxRole::Junk),
            ("SPAM", MailboxRole::Junk),
            ("INBOX/Spam", MailboxRole::Junk),
            ("INBOX.spam", MailboxRole::Junk),
            ("Mail/Bad/Checked", MailboxRole::NearJunk),
            ("Junk/Archive", MailboxRole::NearJunk),
            ("Work/Spam", MailboxRole::NearJunk),
            ("Deleted Messages", MailboxRole::Trash),
            ("Éléments supprimés/2020/May", MailboxRole::Trash),
            ("Sent Items", MailboxRole::Outgoing),
            ("Mail", MailboxRole::Ordinary),
            ("Lists/SpamAssassin", MailboxRole::Ordinary),
        ] {
            assert_eq!(role(&name(mailbox), &declared), expected, "{mailbox}");
        }
    }
}
