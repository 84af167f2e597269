//! Merges the data directory of a lost node into the healed site, with `recover --merge`.

use std::{io, time::Duration};

use mailrook_simulated_os::{DiskCondition, Exit};
use serde_json::json;

use super::{Exception, Ledger, Place, Rule};
use crate::{
    actors::Turn,
    report::fixed_words,
    world::{program, site::Power},
};

/// Merges one lost node, perhaps after an interrupted attempt, and then again. Returns false if
/// there is none.
pub fn merge(turn: &mut Turn) -> io::Result<bool> {
    let (world, nodes) = (turn.world, turn.world.site.running());
    let Some(&lost) = turn.chance.pick(&world.site.nodes(&[Power::Destroyed])) else {
        return Ok(false);
    };
    lost.disk.set(|disk| *disk = DiskCondition::HEALTHY);
    let node = nodes[turn.chance.index(nodes.len())];
    let accounts = || program::call(&node, "account-list", &json!({})).checked();
    let (before, command) = (accounts()?, format!("recover --yes --merge {}/data", lost.root()));
    if turn.chance.percent(30) {
        program::run_for(&node, &command, Duration::from_millis(turn.chance.range(0, 500)));
    }
    let mut is_fork_known = true;
    for _ in 0..2 {
        let output = program::run(&node, &command);
        let said = output.stdout + &output.stderr;
        world.tell(&format!("operator at {}: {command}: {said}", node.name()));
        world.reach(&format!("merge: {}", fixed_words(said.lines().next().unwrap_or_default())));
        if !matches!(output.exit, Exit::Status(0 | 1)) {
            world.ledger().violate(Rule::HealthySiteServes, format!("{command}: {said}"));
        }
        is_fork_known &= !said.contains("MAY RETURN");
    }
    let (after, ledger) = (accounts()?, &mut *world.ledger());
    let shared_until =
        if is_fork_known { ledger.history.audit_before_loss(lost.index) } else { Duration::ZERO };
    permit_returns(ledger, shared_until);
    let revived = ledger.accounts.iter().find(|it| {
        it.exists.changes_since(shared_until).0
            && !before.contains(&it.address)
            && after.contains(&it.address)
    });
    if let Some(address) = revived.map(|it| it.address.clone()) {
        ledger.violate(Rule::RevocationsLast, format!("{command} has revived {address}"));
    }
    Ok(true)
}

/// Permits each message in all folders that it has had, unless it has only been deleted since `shared_until`.
fn permit_returns(ledger: &mut Ledger, shared_until: Duration) {
    ledger.exceptions.insert(Exception::ChangeUndoneByFork);
    for message in &mut ledger.messages {
        let (shared, later) = message.place.changes_since(shared_until);
        if later.iter().any(|it| *it != shared && !matches!(it, Place::Kept(_))) {
            let places = later.into_iter().chain([shared]);
            places
                .filter(|it| matches!(it, Place::Folder(_)))
                .for_each(|it| message.place.request(it));
            message.is_in_two_folders = true;
        }
    }
}
