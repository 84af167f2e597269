//! Second factors, and the scopes that passwords have while there is one.

use mailrook_meta::{
    Credential, CredentialScope, MetaAnswer, MetaCommand, MetaQuery, MetaReply, NewAccount,
    RECOVERY_CODES_MAX, SecondFactor, TotpKey,
};
use mailrook_types::{AccountId, Address, Domain, Feature, Timestamp};

use crate::cluster::rig::{Group, set_shards};

pub(crate) fn user() -> Address {
    Address::parse("u@a.test").unwrap()
}

fn password(name: &str, scopes: &[CredentialScope]) -> Credential {
    Credential {
        name: name.to_owned(),
        scopes: scopes.to_vec(),
        verifier: vec![1],
        version: 0,
        created: Timestamp(0),
    }
}

pub(crate) fn put(name: &str, scopes: &[CredentialScope]) -> MetaCommand {
    MetaCommand::PutCredential { address: user(), credential: password(name, scopes) }
}

fn set_factor(recovery_codes: Option<Vec<[u8; 32]>>) -> MetaCommand {
    MetaCommand::SetSecondFactor {
        address: user(),
        factor: recovery_codes.map(|recovery_codes| SecondFactor {
            totp_key: TotpKey::new([7; 20]),
            recovery_codes,
            created: Timestamp(0),
        }),
    }
}

/// Directory at a level, with an account whose main password opens everything.
pub(crate) fn directory(level: u32) -> Group {
    let mut group = Group::new();
    let account = NewAccount {
        address: user(),
        credential: Some(password("main", &[])),
        quota_storage_bytes: None,
        quota_messages: None,
    };
    for command in [
        MetaCommand::RaiseFeatureLevel { to: level },
        set_shards(&[1]),
        MetaCommand::AddDomain(Domain::parse("a.test").unwrap()),
        MetaCommand::AddAccount(account),
    ] {
        group.done(command);
    }
    group
}

/// Passwords with their scopes and versions, as a command returns them.
fn passwords(reply: MetaReply) -> Vec<(String, Vec<CredentialScope>, u64)> {
    let MetaReply::Account(record) = reply else {
        panic!("{reply:?}");
    };
    let known = record.credentials.into_iter();
    known.map(|password| (password.name, password.scopes, password.version)).collect()
}

fn factor(group: &Group) -> Option<SecondFactor> {
    match group.ask(MetaQuery::SecondFactor(AccountId(1))) {
        MetaAnswer::SecondFactor(factor) => factor.map(|factor| *factor),
        other => panic!("{other:?}"),
    }
}

#[test]
fn passwords_for_everything_open_the_browser_alone() {
    use CredentialScope::{Browser, Imap, Smtp};
    let mut group = directory(Feature::AppPasswords.level());
    group.done(put("phone", &[Imap, Smtp]));
    let on = passwords(group.done(set_factor(Some(vec![[1; 32]]))));
    let phone = ("phone".to_owned(), vec![Imap, Smtp], 2);
    assert_eq!(on, [("main".to_owned(), vec![Browser], 1), phone.clone()]);
    // A new one is no way around it.
    let changed = passwords(group.done(put("main", &[])));
    assert_eq!(changed[0].1, [Browser]);
    let off = passwords(group.done(set_factor(None)));
    assert_eq!(off, [("main".to_owned(), Vec::new(), 4), phone]);
    assert_eq!(factor(&group), None);
}

#[test]
fn recovery_code_is_used_once() {
    let mut group = directory(Feature::AppPasswords.level());
    let code = |n| MetaCommand::UseRecoveryCode { account: AccountId(1), code_hash: [n; 32] };
    let unknown = "the recovery code is unknown or already used";
    assert_eq!(group.refused(code(1)), unknown);
    group.done(set_factor(Some(vec![[1; 32], [2; 32]])));
    group.done(code(1));
    assert_eq!(group.refused(code(1)), unknown);
    assert_eq!(factor(&group).unwrap().recovery_codes, [[2; 32]]);
    let many = set_factor(Some(vec![[1; 32]; RECOVERY_CODES_MAX + 1]));
    assert!(group.refused(many).contains("32 recovery codes"));
    group.done(MetaCommand::RemoveAccount(user()));
    assert_eq!(factor(&group), None);
}

/// Programs below the level apply the same commands to the same state.
#[test]
fn nothing_changes_below_the_level() {
    let mut group = directory(Feature::AppPasswords.level() - 1);
    let four = [CredentialScope::Imap; 4];
    let refusal = "limit reached: a password has at most three scopes";
    assert_eq!(group.refused(put("x", &four)), refusal);
    let set_enabled = |enabled| MetaCommand::SetEnabled { address: user(), enabled };
    assert_eq!(passwords(group.done(set_enabled(false)))[0].2, 1);
    group.done(set_enabled(true));

    group.done(MetaCommand::RaiseFeatureLevel { to: Feature::AppPasswords.level() });
    group.done(put("x", &four));
    let six = [CredentialScope::Imap; 6];
    assert!(group.refused(put("y", &six)).contains("five scopes"));
    // Sessions that began with the old version have ended for good.
    let disabled = passwords(group.done(set_enabled(false)));
    let versions: Vec<u64> = disabled.iter().map(|(.., version)| *version).collect();
    assert_eq!(versions, [6, 7], "each has a new one of its own");
    assert_eq!(passwords(group.done(set_enabled(true))), disabled);
}
