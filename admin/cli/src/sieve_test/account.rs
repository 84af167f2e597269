//! The account that a dry run simulates: a new account, plus the mailboxes given with `--mailbox`.

use mailrook_sieve::{Question, Store};
use mailrook_types::dot_levels::{DOT_LEVEL_TEXT, has_dot_level};
use mailrook_types::{Address, MailboxName, RecipientDelimiters, SpecialUse};

use super::{Arguments, spam::SpamStatus};

/// Mailboxes and address of the recipient.
pub(super) struct AssumedAccount<'a> {
    /// Mailboxes in addition to those of a new account. If empty, the account's mailboxes are
    /// treated as unknown.
    listed: &'a [MailboxName],
    /// Detail of the recipient, if that is a subaddress.
    detail: Option<&'a str>,
    pub delimiters: RecipientDelimiters,
    /// Address in `RCPT TO`.
    pub recipient: &'a Address,
    /// Spam verdict for the account's copy of the message.
    pub spam: SpamStatus,
}

/// Mailbox that a message would be stored in.
pub(super) struct Target {
    pub mailbox: String,
    pub is_created: bool,
    /// Reason why this mailbox was chosen, unless it is simply the one that the script names.
    pub note: Option<String>,
}

impl<'a> AssumedAccount<'a> {
    pub(super) fn new(arguments: &'a Arguments, recipient: &'a Address, spam: SpamStatus) -> Self {
        let (owner, splits) = (arguments.to.to_lowercase(), arguments.delimiter.splits(recipient));
        let own = splits.iter().find(|(user, _)| user.to_lowercase() == owner);
        AssumedAccount {
            listed: &arguments.mailbox,
            detail: own.or(splits.last()).map(|(_, detail)| *detail),
            delimiters: arguments.delimiter,
            recipient,
            spam,
        }
    }

    pub(super) fn answer(&self, question: &Question) -> bool {
        match question {
            Question::MailboxExists(name) => {
                MailboxName::parse(name).is_ok_and(|name| self.has(&name))
            }
            Question::SpecialUseExists { mailbox, attribute } => special_mailbox(attribute)
                .is_some_and(|special| mailbox.as_deref().is_none_or(|name| name == special)),
            Question::Duplicate(_) => false,
        }
    }

    pub(super) fn target(&self, store: &Store) -> Target {
        let existing =
            |mailbox: &str, note| Target { mailbox: mailbox.to_owned(), is_created: false, note };
        let default = self.default_mailbox();
        if store.keep {
            return existing(default, None);
        }
        if let Some(special) = store.special_use.as_deref().and_then(special_mailbox) {
            return existing(special, Some("chosen by its special use".to_owned()));
        }
        let fallback = |why| {
            let note = format!("instead of \"{}\": {why}", store.mailbox);
            existing(default, Some(note))
        };
        match MailboxName::parse(&store.mailbox) {
            Err(error) => fallback(error.to_string()),
            Ok(name) if self.has(&name) => existing(name.as_str(), None),
            Ok(name) if store.create && has_dot_level(&name) => fallback(DOT_LEVEL_TEXT.to_owned()),
            Ok(name) if store.create => Target {
                is_created: true,
                ..existing(name.as_str(), Some("created if it is missing".to_owned()))
            },
            Ok(name) if self.listed.is_empty() => {
                let note = format!("if this mailbox does not exist: {default}");
                existing(name.as_str(), Some(note))
            }
            Ok(_) => fallback("the mailbox does not exist, and there is no :create".to_owned()),
        }
    }

    fn has(&self, name: &MailboxName) -> bool {
        let mut special = SpecialUse::ALL.iter().map(|(_, attribute)| &attribute[1..]);
        let mut listed = self.listed.iter();
        name.is_inbox()
            || special.any(|special| special == name.as_str())
            || listed.any(|listed| listed == name || listed.is_below(name))
    }

    /// Target mailbox of `keep`: Junk for spam, the mailbox named by the subaddress, or INBOX.
    fn default_mailbox(&self) -> &'a str {
        if self.spam.is_spam {
            return "Junk";
        }
        let named = self.detail.and_then(|detail| {
            let names = || self.listed.iter().map(MailboxName::as_str);
            let exact = names().find(|name| *name == detail);
            exact.or_else(|| names().find(|name| name.to_lowercase() == detail.to_lowercase()))
        });
        named.unwrap_or("INBOX")
    }
}

/// Name of the mailbox that has this special use in a new account.
fn special_mailbox(attribute: &str) -> Option<&'static str> {
    Some(&SpecialUse::parse(attribute)?.attribute()[1..])
}
