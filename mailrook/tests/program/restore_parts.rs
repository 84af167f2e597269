//! A site that is restored onto several machines, each with a disk that is too small for it.

use std::{env, fs, path::Path, process::Command, thread};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_test_wait::wait_until;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Session, outcome},
};

/// Set in the process that has its own mount namespace.
const UNSHARED: &str = "MAILROOK_TEST_UNSHARED";
/// One account for each shard.
const USERS: [&str; 4] = ["a@example.test", "b@example.test", "c@example.test", "d@example.test"];
const PASSWORD: &str = "correct horse";
/// Messages per account, each with 1 MiB that cannot be compressed.
const MESSAGES: usize = 10;
const DISK_MIB: usize = 36;

fn login(node: &Node, user: &str) -> Session {
    let (mut imap, _) = Session::open(node.port("imap"));
    let reply = imap.tagged("a", &format!("LOGIN {user} \"{PASSWORD}\""));
    assert!(reply.contains("a OK"), "{reply}");
    imap
}

fn append(imap: &mut Session, subject: &str, bytes: usize) {
    let mut noise = vec![0_u8; bytes];
    blake3::Hasher::new().update(subject.as_bytes()).finalize_xof().fill(&mut noise);
    let lines: Vec<String> = noise.chunks(720).map(|line| STANDARD.encode(line)).collect();
    let text = format!("Subject: {subject}\r\n\r\n{}\r\n", lines.join("\r\n"));
    let reply = imap.tagged("b", &format!("APPEND INBOX {{{}+}}\r\n{text}", text.len()));
    assert!(reply.contains("b OK"), "{reply}");
}

/// Digest of the UIDs, dates and bytes of all messages.
fn mail_digest(imap: &mut Session) -> blake3::Hash {
    imap.tagged("c", "EXAMINE INBOX");
    let reply = imap.tagged("d", "UID FETCH 1:* (INTERNALDATE BODY.PEEK[])");
    let (mail, _) = reply.rsplit_once("\r\nd OK").unwrap();
    assert!(mail.len() > MESSAGES << 20);
    blake3::hash(mail.as_bytes())
}

/// Starts the site that is backed up, and returns the digest of each account.
fn start_site(node: &mut Node) -> [blake3::Hash; 4] {
    let config = fs::read_to_string(node.config()).unwrap();
    fs::write(node.config(), config.replace("shards = 2", "shards = 4")).unwrap();
    node.done(&["cluster", "init"]);
    node.serve();
    node.until_ready();
    node.done(&["domain", "add", "example.test"]);
    USERS.map(|user| {
        let add = ["account", "add", user, "--password-stdin"];
        assert_eq!(node.run_typing(&add, PASSWORD).0, 0);
        let mut imap = login(node, user);
        for number in 0..MESSAGES {
            append(&mut imap, &format!("{user} {number}"), 1 << 20);
        }
        mail_digest(&mut imap)
    })
}

#[test]
fn no_store_is_created_beside_a_restore() {
    for (folder, advice) in
        [("n1/store.restoring", "run it again"), ("n1/store.restored", "has restored its part")]
    {
        let machines = Machines::new(1);
        let node = &machines.nodes[0];
        node.done(&["cluster", "init"]);
        fs::rename(machines.data("n1/store"), machines.data(folder)).unwrap();
        let check = |command: &[&str]| {
            let said = node.refused(command);
            assert!(said.contains(advice), "{command:?}: {said}");
        };
        check(&["cluster", "init"]);
        check(&["serve"]);
        node.make_standalone();
        check(&["serve"]);
    }
}

#[test]
#[ignore = "needs --long"]
fn site_restored_in_parts_returns_to_its_replica_count() {
    let mut machines = Machines::new(6);
    let [backup, key] =
        ["backup", "backup.key"].map(|name| machines.data(name).display().to_string());
    machines.start(3);
    machines.nodes[0].done(&["backup", "key", &key]);
    machines.nodes[0].done(&["backup", "create", "--to", &backup, "--recipient", &key]);
    machines.kill(&[0, 1, 2]);
    for (node, part) in machines.nodes[3..].iter().zip(["1/2", "2/2"]) {
        node.done(&["restore", "cluster", "--from", &backup, "--key", &key, "--part", part]);
    }
    machines.nodes[3].serve();
    machines.join(4, 3);
    machines.nodes[3].until_status("the 3 replicas that it had before");
    machines.join(5, 3);
    machines.nodes[3].until_copies(&["n4", "n5", "n6"]);
}

fn mount_small_disk(data_dir: &Path) {
    fs::create_dir(data_dir).unwrap();
    let script =
        format!("mount -t tmpfs -o size={DISK_MIB}m,mode=700 tmpfs \"$0\" && chown nobody: \"$0\"");
    let status = Command::new("sh").args(["-c", &script]).arg(data_dir).status();
    assert!(status.unwrap().success());
}

#[test]
#[ignore = "needs --long"]
fn site_is_restored_onto_four_disks_that_are_each_too_small() {
    if env::var_os(UNSHARED).is_some() {
        return restore_onto_small_disks();
    }
    assert!(rustix::process::geteuid().is_root(), "[skip: needs root]");
    // The mount points can be removed only after the subprocess has ended.
    let folder = tempfile::tempdir().unwrap();
    let open = std::os::unix::fs::PermissionsExt::from_mode(0o777);
    fs::set_permissions(folder.path(), open).unwrap();
    let output = Command::new("unshare")
        .arg("--mount")
        .arg(env::current_exe().unwrap())
        .args(["--ignored", "--exact"])
        .arg("restore_parts::site_is_restored_onto_four_disks_that_are_each_too_small")
        .env(UNSHARED, "1")
        .env("TMPDIR", folder.path())
        .output();
    let (_, printed, said) = outcome(&output.unwrap());
    assert!(printed.contains("ok. 1 passed"), "{printed}{said}");
}

fn restore_onto_small_disks() {
    let mut machines = Machines::new(6);
    let [backup, key] =
        ["backup", "backup.key"].map(|name| machines.data(name).display().to_string());
    let old = &mut machines.nodes[5];
    let digests = start_site(old);
    old.done(&["backup", "key", &key]);
    old.done(&["backup", "create", "--to", &backup, "--recipient", &key]);
    let old_token = old.token();
    old.kill();

    for name in ["n1", "n2", "n3", "n4"] {
        mount_small_disk(&machines.data(name));
    }
    let restore = ["restore", "cluster", "--from", &backup, "--key", &key];
    let said = machines.nodes[0].refused(&restore);
    assert!(said.contains("--part 1/"), "{said}");
    // The fifth machine repeats a part by mistake.
    thread::scope(|scope| {
        for (node, part) in machines.nodes.iter().zip(["1/4", "2/4", "3/4", "4/4", "2/4"]) {
            scope.spawn(move || node.done(&[&restore[..], &["--part", part]].concat()));
        }
    });
    let said = machines.nodes[1].refused(&["node", "join", &old_token]);
    assert!(said.contains("same backup and point in time"), "{said}");
    let said = machines.nodes[0].refused(&["node", "join", &old_token]);
    assert!(said.contains("part 1, do not start it"), "{said}");

    machines.nodes[0].serve();
    machines.nodes[0].until_started();
    machines.join(1, 0);
    machines.join(2, 0);
    let first = &machines.nodes[0];
    let said = machines.nodes[4].refused(&["node", "join", &first.token()]);
    assert!(said.contains("already restored"), "{said}");
    let (_, status, said) = first.run(&["status"]);
    assert!(status.contains("not restored yet"), "{status}{said}");
    let said = first.refused(&["cluster", "set", "--replicas", "3"]);
    assert!(said.contains("not restored yet"), "{said}");
    machines.join(3, 0);

    machines.nodes[..4].iter().for_each(Node::until_ready);
    wait_until(TIMEOUT, "one replica of each group, and no plan for more", || {
        let status = machines.nodes[0].json(&["status", "--json"])?;
        let is_empty = |list: &str| status["cluster"][list].as_array().is_some_and(Vec::is_empty);
        let is_settled = is_empty("under_replicated") && is_empty("healing");
        (is_settled && status["cluster"]["replicas"] == 1)
            .then_some(())
            .ok_or_else(|| status.to_string())
    })
    .unwrap();
    for ((user, digest), node) in USERS.into_iter().zip(digests).zip(&machines.nodes) {
        let mut imap = login(node, user);
        assert_eq!(mail_digest(&mut imap), digest, "{user}");
        append(&mut imap, "new", 100);
    }
    let (_, status, _) = machines.nodes[0].run(&["status"]);
    assert!(status.contains("NOT replicated"), "{status}");
    let said = machines.nodes[0].refused(&["cluster", "set", "--replicas", "3"]);
    assert!(said.contains("but has room for"), "{said}");
    replace_second_part(&mut machines);
}

/// A STATUS number of each account's INBOX.
fn inbox_numbers(node: &Node, item: &str) -> [usize; 4] {
    USERS.map(|user| {
        let reply = login(node, user).tagged("e", &format!("STATUS INBOX ({item})"));
        let (_, rest) = reply.split_once(&format!("({item} ")).unwrap();
        rest.split_once(')').unwrap().0.parse().unwrap()
    })
}

/// The other parts keep their new mail, and the replaced one reuses no UID.
fn replace_second_part(machines: &mut Machines) {
    let before = inbox_numbers(&machines.nodes[0], "UIDNEXT");
    machines.nodes[1].kill();
    let (first, replace) = (&machines.nodes[0], ["node", "replace", "n2", "--yes"]);
    wait_until(TIMEOUT, "a warning about the only replica", || {
        let said = first.refused(&replace);
        said.contains("only replica").then_some(()).ok_or(said)
    })
    .unwrap();
    first.done(&[&replace[..], &["--force"]].concat());
    machines.join(4, 0);
    let new = &machines.nodes[4];
    new.until_ready();
    let after = inbox_numbers(new, "UIDNEXT");
    assert!(after.iter().zip(&before).all(|(now, then)| now >= then), "{before:?} {after:?}");
    let messages: usize = inbox_numbers(new, "MESSAGES").iter().sum();
    assert_eq!(messages, 4 * MESSAGES + 3);
}
