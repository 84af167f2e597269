//! One command changes a setting on all nodes, without a restart.

use std::fs;
use std::process::Command;

use mailrook_tests::client::Smtp;
use mailrook_tests::harness::wait_until;
use mailrook_tests::ldap::{Slapd, SlapdOptions};
use mailrook_tests::outside::Dns;

use crate::ldap::site::{LOCAL, LONG, Site, people, settings};

const KEY: &str = "s3cr3t";

/// Runs `config` with `--yes`, checks its exit status, and returns all its output.
#[track_caller]
fn config(site: &Site, node: usize, line: &str, status: i32) -> String {
    let line = format!("config {line} --yes");
    let output = site.node.command_at(node, &Vec::from_iter(line.split(' '))).unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.code() == Some(status) && !text.contains(KEY), "{line}: {text}");
    text
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text}");
}

#[test]
#[ignore = "needs --system"]
fn size_limit_blocklist_and_ldap_filter_change_on_all_nodes() {
    let entries = &people(&["alice", "bob"]);
    let slapd = Slapd::start(SlapdOptions { entries, ..SlapdOptions::default() }).unwrap();
    let dns = Dns::start("127.0.0.1:0".parse().unwrap()).unwrap();
    dns.add(&format!("remote.test A 192.0.2.1\nremote.test.{KEY}.dbl.test A 127.0.0.2")).unwrap();
    let own = format!("[dns]\nservers = ['{}']\ndnssec = 'off'\n", dns.address().unwrap());
    let mut site =
        Site::start(3, &(own + "# No smtp_client entry.\n[smtp]\nrecipients_max = 500\n"));
    let file = site.node.data().join("fragment.toml");
    let filter = "[filter]\ngreylist = 'never'\ngreeting_pause = '0s'\n\
                  reject_threshold = 40.0\n";
    fs::write(&file, settings(&slapd, "openldap") + filter).unwrap();
    config(&site, 0, &format!("set --file {}", file.display()), 0);
    site.sync();
    site.deliver(1, LOCAL, "not listed yet").unwrap();

    site.node.kill_node(2).unwrap();
    let report = config(&site, 0, "set smtp.message_size_max 1MB", 0);
    let counts = [": applied", ": unreachable"].map(|result| report.matches(result).count());
    assert_eq!(counts, [2, 1], "{report}");
    let list = |key| format!("set filter.list [{{zone='{key}.dbl.test',of='domain',points=50.0}}]");
    config(&site, 1, &list(KEY), 0);
    assert_has(&config(&site, 0, &list("***"), 0), "unchanged");
    assert_has(&config(&site, 0, "set ldap.user_filter (uid=alice)", 0), "account disabled: 1");
    site.node.start_node(2).unwrap();
    wait_until(LONG, "the third node", || site.node.is_ready(2)).unwrap();
    for node in 0..3 {
        let mut smtp = Smtp::connect(site.ports(node).smtp).unwrap();
        smtp.command("MAIL FROM:<a@remote.test> SIZE=2000000").unwrap().expect(552).unwrap();
        // The client is on loopback, so its spam is deferred.
        let refusal = site.deliver(node, LOCAL, "listed").unwrap_err().to_string();
        assert_has(&refusal, "said 451");
        assert_has(&refusal, "spam");
        assert_eq!(site.json(node, "account sync --dry-run")["users"], 1);
    }
    site.json(2, "account sync --force");
    assert_eq!(site.enabled(), ["alice"]);

    let token = site.run("admin token add test --role site");
    let shown = site.json(0, "config show");
    let port = shown["admin"]["listen_tls"][0].as_str().unwrap().replace("127.0.0.1", "");
    let with_token = |operation: &str, body: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--json", body, "--oauth2-bearer", token.trim()]);
        curl.arg(format!("https://localhost{port}/v1/commands/settings/{operation}"));
        String::from_utf8(curl.arg("--cacert").arg(&site.node.info().ca).output().unwrap().stdout)
    };
    let replace = r#"{"revision": 1, "values": {}}"#;
    assert_has(&with_token("replace", replace).unwrap(), "only on a node's Unix socket");
    assert_has(&with_token("export", "{}").unwrap(), "only on a node's Unix socket");
    assert_has(&with_token("list", "{}").unwrap(), "***.dbl.test");
    assert_eq!(shown["origins"]["filter.list"], "cluster");
    assert_eq!(shown["origins"]["smtp.recipients_max"], "file");

    config(&site, 1, "adopt", 0);
    let report = config(&site, 0, "set smtp.recipients_max 200", 1);
    assert_eq!(report.matches("overrides smtp.recipients_max in /").count(), 2, "{report}");
    assert_has(&config(&site, 0, "adopt", 1), "smtp.recipients_max: 200 -> 500");
    assert_has(&site.run("config show"), "recipients_max = 500  # file");
    assert_eq!(site.json(1, "config show")["smtp"]["recipients_max"], 200);

    config(&site, 0, &list(&format!("{KEY}.")), 1);
    let audit = site.run("audit config");
    assert_has(&audit, "smtp.recipients_max: 500 -> 200");
    assert_has(&audit, "***.dbl.test");
    let log = fs::read_to_string(site.node.log()).unwrap();
    assert!(!format!("{audit}{log}{shown}").contains(KEY));

    (1..3).for_each(|node| site.node.kill_node(node).unwrap());
    assert_has(&site.run("config show"), "message_size_max = \"1MB\"  # cluster");
}
