//! Limits on a domain's accounts and storage.

use mailrook_meta::{
    AccountHome, DirectoryEdit, PolicyChange, PolicyKey, PolicyKind, PolicySubject,
    RENAME_STEP_RECORDS, Transaction,
};

use super::*;

const ANN: &str = "ann@example.test";
const OUTSIDER: &str = "eve@other.test";

/// Stores a record of a domain, or of the site if `owner` is empty.
fn set(kind: PolicyKind, owner: &str, json: &str) -> MetaCommand {
    let owner = match owner {
        "" => PolicySubject::Site,
        name => PolicySubject::Domain(domain(name)),
    };
    MetaCommand::ChangePolicies(vec![PolicyChange {
        key: PolicyKey::of(kind, owner),
        version_before: None,
        value: Some(json.as_bytes().to_vec()),
    }])
}

fn limit_accounts(owner: &str, count: usize) -> MetaCommand {
    let value = format!(r#"{{"accounts":{count}}}"#);
    set(PolicyKind::DOMAIN_LIMITS, owner, &value)
}

fn storage(kind: PolicyKind, owner: &str, bytes: u64) -> MetaCommand {
    set(kind, owner, &format!(r#"{{"storage_bytes":{bytes}}}"#))
}

fn limit_storage(bytes: u64) -> MetaCommand {
    storage(PolicyKind::DOMAIN_LIMITS, "example.test", bytes)
}

fn default_quota(owner: &str, bytes: u64) -> MetaCommand {
    storage(PolicyKind::DEFAULT_QUOTA, owner, bytes)
}

fn quota(account: &str, storage_bytes: Option<u64>) -> MetaCommand {
    MetaCommand::SetQuota { address: address(account), storage_bytes, messages: None }
}

fn rename(from: &str, to: &str) -> MetaCommand {
    let (from, to) = (address(from), address(to));
    MetaCommand::RenameAccount { from, to }
}

fn rename_domain(to: &str) -> MetaCommand {
    let (from, to) = (domain("example.test"), domain(to));
    MetaCommand::RenameDomain { from, to }
}

/// Directory with [`ANN`] and [`OUTSIDER`], whose ID is returned, and a site-wide quota of 100.
fn populated() -> (Directory, AccountId) {
    let mut directory = Directory::new();
    directory.done(MetaCommand::AddDomain(domain("other.test")));
    directory.done(default_quota("", 100));
    directory.account(ANN);
    let outsider = directory.account(OUTSIDER);
    (directory, outsider)
}

#[test]
fn full_domain_refuses_every_way_in() {
    for limit in [limit_accounts("example.test", 1), limit_storage(199)] {
        let (mut directory, outsider) = populated();
        directory.done(limit);
        // A rename with an alias removes this alias first.
        directory.alias("eve@example.test", &[OUTSIDER]);
        let account = NewAccount {
            address: address("bob@example.test"),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        for command in [
            MetaCommand::AddAccount(account.clone()),
            MetaCommand::AddAccountWithHome { account: account.clone(), home: AccountHome::Here },
            rename(OUTSIDER, "bob@example.test"),
            MetaCommand::RenameAccountWithAlias {
                from: address(OUTSIDER),
                to: address("eve@example.test"),
                keep_old_address: true,
            },
        ] {
            assert!(directory.refused(command).starts_with("limit reached"));
        }
        let edits = [
            DirectoryEdit::RenameAccount { account: outsider, to: account.address.clone() },
            DirectoryEdit::AddAccount {
                account,
                home: AccountHome::Here,
                enabled: true,
                policies: Vec::new(),
            },
        ];
        let reply = directory.apply(MetaCommand::Transact {
            epoch_before: 0,
            transactions: edits.map(|edit| Transaction(vec![edit])).into(),
        });
        let MetaReply::Transacted(outcomes) = reply else {
            panic!("{reply:?}");
        };
        assert!(matches!(outcomes[..], [Err(MetaRefusal::Limit(_)), Err(MetaRefusal::Limit(_))]));

        // Neither a retry nor a rename within the domain needs room, and a departure makes some.
        directory.account(ANN);
        directory.done(rename(ANN, "anna@example.test"));
        directory.done(rename("anna@example.test", "anna@other.test"));
        directory.account(ANN);
        directory.done(MetaCommand::RemoveAccount(address(ANN)));
        directory.done(rename(OUTSIDER, ANN));
        directory.refused(add_account("bob@example.test"));
    }
}

#[test]
fn quotas_never_add_up_to_more_than_the_storage_limit() {
    let (mut directory, _) = populated();
    directory.account("bob@example.test");
    let refusal = directory.refused(limit_storage(199));
    assert!(refusal.contains("would add up to 200 bytes"), "{refusal}");
    directory.done(limit_storage(300));
    directory.done(quota(ANN, Some(200)));
    for command in [
        quota(ANN, Some(201)),
        default_quota("", 101),
        default_quota("example.test", 101),
        limit_storage(299),
    ] {
        let refusal = directory.refused(command);
        assert!(refusal.contains("above its storage limit"), "{refusal}");
    }
    for command in [
        quota(ANN, Some(u64::MAX)),
        default_quota("example.test", u64::MAX),
        set(PolicyKind::DEFAULT_QUOTA, "", "{}"),
    ] {
        let refusal = directory.refused(command);
        assert!(refusal.contains("needs a quota"), "{refusal}");
    }
    directory.done(quota(ANN, None));
    directory.done(default_quota("example.test", 150));
    directory.done(default_quota("", 1000));
    directory.refused(quota(ANN, Some(151)));
    directory.done(set(PolicyKind::DOMAIN_LIMITS, "example.test", "{}"));
    directory.done(quota(ANN, Some(u64::MAX)));
}

#[test]
fn account_limit_below_the_current_number_keeps_the_accounts() {
    let (mut directory, _) = populated();
    directory.done(limit_accounts("example.test", 0));
    directory.done(quota(ANN, Some(5)));
    let refusal = directory.refused(add_account("bob@example.test"));
    assert!(refusal.contains("has 1 accounts, and its limit is 0"));
}

#[test]
fn limits_hold_during_and_after_a_domain_rename() {
    let (mut directory, _) = populated();
    for number in 0..RENAME_STEP_RECORDS + 200 {
        directory.account(&format!("u{number}@example.test"));
    }
    let sum = (RENAME_STEP_RECORDS as u64 + 201) * 100;
    directory.done(limit_storage(sum + 100));
    directory.done(rename_domain("new.test"));
    for command in [
        add_account("bob@new.test"),
        quota("u999@example.test", Some(sum)),
        default_quota("new.test", 101),
    ] {
        let refusal = directory.refused(command);
        assert!(refusal.contains("is being renamed"), "{refusal}");
    }
    directory.done(rename_domain("new.test"));
    directory.account("bob@new.test");
    let refusal = directory.refused(add_account("cyd@new.test"));
    assert!(refusal.contains("above its storage limit"), "{refusal}");
}

#[test]
fn rename_is_refused_if_the_new_name_would_change_the_limits() {
    for record in [limit_accounts("new.test", 9), default_quota("new.test", 900)] {
        let (mut directory, _) = populated();
        directory.done(limit_storage(100));
        directory.done(MetaCommand::AddDomain(domain("new.test")));
        directory.done(record);
        let refusal = directory.refused(rename_domain("new.test"));
        assert!(refusal.contains("remove them first"), "{refusal}");
    }
}
