//! Nodes read the directory without its leader, and still see every command that has returned. Time is virtual.

use std::{sync::Arc, time::Duration};

use mailrook_meta::{
    FeatureLevels, MetaCommand, MetaReply, NewAccount, NodeDescription, RecipientResolution,
};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_store_client::{CachedDirectory, StoreClient};
use mailrook_types::{Address, Domain, Feature, NodeId, ShardId, Timestamp};
use tokio::time::{Instant, sleep, timeout};

use crate::survival::{
    cluster::{Cluster, LOG_TIME_MS, SHARDS},
    dice::Chance,
};

/// Duration of a lease.
const LEASE: Duration = Duration::from_secs(2);
/// More than a command takes that waits for no lease.
const QUICK: Duration = Duration::from_millis(100);
/// First leader of the meta group.
const LEADER: NodeId = NodeId(1);
const WITH_REPLICA: NodeId = NodeId(7);
const WITHOUT_REPLICA: NodeId = NodeId(8);

struct Rig {
    cluster: Arc<Cluster>,
    /// Client of a further node, which sends the commands.
    admin: StoreClient,
    /// Of [`WITH_REPLICA`] and [`WITHOUT_REPLICA`].
    readers: [CachedDirectory; 2],
}

impl Rig {
    async fn new(level: u32) -> Rig {
        let cluster = Cluster::new(Chance::of(1, 1));
        let readers = [(WITH_REPLICA, true), (WITHOUT_REPLICA, false)];
        let rig = Rig {
            admin: cluster.client(NodeId(9), false),
            readers: readers.map(|(node, has)| cluster.start_node(node, has).cached_directory()),
            cluster,
        };
        rig.admin.register_shards(SHARDS.to_vec()).await.unwrap();
        rig.run(MetaCommand::AnnounceNode(description(LEADER))).await;
        for node in [WITH_REPLICA, WITHOUT_REPLICA] {
            let (secret_hash, expires) = ([node.0 as u8; 32], Timestamp(LOG_TIME_MS + 1000));
            rig.run(MetaCommand::AddJoinToken { secret_hash, expires }).await;
            let node = description(node);
            rig.run(MetaCommand::JoinNode { secret_hash, node }).await;
        }
        let domain = Domain::parse("example.test").unwrap();
        rig.run(MetaCommand::AddDomain(domain)).await;
        rig.run(add_account("alice")).await;
        rig.run(MetaCommand::RaiseFeatureLevel { to: level }).await;
        rig.renew().await;
        rig
    }

    /// Runs a command, and returns its duration.
    async fn run(&self, command: MetaCommand) -> Duration {
        let begun = Instant::now();
        let reply = self.admin.command(command).await.unwrap();
        assert!(!matches!(reply, MetaReply::Refused(_)), "{reply:?}");
        begun.elapsed()
    }

    async fn renew(&self) {
        for reader in &self.readers {
            reader.ping().await.unwrap();
        }
    }

    /// Checks at both readers which account gets the mail for a name.
    async fn assert_resolves(&self, name: &str, expected: Option<&str>) {
        for reader in &self.readers {
            let found = match reader.resolve(&address(name)).await.unwrap() {
                RecipientResolution::Local { mut accounts, .. } => accounts.pop(),
                RecipientResolution::NoSuchUser => None,
                other => panic!("{other:?}"),
            };
            assert_eq!(found.map(|found| found.address), expected.map(address));
        }
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.cluster.end();
    }
}

fn address(name: &str) -> Address {
    Address::parse(&format!("{name}@example.test")).unwrap()
}

fn add_account(name: &str) -> MetaCommand {
    MetaCommand::AddAccount(NewAccount {
        address: address(name),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    })
}

fn description(id: NodeId) -> NodeDescription {
    NodeDescription {
        id,
        name: format!("mail{}", id.0),
        address: format!("mail{}.example.test:7700", id.0),
        zone: String::new(),
        levels: FeatureLevels { lowest: 1, highest: Feature::ReadLeases.level() },
    }
}

#[tokio::test(start_paused = true)]
async fn recipients_and_logins_do_not_reach_the_leader() {
    let rig = Rig::new(Feature::ReadLeases.level()).await;
    let requests = || [1, 2, 3].map(|node| rig.cluster.requests(NodeId(node)));
    let before = requests();
    for _ in 0..100 {
        rig.assert_resolves("alice", Some("alice")).await;
        rig.assert_resolves("nobody", None).await;
        for reader in &rig.readers {
            let account = reader.login_account("alice@example.test").await;
            assert!(account.unwrap().is_some());
        }
    }
    let [leader, one, two] = [0, 1, 2].map(|at| requests()[at] - before[at]);
    // The node without a replica has asked each question once.
    assert_eq!((leader, one + two), (0, 3));
    assert!(one > 0 && two > 0);
}

#[tokio::test(start_paused = true)]
async fn renewals_share_their_read_barriers() {
    let rig = Rig::new(Feature::ReadLeases.level()).await;
    let before = rig.cluster.meta_barriers();
    for _ in 0..100 {
        sleep(Duration::from_millis(10)).await;
        rig.renew().await;
    }
    let barriers = rig.cluster.meta_barriers() - before;
    assert!((2..=3).contains(&barriers), "{barriers}");
}

#[tokio::test(start_paused = true)]
async fn changes_show_at_once_although_replicas_lag() {
    let rig = Rig::new(Feature::ReadLeases.level()).await;
    rig.assert_resolves("bob", None).await;
    for node in [WITH_REPLICA, NodeId(2)] {
        rig.cluster.freeze_replicas(node);
    }
    let (sales, to) = (|| address("sales"), |name: &str| vec![address(name)]);
    let alias = |name: &str| MetaCommand::AddAlias { address: sales(), targets: to(name) };
    let remove_alias = MetaCommand::RemoveAlias { address: sales(), targets: Vec::new() };
    for (command, name, expected) in [
        (add_account("bob"), "bob", Some("bob")),
        (alias("alice"), "sales", Some("alice")),
        (remove_alias, "sales", None),
        (alias("bob"), "sales", Some("bob")),
        (MetaCommand::RemoveAccount(address("alice")), "alice", None),
    ] {
        for reader in &rig.readers {
            // Twice, so that the follower that is up to date fills the cache.
            for _ in 0..2 {
                reader.resolve(&address(name)).await.unwrap();
            }
        }
        assert!(rig.run(command).await < QUICK);
        rig.assert_resolves(name, expected).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_waits_out_the_lease_of_a_node_that_is_cut_off() {
    let rig = Rig::new(Feature::ReadLeases.level()).await;
    rig.assert_resolves("bob", None).await;
    rig.cluster.freeze_replicas(WITH_REPLICA);
    for node in [1, 2, 3].map(NodeId) {
        for reader in [WITH_REPLICA, WITHOUT_REPLICA] {
            rig.cluster.hub.cut_link(node, reader);
            rig.cluster.hub.cut_link(reader, node);
        }
    }
    assert!(rig.run(add_account("bob")).await < LEASE + QUICK);
    let bob = address("bob");
    let [one, two] = rig.readers.each_ref().map(|reader| reader.resolve(&bob));
    for resolved in <[_; 2]>::from(tokio::join!(one, two)) {
        assert!(matches!(resolved, Err(StoreError::Unavailable(_))), "{resolved:?}");
    }
    // Expired leases delay nothing more.
    assert!(rig.run(add_account("carol")).await < QUICK);
}

#[tokio::test(start_paused = true)]
async fn the_cache_is_never_older_than_the_local_replica() {
    let rig = Rig::new(Feature::ReadLeases.level()).await;
    rig.assert_resolves("bob", None).await;
    // The node's replica applies the command, but the node is not sent the new revision.
    rig.cluster.hub.cut_link(LEADER, WITH_REPLICA);
    rig.cluster.hub.cut_link(WITH_REPLICA, LEADER);
    assert!(timeout(QUICK, rig.run(add_account("bob"))).await.is_err());
    let resolved = rig.readers[0].resolve(&address("bob")).await;
    assert!(matches!(resolved, Ok(RecipientResolution::Local { .. })), "{resolved:?}");
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_out_the_leases_of_the_old_one() {
    let rig = Rig::new(Feature::ReadLeases.level()).await;
    rig.assert_resolves("bob", None).await;
    rig.cluster.freeze_replicas(WITH_REPLICA);
    rig.cluster.hand_over(ShardId::META);
    assert!(rig.run(add_account("bob")).await < LEASE + QUICK);
    rig.assert_resolves("bob", Some("bob")).await;
}

#[tokio::test(start_paused = true)]
async fn below_their_feature_level_there_are_no_leases() {
    let rig = Rig::new(Feature::ReadLeases.level() - 1).await;
    let before = rig.cluster.meta_barriers();
    rig.assert_resolves("alice", Some("alice")).await;
    assert_eq!(rig.cluster.meta_barriers(), before + 2);
    rig.cluster.hand_over(ShardId::META);
    assert!(rig.run(add_account("bob")).await < QUICK);
    rig.assert_resolves("bob", Some("bob")).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_replica_does_not_stall_the_queue_runner() {
    let rig = Rig::new(Feature::ReadLeases.level()).await;
    let client = rig.cluster.client(WITH_REPLICA, true);
    rig.cluster.damage_replicas(WITH_REPLICA);
    let next = mailrook_store_api::MailQueue::next_claim_time(&client, SHARDS[0]);
    assert_eq!(next.await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn damage_that_no_replica_repairs_is_not_reported_as_an_outage() {
    let rig = Rig::new(Feature::ReadLeases.level()).await;
    // The first leader of that shard.
    rig.cluster.damage_replicas(NodeId(2));
    let read = mailrook_store_client::ShardClient::log_time(&rig.admin, SHARDS[0]).await;
    assert!(
        matches!(&read, Err(StoreError::Damaged(cause)) if cause == "a damaged block"),
        "{read:?}"
    );
}
