//! The founding protocol, as pure functions.
//!
//! An empty node repeatedly asks all founders for their [`MachineState`], and takes one [`Step`].
//! No request changes the founder that answers it, so late and repeated messages are harmless.
//!
//! 1. Once all founders are empty and agree, the first of the sorted list, the *coordinator*,
//!    commits to a new founding. The others copy its commitment.
//! 2. The coordinator creates the cluster when all are committed to that founding.
//! 3. A node that sees a member joins it. It first withdraws its commitment, which it may do only
//!    after the coordinator has finished or abandoned the founding.

use mailrook_placement::{PlacementGroup, PlacementInput};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Fewest voters with which every acknowledged write is on two machines.
const REDUNDANT_VOTERS: usize = 3;

/// Random ID of one attempt to found a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FoundingId(pub(crate) u64);

/// State that a machine reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum MachineState {
    Empty(EmptyState),
    Member { cluster: u128 },
}

/// State of a machine without a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EmptyState {
    /// Random ID of the process, by which a founder recognises its own address.
    pub(crate) process: u64,
    pub(crate) name: String,
    /// Configured founders, sorted and in lower case.
    pub(crate) founders: Vec<String>,
    /// Reason why this machine forbids a founding.
    pub(crate) veto: Option<String>,
    pub(crate) commitment: Option<FoundingId>,
}

/// State of the machine at an address, or the reason why it is unknown.
#[derive(Clone, Debug)]
pub(crate) struct Observation {
    pub(crate) address: String,
    pub(crate) state: Result<MachineState, Obstacle>,
}

/// Reason why a machine prevents a founding.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum Obstacle {
    /// The request for its state has failed.
    #[error("{0}")]
    Unobserved(String),
    #[error("it already belongs to a cluster")]
    Member,
    #[error("{0}")]
    Veto(String),
    #[error("it has cluster.founders = {0:?}, but all founders need the same list")]
    OtherFounders(Vec<String>),
    #[error(
        "another founder is also named {0}: list each node once, and give each its own cluster.name"
    )]
    SameName(String),
}

/// Next action of an empty node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Report this reason, and ask again.
    Wait(String),
    /// Durably replace or withdraw the commitment, and only then report it.
    Commit(Option<FoundingId>),
    /// Create the cluster.
    Found,
    /// Join through one of these addresses.
    Join(Vec<String>),
}

/// Decides the next step. `founders` follows the order of `own.founders`, and was observed after the
/// previous step. `fresh` is an unused ID.
pub(crate) fn decide(
    own: &EmptyState,
    founders: &[Observation],
    seeds: &[Observation],
    fresh: FoundingId,
) -> Step {
    let mut members = Vec::new();
    for seen in founders.iter().chain(seeds) {
        if let Ok(MachineState::Member { cluster }) = seen.state {
            members.push((seen.address.clone(), cluster));
        }
    }
    let Some((first, cluster)) = members.first() else {
        return founding_step(own, founders, fresh);
    };
    if let Some((second, other)) = members.iter().find(|(_, other)| other != cluster) {
        return Step::Wait(format!(
            "{first} is in cluster {cluster:032x}, but {second} is in cluster {other:032x}: stop \
             the node that does not belong here"
        ));
    }
    if own.commitment.is_none() {
        return Step::Join(members.into_iter().map(|(address, _)| address).collect());
    }
    match founders.first() {
        Some(coordinator) if may_rely_on(coordinator, own) => Step::Wait(format!(
            "this node is committed to a founding, whose outcome {} must confirm",
            coordinator.address
        )),
        _ => Step::Commit(None),
    }
}

/// True if another machine is the coordinator, and may still act on this node's commitment.
fn may_rely_on(coordinator: &Observation, own: &EmptyState) -> bool {
    match &coordinator.state {
        Ok(MachineState::Member { .. }) => false,
        Ok(MachineState::Empty(state)) => {
            state.process != own.process && state.commitment == own.commitment
        }
        Err(_) => true,
    }
}

/// Decides the next step while no member is known.
fn founding_step(own: &EmptyState, founders: &[Observation], fresh: FoundingId) -> Step {
    let (mut states, mut obstacles) = (Vec::new(), Vec::new());
    for seen in founders {
        match check_founder(own, seen, &states) {
            Ok(state) => states.push(state),
            Err(obstacle) => obstacles.push((seen.address.clone(), obstacle.to_string())),
        }
    }
    if !obstacles.is_empty() {
        return Step::Wait(list_causes("founder", obstacles));
    }
    let Some(position) = states.iter().position(|state| state.process == own.process) else {
        return Step::Wait(
            "no member responds, and this node is not in cluster.founders".to_owned(),
        );
    };
    let proposed = states[0].commitment;
    let is_unanimous = states.iter().all(|state| state.commitment == proposed);
    match (position, proposed) {
        (0, None) => Step::Commit(Some(fresh)),
        (0, Some(_)) if is_unanimous => Step::Found,
        (1.., Some(_)) if own.commitment != proposed => Step::Commit(proposed),
        _ => Step::Wait(format!(
            "the founders agree, and {} creates the cluster once all have committed",
            states[0].name
        )),
    }
}

/// Formats pairs of an address and a cause, with each cause once: `members a, b: cause`.
pub(crate) fn list_causes(role: &str, causes: Vec<(String, String)>) -> String {
    let mut groups: Vec<(Vec<String>, String)> = Vec::new();
    for (address, cause) in causes {
        match groups.iter().position(|(_, known)| *known == cause) {
            Some(at) => groups[at].0.push(address),
            None => groups.push((vec![address], cause)),
        }
    }
    let clauses = groups.iter().map(|(addresses, cause)| {
        let plural = if addresses.len() == 1 { "" } else { "s" };
        format!("{role}{plural} {}: {cause}", addresses.join(", "))
    });
    Vec::from_iter(clauses).join("; ")
}

fn check_founder<'a>(
    own: &EmptyState,
    seen: &'a Observation,
    earlier: &[&EmptyState],
) -> Result<&'a EmptyState, Obstacle> {
    let MachineState::Empty(state) = seen.state.as_ref().map_err(Obstacle::clone)? else {
        return Err(Obstacle::Member);
    };
    if let Some(veto) = &state.veto {
        return Err(Obstacle::Veto(veto.clone()));
    }
    if state.founders != own.founders {
        return Err(Obstacle::OtherFounders(state.founders.clone()));
    }
    if earlier.iter().any(|other| other.name.eq_ignore_ascii_case(&state.name)) {
        return Err(Obstacle::SameName(state.name.clone()));
    }
    Ok(state)
}

/// Counts the groups of a new cluster that are not yet as redundant as its `founders` allow.
pub(crate) fn unreplicated_groups(input: &PlacementInput, founders: usize) -> usize {
    let is_replicated = |group: &PlacementGroup| {
        if founders >= REDUNDANT_VOTERS {
            return group.voters.len() >= REDUNDANT_VOTERS && !group.in_joint_config;
        }
        // The second of two nodes never votes.
        let learners = group.learners.iter().filter(|learner| learner.caught_up);
        group.voters.len() + learners.count() >= founders
    };
    input.groups.iter().filter(|group| !is_replicated(group)).count()
}
