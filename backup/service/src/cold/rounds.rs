//! Rounds of the shards that this node leads, one at a time on a thread of low priority.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_backup::timeline_of;
use mailrook_cluster::{ConsensusGroup, GroupError};
use mailrook_cold::PackStore;
use mailrook_control::{PeerCallError, fetch_leader_preference};
use mailrook_kv::ReadView;
use mailrook_mailbox::{
    ColdCommand, PackId, ShardCommand,
    cold::{PackState, packs},
};
use mailrook_store_api::{DirectoryCalls as _, meta::meta_list};
use mailrook_tiering::{Interruption, ShardTiering, TierHost, TierPolicy, TierReport};
use mailrook_types::{NodeId, ShardId};

use super::{
    deletion::check_claims,
    peers::ColdRequest,
    record::TierRecord,
    tier::{Tier, waiting},
};
use crate::{
    error::ServiceError,
    pacer::Pacer,
    records::SharedRecords,
    rollback_record::{RollbackRecord, RollbackStage},
    worker::lower_priority,
};

const ROUND_EVERY: Duration = Duration::from_secs(2);

/// Interval at which a node without `cold.to` looks for shards that it has begun to lead.
const UNSET_EVERY: Duration = Duration::from_secs(10);

/// Size of a pack: that of a backup's, which is also built in memory.
const PACK_BYTES: u64 = 32 << 20;

pub fn run(tier: &Arc<Tier>) {
    if tier.config.to.is_none() {
        return watch_without_tier(tier);
    }
    lower_priority();
    let node = &tier.backups.replicas.node;
    let pacer = Pacer::for_job(node, "cold-rounds");
    let pace = pacer.for_reader(node);
    let mut states: BTreeMap<(ShardId, u64), ShardTiering> = BTreeMap::new();
    loop {
        let (led, suspects) = (led_shards(tier), tier.directory().cold().take_suspects());
        states.retain(|shard_and_term, _| led.contains(shard_and_term));
        let mut is_due = false;
        for (shard, term) in led {
            let Some(group) = node.group(shard) else { continue };
            if !states.contains_key(&(shard, term)) && catch_up(tier, &group).is_none() {
                continue;
            }
            let state = states.entry((shard, term)).or_default();
            for pack in suspects.iter().filter(|pack| pack.shard == shard) {
                state.suspect(*pack);
            }
            let host = ShardHost { tier, group, term, pace: &pace };
            let round = policy(tier).map(|policy| is_due |= state.run_round(&host, &policy));
            let mut report = state.report().clone();
            report.waiting = round.err().map(|reason| reason.to_string()).or(report.waiting);
            tier.shards.lock().insert(shard, (term, report));
        }
        pacer.charge_thread();
        if !tier.sleep(if is_due { Duration::ZERO } else { ROUND_EVERY }) {
            return;
        }
    }
}

/// Lists the mail shards that this node leads, with their terms.
fn led_shards(tier: &Tier) -> Vec<(ShardId, u64)> {
    let shards = tier.backups.replicas.node.groups().map(|group| group.shard());
    let shards = shards.filter(|shard| *shard != ShardId::META);
    shards.filter_map(|shard| Some((shard, tier.led_term(shard)?))).collect()
}

fn policy(tier: &Arc<Tier>) -> Result<TierPolicy, Interruption> {
    tier.wait(|tier| async move {
        let directory = tier.directory().cached_directory();
        let record = TierRecord::read(&directory, tier.backups.cluster).await.map_err(waiting)?;
        if !tier.config.to.as_ref().is_some_and(|to| record.initialised.contains(to)) {
            return Err(waiting("the cold tier is not initialised yet; see `mailrook status`"));
        }
        Ok(TierPolicy {
            after: tier.config.after.0,
            delete_after: tier.config.delete_after.0,
            is_recalling: record.is_recalling,
            pack_bytes: PACK_BYTES,
        })
    })?
}

/// Reports the shards that have packs. Each is read once per term, since no round adds a pack.
fn watch_without_tier(tier: &Arc<Tier>) {
    let mut checked = Vec::new();
    loop {
        let mut led = led_shards(tier);
        led.retain(|&(shard, term)| {
            checked.contains(&(shard, term)) || report_packs(tier, shard, term).is_some()
        });
        checked = led;
        if !tier.sleep(UNSET_EVERY) {
            return;
        }
    }
}

/// Waits until a new leader has applied its predecessor's commands, so that its totals are right.
fn catch_up(tier: &Arc<Tier>, group: &Arc<dyn ConsensusGroup>) -> Option<()> {
    let leader = Arc::clone(group);
    tier.wait(|_| async move { leader.read_barrier().await }).ok()?.ok()
}

fn report_packs(tier: &Arc<Tier>, shard: ShardId, term: u64) -> Option<()> {
    let group = tier.backups.replicas.node.group(shard)?;
    catch_up(tier, &group)?;
    // The packs that a recall has emptied are not needed, and the operator may delete them.
    let is_used = |state: &PackState| matches!(state, PackState::Stored { live_bytes: 1.., .. });
    let packs = group.read(packs).ok()?.ok()?;
    let packs = packs.iter().filter(|(_, state)| is_used(state)).count() as u64;
    let failure = "the shard has packs in the cold tier, but cold.to is not set";
    let report = TierReport { packs, failure: Some(failure.to_owned()), ..TierReport::default() };
    let mut shards = tier.shards.lock();
    shards.remove(&shard);
    shards.extend((packs > 0).then_some((shard, (term, report))));
    Some(())
}

struct ShardHost<'a> {
    tier: &'a Arc<Tier>,
    group: Arc<dyn ConsensusGroup>,
    term: u64,
    pace: &'a dyn Fn(),
}

impl TierHost for ShardHost<'_> {
    fn shard(&self) -> ShardId {
        self.group.shard()
    }

    fn cluster(&self) -> u32 {
        self.tier.pack_cluster()
    }

    fn store(&self) -> &dyn PackStore {
        &*self.tier.store
    }

    fn random(&self) -> u64 {
        getrandom::u64().expect("the server does not start without random numbers")
    }

    fn now_ms(&self) -> i64 {
        self.tier.backups.replicas.node.wall_clock_ms().max(self.group.status().log_time_ms)
    }

    fn read(&self, visit: &mut dyn FnMut(&dyn ReadView)) -> Result<(), Interruption> {
        let node = &self.tier.backups.replicas.node;
        node.export_state(self.shard(), &mut |view, _| visit(view)).map_err(interruption)
    }

    fn propose(&self, command: ColdCommand) -> Result<(), Interruption> {
        let (group, command) = (Arc::clone(&self.group), ShardCommand::Cold(command).encode());
        let reply = self.tier.wait(|_| async move { group.propose(command.into()).await })?;
        reply.map(drop).map_err(interruption)
    }

    fn backed_up_until_ms(&self) -> Result<i64, Interruption> {
        let (shard, timeline) = (self.shard(), timeline_of(self.term));
        let until = self.tier.wait(|tier| async move {
            let directory = tier.directory().cached_directory();
            let shared = SharedRecords { directory: &directory, ..tier.backups.shared() };
            let (last, to) = (shared.records().await?.last, tier.backups.config.read().to.clone());
            let Some(last) = last.filter(|last| Some(&last.to) == to.as_ref()) else {
                return Ok(None);
            };
            let repository = last.repository.unwrap_or_default();
            let stage = RollbackRecord::read(&directory, &repository).await?.stage;
            let is_current = matches!(stage, RollbackStage::Absent | RollbackStage::Resumed(_));
            let read = last.positions.get(&shard.0).filter(|(of, _)| is_current && *of == timeline);
            Ok::<_, ServiceError>(read.map(|(_, time_ms)| *time_ms))
        });
        let no_snapshot = "no backup holds the shard yet; `mailrook backup create` makes one now";
        until?.map_err(waiting)?.ok_or_else(|| waiting(no_snapshot))
    }

    fn check_replicas(&self, pack: Option<PackId>) -> Result<u64, Interruption> {
        let status = self.group.status();
        let members = Vec::from_iter(status.voters.into_iter().chain(status.learners).map(NodeId));
        self.tier.wait(|tier| check_nodes(tier, members, pack))?
    }

    fn check_deletion(&self) -> Result<(), Interruption> {
        let request = ColdRequest::ConfirmDeletion { shard: self.shard() };
        let confirmed = self.tier.wait(|tier| async move {
            let coordinator = tier.backups.meta_leader().await?;
            Ok::<_, ServiceError>(tier.ask::<()>(coordinator, request).await?)
        });
        confirmed?.map_err(|cause| waiting(format!("unused packs are kept: {cause}")))?;
        check_claims(self.tier)
    }

    fn pause(&self) -> Result<(), Interruption> {
        (self.pace)();
        match !self.tier.ended.is_requested() && self.tier.led_term(self.shard()) == Some(self.term)
        {
            true => Ok(()),
            false => Err(waiting("the leader or the settings have changed")),
        }
    }
}

/// Has the members that store tables read from the tier, and returns their least spare space.
async fn check_nodes(
    tier: Arc<Tier>,
    mut members: Vec<NodeId>,
    pack: Option<PackId>,
) -> Result<u64, Interruption> {
    let directory = tier.directory().cached_directory();
    let mut nodes = directory.list(meta_list::nodes()).all().await.map_err(waiting)?;
    nodes.retain(|node| members.contains(&node.id));
    let witnesses = fetch_leader_preference(&directory, &nodes).await.map_err(waiting)?.witnesses;
    members.retain(|node| !witnesses.contains(node));
    let check = |node: NodeId| tier.ask::<u64>(node, ColdRequest::Check { pack });
    let checks = join_all(members.clone().into_iter().map(check)).await;
    let mut spare = Ok(u64::MAX);
    for (id, check) in members.into_iter().zip(checks) {
        // A standalone server has no record.
        let name = nodes.iter().find(|node| node.id == id).map_or("a node", |node| &node.name);
        spare = match check {
            Ok(bytes) => spare.map(|least: u64| bytes.min(least)),
            Err(PeerCallError::Refused(cause)) => {
                let text = format!("{name} cannot read the cold tier: {cause}");
                return Err(Interruption::Failed(text));
            }
            Err(error) => Err(waiting(format!("{name} does not respond: {error}"))),
        };
    }
    spare
}

fn interruption(error: GroupError) -> Interruption {
    match error.is_temporary() {
        true => waiting(error),
        false => Interruption::Failed(error.to_string()),
    }
}
