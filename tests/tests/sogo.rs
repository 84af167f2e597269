//! The SOGo guide, followed with Debian's SOGo and slapd against three nodes.
//!
//! The script shares its throwaway machine with the other recipes of the manual. It has a test binary
//! of its own, so that only its part of the long tier installs SOGo and a database.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::process::Command;

use mailrook_tests::harness::mailrook_bin;

const SCRIPT: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../mailrook/tests/program/interop/sogo.py");

#[test]
#[ignore = "needs --long"]
fn sogo_guide_works_across_a_killed_leader() {
    assert!(rustix::process::geteuid().is_root(), "[skip: needs root]");
    // Debian's Python has the packaged modules.
    let mut python = Command::new("/usr/bin/python3");
    let output = python.args(["-B", SCRIPT]).arg(mailrook_bin().unwrap()).output().unwrap();
    let [results, logs] =
        [&output.stderr, &output.stdout].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{results}\n{logs}");
}
