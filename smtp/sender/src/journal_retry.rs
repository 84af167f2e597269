//! Keeps journal reports queued after a failure. They have the null sender and cannot bounce, so a
//! permanent failure would lose them.

use std::borrow::Cow;

use mailrook_store_api::shard::QueuedMessageOrigin;

use crate::{AttemptResults, DeliveryResult};

/// Turns the permanent failures of a journal report into temporary ones.
pub(crate) fn defer_failures(
    origin: QueuedMessageOrigin,
    results: &AttemptResults,
) -> Cow<'_, AttemptResults> {
    if origin != QueuedMessageOrigin::Journal {
        return Cow::Borrowed(results);
    }
    let deferred = results.results.iter().map(|result| match result {
        DeliveryResult::Refused(status) => DeliveryResult::Deferred(status.as_temporary()),
        other => other.clone(),
    });
    Cow::Owned(AttemptResults { results: deferred.collect() })
}
