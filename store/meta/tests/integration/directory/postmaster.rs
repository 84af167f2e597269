//! Default aliases, the site's postmaster, and aliases without a target.

use mailrook_meta::{
    PolicyChange, PolicyKey, PolicyKind, PolicySelection, PolicySubject, SETTING_POSTMASTER_CURSOR,
};
use mailrook_types::Feature;

use super::*;

const POSTMASTER: &str = "postmaster@example.test";

fn upgrade(directory: &mut Directory) {
    let to = Feature::PostmasterAliases.level();
    directory.done(MetaCommand::RaiseFeatureLevel { to });
}

fn put_policy(directory: &mut Directory, kind: PolicyKind, owner: PolicySubject, value: &str) {
    directory.done(MetaCommand::ChangePolicies(vec![PolicyChange {
        key: PolicyKey::of(kind, owner),
        version_before: None,
        value: Some(value.as_bytes().to_vec()),
    }]));
}

fn remove_account(directory: &mut Directory, name: &str) {
    directory.done(MetaCommand::RemoveAccount(address(name)));
}

fn new_site() -> Directory {
    let mut directory = Directory::new();
    upgrade(&mut directory);
    directory.account("ann@example.test");
    directory.account("bob@example.test");
    directory
}

#[test]
fn upgrade_keeps_postmasters_within_their_domain_only() {
    let chosen = r#"{"domain":"example.test","origin":"chosen"}"#;
    for (kind, value) in [
        (PolicyKind::SITE_POSTMASTER, chosen),
        (PolicyKind::MASTER, r#"{"hostname":"mx.example.test"}"#),
    ] {
        let mut directory = Directory::new();
        for name in ["acme.test", "empty.test"] {
            directory.done(MetaCommand::AddDomain(domain(name)));
        }
        for name in ["ann@acme.test", "bob@acme.test", "ops@example.test"] {
            directory.account(name);
        }
        put_policy(&mut directory, kind, PolicySubject::Site, value);
        assert_eq!(directory.resolve("abuse@empty.test"), "a1");
        upgrade(&mut directory);
        assert_eq!(directory.resolve("abuse@empty.test"), "a3");
        assert_eq!(directory.resolve("abuse@acme.test"), "a1");
        remove_account(&mut directory, "ann@acme.test");
        assert_eq!(directory.resolve("abuse@acme.test"), "a3");
        remove_account(&mut directory, "ops@example.test");
        directory.account("ops@example.test");
        assert_eq!(directory.resolve("abuse@acme.test"), "postmaster@acme.test");
    }
}

#[test]
fn upgrade_of_many_domains_takes_several_commands() {
    let mut directory = Directory::new();
    for number in 0..1000 {
        directory.done(MetaCommand::AddDomain(domain(&format!("d{number}.test"))));
    }
    directory.account("ann@example.test");
    for cursor in [Some(b"d999.test".to_vec()), None] {
        upgrade(&mut directory);
        let stored = directory.ask(MetaQuery::Setting(SETTING_POSTMASTER_CURSOR.to_owned()));
        assert_eq!(stored, MetaAnswer::Setting(cursor));
        assert_eq!(directory.resolve(POSTMASTER), "a1");
    }
}

#[test]
fn default_alias_yields_to_any_choice() {
    let rename = |from, to| MetaCommand::RenameAccount { from: address(from), to: address(to) };
    for (command, expected) in [
        (rename("ann@example.test", "anna@example.test"), "a1"),
        (rename("bob@example.test", POSTMASTER), "a2"),
        (add_alias(POSTMASTER, &["bob@example.test"]), "a2"),
        (add_account("Postmaster@example.test"), "a3"),
    ] {
        let mut directory = new_site();
        assert_eq!(directory.resolve(POSTMASTER), "a1");
        directory.done(command);
        assert_eq!(directory.resolve("abuse@example.test"), expected);
    }
}

#[test]
fn postmaster_with_a_dangling_target_still_resolves() {
    let mut directory = new_site();
    directory.done(MetaCommand::AddDomain(domain("other.test")));
    directory.alias("desk@other.test", &["bob@example.test"]);
    directory.alias("postmaster@other.test", &["desk@other.test"]);
    remove_account(&mut directory, "bob@example.test");
    assert_eq!(directory.resolve("abuse@other.test"), "postmaster@other.test");
    let node = r#"{"hostname":"mx.example.test"}"#;
    put_policy(&mut directory, PolicyKind::MASTER, PolicySubject::Site, node);
    assert_eq!(directory.resolve("abuse@other.test"), "a1");
}

#[test]
fn restricted_alias_outlives_its_last_target_from_level_15() {
    for is_upgraded in [false, true] {
        let (mut directory, board) = (Directory::new(), "board@example.test");
        directory.account("ann@example.test");
        directory.alias(board, &["ann@example.test"]);
        let owner = PolicySubject::Alias(address(board));
        put_policy(&mut directory, PolicyKind::ALIAS_SENDERS, owner, "{}");
        if is_upgraded {
            upgrade(&mut directory);
        }
        remove_account(&mut directory, "ann@example.test");
        assert_eq!(directory.resolve(board), "NoSuchUser");
        let kept = Vec::from_iter(is_upgraded.then(|| address(board)));
        let found = directory.ask(MetaQuery::TraversedAliases(address(board)));
        assert_eq!(found, MetaAnswer::Addresses(kept));
        directory.done(MetaCommand::RemoveDomain(domain("example.test")));
    }
}

#[test]
fn default_alias_keeps_its_format_and_needs_level_15() {
    let mut directory = Directory::new();
    directory.done(MetaCommand::RaiseFeatureLevel { to: 14 });
    directory.account("ann@example.test");
    let key = PolicyKey::of(PolicyKind(30), PolicySubject::Alias(address(POSTMASTER)));
    for expected in [None, Some(b"{}".to_vec())] {
        let query =
            MetaQuery::Policies { selection: PolicySelection::Key(key.clone()), after: None };
        let MetaAnswer::Policies(mut marks) = directory.ask(query) else {
            panic!("expected policy records");
        };
        assert_eq!(marks.pop().map(|mark| mark.value), expected);
        upgrade(&mut directory);
    }
}

#[test]
fn oldest_domain_gets_no_mail_of_another_domain() {
    let mut directory = Directory::new();
    upgrade(&mut directory);
    for name in ["first.test", "other.test"] {
        directory.done(MetaCommand::AddDomain(domain(name)));
    }
    directory.account("ann@first.test");
    assert_eq!(directory.resolve("abuse@example.test"), POSTMASTER);
    let chosen = r#"{"domain":"example.test","origin":"chosen"}"#;
    put_policy(&mut directory, PolicyKind::SITE_POSTMASTER, PolicySubject::Site, chosen);
    let waiting = "postmaster@other.test";
    assert_eq!(directory.resolve("abuse@other.test"), waiting);
    directory.done(MetaCommand::RemoveDomain(domain("example.test")));
    assert_eq!(directory.resolve("abuse@other.test"), waiting);
}

#[test]
fn default_alias_does_not_follow_into_another_domain() {
    let mut directory = new_site();
    directory.done(MetaCommand::AddDomain(domain("other.test")));
    directory.done(MetaCommand::RenameAccount {
        from: address("ann@example.test"),
        to: address("ann@other.test"),
    });
    assert_eq!(directory.resolve("abuse@example.test"), POSTMASTER);
}
