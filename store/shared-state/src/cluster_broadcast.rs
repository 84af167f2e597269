//! Broadcast of small messages between the processes of the cluster, through rows of a cluster-wide
//! table.
//!
//! A sender increments a counter and stores its message as the row of that number, with an expiry
//! time. A receiver reads the counter and the rows added since its last poll; if there are none,
//! that costs one read. A row outlives its sender, so processes that start later receive it too.
//!
//! Keys in the table:
//!
//! - `h`: the counter, which is the last row number allocated
//! - `r` and a big-endian number: a row

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_shard::SharedTableId;
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::Timestamp;

use crate::{Codec, Table};

const COUNTER_KEY: &[u8] = b"h";

/// Limit on the rows that one poll reads, per second of row lifetime; older rows are skipped. It
/// equals the rate of two processes that send continuously, and bounds the work of a process that
/// is starting or was unable to read for a long time.
const ROWS_PER_SECOND_MAX: i64 = 2;

/// Number of broadcast rows that are read concurrently.
const READ_AHEAD: usize = 16;

/// Maximum attempts to read a row whose number was allocated but which is missing. After that, its
/// sender is presumed dead.
const ROW_READS_MAX: u8 = 5;

/// Number of most recent rows that may be allocated but not yet written: one for each process that
/// is currently sending.
const LATE_ROWS_MAX: i64 = 64;

/// One process's handle for sending and receiving cluster broadcasts.
pub struct ClusterBroadcast {
    shared: Arc<dyn SharedTables>,
    counter: Table<i64>,
    messages: Table<Vec<u8>>,
    retention: Duration,
    /// Number of the newest row when the table was last read.
    last_row_read: Option<i64>,
    /// Broadcast rows that have not been read yet.
    pending_rows: Vec<PendingRow>,
    /// Numbers of the rows that this process published, which [`ClusterBroadcast::receive`] skips.
    own_rows: BTreeSet<i64>,
}

#[derive(Clone, Copy)]
struct PendingRow {
    row: i64,
    reads: u8,
}

impl ClusterBroadcast {
    /// Creates a broadcast over `table`. Each row is kept for `kept_for`, the time for which a
    /// message is relevant.
    pub fn new(
        shared: Arc<dyn SharedTables>,
        table: SharedTableId,
        kept_for: Duration,
    ) -> ClusterBroadcast {
        ClusterBroadcast {
            shared,
            counter: Table::new(table, Codec::COUNTER),
            messages: Table::new(table, Codec::BYTES),
            retention: kept_for,
            last_row_read: None,
            pending_rows: Vec::new(),
            own_rows: BTreeSet::new(),
        }
    }

    /// Sends a message to all other processes.
    ///
    /// # Errors
    /// The table is unreachable. Other processes may still receive the message.
    pub async fn publish(&mut self, row: Vec<u8>) -> Result<(), StoreError> {
        let allocate = self.counter.add(COUNTER_KEY, 1, None);
        let number = allocate.apply(&*self.shared).await??;
        self.own_rows.insert(number);
        let expires = Timestamp::now().saturating_add(self.retention);
        let put = self.messages.put(&row_key(number), &row, Some(expires));
        put.apply(&*self.shared).await
    }

    /// Returns the messages of other processes since the last call, in order; the first call
    /// returns all that are still kept.
    ///
    /// # Errors
    /// The table cannot be reached. The next call returns what was missed.
    pub async fn receive(&mut self) -> Result<Vec<Vec<u8>>, StoreError> {
        let begun = self.counter.get(&*self.shared, COUNTER_KEY).await?;
        self.schedule_rows(begun.unwrap_or(0));
        let rows = self.pending_rows.iter().map(|due| self.message(due.row));
        let rows: Vec<_> =
            stream::iter(rows.collect::<Vec<_>>()).buffered(READ_AHEAD).try_collect().await?;
        let (mut received, mut late) = (Vec::new(), Vec::new());
        for (due, row) in self.pending_rows.drain(..).zip(rows) {
            let looks = due.reads + 1;
            match row {
                Some(row) => received.push(row),
                None if looks < ROW_READS_MAX => late.push(PendingRow { reads: looks, ..due }),
                None => {}
            }
        }
        self.pending_rows = late;
        Ok(received)
    }

    /// Queues the rows allocated since the last poll for reading, except this process's own rows
    /// and expired ones.
    fn schedule_rows(&mut self, begun: i64) {
        let kept = i64::try_from(self.retention.as_secs()).unwrap_or(i64::MAX);
        let oldest = begun.saturating_sub(kept.saturating_mul(ROWS_PER_SECOND_MAX));
        self.pending_rows.retain(|due| due.row > oldest);
        let first = self.last_row_read.map_or(oldest, |read_to| read_to.max(oldest));
        let new = (first.max(0) + 1..=begun).filter(|row| !self.own_rows.contains(row));
        self.pending_rows.extend(new.map(|row| PendingRow {
            row,
            reads: if row > begun - LATE_ROWS_MAX { 0 } else { ROW_READS_MAX - 1 },
        }));
        self.last_row_read = Some(begun);
        self.own_rows.retain(|row| *row > begun);
    }

    async fn message(&self, row: i64) -> Result<Option<Vec<u8>>, StoreError> {
        self.messages.get(&*self.shared, &row_key(row)).await
    }
}

fn row_key(row: i64) -> Vec<u8> {
    [b"r".as_slice(), &row.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use mailrook_shard::{SharedTableOp, SharedTableReply, TablePage};
    use mailrook_store_api::StoreFuture;

    use super::*;

    /// Tables for a test that makes no calls.
    struct UnusedTables;

    impl SharedTables for UnusedTables {
        fn update(
            &self,
            _: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
        ) -> StoreFuture<'_, Vec<SharedTableReply>> {
            unreachable!()
        }

        fn get(&self, _: SharedTableId, _: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
            unreachable!()
        }

        fn scan(
            &self,
            _: SharedTableId,
            _: Vec<u8>,
            _: u32,
        ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>> {
            unreachable!()
        }

        fn scan_descending(
            &self,
            _: SharedTableId,
            _: Range<Vec<u8>>,
            _: u32,
        ) -> StoreFuture<'_, TablePage> {
            unreachable!()
        }
    }

    /// After a million seconds without a read, expired rows are not read one by one.
    #[test]
    fn what_has_expired_is_not_asked_for() {
        let kept = Duration::from_secs(60);
        let mut part = ClusterBroadcast::new(Arc::new(UnusedTables), SharedTableId(77), kept);
        part.schedule_rows(5);
        part.pending_rows.clear();
        part.schedule_rows(1_000_000);
        assert_eq!(part.pending_rows.len(), 120);
        let late = part.pending_rows.iter().filter(|due| due.reads == 0).count();
        assert_eq!(late, 64);
        // They do not accumulate while the table cannot be read.
        part.schedule_rows(1_000_100);
        assert_eq!(part.pending_rows.len(), 120);
    }
}
