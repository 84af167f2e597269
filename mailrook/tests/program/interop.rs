//! The manual's recipes for other mail programs, followed with Debian's builds of them.

use std::process::Command;

use crate::harness::outcome;

#[test]
#[ignore = "needs --system"]
fn postfix_works_as_a_gateway() {
    run_script("postfix_gateway.py");
}

#[test]
#[ignore = "needs --system"]
fn postfix_relays_as_a_client_mta() {
    run_script("postfix_client.py");
}

#[test]
#[ignore = "needs --system"]
fn fetchmail_delivers_through_sendmail() {
    run_script("fetchmail.py");
}

#[test]
#[ignore = "needs --long"]
fn mailman_posts_counts_bounces_and_unsubscribes() {
    run_script("mailman3.py");
}

#[test]
#[ignore = "needs --long"]
fn clamav_milter_holds_inbound_and_submitted_mail() {
    run_script("clamav.py");
}

fn run_script(name: &str) {
    assert!(rustix::process::geteuid().is_root(), "[skip: needs root]");
    // Debian's Python has the packaged modules. The path is relative to the folder where cargo runs tests.
    let output = Command::new("/usr/bin/python3")
        .arg("-B")
        .arg(format!("tests/program/interop/{name}"))
        .arg(env!("CARGO_BIN_EXE_mailrook"))
        .output();
    let (code, stdout, stderr) = outcome(&output.unwrap());
    assert_eq!(code, 0, "{stderr}\n{stdout}");
}
