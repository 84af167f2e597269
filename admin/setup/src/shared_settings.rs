//! Adds a member's shared settings to the new configuration of a joining node.

use std::path::{Path, PathBuf};

use mailrook_config::{Config, SharedSettings, named_files};
use toml::{Table, Value};

use super::{configuration, ports};

/// Appends the settings to `text`, and returns a warning for each one that needs the administrator.
/// A table with which the server would not start is commented out, as is one that needs a `missing`
/// file.
pub fn add(
    text: &mut String,
    path: &Path,
    mut shared: SharedSettings,
    missing: &[PathBuf],
) -> Vec<String> {
    let by_hand = |name: &String| {
        format!("{name} was not copied, as it may be secret or specific to a node; set it by hand")
    };
    let mut warnings: Vec<String> = shared.withheld.iter().map(by_hand).collect();
    let Ok(own) = configuration::parse(text, path) else {
        return warnings;
    };
    let mut listen = match shared.tables.remove("listen") {
        Some(Value::Table(listen)) => listen,
        _ => Table::new(),
    };
    // `--listen` takes precedence.
    let file: Table = toml::from_str(text).unwrap_or_default();
    listen.retain(|service, _| file.get("listen").is_none_or(|own| own.get(service).is_none()));
    let with_listener = |text: &str, service: &str| match listen.get(service) {
        Some(addresses) => {
            configuration::with_setting(text, "[listen]", &format!("{service} = {addresses}\n"))
        }
        None => text.to_owned(),
    };
    let amended = with_listener(text, "https");
    match obstacle(&amended, path, &own) {
        None => *text = amended,
        Some(why) => warnings.push(format!("listen.https was not copied: {why}")),
    }
    for (name, value) in shared.tables {
        let mut needed =
            named_files(&name, &value).into_iter().map(|(_, file)| PathBuf::from(file));
        let missing = needed.find(|file| missing.contains(file));
        let missing =
            missing.map(|file| format!("{} must be copied from a member", file.display()));
        let table = Table::from_iter([(name.clone(), value)]).to_string();
        let mut amended = format!("{text}\n# Copied from the cluster.\n{table}");
        if name == "acme" {
            amended = with_listener(&amended, "acme");
        }
        let Some(why) = missing.or_else(|| obstacle(&amended, path, &own)) else {
            *text = amended;
            continue;
        };
        text.push_str("\n# Used by the cluster, but not enabled here yet.\n");
        text.extend(table.lines().map(|line| format!("#{line}\n")));
        warnings.push(format!(
            "the cluster's [{name}] is commented out in {}: {why}. Fix that, uncomment it, and \
             restart the server",
            path.display()
        ));
    }
    warnings
}

/// Reason why the server would not start with `text`, which extends the configuration `own`.
fn obstacle(text: &str, path: &Path, own: &Config) -> Option<String> {
    let listen = match configuration::parse_complete(text, path) {
        Ok(config) => config.listen,
        Err(problems) => return Some(problems.to_string()),
    };
    for (service, addresses, before) in
        [("https", &listen.https, &own.listen.https), ("acme", &listen.acme, &own.listen.acme)]
    {
        for address in addresses {
            if !before.contains(address) && ports::closed_port(service, address).is_some() {
                return Some(format!("cannot listen on {address}"));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_shared_tables_are_commented_out() {
        let shared = "withheld = ['filter.list']\n[tables.listen]\nhttps = ['*:443']\n\
                      [tables.smtp]\nrecipients_max = 500\n[tables.imap]\nnewer_key = 1\n\
                      [[tables.outgoing.route]]\ndomain = '*'\nhost = 'a.test'\nuser = 'u'\n\
                      password_file = '/nonexistent/password'\n";
        let mut text =
            "hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n".to_owned();
        text += "[listen]\nhttps = []\n";
        let path = Path::new("/m.toml");
        let missing = ["/nonexistent/password".into()];
        let warnings = add(&mut text, path, toml::from_str(shared).unwrap(), &missing);
        let config = Config::parse(&text, path).unwrap();
        assert_eq!(config.smtp.recipients_max, 500);
        assert!(config.outgoing.route.is_empty() && config.listen.https.is_empty());
        assert!(text.contains("#[[outgoing.route]]\n"), "{text}");
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        assert!(warnings.concat().contains("/nonexistent/password"));
    }
}
