//! Checks of the reports about mistakes, word by word, and of the example.

use std::{fs, path::Path, time::Duration};

use rustix::time::{ClockId, clock_gettime};

use super::*;

const FILE: &str = "/etc/mailrook/mailrook.toml";

fn parse(text: &str) -> Result<Config, ConfigProblems> {
    Config::parse(text, Path::new(FILE))
}

/// Shortest configuration of a server for clients.
const LEAST: &str =
    "hostname = \"mail.example.org\"\n[[tls.certificate]]\nchain = \"a.pem\"\nkey = \"a.key\"\n";

fn problems(text: &str) -> String {
    match parse(text) {
        Ok(config) => panic!("accepted: {config:?}"),
        Err(problems) => problems.to_string().replace(FILE, "F"),
    }
}

#[test]
fn the_example_shows_the_defaults() {
    let uncommented: String = EXAMPLE
        .lines()
        .map(|line| match line.strip_prefix('#') {
            Some(code) if !code.starts_with(' ') => format!("{code}\n"),
            _ => format!("{line}\n"),
        })
        .collect();
    let shown = parse(&uncommented).unwrap();
    let mut default = parse(LEAST).unwrap();
    default.user = Some("mailrook".to_owned());
    default.tls = shown.tls.clone();
    default.acme = shown.acme.clone();
    // The table is missing by default; its content is checked below.
    default.oauth = shown.oauth.clone();
    default.admin.single_sign_on_url = shown.admin.single_sign_on_url.clone();
    default.ldap = shown.ldap.clone();
    default.outgoing.route = shown.outgoing.route.clone();
    default.filter.list = shown.filter.list.clone();
    assert_eq!(shown.filter.list.len(), 1);
    default.hook = shown.hook.clone();
    assert_eq!(shown.hook.len(), 1);
    default.rewrite = shown.rewrite.clone();
    assert_eq!(shown.rewrite.len(), 1);
    default.smtp_client = shown.smtp_client.clone();
    assert_eq!(shown.smtp_client.len(), 1);
    assert_eq!(shown, default);
    assert_eq!(shown.tls.certificate.len(), 1);
    // The example lacks a certificate and, where the system has no full name, the host's; nothing else.
    assert!(
        problems(EXAMPLE)
            .lines()
            .all(|line| line.contains("certificate") || line.contains("hostname"))
    );
}

#[test]
fn what_is_shown_can_be_read_again() {
    for more in ["", KEYS, INTROSPECTION, ANYTHING, ROUTES, ACME] {
        let config = parse(&format!("{LEAST}{more}")).unwrap();
        let shown = toml::to_string(&config).unwrap();
        assert_eq!(parse(&shown).unwrap(), config, "{shown}");
    }
}

const ROUTES: &str = r#"
[dns]
servers = ["192.0.2.53", "[2001:db8::53]:5353"]
dnssec = "on"
[[outgoing.route]]
domain = "*"
host = "smtp.isp.test"
port = 465
user = "us"
password_file = "password"
[[outgoing.route]]
domain = "*.partner.test"
mx_of = "gateway.test"
[[outgoing.route]]
domain = "old.test"
host = "192.0.2.9"
tls = "never"
"#;

const ACME: &str = r#"
[acme]
accept_terms = true
email = "postmaster@example.org"
names = ["mail.example.org"]
"#;

const KEYS: &str = r#"
[oauth]
issuer = "https://id.test/"
audience = ["mail", "https://mail.test"]
jwks_file = "keys.json"
algorithms = ["ES256"]
"#;

const INTROSPECTION: &str = r#"
[oauth]
issuer = "https://id.test/"
scope = "mail"
introspection_url = "http://127.0.0.1:8080/introspect"
client_id = "mailrook"
client_secret_file = "secret"
"#;

const ANYTHING: &str = r#"
[oauth]
issuer = "https://id.test/"
any_audience = true
trust_email = true
introspection_url = "https://id.test/introspect"
client_id = "mailrook"
client_secret_file = "secret"
"#;

#[test]
fn tokens_are_taken_only_if_there_is_an_issuer() {
    assert_eq!(parse(LEAST).unwrap().oauth, None);
    // All values that are shown as defaults are defaults.
    let few = r#"
        issuer = "https://id.example.org/realms/mail"
        audience = ["mail"]
        scope = "mail"
        jwks_url = "https://id.example.org/realms/mail/certs""#;
    let few = parse(&format!("{LEAST}[oauth]\n{few}\n")).unwrap();
    let lines = EXAMPLE.lines().skip_while(|line| *line != "#[oauth]");
    let lines = lines.take_while(|line| !line.is_empty());
    let shown: String = lines
        .filter(|line| !line.starts_with("# "))
        .map(|line| format!("{}\n", line.trim_start_matches('#')))
        .collect();
    assert_eq!(few.oauth, parse(&format!("{LEAST}{shown}")).unwrap().oauth);
    let oauth = |table: &str| parse(&format!("{LEAST}{table}")).unwrap().oauth.unwrap();
    let keys = oauth(KEYS);
    assert_eq!(keys.audience, ["mail", "https://mail.test"]);
    assert!(matches!(
        keys.source,
        TokenVerificationConfig::Keys(JwksConfig { source: JwksSourceConfig::File { jwks_file }, algorithms, .. })
            if jwks_file == Path::new("/etc/mailrook/keys.json") && algorithms == [mailrook_types::JwtAlgorithm::Es256]
    ));
    let asked = oauth(INTROSPECTION);
    assert_eq!((asked.audience.len(), asked.scope.as_deref()), (0, Some("mail")));
    assert!(!asked.trust_email);
    assert!(matches!(
        asked.source,
        TokenVerificationConfig::Introspection(IntrospectionConfig { cache_lifetime, cache_entries: 10_000, any_audience: false, .. })
            if cache_lifetime.0 == Duration::from_secs(60)
    ));
    let anything = oauth(ANYTHING);
    assert!(anything.trust_email);
    assert!(matches!(
        anything.source,
        TokenVerificationConfig::Introspection(IntrospectionConfig { any_audience: true, .. })
    ));
}

/// Tables with the reports about them.
#[test]
fn mistakes_about_tokens_are_named() {
    let issuer = "issuer = \"https://id.test/\"";
    let whole = "issuer = \"https://id.test/\"\naudience = [\"mail\"]\njwks_file = \"k\"";
    let asked = "issuer = \"https://id.test/\"\nintrospection_url = \"https://id.test/i\"";
    for (text, said) in [
        (
            String::new(),
            "F: oauth.issuer is missing: set it to the \"iss\" claim of the provider's tokens, \
             such as issuer = \"https://id.example.org/realms/mail\"",
        ),
        (
            issuer.to_owned(),
            "F: oauth.audience is missing: without it, tokens issued for other services would be \
             accepted; set it to the \"aud\" claim of the provider's tokens, such as audience = \
             [\"mail\"]",
        ),
        (
            format!("{whole}\njwks_url = \"https://id.test/k\""),
            "F:9: oauth accepts only one of jwks_url, jwks_file and introspection_url; remove \
             jwks_file or jwks_url",
        ),
        (
            format!("{asked}\nclient_id = \"m\"\nclient_secret_file = \"s\"\njwks_file = \"k\""),
            "F:10: oauth accepts only one of jwks_url, jwks_file and introspection_url; remove \
             introspection_url or jwks_file",
        ),
        (
            format!("{issuer}\njwks_file = \"k\""),
            "F: oauth.audience is missing: without it, tokens issued for other services would be \
             accepted; set it to the \"aud\" claim of the provider's tokens, such as audience = \
             [\"mail\"]",
        ),
        (
            format!("{whole}\nclient_id = \"m\""),
            "F:9: oauth.client_id requires introspection_url; remove it",
        ),
        (
            format!(
                "{asked}\nclient_id = \"m\"\nclient_secret_file = \"s\"\njwks_retry = \"1m\"\nscope = \"mail\""
            ),
            "F:10: oauth.jwks_retry requires jwks_url or jwks_file; remove it",
        ),
        (
            format!("{asked}\nclient_id = \"m\""),
            "F: oauth.client_secret_file is missing: token introspection requires client credentials",
        ),
        (
            format!("{asked}\nclient_id = \"m\"\nclient_secret_file = \"s\""),
            "F: oauth.audience or oauth.scope is missing: without either, tokens issued for other \
             services would be accepted; set the \"aud\" claim of the provider's tokens, such as \
             audience = [\"mail\"], or set any_audience = true to accept all its tokens",
        ),
        (
            format!(
                "{asked}\nclient_id = \"m\"\nclient_secret_file = \"s\"\nscope = \"mail\"\nany_audience = true"
            ),
            "F:11: oauth.any_audience cannot be combined with audience or scope; remove one or the other",
        ),
        (
            format!("{asked}\nclient_id = \"m\"\nclient_secret_file = \"s\"\naudience = []"),
            "F:10: oauth.audience: expected at least one entry",
        ),
        (
            format!("{whole}\nany_audience = true"),
            "F:9: oauth.any_audience requires introspection_url; remove it",
        ),
        (
            format!("{whole}\naccount_claim = \"sub\"\ntrust_email = true"),
            "F:10: oauth.trust_email requires account_claim = \"email\"; remove one of them",
        ),
        (
            format!("{whole}\njwks_refresh = \"2h\"\njwks_keep = \"1h\""),
            "F:10: oauth.jwks_keep is 1h, but jwks_refresh is 2h: keys would expire before they \
             are reloaded; set jwks_keep to at least jwks_refresh",
        ),
        (
            format!("{whole}\njwks_keep = \"1m\""),
            "F:9: oauth.jwks_keep: expected a duration from 1h to 30d",
        ),
        (
            format!("{whole}\nalgorithms = [\"none\"]"),
            "F:9: oauth.algorithms: \"none\" is not one of \"RS256\", \"ES256\", \"EdDSA\"",
        ),
        (
            format!("{whole}\nalgorithms = [\"HS256\"]"),
            "F:9: oauth.algorithms: \"HS256\" is not one of \"RS256\", \"ES256\", \"EdDSA\"",
        ),
        (format!("{whole}\nalgorithms = []"), "F:9: oauth.algorithms: expected at least one entry"),
        (
            format!("{whole}\nscope = \"openid mail\""),
            "F:9: oauth.scope: \"openid mail\" is not a valid scope; use a single scope without \
             spaces or quotes, such as \"mail\"",
        ),
        (
            format!("{whole}\naccount_claim = \"\""),
            "F:9: oauth.account_claim: expected a single line of 1 to 512 bytes",
        ),
        (
            format!("{whole}\ntimeout = \"5m\""),
            "F:9: oauth.timeout: expected a duration from 1s to 30s",
        ),
        (
            format!("{whole}\naudiences = [\"mail\"]"),
            "F:9: unknown key \"audiences\" in [oauth]; did you mean \"audience\"?",
        ),
        (
            whole.replace("https://id.test/", "http://id.test/"),
            "F:6: oauth.issuer: \"http://id.test/\" does not use TLS; use https, or http with a \
             loopback address, such as \"http://127.0.0.1:8080/\"",
        ),
        (
            whole.replace("https://id.test/", "https://id.test/?x=1"),
            "F:6: oauth.issuer: \"https://id.test/?x=1\" has a query string, which is not allowed \
             in an issuer URL",
        ),
    ] {
        assert_eq!(problems(&format!("{LEAST}[oauth]\n{text}\n")), said, "{text}");
    }
}

/// Texts with the reports about them.
#[test]
fn mistakes_are_named_with_line_and_remedy() {
    for (text, said) in [
        (
            "hostnam = \"mail.example.org\"\nhostname = \"m.test\"",
            "F:1: unknown key \"hostnam\" at the top level; did you mean \"hostname\"?",
        ),
        (
            "[smpt]\nmessage_size_max = \"1MB\"",
            "F:1: unknown key \"smpt\" at the top level; did you mean \"smtp\"?",
        ),
        (
            "[smtp]\n\nmesage_size_max = \"1MB\"",
            "F:3: unknown key \"mesage_size_max\" in [smtp]; did you mean \"message_size_max\"?",
        ),
        (
            "[listen]\nshards = 4",
            "F:2: unknown key \"shards\" in [listen]; \"shards\" belongs in [store]",
        ),
        (
            "[smtp]\ndata_dir = \"/x\"",
            "F:2: unknown key \"data_dir\" in [smtp]; \"data_dir\" belongs before the first table",
        ),
        (
            "[outgoing]\nuser = \"mail.example.org\"",
            "F:2: unknown key \"user\" in [outgoing]; \"user\" belongs in [[outgoing.route]]",
        ),
        (
            "[smtp]\nrecipients_max = 500\n[log]\nlevel = \"info\"\n[smtp]\nmessage_size_max = \"1MB\"",
            "F:5: table [smtp] is already defined on line 1; merge the two tables",
        ),
        (
            "[smtp]\nrecipients_max = 500\n\nrecipients_max = 600",
            "F:4: recipients_max is already set on line 2; remove one of them",
        ),
        (
            "[log]\nlevel = “info”",
            "F:2: this line has typographic quotation marks; use plain ones: \"…\"",
        ),
        ("[log]\nlevel = info", "F:2: info must be quoted: \"info\""),
        ("[login]\nplaintext = True", "F:2: True is not a valid value; use true"),
        ("[smtp]\nxyzzy = 1", "F:2: unknown key \"xyzzy\" in [smtp]"),
        (
            "[smtp]\nmessage_size_max = 50000000",
            "F:2: smtp.message_size_max: expected a quoted size such as \"50MB\", found a number",
        ),
        (
            "[smtp]\nmessage_size_max = \"50 megs\"",
            "F:2: smtp.message_size_max: \"50 megs\" is not a size; use a number with a unit, \
             such as \"50MB\" or \"64KiB\"",
        ),
        (
            "[smtp]\nmessage_size_max = \"50GB\"",
            "F:2: smtp.message_size_max: expected a size from 64KB to 1GB",
        ),
        (
            "[smtp]\nrecipients_max = -1",
            "F:2: smtp.recipients_max: expected a number from 100 to 10000",
        ),
        (
            "[smtp]\nrecipients_max = \"many\"",
            "F:2: smtp.recipients_max: expected a number from 100 to 10000, found a string",
        ),
        (
            "[smtp]\nbare_newlines = \"normalse\"",
            "F:2: smtp.bare_newlines: \"normalse\" is not one of \"refuse\", \"normalise\"; did \
             you mean \"normalise\"?",
        ),
        (
            "[imap]\nidle_timeout = \"5 m\"",
            "F:2: imap.idle_timeout: \"5 m\" is not a duration; use numbers with units, such as \
             \"30s\", \"1h30m\" or \"30d\"",
        ),
        (
            "[imap]\nidle_timeout = \"5m\"",
            "F:2: imap.idle_timeout: expected a duration from 30m to 1d",
        ),
        (
            "[listen]\nsmtp = \"*:25\"",
            "F:2: listen.smtp: expected a list of strings, found a string",
        ),
        (
            "[listen]\nsmtp = [\"localhost:25\"]",
            "F:2: listen.smtp: \"localhost:25\" is not a listen address; use \"*:25\", \
             \"192.0.2.1:25\", \"[2001:db8::1]:25\", \"unix:/run/mailrook/lmtp.sock\" or \
             \"systemd:NAME\"",
        ),
        (
            "[login]\nplaintext = \"yes\"",
            "F:2: login.plaintext: expected true or false, found a string",
        ),
        (
            "[connections]\nproxies = [\"10.0.0.1/8\"]",
            "F:2: connections.proxies: \"10.0.0.1/8\": expected a network such as 192.0.2.0/24 or \
             2001:db8::/32, with no host bits set",
        ),
        (
            "[log]\nlevel = \"inf\"",
            "F:2: log.level: \"inf\" is not one of \"error\", \"warn\", \"info\", \"debug\", \
             \"trace\"; did you mean \"info\"?",
        ),
        (
            "[admin]\nlisten = [\"*:8026\"]",
            "F:2: admin.listen accepts only loopback addresses, such as \"127.0.0.1:8026\", not *:8026",
        ),
        (
            "[login]\nmasters = [\"A@a.test\"]\nsmtp_masters = [\"a@a.test\", \"b@a.test\"]",
            "F:3: login.smtp_masters has b@a.test: list it in login.masters too",
        ),
        ("smtp = 5", "F:1: smtp is a table: write [smtp]"),
        (
            "[login]\nplaintext = true",
            "F:2: login.plaintext is allowed only with local listeners, but listen.submission \
             includes *:587, which other hosts can reach\nF:2: login.plaintext is allowed only \
             with local listeners, but listen.imap includes *:143, which other hosts can \
             reach\nF:2: login.plaintext is allowed only with local listeners, but listen.pop3 \
             includes *:110, which other hosts can reach",
        ),
    ] {
        let whole = format!("{text}\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n");
        let got = match parse(&whole) {
            Ok(config) => panic!("accepted: {whole}\n{config:?}"),
            Err(problems) => problems.to_string().replace(FILE, "F"),
        };
        // A file without a host name may get a second remark, depending on the system.
        let got: Vec<&str> =
            got.lines().filter(|line| !line.contains("hostname is missing")).collect();
        assert_eq!(got.join("\n"), said, "{whole}");
    }
}

/// Values that are right one by one, with the reports if they cannot work together.
#[test]
fn what_cannot_work_together_is_named() {
    let said = |text: &str| match parse(&format!("{LEAST}{text}")) {
        Ok(_) => String::new(),
        Err(problems) => problems.to_string().replace(FILE, "F"),
    };
    for (text, expected) in [
        // A part's default gives way to a limit for the whole that is written; a written part does not.
        ("[connections]\nmax = 50", ""),
        (
            "[connections]\nmax = 50\nper_address_max = 60",
            "F:7: connections.per_address_max = 60 exceeds connections.max = 50; set it to 50 or \
             less, or raise max",
        ),
        (
            "[connections]\npending_max = 20001",
            "F:6: connections.pending_max = 20001 exceeds connections.max = 20000; set it to \
             20000 or less, or raise max",
        ),
        (
            "[connections]\npending_per_address_max = 20\nper_address_max = 10\npending_max = 10",
            "F:6: connections.pending_per_address_max = 20 exceeds connections.per_address_max = \
             10; set it to 10 or less, or raise per_address_max\nF:6: \
             connections.pending_per_address_max = 20 exceeds connections.pending_max = 10; set \
             it to 10 or less, or raise pending_max",
        ),
        (
            "[listen]\nsmtp = [\"*:2525\"]\nimap = [\"127.0.0.1:2525\"]",
            "F:7: listen.imap: 127.0.0.1:2525 conflicts with *:2525 in listen.smtp; give each \
             service its own address or port",
        ),
        (
            "[listen]\nsmtp = [\"*:25\", \"[::1]:25\"]",
            "F:6: listen.smtp: [::1]:25 conflicts with *:25 in listen.smtp; give each service its \
             own address or port",
        ),
        (
            "[listen]\nlmtp = [\"unix:/run/x.sock\"]\n[admin]\nsocket = \"/run/x.sock\"\nlisten = [\"127.0.0.1:8025\"]",
            "F:8: admin.socket: unix:/run/x.sock is also used by listen.lmtp; choose a different \
             path\nF:9: admin.listen: 127.0.0.1:8025 conflicts with 127.0.0.1:8025 in \
             listen.http; give each service its own address or port",
        ),
        (
            "[listen]\nsmtp = [\"127.0.0.1:25\", \"127.0.0.2:25\", \"[::]:25\", \"127.0.0.1:0\", \"127.0.0.1:0\"]",
            "",
        ),
    ] {
        assert_eq!(said(text), expected, "{text}");
    }
    let config = parse(&format!("{LEAST}[connections]\nmax = 50")).unwrap();
    let shown = toml::to_string(&config).unwrap();
    assert_eq!(parse(&shown).unwrap(), config);
}

const CLUSTER: &str = "[cluster]\nlisten = [\"10.0.0.1:7424\"]\n";

#[test]
fn managesieve_is_on_by_default_only_beside_default_imap() {
    for (listen, expected) in [
        ("", &["*:4190"][..]),
        ("imap = [\"*:143\"]", &["*:4190"]),
        ("imap = [\"127.0.0.1:143\"]", &[]),
        ("imap = []", &[]),
        ("http = [\"127.0.0.1:4190\"]", &[]),
        ("managesieve = []", &[]),
        ("imap = []\nmanagesieve = [\"*:2000\"]", &["*:2000"]),
    ] {
        let config = parse(&format!("{LEAST}\n[listen]\n{listen}\n")).unwrap();
        let addresses = config.listen.managesieve.iter();
        let addresses: Vec<String> = addresses.map(ToString::to_string).collect();
        assert_eq!(addresses, expected, "{listen}");
    }
}

#[test]
fn a_node_serves_what_its_roles_say() {
    let parsed = |roles: &str| parse(&format!("roles = [{roles}]\n{LEAST}{CLUSTER}")).unwrap();
    let services = |config: &Config| -> Vec<&str> {
        let services = config.listen.services().into_iter();
        let open = services.filter(|(_, addresses)| !addresses.is_empty());
        open.map(|(name, _)| name).collect()
    };
    let (mail_in, clients) =
        (["smtp", "submission", "submissions"], ["imap", "imaps", "pop3", "pop3s", "managesieve"]);
    for (roles, expected) in [
        ("\"front\"", mail_in.to_vec()),
        ("\"proxy\"", clients.to_vec()),
        ("\"store\"", vec![]),
        ("\"proxy\", \"front\"", [&mail_in[..], &clients[..]].concat()),
        ("\"store\", \"front\"", mail_in.to_vec()),
    ] {
        let config = parsed(roles);
        assert_eq!(services(&config), [&expected[..], &["http"]].concat(), "{roles}");
        assert_eq!(config.has_role(NodeRole::Store), roles.contains("store"));
        let shown = toml::to_string(&config).unwrap();
        assert_eq!(parse(&shown).unwrap(), config);
    }
    assert_eq!(parse(LEAST).unwrap().roles, NodeRole::ALL);
    assert_eq!(parsed("\"proxy\", \"front\", \"proxy\"").roles, [NodeRole::Front, NodeRole::Proxy]);
    // Nobody logs in to a node with the store alone: it needs no certificate for clients.
    let bare = format!("hostname = \"m.test\"\nroles = [\"store\"]\n{CLUSTER}");
    assert!(parse(&bare).is_ok());
}

#[test]
fn roles_that_cannot_be_are_named() {
    let said = |roles: &str, rest: &str| problems(&format!("roles = {roles}\n{LEAST}{rest}"));
    for (roles, rest, expected) in [
        (
            "[\"front\", \"proxy\"]",
            "",
            "F:1: `roles` does not include \"store\", so this node stores no mail and must join a \
             cluster; set cluster.listen, such as listen = [\"10.0.0.1:7424\"], and see \
             `mailrook node join --help`",
        ),
        (
            "[\"front\", \"store\"]",
            "[listen]\nimap = [\"*:143\"]\npop3s = []",
            "F:7: listen.imap needs the role \"proxy\": set imap = [], or add \"proxy\" to roles",
        ),
        (
            "[\"frond\"]",
            CLUSTER,
            "F:1: roles: \"frond\" is not one of \"front\", \"proxy\", \"store\"; did you mean \"front\"?",
        ),
        (
            "[]",
            CLUSTER,
            "F:1: roles: a node needs at least one role; omit the key to enable all roles",
        ),
    ] {
        assert_eq!(said(roles, rest), expected, "{roles}");
    }
}

#[test]
fn unusable_zone_and_advertised_address_are_refused() {
    let text = |key: &str, value: &str| format!("{LEAST}{CLUSTER}\n{key} = \"{value}\"");
    for (key, value) in [
        ("zone", "rack 1"),
        ("zone", "Zürich"),
        ("zone", &"z".repeat(64)),
        ("advertise", "0.0.0.0:7424"),
        ("advertise", "[::]:7424"),
    ] {
        let found = problems(&text(key, value));
        assert!(found.contains(&format!("cluster.{key} must be")), "{found}");
    }
    assert!(parse(&text("zone", "EU/rack_1.a-b")).is_ok());
}

#[test]
fn certificates_are_whole_and_there() {
    let host = "hostname = \"m.test\"\n";
    assert_eq!(
        problems(&format!("{host}[[tls.certificate]]\nchain = \"a.pem\"\n")),
        "F:2: tls.certificate: key is missing\nF: listen.submissions needs a certificate: add \
         [acme] to obtain one, add [[tls.certificate]] with chain and key, or set submissions = \
         [] to disable the listener"
    );
    let without = "[listen]\nsubmission = []\nsubmissions = []\nimap = []\nimaps = []\npop3 = []\npop3s = []\n";
    assert!(parse(&format!("{host}{without}")).is_ok());
    let starttls = "[listen]\nsubmissions = []\nimaps = []\npop3s = []\n\nimap = [\"127.0.0.1:143\"]\n\
                    submission = []\npop3 = []\n";
    assert_eq!(
        problems(&format!("{host}{starttls}")),
        "F:7: listen.imap needs a certificate, because passwords are not accepted without TLS: \
         add [acme] to obtain one, add [[tls.certificate]] with chain and key, or set imap = [] \
         to disable the listener"
    );
    let plaintext = "[login]\nplaintext = true\n";
    assert!(parse(&format!("{host}{starttls}{plaintext}")).is_ok());
    assert_eq!(
        problems(&format!("{host}[listen]\nimaps = [\"*:993\"]\nsubmissions = []\n")),
        "F:3: listen.imaps needs a certificate: add [acme] to obtain one, add [[tls.certificate]] \
         with chain and key, or set imaps = [] to disable the listener"
    );
    assert_eq!(
        problems(&format!("{host}[tls]\ncertificate = \"a.pem\"\n{without}")),
        "F:3: tls.certificate is a list of tables: write [[tls.certificate]]"
    );
}

#[test]
fn relative_paths_start_at_the_file() {
    let config = parse(LEAST).unwrap();
    assert_eq!(config.tls.certificate[0].chain, Path::new("/etc/mailrook/a.pem"));
    assert_eq!(config.admin.socket, Path::new("/var/lib/mailrook/admin.sock"));
}

#[test]
fn syntax_errors_have_a_line() {
    let said = problems("hostname = \"m.test\"\n[smtp\n");
    assert!(said.starts_with("F:2: "), "{said}");
    assert!(!said.contains("panicked") && said.lines().count() == 1, "{said}");
    assert!(problems("a = 1\na = 2\n").contains("F:2: "));
}

#[test]
fn a_file_of_another_kind_is_bounded() {
    let many: String = (0..1000).map(|n| format!("key{n} = 1\n")).collect();
    let said = problems(&many);
    assert_eq!(said.lines().count(), 31);
    assert!(said.contains("more problems"));
    // The largest file: neither lines nor names are counted over and over.
    let keys: String = (0..60_000).map(|n| format!("k{n} = 1\n")).collect();
    // Each key is compared with the valid names of its table, of which the top level has many.
    let is_long = std::env::var_os("MAILROOK_LONG").is_some();
    let huge = if is_long { keys } else { format!("[log]\n{keys}") };
    // Time of the processor, as other programs may hold this one up.
    let used = || clock_gettime(ClockId::ThreadCPUTime).tv_sec;
    let begin = used();
    assert!(problems(&huge).contains("more problems"));
    assert!(used() - begin < 60);
    for garbage in
        ["\0\0\0", "\u{feff}[", "[[[[", "= = =", &"[a.".repeat(10_000), &"[".repeat(100_000)]
    {
        assert!(parse(garbage).is_err());
    }
}

#[test]
fn a_file_that_is_too_large_is_refused_and_not_cut() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("mailrook.toml");
    let comments = "# nothing\n".repeat(source::FILE_BYTES_MAX as usize / 10 + 1);
    fs::write(&path, comments).unwrap();
    let error = Config::load(&path).unwrap_err().to_string();
    assert!(error.contains("more than 1048576 bytes"), "{error}");
}

/// Checks that admin commands find the server whatever else is wrong, and never another server.
#[test]
fn a_mistake_elsewhere_hides_no_socket() {
    let find =
        |text: &str| AdminSocketConfig::from_text(text, Path::new(FILE), &Environment::default());
    let found = find(LEAST).unwrap();
    assert_eq!((found.path, found.problems), ("/var/lib/mailrook/admin.sock".into(), None));
    for (text, socket) in [
        ("data_dir = \"/srv/mail\"\n[smpt]\n", "/srv/mail/admin.sock"),
        ("data_dir = \"/srv/mail\"\n[log]\nlevel = info\n", "/srv/mail/admin.sock"),
        ("hostname = \"m\ndata_dir = \"/srv/mail\"\n", "/srv/mail/admin.sock"),
        ("data_dir = \"/srv/mail\"\n[smtp]\n[smtp]\n[admin]\nsocket = \"/run/a\"\n", "/run/a"),
        ("data_dir = /srv/mail\n", "/srv/mail/admin.sock"),
        ("[smtp]\nrecipients_max = 1\n", "/var/lib/mailrook/admin.sock"),
    ] {
        let found = find(text).unwrap();
        assert_eq!(found.path, Path::new(socket), "{text}");
        assert!(found.problems.is_some(), "{text}");
    }
    for text in [
        "data_dri = \"/srv/mail\"\n",
        "data_dir = 5\n",
        "data_dir = \"/srv/mail\"\n[admin]\nsoket = \"/run/a\"\n",
        "[smtp]\nsocket = \"/run/a\"\n",
    ] {
        assert!(find(text).is_err(), "{text}");
    }
}

#[test]
fn a_name_that_nobody_can_look_up_is_doubted() {
    for (name, is_doubted) in
        [("mail.example.org", false), ("mail", true), ("localhost", true), ("192.0.2.1", true)]
    {
        let config = parse(&LEAST.replace("mail.example.org", name)).unwrap();
        assert_eq!(config.warnings().is_empty(), !is_doubted, "{name}");
    }
}

#[test]
fn common_spellings_are_accepted() {
    for (table, key, common, own) in [
        ("filter", "dmarc", "honor", "honour"),
        ("filter", "dmarc", "reject", "refuse"),
        ("smtp", "bare_newlines", "normalize", "normalise"),
        ("smtp", "message_size_max", "20M", "20MiB"),
        ("log", "level", "INFO", "info"),
        ("log", "level", "Warning", "warn"),
        ("backup", "at", "1:00", "01:00"),
        ("backup", "keep", "2w", "14d"),
    ] {
        let with = |value| testing::parse(&format!("[{table}]\n{key} = \"{value}\"\n")).unwrap();
        assert_eq!(with(common), with(own), "{common}");
    }
}

#[test]
fn settings_that_trust_strangers_get_a_warning() {
    let warnings = |tables: &str| {
        let text = format!(
            "hostname = \"m.test\"\n{tables}\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n"
        );
        Config::parse(&text, Path::new(FILE)).unwrap().warnings()
    };
    for (table, key, open, closed) in [
        ("listen", "lmtp", "*:24", "10.0.0.1:24"),
        ("listen", "lmtp", "0.0.0.0:24", "unix:/run/lmtp"),
        ("login", "trusted", "::/0", "192.0.2.0/24"),
        ("connections", "proxies", "0.0.0.0/0", "192.0.2.8"),
        ("connections", "http_proxies", "0.0.0.0/0", "192.0.2.8"),
    ] {
        let with = |value| warnings(&format!("[{table}]\n{key} = [\"{value}\"]"));
        let found = with(open);
        assert!(found.len() == 1 && found[0].starts_with(&format!("{table}.{key}")), "{found:?}");
        assert_eq!(with(closed), Vec::<String>::new());
    }
}

#[test]
fn another_encoding_is_named_with_its_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("mailrook.toml");
    let load = |bytes: &[u8]| {
        fs::write(&path, bytes).unwrap();
        Config::load(&path).map_err(|error| error.to_string())
    };
    let error = load(b"hostname = \"m.test\"\n# B\xfcro\n").unwrap_err();
    assert!(error.contains("line 2: the text is not UTF-8; save the file as UTF-8"), "{error}");
    let utf16: Vec<u8> =
        format!("\u{feff}{LEAST}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(load(&utf16).unwrap(), load(LEAST.as_bytes()).unwrap());
    assert_eq!(
        load(format!("\u{feff}{LEAST}").as_bytes()).unwrap(),
        load(LEAST.as_bytes()).unwrap()
    );
}

#[test]
fn a_witness_serves_no_clients() {
    let witness = format!("{CLUSTER}witness = true\n");
    let config = parse(&format!("hostname = \"m.test\"\n{witness}")).unwrap();
    assert_eq!(config.roles, [NodeRole::Store]);
    assert!(config.listen.smtp.is_empty() && config.listen.imaps.is_empty());
    for (text, expected) in [
        (format!("roles = [\"store\", \"proxy\"]\n{witness}"), "remove roles"),
        (format!("[listen]\nhttps = [\"*:443\"]\n{witness}"), "remove listen.https"),
        ("[cluster]\nwitness = true\n".to_owned(), "set cluster.listen"),
    ] {
        let said = problems(&format!("hostname = \"m.test\"\n{text}"));
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn proxy_protocol_applies_to_the_chosen_listeners() {
    let text = format!("{LEAST}[connections]\nproxies = ['10.0.0.8']\n");
    let all = parse(&text).unwrap();
    let one = parse(&format!("{text}proxy_listeners = ['smtp']")).unwrap();
    let names = all.listen.services().map(|(name, _)| name);
    for name in names.into_iter().chain(["console"]) {
        let expects_header = |config: &Config| !config.connections.proxies_of(name).is_empty();
        assert_eq!(expects_header(&all), !["http", "web"].contains(&name));
        assert_eq!(expects_header(&one), name == "smtp");
    }
    assert!(problems(&format!("{text}proxy_listeners = ['smpt']")).contains("not one of smtp, "));
    assert!(problems(&format!("{text}[listen]\nweb = ['*:8080']")).contains("http_proxies = "));
}

#[test]
fn console_mistakes_are_named() {
    for (key, said) in [
        ("listen_tls = [\"*:8443\"]", "listen_tls needs a certificate"),
        ("listen_tls = [\"*:8025\"]", "listen_tls: *:8025 conflicts"),
        ("listen_tls = [\"unix:/a\"]", "listen_tls accepts only TCP"),
        ("single_sign_on_url = \"https://m.test\"", "[oauth.webmail]"),
    ] {
        let found = problems(&format!("hostname = \"m.test\"\n[admin]\n{key}\n"));
        assert!(found.contains(said), "{found}");
    }
}

/// Docker and Podman kill a container 10 seconds after SIGTERM, and the store closes last.
#[test]
fn default_drain_leaves_half_of_a_containers_grace_period() {
    let config = parse(LEAST).unwrap();
    let drain = config.cluster.stop_pause.0 + config.connections.drain_timeout.0;
    assert!(drain <= Duration::from_secs(5));
}
