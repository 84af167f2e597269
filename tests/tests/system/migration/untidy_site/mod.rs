//! A whole Postfix and Dovecot site moves by the manual's commands; `move.py` has the scenario.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use mailrook_tests::harness::{Guard, HeldPorts, mailrook_bin};

use super::site::expect_success;

#[test]
#[ignore = "needs --long"]
fn untidy_site_gives_the_same_answers_after_each_step() {
    assert!(rustix::process::geteuid().is_root(), "[skip: needs root]");
    let (folder, ports) = (tempfile::tempdir().unwrap(), HeldPorts::take(16).unwrap());
    let script =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/migration/untidy_site/move.py");
    let mut python = Command::new("/usr/bin/python3");
    python.arg("-B").arg(script).arg(mailrook_bin().unwrap());
    python.arg(folder.path()).arg(ports.base.to_string());
    python.stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = python.process_group(0).spawn().unwrap();
    let _guard = Guard::new(child.id(), Some(folder.path())).unwrap();
    println!("{}", expect_success(&child.wait_with_output().unwrap()));
}
