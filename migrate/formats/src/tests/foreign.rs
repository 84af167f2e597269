//! Generated files in the styles of other programs: every message comes out as it went in, or the
//! file is refused with a line number.

use proptest::{collection, prelude::*, sample};

use super::*;
use crate::mbox::AmbiguousFrom;

const FROM: &str = "From a@example.test Tue Mar  3 09:00:00 2015\n";
const MAIL: &str = "Subject: x\n\ntext\n";

#[rustfmt::skip]
const DATES: &[&str] = &[
    "Tue Feb  3 09:00:00 2015", "Sa Okt  3 09:00:00 2015", "Do Dez 03 09:00 2015", "mar. févr.  3 09:00:00 CET 2015",
    "Вт мар  3 09:00:00 2015", "火  3月  3 09:00:00 2015", "ti 3. marraskuuta 2015 9.00.00", "2015-03-03T09:00:00Z",
    "Tue, 3 Mar 2015 09:00:00 +0100 (CET)", "Tue Mar  3 09:00:00 2015 remote from host", "Mon Feb 30 09:00:00 2015",
];

#[rustfmt::skip]
const LINES: &[&str] = &[
    "\n", "\n", "text\n", "Grüße\0\n", " \n", "Note: x\n", "Subject: y\n", "Content-Length: 0\n", "From \n", "From here on\n",
    "From 10:00 to 12:00 on 3 March 2015\n", FROM, FROM, "From b Sa Okt  3 09:00:00 2015\n", ">From x\n", ">>From x\n",
    "From 0a1b Mon Sep 17 00:00:00 2001\n",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    /// Apple Mail, qmail and pipermail, which differ in the sender.
    Mboxrd(&'static str),
    /// Writes no empty line between messages.
    Thunderbird,
    Takeout,
    /// Writes lengths, and quotes nothing.
    Mutt,
    /// Quotes `From ` only after an empty line.
    MailLocal,
}

#[rustfmt::skip]
const WRITERS: &[Writer] = &[
    Writer::Mboxrd("a@example.test"), Writer::Mboxrd("root"), Writer::Mboxrd("a at example.test "),
    Writer::Thunderbird, Writer::Takeout, Writer::Mutt, Writer::MailLocal,
];

impl Writer {
    /// Returns a message as it is in the file, and as it must be imported.
    fn write(self, date: &str, lines: &[&str], ending: &str) -> (String, String) {
        let (mut body, mut previous) = (String::new(), "\n");
        for &line in lines {
            let quotes = match self {
                Writer::Mutt => false,
                Writer::MailLocal => previous == "\n" || line.starts_with('>'),
                _ => true,
            };
            if quotes && line.trim_start_matches('>').starts_with("From ") {
                body.push('>');
            }
            body.push_str(line);
            previous = line;
        }
        let length = format!("Content-Length: {}\n", body.replace('\n', ending).len());
        let (sender, fields, last, gap) = match self {
            Writer::Mboxrd(sender) => (sender, "", "", "\n"),
            Writer::Thunderbird => ("-", "X-Mozilla-Status: 0001\n", "end\n", ""),
            Writer::Takeout => ("17@xxx", "X-Gmail-Labels: Inbox\n", "", "\n"),
            Writer::Mutt => ("a@example.test", length.as_str(), "", "\n"),
            Writer::MailLocal => ("a@example.test", "", "", "\n"),
        };
        let header = match self {
            Writer::Mutt => format!("Subject: x\nLines: {}\n", lines.len()),
            _ => "Subject: x\n".to_owned(),
        };
        (
            format!("From {sender} {date}\n{fields}{header}\n{body}{last}{gap}")
                .replace('\n', ending),
            format!("{header}\n{}{last}", lines.concat()).replace('\n', "\r\n"),
        )
    }
}

fn open(file: &str, meaning: Option<AmbiguousFrom>) -> Result<Found, Problem> {
    let root = tree(&[("mail", file)]);
    let mut source = Source::open(Format::Mbox, root.path())?;
    source.resolve_ambiguous_from(meaning);
    source.folders[0].open().map(Found::collect)
}

fn any_body() -> impl Strategy<Value = Vec<&'static str>> {
    collection::vec(sample::select(LINES), 0..10)
}

proptest! {
    #[test]
    fn every_mbox_variant_yields_its_messages_or_names_a_line(
        writer in sample::select(WRITERS),
        ending in sample::select(vec!["\n", "\r\n"]),
        messages in collection::vec((sample::select(DATES), any_body()), 1..6),
    ) {
        let written = messages.iter().map(|(date, lines)| writer.write(date, lines, ending));
        let (file, expected): (String, Vec<String>) = written.unzip();
        let found = open(&file, None).unwrap_or_else(|problem| {
            assert_eq!(writer, Writer::MailLocal, "{problem}");
            assert!(problem.reason.contains(" in line "), "{problem}");
            open(&file, Some(AmbiguousFrom::Text)).unwrap()
        });
        prop_assert_eq!(found.texts(), expected);
        prop_assert!(found.failures.is_empty());
    }

    #[test]
    fn every_maildir_file_keeps_its_content_uid_and_flags(
        is_dovecot in any::<bool>(),
        colon in sample::select(vec![":", ";", "!", "_"]),
        ending in sample::select(vec!["\n", "\r\n"]),
        messages in collection::vec(("[a-zü][a-z .,=]{0,9}[a-z]", any::<bool>(), any_body()), 1..6),
    ) {
        let (list_file, header, prefix) = match is_dovecot {
            true => ("dovecot-uidlist", "3 V7 N1\n", ":"),
            false => ("courierimapuiddb", "1 7 1\n", ""),
        };
        let root = tree(&[("cur/", ""), ("new/", "")]);
        let write = |name: &str, text: &str| {
            fs::write(root.path().join(name), text.replace('\n', ending)).unwrap();
        };
        let (mut list, mut uids, mut texts, mut flags) = (header.to_owned(), vec![], vec![], vec![]);
        for (uid, (name, is_seen, lines)) in (3_u32..).zip(messages) {
            let text = format!("Subject: x\n\n{}", lines.concat());
            let (path, names) = match is_seen {
                true => (format!("cur/{name}{uid}{colon}2,Sb"), "\\Seen Work"),
                false => (format!("new/{name}{uid}"), ""),
            };
            write(&path, &text);
            list += &format!("{uid} {prefix}{name}{uid}\n");
            uids.push(uid);
            texts.push(text.replace('\n', "\r\n"));
            flags.push(names);
        }
        write(list_file, &list);
        write("dovecot-keywords", "1 Work\n0 Other\n");
        write("subscriptions", "V\t2\n\nEntw&APw-rfe\ta b\n");
        let found = Found::maildir(root.path());
        prop_assert_eq!(found.texts(), texts);
        prop_assert_eq!(found.uids(), uids);
        prop_assert_eq!(found.flags(), flags);
        let source = Source::open(Format::Maildir, root.path()).unwrap();
        prop_assert_eq!(subscriptions(&source), ["Entwürfe|a b"]);
        prop_assert!(source.problems.is_empty() && found.warnings.is_empty());
    }
}

#[test]
fn localized_months_separate_and_date_messages() {
    let file = ["Feb", "Okt", "Dez"].map(|month| format!("{}{MAIL}\n", FROM.replace("Mar", month)));
    let messages = open(&file.concat(), None).unwrap().messages;
    let dates: Vec<_> = messages.iter().map(|of| of.date.unwrap().rfc3339()).collect();
    assert_eq!(dates, ["02", "10", "12"].map(|month| format!("2015-{month}-03T09:00:00Z")));
}

#[test]
fn ambiguous_line_is_named_and_can_be_read_both_ways() {
    let enclosed = format!("text\n\n{FROM}{MAIL}");
    for (text, line) in [
        (format!("{MAIL}\nFrom b yesterday\n{MAIL}"), 11),
        (format!("{MAIL}\nFrom 0a1b Mon Sep 17 00:00:00 2001\n{MAIL}"), 11),
        (format!("{MAIL}\n{FROM}no header\n"), 11),
        (format!("{MAIL}{FROM}{MAIL}"), 10),
        (format!("{MAIL}trunca{FROM}{MAIL}"), 10),
        (format!("Subject: no body\n{FROM}{MAIL}"), 8),
        (format!("Content-Length: {}\n\n{enclosed}", enclosed.len()), 11),
    ] {
        let file = format!("{FROM}{MAIL}\n{FROM}{text}\n");
        let problem = open(&file, None).unwrap_err();
        assert!(problem.reason.contains(&format!(" in line {line};")), "{problem}: {text}");
        for (meaning, count) in [(AmbiguousFrom::Text, 2), (AmbiguousFrom::Separator, 3)] {
            assert_eq!(open(&file, Some(meaning)).unwrap().messages.len(), count, "{text}");
        }
    }
}

#[test]
fn unquoted_prose_and_consistent_files_are_not_ambiguous() {
    let prose = "\nFrom the manual\nNote: x\n\nFrom Monday 3 March 2015 10:00\nRoom: 5\n";
    let enclosed = format!("{FROM}{MAIL}");
    for message in [
        format!("{FROM}{MAIL}{prose}\n"),
        format!("{FROM}{MAIL}"),
        format!("{FROM}{MAIL}From here on\n"),
        format!("{FROM}>{FROM}{MAIL}\n"),
        format!("From a@example.test\n{MAIL}\n"),
        format!("{FROM}Content-Length: {}\n\n{enclosed}\n", enclosed.len()),
    ] {
        assert_eq!(open(&message.repeat(3), None).unwrap().messages.len(), 3, "{message}");
    }
}

#[test]
fn senders_fields_drop_no_message() {
    for field in ["X-IMAP: 1 1", "X-Mozilla-Status: 0008"] {
        let found = open(&format!("{FROM}Subject: x\n{field}\n\ntext\n"), None).unwrap();
        assert_eq!(found.messages.len(), 1, "{field}");
    }
    let subject = "Subject: DON'T DELETE THIS MESSAGE -- FOLDER INTERNAL DATA";
    let found = open(&format!("{FROM}{subject}\nX-IMAP: 1 1\n"), None).unwrap();
    assert_eq!((found.messages.len(), found.warnings.len()), (0, 1));
}

#[test]
fn mail_in_unusual_places_is_found_or_named() {
    let mbox = format!("\u{feff}\n{FROM}{MAIL}");
    let mbox = mbox.as_str();
    let root = tree(&[(".old/A", mbox), (".old/index", "x"), ("b.html", mbox)]);
    let source = Source::open(Format::Mbox, root.path()).unwrap();
    assert_eq!(folder_names(&source), [".old|A", "b.html"]);

    let root = tree(&[
        ("Sent", mbox),
        ("cur/2015/a", MAIL),
        ("saved/b.eml", MAIL),
        ("cur/.c", MAIL),
        ("tmp/d", MAIL),
        (".vacation.msg", MAIL),
        ("tmp/A/cur/e", MAIL),
    ]);
    let source = Source::open(Format::Maildir, root.path()).unwrap();
    assert_eq!(folder_names(&source), ["", "tmp|A"]);
    assert_eq!((source.problems.len(), source.skipped.len()), (3, 3));
}
