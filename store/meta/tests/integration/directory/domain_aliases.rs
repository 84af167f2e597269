//! Alias domains, the rename of a domain, and the rename of an account that keeps its address.

use mailrook_meta::{
    Backend, BackendEndpoint, BackendTls, DOMAIN_ALIASES_MAX, DomainRecord, DomainRenameStep,
    PolicyChange, PolicyKey, PolicyKind, PolicySelection, PolicySubject, RENAME_STEP_RECORDS,
    SETTING_POSTMASTER,
};

use super::*;

fn add_domain_alias(alias: &str, primary: &str) -> MetaCommand {
    let (alias, primary) = (domain(alias), domain(primary));
    MetaCommand::AddDomainAlias { alias, primary }
}

fn rename_domain(from: &str, to: &str) -> MetaCommand {
    let (from, to) = (domain(from), domain(to));
    MetaCommand::RenameDomain { from, to }
}

fn rename_account(from: &str, to: &str, keep_old_address: bool) -> MetaCommand {
    MetaCommand::RenameAccountWithAlias { from: address(from), to: address(to), keep_old_address }
}

fn catch_all(of: &str, target: &str) -> MetaCommand {
    let (domain, target) = (domain(of), Some(address(target)));
    MetaCommand::SetCatchAll { domain, target }
}

fn put_script(of: &str) -> MetaCommand {
    MetaCommand::PutSharedScript {
        domain: Some(domain(of)),
        name: "before".to_owned(),
        text: Some(b"keep;".to_vec()),
    }
}

fn put_policy(kind: PolicyKind, owner: PolicySubject) -> MetaCommand {
    MetaCommand::ChangePolicies(vec![PolicyChange {
        key: PolicyKey::of(kind, owner),
        version_before: None,
        value: Some(b"{}".to_vec()),
    }])
}

fn joined(addresses: &[Address]) -> String {
    Vec::from_iter(addresses.iter().map(Address::to_string)).join(" ")
}

impl Directory {
    fn rename_step(&mut self, from: &str, to: &str) -> DomainRenameStep {
        match self.apply(rename_domain(from, to)) {
            MetaReply::DomainRenamed(step) => step,
            other => panic!("{other:?}"),
        }
    }

    fn domain_record(&self, name: &str) -> DomainRecord {
        match self.ask(MetaQuery::Domain(domain(name))) {
            MetaAnswer::Domains(mut found) => found.pop().unwrap(),
            other => panic!("{other:?}"),
        }
    }

    fn senders_of(&self, name: &str) -> String {
        match self.ask(MetaQuery::Login(name.to_owned())) {
            MetaAnswer::Login(Some(login)) => joined(&login.senders),
            other => format!("{other:?}"),
        }
    }

    /// All aliases, as `alias: target target`.
    fn alias_lines(&self) -> Vec<String> {
        let (domain, after, limit) = (None, None, 1000);
        match self.ask(MetaQuery::Aliases { domain, after, limit }) {
            MetaAnswer::Aliases(all) => (all.iter())
                .map(|alias| format!("{}: {}", alias.address, joined(&alias.targets)))
                .collect(),
            other => panic!("{other:?}"),
        }
    }

    fn policy_kinds_of(&self, subject: PolicySubject) -> Vec<PolicyKind> {
        let (selection, after) = (PolicySelection::Referring(subject), None);
        match self.ask(MetaQuery::Policies { selection, after }) {
            MetaAnswer::Policies(all) => all.iter().map(|record| record.key.kind).collect(),
            other => panic!("{other:?}"),
        }
    }

    fn script_count(&self, of: &str) -> usize {
        match self.ask(MetaQuery::SharedScripts(Some(domain(of)))) {
            MetaAnswer::SharedScripts(all) => all.len(),
            other => panic!("{other:?}"),
        }
    }
}

/// Directory with the accounts `ann` and `bob`, and the alias domain `alias.test`.
fn with_alias_domain() -> Directory {
    let mut directory = Directory::new();
    directory.account("ann@example.test");
    directory.account("bob@example.test");
    directory.done(add_domain_alias("alias.test", "example.test"));
    directory
}

#[test]
fn alias_domain_has_every_address_of_its_primary() {
    let mut directory = with_alias_domain();
    directory.alias("sales@example.test", &["bob@alias.test"]);
    directory.alias("All@example.test", &["ann@example.test", "sales@alias.test"]);
    for (recipient, expected) in [
        ("ANN@alias.test", "a1"),
        ("ann+Shop@alias.test", "a1/Shop"),
        ("all@alias.test", "a1 a2"),
        ("abuse@alias.test", "a1"),
        ("nobody@alias.test", "NoSuchUser"),
    ] {
        assert_eq!(directory.resolve(recipient), expected, "{recipient}");
    }
    assert_eq!(
        directory.senders_of("bob@alias.test"),
        "bob@example.test sales@example.test bob@alias.test sales@alias.test"
    );
    assert_eq!(directory.senders_of("sales@alias.test"), "Login(None)");
    directory.done(catch_all("example.test", "all@alias.test"));
    let passed = directory.ask(MetaQuery::TraversedAliases(address("nobody@alias.test")));
    let expected = ["All@example.test", "sales@example.test"].map(address);
    assert_eq!(passed, MetaAnswer::Addresses(expected.to_vec()));
    assert_eq!(
        directory.ask(MetaQuery::CanonicalAddress(address("Ann+x@alias.test"))),
        MetaAnswer::Address(address("Ann+x@example.test"))
    );
}

#[test]
fn alias_domain_has_no_records_chains_or_loops() {
    let mut directory = with_alias_domain();
    directory.done(MetaCommand::AddDomain(domain("other.test")));
    directory.alias("team@example.test", &["ann@alias.test", "x@remote.test"]);
    let alias = PolicySubject::Domain(domain("alias.test"));
    let is_alias = "is an alias of the domain example.test";
    for (command, expected) in [
        (add_account("new@alias.test"), is_alias),
        (add_alias("new@alias.test", &["ann@example.test"]), is_alias),
        (catch_all("alias.test", "ann@example.test"), is_alias),
        (put_script("alias.test"), is_alias),
        (put_policy(PolicyKind::RULE, alias), is_alias),
        (add_domain_alias("chain.test", "alias.test"), is_alias),
        (add_domain_alias("alias.test", "other.test"), is_alias),
        (rename_domain("alias.test", "new.test"), is_alias),
        (add_domain_alias("other.test", "other.test"), "named twice"),
        (add_domain_alias("example.test", "other.test"), "2 accounts"),
        (rename_domain("other.test", "example.test"), "2 accounts"),
        (add_domain_alias("remote.test", "other.test"), "x@remote.test"),
        (add_alias("team@example.test", &["team+x@alias.test"]), "loop"),
        (
            MetaCommand::RemoveDomain(domain("alias.test")),
            "the alias team@example.test points to ann@alias.test",
        ),
    ] {
        let refusal = directory.refused(command.clone());
        assert!(refusal.contains(expected), "{command:?}: {refusal}");
    }
}

#[test]
fn domain_with_policy_records_does_not_become_an_alias() {
    let mut directory = Directory::new();
    for (name, kind) in [("keys.test", PolicyKind::DKIM_ROTATION), ("rules.test", PolicyKind::RULE)]
    {
        directory.done(MetaCommand::AddDomain(domain(name)));
        directory.done(put_policy(kind, PolicySubject::Domain(domain(name))));
    }
    directory.done(add_domain_alias("keys.test", "example.test"));
    let refusal = directory.refused(add_domain_alias("rules.test", "example.test"));
    assert!(refusal.starts_with("rules.test has rules"), "{refusal}");
}

#[test]
fn primary_domain_outlives_its_limited_aliases() {
    let mut directory = Directory::new();
    let name = |n| format!("alias{n}.test");
    for n in 0..DOMAIN_ALIASES_MAX {
        directory.done(add_domain_alias(&name(n), "example.test"));
    }
    for command in
        [add_domain_alias("more.test", "example.test"), rename_domain("example.test", "more.test")]
    {
        assert!(directory.refused(command).contains("at most"));
    }
    let remove = MetaCommand::RemoveDomain(domain("example.test"));
    for n in 0..DOMAIN_ALIASES_MAX {
        assert!(directory.refused(remove.clone()).contains(&name(n)));
        directory.done(MetaCommand::RemoveDomain(domain(&name(n))));
    }
    directory.done(remove);
}

#[test]
fn targets_in_an_alias_domain_follow_their_account() {
    let mut directory = with_alias_domain();
    directory.account("ann+own@example.test");
    let targets = ["ann+x@alias.test", "ann+own@alias.test", "bob@alias.test"];
    directory.alias("team@example.test", &targets);
    directory.done(rename_account("ann@example.test", "anna@example.test", false));
    directory.done(MetaCommand::RemoveAccount(address("bob@example.test")));
    assert_eq!(
        directory.alias_lines(),
        ["team@example.test: ann+own@alias.test anna+x@example.test"]
    );
}

#[test]
fn renamed_account_keeps_and_reclaims_its_address() {
    let mut directory = with_alias_domain();
    directory.done(rename_account("ann@example.test", "anna@example.test", true));
    assert_eq!(directory.resolve("ann+Shop@example.test"), "a1/Shop");
    let taken = directory.refused(rename_account("bob@example.test", "ann@example.test", true));
    assert_eq!(taken, "ann@example.test already exists");
    directory.done(rename_account("anna@example.test", "Ann@example.test", true));
    directory.done(rename_account("ann@example.test", "ANN@example.test", true));
    assert_eq!(directory.alias_lines(), ["anna@example.test: ANN@example.test"]);
    directory.done(rename_account("ann@example.test", "anna@example.test", false));
    assert_eq!(directory.resolve("ann@example.test"), "NoSuchUser");
    let in_use = directory.refused(MetaCommand::RemoveDomain(domain("example.test")));
    assert_eq!(in_use, "example.test still has 2 accounts and 0 aliases");
}

#[test]
fn domain_rename_moves_everything_that_names_the_domain() {
    let mut directory = with_alias_domain();
    let of_domain = |name| PolicySubject::Domain(domain(name));
    let of_alias = |name| PolicySubject::Alias(address(name));
    directory.alias("team@example.test", &["bob@example.test", "x@remote.test"]);
    for command in [
        MetaCommand::AddDomain(domain("other.test")),
        add_alias("far@other.test", &["team+x@example.test"]),
        catch_all("other.test", "ann@example.test"),
        catch_all("example.test", "bob@example.test"),
        put_script("example.test"),
        put_policy(PolicyKind::RULE, of_domain("example.test")),
        put_policy(PolicyKind::DKIM_ROTATION, of_domain("example.test")),
        put_policy(PolicyKind::ALIAS_SENDERS, of_alias("team@example.test")),
        MetaCommand::PutSetting {
            name: SETTING_POSTMASTER.to_owned(),
            value: Some(b"bob@example.test".to_vec()),
        },
    ] {
        directory.done(command);
    }
    let expected = DomainRenameStep {
        accounts: 2,
        aliases: 1,
        targets: 5,
        scripts: 1,
        policies: 2,
        is_complete: true,
    };
    assert_eq!(directory.rename_step("example.test", "new.test"), expected);
    assert_eq!(directory.rename_step("example.test", "new.test").targets, 0);
    assert_eq!(directory.resolve("ann@example.test"), "a1");
    assert_eq!(directory.resolve("ann@alias.test"), "a1");
    assert_eq!(directory.script_count("example.test"), 0);
    let kinds = directory.policy_kinds_of(of_domain("example.test"));
    assert_eq!(kinds, [PolicyKind::DKIM_ROTATION]);

    // Nothing depends on the old name any more.
    directory.done(MetaCommand::RemoveDomain(domain("example.test")));
    for (recipient, expected) in [
        ("nobody@new.test", "a2"),
        ("postmaster@new.test", "a2"),
        ("nobody@other.test", "a1"),
        ("far@other.test", "a2/x x@remote.test"),
    ] {
        assert_eq!(directory.resolve(recipient), expected, "{recipient}");
    }
    assert_eq!(directory.script_count("new.test"), 1);
    let kinds = directory.policy_kinds_of(of_domain("new.test"));
    assert_eq!(kinds, [PolicyKind::RULE]);
    let kinds = directory.policy_kinds_of(of_alias("team@new.test"));
    assert_eq!(kinds, [PolicyKind::ALIAS_SENDERS]);
    directory.done(MetaCommand::RemoveAccount(address("bob@new.test")));
    assert_eq!(directory.resolve("team@new.test"), "x@remote.test");
    assert_eq!(directory.domain_record("new.test").catch_all, None);
}

#[test]
fn back_end_serves_alias_domains_and_follows_a_rename() {
    let mut directory = with_alias_domain();
    let backend = Box::new(Backend {
        imap: Some(BackendEndpoint { host: "h".to_owned(), port: 993, tls: BackendTls::Implicit }),
        ..Backend::new("old")
    });
    let epoch_before = 0;
    directory.done(MetaCommand::PutBackend { backend, epoch_before });
    directory.done(MetaCommand::SetDomainBackend {
        domain: domain("example.test"),
        backend: Some("old".to_owned()),
    });
    let at_backend =
        |name| MetaAnswer::BackendLogin { address: address(name), backend: "old".to_owned() };
    let login = |name: &str| MetaQuery::Login(name.to_owned());
    let found = directory.ask(login("eve@alias.test"));
    assert_eq!(found, at_backend("eve@example.test"));
    directory.rename_step("example.test", "alias.test");
    let found = directory.ask(login("eve@example.test"));
    assert_eq!(found, at_backend("eve@alias.test"));
    let in_use = directory.refused(MetaCommand::RemoveBackend("old".to_owned()));
    assert!(in_use.ends_with("0 accounts and 1 domain"), "{in_use}");
}

#[test]
fn both_names_resolve_between_the_steps_of_a_rename() {
    let mut directory = Directory::new();
    // The oldest account moves last.
    directory.account("zoe@example.test");
    let users = RENAME_STEP_RECORDS + 1;
    for n in 0..users {
        directory.account(&format!("u{n}@example.test"));
    }
    directory.alias("team@example.test", &["u0@example.test", "zoe@example.test"]);
    let first = directory.rename_step("example.test", "new.test");
    assert!(!first.is_complete);
    assert_eq!(first.accounts, RENAME_STEP_RECORDS as u64);
    let check = |directory: &Directory| {
        for name in ["example.test", "new.test"] {
            for (local, expected) in
                [("u0", "a2"), ("zoe+x", "a1/x"), ("team", "a2 a1"), ("postmaster", "a1")]
            {
                let recipient = format!("{local}@{name}");
                assert_eq!(directory.resolve(&recipient), expected, "{recipient}");
            }
            let senders = directory.senders_of(&format!("zoe@{name}"));
            assert!(senders.contains("zoe@example.test") && senders.contains("zoe@new.test"));
        }
    };
    check(&directory);
    for (command, expected) in [
        (add_account("zoe@new.test"), "already exists"),
        (add_alias("team@new.test", &["u0@new.test"]), "already exists"),
        (rename_domain("new.test", "third.test"), "is being renamed"),
    ] {
        let refusal = directory.refused(command);
        assert!(refusal.contains(expected), "{refusal}");
    }
    let last = directory.rename_step("example.test", "new.test");
    assert_eq!((last.accounts, last.is_complete), (2, true));
    check(&directory);
    assert_eq!(directory.domain_record("new.test").renaming_from, None);
}

#[test]
fn domain_without_aliases_keeps_its_released_encoding() {
    let mut directory = Directory::new();
    let encoded =
        |directory: &Directory| mailrook_kv::encode(&directory.domain_record("example.test"));
    let created = directory.domain_record("example.test").created;
    let released = mailrook_kv::encode(&(domain("example.test"), None::<Address>, created));
    directory.done(add_domain_alias("alias.test", "example.test"));
    assert_ne!(encoded(&directory), released);
    directory.done(MetaCommand::RemoveDomain(domain("alias.test")));
    assert_eq!(encoded(&directory), released);
}
