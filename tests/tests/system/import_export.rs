//! `mailrook import` and `mailrook export`, judged by what IMAP and POP3 clients see.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use mailrook_tests::client::{Imap, Pop3, quoted};
use mailrook_tests::harness::{Account, Node, mailrook_bin};
use mailrook_tests::old_server::{OldServer, OldServerOptions, Software};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../migrate/formats/samples");

/// Folder as a client sees it.
#[derive(Debug, PartialEq)]
struct Folder {
    uid_validity: u64,
    uid_next: u64,
    messages: Vec<Message>,
}

#[derive(Debug, PartialEq)]
struct Message {
    uid: u32,
    flags: BTreeSet<String>,
    date: String,
    content: String,
}

fn login(node: &Node, account: &Account) -> Imap {
    Imap::login(node.ports().imap, &account.user, &account.password).unwrap()
}

fn folders(imap: &mut Imap) -> BTreeMap<String, Folder> {
    let mut folders = BTreeMap::new();
    for name in imap.list().unwrap() {
        let status = imap.ok(&format!("STATUS {} (UIDVALIDITY UIDNEXT)", quoted(&name))).unwrap();
        imap.ok(&format!("EXAMINE {}", quoted(&name))).unwrap();
        let fetched = imap.uid_fetch("1:*", "FLAGS INTERNALDATE BODY.PEEK[]").unwrap();
        imap.ok("UNSELECT").unwrap();
        let messages = fetched.iter().map(|fetch| Message {
            uid: fetch.uid().unwrap(),
            flags: fetch.flags().unwrap().into_iter().filter(|flag| flag != "\\Recent").collect(),
            date: fetch.get("INTERNALDATE").unwrap().text(),
            content: fetch.get("BODY[]").unwrap().text(),
        });
        let folder = Folder {
            uid_validity: status.status_item("UIDVALIDITY").unwrap(),
            uid_next: status.status_item("UIDNEXT").unwrap(),
            messages: messages.collect(),
        };
        folders.insert(name, folder);
    }
    folders
}

/// Responses to a LIST command, sorted.
fn list(imap: &mut Imap, command: &str) -> BTreeSet<String> {
    let lines = imap.ok(command).unwrap().lines();
    lines.into_iter().filter(|line| line.starts_with("* L")).collect()
}

fn uidls(port: u16, account: &Account) -> Vec<String> {
    let mut pop3 = Pop3::login(port, &account.user, &account.password).unwrap();
    let listed = pop3.uidl().unwrap();
    pop3.quit().unwrap();
    listed.into_iter().map(|(_, uidl)| uidl).collect()
}

/// Runs a command with `--json`, and returns its exit status, its report and its standard error.
fn run(node: &Node, arguments: &[&str], input: &str) -> (i32, Value, String) {
    let mut command = Command::new(mailrook_bin().unwrap());
    command.arg("--config").arg(&node.info().config[0]).arg("--json").args(arguments);
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let report = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (output.status.code().unwrap(), report, String::from_utf8_lossy(&output.stderr).into_owned())
}

fn succeed(node: &Node, arguments: &[&str]) -> Value {
    let (status, report, errors) = run(node, arguments, "");
    assert_eq!(status, 0, "{arguments:?}: {report} {errors}");
    report
}

fn total(report: &Value, count: &str) -> u64 {
    let folders = report["folders"].as_array().unwrap();
    folders.iter().map(|folder| folder[count].as_u64().unwrap()).sum()
}

fn unpack(sample: &str, into: &Path) -> String {
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf", &format!("{SAMPLES}/{sample}-maildir.tar.gz"), "-C"]);
    assert!(tar.arg(into).status().unwrap().success());
    format!("maildir:{}/Maildir", into.display())
}

#[test]
#[ignore = "needs --system"]
fn imap_export_gives_mail_no_new_reader() {
    let (old, node) = (OldServer::dovecot(2).unwrap(), Node::start(1).unwrap());
    let (account, [owner, guest]) = (node.account(0), old.accounts()) else {
        panic!("two accounts");
    };
    let home = tempfile::tempdir().unwrap();
    let mbox = home.path().join("mbox");
    fs::write(&mbox, "From a Thu Jan  1 00:00:00 2015\nSubject: pay\n\ntext\n").unwrap();
    let source = format!("mbox:{}", mbox.display());
    for folder in ["Staff", "Staff/Pay"] {
        succeed(&node, &["import", &account.user, "--from", &source, "--into-mailbox", folder]);
    }
    let mut there = old.imap(owner).unwrap();
    there.ok("CREATE Staff").unwrap();
    there.ok(&format!("SETACL Staff {} lr", guest.user)).unwrap();
    let url = format!("imaps://{}@localhost:{}", owner.user, old.ports().imaps);
    let (ca, password) = (old.ca_file(), format!("{}\n", owner.password));
    let export = [
        "export",
        &account.user,
        "--to",
        &url,
        "--password-stdin",
        "--ca-file",
        ca.to_str().unwrap(),
        "--allow-shared",
    ];
    for (arguments, expected) in [(&export[..7], 1), (&export[..], 0)] {
        let (status, report, _) = run(&node, arguments, &password);
        assert_eq!((status, total(&report, "copied")), (expected, 1), "{report}");
    }
    let acl = there.ok("GETACL Staff/Pay").unwrap().lines().concat();
    assert!(!acl.contains(&guest.user), "{acl}");
}

#[test]
fn import_reports_failures_and_rerun_adds_only_missing_messages() {
    let (node, home) = (Node::start(1).unwrap(), tempfile::tempdir().unwrap());
    let (account, other) = (node.account(0), node.add_account("other").unwrap());
    let source = unpack("dovecot", home.path());
    fs::write(home.path().join("Maildir/dovecot-acl"), "user=other lrs\nuser=nobody lr\n").unwrap();
    let import = ["import", &account.user, "--from", &source];
    let dry_run = [&import[..], &["--dry-run"]].concat();
    let mut imap = login(&node, account);

    let before = folders(&mut imap);
    let (status, predicted, _) = run(&node, &dry_run, "");
    assert_eq!((status, total(&predicted, "copied")), (1, 7), "{predicted}");
    assert_eq!(folders(&mut imap), before);

    let (status, report, errors) = run(&node, &import, "");
    assert_eq!(
        report["folders"][1],
        json!({"name": "INBOX", "copied": 7, "present": 0, "failed": 1}),
        "{report} {errors}"
    );
    assert_eq!(status, 1);
    for field in ["folders", "failures", "warnings"] {
        assert_eq!(predicted[field], report[field], "{field}");
    }
    assert!(report["failures"][0]["reason"].as_str().unwrap().contains("encrypted"));
    assert!(report["warnings"].to_string().contains("not shared with nobody@"));
    let after = folders(&mut imap);
    let inbox = &after["INBOX"];
    assert_eq!((inbox.uid_validity, inbox.uid_next), (1_798_261_500, 10));
    assert!(inbox.messages.iter().map(|of| of.uid).eq([1, 3, 4, 5, 6, 7, 8]));
    assert!(inbox.messages[0].flags.iter().eq(["$Label1", "\\Seen"]));
    assert!(inbox.messages[0].date.contains("3-Mar-2015"));
    assert_eq!(after["Entw&APw-rfe/2015"].uid_validity, 1_798_261_501);
    assert_eq!(list(&mut imap, "LSUB \"\" Entw*").len(), 1);
    assert_eq!(uidls(node.ports().pop3, account)[0], "000000016b2f4afc");
    assert!(imap.ok("GETACL INBOX").unwrap().lines().concat().contains(&other.user));

    // The failed message is repaired, and two identical ones arrive. A copy has spoiled their dates.
    let failed = report["failures"][0]["location"].as_str().unwrap();
    fs::write(failed, "Subject: decrypted\n\ntext\n").unwrap();
    for name in ["1400000000.a", "1400000001.b"] {
        let message = "Received: by x; 1 Jan 2014 00:00:00 +0000\n\ntwin\n";
        fs::write(home.path().join("Maildir/new").join(name), message).unwrap();
    }
    for (arguments, copied) in
        [(&dry_run[..], 3), (&import[..], 3), (&import[..], 0), (&dry_run[..], 0)]
    {
        let report = succeed(&node, arguments);
        assert_eq!((total(&report, "copied"), total(&report, "present")), (copied, 10 - copied));
    }
    let messages = &folders(&mut imap)["INBOX"].messages;
    assert_eq!((messages.len(), &messages[..7]), (10, &inbox.messages[..]));
    assert!(messages[9].date.contains("1-Jan-2014"));

    let (status, _, errors) = run(&node, &["import", "nobody@example.test", "--from", &source], "");
    assert!(status == 1 && errors.contains("no account nobody@example.test"), "{errors}");
}

/// Runs an import after its dry run, which must agree. Returns the copied and the present messages.
fn import_as_predicted(node: &Node, account: &Account, source: &str, folder: &str) -> (u64, u64) {
    let import = ["import", &account.user, "--from", source, "--into-mailbox", folder];
    let predicted = succeed(node, &[&import[..], &["--dry-run"]].concat());
    let report = succeed(node, &import);
    assert_eq!(predicted["folders"], report["folders"]);
    (total(&report, "copied"), total(&report, "present"))
}

#[test]
fn second_maildir_import_skips_deleted_and_moved_mail_until_the_folder_is_deleted() {
    let node = Node::start(1).unwrap();
    let account = node.account(0);
    let mut imap = login(&node, account);
    for (folder, uid_list) in [("Kept", Some("3 V7 N3\n1 :1.a\n2 :2.a\n")), ("Renumbered", None)] {
        let home = tempfile::tempdir().unwrap();
        let (path, source) =
            (|name: &str| home.path().join(name), format!("maildir:{}", home.path().display()));
        for directory in ["cur", "new"] {
            fs::create_dir(path(directory)).unwrap();
        }
        if let Some(uid_list) = uid_list {
            fs::write(path("dovecot-uidlist"), uid_list).unwrap();
        }
        fs::write(path("cur/1.a:2,"), "Subject: deleted\n\ntext\n").unwrap();
        fs::write(path("new/2.a"), "Subject: moved\n\ntext\n").unwrap();
        assert_eq!(import_as_predicted(&node, account, &source, folder), (2, 0));

        let select = format!("SELECT {folder}");
        for command in [&*select, "MOVE 2 INBOX", "STORE 1 +FLAGS (\\Deleted)", "CLOSE"] {
            imap.ok(command).unwrap();
        }
        fs::rename(path("cur/1.a:2,"), path("cur/1.a:2,S")).unwrap();
        fs::rename(path("new/2.a"), path("cur/2.a:2,F")).unwrap();
        fs::write(path("new/3.a"), "Subject: late\n\ntext\n").unwrap();
        assert_eq!(import_as_predicted(&node, account, &source, folder), (1, 2));
        let messages = &folders(&mut imap)[folder].messages;
        assert!(messages.len() == 1 && messages[0].content.contains("late"), "{messages:?}");

        imap.ok(&format!("DELETE {folder}")).unwrap();
        assert_eq!(import_as_predicted(&node, account, &source, folder), (3, 0));
    }
}

#[test]
fn second_mbox_import_skips_deleted_mail_but_no_other_mail_with_its_uids() {
    let (node, directory) = (Node::start(1).unwrap(), tempfile::tempdir().unwrap());
    let (account, file) = (node.account(0), directory.path().join("mbox"));
    let source = format!("mbox:{}", file.display());
    let mut imap = login(&node, account);
    for (uid_validity, subjects, counts) in
        [(7, "ab", (2, 0)), (7, "abc", (1, 2)), (7, "abca", (1, 3)), (8, "dea", (2, 1))]
    {
        let message = |(uid, subject): (u32, char)| {
            format!(
                "From a Tue Mar  3 09:00:00 2015\nX-IMAPbase: {uid_validity} 20\nX-UID: {uid}\n\
                 Subject: {subject}\n\ntext\n\n"
            )
        };
        fs::write(&file, String::from_iter((1..).zip(subjects.chars()).map(message))).unwrap();
        assert_eq!(import_as_predicted(&node, account, &source, "Old"), counts, "{subjects}");
        for command in ["SELECT Old", "STORE 1:* +FLAGS (\\Deleted)", "CLOSE"] {
            imap.ok(command).unwrap();
        }
    }
}

#[test]
fn mbox_import_maps_files_and_gmail_labels_to_folders_and_skips_bad_files() {
    let (node, directory) = (Node::start(1).unwrap(), tempfile::tempdir().unwrap());
    let account = node.account(0);
    let takeout = ["Inbox,Work/2020,Unread", "Gesendet", "Archived"].map(|labels| {
        format!("From 1@xxx Fri Oct 30 09:33:41 +0000 2020\nX-Gmail-Labels: {labels}\nSubject: {labels}\n\n")
    });
    fs::write(directory.path().join("All mail.mbox"), takeout.concat()).unwrap();
    fs::write(directory.path().join("Broken"), "no mail").unwrap();
    fs::copy(format!("{SAMPLES}/dovecot.mbox"), directory.path().join("Old")).unwrap();
    let source = format!("mbox:{}", directory.path().display());
    for copied in [7, 0] {
        let (status, report, _) = run(&node, &["import", &account.user, "--from", &source], "");
        assert_eq!((status, total(&report, "copied")), (1, copied), "{report}");
        assert!(report["failures"][0]["location"].as_str().unwrap().ends_with("Broken"));
    }
    // INBOX is in use by now, so only the new folder keeps the UIDs.
    let source = format!("mbox:{SAMPLES}/dovecot.mbox");
    let report = succeed(&node, &["import", &account.user, "--from", &source]);
    assert!(report["warnings"].to_string().contains("new UIDs"), "{report}");
    succeed(&node, &["import", &account.user, "--from", &source, "--into-mailbox", "Work"]);

    let mut imap = login(&node, account);
    let found = folders(&mut imap);
    let used = found.iter().filter(|(_, folder)| !folder.messages.is_empty());
    let uids = |folder: &Folder| folder.messages.iter().map(|of| of.uid).collect::<Vec<_>>();
    let used: BTreeMap<_, _> = used.map(|(name, folder)| (name, uids(folder))).collect();
    let expected = json!({
        "Archive": [1], "INBOX": [1, 2, 3, 4], "Old": [1, 3, 4], "Sent": [1], "Work": [1, 3, 4], "Work/2020": [1],
    });
    assert_eq!(json!(used), expected);
    assert!(!found.contains_key("All mail"));
    assert_eq!(list(&mut imap, "LSUB \"\" Work/2020").len(), 1);

    // An ambiguous file adds nothing until the option settles it.
    let file = directory.path().join("Odd");
    fs::write(&file, "From a Tue Mar  3 09:00:00 2015\nTo: a\n\nFrom b\nTo: b\n").unwrap();
    let source = format!("mbox:{}", file.display());
    let import = ["import", &account.user, "--from", &source];
    let (status, report, _) = run(&node, &import, "");
    assert_eq!((status, total(&report, "copied")), (1, 0));
    assert!(report["failures"].to_string().contains("line 4"), "{report}");
    let settled = [&import[..], &["--ambiguous-from", "separator"]].concat();
    for copied in [2, 0] {
        assert_eq!(total(&succeed(&node, &settled), "copied"), copied);
    }
}

#[test]
fn import_of_several_batches_keeps_order_and_uids_as_its_dry_run_predicts() {
    let (node, directory) = (Node::start(1).unwrap(), tempfile::tempdir().unwrap());
    let (account, file) = (node.account(0), directory.path().join("mbox"));
    let source = format!("mbox:{}", file.display());
    let import = ["import", &account.user, "--from", &source];
    let message = |uid: u32, lines: usize| {
        format!(
            "From a Tue Mar  3 09:00:00 2015\nX-IMAPbase: 7 20\nX-UID: {uid}\n\
             X-Keywords: a(b\nContent-Type: image/png\nSubject: {uid}\n\n{}\n",
            format!("{}\n", "x".repeat(900)).repeat(lines)
        )
    };
    // A large message is a batch of its own, which the small one behind it would overtake.
    let large = [message(2, 3_600), message(4, 1), message(6, 3_600), message(8, 1)];
    let changed = [message(4, 1), message(8, 2)];
    for (mbox, counts) in [(large.concat(), (4, 0)), (changed.concat(), (1, 1))] {
        fs::write(&file, mbox).unwrap();
        let mut predicted = succeed(&node, &[&import[..], &["--dry-run"]].concat());
        let report = succeed(&node, &import);
        assert_eq!((total(&report, "copied"), total(&report, "present")), counts);
        assert_eq!(total(&report, "failed"), 0);
        assert!(report["warnings"].to_string().contains("was renamed"));
        predicted["dry_run"] = json!(false);
        assert_eq!(predicted, report);
    }
    let mut imap = login(&node, account);
    imap.ok("EXAMINE INBOX").unwrap();
    let fetched = imap.uid_fetch("1:*", "FLAGS").unwrap();
    assert!(fetched.iter().map(|of| of.uid().unwrap()).eq([2, 4, 6, 8, 21]));
}

#[test]
fn dry_run_predicts_the_keywords_that_do_not_fit() {
    let (node, directory) = (Node::start(1).unwrap(), tempfile::tempdir().unwrap());
    let (account, file) = (node.account(0), directory.path().join("mbox"));
    let source = format!("mbox:{}", file.display());
    let import = ["import", &account.user, "--from", &source, "--no-training"];
    // A folder has room for 512 keywords, of which the first import takes most.
    for (numbers, dropped) in [(0..500, 0), (490..520, 8)] {
        let message = |number| {
            format!(
                "From a Tue Mar  3 09:00:00 2015\nX-IMAPbase: 7 1\nX-Keywords: k{number}\n\
                 Subject: {number}\n\ntext\n\n"
            )
        };
        fs::write(&file, String::from_iter(numbers.map(message))).unwrap();
        let mut predicted = succeed(&node, &[&import[..], &["--dry-run"]].concat());
        let report = succeed(&node, &import);
        assert_eq!(report["warnings"].to_string().matches("too many keywords").count(), dropped);
        predicted["dry_run"] = json!(false);
        assert_eq!(predicted, report);
    }
}

#[test]
fn import_trains_the_spam_filter_once_unless_told_not_to() {
    let (node, directory) = (Node::start(1).unwrap(), tempfile::tempdir().unwrap());
    for name in ["Inbox", "Spam"] {
        let mbox =
            format!("From a Tue Mar  3 09:00:00 2015\nStatus: RO\nSubject: {name}\n\ntext\n");
        fs::write(directory.path().join(name), mbox).unwrap();
    }
    let source = format!("mbox:{}", directory.path().display());
    let import = ["import", &node.account(0).user, "--from", &source];
    for (option, trained, known) in [
        (Some("--no-training"), None, 0),
        (Some("--dry-run"), None, 0),
        (None, Some(2), 1),
        (None, None, 1),
    ] {
        let report = succeed(&node, &[&import[..], option.as_slice()].concat());
        assert_eq!(report["trained"].as_u64(), trained, "{report}");
        let stats = succeed(&node, &["bayes", "stats"]);
        assert_eq!(json!([stats["spam"], stats["ham"]]), json!([known, known]));
    }
}

#[test]
fn import_renames_a_folder_with_a_dot_level() {
    let (node, directory) = (Node::start(1).unwrap(), tempfile::tempdir().unwrap());
    let (account, folder) = (node.account(0), directory.path().join(r".\2e\2e.up"));
    for root in [directory.path(), &folder] {
        fs::create_dir_all(root.join("cur")).unwrap();
    }
    fs::write(folder.join("cur/1.a:2,S"), "Subject: up\n\ntext\n").unwrap();
    let source = format!("maildir:{}", directory.path().display());
    for copied in [1, 0] {
        let report = succeed(&node, &["import", &account.user, "--from", &source]);
        assert_eq!(total(&report, "copied"), copied);
        assert!(report["warnings"].to_string().contains("imported as __/up"), "{report}");
    }
    assert_eq!(folders(&mut login(&node, account))["__/up"].messages.len(), 1);
}

/// Fills an account with random mail, with gaps between its UIDs.
fn fill(imap: &mut Imap, seed: u64, names: &[&str], keywords: usize, pieces: &[&str]) {
    let mut rng = StdRng::seed_from_u64(seed);
    let system = ["\\Seen", "\\Answered", "\\Flagged", "\\Draft"].map(str::to_owned);
    let flags: Vec<String> =
        system.into_iter().chain((0..keywords).map(|n| format!("k{n}"))).collect();
    for name in names {
        if *name != "INBOX" {
            imap.ok(&format!("CREATE {}", quoted(name))).unwrap();
        }
        if rng.random() {
            imap.ok(&format!("SUBSCRIBE {}", quoted(name))).unwrap();
        }
        for number in 0..rng.random_range(4..8) {
            let mut set: Vec<&str> =
                flags.iter().filter(|_| number == 1 || rng.random()).map(String::as_str).collect();
            set.extend((number % 3 == 0).then_some("\\Deleted"));
            let body: String =
                (0..rng.random_range(0..9)).map(|_| *pieces.choose(&mut rng).unwrap()).collect();
            let content = format!("Subject: {}\r\n{body}", rng.random_range(0..3));
            let (day, year) = (rng.random_range(10..29), rng.random_range(1980..2025));
            let date = format!("\"{day}-Feb-{year} 12:34:56 +0000\"");
            let append = format!(
                "APPEND {} ({}) {date} {{{}+}}\r\n{content}",
                quoted(name),
                set.join(" "),
                content.len()
            );
            imap.ok(&append).unwrap();
        }
        for command in [
            &format!("SELECT {}", quoted(name)),
            "EXPUNGE",
            "UID STORE * +FLAGS (\\Deleted)",
            "UNSELECT",
        ] {
            imap.ok(command).unwrap();
        }
    }
}

const PIECES: [&str; 6] = [
    "\r\n",
    "\r\n",
    "text\r\n",
    ">From x\r\n",
    "From a Tue Mar  3 09:00:00 2015\r\n",
    "Status: RO\r\n",
];

#[test]
fn export_then_import_changes_nothing() {
    let (node, directory) = (Node::start(1).unwrap(), tempfile::tempdir().unwrap());
    let seeds = if std::env::var_os("MAILROOK_LONG").is_some() { 10 } else { 1 };
    let grantee = node.add_account("grantee").unwrap();
    for seed in 0..seeds {
        let original = node.add_account(&format!("original{seed}")).unwrap();
        // Its INBOX then has both stored and derived UIDLs.
        succeed(&node, &["import", &original.user, "--from", &unpack("courier", directory.path())]);
        let mut imap = login(&node, &original);
        for command in [
            "RENAME Sent Postausgang",
            "UNSUBSCRIBE Trash",
            "SUBSCRIBE missing",
            &format!("SETACL Trash {} lr", grantee.user),
        ] {
            imap.ok(command).unwrap();
        }
        let names = ["INBOX", "INBOX/a.b", ".../..up", "&AOk-/cur", "Spam"];
        fill(&mut imap, seed, &names, 40, &[&PIECES[..], &["\n", "\r", "end"]].concat());
        let state = |account: &Account| {
            let mut imap = login(&node, account);
            let lists = ["LIST \"\" * RETURN (SPECIAL-USE)", "LSUB \"\" *"]
                .map(|command| list(&mut imap, command));
            let is_shared =
                imap.ok("GETACL Trash").unwrap().lines().concat().contains(&grantee.user);
            (folders(&mut imap), lists, is_shared, uidls(node.ports().pop3, account))
        };
        let expected = state(&original);
        assert!(expected.0["INBOX"].messages.iter().any(|of| of.flags.len() > 40));
        for format in ["maildir", "mbox"] {
            let place = format!("{format}:{}/{format}{seed}", directory.path().display());
            let exported =
                total(&succeed(&node, &["export", &original.user, "--to", &place]), "copied");
            let (status, _, errors) = run(&node, &["export", &original.user, "--to", &place], "");
            assert!(status == 1 && errors.contains("not empty"), "{errors}");
            let copy = node.add_account(&format!("{format}{seed}")).unwrap();
            for (account, copied) in [(&copy, exported), (&original, 0)] {
                let report = succeed(&node, &["import", &account.user, "--from", &place]);
                assert_eq!((total(&report, "copied"), &report["warnings"]), (copied, &json!([])));
                assert_eq!(state(account), expected, "{format}, seed {seed}");
            }
        }
    }
}

#[test]
#[ignore = "needs --system"]
fn export_to_maildir_or_over_imap_is_readable_in_dovecot() {
    let mut options = OldServerOptions::new(Software::Dovecot, 2);
    options.more = "import_environment = TZ=UTC\n".to_owned();
    let (old, node) = (OldServer::start(options).unwrap(), Node::start(1).unwrap());
    let (account, [by_files, by_imap]) = (node.account(0), old.accounts()) else {
        panic!("two accounts");
    };
    let mut imap = login(&node, account);
    fill(&mut imap, 1, &["INBOX", "INBOX/a", "Entw&APw-rfe", "R&-D"], 26, &PIECES);
    let mut expected = folders(&mut imap);

    let maildir = old.maildir(by_files);
    succeed(&node, &["export", &account.user, "--to", &format!("maildir:{}", maildir.display())]);
    let chown =
        Command::new("chown").args(["-R", "mail:mail"]).arg(maildir.parent().unwrap()).status();
    assert!(chown.unwrap().success());
    let mut there = old.imap(by_files).unwrap();
    assert_eq!(folders(&mut there), expected);
    assert_eq!(list(&mut there, "LSUB \"\" *").len(), list(&mut imap, "LSUB \"\" *").len());
    assert_eq!(uidls(old.ports().pop3, by_files), uidls(node.ports().pop3, account));
    assert!(!old.log().contains("Error"), "{}", old.log());

    let (url, ca) =
        (format!("imaps://{}@localhost:{}", by_imap.user, old.ports().imaps), old.ca_file());
    let export = [
        "export",
        &account.user,
        "--to",
        &url,
        "--password-stdin",
        "--ca-file",
        ca.to_str().unwrap(),
    ];
    let (status, _, errors) = run(&node, &export[..5], "secret\n");
    assert!(status == 3 && errors.contains("certificate"), "{errors}");
    let count: usize = expected.values().map(|folder| folder.messages.len()).sum();
    for copied in [count as u64, 0] {
        let (status, report, errors) = run(&node, &export, &format!("{}\r\n", by_imap.password));
        assert_eq!(status, 0, "{report} {errors}");
        assert_eq!(
            (total(&report, "copied"), total(&report, "present")),
            (copied, count as u64 - copied)
        );
    }
    let mut found = folders(&mut old.imap(by_imap).unwrap());
    for folder in found.values_mut().chain(expected.values_mut()) {
        (folder.uid_validity, folder.uid_next) = (0, 0);
        folder.messages.iter_mut().for_each(|message| message.uid = 0);
    }
    assert_eq!(found, expected);

    // Only a verbatim copy still has a binary part.
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("binary");
    let mbox = "From a Tue Mar  3 09:00:00 2015\nX-Mailrook-Export: {\"verbatim\":true}\n\
                Content-Type: image/png\r\nContent-Transfer-Encoding: binary\r\n\r\nPNG\r\n\x1a\n\n";
    fs::write(&file, mbox).unwrap();
    let source = format!("mbox:{}", file.display());
    succeed(&node, &["import", &account.user, "--from", &source]);
    for copied in [1, 0] {
        let (_, report, errors) = run(&node, &export, &format!("{}\n", by_imap.password));
        assert_eq!(total(&report, "copied"), copied, "{report} {errors}");
    }
    let found = folders(&mut old.imap(by_imap).unwrap());
    let last = found["INBOX"].messages.last().unwrap();
    assert!(last.content.ends_with("\r\nUE5HDQoaCg==\r\n"), "{last:?}");
}
