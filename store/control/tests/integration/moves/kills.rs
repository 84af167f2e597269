//! Kills one party at every step of a move: the leader of the source or target shard, the directory's leader, or all
//! nodes as in a power failure. Every other time the mover dies, too.
//!
//! `MAILROOK_LONG=1` kills every party at every step, and not just one of them.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use mailrook_meta::AccountMoveState;
use mailrook_types::{NodeId, ShardId};
use tokio::task::JoinSet;

use crate::moves::{
    accounts::{Ledger, Step, add_account, ask_for, control, shard_of},
    rig::{Cluster, Mortal, PATIENCE},
};

/// More commands than a move has, so that some movers reach the end.
const STEPS: i64 = 24;

/// Time until a killed node restarts.
const AWAY: Duration = Duration::from_millis(150);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Party {
    Source,
    Target,
    Directory,
    All,
}

const PARTIES: [Party; 4] = [Party::Source, Party::Target, Party::Directory, Party::All];

impl Party {
    async fn nodes(self, cluster: &Cluster, from: ShardId) -> Vec<NodeId> {
        let group = match self {
            Party::Source => from,
            Party::Target => ShardId(3 - from.0),
            Party::Directory => ShardId::META,
            Party::All => return cluster.ids(),
        };
        vec![cluster.leader(group).await]
    }
}

async fn kill(cluster: &mut Cluster, nodes: &[NodeId]) {
    for id in nodes {
        cluster.crash(*id);
    }
    tokio::time::sleep(AWAY).await;
    for id in nodes {
        cluster.start(*id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn nothing_is_lost_or_duplicated_whichever_node_is_killed_at_any_step() {
    let mut cluster = Cluster::new(3).await;
    // The clients are on a node that survives.
    let client = cluster.outside();
    let account = add_account(&client).await.id;
    let ledger = Ledger::new(account);
    let mut users = JoinSet::new();
    let (writes, writer) = (Arc::clone(&ledger), client.clone());
    users.spawn(async move { writes.write_on(writer).await });
    let (delivers, deliverer) = (Arc::clone(&ledger), client.clone());
    users.spawn(async move { delivers.deliver_on(deliverer).await });
    let (reads, reader) = (Arc::clone(&ledger), client.clone());
    users.spawn(async move { reads.read_on(reader).await });
    let all = std::env::var_os("MAILROOK_LONG").is_some();
    let (mut moved, mut stayed, mut killed) = (0, 0, 0);
    for step in 0..STEPS {
        for (number, party) in PARTIES.into_iter().enumerate() {
            if !all && number as i64 != step % 4 {
                continue;
            }
            let from = shard_of(&client, account).await;
            ask_for(&client, account).await;
            let mut held: Vec<(Arc<Mortal>, Step)> = Vec::new();
            // The mover stops before or after the step, and dies or is held up.
            let carried_out = (step / 2 + number as i64) % 2 == 0;
            control(client.clone(), step, carried_out, &mut held).await;
            let nodes = party.nodes(&cluster, from).await;
            kill(&mut cluster, &nodes).await;
            killed += nodes.len();
            for (mortal, step) in held {
                mortal.resume.notify_one();
                // It continues, or finds that it was superseded or that there is no leader.
                let _ = step.await.unwrap();
            }
            let begun = Instant::now();
            let mut held = Vec::new();
            loop {
                match control(client.clone(), i64::MAX, false, &mut held).await {
                    None => break,
                    Some(of) => match of.state {
                        AccountMoveState::Done => moved += 1,
                        AccountMoveState::Failed(_) => stayed += 1,
                        _ => {}
                    },
                }
                assert!(begun.elapsed() < PATIENCE, "no end after {party:?} at {step}");
            }
        }
    }
    ledger.stop.store(true, Ordering::SeqCst);
    while let Some(ended) = users.join_next().await {
        ended.unwrap();
    }
    eprintln!(
        "{killed} nodes killed, {moved} moves came through after it, {stayed} came to nothing, {} messages, the slowest call took {} ms",
        ledger.there.lock().len(),
        ledger.slowest_ms.load(Ordering::SeqCst)
    );
    assert!(moved > 0 && killed > STEPS as usize, "{moved}, {killed}");
    ledger.verify(&client).await;
    for shard in [1, 2] {
        cluster.verify(ShardId(shard)).await;
    }
    cluster.end().await;
}
