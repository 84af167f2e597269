//! A damaged Dovecot account is cut over without `--force`.

use std::fs;
use std::os::unix::fs::symlink;

use mailrook_tests::client::Imap;
use mailrook_tests::harness::mail;
use mailrook_tests::old_server::Software;

use super::site::{Site, expect_success, text_of};

#[test]
#[ignore = "needs --system"]
fn each_loss_needs_its_own_consent_and_removed_mail_stays_until_finish() {
    let site = Site::start(Software::Dovecot, 1, 1);
    let account = site.old.accounts()[0].clone();
    let mut imap = site.old.imap(&account).unwrap();
    imap.ok("CREATE Work").unwrap();
    for number in 0..25 {
        imap.append("Work", "", mail(number).as_bytes()).unwrap();
    }
    let maildir = site.old.maildir(&account);
    let scripts = maildir.with_file_name("sieve");
    site.put_in_front();
    // Its ManageSieve login creates the directory of the scripts.
    expect_success(&site.migrate("start"));

    imap.ok("DELETE Work").unwrap();
    assert!(text_of(&site.migrate("cutover")).contains("sync stopped"));
    expect_success(&site.migrate("start --accept removal"));

    fs::write(maildir.join("new/1.empty"), "").unwrap();
    fs::write(scripts.join("typo.sieve"), "kep;\n").unwrap();
    symlink(scripts.join("typo.sieve"), maildir.join(".dovecot.sieve")).unwrap();
    imap.ok("EXAMINE INBOX").unwrap();
    for (option, value) in [
        ("--accept", "UID 1 in \"INBOX\""),
        ("--accept", "Sieve script \"typo\""),
        ("--exclude", "dovecot/sieve"),
    ] {
        let text = text_of(&site.migrate("cutover"));
        assert!(text.contains("aborted") && text.contains(value), "{text}");
        let start = ["migrate", "start", account.user.as_str(), option, value];
        site.node.command_at(0, &start).unwrap();
    }
    expect_success(&site.migrate("cutover"));

    let log_in = || Imap::login(site.node.ports().imap, &account.user, &account.password).unwrap();
    let examine = "EXAMINE \"Removed during migration/Work\"";
    assert_eq!(log_in().ok(examine).unwrap().exists(), Some(25));
    expect_success(&site.migrate("finish"));
    let names = log_in().list().unwrap();
    assert!(!names.concat().contains("Removed"), "{names:?}");
}
