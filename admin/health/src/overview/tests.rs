//! Cost and promptness of the overview, in paused time.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
};

use futures::future::join_all;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::sleep;

use super::*;

/// Node n1 of three, whose only group is led by n3.
#[derive(Default)]
struct Server {
    cache: OverviewCache,
    topology: Mutex<LocalTopology>,
    hangs: AtomicBool,
    collections: AtomicU32,
}

impl Server {
    fn start() -> Arc<Server> {
        let server = Arc::<Server>::default();
        let own = Arc::clone(&server);
        tokio::spawn(async move { own.cache.run(&*own, ShutdownSignal::never()).await });
        server
    }

    async fn poll(&self) -> Overview {
        sleep(Duration::from_secs(2)).await;
        timeout(Duration::from_secs(1), self.cache.get(self)).await.unwrap()
    }
}

impl StatusSource for Server {
    fn cluster_status(&self) -> BoxFuture<'_, ServerStatus> {
        Box::pin(async {
            self.collections.fetch_add(1, Relaxed);
            sleep(Duration::from_millis(50)).await;
            if self.hangs.load(Relaxed) {
                std::future::pending::<()>().await;
            }
            let nodes = [1, 2, 3].map(|id| {
                json!({"id": id, "name": format!("n{id}"), "address": "", "zone": "", "state": "active",
                       "reachable": true, "disk_full": false, "copies": 1, "leads": 0, "lag": 0})
            });
            let group = json!({"shard": 0, "leader": "n3", "term": 1, "voters": ["n1", "n2", "n3"],
                "learners": [], "changing": false, "last_index": 1});
            let cluster = json!({"copies": 3, "heal_after_ms": 1, "feature_level": 13, "nodes": nodes,
                "groups": [group], "healing": [], "losing": [], "under_replicated": []});
            ServerStatus { cluster: serde_json::from_value(cluster).unwrap(), ..self.own_status() }
        })
    }

    fn own_status(&self) -> ServerStatus {
        let status = json!({"version": "0", "pid": 1, "hostname": "m.test", "uptime_seconds": 1,
            "ready": true, "not_ready_because": [], "listeners": [], "node": null});
        serde_json::from_value(status).unwrap()
    }

    fn topology(&self) -> LocalTopology {
        self.topology.lock().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn consoles_share_collections_which_stop_with_the_last_console() {
    let server = Server::start();
    for _ in 0..30 {
        let all = join_all((0..10).map(|_| server.poll())).await;
        assert!(all.iter().all(|one| one.severity == Severity::Advice));
    }
    sleep(Duration::from_secs(600)).await;
    assert_eq!(server.collections.load(Relaxed), 6);
}

#[tokio::test(start_paused = true)]
async fn new_leader_refreshes_the_status() {
    let server = Server::start();
    server.poll().await;
    assert_eq!(server.poll().await.age_ms, 2_000);
    server.topology.lock().leaders.insert(0, "n1".to_owned());
    assert_eq!(server.poll().await.age_ms, 0);
}

#[tokio::test(start_paused = true)]
async fn failures_show_in_the_next_reply_while_the_collection_hangs() {
    let server = Server::start();
    server.poll().await;
    server.hangs.store(true, Relaxed);
    server.topology.lock().down.insert("n3".to_owned());
    let verdict = server.poll().await.verdict;
    assert!(verdict.contains("all mail is paused: n3 is unreachable"), "{verdict}");
    server.topology.lock().leaders.insert(0, "n1".to_owned());
    assert_eq!(server.poll().await.severity, Severity::Warning);
    server.topology.lock().down.insert("n2".to_owned());
    assert_eq!(server.poll().await.severity, Severity::Broken);
}

#[tokio::test(start_paused = true)]
async fn missing_or_old_status_gives_no_verdict() {
    let server = Server::start();
    for (hangs, severity) in
        [(true, Severity::Unknown), (false, Severity::Advice), (true, Severity::Unknown)]
    {
        server.hangs.store(hangs, Relaxed);
        assert_eq!(server.poll().await.severity, severity);
        sleep(VERDICT_AGE_MAX).await;
    }
}

#[tokio::test(start_paused = true)]
async fn finished_election_shows_before_the_next_collection() {
    let server = Server::start();
    server.poll().await;
    server.cache.last.send_modify(|last| {
        let cluster = last.as_mut().unwrap().status.cluster.as_mut().unwrap();
        cluster.groups[0].leader = None;
    });
    server.hangs.store(true, Relaxed);
    assert_eq!(server.poll().await.severity, Severity::Broken);
    server.topology.lock().leaders.insert(0, "n1".to_owned());
    assert_eq!(server.poll().await.severity, Severity::Advice);
}
