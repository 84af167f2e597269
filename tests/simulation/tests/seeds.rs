//! Runs the simulation's own program.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{env, process::Command};

/// Returns whether the program has succeeded, and its output.
fn simulate(arguments: &str, plant: Option<&str>) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mailrook-simulation"));
    command.args(arguments.split(' ')).envs(plant.map(|bug| ("MAILROOK_PLANT", bug)));
    let output = command.output().unwrap();
    (
        output.status.success(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into(),
    )
}

#[test]
fn guarantees_hold_under_all_faults() {
    let is_long = env::var_os("MAILROOK_LONG").is_some();
    let (passed, output) =
        simulate(if is_long { "--hours 1" } else { "--first 1 --seeds 4 --shrink 0" }, None);
    assert!(passed, "{output}");
    assert!(!output.contains(" 0  action: smtp deliver\n"), "{output}");
}

#[test]
fn seed_repeats_exactly() {
    let (_, first) = simulate("5 --shrink 0", None);
    assert!(first.contains("recover --yes") && first.contains("with the digest"), "{first}");
    assert_eq!(simulate("5 --shrink 0", None).1, first);
}

#[test]
fn acknowledgement_before_the_fsync_is_caught() {
    let (passed, output) = simulate("98 --shrink 0", Some("ack-before-fsync"));
    assert!(!passed && output.contains("seed 98: FAILED"), "{output}");
}
