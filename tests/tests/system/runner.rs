//! Tests of the test runner, which is written in Python.

use std::process::Command;

#[test]
fn the_test_runner_passes_its_tests() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/side_by_side_test.py");
    let output = Command::new("python3").args(["-B", script]).output();
    let output = output.unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
}
