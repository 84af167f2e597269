//! Connects the word index to this node's replicas, the extractor, erasure and monitoring.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_cluster::{ConsensusGroup, GroupChange, GroupWatch, Node, simulation::run_blocking};
use mailrook_config::Config;
use mailrook_extract::{Extraction, Extractor};
use mailrook_kv::ReadView;
use mailrook_search_index::{Content, IndexHost, IndexStatus, WordIndex};
use mailrook_store_api::{AttachmentTexts, Mailstore, budget::MemoryPool, shard::LoadedChunk};
use mailrook_store_client::StoreClient;
use mailrook_supervisor::Supervisor;
use mailrook_types::{AccountId, BlobHash, Domain, MessageId, NodeId, ShardId};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, timeout_at},
};
use tracing::warn;

use super::RunningServer;

const DIRECTORY: &str = "words";

/// Interval between checks for new mail, and for replicas that were added, restarted or removed.
const REPLICA_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// First and longest delay before the accounts of an unreadable replica are listed again.
const RESCAN_RETRY_DELAY: Duration = Duration::from_secs(10);
const RESCAN_RETRY_DELAY_MAX: Duration = Duration::from_secs(3_600);

/// Word index of this node.
#[derive(Clone)]
pub struct NodeWordIndex {
    index: Arc<WordIndex>,
    host: Arc<Host>,
}

struct Host {
    node: Arc<Node>,
    client: StoreClient,
    extractor: Option<Extractor>,
    /// Number of applied batches that changed an account.
    changes: AtomicU64,
}

impl NodeWordIndex {
    /// Opens the index, or deletes it if it is turned off.
    pub(super) async fn open(
        config: &Config,
        node: &Arc<Node>,
        client: &StoreClient,
    ) -> Option<NodeWordIndex> {
        let dir = config.store_dir().join(DIRECTORY);
        if !config.search.index {
            let removed = run_blocking(move || fs::remove_dir_all(dir)).await;
            if let Ok(Err(error)) = removed
                && error.kind() != io::ErrorKind::NotFound
            {
                warn!(%error, "cannot delete the word index");
            }
            return None;
        }
        let host = Arc::new(Host {
            node: Arc::clone(node),
            client: client.clone(),
            extractor: config.search.attachments.then(Extractor::new),
            changes: AtomicU64::new(0),
        });
        let index = Arc::new(WordIndex::new(dir, Arc::<Host>::clone(&host)));
        client.set_word_index(&index);
        let weak = Arc::downgrade(&index);
        node.set_index_eraser(Box::new(move |shard, log_index| {
            let index = weak.upgrade().ok_or_else(|| io::Error::other("the node is stopping"))?;
            index.erase(shard, log_index)
        }));
        Some(NodeWordIndex { index, host })
    }

    pub(super) fn start_jobs(&self, jobs: &mut Supervisor) {
        jobs.spawn("word-index-changes", self.clone(), |words| Box::pin(words.follow_replicas()));
        jobs.spawn("word-index", self.clone(), |words| words.index.run(Content::Words));
        jobs.spawn("word-index-attachments", self.clone(), |words| {
            words.index.run(Content::Attachments)
        });
        jobs.spawn("word-index-cold", self.clone(), |words| words.index.run_deferred());
    }

    async fn follow_replicas(&self) {
        let index = Arc::clone(&self.index);
        let on_disk = run_blocking(move || index.shards_on_disk().unwrap_or_default()).await;
        let mut known = BTreeSet::from_iter(on_disk.unwrap_or_default());
        let mut followed: BTreeMap<ShardId, (Weak<dyn ConsensusGroup>, AbortHandle)> =
            BTreeMap::new();
        let mut tasks = JoinSet::new();
        loop {
            while tasks.try_join_next().is_some() {}
            let mut absent = known.clone();
            for group in self.host.node.groups() {
                let (shard, replica) = (group.shard(), Arc::downgrade(&group));
                absent.remove(&shard);
                let is_followed = followed
                    .get(&shard)
                    .is_some_and(|(old, task)| old.ptr_eq(&replica) && !task.is_finished());
                if shard == ShardId::META || is_followed || group.is_stopped() {
                    continue;
                }
                known.insert(shard);
                let task = tasks.spawn(self.clone().follow_changes(shard, group.watch()));
                if let Some((_, old)) = followed.insert(shard, (replica, task)) {
                    old.abort();
                }
            }
            for shard in absent {
                if let Some((_, task)) = followed.remove(&shard) {
                    task.abort();
                }
                let words = self.clone();
                // A replica that is restarting keeps its index.
                let is_removed = run_blocking(move || {
                    !words.host.node.has_replica_files(shard)
                        && words.index.remove_shard(shard).is_ok()
                });
                if is_removed.await.unwrap_or(false) {
                    known.remove(&shard);
                }
            }
            self.index.check_changes().await;
            sleep(REPLICA_CHECK_INTERVAL).await;
        }
    }

    async fn follow_changes(self, shard: ShardId, mut watch: GroupWatch) {
        let mut next = Some(GroupChange::Everything);
        let (mut retry_at, mut delay) = (None::<Instant>, RESCAN_RETRY_DELAY);
        while let Some(change) = next {
            match change {
                GroupChange::Keys(accounts) => {
                    self.host.changes.fetch_add(1, Ordering::Relaxed);
                    for (account, _) in accounts.iter() {
                        self.index.note_change(shard, AccountId(*account));
                    }
                }
                GroupChange::Everything => {
                    // One damaged record must not stop the indexing of the shard's new mail.
                    (retry_at, delay) = match self.index.rescan(shard).await {
                        Ok(()) => (None, RESCAN_RETRY_DELAY),
                        Err(_) => {
                            (Some(Instant::now() + delay), (delay * 2).min(RESCAN_RETRY_DELAY_MAX))
                        }
                    };
                }
            }
            next = match retry_at {
                Some(at) => {
                    timeout_at(at, watch.next()).await.unwrap_or(Some(GroupChange::Everything))
                }
                None => watch.next().await,
            };
        }
    }
}

impl IndexHost for Host {
    fn visit(&self, shard: ShardId, visit: &mut dyn FnMut(&dyn ReadView)) -> io::Result<()> {
        let group = self.node.group(shard);
        let group =
            group.ok_or_else(|| io::Error::other("this node has no replica of the shard"))?;
        group.read(visit).map_err(io::Error::other)
    }

    fn spare_bytes(&self) -> u64 {
        self.node.spare_disk_bytes()
    }

    fn activity(&self) -> u64 {
        self.changes.load(Ordering::Relaxed) + self.client.body_reads()
    }

    fn memory_pool(&self) -> &MemoryPool {
        self.client.memory_pool()
    }

    fn extracts(&self) -> bool {
        self.extractor.is_some()
    }

    fn may_be_document(&self, start: &[u8]) -> bool {
        mailrook_extract::may_be_document(start)
    }

    fn extract<'a>(&'a self, document: &'a [u8]) -> BoxFuture<'a, io::Result<String>> {
        Box::pin(async move {
            let Some(extractor) = &self.extractor else {
                return Ok(String::new());
            };
            match extractor.extract(document).await.map_err(io::Error::other)? {
                Extraction::Text(text) => Ok(text),
                Extraction::Unreadable(reason) => {
                    tracing::debug!(%reason, "an attachment has no searchable text");
                    Ok(String::new())
                }
            }
        })
    }

    fn node_id(&self) -> NodeId {
        self.node.node_id()
    }

    fn voters(&self, shard: ShardId) -> Vec<NodeId> {
        let voters = self.node.group(shard).map(|group| group.status().voters);
        voters.into_iter().flatten().map(NodeId).collect()
    }

    fn extracted_texts(
        &self,
        node: NodeId,
        account: (ShardId, AccountId),
        messages: Vec<(MessageId, BlobHash)>,
    ) -> BoxFuture<'_, Option<Vec<Option<AttachmentTexts>>>> {
        Box::pin(self.client.extracted_texts(node, account, messages))
    }

    fn download<'a>(&'a self, chunks: Vec<&'a mut LoadedChunk>) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(
            async move { self.client.cold().fill(None, chunks).await.map_err(io::Error::other) },
        )
    }
}

fn status(running: &RunningServer) -> IndexStatus {
    let store = running.store.read();
    let words = store.as_ref().and_then(|store| store.words.as_ref());
    words.map(|words| words.index.status()).unwrap_or_default()
}

/// Reports indexing that keeps failing on the node named `node`.
pub(super) fn problem(running: &RunningServer, host: &Domain, node: &str) -> Option<Finding> {
    let cause = status(running).failure?;
    let found = format!("The word index of {node} cannot be updated: {cause}.");
    let advice = "Searches are slower, and miss the text of new attachments. Check that node's free \
                  disk space and memory, and its directory store/words, which is safe to delete. If \
                  only attachments fail, you can set search.attachments = false.";
    let finding = Finding::new(Severity::Warning, "node", host, found);
    Some(finding.with_advice(advice).in_subsystem(Subsystem::Server))
}

pub(super) fn add_metrics(page: &mut MetricsPage, running: &RunningServer) {
    let status = status(running);
    page.one(
        MetricKind::Gauge,
        "word_index_backlog",
        "Accounts that await indexing on this node, plus those that await text extraction.",
        status.backlog,
    );
    page.add(
        MetricKind::Gauge,
        "word_index_bytes",
        "Size of this node's word index.",
        Content::ALL.map(|content| {
            (vec![("content", content.name().to_owned())], status.bytes[content as usize])
        }),
    );
    page.one(
        MetricKind::Counter,
        "word_index_messages_total",
        "Messages that this node has indexed.",
        status.indexed_messages,
    );
}
