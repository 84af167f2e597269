//! Audit log: one table entry for each administrative change.
//!
//! The key is the time at which the command began, the node and a serial number. An entry is written
//! when the command begins and again with its outcome, so that a crash in between leaves a record.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mailrook_shared_state::{Change, Codec, Table, table_ids::AUDIT_LOG};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use tracing::{error, warn};

use crate::{
    event::shorten,
    layout::NodeHash,
    search::before,
    time_scan::{PAGE_ENTRIES_MAX, TimeScan, time_digits},
};

const ENTRIES: Table<AuditEntry> = Table::new(AUDIT_LOG, Codec::VERSIONED);

/// Time for which an entry is kept: two years, so that an annual audit sees its whole period. It is
/// not configurable, because an intruder could lower it.
pub const AUDIT_RETENTION: Duration = Duration::from_secs(731 * 86_400);

/// Maximum number of entries waiting to be stored, each at most 3 KB.
const UNWRITTEN_MAX: usize = 50_000;

/// Maximum number of entries in one request, so that the request fits in a Raft log entry.
const BATCH_MAX: usize = 100;

/// Maximum length of an entry's subject, and of its error.
const TEXT_BYTES_MAX: usize = 1_200;

/// Maximum time that a command waits for its entry to be stored. A command must also work without a
/// quorum.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(2);

/// Time after which an unwritten entry is reported as overdue; longer than a failover.
const OVERDUE_AFTER: Duration = Duration::from_secs(10);

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Number of entries in the first scan, which fills an unfiltered page.
const FIRST_SCAN_ENTRIES: u32 = 128;

/// Maximum number of table scans per page.
const SCANS_PER_PAGE_MAX: u32 = 100;

/// Allowance for entries from a node whose clock is ahead.
const CLOCK_MARGIN: Duration = Duration::from_secs(86_400);

/// Record of one command. This is a stored format: a change needs a new variant of the row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// Time at which the command began.
    pub at: Timestamp,
    /// Name of the node that received the command.
    pub node: String,
    /// Serial number that orders a node's entries within the same millisecond.
    serial: u64,
    /// Originator of the command.
    pub actor: Actor,
    /// Name of the command, such as `account-add`.
    pub command: String,
    /// Object of the command and its new value, without secrets.
    pub subject: Option<String>,
    /// Result of the command.
    pub outcome: AuditOutcome,
}

/// Originator of a command. Variants are only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Actor {
    /// A process on the Unix socket.
    Unix {
        /// Effective user, according to the kernel.
        user: String,
        /// User who logged in and then became `user`, for example with sudo.
        login: Option<String>,
        /// True if `login` was obtained from the kernel, false if the process itself supplied it.
        is_login_verified: bool,
    },
    /// A client with the admin token, at this address.
    Token(IpAddr),
    /// An administrator signed in to the console.
    Administrator {
        /// Address of the account at that time.
        name: String,
        /// Address of the client.
        client: IpAddr,
    },
    /// A client with an API token.
    NamedToken {
        /// Name of the token.
        name: String,
        /// Address of the client.
        client: IpAddr,
    },
    /// A client that failed to sign in, at this address.
    Anonymous(IpAddr),
}

/// Result of a command. Variants are only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditOutcome {
    /// The command is still running, or its client or node went away. It may have taken effect.
    Started,
    /// The command succeeded.
    Done,
    /// The command was refused, for this reason.
    Refused(String),
    /// The command failed with this error. It may have taken effect.
    Failed(String),
}

/// Page of audit entries from a time range.
#[derive(Debug, Default)]
pub struct AuditPage {
    /// Entries, the newest first.
    pub entries: Vec<AuditEntry>,
    /// End of the time range that has not been read yet; `None` on the last page.
    pub unread_until: Option<Timestamp>,
}

/// Handle through which a node records commands. Clones share their state.
#[derive(Clone)]
pub struct AuditLog(Arc<Shared>);

struct Shared {
    node: String,
    serial: AtomicU64,
    /// Entries waiting to be stored, by serial number, each with the time at which it started
    /// waiting.
    unwritten: Mutex<BTreeMap<u64, (AuditEntry, Instant)>>,
    added: Notify,
    written: Notify,
}

impl AuditLog {
    pub(crate) fn new(node: &str) -> AuditLog {
        AuditLog(Arc::new(Shared {
            node: node.to_owned(),
            serial: AtomicU64::new(0),
            unwritten: Mutex::default(),
            added: Notify::new(),
            written: Notify::new(),
        }))
    }

    /// Records that a command begins, and returns its entry for [`AuditLog::finish`].
    pub fn begin(&self, actor: Actor, command: &str, mut subject: Option<String>) -> AuditEntry {
        if let Some(subject) = &mut subject {
            shorten(subject, TEXT_BYTES_MAX);
        }
        let entry = AuditEntry {
            at: Timestamp::now(),
            node: self.0.node.clone(),
            serial: self.0.serial.fetch_add(1, Ordering::Relaxed),
            actor,
            command: command.to_owned(),
            subject,
            outcome: AuditOutcome::Started,
        };
        self.add(entry.clone());
        entry
    }

    /// Records the outcome of a command, and waits briefly until it is stored. If the wait times
    /// out, the entry is stored in the background.
    pub async fn finish(&self, entry: AuditEntry, mut outcome: AuditOutcome) {
        if let AuditOutcome::Refused(text) | AuditOutcome::Failed(text) = &mut outcome {
            shorten(text, TEXT_BYTES_MAX);
        }
        let serial = entry.serial;
        self.add(AuditEntry { outcome, ..entry });
        if self.oldest_wait() >= WRITE_WAIT_MAX {
            return;
        }
        let stored = async {
            loop {
                let written = self.0.written.notified();
                if !self.0.unwritten.lock().contains_key(&serial) {
                    return;
                }
                written.await;
            }
        };
        // The entry stays queued, and `is_overdue` reports it.
        let _ = timeout(WRITE_WAIT_MAX, stored).await;
    }

    /// Number of entries that are not stored yet.
    pub fn unwritten(&self) -> usize {
        self.0.unwritten.lock().len()
    }

    /// True if an entry has waited for the store for too long.
    pub fn is_overdue(&self) -> bool {
        self.oldest_wait() >= OVERDUE_AFTER
    }

    fn oldest_wait(&self) -> Duration {
        let unwritten = self.0.unwritten.lock();
        let since = unwritten.values().map(|(_, since)| *since).min();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn add(&self, entry: AuditEntry) {
        let mut unwritten = self.0.unwritten.lock();
        let since = unwritten.get(&entry.serial).map(|(_, since)| *since);
        if since.is_none() && unwritten.len() >= UNWRITTEN_MAX {
            error!("dropped an audit entry: too many entries are waiting to be stored");
            return;
        }
        unwritten.insert(entry.serial, (entry, since.unwrap_or_else(Instant::now)));
        self.0.added.notify_one();
    }

    /// Writes entries as they arrive, until the future is cancelled.
    pub(crate) async fn run(&self, tables: &dyn SharedTables) {
        loop {
            self.0.added.notified().await;
            if let Err(error) = self.write(tables).await {
                warn!(%error, "cannot store audit entries, will retry");
                sleep(RETRY_DELAY).await;
                while self.write(tables).await.is_err() {
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Writes all waiting entries.
    pub(crate) async fn write(&self, tables: &dyn SharedTables) -> Result<(), StoreError> {
        loop {
            let batch = self.next_batch();
            if batch.is_empty() {
                return Ok(());
            }
            let changes = batch.iter().map(|entry| {
                let mut key = time_digits(entry.at);
                key.extend_from_slice(NodeHash::of(&entry.node).bytes());
                key.extend_from_slice(&entry.serial.to_be_bytes());
                let expires = entry.at.saturating_add(AUDIT_RETENTION);
                ENTRIES.put(&key, entry, Some(expires))
            });
            let changes: Vec<_> = changes.collect();
            Change::apply_all(tables, changes).await?;
            self.mark_written(&batch);
        }
    }

    fn next_batch(&self) -> Vec<AuditEntry> {
        let unwritten = self.0.unwritten.lock();
        let oldest = unwritten.values().take(BATCH_MAX);
        oldest.map(|(entry, _)| entry.clone()).collect()
    }

    fn mark_written(&self, batch: &[AuditEntry]) {
        let mut unwritten = self.0.unwritten.lock();
        for entry in batch {
            // The command may have ended during the write.
            if (unwritten.get(&entry.serial)).is_some_and(|(current, _)| current == entry) {
                unwritten.remove(&entry.serial);
            }
        }
        self.0.written.notify_waiters();
    }
}

/// Reads the latest entries between two times that `select` accepts. The page ends once it has at
/// least `enough` entries, or earlier if the search takes long.
///
/// # Errors
/// Fails if any part of the table is unavailable, or an entry cannot be decoded.
pub async fn read_audit(
    tables: &dyn SharedTables,
    since: Option<Timestamp>,
    until: Option<Timestamp>,
    enough: usize,
    select: impl Fn(&AuditEntry) -> bool,
) -> Result<AuditPage, StoreError> {
    let now = Timestamp::now();
    let oldest = before(now, AUDIT_RETENTION + CLOCK_MARGIN);
    let since = since.map_or(oldest, |since| since.max(oldest));
    let until = until.unwrap_or(now.saturating_add(CLOCK_MARGIN));
    let mut scan = TimeScan::new(tables, ENTRIES, &[], since, until);
    let mut page = AuditPage::default();
    let mut limit = FIRST_SCAN_ENTRIES;
    while let Some(found) = scan.next_page(limit).await? {
        if !found.undecodable.is_empty() {
            return Err(StoreError::Internal("cannot decode an audit entry".to_owned()));
        }
        let entries = found.rows.into_iter().map(|(_, entry)| entry);
        page.entries.extend(entries.filter(&select));
        // The next page begins at a time, so a partly read millisecond is left to it.
        page.unread_until = scan.unread_until();
        let complete = (page.entries).partition_point(|entry| Some(entry.at) > page.unread_until);
        if complete >= enough || scan.scans() >= SCANS_PER_PAGE_MAX {
            page.entries.truncate(complete);
            break;
        }
        limit = PAGE_ENTRIES_MAX;
    }
    page.entries.sort_by_key(|entry| std::cmp::Reverse((entry.at, entry.serial)));
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::encode;

    #[test]
    fn rows_keep_their_format() {
        let entry = AuditEntry {
            at: Timestamp(5),
            node: "one".to_owned(),
            serial: 7,
            actor: Actor::Unix {
                user: "root".to_owned(),
                login: Some("ann".to_owned()),
                is_login_verified: false,
            },
            command: "stop".to_owned(),
            subject: Some("S".to_owned()),
            outcome: AuditOutcome::Refused("R".to_owned()),
        };
        assert_eq!(
            ENTRIES.encode(&entry),
            b"\x00\x0a\x03one\x07\x00\x04root\x01\x03ann\x00\x04stop\x01\x01S\x02\x01R"
        );
        let token = Actor::Token([192, 0, 2, 1].into());
        assert_eq!(encode(&token), [1, 0, 192, 0, 2, 1]);
        let failed = AuditOutcome::Failed(String::new());
        let outcomes = (AuditOutcome::Started, AuditOutcome::Done, failed);
        assert_eq!(encode(&outcomes), [0, 1, 3, 0]);
    }
}
