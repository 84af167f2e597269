//! Changes of table rows, each paired with the type of its result.

use mailrook_shard::{SharedTableId, SharedTableOp, SharedTableReply};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{ReplyDecoder, Timestamp};
use thiserror::Error;

type Request = (SharedTableId, Vec<u8>, SharedTableOp);

/// Change of one row, with a result of type `R`. Built by the methods of [`Table`](super::Table).
///
/// Applying a change takes effect at most once. After [`StoreError::Unavailable`] it may have taken
/// effect, or may still do so; applying an equal change is then a second change.
#[must_use = "a change does nothing until it is applied"]
pub struct Change<R> {
    request: Request,
    decoder: ReplyDecoder<SharedTableReply, R>,
}

/// Result of a compare-and-put.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "nothing was written after a conflict"]
pub enum Swap {
    /// The expected value was replaced.
    Written,
    /// Nothing changed, because these bytes were stored instead; `None` if nothing was.
    Conflict(Option<Vec<u8>>),
}

/// Error of adding to a row that holds another kind of value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the table entry is not a counter")]
pub struct NotACounter;

impl Swap {
    /// True if the expected value was replaced.
    pub fn is_written(&self) -> bool {
        *self == Swap::Written
    }
}

impl<R> Change<R> {
    /// Commits the change.
    pub async fn apply(self, tables: &dyn SharedTables) -> Result<R, StoreError> {
        self.apply_with(tables, Vec::new()).await
    }

    /// Commits this change, then `others`, in one batch. They are applied even after a conflict.
    pub async fn apply_with(
        self,
        tables: &dyn SharedTables,
        others: Vec<Change<()>>,
    ) -> Result<R, StoreError> {
        let mut requests = vec![self.request];
        requests.extend(others.into_iter().map(|other| other.request));
        let reply = send(tables, requests).await?.swap_remove(0);
        Ok(self.decoder.decode(reply)?)
    }

    /// Commits a batch, which may span tables, and returns the results in order. A batch is not a
    /// transaction: a conflict affects only its own change, and an error may leave some applied.
    pub async fn apply_all(
        tables: &dyn SharedTables,
        changes: Vec<Change<R>>,
    ) -> Result<Vec<R>, StoreError> {
        let split = |change: Change<R>| (change.request, change.decoder);
        let (requests, decoders): (Vec<_>, Vec<_>) = changes.into_iter().map(split).unzip();
        let replies = send(tables, requests).await?;
        let results = decoders.into_iter().zip(replies);
        (results.map(|(decoder, reply)| Ok(decoder.decode(reply)?))).collect()
    }

    /// Size of the change in a log entry.
    pub fn size(&self) -> usize {
        /// Allowance for the table, the lengths and the expiry time.
        const OVERHEAD_BYTES: usize = 48;
        let values = match &self.request.2 {
            SharedTableOp::Put { value, .. } => value.len(),
            SharedTableOp::CompareAndPut { expected, value, .. } => {
                expected.as_ref().map_or(0, Vec::len) + value.len()
            }
            SharedTableOp::Add { .. } | SharedTableOp::Delete => 0,
        };
        OVERHEAD_BYTES + self.request.1.len() + values
    }

    /// Drops the result, so that changes of different kinds fit into one batch.
    pub fn ignore_result(self) -> Change<()> {
        Change { request: self.request, decoder: ReplyDecoder::new("table change", |_| Some(())) }
    }
}

pub(super) fn unconditional(table: SharedTableId, key: &[u8], op: SharedTableOp) -> Change<()> {
    Change {
        request: (table, key.to_vec(), op),
        decoder: ReplyDecoder::new("table write", |reply| {
            matches!(reply, SharedTableReply::Done(_)).then_some(())
        }),
    }
}

pub(super) fn compare_and_put(
    table: SharedTableId,
    key: &[u8],
    expected: Option<Vec<u8>>,
    value: Vec<u8>,
    expires: Option<Timestamp>,
) -> Change<Swap> {
    let op = SharedTableOp::CompareAndPut { expected, value, expires };
    Change {
        request: (table, key.to_vec(), op),
        decoder: ReplyDecoder::new("table compare-and-put", |reply| match reply {
            SharedTableReply::Done(_) => Some(Swap::Written),
            SharedTableReply::Mismatch(found) => Some(Swap::Conflict(found)),
            SharedTableReply::NotACounter => None,
        }),
    }
}

pub(super) fn compare_and_delete(
    table: SharedTableId,
    key: &[u8],
    expected: Option<Vec<u8>>,
) -> Change<Swap> {
    // A shard does not store a row that has already expired.
    compare_and_put(table, key, expected, Vec::new(), Some(Timestamp(0)))
}

pub(super) fn add(
    table: SharedTableId,
    key: &[u8],
    delta: i64,
    expires: Option<Timestamp>,
) -> Change<Result<i64, NotACounter>> {
    Change {
        request: (table, key.to_vec(), SharedTableOp::Add { delta, expires }),
        decoder: ReplyDecoder::new("table add", |reply| match reply {
            SharedTableReply::Done(total) => total.map(Ok),
            SharedTableReply::NotACounter => Some(Err(NotACounter)),
            SharedTableReply::Mismatch(_) => None,
        }),
    }
}

/// Sends the requests, and returns exactly one reply for each.
async fn send(
    tables: &dyn SharedTables,
    requests: Vec<Request>,
) -> Result<Vec<SharedTableReply>, StoreError> {
    let count = requests.len();
    if count == 0 {
        return Ok(Vec::new());
    }
    let replies = tables.update(requests).await?;
    let complete = ReplyDecoder::new("table batch", |replies| replies);
    Ok(complete.decode((replies.len() == count).then_some(replies))?)
}

impl From<NotACounter> for StoreError {
    fn from(error: NotACounter) -> StoreError {
        StoreError::Internal(error.to_string())
    }
}
