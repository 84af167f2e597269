//! `mailrook recover` after each kind of disaster. Every case kills the command, and repeats it.

mod emergency_page;
mod removed_node;
pub mod site;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use mailrook_test_wait::wait_until;

use self::site::{Site, USERS, words};
use crate::{
    backup_kills::{Client, kill_when},
    by_hand::{Machines, TIMEOUT, name},
    harness::files_below,
};

const ADVICE: &str = "`mailrook recover --key backup.key`";
const FEWER_REPLICAS: &str = "replicas that it had before the recovery";
const ROLLED_BACK: &str = "Mail that it lost is still in the backup";
const UNKNOWN: &str = "unknown@example.test";
const ALL: [usize; 3] = [0, 1, 2];

#[test]
fn two_of_three_lost_are_recovered_as_the_emergency_page_says() {
    lose_two_of_three(Machines::new(3));
}

#[test]
#[ignore = "needs --long"]
fn two_of_three_lost_are_recovered_at_level_16() {
    expect_level_16(&lose_two_of_three(at_level_16(Machines::new(3))));
}

fn lose_two_of_three(machines: Machines) -> Site {
    let mut site = Site::start(machines, 3);
    expect_refusal(&site, "--lost n3", "n3 is running");
    expect_refusal(&site, "--lost n9", "there is no node n9");
    // The survivor misses the changes, which only the backup then has.
    site.machines.nodes[0].stop();
    site.at = 1;
    site.change();
    site.deliver("doomed");
    site.machines.kill(&[1, 2]);
    site.at = 0;
    site.machines.nodes[0].serve();
    site.node().until_status("`mailrook recover --lost n2,n3 --key backup.key`");

    let key = site.machines.data("backup.key").display().to_string();
    let line = emergency_page::command_for_lost("n2,n3", &key);
    expect_refusal(&site, "--lost n2", "no answer from n3");
    let said = site.run(&format!("{line} --dry-run"));
    assert!(said.contains("n2, n3") && said.contains("Nothing was changed"), "{said}");
    let (code, _, said) = site.node().run(&words(&line));
    assert!(code == 2 && said.contains("switched off n2, n3"), "{said}");
    let line = format!("{line} --yes");
    site.interrupt(&line, "recovery/plan");
    site.run(&line);
    let said = site.run(&line);
    assert!(said.contains("nothing to recover"), "{said}");
    assert_eq!(site.check(), "held");

    site.node().until_status(FEWER_REPLICAS);
    site.machines.nodes[1].serve();
    site.node().until_status("n2 was declared lost, but is running");
    assert!(site.machines.nodes[1].readiness().is_none_or(|(code, _)| code == 503));
    site.machines.kill(&[1]);
    for at in [1, 2] {
        fs::remove_dir_all(site.machines.data(&name(at))).unwrap();
        site.machines.join(at, 0);
    }
    site.until_replicated();
    until_status_lacks(&site, &[FEWER_REPLICAS, "declared lost", ROLLED_BACK]);
    site
}

#[test]
#[ignore = "needs --long"]
fn two_of_three_lost_without_a_backup_says_what_it_cannot_know() {
    let mut site = Site::new(Machines::new(3), false);
    site.form(0..3);
    site.populate();
    site.change();
    site.node().retry(&["cluster", "verify"]);
    site.machines.kill(&[0, 1]);
    site.at = 2;
    let said = site.recover("--lost n1,n2");
    assert!(said.contains("there is no way to know what the nodes lack"), "{said}");
    assert_ne!(site.check(), "held");
}

#[test]
#[ignore = "needs --long"]
fn three_of_five_lost_are_recovered_by_two_commands_at_once() {
    let mut site = Site::start(Machines::new(5), 5);
    site.change();
    let groups = site.until_replicated();
    let [lost, other] = USERS.map(|user| {
        let shard = site.shard_of(user);
        let voters = &groups.iter().find(|group| group["shard"] == shard).unwrap()["voters"];
        Vec::from_iter((0..5).filter(|at| voters.as_array().unwrap().contains(&name(*at).into())))
    });
    // The first account loses all its replicas. The second gets mail that no backup has yet.
    site.deliver_to(USERS[0], "doomed");
    if other != lost {
        site.deliver_to(USERS[1], "late");
        site.node().retry(&["cluster", "verify"]);
    }
    site.machines.kill(&lost);
    let survivors = Vec::from_iter((0..5).filter(|at| !lost.contains(at)));
    site.at = survivors[0];
    let names = Vec::from_iter(lost.iter().copied().map(name)).join(",");
    let line = site.command(&format!("--lost {names} --yes"));
    site.interrupt(&line, "recovery/plan");
    thread::scope(|scope| {
        for at in &survivors {
            let (node, line) = (&site.machines.nodes[*at], &line);
            scope.spawn(move || node.done(&words(line)));
        }
    });
    for at in survivors {
        site.at = at;
        site.check();
    }
    site.node().until_status(FEWER_REPLICAS);
    expect_working_backups(&site);
}

#[test]
#[ignore = "needs --long"]
fn all_reverted_at_one_moment_merge_what_they_lost() {
    revert_at_one_moment(Machines::new(3));
}

#[test]
#[ignore = "needs --long"]
fn all_reverted_at_one_moment_merge_at_level_16() {
    expect_level_16(&revert_at_one_moment(at_level_16(Machines::new(3))));
}

fn revert_at_one_moment(machines: Machines) -> Site {
    let mut site = Site::start(machines, 3);
    site.machines.save(&ALL, &ALL);
    site.run("admin token add later --role site");
    site.change();
    site.deliver("doomed");
    site.machines.revert(&ALL);
    site.machines.until_connected(&ALL);
    site.node().until_status("backups resume within a minute");
    site.node().until_status(ROLLED_BACK);

    site.deliver("kept");
    site.deliver("deleted");
    site.delete("deleted");
    site.delete("first");
    site.run(&site.command("--dry-run"));
    assert!(site.run("admin token list").contains("laptop"));
    let reply = site.reply_to(UNKNOWN);
    assert!(reply.starts_with("451 "), "{reply}");

    let line = site.command("--yes");
    let mut client = Client::login(site.node().port("imap"), USERS[0]).unwrap();
    let mut count = || client.ok("STATUS INBOX (MESSAGES)").ok();
    let before = count();
    kill_when(site.node().begin(&words(&line)), || count() != before);
    site.run(&line);
    assert_eq!(site.check(), "held");
    assert!(!site.run("admin token list").contains("later"), "a grant was copied");
    site.until_reply(UNKNOWN, "550 ");
    until_status_lacks(&site, &[ROLLED_BACK]);
    expect_working_backups(&site);
    site
}

#[test]
#[ignore = "needs --long"]
fn all_reverted_at_several_moments_continue_from_the_backup() {
    let mut site = Site::start(Machines::new(3), 3);
    for at in [2, 0, 1] {
        site.deliver(&format!("before the snapshot of {}", name(at)));
        site.machines.save(&[at], &ALL);
    }
    site.change();
    site.deliver("doomed");
    site.machines.revert(&ALL);
    for node in &site.machines.nodes {
        node.until_status(ADVICE);
    }
    site.recover("");
    site.machines.until_connected(&ALL);
    for at in ALL {
        site.at = at;
        assert_eq!(site.check(), "held");
    }
    site.node().retry(&["cluster", "verify"]);
    until_status_lacks(&site, &[ADVICE]);
    expect_working_backups(&site);
}

#[test]
#[ignore = "needs --long"]
fn third_node_is_merged_into_a_reverted_majority_that_has_served() {
    let mut site = Site::new(Machines::new(3), false);
    site.form(0..3);
    site.populate();
    site.machines.save(&ALL, &ALL);
    site.change();
    site.node().retry(&["cluster", "verify"]);
    site.machines.kill(&[2]);
    site.machines.revert(&[0, 1]);
    site.node().until_ready();
    // Each shard goes on from the reverted nodes only if they have changed it.
    USERS.into_iter().for_each(|user| site.deliver_unseen(user, "after the revert"));

    site.machines.nodes[2].serve();
    site.machines.nodes[..2].iter().for_each(|node| node.until_status("old copy"));
    site.run("recover --yes");
    site.machines.nodes[2].until_status("were not merged");
    site.machines.until_connected(&ALL);
    site.forget_uids();
    assert_eq!(site.check(), "held");
    site.node().retry(&["cluster", "verify"]);
}

#[test]
#[ignore = "needs --long"]
fn node_without_the_directory_is_merged_into_a_reverted_majority_that_has_restarted() {
    let (mut site, all) = (Site::new(Machines::new(5), false), [0, 1, 2, 3, 4]);
    site.form(0..5);
    site.populate();
    // Between them, these two hold each group once, so one has a shard but no directory.
    let spared = wait_until(TIMEOUT, "even replicas", || {
        let groups = site.until_replicated();
        let holds = |group: &serde_json::Value, at: usize| {
            group["voters"].as_array().unwrap().contains(&name(at).into())
        };
        let mut pairs = all.into_iter().flat_map(|one| all.map(|other| [one, other]));
        let found =
            pairs.find(|[one, other]| groups.iter().all(|of| holds(of, *one) != holds(of, *other)));
        found.ok_or(format!("{groups:?}"))
    })
    .unwrap();
    let reverted = Vec::from_iter(all.into_iter().filter(|at| !spared.contains(at)));
    site.at = reverted[0];
    site.machines.save(&reverted, &all);
    site.change();
    site.node().retry(&["cluster", "verify"]);
    site.machines.kill(&spared);
    site.machines.revert(&reverted);
    site.node().until_ready();
    USERS.into_iter().for_each(|user| site.deliver_unseen(user, "after the revert"));
    for _ in 0..5 {
        site.machines.kill(&reverted);
        reverted.iter().for_each(|at| site.machines.nodes[*at].serve());
        site.node().until_ready();
    }

    spared.iter().for_each(|at| site.machines.nodes[*at].serve());
    reverted.iter().for_each(|at| site.machines.nodes[*at].until_status("old copy"));
    site.run("recover --yes");
    // A node takes replicas only after its merge.
    site.until_replicated();
    site.machines.until_connected(&all);
    site.forget_uids();
    assert_eq!(site.check(), "held");
}

#[test]
fn restore_to_an_earlier_time_repeats_later_revocations() {
    let mut site = Site::start(Machines::new(2), 1);
    let at = chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Millis, true);
    site.change();
    site.machines.kill(&[0]);
    site.at = 1;
    let key = site.machines.data("backup.key");
    let said = site.run(&format!("restore cluster --key {} --at {at}", key.display()));
    assert!(said.contains("password phone of a@example.test"), "{said}");
    site.machines.nodes[1].serve();
    site.node().until_ready();
    assert_eq!(site.rights(), [""; 0]);

    // What the operator grants again stays.
    site.run(&format!("share add {} {} read", USERS[0], USERS[1]));
    site.machines.nodes[1].stop();
    site.machines.nodes[1].serve();
    site.node().until_ready();
    assert_eq!(site.rights(), ["share"]);
}

#[test]
fn restarted_server_defers_unknown_recipients_until_it_has_read_its_backup() {
    let machines = Machines::new(1);
    machines.nodes[0].make_standalone();
    let mut site = Site::start(machines, 1);
    site.machines.nodes[0].stop();
    let (backup, away) = (site.machines.data("backup"), site.machines.data("unmounted"));
    fs::rename(&backup, &away).unwrap();
    site.machines.nodes[0].serve();
    site.deliver("known recipients get mail");
    let reply = site.reply_to(UNKNOWN);
    assert!(reply.starts_with("451 "), "{reply}");
    fs::rename(&away, &backup).unwrap();
    site.until_reply(UNKNOWN, "550 ");
}

#[test]
#[ignore = "needs --long"]
fn damaged_directory_of_a_server_that_does_not_start_is_restored_in_place() {
    let machines = Machines::new(1);
    machines.nodes[0].make_standalone();
    let mut site = Site::start(machines, 1);
    site.change();
    // This mail is in no snapshot.
    site.deliver("late");
    site.machines.nodes[0].stop();
    start_with_damaged_directory(&mut site);
    assert_eq!(site.machines.nodes[0].end(), Some(1));
    let said = site.node().refused(&["recover", "--yes"]);
    assert!(said.contains("Add --key"), "{said}");
    let said = site.recover("");
    assert!(said.contains("Now start the server"), "{said}");
    site.machines.nodes[0].serve();
    site.check();
    expect_working_backups(&site);
}

#[test]
fn server_keeps_its_level_if_only_the_directory_goes_back() {
    let machines = Machines::new(1);
    machines.nodes[0].make_standalone();
    let mut site = lose_directory_after_upgrade(machines);
    assert_eq!(site.machines.nodes[0].end(), Some(1));
    recover_older_directory(&site);
    site.machines.nodes[0].serve();
    expect_default_of_level_17(&site);
}

#[test]
fn cluster_keeps_its_level_if_only_the_directory_goes_back() {
    let site = lose_directory_after_upgrade(Machines::new(1));
    wait_until(TIMEOUT, "the stopped replica", || {
        let log = site.node().log();
        log.contains("cannot reopen the replica").then_some(()).ok_or(log)
    })
    .unwrap();
    recover_older_directory(&site);
    expect_default_of_level_17(&site);
}

/// Starts a node whose damaged directory was at level 17, and whose backup ends at level 16.
fn lose_directory_after_upgrade(machines: Machines) -> Site {
    let mut site = Site::start(at_level_16(machines), 1);
    site.machines.nodes[0].stop();
    let config = fs::read_to_string(site.node().config()).unwrap();
    fs::write(site.node().config(), config.split_once("[backup]").unwrap().0).unwrap();
    site.machines.nodes[0].serve();
    site.node().until_started();
    site.node().retry(&["cluster", "upgrade"]);
    site.delete("first");
    // This purges the log, from which the recovery would repeat the upgrade. It fails for the mail
    // that was just deleted.
    site.node().run(&["cluster", "erase-deleted", "--no-wait"]);
    site.machines.nodes[0].stop();
    fs::write(site.node().config(), config).unwrap();
    start_with_damaged_directory(&mut site);
    site
}

fn start_with_damaged_directory(site: &mut Site) {
    for path in files_below(&site.machines.data("n1/store/groups/0")) {
        if path.extension().is_some_and(|end| end == "sst") || path.ends_with("CURRENT") {
            fs::write(path, "damaged").unwrap();
        }
    }
    site.machines.nodes[0].serve();
}

fn recover_older_directory(site: &Site) {
    let (_, printed, said) = site.node().run(&words(&site.command("--yes")));
    let output = printed + &said;
    assert!(output.contains("that only the damaged copy"), "{output}");
}

/// Checks the first answer of the node: without the default, its sweep would erase kept mail.
fn expect_default_of_level_17(site: &Site) {
    let list = || site.node().json(&["autoexpunge", "list", "--json"]);
    let ages = wait_until(TIMEOUT, "the end of startup", list).unwrap();
    assert_eq!(ages[0]["keep_deleted_days"], 14, "{ages}");
}

#[test]
#[ignore = "needs --long"]
fn replaced_cluster_takes_the_level_of_the_backup() {
    let mut site = Site::start(at_level_16(Machines::new(2)), 1);
    site.machines.kill(&[0]);
    site.form(1..2);
    site.node().until_status("holds an earlier site");
    site.run(&site.command("--yes"));
    site.check_mail();
    expect_level_16(&site);
}

#[test]
fn site_lost_twice_is_recovered_and_spares_its_old_backups() {
    lose_site_twice(1);
}

#[test]
#[ignore = "needs --long"]
fn lost_site_replaces_a_new_cluster_of_three() {
    lose_site_twice(3).until_replicated();
}

/// Recovers on an empty machine, and then on a new cluster of `count` nodes.
fn lose_site_twice(count: u16) -> Site {
    let mut site = Site::start(Machines::new(2 + count), 1);
    let backup = site.machines.data("backup");
    site.change();
    site.deliver("doomed with the first site");
    site.machines.kill(&[0]);
    let first = repository_digests(&backup);

    site.at = 1;
    site.run(&site.command("--dry-run"));
    assert!(!site.machines.data("n2/store").exists() && !backup.join("sites").exists());
    let line = site.command("--yes");
    site.interrupt(&line, "store.restoring");
    site.run(&line);
    site.machines.nodes[1].serve();
    assert_eq!(site.check(), "held");
    site.back_up();
    site.deliver("doomed with the second site");
    site.machines.kill(&[1]);
    let second = repository_digests(&backup.join("sites/0002"));

    site.form(2..2 + usize::from(count));
    site.until_reply(USERS[0], "451 ");
    site.node().until_status("holds an earlier site");
    site.until_reply(UNKNOWN, "451 ");
    let said = site.recover("");
    assert!(said.contains("sites/0002"), "{said}");
    assert_eq!(site.check(), "held");
    site.until_reply(UNKNOWN, "550 ");
    expect_working_backups(&site);
    assert!(backup.join("sites/0003/snapshots").is_dir());
    assert_eq!(repository_digests(&backup), first);
    assert_eq!(repository_digests(&backup.join("sites/0002")), second);
    site
}

/// Gives the first machine the data of an upgraded site whose level is not raised yet.
fn at_level_16(mut machines: Machines) -> Machines {
    machines.nodes[0].environment = vec![("MAILROOK_FEATURE_LEVEL_MAX", "16")];
    match fs::read_to_string(machines.nodes[0].config()).unwrap().contains("[cluster]") {
        true => machines.start(1),
        false => machines.nodes[0].serve(),
    }
    machines.nodes[0].stop();
    machines.nodes[0].environment.clear();
    // That variable makes a server keep root.
    if rustix::process::geteuid().is_root() {
        let mut chown = Command::new("chown");
        assert!(chown.args(["-R", "nobody:"]).arg(machines.data("n1")).status().unwrap().success());
    }
    machines
}

fn expect_level_16(site: &Site) {
    let status = site.node().json(&["status", "--json"]).unwrap();
    assert_eq!(status["cluster"]["feature_level"], 16);
}

fn expect_refusal(site: &Site, options: &str, text: &str) {
    let said = site.node().refused(&words(&site.command(&format!("{options} --yes"))));
    assert!(said.contains(text), "{said}");
}

fn expect_working_backups(site: &Site) {
    site.back_up();
    site.run("backup verify");
}

fn until_status_lacks(site: &Site, texts: &[&str]) {
    wait_until(TIMEOUT, "the end of the problems", || {
        let problems = site.node().json(&["status", "--json"])?["problems"].to_string();
        (!texts.iter().any(|text| problems.contains(text))).then_some(()).ok_or(problems)
    })
    .unwrap();
}

/// Digest of each file of a repository, without the later sites in it.
fn repository_digests(folder: &Path) -> BTreeMap<PathBuf, String> {
    let mut files = files_below(folder);
    files.retain(|path| !path.starts_with(folder.join("sites")));
    let digest = |path: &Path| blake3::hash(&fs::read(path).unwrap()).to_string();
    files.into_iter().map(|path| (path.clone(), digest(&path))).collect()
}
