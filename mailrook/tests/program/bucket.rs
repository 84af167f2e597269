//! Mail that goes to an S3-compatible store, and comes back from it.

#[path = "../../../backup/repository/tests/integration/support/seaweedfs.rs"]
mod seaweedfs;

use seaweedfs::SeaweedFs;

use crate::{
    by_hand::{Machines, Node},
    harness::Session,
};

const USER: &str = "alice@example.test";
const PASSWORD: &str = "correct horse";

/// Subjects in the inbox, with their UIDs.
fn letters(node: &Node) -> Vec<String> {
    let (mut imap, _) = Session::open(node.port("imap"));
    let login = imap.tagged("a", &format!("LOGIN {USER} \"{PASSWORD}\""));
    assert!(login.contains("a OK"), "{login}");
    imap.tagged("b", "SELECT INBOX");
    let fetched = imap.tagged("c", "UID FETCH 1:* (BODY.PEEK[HEADER.FIELDS (SUBJECT)])");
    let lines = fetched.lines();
    lines
        .filter(|line| line.contains("UID") || line.starts_with("Subject"))
        .map(str::to_owned)
        .collect()
}

#[test]
#[ignore = "needs --system"]
fn account_and_cluster_are_restored_from_an_s3_bucket() {
    let server = SeaweedFs::start();
    let login = |secret: &'static str| {
        [
            ("AWS_ENDPOINT_URL", server.endpoint.as_str()),
            ("AWS_ACCESS_KEY_ID", SeaweedFs::KEY),
            ("AWS_SECRET_ACCESS_KEY", secret),
        ]
    };
    let mut machines = Machines::new(2);
    let key = machines.data("backup.key").display().to_string();
    machines.nodes[0].done(&["cluster", "init"]);
    machines.nodes[0].serve();
    let first = &machines.nodes[0];
    first.until_ready();
    first.done(&["domain", "add", "example.test"]);
    let add = ["account", "add", USER, "--password-stdin"];
    assert_eq!(first.run_typing(&add, PASSWORD).0, 0);
    let (mut imap, _) = Session::open(first.port("imap"));
    imap.tagged("a", &format!("LOGIN {USER} \"{PASSWORD}\""));
    for number in 0..20 {
        let text = format!("Subject: letter {number}\r\n\r\n{number}");
        let stored = imap.tagged("b", &format!("APPEND INBOX {{{}+}}\r\n{text}", text.len()));
        assert!(stored.contains("b OK"), "{stored}");
    }
    let before = letters(first);
    assert_eq!(before.len(), 40);

    let say = |node: &Node, arguments: &[&str]| {
        let (code, printed, said) = node.run_with(arguments, &login(SeaweedFs::SECRET));
        assert_eq!(code, 0, "{arguments:?}: {printed}{said}");
        printed
    };
    first.done(&["backup", "key", &key]);
    let to = "s3://mail/cluster";
    say(first, &["backup", "create", "--to", to, "--recipient", &key]);
    let verified = say(first, &["backup", "verify", "--from", to]);
    assert!(verified.contains("All backups are intact"), "{verified}");

    // Mistakes are answered with what would be right.
    let restore = |from: &'static str| ["restore", "account", USER, "--from", from, "--key", &key];
    for (from, secret, words) in [
        (to, "wrong", "access key or its secret is wrong"),
        ("s3://no-such/cluster", SeaweedFs::SECRET, "no such bucket"),
        ("s3://mail/other", SeaweedFs::SECRET, "holds no backups"),
    ] {
        let (code, _, said) = first.run_with(&restore(from), &login(secret));
        assert!(code == 1 && said.contains(words), "{from}: {code} {said}");
    }

    first.done(&["account", "remove", USER, "--yes"]);
    let said = say(first, &restore(to));
    assert!(said.contains("20 messages were restored"), "{said}");
    assert_eq!(letters(first), before);

    machines.nodes[0].kill();
    let cluster = ["restore", "cluster", "--from", to, "--key", &key];
    say(&machines.nodes[1], &cluster);
    machines.nodes[1].serve();
    machines.nodes[1].until_ready();
    assert_eq!(letters(&machines.nodes[1]), before);
}
