//! Keeps journal reports queued. Nobody gets a bounce for one, so a permanent failure would lose it.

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
    Cow::Owned(AttemptResults {
        results: deferred.collect(),
    })
}
