//! Directory for front ends, which reads under this node's [lease](crate::directory_leases): from the local replica, or
//! else from a cache that the meta group's followers fill. Without a lease it asks the leader.
//!
//! Invariant: the revision of a node's answers never goes back. The watcher of revocations relies on that when it reads
//! an account after the log.

use std::{collections::HashMap, time::Duration};

use futures::FutureExt;
use mailrook_meta::{
    LEVEL_READ_LEASES, MetaAnswer, MetaCommand, MetaQuery, MetaReply, RecipientResolution,
};
use mailrook_store_api::{AccountDirectory, StoreError, StoreFuture};
use mailrook_types::{NodeId, ShardId};
use tokio::time::Instant;

use crate::{
    StoreClient,
    client::unexpected_reply,
    directory_leases::{LeaseAnswer, LeaseGrant, LeaseRequest},
};

/// Share of a lease that its holder uses, as clocks may run at different rates.
const LEASE_USED_PERCENT: u64 = 90;

/// Maximum wait for a follower; then the leader is asked.
const FOLLOWER_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum size of the cache, enough for some 50,000 answers; then it is cleared.
const CACHE_BYTES_MAX: usize = 32 << 20;

/// Estimated memory of an entry beyond its encoded query and answer.
const ENTRY_OVERHEAD_BYTES: usize = 512;

/// Directory whose reads of domains, accounts and settings mostly stay on this node.
///
/// They reflect every command that has returned, on any node. Only an account's shard and the trusted CAs may be two
/// seconds old.
#[derive(Clone)]
pub struct CachedDirectory(StoreClient);

/// Lease of this node, and the answers that are cached under it.
#[derive(Default)]
pub(crate) struct HeldLease {
    expiry: Option<Instant>,
    /// Latest revision that this node has heard of.
    revision: u64,
    replicas: Vec<NodeId>,
    /// Counter that distributes reads over `replicas`.
    turn: usize,
    /// Answers at `revision`, by their encoded query.
    answers: HashMap<Vec<u8>, MetaAnswer>,
    answer_bytes: usize,
}

impl HeldLease {
    /// Rules out all revisions before this one.
    pub(crate) fn advance(&mut self, revision: u64) {
        if revision > self.revision {
            self.revision = revision;
            self.clear_answers();
        }
    }

    fn renew(&mut self, requested: Instant, grant: LeaseGrant) {
        // A late grant, or a meta group that was recovered to an earlier revision: its changes would clear nothing.
        if grant.revision < self.revision {
            self.clear_answers();
        }
        self.advance(grant.revision);
        let valid_ms = grant.valid_ms.saturating_mul(LEASE_USED_PERCENT) / 100;
        let expiry = requested.checked_add(Duration::from_millis(valid_ms));
        self.expiry = self.expiry.max(expiry);
        self.replicas = grant.replicas;
    }

    /// Earliest revision that a read may show; `None` without a valid lease.
    fn revision_min(&self) -> Option<u64> {
        (self.expiry? > Instant::now()).then_some(self.revision)
    }

    fn next_replica(&mut self) -> Option<NodeId> {
        self.turn = self.turn.wrapping_add(1);
        let at = self.turn.checked_rem(self.replicas.len())?;
        Some(self.replicas[at])
    }

    fn cache(&mut self, query: Vec<u8>, revision: u64, answer: &MetaAnswer) {
        self.advance(revision);
        if revision < self.revision {
            return;
        }
        let bytes = query.len() + answer.encode().len() + ENTRY_OVERHEAD_BYTES;
        if self.answer_bytes + bytes > CACHE_BYTES_MAX {
            self.clear_answers();
        }
        self.answer_bytes += bytes;
        self.answers.insert(query, answer.clone());
    }

    fn clear_answers(&mut self) {
        self.answers = HashMap::new();
        self.answer_bytes = 0;
    }
}

impl StoreClient {
    /// Directory for recipients and logins. It needs [`AccountDirectory::ping`] once a second to be of use.
    pub fn cached_directory(&self) -> CachedDirectory {
        CachedDirectory(self.clone())
    }

    /// Renews this node's lease; below its feature level, reads the level.
    pub(crate) async fn renew_lease(&self) -> Result<(), StoreError> {
        if !self.is_at_level(LEVEL_READ_LEASES).await? {
            return Ok(());
        }
        let leases = &self.inner.leases;
        let (holder, requested) = (leases.network.node_id(), Instant::now());
        let request = LeaseRequest::Renew { holder };
        match self.ask_lease_leader(&request).await? {
            LeaseAnswer::Granted(Some(grant)) => leases.held.lock().renew(requested, grant),
            LeaseAnswer::Granted(None) => {}
            other => return Err(unexpected_reply(&other)),
        }
        Ok(())
    }
}

impl CachedDirectory {
    async fn read(&self, query: MetaQuery) -> Result<MetaAnswer, StoreError> {
        let answer = match self.read_under_lease(&query).await {
            Some(answer) => answer,
            None => self.read_at_leader(query).await?,
        };
        // Mail for these accounts follows. A shard that is known already may be newer than the answer.
        if let MetaAnswer::Resolution(RecipientResolution::Local { accounts, .. }) = &answer {
            for target in accounts {
                if self.0.last_known_shard(target.account).is_none() {
                    self.0.cache_shard(target.account, target.shard);
                }
            }
        }
        Ok(answer)
    }

    /// Returns `None` without a lease, and if the replica that was asked is behind or fails.
    async fn read_under_lease(&self, query: &MetaQuery) -> Option<MetaAnswer> {
        let leases = &self.0.inner.leases;
        let revision_min = leases.held.lock().revision_min()?;
        let request = LeaseRequest::ReadReplica(query.clone());
        let current = |read| match read {
            LeaseAnswer::Read { revision, answer } if revision >= revision_min => {
                Some((revision, answer))
            }
            _ => None,
        };
        if let Some(replica) = self.0.inner.groups.local_replica(ShardId::META) {
            let read = self.0.serve_lease_request(Some(replica), &request).await;
            let (revision, answer) = current(read.ok()?.ok()?)?;
            leases.held.lock().advance(revision);
            return Some(answer);
        }
        let key = query.encode();
        let replica = {
            let mut held = leases.held.lock();
            if let Some(answer) = held.answers.get(&key) {
                return Some(answer.clone());
            }
            held.next_replica()?
        };
        let deadline = Instant::now() + FOLLOWER_TIMEOUT;
        let (revision, answer) = current(leases.call(replica, &request, deadline).await?)?;
        leases.held.lock().cache(key, revision, &answer);
        Some(answer)
    }

    async fn read_at_leader(&self, query: MetaQuery) -> Result<MetaAnswer, StoreError> {
        let request = LeaseRequest::ReadLeader(query);
        match self.0.ask_lease_leader(&request).await? {
            LeaseAnswer::Read { revision, answer } => {
                self.0.inner.leases.held.lock().advance(revision);
                Ok(answer)
            }
            other => Err(unexpected_reply(&other)),
        }
    }
}

impl AccountDirectory for CachedDirectory {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        self.0.command(command)
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        let is_leased = matches!(
            query,
            MetaQuery::Resolve(_)
                | MetaQuery::Login(_)
                | MetaQuery::Account(_)
                | MetaQuery::AccountById(_)
                | MetaQuery::Domains { .. }
                | MetaQuery::Setting(_)
                | MetaQuery::SecondFactor(_)
                | MetaQuery::Revocations { .. }
                | MetaQuery::ClusterTrust
        );
        match is_leased && self.0.has_reached(LEVEL_READ_LEASES) {
            true => self.read(query).boxed(),
            false => AccountDirectory::query(&self.0, query),
        }
    }

    fn ping(&self) -> StoreFuture<'_, ()> {
        self.0.ping()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(revision: u64) -> LeaseGrant {
        LeaseGrant {
            revision,
            valid_ms: 2000,
            replicas: Vec::new(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_counts_from_its_request_and_ends_early() {
        let mut held = HeldLease::default();
        assert_eq!(held.revision_min(), None);
        let requested = Instant::now();
        tokio::time::sleep(Duration::from_millis(1700)).await;
        held.renew(requested, grant(5));
        assert_eq!(held.revision_min(), Some(5));
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(held.revision_min(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn late_grants_and_answers_do_not_undo_a_change() {
        let mut held = HeldLease::default();
        let answer = MetaAnswer::Account(None);
        held.cache(vec![1], 5, &answer);
        assert_eq!(held.answers.len(), 1);
        held.advance(6);
        held.renew(Instant::now(), grant(5));
        held.cache(vec![2], 5, &answer);
        assert_eq!((held.revision_min(), held.answers.len()), (Some(6), 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_on_an_earlier_revision_does_not_keep_answers() {
        let mut held = HeldLease::default();
        held.cache(vec![1], 9, &MetaAnswer::Account(None));
        held.renew(Instant::now(), grant(9));
        assert_eq!(held.answers.len(), 1);
        held.renew(Instant::now(), grant(5));
        assert_eq!((held.revision_min(), held.answers.len()), (Some(9), 0));
    }

    #[test]
    fn the_cache_is_bounded() {
        let mut held = HeldLease::default();
        let answer = MetaAnswer::Setting(Some(vec![0; 64 << 10]));
        for number in 0..600_u32 {
            held.cache(number.to_le_bytes().to_vec(), 1, &answer);
        }
        assert!((1..=CACHE_BYTES_MAX >> 16).contains(&held.answers.len()));
    }
}
