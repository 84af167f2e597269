//! `mailrook recover --keep`: ends a split in which both nodes of a pair have gone on alone.
//!
//! The node that stays reads the other's plan, takes over by a new plan of its own, and then tells
//! the other to yield if its plan is still the same. Of two opposite commands, at most one succeeds.

use std::{collections::BTreeSet, time::Duration};

use mailrook_cluster::recovery_count;
use mailrook_types::{ShardId, refers_to_node};
use tokio::time::{Instant, sleep};

use crate::{
    Decision, GroupDecision, GroupSource, NodeDescription, PairPlan, Plan, PlanRecord,
    RESTART_WINDOW, RecoveryAgent, RecoveryChannel, RecoveryError, Request, Stage,
    coordinator::random_id,
    skips::{first_commands, skips_between},
    survey::description,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

const NOT_SPLIT: &str =
    "there is no split: --keep is for the two nodes of a pair, after both have gone on alone";

/// Keeps the history of the node `name`, and waits until the other has yielded.
///
/// # Errors
/// Fails unless both nodes answer, and refuse each other.
pub async fn keep_node(channel: &dyn RecoveryChannel, name: &str) -> Result<(), RecoveryError> {
    let own = description(channel.call(Request::Describe).await)?;
    let (request, yields) = keep_request(&own, name)?;
    channel.call(request).await?;
    let deadline = Instant::now() + RESTART_WINDOW;
    let plan = |of: &NodeDescription| of.record.as_ref().map(|record| record.plan.id);
    let has_ended = |of: NodeDescription| of.absent().is_none() && plan(&of) != plan(&own);
    while !description(channel.call(Request::Describe).await).is_ok_and(has_ended) {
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
    if let Some(name) = keep {
        keep_request(&own, name)?;
    }
    split_partner(channel, &own).await.map(drop)
}

/// Describes the other node of a pair that is split.
async fn split_partner(
    channel: &dyn RecoveryChannel,
    own: &NodeDescription,
) -> Result<NodeDescription, RecoveryError> {
    let not_split = || RecoveryError::failed(NOT_SPLIT);
    let partner = own.absent().or(own.partner).ok_or_else(not_split)?;
    let other = channel.call(Request::DescribeToPartner.relayed(partner, String::new())).await;
    let is_split = |other: &NodeDescription| own.is_split_from(other) || other.is_split_from(own);
    Some(description(other)?).filter(is_split).ok_or_else(not_split)
}

/// Returns the request that keeps the node `name`, and the name of the node that yields.
fn keep_request<'a>(
    own: &'a NodeDescription,
    name: &str,
) -> Result<(Request, &'a str), RecoveryError> {
    let name_of = |id| own.removed.get(&id).or(own.members.get(&id).map(|of| &of.name));
    let absent = own.absent().or(own.partner);
    let absent = absent.and_then(|id| Some((id, name_of(id)?, own.members.get(&own.id)?)));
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
        let other = split_partner(self, &own).await?;
        let (absent, before, overruled) =
            (other.id, settled_record(&own)?, settled_record(&other)?);
        let pair = PairPlan { stays: own.id, absent, overruled: Some(overruled.plan.id) };
        let mut decision = Decision::default();
        for replica in own.replicas.iter().filter(|replica| replica.is_intact()) {
            let shard = replica.shard;
            let seen = other.term(shard);
            let is_ahead = recovery_count(seen) <= replica.recovery_count();
            if shard != ShardId::META && is_ahead && !replica.voters.contains(&absent) {
                continue;
            }
            if !replica.voters.is_subset(&BTreeSet::from([own.id, absent])) {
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
            lost: own.members.get(&absent).map(|of| (absent, of.clone())).into_iter().collect(),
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

/// Returns the node's record, unless it is in the middle of a plan.
fn settled_record(node: &NodeDescription) -> Result<&PlanRecord, RecoveryError> {
    node.record.as_ref().filter(|record| !record.is_open()).ok_or(RecoveryError::Conflict)
}
