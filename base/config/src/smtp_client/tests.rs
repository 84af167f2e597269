//! Validation of the client table, and the translation of other settings into it.

use super::SmtpClientConfig;
use crate::testing::{assert_shown_whole, parse};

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
fn translated_settings_are_valid_entries() {
    let config = parse(
        "[[smtp_client]]\npreset = 'mta'\nnetworks = ['10.1.1.1']\nsigning_domains = ['*.a.test']\n\
         [[relay]]\nnetworks = ['10.1.0.0/16']\nsenders = ['@a.test']\n\
         [filter]\ntrusted = ['10.1.2.0/24', '40.92.0.0/15']\n[submission]\nauthors = 'any'\n",
    )
    .unwrap();
    assert_shown_whole(&config);
    let clients = config.smtp_clients();
    let rights = clients.iter().map(|it| (it.relay(), it.hooks(), it.spam_filter()));
    let (unfiltered, filtered) = ((true, true, false), (true, true, true));
    assert_eq!(
        Vec::from_iter(rights),
        [unfiltered, unfiltered, filtered, (false, false, false), filtered]
    );
    assert_eq!(clients[1].networks, config.filter.trusted[..1]);
    assert_eq!(clients[1].name(), "relay 10.1.0.0/16");
    let text: String = clients.iter().map(SmtpClientConfig::to_toml).collect();
    assert_eq!(SmtpClientConfig::parse_all(&text).unwrap(), clients);
}
