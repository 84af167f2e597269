//! Queries that the local replica answers without a call or a barrier, on the strength of the
//! session's last read from the leader.
//!
//! A follower that has the mailbox version of that read gives the same answers as the leader did.
//! Any other state serves only the reads that [`StaleReads`] allows.

use futures::{FutureExt, future::BoxFuture};
use mailrook_kv::ReadView;
use mailrook_mailbox::{MailboxVersion, ShardAnswer, ShardQuery, execute_query, mailbox_version};
use mailrook_store_api::call_context::{LastRead, SharedBarrier, StaleReads};
use mailrook_types::{ModSeq, ShardId};

use super::GroupClient;
use crate::read_offload::is_long_query;

/// Conditions under which the local state may answer a query.
#[derive(Clone, Copy)]
struct LocalRead {
    /// Version at the session's last read; `None` if this replica answered that read itself.
    known: Option<MailboxVersion>,
    /// True if a read of exactly that version is linearizable.
    may_repeat: bool,
    /// Lowest HIGHESTMODSEQ at which the mailbox may serve a stale read, if one is allowed.
    stale_from: Option<ModSeq>,
}

impl GroupClient {
    /// Returns a read of the local replica, if the session's last read allows one. The read returns
    /// `None` if the leader must answer after all.
    pub(crate) fn local_read<'a>(
        &'a self,
        shard: ShardId,
        query: &'a ShardQuery,
    ) -> Option<BoxFuture<'a, Option<ShardAnswer>>> {
        let source = query.message_source()?;
        let barrier = SharedBarrier::current()?;
        let last = barrier.last_read()?;
        let leadership = last.leadership;
        let is_leader = leadership.leader == self.routes.connectivity.network.node_id();
        let read = LocalRead {
            known: last.mailbox.filter(|known| (known.account, known.mailbox) == source),
            may_repeat: !is_leader && barrier.may_repeat_read(),
            stale_from: stale_from(query, &last),
        };
        if leadership.shard != shard || (!read.may_repeat && read.stale_from.is_none()) {
            return None;
        }
        let replica = match is_leader {
            true => self.local_replica(shard)?,
            // Any other replica may lack a change of which the session has been notified.
            false => read.known.and_then(|_| self.current_replica(shard))?,
        };
        if replica.leader_and_term() != Some((leadership.leader, leadership.term)) {
            return None;
        }
        let execute = move |view: &dyn ReadView, time_ms: i64, query: &ShardQuery| {
            read.execute(view, time_ms, query)
        };
        let answer = async move {
            let reading = self.reads.query(&replica, query, is_long_query(query), execute);
            reading.await.ok().flatten()
        };
        Some(answer.boxed())
    }
}

impl LocalRead {
    fn execute(self, view: &dyn ReadView, time_ms: i64, query: &ShardQuery) -> Option<ShardAnswer> {
        if let Some(known) = self.known {
            let local = mailbox_version(view, known.account, known.mailbox)?;
            if self.may_repeat && local == known {
                return execute_query(view, time_ms, query).ok();
            }
            let is_too_old = local.highest_modseq < self.stale_from?;
            if is_too_old || local.uid_validity != known.uid_validity {
                return None;
            }
        }
        let answer = execute_query(view, time_ms, query).ok()?;
        has_first_messages(query, &answer).then_some(answer)
    }
}

/// Returns [`LocalRead::stale_from`] for a query in the caller's scope.
fn stale_from(query: &ShardQuery, last: &LastRead) -> Option<ModSeq> {
    let is_detail = matches!(query, ShardQuery::Details { .. } | ShardQuery::Signatures { .. });
    match StaleReads::current() {
        StaleReads::Details if is_detail => Some(ModSeq(0)),
        StaleReads::ImmutableItems if is_detail || matches!(query, ShardQuery::Index { .. }) => {
            let known = last.mailbox.map_or(ModSeq(0), |known| known.highest_modseq);
            (last.as_of.elapsed() < StaleReads::AGE_MAX).then_some(known)
        }
        _ => None,
    }
}

/// True if the answer has the first requested messages, without a gap. The caller asks again for
/// the rest, as after any short page, so a stale read never reports that a message is gone.
fn has_first_messages(query: &ShardQuery, answer: &ShardAnswer) -> bool {
    let (uids, len, last) = match (query, answer) {
        (ShardQuery::Index { uids, .. }, ShardAnswer::Index(found)) => {
            (uids, found.len(), found.last().map(|entry| entry.uid))
        }
        (ShardQuery::Details { uids, .. }, ShardAnswer::Details(found)) => {
            (uids, found.len(), found.last().map(|detail| detail.uid))
        }
        (ShardQuery::Signatures { uids, .. }, ShardAnswer::Signatures(found)) => {
            (uids, found.len(), found.last().map(|(uid, _)| *uid))
        }
        _ => return false,
    };
    len > 0 && uids.nth(len as u64 - 1) == last
}
