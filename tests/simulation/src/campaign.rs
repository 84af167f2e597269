//! Runs seeds on all cores, and reports what they have found and reached.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read, Write},
    path::Path,
    thread,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;

use crate::{
    Arguments,
    actors::{ADMIN_ACTIONS, CLIENT_ACTIONS, FAULTS},
    checker::Violation,
    child, error_at, expected, plan,
    report::Report,
    shrink::shrink,
};

/// Number of seeds if neither a number nor a time is given.
const DEFAULT_SEEDS: u64 = 20;

/// Number of seeds within which `--having` must match.
const SEEDS_TRIED: usize = 10_000;

/// Number of seeds between two reports of progress.
const PROGRESS_SEEDS: usize = 50;

/// Runs one seed, and prints its events. Returns false if it fails unexpectedly.
pub fn run_one(seed: u64, arguments: &Arguments) -> io::Result<bool> {
    let log = arguments.log_of(seed)?;
    let report = child::spawn(seed, arguments.events.as_deref(), 0, log.as_deref())?;
    println!("{:?}\n{}", plan::site(seed), report.story.join("\n"));
    let (switches, digest) = report.schedule;
    println!("{switches} context switches, with the digest {digest:016x}");
    report.violations.iter().for_each(|violation| print_violation(seed, violation));
    if unexpected(&report).is_none() {
        println!("Seed {seed} passes.");
    }
    let shrinks = if arguments.events.is_none() { arguments.shrink } else { 0 };
    explain(seed, &report, shrinks)
}

/// Runs many seeds. Returns false if one fails unexpectedly.
pub fn run_many(arguments: &Arguments) -> io::Result<bool> {
    let open = |path: &Path| open_results(path).map_err(|error| error_at(path, error));
    let (file, reports) = arguments.resume.as_deref().map(open).transpose()?.unzip();
    let reports = Mutex::new(reports.unwrap_or_default());
    let random = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() * 1_000;
    let first = arguments.first.or(reports.lock().keys().next().copied()).unwrap_or(random);
    let count =
        arguments.seeds.unwrap_or(if arguments.hours.is_some() { u64::MAX } else { DEFAULT_SEEDS });
    let is_wanted = |seed: &u64| plan::matches(*seed, &arguments.having);
    if !(first..).take(SEEDS_TRIED).any(|seed| is_wanted(&seed)) {
        return Err(io::Error::other(format!("--having matches none of {SEEDS_TRIED} seeds")));
    }
    let (seeds, began, resumed) = (
        Mutex::new((first..).filter(is_wanted).take(count as usize)),
        Instant::now(),
        reports.lock().len(),
    );
    println!("Seeds from {first} on");
    let work = |core| {
        while arguments.hours.is_none_or(|limit| began.elapsed() < limit) {
            let Some(seed) = seeds.lock().find(|seed| !reports.lock().contains_key(seed)) else {
                break;
            };
            let log = arguments.log_of(seed)?;
            let report =
                Report { story: Vec::new(), ..child::spawn(seed, None, core, log.as_deref())? };
            log.filter(|_| report.violations.is_empty()).map(fs::remove_file).transpose()?;
            let mut reports = reports.lock();
            report.violations.iter().for_each(|violation| print_violation(seed, violation));
            if let Some(mut file) = file.as_ref() {
                file.write_all((serde_json::to_string(&(seed, &report))? + "\n").as_bytes())?;
            }
            reports.insert(seed, report);
            if reports.len().is_multiple_of(PROGRESS_SEEDS) {
                println!("{} seeds so far", reports.len());
            }
        }
        io::Result::Ok(())
    };
    thread::scope(|scope| {
        let cores = thread::available_parallelism()?.get();
        let workers = Vec::from_iter((0..cores).map(|core| scope.spawn(move || work(core))));
        workers.into_iter().try_for_each(|worker| worker.join().expect("no worker panics"))
    })?;
    let reports = reports.into_inner();
    print_coverage(&reports);
    let rate = (reports.len() - resumed) as f64 * 3_600.0 / began.elapsed().as_secs_f64();
    let failed = Vec::from_iter(reports.iter().filter(|(_, report)| unexpected(report).is_some()));
    let failed_seeds = Vec::from_iter(failed.iter().map(|(seed, _)| seed));
    println!("{} seeds, {rate:.0} an hour; failed: {failed_seeds:?}", reports.len());
    failed.first().map_or(Ok(true), |(seed, report)| explain(**seed, report, arguments.shrink))
}

/// Opens a file of results for appending, and reads those of earlier runs. A line that an
/// interruption has cut short is removed.
fn open_results(path: &Path) -> io::Result<(File, BTreeMap<u64, Report>)> {
    let mut file = File::options().read(true).append(true).create(true).open(path)?;
    let mut text = String::new();
    file.read_to_string(&mut text)?;
    let (whole, last) = text.split_at(text.rfind('\n').map_or(0, |end| end + 1));
    let results: Option<_> =
        whole.lines().map(|line| serde_json::from_str::<(u64, Report)>(line).ok()).collect();
    let results = results.filter(|_| last.is_empty() || !whole.is_empty());
    let results = results.ok_or_else(|| io::Error::other("not a file of results"))?;
    file.set_len(whole.len() as u64)?;
    Ok((file, results))
}

fn unexpected(report: &Report) -> Option<&Violation> {
    report.violations.iter().find(|violation| expected::find(violation).is_none())
}

fn print_violation(seed: u64, violation: &Violation) {
    let Violation { rule, circumstances, seconds, description } = violation;
    let verdict = expected::find(violation)
        .map_or("FAILED".to_owned(), |it| format!("expected ({})", it.name));
    println!(
        "seed {seed}: {verdict}: {rule:?} at {seconds} s, after {circumstances:?}: {description}"
    );
}

/// Prints the shortest list of events that repeats an unexpected failure. Returns true if there is none.
fn explain(seed: u64, report: &Report, attempts: usize) -> io::Result<bool> {
    let Some(failure) = unexpected(report) else {
        return Ok(true);
    };
    if attempts == 0 {
        return Ok(false);
    }
    println!("Shrinking seed {seed}");
    let all = Vec::from_iter(0..plan::events(seed).len());
    let events = shrink(all, attempts, |events| {
        let report = child::spawn(seed, Some(events), 0, None)?;
        Ok(unexpected(&report).is_some_and(|violation| violation.rule == failure.rule))
    })?;
    let report = child::spawn(seed, Some(&events), 0, None)?;
    println!("{:?}\n{}", plan::site(seed), report.story.join("\n"));
    report.violations.iter().for_each(|violation| print_violation(seed, violation));
    let numbers = Vec::from_iter(events.iter().map(usize::to_string)).join(",");
    println!("Repeat with: ./mailrook-dev simulate {seed} --log DIR --events {numbers}");
    Ok(false)
}

/// Prints the number of seeds that have reached each action, command, exception and warning.
fn print_coverage(reports: &BTreeMap<u64, Report>) {
    let actions = [CLIENT_ACTIONS, ADMIN_ACTIONS, FAULTS].into_iter().flatten();
    let mut seeds =
        BTreeMap::from_iter(actions.map(|action| (format!("action: {}", action.name), 0)));
    for what in reports.values().flat_map(|report| report.reached.keys()) {
        *seeds.entry(what.clone()).or_default() += 1;
    }
    for (what, count) in seeds {
        println!("{count:7}  {what}");
    }
}
