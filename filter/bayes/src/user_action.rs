//! Training labels implied by users' actions; see the table at [`JunkTrainer`](crate::JunkTrainer).

use std::collections::HashMap;

use mailrook_types::{FlagUpdate, Flags, MailboxId, SpecialUse, SystemFlags, TrainingLabel};

/// Special uses of an account's mailboxes.
pub(crate) type SpecialUses = HashMap<MailboxId, SpecialUse>;

/// Keywords with their labels. `$Junk` and `$NotJunk` are registered with IANA; Thunderbird and Apple Mail set the
/// others.
const KEYWORDS: [(&str, TrainingLabel); 5] = [
    ("$Junk", TrainingLabel::Junk),
    ("Junk", TrainingLabel::Junk),
    ("$NotJunk", TrainingLabel::Good),
    ("NotJunk", TrainingLabel::Good),
    ("NonJunk", TrainingLabel::Good),
];

/// Action of a user on messages.
#[derive(Clone, Debug)]
pub enum UserMailAction {
    /// The messages were appended to a mailbox.
    Appended,
    /// The messages were copied or moved from another mailbox.
    Copied {
        /// Source mailbox.
        from: MailboxId,
    },
    /// The messages' flags were changed.
    Flagged {
        /// Kind of the change.
        update: FlagUpdate,
        /// Flags that were changed.
        flags: Flags,
    },
}

/// Training label that a user action implies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ImpliedLabel {
    pub(crate) label: TrainingLabel,
    pub(crate) is_guess: bool,
}

impl ImpliedLabel {
    const JUNK: ImpliedLabel = ImpliedLabel {
        label: TrainingLabel::Junk,
        is_guess: false,
    };
    const GOOD: ImpliedLabel = ImpliedLabel {
        label: TrainingLabel::Good,
        is_guess: false,
    };
    const PROBABLY_GOOD: ImpliedLabel = ImpliedLabel {
        label: TrainingLabel::Good,
        is_guess: true,
    };
}

impl UserMailAction {
    /// True if the user action may imply a training label, so that the mailboxes' special-use
    /// attributes must be read.
    pub fn may_imply_label(&self) -> bool {
        match self {
            UserMailAction::Appended | UserMailAction::Copied { .. } => true,
            UserMailAction::Flagged { update, flags } => label_from_flags(*update, flags).is_some(),
        }
    }

    /// Returns the training label implied by the source and target mailboxes.
    pub(crate) fn implied_label(
        &self,
        special_uses: &SpecialUses,
        now: MailboxId,
    ) -> Option<ImpliedLabel> {
        let use_of = |mailbox| special_uses.get(&mailbox).copied();
        let from = match self {
            UserMailAction::Flagged { update, flags } => return label_from_flags(*update, flags),
            UserMailAction::Appended => None,
            UserMailAction::Copied { from } => Some(use_of(*from)),
        };
        match (from, use_of(now)) {
            (Some(Some(SpecialUse::Junk)), Some(SpecialUse::Junk)) => None,
            (_, Some(SpecialUse::Junk)) => Some(ImpliedLabel::JUNK),
            (_, Some(SpecialUse::Trash)) | (None, _) => None,
            (Some(Some(SpecialUse::Junk)), _) => Some(ImpliedLabel::GOOD),
            // Messages from Trash, Sent or Drafts imply no label.
            (Some(Some(SpecialUse::Trash | SpecialUse::Sent | SpecialUse::Drafts)), _) => None,
            (Some(_), Some(SpecialUse::Sent | SpecialUse::Drafts)) => None,
            (Some(_), _) => Some(ImpliedLabel::PROBABLY_GOOD),
        }
    }
}

pub(crate) fn label_from_flags(update: FlagUpdate, flags: &Flags) -> Option<ImpliedLabel> {
    if update == FlagUpdate::Remove {
        return None;
    }
    let is_set = |name: &str| {
        let mut keywords = flags.keywords.iter();
        keywords.any(|keyword| keyword.as_str().eq_ignore_ascii_case(name))
    };
    let mut labels = KEYWORDS
        .iter()
        .filter(|(name, _)| is_set(name))
        .map(|(_, label)| *label);
    match (labels.next(), labels.next_back()) {
        // RFC 9051 §2.3.2: both keywords together mean neither.
        (Some(TrainingLabel::Junk), Some(TrainingLabel::Good)) => None,
        (Some(TrainingLabel::Junk), _) => Some(ImpliedLabel::JUNK),
        (Some(TrainingLabel::Good), _) => Some(ImpliedLabel::GOOD),
        _ => flags
            .system
            .contains(SystemFlags::ANSWERED)
            .then_some(ImpliedLabel::PROBABLY_GOOD),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_action_implies_a_label_by_the_mailboxes() {
        let special_uses = [SpecialUse::Junk, SpecialUse::Trash, SpecialUse::Sent];
        let special_uses: SpecialUses = (1..).map(MailboxId).zip(special_uses).collect();
        let (junk, trash, sent) = (MailboxId(1), MailboxId(2), MailboxId(3));
        let (inbox, folder) = (MailboxId(8), MailboxId(9));
        for (from, to, meaning) in [
            (inbox, junk, Some(ImpliedLabel::JUNK)),
            (trash, junk, Some(ImpliedLabel::JUNK)),
            (junk, junk, None),
            (junk, inbox, Some(ImpliedLabel::GOOD)),
            (junk, trash, None),
            (inbox, trash, None),
            (trash, inbox, None),
            (inbox, folder, Some(ImpliedLabel::PROBABLY_GOOD)),
            (sent, folder, None),
            (inbox, sent, None),
        ] {
            let action = UserMailAction::Copied { from };
            assert_eq!(
                action.implied_label(&special_uses, to),
                meaning,
                "{from} to {to}"
            );
        }
        assert_eq!(
            UserMailAction::Appended.implied_label(&special_uses, junk),
            Some(ImpliedLabel::JUNK)
        );
        assert_eq!(
            UserMailAction::Appended.implied_label(&special_uses, inbox),
            None
        );
    }
}
