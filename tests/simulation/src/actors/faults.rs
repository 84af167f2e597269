//! Faults of machines, disks, clocks and the network.

use std::{
    fs, io,
    path::Path,
    sync::atomic::Ordering,
    thread::{self, sleep},
    time::Duration,
};

use mailrook_simulated_os::{DiskCondition, now};

use super::{Action, Actor, Turn, action, not_applicable};
use crate::{
    checker::Circumstance,
    world::{
        World,
        program::run_for,
        site::{Node, Power},
        tables,
    },
};

/// Faults, and the passing of time.
pub static FAULTS: &[Action] = &[
    action("outage", 12, Actor::Driver, outage),
    action("kill", 2, Actor::Driver, kill),
    action("power failure", 2, Actor::Driver, power_failure),
    action("restart", 1, Actor::Driver, restart),
    action("pause", 1, Actor::Driver, pause),
    action("partition", 3, Actor::Driver, partition),
    action("slow link", 2, Actor::Driver, slow_link),
    action("slow disk", 1, Actor::Driver, slow_disk),
    action("full disk", 2, Actor::Driver, full_disk),
    action("failing disk", 1, Actor::Driver, failing_disk),
    action("damaged tables", 1, Actor::Driver, damage),
    action("clock jump", 1, Actor::Driver, clock_jump),
    action("failing bucket", 1, Actor::Driver, failing_bucket),
    action("deferring MX host", 1, Actor::Driver, deferring_mx),
    action("VM snapshot", 1, Actor::Driver, snapshot),
    action("revert", 2, Actor::Driver, revert),
    action("lost machine", 3, Actor::Driver, destroy),
    action("hasty recovery", 2, Actor::Driver, hasty_recovery),
    action("hibernation", 1, Actor::Driver, hibernation),
];

/// Chooses the victims of a fault: one of `nodes`, several, or all that the previous fault spared.
fn some_of(turn: &mut Turn, mut nodes: Vec<Node>) -> Vec<Node> {
    let mut previous = turn.world.victims.lock();
    let spared = Vec::from_iter(nodes.iter().copied().filter(|node| !previous.contains(node)));
    if (1..nodes.len()).contains(&spared.len()) && turn.chance.percent(40) {
        nodes = spared;
        previous.clone_from(&nodes);
        return nodes;
    }
    let count = if turn.chance.percent(65) { 1 } else { 1 + turn.chance.index(nodes.len()) };
    while nodes.len() > count {
        nodes.remove(turn.chance.index(nodes.len()));
    }
    previous.clone_from(&nodes);
    nodes
}

fn names(nodes: &[Node]) -> String {
    Vec::from_iter(nodes.iter().map(Node::name)).join(", ")
}

/// Turns a fault on, and off again after some seconds or minutes.
fn for_a_while(
    turn: &mut Turn,
    what: String,
    set: impl Fn(bool) + Send + 'static,
) -> io::Result<String> {
    let longest = if turn.chance.percent(50) { 15 } else { 200 };
    let time = Duration::from_secs(turn.chance.range(1, longest));
    let world = turn.world;
    set(true);
    thread::spawn(move || {
        sleep(time);
        drop(world.hibernation.lock());
        set(false);
    });
    Ok(format!("{what} for {time:?}"))
}

/// Switches some machines off until further notice, and all others on. Those that come back may get
/// a moment to catch up first, over a slow link.
fn outage(turn: &mut Turn) -> io::Result<String> {
    let site = &turn.world.site;
    let candidates = if turn.chance.percent(25) { Vec::new() } else { site.running() };
    let mut off = some_of(turn, candidates);
    // Nothing happens on a site that is off, and a power failure covers that.
    off.truncate(site.existing().len().saturating_sub(1));
    let (returning, all) = (site.nodes(&[Power::Off]), site.existing());
    let delay = Duration::from_millis([0, 0, 50, 200][turn.chance.index(4)]);
    let overlap = turn.chance.duration(Duration::ZERO..20 * delay);
    let set_delay = |delay| {
        for (to, from) in returning.iter().flat_map(|to| all.iter().map(move |from| (to, from))) {
            from.machine.set_delay(to.machine, delay * (from != to).into());
        }
    };
    set_delay(delay);
    returning.iter().for_each(|node| turn.world.ledger().note_start(node.index));
    returning.iter().for_each(|node| site.start(*node));
    sleep(overlap);
    set_delay(Duration::ZERO);
    for node in &off {
        site.power_off(*node, Power::Off);
    }
    Ok(format!("all are on but [{}], after {overlap:?}", names(&off)))
}

fn kill(turn: &mut Turn) -> io::Result<String> {
    turn.world.site.server(turn.node).ok_or_else(not_applicable)?.kill();
    Ok(turn.node.name())
}

fn power_failure(turn: &mut Turn) -> io::Result<String> {
    let site = &turn.world.site;
    let nodes =
        if turn.chance.percent(40) { site.running() } else { some_of(turn, site.running()) };
    nodes.iter().for_each(|node| site.power_off(*node, Power::Off));
    sleep(Duration::from_millis(turn.chance.range(100, 5_000)));
    nodes.iter().for_each(|node| site.start(*node));
    Ok(names(&nodes))
}

fn restart(turn: &mut Turn) -> io::Result<String> {
    turn.command("stop").map(|_| turn.node.name())
}

fn pause(turn: &mut Turn) -> io::Result<String> {
    let (world, node) = (turn.world, turn.node);
    for_a_while(turn, node.name(), move |is_on| {
        node.machine.set_paused(is_on);
        world.ledger().resumed_at = now();
    })
}

fn partition(turn: &mut Turn) -> io::Result<String> {
    let all = turn.world.site.existing();
    let (side, is_one_way) = (some_of(turn, all.clone()), turn.chance.percent(20));
    let what =
        format!("{} from {}", if is_one_way { "one way" } else { "both ways" }, names(&side));
    for_a_while(turn, what, move |is_on| cut_off(&side, &all, [is_on, is_on && !is_one_way]))
}

/// Drops what `side` sends to the rest of `all`, what it receives from them, or both.
pub fn cut_off(side: &[Node], all: &[Node], [outward, inward]: [bool; 2]) {
    for (from, to) in side.iter().flat_map(|from| all.iter().map(move |to| (from, to))) {
        if !side.contains(to) {
            from.machine.set_cut(to.machine, outward);
            to.machine.set_cut(from.machine, inward);
        }
    }
}

fn slow_link(turn: &mut Turn) -> io::Result<String> {
    let all = turn.world.site.existing();
    let node = *turn.chance.pick(&all).ok_or_else(not_applicable)?;
    let delay = Duration::from_millis(turn.chance.range(20, 400));
    for_a_while(turn, format!("{delay:?} to {}", node.name()), move |is_on| {
        for other in all.iter().filter(|other| **other != node) {
            other.machine.set_delay(node.machine, delay * is_on.into());
        }
    })
}

fn slow_disk(turn: &mut Turn) -> io::Result<String> {
    let (node, slow) = (turn.node, Duration::from_millis(50)..Duration::from_secs(3));
    for_a_while(turn, node.name(), move |is_on| {
        node.disk.set(|disk| {
            disk.sync_time = if is_on { slow.clone() } else { DiskCondition::HEALTHY.sync_time }
        });
    })
}

fn full_disk(turn: &mut Turn) -> io::Result<String> {
    let (node, left) = (turn.node, [0, 100 << 20][turn.chance.index(2)]);
    turn.note(Circumstance::FullDisk);
    turn.world.ledger().may_end_kept_mail |= turn.world.plan.nodes == 1;
    for_a_while(turn, format!("{left} bytes left on {}", node.name()), move |is_on| {
        node.disk.set(|disk| {
            disk.free_bytes = if is_on { left } else { DiskCondition::HEALTHY.free_bytes }
        });
    })
}

fn failing_disk(turn: &mut Turn) -> io::Result<String> {
    let node = turn.node;
    turn.note(Circumstance::FailingDisk);
    for_a_while(turn, node.name(), move |is_on| node.disk.set(|disk| disk.is_failing = is_on))
}

fn failing_bucket(turn: &mut Turn) -> io::Result<String> {
    let bucket = turn.world.site.bucket;
    turn.note(Circumstance::FailingBucket);
    for_a_while(turn, "all requests".to_owned(), move |is_on| {
        bucket.set(|disk| disk.is_failing = is_on)
    })
}

fn deferring_mx(turn: &mut Turn) -> io::Result<String> {
    let world = turn.world;
    for_a_while(turn, "all mail".to_owned(), |is_on| {
        world.is_mx_deferring.store(is_on, Ordering::Relaxed)
    })
}

fn clock_jump(turn: &mut Turn) -> io::Result<String> {
    let seconds =
        [3, 600, 86_400, 100 * 86_400][turn.chance.index(4)] * [1, -1][turn.chance.index(2)];
    // All clocks may jump together, but not so far that kept mail expires.
    let nodes =
        if seconds > 86_400 { vec![turn.node] } else { some_of(turn, turn.world.site.existing()) };
    turn.note(Circumstance::ClockJump);
    turn.world.ledger().may_misdate_queue |= seconds >= 86_400;
    for_a_while(turn, format!("{seconds} s on {}", names(&nodes)), move |is_on| {
        for node in &nodes {
            node.machine.set_clock_error(seconds * 1_000 * i64::from(is_on));
        }
    })
}

/// Refuses a fault that could leave nothing from which to recover the directory.
fn spare_a_directory(world: &World, victims: &[Node]) -> io::Result<()> {
    let is_intact =
        |node: &&Node| !victims.contains(node) && !world.ledger().history.has_lost_data(node.index);
    let intact = world.site.existing().iter().filter(is_intact).count();
    // Two of five nodes have no replica of it.
    let needed = if world.plan.nodes == 5 { 3 } else { 1 };
    (world.plan.has_backup || intact >= needed).then_some(()).ok_or_else(not_applicable)
}

/// Flips a bit in the tables of one group, during a power failure.
fn damage(turn: &mut Turn) -> io::Result<String> {
    let (world, node) = (turn.world, turn.node);
    world.site.running().contains(&node).then_some(()).ok_or_else(not_applicable)?;
    spare_a_directory(world, &[node])?;
    let group = turn.chance.range(0, world.plan.shards + 1);
    let dir = Path::new(&node.root()).join(format!("data/store/groups/{group}"));
    let path = dir.join(fs::read_to_string(dir.join("current"))?.trim()).join(tables::FILE);
    let mut bytes = fs::read(&path)?;
    world.site.power_off(node, Power::Off);
    let at = turn.chance.index(bytes.len());
    bytes[at] ^= 1;
    turn.note(Circumstance::Damage);
    world.ledger().history.lose_disk(node.index, Duration::ZERO);
    let written = fs::write(&path, bytes).and_then(|()| fs::File::open(path)?.sync_all());
    world.site.start(node);
    written.map(|()| format!("group {group} on {}", node.name()))
}

fn snapshot(turn: &mut Turn) -> io::Result<String> {
    let site = &turn.world.site;
    let nodes =
        if turn.chance.percent(50) { site.existing() } else { some_of(turn, site.existing()) };
    nodes.iter().try_for_each(|node| site.take_snapshot(*node))?;
    Ok(names(&nodes))
}

fn revert(turn: &mut Turn) -> io::Result<String> {
    let (world, site) = (turn.world, &turn.world.site);
    let mut nodes = site.existing();
    nodes.retain(|node| site.snapshot_time(*node).is_some());
    let nodes = some_of(turn, nodes);
    for &node in &nodes {
        let taken = site.snapshot_time(node).unwrap_or_default();
        if !world.ledger().circumstances.insert(Circumstance::Revert) {
            turn.note(Circumstance::RepeatedRevert);
        }
        world.ledger().reverted.insert(node.index);
        world.ledger().history.lose_disk(node.index, taken);
        world.ledger().history.fork_before(taken);
        site.revert(node)?;
        site.start(node);
    }
    let reverted = world.ledger().reverted.len();
    if reverted >= site.existing().len().min(2) {
        // Only a standalone server is sure to read its backup before it serves.
        let mut ledger = world.ledger();
        let has_failed = ledger.circumstances.contains(&Circumstance::FailingBucket);
        ledger.serves_unchecked |= world.plan.has_backup && (world.plan.nodes > 1 || has_failed);
        let since =
            if world.plan.has_backup { ledger.history.last_audit() } else { Duration::ZERO };
        ledger.forget_names(since);
    }
    Ok(names(&nodes))
}

fn destroy(turn: &mut Turn) -> io::Result<String> {
    let world = turn.world;
    let lost = some_of(turn, world.site.existing());
    spare_a_directory(world, &lost)?;
    lost.iter().for_each(|node| world.destroy(*node));
    Ok(names(&lost))
}

/// Declares most nodes of a cluster lost, and interrupts that when they come back.
fn hasty_recovery(turn: &mut Turn) -> io::Result<String> {
    let (world, site) = (turn.world, &turn.world.site);
    let lost = Vec::from_iter(site.existing().into_iter().filter(|node| *node != turn.node));
    if world.plan.nodes != 3 || lost.len() != 2 {
        return Err(not_applicable());
    }
    spare_a_directory(world, &lost)?;
    lost.iter().for_each(|node| site.power_off(*node, Power::Off));
    sleep(Duration::from_secs(5));
    turn.note(Circumstance::Recovery);
    world.ledger().history.fork_before(now());
    world.ledger().history.choices += 1;
    let timeout = Duration::from_millis(turn.chance.range(0, 8_000));
    let command = format!("recover --yes --lost {}", names(&lost).replace(' ', ""));
    let exit = run_for(&turn.node, &command, timeout).exit;
    turn.note(Circumstance::LostNodesRun);
    lost.iter().for_each(|node| site.start(*node));
    Ok(format!("{}, {exit:?} within {timeout:?}", names(&lost)))
}

/// Lets some time pass.
pub fn idle(turn: &mut Turn) -> io::Result<String> {
    let time = Duration::from_secs(turn.chance.range(20, 100));
    sleep(time);
    Ok(format!("{time:?}"))
}

fn hibernation(turn: &mut Turn) -> io::Result<String> {
    let time = Duration::from_secs(60 * [15, 90, 30 * 60][turn.chance.index(3)]);
    // Queued mail expires after five days.
    if now() + time > Duration::from_secs(3 * 86_400) {
        return Err(not_applicable());
    }
    hibernate(turn.world, time);
    Ok(format!("{time:?}"))
}

/// Pauses all machines. That makes long timers expire, without the cost of hours of heartbeats.
pub fn hibernate(world: &World, time: Duration) {
    let (nodes, _hibernation) = (world.site.existing(), world.hibernation.lock());
    nodes.iter().for_each(|node| node.machine.set_paused(true));
    sleep(time);
    nodes.iter().for_each(|node| node.machine.set_paused(false));
    world.ledger().resumed_at = now();
}
