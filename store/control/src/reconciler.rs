//! Reconciles groups that were recovered to different positions.
//!
//! A shard that was rolled back to before a move shows no sign of it, so each account is looked up on
//! all shards. Every repair is idempotent, and [`UNRECONCILED`] stays set until none is left.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, future::join_all, stream};
use mailrook_mailbox::{AccountMoveProgress, AccountMoveStage, AccountMoveStep, shard_query};
use mailrook_meta::{AccountRecord, meta_list, meta_query};
use mailrook_recovery_state::{Permissions, UNRECONCILED};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, Mailstore, StoreError, StoreFuture};
use mailrook_store_client::{ShardCalls, ShardClient, request_repair_move};
use mailrook_types::{AccountId, Address, ShardId, Timestamp};
use tokio::time::Instant;

use crate::{
    SlotMover,
    account_copy::{AccountCopy, newest_copy, predating_copy_cause, supersedes},
};

/// Number of accounts that are checked concurrently.
const CONCURRENCY: usize = 32;

/// Interval between passes while the same shards are unavailable, which leaves all accounts unsettled.
const PARTIAL_PASS_INTERVAL: Duration = Duration::from_secs(60);

/// Brings the directory and the shards into agreement after a recovery.
pub struct Reconciler<'a> {
    /// The cluster's directory.
    pub directory: Arc<dyn AccountDirectory>,
    /// Access to the shards.
    pub shards: Arc<dyn ShardClient>,
    /// Access to the accounts.
    pub mailstore: &'a dyn Mailstore,
    /// Removes an account as an administrator does. A refusal, as under a legal hold, is no error.
    pub remove: &'a (dyn Fn(Address) -> StoreFuture<'a, ()> + Sync),
}

/// Accounts that the last pass has left to the next.
#[derive(Debug, Default)]
pub struct UnreconciledAccounts(Option<Pass>);

/// Outcome of a pass that has left work.
#[derive(Debug)]
struct Pass {
    recovered: Timestamp,
    unsettled: Vec<AccountId>,
    /// Shards that answered.
    shards: Vec<ShardId>,
    ended: Instant,
}

/// Next step for an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repair {
    /// This shard has a newer copy, so a mover must choose.
    Compare(ShardId),
    /// The account's shard tracks changes for a move.
    StopTracking,
    /// This shard would serve an older copy to a client with a cached placement.
    Fence(ShardId),
}

impl Reconciler<'_> {
    /// Makes one pass, if a recovery has asked for it.
    ///
    /// # Errors
    /// Fails if a group is unavailable. The pass has then done what needs only the others.
    pub async fn run(&self, left: &mut UnreconciledAccounts) -> Result<(), StoreError> {
        let directory = &*self.directory;
        let Some(recovered) = UNRECONCILED.get(directory).await? else { return Ok(()) };
        let all = directory.read(meta_query::shards()).await?;
        // An unavailable shard costs one timeout, instead of one for each account.
        let probe =
            |shard| async move { self.copy(AccountId(0), shard).state().await.map(|_| shard) };
        let probes =
            join_all(Vec::from_iter(all.iter().map(|of| of.0)).into_iter().map(probe)).await;
        let shards = &Vec::from_iter(probes.iter().flatten().copied());
        let mut failure = probes.into_iter().find_map(Result::err);
        let has_all = failure.is_none();

        left.0.take_if(|last| last.recovered != recovered);
        let is_repeat =
            |last: &Pass| last.shards == *shards && last.ended.elapsed() < PARTIAL_PASS_INTERVAL;
        if !has_all && left.0.as_ref().is_some_and(is_repeat) {
            return failure.map_or(Ok(()), Err);
        }

        let accounts = match left.0.take() {
            Some(last) => last.unsettled,
            None => {
                let (mut accounts, mut list) =
                    (Vec::new(), directory.list(meta_list::accounts(None)));
                while let Some(record) = list.next_record().await? {
                    accounts.push(record.id);
                }
                accounts
            }
        };
        let check = |id| async move { (id, self.reconcile_account(id, shards, has_all).await) };
        let checks = stream::iter(accounts).map(check).buffer_unordered(CONCURRENCY);
        let mut unsettled = Vec::new();
        for (account, settled) in checks.collect::<Vec<_>>().await {
            unsettled.extend((!matches!(settled, Ok(true))).then_some(account));
            failure = failure.or(settled.err());
        }
        let mover = SlotMover {
            directory: Arc::clone(&self.directory),
            shards: Arc::clone(&self.shards),
            slots_per_move: 1,
        };
        failure = failure.or(mover.move_stranded_slots(shards, has_all).await.err());
        if unsettled.is_empty() && failure.is_none() {
            let clear = |time: Option<Timestamp>| Ok(time.filter(|time| *time != recovered));
            return UNRECONCILED.update(directory, clear).await.map(drop);
        }
        left.0 = Some(Pass { recovered, unsettled, shards: shards.clone(), ended: Instant::now() });
        failure.map_or(Ok(()), Err)
    }

    fn copy(&self, account: AccountId, shard: ShardId) -> AccountCopy<'_> {
        AccountCopy { shards: &*self.shards, account, shard }
    }

    /// Takes an account's next step. Returns true if it needs no further pass.
    async fn reconcile_account(
        &self,
        account: AccountId,
        shards: &[ShardId],
        has_all: bool,
    ) -> Result<bool, StoreError> {
        let directory = &*self.directory;
        let last_move = || directory.read(meta_query::last_account_move(account));
        let (_, last) = last_move().await?;
        let Some(record) = directory.account_by_id(account).await? else { return Ok(true) };
        if !shards.contains(&record.shard) {
            return Ok(false);
        }
        let (mut own, mut others) = (None, Vec::new());
        for shard in shards.iter().copied() {
            match self.copy(account, shard).state().await? {
                state if shard == record.shard => own = state,
                state => others.extend(state.map(|state| (shard, state))),
            }
        }
        if own.is_some_and(|own| own.stage.is_served()) {
            for (shard, state) in others.clone() {
                if state.stage.is_served() && self.copy(account, shard).predates(&record).await? {
                    tracing::error!(user = %record.address, "{}", predating_copy_cause(shard));
                    others.retain(|of| of.0 != shard);
                }
            }
        }
        let repair = next_repair((record.shard, own), &others);
        if repair.is_none() && !(has_all && self.is_erased(&record, own).await?) {
            // A move that the shards have begun may yet end on an older copy.
            let mut states = others.iter().map(|of| of.1).chain(own);
            let is_moving = last.is_some_and(|of| {
                of.may_block_account()
                    || !of.state.is_decided() && states.any(|state| state.token.move_id >= of.id)
            });
            return Ok(has_all && !is_moving);
        }
        // The steps of a move that is running look like those of one that was lost.
        if last_move().await?.1 != last || last.as_ref().is_some_and(|of| of.may_block_account()) {
            return Ok(false);
        }
        let state = last.as_ref().map(|of| &of.state);
        match (repair, own) {
            (Some(Repair::Compare(to)), _) => request_repair_move(directory, account, to).await?,
            // A missing shard may have a newer copy, which the other repairs would hide.
            _ if !has_all || state.is_some_and(|state| !state.is_decided()) => {}
            (Some(Repair::StopTracking), Some(own)) => {
                self.copy(account, record.shard).run(own.token, AccountMoveStep::Return).await?;
            }
            // The mover would drop a fenced source without looking for new mail.
            (Some(Repair::Fence(shard)), Some(own)) if state.is_none_or(|of| of.is_over()) => {
                let found = others.iter().filter(|of| of.0 == shard).map(|of| of.1.token);
                let token = found.fold(own.token, Ord::max);
                tracing::error!(
                    account = account.0,
                    "taking an older copy of the account on shard {shard} offline, which may have \
                     mail that the account lacks: see docs/reference/manual-recovery.md"
                );
                self.copy(account, shard).fence(token).await?;
            }
            // The removal also erases the other copies.
            (None, _)
                if newest_copy(&others).is_none() || Permissions::read(directory).await?.delete =>
            {
                let Some(record) = directory.account_by_id(account).await? else { return Ok(true) };
                tracing::warn!(user = %record.address, "repeating a removal that the directory lost");
                return (self.remove)(record.address).await.map(|()| true);
            }
            _ => {}
        }
        Ok(false)
    }

    /// True if the account's shard has the tombstone of a removal.
    async fn is_erased(
        &self,
        record: &AccountRecord,
        own: Option<AccountMoveProgress>,
    ) -> Result<bool, StoreError> {
        let quota = shard_query::quota(record.id);
        Ok(match own {
            // Only a creation tells a tombstone from an absent account, and the client attempts one.
            None => self.mailstore.quota(record.id).await?.is_none(),
            Some(own) if own.stage.is_served() => {
                self.shards.read_shard(record.shard, quota).await?.is_none()
            }
            Some(_) => false,
        })
    }
}

/// Decides from the state on the shard that the directory names, and on all others. An account that is
/// offline there, and has no newer copy, is repaired at its first use.
fn next_repair(
    (named, own): (ShardId, Option<AccountMoveProgress>),
    others: &[(ShardId, AccountMoveProgress)],
) -> Option<Repair> {
    let mut copies = others.to_vec();
    let Some(own) = own.filter(|own| own.stage.is_served()) else {
        copies.extend(own.map(|own| (named, own)));
        return newest_copy(&copies).filter(|of| of.0 != named).map(|of| Repair::Compare(of.0));
    };
    copies.retain(|of| supersedes(of.1, own));
    if let Some((shard, _)) = newest_copy(&copies) {
        return Some(Repair::Compare(shard));
    }
    if own.stage != AccountMoveStage::Served {
        return Some(Repair::StopTracking);
    }
    let older = others.iter().find(|of| of.1.stage.is_served() && supersedes(own, of.1));
    older.map(|of| Repair::Fence(of.0))
}

#[cfg(test)]
mod tests {
    use mailrook_mailbox::{
        AccountMoveStage::{Complete, Copying, Fenced, Gone, Incoming, Served},
        MoveFencingToken,
    };

    use super::*;

    #[test]
    fn repair_follows_from_the_stages_on_both_shards() {
        let state = |(move_id, stage)| AccountMoveProgress {
            token: MoveFencingToken { move_id, takeover: 1 },
            stage,
        };
        let (named, other) = (ShardId(1), ShardId(2));
        let (compare, fence) = (Some(Repair::Compare(other)), Some(Repair::Fence(other)));
        for (own, found, expected) in [
            (Some((1, Served)), (1, Fenced(2)), None),
            (Some((1, Served)), (1, Complete), None),
            (Some((1, Served)), (2, Incoming), None),
            (Some((1, Served)), (2, Gone), None),
            (Some((1, Fenced(2))), (1, Complete), None),
            (None, (1, Gone), None),
            (None, (1, Served), compare),
            (None, (1, Complete), compare),
            (Some((1, Gone)), (1, Served), compare),
            (Some((1, Incoming)), (1, Fenced(2)), compare),
            (Some((0, Served)), (1, Complete), compare),
            (Some((0, Served)), (1, Served), compare),
            (Some((0, Served)), (2, Fenced(2)), compare),
            (Some((1, Copying(2))), (1, Complete), compare),
            (Some((1, Copying(2))), (1, Served), compare),
            (Some((1, Copying(2))), (1, Incoming), Some(Repair::StopTracking)),
            (Some((2, Copying(1))), (1, Served), Some(Repair::StopTracking)),
            (Some((1, Served)), (0, Served), fence),
            (Some((1, Served)), (1, Copying(2)), fence),
        ] {
            let repair = next_repair((named, own.map(state)), &[(other, state(found))]);
            assert_eq!(repair, expected, "{own:?} and {found:?}");
        }
    }
}
