//! Sorting of messages by several criteria at once (RFC 5256 §3, SORT; RFC 5957).
//!
//! All criteria of a message are encoded into one byte string, and messages are ordered by these
//! keys: numbers are big-endian, texts end with a terminator that sorts below every character, and
//! each is complemented if its criterion is reversed. A table of messages is thus one buffer, and
//! comparing two messages is a byte comparison.

use mailrook_mime::{decode_header, extract_base_subject};
use mailrook_types::{Envelope, HeaderAddress, Timestamp, Uid, UidSet};

use crate::collation_key;

/// Property that messages are sorted by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SortField {
    /// Time of receipt.
    Arrival,
    /// Local part of the first address in Cc.
    Cc,
    /// Sent date, or the time of receipt if the message has none (RFC 5256 §2.2).
    Date,
    /// Local part of the first author.
    From,
    /// Size in bytes.
    Size,
    /// Base subject (RFC 5256 §2.1).
    Subject,
    /// Local part of the first recipient.
    To,
    /// Name of the first author, or else the address (RFC 5957 §3).
    DisplayFrom,
    /// Name of the first recipient, or else the address.
    DisplayTo,
}

impl SortField {
    /// Number of fields.
    pub const COUNT: usize = 9;

    /// True if the key comes from the message's envelope.
    fn is_text(self) -> bool {
        !matches!(self, SortField::Arrival | SortField::Date | SortField::Size)
    }
}

/// One sort criterion. Earlier criteria take precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SortCriterion {
    /// Property that is compared.
    pub field: SortField,
    /// Largest first.
    pub reverse: bool,
}

/// Properties of a message that is to be sorted. Those that no criterion asks for may have any value.
#[derive(Clone, Copy, Debug)]
pub struct SortableMessage<'m> {
    /// UID, which breaks ties in ascending order even if criteria are reversed.
    pub uid: Uid,
    /// Time of receipt.
    pub received: Timestamp,
    /// Sent date, or the time of receipt if there is none.
    pub sent: Timestamp,
    /// Size in bytes.
    pub size: u32,
    /// Header texts, if [`SortKeyTable::needs_envelope`].
    pub envelope: Option<&'m Envelope>,
}

/// Sort keys of messages, in the order in which they were added.
#[derive(Debug)]
pub struct SortKeyTable {
    criteria: Box<[SortCriterion]>,
    /// Maximum number of bytes of a text that are compared.
    text_len_max: usize,
    rows: SortKeys,
}

/// Messages in sorted order, with their keys, so that others can be merged in later.
#[derive(Debug, Default)]
pub struct SortIndex {
    rows: SortKeys,
    uids: UidSet,
}

/// Keys in one buffer, and where each message's key is.
#[derive(Debug, Default)]
struct SortKeys {
    keys: Vec<u8>,
    entries: Vec<SortKeyEntry>,
}

#[derive(Clone, Copy, Debug)]
struct SortKeyEntry {
    /// First bytes of the key, which decide most comparisons.
    head: u64,
    uid: Uid,
    len: u32,
    start: usize,
}

/// Terminator of a text within a key. It sorts below every character of a text.
const TEXT_END: u8 = 0;

impl SortKeyTable {
    /// Empty table for these criteria. Texts are compared by their first `text_len_max` bytes; letters with accents
    /// take two or more.
    pub fn new(criteria: &[SortCriterion], text_len_max: usize) -> SortKeyTable {
        SortKeyTable { criteria: criteria.into(), text_len_max, rows: SortKeys::default() }
    }

    /// Maximum memory that one message takes in a sort key table, in bytes.
    pub fn message_bytes_max(criteria: &[SortCriterion], text_len_max: usize) -> usize {
        let key = criteria.iter().map(|criterion| {
            if criterion.field.is_text() { text_len_max + 1 } else { size_of::<u64>() }
        });
        size_of::<SortKeyEntry>() + key.sum::<usize>()
    }

    /// True if [`SortableMessage::envelope`] is needed.
    pub fn needs_envelope(criteria: &[SortCriterion]) -> bool {
        criteria.iter().any(|criterion| criterion.field.is_text())
    }

    /// Adds a message.
    pub fn add(&mut self, message: &SortableMessage<'_>) {
        let keys = &mut self.rows.keys;
        let start = keys.len();
        for criterion in &self.criteria {
            let at = keys.len();
            match criterion.field {
                SortField::Arrival => keys.extend(timestamp_key(message.received)),
                SortField::Date => keys.extend(timestamp_key(message.sent)),
                SortField::Size => keys.extend(message.size.to_be_bytes()),
                field => {
                    let text = message.envelope.map(|envelope| sort_text(field, envelope));
                    let key = collation_key(&text.unwrap_or_default());
                    let key = &key[..key.len().min(self.text_len_max)];
                    keys.extend(key.iter().map(|byte| (*byte).max(TEXT_END + 1)));
                    keys.push(TEXT_END);
                }
            }
            if criterion.reverse {
                keys[at..].iter_mut().for_each(|byte| *byte = !*byte);
            }
        }
        self.rows.push_entry(start, message.uid);
    }
}

impl SortIndex {
    /// Merges in the messages of `more`, which has the same criteria, and drops all that are not in `kept`.
    pub fn merge(&self, more: &SortKeyTable, kept: &UidSet) -> SortIndex {
        let mut all = SortKeys::default();
        all.keys.reserve(self.rows.keys.len() + more.rows.keys.len());
        all.entries.reserve(self.rows.entries.len() + more.rows.entries.len());
        for rows in [&self.rows, &more.rows] {
            for row in rows.entries.iter().filter(|row| kept.contains(row.uid)) {
                let start = all.keys.len();
                all.keys.extend_from_slice(rows.key(row));
                all.push_entry(start, row.uid);
            }
        }
        let mut rows = std::mem::take(&mut all.entries);
        // The rows are already sorted except for the new messages, which a stable sort exploits.
        rows.sort_by(|a, b| {
            let keys = || all.key(a).cmp(all.key(b));
            a.head.cmp(&b.head).then_with(keys).then(a.uid.cmp(&b.uid))
        });
        let mut uids: Vec<Uid> = rows.iter().map(|row| row.uid).collect();
        uids.sort_unstable();
        all.entries = rows;
        SortIndex { rows: all, uids: uids.into_iter().collect() }
    }

    /// Messages in the index.
    pub fn uids(&self) -> &UidSet {
        &self.uids
    }

    /// Memory that the index takes, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.rows.keys.len() + self.rows.entries.len() * size_of::<SortKeyEntry>()
    }

    /// True if there is no message.
    pub fn is_empty(&self) -> bool {
        self.rows.entries.is_empty()
    }

    /// Sorts the messages of `wanted`.
    pub fn sort_uids(&self, wanted: &UidSet) -> Vec<Uid> {
        let uids = self.rows.entries.iter().map(|row| row.uid);
        match *wanted == self.uids {
            true => uids.collect(),
            false => uids.filter(|uid| wanted.contains(*uid)).collect(),
        }
    }
}

impl SortKeys {
    fn key(&self, row: &SortKeyEntry) -> &[u8] {
        &self.keys[row.start..][..row.len as usize]
    }

    /// Ends a message's key, which began at `start`.
    fn push_entry(&mut self, start: usize, uid: Uid) {
        let key = &self.keys[start..];
        let mut head = [0; 8];
        let head_len = key.len().min(head.len());
        head[..head_len].copy_from_slice(&key[..head_len]);
        self.entries.push(SortKeyEntry {
            head: u64::from_be_bytes(head),
            uid,
            len: u32::try_from(key.len()).unwrap_or(u32::MAX),
            start,
        });
    }
}

/// Big-endian key, in which times before 1970 come before later ones.
fn timestamp_key(time: Timestamp) -> [u8; 8] {
    (time.0 ^ i64::MIN).to_be_bytes()
}

/// Returns the text by which a field is sorted, before [`collation_key`] is applied; empty for a
/// field that is not textual.
pub fn sort_text(field: SortField, envelope: &Envelope) -> String {
    let (addresses, displayed) = match field {
        SortField::Subject => {
            let subject = envelope.subject.as_deref().unwrap_or_default();
            return extract_base_subject(subject).text;
        }
        SortField::Cc => (&envelope.cc, false),
        SortField::From => (&envelope.from, false),
        SortField::To => (&envelope.to, false),
        SortField::DisplayFrom => (&envelope.from, true),
        SortField::DisplayTo => (&envelope.to, true),
        SortField::Arrival | SortField::Date | SortField::Size => return String::new(),
    };
    match addresses.first() {
        Some(address) if displayed => display_name(address),
        Some(address) => decode_header(address.mailbox.as_deref().unwrap_or_default()),
        None => String::new(),
    }
}

/// Returns the display name (RFC 5957 §3), or the address if there is none. For an address group,
/// returns the group's name.
fn display_name(address: &HeaderAddress) -> String {
    let decoded = |text: &Option<Box<[u8]>>| decode_header(text.as_deref().unwrap_or_default());
    let name = decoded(&address.name);
    if !name.is_empty() {
        return name;
    }
    let mut text = decoded(&address.mailbox);
    if address.host.is_some() {
        text.push('@');
        text.push_str(&decoded(&address.host));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(name: &str, mailbox: &str) -> HeaderAddress {
        HeaderAddress {
            name: (!name.is_empty()).then(|| name.as_bytes().into()),
            mailbox: Some(mailbox.as_bytes().into()),
            host: Some(b"example.test"[..].into()),
        }
    }

    fn envelope(subject: &str, from: HeaderAddress) -> Envelope {
        Envelope {
            subject: Some(subject.as_bytes().into()),
            from: vec![from],
            ..Envelope::default()
        }
    }

    fn sorted(messages: &[(i64, u32, Envelope)], criteria: &[(SortField, bool)]) -> Vec<u32> {
        let criteria: Vec<SortCriterion> =
            criteria.iter().map(|&(field, reverse)| SortCriterion { field, reverse }).collect();
        let mut table = SortKeyTable::new(&criteria, 100);
        for (uid, (sent, size, envelope)) in (1..).zip(messages) {
            table.add(&SortableMessage {
                uid: Uid::new(uid).unwrap(),
                received: Timestamp(-sent),
                sent: Timestamp(*sent),
                size: *size,
                envelope: Some(envelope),
            });
        }
        let everybody = UidSet::from_range(Uid::MIN..=Uid::MAX);
        let sorted = SortIndex::default().merge(&table, &everybody);
        let wanted = sorted.uids().clone();
        sorted.sort_uids(&wanted).iter().map(|uid| uid.get()).collect()
    }

    #[test]
    fn by_each_field() {
        use SortField::*;
        let messages = [
            (-5, 300, envelope("Re: Zoo", address("", "zoe"))),
            (7, 20, envelope("apple", address("Anna", "info"))),
            (6, 20, envelope("[list] Re: APPLE pie", address("berta", "x"))),
            (6, 70_000, envelope("", address("", "Adam"))),
        ];
        for (criteria, expected) in [
            (&[(Date, false)][..], [1, 3, 4, 2]),
            (&[(Date, true)], [2, 3, 4, 1]),
            (&[(Arrival, false)], [2, 3, 4, 1]),
            (&[(Size, false)], [2, 3, 1, 4]),
            (&[(Size, false), (Date, false)], [3, 2, 1, 4]),
            (&[(Subject, false)], [4, 2, 3, 1]),
            (&[(Subject, true)], [1, 3, 2, 4]),
            (&[(From, false)], [4, 2, 3, 1]),
            (&[(DisplayFrom, false)], [4, 2, 3, 1]),
            (&[(To, true)], [1, 2, 3, 4]),
            (&[(To, true), (Size, true), (Subject, true)], [4, 1, 3, 2]),
        ] {
            assert_eq!(sorted(&messages, criteria), expected, "{criteria:?}");
        }
    }

    #[test]
    fn a_longer_text_comes_behind_its_beginning_unless_reversed() {
        let by = |subject: &str| (0, 0, envelope(subject, address("", "x")));
        let messages = [by("ab c"), by("ab"), by("a"), by("=?utf-8?q?ab=00?=")];
        let criteria = [(SortField::Subject, false), (SortField::Size, false)];
        assert_eq!(sorted(&messages, &criteria), [3, 2, 4, 1]);
        assert_eq!(sorted(&messages, &[(SortField::Subject, true)]), [1, 4, 2, 3]);
    }

    #[test]
    fn messages_come_and_go() {
        let criteria = [SortCriterion { field: SortField::Size, reverse: false }];
        let table = |sizes: &[(u32, u32)]| {
            let mut table = SortKeyTable::new(&criteria, 0);
            for &(uid, size) in sizes {
                table.add(&SortableMessage {
                    uid: Uid::new(uid).unwrap(),
                    received: Timestamp(0),
                    sent: Timestamp(0),
                    size,
                    envelope: None,
                });
            }
            table
        };
        let set = |uids: &[u32]| uids.iter().filter_map(|uid| Uid::new(*uid)).collect::<UidSet>();
        let everybody = UidSet::from_range(Uid::MIN..=Uid::MAX);
        let one = SortIndex::default().merge(&table(&[(1, 9), (2, 5), (3, 7)]), &everybody);
        let two = one.merge(&table(&[(4, 6), (5, 5)]), &set(&[1, 2, 4, 5]));
        assert_eq!(*two.uids(), set(&[1, 2, 4, 5]));
        let sorted = |wanted: &[u32]| -> Vec<u32> {
            two.sort_uids(&set(wanted)).iter().map(|uid| uid.get()).collect()
        };
        assert_eq!(sorted(&[1, 2, 4, 5]), [2, 5, 4, 1]);
        assert_eq!(sorted(&[1, 3, 4, 6]), [4, 1]);
    }

    #[test]
    fn the_tables_bound_holds() {
        let criteria = [
            SortCriterion { field: SortField::Subject, reverse: true },
            SortCriterion { field: SortField::Date, reverse: false },
        ];
        let mut table = SortKeyTable::new(&criteria, 10);
        let envelope = envelope(&"x".repeat(1000), address("", "x"));
        table.add(&SortableMessage {
            uid: Uid::MIN,
            received: Timestamp(0),
            sent: Timestamp(0),
            size: 0,
            envelope: Some(&envelope),
        });
        let len = table.rows.keys.len() + size_of::<SortKeyEntry>();
        assert_eq!(len, SortKeyTable::message_bytes_max(&criteria, 10));
    }
}
