//! The configuration: an accepted one prints as an equivalent file, and each error names its line
//! or variable.

use std::{collections::BTreeMap, ffi::OsString, path::Path};

use mailrook_config::{Config, EXAMPLE, Environment};

use crate::Target;

const LEAST: &str =
    "hostname = \"m.test\"\n[[tls.certificate]]\nchain = \"a.pem\"\nkey = \"/b.key\"\n";

pub(crate) const CONFIGURATION: Target = Target {
    name: "configuration",
    run: configuration,
    seeds: || {
        let uncommented = |line: &str| match line.strip_prefix('#') {
            Some(code) if !code.starts_with(' ') => format!("{code}\n"),
            _ => format!("{line}\n"),
        };
        let some = "[smtp]\nmessage_size_max = \"70MB\"\n[connections]\nmax = 50\nproxies = \
                    [\"10.0.0.0/8\", \"2001:db8::/32\"]\nlogin_timeout = \"1m30s\"\n[listen]\nlmtp = \
                    [\"unix:/run/lmtp.sock\"]\nsmtp = [\"systemd:mx\", \"[::1]:2525\", \"192.0.2.1:25\"]\n";
        vec![
            EXAMPLE.lines().map(uncommented).collect::<String>().into(),
            LEAST.into(),
            format!("{LEAST}{some}").into(),
            b"hostname = \"m.test\"\nlisten.imaps = []\nlisten.submissions = []\nlisten.pop3s = []\nlogin.plaintext = true\n".to_vec(),
        ]
    },
    dictionary: &[
        b"[smtp]\n",
        b"[[tls.certificate]]\n",
        b"hostname = ",
        b" = [\"*:25\"]\n",
        b" = []\n",
        b"\"50MB\"",
        b"\"1KiB\"",
        b"\"1h30m\"",
        b"\"500ms\"",
        b"\"0s\"",
        b"1_000",
        b"0x10",
        b"18446744073709551616",
        b"true",
        b"1979-05-27T07:32:00Z",
        b"\"\"\"",
        b"'''",
        b"\\u0000",
        b"\xef\xbb\xbf",
        b"a.b.c = ",
        b"{ a = 1 }",
        b"127.0.0.0/8",
        b"unix:/",
        b"systemd:",
    ],
    len_max: 6_000,
    rounds: 12_000,
};

pub(crate) const ENVIRONMENT: Target = Target {
    name: "environment",
    run: environment,
    seeds: || {
        vec![
            b"HOSTNAME=n.test\nLOGIN__PLAINTEXT=True\nCONNECTIONS__PROXIES=10.0.0.0/8, ::1/128"
                .to_vec(),
            b"TLS__CERTIFICATE__1__CHAIN=c\nTLS__CERTIFICATE__1__KEY='d'".to_vec(),
            b"CONNECTIONS={ max = 5000 }\nCONNECTIONS__MAX=6000\nLISTEN__IMAPS=[]".to_vec(),
            b"TLS=1\nTLS__CERTIFICATE__7__KEY=d\nHOSTNAM=x".to_vec(),
        ]
    },
    dictionary: &[b"__", b"__0", b"\nSMTP=", b"\nTLS__CERTIFICATE=", b"[{}]", b"[\"a\"]"],
    len_max: 600,
    rounds: 4_000,
};

/// Parses a configuration.
///
/// # Panics
/// If an accepted configuration prints as a different one, or an error names a line that does not
/// exist.
pub fn configuration(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let path = Path::new("/etc/mailrook/mailrook.toml");
    match Config::parse(&text, path) {
        Ok(config) => assert_round_trip(&config, path),
        Err(problems) => {
            assert!(!problems.problems.is_empty());
            let lines = 1 + text.matches('\n').count();
            let places = problems.problems.iter().filter_map(|problem| problem.line);
            assert!(places.clone().all(|line| (1..=lines).contains(&line)));
            assert!(places.is_sorted());
            // An error takes one line for the operator, however long the wrong value is.
            assert!(problems.to_string().lines().count() <= 31, "{problems}");
        }
    }
}

/// The input has lines of `NAME=VALUE`, without the prefix. Their order makes no difference.
fn environment(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let path = Path::new("/mailrook.toml");
    // Names that differ only in case are one setting.
    let variables: BTreeMap<OsString, OsString> = (text.lines())
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (format!("MAILROOK__{}", name.to_lowercase()).into(), value.into()))
        .collect();
    let parse = |overrides: Environment| Config::parse_with(LEAST, path, &overrides);
    let parsed = parse(Environment::new(variables.clone().into_iter()));
    assert_eq!(parse(Environment::new(variables.into_iter().rev())), parsed);
    match parsed {
        Ok(config) => assert_round_trip(&config, path),
        Err(problems) => {
            assert!(!problems.problems.is_empty());
            let mut places = problems.problems.iter().filter_map(|problem| problem.line);
            assert!(places.all(|line| line <= LEAST.lines().count()), "{problems}");
        }
    }
}

fn assert_round_trip(config: &Config, path: &Path) {
    let printed = toml::to_string(config).expect("a configuration can be written as TOML");
    match Config::parse(&printed, path) {
        Ok(again) => assert_eq!(again, *config, "{printed}"),
        Err(problems) => panic!("it does not take what it prints: {problems}\n{printed}"),
    }
}
