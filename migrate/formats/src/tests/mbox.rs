use std::io::{self, Cursor, Read};

use mailrook_types::SpecialUse;

use super::*;
use crate::{
    Label,
    mbox::{SplitError, Splitter, folder_path, read, write_plain},
};

const FROM: &str = "From a@example.test Tue Mar  3 09:00:00 2015\n";

fn parse(file: impl Into<Vec<u8>>) -> Found {
    Found::collect(read(Cursor::new(file.into()), "test").unwrap())
}

#[test]
fn dovecot_sample_is_split_by_content_length_and_loses_its_fields() {
    let found = parse(include_bytes!("../../samples/dovecot.mbox").to_vec());
    // `X-IMAPbase` has the last UID, not the next.
    assert_eq!((found.numbers(), found.uids()), ((1_798_261_524, 5), vec![1, 3, 4]));
    assert_eq!(found.texts().iter().map(|text| text.len()).collect::<Vec<_>>(), [44, 112, 45]);
    assert!(found.texts()[1].contains("\r\nFrom here\r\n>From there\r\n\r\nFrom a@"));
    assert_eq!(found.flags(), ["\\Seen $Label1", "\\Answered \\Flagged $Forwarded", ""]);
    assert_eq!(found.uidls()[0], "000000016b2f4b14");
    assert_eq!(found.messages[0].date.unwrap().rfc3339(), "2015-03-03T09:00:00Z");
}

#[test]
fn from_lines_in_prose_are_not_separators() {
    let body = format!("A: 1\n\nFrom the manual\nNote: x\n{FROM}\nFrom \nno header\n");
    let found = parse(format!("{FROM}{body}\n{FROM}A: 2\n\n\n\nFrom \nA: 3\n"));
    assert_eq!(found.texts(), [&body.replace('\n', "\r\n"), "A: 2\r\n\r\n\r\n", "A: 3\r\n"]);
}

#[test]
fn a_wrong_content_length_is_ignored() {
    for length in ["0", "3", "9", "60", "99999", "99999999999999999999999", "-1"] {
        let first = format!("Content-Length: {length}\n\ntext\n");
        let found = parse(format!("{FROM}{first}\n{FROM}A: 2\n\nsome longer text\n\n"));
        assert_eq!(
            found.texts(),
            [&first.replace('\n', "\r\n"), "A: 2\r\n\r\nsome longer text\r\n"]
        );
    }
}

#[test]
fn quoted_lines_lose_one_quote() {
    let found = parse(format!("{FROM}A: 1\n\n>From a\n>>From b\n> From c\n>Fromage\n\n"));
    assert_eq!(found.texts(), ["A: 1\r\n\r\nFrom a\r\n>From b\r\n> From c\r\n>Fromage\r\n"]);
}

#[test]
fn dates_of_separators_come_in_several_forms() {
    for rest in [
        "a@b Fri Oct 30 09:33:41 2020",
        "123@xxx Fri Oct 30 10:33:41 +0100 2020",
        "a@b  Fri Oct 30 04:33:41 2020 -0500",
        "\"a b\"@c Fri Oct 30 09:33:41 GMT 2020",
        " Fri Oct 30 09:33:41 2020",
        "a@b Fri, 30 Oct 2020 09:33:41 +0000",
    ] {
        let found = parse(format!("{FROM}A: 1\n\nFrom {rest}\nA: 2\n"));
        assert_eq!(found.messages[1].date.unwrap().rfc3339(), "2020-10-30T09:33:41Z", "{rest}");
    }
}

#[test]
fn a_first_message_with_x_imap_is_bookkeeping() {
    let message = |fields: &str| format!("{FROM}A: 1\n{fields}\n\ntext\n\n");
    let fields =
        ["X-IMAP: 77 0000000009", "X-UID: 3\nX-Status: TD", "X-UID: 10", "X-UID: 5\nX-IMAP: 1 1"];
    let found = parse(fields.map(message).concat());
    // A UID beyond the last one is a sender's, and the server has not seen what follows.
    assert_eq!((found.numbers(), found.uids()), ((77, 10), vec![3, 0, 0]));
    assert_eq!(found.flags()[0], "\\Deleted \\Draft");
    let received = parse(message("Received: by x\nX-IMAP: 77 9\nX-UID: 1\nX-UIDL: abc"));
    assert_eq!((received.uids(), received.uidls()), (vec![0], vec!["abc"]));
}

#[test]
fn thunderbird_flags_and_tags_are_read_and_deleted_messages_skipped() {
    let found = parse(
        "From - Tue Mar 03 09:00:00 2015\r\nX-Mozilla-Status: 1007\r\nX-Mozilla-Status2: 00200000\r\n\
         X-Mozilla-Keys: $label1 work      \r\nA: 1\r\n\r\nno empty line\r\n\
         From - Tue Mar 03 09:00:00 2015\r\nX-Mozilla-Status: 0009\r\nA: 2\r\n\r\n\
         From \r\nX-Mozilla-Status: 0000\r\nReceived: by x\r\nX-Mozilla-Status: 0008\r\n\r\n",
    );
    assert_eq!(
        found.texts(),
        ["A: 1\r\n\r\nno empty line\r\n", "Received: by x\r\nX-Mozilla-Status: 0008\r\n"]
    );
    assert_eq!(
        found.flags(),
        ["\\Answered \\Flagged \\Deleted \\Seen $Forwarded $label1 work", ""]
    );
    assert_eq!(found.deleted, 1);
    assert!(found.messages[0].date.is_none() && found.messages[0].fallback_date.is_some());
}

#[test]
fn takeout_labels_become_folders_and_flags() {
    let message = |labels: &str| {
        format!(
            "From 123@xxx Fri Oct 30 09:33:41 +0000 2020\r\nX-GM-THRID: 1\r\nX-Gmail-Labels: {labels}\r\nA: 1\r\n\r\nb\r\n\r\n"
        )
    };
    let lists = [
        "Inbox,Important,Unread,Category\r\n Updates,Work/2020,\"a, \"\"b\"\"\"",
        "=?UTF-8?Q?Gesendet,Ge=C3=B6ffnet,Mark?=\r\n =?UTF-8?Q?iert,Kategorie:_\"Foren\"?=",
        "=?UTF-8?Q?Bo=C3=AEte_de_r=C3=A9ception?=,Non lus,IMAP_$Forwarded",
        "Archived,Opened",
        "Trash,Work/2020,Unread",
        "Drafts",
    ];
    let found = parse(lists.map(message).concat());
    assert_eq!(found.texts(), ["A: 1\r\n\r\nb\r\n"; 6]);
    assert_eq!(
        found.flags(),
        ["$Important", "\\Flagged \\Seen", "$Forwarded", "\\Seen", "", "\\Seen \\Draft"]
    );
    let named = |name: &str| Label::Named(name.to_owned());
    let special = |special_use| vec![Label::Special(special_use)];
    let expected = [
        vec![Label::Inbox, named("Work/2020"), named("a, \"b\"")],
        special(SpecialUse::Sent),
        vec![Label::Inbox],
        special(SpecialUse::Archive),
        special(SpecialUse::Trash),
        special(SpecialUse::Drafts),
    ];
    assert_eq!(found.messages.iter().map(|of| of.labels.clone()).collect::<Vec<_>>(), expected);
    assert_eq!(found.messages[0].date.unwrap().rfc3339(), "2020-10-30T09:33:41Z");
}

#[test]
fn directories_of_thunderbird_apple_mail_and_dovecot_are_found() {
    let names = |files: &[&str]| {
        let root = tree(&files.iter().map(|file| (*file, "")).collect::<Vec<_>>());
        folder_names(&Source::open(Format::Mbox, root.path()).unwrap())
    };
    let thunderbird =
        ["Inbox", "Inbox.msf", "Inbox.sbd/R&D", "Inbox.sbd/R&D.sbd/v1.0", "popstate.dat"];
    assert_eq!(names(&thunderbird), ["Inbox", "Inbox|R&D", "Inbox|R&D|v1.0"]);
    let apple = ["A.mbox/mbox", "A.mbox/table_of_contents", "A/B.mbox/mbox", ".DS_Store"];
    assert_eq!(names(&apple), ["A|B", "A"]);
    let dovecot = [".imap/A/dovecot.index", "A/Entw&APw-rfe", "old.mbox.gz"];
    assert_eq!(names(&dovecot), ["A|Entwürfe", "old"]);

    let root = tree(&[("A.mbox/mbox", FROM), ("notes.dat", FROM), (".subscriptions", "A/B\n")]);
    let source = Source::open(Format::Mbox, root.path()).unwrap();
    assert_eq!(folder_names(&source), ["A", "notes.dat"]);
    assert_eq!(subscriptions(&source), ["A|B"]);
    let single = Source::open(Format::Mbox, &root.path().join("A.mbox")).unwrap();
    assert_eq!(folder_names(&single), [""]);
}

#[test]
fn files_that_are_no_mbox_are_refused_with_the_cause() {
    let cases: [(&[u8], &str); 5] = [
        (b"From a\rA: 1\r\rb\r", "bare CR"),
        (b"\xff\xfeF\0r\0", "UTF-16"),
        (b"PK\x03\x04", "ZIP"),
        (b"Subject: x\n\n", "single message"),
        (b"3 V1 N4\n", "not an mbox"),
    ];
    for (file, cause) in cases {
        let problem = read(file, "test").err().unwrap();
        assert!(problem.reason.contains(cause), "{problem}");
    }
    assert_eq!(parse(format!("\u{feff}\r\n{FROM}A: 1")).texts(), ["A: 1"]);
    assert!(parse("").messages.is_empty());
}

#[test]
fn a_truncated_compressed_file_gives_its_complete_messages_and_a_failure() {
    let file: String = (0..5000).map(|n| format!("{FROM}A: {n}\n\ntext\n\n")).collect();
    let compressed = gzip(file.as_bytes());
    assert_eq!(parse(compressed.clone()).messages.len(), 5000);
    let found = parse(&compressed[..compressed.len() / 2]);
    assert!(
        found.messages.len() > 100 && found.texts().iter().all(|text| text.ends_with("text\r\n"))
    );
    assert_eq!(found.failures.len(), 1);
}

#[test]
fn an_oversized_or_empty_message_stops_nothing() {
    let file = format!("{FROM}A: 1\n\n{}\n\n{FROM}A: 2\n", "x".repeat(20_000));
    let items: Vec<_> = Splitter::new(file.as_bytes(), 100).unwrap().collect();
    assert!(
        matches!(&items[..], [Err(SplitError::TooLarge(0)), Ok(second)] if second.content == b"A: 2\n")
    );
    let found = parse(format!("{FROM}\n{FROM}A: 2\n"));
    assert_eq!((found.failures.len(), found.texts()), (1, vec!["A: 2\r\n"]));
}

#[test]
fn an_endless_file_is_streamed() {
    struct Endless(Cursor<String>);
    impl Read for Endless {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.set_position(self.0.position() % self.0.get_ref().len() as u64);
            self.0.read(buffer)
        }
    }
    let message = format!("{FROM}A: 1\n\n{}\n\n", "x".repeat(10_000));
    let entries = read(Endless(Cursor::new(message)), "test").unwrap().entries;
    assert_eq!(entries.take(200).filter(|entry| matches!(entry, Entry::Message(..))).count(), 200);
}

#[test]
fn plain_messages_are_written_as_mboxrd() {
    let mut out = Vec::new();
    let raw = b"From: a@example.test\r\n\r\nFrom here\r\n>From there\r\nend";
    write_plain(&mut out, mailrook_types::Timestamp(0), raw).unwrap();
    assert_eq!(
        String::from_utf8(out).unwrap(),
        "From MAILER-DAEMON Thu Jan  1 00:00:00 1970\nFrom: a@example.test\n\n>From here\n>>From there\nend\n\n"
    );
}

#[test]
fn folder_paths_stay_inside_the_directory() {
    for (name, path) in [
        ("Archive/2026", "Archive/2026.mbox"),
        ("../../x", "%2E./%2E./x.mbox"),
        ("A.mbox/100%", "A%2Embox/100%25.mbox"),
    ] {
        assert_eq!(folder_path(name.split('/')), path);
    }
}

#[test]
fn directories_named_like_metadata_keep_their_folders() {
    let files = [".NET.mbox/mbox", ".old.sbd/A", "web.html/B", "C.mozmsgs/1.wdseml"];
    let root = tree(&files.map(|file| (file, FROM)));
    let source = Source::open(Format::Mbox, root.path()).unwrap();
    assert_eq!(folder_names(&source), [".NET", ".old|A", "web.html|B"]);
}

#[test]
fn thunderbirds_undated_separator_may_follow_dated_ones() {
    let found = parse(format!("{FROM}A: 1\n\nFrom - \nA: 2\n"));
    assert_eq!(found.texts(), ["A: 1\r\n", "A: 2\r\n"]);
}

#[test]
fn dated_separator_before_a_header_needs_no_empty_line() {
    for separator in [FROM, "From - Tue Mar 03 09:00:00 2015\n"] {
        let found = parse(format!("{separator}A: 1\n\ntext\n").repeat(5));
        assert_eq!(found.texts(), ["A: 1\r\n\r\ntext\r\n"; 5]);
    }
    let in_header = parse(format!("{FROM}A: 1\n{FROM}B: 2\n\ntext\n"));
    assert_eq!(in_header.messages.len(), 1);
}

#[test]
fn takeout_category_without_a_colon_is_dropped_but_a_similar_label_is_kept() {
    let found = parse(
        "From 1@xxx Fri Oct 30 09:33:41 +0000 2020\n\
         X-Gmail-Labels: Kategorie Werbung,Kategorie A\nA: 1\n",
    );
    assert_eq!(found.messages[0].labels, [Label::Named("Kategorie A".to_owned())]);
}

#[test]
fn binary_part_keeps_its_bytes_in_mbox_and_maildir() {
    let raw = "Content-Type: image/png\nContent-Transfer-Encoding: binary\n\nPNG\r\n\x1a\n";
    let mut written = Vec::new();
    write_plain(&mut written, mailrook_types::Timestamp(0), raw.as_bytes()).unwrap();
    let root = tree(&[("cur/a:2,", raw)]);
    for found in [parse(format!("{FROM}{raw}\n")), parse(written), Found::maildir(root.path())] {
        assert!(found.texts()[0].ends_with("\r\n\r\nUE5HDQoaCg==\r\n"), "{found:?}");
    }
}
