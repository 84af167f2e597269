//! `mailrook apply` and `--if-missing`, as start scripts use them.

use std::fs;

use crate::{
    by_hand::Machines,
    harness::{Session, failing_dns, wait},
};

const SITE: &str = "\
[[alias]]
address = 'team@a.test'
targets = ['Ann@a.test']
[[account]]
address = 'ann@a.test'
name = 'Ann Berg'
password_file = 'ann.password'
[[domain]]
name = 'A.test'
dkim = false
quota = '1GB'
[[rule]]
sender = 'spam.test'
action = 'Reject'
";

#[test]
fn start_script_can_run_early_concurrently_and_again() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("site.toml");
    let file = path.to_str().unwrap();
    fs::write(file, SITE).unwrap();
    fs::write(folder.path().join("ann.password"), "tall green ladder\n").unwrap();
    let mut machines = Machines::new(1);
    machines.nodes[0].configure(&failing_dns());
    let runs = [(); 3].map(|()| machines.nodes[0].begin(&["apply", file, "--wait", "2m"]));
    machines.start(1);
    assert_eq!(runs.map(|mut run| wait(&mut run)), [Some(0); 3]);

    let node = &machines.nodes[0];
    let json = |line: &str| {
        let words = line.split(' ').map(|word| if word == "FILE" { file } else { word });
        node.json(&Vec::from_iter(words.chain(["--json"]))).unwrap()
    };
    // Unknown recipients were deferred during the runs, and no longer are.
    assert!(node.log().contains("apply-mark"));
    node.until_ready();
    let (mut smtp, _) = Session::open(node.port("smtp"));
    smtp.ask("EHLO client.test");
    smtp.ask("MAIL FROM:<>");
    let reply = smtp.ask("RCPT TO:<zoe@a.test>");
    assert!(reply.starts_with("550 "), "{reply}");
    assert_eq!(json("apply FILE")["changed"], false);
    assert_eq!(json("account show ann@a.test")["account"]["passwords"], 1);

    let more = format!("{SITE}[[account]]\naddress = 'bob@a.test'\n");
    fs::write(file, more.replace("Ann@", "nobody@")).unwrap();
    let (code, _, error) = node.run(&["apply", file]);
    assert!(code == 1 && error.contains("line 3: "), "{error}");
    fs::write(file, more).unwrap();
    assert_eq!(json("apply FILE --dry-run")["changes"][0]["line"], 15);

    for line in [
        "account add bob@a.test --generate --if-missing",
        "account password add bob@a.test phone --app --if-missing",
        "account send-as add bob@a.test ann@a.test --if-missing",
        "admin token add ci --role site --if-missing",
        "alias add team@a.test bob@a.test --if-missing",
        "domain dkim create a.test --algorithm ed25519 --if-missing",
        "domain add b.test",
        "rule add --sender junk.test --action junk",
        "share add ann@a.test bob@a.test read --mailbox INBOX",
    ] {
        assert_eq!(json(line)["changed"], true, "{line}");
        assert_eq!(json(line)["changed"], false, "{line}");
    }
    assert_eq!(node.run(&["account", "add", "bob@a.test", "--generate"]).0, 1);
    assert_eq!(node.run(&["admin", "token", "add", "ci", "--role", "site"]).0, 1);
    let taken = ["account", "add", "team@a.test", "--no-password", "--if-missing"];
    assert_eq!(node.run(&taken).0, 1);
}
