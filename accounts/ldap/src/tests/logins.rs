//! Password checks, fail-over, and their explanation.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};
use std::time::Duration;

use futures::future::join_all;

use super::{
    SERVICE_DN, client,
    fake_server::{FakeServer, Reply, normal},
    id, person, with_bytes,
};
use crate::{
    BindVerdict, LdapClient, SourceError, UserSource, reply,
    server::{FAILED_CHECKS_MIN, LOGINS_MAX},
};

const ACCEPTED: Result<BindVerdict, SourceError> = Ok(BindVerdict::Accepted);
const WRONG: Result<BindVerdict, SourceError> = Ok(BindVerdict::WrongPassword);

async fn log_in(client: &LdapClient, password: &str) -> Result<BindVerdict, SourceError> {
    client.authenticate(&id("ann"), password).await
}

/// Returns the error of the last step.
async fn explain(client: &LdapClient, login: &str, password: &str) -> Option<String> {
    let mut steps = client.explain(login, Some(password)).await.steps;
    steps.pop().unwrap().outcome.err()
}

#[tokio::test]
async fn connections_are_bounded_reused_and_search_only_as_the_service() {
    let server = FakeServer::start(normal).await;
    let (client, _folder) = client(&[&server.url], "openldap", "");
    let passwords = ["right", "wrong"].repeat(50);
    let verdicts = join_all(passwords.iter().map(|password| log_in(&client, password))).await;
    assert!(verdicts.chunks(2).all(|pair| pair == [ACCEPTED, WRONG]));
    assert_eq!(server.user_binds(), 100);
    for request in server.requests() {
        assert!(request.connection < 2 * LOGINS_MAX);
        assert!(request.password.is_some() || request.bound_as == SERVICE_DN);
    }
}

#[tokio::test]
async fn unsafe_passwords_are_never_sent() {
    let server = FakeServer::start(normal).await;
    let (client, _folder) = client(&[&server.url], "openldap", "");
    for password in ["", "\0", "right\0", &"x".repeat(5_000)] {
        assert_eq!(log_in(&client, password).await, WRONG);
    }
    assert!(server.requests().is_empty());
    assert!(explain(&client, "ann", "").await.unwrap().contains("not sent"));
    assert_eq!(server.user_binds(), 0);
}

#[tokio::test]
async fn unlisted_ambiguous_and_disabled_users_are_refused_without_a_bind() {
    let server = FakeServer::start(|request| match request {
        _ if request.mentions("twin") => Reply::Entries(vec![person("a"), person("b")]),
        _ if request.mentions("locked") => {
            Reply::Entries(vec![with_bytes(person("locked"), "nsAccountLock", b"TRUE")])
        }
        _ => normal(request),
    });
    let server = server.await;
    // The server ignores this part of a filter, so Ann matches it.
    let (client, _folder) = client(&[&server.url], "openldap", "disabled_filter = '(a=b)'");
    for (user, verdict) in [
        ("nobody", reply::NOT_LISTED),
        ("twin", BindVerdict::Refused("several entries have the user's ID")),
        ("locked", reply::DISABLED),
        ("ann", reply::DISABLED),
    ] {
        assert_eq!(client.authenticate(&id(user), "right").await, Ok(verdict));
    }
    for (user, cause) in [("locked", "nsAccountLock"), ("ann", "ldap.disabled_filter")] {
        assert!(explain(&client, user, "right").await.unwrap().ends_with(cause));
    }
    assert_eq!(server.user_binds(), 0);
}

#[tokio::test]
async fn server_that_lists_nobody_is_down_for_logins_and_probes() {
    let empty = FakeServer::start(|request| match request.password {
        None => Reply::Entries(Vec::new()),
        Some(_) => normal(request),
    });
    let (empty, working) = (empty.await, FakeServer::start(normal).await);
    let (alone, _folder) = client(&[&empty.url], "openldap", "");
    let of_login = log_in(&alone, "right").await.unwrap_err().0;
    let of_probe = alone.probe().await.remove(0).1.unwrap_err().0;
    for error in [of_login, of_probe] {
        assert!(error.contains("ldap.user_filter matches nobody"), "{error}");
    }
    assert!(alone.snapshot().await.unwrap().users.is_empty());

    let (pair, _folder) = client(&[&empty.url, &working.url], "openldap", "");
    assert_eq!(log_in(&pair, "right").await, ACCEPTED);
    assert_eq!(pair.snapshot().await.unwrap().server, working.url);
    assert_eq!(empty.user_binds(), 0);
}

/// Starts a server whose snapshot is not empty.
async fn listing_ann() -> FakeServer {
    let server = FakeServer::start(|request| match request.mentions("inetOrgPerson") {
        true => Reply::Entries(vec![person("ann")]),
        false => normal(request),
    });
    server.await
}

#[tokio::test]
async fn snapshot_skips_an_empty_replica_that_is_not_marked_down() {
    let empty = FakeServer::start(normal).await;
    let full = listing_ann().await;
    let (pair, _folder) = client(&[&empty.url, &full.url], "openldap", "");
    let snapshot = pair.snapshot().await.unwrap();
    assert_eq!(snapshot.server, full.url);
    assert_eq!(snapshot.users.len(), 1);
}

#[tokio::test]
async fn search_limit_is_not_taken_for_an_empty_server() {
    let server = FakeServer::start(|request| match request.attributes == ["1.1"] {
        true => Reply::Code(11),
        false => normal(request),
    });
    let server = server.await;
    let (client, _folder) = client(&[&server.url], "openldap", "");
    let verdict = client.authenticate(&id("nobody"), "right").await;
    assert_eq!(verdict, Ok(reply::NOT_LISTED));
    assert_eq!(client.probe().await[0].1, Ok(()));
}

#[tokio::test]
async fn probe_fails_while_user_binds_get_no_verdict() {
    let server = FakeServer::start(|request| match request.password.as_deref() {
        Some("unlucky") => Reply::Code(53),
        _ => normal(request),
    });
    let server = server.await;
    let (client, _folder) = client(&[&server.url], "openldap", "");
    for _ in 0..FAILED_CHECKS_MIN {
        assert_eq!(client.probe().await[0].1, Ok(()));
        assert!(log_in(&client, "unlucky").await.is_err());
    }
    let error = client.probe().await.remove(0).1.unwrap_err().0;
    assert!(error.contains("unwilling to perform"), "{error}");
    assert_eq!(log_in(&client, "wrong").await, WRONG);
    assert_eq!(client.probe().await[0].1, Ok(()));
}

#[tokio::test]
async fn a_hanging_server_is_asked_by_one_login_only() {
    let hanging = FakeServer::start(|_| Reply::Hang).await;
    let working = listing_ann().await;
    let (client, _folder) = client(&[&hanging.url, &working.url], "openldap", "timeout = '4s'");
    for _ in 0..3 {
        assert_eq!(log_in(&client, "right").await, ACCEPTED);
    }
    assert_eq!(client.snapshot().await.unwrap().server, working.url);
    assert_eq!(hanging.requests().len(), 1);
}

#[tokio::test]
async fn timed_out_bind_is_not_repeated_on_the_next_server() {
    let slow = FakeServer::start(|request| match request.is_user_bind() {
        true => Reply::Hang,
        false => normal(request),
    });
    let (slow, next) = (slow.await, FakeServer::start(normal).await);
    let (client, _folder) = client(&[&slow.url, &next.url], "openldap", "timeout = '4s'");
    assert_eq!(log_in(&client, "wrong").await, Ok(BindVerdict::TimedOut));
    assert_eq!(next.user_binds(), 0);
    assert_eq!(log_in(&client, "right").await, ACCEPTED);
}

#[tokio::test]
async fn a_busy_server_defers_logins_until_it_recovers() {
    let busy = Arc::new(AtomicBool::new(true));
    let is_busy = Arc::clone(&busy);
    let server = FakeServer::start(move |request| match request.is_user_bind() {
        true if is_busy.load(Relaxed) => Reply::Code(51),
        _ => normal(request),
    });
    let server = server.await;
    let (client, _folder) = client(&[&server.url], "openldap", "");
    let error = log_in(&client, "right").await.unwrap_err().0;
    assert!(error.starts_with(&server.url) && error.contains("busy"), "{error}");
    assert_eq!(server.user_binds(), 1);
    busy.store(false, Relaxed);
    let recovered = async {
        while log_in(&client, "right").await != ACCEPTED {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(15), recovered).await.unwrap();
}

#[tokio::test]
async fn a_closed_connection_is_replaced_but_a_bind_is_not_repeated() {
    let searched = AtomicBool::new(false);
    let server = FakeServer::start(move |request| match request.password.as_deref() {
        None if request.connection == 0 && searched.swap(true, Relaxed) => {
            Reply::CutOff(Vec::new())
        }
        Some("fatal") => Reply::CutOff(Vec::new()),
        _ => normal(request),
    });
    let server = server.await;
    let (client, _folder) = client(&[&server.url], "openldap", "");
    assert_eq!(log_in(&client, "right").await, ACCEPTED);
    assert_eq!(log_in(&client, "right").await, ACCEPTED);
    assert!(log_in(&client, "fatal").await.is_err());
    assert_eq!(server.user_binds(), 3);
}

#[tokio::test]
async fn a_malformed_bind_result_is_a_temporary_error() {
    let server = FakeServer::start(|request| match request.is_user_bind() {
        true => Reply::Raw(b"\x61\x00"),
        false => normal(request),
    });
    let server = server.await;
    let (client, _folder) = client(&[&server.url], "openldap", "");
    assert!(log_in(&client, "right").await.unwrap_err().0.contains("malformed"));
}

#[tokio::test]
async fn the_service_password_can_be_replaced_without_a_restart() {
    let server = FakeServer::start(normal).await;
    let (client, folder) = client(&[&server.url], "openldap", "");
    let write = |text| std::fs::write(folder.path().join("password"), text).unwrap();
    write("outdated");
    let error = log_in(&client, "right").await.unwrap_err().0;
    assert!(error.contains("ldap.bind_password_file"), "{error}");
    assert!(!error.contains("outdated"), "{error}");
    write("service");
    assert_eq!(client.probe().await, [(server.url.clone(), Ok(()))]);
    assert_eq!(log_in(&client, "right").await, ACCEPTED);
    write("");
    assert_eq!(client.probe().await[0].1, Ok(()));
}

#[tokio::test]
async fn explanations_end_at_the_failing_step() {
    let server = FakeServer::start(|request| match request {
        _ if request.mentions("groupOfNames") => {
            Reply::Entries(Vec::from_iter(request.mentions("sales").then(|| person("sales"))))
        }
        _ if request.mentions("bob") && !request.mentions("inetOrgPerson") => {
            Reply::Entries(vec![person("bob")])
        }
        _ => normal(request),
    });
    let server = server.await;
    let (client, _folder) = client(&[&server.url], "openldap", "");
    let explanation = client.explain(" ann ", Some("right")).await;
    assert_eq!(explanation.user.unwrap().id, id("ann"));
    assert_eq!(explanation.steps.len(), 7);
    assert!(explanation.steps.iter().all(|step| step.outcome.is_ok()));
    for (login, cause) in [
        ("ann", "the password is wrong"),
        ("bob", "found uid=bob,dc=test, but ldap.user_filter excludes it"),
        ("sales", "is a group"),
        ("eve", "no entry has this name"),
        ("", "no entry has this name"),
    ] {
        let error = explain(&client, login, "wrong").await.unwrap();
        assert!(error.contains(cause), "{error}");
    }
}
