//! Output and exit status of admin commands.

use std::{
    fs::{self, File, OpenOptions},
    io::Read,
    process::Stdio,
};

use serde_json::json;

use crate::{
    by_hand::Machines,
    harness::{Dev, failing_dns, mailrook, outcome, wait},
};

#[test]
fn exit_status_distinguishes_refusal_usage_error_and_unreachable_server() {
    let dev = Dev::start(&[], &[]);
    assert_eq!(
        dev.admin(&["domain", "add", "b.test"]),
        (
            0,
            "Mail for b.test is now accepted. DNS records to publish: mailrook domain dns b.test\n"
                .to_owned(),
            String::new()
        )
    );
    let refused = dev.admin(&["account", "add", "x@nowhere.test", "--generate"]);
    assert_eq!(
        refused,
        (1, String::new(), "mailrook: nowhere.test is not a local domain\n".to_owned())
    );
    let refused = dev.admin(&["account", "show", "x@b.test", "--json"]);
    assert_eq!(
        refused,
        (1, String::new(), "{\"error\":\"there is no account x@b.test\"}\n".to_owned())
    );
    let usage = dev.admin(&["account", "add", "x@b.test"]);
    assert_eq!(usage.0, 2, "{usage:?}");
    assert_eq!(dev.admin(&["acount"]).0, 2);
    let (code, said, _) = dev.admin(&["status"]);
    assert!(code == 0 && said.contains("ready") && said.contains("imaps"), "{said}");
    assert_eq!(
        dev.admin(&["account", "remove", "user1@example.test"]).0,
        2,
        "it must not ask nobody"
    );
    assert_eq!(dev.admin(&["account", "remove", "user1@example.test", "--yes"]).0, 0);

    // A configuration without a running server.
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("m.toml");
    let listen = "[listen]\nsubmission = []\nsubmissions = []\nimap = []\nimaps = []\npop3 = []\npop3s = []\n";
    fs::write(&file, format!("hostname = \"m.test\"\ndata_dir = \"data\"\n{listen}")).unwrap();
    let gone = outcome(&mailrook(&["status", "--config"]).arg(&file).output().unwrap());
    assert_eq!(gone.0, 3, "{gone:?}");
    assert!(gone.2.contains("is the server running?"), "{gone:?}");
}

#[test]
fn config_check_reports_errors_and_config_show_prints_defaults() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("m.toml");
    let (code, example, _) = outcome(&mailrook(&["config", "example"]).output().unwrap());
    assert!(code == 0 && example.contains("#message_size_max = \"50MB\""));
    fs::write(
        &file,
        "hostname = \"m.test\"\n[listen]\nimap = [\"*:143\"]\n[smtp]\nmesage_size_max = \"1MB\"\n",
    )
    .unwrap();
    let (code, _, said) = outcome(&mailrook(&["config", "check"]).arg(&file).output().unwrap());
    assert_eq!(code, 1);
    let wanted = format!(
        "{}:5: unknown key \"mesage_size_max\" in [smtp]; did you mean \"message_size_max\"?",
        file.display()
    );
    assert!(said.contains(&wanted), "{said}");
    // A valid file that names a missing certificate.
    fs::write(
        &file,
        "hostname = \"m.test\"\n[[tls.certificate]]\nchain = \"a.pem\"\nkey = \"a.key\"\n",
    )
    .unwrap();
    let (code, _, said) = outcome(&mailrook(&["config", "check"]).arg(&file).output().unwrap());
    assert!(code == 1 && said.contains("a.pem"), "{said}");
    let (code, shown, _) =
        outcome(&mailrook(&["config", "show", "--config"]).arg(&file).output().unwrap());
    assert!(code == 0 && shown.contains("recipients_max = 1000"), "{shown}");
    let (code, script, _) = outcome(&mailrook(&["completion", "bash"]).output().unwrap());
    assert!(code == 0 && script.contains("_mailrook"));
}

#[test]
fn config_check_warns_of_missing_user_and_of_ip_addresses_in_own_names() {
    let machines = Machines::new(1);
    let node = &machines.nodes[0];
    let warnings = || {
        let (code, _, said) = node.run(&["config", "check"]);
        assert_eq!(code, 0, "{said}");
        said
    };
    node.configure("[outgoing]\nown_names = [\"mx.example.test\", \"192.0.2.1\"]\n");
    let said = warnings();
    assert!(said.contains("has the IP address 192.0.2.1"), "{said}");
    assert!(!said.contains("mx.example.test"), "{said}");
    assert!(!said.contains("`user` is not set"), "{said}");

    let text = fs::read_to_string(node.config()).unwrap();
    fs::write(node.config(), text.replace("user = \"nobody\"\n", "")).unwrap();
    let (said, is_root) = (warnings(), rustix::process::geteuid().is_root());
    assert_eq!(said.contains("`user` is not set"), is_root, "{said}");
}

/// After a mistake in the file, an administrator must still be able to inspect the server and to
/// block a user.
#[test]
fn admin_commands_reach_the_server_despite_a_config_error() {
    let dev = Dev::start(&[], &[]);
    let file = dev.config();
    let right = fs::read_to_string(&file).unwrap();
    fs::write(&file, right.replace("[log]", "[smpt]\n[log]")).unwrap();
    let (code, _, warned) = dev.admin(&["account", "disable", "user1@example.test"]);
    assert_eq!(code, 0, "{warned}");
    assert!(warned.contains("did you mean \"smtp\"?"), "{warned}");
    assert!(dev.log().contains("account-disable"), "{}", dev.log());
    assert_eq!(dev.admin(&["reload"]).0, 1);
    fs::write(&file, right.replace("data_dir", "data_dri")).unwrap();
    assert_eq!(dev.admin(&["status"]).0, 1, "it could be another server");
    fs::write(&file, right).unwrap();
    let (code, said, warned) = dev.admin(&["status"]);
    assert!(code == 0 && warned.is_empty(), "{warned}");
    assert!(said.starts_with("mail.example.test: ready"), "{said}");
}

#[test]
fn failed_write_to_stdout_exits_with_status_1() {
    let full = || OpenOptions::new().write(true).open("/dev/full").unwrap();
    let example = mailrook(&["config", "example"]).stdout(full()).output();
    let (code, _, said) = outcome(&example.unwrap());
    assert_eq!(code, 1);
    assert!(said.contains("could not be written"), "{said}");
    let help = mailrook(&["--help"]).stdout(full()).output().unwrap();
    assert_eq!(outcome(&help).0, 1);

    // A reader that closed the pipe gets no repeated output.
    let dev = Dev::start(&[], &[]);
    let mut command = mailrook(&["status", "--watch", "--config"]);
    command.arg(dev.config()).stdout(Stdio::piped());
    let mut watching = command.spawn().unwrap();
    let mut first = [0; 10];
    let mut stdout = watching.stdout.take().unwrap();
    stdout.read_exact(&mut first).unwrap();
    drop(stdout);
    assert_eq!(wait(&mut watching), Some(0));
}

#[test]
fn unknown_argument_exits_with_status_2_in_the_usual_error_format() {
    let (code, _, said) = outcome(&mailrook(&["status", "--wach", "--json"]).output().unwrap());
    assert_eq!(code, 2);
    let said: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert!(said["error"].as_str().unwrap().contains("--wach"), "{said}");
    let (code, _, said) = outcome(&mailrook(&["acount"]).output().unwrap());
    assert!(code == 2 && said.starts_with("mailrook: "), "{said}");
}

/// A missing store may be on a disk that is not mounted.
#[test]
fn missing_store_fails_startup() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("m.toml");
    let services = ["smtp", "submission", "submissions", "imap", "imaps", "pop3", "pop3s", "http"];
    let listen: String = services.iter().map(|service| format!("{service} = []\n")).collect();
    let text = format!("hostname = \"m.test\"\ndata_dir = \"data\"\n[listen]\n{listen}");
    fs::write(&file, text).unwrap();
    let log = File::create(folder.path().join("log")).unwrap();
    let mut command = mailrook(&["serve", "--keep-root", "--config"]);
    let mut server = command.arg(&file).stderr(log).spawn().unwrap();
    assert_eq!(wait(&mut server), Some(1));
    let said = fs::read_to_string(folder.path().join("log")).unwrap();
    assert!(said.contains("is its disk mounted?"), "{said}");
    assert!(!folder.path().join("data/store/FORMAT").exists());
}

#[test]
fn domain_show_and_alias_show_describe_one_object() {
    let mut machines = Machines::new(1);
    machines.nodes[0].configure(&failing_dns());
    machines.start(1);
    let node = &machines.nodes[0];
    let done = |line: &str| node.done(&line.split(' ').collect::<Vec<_>>());
    done("domain add a.test");
    done("domain alias add b.test a.test");
    done("account add ann@a.test --no-password");
    done("alias add team@a.test ann@a.test");
    done("alias add team2@a.test team@a.test");
    done("domain catch-all a.test ann@a.test");

    let domain = node.json(&["domain", "show", "a.test", "--json"]).unwrap();
    assert_eq!(domain["domain"]["catch_all"], "ann@a.test");
    assert_eq!(domain["alias_domains"], json!(["b.test"]));
    assert_eq!((&domain["accounts"], &domain["aliases"]), (&json!(1), &json!(3)));
    let shown = done("domain show b.test");
    assert!(shown.contains("alias of          a.test"), "{shown}");
    assert!(shown.contains("catch-all         ann@a.test"), "{shown}");
    assert_eq!(done("alias show team@b.test"), done("alias show team@a.test"));
    for command in ["alias list", "sieve list"] {
        let listed = done(&format!("{command} --domain b.test"));
        let pointer = format!("{command} --domain a.test");
        assert!(listed.contains(&pointer), "{listed}");
    }
    done("quota set --domain a.test 5GB");
    assert_eq!(done("quota show --domain b.test"), done("quota show --domain a.test"));
    let refusal = node.refused(&["domain", "limit", "a.test", "--storage", "1GB"]);
    assert!(refusal.contains("above its storage limit"), "{refusal}");
    done("domain limit a.test --accounts 1 --storage 8GB");
    done("domain suspend a.test --reason unpaid");
    let usage = done("domain usage b.test");
    for text in ["1 (limit 1)", "5.0 GB (limit 8.0 GB)", "unpaid"] {
        assert!(usage.contains(text), "{usage}");
    }
    assert!(done("domain list").contains("SUSPENDED"));
    done("account forward set ann@a.test ann@far.test");
    let disabled = done("account disable ann@a.test");
    assert!(disabled.contains("remote targets get no mail"), "{disabled}");
    let shown = done("account show ann@a.test");
    let state = "no (disabled by the site; the domain is suspended)";
    assert!(shown.contains(state), "{shown}");
    assert!(done("account enable ann@a.test").contains("its domain is suspended"));
    done("account forward off ann@a.test");
    done("domain resume a.test");
    assert!(done("account enable ann@a.test").contains("sync --adopt ann@a.test"));
    done("domain limit a.test --accounts none --storage none");
    let refusal = node.refused(&["domain", "show", "c.test"]);
    assert!(refusal.contains("c.test is not a local domain"), "{refusal}");

    assert_eq!(
        done("alias show Team@a.test"),
        "alias             team@a.test\ntargets           ann@a.test\nsenders           anyone\n"
    );
    let refusal = node.refused(&["alias", "show", "ann@a.test"]);
    assert!(refusal.contains("there is no alias ann@a.test"), "{refusal}");
}

#[test]
fn share_commands_point_to_the_shares_of_single_mailboxes() {
    let mut machines = Machines::new(1);
    machines.nodes[0].configure(&failing_dns());
    machines.start(1);
    let node = &machines.nodes[0];
    let done = |line: &str| node.done(&line.split(' ').collect::<Vec<_>>());
    done("domain add a.test");
    done("account add ann@a.test --no-password");
    done("account add bob@a.test --no-password");
    let listed = done("share list --account ann@a.test");
    assert!(!listed.contains("--mailboxes"), "{listed}");

    done("share add ann@a.test bob@a.test read --mailbox INBOX");
    let listed = done("share list --account ann@a.test");
    assert!(listed.contains("--mailboxes"), "{listed}");
    let refusal = node.refused(&["share", "remove", "ann@a.test", "bob@a.test"]);
    assert!(refusal.contains("--mailbox \"INBOX\""), "{refusal}");
}
