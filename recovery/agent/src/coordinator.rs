//! The command's part in a recovery: the steps that lead the survivors through a plan.
//!
//! 1. [`Survey::settle`] completes or cancels whatever has begun, and checks the lost nodes.
//! 2. Without a prepared plan, the command makes a [proposal](Survey::propose), and
//!    [prepares](Survey::prepare) it.
//! 3. With one, it [continues](Survey::continue_group) or restores each group, and
//!    [decides](Survey::decide).
//!
//! After each step it begins again with 1, as it does after a [`RecoveryError::Conflict`].

use std::{collections::BTreeSet, time::Duration};

use mailrook_cluster::{ImportedEntry, LogAnchor, simulation};
use mailrook_types::{NodeId, ShardId, Timestamp};
use tokio::time::{Instant, sleep};

use crate::{
    Decision, GroupDecision, GroupSource, NodeDescription, Plan, PlanRecord, RecoveryChannel,
    RecoveryError, Request, Response, Stage, Survey,
    assessment::position,
    skips::{first_commands, skips_between},
};

/// Time for which a node may be silent after its plan has advanced, because it restarts.
pub const RESTART_WINDOW: Duration = Duration::from_secs(120);

/// Interval between surveys while nodes restart.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl<'a> Survey<'a> {
    /// Takes surveys until no plan is half way between two stages, and then
    /// [checks](Survey::check_lost) the last. If `is_restarting`, the local node may be silent at
    /// first.
    ///
    /// # Errors
    /// Fails if the check does, or if a node does not return within [`RESTART_WINDOW`].
    pub async fn settle(
        channel: &'a dyn RecoveryChannel,
        named: &'a [String],
        mut is_restarting: bool,
    ) -> Result<Survey<'a>, RecoveryError> {
        let deadline = Instant::now() + RESTART_WINDOW;
        loop {
            let error = match Survey::take(channel, named).await {
                Ok(survey) => match survey.continue_plan().await {
                    Ok(()) => return survey.check_lost().map(|()| survey),
                    Err(error) => {
                        is_restarting = true;
                        error
                    }
                },
                Err(error @ RecoveryError::Silent(_)) if !is_restarting => return Err(error),
                Err(error) => error,
            };
            if !error.is_temporary() || Instant::now() >= deadline {
                return Err(error);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// True once no node has a plan that the directory has yet to record.
    pub fn is_finished(&self) -> bool {
        self.records().all(|record| matches!(record.stage, Stage::Finished | Stage::Cancelled))
    }

    /// Makes a plan for these groups.
    ///
    /// # Errors
    /// Fails without random numbers.
    pub fn propose(&self, mut groups: BTreeSet<ShardId>) -> Result<Plan, RecoveryError> {
        let pair = self.pair();
        if pair.is_some() && !groups.is_empty() {
            groups.insert(ShardId::META);
        }
        Ok(Plan {
            id: random_id()?,
            survivors: self.nodes.keys().copied().collect(),
            lost: self.lost.clone(),
            old_copies: self.old_copies(),
            groups,
            replaces_site: false,
            pair,
        })
    }

    /// Stores a plan on all survivors, which stop its replicas.
    ///
    /// # Errors
    /// Fails with [`RecoveryError::Conflict`] if one has taken another plan since this survey.
    pub async fn prepare(&self, plan: &Plan) -> Result<(), RecoveryError> {
        for node in self.nodes.values() {
            let previous = node.record.as_ref().map(|record| record.plan.id);
            self.ask(node.id, Request::Prepare { plan: plan.clone(), previous }).await?;
        }
        Ok(())
    }

    /// Reads a page of a replica's log; `None` if the log lacks the anchor.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub async fn read_log(
        &self,
        node: NodeId,
        shard: ShardId,
        after: LogAnchor,
    ) -> Result<Option<Vec<ImportedEntry>>, RecoveryError> {
        match self.ask(node, Request::ReadLog { shard, after }).await? {
            Response::Entries(page) => Ok(page),
            _ => Err(RecoveryError::failed("unexpected response")),
        }
    }

    /// Begins the decision that a group continues from its [best replica](Survey::best_replica), after
    /// `backed_up`, the last term in the backup. Returns `None` if it has no replica.
    ///
    /// # Errors
    /// Fails without random numbers.
    pub fn choose(
        &self,
        shard: ShardId,
        backed_up: u64,
    ) -> Result<Option<GroupDecision>, RecoveryError> {
        let (source, term) = (GroupSource::Replica(random_id()?), self.term(shard, backed_up));
        Ok(self.best_replica(shard).map(|(node, replica)| {
            let first_commands =
                [skips_between(shard, replica.last_term, term), first_commands(shard)];
            GroupDecision { node, source, term, first_commands: first_commands.concat() }
        }))
    }

    /// Like [`Survey::choose`], for the local node's former tables.
    pub fn reinstate(&self, shard: ShardId, backed_up: u64) -> GroupDecision {
        let term = self.term(shard, backed_up);
        let (source, first_commands) = (GroupSource::FORMER_TABLES, first_commands(shard));
        GroupDecision { node: self.local, source, term, first_commands }
    }

    /// Repeats the skip of each recovery after `term`, since its source may have assigned UIDs and
    /// IDs before it was lost too.
    pub fn unseen_skips(&self, shard: ShardId, term: u64) -> Vec<Vec<u8>> {
        skips_between(shard, term, self.term(shard, 0))
    }

    /// Sends the chosen replica entries that follow its applied ones, or those sent before.
    ///
    /// # Errors
    /// Fails if the node does not store them.
    pub async fn send_entries(
        &self,
        shard: ShardId,
        group: &mut GroupDecision,
        entries: Vec<ImportedEntry>,
    ) -> Result<(), RecoveryError> {
        let (Some(record), GroupSource::Replica(batch)) = (self.prepared(), group.source) else {
            return Err(RecoveryError::Conflict);
        };
        group.term = entries.iter().map(|entry| entry.term).fold(group.term, u64::max);
        let request = Request::StoreEntries { plan: record.plan.id, batch, shard, entries };
        self.ask(group.node, request).await.map(drop)
    }

    /// Sends the chosen replica what only a replica with damaged tables has. `sent` is the last entry
    /// that it was sent before.
    ///
    /// # Errors
    /// Fails if a node does not answer.
    pub async fn continue_group(
        &self,
        shard: ShardId,
        group: &mut GroupDecision,
        sent: Option<LogAnchor>,
    ) -> Result<(), RecoveryError> {
        let (Some(best), Some(latest)) = (self.best_replica(shard), self.latest_replica(shard))
        else {
            return Ok(());
        };
        let mut after = sent.unwrap_or(best.1.applied_entry);
        while position(latest.1) > position(best.1)
            && let Some(page) = self.read_log(latest.0, shard, after).await?
            && let Some(last) = page.last()
        {
            after = last.into();
            self.send_entries(shard, group, page).await?;
        }
        Ok(())
    }

    /// Stores the decision of the prepared plan on all survivors.
    ///
    /// # Errors
    /// Fails with [`RecoveryError::Conflict`] if the plan has been decided or cancelled meanwhile.
    pub async fn decide(&self, mut decision: Decision) -> Result<(), RecoveryError> {
        let plan = self.prepared().ok_or(RecoveryError::Conflict)?.plan.id;
        decision.generation = self.nodes.values().map(|node| node.generation).max().unwrap_or(0);
        self.tell_prepared(plan, Request::Decide { plan, decision }).await
    }

    /// Gives up a prepared plan.
    ///
    /// # Errors
    /// Fails with [`RecoveryError::Conflict`] if its first survivor has decided it since the survey.
    pub async fn cancel(&self, plan: &Plan) -> Result<(), RecoveryError> {
        let first = self.first_survivor(plan).ok_or(RecoveryError::Conflict)?;
        self.ask(first.id, Request::Cancel { plan: plan.id }).await?;
        self.tell_prepared(plan.id, Request::Cancel { plan: plan.id }).await
    }

    /// Takes the step that a plan's records call for. Fails with a temporary error if there was one.
    async fn continue_plan(&self) -> Result<(), RecoveryError> {
        let replaced =
            self.records().find(|of| of.stage == Stage::Prepared && self.is_replaced(of));
        if let Some(plan) = replaced.or(self.prepared()).map(|record| &record.plan) {
            let records = Vec::from_iter(self.records().filter(|of| of.plan.id == plan.id));
            let is_obsolete = replaced.is_some()
                || records.iter().any(|record| record.stage == Stage::Cancelled)
                || !self.answering.is_empty()
                || self.nodes.keys().any(|id| !plan.survivors.contains(id))
                || self.lost.keys().any(|id| plan.survivors.contains(id));
            if let Some(decision) = records.iter().find_map(|record| record.decision.clone()) {
                self.tell_prepared(plan.id, Request::Decide { plan: plan.id, decision }).await?;
            } else if is_obsolete && self.first_survivor(plan).is_some() {
                self.cancel(plan).await?;
            } else if records.len() < self.nodes.len() && self.unnamed_silent().is_empty() {
                self.prepare(plan).await?;
            } else {
                return Ok(());
            }
            return Err(RecoveryError::Conflict);
        }
        let restarting = self.nodes.values().filter(|node| node.awaits_restart);
        let mut restarting = Vec::from_iter(restarting.map(|node| node.id));
        // The local node relays the requests to the others.
        restarting.sort_by_key(|id| *id == self.local);
        for id in &restarting {
            self.ask(*id, Request::Restart).await?;
        }
        let recent =
            self.records().filter(|of| Timestamp::now().distance(of.changed) < RESTART_WINDOW);
        let silent = self.unnamed_silent();
        restarting.extend(recent.flat_map(|record| record.plan.survivors.intersection(&silent)));
        match restarting.is_empty() {
            true => Ok(()),
            false => Err(RecoveryError::Interrupted(format!(
                "{} has not come back from its restart: see its log, and start it if it has stopped",
                self.names(&restarting)
            ))),
        }
    }

    /// The first of a plan's survivors that is still a member, unless it is silent.
    fn first_survivor(&self, plan: &Plan) -> Option<&NodeDescription> {
        let is_left = |id: &&NodeId| self.members.contains_key(id) && !self.lost.contains_key(id);
        self.nodes.get(plan.survivors.iter().find(is_left)?)
    }

    /// True if the plan's first survivor has gone on to another plan.
    fn is_replaced(&self, record: &PlanRecord) -> bool {
        let first = self.first_survivor(&record.plan).and_then(|node| node.record.as_ref());
        first.is_some_and(|first| first.plan.id != record.plan.id)
    }

    async fn tell_prepared(&self, plan: u64, request: Request) -> Result<(), RecoveryError> {
        for record in self.records() {
            if record.plan.id == plan && record.stage == Stage::Prepared {
                self.ask(record.node, request.clone()).await?;
            }
        }
        Ok(())
    }
}

pub(crate) fn random_id() -> Result<u64, RecoveryError> {
    let mut bytes = [0; 8];
    simulation::fill_random(&mut bytes).map_err(RecoveryError::failed)?;
    Ok(u64::from_le_bytes(bytes))
}
