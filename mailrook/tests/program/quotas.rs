//! A default quota reaches existing, new and renamed accounts, and a full one is warned.

use mailrook_test_wait::wait_until;

use crate::{
    by_hand::{Machines, TIMEOUT},
    harness::{Session, failing_dns, http},
};

#[test]
fn default_quota_is_enforced_shown_and_warned_of() {
    let mut machines = Machines::new(1);
    machines.nodes[0].configure(&failing_dns());
    machines.start(1);
    let node = &machines.nodes[0];
    let run = |line: &str| node.run(&line.split(' ').collect::<Vec<_>>());
    let says = |line: &str, words: &str| {
        let said = node.done(&line.split(' ').collect::<Vec<_>>());
        assert!(said.contains(words), "{line}: {said}");
    };
    let send = |user: &str| {
        let (mut smtp, _) = Session::open(node.port("smtp"));
        smtp.ask("EHLO client.test");
        smtp.ask("MAIL FROM:<>");
        smtp.ask(&format!("RCPT TO:<{user}>"));
        smtp.ask("DATA");
        smtp.ask("Subject: hello\r\n\r\nA line.\r\n.")[..3].to_owned()
    };
    says("domain add a.test", "a.test");
    says("domain add b.test", "b.test");
    says("account add zoe@a.test --no-password", "can receive");
    assert_eq!(send("zoe@a.test"), "250");

    says("quota set --site 5G --messages 1", "1 account is over quota");
    assert_eq!(send("zoe@a.test"), "452");
    says("account show zoe@a.test", "1 (site default)");
    wait_until(TIMEOUT, "the warning and the metric", || {
        let (_, page) = http(node.port("http"), "/metrics");
        let is_counted = page.contains("mailrook_quota_accounts{state=\"full\"} 1");
        is_counted.then_some(()).ok_or(page)
    })
    .unwrap();
    says("account add bob@a.test --no-password", "can receive");
    let fullest = node.json(&["account", "list", "--fullest", "1", "--json"]);
    let fullest = fullest.unwrap();
    assert_eq!(fullest.as_array().unwrap().len(), 1);
    assert_eq!(fullest[0]["user"], "zoe@a.test");
    assert_eq!(fullest[0]["usage"]["messages"], 2);
    says("account list", "200%  1 message");
    says("account list --domain c.test", "not a local domain");
    let (_, advice, _) = run("doctor");
    assert!(advice.contains("nearly full: zoe@a.test"), "{advice}");
    assert!(!run("status").1.contains("zoe@a.test"));

    assert_eq!([send("bob@a.test"), send("bob@a.test")], ["250", "452"]);
    says("quota set --domain B.test --messages none", "unlimited");
    says("account rename bob@a.test bob@b.test", "bob@b.test");
    assert_eq!(send("bob@b.test"), "250");
    says("quota set --account zoe@a.test --messages none", "unlimited.");
    says("quota set --account zoe@a.test 1GB", "messages unlimited.");
    assert_eq!(send("zoe@a.test"), "250");
    says("quota set --account zoe@a.test --messages default", "1 (site");
    assert_eq!(send("zoe@a.test"), "452");
    says("quota show", "b.test");

    let (code, _, asked) = run("autoexpunge set --trash 30d");
    assert!(code == 2 && asked.contains("permanently"), "{asked}");
    says("autoexpunge set --trash 2w --yes", "Trash after 14 days");
    says("autoexpunge set --account zoe@a.test --trash off", "never");
    says("autoexpunge list", "zoe@a.test");
    says("autoexpunge set --junk never", "Keep deleted mail: 14 days");
    says("autoexpunge set --keep-deleted 30d", "Keep deleted mail: 30 days");
    says("autoexpunge set --other 1y --dry-run", "0 messages");
    for (option, question) in
        [("--keep-deleted none", "permanently"), ("--other 1y", "would expire")]
    {
        let (code, _, asked) = run(&format!("autoexpunge set {option}"));
        assert!(code == 2 && asked.contains(question), "{asked}");
    }
}
