//! Tests of the test runner, of `mailrook-dev` and of its checks. They are written in Python.

use std::process::Command;

#[test]
fn the_test_runner_passes_its_tests() {
    run_python_tests("side_by_side_test.py");
}

#[test]
fn the_build_script_passes_its_tests() {
    run_python_tests("mailrook_dev_test.py");
}

#[test]
fn the_area_check_fails_on_planted_imports() {
    run_python_tests("check_areas_test.py");
}

fn run_python_tests(file: &str) {
    let script = format!("{}/{file}", env!("CARGO_MANIFEST_DIR"));
    let output = Command::new("python3").args(["-B", &script]).output();
    let output = output.expect("python3 is installed");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
}
