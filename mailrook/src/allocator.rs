//! Allocator options for small nodes.
//!
//! By default, each of jemalloc's arenas keeps freed buffers below 8 MiB for ten seconds. That
//! adds 100 MiB to the peak of three concurrent 25 MB deliveries (measured). jemalloc reads its
//! options before `main`, and changing them later would need `unsafe`.
//!
//! RocksDB allocates with glibc, whose eight arenas per core cannot reuse each other's free space.
//! As cached blocks turn over, that space grows to two thirds of the memory in use (measured).

use std::{env, os::unix::process::CommandExt, process::Command};

const OPTIONS_VARIABLE: &str = "_RJEM_MALLOC_CONF";
const SMALL_NODE_OPTIONS: &str = "narenas:1,dirty_decay_ms:1000";
/// See mallopt(3).
const GLIBC_ARENAS_VARIABLE: &str = "MALLOC_ARENA_MAX";

/// Budget from which a node can afford the default options, which scale better across cores.
const DEFAULT_OPTIONS_BUDGET_MIN: u64 = 1 << 30;

/// Executes the program again, in the same process, if `budget` calls for other options. Options in
/// the environment take precedence.
///
/// # Errors
/// A failed `exec` is fatal, because it has already reset the handling of SIGPIPE.
pub fn fit_to_budget(budget: u64) -> Result<(), String> {
    let given = env::var(OPTIONS_VARIABLE).unwrap_or_default();
    if budget >= DEFAULT_OPTIONS_BUDGET_MIN || given.starts_with(SMALL_NODE_OPTIONS) {
        return Ok(());
    }
    let options = format!("{SMALL_NODE_OPTIONS},{given}");
    let arenas = env::var_os(GLIBC_ARENAS_VARIABLE).unwrap_or_else(|| "1".into());
    let mut arguments = env::args_os();
    if let (Ok(program), Some(name)) = (env::current_exe(), arguments.next()) {
        let error = Command::new(program)
            .arg0(name)
            .args(arguments)
            .env(OPTIONS_VARIABLE, options.trim_end_matches(','))
            .env(GLIBC_ARENAS_VARIABLE, arenas)
            .exec();
        return Err(format!(
            "cannot restart with the allocator options for small nodes: {error}; set \
             {OPTIONS_VARIABLE}={SMALL_NODE_OPTIONS} and {GLIBC_ARENAS_VARIABLE}=1 in the environment"
        ));
    }
    Ok(())
}
