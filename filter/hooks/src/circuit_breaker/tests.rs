//! Hooks that hang, recover, or take long for one message.

#[path = "../../../../store/transport/tests/tls_network/slow_clock.rs"]
mod slow_clock;

use bytes::Bytes;
use mailrook_config::{HookAddressConfig, HookFailureConfig};
use tokio::time::{Instant, sleep};

use self::slow_clock::SlowClock;
use super::*;
use crate::{
    CombinedVerdict, HookSession, HookStatus, Hooks,
    testing::{Filter, client, milter_at, recipient, sender},
};

const LETTER: Bytes = Bytes::from_static(b"From: a\r\n\r\nbody\r\n");

fn hooks(settings: HookConfig) -> Hooks {
    Hooks::new(vec![settings], 1_000).unwrap()
}

/// Sends a message on a new connection. Returns the verdict.
async fn send(hooks: &Hooks) -> String {
    let mut session = hooks.begin_inbound_session().unwrap();
    match session.mail(&client(), &sender()).await {
        Ok(()) => message(&mut session).await,
        Err(reply) => reply.to_string(),
    }
}

/// Like `send`, but a busy machine does not make the hook time out.
async fn send_on_slow_clock(hooks: &Hooks) -> String {
    let _clock = SlowClock::start();
    send(hooks).await
}

async fn message(session: &mut HookSession) -> String {
    session.rcpt(&recipient("c@d.test")).await.unwrap();
    match session.message("id1", &LETTER).await {
        CombinedVerdict::Pass(changes) => match changes.notes.first() {
            Some(note) if note.failed => note.text.clone(),
            _ => "judged".into(),
        },
        other => panic!("{other:?}"),
    }
}

fn rest(hooks: &Hooks) -> HookStatus {
    hooks.statuses().next().unwrap()
}

/// Waits until the breaker is open or closed.
async fn until_resting(hooks: &Hooks, is_resting: bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while rest(hooks).is_circuit_open != is_resting {
        assert!(Instant::now() < deadline, "{is_resting} never comes");
        sleep(Duration::from_millis(5)).await;
    }
}

const RESTS: &str = "not responding; bypassed until it recovers";

/// Lets a hook hang and recover. Meanwhile it only gets probes.
async fn hangs_and_comes_back(filter: &Filter, mut settings: HookConfig) {
    settings.timeout.0 = Duration::from_millis(400);
    let hooks = hooks(settings.clone());
    assert_eq!(send_on_slow_clock(&hooks).await, "judged");
    filter.hangs.send_replace(true);
    assert_ne!(send(&hooks).await, "judged");
    until_resting(&hooks, true).await;
    // The paused clock advances only if a message waits.
    tokio::time::pause();
    let began = Instant::now();
    for _ in 0..100 {
        assert_eq!(send(&hooks).await, RESTS);
    }
    assert!(began.elapsed() < settings.timeout.0, "a hundred messages cost less than one");
    tokio::time::resume();
    filter.hangs.send_replace(false);
    until_resting(&hooks, false).await;
    assert_eq!(send_on_slow_clock(&hooks).await, "judged");
    assert_eq!(rest(&hooks).circuit_open_count, 1);
}

#[tokio::test]
async fn a_milter_that_hangs_costs_some_messages_and_not_all() {
    let filter = Filter::milter(|_| vec![(b'c', b"")]).await;
    hangs_and_comes_back(&filter, milter_at(&filter.place)).await;
}

#[tokio::test]
async fn an_rspamd_that_hangs_costs_some_messages_and_not_all() {
    let dir = tempfile::tempdir().unwrap();
    let answer = "HTTP/1.1 200 OK\r\nContent-Length: 23\r\nConnection: close\r\n\r\n{\"action\": \"no action\"}";
    let filter = Filter::http(dir.path().join("rspamd"), answer);
    let kind = HookProtocolConfig::Rspamd;
    let settings = HookConfig { kind, ..milter_at(&filter.place) };
    hangs_and_comes_back(&filter, settings).await;
}

#[tokio::test]
async fn mail_that_waits_for_a_filter_is_put_off_at_once() {
    let filter = Filter::milter(|_| vec![(b'c', b"")]).await;
    filter.hangs.send_replace(true);
    let mut settings = milter_at(&filter.place);
    settings.timeout.0 = Duration::from_millis(100);
    settings.on_failure = HookFailureConfig::Defer;
    let hooks = hooks(settings);
    for _ in 0..3 {
        assert!(send(&hooks).await.starts_with("451 4.3.0 "));
        until_resting(&hooks, true).await;
    }
    assert_eq!(rest(&hooks).circuit_open_count, 1);
}

/// Otherwise an archive that takes forever to scan would let the next message's virus pass.
#[tokio::test]
async fn a_message_on_which_a_filter_hangs_switches_off_nothing() {
    // Only sends progress replies.
    let filter = Filter::milter(|command| match command {
        b'E' => vec![(b'p', b"")],
        _ => vec![(b'c', b"")],
    });
    let filter = filter.await;
    let mut settings = milter_at(&filter.place);
    settings.timeout.0 = Duration::from_secs(2);
    let hooks = hooks(settings);
    let (mut other, mut state) =
        (hooks.begin_inbound_session().unwrap(), hooks.hooks[0].circuit_breaker.state.subscribe());
    // The probe and the other message must finish before the first message times out.
    let clock = SlowClock::start();
    let examined = async {
        for expected in [BreakerState::Probing, BreakerState::Closed] {
            state.changed().await.unwrap();
            assert_eq!(*state.borrow_and_update(), expected);
        }
        // Other messages are checked while that one is still being scanned.
        other.mail(&client(), &sender()).await.unwrap();
        let mails = filter.heard().into_iter();
        assert_eq!(mails.filter(|heard| heard.starts_with('M')).count(), 2);
        drop(clock);
    };
    let (said, ()) = tokio::join!(send(&hooks), examined);
    assert_eq!(said, "timed out");
    assert_eq!(rest(&hooks).circuit_open_count, 0);
}

const NO_ACTION: &str =
    "HTTP/1.1 200 OK\r\nContent-Length: 23\r\nConnection: close\r\n\r\n{\"action\": \"no action\"}";

fn rspamd_at(socket: &std::path::Path) -> HookConfig {
    HookConfig {
        kind: HookProtocolConfig::Rspamd,
        ..milter_at(&HookAddressConfig::Unix(socket.to_owned()))
    }
}

#[tokio::test]
async fn a_failure_to_connect_is_reported_and_clears_without_mail() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("rspamd");
    let hooks = hooks(rspamd_at(&socket));
    assert_eq!(rest(&hooks).last_failure, None);
    assert_ne!(send(&hooks).await, "judged");
    let failure = rest(&hooks).last_failure.unwrap();
    assert!(failure.starts_with("cannot connect"), "{failure}");
    let _filter = Filter::http(socket, NO_ACTION);
    let mut failure = hooks.hooks[0].circuit_breaker.last_failure.subscribe();
    let cleared = timeout(Duration::from_secs(60), failure.wait_for(Option::is_none));
    assert!(cleared.await.is_ok());
}

#[tokio::test]
async fn an_error_reply_is_reported_until_a_message_is_checked() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("rspamd");
    let hooks = hooks(rspamd_at(&socket));
    let broken = "HTTP/1.1 500 Error\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
    let filter = Filter::http(socket.clone(), broken);
    assert_ne!(send(&hooks).await, "judged");
    assert_eq!(rest(&hooks).last_failure.unwrap(), "HTTP status 500");
    drop(filter);
    std::fs::remove_file(&socket).unwrap();
    let _filter = Filter::http(socket, NO_ACTION);
    assert_eq!(send(&hooks).await, "judged");
    assert_eq!(rest(&hooks).last_failure, None);
}
