//! The benchmark: the same loads on Postfix with Dovecot and on Mailrook, in turn, in one run.
//!
//! Rules: A B A B A B and medians; fsync on for both; TLS on both or neither; the peer's best
//! setup counts; the load generator's own processor time is printed, to show when it was the limit;
//! the machine is named. A load that fills mailboxes starts every server afresh in every round.
//! A setup of the peer that is clearly behind another in every row skips the remaining rounds.
//!
//! Measurements of a cluster alone have a file for each promise, with its table: `fail_over`,
//! `survive` (sessions), `come_back` (mail programs whose own node is lost), `proxy` (access through
//! another node, idle connections), `moves` (mailboxes between shards) and `growth` (cost of a node
//! as the cluster grows). `size` measures one server as its mailboxes and its directory
//! grow, `backup` what backups and restores cost, `migration` moving in from Dovecot, `jmap`
//! JMAP beside Cyrus, and `ldap` syncs and logins with slapd. `instructions` counts the server's
//! instructions per operation, which do not depend on the machine's load. `calibration` compares
//! the generated mail with real mail. `overload` measures quiet users beside heavy loads, and
//! `spam` the accuracy of the spam filter. `links` measures commands between distant nodes, and
//! `full_text` the search index beside Xapian. `soak` runs a cluster for long, and a large shard
//! through its upkeep. `cold` measures the cold tier.
//!
//! *Architecture Invariant:* no crate depends on this one, and it shares no code with the crates that
//! it measures. Tools that tests also need belong in `mailrook-tests`.

mod backup;
mod body_reads;
mod calibration;
mod callgrind;
mod catch_up;
mod cluster;
mod cold;
mod come_back;
mod delivery_rates;
mod expunge;
mod fail_over;
mod full_text;
mod growth;
mod header;
mod instructions;
mod jmap;
mod latency;
mod ldap;
mod leaders;
mod links;
pub mod loads;
mod mail_sets;
mod marked_mail;
mod migration;
mod moves;
mod outgoing;
mod overload;
mod pair;
mod proxy;
mod sample;
mod scrub;
mod search_index;
mod senders;
mod size;
mod soak;
mod spam;
mod storage;
mod stored_mail;
mod survive;
mod system;
mod table;
mod trace;
mod training;
mod xapian;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use mailrook_tests::peer::install;

pub use backup::{BACKUP_PARTS, BackupOptions, measure_backups};
pub use calibration::check_corpus;
pub use catch_up::measure_catch_up;
pub use cluster::{Bursts, cluster_table, measure_bursts, measure_idle};
pub use cold::measure_cold_tier;
pub use come_back::{FrontEndLoss, StandStill, come_back_table, measure_come_back};
pub use expunge::measure_expunge;
pub use fail_over::{Event, Interruptions, fail_over_table, measure_fail_over};
pub use full_text::{FullTextOptions, measure_full_text};
pub use growth::{ClusterCost, NodeCost, PhaseCost, SIZES, growth_table, measure_growth};
pub use instructions::measure_instructions;
pub use jmap::{JmapOptions, measure_jmap};
pub use latency::measure_latency;
pub use ldap::measure_ldap;
pub use links::measure_links;
pub use moves::{Moves, measure_moves, moves_table};
pub use outgoing::{PARTS, measure_outgoing};
pub use overload::{OverloadOptions, measure_overload};
pub use pair::{measure_pair, measure_pair_failover};
pub use proxy::{
    IdleConnections, Ways, idle_connections_table, measure_idle_connections, measure_ways,
    ways_table,
};
pub use sample::{Better, Meter, Metric, Reading, Sample, median};
pub use scrub::measure_scrub;
pub use size::{SIZE_PARTS, SizeOptions, measure_size};
pub use soak::{run_soak, run_upkeep};
pub use spam::measure_spam;
pub use stored_mail::{measure_garbage_collection, measure_start_up};
pub use survive::{Blow, Stalls, Work, measure_survival, survival_table};
pub use system::{Kind, System};
pub use table::{Row, json, markdown};
pub use trace::measure_trace;

use loads::{Fresh, Load};

/// Options of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// Names of loads; empty for those of the main table.
    pub only: Vec<String>,
    /// Does a tenth of the work: this checks that a load runs, and not its speed.
    pub quick: bool,
    /// Leaves Mailrook out.
    pub peer_only: bool,
    /// Leaves the peer out.
    pub mailrook_only: bool,
    /// Variants of the peer to measure. A load that has none of them measures all of its own.
    pub peers: Vec<Kind>,
    /// Another Mailrook binary to measure in turn.
    pub baseline: Option<PathBuf>,
    /// Number of rounds.
    pub rounds: usize,
    /// Folder for the servers' data.
    pub folder: PathBuf,
}

/// Name and description of every load.
pub fn list_loads() -> impl Iterator<Item = (&'static str, &'static str)> {
    let migrations = migration::ALL.iter().map(|load| (load.name, load.what));
    loads::ALL.iter().map(|load| (load.name, load.what)).chain(migrations)
}

/// Runs the loads, and adds their results to `rows`. A failed load does not stop the others, and
/// is named in the error.
pub fn run(options: &Options, rows: &mut Vec<Row>, progress: &mut dyn Write) -> io::Result<()> {
    let names: Vec<_> = list_loads().map(|(name, _)| name).collect();
    let chosen = match &options.only[..] {
        [] => loads::MAIN.to_vec(),
        only => only.iter().map(String::as_str).collect(),
    };
    if let Some(unknown) = chosen.iter().find(|name| !names.contains(name)) {
        return Err(io::Error::other(format!(
            "no load `{unknown}`; there are {}",
            names.join(", ")
        )));
    }
    check_baseline(options)?;
    if !options.mailrook_only {
        install()?;
    }
    let mut failures = Vec::new();
    for name in chosen {
        let (begin, first_row) = (Instant::now(), rows.len());
        let result = match run_load(name, options, rows, progress) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                writeln!(progress, "{error}; repeating the load once")?;
                run_load(name, options, rows, progress)
            }
            other => other,
        };
        match result {
            Ok(()) => {
                writeln!(progress, "{name}: took {} s", begin.elapsed().as_secs())?;
                // These rows survive a run that is stopped early.
                writeln!(progress, "{}", markdown(&rows[first_row..], options.rounds))?;
            }
            Err(error) => {
                writeln!(progress, "{name} failed: {error}")?;
                failures.push(name);
            }
        }
    }
    if !failures.is_empty() {
        return Err(io::Error::other(format!("failed loads: {}", failures.join(", "))));
    }
    Ok(())
}

fn run_load(
    name: &str,
    options: &Options,
    rows: &mut Vec<Row>,
    progress: &mut dyn Write,
) -> io::Result<()> {
    let is_single = options.only.is_empty() && loads::LONG.contains(&name);
    let options =
        &Options { rounds: if is_single { 1 } else { options.rounds }, ..options.clone() };
    if let Some(load) = loads::ALL.iter().find(|load| load.name == name) {
        let kinds = kinds_of(load, options);
        let samples = match load.fresh {
            Fresh::EachRound => fresh_each_round(load, &kinds, options.rounds, options, progress)?,
            Fresh::SingleRound => fresh_each_round(load, &kinds, 1, options, progress)?,
            Fresh::Once => prepared_once(load, &kinds, options, progress)?,
        };
        table::collect(load.name, load.own, samples, rows);
    } else if let Some(load) = migration::ALL.iter().find(|load| load.name == name) {
        table::collect(load.name, Kind::Mailrook, (load.run)(options)?, rows);
    }
    Ok(())
}

fn check_baseline(options: &Options) -> io::Result<()> {
    if let Some(missing) = options.baseline.as_ref().filter(|path| !path.is_file()) {
        return Err(io::Error::other(format!("no baseline binary at {}", missing.display())));
    }
    Ok(())
}

/// Servers that run a load, in turn.
fn kinds_of(load: &Load, options: &Options) -> Vec<Kind> {
    let mut kinds = load.peers.to_vec();
    if options.mailrook_only {
        kinds.clear();
    } else if kinds.iter().any(|kind| options.peers.contains(kind)) {
        kinds.retain(|kind| options.peers.contains(kind));
    }
    if !options.peer_only {
        kinds.push(load.own);
        kinds.extend(options.baseline.is_some().then_some(Kind::Baseline));
    }
    kinds
}

fn start(load: &Load, kind: Kind, options: &Options) -> io::Result<System> {
    let folder = folder_of(options, kind);
    let started = match kind {
        Kind::Baseline => System::start(load.own, &folder, load.accounts, options.baseline.clone()),
        _ => System::start(kind, &folder, load.accounts, None),
    };
    started.map_err(|e| said(load, kind, e))
}

type Measured = Vec<(Kind, Sample)>;

fn fresh_each_round(
    load: &Load,
    kinds: &[Kind],
    rounds: usize,
    options: &Options,
    progress: &mut dyn Write,
) -> io::Result<Measured> {
    let mut measured = Vec::new();
    for round in 1..=rounds {
        for &kind in kinds {
            if table::is_outclassed(kind, load.peers, &measured) {
                continue;
            }
            let folder = folder_of(options, kind);
            let mut system = start(load, kind, options)?;
            measure(load, kind, round, &mut system, options, progress, &mut measured)?;
            drop(system);
            fs::remove_dir_all(&folder)?;
        }
    }
    Ok(measured)
}

fn prepared_once(
    load: &Load,
    kinds: &[Kind],
    options: &Options,
    progress: &mut dyn Write,
) -> io::Result<Measured> {
    let mut measured = Vec::new();
    let mut systems = Vec::new();
    for &kind in kinds {
        writeln!(progress, "{}: filling the mailboxes of {}", load.name, kind.name())?;
        let mut system = start(load, kind, options)?;
        (load.prepare)(&mut system, options.quick).map_err(|e| said(load, kind, e))?;
        systems.push((kind, system));
    }
    // One server's compactions and write-back must not slow another's round.
    for (_, system) in &systems {
        system.await_index()?;
        sample::settle(&system.processes());
    }
    rustix::fs::syncfs(fs::File::open(&options.folder)?)?;
    for round in 1..=options.rounds {
        for (kind, system) in &mut systems {
            if table::is_outclassed(*kind, load.peers, &measured) {
                continue;
            }
            measure(load, *kind, round, system, options, progress, &mut measured)?;
        }
    }
    for (kind, system) in systems {
        drop(system);
        fs::remove_dir_all(folder_of(options, kind))?;
    }
    Ok(measured)
}

fn measure(
    load: &Load,
    kind: Kind,
    round: usize,
    system: &mut System,
    options: &Options,
    progress: &mut dyn Write,
    measured: &mut Measured,
) -> io::Result<()> {
    for sample in
        (load.run)(system, options.quick, round as u64).map_err(|e| said(load, kind, e))?
    {
        let (value, unit) = (sample.value, sample.metric.unit);
        writeln!(
            progress,
            "{}, round {round}, {}: {value:.2} {unit}",
            sample.metric.name,
            kind.name()
        )?;
        measured.push((kind, sample));
    }
    Ok(())
}

fn folder_of(options: &Options, kind: Kind) -> PathBuf {
    Path::new(&options.folder).join(kind.name().replace([' ', ','], ""))
}

fn said(load: &Load, kind: Kind, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{} on {}: {error}", load.name, kind.name()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn main_table_names_existing_loads() {
        for main in loads::MAIN.iter().chain(loads::LONG) {
            assert!(list_loads().any(|(name, _)| name == *main), "{main}");
        }
    }

    #[test]
    #[ignore = "needs --long"]
    fn loads_with_special_setups_run_on_both_servers() {
        let folder = tempfile::tempdir().unwrap();
        // Dovecot's unprivileged processes must be able to enter it.
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let options = Options {
            only: ["single-reads", "slow-disk", "tls", "idle", "disk"].map(String::from).into(),
            quick: true,
            peer_only: false,
            mailrook_only: false,
            peers: Vec::new(),
            baseline: None,
            rounds: 1,
            folder: folder.path().to_owned(),
        };
        let (mut rows, mut output) = (Vec::new(), io::stderr());
        run(&options, &mut rows, &mut output).unwrap();
        writeln!(output, "{}", markdown(&rows, 1)).unwrap();
        assert_eq!(rows.iter().filter(|row| row.ratio().is_some()).count(), 11);
    }
}
