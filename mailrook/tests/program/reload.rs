//! A reload changes certificates and settings, and disconnects no session.

use std::time::{Duration, Instant};

use mailrook_test_wait::wait_until;
use rustix::process::Signal;

use crate::{
    by_hand::TIMEOUT,
    harness::{Dev, Session, mailrook, outcome},
};

fn edit(dev: &Dev, from: &str, to: &str) {
    let text = std::fs::read_to_string(dev.config()).unwrap();
    assert!(text.contains(from), "{text}");
    std::fs::write(dev.config(), text.replace(from, to)).unwrap();
}

#[test]
fn reload_applies_to_new_sessions_and_keeps_existing_ones() {
    let dev = Dev::start(&[], &[]);
    let (mut session, _) = Session::open(dev.port("smtp"));
    assert!(session.ask("EHLO a.test").starts_with("250 "));
    edit(&dev, "[login]", "[smtp]\nmessage_size_max = \"1MB\"\n[login]");
    let (code, said, _) = dev.admin(&["reload", "--json"]);
    assert_eq!(code, 0);
    assert_eq!(
        said,
        "{\"reloaded\":[\"certificates\",\"smtp.message_size_max\"],\"needs_restart\":[]}\n"
    );
    assert!(session.ask("NOOP").starts_with("250 "), "the session was dropped");
    let (mut fresh, _) = Session::open(dev.port("smtp"));
    fresh.ask("EHLO a.test");
    let refused = fresh.ask("MAIL FROM:<a@b.test> SIZE=2000000");
    assert!(refused.starts_with("552 "), "{refused}");
    assert!(
        session.ask("MAIL FROM:<a@b.test> SIZE=2000000").starts_with("250 "),
        "a session keeps what it was told"
    );

    // Settings that need a restart are reported, also at the second reload.
    edit(&dev, "disk_reserve = \"64MiB\"", "disk_reserve = \"65MiB\"");
    for _ in 0..2 {
        let (code, said, _) = dev.admin(&["reload"]);
        assert_eq!(code, 0);
        assert!(said.contains("only after a restart: store.disk_reserve."), "{said}");
    }
}

/// A reload builds the new front end from the settings in force, and not from all that the file
/// has.
#[test]
fn reload_applies_live_settings_but_not_those_that_need_a_restart() {
    let dev = Dev::start(&[], &[]);
    let (mut before, greeting) = Session::open(dev.port("smtp"));
    let text = std::fs::read_to_string(dev.config()).unwrap();
    let hostname = text.lines().find(|line| line.starts_with("hostname = ")).unwrap();
    edit(&dev, hostname, "hostname = \"renamed.test\"");
    edit(&dev, "[login]", "[smtp]\nmessage_size_max = \"1MB\"\nmemory_max = \"64MB\"\n[login]");
    for _ in 0..2 {
        let (code, said, _) = dev.admin(&["reload"]);
        assert_eq!(code, 0);
        assert!(said.contains("only after a restart: hostname, smtp.memory_max."), "{said}");
    }
    let (mut fresh, said) = Session::open(dev.port("smtp"));
    assert_eq!(said, greeting);
    let offered = fresh.ask("EHLO a.test");
    assert!(!offered.contains("renamed.test"), "{offered}");
    let refused = fresh.ask("MAIL FROM:<a@b.test> SIZE=2000000");
    assert!(refused.starts_with("552 "), "{refused}");
    assert!(before.ask("NOOP").starts_with("250 "));
}

#[test]
fn reload_of_invalid_config_changes_nothing() {
    let dev = Dev::start(&[], &[]);
    edit(&dev, "[login]", "[smtp]\nmessage_size_max = \"1MB\"\n[logn]");
    let (code, _, said) = dev.admin(&["status"]);
    assert!(code == 0 && said.contains("did you mean"), "{said}");
    dev.signal(Signal::HUP);
    let begin = Instant::now();
    while !dev.log().contains("reload failed; nothing was changed") {
        assert!(begin.elapsed() < Duration::from_secs(60), "{}", dev.log());
        std::thread::sleep(Duration::from_millis(20));
    }
    assert!(dev.log().contains("did you mean"), "{}", dev.log());
    let (mut session, _) = Session::open(dev.port("smtp"));
    session.ask("EHLO a.test");
    assert!(session.ask("MAIL FROM:<a@b.test> SIZE=2000000").starts_with("250 "));
    // Without its file, the certificate in use is kept.
    edit(&dev, "[smtp]\nmessage_size_max = \"1MB\"\n[logn]", "[login]");
    std::fs::rename(
        dev.config().with_file_name("server.key"),
        dev.config().with_file_name("elsewhere"),
    )
    .unwrap();
    let (code, _, said) = dev.admin(&["reload"]);
    assert!(code == 1 && said.contains("server.key"), "{said}");
    assert!(session.ask("NOOP").starts_with("250 "));
}

fn accepts_size(dev: &Dev, size: u32) -> bool {
    let (mut session, _) = Session::open(dev.port("smtp"));
    session.ask("EHLO a.test");
    session.ask(&format!("MAIL FROM:<a@b.test> SIZE={size}")).starts_with("250 ")
}

#[test]
fn environment_overrides_the_file_also_after_a_reload() {
    let variable = "MAILROOK__SMTP__MESSAGE_SIZE_MAX";
    let dev = Dev::start(&[], &[(variable, "1MB")]);
    edit(&dev, "[login]", "[smtp]\nmessage_size_max = \"9MB\"\n[login]");
    assert_eq!(dev.admin(&["reload"]).0, 0);
    assert!(accepts_size(&dev, 900_000) && !accepts_size(&dev, 2_000_000));

    let mut show = mailrook(&["config", "show", "--config"]);
    show.arg(dev.config()).env(variable, "1MB");
    let (_, shown, _) = outcome(&show.output().unwrap());
    let origin = format!("# smtp.message_size_max is set by {variable}\n");
    assert!(shown.starts_with(&origin), "{shown}");
}

#[test]
fn changed_certificate_is_loaded_without_the_edited_configuration() {
    let dev = Dev::start(&[], &[]);
    edit(&dev, "[login]", "[smtp]\nmessage_size_max = \"1MB\"\n[login]");
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let key = made.signing_key.serialize_pem();
    std::fs::write(dev.config().with_file_name("server.pem"), made.cert.pem()).unwrap();
    std::fs::write(dev.config().with_file_name("server.key"), key).unwrap();
    wait_until(TIMEOUT, "the new certificate is in use", || {
        let (_, status, _) = dev.admin(&["status", "--json"]);
        // Expiry of rcgen's certificates.
        status.contains("4096-01-01").then_some(()).ok_or(status)
    })
    .unwrap();
    assert!(accepts_size(&dev, 2_000_000));
}

#[test]
#[ignore = "needs --long"]
fn key_file_that_stays_empty_is_reported() {
    let dev = Dev::start(&[], &[]);
    std::fs::write(dev.config().with_file_name("server.key"), "").unwrap();
    wait_until(TIMEOUT, "the status names the file", || {
        let (_, status, _) = dev.admin(&["status", "--json"]);
        let is_reported = status.contains("server.key contains no PEM private key");
        is_reported.then_some(()).ok_or(status)
    })
    .unwrap();
}
