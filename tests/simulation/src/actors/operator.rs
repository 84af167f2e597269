//! The operator, who runs only the commands that `status` and `recover` print.
//!
//! Advice has conditions, such as "if it is lost for good". The operator knows the state of the
//! machines, and so judges those by the command alone.

use std::{
    collections::BTreeSet,
    fs, io,
    thread::{self, sleep},
    time::Duration,
};

use mailrook_simulated_os::now;
use serde_json::{Value, json};

use super::{PASSWORD, Turn, hibernate};
use crate::{
    checker::{Circumstance, Exception},
    report::fixed_words,
    world::{
        config::BACKUP_KEY,
        program::{self, run_for},
        site::{Node, Power},
    },
};

/// Number of times that the operator looks at `status` before giving up; twice that while commands succeed.
const ROUNDS_MAX: usize = 16;

/// Round from which the operator also runs commands that give something up.
const ROUND_OF_LAST_RESORT: usize = 9;

/// Time that the operator allows for a `status`.
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);

/// Follows the advice a few times, while faults may go on.
pub fn visit(turn: &mut Turn) -> io::Result<String> {
    sleep(Duration::from_secs(turn.chance.range(2, 10)));
    let mut operator = Operator { turn, failed: BTreeSet::new(), round: 0, is_healing: false };
    while operator.round < 2 && operator.act(&operator.complaints()) {
        operator.round += 1;
        sleep(Duration::from_secs(3));
    }
    Ok(String::new())
}

/// Follows the advice until all is well on every node.
///
/// # Errors
/// Quotes the problems that remain.
pub fn heal(turn: &mut Turn) -> io::Result<()> {
    let mut operator = Operator { turn, failed: BTreeSet::new(), round: 0, is_healing: true };
    let mut has_acted = false;
    loop {
        sleep(Duration::from_secs(4));
        let complaints = operator.complaints();
        let world = operator.turn.world;
        if complaints.is_empty() && world.site.existing().len() >= world.plan.nodes {
            return Ok(());
        }
        operator.round += 1;
        if operator.round >= ROUNDS_MAX * (1 + usize::from(has_acted)) {
            let lines = complaints.iter().map(|(node, text)| format!("{}: {text}", node.name()));
            return Err(io::Error::other(Vec::from_iter(lines).join("\n")));
        }
        has_acted = operator.act(&complaints);
        if !has_acted {
            operator.replace_machine(&complaints);
            // Some problems are reported for a while, and some repairs begin only after a delay.
            if operator.round >= 3 {
                hibernate(world, Duration::from_secs(60) * operator.round as u32);
                // The pause causes elections, after which background jobs retry.
                let is_late = operator.round > ROUND_OF_LAST_RESORT;
                sleep(Duration::from_secs(if is_late { 30 } else { 4 }));
                for line in complaints.iter().flat_map(|(_, text)| text.lines()) {
                    world.reach(&format!("operator waits: {}", fixed_words(line)));
                }
            }
        }
    }
}

/// Gives an account a password again. A merge does not bring back new ones.
pub fn reset_password(turn: &Turn) -> io::Result<()> {
    turn.world.ledger().accounts[turn.account].password = PASSWORD.to_owned();
    let request = json!({"address": turn.address(), "name": "main", "password": PASSWORD});
    let reset = program::call(&turn.node, "password-set", &request).checked();
    let request =
        json!({"address": turn.address(), "name": "main", "password": PASSWORD, "scopes": []});
    reset.or_else(|_| program::call(&turn.node, "password-add", &request).checked()).map(drop)
}

/// Returns the arguments of each command in a text.
fn advised_commands(text: &str) -> Vec<String> {
    let command = |rest: &str| {
        let line = rest.split(['`', '\n']).next().unwrap_or_default();
        line.split(". ").next().unwrap_or_default().trim_end_matches('.').to_owned()
    };
    text.split("mailrook ").skip(1).map(command).collect()
}

/// Adds the option that a command's refusal asks for.
fn amended(command: &str, refusal: &str) -> Option<String> {
    match refusal.split_once("add --lost ") {
        Some((_, rest)) => {
            let key = if command.contains("--key") { " --key" } else { "" };
            Some(format!("recover --lost {}{key}", rest.split([' ', '.']).next()?))
        }
        None if refusal.contains("cannot go on alone") && refusal.contains("Add --key") => {
            Some(format!("{command} --key"))
        }
        None => (command.starts_with("node replace") && refusal.contains("--force"))
            .then(|| command.replace("--yes", "--force")),
    }
}

fn keep(node: Node) -> String {
    format!(" --keep {}", node.name())
}

struct Operator<'a> {
    turn: &'a mut Turn,
    /// Commands that have not helped, with their nodes.
    failed: BTreeSet<(usize, String)>,
    round: usize,
    /// True if all faults have ended.
    is_healing: bool,
}

impl Operator<'_> {
    /// Returns what each node that has a problem says.
    fn complaints(&self) -> Vec<(Node, String)> {
        let site = &self.turn.world.site;
        let complaint = |node: Node| match run_for(&node, "status --json", STATUS_TIMEOUT).json() {
            Ok(status) => {
                let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
                let problems = status["problems"].as_array().into_iter().flatten();
                let mut lines = Vec::from_iter(
                    problems.map(|it| format!("{} {}", text(&it["found"]), text(&it["advice"]))),
                );
                let waits = |it: &mut String| it.contains("the account that scheduled the message");
                if lines.extract_if(.., waits).count() > 0 {
                    self.turn.world.ledger().exceptions.insert(Exception::ScheduledMailWaits);
                }
                (status["ready"] != true || !lines.is_empty()).then(|| (node, lines.join("\n")))
            }
            Err(error) => Some((node, format!("{error}\n{}", site.last_words(node)))),
        };
        let asked = site.running();
        let complaints = Vec::from_iter(asked.iter().copied().filter_map(complaint));
        if complaints.is_empty() && asked.len() >= self.turn.world.plan.nodes {
            self.turn.world.ledger().note_health();
        }
        complaints
    }

    /// Runs the first command that applies and works. Returns false if there is none.
    fn act(&mut self, complaints: &[(Node, String)]) -> bool {
        let (earlier, later) = complaints.split_at(self.turn.chance.index(complaints.len()));
        if self.round.is_multiple_of(4) {
            self.failed.clear();
        }
        self.wipe_refused_node(complaints)
            || self.restart_crashed_nodes(complaints)
            || later.iter().chain(earlier).any(|(node, text)| self.follow(*node, text, 2))
    }

    /// Restarts the nodes whose crashes `status` reports until a clean restart.
    fn restart_crashed_nodes(&mut self, complaints: &[(Node, String)]) -> bool {
        let has_crashed = |node: &Node| {
            let problem = format!("The node {} has crashed", node.name());
            complaints.iter().any(|(_, text)| text.contains(&problem))
        };
        let node = self.turn.world.site.running().into_iter().find(has_crashed);
        node.is_some_and(|node| self.is_healing && self.run(node, "stop").is_success())
    }

    /// Stops and empties a node that the others refuse for good, as `status` advises.
    fn wipe_refused_node(&self, complaints: &[(Node, String)]) -> bool {
        let world = self.turn.world;
        let is_refused = |node: &Node| {
            let problems = ["declared lost, but is running", "recovered separately"];
            let problems = problems.map(|it| format!("{} was {it}", node.name()));
            complaints.iter().any(|(_, text)| problems.iter().any(|it| text.contains(it)))
        };
        let has_old_ca = complaints.iter().any(|(_, text)| text.contains("before a CA rotation"));
        let mut reverted = world.site.running();
        reverted.retain(|node| has_old_ca && world.ledger().reverted.contains(&node.index));
        let oldest = reverted.into_iter().min_by_key(|node| world.site.snapshot_time(*node));
        let refused = world.site.existing().into_iter().find(is_refused);
        let refused = refused.or(oldest.filter(|_| self.is_healing && self.round > 3));
        if let Some(node) = refused {
            world.tell(&format!("operator wipes {}", node.name()));
            world.destroy(node);
        }
        refused.is_some()
    }

    /// Follows the advice in `text`, and in the output of its commands down to `depth`.
    fn follow(&mut self, node: Node, text: &str, depth: usize) -> bool {
        let plan = format!("{}/data/recovery/plan", node.root());
        if text.contains(&format!("delete {plan}")) && fs::remove_file(plan).is_ok() {
            self.turn.world.tell(&format!("operator at {}: deletes the plan", node.name()));
            return true;
        }
        for advised in advised_commands(text) {
            let Some(command) = self.judge(node, &advised) else {
                continue;
            };
            if !self.failed.insert((node.index, command.clone())) {
                continue;
            }
            let output = self.run(node, &command);
            let again = amended(&command, &output.stderr).map(|it| format!("\nmailrook {it}"));
            let printed = [&output.stdout[..], &output.stderr, &again.unwrap_or_default()].concat();
            let has_followed = depth > 0 && self.follow(node, &printed, depth - 1);
            if output.is_success() || has_followed {
                return true;
            }
        }
        false
    }

    /// Returns the command to run, if the conditions of an advised one are met.
    fn judge(&mut self, node: Node, advised: &str) -> Option<String> {
        let (world, is_last_resort) = (self.turn.world, self.round >= ROUND_OF_LAST_RESORT);
        let power = |name: &str| world.site.power_of(name);
        let is_destroyed = |name: &str| power(name) == Some(Power::Destroyed);
        let words = Vec::from_iter(advised.split(' '));
        let after = |option: &str| words.iter().skip_while(|word| **word != option).nth(1).copied();
        let applies = match words[..] {
            ["recover", ..] => {
                let mut command = "recover --yes".to_owned();
                if let Some(lost) = after("--lost") {
                    // Only the node of a pair may return.
                    let is_away = |name| world.plan.nodes == 2 && power(name) == Some(Power::Off);
                    let names = Vec::from_iter(
                        lost.split(',').filter(|it| is_destroyed(it) || is_away(it)),
                    );
                    command +=
                        &format!(" --lost {}", Some(names.join(",")).filter(|it| !it.is_empty())?);
                }
                if words.contains(&"--keep") {
                    let is_split = world.site.running().len() == 2;
                    command += &is_split.then(|| keep(node))?;
                }
                if words.contains(&"--start-afresh") {
                    command += is_last_resort.then_some(" --start-afresh")?;
                }
                if words.contains(&"--key") && world.plan.has_backup {
                    command += &format!(" --key {BACKUP_KEY}");
                }
                return Some(command);
            }
            ["node", "replace", name, ..] => {
                // A reverted node that nothing has readmitted is as good as lost.
                let is_given_up = world.site.running_node(name).is_some_and(|it| {
                    is_last_resort
                        && world.plan.nodes > 2
                        && world.ledger().history.has_lost_data(it.index)
                });
                return (is_destroyed(name) || is_given_up).then(|| format!("{advised} --yes"));
            }
            ["queue", "release", "--reason", _] => {
                return self.is_healing.then(|| format!("{advised} --yes"));
            }
            ["backup", "create"] | ["cluster", "rewind-time"] | ["queue", "retry"] => {
                self.is_healing
            }
            ["status", "--clear-errors"] => self.is_healing,
            ["backup", "dismiss-rollback"] => is_last_resort,
            _ => false,
        };
        applies.then(|| advised.to_owned())
    }

    fn run(&mut self, node: Node, command: &str) -> program::Output {
        let (world, is_recovery) = (self.turn.world, command.starts_with("recover"));
        if is_recovery {
            self.turn.note(Circumstance::Recovery);
            world.ledger().history.fork_before(now());
        }
        let is_first_takeover = command.contains("--lost")
            && world.ledger().begin_takeover(node.index, world.plan.has_backup);
        let note_staleness = |output: &program::Output| {
            if output.stdout.contains("has not caught up") {
                world.ledger().stale_standby = Some(node.index);
            }
        };
        // The manual says to run an interrupted `recover` again.
        let is_interrupted = is_recovery && self.turn.chance.percent(15);
        if is_interrupted {
            let timeout = Duration::from_millis(self.turn.chance.range(0, 1_500));
            world
                .tell(&format!("operator at {}: {command}, killed after {timeout:?}", node.name()));
            note_staleness(&run_for(&node, command, timeout));
        }
        // A second operator may have the same idea.
        let other = self.turn.chance.pick(&world.site.running()).copied();
        let other = other.filter(|it| is_recovery && *it != node && self.turn.chance.percent(15));
        let second = other.map(|other| {
            let command = command.replace(&keep(node), &keep(other));
            world.tell(&format!("second operator at {}: {command}", other.name()));
            thread::spawn(move || program::run(&other, &command).is_success())
        });
        let output = program::run(&node, command);
        note_staleness(&output);
        let has_second_worked =
            second.is_some_and(|it| it.join().expect("a panic ends the real process"));
        if is_first_takeover && !is_interrupted && output.stderr.contains("Nothing was changed") {
            world.ledger().withdraw_takeover(node.index);
        }
        world.tell(&format!("operator at {}: {command}: {:?}", node.name(), output.exit));
        if output.is_success() || has_second_worked {
            let replaced =
                command.strip_prefix("node replace ").and_then(|it| it.split(' ').next());
            if let Some(node) = replaced.and_then(|name| world.site.running_node(name)) {
                world.destroy(node);
            }
            let mut ledger = world.ledger();
            ledger.history.choices += usize::from(is_recovery && command != "recover --yes");
            if ledger.history.choices > 1 {
                ledger.circumstances.insert(Circumstance::RepeatedRecovery);
            }
            let words =
                command.split(' ').filter(|word| !word.starts_with(['/', 'm']) && *word != "--yes");
            world.reach(&format!("operator: {}", Vec::from_iter(words).join(" ")));
        }
        output
    }

    /// Adds a machine in place of a destroyed one, as the emergency guide says.
    fn replace_machine(&mut self, complaints: &[(Node, String)]) {
        let world = self.turn.world;
        let existing = world.site.existing();
        let is_advised = complaints.iter().all(|(_, text)| text.contains("`mailrook node token`"));
        match existing.first() {
            None => {
                let node = world.install_node();
                self.run(node, &format!("recover --yes --key {BACKUP_KEY}"));
                world.site.start(node);
            }
            Some(member) if existing.len() < world.plan.nodes && (is_advised || self.round > 3) => {
                let joined = world.join_node(*member).map(|node| node.name());
                world.tell(&format!("operator joins a new node: {joined:?}"));
            }
            Some(_) => {}
        }
    }
}
