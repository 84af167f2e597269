//! Stored form of the trace.
//!
//! | table | key | value |
//! |---|---|---|
//! | `TRACE_SEGMENTS` | node, time | the events of about a second, compressed |
//! | `TRACE_INDEX` | `RECENT`, `PENDING`, node, time | the hashes of that segment's terms |
//! | `TRACE_INDEX` | `RECENT`, `DROPS`, class, hour | counter of dropped events |
//! | `TRACE_INDEX` | `POSTINGS`, bucket, time, node, part | term hashes of that bucket, each with a segment |
//!
//! A segment is written together with its pending entry. From time to time, a node turns its pending
//! entries into postings, and then deletes them. A search scans `RECENT` first and one bucket of the
//! postings next, so it finds every segment, even if the node has died. Every entry expires.
//!
//! Values are enums whose variant index is the version. A reader skips those that it cannot decode.

use std::time::Duration;

use mailrook_shared_state::{
    Codec, Table,
    table_ids::{TRACE_INDEX, TRACE_SEGMENTS},
};
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{TraceEvent, time_scan::time_digits};

/// Compressed [`Segment`]s.
pub(crate) const SEGMENT_ROWS: Table<Vec<u8>> = Table::new(TRACE_SEGMENTS, Codec::BYTES);
/// Index rows of any kind, as stored.
pub(crate) const INDEX_ROWS: Table<Vec<u8>> = Table::new(TRACE_INDEX, Codec::BYTES);
pub(crate) const PENDING_ROWS: Table<Pending> = Table::new(TRACE_INDEX, Codec::POSTCARD);
pub(crate) const POSTINGS_ROWS: Table<Postings> = Table::new(TRACE_INDEX, Codec::POSTCARD);
pub(crate) const DROP_COUNTS: Table<i64> = Table::new(TRACE_INDEX, Codec::COUNTER);

const RECENT: u8 = 0;
const POSTINGS: u8 = 1;
const PENDING: u8 = 0;
const DROPS: u8 = 1;

/// Prefix of the pending entries and the counters of dropped events.
pub(crate) const RECENT_PREFIX: [u8; 1] = [RECENT];

/// Maximum number of entries that are read under [`RECENT_PREFIX`]: those of 350 nodes.
pub(crate) const RECENT_ENTRIES_MAX: u32 = 50_000;

/// Number of buckets of the postings. A search reads one for each term, and indexing writes each once.
const BUCKETS: u16 = 512;

/// Maximum time between the first and the last event of a segment.
pub(crate) const SEGMENT_SPAN_MAX: Duration = Duration::from_secs(60);

/// Maximum decompressed size of a segment, as a guard against corrupt data.
const DECOMPRESSED_BYTES_MAX: usize = 4 << 20;

const HOUR_MS: i64 = 3_600_000;

/// Hash of a term. A collision only makes a search read one more segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TermHash([u8; 4]);

/// Hash of a node's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct NodeHash([u8; 8]);

/// Identity of a segment, ordered by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SegmentId {
    /// Time of the latest event, or just after the node's previous segment.
    pub(crate) at: Timestamp,
    pub(crate) node: NodeHash,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Segment {
    V1 { node: String, events: Vec<TraceEvent> },
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Pending {
    V1 {
        segment: SegmentId,
        expires: Timestamp,
        /// Hashes of the segment's terms, in ascending order.
        terms: Vec<TermHash>,
    },
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Postings {
    V1 {
        node: NodeHash,
        /// Terms, each with the time of a segment that has it.
        postings: Vec<(TermHash, Timestamp)>,
    },
}

impl TermHash {
    pub(crate) fn of(term: &str) -> TermHash {
        let [a, b, c, d, ..] = *blake3::hash(term.as_bytes()).as_bytes();
        TermHash([a, b, c, d])
    }

    pub(crate) fn bucket(self) -> u16 {
        u16::from_le_bytes([self.0[0], self.0[1]]) % BUCKETS
    }
}

impl NodeHash {
    pub(crate) fn of(name: &str) -> NodeHash {
        let [a, b, c, d, e, f, g, h, ..] = *blake3::hash(name.as_bytes()).as_bytes();
        NodeHash([a, b, c, d, e, f, g, h])
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Prefix of the node's pending entries.
    pub(crate) fn pending_prefix(self) -> Vec<u8> {
        [&[RECENT, PENDING], self.bytes()].concat()
    }
}

impl SegmentId {
    pub(crate) fn key(self) -> Vec<u8> {
        [self.node.bytes(), &self.at.0.to_be_bytes()].concat()
    }

    pub(crate) fn pending_key(self) -> Vec<u8> {
        [vec![RECENT, PENDING], self.key()].concat()
    }

    /// Key of a part of the postings that end with this segment.
    pub(crate) fn postings_key(self, bucket: u16, part: usize) -> Vec<u8> {
        let mut key = [postings_prefix(bucket), time_digits(self.at)].concat();
        key.extend_from_slice(self.node.bytes());
        key.extend_from_slice(part.to_string().as_bytes());
        key
    }
}

impl Segment {
    pub(crate) fn compress(&self) -> Vec<u8> {
        lz4_flex::block::compress_prepend_size(&encode(self))
    }

    pub(crate) fn decompress(stored: &[u8]) -> Option<Segment> {
        let (len, compressed) = stored.split_first_chunk::<4>()?;
        let len = (u32::from_le_bytes(*len) as usize).min(DECOMPRESSED_BYTES_MAX);
        decode(&lz4_flex::block::decompress(compressed, len).ok()?)
    }
}

pub(crate) fn postings_prefix(bucket: u16) -> Vec<u8> {
    let [high, low] = bucket.to_be_bytes();
    vec![POSTINGS, high, low]
}

/// Key of the counter of dropped events for a class, in the hour of `at`.
pub(crate) fn drops_key(class: u8, at: Timestamp) -> Vec<u8> {
    [&[RECENT, DROPS, class][..], &(at.0 / HOUR_MS).to_be_bytes()].concat()
}

/// Reads a counter of dropped events: its class, its first and last millisecond, and its value.
pub(crate) fn parse_drops(key: &[u8], value: &[u8]) -> Option<(u8, [Timestamp; 2], u64)> {
    let [RECENT, DROPS, class, hour @ ..] = key else {
        return None;
    };
    let start = i64::from_be_bytes(hour.try_into().ok()?).checked_mul(HOUR_MS)?;
    let times = [start, start.saturating_add(HOUR_MS - 1)].map(Timestamp);
    Some((*class, times, u64::from_le_bytes(value.try_into().ok()?)))
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("serializing to memory cannot fail")
}

pub(crate) fn decode<T: DeserializeOwned>(stored: &[u8]) -> Option<T> {
    postcard::from_bytes(stored).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Client, TraceSettings, TraceStep};

    const SEGMENT: SegmentId = SegmentId { at: Timestamp(0x21), node: NodeHash(*b"nodehash") };

    #[test]
    fn segments_keep_their_format() {
        let some = |text: &str| Some(text.to_owned());
        let event = TraceEvent {
            at: Timestamp(5),
            id: "s.1".to_owned(),
            queue_id: some("Q"),
            client: Some(Client {
                service: "smtp".into(),
                ip: Some([192, 0, 2, 1].into()),
                helo: some("H"),
                tls: Some("T".into()),
                user: some("U"),
            }),
            sender: some("S"),
            author: some("W"),
            message_id: some("M"),
            subject: some("J"),
            size: Some(300),
            steps: vec![TraceStep::for_address("rule", "R", "X")],
        };
        let golden = b"\x00\x03one\x01\x0a\x03s.1\x01\x01Q\
            \x01\x04smtp\x01\x00\xc0\x00\x02\x01\x01\x01H\x01\x01T\x01\x01U\
            \x01\x01S\x01\x01W\x01\x01M\x01\x01J\x01\xac\x02\x01\x04rule\x01\x01R\x01X";
        let (node, events) = ("one".to_owned(), vec![event.clone()]);
        let stored = Segment::V1 { node, events }.compress();
        assert_eq!(lz4_flex::block::decompress_size_prepended(&stored).unwrap(), golden);
        let Segment::V1 { events, .. } = Segment::decompress(&stored).unwrap();
        assert_eq!(events, [event]);
    }

    #[test]
    fn index_entries_keep_their_format() {
        let term = TermHash(*b"term");
        let pending = Pending::V1 { segment: SEGMENT, expires: Timestamp(5), terms: vec![term] };
        assert_eq!(PENDING_ROWS.encode(&pending), b"\x00\x42nodehash\x0a\x01term");
        let postings = Postings::V1 { node: SEGMENT.node, postings: vec![(term, Timestamp(5))] };
        assert_eq!(POSTINGS_ROWS.encode(&postings), b"\x00nodehash\x01term\x0a");
    }

    #[test]
    fn keys_keep_their_format() {
        // The BLAKE3 digest of the empty string.
        let digest = b"\xaf\x13\x49\xb9\xf5\xf9\xa1\xa6";
        assert_eq!(NodeHash::of("").bytes(), digest);
        assert_eq!(TermHash::of("").0, digest[..4]);
        assert_eq!(TermHash::of("").bucket(), 0x1af);
        assert_eq!(SEGMENT.key(), b"nodehash\0\0\0\0\0\0\0\x21");
        assert_eq!(SEGMENT.pending_key(), b"\0\0nodehash\0\0\0\0\0\0\0\x21");
        assert_eq!(
            SEGMENT.postings_key(0x1af, 3),
            b"\x01\x01\xaf\0\0\0\0\0\0\0\0\0\x02\x01nodehash3"
        );
        assert_eq!(drops_key(1, Timestamp(2 * HOUR_MS)), b"\0\x01\x01\0\0\0\0\0\0\0\x02");
    }

    #[test]
    fn the_setting_keeps_its_format() {
        let change =
            mailrook_shared_state::policies::put(TraceSettings::key(), &TraceSettings::default());
        assert_eq!(change.key.kind.0, 13);
        assert_eq!(change.value.unwrap(), br#"{"retention_days":7}"#);
    }
}
