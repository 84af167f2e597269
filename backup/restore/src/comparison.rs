//! Comparison of a backed-up account with the live one, to find missing messages.
//!
//! Messages are equal if their bytes are equal, and each live copy matches at most one backed-up
//! copy. Copies are first matched within their mailbox. Only an unmatched live copy can indicate a
//! move, so a deleted folder of copies counts as missing even if INBOX has the same messages. A
//! message in the trash counts as missing, because that is how most clients delete. Ids only
//! distinguish equal messages, because a restored message gets a new id.

use std::{
    collections::{HashMap, HashSet},
    hash::Hash,
};

/// Identity of a message for comparison.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct MessageMark {
    /// Message ID within the account.
    pub(super) id: String,
    /// Digest of the message's contents.
    pub(super) digest: String,
}

/// Messages in the live account.
#[derive(Default)]
pub(super) struct PresentMessages {
    /// Names of the live mailboxes, each mapped to true if that mailbox is the trash.
    mailboxes: HashMap<String, bool>,
    /// Number of copies of each live message, by mailbox, message id and digest.
    by_mark: HashMap<(String, MessageMark), usize>,
    /// Number of copies of each live message, by mailbox and digest.
    by_digest: HashMap<(String, String), usize>,
    /// Number of copies of each live message outside the trash, by digest.
    filed: HashMap<String, usize>,
}

/// Result of looking up a backed-up message in the live account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Here,
    /// The message is in another mailbox.
    Moved,
    Missing,
}

impl PresentMessages {
    /// Adds a mailbox of the live account, with its messages.
    pub(super) fn add(&mut self, mailbox: &str, is_trash: bool, marks: Vec<MessageMark>) {
        self.mailboxes.insert(mailbox.to_owned(), is_trash);
        for mark in marks {
            if !is_trash {
                *self.filed.entry(mark.digest.clone()).or_default() += 1;
            }
            *self.by_digest.entry((mailbox.to_owned(), mark.digest.clone())).or_default() += 1;
            *self.by_mark.entry((mailbox.to_owned(), mark)).or_default() += 1;
        }
    }

    /// True if no live message was added, so that every backed-up message is missing.
    pub(super) fn is_empty(&self) -> bool {
        self.by_digest.is_empty()
    }

    /// Returns the digests of all messages that were added.
    pub(super) fn into_digests(self) -> HashSet<String> {
        self.by_digest.into_keys().map(|(_, digest)| digest).collect()
    }

    /// Excludes these messages from all mailboxes, so that they do not match another message with
    /// the same bytes.
    pub(super) fn exclude(&mut self, marks: &HashSet<MessageMark>) {
        let copies = self.by_mark.extract_if(|(_, mark), _| marks.contains(mark));
        for ((mailbox, mark), count) in copies.collect::<Vec<_>>() {
            for _ in 0..count {
                self.take_from(&mailbox, &mark);
            }
        }
    }

    /// Looks up each backed-up message in the live account. The result has the same shape as `had`.
    pub(super) fn compare(mut self, had: &[(String, Vec<MessageMark>)]) -> Vec<Vec<Presence>> {
        let missing =
            |(_, marks): &(String, Vec<MessageMark>)| vec![Presence::Missing; marks.len()];
        let mut found: Vec<Vec<Presence>> = had.iter().map(missing).collect();
        let mut pass = |result, matches: &mut dyn FnMut(&str, &MessageMark) -> bool| {
            for ((mailbox, marks), found) in had.iter().zip(&mut found) {
                for (mark, presence) in marks.iter().zip(found) {
                    if *presence == Presence::Missing && matches(mailbox, mark) {
                        *presence = result;
                    }
                }
            }
        };
        pass(Presence::Here, &mut |mailbox, mark| {
            take(&mut self.by_mark, &(mailbox.to_owned(), mark.clone()))
                && self.take_from(mailbox, mark)
        });
        pass(Presence::Here, &mut |mailbox, mark| self.take_from(mailbox, mark));
        // Of two copies, the one in a deleted mailbox is less likely to be the one that was moved.
        pass(Presence::Moved, &mut |mailbox, mark| {
            self.mailboxes.contains_key(mailbox) && take(&mut self.filed, &mark.digest)
        });
        pass(Presence::Moved, &mut |_, mark| take(&mut self.filed, &mark.digest));
        found
    }

    /// Marks one unmatched live copy of a message in a mailbox as matched, if there is one.
    fn take_from(&mut self, mailbox: &str, mark: &MessageMark) -> bool {
        let is_here = take(&mut self.by_digest, &(mailbox.to_owned(), mark.digest.clone()));
        if is_here && self.mailboxes.get(mailbox) == Some(&false) {
            take(&mut self.filed, &mark.digest);
        }
        is_here
    }
}

fn take<K: Eq + Hash>(counts: &mut HashMap<K, usize>, key: &K) -> bool {
    match counts.get_mut(key) {
        Some(count) if *count > 0 => {
            *count -= 1;
            true
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{
        MessageMark,
        Presence::{self, Here, Missing, Moved},
        PresentMessages,
    };

    /// Compares mailboxes whose messages are written as `id:digest`.
    fn compare(had: &[(&str, &str)], has: &[(&str, &str)]) -> Vec<Vec<Presence>> {
        let marks = |text: &str| -> Vec<MessageMark> {
            let pairs = text.split_whitespace().map(|mark| mark.split_once(':').unwrap());
            let mark = |(id, digest): (&str, &str)| MessageMark {
                id: id.to_owned(),
                digest: digest.to_owned(),
            };
            pairs.map(mark).collect()
        };
        let mut present = PresentMessages::default();
        for (name, text) in has {
            present.add(name, *name == "Trash", marks(text));
        }
        let had: Vec<_> = had.iter().map(|(name, text)| (name.to_string(), marks(text))).collect();
        present.compare(&had)
    }

    #[test]
    fn what_was_filed_elsewhere_is_not_missing() {
        // Message 4 was restored before, and id 5 was reused.
        let has = [("INBOX", "1:a 9:d 5:other"), ("Work", "2:b"), ("Trash", "3:c")];
        let found = compare(&[("INBOX", "1:a 2:b 3:c 4:d 5:e")], &has);
        assert_eq!(found, [[Here, Moved, Missing, Here, Missing]]);
        assert_eq!(compare(&[("Trash", "3:c")], &has), [[Here]]);
    }

    #[test]
    fn an_account_is_empty_until_a_mailbox_has_a_message() {
        let mut present = PresentMessages::default();
        present.add("INBOX", false, Vec::new());
        assert!(present.is_empty());
        let (id, digest) = ("1".to_owned(), "a".to_owned());
        present.add("Trash", true, vec![MessageMark { id, digest }]);
        assert!(!present.is_empty());
    }

    #[test]
    fn equal_messages_are_counted() {
        let found = compare(&[("INBOX", "1:a 2:a 3:a")], &[("INBOX", "2:a")]);
        assert_eq!(found, [[Missing, Here, Missing]]);
    }

    #[test]
    fn deleted_folder_of_copies_is_missing() {
        let had = [("Alpha", "1:a 2:b"), ("INBOX", "1:a 2:b")];
        let found = compare(&had, &[("INBOX", "1:a"), ("Archive", "2:b")]);
        assert_eq!(found, [[Missing, Missing], [Here, Moved]]);
    }

    #[test]
    fn restored_and_then_filed_message_is_not_restored_again() {
        let found = compare(&[("INBOX", "1:a")], &[("INBOX", ""), ("Work", "9:a")]);
        assert_eq!(found, [[Moved]]);
    }
}
