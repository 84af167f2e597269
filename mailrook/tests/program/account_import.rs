//! Accounts from another server, imported and then used.

use std::{fs, time::Duration};

use mailrook_store_api::meta::{ALIAS_DEPTH_MAX, ALIAS_EXPANSION_MAX, ALIAS_TARGETS_MAX};
use mailrook_test_wait::wait_until;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::harness::{Dev, Session, files_below};

const SAMPLES: &str = include_str!("../../../accounts/hashes/src/dovecot-passwd");
const PASSWORD: &str = "sample-pässword";

/// Imports `text`, and returns the exit status and the report.
fn import(dev: &Dev, text: &str, options: &[&str]) -> (i32, Value) {
    let arguments = [&["account", "import", "-", "--json"], options].concat();
    let (code, report, said) = dev.admin_with_input(&arguments, text);
    assert!(!format!("{report}{said}").contains(['$', 'ä']), "{report}");
    (code, serde_json::from_str(&report).expect(&said))
}

fn results(report: &Value) -> String {
    let items = report["items"].as_array().unwrap().iter();
    let results: Vec<&str> = items.map(|item| item["result"].as_str().unwrap()).collect();
    results.join(" ")
}

fn json_of(dev: &Dev, arguments: &[&str]) -> Value {
    let (_, printed, said) = dev.admin(&[arguments, &["--json"]].concat());
    serde_json::from_str(&printed).expect(&said)
}

fn logs_in(dev: &Dev, user: &str, password: &str) -> bool {
    let (mut imap, _) = Session::open(dev.port("imap"));
    let login = format!("LOGIN {user} {{{}+}}\r\n{password}", password.len());
    imap.tagged("a", &login).contains("a OK")
}

#[test]
fn imported_password_hashes_log_in_and_reimport_keeps_later_changes() {
    let dev = Dev::start(&["--plaintext"], &[]);
    let account = |user: &str| json_of(&dev, &["account", "show", user])["account"].clone();
    let offers_scram = || {
        let (mut imap, _) = Session::open(dev.port("imap"));
        imap.tagged("a", "CAPABILITY").contains("AUTH=SCRAM")
    };
    let (code, report) = import(&dev, SAMPLES, &["--dry-run"]);
    assert_eq!((code, &report["counts"]["added"]), (0, &json!(44)));
    assert!(offers_scram());

    let (code, report) = import(&dev, &format!("a@elsewhere.test\n{SAMPLES}"), &[]);
    assert_eq!((code, &report["counts"]["added"]), (1, &json!(44)));
    assert!(!report.to_string().contains("login.scram"), "{report}");
    // Nobody has used SCRAM, so the imported hashes turn it off.
    wait_until(Duration::from_secs(30), "the end of SCRAM", || !offers_scram()).unwrap();
    assert_eq!(report["items"][0]["result"], "failed");
    let with_fields = account("with-fields@example.test");
    assert_eq!(with_fields["quota_bytes"], 2u64 << 30);
    assert_eq!(with_fields["enabled"], false);
    assert_eq!(with_fields["imported_password"], "SSHA hash");

    for user in ["yescrypt", "digest-md5", "plain"] {
        let user = format!("{user}@example.test");
        assert!(logs_in(&dev, &user, PASSWORD), "{user}");
        assert_eq!(account(&user)["imported_password"], Value::Null);
    }
    assert!(!logs_in(&dev, "with-fields@example.test", PASSWORD));
    assert_eq!(dev.admin(&["account", "disable", "sha@example.test"]).0, 0);
    let (code, report) = import(&dev, SAMPLES, &[]);
    assert_eq!((code, &report["counts"]["unchanged"]), (0, &json!(44)));
    assert_eq!(account("sha@example.test")["enabled"], false);

    let changed = "plain@example.test:{PLAIN}other\nssha@example.test:{PLAIN}other\n";
    assert_eq!(results(&import(&dev, changed, &[]).1), "unchanged updated");
    assert!(logs_in(&dev, "plain@example.test", PASSWORD));
    assert!(logs_in(&dev, "ssha@example.test", "other"));
    for file in files_below(dev.config().parent().unwrap()) {
        let content = fs::read(&file).unwrap_or_default();
        let content = String::from_utf8_lossy(&content);
        assert!(!content.contains(PASSWORD), "{}", file.display());
    }
    assert_eq!(dev.end(Signal::TERM), Some(0));
}

#[test]
fn imported_alias_csv_creates_aliases_forwarding_and_catch_all() {
    let dev = Dev::start(&[], &[]);
    let accounts = "address,aliases\nann@example.test,info\nbob@example.test,ann\n";
    let (code, report) = import(&dev, accounts, &[]);
    assert_eq!((code, &*results(&report)), (1, "added added added failed"));

    let aliases = "address,goto\n\
                   all@example.test,\"team@example.test,gone@example.test\"\n\
                   team@example.test,\"ann@example.test,bob@example.test\"\n\
                   ann@example.test,ann@example.test\n\
                   bob@example.test,\"bob@example.test,ann@example.test\"\n";
    for (options, expected) in [
        (&["--dry-run"][..], "failed added unchanged added"),
        (&[], "failed added unchanged added"),
        (&[], "failed unchanged unchanged unchanged"),
    ] {
        let (code, report) = import(&dev, aliases, options);
        assert_eq!((code, &*results(&report)), (1, expected), "{report}");
    }
    let list = json_of(&dev, &["alias", "list"]);
    let all = json!({"alias": "all@example.test", "targets": ["team@example.test"]});
    assert!(list.as_array().unwrap().contains(&all), "{list}");
    let bob = json_of(&dev, &["account", "forward", "show", "bob@example.test"]);
    let forwarding = json!({"targets": ["ann@example.test"], "keep_copy": true});
    assert_eq!(bob["forwarding"], forwarding);

    for expected in ["added", "unchanged"] {
        let (code, report) = import(&dev, "address,goto\n@example.test,team\n", &[]);
        assert_eq!((code, &*results(&report)), (0, expected));
    }
    assert_eq!(dev.end(Signal::TERM), Some(0));
}

#[test]
fn account_with_allow_nets_is_disabled_and_its_forwarding_suspended() {
    let dev = Dev::start(&[], &[]);
    let (code, report) = import(&dev, "ann@example.test:::::::allow_nets=192.0.2.1\n", &[]);
    assert_eq!((code, &report["items"][0]["disabled"]), (0, &json!(true)));
    assert!(report["items"][0]["notes"].to_string().contains("allow_nets"));
    for options in [&["--dry-run"][..], &[]] {
        let (code, report) =
            import(&dev, "address,goto\nann@example.test,ann@remote.test\n", options);
        assert!(code == 0 && report.to_string().contains("suspended"), "{report}");
    }
    let shown = json_of(&dev, &["account", "forward", "show", "ann@example.test"]);
    assert!(shown.to_string().contains("is disabled"), "{shown}");
    let set = "account forward set --suspend-if-disabled ann@example.test home@remote.test";
    let shown = json_of(&dev, &Vec::from_iter(set.split(' ')));
    assert!(shown.to_string().contains("is disabled"), "{shown}");
    assert_eq!(dev.end(Signal::TERM), Some(0));
}

/// Only the server knows the limits, the sender restrictions, and what earlier requests have added.
#[test]
fn a_dry_run_predicts_the_import_at_each_limit() {
    let dev = Dev::start(&[], &[]);
    json_of(&dev, &["domain", "add", "a.test"]);
    json_of(&dev, &["domain", "limit", "a.test", "--accounts", "1"]);
    for options in [&["--dry-run"][..], &[]] {
        let (_, report) = import(&dev, "ann@a.test\nbob@a.test\n", options);
        assert_eq!(results(&report), "added failed", "{report}");
    }

    // The storage limit is reached in the second request.
    json_of(&dev, &["domain", "add", "b.test"]);
    json_of(&dev, &["domain", "limit", "b.test", "--storage", "55000B"]);
    json_of(&dev, &["alias", "add", "board@a.test", "chair@remote.test"]);
    json_of(&dev, &["alias", "senders", "board@a.test", "chair@remote.test"]);
    let users = String::from_iter((0..60).map(|n| format!("u{n}@b.test,1000B\n")));
    for (table, failures) in [
        (format!("address,quota\n{users}"), 5),
        ("address,goto\nann@a.test,board@a.test\n".to_owned(), 1),
    ] {
        let (_, predicted) = import(&dev, &table, &["--dry-run"]);
        let (_, report) = import(&dev, &table, &[]);
        assert_eq!(predicted["items"], report["items"]);
        assert_eq!(report["counts"]["failed"], failures, "{report}");
    }

    let remote = |name: &str, count: usize| {
        Vec::from_iter((1..=count).map(|n| format!("{name}{n}@remote.test"))).join(" ")
    };
    // The expansion of `all` includes the aliases `all` and `big` themselves.
    let room = ALIAS_EXPANSION_MAX - ALIAS_TARGETS_MAX - 2;
    let mut table = format!(
        "address,goto\nbig@a.test,{}\nall@a.test,big {}\nann@a.test,{}\n",
        remote("u", ALIAS_TARGETS_MAX + 1),
        remote("v", room + 1),
        remote("w", 5),
    );
    for level in 0..ALIAS_DEPTH_MAX {
        table += &format!("l{level}@a.test,l{}\n", level + 1);
    }
    table += &format!("l{ALIAS_DEPTH_MAX}@a.test,ann\n");
    let (_, predicted) = import(&dev, &table, &["--dry-run"]);
    let (code, report) = import(&dev, &table, &[]);
    assert_eq!(predicted["items"], report["items"]);
    assert_eq!((code, &report["counts"]["failed"]), (1, &json!(4)));
    let expected = [
        format!("left out u{}@remote.test: ", ALIAS_TARGETS_MAX + 1),
        format!("left out v{}@remote.test: ", room + 1),
        "raise sieve.redirects_max to 5".to_owned(),
        "left out l1@a.test: ".to_owned(),
    ];
    for (item, note) in report["items"].as_array().unwrap().iter().zip(expected) {
        assert!(item["notes"].to_string().contains(&note), "{item}");
    }
    assert_eq!(dev.end(Signal::TERM), Some(0));
}
