//! `mailrook recover --keep`: ends a split in which both nodes of a pair have gone on alone.
//!
//! The node that stays reads the other's plan, takes over by a new plan of its own, and then tells
//! the other to yield if its plan is still the same. Of two opposite commands, at most one succeeds.

use std::{collections::BTreeSet, time::Duration};

use mailrook_cluster::recovery_count;
use mailrook_types::refers_to_node;
use mailrook_types::{NodeId, ShardId};
use tokio::time::{Instant, sleep};

use crate::{
    Decision, GroupDecision, GroupSource, NodeDescription, PairPlan, Plan, PlanRecord,
    RESTART_WINDOW, RecoveryAgent, RecoveryChannel, RecoveryError, Request, Stage,
    coordinator::{first_commands, random_id, skips_between},
    survey::description,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

const NOT_SPLIT: &str =
    "--keep is for the two nodes of a pair, after each has declared the other lost";

/// Keeps the history of the node `name`, and waits until the other has yielded.
///
/// # Errors
/// Fails unless both nodes answer, and refuse each other.
pub async fn keep_node(channel: &dyn RecoveryChannel, name: &str) -> Result<(), RecoveryError> {
    let own = description(channel.call(Request::Describe).await)?;
    let (request, yields) = keep_request(&own, name)?;
    channel.call(request).await?;
    let deadline = Instant::now() + RESTART_WINDOW;
    while !description(channel.call(Request::Describe).await).is_ok_and(|of| of.absent().is_none())
    {
        if Instant::now() >= deadline {
            return Err(RecoveryError::Interrupted(format!(
                "{yields} has not yielded: see its log"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Checks that the pair is split, and that `keep` names one of its nodes. It changes nothing.
///
/// # Errors
/// Fails like [`keep_node`].
pub async fn check_split(
    channel: &dyn RecoveryChannel,
    keep: Option<&str>,
) -> Result<(), RecoveryError> {
    let own = description(channel.call(Request::Describe).await)?;
    let absent = own.absent().ok_or_else(|| RecoveryError::failed(NOT_SPLIT))?;
    if let Some(name) = keep {
        keep_request(&own, name)?;
    }
    let other = channel.call(Request::DescribeToPartner.relayed(absent, String::new())).await;
    let is_split = description(other)?.absent() == Some(own.id);
    if is_split { Ok(()) } else { Err(RecoveryError::failed(NOT_SPLIT)) }
}

/// Returns the request that keeps the node `name`, and the name of the node that yields.
fn keep_request<'a>(
    own: &'a NodeDescription,
    name: &str,
) -> Result<(Request, &'a str), RecoveryError> {
    let absent =
        own.absent().and_then(|id| Some((id, own.removed.get(&id)?, own.members.get(&own.id)?)));
    let (absent, other, local) = absent.ok_or_else(|| RecoveryError::failed(NOT_SPLIT))?;
    match (refers_to_node(name, &local.name), refers_to_node(name, other)) {
        (true, false) => Ok((Request::Keep, other.as_str())),
        (false, true) => Ok((Request::Keep.relayed(absent, String::new()), local.name.as_str())),
        _ => Err(RecoveryError::Failed(format!("--keep takes {} or {other}", local.name))),
    }
}

impl RecoveryAgent {
    /// Takes over from the absent node, past all its terms and UIDs, and restarts.
    pub(crate) async fn keep(&self) -> Result<(), RecoveryError> {
        let own = description(self.call(Request::Describe).await)?;
        let absent = own.absent().ok_or_else(|| RecoveryError::failed(NOT_SPLIT))?;
        let other = self.call(Request::DescribeToPartner.relayed(absent, String::new())).await;
        let other = description(other)?;
        let (before, overruled) = (settled_record(&own, absent)?, settled_record(&other, own.id)?);
        let pair = PairPlan { stays: own.id, absent, overruled: Some(overruled.plan.id) };
        let mut decision = Decision::default();
        for replica in own.replicas.iter().filter(|replica| replica.is_intact()) {
            let shard = replica.shard;
            let seen = other.term(shard);
            if shard != ShardId::META && recovery_count(seen) <= replica.recovery_count() {
                continue;
            }
            if replica.voters != BTreeSet::from([own.id]) {
                return Err(RecoveryError::failed(
                    "more nodes have joined this side: remove the other",
                ));
            }
            let term = pair.own_term(seen.max(own.term(shard)));
            let first_commands =
                [skips_between(shard, replica.last_term, term), first_commands(shard)].concat();
            let source = GroupSource::Replica(0);
            decision
                .groups
                .insert(shard, GroupDecision { node: own.id, source, term, first_commands });
        }
        if !decision.groups.contains_key(&ShardId::META) {
            return Err(RecoveryError::failed("that node has no intact account directory"));
        }
        let plan = Plan {
            id: random_id()?,
            survivors: [own.id].into(),
            lost: Default::default(),
            old_copies: BTreeSet::new(),
            groups: decision.groups.keys().copied().collect(),
            replaces_site: false,
            pair: Some(pair),
        };
        let _one = self.changing.lock().await;
        // Without access, this node has yielded meanwhile.
        if self.access().is_err() || self.record().as_ref() != Some(before) {
            return Err(RecoveryError::Conflict);
        }
        let mut record = PlanRecord { plan, set_aside: BTreeSet::new(), ..before.clone() };
        record.decide(decision);
        self.save(record.at(Stage::Decided)).await?;
        self.restart_now();
        Ok(())
    }

    /// Tells the absent node to yield, if the operator has decided against it. The caller repeats it.
    pub(crate) async fn overrule(&self, record: &PlanRecord) {
        if let Some(PairPlan { absent, overruled: Some(plan), .. }) = record.plan.pair
            && let Some(takeover) = record.absence.and_then(|absence| absence.takeover)
            && record.stage == Stage::Finished
        {
            let request = Request::Yield { plan, takeover }.relayed(absent, String::new());
            drop(self.call(request).await);
        }
    }
}

/// Returns the node's record, if it goes on without `absent`, and is not in the middle of a plan.
fn settled_record(node: &NodeDescription, absent: NodeId) -> Result<&PlanRecord, RecoveryError> {
    match node.record.as_ref().filter(|_| node.absent() == Some(absent)) {
        None => Err(RecoveryError::failed(NOT_SPLIT)),
        Some(record) if record.is_open() => Err(RecoveryError::Conflict),
        Some(record) => Ok(record),
    }
}
