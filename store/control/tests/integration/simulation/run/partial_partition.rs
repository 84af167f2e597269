//! Cuts links while a majority of the nodes still reach each other. Beside the usual invariants, one of liveness must
//! hold: each node that reaches this majority is served again within five seconds, and stays served.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use mailrook_mailbox::MailboxRef;
use mailrook_meta::MetaCommand;
use mailrook_store_api::{AppendRequest, Mailstore, PreparedMessage};
use mailrook_store_client::{ShardClient, StoreClient};
use mailrook_transport::{ClusterNetwork, LinkState};
use mailrook_types::{AccountId, Flags, MailboxName, NodeId, ShardId, Timestamp};

use super::{RECOVERED_MAX_MS, Run, Scenario};
use crate::simulation::failure::Failure;
use crate::simulation::{
    chance::Chance,
    front::{self, Retry},
    invariants,
};

/// Longest time without service.
const OUTAGE_MAX_MS: u64 = 5_000;

/// Duration of the partition: enough for the controller to balance leaders, and to heal.
const PARTITION_MS: u64 = 25_000;

/// Absence after which the controller replaces a node's replicas.
const HEAL_AFTER_MS: u64 = 10_000;

/// Pause between the calls of a probe, which counts towards an outage.
const PROBE_PAUSE: Duration = Duration::from_millis(500);

/// Links of a cluster. Nodes are numbered from 0, which is the leader of the meta group.
#[derive(Clone, Debug)]
pub struct Layout {
    pub nodes: usize,
    pub shards: u32,
    pub copies: u8,
    /// Directions in which nothing arrives.
    pub cuts: Vec<(usize, usize)>,
    /// Nodes that must be served.
    pub served: Vec<usize>,
    /// False for a cluster whose nodes do not relay.
    pub is_relaying: bool,
}

impl Layout {
    /// Five nodes with a replica of every group, in which only these links work.
    pub fn five_with(links: &[(usize, usize)], served: &[usize]) -> Layout {
        let works =
            |(from, to)| from == to || links.contains(&(from, to)) || links.contains(&(to, from));
        let all = (0..5).flat_map(|from| (0..5).map(move |to| (from, to)));
        Layout {
            nodes: 5,
            shards: 1,
            copies: 5,
            cuts: all.filter(|link| !works(*link)).collect(),
            served: served.to_vec(),
            is_relaying: true,
        }
    }

    /// Five nodes, of which three reach each other. Each direction of the other links may be cut.
    pub fn random(seed: u64) -> Layout {
        let mut chance = Chance::of(seed, 6);
        let first = chance.range(0, 5) as usize;
        let is_in_majority = |node: usize| (node + 5 - first) % 5 < 3;
        let mut layout = Layout::five_with(&[], &[]);
        layout.cuts.retain(|(from, to)| {
            !(is_in_majority(*from) && is_in_majority(*to)) && chance.percent(45)
        });
        let works = |one, other| {
            !layout.cuts.contains(&(one, other)) && !layout.cuts.contains(&(other, one))
        };
        let reaches_majority =
            |node: &usize| (0..5).any(|other| is_in_majority(other) && works(*node, other));
        let served = (0..5).filter(reaches_majority).collect();
        Layout { served, ..layout }
    }
}

/// Client at one node that uses one group again and again.
struct Probe {
    name: String,
    successes: Arc<AtomicUsize>,
    /// Number of successes at the last look, and the time when it last grew.
    last: (usize, u64),
}

/// Runs the simulation, and fails with the broken promise.
pub fn run_partial_partition(seed: u64, layout: &Layout) -> Result<(), Failure> {
    let scenario = Scenario { seed, injected_fault: None, retry: Retry::Never };
    // One account on each shard for the probes, and two for the load.
    let size = (layout.nodes as u64, layout.shards);
    let mut run = Run::with_size(scenario, size, u64::from(layout.shards) + 2);
    run.world.shared.net.set_relaying(layout.is_relaying);
    let accounts = run.make()?;
    run.configure(layout)?;
    let (probed, loaded) = accounts.split_at(layout.shards as usize);
    let stop = Arc::new(AtomicBool::new(false));
    run.load(loaded, &stop);
    run.partition(layout, probed)?;
    run.world.shared.net.heal();
    let recovered = run.recover(loaded, &stop);
    invariants::check(&run.into_evidence(recovered))
}

impl Run {
    fn configure(&mut self, layout: &Layout) -> Result<(), Failure> {
        // A node that is cut off from the majority would rightly be replaced.
        let ms = match layout.served.len() == layout.nodes {
            true => HEAL_AFTER_MS,
            false => 10 * PARTITION_MS,
        };
        let copies = layout.copies;
        let client = front::client(&self.world.shared, &self.world.ids());
        self.world.front.spawn(async move {
            front::command(&client, MetaCommand::SetHealAfter { ms }).await;
            front::command(&client, MetaCommand::SetCopies(copies)).await;
        });
        self.copies = usize::from(copies);
        self.until(RECOVERED_MAX_MS, |run| run.is_whole());
        self.wait_until_spread()
    }

    /// Groups and their voters, according to any replica.
    fn voters(&self) -> BTreeSet<(ShardId, Vec<u64>)> {
        let replicas = self.groups().flatten();
        replicas.map(|status| (status.shard, status.voters)).collect()
    }

    fn partition(&mut self, layout: &Layout, accounts: &[AccountId]) -> Result<(), Failure> {
        let mut ids = self.world.ids();
        let meta_leader = self.leaders()[0];
        ids.sort_by_key(|id| Some(*id) != meta_leader);
        let served: Vec<NodeId> = layout.served.iter().map(|node| ids[*node]).collect();
        let stop = Arc::new(AtomicBool::new(false));
        let mut probes: Vec<Probe> =
            (served.iter()).flat_map(|id| self.start_probes(*id, accounts, &stop)).collect();
        self.until(RECOVERED_MAX_MS, |_| {
            probes.iter().all(|probe| probe.successes.load(Ordering::Relaxed) > 0)
        });

        let (voters, begun_ms) = (self.voters(), self.world.shared.now_ms());
        for probe in &mut probes {
            probe.last = (probe.successes.load(Ordering::Relaxed), begun_ms);
        }
        for (from, to) in &layout.cuts {
            self.world.shared.net.cut(ids[*from], ids[*to]);
        }
        while self.world.shared.now_ms() < begun_ms + PARTITION_MS {
            self.until(super::LOOK_EVERY_MS, |_| false);
            if let Some(incident) = self.world.shared.incidents.lock().first() {
                return Err(Failure::Safety(incident.clone()));
            }
            let checked = self.check_liveness(&mut probes, &served, begun_ms);
            checked.map_err(|what| {
                Failure::Liveness(format!(
                    "{what}; cut at {begun_ms} ms among {ids:?}; {}",
                    self.describe(false)
                ))
            })?;
        }
        stop.store(true, Ordering::Relaxed);
        match self.voters() {
            now if now == voters => Ok(()),
            now => Err(Failure::Safety(format!("replicas have moved: {voters:?} became {now:?}"))),
        }
    }

    fn check_liveness(
        &self,
        probes: &mut [Probe],
        served: &[NodeId],
        begun_ms: u64,
    ) -> Result<(), Failure> {
        let now_ms = self.world.shared.now_ms();
        for probe in probes {
            let successes = probe.successes.load(Ordering::Relaxed);
            if successes > probe.last.0 {
                probe.last = (successes, now_ms);
            } else if now_ms > probe.last.1 + OUTAGE_MAX_MS {
                return Err(Failure::Liveness(format!(
                    "{} has not been served since {} ms",
                    probe.name, probe.last.1
                )));
            }
        }
        if now_ms < begun_ms + OUTAGE_MAX_MS {
            return Ok(());
        }
        // A leadership that went back and forth would cause outages too short for the probes.
        for leader in self.leaders().into_iter().flatten() {
            for node in served.iter().filter(|node| **node != leader) {
                if self.world.shared.net.network(*node).link_state(leader) != LinkState::Up {
                    return Err(Failure::Liveness(format!(
                        "{leader} leads, and {node} does not reach it"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Starts clients at a node: one reads the meta group, and one appends to each account.
    fn start_probes(
        &self,
        id: NodeId,
        accounts: &[AccountId],
        stop: &Arc<AtomicBool>,
    ) -> Vec<Probe> {
        let member = &self.world.members[&id];
        let (host, client) = (member.host.as_ref().unwrap(), member.client.lock().clone().unwrap());
        let start = |account: Option<AccountId>| {
            let successes = Arc::default();
            host.spawn(run_probe(
                client.clone(),
                account,
                Arc::clone(&successes),
                Arc::clone(stop),
            ));
            Probe { name: format!("{account:?} at {id}"), successes, last: (0, 0) }
        };
        accounts.iter().copied().map(Some).chain([None]).map(start).collect()
    }
}

/// Appends to an account, or else reads the meta group at its leader, until stopped.
async fn run_probe(
    client: StoreClient,
    account: Option<AccountId>,
    successes: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
) {
    let message = Arc::new(PreparedMessage::new(b"Subject: probe\r\n\r\n").unwrap());
    let mut sequence = client.open_operation_sequence().await.unwrap();
    while !stop.load(Ordering::Relaxed) {
        let is_served = match account {
            Some(account) => {
                let append = AppendRequest {
                    mailbox: MailboxRef::Name(MailboxName::inbox()),
                    messages: vec![(Arc::clone(&message), Flags::default(), Timestamp(0))],
                };
                matches!(client.append(&mut sequence, account, append).await, Ok(Ok(_)))
            }
            None => client.log_time(ShardId::META).await.is_ok(),
        };
        successes.fetch_add(usize::from(is_served), Ordering::Relaxed);
        tokio::time::sleep(PROBE_PAUSE).await;
    }
}
