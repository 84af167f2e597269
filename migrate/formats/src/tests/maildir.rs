use std::{
    fs::File,
    os::unix::fs::{lchown, symlink},
    process::Command,
    time::{Duration, UNIX_EPOCH},
};

use mailrook_types::Timestamp;

use super::*;
use crate::{AclEntry, read_decompressed};

const MAIL: &str = "A: b\n\nc\n";

fn unpack(sample: &str) -> tempfile::TempDir {
    let home = tempfile::tempdir().unwrap();
    let archive = format!("{}/samples/{sample}-maildir.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf", &archive, "-C"]).arg(home.path());
    assert!(tar.status().unwrap().success());
    home
}

#[test]
fn dovecot_sample_has_its_uids_flags_dates_and_uidls() {
    let home = unpack("dovecot");
    let found = Found::maildir(&home.path().join("Maildir"));
    // The header says N9.
    assert_eq!(found.numbers(), (1_798_261_500, 10));
    assert_eq!(found.uids(), [1, 3, 4, 5, 6, 7, 8]);
    let keywords: Vec<_> = (0..24).map(|n| format!("k{n}")).collect();
    assert_eq!(
        found.flags()[..3],
        ["\\Seen $Label1", "\\Answered \\Flagged $Forwarded", &keywords.join(" ")]
    );
    assert_eq!(found.texts()[0], "From: a@example.test\r\nSubject: one\r\n\r\ntext\r\n");
    assert_eq!(found.uidls()[0], "000000016b2f4afc");
    assert!(found.messages[0].date.unwrap().rfc3339().starts_with("2015-03-03"));
    let (grantee, rights) = ("other@example.test".to_owned(), "lrs".to_owned());
    assert_eq!(found.folder.acl, [AclEntry { grantee, rights }]);
    assert_eq!(found.warnings.len(), 1);
    assert!(found.warnings[0].reason.contains("all 26 keyword letters"));
}

#[test]
fn dovecot_sample_is_decompressed_and_its_encrypted_message_is_named() {
    let found = Found::maildir(unpack("dovecot").path());
    let sizes: Vec<_> = found.texts()[3..].iter().map(|text| text.len()).collect();
    assert_eq!(sizes, [43, 44, 44, 45]);
    assert!(found.texts().iter().all(|text| text.starts_with("From: a@example.test\r\n")));
    assert_eq!(found.failures.len(), 1);
    let Problem { location, reason } = &found.failures[0];
    assert!(
        location.contains("M986808P12671")
            && reason.contains("encrypted")
            && reason.contains("IMAP")
    );
}

#[test]
fn dovecot_sample_has_its_folders_and_subscriptions() {
    let home = unpack("dovecot");
    let source = Source::open(Format::Maildir, home.path()).unwrap();
    assert_eq!(folder_names(&source), ["", "Entwürfe|2015"]);
    assert_eq!(subscriptions(&source), ["Entwürfe|2015", "INBOX"]);
    let empty = Found::collect(source.folders[1].open().unwrap());
    assert_eq!((empty.numbers(), empty.messages.len()), ((1_798_261_501, 1), 0));
}

#[test]
fn courier_sample_has_its_names_uids_keywords_and_uidls() {
    let home = unpack("courier");
    let source = Source::open(Format::Maildir, home.path()).unwrap();
    assert_eq!(folder_names(&source), ["", "Entwürfe", "R&D"]);
    assert_eq!(subscriptions(&source), ["Entwürfe"]);
    let found = Found::maildir(home.path());
    assert_eq!((found.numbers(), found.uids()), ((798_261_414, 5), vec![1, 3, 4]));
    assert_eq!(found.flags(), ["\\Seen $Label1 Work", "", ""]);
    assert_eq!(found.uidls(), ["UID1-1798261414", "UID2-1798261414", "UID3-1798261414"]);
    assert_eq!(found.texts()[2], "Subject: nul\r\n\r\na\0b\r\n");
    assert!(found.warnings.is_empty() && found.failures.is_empty());
}

#[test]
fn courier_keyword_updates_override_the_list_latest_first() {
    let root = tree(&[
        ("cur/a:2,", MAIL),
        ("cur/b:2,", MAIL),
        ("cur/c:2,", MAIL),
        ("cur/d:2,", MAIL),
        ("courierimapkeywords/:list", "x\ny\n\na:1\nb:0\nc:0\nd:0 1\n"),
        ("courierimapkeywords/.9.b", "old\n"),
        ("courierimapkeywords/.10.b", "new\n"),
        ("courierimapkeywords/.10.c", "old\n"),
        ("courierimapkeywords/c", "newest\n"),
        ("courierimapkeywords/d", ""),
    ]);
    assert_eq!(Found::maildir(root.path()).flags(), ["y", "new", "newest", ""]);
}

#[test]
fn underscore_replaces_the_colon_only_before_flags() {
    let root = tree(&[("cur/a,S=9_2,FS", MAIL), ("new/b.host_2,S=9", MAIL)]);
    assert_eq!(Found::maildir(root.path()).flags(), ["\\Flagged \\Seen", ""]);
}

#[test]
fn only_cur_and_new_hold_messages_and_sizes_in_names_are_ignored() {
    let root = tree(&[
        ("cur/a,S=1,W=1:2,DFPRST", MAIL),
        ("cur/b;2,S", "A: b\r\n\r\nc\r\n"),
        ("cur/.hidden", MAIL),
        ("new/c", MAIL),
        ("tmp/d", MAIL),
        ("maildirsize", MAIL),
    ]);
    let found = Found::maildir(root.path());
    assert_eq!(found.texts(), ["A: b\r\n\r\nc\r\n"; 3]);
    let all = "\\Answered \\Flagged \\Deleted \\Seen \\Draft $Forwarded";
    assert_eq!(found.flags(), [all, "\\Seen", ""]);
    assert_eq!(found.folder, Folder::default());
}

#[test]
fn uid_list_lines_without_files_are_expunged_and_files_without_lines_come_last() {
    let list = "3 V7 N2\n1 Pmine O2 :z:2,\n2 :gone\nnonsense\n5 :y\n4 :descending\n";
    let root = tree(&[
        ("dovecot-uidlist", list),
        ("cur/z:2,S", "Z: 1\n"),
        ("cur/y:2,", "Y: 1\n"),
        ("new/1700000000.b", "B: 1\n"),
        ("cur/999999999.a:2,", "A: 1\n"),
    ]);
    let found = Found::maildir(root.path());
    assert_eq!((found.numbers(), found.uids()), ((7, 6), vec![1, 5, 0, 0]));
    assert_eq!(found.texts(), ["Z: 1\r\n", "Y: 1\r\n", "A: 1\r\n", "B: 1\r\n"]);
    assert_eq!(found.uidls(), ["mine", "0000000500000007", "", ""]);
    assert_eq!(found.messages[0].pop3_order, Some(2));
    assert!(found.failures.is_empty() && found.warnings[0].reason.contains("line 4"));

    fs::write(root.path().join("dovecot-uidlist"), "\0\0\0\n1 :z\n").unwrap();
    let found = Found::maildir(root.path());
    assert_eq!(found.uids(), [0; 4]);
    assert!(found.warnings[0].reason.contains("new UIDs"));
}

#[test]
fn uid_list_with_cr_line_endings_gives_a_warning() {
    let read = |list| {
        let files = [("dovecot-uidlist", list), ("cur/a:2,", "A: 1\n"), ("cur/b:2,", "B: 1\n")];
        Found::maildir(tree(&files).path())
    };
    let found = read("3 V7 N3\r1 :a\r2 :b\r");
    assert_eq!(found.uids(), [0, 0]);
    assert!(found.warnings[0].reason.contains("all messages get new UIDs"));

    let found = read("3 V7 N3\r\n1 :a\r\n2 :b\r\n");
    assert_eq!((found.numbers(), found.uids()), ((7, 3), vec![1, 2]));
    assert!(found.warnings.is_empty());
}

#[test]
fn files_with_one_unique_name_all_arrive() {
    let root =
        tree(&[("dovecot-uidlist", "3 V7 N2\n1 :a\n"), ("cur/a:2,S", MAIL), ("new/a", MAIL)]);
    assert_eq!(Found::maildir(root.path()).uids(), [1, 0]);
}

#[test]
fn a_file_renamed_after_the_listing_is_found_and_a_deleted_one_is_named() {
    let root = tree(&[("new/a", MAIL), ("cur/b:2,", MAIL), ("cur/c:2,", MAIL), ("cur/d:2,", MAIL)]);
    let rename =
        |from: &str, to: &str| fs::rename(root.path().join(from), root.path().join(to)).unwrap();
    let source = Source::open(Format::Maildir, root.path()).unwrap();
    let mut reader = source.folders[0].open().unwrap();
    rename("new/a", "cur/a:2,S");
    rename("cur/b:2,", "cur/b:2,F");
    assert!(
        matches!(reader.entries.next(), Some(Entry::Message(location, _)) if location.ends_with("a:2,S"))
    );
    rename("cur/b:2,F", "cur/b:2,R");
    rename("cur/c:2,", "tmp-c");
    let found = Found::collect(reader);
    assert_eq!(found.flags(), ["\\Answered", ""]);
    assert!(found.failures[0].reason.contains("moved or deleted"));
}

#[test]
fn the_date_is_the_mtime_unless_a_copy_has_spoiled_it() {
    let root = tree(&[("cur/1700000000.a:2,", MAIL), ("cur/1700000001.b:2,", MAIL)]);
    for (name, mtime) in
        [("cur/1700000000.a:2,", 1_400_000_000), ("cur/1700000001.b:2,", 1_750_000_000)]
    {
        let file = File::open(root.path().join(name)).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_secs(mtime)).unwrap();
    }
    let messages = Found::maildir(root.path()).messages;
    assert_eq!(messages[0].date, Some(Timestamp::from_secs(1_400_000_000)));
    assert_eq!(
        (messages[1].date, messages[1].fallback_date),
        (None, Some(Timestamp::from_secs(1_700_000_001)))
    );
}

#[test]
fn folders_are_dotted_or_nested() {
    let root = tree(&[
        ("cur/", ""),
        (".A.B/cur/", ""),
        (".INBOX.x/new/", ""),
        (".a\\2eb.c\\056d/cur/", ""),
        ("sieve/main.sieve", "keep;"),
        ("subscriptions", "A.B\r\nINBOX.x\r\n"),
    ]);
    symlink("sieve/main.sieve", root.path().join(".dovecot.sieve")).unwrap();
    let source = Source::open(Format::Maildir, root.path()).unwrap();
    assert_eq!(folder_names(&source), ["", "A|B", "INBOX|x", "a.b|c.d"]);
    assert_eq!(subscriptions(&source), ["A|B", "INBOX|x"]);
    assert_eq!(source.problems, []);

    let root = tree(&[("INBOX/cur/", ""), ("v1.0/new/cur/", ""), ("subscriptions", "v1.0/new\n")]);
    let source = Source::open(Format::Maildir, root.path()).unwrap();
    assert_eq!(folder_names(&source), ["INBOX", "v1.0|new"]);
    assert_eq!(subscriptions(&source), ["v1.0|new"]);
}

#[test]
fn links_and_odd_files_are_named_and_stop_nothing() {
    let other = tree(&[("cur/secret", MAIL)]);
    let root = tree(&[("cur/a-empty", ""), ("cur/z", MAIL), (".B/new/", "")]);
    let path = |name: &str| root.path().join(name);
    symlink(other.path().join("cur/secret"), path("cur/b-link")).unwrap();
    symlink(other.path(), path(".A")).unwrap();
    symlink(other.path().join("cur"), path(".B/cur")).unwrap();
    assert!(Command::new("mkfifo").arg(path("cur/c-fifo")).status().unwrap().success());
    fs::write(path("cur/d-truncated"), &gzip(MAIL.as_bytes())[..14]).unwrap();

    let found = Found::maildir(root.path());
    assert_eq!((found.messages.len(), found.failures.len()), (1, 4));
    for (failure, reason) in
        found.failures.iter().zip(["empty", "symbolic", "regular", "decompress"])
    {
        assert!(failure.reason.contains(reason), "{failure}");
    }
    let source = Source::open(Format::Maildir, root.path()).unwrap();
    assert!(source.problems[0].location.ends_with(".A"));
    assert!(source.folders[1].open().err().unwrap().reason.contains("symbolic"));
}

#[test]
fn a_directory_that_becomes_a_link_during_the_import_is_not_followed() {
    let (root, other) = (tree(&[("cur/secret", MAIL)]), tree(&[("secret", MAIL)]));
    let source = Source::open(Format::Maildir, root.path()).unwrap();
    let reader = source.folders[0].open().unwrap();
    fs::remove_dir_all(root.path().join("cur")).unwrap();
    symlink(other.path(), root.path().join("cur")).unwrap();
    let found = Found::collect(reader);
    assert!(found.messages.is_empty() && found.failures[0].reason.contains("symbolic"));
}

#[test]
fn an_acl_never_grants_more_than_it_did() {
    let acl = "owner lrwsi\nuser=bob lr\ngroup=staff lr\nauthenticated l\n";
    let root = tree(&[("cur/", ""), ("dovecot-acl", acl)]);
    let found = Found::maildir(root.path());
    let grantees: Vec<_> = found.folder.acl.iter().map(|entry| entry.grantee.as_str()).collect();
    assert_eq!(grantees, ["bob", "anyone"]);
    assert!(found.warnings[0].reason.contains("group=staff"));

    for (denial, cause) in [
        ("-user=eve lr", "negative"),
        ("user=eve", "fewer rights"),
        ("authenticated l", "fewer rights"),
        ("group=temps l", "fewer rights"),
        ("group-override=temps", "fewer rights"),
        ("group-override=temps lr\nuser=bob lrw", "than `user=bob`"),
    ] {
        fs::write(root.path().join("dovecot-acl"), format!("anyone lr\n{denial}\n")).unwrap();
        let found = Found::maildir(root.path());
        assert_eq!(found.folder.acl, [], "{denial}");
        // A group's entry is first reported as skipped.
        let warning = found.warnings.last().unwrap();
        assert!(warning.reason.contains(cause), "{warning}");
    }
}

#[test]
fn other_formats_are_refused_with_the_remedy() {
    for (file, remedy) in [
        ("mailboxes/INBOX/dbox-Mails/u.1", "over IMAP"),
        ("storage/dovecot.map.index.log", "over IMAP"),
        ("cyrus.header", "over IMAP"),
        ("Inbox", "mbox:DIR"),
    ] {
        let problem = Source::open(Format::Maildir, tree(&[(file, "")]).path()).unwrap_err();
        assert!(problem.reason.contains(remedy), "{problem}");
    }
}

#[test]
fn xz_and_concatenated_zstd_are_read_and_checksums_count() {
    let read = |hex: &str| read_decompressed(hex::decode(hex).unwrap(), 100);
    let xz = "fd377a585a000004e6d6b4460200210116000000742fe5a30100115375626a6563743a20787a0a0a746578740a0000002e21c8e21c07884f00012a124b0854bc1fb6f37d010000000004595a";
    assert_eq!(read(xz).unwrap(), b"Subject: xz\n\ntext\n");
    let zstd = "28b52ffd04586100005375626a6563743a207a0a0acfaabaab";
    assert_eq!(read(&zstd.repeat(2)).unwrap(), b"Subject: z\n\nSubject: z\n\n");
    for good in [xz, zstd] {
        assert!(read(&good.replace("5375", "5376")).is_err());
        assert!(read(&good[..good.len() - 6]).is_err());
    }
}

#[test]
fn decompression_is_bounded() {
    let bomb = gzip(&vec![0; 100_000]);
    assert_eq!(read_decompressed(bomb.clone(), 100_000).unwrap().len(), 100_000);
    assert!(read_decompressed(bomb, 99_999).unwrap_err().to_string().contains("more than 99999"));
    let huge_chunks = b"Dovecot-LZ4\x0d\x2a\x9b\xc5\xff\xff\xff\xff\0\0\0\x01\0".to_vec();
    assert!(read_decompressed(huge_chunks, 100).unwrap_err().to_string().contains("LZ4 chunk"));
}

#[test]
#[ignore = "needs --system"]
fn a_users_link_to_another_users_maildir_is_refused() {
    let root = tree(&[("bob/cur/a:2,", "A: b\n")]);
    let (link, target) = (root.path().join("alice"), root.path().join("bob"));
    symlink(&target, &link).unwrap();
    assert!(lchown(&target, Some(1), None).is_ok(), "[skip: needs root]");
    for (owner, is_followed) in [(0, true), (1, true), (2, false)] {
        lchown(&link, Some(owner), None).unwrap();
        let opened = Source::open(Format::Maildir, &link.join(""));
        assert_eq!(opened.is_ok(), is_followed, "{opened:?}");
    }
}

#[test]
fn empty_uidl_field_stands_for_the_unique_name() {
    let root = tree(&[("cur/a,S=5:2,S", MAIL), ("dovecot-uidlist", "3 V7 N2\n1 P :a,S=5:2,\n")]);
    assert_eq!(Found::maildir(root.path()).uidls(), ["a,S=5"]);
}
