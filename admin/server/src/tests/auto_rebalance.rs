//! Automatic rebalancing of eight accounts that are all on the first of four shards. No mover runs, so requested
//! moves stay pending.

use std::{collections::BTreeSet, sync::Arc};

use mailrook_admin_api::{ClusterStatus, Finding, ServerStatus, Severity, Subsystem};
use mailrook_net::BlockingPool;
use mailrook_store_api::meta::{AccountMove, MetaAnswer, MetaCommand, MetaQuery};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Address, ShardId};
use serde_json::json;

use super::StillHost;
use crate::{
    AutoRebalancer, RequestHandler, account_pins::PlacedBy, auto_rebalance::fetch_auto_rebalance,
};

const RATE: u64 = 1_000;

async fn uneven_cluster() -> (RequestHandler, Vec<AccountId>) {
    let twin = MemoryCluster::new();
    let admin = RequestHandler {
        sieve: super::sieve_store(&twin),
        directory: Arc::new(twin.clone()),
        mailstore: Arc::new(twin.clone()),
        tables: Arc::new(twin.clone()),
        queue: Arc::new(twin.clone()),
        display_names: Arc::default(),
        dkim_lock: Arc::default(),
        drafts: Arc::default(),
        hashing: BlockingPool::new(2, 10),
        bayes: mailrook_bayes::JunkClassifier::new(Arc::new(twin)),
        host: Arc::new(StillHost),
    };
    let ask = async |request| admin.handle(serde_json::from_value(request).unwrap()).await.unwrap();
    ask(json!({"command": "domain-add", "domain": "example.test", "without_keys": true})).await;
    let mut accounts = Vec::new();
    for number in 0..8 {
        let address = format!("user{number}@example.test");
        ask(json!({"command": "account-add", "address": address, "password": null})).await;
        let address = Address::parse(&address).unwrap();
        accounts.push(admin.known_account(&address).await.unwrap().id);
    }
    let shards = MetaCommand::SetShards((1..=4).map(ShardId).collect());
    admin.change(shards).await.unwrap();
    (admin, accounts)
}

fn healthy() -> ServerStatus {
    let mut status = super::status(Vec::new());
    status.cluster = serde_json::from_value(json!({
        "copies": 1, "heal_after_ms": 0, "feature_level": 13, "healing": [], "losing": [], "under_replicated": [],
        "groups": [{"shard": 1, "leader": "n1", "term": 1, "voters": ["n1"], "learners": [], "changing": false, "last_index": 1}],
        "nodes": [{"id": 1, "name": "n1", "address": "", "zone": "", "state": "active", "reachable": true, "disk_full": false,
                   "copies": 1, "leads": 1, "lag": 0, "feature_level_max": 13, "disk_free_bytes": 1_000_000}],
    }))
    .unwrap();
    status
}

async fn moves(admin: &RequestHandler) -> Vec<AccountMove> {
    let query = MetaQuery::AccountMoves { pending: false, after: 0, limit: 100 };
    match admin.directory.query(query).await.unwrap() {
        MetaAnswer::AccountMoves(moves) => moves,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn nothing_moves_during_a_failure_or_an_upgrade() {
    let (admin, _) = uneven_cluster().await;
    type Fault = fn(&mut ClusterStatus);
    let faults: [(Fault, &str); 9] = [
        (|cluster| cluster.nodes[0].reachable = false, "n1 is unreachable"),
        (|cluster| cluster.nodes[0].disk_full = true, "n1 has a full disk"),
        (|cluster| cluster.nodes[0].state = "draining".to_owned(), "n1 is drained"),
        (|cluster| cluster.feature_level = 12, "n1 is being upgraded"),
        (|cluster| cluster.groups[0].leader = None, "missing or moving"),
        (|cluster| cluster.groups[0].learners.push("n2".to_owned()), "missing or moving"),
        (|cluster| cluster.under_replicated.push("shard 1".to_owned()), "missing or moving"),
        (
            |cluster| {
                (cluster.feature_level, cluster.feature_level_possible) = (12, Some(13));
                cluster.heal_after_ms = 600_000;
            },
            "stays healthy",
        ),
        (|cluster| cluster.heal_after_ms = 600_000, "stays healthy"),
    ];
    let mut rebalancer = AutoRebalancer::default();
    for (fault, expected) in faults {
        let mut status = healthy();
        fault(status.cluster.as_mut().unwrap());
        let activity = rebalancer.step(&admin, &status, RATE).await.unwrap();
        assert!(activity.ends_with(expected), "{activity}");
    }
    let mut status = healthy();
    let nearly_full = Finding::new(Severity::Warning, "node", &"n2", "The disk is nearly full.");
    status.reported_problems = vec![nearly_full.in_subsystem(Subsystem::Disk)];
    let activity = rebalancer.step(&admin, &status, RATE).await.unwrap();
    assert!(activity.contains("short of space"), "{activity}");
    assert_eq!(moves(&admin).await, []);

    rebalancer.step(&admin, &healthy(), RATE).await.unwrap();
    assert_eq!(moves(&admin).await.len(), 4);
}

#[tokio::test]
async fn shards_are_added_before_accounts_move_and_only_if_chosen() {
    let (admin, _) = uneven_cluster().await;
    let mut status = healthy();
    status.cluster.as_mut().unwrap().groups[0].bytes = Some(1_200_000_000_000);
    for (adds_shards, expected) in [(true, "growing to 5 shards"), (false, "nothing more")] {
        let auto = json!({"bytes_per_second": RATE, "adds_shards": adds_shards, "activity": ""});
        status.cluster.as_mut().unwrap().auto_rebalance = serde_json::from_value(auto).unwrap();
        let activity = AutoRebalancer::default().step(&admin, &status, RATE).await.unwrap();
        assert!(activity.starts_with(expected), "{activity}");
        assert_eq!(moves(&admin).await.is_empty(), adds_shards);
    }
}

#[tokio::test]
async fn pinned_accounts_and_cancelled_moves_are_left_alone() {
    let (admin, accounts) = uneven_cluster().await;
    let (pinned, free) = accounts.split_at(6);
    admin.record_placed_by(pinned.to_vec(), PlacedBy::Administrator).await.unwrap();
    let step = async || AutoRebalancer::default().step(&admin, &healthy(), RATE).await.unwrap();
    step().await;
    let asked = moves(&admin).await;
    let moving: BTreeSet<AccountId> = asked.iter().map(|asked| asked.account).collect();
    assert_eq!(moving, free.iter().copied().collect());
    assert!(step().await.contains("pending moves"));
    for asked in &asked {
        let (id, cause) = (asked.id, "it was cancelled".to_owned());
        let cancel = MetaCommand::AbandonMove { id, cause };
        admin.directory.command(cancel).await.unwrap();
    }
    assert!(step().await.starts_with("nothing more"));
    assert_eq!(moves(&admin).await.len(), 2);
}

async fn put(admin: &RequestHandler, name: &str, value: &str) {
    let (name, value) = (name.to_owned(), Some(value.into()));
    let command = MetaCommand::PutSetting { name, value };
    admin.change(command).await.unwrap();
}

#[tokio::test]
async fn the_stored_pin_is_read_and_goes_with_its_account() {
    let (admin, accounts) = uneven_cluster().await;
    let names = ["released", "pinned"].map(|kind| format!("{kind}-{}", accounts[0].0));
    for (name, expected) in names.iter().zip([true, false]) {
        put(&admin, name, "1").await;
        let may_move = admin.may_move_automatically(accounts[0]).await;
        assert_eq!(may_move.unwrap(), expected);
    }
    let remove = json!({"command": "account-remove", "address": "user0@example.test"});
    admin.handle(serde_json::from_value(remove).unwrap()).await.unwrap();
    for name in &names {
        assert_eq!(admin.directory.setting(name).await.unwrap(), None);
    }
}

#[tokio::test]
async fn only_an_accepted_move_pins_and_the_balancer_never_unpins() {
    let (admin, accounts) = uneven_cluster().await;
    let place = async |user: usize, shard, placed_by| {
        let address = Address::parse(&format!("user{user}@example.test")).unwrap();
        let record = *admin.known_account(&address).await.unwrap();
        admin.place(vec![record], ShardId(shard), placed_by).await
    };
    let is_pinned = async |user: usize| {
        let name = format!("pinned-{}", accounts[user].0);
        admin.directory.setting(&name).await.unwrap().is_some()
    };
    place(0, 9, PlacedBy::Administrator).await.unwrap_err();
    place(0, 2, PlacedBy::AutoRebalance).await.unwrap();
    place(0, 3, PlacedBy::Administrator).await.unwrap();
    assert!(!is_pinned(0).await);

    place(1, 1, PlacedBy::Administrator).await.unwrap();
    place(1, 2, PlacedBy::AutoRebalance).await.unwrap();
    assert!(is_pinned(1).await);
    place(1, 2, PlacedBy::Rebalance).await.unwrap();
    assert!(!is_pinned(1).await);
}

#[tokio::test]
async fn stored_rate_and_activity_are_read() {
    let (admin, _) = uneven_cluster().await;
    put(&admin, "auto-rebalance-rate", "10000000").await;
    put(&admin, "auto-rebalance-activity", "planned 3 moves").await;
    let status = fetch_auto_rebalance(&*admin.directory).await.unwrap();
    let status = status.unwrap();
    assert_eq!((status.bytes_per_second, &*status.activity), (10_000_000, "planned 3 moves"));
}

#[tokio::test]
async fn administrator_can_move_an_account_that_its_shard_does_not_serve() {
    let (mut admin, accounts) = uneven_cluster().await;
    let unreachable = MemoryCluster::new();
    unreachable.set_reachable(false);
    admin.mailstore = Arc::new(unreachable);
    let address = Address::parse("user0@example.test").unwrap();
    let record = *admin.known_account(&address).await.unwrap();
    let placed = admin.place(vec![record], ShardId(3), PlacedBy::Administrator);
    placed.await.unwrap();
    let requested = moves(&admin).await.remove(0);
    assert_eq!((requested.account, requested.to), (accounts[0], ShardId(3)));
}

#[tokio::test]
async fn cancelled_move_removes_only_its_own_pin() {
    let (admin, accounts) = uneven_cluster().await;
    let name = format!("pinned-{}", accounts[0].0);
    let address = Address::parse("user0@example.test").unwrap();
    for was_pinned in [false, true] {
        if was_pinned {
            put(&admin, &name, "1").await;
        }
        let record = *admin.known_account(&address).await.unwrap();
        admin.place(vec![record], ShardId(2), PlacedBy::Administrator).await.unwrap();
        let id = moves(&admin).await.pop().unwrap().id;
        admin.cancel_move(id).await.unwrap();
        let pin = admin.directory.setting(&name).await.unwrap();
        assert_eq!(pin.is_some(), was_pinned);
    }
}
