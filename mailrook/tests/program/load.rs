//! Busy accounts: `cluster rebalance` puts them on different shards.

use serde_json::Value;

use crate::harness::{Dev, Session, http};

/// Requests of each busy account. They count as 6,000 per hour, and a shard with up to 3,600 counts as idle.
const REQUESTS: usize = 1_500;

fn ask(dev: &Dev, arguments: &[&str]) -> Value {
    let arguments = [arguments, &["--json"]].concat();
    let (code, printed, said) = dev.admin(&arguments);
    assert_eq!(code, 0, "{arguments:?}: {said}");
    serde_json::from_str(&printed).unwrap()
}

/// Makes an account send many requests at one of the nodes.
fn keep_busy(dev: &Dev, node: usize, account: &Value) {
    let (mut imap, _) = Session::open(dev.port_of(node, "imap"));
    let text = |field: &str| account[field].as_str().unwrap().to_owned();
    let login = format!("LOGIN {} {}", text("user"), text("password"));
    assert!(imap.tagged("l", &login).contains("l OK"));
    for _ in 0..REQUESTS {
        let said = imap.tagged("s", "STATUS INBOX (MESSAGES)");
        assert!(said.contains("s OK"), "{said}");
    }
}

#[test]
#[ignore = "needs --long"]
fn rebalance_moves_busy_accounts_to_separate_shards() {
    let dev = Dev::start(&["--plaintext", "--nodes", "3"], &[]);
    let accounts = dev.info["accounts"].as_array().unwrap();
    let (one, two) = (&accounts[0], &accounts[1]);
    let users: Vec<&str> = [one, two].map(|of| of["user"].as_str().unwrap()).to_vec();
    ask(&dev, &["cluster", "move", users[0], users[1], "--to", "shard:1"]);
    let plan = |dev: &Dev| ask(dev, &["cluster", "rebalance", "--dry-run"]);
    let moves = |plan: &Value| -> Vec<Value> {
        let all = plan["moves"].as_array().unwrap().iter();
        let ours = all.filter(|of| users.iter().any(|user| of["user"] == **user));
        ours.cloned().collect()
    };
    // The load of two nearly idle accounts justifies no move.
    let idle = plan(&dev);
    assert_eq!(moves(&idle), [] as [Value; 0], "{idle}");

    // The load counts at whichever node an account is connected.
    keep_busy(&dev, 0, one);
    keep_busy(&dev, 2, two);
    let busy = plan(&dev);
    let moved = moves(&busy);
    assert_eq!(moved.len(), 1, "{busy}");
    assert_eq!(moved[0]["from"], 1, "{busy}");
    let why = moved[0]["why"].as_str().unwrap();
    assert!(why.contains("times its share of load"), "{why}");
    assert_eq!(busy["unreached"], Value::Array(Vec::new()));
    let shard = |shard: u64| {
        let mut all = busy["shards"].as_array().unwrap().iter();
        all.find(|of| of["shard"] == shard).unwrap().clone()
    };
    let (from, to) = (shard(1), shard(moved[0]["to"].as_u64().unwrap()));
    let load = |of: &Value, field: &str| of[field].as_u64().unwrap();
    assert!(load(&from, "load") > load(&from, "load_after"), "{busy}");
    assert!(load(&to, "load") < load(&to, "load_after"), "{busy}");
    let (_, table, _) = dev.admin(&["cluster", "rebalance", "--dry-run"]);
    assert!(table.contains("LOAD/H") && table.contains(why), "{table}");
    let (_, figures) = http(dev.port_of(0, "http"), "/metrics");
    let counted = |line: &str| line.starts_with("mailrook_shard_load{shard=\"1\"} ");
    assert!(figures.lines().any(counted), "{figures}");

    // The load moves with the account, so that it stays there.
    ask(&dev, &["cluster", "rebalance"]);
    let after = plan(&dev);
    assert_eq!(moves(&after), [] as [Value; 0], "{after}");
}
