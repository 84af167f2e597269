//! The process that extracts a document's text limits itself.

use std::{
    fs::{self, File},
    io::Read,
    os::{
        fd::OwnedFd,
        unix::{net::UnixStream, process::ExitStatusExt},
    },
    process::{Command, Stdio},
    time::Duration,
};

use mailrook_test_wait::wait_until;
use rustix::process::{Pid, Signal, getpriority_process};

use crate::by_hand::TIMEOUT;

const PROGRAM: &str = env!("CARGO_BIN_EXE_mailrook");

#[test]
fn extraction_ends_at_its_limits_and_keeps_earlier_pages() {
    for (name, cpu_seconds, signal) in
        [("bomb.pdf", "20", Signal::ABORT), ("slow.pdf", "1", Signal::XCPU)]
    {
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
    wait_until(TIMEOUT, "the process can open no files", || {
        let limits = read("limits").replace(' ', "");
        limits.contains("Maxopenfiles00").then_some(()).ok_or(limits)
    })
    .unwrap();
    let limits = read("limits").replace(' ', "");
    assert!(!limits.contains("Maxaddressspaceunlimited"), "{limits}");
    assert_eq!(read("oom_score_adj"), "1000\n");
    assert!(getpriority_process(Some(Pid::from_child(&child))).unwrap() >= 10);
    drop(child.stdin.take());
    let output = child.wait_with_output().unwrap();
    assert!(!output.status.success() && output.stdout.is_empty());
}

#[test]
fn extraction_closes_inherited_files_before_it_reads_the_document() {
    let (mut ours, inherited) = UnixStream::pair().unwrap();
    ours.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let script = r#"exec "$0" extract-text 1 16000000 20 7>&1 >/dev/null 2>&1"#;
    let mut child = Command::new("/bin/sh")
        .args(["-c", script, PROGRAM])
        .stdin(Stdio::piped())
        .stdout(OwnedFd::from(inherited))
        .spawn()
        .unwrap();
    let is_closed = ours.read_to_end(&mut Vec::new()).is_ok();
    child.kill().unwrap();
    assert_eq!(child.wait().unwrap().signal(), Some(Signal::KILL.as_raw()));
    assert!(is_closed);
}
