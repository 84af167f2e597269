//! `mailrook recover` without a backup, which an operator repeats until it succeeds.
//!
//! It is a process of its own, and so outlives the restarts of its node.

use std::sync::Arc;

use futures::{FutureExt, future::LocalBoxFuture};
use mailrook_recovery::{Decision, Plan, RecoveryError, Survey};
use mailrook_types::NodeId;

use crate::simulation::{agents::AdminSocket, boot::member, world::World};

/// Pause before a failed command is repeated.
const REPEAT_AFTER_MS: u64 = 1000;

/// The command on one node.
pub struct RecoverCommand {
    pub node: NodeId,
    /// Nodes that the next run names as lost.
    pub lost: Vec<NodeId>,
    /// Result of the latest run that has ended by itself.
    pub result: Option<Result<(), RecoveryError>>,
    start_at_ms: u64,
    running: Option<LocalBoxFuture<'static, Result<(), RecoveryError>>>,
}

impl RecoverCommand {
    /// Command that first runs at this simulated time.
    pub fn new(node: NodeId, lost: &[NodeId], start_at_ms: u64) -> RecoverCommand {
        RecoverCommand { node, lost: lost.to_vec(), result: None, start_at_ms, running: None }
    }

    /// True once a run has succeeded.
    pub fn has_succeeded(&self) -> bool {
        self.result == Some(Ok(()))
    }

    /// Kills the run, if there is one, and sets the time of the next.
    pub fn kill(&mut self, repeat_at_ms: u64) {
        (self.running, self.start_at_ms) = (None, repeat_at_ms);
    }

    /// Lets the command go as far as it can at this moment, by the clock of the clients' host.
    pub fn step(&mut self, world: &World) {
        let now_ms = world.shared.now_ms();
        if self.has_succeeded() || now_ms < self.start_at_ms {
            return;
        }
        let running = self.running.get_or_insert_with(|| {
            let socket = AdminSocket { shared: Arc::clone(&world.shared), node: self.node };
            recover(socket, self.lost.iter().map(|id| member(*id).name).collect()).boxed_local()
        });
        let host = world.front.handle();
        let _clock = host.enter();
        if let Some(result) = running.now_or_never() {
            tracing::info!(now_ms, node = %self.node, ?result, "the command has ended");
            self.result = Some(result);
            self.kill(now_ms + REPEAT_AFTER_MS);
        }
    }
}

async fn recover(socket: AdminSocket, lost: Vec<String>) -> Result<(), RecoveryError> {
    let (mut is_restarting, mut is_decided) = (false, false);
    loop {
        let survey = Survey::settle(&socket, &lost, is_restarting).await?;
        let step = match survey.prepared() {
            Some(record) => {
                let step = decide(&survey, &record.plan).await;
                is_decided = step.is_ok();
                step
            }
            None if is_decided => return Ok(()),
            None => {
                let mut groups = survey.groups();
                groups.retain(|shard| survey.needs_recovery(*shard));
                let plan = survey.propose(groups)?;
                if plan.groups.is_empty() && plan.lost.is_empty() && plan.old_copies.is_empty() {
                    return Ok(());
                }
                survey.prepare(&plan).await
            }
        };
        step.or_else(|error| if error.is_temporary() { Ok(()) } else { Err(error) })?;
        is_restarting = true;
    }
}

async fn decide(survey: &Survey<'_>, plan: &Plan) -> Result<(), RecoveryError> {
    let mut decision = Decision::default();
    for shard in plan.groups.iter().copied() {
        let sourceless = || RecoveryError::Failed(format!("shard {shard} has no intact replica"));
        let mut group = survey.choose(shard)?.ok_or_else(sourceless)?;
        survey.continue_group(shard, &mut group, None).await?;
        decision.groups.insert(shard, group);
    }
    survey.decide(decision).await
}
