use std::path::Path;

use super::*;
use crate::{Config, ConfigSource, EXAMPLE, Environment, LocalOrigin};

const NODE: &str = "hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n";

const LDAP: &str = "[ldap]\nurls = ['ldaps://l.test']\npreset = 'openldap'\nbind_dn = 'cn=m'\n\
                    bind_password_file = '/p'\nbase_dn = 'dc=test'\n";

fn source(text: &str, variables: &[(&str, &str)]) -> ConfigSource {
    let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
    ConfigSource::new(text, Path::new("/etc/F"), &Environment::new(variables))
}

fn site(text: &str) -> SiteSettings {
    SiteSettings::parse_toml(text).unwrap()
}

#[test]
fn every_site_setting_is_stored_and_read_back() {
    let mut seen = Vec::new();
    for table in SettingTable::all() {
        for setting in &table.settings {
            let name = table.name_of(setting);
            let Some(sample) = setting.example.as_ref().or(setting.default.as_ref()) else {
                continue;
            };
            let is_local = name == "outgoing.route" && NODE_ROUTE_KEYS.contains(&setting.key);
            let typed = match table.kind {
                TableKind::Array => format!("[{{ {} = {sample} }}]", setting.key),
                _ => sample.clone(),
            };
            let parsed = SiteSettings::parse_assignment(&name, &typed);
            assert_eq!(
                parsed.is_ok(),
                SiteSettings::knows(&name) && !is_local,
                "{name}: {parsed:?}"
            );
            let Ok(parsed) = parsed else { continue };
            let stored = serde_json::from_str(&serde_json::to_string(&parsed).unwrap()).unwrap();
            // Alone, a key may be incomplete: then the cluster and the file must fail alike.
            let outcome = |source: ConfigSource, site| {
                let messages = |problems: crate::ConfigProblems| {
                    let mut all =
                        Vec::from_iter(problems.problems.into_iter().map(|it| it.message));
                    all.sort();
                    all
                };
                source.config(site).map_err(messages)
            };
            let in_file = source(&format!("{name} = {typed}\n{NODE}"), &[]);
            let none = SiteSettings::default();
            assert_eq!(outcome(source(NODE, &[]), &stored), outcome(in_file, &none), "{name}");
            seen.push(name);
        }
    }
    seen.sort();
    seen.dedup();
    assert_eq!(seen, SiteSettings::names());
}

#[test]
fn adopting_the_whole_example_changes_nothing() {
    let uncomment = |line: &'static str| line.strip_prefix('#').filter(|it| !it.starts_with(' '));
    let lines = EXAMPLE.lines().map(|line| uncomment(line).unwrap_or(line));
    let file = source(&Vec::from_iter(lines).join("\r\n"), &[]);
    let none = SiteSettings::default();
    let adoption = file.adopt(&none).unwrap();
    assert!(adoption.removed.len() > 50 && adoption.conflicts.is_empty());
    let after = source(&adoption.text, &[]);
    assert_eq!(after.config(&adoption.added).unwrap(), file.config(&none).unwrap());
    let member = source(&adoption.text, &[("MAILROOK__CLUSTER__LISTEN", "127.0.0.1:7424")]);
    let (local, _) = member.local_config().unwrap();
    assert!(local.ldap.is_none() && local.oauth.is_none() && local.hook.is_empty());
    assert!(after.adopt(&adoption.added).unwrap().removed.is_empty());
}

#[test]
fn adoption_keeps_a_table_that_a_variable_completes() {
    let file = format!("{NODE}[[filter.list]]\nzone = 'placeholder.test'\npoints = 3.0\n");
    let key = [("MAILROOK__FILTER__LIST__0__ZONE", "k3y.bl.test")];
    let adoption = source(&file, &key).adopt(&SiteSettings::default()).unwrap();
    assert_eq!((adoption.text, adoption.added), (file, SiteSettings::default()));
}

#[test]
fn adoption_compares_meanings_and_keeps_what_names_a_machine() {
    let file = format!(
        "{NODE}[smtp]\nmessage_size_max = '2MB'\nrecipients_max = 200\n[filter]\nenabled = false\n\
         [[outgoing.route]]\ndomain = 'a.test'\nhelo = 'h.test'\n"
    );
    let stored = site("smtp.message_size_max = '2000KB'\nsmtp.recipients_max = 300");
    let hiding = [("MAILROOK__SMTP__RECIPIENTS_MAX", "400")];
    let adoption = source(&file, &hiding).adopt(&stored).unwrap();
    assert_eq!(
        Vec::from_iter(adoption.conflicts.iter().map(|it| &it.name)),
        ["smtp.recipients_max"]
    );
    assert_eq!(adoption.added, site("filter.enabled = false"));
    assert_eq!(adoption.kept[0].0, "outgoing.route");
    let mixed =
        format!("smtp = {{ recipients_max = 200, messages_per_connection_max = 5 }}\n{NODE}");
    assert!(source(&mixed, &[]).adopt(&stored).unwrap_err().contains("inline table"));
}

#[test]
fn environment_overrides_file_overrides_cluster() {
    let mut stored = site(
        "[smtp]\nrecipients_max = 300\nmessage_size_max = '3MB'\n[sieve]\nscripts_max = 3\n\
         [filter]\nenabled = true\n[[filter.list]]\nzone = 'bl.test'\npoints = 1.0",
    );
    stored.merge(SiteSettings::from_iter([("smtp.later".to_owned(), "1".to_owned())]));
    let file = format!(
        "{NODE}[smtp]\nrecipients_max = 200\nmessage_size_max = '2MB'\n[filter]\nenabled = false\nlist = []"
    );
    let node = source(&file, &[("MAILROOK__SMTP__RECIPIENTS_MAX", "100")]);
    let Config { smtp, filter, sieve, .. } = node.config(&stored).unwrap();
    assert_eq!((smtp.recipients_max, smtp.message_size_max.0), (100, 2_000_000));
    assert_eq!(sieve.scripts_max, 3);
    assert!(!filter.enabled && filter.list.is_empty());
    let origins = node.origins();
    assert_eq!(origins["filter.enabled"], LocalOrigin::File("/etc/F".into()));
    assert_eq!(origins["smtp.recipients_max"].to_string(), "MAILROOK__SMTP__RECIPIENTS_MAX");
    assert_eq!(stored.unknown(), ["smtp.later"]);
}

#[test]
fn file_may_override_one_key_of_a_stored_table() {
    let partial = format!("{NODE}[ldap]\nbind_password_file = '/own'\n");
    let alone = source(&format!("data_dir = '/nonexistent'\n{partial}"), &[]);
    assert!(alone.local_config().unwrap_err().to_string().contains("ldap.urls is missing"));
    let member = source(&format!("{partial}[cluster]\nlisten = ['127.0.0.1:7424']"), &[]);
    assert!(member.local_config().unwrap().1.is_some());
    assert_eq!(
        member.config(&site(LDAP)).unwrap().ldap.unwrap().bind_password_file,
        Path::new("/own")
    );
    let witness = "hostname = 'm.test'\n[cluster]\nwitness = true\nlisten = ['127.0.0.1:7424']";
    assert_eq!(source(witness, &[]).config(&site(LDAP)).unwrap().ldap, None);
    assert_eq!(site(LDAP).files(), [("ldap.bind_password_file".to_owned(), "/p".to_owned())]);
}

#[test]
fn errors_name_the_key_and_the_remedy() {
    let error = |name, value| SiteSettings::parse_assignment(name, value).unwrap_err();
    assert!(error("smtp.recipient_max", "1").ends_with("did you mean smtp.recipients_max?"));
    assert!(error("message_size_max", "1MB").ends_with("did you mean smtp.message_size_max?"));
    assert!(error("listen.https", "*:443").contains("belongs to one node"));
    assert!(error("filter.list.zone", "a.test").contains("set filter.list as a whole"));
    assert!(error("ldap", "5").contains("is a table"));
    assert!(error("oauth.jwks_url", "https://u:p@a.test/").contains("may hold a secret"));
    let invalid = SiteSettings::parse_assignment(" SMTP.recipients_max", "many").unwrap();
    let problems = source(NODE, &[]).config(&invalid).unwrap_err().to_string();
    assert!(problems.starts_with("site settings: smtp.recipients_max: "), "{problems}");
}

#[test]
fn changes_mask_the_key_of_a_blocklist() {
    let list = "{ zone = 's3cret.zen.dq.spamhaus.net', points = 3.0 }";
    let new = SiteSettings::parse_assignment("filter.list", list).unwrap();
    let config = source(NODE, &[]).config(&new).unwrap().masked();
    let shown = format!("{:?}", (SiteSettings::default().changes(&new), new.masked(), config));
    assert_eq!((shown.matches("***.zen.dq.").count(), shown.contains("s3cret")), (3, false));
}

#[test]
fn masked_zone_gets_its_key_back_only_if_that_is_unambiguous() {
    let list = |key: &str| format!("[[filter.list]]\nzone = '{key}.zen.test'\npoints = 3.0\n");
    let stored = site(&list("k3y"));
    let mut pasted = stored.masked();
    assert!(pasted.clone().unmask(&SiteSettings::default()).is_err());
    assert!(pasted.clone().unmask(&site(&(list("k3y") + &list("k4y")))).is_err());
    pasted.unmask(&stored).unwrap();
    assert_eq!(pasted, stored);
    assert_eq!(site(&list("k3y.")).mask_text("k3y..zen.test is invalid"), "*** is invalid");
}
