//! Limits how often a busy leader tells a follower a new commit index.
//!
//! openraft follows each commit with an empty AppendEntries, which doubles the messages and makes
//! followers apply entries one by one. A follower may learn the commit index late: no client's
//! write or read waits for it. Entries are never delayed.
//!
//! Empty requests can be dropped and added, because openraft matches responses by log ID.

use std::time::Duration;

use futures::{Stream, StreamExt};
use mailrook_types::ShardId;
use openraft::{EntryPayload, raft::AppendEntriesRequest};
use tokio::time::{Instant, timeout_at};

use super::{
    raft_group::in_flight_kib,
    types::{LogId, RaftTypes},
};

/// Longest delay of a commit index, and so of the notification of a follower's IDLE sessions.
const INTERVAL: Duration = Duration::from_millis(50);

/// Burst tolerance of the rate limit: after a pause, 32 commits are not delayed.
const BURST: Duration = INTERVAL.saturating_mul(32);

/// Size of the commands after which the commit index is sent regardless of the rate, so that a
/// batch occupies a follower's worker only briefly.
const BATCH_KIB_MAX: u32 = 64;

type Request = AppendEntriesRequest<RaftTypes>;

/// Requests of one replication stream, with a rate limit on changes of the commit index.
pub(super) struct CommitPacer<S> {
    /// `None` once the stream has ended.
    input: Option<S>,
    is_limited: bool,
    sent_commit: Option<LogId>,
    /// Size of the commands that were sent since `sent_commit` changed.
    batch_kib: u32,
    /// Time at which the whole burst is available again.
    refilled_at: Instant,
    /// Empty request with the commit index that is being delayed.
    delayed: Option<Request>,
}

impl<S: Stream<Item = Request> + Unpin> CommitPacer<S> {
    pub(super) fn new(shard: ShardId, input: S) -> CommitPacer<S> {
        CommitPacer {
            input: Some(input),
            // Nodes act on their own replica of the meta group.
            is_limited: shard != ShardId::META,
            sent_commit: None,
            batch_kib: 0,
            refilled_at: Instant::now(),
            delayed: None,
        }
    }

    /// Returns the next request to send.
    pub(super) async fn next_request(&mut self) -> Option<Request> {
        loop {
            let next = self.input.as_mut()?.next();
            let next = if self.delayed.is_some() {
                timeout_at(self.refilled_at - BURST, next).await
            } else {
                Ok(next.await)
            };
            let request = match next {
                Ok(Some(request)) => request,
                Ok(None) => {
                    self.input = None;
                    return self.delayed.take();
                }
                Err(_) => self.delayed.take()?,
            };
            if let Some(request) = self.pace(request) {
                return Some(request);
            }
        }
    }

    /// Delays the request's commit index if it is not due. Returns `None` if nothing is left.
    fn pace(&mut self, mut request: Request) -> Option<Request> {
        self.delayed = None;
        if self.is_limited && request.leader_commit > self.sent_commit {
            let now = Instant::now();
            // A request with entries may carry the index early, which saves an empty one.
            let tolerance = match request.entries.is_empty() {
                true => BURST,
                false => BURST + INTERVAL / 2,
            };
            if self.refilled_at <= now + tolerance || self.batch_kib >= BATCH_KIB_MAX {
                self.refilled_at = self.refilled_at.clamp(now, now + BURST) + INTERVAL;
                self.sent_commit = request.leader_commit;
                self.batch_kib = 0;
            } else {
                self.delayed = Some(Request {
                    vote: request.vote,
                    prev_log_id: request.last_log_id(),
                    entries: Vec::new(),
                    leader_commit: request.leader_commit,
                });
                if request.entries.is_empty() {
                    return None;
                }
                request.leader_commit = self.sent_commit;
            }
        }
        for entry in &request.entries {
            if let EntryPayload::Normal(command) = &entry.payload {
                self.batch_kib = self.batch_kib.saturating_add(in_flight_kib(&command.bytes));
            }
        }
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::stream;

    use super::*;
    use crate::{
        group::raft::{Entry, LogCommand, Vote},
        log::log_id,
    };

    const COMMANDS: u32 = 200;

    /// Request at `step`, as openraft builds it: an entry, and in the next step its commit.
    fn request_at(step: u32, command_bytes: usize) -> Request {
        let committed = u64::from(step / 2);
        let entry = (step % 2 == 1).then(|| Entry {
            log_id: log_id(1, 1, committed + 1),
            payload: EntryPayload::Normal(LogCommand {
                time_ms: 0,
                bytes: Bytes::from(vec![0_u8; command_bytes]),
            }),
        });
        Request {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(1, 1, committed)),
            entries: entry.into_iter().collect(),
            leader_commit: Some(log_id(1, 1, committed)),
        }
    }

    /// Checks the order and timing of a follower's requests. Returns the number of empty requests,
    /// and of batches to apply.
    async fn replicate(shard: ShardId, step_ms: u64, command_bytes: usize) -> (u32, u32) {
        let start = Instant::now();
        let at = move |step: u64| start + Duration::from_millis(step * step_ms);
        let input = stream::iter(1..=2 * COMMANDS).then(move |step| async move {
            tokio::time::sleep_until(at(u64::from(step))).await;
            request_at(step, command_bytes)
        });
        let mut pacer = CommitPacer::new(shard, Box::pin(input.chain(stream::pending())));
        let timer_resolution = Duration::from_millis(2);
        let (mut last, mut committed) = (0_u64, 0_u64);
        let (mut empty, mut batches) = (0, 0);
        while committed < u64::from(COMMANDS) {
            let deadline = at(2 * (committed + 1)) + INTERVAL + timer_resolution;
            let request = timeout_at(deadline, pacer.next_request()).await;
            let request = request.unwrap().unwrap();
            assert_eq!(request.prev_log_id.unwrap().index, last);
            if request.entries.is_empty() {
                empty += 1;
            } else {
                assert!(at(2 * last + 1).elapsed() < timer_resolution);
                last += 1;
            }
            let index = request.leader_commit.unwrap().index;
            assert!(index >= committed && at(2 * index) <= Instant::now());
            batches += u32::from(index > committed);
            committed = index;
        }
        (empty, batches)
    }

    #[tokio::test(start_paused = true)]
    async fn busy_shard_sends_commits_in_batches() {
        for step_ms in 1..=5 {
            let (empty, batches) = replicate(ShardId(1), step_ms, 100).await;
            assert!(empty < 50 && batches < 120, "{empty} {batches}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn quiet_shards_large_commands_and_the_meta_group_are_not_paced() {
        let each = (COMMANDS, COMMANDS);
        assert_eq!(replicate(ShardId(1), 25, 100).await, each);
        assert_eq!(replicate(ShardId(1), 1, 64 << 10).await, each);
        assert_eq!(replicate(ShardId::META, 1, 100).await, each);
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_commit_is_sent_when_the_stream_ends() {
        let input = stream::iter(1..=2 * COMMANDS).map(|step| request_at(step, 100));
        let mut pacer = CommitPacer::new(ShardId(1), input);
        let mut committed = None;
        while let Some(request) = pacer.next_request().await {
            committed = request.leader_commit;
        }
        assert_eq!(committed, Some(log_id(1, 1, u64::from(COMMANDS))));
    }
}
