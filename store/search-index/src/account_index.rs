//! Segments of one account on one replica. All methods block.
//!
//! There is no manifest. Loading compares each entry with the replica, by ID and body hash, unless a
//! [`Checkpoint`] has the result. So any set of intact files is a valid index. After an error, the
//! index must be loaded again.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use mailrook_mailbox::stored_messages::{self, MessageCounters};
use mailrook_search_text::{SearchedText, binary_parts};
use mailrook_store_api::budget::{MemoryUse, Reservation, ResourceOwner};
use mailrook_types::AccountId;
use roaring::RoaringTreemap;

use crate::{
    batch::Batch,
    checkpoint::{Checkpoint, MessageKey, NEWEST_MAX},
    host::{Replica, fingerprint},
    indexer::Step,
    segment::{Content, Entry, Segment},
    segment_writer::SegmentWriter,
};

/// Time after which a step starts no further item, so that accounts take turns.
pub(crate) const STEP_TIME: Duration = Duration::from_millis(200);

/// Interval between attempts to index a message that cannot be read.
const UNREADABLE_RETRY: Duration = Duration::from_secs(600);

/// Spare disk space below which no mail is indexed.
const SPARE_BYTES_MIN: u64 = 8 << 20;

/// Size from which a segment is not merged with others. This bounds the time of a merge.
const MERGED_BYTES_MAX: u64 = 8 << 20;

/// Size below which all segments count as equal.
const SMALL_BYTES: u64 = 16 << 10;

/// Number of segments in a merge.
const MERGE_WIDTH: usize = 4;

/// Number of messages from which an account gets a checkpoint, and a segment renews it.
const CHECKPOINT_MESSAGES_MIN: u64 = if cfg!(test) { 6 } else { 256 };

/// Progress of comparing all entries with the replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Comparison {
    /// A checkpoint stands in for it.
    Deferred,
    /// The account has been searched, so the background job checks the checkpoint.
    Due,
    Done,
}

pub(crate) struct AccountIndex {
    replica: Replica,
    account: AccountId,
    dir: PathBuf,
    /// `None` while the replica does not serve the account.
    pub(crate) counters: Option<MessageCounters>,
    /// Messages of the replica, including some that have been purged since loading.
    stored: RoaringTreemap,
    unreadable: RoaringTreemap,
    retried: Instant,
    /// Copy of the account's [deferred](crate::deferred) messages.
    pub(crate) deferred: RoaringTreemap,
    /// Segments by [`Content`].
    pub(crate) segments: [Vec<Segment>; 2],
    next_file: u64,
    newest: Vec<MessageKey>,
    /// [`Checkpoint::first_compared`] of the file; 0 if it is missing or needs renewal.
    saved_below: u64,
    pub(crate) comparison: Comparison,
}

impl AccountIndex {
    /// Creates an index that the first [`AccountIndex::refresh`] loads.
    pub(crate) fn new(replica: Replica, account: AccountId, dir: PathBuf) -> AccountIndex {
        AccountIndex {
            replica,
            account,
            dir,
            counters: None,
            stored: RoaringTreemap::new(),
            unreadable: RoaringTreemap::new(),
            retried: Instant::now(),
            deferred: RoaringTreemap::new(),
            segments: Default::default(),
            next_file: 0,
            newest: Vec::new(),
            saved_below: 0,
            comparison: Comparison::Done,
        }
    }

    /// Learns of the replica's new messages.
    pub(crate) fn refresh(&mut self) -> io::Result<()> {
        if self.retried.elapsed() >= UNREADABLE_RETRY {
            self.unreadable.clear();
            self.retried = Instant::now();
        }
        if let Some(counters) = self.counters {
            return self.read_messages(counters.next_id).map(drop);
        }
        if let Some(checkpoint) = Checkpoint::read(&self.dir) {
            if self.load(&checkpoint)? {
                self.comparison = Comparison::Deferred;
                return Ok(());
            }
            Checkpoint::remove(&self.dir)?;
        }
        self.load(&Checkpoint::default()).map(drop)
    }

    /// Reads the counters, and adds and returns the messages from `first` on.
    fn read_messages(&mut self, first: u64) -> io::Result<Vec<MessageKey>> {
        let mut new = Vec::new();
        self.counters = self.replica.read(|view| {
            let counters = stored_messages::counters(view, self.account)?;
            if counters.is_some_and(|counters| counters.next_id > first) {
                stored_messages::visit(view, self.account, first, &mut |id, hash| {
                    new.push((id, fingerprint(hash)));
                })?;
            }
            Ok(counters)
        })?;
        if self.counters.is_none() {
            self.stored.clear();
            self.segments = Default::default();
        }
        self.stored.extend(new.iter().map(|(id, _)| *id));
        self.newest.extend_from_slice(&new[new.len().saturating_sub(NEWEST_MAX)..]);
        let surplus = self.newest.len().saturating_sub(NEWEST_MAX);
        self.newest.drain(..surplus);
        Ok(new)
    }

    /// Replaces the state. Returns false if the checkpoint does not fit the replica and the files.
    fn load(&mut self, checkpoint: &Checkpoint) -> io::Result<bool> {
        let first = checkpoint.first_compared();
        self.stored.clone_from(&checkpoint.stored);
        self.stored.remove_range(first..);
        self.segments = Default::default();
        self.newest.clear();
        self.comparison = Comparison::Done;
        let messages = self.read_messages(first)?;
        let is_loaded = self.counters.is_some()
            && checkpoint.agrees_with(&messages)
            && self.load_segments(checkpoint, &messages)?;
        self.saved_below = first;
        Ok(is_loaded)
    }

    /// Writes a checkpoint if one is due. A failure only makes the next load slower.
    pub(crate) fn save_checkpoint(&mut self) {
        if self.saved_below > 0
            || self.stored.len() < CHECKPOINT_MESSAGES_MIN
            || self.check_space().is_err()
        {
            return;
        }
        let checkpoint = Checkpoint {
            newest: self.newest.clone(),
            stored: self.stored.clone(),
            segments: self.segments.iter().flatten().map(Segment::summary).collect(),
        };
        if checkpoint.write(&self.dir).is_ok() {
            self.saved_below = checkpoint.first_compared();
        }
    }

    /// Compares all entries with the replica again, and deletes the files of an account that left.
    pub(crate) fn reload(&mut self) -> io::Result<()> {
        self.load(&Checkpoint::default())?;
        match self.counters {
            Some(_) => Checkpoint::remove(&self.dir),
            None => remove_dir(&self.dir),
        }
    }

    /// Returns false at a segment that neither the checkpoint nor `stored` can vouch for.
    fn load_segments(
        &mut self,
        checkpoint: &Checkpoint,
        stored: &[MessageKey],
    ) -> io::Result<bool> {
        // Newest first, so that a merged segment supersedes sources that a crash has left.
        for (number, path) in numbered_entries(&self.dir)?.into_iter().rev() {
            self.next_file = self.next_file.max(number.saturating_add(1));
            let content = Content::ALL.into_iter().find(|content| {
                path.extension().is_some_and(|name| name == content.name())
                    && self.is_wanted(*content)
            });
            let Some(content) = content else {
                fs::remove_file(path)?;
                continue;
            };
            let covered = self.covered(content);
            let is_live = |entry: &Entry| {
                let is_stored = stored.binary_search(&(entry.id, entry.fingerprint)).is_ok();
                is_stored && !covered.contains(entry.id)
            };
            let wanted = &self.stored - &covered;
            let opened = match Segment::open_known(&path, &checkpoint.segments, &wanted).transpose()
            {
                Some(known) => known,
                None => match Segment::open(path, &is_live) {
                    Ok(new) if new.first_id() < checkpoint.first_compared() => return Ok(false),
                    opened => opened,
                },
            };
            match opened {
                Ok(segment) => self.add_segment(content, segment)?,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    pub(crate) fn add_segment(&mut self, content: Content, segment: Segment) -> io::Result<()> {
        if segment.live.is_empty() {
            return fs::remove_file(segment.path);
        }
        if segment.first_id() < self.saved_below || segment.entry_count >= CHECKPOINT_MESSAGES_MIN {
            self.saved_below = 0;
        }
        self.segments[content as usize].push(segment);
        Ok(())
    }

    pub(crate) fn is_wanted(&self, content: Content) -> bool {
        content == Content::Words || self.replica.host.extracts()
    }

    /// Messages that are indexed.
    pub(crate) fn covered(&self, content: Content) -> RoaringTreemap {
        let segments = self.segments[content as usize].iter();
        segments.fold(RoaringTreemap::new(), |all, segment| all | &segment.live)
    }

    /// Messages that are known to need indexing.
    pub(crate) fn missing(&self, content: Content) -> RoaringTreemap {
        let mut missing = RoaringTreemap::new();
        if content == Content::Words {
            missing |= &self.stored;
        } else if self.is_wanted(content) {
            for segment in &self.segments[Content::Words as usize] {
                missing |= &segment.with_binary_parts;
            }
        }
        missing - self.covered(content)
    }

    /// Missing messages that exist and are readable.
    pub(crate) fn unindexed(&self, content: Content) -> RoaringTreemap {
        (self.missing(content) & &self.stored) - &self.unreadable
    }

    /// Missing messages that can be indexed now.
    pub(crate) fn pending(&self, content: Content) -> RoaringTreemap {
        match content {
            Content::Words => self.unindexed(content),
            Content::Attachments => self.unindexed(content) - &self.deferred,
        }
    }

    pub(crate) fn batch_outcome(&self, content: Content) -> Step {
        if self.pending(content).is_empty() { Step::CaughtUp } else { Step::Unfinished }
    }

    pub(crate) fn backlog(&self) -> u64 {
        self.pending(Content::Words).len() + self.pending(Content::Attachments).len()
    }

    /// Passes on what was read of a message, or takes the message out of the backlog if it is
    /// purged or unreadable. Fails if the whole replica is unreadable.
    pub(crate) fn accept<T>(
        &mut self,
        id: u64,
        read: io::Result<Option<T>>,
    ) -> io::Result<Option<T>> {
        match read {
            Ok(Some(value)) => return Ok(Some(value)),
            Ok(None) => self.stored.remove(id),
            Err(error) => {
                self.replica.read(|_| Ok(()))?;
                tracing::debug!(account = %self.account, id, %error, "cannot index a message");
                self.unreadable.insert(id)
            }
        };
        Ok(None)
    }

    /// Indexes a batch of the newest pending messages, and returns their number.
    pub(crate) fn index_words(&mut self) -> io::Result<u64> {
        let pending = self.pending(Content::Words);
        if pending.is_empty() {
            return Ok(0);
        }
        let (mut batch, started) = (self.new_batch(Content::Words)?, Instant::now());
        for id in pending.iter().rev() {
            // One message must not stop the indexing of its account.
            let read = catch_unwind(AssertUnwindSafe(|| self.read_text(id)));
            let read = read.unwrap_or_else(|_| Err(io::Error::other("the parser panicked")));
            if let Some((entry, text, _memory)) = self.accept(id, read)? {
                batch.add(entry, &text, &Vec::new())?;
            }
            if batch.is_full() || started.elapsed() >= STEP_TIME {
                break;
            }
        }
        let segment = batch.finish()?;
        let count = segment.entry_count;
        self.add_segment(Content::Words, segment)?;
        Ok(count)
    }

    fn read_text(&self, id: u64) -> io::Result<Option<(Entry, SearchedText, Reservation)>> {
        let Some((hash, structure, prefix)) = self.replica.message(self.account, id)? else {
            return Ok(None);
        };
        let ranges = SearchedText::ranges(&structure);
        let size: u64 = ranges.iter().map(|range| range.len() as u64).sum();
        let pool = self.replica.host.memory_pool();
        let memory = pool.charge(MemoryUse::Search, ResourceOwner::Server, 2 * size);
        let bytes = self.replica.body_ranges(hash, &ranges)?;
        let entry = Entry {
            id,
            fingerprint: fingerprint(&hash),
            has_binary_parts: !binary_parts(&structure).is_empty(),
            text_offset: None,
        };
        let mut text = SearchedText::read(&structure, &bytes);
        text.add_header(&prefix);
        Ok(Some((entry, text, memory)))
    }

    pub(crate) fn check_space(&self) -> io::Result<()> {
        if self.replica.host.spare_bytes() < SPARE_BYTES_MIN {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is nearly full"));
        }
        Ok(())
    }

    pub(crate) fn new_batch(&mut self, content: Content) -> io::Result<Batch> {
        self.check_space()?;
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        Batch::create(self.new_path(content))
    }

    fn new_path(&mut self, content: Content) -> PathBuf {
        self.next_file += 1;
        self.dir.join(format!("{}.{}", self.next_file - 1, content.name()))
    }

    /// Rewrites a segment that is mostly dead, or merges some of similar size. Returns false if
    /// neither is due.
    pub(crate) fn compact(&mut self, content: Content) -> io::Result<bool> {
        if self.comparison == Comparison::Due
            || self.counters.is_none_or(|counters| counters.copies * 2 < self.stored.len())
        {
            self.reload()?;
        }
        let segments = &mut self.segments[content as usize];
        segments.sort_by_key(|segment| segment.bytes);
        let sparse = segments.iter().position(|one| one.live.len() * 2 < one.entry_count);
        let similar = segments.windows(MERGE_WIDTH).position(|window| {
            let largest = window[MERGE_WIDTH - 1].bytes;
            largest < MERGED_BYTES_MAX && largest <= 4 * window[0].bytes.max(SMALL_BYTES)
        });
        let range = match (sparse, similar) {
            (Some(at), _) => at..at + 1,
            (None, Some(at)) => at..at + MERGE_WIDTH,
            (None, None) => return Ok(false),
        };
        let bytes: u64 = segments[range.clone()].iter().map(|one| one.bytes).sum();
        if self.replica.host.spare_bytes() < bytes {
            return Ok(false);
        }
        let sources: Vec<Segment> = segments.drain(range).collect();
        self.merge(content, &sources)?;
        Ok(true)
    }

    /// Rewrites one segment that has dead entries, or deletes it if the disk is full. Returns its
    /// size; `None` if there is no such segment.
    pub(crate) fn purge(&mut self) -> io::Result<Option<u64>> {
        for content in Content::ALL {
            let segments = &mut self.segments[content as usize];
            if let Some(at) = segments.iter().position(|one| one.live.len() < one.entry_count) {
                let segment = segments.swap_remove(at);
                let bytes = segment.bytes;
                match self.replica.host.spare_bytes() < bytes {
                    true => fs::remove_file(segment.path)?,
                    false => self.merge(content, &[segment])?,
                }
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }

    fn merge(&mut self, content: Content, sources: &[Segment]) -> io::Result<()> {
        let mut writer = SegmentWriter::create(self.new_path(content))?;
        for source in sources {
            for entry in source.live_entries()? {
                writer.add_entry(entry, &source.texts(entry.id)?)?;
            }
        }
        writer.merge_terms(sources)?;
        self.add_segment(content, writer.finish(sources)?)
    }
}

/// Lists the entries of a directory that are named by a number, ascending. It need not exist.
pub(crate) fn numbered_entries(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok());
        found.extend(number.map(|number| (number, path)));
    }
    found.sort();
    Ok(found)
}

/// Deletes a directory, if it exists.
pub(crate) fn remove_dir(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
