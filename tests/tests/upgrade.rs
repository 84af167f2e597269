//! Upgrade of three nodes from a released program to this one, one after the other, while mail
//! arrives and is read.
//!
//! `./mailrook-dev test --long` builds the released programs and keeps them in the cache.
//! `released.rs` shows that their data can be opened.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use mailrook_tests::cluster::{Clients, Cluster, ClusterOptions};
use mailrook_tests::harness::mailrook_bin;

/// Environment variable with the folder of released programs, each named by its commit.
const PROGRAMS: &str = "MAILROOK_RELEASED_PROGRAMS";

/// Highest feature level of the program under test.
const LEVEL_HIGHEST: u64 = 14;

fn released_program(commit: &str) -> Option<PathBuf> {
    let program = PathBuf::from(std::env::var_os(PROGRAMS)?).join(commit);
    program.is_file().then_some(program)
}

fn feature_level(cluster: &Cluster) -> u64 {
    let status = cluster.anyone().unwrap().ask(&["status"], "").unwrap();
    let level = &status["cluster"]["feature_level"];
    level.as_u64().unwrap_or_else(|| panic!("{status}"))
}

#[test]
#[ignore = "needs --long"]
fn cluster_of_release_fa0d0e2_is_upgraded_under_load() {
    upgrade_node_by_node("fa0d0e2");
}

#[test]
#[ignore = "needs --long"]
fn cluster_of_release_f856f89_is_upgraded_under_load() {
    upgrade_node_by_node("f856f89");
}

#[test]
#[ignore = "needs --long"]
fn cluster_of_release_0_2_0_is_upgraded_under_load() {
    upgrade_node_by_node("3f5eb1d");
}

fn upgrade_node_by_node(commit: &str) {
    let released = released_program(commit)
        .unwrap_or_else(|| panic!("[skip: no program of {commit}; `test --long` builds it]"));
    let mut cluster = Cluster::start(ClusterOptions {
        accounts: Clients::accounts_needed(),
        program: Some(released),
        ..ClusterOptions::default()
    })
    .unwrap();
    let (this, spaces) = (mailrook_bin().unwrap(), cluster.spaces());
    let mut clients = Clients::new(cluster.accounts(), 1, &spaces).unwrap();
    clients.pace();
    let before = feature_level(&cluster);
    let mut under_load = |cluster: &mut Cluster, change: &mut dyn FnMut(&mut Cluster)| {
        let (stop, begun) = (AtomicBool::new(false), clients.begun());
        let found = thread::scope(|scope| {
            let load = scope.spawn(|| clients.work(&spaces, &stop));
            begun.wait().unwrap();
            change(cluster);
            stop.store(true, Ordering::Relaxed);
            load.join().unwrap().unwrap()
        });
        assert_eq!(found, []);
        assert_eq!(clients.look(&spaces).unwrap(), []);
        cluster.verify().unwrap();
    };
    for number in cluster.numbers() {
        under_load(&mut cluster, &mut |cluster| {
            cluster.upgrade_node(number, &this).unwrap();
        });
        assert_eq!(feature_level(&cluster), before, "raised too early");
    }
    under_load(&mut cluster, &mut |cluster| {
        let upgrade = ["cluster", "upgrade"];
        let raised = cluster.anyone().unwrap().ask(&upgrade, "");
        // The command is refused if the release already has the highest level.
        assert_eq!(raised.is_ok(), before < LEVEL_HIGHEST, "{raised:?}");
    });
    assert_eq!(feature_level(&cluster), LEVEL_HIGHEST);
}
