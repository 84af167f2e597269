//! Mail and logins on three nodes while one LDAP server hangs, and then both.

use mailrook_tests::client::Smtp;
use mailrook_tests::harness::wait_until;
use mailrook_tests::ldap::{Slapd, SlapdOptions};

use crate::ldap::site::{LOCAL, LONG, Site, people};

#[test]
#[ignore = "needs --long"]
fn delivery_and_cached_logins_continue_while_ldap_hangs() {
    let first = Slapd::start(SlapdOptions {
        entries: &people(&["alice", "bob", "carol"]),
        ..SlapdOptions::default()
    })
    .unwrap();
    let second = first.start_replica().unwrap();
    let urls = [first.ldaps_url(), second.ldaps_url()];
    let settings = first.settings("openldap", &urls, Some(&first.tools().ca));
    let more = "timeout = \"3s\"\npassword_cache_lifetime = \"0s\"\n";
    let site = Site::start(3, &(settings + more));
    assert_eq!(site.sync()["server"], urls[0]);
    site.imap(0, "alice", "alice-secret").unwrap();

    first.hang().unwrap();
    site.imap(0, "bob", "bob-secret").unwrap();
    assert_eq!(second.binds("uid=bob,").unwrap(), 1);
    assert_eq!(site.sync()["server"], urls[1]);
    site.await_problems(0, |problems| problems.contains(&urls[0]));

    second.hang().unwrap();
    site.deliver(1, "alice@example.test", "for Alice").unwrap();
    site.deliver(1, "carol@example.test", "for Carol").unwrap();
    // Only the first node has seen Alice's password, and none has seen Carol's.
    assert_eq!(site.inbox(2, "alice"), ["for Alice"]);
    site.assert_refused(2, "alice", "a guess", "UNAVAILABLE");
    site.assert_refused(2, "carol", "carol-secret", "UNAVAILABLE");
    let submission = Smtp::login(site.ports(2).submission, "carol", "carol-secret");
    let refusal = submission.map(drop).unwrap_err().to_string();
    assert!(refusal.contains("said 454"), "{refusal}");
    site.imap(2, LOCAL, &site.node.account(0).password).unwrap();
    site.failing_sync();
    assert_eq!(site.enabled(), ["alice", "bob", "carol"]);
    site.await_problems(1, |problems| problems.contains(&urls[1]));

    first.resume().unwrap();
    second.resume().unwrap();
    let logs_in = || site.imap(2, "carol", "carol-secret").is_ok();
    wait_until(LONG, "Carol's first login", logs_in).unwrap();
    assert_eq!(site.inbox(2, "carol"), ["for Carol"]);
    site.sync();
}
