//! Tests of a whole node with a toy state machine.

mod admission;
mod basics;
mod blocked_apply;
mod catch_up;
mod closing;
mod cluster;
mod crash;
mod damage;
mod damaged_tables;
mod data_dirs;
mod degraded;
mod export;
mod fence;
mod full_disk;
mod garbage;
mod hand_over;
mod import;
mod large_commands;
mod log;
mod log_consistency;
mod machine;
mod opening;
mod power;
mod read_barrier;
mod recover;
mod repair;
mod replay;
mod scrub;
mod shutdown_purge;
#[path = "../../../../transport/tests/tls_network/slow_clock.rs"]
mod slow_clock;
mod space;
mod test_cluster;

use std::path::Path;

use machine::machines;

use super::{Node, NodeEnvironment, NodeOpenError, NodeOptions, StateMachineFactory};

/// Options with limits so small that new files, flushes and compactions happen within a test.
fn options(dir: &Path) -> NodeOptions {
    NodeOptions {
        first_shards: 2,
        block_cache_bytes: 8 << 20,
        write_buffer_bytes: 8 << 20,
        log_cache_bytes: 1 << 20,
        log_bytes_max: 8 << 20,
        disk_reserve_bytes: 0,
        ..NodeOptions::new(dir)
    }
}

/// Environment with small log files, and otherwise as in production.
fn parts() -> NodeEnvironment {
    NodeEnvironment { log_file_bytes: Some(1 << 20), ..NodeEnvironment::default() }
}

pub(super) async fn start(dir: &Path) -> Node {
    try_start(dir).await.unwrap()
}

async fn try_start(dir: &Path) -> Result<Node, NodeOpenError> {
    opening::open(options(dir), machines(), parts()).await
}
