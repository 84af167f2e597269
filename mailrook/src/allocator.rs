//! Options of jemalloc for small nodes.
//!
//! By default, each of four arenas per core keeps freed buffers below 8 MiB for ten seconds. That
//! adds 100 MiB to the peak of three concurrent 25 MB deliveries (measured). jemalloc reads its
//! options before `main`, and changing them later would need `unsafe`.

use std::{env, os::unix::process::CommandExt, process::Command};

const OPTIONS_VARIABLE: &str = "_RJEM_MALLOC_CONF";
const SMALL_NODE_OPTIONS: &str = "narenas:1,dirty_decay_ms:1000";

/// Budget from which a node can afford the default options, which scale better across cores.
const DEFAULT_OPTIONS_BUDGET_MIN: u64 = 1 << 30;

/// Executes the program again, in the same process, if `budget` calls for other options and none are
/// set yet.
///
/// # Errors
/// A failed `exec` is fatal, because it has already reset the handling of SIGPIPE.
pub fn fit_to_budget(budget: u64) -> Result<(), String> {
    if budget >= DEFAULT_OPTIONS_BUDGET_MIN || env::var_os(OPTIONS_VARIABLE).is_some() {
        return Ok(());
    }
    let mut arguments = env::args_os();
    if let (Ok(program), Some(name)) = (env::current_exe(), arguments.next()) {
        let error = Command::new(program)
            .arg0(name)
            .args(arguments)
            .env(OPTIONS_VARIABLE, SMALL_NODE_OPTIONS)
            .exec();
        return Err(format!(
            "cannot restart with the allocator options for small nodes: {error}; set \
             {OPTIONS_VARIABLE}={SMALL_NODE_OPTIONS} in the environment"
        ));
    }
    Ok(())
}
