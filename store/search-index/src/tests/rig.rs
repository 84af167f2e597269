//! Node with one account, whose documents are the text after `DOC `.

use std::{
    collections::BTreeMap,
    io,
    ops::ControlFlow,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
};

use futures::future::BoxFuture;
use mailrook_kv::{
    KeySpace, KvStore, KvWriteBatch, MemorySnapshot, MemoryStore, ReadView, StateMachine,
    WriteOverlay,
};
use mailrook_mailbox::{
    AccountAdminOperation, AccountCommand, AccountOperation, AppendBatch, BodySource, ColdCommand,
    LoadedChunk, MailboxRef, NewMessage, PackId, PackedPart, PartKey, QuotaLimit, ShardCommand,
    ShardReply, ShardStateMachine, chunk_part_keys, cold, stored_messages,
};
use mailrook_search_text::{Fields, Keyword};
use mailrook_store_api::{
    AttachmentTexts, LocalWordIndex, PreparedMessage, WordMatches, WordReply, WordRequest,
    budget::MemoryPool,
};
use mailrook_types::{
    AccountId, BlobHash, Flags, MailboxId, MessageId, NodeId, OperationId, ShardId, StoreClientId,
    Timestamp,
};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::{
    Content, IndexHost, WordIndex, account_index::numbered_entries, indexer::Step,
    word_index::AccountKey,
};

pub(super) const ACCOUNT: AccountId = AccountId(1);
pub(super) const INBOX: MailboxId = MailboxId(1);

#[derive(Default)]
pub(super) struct TestHost {
    store: Mutex<MemoryStore>,
    pool: MemoryPool,
    /// Shard that has the account. All others are empty.
    pub(super) shard: AtomicU32,
    pub(super) is_full: AtomicBool,
    pub(super) is_extractor_broken: AtomicBool,
    pub(super) skips_documents: AtomicBool,
    pub(super) visits: AtomicU64,
    pub(super) activity: AtomicU64,
    pub(super) node: AtomicU64,
    /// Indexes of the other replicas; `None` for an unreachable one.
    pub(super) peers: Mutex<BTreeMap<NodeId, Option<WordIndex>>>,
    /// Cold parts by their digests.
    tier: Mutex<BTreeMap<[u8; 32], Vec<u8>>>,
    /// True if downloads fail, after a quarter of an hour.
    pub(super) is_tier_hung: AtomicBool,
    pub(super) downloads: AtomicU64,
}

impl IndexHost for TestHost {
    fn visit(&self, shard: ShardId, visit: &mut dyn FnMut(&dyn ReadView)) -> io::Result<()> {
        self.visits.fetch_add(1, Relaxed);
        let snapshot: MemorySnapshot = match shard.0 == self.shard.load(Relaxed) {
            true => self.store.lock().snapshot(),
            false => MemorySnapshot::default(),
        };
        visit(&snapshot);
        Ok(())
    }

    fn spare_bytes(&self) -> u64 {
        if self.is_full.load(Relaxed) { 0 } else { u64::MAX }
    }

    fn activity(&self) -> u64 {
        self.activity.load(Relaxed)
    }

    fn memory_pool(&self) -> &MemoryPool {
        &self.pool
    }

    fn extracts(&self) -> bool {
        !self.skips_documents.load(Relaxed)
    }

    fn may_be_document(&self, start: &[u8]) -> bool {
        start.starts_with(b"DOC ")
    }

    fn extract<'a>(&'a self, document: &'a [u8]) -> BoxFuture<'a, io::Result<String>> {
        Box::pin(async move {
            if document.starts_with(b"DOC slow") {
                std::future::pending::<()>().await;
            }
            match self.is_extractor_broken.load(Relaxed) {
                true => Err(io::Error::other("no child")),
                false => Ok(String::from_utf8_lossy(&document[4..]).into_owned()),
            }
        })
    }

    fn node_id(&self) -> NodeId {
        NodeId(self.node.load(Relaxed))
    }

    fn voters(&self, _: ShardId) -> Vec<NodeId> {
        self.peers.lock().keys().copied().chain([self.node_id()]).collect()
    }

    fn extracted_texts(
        &self,
        node: NodeId,
        (shard, account): (ShardId, AccountId),
        messages: Vec<(MessageId, BlobHash)>,
    ) -> BoxFuture<'_, Option<Vec<Option<AttachmentTexts>>>> {
        let peer = self.peers.lock()[&node].clone();
        Box::pin(async move {
            let Some(peer) = peer else {
                return Some(Vec::new());
            };
            match peer.answer(shard, account, WordRequest::Extracted(messages)).await? {
                WordReply::Extracted(texts) => Some(texts),
                other => panic!("no texts: {other:?}"),
            }
        })
    }

    fn download<'a>(&'a self, chunks: Vec<&'a mut LoadedChunk>) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            self.downloads.fetch_add(1, Relaxed);
            if self.is_tier_hung.load(Relaxed) {
                tokio::time::sleep(std::time::Duration::from_secs(900)).await;
                return Err(io::Error::other("no response"));
            }
            for chunk in chunks {
                for (at, part) in std::mem::take(&mut chunk.cold) {
                    chunk.parts.as_mut().unwrap()[at].clone_from(&self.tier.lock()[&part.digest]);
                }
            }
            Ok(())
        })
    }
}

pub(super) struct Rig {
    pub(super) host: Arc<TestHost>,
    pub(super) index: WordIndex,
    dir: TempDir,
    operations: u64,
}

impl Rig {
    pub(super) async fn new() -> Rig {
        let (host, dir) = (Arc::new(TestHost::default()), tempfile::tempdir().unwrap());
        host.shard.store(1, Relaxed);
        let index = WordIndex::new(dir.path().to_owned(), Arc::<TestHost>::clone(&host));
        let mut rig = Rig { host, index, dir, operations: 0 };
        rig.change(AccountOperation::Account(AccountAdminOperation::Create {
            mailboxes: Vec::new(),
            quota: QuotaLimit::default(),
        }));
        rig.rescan().await;
        rig
    }

    pub(super) fn key(&self) -> AccountKey {
        (ShardId(self.host.shard.load(Relaxed)), ACCOUNT)
    }

    pub(super) async fn rescan(&self) {
        for shard in [1, 2] {
            self.index.rescan(ShardId(shard)).await.unwrap();
        }
    }

    /// Loses everything but the files.
    pub(super) async fn crash(&mut self) {
        self.index = WordIndex::new(self.dir.path().to_owned(), Arc::<TestHost>::clone(&self.host));
        self.rescan().await;
    }

    pub(super) fn snapshot(&self) -> MemorySnapshot {
        self.host.store.lock().snapshot()
    }

    /// Replaces the replica's state, after which message IDs are used again.
    pub(super) fn restore(&self, snapshot: &MemorySnapshot, with_bodies: bool) {
        let (store, mut batch) = (MemoryStore::new(), KvWriteBatch::default());
        for (space, key, value) in snapshot.pairs() {
            if with_bodies || space != KeySpace::Body {
                batch.put(space, key.to_vec(), value.to_vec());
            }
        }
        store.write(batch).unwrap();
        *self.host.store.lock() = store;
    }

    /// Deletes the attachment parts, which are stored apart from their chunks.
    pub(super) fn lose_attachments(&self) {
        let (snapshot, mut batch, mut count) = (self.snapshot(), KvWriteBatch::default(), 0);
        for (_, _, value) in snapshot.pairs().filter(|(space, ..)| *space == KeySpace::Body) {
            for key in chunk_part_keys(value) {
                batch.delete(KeySpace::Body, key);
                count += 1;
            }
        }
        assert!(count > 0);
        self.host.store.lock().write(batch).unwrap();
    }

    pub(super) fn change(&mut self, operation: AccountOperation) {
        self.operations += 1;
        let op = OperationId {
            client: StoreClientId(1),
            sequence: 1,
            number: self.operations,
            lowest_unanswered: self.operations,
        };
        let command = ShardCommand::Account(AccountCommand { account: ACCOUNT, op, operation });
        let reply = self.apply(&command);
        assert!(matches!(reply, ShardReply::Account(Ok(_))), "{reply:?}");
        self.index.note_change(self.key().0, ACCOUNT);
    }

    /// Moves all parts to the cold tier.
    pub(super) fn move_to_tier(&self) {
        let (snapshot, mut parts) = (self.snapshot(), Vec::new());
        let visited = cold::visit_parts(&snapshot, &[], &mut |part| {
            let value = snapshot.get(KeySpace::Body, &part.key()).unwrap().unwrap();
            self.host.tier.lock().insert(part.digest, value);
            parts.push(PackedPart {
                digest: part.digest,
                written_ms: part.written_ms.unwrap(),
                from: None,
                offset: 0,
                key: PartKey([0; 32]),
            });
            ControlFlow::Continue(())
        });
        visited.unwrap();
        assert!(!parts.is_empty());
        let pack = PackId { cluster: 1, shard: self.key().0, number: 1 };
        self.apply(&ShardCommand::Cold(ColdCommand::Begin(pack)));
        self.apply(&ShardCommand::Cold(ColdCommand::Commit { pack, len: 1, parts }));
    }

    fn apply(&self, command: &ShardCommand) -> ShardReply {
        let snapshot = self.snapshot();
        let mut view = WriteOverlay::new(&snapshot as &dyn ReadView);
        let applied = ShardStateMachine.apply(&mut view, 1_700_000_000_000, &command.encode());
        let reply = ShardReply::decode(&applied.unwrap().reply).unwrap();
        self.host.store.lock().write(view.into_batch()).unwrap();
        reply
    }

    pub(super) fn append(&mut self, raw: &str) -> MessageId {
        self.deliver("", raw)
    }

    pub(super) fn deliver(&mut self, prefix: &str, raw: &str) -> MessageId {
        let prepared = PreparedMessage::new(raw.as_bytes()).unwrap();
        self.change(AccountOperation::Append(AppendBatch {
            mailbox: MailboxRef::Id(INBOX),
            messages: vec![NewMessage {
                body: prepared.to_new_body(BodySource::Inline(prepared.chunks().to_vec())),
                prefix: prefix.into(),
                internal_date: Timestamp(5),
                flags: Flags::default(),
            }],
        }));
        MessageId(self.stored().pop().unwrap())
    }

    pub(super) fn stored(&self) -> Vec<u64> {
        let mut ids = Vec::new();
        stored_messages::visit(&self.snapshot(), ACCOUNT, 0, &mut |id, _| ids.push(id)).unwrap();
        ids
    }

    pub(super) async fn find(&self, query: &str, catches_up: bool) -> WordMatches {
        self.find_in(Fields::ALL, query, catches_up).await
    }

    pub(super) async fn find_in(
        &self,
        fields: Fields,
        query: &str,
        catches_up: bool,
    ) -> WordMatches {
        let request = WordRequest::Find {
            keywords: Keyword::parse_all(query, fields),
            newest: MessageId(0),
            catches_up,
        };
        match self.index.answer(self.key().0, ACCOUNT, request).await {
            Some(WordReply::Matches(matches)) => matches,
            other => panic!("no matches: {other:?}"),
        }
    }

    /// Does all background work.
    pub(super) async fn settle(&self) {
        for content in Content::ALL {
            while self.index.background_step(self.key(), content).await.unwrap() != Step::Idle {}
        }
    }

    /// Runs a round of erasure on both shards.
    pub(super) async fn erase(&mut self) {
        self.operations += 1;
        let (index, log_index) = (self.index.clone(), self.operations);
        let erasure = tokio::task::spawn_blocking(move || {
            for shard in [1, 2] {
                while index.erase(ShardId(shard), log_index).unwrap().is_some() {}
            }
        });
        erasure.await.unwrap();
    }

    pub(super) fn files(&self) -> Vec<PathBuf> {
        let dirs = ["1/1", "2/1"].map(|dir| numbered_entries(&self.dir.path().join(dir)).unwrap());
        dirs.into_iter().flatten().map(|(_, path)| path).collect()
    }
}

/// Returns a message whose second part, if any, is a document.
pub(super) fn message(text: &str, document: Option<&str>) -> String {
    let part = document.map_or_else(String::new, |words| {
        format!("--b\r\nContent-Type: application/pdf\r\n\r\nDOC {words}\r\n")
    });
    format!(
        "From: ann@client.example\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n\
         --b\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n{text}\r\n{part}--b--\r\n"
    )
}
