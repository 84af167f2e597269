//! Client of the store: its connections to the groups, its id, and its caches.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mailrook_cluster::StateMachineFactory;
use mailrook_cold::ColdReader;
use mailrook_kv::StateMachine;
use mailrook_mailbox::ShardStateMachine;
use mailrook_meta::{MetaStateMachine, meta_command};
use mailrook_store_api::{BulkPool, OperationTracker, SearchIndex, StoreError, budget::MemoryPool};
use mailrook_types::{NodeId, ShardId, StoreClientId};
use tokio::sync::OnceCell;

use crate::{
    account_load::AccountLoadTracker,
    account_placement::AccountPlacementCache,
    body_prefetch::{DiskSlots, SpareCores},
    confirmation_queue::ConfirmationQueue,
    directory_leases::DirectoryLeases,
    email_index::EmailIndexQueue,
    group_client::{GroupClient, word_lookup::WordIndexLink},
    group_routes::StoreClientDependencies,
    operation_sequences::OperationSequencePool,
    slot_map::SlotMapCache,
    upload_window::UploadWindows,
    watches::AccountWatches,
};

/// Returns the state machine for each group: the directory's for the meta group, a shard's for all others.
pub fn state_machine_factory() -> StateMachineFactory {
    Arc::new(|shard| match shard {
        ShardId::META => Arc::new(MetaStateMachine) as Arc<dyn StateMachine>,
        _ => Arc::new(ShardStateMachine),
    })
}

/// Settings of a client.
#[derive(Clone, Copy, Debug)]
pub struct StoreClientOptions {
    /// Timeout of a store call, after which it fails with [`StoreError::Unavailable`]. Protocol
    /// clients wait longer: SMTP clients 10 minutes for the reply to DATA (RFC 5321 §4.5.3.2.6),
    /// mail clients about one minute. A timeout above five seconds restarts while the shard is making
    /// progress on large commands.
    pub deadline: Duration,
}

impl Default for StoreClientOptions {
    fn default() -> StoreClientOptions {
        StoreClientOptions { deadline: Duration::from_secs(20) }
    }
}

/// Client of the store for the front ends of this process. Clones share everything.
#[derive(Clone)]
pub struct StoreClient {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) groups: GroupClient,
    pub(crate) leases: Arc<DirectoryLeases>,
    pub(crate) placement: AccountPlacementCache,
    pub(crate) watches: AccountWatches,
    pub(crate) confirmations: ConfirmationQueue,
    /// Client ID. It is requested on first use, so that a process can start while the meta group is
    /// unreachable.
    id: OnceCell<StoreClientId>,
    nonce: [u8; 16],
    next_sequence: AtomicU64,
    pub(crate) operation_sequences: OperationSequencePool,
    pub(crate) slot_map: SlotMapCache,
    pub(crate) upload_windows: UploadWindows,
    pub(crate) loads: AccountLoadTracker,
    pub(crate) email_index: EmailIndexQueue,
    pub(crate) search_index: SearchIndex,
    pub(crate) word_index: WordIndexLink,
    pub(crate) memory_pool: MemoryPool,
    pub(crate) bulk_pool: BulkPool,
    pub(crate) prefetch_slots: DiskSlots,
    pub(crate) spare_cores: SpareCores,
}

impl StoreClient {
    /// Creates a client of the groups reachable through `connectivity`. `nonce` must be random and
    /// new for each process: it makes the request for a client ID idempotent.
    pub fn new(
        connectivity: StoreClientDependencies,
        nonce: [u8; 16],
        options: StoreClientOptions,
    ) -> StoreClient {
        let leases = DirectoryLeases::new(Arc::clone(&connectivity.network));
        StoreClient::with_leases(
            connectivity,
            nonce,
            options,
            Arc::new(leases),
            ColdReader::default(),
        )
    }

    /// Creates another client on the same node, with different options. Unlike an independent
    /// client, it shares the record of directory leases that the node has granted, because its
    /// commands must notify the lease holders. It also shares the reader of the cold tier.
    pub fn sibling(
        &self,
        connectivity: StoreClientDependencies,
        nonce: [u8; 16],
        options: StoreClientOptions,
    ) -> StoreClient {
        let leases = Arc::clone(&self.inner.leases);
        StoreClient::with_leases(connectivity, nonce, options, leases, self.cold().clone())
    }

    fn with_leases(
        connectivity: StoreClientDependencies,
        nonce: [u8; 16],
        options: StoreClientOptions,
        leases: Arc<DirectoryLeases>,
        cold: ColdReader,
    ) -> StoreClient {
        StoreClient {
            inner: Arc::new(Inner {
                leases,
                groups: GroupClient::new(connectivity, options.deadline, cold),
                placement: AccountPlacementCache::default(),
                watches: AccountWatches::default(),
                confirmations: ConfirmationQueue::default(),
                id: OnceCell::new(),
                nonce,
                next_sequence: AtomicU64::new(1),
                operation_sequences: OperationSequencePool::default(),
                slot_map: SlotMapCache::default(),
                upload_windows: UploadWindows::default(),
                loads: AccountLoadTracker::default(),
                email_index: EmailIndexQueue::default(),
                memory_pool: MemoryPool::default(),
                bulk_pool: BulkPool::default(),
                prefetch_slots: DiskSlots::default(),
                spare_cores: SpareCores::default(),
                search_index: SearchIndex::default(),
                word_index: WordIndexLink::default(),
            }),
        }
    }

    /// Reader of the cold tier for this process.
    pub fn cold(&self) -> &ColdReader {
        &self.inner.groups.cold
    }

    /// Last known leader of a group.
    pub fn last_known_leader(&self, shard: ShardId) -> Option<NodeId> {
        self.inner.groups.known_leader(shard)
    }

    /// Number of leader changes that this client has seen, by group.
    pub fn leader_changes(&self) -> Vec<(ShardId, u64)> {
        self.inner.groups.leader_changes()
    }

    /// Id of this process, unique in the cluster.
    ///
    /// # Errors
    /// The directory cannot be reached.
    pub async fn client_id(&self) -> Result<StoreClientId, StoreError> {
        let grant = || async {
            let call = meta_command::grant_client(self.inner.nonce);
            self.inner.groups.write_meta(&call).await
        };
        self.inner.id.get_or_try_init(grant).await.copied()
    }

    pub(crate) async fn new_operation_sequence(&self) -> Result<OperationTracker, StoreError> {
        let id = self.client_id().await?;
        let number = self.inner.next_sequence.fetch_add(1, Ordering::Relaxed);
        Ok(OperationTracker::new(id, number))
    }
}
