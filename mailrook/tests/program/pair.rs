//! Two storage nodes with a primary: failovers, split brains, and the return of the old primary.

use std::{
    fs,
    os::unix::fs::{MetadataExt, chown},
    path::PathBuf,
};

use mailrook_test_wait::wait_until;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    backup_kills::{Client, PASSWORD},
    by_hand::{Machines, TIMEOUT, name},
    cluster::{deliver, messages},
    harness::{Session, http},
    recover::site::{Site, USERS, number_after, words},
};

const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides/cluster/two-nodes.md");

const NEW_USER: &str = "c@example.test";
const ALONE: &str = "is alone";
const LEFT: &str = "were not merged";

#[test]
fn split_brain_is_merged_although_the_merge_is_killed() {
    let mut site = start_pair(2);
    site.node().until_status("Standby: n2 (lag in Raft log entries: 0)");
    wait_until(TIMEOUT, "the metric of the lag", || {
        let (_, metrics) = http(site.node().port("http"), "/metrics");
        metrics.contains("\nmailrook_cluster_standby_lag_entries 0").then_some(()).ok_or(metrics)
    })
    .unwrap();
    // Only the merge's progress protects this user's deletions, and only kept mail the other's.
    site.run(&format!("autoexpunge set --account {} --keep-deleted none --yes", USERS[0]));
    site.deliver("doomed");
    until_pair(&mut site, 0);

    // The primary only seems dead. It goes on later, so its history ends after the standby's changes.
    site.machines.nodes[0].signal(Signal::STOP);
    site.at = 1;
    let said = site.run(&from_guide("recover --lost mail1"));
    assert!(said.contains("n2 takes over") && said.contains("last heard from n1"), "{said}");
    site.deliver("new side");
    site.delete("first");
    site.submit();
    add_account(&site);
    let said = site.node().refused(&words("node replace n1"));
    assert!(said.contains("not merged yet"), "{said}");
    site.machines.kill(&[1]);

    site.machines.nodes[0].signal(Signal::CONT);
    site.at = 0;
    site.change();
    site.deliver("old side");
    site.deliver("deleted");
    site.delete("deleted");
    site.delete("doomed");

    let obstacle = block_progress(&site, USERS[1]);
    site.machines.nodes[1].serve();
    site.machines.nodes[0].until_status("its mail is not merged yet: cannot write");
    site.at = 1;
    site.node().until_ready();
    for line in ["node remove n1 --yes", "node replace n1 --yes"] {
        let said = site.node().refused(&words(line));
        assert!(said.contains("not merged yet"), "{said}");
    }
    site.machines.kill(&[0]);
    site.delete("second");
    fs::remove_dir(obstacle).unwrap();
    site.machines.nodes[0].serve();
    site.machines.nodes[0].until_status(LEFT);
    until_pair(&mut site, 1);

    site.check_mail();
    assert_eq!(site.rights(), [""; 0]);
    Client::login(site.node().port("imap"), NEW_USER).unwrap();
    let queued = site.queued();
    let held = queued.iter().filter(|job| job["state"] == "held");
    assert_eq!((queued.len(), held.count()), (2, 1), "{queued:?}");
    let said = site.run("recover --yes");
    assert!(said.contains("1 queued message, now held"), "{said}");
    assert!(said.contains("Revoked by the merge: "), "{said}");
    site.run("queue delete --recipient far.test --yes");
    site.machines.nodes.iter().for_each(|node| node.until_status("all is well"));

    let before = next_uids(&site);
    site.run(&from_guide("cluster set --primary mail1"));
    assert!(site.run("status").contains("Primary: n1\n"));
    until_pair(&mut site, 0);
    assert_eq!(next_uids(&site), before);
    site.check_mail();
}

#[test]
#[ignore = "needs --long"]
fn primary_goes_on_alone_but_does_not_start_alone() {
    let mut site = start_pair(2);
    site.machines.kill(&[1]);
    site.deliver("alone");
    site.node().until_status(ALONE);
    wait_until(TIMEOUT, "the metric of a lone primary", || {
        let (_, metrics) = http(site.node().port("http"), "/metrics");
        metrics.contains("\nmailrook_cluster_primary_alone 1").then_some(()).ok_or(metrics)
    })
    .unwrap();
    assert_eq!(site.node().readiness().unwrap().0, 200);

    site.machines.kill(&[0]);
    site.machines.nodes[0].serve();
    site.node().until_status("serves nothing until its standby confirms");
    let (_, greeting) = Session::open(site.node().port("smtp"));
    assert!(greeting.starts_with('4') || site.reply_to(USERS[0]).starts_with('4'), "{greeting}");
    site.run(&from_guide("recover --lost mail2"));
    site.deliver("without the standby");

    site.machines.nodes[1].serve();
    until_pair(&mut site, 0);
    site.machines.kill(&[0]);
    site.at = 1;
    site.run(&from_guide("recover --lost mail1"));
    site.check_mail();
}

#[test]
#[ignore = "needs --long"]
fn sides_that_were_both_recovered_wait_for_the_operator() {
    let mut site = start_pair(2);
    site.machines.kill(&[0]);
    site.at = 1;
    site.node().until_status("serves nothing");
    assert!(site.node().refused(&words("node replace n1")).contains("recover --lost n1"));
    site.run("recover --lost n1 --yes");
    site.deliver("of the standby");
    let taken = next_uids(&site);
    site.machines.kill(&[1]);
    site.at = 0;
    site.machines.nodes[0].serve();
    site.node().until_status("serves nothing");
    site.run("recover --lost n2 --yes");
    assert_skipped(&site, taken);
    site.deliver("of the primary");
    site.delete("first");

    site.machines.nodes[1].serve();
    site.machines.nodes.iter().for_each(|node| node.until_status("have both gone on alone"));
    for (at, other) in [(0, "n2"), (1, "n1")] {
        let node = &site.machines.nodes[at];
        assert!(!node.run(&["status"]).1.contains("node replace"));
        assert!(node.refused(&["node", "replace", other]).contains("recover --keep"));
        assert!(node.refused(&["recover", "--yes"]).contains("recover --keep"));
        assert_eq!(node.run(&["recover", "--keep", "nope", "--yes"]).1, "");
    }
    site.run(&from_guide("recover --keep mail1"));
    until_pair(&mut site, 0);
    site.check_mail();
}

#[test]
#[ignore = "needs --long"]
fn old_primary_is_merged_after_the_mode_has_ended_with_its_new_account_and_beyond_the_quota() {
    let mut site = start_pair(3);
    site.machines.kill(&[1]);
    site.deliver("old side");
    add_account(&site);
    deliver(site.node().port("smtp"), NEW_USER, "new account");
    site.machines.kill(&[0]);
    site.at = 1;
    site.machines.nodes[1].serve();
    site.node().until_status("serves nothing");
    site.run("recover --lost n1 --yes");
    site.node().until_ready();
    let set_quota = |site: &Site, messages: u32| {
        site.run(&format!("quota set --account {} 1GB --messages {messages}", USERS[1]))
    };
    set_quota(&site, 1);
    site.machines.join(2, 1);
    until_cluster(&site, "the end of the mode", |status| status["cluster"]["pair"].is_null());

    site.machines.nodes[0].serve();
    site.machines.nodes[0].until_status(LEFT);
    site.node().until_copies(&["n1", "n2", "n3"]);
    assert_eq!(site.queued(), Vec::<Value>::new());
    Client::login(site.node().port("imap"), NEW_USER)
        .err()
        .expect("a new account gets no password");
    let add = ["account", "password", "add", NEW_USER, "main", "--password-stdin"];
    let outcome = site.node().run_typing(&add, PASSWORD);
    assert_eq!(outcome.0, 0, "{outcome:?}");
    set_quota(&site, 100);
    let password = format!("\"{PASSWORD}\"");
    assert!(messages(site.node().port("imap"), NEW_USER, &password).contains("MESSAGES 1"));
    site.check_mail();
}

#[test]
fn standby_is_merged_into_a_reverted_primary_that_has_served() {
    let mut site = start_pair(2);
    site.machines.save(&[0, 1], &[0, 1]);
    until_pair(&mut site, 0);
    site.change();
    until_pair(&mut site, 0);
    site.machines.kill(&[1]);
    site.machines.revert(&[0]);
    site.node().until_status("serves nothing until its standby confirms");
    site.run(&from_guide("recover --lost mail2"));
    site.node().until_ready();
    site.deliver("after the revert");

    site.machines.nodes[1].serve();
    site.machines.nodes[1].until_status(LEFT);
    until_pair(&mut site, 0);
    assert_eq!(site.check(), "held");
    let (_, status, _) = site.machines.nodes[1].run(&["status"]);
    assert!(!status.contains("must not serve") && !status.contains("was stopped"), "{status}");
}

#[test]
fn returned_node_takes_over_during_its_merge() {
    let mut site = start_pair(2);
    site.machines.kill(&[1]);
    site.deliver("old side");
    site.machines.kill(&[0]);
    site.at = 1;
    site.machines.nodes[1].serve();
    site.node().until_status("serves nothing");
    site.run("recover --lost n1 --yes");
    site.deliver("new side");
    let (taken, obstacle) = (next_uids(&site), block_progress(&site, USERS[1]));
    site.machines.nodes[0].serve();
    site.machines.nodes[0].until_status("its mail is not merged yet: cannot write");

    site.machines.kill(&[1]);
    fs::remove_dir(obstacle).unwrap();
    site.at = 0;
    site.node().until_status("mailrook recover --lost n2");
    let said = site.run("recover --lost n2 --yes");
    assert!(said.contains("the copy that it had before its return"), "{said}");
    assert_skipped(&site, taken);
    site.deliver("alone");

    site.machines.nodes[1].serve();
    until_pair(&mut site, 0);
    site.check_mail();
}

/// Checks that new mail gets higher UIDs than the other node has given out.
fn assert_skipped(site: &Site, taken: [[u64; 2]; 2]) {
    site.node().until_ready();
    let next = next_uids(site);
    assert!(
        next.iter().zip(taken).all(|(next, taken)| next[0] == taken[0] && next[1] > taken[1]),
        "{next:?} {taken:?}"
    );
}

/// Starts the first two of so many machines as a pair, with accounts, rights and mail.
fn start_pair(machines: u16) -> Site {
    let mut site = Site::new(Machines::new(machines), false);
    site.form(0..1);
    site.machines.join(1, 0);
    site.populate();
    site.machines.nodes[1].until_started();
    site.node().retry(&words(&from_guide("cluster set --primary mail1")));
    until_pair(&mut site, 0);
    site
}

/// Adapts a command that the guide must have to these nodes.
fn from_guide(command: &str) -> String {
    let guide = fs::read_to_string(GUIDE).unwrap();
    assert!(guide.contains(&format!("mailrook {command}")), "{command}");
    format!("{} --yes", command.replace("mail", "n"))
}

/// Waits until this node is the primary, and waits for its standby. It then gets the clients.
pub fn until_pair(site: &mut Site, primary: usize) {
    site.at = primary;
    let (primary, standby) = (name(primary), name(1 - primary));
    let is_placed = |group: &Value| {
        group["voters"] == json!([primary])
            && group["learners"] == json!([standby])
            && group["leader"] == primary
    };
    until_cluster(site, "a primary with its standby", |status| {
        let groups = status["cluster"]["groups"].as_array();
        status["cluster"]["pair"] == json!({"primary": primary, "standby": standby, "lag": 0})
            && groups.is_some_and(|groups| groups.len() == 3 && groups.iter().all(is_placed))
            && !status["problems"].to_string().contains(ALONE)
    });
}

fn until_cluster(site: &Site, what: &str, is_reached: impl Fn(&Value) -> bool) {
    wait_until(TIMEOUT, what, || {
        let status = site.node().json(&["status", "--json"])?;
        (status["cluster"].is_object() && is_reached(&status))
            .then_some(())
            .ok_or(status.to_string())
    })
    .unwrap();
}

fn add_account(site: &Site) {
    let outcome =
        site.node().run_typing(&["account", "add", NEW_USER, "--password-stdin"], PASSWORD);
    assert_eq!(outcome.0, 0, "{outcome:?}");
}

/// Stops the first node's merge after it has added this user's mail, and before it has recorded that.
/// Returns the directory that is in the way of its file.
fn block_progress(site: &Site, user: &str) -> PathBuf {
    let account = site.node().json(&["account", "show", user, "--json"]).unwrap();
    let file = format!("{}.new", account["account"]["id"].as_str().unwrap());
    let mut path = site.machines.data("n1");
    let owner = fs::metadata(path.join("store")).unwrap();
    for part in ["recovery", "merge", &file] {
        path.push(part);
        fs::create_dir_all(&path).unwrap();
        chown(&path, Some(owner.uid()), Some(owner.gid())).unwrap();
    }
    path
}

/// UIDVALIDITY and UIDNEXT of each user's INBOX.
fn next_uids(site: &Site) -> [[u64; 2]; 2] {
    USERS.map(|user| {
        let mut client = Client::login(site.node().port("imap"), user).unwrap();
        let status = client.ok("STATUS INBOX (UIDNEXT UIDVALIDITY)").unwrap().concat();
        ["UIDVALIDITY ", "UIDNEXT "].map(|label| number_after(&status, label))
    })
}
