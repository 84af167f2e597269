use super::*;
use crate::{ConfigSource, Environment, HookMailSource, testing::assert_shown_whole};

const NODE: &str = "hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n";

const MTA: &str = "[[smtp_client]]\npreset = 'mta'\nnetworks = ['10.1.1.1']\n";
const RELAY: &str = "[[relay]]\nnetworks = ['10.1.0.0/16']\nsenders = ['@a.test']\n\
                     elsewhere = false\nmessages_per_hour = 5\n";
const TRUSTED_NETWORKS: &str = "[filter]\ntrusted = ['10.1.2.0/24', '40.92.0.0/15']\n";
const ANY_AUTHOR: &str = "[submission]\nauthors = 'any'\n";

/// Client table of release 0.5.0 for the four tables above, wherever each is set.
const CLIENT_TABLE: &str = "
smtp_client = [
  { preset = 'mta', networks = ['10.1.1.1'] },
  { preset = 'device', name = 'relay 10.1.0.0/16', networks = ['10.1.2.0/24'], relay = false, senders = ['@a.test'], messages_per_hour = 5, spam_filter = false },
  { preset = 'device', name = 'relay 10.1.0.0/16', networks = ['10.1.0.0/16'], relay = false, senders = ['@a.test'], messages_per_hour = 5 },
  { preset = 'gateway', networks = ['40.92.0.0/15'], hooks = false, gateway = false, senders_authenticated = true },
  { preset = 'application', logins = ['*'] },
]";

/// Returns the tables as release 0.5.0 stores them.
fn stored(tables: &str) -> SiteSettings {
    let values = crate::site::flatten(Value::Table(toml::from_str(tables).unwrap()));
    values.into_iter().map(|(name, value)| (name, value.to_string())).collect()
}

fn load(text: &str, variable: Option<&str>, site: &SiteSettings) -> Result<Config, String> {
    let environment = Environment::new(variable.map(|name| (name.into(), "1".into())).into_iter());
    let source = ConfigSource::new(text, Path::new("/F"), &environment);
    source.config(site).map_err(|problems| problems.to_string())
}

#[test]
fn removed_key_is_an_error_that_names_its_replacement() {
    let none = SiteSettings::default();
    for (name, replacement) in REMOVED {
        let (text, path) = match name {
            "hook.judges" => ("hook = [{ judges = 1 }]".to_owned(), "hook.0.judges"),
            "relay" => ("relay = 1".to_owned(), "relay.0.networks"),
            _ => (format!("{name} = 1"), name),
        };
        let variable = format!("MAILROOK__{}", path.replace('.', "__").to_uppercase());
        for error in [
            load(&format!("{text}\n{NODE}"), None, &none).unwrap_err(),
            load(NODE, Some(&variable), &none).unwrap_err(),
            load(&format!("cluster.may_differ = ['{name}']\n{NODE}"), None, &none).unwrap_err(),
            SiteSettings::parse_assignment(name, "1").unwrap_err(),
        ] {
            assert!(error.contains(&format!("{name} was removed: {replacement}")), "{error}");
        }
    }
}

#[test]
fn client_table_is_the_same_wherever_its_settings_are() {
    let tables = [MTA, RELAY, TRUSTED_NETWORKS, ANY_AUTHOR];
    for in_file in 0..1_u32 << tables.len() {
        let part = |bit: u32| -> String {
            let chosen = (0_u32..).zip(tables).filter(|(at, _)| (in_file >> at) & 1 == bit);
            chosen.map(|(_, table)| table).collect()
        };
        let site = stored(&part(0));
        assert!(site.check().is_ok() && site.unknown().is_empty());
        let config = load(&format!("{NODE}{}", part(1)), None, &site).unwrap_or_else(|error| {
            let (_, proposed) = error.split_once("\n\n").unwrap();
            assert_eq!(error.contains("may_differ"), site.get("smtp_client").is_some(), "{error}");
            let mut for_all = site.clone();
            for_all.merge(SiteSettings::parse_toml(proposed).unwrap());
            let own = format!("{NODE}[cluster]\nmay_differ = ['smtp_client']\n{proposed}");
            let config = load(&own, None, &site).unwrap();
            assert_eq!(load(NODE, None, &for_all).unwrap().smtp_client, config.smtp_client);
            config
        });
        assert_eq!(config.smtp_client, SmtpClientConfig::parse_all(CLIENT_TABLE).unwrap());
        assert_shown_whole(&config);
    }
}

#[test]
fn override_of_a_stored_client_setting_is_named() {
    let error = load(&format!("{NODE}[filter]\ntrusted = []"), None, &stored(TRUSTED_NETWORKS));
    assert!(error.unwrap_err().contains("`mailrook config unset filter.trusted`"));
}

#[test]
fn no_client_is_trusted_by_default_or_after_an_unset() {
    let (none, empty) = (SiteSettings::default(), stored("filter.trusted = []"));
    for site in [&none, &empty] {
        assert_eq!(load(NODE, None, site).unwrap().smtp_client, []);
        assert_eq!(site.translation_note(), None);
    }
    let old = stored(TRUSTED_NETWORKS);
    assert!(old.translation_note().unwrap().ends_with("unset filter.trusted`"));
    assert_eq!(none.replacing(&old), empty);
    assert_eq!(old.replacing(&old), old);
    assert_eq!(none.replacing(&none), none);
}

#[test]
fn relay_client_on_loopback_keeps_its_filtering() {
    let relay = RELAY.replace("10.1.0.0/16", "127.0.0.1");
    for (trusted, is_filtered) in [("", false), ("[filter]\ntrusted = []", true)] {
        let config = load(NODE, None, &stored(&format!("{relay}{trusted}"))).unwrap();
        let filtered = Vec::from_iter(config.smtp_client.iter().map(SmtpClientConfig::spam_filter));
        assert_eq!(filtered, [is_filtered]);
    }
}

#[test]
fn stored_limits_and_hooks_keep_their_meaning() {
    let site = stored(
        "[submission]\nmessages_per_hour = 3\n\
         [[hook]]\nkind = 'milter'\naddress = 'unix:/a'\njudges = ['lmtp']",
    );
    let Config { submission, hook, .. } = load(NODE, None, &site).unwrap();
    assert_eq!((submission.messages_per_hour, submission.recipients_per_hour), (3, 10_000));
    assert!(site.removed_in_force()[0].contains("submission.messages_per_hour = 3"));
    assert_eq!(hook[0].applies_to, [HookMailSource::Lmtp]);
}

#[test]
fn stored_open_relay_is_refused() {
    let site = stored(&RELAY.replace("10.1.0.0/16", "0.0.0.0/0"));
    assert!(site.check().unwrap_err().contains("an open relay"));
}

#[test]
fn example_of_the_last_release_fails_only_for_names_in_the_changelog() {
    let uncomment = |line: &'static str| line.strip_prefix('#').filter(|it| !it.starts_with(' '));
    let lines = include_str!("example-0.5.0.toml").lines();
    let text = Vec::from_iter(lines.map(|line| uncomment(line).unwrap_or(line))).join("\n");
    let problems = Config::parse(&text, Path::new("/F")).unwrap_err().problems;
    for problem in problems.iter().filter(|problem| problem.line.is_some()) {
        assert!(problem.message.contains(" was removed: "), "{}", problem.message);
    }
    let changelog = concat!(env!("CARGO_MANIFEST_DIR"), "/../../CHANGELOG.md");
    let changelog = std::fs::read_to_string(changelog).unwrap();
    let rows = Vec::from_iter(changelog.lines().filter(|line| line.starts_with("| key |")));
    for (name, _) in REMOVED {
        assert!(rows.iter().any(|row| row.contains(name)), "{name}");
    }
}
