//! The node that syncs is killed after it has written a part of its changes.

use std::process::{Command, Stdio};

use mailrook_tests::harness::{mailrook_bin, wait_until};
use mailrook_tests::ldap::{Slapd, SlapdOptions};
use serde_json::{Value, json};

use crate::ldap::site::{LONG, Site, settings};

/// Enough users for several pages of a search, and for many writes.
const USERS: usize = 2_000;
const KILLED: usize = 1;

#[test]
#[ignore = "needs --long"]
fn ldap_sync_of_a_killed_node_is_completed_by_another_node() {
    let person = |n: usize| {
        let alias = format!("mail: alias{n}@example.test\n");
        Slapd::person(&format!("p{n}"), &format!("p{n}@example.test"), &alias)
    };
    let slapd = Slapd::start(SlapdOptions {
        global: "",
        // Only a paged search gets more than 500 entries.
        database: "limits users size=500 size.prtotal=unlimited",
        entries: &(0..USERS).map(person).collect::<String>(),
    })
    .unwrap();
    let hang = [(KILLED, "MAILROOK_SYNC_HANG", "1")];
    let mut site = Site::start_with_environment(3, &settings(&slapd, "openldap"), &hang);

    let mut command = Command::new(mailrook_bin().unwrap());
    command.arg("--config").arg(&site.node.info().config[KILLED]);
    let command = command.args(["account", "sync"]).stdin(Stdio::null());
    let command = command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut sync = command.spawn().unwrap();
    let written = wait_until(LONG, "the sync to write", || !site.enabled().is_empty());
    site.node.kill_node(KILLED).unwrap();
    let exit = sync.wait().unwrap();
    written.unwrap();
    assert!(!exit.success(), "the sync ended before the kill");

    let mut status = Value::Null;
    let completed = wait_until(LONG, "another node to sync", || {
        let answer = site.node.json_at(0, &["account", "sync", "--status"]);
        status = answer.unwrap_or_default();
        !status["last_success"].is_null()
    });
    assert!(completed.is_ok(), "{status}");
    let run = &status["last_run"];
    assert_eq!(run["problem_count"], 0, "{run}");
    let added = run["counts"]["account_added"].as_u64().unwrap_or(0);
    assert!((1..USERS as u64).contains(&added), "{}", run["counts"]);

    assert_eq!(site.enabled().len(), USERS);
    assert_eq!(site.accounts().len(), USERS + 1);
    assert_eq!(site.json(0, "alias list").as_array().unwrap().len(), USERS + 1);
    assert_eq!(site.sync()["counts"], json!({}));
    for n in [0, USERS - 1] {
        site.deliver(0, &format!("alias{n}@example.test"), "hello").unwrap();
        assert_eq!(site.inbox(2, &format!("p{n}")), ["hello"]);
    }
}
