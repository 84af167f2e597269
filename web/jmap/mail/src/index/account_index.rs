//! Index of an account's emails.

use std::collections::{BTreeSet, HashMap};

use mailrook_store_api::{
    MessageSet,
    shard::{EmailLocation, EmailRecord},
};
use mailrook_types::{MailboxId, MessageId, ModSeq, SystemFlags, ThreadId, Timestamp, Uid};
use rustc_hash::FxHashSet;

use super::interner::{InternedId, InternedSet, Interner};

/// The index is compacted when removed emails make up 1/`REMOVED_SHARE` of its rows.
const REMOVED_SHARE: usize = 4;

/// Index of an account's emails at a MODSEQ.
#[derive(Debug)]
pub(crate) struct AccountIndex {
    /// All changes up to this MODSEQ are included.
    pub(crate) modseq: ModSeq,
    /// Rows in ascending order of message id. A removed email keeps its row, without mailboxes.
    rows: Vec<EmailRow>,
    /// Indexes of the rows whose email is in a mailbox, sorted by time of receipt and message id.
    by_received: Vec<u32>,
    mailboxes: Interner<Vec<MailboxId>>,
    /// Keywords in lower case, sorted.
    keywords: Interner<Vec<Box<str>>>,
    /// Number of single removals from `by_received`, each of which takes linear time.
    #[cfg(test)]
    order_removals: usize,
}

/// Email in an index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EmailRow {
    pub(crate) message: MessageId,
    pub(crate) thread: ThreadId,
    pub(crate) received: Timestamp,
    pub(crate) size: u32,
    /// UID of the email in the first mailbox that holds it.
    pub(crate) uid: Uid,
    /// Mailboxes in which the email is visible to JMAP, that is, not flagged `\Deleted`.
    mailboxes: InternedId,
    keywords: InternedId,
    pub(crate) system: SystemFlags,
}

impl Default for AccountIndex {
    fn default() -> AccountIndex {
        AccountIndex::new(ModSeq::ZERO, Vec::new())
    }
}

impl AccountIndex {
    /// Index of all emails of an account.
    pub(crate) fn new(
        modseq: ModSeq,
        emails: impl IntoIterator<Item = EmailRecord>,
    ) -> AccountIndex {
        let mut index = AccountIndex {
            modseq,
            rows: Vec::new(),
            by_received: Vec::new(),
            mailboxes: Interner::default(),
            keywords: Interner::default(),
            #[cfg(test)]
            order_removals: 0,
        };
        // The first interned set is the empty one, used by removed emails.
        index.mailboxes.intern(Vec::new());
        for email in emails {
            let row = index.row(&email);
            index.rows.push(row);
        }
        index.sort();
        index
    }

    /// Updates the index to `modseq`. `changed` contains all emails changed since, except those in
    /// `destroyed`.
    pub(crate) fn apply(
        &mut self,
        modseq: ModSeq,
        changed: &[EmailRecord],
        destroyed: &[MessageId],
    ) {
        self.modseq = modseq;
        let mut late = Vec::new();
        for email in changed {
            let row = self.row(email);
            match self.place(email.message) {
                // Removing and reinserting the row would shift all newer ones twice.
                Ok(at) if self.has_same_order(&self.rows[at], &row) => self.rows[at] = row,
                Ok(at) => {
                    let at = at as u32;
                    self.remove_from_order(at);
                    self.rows[at as usize] = row;
                    self.add_to_order(at);
                }
                Err(at) if at == self.rows.len() => {
                    self.rows.push(row);
                    self.add_to_order(at as u32);
                }
                // Ids only increase, so this email was previously hidden.
                Err(_) => late.push(row),
            }
        }
        for message in destroyed {
            if let Ok(at) = self.place(*message) {
                self.remove_from_order(at as u32);
                self.rows[at].mailboxes = self.mailboxes.intern(Vec::new());
            }
        }
        let removed = self.rows.len() - self.by_received.len();
        if !late.is_empty() || removed > self.rows.len() / REMOVED_SHARE {
            self.rows.append(&mut late);
            self.sort();
        }
    }

    /// Drops the rows of removed emails, and rebuilds the order by time of receipt.
    fn sort(&mut self) {
        let removed = self.mailboxes.intern(Vec::new());
        self.rows.retain(|row| row.mailboxes != removed);
        self.rows.sort_by_key(|row| row.message);
        let rows = &self.rows;
        self.by_received = (0..u32::try_from(rows.len()).unwrap_or(u32::MAX)).collect();
        // Already mostly sorted, because messages arrive in id order.
        self.by_received.sort_by_key(|at| order_key(&rows[*at as usize]));
    }

    /// Binary search for an email's row, or its insertion point.
    fn place(&self, message: MessageId) -> Result<usize, usize> {
        self.rows.binary_search_by_key(&message, |row| row.message)
    }

    fn order_place(&self, at: u32) -> usize {
        let key = order_key(&self.rows[at as usize]);
        self.by_received.partition_point(|other| order_key(&self.rows[*other as usize]) < key)
    }

    fn add_to_order(&mut self, at: u32) {
        if self.has_mailboxes(&self.rows[at as usize]) {
            let place = self.order_place(at);
            self.by_received.insert(place, at);
        }
    }

    fn remove_from_order(&mut self, at: u32) {
        let place = self.order_place(at);
        if self.by_received.get(place) == Some(&at) {
            self.by_received.remove(place);
            #[cfg(test)]
            {
                self.order_removals += 1;
            }
        }
    }

    /// True if replacing one row with the other leaves `by_received` unchanged.
    fn has_same_order(&self, old: &EmailRow, new: &EmailRow) -> bool {
        order_key(old) == order_key(new) && self.has_mailboxes(old) == self.has_mailboxes(new)
    }

    fn has_mailboxes(&self, row: &EmailRow) -> bool {
        !self.mailboxes.get(row.mailboxes).is_empty()
    }

    fn row(&mut self, email: &EmailRecord) -> EmailRow {
        let mut copies: Vec<&EmailLocation> = visible_copies(email).collect();
        copies.sort_by_key(|copy| (copy.mailbox, copy.uid));
        let uid = copies.first().map_or(Uid::MIN, |copy| copy.uid);
        let mut mailboxes: Vec<MailboxId> = copies.iter().map(|copy| copy.mailbox).collect();
        mailboxes.dedup();
        let (system, keywords) = merged_flags(email);
        EmailRow {
            message: email.message,
            thread: email.thread,
            received: email.received,
            size: email.size,
            uid,
            mailboxes: self.mailboxes.intern(mailboxes),
            keywords: self.keywords.intern(keywords),
            system,
        }
    }

    /// Emails by time of receipt, the oldest first.
    pub(crate) fn by_received(
        &self,
    ) -> impl DoubleEndedIterator<Item = &EmailRow> + ExactSizeIterator {
        self.by_received.iter().map(|at| &self.rows[*at as usize])
    }

    /// Like [`AccountIndex::by_received`] for some emails, without visiting the others.
    pub(crate) fn select_by_received(&self, messages: &MessageSet) -> Vec<&EmailRow> {
        let (mut selected, mut rest) = (Vec::<&EmailRow>::new(), &self.rows[..]);
        for &(first, last) in messages.ranges() {
            // Ids are distinct, so their difference bounds the distance between two rows.
            let distance = rest.first().map_or(0, |row| first.saturating_sub(row.message.0));
            let near = &rest[..distance.min(rest.len() as u64) as usize];
            rest = &rest[near.partition_point(|row| row.message.0 < first)..];
            let rows = rest.iter().take_while(|row| row.message.0 <= last);
            selected.extend(rows.filter(|row| self.has_mailboxes(row)));
        }
        selected.sort_by_key(|row| order_key(row));
        selected
    }

    /// Greatest id of an email.
    pub(crate) fn newest(&self) -> Option<MessageId> {
        let row = self.rows.iter().rfind(|row| self.has_mailboxes(row))?;
        Some(row.message)
    }

    /// Mailboxes of an email, ascending.
    pub(crate) fn mailboxes(&self, row: &EmailRow) -> &[MailboxId] {
        self.mailboxes.get(row.mailboxes)
    }

    /// Mailbox sets that satisfy a predicate.
    pub(crate) fn select_mailboxes(&self, holds: impl Fn(&[MailboxId]) -> bool) -> InternedSet {
        self.mailboxes.select(|mailboxes| holds(mailboxes))
    }

    /// True if the email is in a set from [`AccountIndex::select_mailboxes`].
    pub(crate) fn is_in(row: &EmailRow, selected: &InternedSet) -> bool {
        selected.contains(row.mailboxes)
    }

    /// Builds a case-insensitive test for a JMAP keyword.
    pub(crate) fn keyword_test(&self, keyword: &str) -> KeywordTest {
        let keyword = keyword.to_ascii_lowercase();
        match SYSTEM_KEYWORDS.iter().find(|(_, name)| *name == keyword) {
            Some((flag, _)) => KeywordTest::System(*flag),
            None => KeywordTest::Named(
                self.keywords.select(|keywords| keywords.iter().any(|known| **known == *keyword)),
            ),
        }
    }

    /// Keywords that the emails of each mailbox have, without [`SYSTEM_KEYWORDS`].
    pub(crate) fn keywords_by_mailbox(&self) -> HashMap<MailboxId, BTreeSet<Box<str>>> {
        // The interner also holds sets that no email has any more.
        let mut visited = FxHashSet::default();
        let mut found: HashMap<MailboxId, BTreeSet<Box<str>>> = HashMap::new();
        for row in &self.rows {
            let keywords = self.keywords.get(row.keywords);
            if keywords.is_empty() || !visited.insert((row.mailboxes, row.keywords)) {
                continue;
            }
            for mailbox in self.mailboxes(row) {
                let known = found.entry(*mailbox).or_default();
                known.extend(keywords.iter().cloned());
            }
        }
        found
    }

    /// Memory used by the index.
    pub(crate) fn memory_bytes(&self) -> usize {
        const SET_BYTES: usize = 200;
        let sets = self.mailboxes.len() + self.keywords.len();
        self.rows.capacity() * size_of::<EmailRow>()
            + self.by_received.capacity() * size_of::<u32>()
            + sets * SET_BYTES
    }
}

/// Condition on an email's keywords.
#[derive(Clone, Debug)]
pub(crate) enum KeywordTest {
    System(SystemFlags),
    Named(InternedSet),
}

impl KeywordTest {
    pub(crate) fn holds(&self, row: &EmailRow) -> bool {
        match self {
            KeywordTest::System(flag) => row.system.contains(*flag),
            KeywordTest::Named(sets) => sets.contains(row.keywords),
        }
    }
}

/// System flags that JMAP shows, with their JMAP keyword names (RFC 8621 §4.1.1).
pub(crate) const SYSTEM_KEYWORDS: [(SystemFlags, &str); 4] = [
    (SystemFlags::DRAFT, "$draft"),
    (SystemFlags::SEEN, "$seen"),
    (SystemFlags::FLAGGED, "$flagged"),
    (SystemFlags::ANSWERED, "$answered"),
];

fn order_key(row: &EmailRow) -> (Timestamp, MessageId) {
    (row.received, row.message)
}

/// Copies visible in JMAP, which hides messages with the `\Deleted` flag (RFC 8621 §4.1.1).
pub fn visible_copies(email: &EmailRecord) -> impl Iterator<Item = &EmailLocation> {
    let copies = email.locations.iter();
    copies.filter(|copy| !copy.flags.system.contains(SystemFlags::DELETED))
}

/// Merges the flags of an email's copies. The email is seen only if all copies are, and has every
/// other keyword that any copy has.
pub(crate) fn merged_flags(email: &EmailRecord) -> (SystemFlags, Vec<Box<str>>) {
    let mut system = SystemFlags::NONE;
    let mut keywords = Vec::new();
    let mut is_seen = true;
    for copy in visible_copies(email) {
        system |= copy.flags.system;
        is_seen &= copy.flags.system.contains(SystemFlags::SEEN);
        let named = copy.flags.keywords.iter();
        keywords
            .extend(named.map(|keyword| keyword.as_str().to_ascii_lowercase().into_boxed_str()));
    }
    if !is_seen {
        system = system - SystemFlags::SEEN;
    }
    keywords.sort_unstable();
    keywords.dedup();
    (system, keywords)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mailrook_types::Flags;
    use proptest::prelude::*;

    use super::*;

    fn email(message: u64, received: i64, mailboxes: &[u64], flags: SystemFlags) -> EmailRecord {
        let location = |mailbox: &u64| EmailLocation {
            mailbox: MailboxId(*mailbox),
            uid: Uid::MIN,
            flags: Flags::system(flags),
        };
        EmailRecord {
            message: MessageId(message),
            thread: ThreadId(message),
            received: Timestamp(received),
            size: 1,
            crlf_growth: 0,
            locations: mailboxes.iter().map(location).collect(),
            detail: None,
        }
    }

    fn listed(index: &AccountIndex) -> Vec<(MessageId, Vec<MailboxId>)> {
        let rows = index.by_received();
        rows.map(|row| (row.message, index.mailboxes(row).to_vec())).collect()
    }

    #[test]
    fn search_selects_hits_and_unindexed_emails_by_date() {
        use mailrook_store_api::{KeywordMatches, WordMatches};

        let emails = (1..=12_u64).map(|id| email(id, -(id as i64), &[1], SystemFlags::NONE));
        let mut index = AccountIndex::new(ModSeq::ZERO, emails);
        index.apply(ModSeq::ZERO, &[], &[MessageId(12)]);
        let words = WordMatches {
            indexed: MessageSet::from_ranges(vec![(6, 10), (2, 4), (7, 8)]),
            unextracted: MessageSet::from_ascending([7]),
            keywords: vec![KeywordMatches {
                certain: MessageSet::from_ascending([3, 4]),
                possible: MessageSet::from_ascending([3, 9]),
            }],
            ..WordMatches::default()
        };
        let rows = index.select_by_received(&words.candidates());
        let ids: Vec<u64> = rows.iter().map(|row| row.message.0).collect();
        assert_eq!(ids, [11, 9, 7, 5, 4, 3, 1]);
        assert_eq!(index.newest(), Some(MessageId(11)));
    }

    proptest! {
        #[test]
        fn changes_lead_to_the_index_of_all_emails(
            steps in prop::collection::vec(
                prop::collection::vec((1_u64..20, 0_i64..5, prop::collection::vec(1_u64..4, 0..3), any::<bool>()), 0..6),
                0..12,
            ),
        ) {
            let mut emails = BTreeMap::new();
            let mut index = AccountIndex::default();
            for (modseq, step) in (1..).zip(steps) {
                let (mut changed, mut destroyed) = (Vec::new(), Vec::new());
                for (message, received, mailboxes, is_deleted) in step {
                    // An email is told once.
                    if changed.iter().any(|email: &EmailRecord| email.message.0 == message) {
                        continue;
                    }
                    let flags = if is_deleted { SystemFlags::DELETED } else { SystemFlags::NONE };
                    let record = email(message, received, &mailboxes, flags);
                    if mailboxes.is_empty() {
                        emails.remove(&message);
                        destroyed.push(MessageId(message));
                    } else {
                        emails.insert(message, record.clone());
                        destroyed.retain(|gone| gone.0 != message);
                        changed.push(record);
                    }
                }
                index.apply(ModSeq(modseq), &changed, &destroyed);
                let fresh = AccountIndex::new(ModSeq(modseq), emails.values().cloned());
                prop_assert_eq!(listed(&index), listed(&fresh));
            }
        }
    }

    #[test]
    fn an_email_is_read_if_all_its_copies_are() {
        let mut record = email(1, 0, &[1, 2], SystemFlags::SEEN);
        record.locations[1].flags = Flags::system(SystemFlags::FLAGGED);
        assert_eq!(merged_flags(&record).0, SystemFlags::FLAGGED);
        record.locations[1].flags.system |= SystemFlags::DELETED;
        assert_eq!(merged_flags(&record).0, SystemFlags::SEEN);
    }

    #[test]
    fn moving_emails_does_not_reorder_the_index() {
        let all_in = |mailbox: u64| -> Vec<EmailRecord> {
            let emails = (1..=10).map(|message| email(message, 0, &[mailbox], SystemFlags::NONE));
            emails.collect()
        };
        let mut index = AccountIndex::new(ModSeq(1), all_in(1));
        index.apply(ModSeq(2), &all_in(2), &[]);
        assert_eq!(index.order_removals, 0);
        assert_eq!(listed(&index), listed(&AccountIndex::new(ModSeq(2), all_in(2))));
    }
}
