//! Runs the simulation's own program.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{env, fs, process::Command};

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

#[test]
fn run_goes_on_from_its_recorded_results() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("results");
    let line = r#"[7,{"violations":[],"reached":{"recorded":1},"story":[],"simulated_seconds":1,"schedule":[0,0]}]"#;
    fs::write(&path, format!("{line}\n[8,{{\"viol")).unwrap();
    let (passed, output) = simulate(&format!("--seeds 1 --resume {}", path.display()), None);
    assert!(passed && output.contains("from 7 on") && output.contains("1  recorded"), "{output}");
    assert_eq!(fs::read_to_string(path).unwrap(), format!("{line}\n"));
}

#[test]
fn bad_arguments_are_refused_before_any_seed_runs() {
    let other = tempfile::NamedTempFile::new().unwrap();
    fs::write(&other, "[other text]").unwrap();
    let other = other.path().display();
    for (arguments, cause) in [
        ("--hours -1", "a positive number"),
        ("--seeds 0", "--seeds"),
        ("--having zzz", "matches none"),
        ("--resume missing/results", "missing/results"),
        (format!("--resume {other}").as_str(), "not a file of results"),
        (format!("1 --log {other}/logs").as_str(), "/logs"),
    ] {
        let (passed, output) = simulate(arguments, None);
        assert!(!passed && output.contains(cause), "{arguments}: {output}");
    }
}
