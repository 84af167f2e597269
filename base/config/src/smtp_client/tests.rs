//! Validation of the client table.

use crate::testing::parse;

#[test]
fn unsafe_and_ineffective_entries_are_refused() {
    for (keys, error) in [
        ("networks = ['10.0.0.1']", "preset is missing"),
        ("preset = 'mta'", "exactly one of"),
        ("preset = 'mta'; networks = []", "exactly one of"),
        ("preset = 'mta'; networks = ['::1']; logins = ['*']", "exactly one of"),
        ("preset = 'mta'; networks = ['0.0.0.0/0']", "an open relay"),
        ("preset = 'mta'; local_users = ['www']", "needs logins or networks"),
        ("preset = 'mta'; logins = ['*']; signing_domains = ['*']", "not a domain"),
        ("preset = 'mta'; logins = ['*']; messages_per_hour = 1", "sending limits"),
        ("preset = 'device'; networks = ['::1']", "senders is missing"),
        ("preset = 'gateway'; networks = ['::1']; relay = true", "never relays"),
        ("preset = 'gateway'; networks = ['::1']; senders = ['*']", "remove senders"),
        ("preset = 'mta'; networks = ['::1']; inner_hops = ['10.0.0.0/8']", "remove inner_hops"),
    ] {
        let found = parse(&format!("[[smtp_client]]\n{}", keys.replace("; ", "\n")));
        assert!(found.unwrap_err().contains(error), "{keys}");
    }
}

#[test]
fn open_relay_is_refused() {
    for network in ["0.0.0.0/0", "::/0", "128.0.0.0/1", "11.0.0.0/8", "2000::/3", "172.0.0.0/8"] {
        let keys = format!("networks = ['{network}']\nsenders = ['a@b.test']");
        let found = parse(&format!("[[smtp_client]]\npreset = 'device'\n{keys}")).unwrap_err();
        assert!(found.contains("an open relay"), "{found}");
        assert_eq!(found.lines().count(), 1, "{found}");
    }
}
