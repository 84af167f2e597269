//! One run: founds a site, plays the events, and heals and checks the site.

use std::{
    collections::BTreeMap,
    panic,
    thread::{self, JoinHandle, sleep},
    time::Duration,
};

use mailrook_simulated_os::{self as os, Chance, Exit};
use mailrook_types::SIMULATED_BATCH_SIZE;

use crate::{
    actors::{Actor, FAILOVER, FAULTS, SETTLE, Turn},
    checker::{AccountId, Circumstance, Exception, Rule, audit},
    plan::{Event, SitePlan, small_batch_size},
    report::Report,
    world::{INTERNET, World, internet, tables},
};

/// Time after which the service manager starts an ended server again.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// Runs a plan in the working directory, which must be empty. A process can do that once.
pub fn run(seed: u64, site: SitePlan, events: Vec<Event>) -> Report {
    tables::install();
    if site.has_small_buffers {
        SIMULATED_BATCH_SIZE
            .get_or_init(|| Box::new(move |at, size| small_batch_size(seed, at, size)));
    }
    let report = os::run(seed, INTERNET, move || {
        let world = &*Box::leak(Box::new(World::new(site)));
        report_panics(world);
        thread::spawn(|| restart_servers(world));
        internet::start(world)
            .and_then(|()| world.found())
            .expect("a site without faults can be set up");
        let mut driver = Driver { world, seed, actors: BTreeMap::new() };
        driver.play(&events);
        let (mut report, ledger) = (std::mem::take(&mut *world.report.lock()), world.ledger());
        for exception in &ledger.exceptions {
            report.reached.insert(format!("exception: {exception:?}"), 1);
        }
        Report {
            violations: ledger.violations.clone(),
            simulated_seconds: os::now().as_secs(),
            schedule: os::schedule_digest(),
            ..report
        }
    });
    report.unwrap_or_else(|panic| panic::resume_unwind(panic))
}

/// Makes each panic a violation, even one that the server survives.
fn report_panics(world: &'static World) {
    let (print, own) = (panic::take_hook(), os::Process::current());
    panic::set_hook(Box::new(move |panic| {
        print(panic);
        if os::Process::current() == own {
            // The fault is in the simulation itself.
            std::process::abort();
        }
        // raft-engine reports a failed fsync by a panic. If that repeats in a destructor, `core` adds one.
        let files = ["raft-engine", "core/src/panicking.rs"];
        let mut ledger = world.ledger();
        let is_failed_sync = ledger.circumstances.contains(&Circumstance::FailingDisk)
            && panic.location().is_some_and(|at| files.iter().any(|it| at.file().contains(it)));
        if !is_failed_sync {
            ledger.violate(Rule::InvariantsHold, panic.to_string());
        }
    }));
}

/// Does the work of systemd's `Restart=always`.
fn restart_servers(world: &World) {
    loop {
        sleep(RESTART_DELAY);
        drop(world.hibernation.lock());
        for (node, exit) in world.site.ended_servers() {
            let mut ledger = world.ledger();
            let may_abort = ledger.circumstances.contains(&Circumstance::FailingDisk)
                || os::now() < ledger.resumed_at + 2 * RESTART_DELAY;
            if exit == Exit::Aborted && may_abort {
                ledger.exceptions.insert(Exception::ServerAborted);
            } else if exit == Exit::Aborted {
                ledger.violate(Rule::InvariantsHold, format!("{} has aborted", node.name()));
            }
            world.site.start(node);
        }
    }
}

struct Driver {
    world: &'static World,
    seed: u64,
    /// Latest event of each actor.
    actors: BTreeMap<(Actor, AccountId), JoinHandle<()>>,
}

impl Driver {
    fn play(&mut self, events: &[Event]) {
        let (world, first) = (self.world, self.world.site.running()[0]);
        let turn = &mut Turn::new(world, Chance::of(self.seed, 3), first, 0);
        if audit::settle(turn).is_err() {
            return;
        }
        for node in world.site.existing() {
            world.site.take_snapshot(node).expect("the working directory is writable");
        }
        if events.iter().all(|event| self.start(*event)) {
            self.wait_for_actors();
            world.tell("the last fault has ended");
            if audit::finish(turn).is_ok() {
                world.reach("run: final audit");
            }
        }
    }

    /// Starts an event. Returns false if the run cannot go on.
    fn start(&mut self, Event { number, action }: Event) -> bool {
        let (world, mut chance) = (self.world, Chance::of(self.seed, 100 + number as u64));
        let is_settle = std::ptr::eq(action, &SETTLE);
        if is_settle || std::ptr::eq(action, &FAILOVER) {
            self.wait_for_actors();
        }
        // Often none, so that faults strike requests in flight.
        let longest = [2, 30, 600][chance.index(3)];
        sleep(chance.duration(Duration::ZERO..Duration::from_millis(longest)));
        let accounts = world.ledger().accounts_for(action.acts_on);
        let account = chance.pick(&accounts).copied().unwrap_or_default();
        if let Some(previous) = self.actors.remove(&(action.actor, account)) {
            previous.join().expect("a panic ends the real process");
        }
        let node = match (chance.pick(&world.site.running()), action.actor) {
            (Some(node), _) => *node,
            (None, Actor::Driver) => world.site.first(),
            (None, _) => return true,
        };
        if FAULTS.as_ptr_range().contains(&std::ptr::from_ref(action)) {
            world.ledger().history.is_calm = false;
        }
        let act = move || {
            let turn = &mut Turn::new(world, chance, node, account);
            if action.actor == Actor::User && turn.chance.percent(15) {
                turn.kills_after = Some(Duration::from_millis(turn.chance.range(0, 100)));
            }
            let result = (action.run)(turn);
            let subject = match action.actor {
                Actor::Driver => String::new(),
                _ => format!(", user{account} at {}", node.name()),
            };
            let outcome =
                result.as_ref().map_or_else(|error| format!("no success: {error}"), String::clone);
            world.tell(&format!("#{number} {}{subject}: {outcome}", action.name));
            result.inspect(|_| world.reach(&format!("action: {}", action.name))).is_ok()
        };
        if action.actor == Actor::Driver {
            return act() || !is_settle;
        }
        self.actors.insert((action.actor, account), thread::spawn(move || _ = act()));
        true
    }

    fn wait_for_actors(&mut self) {
        for actor in std::mem::take(&mut self.actors).into_values() {
            actor.join().expect("a panic ends the real process");
        }
    }
}
