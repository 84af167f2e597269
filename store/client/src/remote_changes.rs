//! Front end's side of a [change stream](crate::change_stream): subscribes to the locally watched
//! accounts, and wakes their watchers.

use std::{sync::Weak, time::Duration};

use mailrook_kv::{decode, encode};
use mailrook_transport::NodeChannel;
use mailrook_types::{NodeId, ShardId};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::{
    change_stream::{ACCOUNTS_PER_REQUEST_MAX, ChangeEvent, FrontEndItem},
    client::Inner,
    watches::AccountWatches,
};

/// Timeout for the first item of a stream, and for the response to a leadership check.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Minimum interval between leadership checks of one shard.
const CONFIRMATION_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Interval between local checks of the link to the other node and of the known leader. They send
/// no messages.
const LINK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Leadership checks per second, across all leaders. A dead or deposed leader is usually detected
/// without them.
const CONFIRMATIONS_PER_SECOND: u32 = 4;

/// Follows another node's change stream, and wakes the local watchers, until the stream ends.
pub(crate) async fn follow_remote_changes(
    client: &Weak<Inner>,
    shard: ShardId,
    watches: &AccountWatches,
    node: NodeId,
    mut stream: NodeChannel,
) {
    let Ok(Some(item)) = timeout(SILENCE_MAX, stream.incoming.recv()).await else {
        return;
    };
    match decode(&item) {
        Ok(ChangeEvent::NameAccounts) => {
            RemoteFollower { shard, watches, stream }.run(client, node).await;
            watches.end_remote(shard);
        }
        first => tracing::warn!(?first, "a change stream from another node has an invalid start"),
    }
}

/// Wakes the watchers of the accounts in an event. Returns those accounts that have no watchers.
fn apply_event(watches: &AccountWatches, shard: ShardId, event: &ChangeEvent) -> Vec<u64> {
    match event {
        ChangeEvent::Nothing => {}
        ChangeEvent::Keys(keys) => return watches.notify_accounts(shard, keys),
        ChangeEvent::Everything | ChangeEvent::NameAccounts => watches.notify_shard(shard),
        ChangeEvent::Watching(accounts) => watches.wake_watchers(accounts),
    }
    Vec::new()
}

/// Consumer of a change stream on which another node reports only the watched accounts.
struct RemoteFollower<'a> {
    shard: ShardId,
    watches: &'a AccountWatches,
    stream: NodeChannel,
}

impl RemoteFollower<'_> {
    async fn run(mut self, client: &Weak<Inner>, node: NodeId) {
        let added = self.watches.begin_remote(self.shard);
        let mut checks = interval(LINK_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The first node contacted may not be the leader itself.
        let mut next_question = Instant::now();
        let mut asked_at: Option<Instant> = None;
        loop {
            let continues = tokio::select! {
                item = self.stream.incoming.recv() => match item.map(|item| decode(&item)) {
                    Some(Ok(event)) => {
                        if event == ChangeEvent::Nothing {
                            asked_at = None;
                        }
                        let unwatched = apply_event(self.watches, self.shard, &event);
                        unwatched.is_empty() || self.send(FrontEndItem::Forget(unwatched)).await
                    }
                    Some(Err(_)) | None => false,
                },
                () = added.notified() => self.send_watched_accounts().await,
                _ = checks.tick() => {
                    let is_replaced = client
                        .upgrade()
                        .is_none_or(|inner| inner.groups.is_replaced(self.shard, node));
                    let is_silent = asked_at.is_some_and(|asked| asked.elapsed() >= SILENCE_MAX);
                    if is_replaced || is_silent {
                        return;
                    }
                    if asked_at.is_none() && Instant::now() >= next_question {
                        asked_at = Some(Instant::now());
                        next_question = Instant::now()
                            + confirmation_interval(self.watches.followed_shards());
                        self.send(FrontEndItem::ConfirmLeader).await
                    } else {
                        true
                    }
                }
            };
            if !continues {
                return;
            }
        }
    }

    async fn send_watched_accounts(&self) -> bool {
        let accounts = self.watches.take_unsent(self.shard);
        for some in accounts.chunks(ACCOUNTS_PER_REQUEST_MAX) {
            if !self.send(FrontEndItem::Watch(some.to_vec())).await {
                return false;
            }
        }
        true
    }

    /// Returns false if the stream has ended or the other node is not reading, possibly because it
    /// is waiting for this node to read.
    async fn send(&self, item: FrontEndItem) -> bool {
        let sending = self.stream.outgoing.send(encode(&item).into());
        timeout(SILENCE_MAX, sending).await.is_ok_and(|sent| sent.is_ok())
    }
}

/// Interval between leadership checks of one shard, scaled so that the total rate does not grow
/// with the number of shards.
fn confirmation_interval(followed_shards: usize) -> Duration {
    let shards = u32::try_from(followed_shards).unwrap_or(u32::MAX);
    (Duration::from_secs(shards.into()) / CONFIRMATIONS_PER_SECOND).max(CONFIRMATION_INTERVAL_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_do_not_grow_with_the_shards() {
        assert_eq!(confirmation_interval(1), CONFIRMATION_INTERVAL_MIN);
        for shards in [4, 48, 20_000] {
            let per_second = shards as f64 / confirmation_interval(shards).as_secs_f64();
            assert_eq!(per_second, f64::from(CONFIRMATIONS_PER_SECOND));
        }
    }
}
