//! Validates the log files before raft-engine opens them.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read},
    path::{Path, PathBuf},
};

use super::{
    log_batch::{LogBatchSpan, LogFileFormat},
    preview::PreviewFileSystem,
};
use crate::{
    NodeOpenError,
    data_dir::{self, damage_error, sync_dir},
    log::{
        LOG_FILE_QUEUES, LogFileQueue, RaftEngineLog, RaftEngineOptions, RaftLogError, RaftLogStore,
    },
};

/// Maximum bytes to read when searching for a valid batch after a torn write. Only crafted content
/// exceeds this; the torn write is then indistinguishable from damage, and the log is refused.
const SEARCH_BYTES_MAX: usize = 1 << 30;

/// Page size. A torn write is missing whole pages, possibly including the last one, and a batch may
/// end in zeros.
const PAGE_BYTES: usize = 4096;

/// Maximum bytes that a crash can leave after a torn header in the first file of the rewrite queue.
const TORN_HEADER_BYTES_MAX: usize = 4 << 20;

/// Recoverable problems found in log files that passed the check.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct LogFilesReport {
    /// First file with damaged or missing entries. The log is damaged only if those entries are
    /// still needed, so every needed entry must then be read.
    pub(crate) damaged_entries: Option<PathBuf>,
    /// Total size of the torn writes at the ends of the files.
    pub(crate) torn_bytes: usize,
    /// Files that end in a torn write, with its offset.
    torn_writes: Vec<(PathBuf, u64)>,
}

impl LogFilesReport {
    /// Opens a read-only view of the log in `dir` with its torn writes hidden. The files are not
    /// modified.
    pub(crate) fn open_preview(
        &self,
        dir: &Path,
        options: &RaftEngineOptions,
    ) -> Result<impl RaftLogStore, RaftLogError> {
        let ends = self.torn_writes.clone();
        RaftEngineLog::open_with_file_system(dir, options, PreviewFileSystem { ends })
    }

    /// Truncates the torn writes, once they are known not to be needed. raft-engine would do the
    /// same, but it trusts the length field of a torn batch and allocates that much memory.
    pub(crate) fn truncate_torn_writes(&self) -> Result<(), NodeOpenError> {
        for (path, valid_to) in &self.torn_writes {
            let truncate = || {
                let file = OpenOptions::new().write(true).open(path)?;
                file.set_len(*valid_to)?;
                file.sync_all()
            };
            truncate().map_err(|source| data_dir::io_error("truncating", path, source))?;
        }
        Ok(())
    }
}

/// Checks every file of the log in `dir` before it is opened.
pub(crate) fn check_files(dir: &Path) -> Result<LogFilesReport, NodeOpenError> {
    let mut report = LogFilesReport::default();
    for queue in LOG_FILE_QUEUES {
        let mut files = numbered_files(dir, queue)?;
        remove_unused_files(dir, &mut files)?;
        for (next, (number, path)) in files.iter().enumerate().map(|(at, file)| (at + 1, file)) {
            let is_last = next == files.len();
            check_file(path, *number, queue, is_last, &mut report)?;
        }
    }
    Ok(report)
}

/// Lists a queue's files in order. Fails if there is a gap in the numbering.
fn numbered_files(dir: &Path, queue: LogFileQueue) -> Result<Vec<(u64, PathBuf)>, NodeOpenError> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).map_err(|source| data_dir::read_error(dir, source))? {
        let path = entry.map_err(|source| data_dir::read_error(dir, source))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if let Some(number) = name.strip_suffix(queue.suffix).and_then(|stem| stem.parse().ok()) {
            files.push((number, path));
        }
    }
    files.sort();
    for pair in files.windows(2) {
        if pair[0].0 + 1 != pair[1].0 {
            let what = format!("log files are missing between number {} and this file", pair[0].0);
            return Err(damage_error(&pair[1].1, what));
        }
    }
    Ok(files)
}

/// Removes unused trailing files. These are left behind when there was no space for their header
/// and the log continued in the previous file, which is thus the real last file. A header is always
/// synced before anything is written after it.
fn remove_unused_files(dir: &Path, files: &mut Vec<(u64, PathBuf)>) -> Result<(), NodeOpenError> {
    let mut dropped = false;
    while let [.., _before, (number, path)] = &files[..] {
        if has_content(path, *number).map_err(|source| data_dir::read_error(path, source))? {
            break;
        }
        tracing::warn!(path = %path.display(), "removing an unused Raft log file");
        fs::remove_file(path).map_err(|source| data_dir::io_error("removing", path, source))?;
        files.pop();
        dropped = true;
    }
    if dropped {
        sync_dir(dir).map_err(|source| data_dir::io_error("syncing", dir, source))?;
    }
    Ok(())
}

/// True if the file has a header, or any nonzero bytes after the header's position.
fn has_content(path: &Path, number: u64) -> io::Result<bool> {
    let mut file = File::open(path)?;
    let header_len = LogFileFormat::newest(number).first_batch;
    let mut header = Vec::with_capacity(header_len);
    file.by_ref().take(header_len as u64).read_to_end(&mut header)?;
    if LogFileFormat::read_header(&header, number).is_some() {
        return Ok(true);
    }
    let mut content = Vec::new();
    file.read_to_end(&mut content)?;
    Ok(content.iter().any(|byte| *byte != 0))
}

fn check_file(
    path: &Path,
    number: u64,
    queue: LogFileQueue,
    is_last: bool,
    report: &mut LogFilesReport,
) -> Result<(), NodeOpenError> {
    let file = fs::read(path).map_err(|source| data_dir::read_error(path, source))?;
    let mut valid_to = 0;
    let mut suspect = None;
    let header = LogFileFormat::read_header(&file, number);
    let format = header.unwrap_or(LogFileFormat::newest(number));
    if header.is_some() {
        valid_to = format.first_batch;
        while let Some(batch) =
            LogBatchSpan::at(&file, valid_to).filter(|batch| batch.footer_is_valid(&file, format))
        {
            // Only the last batch may have torn entries.
            if let Some(before) = suspect.take() {
                record_damaged_entries(report, path, before);
            }
            if !batch.entries_are_valid(&file) {
                suspect = Some(valid_to);
            }
            valid_to = batch.end;
        }
    }
    match suspect {
        Some(start) if is_last => valid_to = start,
        // raft-engine treats the last batch of any file as torn, which would leave a gap here.
        Some(start) => {
            let what = format!("the last entries, at offset {start}, are corrupt");
            return Err(damage_error(path, what));
        }
        None => {}
    }
    if valid_to == file.len() {
        return Ok(());
    }
    if !is_last {
        return Err(damage_error(path, format!("corrupt data at offset {valid_to}")));
    }
    let torn = check_torn_write(path, &file, format, queue, valid_to)?;
    report.torn_bytes += torn;
    // Except for the first file, each file is synced before the next one is started.
    if header.is_none() && queue == LOG_FILE_QUEUES[1] && torn > TORN_HEADER_BYTES_MAX {
        return Err(damage_error(path, "the file header is corrupt"));
    }
    // A file with a torn header is rewritten from the beginning.
    if torn > 0 {
        report.torn_writes.push((path.to_owned(), valid_to as u64));
    }
    if torn > 0 && queue == LOG_FILE_QUEUES[1] {
        report.damaged_entries.get_or_insert_with(|| path.to_owned());
    }
    Ok(())
}

fn record_damaged_entries(report: &mut LogFilesReport, path: &Path, offset: usize) {
    tracing::warn!(path = %path.display(), offset, "the Raft log has damaged entries; checking whether they are still needed");
    report.damaged_entries.get_or_insert_with(|| path.to_owned());
}

/// Checks that the bytes after `valid_to` are a single torn write, and returns its length.
fn check_torn_write(
    path: &Path,
    file: &[u8],
    format: LogFileFormat,
    queue: LogFileQueue,
    valid_to: usize,
) -> Result<usize, NodeOpenError> {
    let rest = &file[valid_to..];
    // Preallocated space is filled with zeros.
    let torn = rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    if torn as u64 > queue.unsynced_bytes_max {
        let what = format!(
            "{torn} invalid bytes at offset {valid_to}, more than a single torn write can leave"
        );
        return Err(damage_error(path, what));
    }
    // Several rewrites may be unsynced at once, and reach the disk in any order.
    if queue != LOG_FILE_QUEUES[0] {
        return Ok(torn);
    }
    // Mail senders control the contents of entries, which could for example embed a log file with
    // valid batches. So do not search inside the torn batch if its header is intact and nothing
    // follows it. A damaged header would have to yield exactly this end offset.
    let end = valid_to + torn;
    let is_last = |batch: &LogBatchSpan| (end..end + PAGE_BYTES).contains(&batch.end);
    if LogBatchSpan::at(file, valid_to).is_some_and(|batch| is_last(&batch)) {
        return Ok(torn);
    }
    let mut search_bytes = SEARCH_BYTES_MAX;
    for start in valid_to + 1..end {
        let Some(batch) = LogBatchSpan::at(file, start) else {
            continue;
        };
        let Some(remaining_bytes) = search_bytes.checked_sub(batch.footer_bytes()) else {
            return Err(damage_error(
                path,
                format!(
                    "the invalid data at offset {valid_to} cannot be identified as a torn write"
                ),
            ));
        };
        search_bytes = remaining_bytes;
        if batch.footer_is_valid(file, format) {
            let what = format!(
                "corrupt data at offset {valid_to}, followed by valid entries at offset {start}"
            );
            return Err(damage_error(path, what));
        }
    }
    Ok(torn)
}
