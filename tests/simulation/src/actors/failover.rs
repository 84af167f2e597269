//! Checks that no client notices a dead back end.

use std::{
    io,
    thread::{self, sleep},
    time::Duration,
};

use mailrook_simulated_os::Process;

use super::{
    Turn,
    faults::cut_off,
    imap::{self, Session},
    not_applicable, smtp,
};
use crate::{
    checker::Rule,
    world::{
        World,
        site::{Node, Power},
    },
};

/// Number of rounds of client operations during the fault. They last longer than an election.
const ROUNDS: usize = 4;

/// Lets another node than the turn's fail, while a user and a sender work.
pub fn run(turn: &mut Turn) -> io::Result<String> {
    let (world, ledger) = (turn.world, turn.world.ledger());
    let is_disabled = ledger.accounts[turn.account].is_disabled.certain(&ledger.history);
    let applies = world.plan.nodes > 2 && ledger.history.is_calm && is_disabled == Some(false);
    drop(ledger);
    applies.then_some(()).ok_or_else(not_applicable)?;
    Session::open(turn)?.leave_open(turn);
    let others = Vec::from_iter(world.site.running().into_iter().filter(|it| *it != turn.node));
    let victim = others[turn.chance.index(others.len())];
    world.ledger().history.is_calm = false;
    let fault = FAULTS[turn.chance.index(FAULTS.len())];
    let delay = turn.chance.duration(Duration::ZERO..Duration::from_millis(20));
    let strike = thread::spawn(move || {
        sleep(delay);
        (fault.1)(world, victim);
    });
    let worked = (0..ROUNDS).try_for_each(|_| {
        imap::append_in_open_session(turn)?;
        smtp::deliver(turn)?;
        sleep(Duration::from_millis(turn.chance.range(0, 1_500)));
        io::Result::Ok(())
    });
    strike.join().expect("a panic ends the real process");
    let description = format!("{} {}", victim.name(), fault.0);
    if let Err(error) = worked {
        let description =
            format!("{description}, and a client of {} gets: {error}", turn.node.name());
        world.ledger().violate(Rule::FailoverIsUnnoticed, description);
    }
    world.site.repair();
    world.site.start(victim);
    Ok(description)
}

type Fault = (&'static str, fn(&World, Node));

const FAULTS: [Fault; 6] = [
    ("is killed", |world, node| world.site.server(node).into_iter().for_each(Process::kill)),
    ("loses power", |world, node| world.site.power_off(node, Power::Off)),
    ("is paused", |_, node| node.machine.set_paused(true)),
    ("is cut off", |world, node| cut_off(&[node], &world.site.existing(), [true, true])),
    ("cannot send", |world, node| cut_off(&[node], &world.site.existing(), [true, false])),
    ("cannot receive", |world, node| cut_off(&[node], &world.site.existing(), [false, true])),
];
