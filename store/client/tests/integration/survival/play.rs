//! Execution of actions, and their results.

use std::sync::Arc;

use mailrook_store_api::call_context::StaleReads;

use crate::survival::{
    actions::{Action, Command},
    cluster::Cluster,
    dice::Chance,
    failure::Failure,
    fault_profile::FaultProfile,
    front::FrontEnd,
    generate::Generator,
    pop3::visit,
    session::{Exchange, Session},
};

/// Number of IMAP sessions, all on one account.
pub const SESSIONS: usize = 3;
/// Number of actions per seed.
const ACTS: usize = 40;

/// Source of actions.
pub enum Script {
    /// Generated during the run, from the clients' knowledge.
    Made(Generator),
    /// Taken from an earlier run.
    Given(Vec<Action>),
}

/// Result of an action.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub exchange: Exchange,
    /// UIDs in the client's mailbox before the action, as far as it knew them.
    pub known: Vec<Option<u32>>,
    /// Complete state of the account afterwards.
    pub state: String,
}

/// Result of a whole run.
pub struct RunResult {
    pub fault_profile: FaultProfile,
    pub actions: Vec<Action>,
    pub outcomes: Vec<Outcome>,
    /// Number of calls with a fault.
    pub faults: usize,
}

/// Runs one seed.
pub async fn play(
    seed: u64,
    fault_profile: FaultProfile,
    script: Script,
) -> Result<RunResult, Failure> {
    let cluster = Cluster::new(Chance::of(seed, 2));
    let front = FrontEnd::new(Arc::clone(&cluster), Chance::of(seed, 3).percent(50)).await;
    crate::client::rig::raise_level(&front.store, mailrook_types::feature::LEVEL_FLOOR).await;
    for number in 0..4 {
        let text = format!("Subject: {number}\r\n\r\nbody {number}\r\n");
        front.deliver(&text).await;
    }
    cluster.set_fault_profile(fault_profile);
    let played = play_at(&front, fault_profile, script).await;
    cluster.set_fault_profile(FaultProfile::NoFaults);
    cluster.end();
    played
}

async fn play_at(
    front: &FrontEnd,
    fault_profile: FaultProfile,
    mut script: Script,
) -> Result<RunResult, Failure> {
    let mut sessions = Vec::new();
    for _ in 0..SESSIONS {
        sessions.push(Session::open(front).await?);
    }
    let (mut actions, mut outcomes) = (Vec::new(), Vec::new());
    for number in 0..ACTS {
        // Whether FETCH serves a message that was just expunged would depend on the faults' delays.
        tokio::time::sleep(StaleReads::AGE_MAX).await;
        let action = match &mut script {
            Script::Made(generator) => generator.next(&sessions),
            Script::Given(given) => given[number].clone(),
        };
        let said = |failure: Failure| failure.during(format!("act {number}, {action:?}"));
        let outcome = play_one(front, &mut sessions, &action).await.map_err(said)?;
        actions.push(action);
        outcomes.push(outcome);
    }
    // In the end every client must know the true state.
    for session in &mut sessions {
        if session.is_idle() {
            session.idle_end().await?;
        }
        session.sync(front).await?;
    }
    let faults = front.cluster.faults();
    Ok(RunResult { fault_profile, actions, outcomes, faults })
}

async fn play_one(
    front: &FrontEnd,
    sessions: &mut [Session],
    action: &Action,
) -> Result<Outcome, Failure> {
    let mut known = Vec::new();
    let exchange = match action {
        Action::Command { session, command } => {
            let session = &mut sessions[*session];
            let Command { synced, .. } = command;
            if *synced {
                session.sync(front).await?;
            }
            known = session.view.messages.iter().map(|known| known.uid).collect();
            session.carry_out(command).await?
        }
        Action::IdleBegin { session } => sessions[*session].idle_begin().await?,
        Action::IdleEnd { session } => sessions[*session].idle_end().await?,
        Action::Deliver { text } => {
            front.deliver(text).await;
            let lines = Vec::new();
            Exchange { lines, again: false }
        }
        Action::Pop3 { take, remove } => visit(front, take, remove).await?,
    };
    Ok(Outcome { exchange, known, state: front.cluster.state_of(front.account) })
}
