use super::*;
use crate::testing::{assert_shown_whole, parse};

/// The required keys, on lines 5 to 10.
fn table(preset: &str, more: &str) -> String {
    format!(
        "[ldap]\nurls = [\"ldaps://a.test\"]\npreset = \"{preset}\"\nbind_dn = \"cn=m,dc=test\"\n\
         bind_password_file = \"password\"\nbase_dn = \"dc=test\"\n{more}"
    )
}

#[test]
fn presets_fill_in_what_is_not_overridden() {
    assert_eq!(parse("").unwrap().ldap, None);
    for (preset, id) in
        [("openldap", "entryUUID"), ("Active-Directory", "objectGUID"), ("freeipa", "ipaUniqueID")]
    {
        let more =
            "login_attributes = \"cn\"\ngroup_filter = \"\"\ngroup_domain = \"Lists.Test\"\n";
        let config = parse(&table(preset, more)).unwrap();
        assert_shown_whole(&config);
        let ldap = config.ldap.unwrap();
        assert_eq!(ldap.id_attribute, id);
        assert_eq!(ldap.failed_binds_max == 0, preset == "openldap");
        assert_eq!(ldap.login_attributes, ["cn"]);
        assert_eq!(ldap.group_filter, "");
        assert_eq!(ldap.group_base_dn, "dc=test");
        assert_eq!(ldap.bind_password_file, PathBuf::from("/etc/password"));
        assert_shown_whole(&parse(&table(preset, "")).unwrap());
    }
}

#[test]
fn the_example_shows_the_openldap_defaults() {
    let lines = crate::EXAMPLE.lines().skip_while(|line| *line != "#[ldap]");
    let keys: Vec<&str> = (lines.take_while(|line| !line.is_empty()))
        .filter_map(|line| line.strip_prefix('#').filter(|key| !key.starts_with(' ')))
        .collect();
    let required = parse(&keys[..6].join("\n")).unwrap();
    assert_eq!(parse(&keys.join("\n")).unwrap(), required);
}

#[test]
fn every_missing_key_is_named() {
    let errors = parse("[ldap]\n").unwrap_err();
    for key in ["urls", "preset", "bind_dn", "bind_password_file", "base_dn"] {
        assert!(errors.contains(&format!("ldap.{key} is missing")), "{errors}");
    }
}

#[test]
fn invalid_values_are_reported_with_their_line() {
    for (line, cause) in [
        ("group_base_dn = \"example.org\"", "is not a DN"),
        ("id_attribute = \"a)(b\"", "is not an attribute name"),
        ("user_filter = \"\"", "compares nothing"),
        ("user_filter = \"(&(a=b)\"", "lacks a closing parenthesis"),
        ("user_filter = \"(a=b)(c=d)\"", "has text after"),
        ("user_filter = \"(a=b))\"", "has text after"),
        ("user_filter = \"(uid=%u)\"", "has a variable"),
        ("user_filtr = \"(a=b)\"", "did you mean \"user_filter\""),
    ] {
        let error = parse(&table("openldap", line)).unwrap_err();
        assert!(error.starts_with("11: ") && error.contains(cause), "{error}");
    }
}

#[test]
fn filters_may_be_written_as_for_ldapsearch() {
    for (typed, filter) in
        [("mail=*", "(mail=*)"), ("(&\n  (cn=R & D )\n  (! (a=b))\n)\n", "(&(cn=R & D )(!(a=b)))")]
    {
        assert_eq!(search_filter(typed).unwrap(), filter);
    }
}

#[test]
fn urls_are_normalised() {
    for (typed, shown, is_loopback) in [
        (" LDAPS://DC1.Example.org.:636/", "ldaps://dc1.example.org", false),
        ("ldap://192.0.2.1:3268", "ldap://192.0.2.1:3268", false),
        ("ldap://localhost.example.org", "ldap://localhost.example.org", false),
        ("ldap://localhost", "ldap://localhost", true),
        ("ldap://127.0.0.1:636", "ldap://127.0.0.1:636", true),
        ("ldap://[::1]", "ldap://[::1]", true),
        ("ldap://[::1]:1389", "ldap://[::1]:1389", true),
    ] {
        let url = LdapUrl::parse(typed).unwrap();
        assert_eq!((url.to_string().as_str(), url.is_loopback()), (shown, is_loopback));
    }
    for (typed, cause) in [
        ("dc1.example.org", "neither ldaps:// nor ldap://"),
        ("ldapi:///", "neither ldaps:// nor ldap://"),
        ("ldap://a.test ldap://b.test", "several URLs"),
        ("ldap://a.test/dc=test", "base_dn"),
        ("ldap://a.test:0", "invalid port"),
        ("ldap:///", "no valid host name"),
        ("ldaps://[2001:db8::1]", "certificate"),
    ] {
        let error = LdapUrl::parse(typed).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}
