//! Reports for a small site that has been brought over, with one thing missing at a time.

use mailrook_admin_api::MigrationCheck;
use mailrook_migrate_config::{Note, NoteKind, SendAs, Site};
use mailrook_types::{Address, Domain};

use super::{
    accounts, addresses,
    directory::{Directory, Fallback},
    findings::Findings,
};

fn user(name: &str) -> Address {
    Address::parse(&format!("{name}@a.test")).unwrap()
}

fn domain(name: &str) -> Domain {
    Domain::parse(name).unwrap()
}

fn entry(name: &str, targets: &[&str]) -> (Address, Vec<Address>) {
    (user(name), targets.iter().copied().map(user).collect())
}

fn pipe(name: &str) -> Note {
    Note {
        location: "aliases:1".to_owned(),
        name: name.to_owned(),
        reason: "a command".to_owned(),
        kind: NoteKind::Other,
    }
}

/// Returns an old site, and a directory that is equivalent to it.
fn sites() -> (Site, Directory) {
    let users = ["ann", "bob", "eve"].map(user);
    let aliases = [entry("info", &["ann", "bob"]), entry("postmaster", &["info"])];
    let forwarding = [entry("eve", &["bob"])];
    let grant = |name: &str| SendAs { address: user("info"), grantee: user(name) };
    let old = Site {
        domains: [domain("a.test")].into(),
        alias_domains: [(domain("b.test"), domain("a.test"))].into(),
        mailboxes: users.clone().into(),
        aliases: aliases.iter().chain(&forwarding).cloned().collect(),
        send_as: ["ann", "bob"].map(grant).into(),
        restricts_senders: true,
        ..Site::default()
    };
    let domains = [
        (domain("a.test"), Fallback::Backend),
        (domain("b.test"), Fallback::AliasOf(domain("a.test"))),
    ];
    let here = Directory {
        domains: domains.into(),
        delimiters: old.delimiters,
        accounts: users.clone().into(),
        at_backends: users.into(),
        cut_over: [].into(),
        aliases: aliases.into(),
        forwarding: forwarding.into(),
        forwarding_problems: Vec::new(),
        send_as: [entry("info", &["info"])].into(),
    };
    (old, here)
}

#[track_caller]
fn expect(passes: bool, line: &str, edit: impl FnOnce(&mut Site, &mut Directory)) {
    let ((mut old, mut here), mut findings) = (sites(), Findings::default());
    edit(&mut old, &mut here);
    addresses::compare(&old, &here, &mut findings);
    let text = findings.to_text();
    assert!(text.contains(line), "{text}");
    assert_eq!(findings.result().is_ok(), passes, "{text}");
}

#[test]
fn check_fails_while_mail_would_bounce() {
    expect(true, "No differences", |_, _| {});
    expect(false, "info@a.test, postmaster@a.test: unknown", |_, here| {
        here.aliases.remove(&user("info"));
    });
    expect(false, "b.test: not an alias domain", |_, here| {
        here.domains.insert(domain("b.test"), Fallback::Reject);
    });
    expect(false, "*@a.test: unknown", |old, _| {
        old.catch_alls.insert(domain("a.test"), user("ann"));
    });
    expect(false, "joe@a.test: no account", |old, here| {
        old.mailboxes.insert(user("joe"));
        here.domains.insert(domain("a.test"), Fallback::Reject);
    });
    expect(false, "postmaster@a.test: every domain", |old, here| {
        old.aliases.remove(&user("postmaster"));
        here.aliases.remove(&user("postmaster"));
    });
    expect(false, "tickets: a command", |old, _| old.left_out.push(pipe("tickets")));
}

#[test]
fn check_names_other_differences_and_passes() {
    expect(true, "eve@a.test: would no longer reach bob@a.test", |_, here| here.forwarding.clear());
    expect(true, "ann@a.test, bob@a.test: could no longer send as info@", |_, here| {
        here.send_as.clear()
    });
    expect(true, "info: a command", |old, _| old.left_out.push(pipe("info")));
    expect(true, "joe@a.test: no account", |old, _| {
        old.mailboxes.insert(user("joe"));
    });
    expect(true, "fax@a.test: would no longer reach gone@", |old, _| {
        old.aliases.extend([entry("fax", &["gone"])]);
    });
}

#[test]
fn check_groups_colleagues_and_prints_a_repeated_finding_once() {
    let check = |name: &str, colleague: &str, folder: &str| MigrationCheck {
        user: user(name),
        error: None,
        differences: vec!["renamed".to_owned()],
        colleagues: vec![user(colleague)],
        public_folders: vec![folder.to_owned()],
        owns_public_folders: name == "a",
    };
    let mut checks = [check("a", "b", "News"), check("c", "b", "News"), check("d", "e", "Board")];
    let mut findings = Findings::default();
    accounts::summarize(&checks, &mut findings);
    let expected = [
        "Folders and scripts:",
        "  a@a.test, c@a.test, d@a.test: renamed",
        "  Board: would not be copied; give the owner of the public folders all rights",
        "Accounts to cut over together:",
        "  a@a.test, b@a.test, c@a.test: group 1; a shared folder gets its owner's \\Seen flags",
        "  d@a.test, e@a.test: group 2; a shared folder gets its owner's \\Seen flags",
    ];
    assert_eq!(findings.to_text(), expected.join("\n"));
    assert!(findings.result().is_ok());

    checks[0].error = Some("login refused".to_owned());
    accounts::summarize(&checks, &mut findings);
    assert!(findings.result().is_err());
}

#[test]
fn check_names_unassigned_mailboxes_and_suspect_tables() {
    expect(true, "old server:\n  eve@a.test: hosted here", |_, here| {
        here.at_backends.clear();
        here.cut_over.extend(["ann", "bob"].map(user));
    });
    expect(true, "Not checked:\n  virtual:", |old, _| {
        old.suspect_tables.push(pipe("virtual"));
    });
}

#[test]
fn check_fails_for_a_system_user_without_an_account() {
    let ((old, here), mut findings) = (sites(), Findings::default());
    let users = ["ann", "info", "joe"].map(user).into();
    addresses::compare_system_users(&users, &old, &here, &mut findings);
    assert!(findings.to_text().contains("\n  joe@a.test: a system user"));

    let here = Directory { domains: [(domain("a.test"), Fallback::Reject)].into(), ..here };
    addresses::compare_system_users(&users, &old, &here, &mut findings);
    assert!(findings.has_bounces());
}
