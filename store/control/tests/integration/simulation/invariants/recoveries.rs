//! Invariants of recoveries. A side that was recovered has a history of its own, beside that of the other side.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_types::NodeId;

use crate::simulation::{
    failure::Failure,
    holdings::Holding,
    ledger::{Append, Outcome},
    run::{RecoveryEvidence, Side},
};

type Check = fn(&RecoveryEvidence) -> Result<(), String>;

const ALL: [(&str, Check); 8] = [
    ("one_plan_is_decided", one_plan_is_decided),
    ("only_groups_without_a_quorum_are_recovered", only_groups_without_a_quorum_are_recovered),
    ("each_side_has_one_history", each_side_has_one_history),
    ("no_replica_has_appends_of_the_other_side", no_replica_has_appends_of_the_other_side),
    ("survivors_keep_what_they_had", survivors_keep_what_they_had),
    ("no_acknowledged_append_is_deleted", no_acknowledged_append_is_deleted),
    ("stale_replicas_are_quarantined", stale_replicas_are_quarantined),
    ("no_uid_has_two_meanings", no_uid_has_two_meanings),
];

/// Fails with the invariants that do not hold.
pub fn check(evidence: &RecoveryEvidence) -> Result<(), Failure> {
    let broken = (ALL.iter())
        .filter_map(|(name, check)| Some((*name, Failure::Safety(check(evidence).err()?))));
    let broken = Vec::from_iter(broken);
    match broken.is_empty() {
        true => Ok(()),
        false => Err(Failure::Invariants(broken)),
    }
}

fn one_plan_is_decided(evidence: &RecoveryEvidence) -> Result<(), String> {
    for side in &evidence.sides {
        let is_cancelled = side.decisions.iter().any(|(plan, _)| side.cancelled.contains(plan));
        if side.decisions.len() > 1 || is_cancelled {
            return Err(format!("{side:?}"));
        }
    }
    Ok(())
}

fn only_groups_without_a_quorum_are_recovered(evidence: &RecoveryEvidence) -> Result<(), String> {
    for side in &evidence.sides {
        for (shard, term) in &side.terms {
            let expected = !side.decisions.is_empty() && !side.with_quorum.contains(shard);
            // The upper half of a term counts the recoveries.
            if term >> 32 != u64::from(expected) {
                return Err(format!("group {shard} was recovered {} times: {side:?}", term >> 32));
            }
        }
    }
    Ok(())
}

/// Of any two replicas of one side, or of a cluster that was not recovered, one continues the other.
fn each_side_has_one_history(evidence: &RecoveryEvidence) -> Result<(), String> {
    // A survivor that has met the lost nodes may have followed them, until it quarantined that replica.
    let all = evidence.held_at_end.iter().filter(|held| !held.is_quarantined || !evidence.have_met);
    for (one, other) in all.clone().flat_map(|one| all.clone().map(move |other| (one, other))) {
        if evidence.has_forked() && !evidence.side_of(one.node).nodes.contains(&other.node) {
            continue;
        }
        for (account, inbox) in &one.inboxes {
            let mut pairs = inbox.iter().zip(other.inboxes.get(account).into_iter().flatten());
            if let Some((first, second)) = pairs.find(|(first, second)| first != second) {
                let (one, other) = (one.node, other.node);
                return Err(format!("{account:?} has {first:?} on {one}, {second:?} on {other}"));
            }
        }
    }
    Ok(())
}

fn no_replica_has_appends_of_the_other_side(evidence: &RecoveryEvidence) -> Result<(), String> {
    for held in &evidence.held_at_end {
        let is_foreign = |number: &&usize| {
            evidence.confined_to(**number).is_some_and(|side| !side.nodes.contains(&held.node))
        };
        if let Some(number) = held.numbers.iter().find(is_foreign) {
            return Err(format!("{} has message {number} of the other side", held.node));
        }
    }
    Ok(())
}

/// A recovered side serves every acknowledged message that it held at the loss, or has taken since. Without a
/// recovery, the cluster serves all.
fn survivors_keep_what_they_had(evidence: &RecoveryEvidence) -> Result<(), String> {
    let everyone = Vec::from_iter(evidence.sides.iter().flat_map(|side| side.nodes.clone()));
    let recovered = evidence.sides.iter().filter(|side| !side.decisions.is_empty());
    let serving = recovered.map(|side| &side.nodes);
    for nodes in serving.chain((!evidence.has_forked()).then_some(&everyone)) {
        let held = live_on(&evidence.held_at_loss, nodes).flat_map(|held| &held.numbers);
        let held = BTreeSet::from_iter(held);
        let served = live_on(&evidence.held_at_end, nodes).flat_map(|held| held.inboxes.values());
        let served = BTreeMap::from_iter(served.flatten().map(|(uid, number)| (*number, *uid)));
        for (number, append, uid) in evidence.acknowledged() {
            let is_own = !evidence.has_forked()
                || evidence.confined_to(number).is_some_and(|side| side.nodes == *nodes);
            // The other side may have taken a retry of an uncommitted entry, with another UID.
            let has_one_uid = is_own || append.ended < Some(evidence.lost_at);
            let found = served.get(&number).filter(|found| !has_one_uid || **found == uid);
            if found.is_none() && (is_own || held.contains(&number)) {
                return Err(format!("{nodes:?} lack message {number} with UID {uid}"));
            }
        }
    }
    Ok(())
}

fn no_acknowledged_append_is_deleted(evidence: &RecoveryEvidence) -> Result<(), String> {
    let held = BTreeSet::from_iter(evidence.held_at_end.iter().flat_map(|held| &held.numbers));
    match evidence.acknowledged().find(|(number, ..)| !held.contains(number)) {
        Some((number, ..)) => Err(format!("no node has message {number}")),
        None => Ok(()),
    }
}

/// A voter that a recovery has passed over has all that it held, acknowledged or not, in its quarantine.
fn stale_replicas_are_quarantined(evidence: &RecoveryEvidence) -> Result<(), String> {
    for before in evidence.held_at_loss.iter().filter(|_| !evidence.have_met) {
        let (node, shard) = (before.node, before.shard);
        let mut decisions = evidence.side_of(node).decisions.iter();
        let is_passed_over = evidence.voters[&shard].contains(&node)
            && decisions.any(|(_, of)| of.groups.get(&shard).is_some_and(|of| of.node != node));
        let is_kept = evidence.held_at_end.iter().any(|held| {
            (held.node, held.shard, held.is_quarantined) == (node, shard, true)
                && held.numbers.is_superset(&before.numbers)
        });
        if is_passed_over && !is_kept {
            return Err(format!("the quarantine of {node} lacks messages of shard {shard}"));
        }
    }
    Ok(())
}

/// Two sides that were both recovered skip the same UIDs, and are exempt.
fn no_uid_has_two_meanings(evidence: &RecoveryEvidence) -> Result<(), String> {
    let mut meanings = BTreeMap::new();
    for (number, append, uid) in evidence.acknowledged() {
        if let Some(other) = meanings.insert((append.account, uid), number)
            && evidence.sides[1].decisions.is_empty()
        {
            return Err(format!("messages {other} and {number} were both given UID {uid}"));
        }
    }
    Ok(())
}

fn live_on<'a>(all: &'a [Holding], nodes: &'a [NodeId]) -> impl Iterator<Item = &'a Holding> {
    all.iter().filter(|held| !held.is_quarantined && nodes.contains(&held.node))
}

impl RecoveryEvidence {
    fn has_forked(&self) -> bool {
        !self.sides[0].decisions.is_empty()
    }

    fn side_of(&self, node: NodeId) -> &Side {
        &self.sides[usize::from(self.sides[1].nodes.contains(&node))]
    }

    /// Side that alone can have received a message.
    fn confined_to(&self, number: usize) -> Option<&Side> {
        let is_confined = !self.have_met && self.ledger.appends[number].begun > self.lost_at;
        is_confined.then(|| self.side_of(self.origins[&number]))
    }

    /// Acknowledged appends, with their numbers and UIDs.
    fn acknowledged(&self) -> impl Iterator<Item = (usize, &Append, u32)> {
        self.ledger.appends.iter().enumerate().filter_map(|(number, append)| match append.outcome {
            Outcome::Acknowledged(uid) => Some((number, append, uid)),
            Outcome::Open => None,
        })
    }
}
