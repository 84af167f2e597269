//! Translations of whole configurations.

use std::{fs, process::Command};

use super::*;

mod addresses;
mod dovecot_versions;
mod homes;
mod neighbours;

const CERTIFICATE: &str = "smtpd_tls_cert_file = /c.pem\nsmtpd_tls_key_file = /k.pem\n";
const MASTER_CF: &str = "\
smtp       inet n - y - - smtpd
submission inet n - y - - smtpd
  -o syslog_name=postfix/submission
  -o content_filter=amavis:[127.0.0.1]:10024
127.0.0.1:10025 inet n - y - - smtpd
qmgr       unix n - n 300 1 qmgr
";

/// Translates files, by name and content, as the directory of each program that has its main file.
fn translate_files(files: &[(&str, &str)]) -> Translation {
    let etc = tempfile::tempdir().unwrap();
    let dir = etc.path().join("copy");
    fs::create_dir(&dir).unwrap();
    fs::write(etc.path().join("aliases"), "").unwrap();
    for (name, text) in files {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let having = |name| Some(dir.as_path()).filter(|dir| dir.join(name).exists());
    translate(having("main.cf"), having("dovecot.conf")).unwrap()
}

fn postfix(main_cf: &str, tables: &[(&str, &str)]) -> Translation {
    let main_cf = format!("myhostname = mail.example.org\nmydestination =\n{CERTIFICATE}{main_cf}");
    let master_cf = "smtp inet n - y - - smtpd\n";
    translate_files(&[&[("main.cf", &*main_cf), ("master.cf", master_cf)], tables].concat())
}

/// Returns the script's commands, except the `migrate aliases` that ends each translation of Postfix.
fn commands(translation: &Translation) -> Vec<String> {
    translation
        .script_commands
        .iter()
        .map(|words| words.join(" "))
        .filter(|command| !command.starts_with("migrate aliases "))
        .collect()
}

/// Returns the aliases and catch-alls, in the syntax of virtual(5).
fn aliases(translation: &Translation) -> Vec<String> {
    let site = &translation.site;
    let aliases = site.aliases.iter().map(|(address, targets)| {
        let targets = Vec::from_iter(targets.iter().map(ToString::to_string));
        format!("{address} {}", targets.join(" "))
    });
    let catch_alls = (site.catch_alls.iter()).map(|(domain, to)| format!("@{domain} {to}"));
    let mut lines = Vec::from_iter(aliases.chain(catch_alls));
    lines.sort();
    lines
}

fn noted(translation: &Translation) -> Vec<&str> {
    translation.not_translated.iter().map(|note| &*note.name).collect()
}

/// Asserts that the settings have these keys with these values.
fn assert_settings(translation: &Translation, expected: &str) {
    fn contains(actual: Option<&toml::Value>, expected: &toml::Value) -> bool {
        match expected.as_table() {
            Some(table) => (table.iter())
                .all(|(key, value)| contains(actual.and_then(|actual| actual.get(key)), value)),
            None => actual == Some(expected),
        }
    }
    let parse = |text: &str| toml::Value::Table(text.parse().unwrap());
    let actual = parse(&translation.settings);
    assert!(contains(Some(&actual), &parse(expected)), "{translation:#?}");
}

#[test]
fn parameters_become_settings_or_notes() {
    let main_cf = format!(
        "myhostname = wrong.example.org\nname = mail\nmyhostname = ${{name}}.example.org\n{CERTIFICATE}\
         # a comment\nmessage_size_limit =\n  20480000\nmaximal_queue_lifetime = 3\n\
         smtpd_recipient_limit = 5\ninet_protocols = ipv4\nrecipient_delimiter = -\nbiff = no\n\
         smtpd_milters = inet:localhost:11332, unix:opendkim/opendkim.sock\n\
         smtpd_recipient_restrictions = permit_mynetworks, reject_rbl_client zen.example.net,\n \
         check_policy_service unix:private/spf\nfrobnicate = yes\n"
    );
    let translation = translate_files(&[("main.cf", &main_cf), ("master.cf", MASTER_CF)]);
    assert_settings(
        &translation,
        r#"
        hostname = "mail.example.org"
        tls.certificate = [{ chain = "/c.pem", key = "/k.pem" }]
        listen = { smtp = ["0.0.0.0:25"], submission = ["0.0.0.0:587"], submissions = [] }
        smtp.message_size_max = "20480000B"
        outgoing = { expire_after = "3d", ipv6 = false }
        filter.list = [{ zone = "zen.example.net", points = 5.0, refuse = true }]
        [[hook]]
        kind = "milter"
        address = "localhost:11332"
        applies_to = ["inbound", "submission"]
        on_failure = "defer"
        "#,
    );
    let expected = [
        "smtpd_recipient_limit",
        "smtpd_milters",
        "smtpd_recipient_restrictions",
        "service submission",
        "service 127.0.0.1:10025",
        "name",
        "frobnicate",
    ];
    assert_eq!(noted(&translation), expected);
    assert!(translation.not_translated[6].location.ends_with("main.cf:17"));
    assert_eq!(translation.not_needed, ["biff"]);
}

#[test]
fn notes_have_the_kind_of_their_subject() {
    let main_cf = "smtpd_sender_login_maps = hash:/etc/postfix/logins\n\
                   smtpd_sender_restrictions = reject_sender_login_mismatch\nfrobnicate = yes\n";
    let notes = translate_files(&[
        ("main.cf", main_cf),
        ("master.cf", "smtp inet n - y - - smtpd\n"),
        ("logins", "info@a.test not..an..@..address\n"),
        ("dovecot.conf", "plugin {\n  sieve_global = /var/sieve\n}\n"),
    ])
    .not_translated;
    for (name, kind) in [
        ("info@a.test", NoteKind::SendAs),
        ("plugin/sieve_global", NoteKind::SiteScript),
        ("to complete", NoteKind::Generated),
        ("frobnicate", NoteKind::Other),
    ] {
        let note = notes.iter().find(|note| note.name == name);
        assert_eq!(note.map(|note| note.kind), Some(kind), "{name}: {notes:#?}");
    }
}

#[test]
fn untranslated_parameters_name_their_replacement() {
    for (line, advice) in [
        ("header_checks = pcre:/headers", "mailrook rule add"),
        ("smtpd_sender_restrictions = check_sender_access hash:/senders", "mailrook rule add"),
        ("sender_dependent_relayhost_maps = hash:/relays", "mailrook sending relay set"),
        ("masquerade_domains = example.org", "of = [\"senders\"]"),
        ("default_process_limit = 50", "connections.max"),
        ("virtual_alias_maps = regexp:/virtual", "list each entry"),
    ] {
        let notes = postfix(&format!("{line}\n"), &[]).not_translated;
        let note = notes.iter().find(|note| line.starts_with(&note.name));
        let has_advice = note.is_some_and(|note| note.reason.contains(advice));
        assert!(has_advice, "{line}: {notes:#?}");
    }
}

#[test]
fn tables_become_commands_in_a_workable_order() {
    let translation = postfix(
        "mydestination = $myhostname, localhost\nmyorigin = $mydomain\n\
         virtual_mailbox_domains = /etc/postfix/domains\n\
         virtual_mailbox_maps = hash:$config_directory/vmailbox\n\
         virtual_alias_maps = hash:/etc/postfix/virtual, proxy:mysql:/etc/postfix/sql.cf\n\
         alias_maps = hash:/etc/postfix/aliases\n",
        &[
            ("domains", "example.org\n"),
            ("vmailbox", "Ann@example.org ann/\nbob@example.org bob/\nx@other.test x/\n"),
            (
                "virtual",
                "example.net anything\nall@example.org team@example.org,\n  far@remote.test\n\
                 team@example.org ann, bob\nann@example.org ann@example.org ann@home.test\n\
                 bob@example.org bob@example.org\n@example.org ann\n@example.net @example.org\n",
            ),
            ("aliases", "root: ann@example.org\nnoc:root\nlist: \"|/usr/bin/list\"\n"),
        ],
    );
    let expected = [
        "domain add mail.example.org",
        "domain add example.org",
        "domain alias add example.net example.org",
        "account add --no-password ann@example.org",
        "account add --no-password bob@example.org",
    ];
    assert_eq!(commands(&translation), expected);
    let expected = [
        "@example.org ann@example.org",
        "all@example.org team@example.org far@remote.test",
        "ann@example.org ann@example.org ann@home.test",
        "noc@mail.example.org root@example.org",
        "root@mail.example.org ann@example.org",
        "team@example.org ann@example.org bob@example.org",
    ];
    assert_eq!(aliases(&translation), expected);
    assert_eq!(noted(&translation), ["virtual_alias_maps", "x@other.test", "list"]);
    assert_settings(&translation, r#"local.mail_to = "ann@example.org""#);
    assert!(!translation.settings.contains("rewrite"));
}

#[test]
fn transports_become_routes_and_back_ends_without_passwords() {
    let translation = postfix(
        "relayhost = [smtp.isp.test]:submission\nrelay_domains = office.test backup.test\n\
         smtp_sasl_password_maps = hash:/etc/postfix/sasl inline:{a=b:hunter2}\n\
         transport_maps = hash:/etc/postfix/transport\n",
        &[
            ("sasl", "[smtp.isp.test]:submission site:hunter2\nunused.test u:hunter2\n"),
            (
                "transport",
                "office.test relay:[10.0.0.7]\nceo@office.test lmtp:inet:vip.test:2003\n\
                 .lan.test smtp:gate.test\nfax.test pipe:\n",
            ),
        ],
    );
    let expected = [
        "domain add office.test",
        "domain add backup.test",
        "backend add --smtp 10.0.0.7:25 10.0.0.7-25",
        "backend add --lmtp vip.test:2003 vip.test-2003",
        "backend add --backup-mx backup.test backup.test",
        "backend assign 10.0.0.7-25 office.test",
        "backend assign vip.test-2003 ceo@office.test",
        "backend assign backup.test backup.test",
    ];
    assert_eq!(commands(&translation), expected);
    assert_settings(
        &translation,
        r#"[[outgoing.route]]
        domain = "*.lan.test"
        mx_of = "gate.test"
        [[outgoing.route]]
        domain = "*"
        host = "smtp.isp.test"
        port = 587
        user = "site"
        password_file = "/etc/mailrook/smtp.isp.test.password""#,
    );
    for name in ["fax.test", "unused.test", "relayhost", "[smtp.isp.test]:submission"] {
        assert!(noted(&translation).contains(&name), "{translation:#?}");
    }
    assert!(!translation.to_script().contains("hunter2"));
}

#[test]
fn routes_to_one_next_hop_share_its_login() {
    let translation = postfix(
        "relayhost = [isp.test]:587\nsmtp_sasl_password_maps = hash:/etc/postfix/sasl\n\
         transport_maps = hash:/etc/postfix/transport\n",
        &[("sasl", "[isp.test]:587 site:hunter2\n"), ("transport", "a.test smtp:[isp.test]:587\n")],
    );
    assert_eq!(translation.settings.matches("user = \"site\"").count(), 2);
}

#[test]
fn domain_aliases_that_the_server_would_refuse_get_a_note() {
    let translation = postfix(
        "virtual_alias_domains = main.test a.test own.test chain.test away.test\n\
         relay_domains = relayed.test\nvirtual_alias_maps = hash:/etc/postfix/virtual\n",
        &[(
            "virtual",
            "@a.test @main.test\n@own.test @main.test\ninfo@own.test ann@remote.test\n\
             @chain.test @a.test\n@away.test @remote.test\n@foreign.test @main.test\n\
             @relayed.test @main.test\n",
        )],
    );
    let mut added = commands(&translation);
    added.retain(|command| command.starts_with("domain alias add"));
    assert_eq!(added, ["domain alias add a.test main.test"]);
    let expected = [
        "relay_domains",
        "@own.test",
        "@chain.test",
        "@away.test",
        "@foreign.test",
        "@relayed.test",
    ];
    assert_eq!(noted(&translation), expected);
}

#[test]
fn an_alias_follows_its_target_in_an_alias_domain() {
    let translation = postfix(
        "virtual_alias_domains = a.test old.test\nvirtual_alias_maps = hash:/etc/postfix/virtual\n",
        &[(
            "virtual",
            "@old.test @a.test\nall@a.test team@old.test\nteam@a.test ann@remote.test\n",
        )],
    );
    let expected = ["all@a.test team@a.test", "team@a.test ann@remote.test"];
    assert_eq!(aliases(&translation), expected);
}

#[test]
fn alias_domains_beyond_the_limit_get_a_note() {
    let entries: String =
        (0..=50).map(|n| format!("d{n}.test x\n@d{n}.test @main.test\n")).collect();
    let translation = postfix(
        "virtual_alias_maps = hash:/etc/postfix/virtual\n",
        &[("virtual", &*format!("main.test x\n{entries}"))],
    );
    assert_eq!(noted(&translation), ["@d50.test"]);
}

#[test]
fn dovecot_includes_listeners_and_users_are_translated() {
    let translation = translate_files(&[
        (
            "dovecot.conf",
            "protocols = imap\n!include conf.d/*.conf\n!include_try local.conf\n!include gone.conf\n\
             doveadm_password = hunter2\n",
        ),
        (
            "conf.d/10-all.conf",
            "protocols = $protocols \\\n sieve # more\nlisten = 192.0.2.1\n\
             ssl_cert = </c.pem\nssl_key = </k.pem\nauth_mechanisms = plain cram-md5\n\
             service imap-login {\n  inet_listener imap {\n    port = 0\n  }\n}\n\
             passdb {\n  driver = passwd-file\n  args = /etc/dovecot/masters\n  master = yes\n}\n\
             passdb {\n  driver = passwd-file\n  args = scheme=SHA512-CRYPT /etc/dovecot/users\n}\n\
             namespace inbox {\n  mailbox Sent {\n    special_use = \\Sent\n  }\n}\n",
        ),
        ("users", "ann@example.org:$6$hunter2::::\n"),
        ("masters", "admin@example.org:{PLAIN}hunter2\n"),
        (
            "main.cf",
            "myhostname = mail.example.org\nmydestination =\n\
             virtual_mailbox_maps = hash:/etc/postfix/boxes\n",
        ),
        ("master.cf", ""),
        ("boxes", "ann@example.org ann/\n"),
    ]);
    assert_settings(
        &translation,
        r#"tls.certificate = [{ chain = "/c.pem", key = "/k.pem" }]
        listen = { imap = [], imaps = ["192.0.2.1:993"], pop3 = [], managesieve = ["192.0.2.1:4190"] }"#,
    );
    let commands = commands(&translation);
    let [domain, import] = &commands[..] else { panic!("{commands:?}") };
    assert_eq!(domain, "domain add example.org");
    assert!(
        import.starts_with("account import --scheme SHA512-CRYPT /") && import.ends_with("/users")
    );
    let expected = ["!include gone.conf", "passdb 1/driver", "auth_mechanisms", "doveadm_password"];
    assert_eq!(noted(&translation), expected);
    assert!(!translation.to_script().contains("hunter2"));
}

#[test]
fn cycles_and_missing_files_end_in_notes_or_errors() {
    let translation = translate_files(&[
        ("dovecot.conf", "!include dovecot.conf\n"),
        ("main.cf", "a = $a$a\nmyhostname = $a\nalias_maps = hash:/etc/postfix/gone\nstray\n"),
    ]);
    for name in ["!include dovecot.conf", "myhostname", "services", "alias_maps", "line"] {
        assert!(noted(&translation).contains(&name), "{name}: {translation:#?}");
    }
    assert_eq!(noted(&postfix("myhostname = vm\n", &[])), ["to complete"]);
    let empty = tempfile::tempdir().unwrap();
    assert!(translate(Some(empty.path()), None).unwrap_err().contains("main.cf"));
}

#[test]
fn script_passes_every_word_to_the_command_unchanged() {
    let translation = postfix(
        "virtual_mailbox_domains = a.test\nvirtual_mailbox_maps = hash:/etc/postfix/virtual\n\
         smtp_tls_CAfile = /$(id)/`id`\nodd\x0bname = 1\n",
        &[("virtual", "-o'neil`id`${HOME}&*@a.test OK\n")],
    );
    let dir = tempfile::tempdir().unwrap();
    let script = format!("mailrook() {{ printf '%s\\n' \"$@\"; }}\n{}", translation.to_script());
    let mut shell = Command::new("sh");
    let output = shell.args(["-ec", &script]).current_dir(&dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8(output.stdout).unwrap();
    let expected =
        "domain add a.test account add --no-password -- -o'neil`id`${home}&*@a.test migrate ";
    assert!(printed.replace('\n', " ").starts_with(expected), "{printed}");
    let written = fs::read_to_string(dir.path().join("mailrook-migrated.toml")).unwrap();
    assert_eq!(written, translation.settings);
}

#[test]
fn json_commands_list_each_alias_after_its_targets() {
    let translation = postfix(
        "virtual_alias_domains = a.test\nvirtual_alias_maps = hash:/etc/postfix/virtual\n",
        &[(
            "virtual",
            "@a.test all@a.test\nall@a.test team@a.test\nteam@a.test ann@a.test\n\
             ann@a.test ann@a.test ann@home.test\n",
        )],
    );
    let listed = Vec::from_iter(translation.commands.iter().map(|words| words.join(" ")));
    let expected = [
        "domain add a.test",
        "account add --no-password ann@a.test",
        "account forward set --suspend-if-disabled --keep-copy ann@a.test ann@home.test",
        "alias add team@a.test ann@a.test",
        "alias add all@a.test team@a.test",
        "domain catch-all a.test all@a.test",
    ];
    assert_eq!(listed, expected);
}

#[test]
fn script_runs_every_command_and_fails_if_one_did() {
    let script = postfix("virtual_alias_domains = a.test\n", &[]).to_script();
    let script = format!("mailrook() {{ echo $1; test $1 != domain; }}\n{script}");
    let dir = tempfile::tempdir().unwrap();
    let mut shell = Command::new("sh");
    let output = shell.args(["-c", &script]).current_dir(&dir).output();
    let output = output.unwrap();
    assert_eq!(output.stdout, b"domain\nmigrate\n");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_blocklist_that_only_warns_rejects_nothing() {
    let translation = postfix(
        "smtpd_client_restrictions = warn_if_reject reject_rbl_client a.test, reject_rbl_client b.test\n",
        &[],
    );
    assert_settings(
        &translation,
        r#"filter.list = [{ zone = "b.test", points = 5.0, refuse = true }]"#,
    );
    assert_eq!(noted(&translation), ["smtpd_client_restrictions"]);
}

#[test]
fn dkim_ports_inline_tables_and_shared_mailboxes_get_one_note_each() {
    let translation = postfix(
        "smtpd_milters = inet:localhost:8891\nvirtual_mailbox_domains = inline:{ b.test=1, c.test }, a.test\n\
         virtual_mailbox_maps = hash:/etc/postfix/boxes\n",
        &[("boxes", "a@a.test a/\nb@a.test a/\nc@a.test OK\nd@a.test OK\n")],
    );
    assert_eq!(noted(&translation), ["smtpd_milters", "virtual_mailbox_domains", "b@a.test"]);
}

#[test]
fn ldap_maps_and_databases_point_to_the_ldap_section() {
    let map = "virtual_alias_maps = proxy:ldap:/etc/postfix/ldap.cf\n";
    let passdb = "passdb {\n  driver = ldap\n  args = /etc/dovecot/ldap.conf\n}\n";
    for translation in [postfix(map, &[]), translate_files(&[("dovecot.conf", passdb)])] {
        let mut notes = translation.not_translated.iter();
        assert!(notes.any(|note| note.reason.contains("[ldap]")), "{translation:#?}");
    }
}

#[test]
fn accounts_of_a_live_migration_stay_on_the_back_end() {
    let mut translation = translate_files(&[
        (
            "main.cf",
            "virtual_mailbox_domains = a.test\nvirtual_mailbox_maps = hash:/etc/postfix/boxes\n",
        ),
        ("boxes", "ann@a.test ann/\n"),
        ("dovecot.conf", "passdb {\n  driver = passwd-file\n  args = /etc/dovecot/users\n}\n"),
        ("users", "bob@a.test:{PLAIN}a long secret::::::\n"),
    ]);
    translation.assign_accounts("old");
    for list in [&translation.commands, &translation.script_commands] {
        let text = list.concat().join(" ");
        assert!(text.contains("backend assign old ann@a.test"), "{text}");
        assert!(text.contains("import --backend old --scheme "), "{text}");
        assert!(!text.contains("account add"), "{text}");
    }
}
