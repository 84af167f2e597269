use std::collections::BTreeMap;

use mailrook_types::{MailboxName, SpecialUse, SystemFlags, Timestamp, Uid, UidValidity};
use proptest::{collection, option, prelude::*, sample};

use super::*;
use crate::{AccountData, AclEntry, Export, ExportedContact, ExportedScript};

type Account = BTreeMap<MailboxName, (Folder, Vec<Message>)>;

/// Pieces of messages that a reader could take for something else.
#[rustfmt::skip]
const PIECES: &[&[u8]] = &[
    b"Subject: x\r\n", b"\r\n", b"\r\n", b"\n", b"\r", b"text", b" ", b"\0", b"\xff", b">", b"From ",
    b"From a Tue Mar  3 09:00:00 2015\r\n", b"Status: RO\r\n", b"X-UID: 1\r\n", b"X-IMAP: 1 1\r\n",
    b"Content-Length: 0\r\n", b"X-Mozilla-Status: 0008\r\n", b"X-Mailrook-Export: {}\r\n", b"X-UIDL: x\r\n",
    b"\x1f\x8b", b"CRYPTED\x03\x07", b"\xef\xbb\xbf",
];

/// Levels that a file system or a reader could take for something else.
#[rustfmt::skip]
const LEVELS: &[&str] = &[
    "INBOX", "a", "A", "..", ".", ".a", "a.b", "~", "cur", "new", "mbox", "a.mbox", "a.sbd", "a.msf", "R&D", "&-", "Entwürfe",
    "\\2e", "\\056", "%2E", " a ", "dbox-Mails", "mailrook-export.json", "subscriptions", "Maildir", "a:2,S",
];

fn any_name() -> impl Strategy<Value = MailboxName> {
    let level =
        prop_oneof![20 => sample::select(LEVELS).prop_map(str::to_owned), 1 => "ü{140}[ab]"];
    collection::vec(level, 1..4).prop_map(|levels| MailboxName::parse(&levels.join("/")).unwrap())
}

/// Message whose UID is still the gap before it.
fn any_message() -> impl Strategy<Value = Message> {
    let keywords =
        sample::subsequence((0..40).map(|n| format!("k,{n}")).collect::<Vec<_>>(), 0..35);
    let content = collection::vec(sample::select(PIECES), 1..12);
    let pop3 = (option::of("[!-~]{1,70}"), option::of(1..9_u32));
    (1..1000_u32, 0..32_u8, keywords, -1_000_000..8_000_000_000_000_i64, pop3, content).prop_map(
        |(gap, flags, keywords, date, (uidl, pop3_order), content)| Message {
            uid: Uid::new(gap),
            flags: SystemFlags::from_bits(flags),
            keywords,
            date: Some(Timestamp(date)),
            uidl,
            pop3_order,
            content: content.concat(),
            ..Message::default()
        },
    )
}

fn any_folder() -> impl Strategy<Value = (Folder, Vec<Message>)> {
    let special_use = option::of(sample::select(SpecialUse::ALL.map(|(of, _)| of).to_vec()));
    let grantees = sample::subsequence(vec!["anyone", "bob@example.test"], 0..=2);
    (special_use, 1..=u32::MAX, 1..9_u32, grantees, collection::vec(any_message(), 0..5)).prop_map(
        |(special_use, validity, gap, grantees, mut messages)| {
            let mut last = 0;
            for message in &mut messages {
                last += message.uid.unwrap().get();
                message.uid = Uid::new(last);
                message.keywords.sort();
            }
            let entry =
                |grantee: &str| AclEntry { grantee: grantee.to_owned(), rights: "lrs".to_owned() };
            let folder = Folder {
                special_use,
                uid_validity: UidValidity::new(validity),
                uid_next: Uid::new(last + gap),
                acl: grantees.into_iter().map(entry).collect(),
            };
            (folder, messages)
        },
    )
}

fn write(format: Format, root: &Path, account: &Account, subscriptions: &[MailboxName]) {
    let mut export = Export::create(format, root).unwrap();
    for (name, (folder, messages)) in account {
        let mut writer = export.add_folder(name, folder).unwrap();
        messages.iter().for_each(|message| writer.write(message).unwrap());
        writer.finish().unwrap();
    }
    // `finish` would sync the whole file system, which other tests keep busy.
    export.write_manifest(subscriptions.to_vec()).unwrap();
}

fn read(format: Format, root: &Path) -> (Account, Vec<MailboxName>) {
    let source = Source::open(format, root).unwrap();
    assert!(source.is_export && source.problems.is_empty(), "{source:?}");
    let parse =
        |levels: &crate::Levels| MailboxName::parse(&name(levels).replace('|', "/")).unwrap();
    let mut account = Account::new();
    for folder in &source.folders {
        let mut found = Found::collect(folder.open().unwrap());
        assert!(found.failures.is_empty() && found.warnings.is_empty(), "{found:?}");
        for message in &mut found.messages {
            message.keywords.sort();
            message.fallback_date = None;
        }
        account.insert(parse(&folder.levels), (found.folder, found.messages));
    }
    (account, source.subscriptions.iter().flatten().map(parse).collect())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn export_then_import_changes_nothing_and_stays_in_its_directory(
        inbox in any_folder(),
        mut account in collection::btree_map(any_name(), any_folder(), 0..5),
        subscriptions in collection::vec(any_name(), 0..4),
    ) {
        account.insert(MailboxName::inbox(), inbox);
        for format in [Format::Maildir, Format::Mbox] {
            let outer = tempfile::tempdir().unwrap();
            let root = outer.path().join("1/2/3/export");
            write(format, &root, &account, &subscriptions);
            for directory in root.ancestors().skip(1).take(4) {
                prop_assert_eq!(fs::read_dir(directory).unwrap().count(), 1);
            }
            let (read_account, read_subscriptions) = read(format, &root);
            prop_assert_eq!(&read_account, &account, "{:?}", format);
            prop_assert_eq!(&read_subscriptions, &subscriptions, "{:?}", format);
        }
    }
}

#[test]
fn an_export_overwrites_nothing() {
    let root = tree(&[("file", "")]);
    let error = Export::create(Format::Mbox, root.path()).err().unwrap();
    assert!(error.to_string().contains("not empty"));
}

/// Files of version 1, which later versions must keep reading.
#[test]
fn version_1_is_read_and_a_missing_folder_is_named() {
    let manifest = r#"{"version": 1, "subscriptions": ["a.b"], "folders": {
        "x.mbox": {"name": "a.b", "special_use": "Sent", "uid_validity": 7, "uid_next": 3, "acl": [{"grantee": "anyone", "rights": "lr"}]},
        "lost.mbox": {"name": "lost"}}}"#;
    let mbox = "From MAILER-DAEMON Thu Jan  1 00:00:01 1970\nX-IMAPbase: 7 0000000002\nX-UID: 2\nStatus: RO\n\
        X-Mailrook-Export: {\"date\":1500,\"verbatim\":true,\"unterminated\":true,\"pop3_order\":4}\nStatus: x\n\ny\n\n";
    let root = tree(&[("mailrook-export.json", manifest), ("x.mbox", mbox)]);
    let source = Source::open(Format::Mbox, root.path()).unwrap();
    assert_eq!([folder_names(&source), subscriptions(&source)], [["a.b"], ["a.b"]]);
    assert!(source.problems[0].location.ends_with("lost.mbox"));
    let found = Found::collect(source.folders[0].open().unwrap());
    assert_eq!((found.folder.special_use, found.folder.acl.len()), (Some(SpecialUse::Sent), 1));
    assert_eq!((found.uids(), found.texts()), (vec![2], vec!["Status: x\n\ny"]));
    assert_eq!(
        (found.messages[0].date, found.messages[0].pop3_order),
        (Some(Timestamp(1500)), Some(4))
    );

    let details = "a {\"date\":1500,\"verbatim\":true,\"keywords\":[\"k27\"]}\n";
    let found =
        Found::maildir(tree(&[("mailrook-messages", details), ("cur/a:2,S", "A: b\n")]).path());
    assert_eq!(found.flags(), ["\\Seen k27"]);
    assert_eq!(found.texts(), ["A: b\n"]);
}

#[test]
fn an_interrupted_or_truncated_export_is_reported() {
    for format in [Format::Maildir, Format::Mbox] {
        let root = tree(&[]);
        let mut export = Export::create(format, root.path()).unwrap();
        let mut writer = export.add_folder(&MailboxName::inbox(), &Folder::default()).unwrap();
        let message =
            Message { uid: Uid::new(1), content: b"A: 1\r\n".to_vec(), ..Message::default() };
        writer.write(&message).unwrap();
        writer.finish().unwrap();
        let source = Source::open(format, root.path()).unwrap();
        assert!(source.problems[0].reason.contains("interrupted"));

        export.write_manifest(Vec::new()).unwrap();
        match format {
            Format::Maildir => fs::remove_dir_all(root.path().join("cur")).unwrap(),
            Format::Mbox => fs::write(root.path().join("INBOX.mbox"), "").unwrap(),
        }
        let source = Source::open(format, root.path()).unwrap();
        assert!(source.problems.is_empty());
        let found = Found::collect(source.folders[0].open().unwrap());
        assert!(found.failures[0].reason.contains("only 0 of the 1"));
    }
}

#[test]
fn export_keeps_scripts_and_contacts() {
    let data = AccountData {
        scripts: vec![ExportedScript { name: "a".into(), active: true, text: "keep;\r\n".into() }],
        contacts: vec![ExportedContact { key: u64::MAX, card: "{}".into() }],
        group_shares: Vec::new(),
    };
    for format in [Format::Maildir, Format::Mbox] {
        let directory = tempfile::tempdir().unwrap();
        let mut export = Export::create(format, directory.path()).unwrap();
        for name in ["INBOX", "mailrook-account.json/a"] {
            let name = MailboxName::parse(name).unwrap();
            export.add_folder(&name, &Folder::default()).unwrap().finish().unwrap();
        }
        export.data = data.clone();
        export.write_manifest(Vec::new()).unwrap();
        let source = Source::open(format, directory.path()).unwrap();
        assert_eq!((source.folders.len(), &source.data), (2, &data));
    }
}
