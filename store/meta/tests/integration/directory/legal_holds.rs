//! Changes that a legal hold forbids.

use mailrook_meta::{
    AccountHome, Backend, BackendEndpoint, BackendTls, ExternalHome, PolicyChange, PolicyKey,
    PolicyKind, PolicySubject, RENAME_STEP_RECORDS,
};

use super::*;

const ANN: &str = "ann@example.test";

fn change(owner: PolicySubject, is_held: bool) -> PolicyChange {
    let key = PolicyKey::of(PolicyKind::LEGAL_HOLD, owner);
    PolicyChange { key, version_before: None, value: is_held.then(|| b"{}".to_vec()) }
}

fn hold(owner: PolicySubject) -> MetaCommand {
    MetaCommand::ChangePolicies(vec![change(owner, true)])
}

fn whole(name: &str) -> PolicySubject {
    PolicySubject::Domain(domain(name))
}

fn away() -> AccountHome {
    AccountHome::Backend(ExternalHome { backend: "old".to_owned(), login: None })
}

fn add_away(text: &str) -> MetaCommand {
    let MetaCommand::AddAccount(account) = add_account(text) else { unreachable!() };
    MetaCommand::AddAccountWithHome { account, home: away() }
}

fn assign(name: &str) -> MetaCommand {
    MetaCommand::SetDomainBackend { domain: domain(name), backend: Some("old".to_owned()) }
}

fn rename(from: &str, to: &str) -> MetaCommand {
    MetaCommand::RenameAccount { from: address(from), to: address(to) }
}

fn rename_domain(from: &str, to: &str) -> MetaCommand {
    MetaCommand::RenameDomain { from: domain(from), to: domain(to) }
}

/// Directory with a back end, `eve@other.test` on it, an empty domain, and Ann.
fn site() -> (Directory, AccountId) {
    let mut directory = Directory::new();
    directory.done(MetaCommand::RaiseFeatureLevel { to: 16 });
    let imap = BackendEndpoint { host: "h".to_owned(), port: 993, tls: BackendTls::Implicit };
    let backend = Box::new(Backend { imap: Some(imap), ..Backend::new("old") });
    directory.done(MetaCommand::PutBackend { backend, epoch_before: 0 });
    for name in ["other.test", "empty.test"] {
        directory.done(MetaCommand::AddDomain(domain(name)));
    }
    directory.done(add_away("eve@other.test"));
    let ann = directory.account(ANN);
    (directory, ann)
}

#[test]
fn evasions_of_a_legal_hold_are_refused_until_it_is_lifted() {
    let account = site().1;
    let (own, all) = (PolicySubject::Account(account), whole("example.test"));
    let mut cases = vec![
        (all.clone(), rename(ANN, "ann@other.test")),
        (all.clone(), rename("eve@other.test", "eve@example.test")),
        (all.clone(), add_away("bob@example.test")),
        (all.clone(), assign("example.test")),
        (all.clone(), rename_domain("example.test", "new.test")),
        (whole("empty.test"), rename_domain("example.test", "empty.test")),
        (whole("empty.test"), MetaCommand::RemoveDomain(domain("empty.test"))),
    ];
    for owner in [own, all] {
        let targets = vec![address("eve@other.test")];
        let commands = [
            MetaCommand::RemoveAccount(address(ANN)),
            MetaCommand::ReplaceAccount { address: address(ANN), targets },
            MetaCommand::SetHome { account, epoch_before: 0, home: away() },
            rename(ANN, "restoring-a9@example.test"),
        ];
        cases.extend(commands.map(|command| (owner.clone(), command)));
    }
    for (owner, command) in cases {
        let (mut directory, _) = site();
        directory.done(hold(owner.clone()));
        let text = directory.refused(command.clone());
        assert!(text.starts_with("the site protects") && !text.contains("hold"), "{text}");
        directory.done(MetaCommand::ChangePolicies(vec![change(owner, false)]));
        directory.done(command);
    }
}

#[test]
fn held_domain_permits_renames_within_it_and_discarding_a_restore() {
    let (mut directory, _) = site();
    directory.done(hold(whole("example.test")));
    directory.done(rename(ANN, "anne@example.test"));
    for name in ["restoring-a7@example.test", "restoring-team@example.test"] {
        directory.account(name);
    }
    directory.done(MetaCommand::RemoveAccount(address("restoring-a7@example.test")));
    directory.refused(MetaCommand::RemoveAccount(address("restoring-team@example.test")));
}

#[test]
fn legal_hold_needs_all_its_mail_here_under_one_name() {
    let (mut directory, ann) = site();
    assert!(directory.refused(hold(whole("other.test"))).contains("eve@other.test"));
    directory.done(assign("empty.test"));
    assert!(directory.refused(hold(whole("empty.test"))).contains("back end old"));
    directory.done(MetaCommand::SetHome { account: ann, epoch_before: 0, home: away() });
    assert!(directory.refused(hold(PolicySubject::Account(ann))).contains(ANN));

    let (mut directory, _) = site();
    for number in 0..RENAME_STEP_RECORDS {
        directory.account(&format!("u{number}@example.test"));
    }
    directory.done(rename_domain("example.test", "new.test"));
    assert!(directory.refused(hold(whole("new.test"))).contains("is being renamed"));
}
