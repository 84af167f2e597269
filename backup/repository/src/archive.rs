//! Archived Raft log entries, which cover the time between snapshots.
//!
//! Each file in `logs/GROUP` holds consecutive entries, and is named `FIRST-LAST-TERM-TIME`, with
//! the term and time of its last entry. A point in time can therefore be found from the listing
//! alone. Two nodes may archive the same entries. After a recovery that lost entries, indexes are
//! reused on a new [timeline](crate::timeline). A file belongs to the timeline of its last entry.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::{
    GroupPosition, records,
    storage::StoredFile,
    timeline::{follows_rollback, position_on},
};

/// A committed entry of a group's Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedEntry {
    /// Raft log index.
    pub index: u64,
    /// Raft term.
    pub term: u64,
    /// Timestamp of this entry in the Raft log, in Unix milliseconds.
    pub time_ms: i64,
    /// Encoded state machine command; empty if the entry has none.
    pub command: Bytes,
}

/// Parsed name of an archived log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogFile {
    pub(crate) first: u64,
    /// Raft log position of the file's last entry.
    pub(crate) last: GroupPosition,
}

impl LogFile {
    pub(crate) fn of(entries: &[ArchivedEntry]) -> Option<LogFile> {
        let last = entries.last()?;
        Some(LogFile {
            first: entries.first()?.index,
            last: GroupPosition { index: last.index, term: last.term, time_ms: last.time_ms },
        })
    }

    pub(crate) fn parse(name: &str) -> Option<LogFile> {
        let mut parts = name.split('-').map(|part| part.parse::<u64>().ok());
        let file = LogFile {
            first: parts.next()??,
            last: GroupPosition {
                index: parts.next()??,
                term: parts.next()??,
                time_ms: i64::try_from(parts.next()??).ok()?,
            },
        };
        (parts.next().is_none() && file.first <= file.last.index).then_some(file)
    }

    /// File name within the group's directory. Names sort by first index.
    pub(crate) fn name(&self) -> String {
        let GroupPosition { index, term, time_ms } = self.last;
        format!("{:020}-{index:020}-{term:010}-{:015}", self.first, time_ms.max(0))
    }

    /// File name within the repository.
    pub(crate) fn path(&self, group: u32) -> String {
        format!("{}/{}", folder(group), self.name())
    }
}

/// Name of the file that stores the [`LogBegin`].
pub(crate) const LOG_BEGIN_FILE: &str = "log-begin";

/// Start of the archived Raft logs: the time of the snapshot after which they are complete, in Unix
/// milliseconds. Earlier entries may have been pruned.
#[derive(Serialize, Deserialize)]
pub(crate) struct LogBegin(pub(crate) i64);

mailrook_kv::wire_format!(LogBegin, "begin of the logs");

/// Name of the file that stores the [`LogEnd`].
pub(crate) const LOG_END_FILE: &str = "log-end";

/// End of the archived Raft logs: the point up to which all groups are archived. Without this
/// record, a group that was not archived, or whose newest files are lost, would look idle.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogEnd {
    /// Time up to which all Raft groups are archived, in Unix milliseconds.
    pub(crate) time_ms: i64,
    /// Index of each group's last archived entry; empty in version 1 of this record.
    pub(crate) last_entries: BTreeMap<u32, u64>,
}

/// Stored versions of a [`LogEnd`]. A release that supports only version 1 ignores a version 2
/// record.
#[derive(Serialize, Deserialize)]
enum StoredLogEnd {
    V1(i64),
    V2(LogEnd),
}

impl LogEnd {
    pub(crate) fn encode(self) -> Vec<u8> {
        mailrook_kv::encode(&StoredLogEnd::V2(self))
    }

    pub(crate) fn decode(file: &[u8]) -> Option<LogEnd> {
        Some(match mailrook_kv::decode(file).ok()? {
            StoredLogEnd::V1(time_ms) => LogEnd { time_ms, last_entries: BTreeMap::new() },
            StoredLogEnd::V2(end) => end,
        })
    }
}

/// Directory of a group's archived entries.
pub(crate) fn folder(group: u32) -> String {
    format!("logs/{group}")
}

#[derive(Serialize, Deserialize)]
struct Entries(Vec<(u64, u64, i64, ByteBuf)>);

mailrook_kv::wire_format!(Entries, "log file");

/// Serializes entries into the plaintext of a log file.
pub(crate) fn encode(entries: &[ArchivedEntry]) -> Vec<u8> {
    let entries = entries.iter().map(|entry| {
        let command = ByteBuf::from(&*entry.command);
        (entry.index, entry.term, entry.time_ms, command)
    });
    let plain = Entries(entries.collect()).encode();
    let (form, shorter) = records::compress(&plain);
    let mut content = shorter.unwrap_or(plain);
    content.insert(0, form);
    content
}

/// Inverse of [`encode`].
pub(crate) fn decode(content: &[u8]) -> Option<Vec<ArchivedEntry>> {
    let Entries(entries) = Entries::decode(&records::decompress(content)?).ok()?;
    let entries = entries.into_iter().map(|(index, term, time_ms, command)| ArchivedEntry {
        index,
        term,
        time_ms,
        command: command.into_vec().into(),
    });
    Some(entries.collect())
}

/// The usable part of one archived log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogPart {
    pub(crate) file: LogFile,
    /// Last index to read from this file; another file may supersede the later entries.
    pub(crate) last: u64,
    /// Length of the file.
    pub(crate) bytes: u64,
}

impl LogPart {
    /// Raft log position at the end of this part of the file.
    pub(crate) fn end(&self) -> GroupPosition {
        GroupPosition { index: self.last, ..self.file.last }
    }
}

/// Archived files of a group's log. There may be 100,000: one every 15 seconds for two weeks.
#[derive(Clone, Debug)]
pub(crate) struct GroupLog {
    /// Files with their lengths, sorted by first index.
    files: Vec<(LogFile, u64)>,
    /// For each file, the highest index in that file or any earlier one.
    reached: Vec<u64>,
    /// Index of the last entry that is recorded as archived, even if its log file is missing.
    pub(crate) expected_last: Option<u64>,
    /// Last timeline that this log includes.
    pub(crate) timeline_max: u64,
}

impl GroupLog {
    /// Builds the log from a listing of its directory.
    pub(crate) fn new(stored: &[StoredFile]) -> GroupLog {
        let named = |file: &StoredFile| Some((LogFile::parse(&file.name)?, file.bytes));
        let mut files: Vec<(LogFile, u64)> = stored.iter().filter_map(named).collect();
        files.sort_unstable_by_key(|(file, _)| (file.first, file.last.index));
        GroupLog::of_sorted(files, u64::MAX)
    }

    /// Returns the log without the files of later timelines.
    pub(crate) fn up_to_timeline(&self, timeline: u64) -> GroupLog {
        GroupLog::of_sorted(self.files.clone(), timeline)
    }

    fn of_sorted(mut files: Vec<(LogFile, u64)>, timeline_max: u64) -> GroupLog {
        files.retain(|(file, _)| file.last.timeline() <= timeline_max);
        let mut highest = 0;
        let reached = files.iter().map(|(file, _)| {
            highest = file.last.index.max(highest);
            highest
        });
        GroupLog { reached: reached.collect(), files, expected_last: None, timeline_max }
    }

    /// All files with their lengths, sorted by first index.
    pub(crate) fn files(&self) -> &[(LogFile, u64)] {
        &self.files
    }

    /// Files of one timeline, sorted by first index.
    pub(crate) fn files_of(&self, timeline: u64) -> impl Iterator<Item = LogFile> {
        let files = self.files.iter().map(|(file, _)| *file);
        files.filter(move |file| file.last.timeline() == timeline)
    }

    /// Position before the first file of a timeline.
    pub(crate) fn start_of(&self, timeline: u64) -> Option<GroupPosition> {
        let first = self.files_of(timeline).next()?.first;
        Some(position_on(timeline, first.saturating_sub(1)))
    }

    /// Position of the last entry of the newest timeline.
    pub(crate) fn last(&self) -> Option<GroupPosition> {
        let ends = self.files.iter().map(|(file, _)| file.last);
        ends.max_by_key(|end| (end.term, end.index))
    }

    /// Position that the log must reach after the newest `snapshot`, given the index that is
    /// `recorded` as archived. Until the first snapshot after a recovery, that index may belong to
    /// the abandoned timeline.
    pub(crate) fn expected_end(&self, snapshot: GroupPosition, recorded: u64) -> GroupPosition {
        let last = self.last();
        match last.filter(|last| last.timeline() > snapshot.timeline()) {
            Some(last) if snapshot.index >= recorded || self.reached.last() >= Some(&recorded) => {
                last
            }
            last => position_on(last.unwrap_or(snapshot).timeline(), recorded),
        }
    }

    /// Finds the log file part that contains the entry after `position`. Prefers the file with the
    /// highest term, then the longest.
    pub(crate) fn next_part(&self, position: GroupPosition) -> Option<LogPart> {
        let wanted = position.index + 1;
        let later = self.files.partition_point(|(file, _)| file.first <= wanted);
        let (file, bytes) = (0..later)
            .rev()
            .take_while(|at| self.reached[*at] >= wanted)
            .map(|at| self.files[at])
            // Terms never decrease, so a file with a lower term was superseded by a recovery.
            .filter(|(file, _)| file.last.index >= wanted && file.last.term >= position.term)
            .max_by_key(|(file, _)| (file.last.term, file.last.index))?;
        let overtaken = self.files[later..]
            .iter()
            .take_while(|(other, _)| other.first <= file.last.index)
            .find(|(other, _)| other.last.term > file.last.term);
        Some(LogPart {
            file,
            last: overtaken.map_or(file.last.index, |(other, _)| other.first - 1),
            bytes,
        })
    }

    /// Returns the consecutive log file parts from `position` up to `until_ms` or the next gap.
    pub(crate) fn parts(&self, mut position: GroupPosition, until_ms: i64) -> Vec<LogPart> {
        let mut parts = Vec::new();
        while let Some(part) = self.next_part(position) {
            parts.push(part);
            position = part.end();
            if part.last == part.file.last.index && position.time_ms > until_ms {
                break;
            }
        }
        parts
    }

    /// Returns the last log position that replay can reach without crossing a gap.
    pub(crate) fn end(&self, mut position: GroupPosition) -> GroupPosition {
        while let Some(part) = self.next_part(position) {
            position = part.end();
        }
        position
    }

    /// First archived index after the gap that follows `position`.
    pub(crate) fn first_after_gap(&self, position: GroupPosition) -> Option<u64> {
        let later = |(file, _): &&(LogFile, u64)| {
            file.first > position.index + 1 && file.last.term >= position.term
        };
        self.files.iter().find(later).map(|(file, _)| file.first)
    }

    /// First and last entry of the first gap between two positions. Each abandoned timeline between
    /// them must be complete up to its last file.
    pub(crate) fn gap(&self, mut from: GroupPosition, to: GroupPosition) -> Option<(u64, u64)> {
        while from.timeline() < to.timeline() {
            let log = self.up_to_timeline(from.timeline());
            let ends = log.files_of(from.timeline()).map(|file| file.last.index);
            let end = ends.fold(from.index, u64::max);
            if let Some(gap) = log.gap_up_to(from, end) {
                return Some(gap);
            }
            let timelines = self.files.iter().map(|(file, _)| file.last.timeline());
            let later = timelines.filter(|timeline| *timeline > from.timeline());
            let next = later.fold(to.timeline(), u64::min);
            let start = self.start_of(next).map(|start| start.index);
            let resumes = match follows_rollback(next) {
                true => start.unwrap_or(to.index),
                false => start.map_or(end, |start| start.min(end)),
            };
            from = position_on(next, resumes);
        }
        self.up_to_timeline(to.timeline()).gap_up_to(from, to.index)
    }

    fn gap_up_to(&self, mut position: GroupPosition, last: u64) -> Option<(u64, u64)> {
        while position.index < last {
            let Some(part) = self.next_part(position) else {
                let resumes = self.first_after_gap(position);
                let end = resumes.map_or(last, |first| last.min(first - 1));
                return Some((position.index + 1, end));
            };
            position = part.end();
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(first: u64, last: u64, term: u64) -> LogFile {
        let last = GroupPosition { index: last, term, time_ms: 1000 };
        LogFile { first, last }
    }

    fn at(index: u64, term: u64) -> GroupPosition {
        GroupPosition { index, term, time_ms: 0 }
    }

    fn log(files: &[LogFile]) -> GroupLog {
        let stored =
            files.iter().map(|file| StoredFile { name: file.name(), bytes: 1, modified_ms: 0 });
        GroupLog::new(&stored.collect::<Vec<_>>())
    }

    #[test]
    fn names_are_read_again_and_sort_by_entry() {
        let (a, b) = (file(9, 12, 3), file(10, 11, 3));
        assert_eq!(LogFile::parse(&a.name()), Some(a));
        assert!(a.name() < b.name());
        for name in ["", "1-2-3", "2-1-1-1", "1-2-3-4-5", "a-b-c-d"] {
            assert_eq!(LogFile::parse(name), None, "{name}");
        }
    }

    #[test]
    fn entries_that_a_recovery_has_undone_are_passed_over() {
        // Entries 151 to 200 of term 5 were lost and given again in term 7.
        let files = [file(100, 200, 5), file(151, 170, 7), file(160, 165, 7)];
        let log = log(&files);
        let next = |index, term| {
            let part = log.next_part(at(index, term))?;
            Some((part.file, part.last))
        };
        assert_eq!(next(99, 5), Some((files[0], 150)));
        assert_eq!(next(150, 5), Some((files[1], 170)));
        assert_eq!(next(170, 7), None);
        let parts = log.parts(at(99, 5), i64::MAX);
        let ends: Vec<u64> = parts.iter().map(|part| part.last).collect();
        assert_eq!(ends, [150, 170]);
        assert_eq!(log.end(at(99, 5)).index, 170);
    }

    #[test]
    fn log_end_of_version_1_is_read() {
        let file = mailrook_kv::encode(&mailrook_kv::Versioned::V1(7_i64));
        let end = LogEnd::decode(&file).unwrap();
        assert_eq!((end.time_ms, end.last_entries.len()), (7, 0));
    }

    #[test]
    fn gaps_are_found_before_between_and_after_files() {
        let files = [file(100, 200, 5), file(231, 300, 5)];
        let gap = |after, last| log(&files).gap(at(after, 5), at(last, 5));
        assert_eq!(gap(50, 150), Some((51, 99)));
        assert_eq!(gap(150, 250), Some((201, 230)));
        assert_eq!(gap(250, 310), Some((301, 310)));
        assert_eq!(gap(99, 200), None);
        assert_eq!(log(&files).first_after_gap(at(200, 5)), Some(231));
    }

    #[test]
    fn entries_come_back_as_they_were() {
        let entries: Vec<ArchivedEntry> = (1..100)
            .map(|index| ArchivedEntry {
                index,
                term: 2,
                time_ms: -5,
                command: Bytes::from(vec![index as u8; index as usize]),
            })
            .collect();
        assert_eq!(decode(&encode(&entries)), Some(entries));
        assert_eq!(decode(b"\x00nonsense"), None);
    }
}
