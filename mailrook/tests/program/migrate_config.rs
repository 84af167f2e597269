//! `mailrook migrate config` on Debian's stock files with a small site added: a server accepts what
//! it prints. `mailrook migrate aliases` on an untidy site.

use std::{fs, path::Path, process::Command};

use mailrook_store_api::meta::DOMAIN_ALIASES_MAX;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    by_hand::Machines,
    harness::{Dev, failing_dns, mailrook, outcome},
};

const SITE: &str = "
myhostname = mail.a.test
relay_domains = office.test backup.test
transport_maps = hash:/etc/postfix/transport
virtual_mailbox_domains = a.test old.test
virtual_mailbox_maps = hash:/etc/postfix/boxes
virtual_alias_maps = hash:/etc/postfix/virtual
";

#[test]
#[ignore = "needs --system"]
fn script_migrated_from_debian_postfix_and_dovecot_config_runs_on_a_server() {
    let folder = tempfile::tempdir().unwrap();
    let dir = &folder.path().join("copy");
    fs::create_dir(dir).unwrap();
    let mut copy = Command::new("cp");
    copy.args(["-r", "/usr/share/dovecot/conf.d", "/usr/share/dovecot/dovecot.conf"]);
    copy.arg("/usr/share/postfix/master.cf.dist").arg(dir);
    assert!(copy.status().unwrap().success());
    fs::rename(dir.join("master.cf.dist"), dir.join("master.cf")).unwrap();
    let stock = fs::read_to_string("/usr/share/postfix/main.cf.debian").unwrap();
    for (name, text) in [
        ("main.cf", &*format!("{stock}{SITE}")),
        ("../aliases", "postmaster: root\n"),
        ("transport", "office.test smtp:[127.0.0.1]:1\n"),
        ("boxes", "ann@a.test ann/\nbob@a.test bob/\n"),
        (
            "virtual",
            "all@a.test o'team@a.test\no'team@a.test ann@a.test bob@a.test\n@a.test bob@a.test\n\
             @old.test @a.test\nboss@a.test ann@old.test\n",
        ),
        ("users", "ann@a.test:{PLAIN}a long secret::::::\n"),
        ("local.conf", "passdb {\n  driver = passwd-file\n  args = /etc/dovecot/users\n}\n"),
    ] {
        fs::write(dir.join(name), text).unwrap();
    }
    let path = dir.to_str().unwrap();
    let arguments = ["migrate", "config", "--postfix", path, "--dovecot", path];
    let (code, script, warning) = outcome(&mailrook(&arguments).output().unwrap());
    assert!(code == 0 && warning.contains("not translated"), "{warning}");
    assert!(script.contains("mail_location: copy the mail"), "{script}");
    assert!(!script.contains("not understood") && !script.contains("secret"), "{script}");

    let mut machines = Machines::new(1);
    machines.nodes[0].configure(&failing_dns());
    machines.start(1);
    let node = &machines.nodes[0];
    let programs = Path::new(env!("CARGO_BIN_EXE_mailrook")).parent().unwrap();
    let mut shell = Command::new("/bin/sh");
    shell.args(["-ec", &script]).current_dir(dir);
    shell.env("PATH", format!("{}:/usr/bin:/bin", programs.display()));
    let (code, _, said) = outcome(&shell.env("MAILROOK_CONFIG", node.config()).output().unwrap());
    assert_eq!(code, 0, "{said}\n{script}");
    assert!(node.done(&["alias", "list"]).contains("o'team@a.test"));
    assert!(node.done(&["domain", "alias", "list"]).contains("old.test"));
    let backends = node.done(&["backend", "list"]);
    assert!(backends.contains("backup MX for backup.test"), "{backends}");
    let settings = fs::read_to_string(dir.join("mailrook-migrated.toml")).unwrap();
    assert!(settings.contains("hostname = \"mail.a.test\""), "{settings}");
}

/// The translator has its own copy of the limit, because it does not depend on the store.
#[test]
fn migrated_config_adds_alias_domains_up_to_the_limit() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let entries: String =
        (0..=DOMAIN_ALIASES_MAX).map(|n| format!("d{n}.test x\n@d{n}.test @main.test\n")).collect();
    fs::write(dir.join("virtual"), format!("main.test x\n{entries}")).unwrap();
    let settings = "virtual_alias_maps = hash:/etc/postfix/virtual\n";
    fs::write(dir.join("main.cf"), settings).unwrap();
    let arguments = ["migrate", "config", "--postfix", dir.to_str().unwrap()];
    let (code, script, said) = outcome(&mailrook(&arguments).output().unwrap());
    assert_eq!(code, 0, "{said}");
    let added = script.matches("\nmailrook domain alias add ").count();
    assert_eq!(added, DOMAIN_ALIASES_MAX, "{script}");
}

#[test]
fn migrate_aliases_adds_what_it_can_and_names_the_rest() {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in [
        (
            "main.cf",
            "myhostname = mail.example.test\nmyorigin = $mydomain\nmydestination = localhost\n\
             virtual_mailbox_domains = example.test\nalias_maps = hash:/etc/postfix/aliases\n\
             virtual_alias_maps = hash:/etc/postfix/virtual\n",
        ),
        ("aliases", "root: ann\nticket: |/bin/ticket\n"),
        (
            "virtual",
            "old.test x\n@old.test @example.test\nshop.test x\n@shop.test sales@old.test\n\
             sales@example.test ann, gone, ben\nabuse@example.test root@localhost\n\
             ben@example.test ben, Ann <ben@remote.test>\nhelp@example.test ticket@localhost\n",
        ),
    ] {
        fs::write(folder.path().join(name), text).unwrap();
    }
    let dev = Dev::start(&[], &[]);
    let users = "ann@example.test\nben@example.test\n";
    assert_eq!(dev.admin_with_input(&["account", "import", "-"], users).0, 0);
    let run = |command: &[&str], status: i32| -> Value {
        let (code, printed, said) = dev.admin(&[command, &["--json"]].concat());
        assert_eq!(code, status, "{printed}{said}");
        serde_json::from_str(&printed).expect(&said)
    };
    let dir = folder.path().to_str().unwrap();
    let predicted = run(&["migrate", "aliases", "--postfix", dir, "--dry-run"], 1);
    let report = run(&["migrate", "aliases", "--postfix", dir], 1);
    let counts = json!({"added": 6, "updated": 0, "unchanged": 1, "skipped": 1, "failed": 2});
    assert_eq!([&predicted["counts"], &report["counts"]], [&counts; 2], "{report}");
    let note = "left out gone@example.test: no such account or alias";
    assert_eq!(report["items"][8]["notes"], json!([note]));
    assert_eq!(report["items"][9]["address"], "help@example.test");

    let targets = |alias: &str| run(&["alias", "show", alias], 0)["targets"].clone();
    assert_eq!(targets("abuse@example.test"), json!(["ann@example.test"]));
    assert_eq!(targets("sales@old.test"), json!(["ann@example.test", "ben@example.test"]));
    let ben = run(&["account", "forward", "show", "ben@example.test"], 0);
    assert_eq!(ben["forwarding"]["targets"], json!(["ben@remote.test"]));
    let grants = run(&["account", "send-as", "list", "ann@example.test"], 0);
    assert_eq!(grants[0]["address"], "sales@example.test");
    let again = run(&["migrate", "aliases", "--postfix", dir], 1);
    assert_eq!(again["counts"]["unchanged"], 7, "{again}");
    assert_eq!(dev.end(Signal::TERM), Some(0));
}

#[test]
fn unchecked_addresses_and_hidden_mailboxes_are_reported() {
    let dev = Dev::start(&[], &[]);
    let run = |command: &str, status: i32| {
        let (code, printed, said) = dev.admin(&Vec::from_iter(command.split(' ')));
        assert_eq!(code, status, "{command}: {printed}{said}");
        said
    };
    assert!(run("migrate check", 0).contains("no address was checked"));
    let (_, printed, _) = dev.admin(&["migrate", "check"]);
    assert!(printed.contains("The check passed."), "{printed}");

    // A back end that never answers.
    let old = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = old.local_addr().unwrap();
    run(&format!("backend add old --imap plaintext://{address}"), 0);
    let server = format!("plaintext://{address}");
    for (name, option, is_sent) in [("mta", "--smtp", false), ("mda", "--lmtp", true)] {
        let (code, printed, said) = dev.admin(&["backend", "add", name, option, &server]);
        assert_eq!((code, printed.contains("xclient")), (0, is_sent), "{printed}{said}");
    }
    run("domain add old.test", 0);
    assert!(!run("account add --no-password ann@old.test", 0).contains("back end"));
    run("backend assign old old.test", 0);
    let warning = run("account add --no-password ben@old.test", 0);
    let remedy = "backend assign old ben@old.test";
    assert!(warning.contains(remedy), "{warning}");
    run(remedy, 0);
    assert_eq!(dev.end(Signal::TERM), Some(0));
}
