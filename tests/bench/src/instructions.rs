//! Instructions per operation of the counted loads, beside those of a baseline binary.

use std::fs;
use std::io::{self, Write};
use std::time::Instant;

use mailrook_tests::harness::mailrook_bin;

use super::callgrind::{self, Count};
use super::loads::{COUNTED, CountedLoad};
use super::system::{ACCOUNTS, Kind, System};
use super::{Options, check_baseline, folder_of};

/// Counts the chosen loads, and returns their table.
pub fn measure_instructions(options: &Options, progress: &mut dyn Write) -> io::Result<String> {
    let names: Vec<&str> = COUNTED.iter().map(|load| load.name).collect();
    if let Some(unknown) = options.only.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(io::Error::other(format!(
            "no instruction count for `{unknown}`; choose from {}",
            names.join(", ")
        )));
    }
    check_baseline(options)?;
    callgrind::check_installed()?;
    writeln!(progress, "measuring {}", mailrook_bin()?.display())?;
    let mut table = String::from(if options.baseline.is_some() {
        "| load | operation | instructions | idle, subtracted | baseline | idle, subtracted | instructions / baseline |\n\
         |---|---|---|---|---|---|---|"
    } else {
        "| load | operation | instructions | idle, subtracted |\n|---|---|---|---|"
    });
    for load in COUNTED {
        if !options.only.is_empty() && !options.only.iter().any(|name| name == load.name) {
            continue;
        }
        let own = count(load, Kind::Mailrook, options, progress)?;
        table += &format!("\n| {} | {} | {} |", load.name, load.operation, cells(own));
        if options.baseline.is_some() {
            let baseline = count(load, Kind::Baseline, options, progress)?;
            let ratio = own.per_operation / baseline.per_operation;
            table += &format!(" {} | {ratio:.3} |", cells(baseline));
        }
    }
    Ok(table)
}

fn count(
    load: &CountedLoad,
    kind: Kind,
    options: &Options,
    progress: &mut dyn Write,
) -> io::Result<Count> {
    let (begin, folder) = (Instant::now(), folder_of(options, kind));
    let title = format!("{} on {}", load.name, kind.name());
    let profile = options.folder.join(format!("callgrind.out.{}.{}", load.name, kind.name()));
    let binary = options.baseline.clone().filter(|_| kind == Kind::Baseline);
    let mut system = System::start(kind, &folder, ACCOUNTS, binary)?;
    let counted = (load.count)(&mut system, options.quick, &profile);
    let node = system.node()?;
    let count = counted
        .map_err(|error| io::Error::other(format!("{title}: {error}\n{}", node.log_tail())))?;
    drop(system);
    fs::remove_dir_all(folder)?;
    let (instructions, seconds) = (count.per_operation, begin.elapsed().as_secs());
    writeln!(
        progress,
        "{title}: {instructions:.0} instructions per {}, took {seconds} s",
        load.operation
    )?;
    Ok(count)
}

fn cells(count: Count) -> String {
    format!("{:.0} | {:.1} %", count.per_operation, count.idle_share * 100.0)
}
