//! Mail clients that last spoke to the old server continue at Mailrook, with their state and their
//! passwords. The commands are those of docs/guides/migration/migrate.md.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use mailrook_tests::client::Imap;
use mailrook_tests::harness::{Account, Ports, mail, wait_until};
use mailrook_tests::old_server::Software;

use super::site::{Site, TIMEOUT, expect_success, text_of};

/// Runs mbsync, and mpop with "leave mail on the server". Returns their message files.
fn fetch(home: &Path, account: &Account, ports: Ports, ca: &Path) -> [BTreeSet<PathBuf>; 2] {
    let (Account { user, password }, ca) = (account, ca.display());
    let (imaps, pop3s, at) = (ports.imaps, ports.pop3s, home.display());
    let mbsync = format!(
        "IMAPStore far\nHost localhost\nPort {imaps}\nUser {user}\nPass {password}\n\
         SSLType IMAPS\nCertificateFile {ca}\n\n\
         MaildirStore near\nPath {at}/imap/\nInbox {at}/imap/INBOX\nSubFolders Verbatim\n\n\
         Channel all\nFar :far:\nNear :near:\nPatterns INBOX Work\nCreate Near\nExpunge Both\n\
         SyncState *\n"
    );
    let mpop = format!(
        "account default\nhost localhost\nport {pop3s}\nuser {user}\npassword {password}\n\
         tls on\ntls_starttls off\ntls_trust_file {ca}\ndelivery maildir {at}/pop3\n\
         uidls_file {at}/uidls\nkeep on\n"
    );
    for folder in ["imap", "pop3/cur", "pop3/new", "pop3/tmp"] {
        fs::create_dir_all(home.join(folder)).unwrap();
    }
    for (program, text, option, name) in [
        // First, because Dovecot marks messages as seen when POP3 retrieves them.
        ("mpop", mpop, "--file", "default"),
        ("mbsync", mbsync, "--config", "all"),
    ] {
        let path = home.join(program);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        let output = Command::new(program).arg(option).arg(path).arg(name).output();
        let output = output.unwrap();
        expect_success(&output);
        assert!(!text_of(&output).contains("change of UIDVALIDITY"));
    }
    ["imap", "pop3"].map(|folder| message_files(&home.join(folder)))
}

fn message_files(folder: &Path) -> BTreeSet<PathBuf> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(message_files(&path));
        } else if folder.ends_with("cur") || folder.ends_with("new") {
            files.insert(path);
        }
    }
    files
}

fn migration_problems(site: &Site) -> usize {
    let status = site.json("status");
    let problems = status["problems"].as_array().unwrap().iter();
    problems.filter(|it| it["subsystem"] == "migration").count()
}

#[test]
#[ignore = "needs --system"]
fn mbsync_and_mpop_download_nothing_again_and_keep_their_passwords() {
    let mut site = Site::start(Software::Dovecot, 1, 1);
    let account = site.old.accounts()[0].clone();
    let mut imap = site.old.imap(&account).unwrap();
    imap.ok("CREATE Work").unwrap();
    for number in 0..12 {
        let (folder, flags) = [("INBOX", ""), ("INBOX", "\\Seen"), ("Work", "")][number % 3];
        imap.append(folder, flags, mail(number).as_bytes()).unwrap();
    }
    // Gaps in the UIDs, also at the end.
    imap.ok("SELECT INBOX").unwrap();
    imap.ok("UID STORE 2,8 +FLAGS (\\Deleted)").unwrap();
    imap.ok("CLOSE").unwrap();
    let home = site.folder.path().join("home");
    let before = fetch(&home, &account, site.old.ports(), &site.old.ca_file());
    assert_eq!([before[0].len(), before[1].len()], [10, 6]);

    site.put_in_front();
    let preview = site.json("migrate start --domain example.test --dry-run");
    assert_eq!(preview["accounts"][0]["preview"]["messages"], 10, "{preview}");
    assert_eq!(preview["accounts"][1]["skipped"], true, "{preview}");
    assert_eq!(site.ok("migrate status"), "There are no migrations.\n");

    // A failure is named, fails the exit status, and is a problem of the cluster.
    let start = format!("migrate start {} --password-stdin", account.user);
    let refused = site.run_with_input(&start, "wrong password");
    assert_eq!(refused.status.code(), Some(1));
    assert!(text_of(&refused).contains("refused the login"));
    assert_eq!(site.run("migrate status").status.code(), Some(1));
    wait_until(TIMEOUT, "the problem", || migration_problems(&site) == 1).unwrap();
    expect_success(&site.run_with_input(&start, &account.password));
    wait_until(TIMEOUT, "no problem", || migration_problems(&site) == 0).unwrap();
    let bypass = site.run(&format!("backend unassign {}", account.user));
    assert!(text_of(&bypass).contains("is being migrated"));

    println!("{}", site.ok("migrate cutover --domain example.test"));
    let bypass = site.run(&format!("backend assign old {} --force", account.user));
    assert!(text_of(&bypass).contains("migrate rollback"));
    assert!(text_of(&site.run("backend remove old")).contains("in use by the migration"));
    site.ok("migrate finish --domain example.test");
    // Only the imported hash can now tell that the password is right.
    site.old.kill9().unwrap();
    site.ok("backend remove old");
    let (ports, ca) = (site.node.ports(), &site.node.info().ca);
    assert_eq!(fetch(&home, &account, ports, ca), before);

    let mut imap = Imap::login(ports.imap, &account.user, &account.password).unwrap();
    let appended = imap.append("INBOX", "", mail(12).as_bytes()).unwrap();
    assert_eq!(appended.code("APPENDUID").unwrap()[1], "9");
    for (now, before) in fetch(&home, &account, ports, ca).iter().zip(&before) {
        assert!(now.is_superset(before) && now.len() == before.len() + 1);
    }
    let log = fs::read_to_string(site.node.log()).unwrap();
    assert!(!log.contains(&account.password));
}

#[test]
#[ignore = "needs --system"]
fn cancelled_migration_can_be_restarted_or_leave_the_account_local() {
    let site = Site::start(Software::Dovecot, 1, 1);
    let account = site.old.accounts()[0].clone();
    let mut imap = site.old.imap(&account).unwrap();
    site.put_in_front();
    for number in 1..=2 {
        imap.append("INBOX", "", mail(number).as_bytes()).unwrap();
        expect_success(&site.migrate("start"));
        expect_success(&site.migrate("cancel"));
    }
    site.ok(&format!("backend unassign {} --force", account.user));
    let port = site.node.ports().imap;
    let mut imap = Imap::login(port, &account.user, &account.password).unwrap();
    imap.append("INBOX", "", mail(3).as_bytes()).unwrap();
    assert_eq!(imap.ok("SELECT INBOX").unwrap().exists(), Some(3));
}
