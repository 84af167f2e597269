//! Settings from variables, compared with the same settings from a file.

use super::*;
use crate::{AdminSocketConfig, Config};

const LEAST: &str = "hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n";

/// Builds an environment from lines of `NAME=VALUE`, without the prefix.
fn environment(lines: &str) -> Environment {
    Environment::new(lines.lines().map(|line| {
        let (name, value) = line.split_once('=').unwrap();
        (OsString::from(format!("{PREFIX}{name}")), OsString::from(value))
    }))
}

fn parse(text: &str, variables: &str) -> Result<Config, String> {
    Config::parse_with(text, Path::new("/F"), &environment(variables))
        .map_err(|problems| problems.to_string())
}

/// Returns the configuration, or the errors without their places.
fn outcome(text: &str, variables: &str) -> Result<Config, Vec<String>> {
    Config::parse_with(text, Path::new("/F"), &environment(variables)).map_err(|problems| {
        let mut messages = Vec::from_iter(problems.problems.into_iter().map(|it| it.message));
        messages.sort();
        messages
    })
}

/// Writes a TOML value without quotes and brackets, where that is possible.
fn bare(toml: &str) -> Option<String> {
    let text = match DeValue::parse(toml).unwrap().into_inner() {
        DeValue::String(text) => text.into_owned(),
        DeValue::Array(items) => {
            let items = items.iter().map(|item| item.get_ref().as_str());
            let items = items.map(|item| item.filter(|text| !text.contains(',')));
            items.collect::<Option<Vec<&str>>>()?.join(",")
        }
        _ => return None,
    };
    (!text.is_empty()).then_some(text)
}

/// Returns the example as a file and as variables, with the inactive setting `extra`.
fn example_with(extra: &str, is_bare: bool) -> (String, String) {
    let (mut file, mut variables) = (String::new(), String::new());
    for table in SettingTable::all() {
        let mut keys = String::new();
        for setting in &table.settings {
            let path = path_of(table, setting);
            if setting.inactive && path != extra {
                continue;
            }
            let toml = setting.example.as_ref().or(setting.default.as_ref());
            let toml = toml.unwrap().replace('\n', " ");
            keys += &format!("{} = {toml}\n", setting.key);
            let value = bare(&toml).filter(|_| is_bare).unwrap_or(toml);
            variables += &format!("{}={value}\n", variable_name(&path).replace(PREFIX, ""));
        }
        if !keys.is_empty() {
            file += &format!("{}\n{keys}", table.header());
        }
    }
    (file, variables)
}

#[test]
fn every_declared_setting_has_a_variable() {
    for is_bare in [false, true] {
        let (file, variables) = example_with("", is_bare);
        assert_eq!(parse("", &variables).unwrap(), parse(&file, "").unwrap());
    }
    let (example, _) = example_with("", false);
    for table in SettingTable::all() {
        for setting in &table.settings {
            let path = path_of(table, setting);
            if setting.inactive {
                let (file, variables) = example_with(&path, true);
                assert_eq!(outcome("", &variables), outcome(&file, ""), "{path}");
            }
            let name = variable_name(&path);
            let error =
                parse(&example, &format!("{}=[[1]]", name.replace(PREFIX, ""))).unwrap_err();
            assert!(error.contains(&format!("{name}: ")), "{name}: {error}");
        }
    }
}

#[test]
fn variables_override_the_file() {
    let file = format!("{LEAST}[filter]\nenabled = true\n[cluster]\nname = 'a'\nzone = 'z'");
    let variables = "CLUSTER__NAME=7\nCLUSTER__ZONE=\nFILTER__ENABLED=False\n\
        LISTEN__SMTP=[::1]:25, 127.0.0.1:25\nLISTEN__POP3=[]\nTLS__CERTIFICATE__0__KEY=c";
    let same = LEAST.replace("'b'", "'c'")
        + "[filter]\nenabled = false\n[cluster]\nname = '7'\nzone = 'z'\n\
           [listen]\nsmtp = ['[::1]:25', '127.0.0.1:25']\npop3 = []";
    assert_eq!(parse(&file, variables).unwrap(), parse(&same, "").unwrap());
}

#[test]
fn arrays_are_replaced_and_extended_in_numeric_order() {
    let mut variables = String::new();
    for n in (1..12).rev() {
        variables += &format!("TLS__CERTIFICATE__{n}={{chain = '{n}', key = 'k'}}\n");
    }
    variables += "TLS__CERTIFICATE=[{chain = '0', key = 'k'}]";
    let certificates = parse(LEAST, &variables).unwrap().tls.certificate;
    assert_eq!(certificates.len(), 12);
    for (n, certificate) in certificates.iter().enumerate() {
        assert!(certificate.chain.ends_with(n.to_string()));
    }
}

#[test]
fn errors_name_the_variable_and_no_secret() {
    for (variable, expected) in [
        ("HOSTNAM=s3cret", "did you mean MAILROOK__HOSTNAME?"),
        ("CLUSTER_NAME=s3cret", "mean MAILROOK__CLUSTER__NAME?"),
        ("LDAP__BIND_PASSWORD=s3cret", "__BIND_PASSWORD_FILE?"),
        ("=s3cret", "unknown setting"),
        ("ROLES__0=s3cret", "unknown setting"),
        ("SMTP={password = 's3cret'}", "unknown key \"password\""),
        ("SMTP=s3cret", "expected inline TOML"),
        ("SMTP__RECIPIENTS_MAX=many", "expected a number"),
        ("ROLES=['front'", "invalid list"),
        ("ROLES=front,stor", "did you mean \"store\"?"),
        ("TLS__CERTIFICATE__2__KEY=k", "MAILROOK__TLS__CERTIFICATE__1"),
        ("TLS__CERTIFICATE__KEY=k", "numbered from 0"),
        ("CLUSTER__ADVERTISE=a b", "advertise"),
    ] {
        let error = parse(LEAST, variable).unwrap_err();
        let name = variable.split('=').next().unwrap();
        assert!(error.starts_with(&format!("{PREFIX}{name}: ")), "{error}");
        assert!(error.contains(expected), "{error}");
        assert!(!error.contains("s3cret") && !error.contains('\n'), "{error}");
    }
    let error = parse(&format!("{LEAST}x = 1"), "CLUSTER__NAME=a").unwrap_err();
    assert!(error.starts_with("/F:5: "), "{error}");
}

#[test]
fn single_underscores_warn_only_if_they_name_a_setting() {
    let warning = underscore_warning("MAILROOK_CLUSTER_NAME").unwrap();
    assert!(warning.ends_with("MAILROOK__CLUSTER__NAME?"));
    for name in ["MAILROOK_PORT_25_TCP", "MAILROOK_LOG", "MAILROOK__HOSTNAME"] {
        assert_eq!(underscore_warning(name), None);
    }
}

#[test]
fn only_the_default_file_is_optional() {
    let set = environment("HOSTNAME=m.test");
    assert!(set.replaces(Path::new(DEFAULT_PATH)));
    assert!(!environment("").replaces(Path::new(DEFAULT_PATH)));
    assert!(crate::ConfigSource::load_with(Path::new("/nowhere/m.toml"), set).is_err());
}

#[test]
fn admin_socket_follows_the_environment_despite_errors() {
    let find =
        |set: &str| AdminSocketConfig::from_text("x = 1", Path::new("/F"), &environment(set));
    assert_eq!(find("DATA_DIR=/d").unwrap().path, Path::new("/d/admin.sock"));
    assert!(find("DATA_DRI=/d").is_err());
}
