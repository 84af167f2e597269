//! Every site has the same defaults, however it began.

use std::{fs, path::Path, process::Command};

use mailrook_test_wait::wait_until;
use serde_json::{Value, json};

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Dev, failing_dns, mailrook, outcome},
};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Tables that no kind of deployment needs to change, but for the keys in [`policy`].
const POLICY_TABLES: [&str; 12] = [
    "backup", "cold", "filter", "imap", "login", "pop3", "quota", "reports", "search", "sieve",
    "smtp", "web",
];

/// Selects the settings that must agree from the output of `config show`.
fn policy(shown: &Value) -> Value {
    let mut policy = json!({});
    for table in POLICY_TABLES {
        assert!(shown[table].is_object(), "{table}: {shown}");
        policy[table] = shown[table].clone();
    }
    // Test servers take passwords without TLS, and the cache's size follows the roles and memory.
    policy["login"]["plaintext"].take();
    policy["imap"]["body_cache"].take();
    policy
}

/// Reads the effective settings of a running cluster, which `json` asks.
fn effective(json: impl Fn(&[&str]) -> Result<Value, String>) -> Value {
    let rebalancing = wait_until(TIMEOUT, "automatic rebalancing", || {
        let status = json(&["status", "--json"])?;
        let rebalancing = status["cluster"]["auto_rebalance"].clone();
        rebalancing.is_object().then_some(rebalancing).ok_or(status.to_string())
    })
    .unwrap();
    json!({
        "policy": policy(&json(&["config", "show", "--json"]).unwrap()),
        "autoexpunge": json(&["autoexpunge", "list", "--json"]).unwrap(),
        "rate": rebalancing["bytes_per_second"],
        "adds_shards": rebalancing["adds_shards"],
    })
}

/// Starts a node on the data directory of release 0.4.0, which stores none of these settings.
fn start_released(node: &mut Node, data: &Path) {
    fs::create_dir(data).unwrap();
    let archive = format!("{REPOSITORY}/tests/data/released/a346120/store.tar.gz");
    let mut tar = Command::new("tar");
    assert!(
        tar.args(["--no-same-owner", "-xzf", &archive, "-C"]).arg(data).status().unwrap().success()
    );
    node.keeps_root = true;
    node.configure("[outgoing]\nsend = false\n");
    node.serve();
    node.until_started();
}

#[test]
fn new_upgraded_dev_and_compose_sites_have_the_same_defaults() {
    let mut machines = Machines::new(2);
    machines.nodes.iter().for_each(|node| node.configure(&failing_dns()));
    machines.start(1);
    let expected = effective(|command| machines.nodes[0].json(command));
    assert_eq!(expected["policy"]["imap"]["search_visible_text"], true);
    assert_eq!(expected["policy"]["login"]["admin_self_enrolment"], false);
    assert_eq!(expected["autoexpunge"][0]["keep_deleted_days"], 14);
    assert_eq!(expected["adds_shards"], true);
    machines.nodes[0].kill();

    let data = machines.data("n2");
    let upgraded = &mut machines.nodes[1];
    start_released(upgraded, &data);
    for opt_out in ["--keep-deleted none`", "--auto-rebalance off`", "cluster set --shards "] {
        upgraded.until_status(opt_out);
    }
    assert_eq!(upgraded.json(&["autoexpunge", "list", "--json"]).unwrap(), json!([]));
    upgraded.retry(&["cluster", "upgrade"]);
    assert_eq!(effective(|command| upgraded.json(command)), expected);
    upgraded.kill();

    let dev = Dev::start(&["--nodes", "3"], &[]);
    let ask_dev = |command: &[&str]| {
        let (_, printed, said) = dev.admin(command);
        serde_json::from_str(&printed).map_err(|_| said)
    };
    assert_eq!(effective(ask_dev), expected);
    drop(dev);

    // Compose starts a new site with these files.
    for file in ["server/config", "node/config", "trial"] {
        let mut command = mailrook(&["config", "show", "--json", "--config"]);
        command.arg(format!("{REPOSITORY}/deploy/compose/{file}/mailrook.toml"));
        command.env("MAILROOK__HOSTNAME", "node1.example.test");
        command.env("MAILROOK__DATA_DIR", machines.data("compose"));
        if file == "trial" {
            // Its mail comes from the bridge's gateway.
            command.env("MAILROOK__FILTER__ENABLED", "true");
        } else {
            command.env("MAILROOK__ACME__ACCEPT_TERMS", "true");
        }
        let (_, printed, said) = outcome(&command.output().unwrap());
        let shown = serde_json::from_str(&printed).expect(&said);
        assert_eq!(policy(&shown), expected["policy"], "{file}");
    }
}
