//! The first commands of a recovered group, which keep its numbers from getting a second meaning.

use bytes::Bytes;
use mailrook_cluster::{NodeOpenError, SurvivingReplica, recovery_count, recovery_term};
use mailrook_mailbox::{ShardStateMachine, mailboxes_with_new_uids};
use mailrook_recovery_state::skip_commands;
use mailrook_store_api::shard::ShardCommand;
use mailrook_types::ShardId;

use crate::{GroupDecision, GroupSource};

/// Returns the command with which a recovered group skips the UIDs and IDs that its lost entries may
/// have assigned.
pub(crate) fn first_commands(shard: ShardId) -> Vec<Vec<u8>> {
    skip_commands(shard, 1)
}

/// Returns the term that a group in `term` reaches after this many recoveries.
pub(crate) fn term_after_recoveries(term: u64, recoveries: u64) -> u64 {
    (0..recoveries).fold(term, |term, _| recovery_term(term))
}

/// Returns the first commands of each recovery between two terms.
pub(crate) fn skips_between(shard: ShardId, from: u64, to: u64) -> Vec<Vec<u8>> {
    (recovery_count(from)..recovery_count(to)).flat_map(|_| first_commands(shard)).collect()
}

/// Completes the decision's commands with those that depend on the replica.
///
/// A later leader may have replaced its entries after the index `committed`, and given their UIDs to
/// other messages. The mailboxes in which they assign UIDs therefore get a new UIDVALIDITY
/// ([RFC 9051 §2.3.1.1](https://www.rfc-editor.org/rfc/rfc9051#section-2.3.1.1)).
pub(crate) fn fork_commands(
    replica: &SurvivingReplica,
    group: &GroupDecision,
    committed: Option<u64>,
) -> Result<Vec<Bytes>, NodeOpenError> {
    let (shard, mut commands) = (replica.shard(), group.first_commands.clone());
    if group.source == GroupSource::FORMER_TABLES {
        commands.extend(skips_between(shard, replica.report(false)?.last_term, group.term));
    }
    if let Some(committed) = committed.filter(|_| shard != ShardId::META) {
        match replica.try_entries_after(&ShardStateMachine, committed, mailboxes_with_new_uids) {
            Ok(found) => commands.extend(found.into_iter().map(|(account, mailbox)| {
                ShardCommand::RenewUidValidity { account, mailbox }.encode()
            })),
            Err(error) => {
                tracing::error!(%shard, %error, "cannot check the last entries for reused UIDs")
            }
        }
    }
    Ok(commands.into_iter().map(Bytes::from).collect())
}
