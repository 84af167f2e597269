//! Totals of the mail that is held as undeliverable, for `status` and the metrics.

use futures::future::BoxFuture;
use mailrook_admin_api::UndeliverableBacklog;
use mailrook_sender::{FullStore, undeliverable_totals, with_timeout};
use mailrook_store_api::{AccountDirectory, MailQueue};

/// Sums up the undeliverable mail of all shards that respond; `None` if there is none. The queue's
/// overview reports the shards that do not.
pub fn undeliverable_backlog<'a>(
    queue: &'a dyn MailQueue,
    directory: &'a dyn AccountDirectory,
) -> BoxFuture<'a, Option<UndeliverableBacklog>> {
    Box::pin(async move {
        let shards = with_timeout(queue.shards()).await.ok()?;
        let (totals, full) = futures::join!(
            undeliverable_totals(queue, &shards),
            with_timeout(FullStore::read(directory)),
        );
        let full = full.ok().flatten();
        let backlog = UndeliverableBacklog {
            jobs: totals.iter().map(|(_, totals)| totals.jobs).sum(),
            bytes: totals.iter().map(|(_, totals)| totals.bytes).sum(),
            deferred_addresses: full.as_ref().map_or(0, |full| full.address_count() as u64),
            largest: full.map(|full| full.largest).unwrap_or_default(),
        };
        (backlog != UndeliverableBacklog::default()).then_some(backlog)
    })
}
