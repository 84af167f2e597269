//! The benchmark: the same loads on Postfix with Dovecot and on Mailrook, in turn, in one run.
//!
//! Rules: A B A B A B and medians; fsync on for both; no TLS on either; the better of maildir and
//! mdbox counts; the load generator's own processor time is printed, to show when it was the limit;
//! the machine is named. A load that fills mailboxes starts every server afresh in every round.
//!
//! Measurements of a cluster alone have a file for each promise, with its table: `fail_over`,
//! `survive` (sessions), `come_back` (mail programs whose own node is lost), `proxy` (access through
//! another node, idle connections), `moves` (mailboxes between shards) and `growth` (cost of a node
//! as the cluster grows). `size` measures one server as its mailboxes and its directory
//! grow, `backup` what backups and restores cost, `migration` moving in from Dovecot, `jmap`
//! JMAP beside Cyrus, and `ldap` syncs and logins with slapd.

mod backup;
mod catch_up;
mod cluster;
mod come_back;
mod fail_over;
mod filled_cluster;
mod growth;
mod jmap;
mod latency;
mod ldap;
pub mod loads;
mod migration;
mod moves;
mod outgoing;
mod peer;
mod proxy;
mod sample;
mod scrub;
mod size;
mod stored_mail;
mod survive;
mod system;
mod table;
mod trace;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub use backup::{BACKUP_PARTS, BackupOptions, measure_backups};
pub use catch_up::measure_catch_up;
pub use cluster::{Bursts, cluster_table, measure_bursts, measure_idle};
pub use come_back::{FrontEndLoss, StandStill, come_back_table, measure_come_back};
pub use fail_over::{Event, Interruptions, fail_over_table, measure_fail_over};
pub use filled_cluster::{Delivered, DeliveryRates, FilledCluster};
pub use growth::{ClusterCost, NodeCost, PhaseCost, SIZES, growth_table, measure_growth};
pub use jmap::{JmapOptions, measure_jmap};
pub use latency::measure_latency;
pub use ldap::measure_ldap;
pub use migration::{MIGRATION_PARTS, measure_migration};
pub use moves::{Moves, measure_moves, moves_table};
pub use outgoing::{PARTS, measure_outgoing};
pub(crate) use peer::{MAIL_UID, certificates, run_command, uid_of, unpack_packages};
pub use peer::{Peer, PeerOptions, install};
pub use proxy::{
    IdleConnections, Ways, idle_connections_table, measure_idle_connections, measure_ways,
    ways_table,
};
pub use sample::{Better, Meter, Metric, Reading, Sample, in_parallel, median};
pub use scrub::measure_scrub;
pub use size::{SIZE_PARTS, SizeOptions, measure_size};
pub use stored_mail::{measure_garbage_collection, measure_start_up};
pub use survive::{Blow, Stalls, Work, measure_survival, survival_table};
pub use system::{Kind, System, disk_bytes};
pub use table::{Row, json, markdown};
pub use trace::measure_trace;

use loads::{Fresh, Load};

/// Options of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// Names of loads; empty for all.
    pub only: Vec<String>,
    /// Does a tenth of the work: this checks that a load runs, and not its speed.
    pub quick: bool,
    /// Leaves Mailrook out.
    pub peer_only: bool,
    /// Leaves the peer out.
    pub mailrook_only: bool,
    /// Number of rounds.
    pub rounds: usize,
    /// Folder for the servers' data.
    pub folder: PathBuf,
}

/// Runs the loads; returns all results in order.
pub fn run(options: &Options, progress: &mut dyn Write) -> io::Result<Vec<Row>> {
    let chosen: Vec<&Load> = loads::ALL
        .iter()
        .filter(|l| options.only.is_empty() || options.only.iter().any(|n| n == l.name))
        .collect();
    if let Some(unknown) = options
        .only
        .iter()
        .find(|n| loads::ALL.iter().all(|l| l.name != n.as_str()))
    {
        let names: Vec<_> = loads::ALL.iter().map(|l| l.name).collect();
        return Err(io::Error::other(format!(
            "no load `{unknown}`; there are {}",
            names.join(", ")
        )));
    }
    if !options.mailrook_only {
        install()?;
    }
    let mut rows = Vec::new();
    for load in chosen {
        let mut kinds: Vec<Kind> = if options.mailrook_only {
            Vec::new()
        } else {
            load.peers.to_vec()
        };
        if !options.peer_only {
            kinds.push(load.own);
        }
        let samples = match load.fresh {
            Fresh::EachRound => fresh_each_round(load, &kinds, options, progress)?,
            Fresh::Once => prepared_once(load, &kinds, options, progress)?,
        };
        table::collect(load.name, load.own, samples, &mut rows);
    }
    Ok(rows)
}

type Measured = Vec<(Kind, Sample)>;

fn fresh_each_round(
    load: &Load,
    kinds: &[Kind],
    options: &Options,
    progress: &mut dyn Write,
) -> io::Result<Measured> {
    let mut measured = Vec::new();
    for round in 1..=options.rounds {
        for &kind in kinds {
            let folder = folder_of(options, kind);
            let mut system = System::start(kind, &folder).map_err(|e| said(load, kind, e))?;
            measure(
                load,
                kind,
                round,
                &mut system,
                options,
                progress,
                &mut measured,
            )?;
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
        writeln!(
            progress,
            "{}: filling the mailboxes of {}",
            load.name,
            kind.name()
        )?;
        let mut system =
            System::start(kind, &folder_of(options, kind)).map_err(|e| said(load, kind, e))?;
        (load.prepare)(&mut system, options.quick).map_err(|e| said(load, kind, e))?;
        systems.push((kind, system));
    }
    for round in 1..=options.rounds {
        for (kind, system) in &mut systems {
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
    io::Error::new(
        error.kind(),
        format!("{} on {}: {error}", load.name, kind.name()),
    )
}
