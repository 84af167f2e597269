//! From entries to users, and from settings to searches.

use std::path::Path;

use mailrook_types::Timestamp;

use super::{config, entry, id, with_bytes};
use crate::{
    User,
    entry::Entry,
    schema::{Schema, disabling_attribute},
};

fn try_schema(preset: &str, more: &str) -> Result<Schema, String> {
    Schema::new(&config(Path::new("/"), &["ldap://127.0.0.1"], preset, more))
}

fn schema(preset: &str, more: &str) -> Schema {
    try_schema(preset, more).unwrap()
}

fn read(schema: &Schema, entry: &Entry) -> (User, Vec<String>) {
    let mut problems = Vec::new();
    (schema.user(id("1"), entry, &mut problems), problems)
}

fn addresses(user: &User) -> Vec<String> {
    let all = user.address.iter().chain(&user.aliases);
    all.map(ToString::to_string).collect()
}

#[test]
fn a_guid_is_printed_as_windows_does_and_searched_as_bytes() {
    let schema = schema("active-directory", "");
    // These bytes are also valid text, and contain every character that a filter must escape.
    let entry = with_bytes(entry("cn=a", &[]), "objectguid", b"\0()*\\56789abcdef");
    let id = schema.id(&entry).unwrap();
    assert_eq!(id.0, "2a292800-355c-3736-3839-616263646566");
    assert_eq!(
        schema.id_filter(&id),
        r"(objectGUID=\00\28\29\2a\5c\35\36\37\38\39\61\62\63\64\65\66)"
    );
}

#[test]
fn names_cannot_change_a_filter() {
    let schema = schema("active-directory", "login_attributes = []");
    assert_eq!(
        schema.login_filter(" *)(a=\\ "),
        r"(|(mail=\2a\29\28a=\5c)(proxyAddresses=smtp:\2a\29\28a=\5c))"
    );
    assert_eq!(schema.id_filter(&id("*")), r"(objectGUID=\2a)");
}

#[test]
fn an_invalid_filter_is_refused_by_name() {
    let error = try_schema("openldap", "group_filter = '(cn=a\\,b)'").err();
    assert!(error.unwrap().starts_with("ldap.group_filter is not a valid filter"));
}

#[test]
fn freeipa_is_searched_below_accounts() {
    assert_eq!(schema("freeipa", "").users("").base, "cn=accounts,dc=test");
    let schema = schema("freeipa", "group_base_dn = 'cn=groups,cn=accounts,dc=test'");
    assert_eq!(schema.groups().unwrap().base, "cn=groups,cn=accounts,dc=test");
}

#[test]
fn built_in_groups_are_searched_from_the_root_of_the_domain() {
    for (base, root) in [
        ("OU=Groups, DC=ad,DC=test", "DC=ad,DC=test"),
        ("dc=ad,dc=test", "dc=ad,dc=test"),
        ("o=test", "o=test"),
    ] {
        let schema = schema("active-directory", &format!("group_base_dn = '{base}'"));
        assert_eq!(schema.built_in_groups().unwrap().base, root);
    }
    assert!(schema("openldap", "").built_in_groups().is_none());
}

#[test]
fn proxy_addresses_name_the_primary_address_and_aliases() {
    let entry = entry(
        "cn=Ann",
        &[
            ("mail", "old@example.org"),
            ("proxyAddresses", "X500:/o=Example/cn=ann"),
            ("proxyAddresses", "sip:ann@sip.example.org"),
            ("proxyAddresses", "smtp:OLD@example.org"),
            ("proxyAddresses", "SMTP:ann@example.org"),
            ("proxyAddresses", "smtp:not an address"),
            ("sAMAccountName", "ALee"),
            ("userPrincipalName", "ALee@ad.example.org"),
            ("userAccountControl", "512"),
            ("cn", "Ann\r\nLee"),
        ],
    );
    let (user, problems) = read(&schema("active-directory", ""), &entry);
    assert_eq!(addresses(&user), ["ann@example.org", "old@example.org"]);
    assert_eq!(user.logins, ["alee", "alee@ad.example.org"]);
    assert_eq!(user.name.as_deref(), Some("Ann  Lee"));
    assert!(matches!(&problems[..], [problem] if problem.contains("not an address")));

    let by_upn = schema("active-directory", "address_attribute = 'userPrincipalName'");
    let (user, _) = read(&by_upn, &entry);
    assert_eq!(addresses(&user)[0], "ALee@ad.example.org");
}

#[test]
fn hidden_account_flags_are_reported() {
    let (_, problems) = read(&schema("active-directory", ""), &entry("cn=a", &[]));
    assert!(problems[0].contains("userAccountControl"), "{problems:?}");
}

#[test]
fn quotas_are_bytes_or_sizes() {
    let schema = schema("openldap", "quota_attribute = 'mailQuota'");
    for (text, bytes, problem_count) in [
        ("1000", Some(1_000), 0),
        (" 5G", Some(5 << 30), 0),
        ("0", Some(0), 0),
        ("plenty", None, 1),
    ] {
        let (user, problems) = read(&schema, &entry("cn=a", &[("mailquota", text)]));
        assert_eq!((user.quota_bytes, problems.len()), (bytes, problem_count), "{text}");
    }
}

#[test]
fn disabled_and_expired_users_are_recognised() {
    // 2020-01-01 00:00:00 UTC
    let now = Timestamp::from_secs(1_577_836_800);
    for (name, value, disables) in [
        ("userAccountControl", "514", true),
        ("userAccountControl", "66048", false),
        ("accountExpires", "132223104000000000", true),
        ("accountExpires", "132223104010000000", false),
        ("accountExpires", "0", false),
        ("accountExpires", "9223372036854775807", false),
        ("nsAccountLock", "TRUE", true),
        ("nsAccountLock", "false", false),
        ("pwdAccountLockedTime", "000001010000Z", true),
        ("pwdAccountLockedTime", "20191231235900Z", false),
        ("shadowExpire", "18262", true),
        ("shadowExpire", "18263", false),
        ("shadowExpire", "-1", false),
        ("pwdEndTime", "201912312359Z", true),
        ("krbPrincipalExpiration", "20200101000000Z", true),
        ("krbPrincipalExpiration", "20200101000001Z", false),
        ("krbPrincipalExpiration", "never", false),
    ] {
        let found = disabling_attribute(&entry("cn=a", &[(name, value)]), now);
        assert_eq!(found, disables.then_some(name), "{name}: {value}");
    }
}
