//! Rolling upgrades from the previous release and downgrades to it, and upgrades from an older one.
//!
//! `./mailrook-dev test --long` builds the released programs and keeps them in the cache.
//! `released.rs` shows that their data can be opened.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, Smtp, dot_stuffed};
use mailrook_tests::cluster::{Clients, Cluster, ClusterOptions};
use mailrook_tests::harness::{Node, NodeOptions, mailrook_bin, wait_until};
use serde_json::{Value, json};

/// Environment variable with the folder of released programs, each named by its commit.
const PROGRAMS: &str = "MAILROOK_RELEASED_PROGRAMS";

/// Highest feature level of the program under test.
const LEVEL_HIGHEST: u64 = 17;

/// Highest feature level of the previous release, to which every older site raises itself.
const LEVEL_FLOOR: u64 = 16;

/// Commit of the latest release, to which a site can go back.
const PREVIOUS: &str = "e477b06";

/// Commit of the release before that, beside which this program does not run.
const OUTDATED: &str = "a346120";

/// Commit of release 0.3.0, two levels below the floor.
const V0_3_0: &str = "c1f5e51";

fn released_program(commit: &str) -> PathBuf {
    let program = std::env::var_os(PROGRAMS).map(|all| PathBuf::from(all).join(commit));
    (program.filter(|program| program.is_file()))
        .unwrap_or_else(|| panic!("[skip: no program of {commit}; `test --long` builds it]"))
}

fn feature_level(cluster: &Cluster) -> u64 {
    let status = cluster.anyone().unwrap().ask(&["status"], "").unwrap();
    let level = &status["cluster"]["feature_level"];
    level.as_u64().unwrap_or_else(|| panic!("{status}"))
}

#[test]
#[ignore = "needs --long"]
fn single_server_goes_back_to_the_previous_release_with_its_mail_and_backup() {
    upgrade_and_go_back(1);
}

#[test]
#[ignore = "needs --long"]
fn three_nodes_go_back_to_the_previous_release_with_their_mail_and_backup() {
    upgrade_and_go_back(3);
}

#[test]
#[ignore = "needs --long"]
fn level_of_the_previous_release_rises_by_itself_after_ten_healthy_minutes() {
    let rises = |nodes| {
        let mut site = start_release(PREVIOUS, nodes);
        let upgraded = Instant::now();
        site.restart_as(&mailrook_bin().unwrap()).unwrap();
        run(&site, &["cluster", "set", "--upgrade-after", "1m"]);
        while upgrade_status(&site)["feature_level"] != LEVEL_HIGHEST {
            assert!(upgraded.elapsed() < Duration::from_secs(3600), "not raised");
            thread::sleep(Duration::from_secs(10));
        }
        assert!(upgraded.elapsed() >= Duration::from_secs(600));
    };
    thread::scope(|scope| {
        scope.spawn(|| rises(1));
        rises(3);
    });
}

#[test]
#[ignore = "needs --long"]
fn stopped_cluster_of_an_outdated_release_is_upgraded_directly() {
    let mut site = start_release(OUTDATED, 3);
    let mut bodies = deliver(&site, "before").to_vec();
    site.restart_as(&mailrook_bin().unwrap()).unwrap();
    assert_eq!(upgrade_status(&site)["feature_level"], LEVEL_FLOOR);
    assert_inbox(&site, &bodies);
    bodies.extend(deliver(&site, "after"));
    let is_possible = || upgrade_status(&site)["feature_level_possible"] == LEVEL_HIGHEST;
    wait_until(Duration::from_secs(60), "the new level", is_possible).unwrap();
    run(&site, &["cluster", "upgrade"]);
    bodies.extend(deliver(&site, "raised"));
    assert_inbox(&site, &bodies);
}

#[test]
#[ignore = "needs --long"]
fn stopped_cluster_of_an_outdated_release_defers_mail_until_its_lost_node_is_replaced() {
    let mut cluster = start_cluster(V0_3_0, 3, 1);
    send(&cluster, 0, "before").unwrap();
    cluster.destroy_node(2).unwrap();
    for number in [0, 1] {
        cluster.stop(number).unwrap();
    }
    for number in [0, 1] {
        cluster.restart_as(number, &mailrook_bin().unwrap()).unwrap();
    }
    let lost = cluster.member(2).name();
    let advice = format!("run `mailrook node replace {lost}`");
    for number in [0, 1] {
        wait_for_status(&cluster, number, &advice);
        let deferral = send(&cluster, number, "meanwhile").unwrap_err().to_string();
        assert!(deferral.contains("server said 421"), "{deferral}");
    }
    let refusal = cluster.member(0).ask(&["domain", "add", "early.test"], "").unwrap_err();
    assert!(refusal.to_string().contains("until the feature level rises"), "{refusal}");

    cluster.member(0).ask(&["node", "replace", &lost], "").unwrap();
    for number in [0, 1] {
        cluster.wait_until_ready(number).unwrap();
    }
    assert_eq!(feature_level(&cluster), LEVEL_FLOOR);
    send(&cluster, 1, "meanwhile").unwrap();
    for number in [0, 1] {
        assert_eq!(subjects(&cluster, number), ["before", "meanwhile"]);
    }
}

#[test]
#[ignore = "needs --long"]
fn kept_mail_and_safe_settings_survive_the_way_back() {
    let (previous, this) = (released_program(PREVIOUS), mailrook_bin().unwrap());
    let mut cluster = start_cluster(PREVIOUS, 1, 1);
    let delete = |cluster: &Cluster, subject: &str| {
        let mut imap = cluster.imap(0, 0).unwrap();
        imap.append("INBOX", "", format!("Subject: {subject}\r\n\r\ntext\r\n").as_bytes()).unwrap();
        for command in ["SELECT INBOX", "STORE 1:* +FLAGS (\\Deleted)", "EXPUNGE"] {
            imap.ok(command).unwrap();
        }
    };
    delete(&cluster, "previous");
    cluster.upgrade_node(0, &this).unwrap();
    delete(&cluster, "this");
    // A change makes this release write the stored settings.
    cluster.member(0).ask(&["config", "set", "filter.spam_threshold", "6", "--yes"], "").unwrap();

    cluster.upgrade_node(0, &previous).unwrap();
    let ask = |arguments: &[&str]| cluster.member(0).ask(arguments, "").unwrap();
    let config = ask(&["config", "show"]);
    assert_eq!(config["filter"]["spam_threshold"], 6.0);
    assert_eq!(config["filter"]["trusted"], json!([]));
    assert_eq!(config["imap"]["search_visible_text"], true);
    assert_eq!(ask(&["restore", "deleted", &cluster.accounts()[0].user])["keep_days"], 14);
    assert_eq!(subjects(&cluster, 0), ["previous", "this"]);
}

fn start_cluster(commit: &str, nodes: usize, accounts: usize) -> Cluster {
    let program = Some(released_program(commit));
    Cluster::start(ClusterOptions { nodes, accounts, program, ..ClusterOptions::default() })
        .unwrap()
}

/// Waits until a node's `status` contains `text`, wherever its lines are broken.
fn wait_for_status(cluster: &Cluster, number: usize, text: &str) {
    let mut status = String::new();
    let waited = wait_until(Duration::from_secs(90), text, || {
        let printed = cluster.member(number).output(&["status"], "").unwrap().stdout;
        status = Vec::from_iter(String::from_utf8_lossy(&printed).split_whitespace()).join(" ");
        status.contains(text)
    });
    waited.unwrap_or_else(|error| panic!("{error}: {status}"));
}

/// Delivers a message to the first account through a node.
fn send(cluster: &Cluster, number: usize, subject: &str) -> std::io::Result<()> {
    let (port, user) = (cluster.ports().lmtp, cluster.accounts()[0].user.as_str());
    let message = dot_stuffed(format!("Subject: {subject}\r\n\r\ntext\r\n").as_bytes());
    let deliver = || Smtp::connect_lmtp(port)?.lmtp_stuffed("a@example.net", &[user], &message);
    let mut replies = cluster.member(number).space().within(deliver)??;
    replies.remove(0).expect(250).map(drop)
}

/// Returns the sorted subjects in the first account's INBOX.
fn subjects(cluster: &Cluster, number: usize) -> Vec<String> {
    let mut imap = cluster.imap(number, 0).unwrap();
    imap.ok("EXAMINE INBOX").unwrap();
    let mut subjects = Vec::new();
    for message in imap.uid_fetch("1:*", "BODY.PEEK[]").unwrap() {
        let text = String::from_utf8_lossy(message.get("BODY[]").unwrap().bytes());
        subjects.extend(
            text.lines().find_map(|line| line.strip_prefix("Subject: ")).map(str::to_owned),
        );
    }
    subjects.sort();
    subjects
}

#[test]
#[ignore = "needs --long"]
fn node_beside_an_outdated_release_refuses_to_run_and_its_advice_works() {
    let mut cluster = start_cluster(OUTDATED, 3, 1);
    let this = mailrook_bin().unwrap();
    cluster.restart_as(0, &this).unwrap();
    let has_refused =
        || cluster.member(0).log_tail(20).contains("here and upgrade the other nodes");
    wait_until(Duration::from_secs(60), "the refusal", has_refused).unwrap();
    cluster.anyone().unwrap().ask(&["domain", "add", "during.test"], "").unwrap();

    // The previous release opens the refused node's data, and runs beside the others.
    cluster.upgrade_node(0, &released_program(PREVIOUS)).unwrap();
    cluster.verify().unwrap();

    // One node is forgotten, and still works with the previous release.
    cluster.upgrade_node(1, &released_program(PREVIOUS)).unwrap();
    cluster.restart_as(0, &this).unwrap();
    let has_exited = || cluster.member(0).log_tail(2).contains("which runs on");
    wait_until(Duration::from_secs(60), "the refusal of three releases", has_exited).unwrap();

    // Once it is the only node of another release, it is refused, and the others wait for it.
    for number in [1, 0] {
        cluster.restart_as(number, &this).unwrap();
    }
    wait_for_status(&cluster, 0, "is refused: its release is too old");
    wait_for_status(&cluster, 0, &format!("start {} with Mailrook", cluster.member(2).name()));
    cluster.upgrade_node(2, &this).unwrap();
    cluster.member(0).ask(&["domain", "add", "after.test"], "").unwrap();
    cluster.verify().unwrap();
}

#[test]
#[ignore = "needs --long"]
fn recover_works_beside_the_previous_release() {
    let mut cluster = start_cluster(PREVIOUS, 3, 1);
    send(&cluster, 0, "before").unwrap();
    cluster.upgrade_node(0, &mailrook_bin().unwrap()).unwrap();
    cluster.destroy_node(2).unwrap();
    let lost = cluster.member(2).name();
    cluster.member(0).ask(&["recover", "--yes", "--lost", &lost], "").unwrap();
    for number in [0, 1] {
        cluster.wait_until_ready(number).unwrap();
        assert_eq!(subjects(&cluster, number), ["before"]);
    }
}

#[test]
#[ignore = "needs --long"]
fn former_primary_of_the_previous_release_is_merged_after_the_upgrade() {
    let mut cluster = start_cluster(PREVIOUS, 1, 1);
    cluster.add_node().unwrap();
    let primary = cluster.member(0).name();
    let set = ["cluster", "set", "--primary", &primary, "--yes"];
    let is_set = || cluster.member(0).ask(&set, "").is_ok();
    wait_until(Duration::from_secs(60), "the choice of a primary", is_set).unwrap();
    send(&cluster, 0, "before").unwrap();
    wait_for_status(&cluster, 0, "(lag in Raft log entries: 0)");
    cluster.kill9(1).unwrap();
    wait_for_status(&cluster, 0, "is alone");
    send(&cluster, 0, "old side").unwrap();
    cluster.kill9(0).unwrap();
    cluster.start_node(1).unwrap();
    wait_for_status(&cluster, 1, "serves nothing");
    cluster.member(1).ask(&["recover", "--yes", "--lost", &primary], "").unwrap();
    cluster.wait_until_ready(1).unwrap();
    send(&cluster, 1, "new side").unwrap();

    for number in [1, 0] {
        cluster.restart_as(number, &mailrook_bin().unwrap()).unwrap();
        cluster.wait_until_ready(number).unwrap();
    }
    wait_for_status(&cluster, 1, "(lag in Raft log entries: 0)");
    assert_eq!(subjects(&cluster, 1), ["before", "new side", "old side"]);
}

#[test]
#[ignore = "needs --long"]
fn abandoned_history_of_the_previous_release_is_merged_after_the_upgrade() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (repository, key, snapshot) = (path("backup"), path("backup.key"), path("snapshot"));
    let mut site = start_release(PREVIOUS, 1);
    let public = &site.json_at(0, &["backup", "key", &key]).unwrap()["public_key"];
    site.restart_with(&format!("[backup]\nto = {repository:?}\nrecipients = [{public}]\n"))
        .unwrap();
    let config = site.json_at(0, &["config", "show"]).unwrap();
    let store = format!("{}/store", config["data_dir"].as_str().unwrap());
    let mut bodies = deliver(&site, "before").to_vec();
    run(&site, &["backup", "create"]);
    site.kill_node(0).unwrap();
    let copied = std::process::Command::new("cp").args(["-a", &store, &snapshot]).status();
    assert!(copied.unwrap().success());
    site.restart_with("").unwrap();
    bodies.extend(deliver(&site, "abandoned"));
    run(&site, &["backup", "create"]);
    site.kill_node(0).unwrap();
    std::fs::remove_dir_all(&store).unwrap();
    std::fs::rename(&snapshot, &store).unwrap();
    site.restart_with("").unwrap();
    let is_unmerged = |site: &Node| {
        let status = site.command(&["status", "--json"]).unwrap().stdout;
        String::from_utf8_lossy(&status).contains("is still in the backup")
    };
    wait_until(Duration::from_secs(180), "the new timeline", || is_unmerged(&site)).unwrap();

    site.restart_as(&mailrook_bin().unwrap()).unwrap();
    run(&site, &["recover", "--yes", "--key", &key]);
    assert_inbox(&site, &bodies);
    wait_until(Duration::from_secs(60), "the end of the fork", || !is_unmerged(&site)).unwrap();
}

#[test]
fn single_server_keeps_its_level_and_delay_until_cluster_upgrade() {
    const LEVEL_MAX: &str = "MAILROOK_FEATURE_LEVEL_MAX";
    let mut site = Node::start_with(NodeOptions {
        accounts: 1,
        environment: [(LEVEL_MAX.to_owned(), LEVEL_FLOOR.to_string())].into(),
        ..NodeOptions::default()
    })
    .unwrap();
    site.restart_with("").unwrap();
    run(&site, &["cluster", "set", "--upgrade-after", "7d"]);
    let is_counting = |site: &Node| {
        run(site, &["status"])
            .contains("level: 16; a downgrade to 0.5.0 is possible for another 6d23h")
    };
    wait_until(Duration::from_secs(60), "the delay", || is_counting(&site)).unwrap();

    let remaining_ms = |site: &Node| upgrade_status(site)["remaining_ms"].as_u64().unwrap();
    let before = remaining_ms(&site);
    site.restart_with_environment("", &[(0, LEVEL_MAX, &LEVEL_FLOOR.to_string())]).unwrap();
    site.restart_with("").unwrap();
    assert!(remaining_ms(&site) < before);
    run(&site, &["cluster", "upgrade"]);
    assert_eq!(upgrade_status(&site)["feature_level"], LEVEL_HIGHEST);
    assert_eq!(upgrade_status(&site)["remaining_ms"], Value::Null);
}

#[test]
fn new_site_starts_at_the_highest_level() {
    let site = Node::start(1).unwrap();
    assert_eq!(upgrade_status(&site)["feature_level"], LEVEL_HIGHEST);
}

fn start_release(commit: &str, nodes: u16) -> Node {
    Node::start_with(NodeOptions {
        nodes,
        accounts: 1,
        binary: Some(released_program(commit)),
        ..NodeOptions::default()
    })
    .unwrap()
}

/// Runs a command that must succeed, and returns its output.
fn run(site: &Node, arguments: &[&str]) -> String {
    let output = site.command(arguments).unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn upgrade_status(site: &Node) -> Value {
    site.json_at(0, &["status"]).unwrap()["upgrade"].take()
}

/// Delivers a small message and one with an attachment of several chunks, and returns their bodies.
fn deliver(site: &Node, label: &str) -> [String; 2] {
    let user = &site.account(0).user;
    let mut lmtp = Smtp::connect_lmtp(site.ports().lmtp).unwrap();
    [1, 8_000].map(|lines| {
        let body: String = (0..lines).map(|line| format!("{label:A<60}{line:016}\r\n")).collect();
        let message = format!(
            "Subject: {label} {lines}\r\nMIME-Version: 1.0\r\nContent-Type: application/pdf\r\n\
             Content-Transfer-Encoding: base64\r\n\r\n{body}"
        );
        let replies = lmtp.lmtp_stuffed("a@example.net", &[user], &dot_stuffed(message.as_bytes()));
        assert!(replies.unwrap()[0].is_positive());
        body
    })
}

fn assert_inbox(site: &Node, bodies: &[String]) {
    let account = site.account(0);
    for node in &site.info().nodes {
        let mut imap = Imap::login(node.ports.imap, &account.user, &account.password).unwrap();
        imap.ok("EXAMINE INBOX").unwrap();
        let messages = imap.uid_fetch("1:*", "BODY.PEEK[TEXT]").unwrap();
        assert_eq!(messages.len(), bodies.len());
        for (message, body) in messages.iter().zip(bodies) {
            assert!(message.get("BODY[TEXT]").unwrap().bytes() == body.as_bytes());
        }
    }
}

fn upgrade_and_go_back(nodes: u16) {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (repository, key) = (path("backup"), path("backup.key"));
    let mut site = start_release(PREVIOUS, nodes);
    let public = &site.json_at(0, &["backup", "key", &key]).unwrap()["public_key"];
    let backup = format!("[backup]\nto = {repository:?}\nrecipients = [{public}]\n");
    site.restart_with(&backup).unwrap();
    let mut bodies = deliver(&site, "before").to_vec();
    run(&site, &["backup", "create"]);

    site.restart_as(&mailrook_bin().unwrap()).unwrap();
    let is_counting = || run(&site, &["status"]).contains("possible for another 2d23h");
    wait_until(Duration::from_secs(60), "the delay", is_counting).unwrap();
    run(&site, &["cluster", "set", "--upgrade-after", "7d"]);
    bodies.extend(deliver(&site, "snapshot"));
    run(&site, &["backup", "create"]);
    bodies.extend(deliver(&site, "archive"));
    let user = site.account(0).user.clone();
    // The previous release reads the snapshot and the log archive that this one writes.
    wait_until(Duration::from_secs(180), "the log archive", || {
        let out = tempfile::tempdir().unwrap();
        let mut export = std::process::Command::new(released_program(PREVIOUS));
        export.args(["restore", "mbox", &user, "--from", &repository, "--key", &key]);
        let output = export.arg("--to").arg(out.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let inbox = std::fs::read_to_string(out.path().join(&user).join("INBOX.mbox")).unwrap();
        thread::sleep(Duration::from_secs(3));
        inbox.contains("Subject: archive 8000")
    })
    .unwrap();
    // After a crash, it also replays this release's Raft log.
    site.kill_node(0).unwrap();

    site.restart_as(&released_program(PREVIOUS)).unwrap();
    assert_inbox(&site, &bodies);
    bodies.extend(deliver(&site, "after"));
    run(&site, &["backup", "create"]);
    run(&site, &["backup", "verify", "--restore", "5", "--key", &key]);

    site.restart_as(&mailrook_bin().unwrap()).unwrap();
    let is_possible = || upgrade_status(&site)["feature_level_possible"] == LEVEL_HIGHEST;
    wait_until(Duration::from_secs(60), "the new level", is_possible).unwrap();
    run(&site, &["cluster", "upgrade"]);
    run(&site, &["backup", "verify", "--restore", "5", "--key", &key]);
    assert_inbox(&site, &bodies);
}

#[test]
#[ignore = "needs --long"]
fn cluster_of_the_previous_release_is_upgraded_and_downgraded_under_load() {
    let cluster = start_cluster(PREVIOUS, 3, Clients::accounts_needed());
    assert_eq!(feature_level(&cluster), LEVEL_FLOOR);
    upgrade_and_downgrade_under_load(cluster);
}

#[test]
#[ignore = "needs --long"]
fn cluster_of_the_previous_release_below_the_floor_is_raised_by_the_first_upgraded_node() {
    let mut cluster = start_cluster(OUTDATED, 3, Clients::accounts_needed());
    for number in cluster.numbers() {
        cluster.upgrade_node(number, &released_program(PREVIOUS)).unwrap();
    }
    assert_eq!(feature_level(&cluster), LEVEL_FLOOR - 1);
    upgrade_and_downgrade_under_load(cluster);
}

fn upgrade_and_downgrade_under_load(mut cluster: Cluster) {
    let released = released_program(PREVIOUS);
    let (this, spaces) = (mailrook_bin().unwrap(), cluster.spaces());
    let mut clients = Clients::new(cluster.accounts(), 1, &spaces).unwrap();
    clients.pace();
    let mut under_load = |cluster: &mut Cluster, change: &mut dyn FnMut(&mut Cluster)| {
        let (stop, begun) = (AtomicBool::new(false), clients.begun());
        let found = thread::scope(|scope| {
            let load = scope.spawn(|| clients.work(&spaces, &stop));
            begun.wait().unwrap();
            change(cluster);
            stop.store(true, Ordering::Relaxed);
            load.join().unwrap().unwrap()
        });
        assert_eq!(found, []);
        assert_eq!(clients.look(&spaces).unwrap(), []);
        cluster.verify().unwrap();
    };
    for program in [&this, &released, &this] {
        for number in cluster.numbers() {
            under_load(&mut cluster, &mut |cluster| {
                cluster.upgrade_node(number, program).unwrap();
            });
            assert_eq!(feature_level(&cluster), LEVEL_FLOOR);
        }
    }
    under_load(&mut cluster, &mut |cluster| {
        let node = cluster.anyone().unwrap();
        node.ask(&["cluster", "upgrade"], "").unwrap();
    });
    assert_eq!(feature_level(&cluster), LEVEL_HIGHEST);
}

#[test]
#[ignore = "needs --long"]
fn held_and_quarantined_mail_keeps_its_state_through_an_upgrade_and_back() {
    let (previous, this) = (released_program(PREVIOUS), mailrook_bin().unwrap());
    let options =
        NodeOptions { accounts: 2, binary: Some(previous.clone()), ..NodeOptions::default() };
    let mut site = Node::start_with(options).unwrap();
    for domain in ["@rule.test", "@kept-rule.test"] {
        let rule = ["rule", "add", "--origin", "submitted", "--action", "hold", "--recipient"];
        run(&site, &[&rule[..], &[domain]].concat());
    }
    let hook = format!(
        "[[hook]]\nkind = \"rspamd\"\naddress = \"{}\"\napplies_to = [\"submission\"]\n\
         on_failure = \"defer\"\n",
        start_scanner()
    );
    site.restart_with(&hook).unwrap();
    let placed = place_holds(&site, 0);

    site.restart_as(&this).unwrap();
    assert_eq!(holds(&site, 0), placed);
    // Both releases store the same holds.
    assert_eq!(place_holds(&site, 1), placed);

    // Each release ends the holds of the other.
    site.restart_as(&previous).unwrap();
    assert_eq!([&holds(&site, 0), &holds(&site, 1)], [&placed; 2]);
    assert_bulk_releases_spare_other_holds(&site, 1);
    site.restart_as(&this).unwrap();
    assert_bulk_releases_spare_other_holds(&site, 0);
}

/// Starts a stand-in for rspamd that quarantines the mail for `hook.test` and `kept-hook.test`.
fn start_scanner() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let serve = |stream: std::net::TcpStream| {
        let (mut reader, mut head) = (BufReader::new(&stream), String::new());
        while reader.read_line(&mut head)? > "\r\n".len() {}
        let head = head.to_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        reader.read_exact(&mut vec![0; length.map_or(0, |length| length.parse().unwrap())])?;
        let action = if head.contains("hook.test") { "quarantine" } else { "no action" };
        let body = json!({"action": action, "messages": {"smtp_message": "Eicar"}}).to_string();
        write!(&stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    };
    // A server that is stopping may drop its connection.
    thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(serve(stream))));
    address
}

fn queued_jobs(site: &Node, account: usize) -> Vec<Value> {
    let list = site.json_at(0, &["queue", "list", "--account", &site.account(account).user]);
    serde_json::from_value(list.unwrap()["queued"].take()).unwrap()
}

/// Returns the reason and detail of each hold on an account's mail, and if it expires, by
/// destination.
fn holds(site: &Node, account: usize) -> BTreeMap<String, Value> {
    let held = queued_jobs(site, account).into_iter().filter(|job| job["state"] == "held");
    let entry = |job: Value| {
        let hold = &job["hold"];
        let state = json!([hold["reason"], hold["detail"], hold["expires"].is_string()]);
        (job["destination"].as_str().unwrap().to_owned(), state)
    };
    held.map(entry).collect()
}

/// Submits a message for each kind of hold, to a domain that is named after it.
fn place_holds(site: &Node, account: usize) -> BTreeMap<String, Value> {
    let (user, password) = (&site.account(account).user, &site.account(account).password);
    let mut smtp = Smtp::login(site.ports().submission, user, password).unwrap();
    let mut submit = |domain: &str| {
        let message = format!("From: {user}\r\nSubject: {domain}\r\n\r\ntext\r\n");
        let to = format!("a@{domain}");
        smtp.send_stuffed(user, &[&to], &dot_stuffed(message.as_bytes())).unwrap();
    };
    let hold = |domain: &str| {
        let job = queued_jobs(site, account).into_iter().find(|job| job["destination"] == domain);
        run(site, &["queue", "hold", job.unwrap()["id"].as_str().unwrap()]);
    };
    submit("individual.test");
    hold("individual.test");
    submit("account.test");
    run(site, &["queue", "hold", "--account", user, "--ongoing"]);
    for domain in ["hook.test", "kept-hook.test", "rule.test", "kept-rule.test"] {
        submit(domain);
    }
    hold("kept-hook.test");
    hold("kept-rule.test");

    let placed = holds(site, account);
    assert_eq!(placed.len(), 6, "{placed:?}");
    let expiring = placed.iter().filter(|(_, state)| state[2] == true).map(|(domain, _)| domain);
    assert_eq!(Vec::from_iter(expiring), ["hook.test", "rule.test"], "{placed:?}");
    placed
}

fn assert_bulk_releases_spare_other_holds(site: &Node, account: usize) {
    let release = ["queue", "release", "--yes", "--account", &site.account(account).user];
    let held_after = |options: &[&str]| {
        run(site, &[&release[..], options].concat());
        Vec::from_iter(holds(site, account).into_keys()).join(" ").replace(".test", "")
    };
    assert_eq!(held_after(&["--ongoing"]), "hook individual kept-hook kept-rule rule");
    assert_eq!(held_after(&["--reason", "rule"]), "hook individual kept-hook");
}
