//! Backups that lose a file, their disk or their key. `MAILROOK_SEED` repeats one damage, `MAILROOK_LONG=1` tries many.

mod rollbacks;

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

use chrono::Utc;
use mailrook_test_wait::wait_until;
use serde_json::Value;

use crate::{
    backup_kills::{Client, PASSWORD, wait_for_archive},
    by_hand::{Machines, Node, TIMEOUT},
    harness::files_below,
    vm_snapshots::copy,
};

const USERS: [&str; 4] = ["a@example.test", "b@example.test", "c@example.test", "d@example.test"];

/// Folders of a repository that a seed chooses from.
const FOLDERS: [&str; 5] = ["packs", "logs", "indexes", "snapshots", "uses"];
/// Files beside them.
const FILES: [&str; 5] = ["format", "latest", "log-begin", "format-copy", "log-end"];
/// The seed that removes the oldest pack with mail. That mail is in no log, so it is sure to be lost.
const SURE_LOSS: usize = 10;

/// A server with its backups, and a second machine to restore on.
struct Site {
    machines: Machines,
    key: String,
    /// All messages, with the user who has each.
    mail: Vec<(&'static str, String)>,
}

impl Site {
    /// Starts a server with some mail, and waits for its first backup.
    fn start() -> Site {
        Site::start_on(Machines::new(2))
    }

    fn start_on(mut machines: Machines) -> Site {
        machines.start(1);
        Site::fill(machines)
    }

    /// Like [`Site::start`], on a first machine that is already running.
    fn fill(machines: Machines) -> Site {
        let node = &machines.nodes[0];
        node.done(&["domain", "add", "example.test"]);
        for user in USERS {
            let add = ["account", "add", user, "--password-stdin"];
            assert_eq!(node.run_typing(&add, PASSWORD).0, 0);
        }
        let mut site = Site {
            key: machines.data("backup.key").display().to_string(),
            machines,
            mail: Vec::new(),
        };
        site.add_mail();
        let public = site.new_key(&site.key);
        let to = site.backup();
        site.node().configure(&format!(
            "[backup]\nto = {to:?}\nrecipients = [{public}]\nverify_every = \"0s\"\n"
        ));
        site.node().done(&["reload"]);
        site.wait_for_snapshot_after(&Value::Null);
        site
    }

    fn node(&self) -> &Node {
        &self.machines.nodes[0]
    }

    fn backup(&self) -> PathBuf {
        self.machines.data("backup")
    }

    /// Returns the public key.
    fn new_key(&self, file: &str) -> Value {
        let made = self.node().json(&["backup", "key", file, "--json"]);
        made.unwrap()["public_key"].clone()
    }

    fn status(&self) -> Value {
        self.node().json(&["status", "--json"]).unwrap()["backup"].clone()
    }

    fn wait_for_snapshot_after(&self, last: &Value) {
        wait_until(TIMEOUT, "a new snapshot, and no trouble", || {
            let status = self.status();
            let is_done = status["last"] != *last && status["run"].is_null();
            let is_well = status["troubles"].as_array().is_some_and(Vec::is_empty);
            (is_done && is_well).then_some(()).ok_or(status.to_string())
        })
        .unwrap();
    }

    /// Gives each user two messages that compress to 50 kB, so that a pack has several encrypted chunks.
    fn add_mail(&mut self) {
        for user in USERS {
            let mut client = Client::login(self.node().port("imap"), user).unwrap();
            for _ in 0..2 {
                // A rollback repeats the numbers, and a restore skips identical messages.
                let (number, now) = (self.mail.len(), Utc::now());
                let mut text = format!("Subject: letter {number}\r\n\r\n{now}\r\n");
                for line in 0..1_500 {
                    let noise = blake3::hash(format!("{number} {line}").as_bytes());
                    text += &format!("{noise}\r\n");
                }
                let append = format!("APPEND INBOX {{{}+}}\r\n{text}", text.len());
                client.ok(&append).unwrap();
                self.mail.push((user, text));
            }
        }
    }

    /// Adds mail that only the archived log has.
    fn add_archived_mail(&mut self) {
        self.add_mail();
        // The status has whole seconds, so this waits for a round that began after the mail.
        wait_for_archive(self.node(), Utc::now());
    }

    /// Checks that the backup is whole, and that this key alone restores all mail.
    fn expect_complete(&self, key: &str) {
        self.node().done(&["backup", "verify"]);
        self.expect_all_mail(key);
    }

    fn expect_all_mail(&self, key: &str) {
        let sample = ["backup", "verify", "--restore", "9", "--key", key, "--json"];
        let restored = self.node().json(&sample).unwrap();
        assert_eq!(restored["messages"], self.mail.len(), "{restored}");
    }

    /// Restores the cluster on the second machine. Returns the users who lack mail there.
    fn restore_cluster(&mut self) -> BTreeSet<&'static str> {
        let from = self.backup().display().to_string();
        let restore = ["restore", "cluster", "--from", &from, "--key", &self.key, "--json"];
        let data = self.machines.data("n2");
        let node = &mut self.machines.nodes[1];
        let (code, printed, said) = node.run(&restore);
        let report: Value = serde_json::from_str(&printed).expect(&said);
        node.serve();
        node.until_ready();
        let is_incomplete = |user: &&str| {
            let mut client = Client::login(node.port("imap"), user).unwrap();
            client.ok("SELECT INBOX").unwrap();
            let inbox = client.ok("UID FETCH 1:* BODY.PEEK[]").unwrap().concat();
            let mut own = self.mail.iter().filter(|(owner, _)| owner == user);
            own.any(|(_, text)| !inbox.contains(text))
        };
        let incomplete: BTreeSet<&str> = USERS.into_iter().filter(is_incomplete).collect();
        for user in &incomplete {
            assert!(
                code == 1 && !report["not_restored"][user].is_null(),
                "silent loss for {user}: {report}"
            );
        }
        node.kill();
        fs::remove_dir_all(data).unwrap();
        incomplete
    }
}

/// True for a log file whose last entry is in another file, too: a snapshot and the archive may both store it.
fn is_redundant(file: &Path, files: &[PathBuf]) -> bool {
    let entries = |file: &Path| {
        let mut numbers = file.file_name()?.to_str()?.split('-');
        Some(numbers.next()?.parse::<u64>().ok()?..=numbers.next()?.parse().ok()?)
    };
    let mut others =
        files.iter().filter(|other| other.as_path() != file && other.parent() == file.parent());
    entries(file).is_some_and(|own| {
        others.any(|other| entries(other).is_some_and(|other| other.contains(own.end())))
    })
}

/// Removes, truncates or flips one file, and says which. The first 15 seeds do each to each folder, the first 60 to each file.
fn damage(backup: &Path, seed: usize) -> String {
    let random = |purpose: &str, end: usize| {
        let hash = blake3::hash(format!("{purpose} {seed}").as_bytes());
        usize::from_le_bytes(*hash.as_bytes().first_chunk().unwrap()) % end
    };
    let all = match seed % 20 {
        at @ 15.. => vec![backup.join(FILES[at - 15])],
        at => files_below(&backup.join(FOLDERS[at % FOLDERS.len()])),
    };
    let mut files: Vec<&PathBuf> = all.iter().filter(|file| !is_redundant(file, &all)).collect();
    // The loss of this hint is no damage.
    files.retain(|file| !file.to_string_lossy().ends_with("-by-group"));
    // Names are random, and sizes are much the same in each run.
    files.sort_by_key(|file| fs::metadata(file).unwrap().len());
    let file = match seed {
        SURE_LOSS => (files.iter().copied())
            .filter(|file| fs::metadata(file).unwrap().len() > 50_000)
            .min_by_key(|file| fs::metadata(file).unwrap().modified().unwrap())
            .unwrap(),
        _ => files[random("file", files.len())],
    };
    let mut content = fs::read(file).unwrap();
    let at = random("byte", content.len());
    let action = ["flip", "remove", "truncate"][seed % 3];
    let done = format!("{action} {file:?}, byte {at} of {}", content.len());
    match action {
        "flip" => {
            content[at] ^= 1 << random("bit", 8);
            fs::write(file, content).unwrap();
        }
        "truncate" => fs::write(file, &content[..at]).unwrap(),
        _ => fs::remove_file(file).unwrap(),
    }
    done
}

#[test]
#[ignore = "needs --long"]
fn damaged_backup_file_is_reported_spares_other_mail_and_is_repaired() {
    let is_long = env::var_os("MAILROOK_LONG").is_some();
    let seeds: Vec<usize> = match env::var("MAILROOK_SEED") {
        Ok(seed) => vec![seed.parse().expect("a number")],
        Err(_) if is_long => (0..90).collect(),
        Err(_) => (0..FOLDERS.len()).chain([SURE_LOSS]).chain(15..20).collect(),
    };
    let mut site = Site::start();
    site.add_archived_mail();
    site.node().done(&["backup", "create"]);
    site.add_archived_mail();
    // Files that no backup needs would be no loss.
    site.node().done(&["backup", "prune"]);
    site.machines.nodes[0].stop();
    site.expect_complete(&site.key);
    let folders = ["n1", "backup"].map(|name| site.machines.data(name));
    for folder in &folders {
        copy(folder, &folder.with_extension("whole"));
    }

    let mut has_met_loss = false;
    for seed in &seeds {
        // A short run damages each folder and file once. It returns to the packs only if no mail is lost yet.
        if !is_long && has_met_loss && *seed == SURE_LOSS {
            continue;
        }
        for folder in &folders {
            copy(&folder.with_extension("whole"), folder);
        }
        println!("MAILROOK_SEED={seed}: {}", damage(&site.backup(), *seed));

        let verify = ["backup", "verify", "--key", &site.key, "--json"];
        let (code, printed, said) = site.node().run(&verify);
        println!("{printed}");
        assert_eq!(code, 1, "{said}");
        let verified: Value = serde_json::from_str(&printed).expect(&said);
        let named = verified["affected"].as_object().expect("affected accounts");
        site.node().refused(&["backup", "verify"]);

        let incomplete = site.restore_cluster();
        assert!(
            incomplete.iter().all(|user| named.contains_key(*user)),
            "{incomplete:?} lack mail"
        );
        // A file belongs to one shard, and the other has accounts, too.
        let named_users = USERS.iter().filter(|user| named.contains_key(**user));
        assert!(named_users.count() < USERS.len());
        has_met_loss |= !incomplete.is_empty();

        site.machines.nodes[0].serve();
        site.node().until_ready();
        site.node().done(&["backup", "create"]);
        site.machines.nodes[0].stop();
        site.expect_complete(&site.key);
    }
    assert!(has_met_loss || !seeds.contains(&SURE_LOSS), "no seed has hit any mail");
}

#[test]
#[ignore = "needs --long"]
fn backup_is_complete_again_after_lost_packs_new_disk_or_new_key() {
    let mut site = Site::start();

    // The server notices by itself.
    let last = site.status()["last"].clone();
    for pack in files_below(&site.backup().join("packs")) {
        fs::remove_file(pack).unwrap();
    }
    site.wait_for_snapshot_after(&last);
    site.expect_all_mail(&site.key);

    // An empty folder may be a disk that is not mounted.
    fs::rename(site.backup(), site.machines.data("old-disk")).unwrap();
    let refused = site.node().refused(&["backup", "create"]);
    assert!(refused.contains("--init"), "{refused}");
    assert!(!site.backup().exists());
    let troubles = site.status()["troubles"].to_string();
    assert!(troubles.contains("the last snapshot failed"), "{troubles}");
    site.node().done(&["backup", "create", "--init"]);
    site.add_archived_mail();
    site.expect_complete(&site.key);

    let last = site.status()["last"].clone();
    let new_key = site.machines.data("new.key").display().to_string();
    let config = fs::read_to_string(site.node().config()).unwrap();
    let old = config.lines().find(|line| line.starts_with("recipients"));
    let new = format!("recipients = [{}]", site.new_key(&new_key));
    fs::write(site.node().config(), config.replace(old.unwrap(), &new)).unwrap();
    site.node().done(&["reload"]);
    site.wait_for_snapshot_after(&last);
    site.add_archived_mail();
    site.expect_complete(&new_key);

    for sample in [&[][..], &["--restore", "1", "--key", &new_key]] {
        let verify = [&["backup", "verify", "--max-age", "1ms"][..], sample].concat();
        let (code, printed, _) = site.node().run(&verify);
        assert!(code == 1 && printed.contains("older than 1ms"), "{printed}");
    }
}

#[test]
#[ignore = "needs --system"]
fn failed_backup_verification_shows_in_status_until_repaired() {
    let site = Site::start();
    let last = site.status()["last"].clone();
    for pack in files_below(&site.backup().join("packs")) {
        let mut content = fs::read(&pack).unwrap();
        let middle = content.len() / 2;
        content[middle] ^= 1;
        fs::write(pack, content).unwrap();
    }
    site.node().refused(&["backup", "verify"]);
    let mut status = Value::Null;
    wait_until(TIMEOUT, "a status whose probe ends in time", || {
        status = site.status();
        (status["probed"] == true).then_some(()).ok_or(status.to_string())
    })
    .unwrap();
    let is_shown = status["troubles"].to_string().contains("verification found");
    assert!(is_shown || status["last"] != last, "{status}");
    site.wait_for_snapshot_after(&last);

    assert_eq!(site.status()["verified"], Value::Null);
    site.node().done(&["backup", "verify"]);
    // A new snapshot makes the server check the repository at once.
    site.node().done(&["backup", "create"]);
    wait_until(TIMEOUT, "the successful verification in the status", || {
        let status = site.status();
        status["verified"].as_str().map(drop).ok_or(status.to_string())
    })
    .unwrap();
}

#[test]
fn clean_shutdown_archives_the_latest_mail_to_the_backup() {
    let mut site = Site::start();
    site.add_mail();
    site.machines.nodes[0].stop();
    assert_eq!(site.restore_cluster(), BTreeSet::new());
}
