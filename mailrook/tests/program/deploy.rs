//! The Compose files, the Helm chart and the release scripts. The checks are in `tests/deploy`.

use std::process::Command;

use crate::harness::outcome;

fn run_script(name: &str) {
    assert!(rustix::process::geteuid().is_root(), "[skip: needs root]");
    // Debian's interpreter has python3-yaml. Cargo runs tests in the crate's directory.
    let output = Command::new("/usr/bin/python3")
        .arg("-B")
        .arg(format!("../tests/deploy/{name}.py"))
        .arg(env!("CARGO_BIN_EXE_mailrook"))
        .output();
    let (code, stdout, stderr) = outcome(&output.unwrap());
    assert_eq!(code, 0, "{stderr}\n{stdout}");
}

#[test]
#[ignore = "needs --system"]
fn trial_as_processes_survives_recreation_and_a_wiped_volume() {
    run_script("trial_processes");
}

#[test]
#[ignore = "needs --system"]
fn production_compose_files_publish_their_listeners() {
    run_script("compose_files");
}

#[test]
#[ignore = "needs --system"]
fn release_has_tarballs_and_matching_versions() {
    run_script("release");
}

#[test]
#[ignore = "needs --long"]
fn trial_on_podman_survives_recreation_and_a_wiped_volume() {
    run_script("trial_podman");
}

#[test]
#[ignore = "needs --long"]
fn production_compose_files_serve_mail() {
    run_script("production");
}

#[test]
#[ignore = "needs --long"]
fn chart_passes_an_api_server_with_restricted_pod_security() {
    run_script("chart_validation");
}

#[test]
#[ignore = "needs --long"]
fn rendered_chart_forms_a_cluster() {
    run_script("chart_cluster");
}
