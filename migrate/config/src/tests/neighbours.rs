//! Settings for the programs and servers around Postfix.

use super::{assert_settings, commands, noted, postfix};

#[test]
fn delimiter_and_lmtp_socket_become_commands() {
    let translation = postfix(
        "recipient_delimiter = -\nvirtual_mailbox_domains = a.test\n\
         transport_maps = hash:/etc/postfix/transport\n",
        &[(
            "transport",
            "help@a.test lmtp:unix:/run/rt/lmtp\na.test lmtp:unix:private/dovecot-lmtp\n",
        )],
    );
    let expected = [
        "domain delimiter -- -",
        "domain add a.test",
        "backend add --lmtp unix:/run/rt/lmtp run-rt-lmtp",
        "backend assign run-rt-lmtp help@a.test",
    ];
    assert_eq!(commands(&translation), expected);
}

#[test]
fn keys_that_opendkim_and_rspamd_sign_with_are_imported() {
    let rspamd = "../rspamd/local.d/dkim_signing.conf";
    let tables = "KeyTable /etc/keys\nSigningTable refile:/etc/signers\n";
    for signer in [
        ("../opendkim.conf", "Domain a.test\nSelector\ts # x\nKeyFile /etc/a.test.s\n"),
        ("../opendkim.conf", tables),
        (rspamd, "selector = \"s\";\npath = \"/etc/$domain.$selector\";\n"),
        (
            rspamd,
            "selector=x; path=/etc/none;\ndomain {\n a.test { selector: s; path: '/etc/a.test.s'; }\n}\n",
        ),
    ] {
        let files = [
            signer,
            ("../a.test.s", ""),
            ("../keys", "k %:s:/etc/%.s\nold a.test:o:/etc/a.test.s\ninline b.test:s:SECRET\n"),
            ("../signers", "*@a.test k\n*@b.test inline\n"),
        ];
        let translation = postfix("virtual_mailbox_domains = a.test b.test\n", &files);
        let all = commands(&translation);
        assert_eq!(all.len(), 3, "{translation:#?}");
        assert!(all[2].starts_with("domain dkim import --selector=s a.test /"));
        assert!(all[2].ends_with("/a.test.s") && !translation.to_script().contains("SECRET"));
    }
}

#[test]
fn cloned_transports_and_networks_become_routes_and_clients() {
    let translation = postfix(
        "relayhost = [relay.test]\nsmtp_destination_rate_delay = 2\nslow_destination_concurrency_limit = 3\n\
         mynetworks = 192.0.2.0/28 [::1]/128\ntransport_maps = hash:/etc/postfix/transport\n\
         sender_dependent_default_transport_maps = hash:/etc/postfix/senders\n",
        &[
            ("transport", "big.test slow:\n"),
            ("senders", "@news.test bulk:\n"),
            (
                "master.cf",
                "smtp inet n - y - - smtpd\nslow unix - - n - - smtp\nbulk unix - - n - - smtp\n  \
                 -o smtp_bind_address=192.0.2.9\n  -o smtp_helo_name=out.news.test\n",
            ),
        ],
    );
    assert_settings(
        &translation,
        r#"
        smtp_client = [
            { preset = "mta", networks = ["192.0.2.0/28"] },
            { preset = "mta", networks = ["::1/128"] },
        ]
        outgoing.route = [
            { domain = "big.test", mx_of = "big.test", connections = 3 },
            { domain = "*", host = "relay.test", rate = "1/2s" },
            { domain = "*", sender = "news.test", helo = "out.news.test", source_addresses = ["192.0.2.9"] },
        ]
        "#,
    );
    let excepted = postfix("mynetworks = !192.0.2.1 192.0.2.0/28\n", &[]);
    assert!(!excepted.settings.contains("smtp_client") && noted(&excepted).contains(&"mynetworks"));
}

#[test]
fn milter_at_the_socket_of_opendkim_is_left_out() {
    for (socket, milter, is_kept) in [
        ("inet:8892@localhost", "inet:127.0.0.1:8892", false),
        ("local:/var/spool/postfix/s/sock", "unix:s/sock", false),
        ("inet:8892@localhost", "inet:scanner.test:8892", true),
    ] {
        let conf = format!("Socket {socket}\n");
        let main = format!("smtpd_milters = {milter}\n");
        let translation = postfix(&main, &[("../opendkim.conf", conf.as_str())]);
        assert_eq!(translation.settings.contains("milter"), is_kept, "{milter}");
        assert_eq!(noted(&translation).contains(&"smtpd_milters"), !is_kept);
    }
}

#[test]
fn note_on_a_back_end_shows_how_to_do_without_tls() {
    let translation = postfix(
        "virtual_mailbox_domains = a.test\ntransport_maps = hash:/etc/postfix/transport\n",
        &[("transport", "list@a.test lmtp:[127.0.0.1]:8024\n")],
    );
    let mut notes = translation.not_translated.iter();
    assert!(notes.any(|note| note.reason.contains("--lmtp plaintext://127.0.0.1:8024")));
}
