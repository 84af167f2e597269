//! Directory for front ends, which reads under this node's [lease](crate::directory_leases): from
//! a cache that is filled from the local replica, or else from the meta group's followers. A
//! standalone server needs no lease; any other node without one queries the leader.
//!
//! Invariant: the revision of a node's responses never decreases. The revocation watcher relies on
//! this when it reads an account after reading the revocation log.

use std::{
    collections::HashMap,
    ptr,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::FutureExt;
use mailrook_admin_types::metrics::CacheStats;
use mailrook_budget::sizing::MemoryShare;
use mailrook_cluster::{ConsensusGroup, GroupWatch};
use mailrook_meta::{MetaAnswer, MetaCommand, MetaQuery, MetaReply, RecipientResolution};
use mailrook_store_api::{AccountDirectory, StoreError, StoreFuture};
use mailrook_types::{Feature, NodeId, ShardId, calls};
use tokio::{task::coop::unconstrained, time::Instant};

use crate::{
    StoreClient,
    directory_leases::{LeaseAnswer, LeaseGrant, LeaseRequest},
};

/// Percentage of a lease's duration that its holder uses, to allow for clock drift.
const LEASE_USED_PERCENT: u64 = 90;

/// Timeout for a read from a follower, after which the leader is queried.
const FOLLOWER_TIMEOUT: Duration = Duration::from_millis(500);

/// Estimated memory overhead of a cache entry, excluding its encoded query and response.
const ENTRY_OVERHEAD_BYTES: usize = 512;

calls! {
    LeaseRequest => LeaseAnswer;

    fn renew(holder: NodeId) -> Option<LeaseGrant> {
        LeaseRequest::Renew { holder };
        LeaseAnswer::Granted(grant) => grant,
    }

    fn read_leader(query: MetaQuery) -> (u64, MetaAnswer) {
        LeaseRequest::ReadLeader(query);
        LeaseAnswer::Read { revision, answer } => (revision, answer),
    }
}

/// Directory that serves most reads of domains, accounts and settings locally.
///
/// Reads reflect every command that has completed on any node. Only an account's shard and the
/// trusted CAs may be up to two seconds stale.
#[derive(Clone)]
pub struct CachedDirectory(StoreClient);

/// This node's directory read lease, and the responses cached under it.
#[derive(Default)]
pub(crate) struct HeldLease {
    expiry: Option<Instant>,
    /// Latest revision known to this node.
    revision: u64,
    replicas: Vec<NodeId>,
    /// Counter that distributes reads over `replicas`.
    turn: usize,
    /// Cached responses at `revision`, keyed by encoded query.
    answers: HashMap<Vec<u8>, MetaAnswer>,
    answer_bytes: usize,
    /// Subscription to the local replica's changes. Until it reports one, the replica is not ahead
    /// of `revision`.
    watch: Option<ReplicaWatch>,
    hits: u64,
    misses: u64,
}

/// Subscription to the changes of the meta group's local replica.
struct ReplicaWatch {
    replica: Weak<dyn ConsensusGroup>,
    changes: GroupWatch,
}

impl ReplicaWatch {
    fn new(replica: &Arc<dyn ConsensusGroup>) -> ReplicaWatch {
        ReplicaWatch { replica: Arc::downgrade(replica), changes: replica.watch() }
    }

    /// True if `replica` is the watched one, and has applied no change since the last call. A
    /// replica reports a change before it replies to the command.
    fn is_unchanged(&mut self, replica: &Arc<dyn ConsensusGroup>) -> bool {
        // A task that has used up its cooperative budget would otherwise see no change.
        let change = unconstrained(self.changes.next()).now_or_never();
        change.is_none() && ptr::addr_eq(self.replica.as_ptr(), Arc::as_ptr(replica))
    }
}

impl HeldLease {
    /// Invalidates all revisions before `revision`.
    pub(crate) fn advance(&mut self, revision: u64) {
        if revision > self.revision {
            self.revision = revision;
            self.clear_answers();
        }
    }

    fn renew(&mut self, requested: Instant, grant: LeaseGrant) {
        // The grant is late, or the meta group was recovered to an earlier revision, so that its
        // changes would not invalidate the cache.
        if grant.revision < self.revision {
            self.clear_answers();
        }
        self.advance(grant.revision);
        let valid_ms = grant.valid_ms.saturating_mul(LEASE_USED_PERCENT) / 100;
        let expiry = requested.checked_add(Duration::from_millis(valid_ms));
        self.expiry = self.expiry.max(expiry);
        self.replicas = grant.replicas;
    }

    /// Returns the oldest directory revision that a read may return; `None` without a valid lease.
    fn revision_min(&self) -> Option<u64> {
        (self.expiry? > Instant::now()).then_some(self.revision)
    }

    fn next_replica(&mut self) -> Option<NodeId> {
        self.turn = self.turn.wrapping_add(1);
        let at = self.turn.checked_rem(self.replicas.len())?;
        Some(self.replicas[at])
    }

    /// Calls [`HeldLease::cached`], and counts the hit or miss.
    fn look_up(
        &mut self,
        query: &[u8],
        replica: Option<&Arc<dyn ConsensusGroup>>,
    ) -> Option<MetaAnswer> {
        let answer = self.cached(query, replica);
        match answer {
            Some(_) => self.hits += 1,
            None => self.misses += 1,
        }
        answer
    }

    fn stats(&self) -> CacheStats {
        CacheStats { hits: self.hits, misses: self.misses, bytes: self.answer_bytes as u64 }
    }

    /// Returns a cached response, unless the local replica may have a newer one.
    fn cached(
        &mut self,
        query: &[u8],
        replica: Option<&Arc<dyn ConsensusGroup>>,
    ) -> Option<MetaAnswer> {
        if let Some(replica) = replica
            && !self.watch.as_mut()?.is_unchanged(replica)
        {
            self.watch = None;
            return None;
        }
        self.answers.get(query).cloned()
    }

    fn cache(&mut self, query: Vec<u8>, revision: u64, answer: &MetaAnswer) {
        self.advance(revision);
        if revision < self.revision {
            return;
        }
        let bytes = query.len() + answer.encode().len() + ENTRY_OVERHEAD_BYTES;
        if self.answer_bytes + bytes > MemoryShare::Directory.as_usize() {
            self.clear_answers();
        }
        if self.answers.insert(query, answer.clone()).is_none() {
            self.answer_bytes += bytes;
        }
    }

    fn clear_answers(&mut self) {
        self.answers = HashMap::new();
        self.answer_bytes = 0;
    }
}

impl StoreClient {
    /// Returns the directory for recipient and login lookups. Its cache is effective only if
    /// [`AccountDirectory::ping`] is called once a second.
    pub fn cached_directory(&self) -> CachedDirectory {
        CachedDirectory(self.clone())
    }

    /// Counters and size of the directory cache, which this client shares with its siblings.
    pub fn directory_cache_stats(&self) -> CacheStats {
        self.inner.leases.held.lock().stats()
    }

    /// Renews this node's lease. Below [`Feature::ReadLeases`] the directory counts no revisions, so
    /// a cache could not tell when it is stale.
    pub(crate) async fn renew_lease(&self) -> Result<(), StoreError> {
        if !self.is_enabled(Feature::ReadLeases).await? {
            return Ok(());
        }
        let leases = &self.inner.leases;
        let (holder, requested) = (leases.network.node_id(), Instant::now());
        let call = renew(holder);
        let answer = self.ask_lease_leader(&call.request).await?;
        if let Some(grant) = call.decoder.decode(answer)? {
            leases.held.lock().renew(requested, grant);
        }
        Ok(())
    }
}

impl CachedDirectory {
    async fn read_leased(&self, query: MetaQuery) -> Result<MetaAnswer, StoreError> {
        // The slow paths are boxed, so that a cache hit does not allocate their state.
        let answer = match self.read_without_leader(&query).await {
            Some(answer) => answer,
            None => Box::pin(self.read_at_leader(query)).await?,
        };
        // Deliveries to these accounts will follow. An already cached shard may be newer than this
        // response.
        if let MetaAnswer::Resolution(RecipientResolution::Local { accounts, .. }) = &answer {
            for target in accounts {
                if self.0.last_known_shard(target.account).is_none() {
                    self.0.cache_shard(target.account, target.shard);
                }
            }
        }
        Ok(answer)
    }

    /// Returns `None` if only the leader may answer, or if the queried replica is behind or fails.
    async fn read_without_leader(&self, query: &MetaQuery) -> Option<MetaAnswer> {
        let held = &self.0.inner.leases.held;
        let replica = self.0.inner.groups.local_replica(ShardId::META);
        let revision_min = self.revision_min(replica.as_ref())?;
        let key = query.encode();
        if let Some(answer) = held.lock().look_up(&key, replica.as_ref()) {
            return Some(answer);
        }
        // Subscribe before the read: every change is then either in its revision or reported.
        let is_watched = held.lock().watch.is_some();
        let unwatched = replica.as_ref().filter(|_| !is_watched);
        let watch = unwatched.map(ReplicaWatch::new);
        match Box::pin(self.read_at_replica(replica, query)).await? {
            LeaseAnswer::Read { revision, answer } if revision >= revision_min => {
                let mut held = held.lock();
                held.cache(key, revision, &answer);
                if watch.is_some() {
                    held.watch = watch;
                }
                Some(answer)
            }
            _ => None,
        }
    }

    /// Returns the oldest revision that a read may return; `None` if it must go to the leader.
    fn revision_min(&self, replica: Option<&Arc<dyn ConsensusGroup>>) -> Option<u64> {
        let held = self.0.inner.leases.held.lock();
        if held.expiry.is_some() {
            return held.revision_min();
        }
        let revision = held.revision;
        drop(held);
        // A standalone server takes no lease. As the only voter, it passes a barrier immediately.
        replica?.read_barrier().now_or_never()?.ok()?;
        Some(revision)
    }

    /// Queries the local replica or, if there is none, one of the replicas listed in the lease.
    async fn read_at_replica(
        &self,
        local: Option<Arc<dyn ConsensusGroup>>,
        query: &MetaQuery,
    ) -> Option<LeaseAnswer> {
        let request = LeaseRequest::ReadReplica(query.clone());
        if local.is_some() {
            return self.0.serve_lease_request(local, &request).await.ok()?.ok();
        }
        let leases = &self.0.inner.leases;
        let node = leases.held.lock().next_replica()?;
        let deadline = Instant::now() + FOLLOWER_TIMEOUT;
        leases.call(node, &request, deadline).await
    }

    async fn read_at_leader(&self, query: MetaQuery) -> Result<MetaAnswer, StoreError> {
        let call = read_leader(query);
        let answer = self.0.ask_lease_leader(&call.request).await?;
        let (revision, answer) = call.decoder.decode(answer)?;
        self.0.inner.leases.held.lock().advance(revision);
        Ok(answer)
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
                | MetaQuery::Domain(_)
                | MetaQuery::CanonicalAddress(_)
                | MetaQuery::TraversedAliases(_)
                | MetaQuery::Setting(_)
                | MetaQuery::SecondFactor(_)
                | MetaQuery::Revocations { .. }
                | MetaQuery::NeedsPlaintextPasswords
                | MetaQuery::ClusterTrust
                | MetaQuery::Backend(_)
                | MetaQuery::Backends { .. }
                | MetaQuery::Policies { .. }
                | MetaQuery::PolicyChanges { .. }
        );
        let feature = query.required_feature().max(Feature::ReadLeases);
        match is_leased && self.0.has_reached(feature) {
            true => self.read_leased(query).boxed(),
            false => AccountDirectory::query(&self.0, query),
        }
    }

    fn ping(&self) -> StoreFuture<'_, ()> {
        self.0.ping()
    }

    fn homes_revision(&self) -> Option<u64> {
        let held = self.0.inner.leases.held.lock();
        match held.expiry {
            Some(_) => held.revision_min(),
            // A standalone server takes no lease, and sees every change. A cluster whose feature
            // level is too low for leases has no back ends.
            None => Some(held.revision),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(revision: u64) -> LeaseGrant {
        LeaseGrant { revision, valid_ms: 2000, replicas: Vec::new() }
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
        assert!(held.look_up(&[1], None).is_some());
        assert!(held.stats().bytes > ENTRY_OVERHEAD_BYTES as u64);
        held.advance(6);
        held.renew(Instant::now(), grant(5));
        held.cache(vec![2], 5, &answer);
        assert_eq!((held.revision_min(), held.answers.len()), (Some(6), 0));
        assert!(held.look_up(&[1], None).is_none() && held.look_up(&[2], None).is_none());
        let stats = held.stats();
        assert_eq!((stats.hits, stats.misses, stats.bytes), (1, 2, 0));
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
        assert!((1..=MemoryShare::Directory.as_usize() >> 16).contains(&held.answers.len()));
    }
}
