//! Clients on several nodes each serve every account, whichever node leads its shard, and continue after a node dies.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use crate::client::rig::{
    add_account,
    closing::{remove_after_close, wait_for_close_at_end},
    message,
};
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{
    CommitPosition, ConsensusGroup, FreeSpaceSource, GroupChange, GroupError, GroupStatus,
    GroupWatch, Node, NodeEnvironment, NodeOptions, RaftRole,
};
use mailrook_kv::ReadView;
use mailrook_mailbox::{
    AccountOperation, CommandRefusal, MailboxRef, MaildropLockAction, MaildropLockCommand,
    MaildropLockHolder,
};
use mailrook_meta::{MetaAnswer, MetaQuery};
use mailrook_store_api::call_context::{StallObserver, with_stall_observer};
use mailrook_store_api::{
    AccountDirectory, AppendRequest, DeliveryRequest, MailboxRecipient, MaildropLockOutcome,
    Mailstore, PreparedMessage, StoreError,
};
use mailrook_store_client::{
    KnownPeers, StoreClient, StoreClientDependencies, StoreClientOptions, state_machine_factory,
};
use mailrook_test_network::MemoryNetworkHub;
use mailrook_test_wait::eventually;
use mailrook_transport::{
    ITEM_BYTES_MAX, NodeChannel, NodeRequestError, NodeRequestHandler, RequestHandlers,
};
use mailrook_types::{
    AccountId, Flags, MailboxName, NodeId, ReplicaCapabilities, ShardId, StalledCallCause,
    Timestamp, Uid, UidSet,
};
use parking_lot::Mutex;
use tokio::sync::broadcast;

/// Maximum wait, enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

struct Nobody;

impl NodeRequestHandler for Nobody {
    fn handle_request(
        &self,
        _from: NodeId,
        _request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        async { Err(NodeRequestError::unavailable("nobody answers this")) }.boxed()
    }

    fn handle_stream(
        &self,
        _from: NodeId,
        _request: Bytes,
        _stream: NodeChannel,
    ) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }
}

struct Member {
    node: Arc<Node>,
    client: StoreClient,
}

struct Cluster {
    hub: MemoryNetworkHub,
    dirs: BTreeMap<NodeId, tempfile::TempDir>,
    members: BTreeMap<NodeId, Member>,
    disk: Disk,
}

/// Free space that all nodes report.
#[derive(Clone, Copy)]
struct Disk(u64);

impl FreeSpaceSource for Disk {
    fn free_bytes(&self) -> std::io::Result<u64> {
        Ok(self.0)
    }
}

fn options(dir: &std::path::Path) -> NodeOptions {
    let mut options = NodeOptions::new(dir);
    options.first_shards = 2;
    options.disk_reserve_bytes = 0;
    options
}

impl Drop for Cluster {
    /// After a failed test, the hub's handlers would keep the nodes alive.
    fn drop(&mut self) {
        self.dirs.keys().for_each(|id| self.hub.stop_node(*id));
        remove_after_close(mem::take(&mut self.dirs).into_values());
    }
}

impl Cluster {
    /// Starts `copies` nodes with replicas of all groups, and `more` nodes without any.
    async fn new(copies: usize, more: usize) -> Cluster {
        Cluster::with_disk(copies, more, Disk(1 << 40)).await
    }

    async fn with_disk(copies: usize, more: usize, disk: Disk) -> Cluster {
        let first = tempfile::tempdir().unwrap();
        let founder = Node::open(options(first.path()), state_machine_factory()).await.unwrap();
        let (cluster_id, id) = (founder.cluster_id(), founder.node_id());
        founder.shutdown().await;
        drop(founder);
        let mut cluster = Cluster {
            hub: MemoryNetworkHub::default(),
            dirs: BTreeMap::from([(id, first)]),
            members: BTreeMap::new(),
            disk,
        };
        for number in 1..(copies + more) as u64 {
            let dir = tempfile::tempdir().unwrap();
            Node::create_joining_node(dir.path(), cluster_id, NodeId(number)).unwrap();
            cluster.dirs.insert(NodeId(number), dir);
        }
        for id in cluster.dirs.keys().copied().collect::<Vec<_>>() {
            cluster.start(id).await;
        }
        let shards = [ShardId(0), ShardId(1), ShardId(2)];
        let voters: BTreeSet<NodeId> =
            [id].into_iter().chain((1..copies as u64).map(NodeId)).collect();
        for shard in shards {
            let leader = &cluster.members[&id].node;
            for voter in voters.iter().filter(|voter| **voter != id) {
                cluster.members[voter]
                    .node
                    .add_replica(shard, CommitPosition::default())
                    .await
                    .unwrap();
                leader.add_learner(shard, *voter).await.unwrap();
            }
            leader.change_voters(shard, voters.clone()).await.unwrap();
        }
        let client = &cluster.members[&id].client;
        client.register_shards(shards[1..].to_vec()).await.unwrap();
        cluster
    }

    async fn start(&mut self, id: NodeId) {
        let mut options = options(self.dirs[&id].path());
        let network = Arc::new(self.hub.network_of(id));
        options.network = Some(network.clone());
        let begun = Instant::now();
        let node = loop {
            let environment = NodeEnvironment::default().with_disk_space(self.disk);
            match Node::open_with_environment(options.clone(), state_machine_factory(), environment)
                .await
            {
                Ok(node) => break Arc::new(node),
                // A dropped node closes its files a little later.
                Err(_) if begun.elapsed() < PATIENCE => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                Err(error) => panic!("{error}"),
            }
        };
        wait_for_close_at_end(self.dirs[&id].path());
        let reach = StoreClientDependencies {
            replicas: Arc::clone(&node) as _,
            network,
            peers: Arc::new(self.dirs.keys().copied().collect::<Vec<_>>()),
        };
        let client = StoreClient::new(reach, rand::random(), StoreClientOptions::default());
        let handlers = RequestHandlers {
            consensus: node.consensus_handler(),
            bulk: node.bulk_handler(),
            store: client.handler(),
            control: Arc::new(Nobody),
        };
        self.hub.start_node(id, handlers);
        self.members.insert(id, Member { node, client });
    }

    /// Drops a node as if its process were killed.
    fn crash(&mut self, id: NodeId) {
        self.hub.stop_node(id);
        drop(self.members.remove(&id));
    }

    /// Stops all nodes before their directories are removed.
    async fn end(self) {
        for (id, member) in &self.members {
            self.hub.stop_node(*id);
            member.node.shutdown().await;
        }
    }

    async fn until_led(&self, shard: ShardId) -> NodeId {
        eventually(PATIENCE, "a leader", async || self.leader(shard)).await
    }

    fn leader(&self, shard: ShardId) -> Option<NodeId> {
        let leads = |member: &Member| {
            let group = member.node.group(shard);
            group.is_some_and(|group| group.status().role == RaftRole::Leader)
        };
        let found = self.members.iter().find(|(_, member)| leads(member));
        found.map(|(id, _)| *id)
    }
}

async fn append(client: &StoreClient, account: AccountId, text: &str) -> Result<(), StoreError> {
    let mut sequence = client.open_operation_sequence().await?;
    let append = AppendRequest {
        mailbox: MailboxRef::Name(MailboxName::inbox()),
        messages: vec![(message(text), Flags::default(), Timestamp(0))],
    };
    client.append(&mut sequence, account, append).await?.expect("nothing refuses it");
    Ok(())
}

async fn messages(client: &StoreClient, account: AccountId) -> u64 {
    let client: &dyn Mailstore = client;
    let list = client.mailboxes(account).await.unwrap().unwrap();
    let inbox = (list.mailboxes.iter()).find(|mailbox| mailbox.name == MailboxName::inbox());
    inbox.unwrap().status.messages
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_serves_every_account() {
    let cluster = Cluster::new(3, 1).await;
    let ids: Vec<NodeId> = cluster.members.keys().copied().collect();
    let mut expected = 0;
    let mut account = None;
    for id in &ids {
        let client = &cluster.members[id].client;
        let account = match account {
            Some(account) => account,
            None => *account.insert(add_account(client, "user").await),
        };
        append(client, account, &format!("by {id}")).await.unwrap();
        expected += 1;
        // An append acknowledged through one node is visible through all others at once.
        for other in &ids {
            let shown = messages(&cluster.members[other].client, account).await;
            assert_eq!(shown, expected, "{other} after {id}");
        }
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_go_on_when_a_leader_dies() {
    let mut cluster = Cluster::new(3, 0).await;
    let first = *cluster.members.keys().next().unwrap();
    let account = add_account(&cluster.members[&first].client, "user").await;
    let mut expected = 0;
    for round in 0..3 {
        // The shards may have different leaders; the first one's is killed.
        let dead = cluster.until_led(ShardId(1)).await;
        let (_, survivor) = (cluster.members.iter()).find(|(id, _)| **id != dead).unwrap();
        let client = survivor.client.clone();
        let appending = tokio::spawn(async move {
            for at in 0..20 {
                append(&client, account, &format!("{round}.{at}")).await.unwrap();
            }
        });
        tokio::time::sleep(Duration::from_millis(20)).await;
        cluster.crash(dead);
        appending.await.unwrap();
        expected += 20;
        cluster.start(dead).await;
        for (id, member) in &cluster.members {
            assert_eq!(messages(&member.client, account).await, expected, "at {id}");
        }
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maildrop_stays_locked_when_a_leader_dies() {
    let mut cluster = Cluster::new(3, 0).await;
    let first = *cluster.members.keys().next().unwrap();
    let account = add_account(&cluster.members[&first].client, "user").await;
    let dead = cluster.until_led(ShardId(1)).await;
    let survivors = cluster.members.iter().filter(|(id, _)| **id != dead);
    let clients: Vec<StoreClient> = survivors.map(|(_, member)| member.client.clone()).collect();
    let step = async |client: &StoreClient, holder: MaildropLockHolder, step| {
        let command = MaildropLockCommand { account, holder, step };
        client.update_maildrop_lock(command).await.unwrap()
    };
    let take = MaildropLockAction::Take { lease_ms: 60_000 };
    let mut holders = Vec::new();
    for client in &clients {
        holders.push(client.open_operation_sequence().await.unwrap().maildrop_lock_holder());
    }
    let (one, two) = (holders[0], holders[1]);
    assert_eq!(step(&clients[0], one, take).await, Ok(MaildropLockOutcome::Done));
    cluster.crash(dead);
    assert_eq!(step(&clients[1], two, take).await, Ok(MaildropLockOutcome::InUse));
    let renew = MaildropLockAction::Renew { lease_ms: 60_000 };
    assert_eq!(step(&clients[0], one, renew).await, Ok(MaildropLockOutcome::Done));
    let release = MaildropLockAction::Release;
    assert_eq!(step(&clients[0], one, release).await, Ok(MaildropLockOutcome::Done));
    assert_eq!(step(&clients[1], two, take).await, Ok(MaildropLockOutcome::Done));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_learns_the_cause_of_delayed_calls() {
    let mut cluster = Cluster::new(3, 0).await;
    let first = *cluster.members.keys().next().unwrap();
    let account = add_account(&cluster.members[&first].client, "user").await;
    let shard = cluster.members[&first].client.last_known_shard(account);
    let shard = shard.expect("it was just made there");
    let dead = cluster.until_led(shard).await;
    let mut others = cluster.members.iter().filter(|(id, _)| **id != dead);
    let client = others.next().unwrap().1.client.clone();
    let stalls = Arc::new(Mutex::new(Vec::new()));
    let observer = {
        let stalls = Arc::clone(&stalls);
        StallObserver::new(move |stall| stalls.lock().push(stall))
    };
    // Successful calls and redirections to the leader are not reported.
    let quiet = with_stall_observer(observer.clone(), append(&client, account, "before"));
    quiet.await.unwrap();
    assert_eq!(*stalls.lock(), []);
    cluster.crash(dead);
    with_stall_observer(observer, append(&client, account, "after")).await.unwrap();
    let told = stalls.lock().clone();
    let stall = told.iter().find(|stall| stall.shard == shard);
    let stall = stall.unwrap_or_else(|| panic!("nothing of {shard} in {told:?}"));
    let leader = client.last_known_leader(shard);
    assert_eq!(stall.cause, StalledCallCause::FailOver);
    assert_eq!(stall.leader_before, Some(dead));
    assert_eq!(stall.leader_after, leader);
    assert_ne!(stall.leader_after, Some(dead));
    assert!(stall.is_answered && stall.retries > 0, "{stall:?}");
    assert!(stall.duration < PATIENCE, "{stall:?}");
    let changes = client.leader_changes();
    assert!(changes.iter().any(|(of, count)| *of == shard && *count > 0), "{changes:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_hears_of_changes_made_elsewhere() {
    let cluster = Cluster::new(3, 1).await;
    let ids: Vec<NodeId> = cluster.members.keys().copied().collect();
    let account = add_account(&cluster.members[&ids[0]].client, "user").await;
    for watching in &ids {
        for changing in &ids {
            let mut watch = cluster.members[watching].client.watch_account(account).await.unwrap();
            let before = messages(&cluster.members[watching].client, account).await;
            append(&cluster.members[changing].client, account, "news").await.unwrap();
            let heard = async {
                while messages(&cluster.members[watching].client, account).await == before {
                    watch.wait_for_change().await.unwrap();
                }
            };
            let heard = tokio::time::timeout(PATIENCE, heard).await;
            assert!(heard.is_ok(), "{watching} did not hear of {changing}");
        }
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn a_watch_without_an_own_copy_goes_on_when_leaders_die() {
    let mut cluster = Cluster::new(3, 1).await;
    let front = NodeId(3);
    assert_eq!(cluster.members[&front].node.groups().count(), 0);
    let client = cluster.members[&front].client.clone();
    let account = add_account(&client, "user").await;
    let query = MetaQuery::AccountById(account);
    let MetaAnswer::Account(Some(record)) = AccountDirectory::query(&client, query).await.unwrap()
    else {
        panic!("there is no account");
    };
    let mut watch = client.watch_account(account).await.unwrap();
    assert_eq!(messages(&client, account).await, 0);
    for round in 1..=3 {
        let dead = cluster.until_led(record.shard).await;
        cluster.crash(dead);
        // Changes come through another node: the watching node does not learn the leader from writes of its own.
        let mut others = cluster.members.iter().filter(|(id, _)| **id != front);
        let other = &others.next().unwrap().1.client;
        append(other, account, &format!("{round}")).await.unwrap();
        let heard = async {
            // A woken watcher reads, and is woken again if nothing had changed.
            while messages(&client, account).await < round {
                watch.wait_for_change().await.unwrap();
            }
        };
        let heard = tokio::time::timeout(PATIENCE, heard).await;
        assert!(heard.is_ok(), "nothing is heard of message {round}");
        cluster.start(dead).await;
    }
    cluster.end().await;
}

/// Other nodes, which become known later.
#[derive(Default)]
struct Learnt(Mutex<Vec<NodeId>>);

impl KnownPeers for Learnt {
    fn peer_ids(&self) -> Vec<NodeId> {
        self.0.lock().clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_survives_the_loss_of_its_first_nodes() {
    let mut cluster = Cluster::new(3, 1).await;
    let known = Arc::new(Learnt::default());
    let copies: BTreeMap<ShardId, Arc<dyn ConsensusGroup>> = BTreeMap::new();
    let reach = StoreClientDependencies {
        replicas: Arc::new(copies),
        network: Arc::new(cluster.hub.network_of(NodeId(3))),
        peers: Arc::clone(&known) as _,
    };
    let client = StoreClient::new(reach, rand::random(), StoreClientOptions::default());
    let first = cluster.until_led(ShardId::META).await;
    known.0.lock().push(first);
    let account = add_account(&client, "user").await;
    append(&client, account, "one").await.unwrap();
    // The directory names the other nodes meanwhile.
    let others = cluster.members.keys().copied();
    *known.0.lock() = others.filter(|id| *id != NodeId(3)).collect();
    cluster.crash(first);
    append(&client, account, "two").await.unwrap();
    assert_eq!(messages(&client, account).await, 2);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_own_copies_are_stopped_asks_the_others() {
    let cluster = Cluster::new(3, 0).await;
    let damaged = cluster.until_led(ShardId::META).await;
    let Member { node, client } = &cluster.members[&damaged];
    let account = add_account(client, "before").await;
    for shard in [ShardId(0), ShardId(1), ShardId(2)] {
        // A stopped replica, as after damage was found.
        let copy = node.group(shard).unwrap();
        copy.shutdown().await;
        assert!(copy.is_stopped());
    }
    let query = MetaQuery::AccountById(account);
    let found = AccountDirectory::query(client, query).await.unwrap();
    assert!(matches!(found, MetaAnswer::Account(Some(record)) if record.id == account));
    append(client, account, "to the others").await.unwrap();
    assert_eq!(messages(client, account).await, 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_goes_on_when_the_own_copy_is_stopped() {
    let cluster = Cluster::new(3, 0).await;
    let ids: Vec<NodeId> = cluster.members.keys().copied().collect();
    let (watching, changing) = (&cluster.members[&ids[0]], &cluster.members[&ids[1]]);
    let account = add_account(&changing.client, "user").await;
    let mut watch = watching.client.watch_account(account).await.unwrap();
    for shard in [ShardId(1), ShardId(2)] {
        watching.node.group(shard).unwrap().shutdown().await;
    }
    for text in ["one", "two"] {
        append(&changing.client, account, text).await.unwrap();
        let heard = tokio::time::timeout(PATIENCE, watch.wait_for_change()).await;
        assert!(heard.is_ok(), "nothing is heard of message {text}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn giant_headers_can_be_read_through_every_node() {
    const MESSAGES: usize = 50;
    let cluster = Cluster::new(3, 1).await;
    let client = &cluster.members[&cluster.until_led(ShardId::META).await].client;
    let account = add_account(client, "user").await;
    let giant = message(&"x".repeat(200 << 10));
    let mut sequence = client.open_operation_sequence().await.unwrap();
    for _ in 0..MESSAGES / 10 {
        let one = (Arc::clone(&giant), Flags::default(), Timestamp(0));
        let append = AppendRequest {
            mailbox: MailboxRef::Name(MailboxName::inbox()),
            messages: vec![one; 10],
        };
        let appended = client.append(&mut sequence, account, append).await.unwrap();
        assert_eq!(appended.unwrap().uids.len(), 10);
    }
    for (id, member) in &cluster.members {
        let store: &dyn Mailstore = &member.client;
        let inbox = MailboxRef::Name(MailboxName::inbox());
        let inbox = store.status(account, inbox).await.unwrap().unwrap().id;
        let (mut count, mut bytes) = (0, 0);
        let mut from = Some(Uid::MIN);
        while let Some(first) = from {
            let rest = UidSet::from_range(first..=Uid::MAX);
            let page = store.details(account, inbox, rest, 1000).await;
            let page = page.unwrap().unwrap();
            count += page.len();
            bytes += page.iter().map(|one| one.detail.len()).sum::<usize>();
            from = page.last().and_then(|last| last.uid.next());
        }
        assert_eq!(count, MESSAGES, "at {id}");
        assert!(bytes > ITEM_BYTES_MAX, "one answer could hold it");
    }
    cluster.end().await;
}

/// Appends a draft to a mailbox, and expunges it.
async fn save_and_expunge(
    client: &StoreClient,
    account: AccountId,
    mailbox: &str,
    draft: &Arc<PreparedMessage>,
) -> Result<(), CommandRefusal> {
    let mut sequence = client.open_operation_sequence().await.unwrap();
    let append = AppendRequest {
        mailbox: MailboxRef::Name(MailboxName::parse(mailbox).unwrap()),
        messages: vec![(Arc::clone(draft), Flags::default(), Timestamp(0))],
    };
    let saved = client.append(&mut sequence, account, append).await.unwrap()?;
    let remove = AccountOperation::Remove { mailbox: saved.mailbox, uids: saved.uids };
    client.execute_operation(&mut sequence, account, remove).await.unwrap().map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn draft_loop_is_limited_through_every_node_and_after_a_failover() {
    // The allowance is 5 MB.
    let mut cluster = Cluster::with_disk(3, 1, Disk(20_000_000)).await;
    let front = cluster.members[&NodeId(3)].client.clone();
    let looping = add_account(&front, "looping").await;
    let careless = add_account(&front, "careless").await;
    let quiet = add_account(&front, "quiet").await;
    let lines: Vec<String> =
        (0..100_000).map(|_| format!("{:016x}", rand::random::<u64>())).collect();
    let text = format!("Subject: 1.8 MB\r\n\r\n{}\r\n", lines.join("\r\n"));
    let draft = Arc::new(PreparedMessage::new(text.as_bytes()).unwrap());
    for _ in 0..3 {
        save_and_expunge(&front, looping, "INBOX", &draft).await.unwrap();
        // Its chunks stay on the disk too.
        let refused = save_and_expunge(&front, careless, "missing", &draft).await;
        assert_eq!(refused, Err(CommandRefusal::NoSuchMailbox));
    }
    for has_failed_over in [false, true] {
        if has_failed_over {
            let leader = cluster.until_led(ShardId(1)).await;
            cluster.crash(leader);
        }
        for Member { client, .. } in cluster.members.values() {
            for account in [looping, careless] {
                append(client, account, "small").await.unwrap();
                let refused = save_and_expunge(client, account, "INBOX", &draft).await;
                let text = refused.unwrap_err().to_string();
                assert!(text.contains("not freed yet; try again in"), "{text}");
            }
        }
    }
    save_and_expunge(&front, quiet, "INBOX", &draft).await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jmap_drafts_count_as_uploads_and_incoming_mail_does_not() {
    let cluster = Cluster::with_disk(1, 0, Disk(20_000_000)).await;
    let client = cluster.members.values().next().unwrap().client.clone();
    let text = format!("Subject: 6 MB\r\n\r\n{}", format!("{:98}\r\n", "x").repeat(60_000));
    let large = Arc::new(PreparedMessage::new(text.as_bytes()).unwrap());
    let trash = MailboxName::parse("Trash").unwrap();
    for (name, prefix) in [("writer", ""), ("reader", "Return-Path: <>\r\n")] {
        let account = add_account(&client, name).await;
        let mut sequence = client.open_operation_sequence().await.unwrap();
        let delivery = DeliveryRequest {
            message: Arc::clone(&large),
            received: Timestamp(0),
            key: None,
            begun: None,
            recipients: vec![MailboxRecipient {
                account,
                mailbox: Some(trash.clone()),
                instead_of: None,
                prefix: Bytes::from(prefix),
                flags: Flags::default(),
            }],
            confirmed_acks: Vec::new(),
        };
        client.deliver(&mut sequence, delivery).await.unwrap().remove(0).unwrap();
        let delete = AccountOperation::DeleteMailbox(trash.clone());
        client.execute_operation(&mut sequence, account, delete).await.unwrap().unwrap();
        client.remove_expired().await.unwrap();
        let checked = client.check_upload(account, 1 << 20).await.unwrap();
        assert_eq!(checked.is_err(), name == "writer");
    }
    cluster.end().await;
}

/// Running replica that publishes no changes.
struct SilentReplica {
    group: Arc<dyn ConsensusGroup>,
    changes: broadcast::Sender<GroupChange>,
    is_current: Arc<AtomicBool>,
}

impl ConsensusGroup for SilentReplica {
    fn shard(&self) -> ShardId {
        self.group.shard()
    }

    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<Bytes, GroupError>> {
        self.group.propose(command)
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), GroupError>> {
        self.group.read_barrier()
    }

    fn visit_state(&self, visit: &mut dyn FnMut(&dyn ReadView, i64)) -> Result<(), GroupError> {
        self.group.visit_state(visit)
    }

    fn visit_state_at_index(
        &self,
        index: u64,
        visit: &mut dyn FnMut(&dyn ReadView, u64),
    ) -> Result<(), GroupError> {
        self.group.visit_state_at_index(index, visit)
    }

    fn watch(&self) -> GroupWatch {
        GroupWatch::new(self.changes.subscribe())
    }

    fn status(&self) -> GroupStatus {
        self.group.status()
    }

    fn capabilities(&self) -> ReplicaCapabilities {
        ReplicaCapabilities {
            is_current: self.is_current.load(Ordering::Relaxed),
            ..self.group.capabilities()
        }
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        self.group.shutdown()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_follows_the_leader_while_the_local_replica_lags() {
    let cluster = Cluster::new(1, 1).await;
    let leader = cluster.until_led(ShardId::META).await;
    let Member { node, client } = &cluster.members[&leader];
    let account = add_account(client, "user").await;
    let (changes, is_current) = (broadcast::Sender::new(1), Arc::new(AtomicBool::new(true)));
    let mut replicas: BTreeMap<ShardId, Arc<dyn ConsensusGroup>> = BTreeMap::new();
    for shard in [ShardId(1), ShardId(2)] {
        let replica = SilentReplica {
            group: node.group(shard).unwrap(),
            changes: changes.clone(),
            is_current: Arc::clone(&is_current),
        };
        replicas.insert(shard, Arc::new(replica));
    }
    let reach = StoreClientDependencies {
        replicas: Arc::new(replicas),
        network: Arc::new(cluster.hub.network_of(NodeId(1))),
        peers: Arc::new(vec![leader]),
    };
    let watching = StoreClient::new(reach, rand::random(), StoreClientOptions::default());
    let mut watch = watching.watch_account(account).await.unwrap();
    is_current.store(false, Ordering::Relaxed);
    let switches = async {
        // A change of the source wakes the watcher too, but without a MODSEQ.
        while watch.wait_for_change().await.unwrap().is_none() {
            append(client, account, "one").await.unwrap();
        }
        is_current.store(true, Ordering::Relaxed);
        while changes.receiver_count() == 0 {
            watch.wait_for_change().await.unwrap();
        }
    };
    tokio::time::timeout(PATIENCE, switches).await.unwrap();
    drop(watching);
    cluster.end().await;
}
