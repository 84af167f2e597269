//! Steps of the recovery from a rollback that run on a group's leader. Each can be repeated.

use std::{collections::BTreeSet, sync::Arc};

use futures::future::try_join_all;
use mailrook_backup::{first_term, follows_rollback, timeline_of};
use mailrook_cluster::Node;
use mailrook_kv::{KvError, ReadView};
use mailrook_mailbox::{ShardCommand, mailboxes_with_uids_since, serves_account, skip_count};
use mailrook_recovery_state::{ForkCandidate, skip_commands};
use mailrook_types::{AccountId, MailboxId, ShardId};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tracing::info;

use crate::{error::TaskError, rollback_fork::fork_candidates};

/// Mailboxes with their owners.
pub type Mailboxes = BTreeSet<(AccountId, MailboxId)>;

/// Result of a [`RollbackStep`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StepReport {
    /// The group's skip count before the step.
    pub skips: u32,
    /// Mailboxes that keep their UIDVALIDITY because the group does not serve their account.
    pub unrenewed: Mailboxes,
    /// Result of [`RollbackStep::FindFork`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<ForkCandidate>,
}

/// Request to a group's leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RollbackStep {
    /// Changes nothing.
    CountSkips,
    /// Skips numbers until the group's count is `skips`. Then renews the UIDVALIDITY of each mailbox
    /// that has assigned UIDs after `since_ms`.
    Skip { skips: u32, since_ms: i64 },
    /// Renews the UIDVALIDITY of those of these mailboxes that the shard serves.
    Renew(Mailboxes),
    /// Starts a timeline above this one.
    LeaveTimeline(u64),
    /// Reports the mailboxes of `accounts` that have assigned UIDs after `since_ms` as unrenewed.
    Find { accounts: BTreeSet<AccountId>, since_ms: i64 },
    /// Reports the positions at which the group may have left the history that ends at `end_ms`.
    FindFork { end_ms: i64 },
}

impl RollbackStep {
    /// Runs the step.
    ///
    /// # Errors
    /// Fails unless this node is the group's leader.
    pub async fn run(self, node: &Arc<Node>, shard: ShardId) -> Result<StepReport, TaskError> {
        let group = node.group(shard).ok_or(TaskError::NoLeader(shard))?;
        group.read_barrier().await?;
        let is_meta = shard == ShardId::META;
        let count = match is_meta {
            true => 0,
            false => read_state(node, shard, Box::new(skip_count)).await?,
        };
        let (mut unrenewed, mut candidates) = (Mailboxes::new(), Vec::new());
        match self {
            RollbackStep::CountSkips => {}
            RollbackStep::FindFork { end_ms } => {
                let (node, applied) = (Arc::clone(node), group.status().applied_index);
                let find = move || fork_candidates(&node, shard, applied, end_ms);
                candidates = spawn_blocking(find).await??;
            }
            RollbackStep::Skip { skips, since_ms } => {
                // All at once: mail that came between two skips could get the other history's numbers.
                let commands = skip_commands(shard, skips.saturating_sub(count)).into_iter();
                try_join_all(commands.map(|skip| group.propose(skip.into()))).await?;
                if !is_meta {
                    let mailboxes = find_mailboxes(node, shard, since_ms).await?;
                    info!(%shard, mailboxes = mailboxes.len(), "skipped UIDs after a rollback; renewing UIDVALIDITY where needed");
                    unrenewed = renew(node, shard, mailboxes).await?;
                }
            }
            RollbackStep::Find { accounts, since_ms } => {
                unrenewed = find_mailboxes(node, shard, since_ms).await?;
                unrenewed.retain(|(account, _)| accounts.contains(account));
            }
            RollbackStep::Renew(mailboxes) => unrenewed = renew(node, shard, mailboxes).await?,
            RollbackStep::LeaveTimeline(abandoned) => {
                if !is_meta {
                    // Dates the timeline of an idle shard after the end of the abandoned history.
                    let tick = ShardCommand::Tick.encode();
                    group.propose(tick.into()).await?;
                }
                let timeline = next_timeline(timeline_of(group.status().term), abandoned);
                node.raise_term(shard, first_term(timeline)).await?;
            }
        }
        Ok(StepReport { skips: count, unrenewed, candidates })
    }
}

/// Lists the shard's mailboxes that have assigned UIDs after `since_ms`.
async fn find_mailboxes(
    node: &Arc<Node>,
    shard: ShardId,
    since_ms: i64,
) -> Result<Mailboxes, TaskError> {
    let find = move |view: &dyn ReadView| mailboxes_with_uids_since(view, since_ms);
    let found = read_state(node, shard, Box::new(find)).await?;
    Ok(Mailboxes::from_iter(found))
}

/// Renews the UIDVALIDITY of the mailboxes that the shard serves, and returns the others.
async fn renew(
    node: &Arc<Node>,
    shard: ShardId,
    mailboxes: Mailboxes,
) -> Result<Mailboxes, TaskError> {
    let group = node.group(shard).ok_or(TaskError::NoLeader(shard))?;
    let mut unrenewed = Mailboxes::new();
    for (account, mailbox) in mailboxes {
        let is_served = move |view: &dyn ReadView| serves_account(view, account);
        if read_state::<bool>(node, shard, Box::new(is_served)).await? {
            let command = ShardCommand::RenewUidValidity { account, mailbox }.encode();
            group.propose(command.into()).await?;
            // A move may have fenced the account just before the command.
            if read_state::<bool>(node, shard, Box::new(is_served)).await? {
                continue;
            }
        }
        unrenewed.insert((account, mailbox));
    }
    Ok(unrenewed)
}

/// Timeline on which a rolled-back group continues. An interrupted attempt may have reached it.
fn next_timeline(own: u64, abandoned: u64) -> u64 {
    match own > abandoned && follows_rollback(own) {
        true => own,
        false => own.max(abandoned) + 1,
    }
}

type StateReader<T> = Box<dyn Fn(&dyn ReadView) -> Result<T, KvError> + Send>;

async fn read_state<T: Send + 'static>(
    node: &Arc<Node>,
    shard: ShardId,
    read: StateReader<T>,
) -> Result<T, TaskError> {
    let node = Arc::clone(node);
    let task = spawn_blocking(move || -> Result<T, TaskError> {
        let mut result = None;
        node.export_state(shard, &mut |view, _| result = Some(read(view)))?;
        Ok(result.ok_or(TaskError::StateUnavailable)??)
    });
    task.await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_histories_share_a_timeline() {
        // Includes two recoveries from different replicas, and two rollbacks to the same copy.
        let recovered = timeline_of(1 << 32);
        let timelines = [0, 1, 2, recovered, recovered + 1];
        for own in timelines {
            for abandoned in timelines {
                let next = next_timeline(own, abandoned);
                assert!(next > abandoned && next >= own && follows_rollback(next));
                assert_eq!(next_timeline(next, abandoned), next);
            }
        }
    }
}
