//! Shortcut for a read barrier at a leader that has applied its whole log. It saves two requests to
//! openraft's task. The term must still be confirmed.
//!
//! openraft's metrics lag, but every entry is in the leader's log before it is replicated. If the log
//! still ends at their last applied entry, their commit index and membership are therefore current.

use std::{sync::Arc, time::Duration};

use openraft::{RaftMetrics, ServerState};

use super::types::{LogId, RaftTypes, StoredMembership, Vote};

/// Age of a quorum's last acknowledgement at which barriers go through openraft again, so that they
/// renew its lease and detect a blocked task. It exceeds the heartbeat interval. Safety does not
/// depend on it.
const ACKNOWLEDGEMENT_AGE_MAX: Duration = Duration::from_secs(2);

/// Returns the membership if the replica leads with `vote`, and has applied its own entry at
/// `log_end`. Both must have been read after the barrier began.
pub(super) fn membership_if_applied(
    metrics: &RaftMetrics<RaftTypes>,
    vote: Vote,
    log_end: LogId,
) -> Option<Arc<StoredMembership>> {
    let acknowledged_at = metrics.last_quorum_acked?.into_inner();
    let is_leader = metrics.state == ServerState::Leader
        && metrics.vote == vote
        && openraft::Instant::elapsed(&acknowledged_at) < ACKNOWLEDGEMENT_AGE_MAX;
    let is_applied = log_end.leader_id == vote.leader_id
        && metrics.last_applied == Some(log_end)
        && metrics.last_log_index == Some(log_end.index);
    (is_leader && is_applied).then(|| Arc::clone(&metrics.membership_config))
}

#[cfg(test)]
mod tests {
    use openraft::{metrics::SerdeInstant, type_config::TypeConfigExt};

    use super::*;
    use crate::log::log_id;

    #[tokio::test(start_paused = true)]
    async fn only_a_leader_with_an_applied_log_skips_the_read_index() {
        let (vote, next_vote) = (Vote::new_committed(2, 1), Vote::new_committed(3, 1));
        let end = log_id(2, 1, 7);
        let mut metrics = RaftMetrics::<RaftTypes>::new_initial(1);
        metrics.vote = vote;
        metrics.last_applied = Some(end);
        metrics.last_log_index = Some(7);
        metrics.last_quorum_acked = Some(SerdeInstant::new(RaftTypes::now()));
        assert!(membership_if_applied(&metrics, vote, end).is_none());
        metrics.state = ServerState::Leader;
        assert!(membership_if_applied(&metrics, vote, end).is_some());

        // The metrics lag behind the log, or behind the vote.
        assert!(membership_if_applied(&metrics, vote, log_id(2, 1, 8)).is_none());
        assert!(membership_if_applied(&metrics, next_vote, end).is_none());

        let mut writing = metrics.clone();
        writing.last_log_index = Some(8);
        assert!(membership_if_applied(&writing, vote, log_id(2, 1, 8)).is_none());

        let mut elected = metrics.clone();
        elected.vote = next_vote;
        assert!(membership_if_applied(&elected, next_vote, end).is_none());

        tokio::time::advance(ACKNOWLEDGEMENT_AGE_MAX).await;
        assert!(membership_if_applied(&metrics, vote, end).is_none());
    }
}
