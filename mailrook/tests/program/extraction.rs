//! The process that extracts a document's text limits itself.

use std::{
    fs::{self, File},
    os::unix::process::ExitStatusExt,
    process::{Command, Stdio},
};

use rustix::process::{Pid, Signal, getpriority_process};

use crate::by_hand::until;

const PROGRAM: &str = env!("CARGO_BIN_EXE_mailrook");

#[test]
fn extraction_ends_at_its_limits_and_keeps_earlier_pages() {
    for (name, cpu_seconds, signal) in [
        ("bomb.pdf", "20", Signal::ABORT),
        ("slow.pdf", "1", Signal::XCPU),
    ] {
        let file = File::open(format!("../store/extract/tests/documents/{name}")).unwrap();
        let length = file.metadata().unwrap().len().to_string();
        let output = Command::new(PROGRAM)
            .args(["extract-text", &length, "16000000", cpu_seconds])
            .env_remove("RUST_BACKTRACE")
            .stdin(file)
            .output()
            .unwrap();
        assert_eq!(output.status.signal(), Some(signal.as_raw()), "{output:?}");
        assert!(!output.status.core_dumped());
        assert_eq!(output.stdout, b"ready\nprologue\n");
    }
}

#[test]
fn extraction_yields_to_the_server_and_ends_without_it() {
    let mut child = Command::new(PROGRAM)
        .args(["extract-text", "1", "16000000", "20"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let read = |name: &str| fs::read_to_string(format!("/proc/{}/{name}", child.id())).unwrap();
    until("the process can open no files", || {
        let limits = read("limits").replace(' ', "");
        limits
            .contains("Maxopenfiles00")
            .then_some(())
            .ok_or(limits)
    });
    let limits = read("limits").replace(' ', "");
    assert!(!limits.contains("Maxaddressspaceunlimited"), "{limits}");
    assert_eq!(read("oom_score_adj"), "1000\n");
    assert!(getpriority_process(Some(Pid::from_child(&child))).unwrap() >= 10);
    drop(child.stdin.take());
    let output = child.wait_with_output().unwrap();
    assert!(!output.status.success() && output.stdout.is_empty());
}
