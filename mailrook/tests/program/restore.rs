//! Mail that comes back from a backup: to a running server, and on a new machine.

mod recent;
mod recreation;
mod rights;

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use mailrook_admin_api::{AdminClient, MailboxShare};
use mailrook_migrate_mailbox::{
    AccountMail, AddOutcome, ForeignMessage, ForeignNumbers, StoredUidl, UidChoice, Uidl,
};
use mailrook_test_wait::wait_until;
use mailrook_types::{Address, Flags, MailboxName, ModSeq, Uid, UidValidity};

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Session, outcome},
};

const USER: &str = "alice@example.test";
const PASSWORD: &str = "correct horse";

fn login(node: &Node) -> Session {
    let (mut imap, _) = Session::open(node.port("imap"));
    let login = imap.tagged("a", &format!("LOGIN {USER} \"{PASSWORD}\""));
    assert!(login.contains("a OK"), "{login}");
    imap
}

fn append(imap: &mut Session, mailbox: &str, subject: &str) {
    let text = format!("Subject: {subject}\r\n\r\n{subject}");
    imap.send(&format!("b APPEND {mailbox} (\\Seen) {{{}+}}", text.len()));
    imap.send(&text);
    let said = loop {
        let line = imap.line();
        if line.is_empty() || line.starts_with("b ") {
            break line;
        }
    };
    assert!(said.starts_with("b OK"), "{said}");
}

/// UIDVALIDITY and, for each message, UID and subject.
fn content(imap: &mut Session, mailbox: &str) -> BTreeSet<String> {
    let selected = imap.tagged("c", &format!("SELECT {mailbox}"));
    let validity = selected.lines().find(|line| line.contains("UIDVALIDITY"));
    let fetched = imap.tagged("d", "UID FETCH 1:* (UID FLAGS BODY.PEEK[HEADER.FIELDS (SUBJECT)])");
    // An account over its quota may be warned at any moment.
    let fetched: String = (fetched.split_inclusive("\r\n)\r\n"))
        .filter(|message| !message.contains("Subject: Your mailbox is full"))
        .collect();
    let mut lines: BTreeSet<String> = (fetched.lines())
        .filter(|line| line.contains("UID") || line.starts_with("Subject"))
        .filter(|line| !line.starts_with("d "))
        .map(|line| line.replace("\\Recent ", "").replace(" \\Recent", "").replace("\\Recent", ""))
        .collect();
    lines.extend(validity.map(str::to_owned));
    lines
}

/// Names that POP3 clients know the messages by.
fn pop3_names(node: &Node) -> Vec<String> {
    let (mut pop3, _) = Session::open(node.port("pop3"));
    for command in [&format!("USER {USER}"), &format!("PASS {PASSWORD}"), "UIDL"] {
        pop3.send(command);
        let said = pop3.line();
        assert!(said.starts_with("+OK"), "{said}");
    }
    let lines = std::iter::repeat_with(|| pop3.line());
    let names = lines.take_while(|line| line.trim().len() > 1).collect();
    pop3.send("QUIT");
    pop3.line();
    names
}

/// Records of the domain's DKIM keys.
fn dkim_records(node: &Node) -> Vec<String> {
    let zone = node.done(&["domain", "dns", "example.test"]);
    let keys = zone.lines().filter(|line| line.contains("._domainkey."));
    keys.map(str::to_owned).collect()
}

/// Stores a script, as the active one if it is the user's.
fn put_script(node: &Node, owner: &str, name: &str, text: &str) {
    let scope = match owner {
        "site" => "--site".to_owned(),
        USER => format!("--account={owner}"),
        _ => format!("--domain={owner}"),
    };
    let mut put = vec!["sieve", "put", &scope, name];
    put.extend((owner == USER).then_some("--activate"));
    let (code, _, said) = node.run_typing(&put, text);
    assert_eq!(code, 0, "{said}");
}

/// The user's script list with digests, vacation and forwarding.
fn sieve(node: &Node) -> serde_json::Value {
    node.json(&["account", "show", USER, "--json"]).unwrap()["sieve"].take()
}

/// Starts a server with the domain and the user.
fn start_with_user(node: &mut Node) {
    node.done(&["cluster", "init"]);
    node.serve();
    node.until_ready();
    node.done(&["domain", "add", "example.test"]);
    let add = ["account", "add", USER, "--password-stdin"];
    assert_eq!(node.run_typing(&add, PASSWORD).0, 0);
}

/// Synchronises a folder with the server, and returns the names of its files.
fn sync(node: &Node, folder: &Path) -> BTreeSet<String> {
    let path = folder.display();
    let settings = format!(
        "IMAPAccount server\nHost 127.0.0.1\nPort {}\nUser {USER}\nPass \"{PASSWORD}\"\nSSLType None\nAuthMechs LOGIN\n\n\
         IMAPStore far\nAccount server\n\nMaildirStore near\nPath {path}/\nInbox {path}/INBOX\nSubFolders Verbatim\n\n\
         Channel all\nFar :far:\nNear :near:\nPatterns *\nCreate Near\nSync Pull\nExpunge None\nSyncState *\n",
        node.port("imap")
    );
    fs::create_dir_all(folder).unwrap();
    let file = folder.join("rc");
    fs::write(&file, settings).unwrap();
    let synced = Command::new("mbsync").arg("-c").arg(&file).arg("all").output();
    let (code, printed, said) = outcome(&synced.unwrap());
    assert_eq!(code, 0, "{printed}{said}");
    let files = crate::harness::files_below(folder).into_iter();
    let mail = files.filter(|file| {
        file.parent().unwrap().ends_with("cur") || file.parent().unwrap().ends_with("new")
    });
    // Without the flags, which follow a colon.
    let name = |file: std::path::PathBuf| {
        let name = file.file_name().unwrap().to_string_lossy().into_owned();
        name.split(':').next().unwrap().to_owned()
    };
    mail.map(name).collect()
}

/// The user's shares, as `MAILBOX:GRANTEE`.
fn shares(node: &Node) -> Vec<String> {
    let list = node.json(&["share", "list", "--account", USER, "--mailboxes", "--json"]);
    let list: Vec<MailboxShare> = serde_json::from_value(list.unwrap()).unwrap();
    let entry = |share: &MailboxShare| format!("{}:{}", share.mailbox, share.with);
    list.iter().map(entry).collect()
}

#[test]
fn import_and_restore_give_mail_no_new_reader() {
    let mut machines = Machines::new(1);
    let [backup, key, maildir] =
        ["backup", "backup.key", "Maildir"].map(|name| machines.data(name).display().to_string());
    start_with_user(&mut machines.nodes[0]);
    let node = &machines.nodes[0];
    let done = |line: &str| node.done(&Vec::from_iter(line.split(' ')));
    let write = |path: &str, text: &str| {
        let path = Path::new(&maildir).join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    done("account add bob@example.test --no-password");
    let mut imap = login(node);
    append(&mut imap, "INBOX", "private");
    for folder in [".", ".Staff", ".Staff.Pay.2026"] {
        write(&format!("{folder}/cur/1.a:2,S"), &format!("Subject: {folder}\n\ntext\n"));
    }
    write("dovecot-acl", "user=bob lr\n");
    write(".Staff/dovecot-acl", "user=bob lr\n");
    let source = format!("maildir:{maildir}");
    let import = ["import", USER, "--from", &source, "--no-training"];
    node.done(&import);
    assert_eq!(shares(node), ["Staff:bob@example.test"]);

    node.done(&["backup", "key", &key]);
    node.done(&["backup", "create", "--to", &backup, "--recipient", &key]);
    let restore = ["restore", "account", USER, "--from", &backup, "--key", &key];
    for command in ["DELETE Staff/Pay/2026", "DELETE Staff/Pay"] {
        assert!(imap.tagged("e", command).contains("e OK"));
    }
    let mut empty_staff = || {
        for command in ["SELECT Staff", "STORE 1:* +FLAGS (\\Deleted)", "CLOSE"] {
            assert!(imap.tagged("e", command).contains("e OK"));
        }
    };
    // A renamed grantee is no new reader.
    done("account rename bob@example.test rob@example.test --drop-old-address");
    empty_staff();
    node.done(&restore);
    assert_eq!(message_count(node, USER, "Staff/Pay/2026"), 1);
    assert_eq!(shares(node), ["Staff:rob@example.test"]);

    // The next owner of the address is one.
    done("account add bob@example.test --no-password");
    done("share add alice@example.test bob@example.test read --mailbox Staff");
    empty_staff();
    let (code, printed, _) = node.run(&restore);
    assert!(code == 1 && printed.contains("now shared with bob@example.test, who"), "{printed}");
    write(".Staff/cur/2.a:2,S", "Subject: late\n\ntext\n");
    let said = node.refused(&import);
    assert!(said.contains("shared with rob@example.test, but"), "{said}");
    assert_eq!(message_count(node, USER, "Staff"), 0);

    let before = shares(node);
    let printed = node.done(&[&restore[..], &["--into-mailbox", "Staff/Old"]].concat());
    assert!(printed.contains("rob@example.test lr --mailbox=Staff/Old/Staff\n"), "{printed}");
    node.done(&[&import[..], &["--allow-shared"]].concat());
    assert_eq!(message_count(node, USER, "Staff"), 1);
    // With nothing to add, a rerun needs no consent.
    node.done(&import);
    assert_eq!(shares(node), before);
}

#[test]
fn restored_forwarding_follows_a_renamed_target_and_skips_a_successor() {
    let mut machines = Machines::new(1);
    let backup = machines.data("backup").display().to_string();
    let key = machines.data("backup.key").display().to_string();
    start_with_user(&mut machines.nodes[0]);
    let node = &machines.nodes[0];
    let done = |line: &str| node.done(&Vec::from_iter(line.split(' ')));
    done("account add bob@example.test --no-password");
    done("account add cy@example.test --no-password");
    done("account forward set alice@example.test bob@example.test cy@example.test");
    node.done(&["backup", "key", &key]);
    node.done(&["backup", "create", "--to", &backup, "--recipient", &key]);
    done("account remove alice@example.test --yes");
    done("account rename bob@example.test rob@example.test --drop-old-address");
    done("account remove cy@example.test --yes");
    done("account add cy@example.test --no-password");
    let said = node.done(&["restore", "account", USER, "--from", &backup, "--key", &key]);
    assert!(said.contains("forwarding to cy@example.test, whose"), "{said}");
    assert!(said.contains("has a new ID"), "{said}");
    assert!(!said.contains("without an alias"), "{said}");
    let targets = sieve(node)["forwarding"]["targets"].take();
    assert_eq!(targets, serde_json::json!(["rob@example.test"]));
}

#[test]
#[ignore = "needs --system"]
fn restore_preserves_uids_and_uidls_so_clients_download_nothing_again() {
    let mut machines = Machines::new(2);
    let backup = machines.data("backup").display().to_string();
    let key = machines.data("backup.key").display().to_string();
    let local = machines.data("mbsync");
    start_with_user(&mut machines.nodes[0]);
    let first = &machines.nodes[0];
    let mut imap = login(first);
    assert!(imap.tagged("e", "CREATE Projects").contains("e OK"));
    for number in 0..30 {
        append(&mut imap, "INBOX", &format!("letter {number}"));
        append(&mut imap, "Projects", &format!("plan {number}"));
    }
    let before = ["INBOX", "Projects"].map(|name| content(&mut imap, name));
    let files = sync(first, &local);
    assert_eq!(files.len(), 60);
    let (names, keys) = (pop3_names(first), dkim_records(first));
    assert!(names.len() == 30 && !keys.is_empty(), "{names:?} {keys:?}");
    put_script(first, USER, "rules", "keep; # old");
    put_script(first, "site", "before", "keep;");
    first.done(&["account", "vacation", "set", USER, "--text", "Away"]);
    first.done(&["account", "forward", "set", USER, "bob@else.test"]);
    let filters = sieve(first);
    assert_eq!(filters["scripts"][0]["active"], true, "{filters}");

    first.done(&["backup", "key", &key]);
    first.done(&["backup", "create", "--to", &backup, "--recipient", &key]);
    let from = ["--from", &backup, "--key", &key];
    let restore = |node: &Node, what: &[&str]| node.done(&[&["restore"], what, &from].concat());

    // A client deletes a mailbox and half of the mail.
    assert!(imap.tagged("f", "DELETE Projects").contains("f OK"));
    imap.tagged("g", "SELECT INBOX");
    imap.tagged("h", "UID STORE 1:15 +FLAGS.SILENT (\\Deleted)");
    assert!(imap.tagged("i", "EXPUNGE").contains("i OK"));
    put_script(first, USER, "rules", "keep; # new");
    first.done(&["account", "forward", "off", USER]);
    let said = restore(first, &["account", USER, "--dry-run"]);
    assert!(said.contains("lacks 45"), "{said}");
    let said = restore(first, &["account", USER, "--mailbox", "Projects"]);
    assert!(said.contains("30 messages were restored"), "{said}");
    assert!(said.contains("only with the whole account"), "{said}");
    assert_eq!(content(&mut imap, "Projects"), before[1], "as it was");
    let said = restore(first, &["account", USER]);
    assert!(said.contains("15 messages were restored"), "{said}");
    assert!(said.contains("new UIDs"), "{said}");
    assert!(said.contains("left unchanged: forwarding to bob"), "{said}");
    let said = restore(first, &["account", USER]);
    assert!(said.contains("none of these are missing"), "{said}");
    let merged = sieve(first);
    assert_eq!(first.done(&["sieve", "get", "--account", USER]), "keep; # new");
    assert_eq!(merged["scripts"].as_array().unwrap().len(), 2, "{merged}");
    assert_eq!(merged["scripts"][1]["digest"], filters["scripts"][0]["digest"]);
    assert_eq!(merged["forwarding"]["targets"], serde_json::json!([]));

    // The account itself is removed, and comes back with its password.
    first.done(&["account", "remove", USER, "--yes"]);
    restore(first, &["account", USER]);
    let mut imap = login(first);
    for (name, before) in ["INBOX", "Projects"].iter().zip(&before) {
        assert_eq!(&content(&mut imap, name), before, "{name}");
    }
    assert_eq!(sync(first, &local), files, "nothing is downloaded again");
    assert_eq!(sieve(first), filters);

    // All machines burn down.
    machines.nodes[0].kill();
    let said = restore(&machines.nodes[1], &["cluster"]);
    assert!(said.contains("mailrook serve"), "{said}");
    let again = restore(&machines.nodes[1], &["cluster"]);
    assert!(again.contains("already restored"), "{again}");
    let other = machines.nodes[0].refused(&[&["restore", "cluster"], &from[..]].concat());
    assert!(other.contains("already contains a mail store"), "{other}");
    machines.nodes[1].serve();
    let second = &machines.nodes[1];
    second.until_ready();
    let mut imap = login(second);
    for (name, before) in ["INBOX", "Projects"].iter().zip(&before) {
        assert_eq!(&content(&mut imap, name), before, "{name}");
    }
    assert_eq!(sync(second, &local), files, "nothing is downloaded again");
    assert_eq!((pop3_names(second), dkim_records(second)), (names, keys));
    assert_eq!(sieve(second), filters);
    assert_eq!(second.done(&["sieve", "get", "--site"]), "keep;");
    append(&mut imap, "INBOX", "new");
    wait_until(TIMEOUT, "a token for others", || {
        second.json(&["node", "token", "--json"]).map(drop)
    })
    .unwrap();
}

/// Imports messages with the UIDs 3, 5 and 8 and UIDLs in reverse order, and reads them back. The
/// first is larger than an entry of the Raft log.
async fn import(socket: &Path) {
    let mail = AccountMail::connect(AdminClient::new(socket), Address::parse(USER).unwrap());
    let uids = [3, 5, 8].map(|uid| Uid::new(uid).unwrap());
    let numbers = ForeignNumbers {
        uid_validity: UidValidity::new(77).unwrap(),
        uid_next: Uid::new(12).unwrap(),
        highest_modseq: ModSeq::ZERO,
    };
    let inbox = MailboxName::inbox();
    let inbox = mail.open_folder(&inbox, None, Some(numbers)).await.unwrap().folder;
    let messages = uids.map(|uid| {
        let mut content = format!("Subject: {uid}\r\n\r\n").into_bytes();
        let mut noise = vec![0; if uid == uids[0] { 600_000 } else { 10 }];
        blake3::Hasher::new().finalize_xof().fill(&mut noise);
        content.extend(noise);
        ForeignMessage { uid: UidChoice::Keep(uid), flags: Flags::default(), date: None, content }
    });
    for outcome in [AddOutcome::Added, AddOutcome::Present] {
        let added = mail.add_messages(&inbox, messages.to_vec()).await.unwrap();
        assert_eq!(added.outcomes, uids.map(outcome));
    }
    mail.finish_folder(&inbox).await.unwrap();
    let uidls = uids.map(|uid| StoredUidl {
        uid,
        order: 10 - uid.get(),
        uidl: Uidl::parse(format!("old.{uid}").as_bytes()).unwrap(),
    });
    mail.set_uidls(&inbox, uidls.into()).await.unwrap();
    let read = mail.read_messages(&inbox, uids.into_iter().collect()).await.unwrap();
    assert!(read.iter().map(|of| &of.content).eq(messages.iter().map(|of| &of.content)));
}

#[test]
fn restoring_its_recipient_does_not_restart_a_stopped_journal() {
    let mut machines = Machines::new(1);
    let backup = machines.data("backup").display().to_string();
    let key = machines.data("backup.key").display().to_string();
    start_with_user(&mut machines.nodes[0]);
    let node = &machines.nodes[0];
    node.done(&["journal", "add", USER, "--domain", "example.test"]);
    node.done(&["backup", "key", &key]);
    node.done(&["backup", "create", "--to", &backup, "--recipient", &key]);
    node.done(&["journal", "remove", USER, "--domain", "example.test"]);
    node.done(&["account", "remove", USER, "--yes"]);
    let said = node.done(&["restore", "account", USER, "--from", &backup, "--key", &key]);
    assert!(said.contains("and not restored: journal"), "{said}");
    assert!(!node.done(&["journal", "list"]).contains(USER));
}

#[test]
fn imported_uids_and_uidls_are_served_and_restored() {
    let mut machines = Machines::new(1);
    let backup = machines.data("backup").display().to_string();
    let key = machines.data("backup.key").display().to_string();
    start_with_user(&mut machines.nodes[0]);
    let node = &machines.nodes[0];
    // The data directory is named like the configuration file.
    let socket = node.config().with_extension("").join("admin.sock");
    tokio::runtime::Runtime::new().unwrap().block_on(import(&socket));
    append(&mut login(node), "INBOX", "new");
    let uidls = || -> Vec<_> { pop3_names(node).iter().map(|of| of.trim().to_owned()).collect() };
    let expected = ["1 old.8", "2 old.5", "3 old.3", "4 0000004d0000000c"];
    assert_eq!(uidls(), expected);

    node.done(&["backup", "key", &key]);
    node.done(&["backup", "create", "--to", &backup, "--recipient", &key]);
    node.done(&["account", "remove", USER, "--yes"]);
    node.done(&["restore", "account", USER, "--from", &backup, "--key", &key]);
    assert_eq!(uidls(), expected);
}

#[test]
fn domain_or_selected_messages_are_restored_and_bad_arguments_explained() {
    let mut machines = Machines::new(1);
    let [backup, key, other_key] =
        ["backup", "backup.key", "other.key"].map(|name| machines.data(name).display().to_string());
    start_with_user(&mut machines.nodes[0]);
    let node = &machines.nodes[0];
    let mut imap = login(node);
    for subject in ["invoice 7", "holidays", "invoice 8"] {
        append(&mut imap, "INBOX", subject);
    }
    let before = content(&mut imap, "INBOX");
    let printed = node.done(&["mailbox", "special-use", USER, "Archive", "sent"]);
    for loss in ["Sent is no longer \\Sent.", "has no \\Archive mailbox."] {
        assert!(printed.contains(loss), "{printed}");
    }
    node.done(&["alias", "add", "info@example.test", USER]);
    node.done(&["domain", "catch-all", "example.test", USER]);
    node.done(&["backup", "key", &key]);
    node.done(&["backup", "key", &other_key]);
    let create = ["backup", "create", "--to", &backup, "--recipient", &key];
    node.done(&create);
    imap.tagged("e", "STORE 1:* +FLAGS.SILENT (\\Deleted)");
    imap.tagged("f", "EXPUNGE");
    node.done(&create);

    // The time of a backup, as it is listed, is one to go back to.
    let listed = node.done(&["backup", "list", "--from", &backup]);
    let first = listed.lines().nth(1).unwrap().split(' ').next().unwrap();
    let from = ["--from", &backup, "--key", &key, "--at", first];
    let with_backup = |words: &[&str]| node.done(&[words, &from].concat());
    let said = with_backup(&["backup", "browse", USER, "INBOX"]);
    assert!(said.contains("holidays"), "{said}");
    let said = with_backup(&["restore", "account", USER, "--search", "Invoice"]);
    assert!(said.contains("2 messages were restored"), "{said}");
    with_backup(&["restore", "account", USER]);

    let restore = ["restore", "account", USER, "--from", &backup];
    for (mistake, advice) in [
        (&[][..], "--key backup.key"),
        (&["--key", &other_key], "cannot decrypt"),
        (&["--key", &key, "--at", "soon"], "yesterday 14:00"),
        (&["--key", &key, "--at", "2020-01-01"], "can be restored is --at"),
    ] {
        let (code, _, said) = node.run(&[&restore[..], mistake].concat());
        assert!(code != 0 && said.contains(advice), "{mistake:?}: {said}");
    }

    // The account is above its quota when all of the domain is removed.
    node.done(&["quota", "set", "--account", USER, "none", "--messages", "2"]);
    node.done(&["quota", "set", "--site", "--messages", "1"]);
    let had = content(&mut imap, "INBOX");
    assert_eq!(had.len(), before.len());
    put_script(node, "example.test", "after", "keep;");
    node.done(&create);
    node.done(&["domain", "catch-all", "example.test", "--none"]);
    node.done(&["alias", "remove", "info@example.test"]);
    node.done(&["account", "remove", USER, "--yes"]);
    node.done(&["domain", "remove", "example.test", "--yes"]);
    node.done(&[&["restore", "domain", "example.test"], &from[..4]].concat());
    assert_eq!(content(&mut login(node), "INBOX"), had);
    assert_eq!(node.done(&["sieve", "get", "--domain", "example.test"]), "keep;");
    let uses = login(node).tagged("g", r#"LIST (SPECIAL-USE) "" (Archive Sent)"#);
    let uses: Vec<&str> = uses.lines().filter(|line| line.starts_with('*')).collect();
    assert_eq!(uses, [r#"* LIST (\Sent) "/" Archive"#]);
    let account = node.done(&["account", "show", USER, "--json"]).replace(' ', "");
    assert!(account.contains("\"quota_messages\":2"), "{account}");
    assert!(node.done(&["alias", "list"]).contains("info@example.test"));
    assert!(node.done(&["domain", "list"]).contains(USER), "the catch-all");

    node.done(&["backup", "prune", "--from", &backup]);
    let kept = node.done(&["backup", "list", "--from", &backup]);
    assert_eq!(kept.lines().count(), 4, "none is old: {kept}");
}

/// Number of messages in one of an account's mailboxes.
fn message_count(node: &Node, user: &str, mailbox: &str) -> u64 {
    let list = node.json(&["mailbox", "list", user, "--json"]).unwrap();
    let mut mailboxes = list.as_array().unwrap().iter();
    let found = mailboxes.find(|info| info["name"] == mailbox);
    found
        .and_then(|info| info["messages"].as_u64())
        .unwrap_or_else(|| panic!("no {mailbox}: {list}"))
}

#[test]
fn restore_finds_a_renamed_account_and_recreates_its_aliases() {
    const RENAMED: &str = "alice.smith@example.test";
    const BOB: &str = "bob@example.test";
    let mut machines = Machines::new(1);
    let [backup, key, export] =
        ["backup", "backup.key", "export"].map(|name| machines.data(name).display().to_string());
    start_with_user(&mut machines.nodes[0]);
    let node = &machines.nodes[0];
    let add = |user: &str| {
        let add = ["account", "add", user, "--password-stdin"];
        assert_eq!(node.run_typing(&add, PASSWORD).0, 0);
    };
    add(BOB);
    let mut imap = login(node);
    for subject in ["one", "two"] {
        append(&mut imap, "INBOX", subject);
    }
    imap.tagged("e", "CREATE Copies");
    imap.tagged("f", "SELECT INBOX");
    assert!(imap.tagged("g", "COPY 1:2 Copies").contains("g OK"));
    node.done(&["alias", "add", "info@example.test", USER]);
    node.done(&["alias", "add", "team@example.test", USER, BOB]);
    node.done(&["domain", "catch-all", "example.test", USER]);
    let routes = || {
        (
            node.done(&["alias", "list"]).matches(USER).count(),
            node.done(&["domain", "list"]).contains(USER),
        )
    };
    assert_eq!(routes(), (3, true));
    node.done(&["backup", "key", &key]);
    node.done(&["backup", "create", "--to", &backup, "--recipient", &key]);
    let list = node.json(&["backup", "list", "--from", &backup, "--json"]).unwrap();
    let name = list["snapshots"][0]["id"].as_str().unwrap();
    let from = ["--from", &backup, "--key", &key, "--at", name];
    let restore = |what: &[&str]| node.done(&[&["restore"], what, &from].concat());
    let refused = |what: &[&str]| node.refused(&[&["restore"], what, &from].concat());

    // A folder of copies is missing although INBOX has them. Either address finds a renamed account.
    assert!(imap.tagged("h", "DELETE Copies").contains("h OK"));
    node.done(&["account", "rename", USER, RENAMED]);
    let said = restore(&["account", RENAMED]);
    assert!(said.contains("2 messages were restored"), "{said}");
    assert_eq!(message_count(node, RENAMED, "Copies"), 2);
    let said = restore(&["account", USER]);
    assert!(said.contains(&format!("none of these are missing from {RENAMED}")), "{said}");
    let said = refused(&["account", USER, "--search", "nowhere"]);
    assert!(said.contains("nothing was restored"), "{said}");

    // The address is an alias, and then somebody else's.
    node.done(&["account", "remove", RENAMED, "--yes"]);
    node.done(&["alias", "add", USER, BOB]);
    let said = refused(&["account", USER]);
    assert!(said.contains("is an alias now"), "{said}");
    assert!(!node.done(&["account", "list"]).contains("restoring-"));
    node.done(&["alias", "remove", USER]);
    add(USER);
    let said = refused(&["account", USER]);
    assert!(said.contains("belongs to another account"), "{said}");
    let domain = [&["restore", "domain", "example.test", "--dry-run"][..], &from].concat();
    let (code, printed, _) = node.run(&domain);
    assert!(code == 1 && printed.contains(BOB) && printed.contains("NOT RESTORED"), "{printed}");
    assert_eq!(message_count(node, USER, "INBOX"), 0);
    let said = node.done(&[&domain[..], &["--by-address"]].concat());
    assert!(said.contains("lacks 4"), "{said}");
    node.done(&["account", "remove", USER, "--yes"]);

    // A colleague gets a copy, once, and a file is exported.
    for _ in 0..2 {
        restore(&["account", USER, "--into", BOB, "--into-mailbox", "Alice"]);
        assert_eq!(message_count(node, BOB, "Alice/INBOX"), 2);
    }
    assert_eq!(message_count(node, BOB, "INBOX"), 0);
    restore(&["mbox", USER, "--to", &export]);
    let mbox = fs::read_to_string(format!("{export}/{USER}/Copies.mbox")).unwrap();
    assert_eq!(mbox.matches("From MAILER-DAEMON ").count(), 2, "{mbox}");

    // The account returns with all that led to it. Mail that she files afterwards is not restored again.
    assert_eq!(routes(), (0, false));
    restore(&["account", USER]);
    assert_eq!(routes(), (3, true));
    let mut imap = login(node);
    imap.tagged("i", "SELECT INBOX");
    assert!(imap.tagged("j", "MOVE 1:2 Sent").contains("j OK"));
    let said = restore(&["account", USER]);
    assert!(said.contains("none of these are missing"), "{said}");
}

#[test]
#[ignore = "needs --long"]
fn empty_restore_suggests_the_deleted_since_option() {
    let mut machines = Machines::new(1);
    let [backup, key] =
        ["backup", "backup.key"].map(|name| machines.data(name).display().to_string());
    let made = machines.nodes[0].json(&["backup", "key", &key, "--json"]);
    let public = &made.unwrap()["public_key"];
    machines.nodes[0].configure(&format!("[backup]\nto = \"{backup}\"\nrecipients = [{public}]\n"));
    start_with_user(&mut machines.nodes[0]);
    let node = &machines.nodes[0];
    wait_until(TIMEOUT, "the first snapshot", || {
        let list = node.json(&["backup", "list", "--json"])?;
        list["snapshots"].get(0).map(drop).ok_or(list.to_string())
    })
    .unwrap();
    let mut imap = login(node);
    // The last one stays, and does not stand for the first, which has the same bytes.
    for subject in ["alarm", "two", "three", "alarm"] {
        append(&mut imap, "INBOX", subject);
    }
    imap.tagged("e", "SELECT INBOX");
    imap.tagged("f", "STORE 1:3 +FLAGS.SILENT (\\Deleted)");
    assert!(imap.tagged("g", "EXPUNGE").contains("g OK"));

    let restore = ["restore", "account", USER, "--key", &key];
    let said = node.refused(&restore);
    assert!(said.contains("deletion of 3 messages"), "{said}");
    // A later snapshot does not hide the deletion.
    node.done(&["backup", "create"]);
    let said = node.refused(&restore);
    assert!(said.contains("deletion of 3 messages"), "{said}");
    let (_, since) = said.split_once("--deleted-since ").unwrap();
    let since = since.split_whitespace().next().unwrap();
    node.done(&[&restore[..], &["--deleted-since", since]].concat());
    assert_eq!(message_count(node, USER, "INBOX"), 4);
    // Nor is a restored copy taken for such a one, once the backup has it.
    crate::backup_kills::wait_for_archive(node, chrono::Utc::now());
    let said = node.done(&[&restore[..], &["--deleted-since", since]].concat());
    assert!(said.contains("none of these are missing"), "{said}");

    // A deletion is found at once.
    append(&mut imap, "Sent", "recent");
    for command in ["SELECT Sent", "STORE 1 +FLAGS (\\Deleted)", "CLOSE"] {
        assert!(imap.tagged("h", command).contains("h OK"));
    }
    node.done(&[&restore[..], &["--deleted-since", since]].concat());
    assert_eq!(message_count(node, USER, "Sent"), 1);

    // An earlier time helps only as far back as the backup goes.
    for (since, advice) in [(since, "Try an earlier"), ("3 days ago", "older backup")] {
        let options = ["--search", "nowhere", "--deleted-since", since];
        let said = node.refused(&[&restore[..], &options].concat());
        assert!(said.contains(advice), "{said}");
    }
}

#[test]
fn restore_lists_removed_accounts_and_explains_wrong_repository_or_key() {
    let mut machines = Machines::new(1);
    let [backup, key, new_key, typo] = ["backup", "backup.key", "new.key", "typo"]
        .map(|name| machines.data(name).display().to_string());
    start_with_user(&mut machines.nodes[0]);
    let node = &machines.nodes[0];
    append(&mut login(node), "INBOX", "one");
    node.done(&["backup", "key", &key]);
    let create = ["backup", "create", "--to", &backup, "--recipient", &key];
    node.done(&create);
    node.done(&["account", "remove", USER, "--yes"]);
    node.done(&create);
    node.done(&create);

    let from = ["--from", &backup, "--key", &key];
    let account = [&["restore", "account", USER][..], &from].concat();
    let domain = [&["restore", "domain", "example.test"][..], &from].concat();
    let said = node.refused(&account);
    let (_, at) = said.split_once("add --at ").expect(&said);
    let at = at.split_whitespace().next().unwrap();
    let (code, _, said) = node.run(&domain);
    assert!(code == 0 && said.contains(USER) && said.contains(at), "{said}");
    let said = node.done(&[&account[..], &["--at", at]].concat());
    assert!(said.contains("1 message was restored"), "{said}");
    let (code, _, said) = node.run(&domain);
    assert!(code == 0 && !said.contains(USER), "{said}");

    let said = node.refused(&["restore", "account", USER, "--from", &typo, "--key", &key]);
    assert!(said.contains("Check the path") && !said.contains("--init"), "{said}");

    node.done(&["backup", "key", &new_key]);
    node.done(&["backup", "create", "--to", &backup, "--recipient", &new_key]);
    let (code, _, said) = node.run(&account);
    assert!(code == 1 && said.contains("use the matching key"), "{code}: {said}");

    let list = node.json(&["backup", "list", "--from", &backup, "--json"]).unwrap();
    let ids = list["snapshots"].as_array().unwrap().iter();
    let ids: Vec<&str> = ids.map(|of| of["id"].as_str().unwrap()).collect();
    fs::write(format!("{backup}/snapshots/{}", ids[0]), "damaged").unwrap();
    let verify = ["backup", "verify", "--restore", "1", "--from", &backup, "--key", &new_key];
    let (_, printed, said) = node.run(&verify);
    assert!(said.contains(ids[0]), "{said}");
    assert!(!printed.contains("Restore test passed"), "{printed}");
}
