//! The commands and configuration blocks of `docs/start`, run in order on three throwaway machines.

use std::process::Command;

use crate::harness::outcome;

#[test]
#[ignore = "needs --system"]
fn start_pages_work_as_written() {
    assert!(rustix::process::geteuid().is_root(), "[skip: needs root]");
    // Relative to the folder where cargo runs tests.
    let output = Command::new("python3")
        .args(["-B", "tests/program/start_pages/follow.py"])
        .arg(env!("CARGO_BIN_EXE_mailrook"))
        .output();
    let (code, stdout, stderr) = outcome(&output.unwrap());
    // The failed step comes first, because the summary of a run keeps only the start.
    assert_eq!(code, 0, "{stderr}\n{stdout}");
}
