//! Users' actions and their meaning; see the table at [`JunkTrainer`](crate::JunkTrainer).

use mailrook_types::{FlagUpdate, Flags, Keyword, MailboxId, SystemFlags, UidSet};

use crate::mailbox_role::MailboxRole;

/// `$Junk` and `$NotJunk` are registered with IANA; Thunderbird and Apple Mail set the others.
const JUNK_KEYWORDS: &[&str] = &["$Junk", "Junk"];
const NOT_JUNK_KEYWORDS: &[&str] = &["$NotJunk", "NotJunk", "NonJunk"];

/// True if setting the keyword reports a message as spam.
pub fn is_junk_keyword(keyword: &Keyword) -> bool {
    (JUNK_KEYWORDS.iter()).any(|name| keyword.as_str().eq_ignore_ascii_case(name))
}

/// Action of a user on messages.
#[derive(Clone, Copy, Debug)]
pub enum UserMailAction<'a> {
    /// The messages were appended to a mailbox.
    Appended,
    /// The messages were copied or moved from another mailbox.
    Copied {
        /// Source mailbox.
        from: MailboxId,
        /// UIDs in the source mailbox, in the order of the new ones.
        uids: &'a UidSet,
    },
    /// The messages' flags were changed. `\Seen` is ignored.
    Flagged {
        /// Kind of the change.
        update: FlagUpdate,
        /// Flags that were changed.
        flags: &'a Flags,
    },
    /// The owner opened one unread message or conversation. Not for "mark all read", bulk downloads
    /// or other users of a shared mailbox.
    Read,
}

impl UserMailAction<'_> {
    /// False if the action means nothing, whatever its messages and mailboxes.
    pub fn may_imply_label(&self) -> bool {
        match self {
            UserMailAction::Flagged { update, flags } => Intent::of_flags(*update, flags).is_some(),
            _ => true,
        }
    }
}

/// Meaning of an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intent {
    /// The message is spam.
    Report,
    /// The message is ham.
    Rescue,
    /// The message is ham if it counted as spam. The classifiers of Thunderbird and Apple Mail mark
    /// other mail in this way without the user.
    Dispute,
    /// An earlier report no longer holds.
    Withdraw,
    /// The message is ham if it was reported, or deleted in Junk: a client has moved it by APPEND.
    Reupload,
    /// The message is leaving Junk, and an APPEND may complete the move.
    Discard,
    /// The message is probably ham, if it stays.
    Keep,
}

impl Intent {
    pub(crate) fn of_move(from: MailboxRole, to: MailboxRole) -> Option<Intent> {
        use MailboxRole::{Junk, NearJunk, Ordinary, Trash};
        match (from, to) {
            (Junk, Junk) => None,
            (_, Junk) => Some(Intent::Report),
            (Junk | NearJunk, Ordinary) => Some(Intent::Rescue),
            (Junk | NearJunk, MailboxRole::Outgoing) | (Trash, Ordinary) => Some(Intent::Withdraw),
            (Ordinary, Ordinary) => Some(Intent::Keep),
            _ => None,
        }
    }

    pub(crate) fn of_flags(update: FlagUpdate, flags: &Flags) -> Option<Intent> {
        let has_any = |names: &[&str]| {
            flags.keywords.iter().any(|keyword| {
                (names.iter()).any(|name| keyword.as_str().eq_ignore_ascii_case(name))
            })
        };
        if update == FlagUpdate::Remove {
            return has_any(JUNK_KEYWORDS).then_some(Intent::Withdraw);
        }
        match (has_any(JUNK_KEYWORDS), has_any(NOT_JUNK_KEYWORDS)) {
            // RFC 9051 §2.3.2: both keywords together mean neither.
            (true, true) => None,
            (true, false) => Some(Intent::Report),
            (false, true) => Some(Intent::Dispute),
            (false, false) => {
                (flags.system.contains(SystemFlags::ANSWERED)).then_some(Intent::Keep)
            }
        }
    }

    /// Adapts the meaning of a flag change to the message's mailbox.
    pub(crate) fn in_mailbox(self, role: MailboxRole) -> Option<Intent> {
        match (self, role) {
            (Intent::Dispute, MailboxRole::Junk) => Some(Intent::Rescue),
            (Intent::Report, _) | (_, MailboxRole::Ordinary) => Some(self),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_action_implies_a_label_by_the_mailboxes() {
        use MailboxRole::{Junk, NearJunk, Ordinary, Outgoing, Trash};
        for (from, to, meaning) in [
            (Ordinary, Junk, Some(Intent::Report)),
            (Trash, Junk, Some(Intent::Report)),
            (Junk, Junk, None),
            (Junk, NearJunk, None),
            (Ordinary, NearJunk, None),
            (Junk, Ordinary, Some(Intent::Rescue)),
            (Junk, Trash, None),
            (Ordinary, Trash, None),
            (Trash, Ordinary, Some(Intent::Withdraw)),
            (Ordinary, Ordinary, Some(Intent::Keep)),
            (Outgoing, Ordinary, None),
            (Ordinary, Outgoing, None),
        ] {
            assert_eq!(Intent::of_move(from, to), meaning, "{from:?} to {to:?}");
        }
    }
}
