//! The admin API against its OpenAPI document, with generated requests and a generated client.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use crate::harness::outcome;

#[test]
#[ignore = "needs --long"]
fn generated_requests_get_documented_responses() {
    run_script("conformance.py");
}

#[test]
#[ignore = "needs --system"]
fn generated_python_client_administers_a_server() {
    run_script("generated_client.py");
}

fn run_script(name: &str) {
    assert!(rustix::process::geteuid().is_root(), "[skip: needs root]");
    let default = || env::home_dir().unwrap().join(".cache/mailrook/clients");
    let clients = env::var_os("MAILROOK_CLIENTS_DIR").map_or_else(default, PathBuf::from);
    let folder = tempfile::tempdir().unwrap();
    // The server can reach no other host, and ends with the script.
    let output = Command::new("unshare")
        .args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"])
        .arg(clients.join("venv/bin/python"))
        .arg("-B")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/program/admin_api").join(name))
        .arg(env!("CARGO_BIN_EXE_mailrook"))
        .current_dir(folder.path())
        .env("TMPDIR", folder.path())
        .output();
    let (code, stdout, stderr) = outcome(&output.unwrap());
    assert_eq!(code, 0, "{stdout}\n{stderr}");
}
