//! Rights of the folders that a restore or an import recreates.

use super::{USER, append, login, shares, start_with_user};
use crate::{by_hand::Machines, harness::Session};

const BOARD: &str = "\"Public Folders/Board\"";

fn ok(imap: &mut Session, command: &str) {
    let said = imap.tagged("e", command);
    assert!(said.contains("e OK"), "{said}");
}

#[track_caller]
fn assert_says(said: &str, text: &str) {
    assert!(said.contains(text), "no {text:?} in: {said}");
}

#[test]
fn public_folder_returns_with_its_shares_and_names_the_lost_ones() {
    let mut machines = Machines::new(1);
    let [backup, key, export] =
        ["backup", "key", "export"].map(|name| machines.data(name).display().to_string());
    start_with_user(&mut machines.nodes[0]);
    let node = &machines.nodes[0];
    let run = |line: &str| {
        let (code, printed, said) = node.run(&Vec::from_iter(line.split_whitespace()));
        (code, printed + &said)
    };
    let done = |lines: &str| -> String {
        let results = lines.lines().map(run);
        results
            .map(|(code, said)| {
                assert_eq!(code, 0, "{said}");
                said
            })
            .collect()
    };
    let share = |with: &str| {
        node.done(&["share", "add", USER, with, "lr", "--mailbox", "Public Folders/Board"])
    };
    let mut imap = login(node);
    ok(&mut imap, &format!("CREATE {BOARD}"));
    append(&mut imap, BOARD, "minutes");
    done(
        "domain add other.test
         account add bob@example.test --no-password
         account add cy@example.test --no-password
         account add di@other.test --no-password
         alias add team@example.test bob@example.test
         namespace set --public Public/ --public-owner alice@example.test",
    );
    for with in ["anyone", "bob@example.test", "cy@example.test", "team@example.test"] {
        share(with);
    }
    done(&format!(
        "backup key {key}
         backup create --to {backup} --recipient {key}
         export {USER} --to maildir:{export}
         account rename bob@example.test rob@example.test --drop-old-address
         account remove cy@example.test --yes
         account add cy@example.test --no-password
         alias add team@example.test di@other.test"
    ));
    let restore = format!("restore account {USER} --from {backup} --key {key}");
    let import = |user: &str| done(&format!("import {user} --from maildir:{export} --no-training"));

    // A group that has grown is still the reader that it was. Its successor is not.
    let mut restore_mail = || {
        ok(&mut imap, &format!("SELECT {BOARD}"));
        ok(&mut imap, "STORE 1:* +FLAGS (\\Deleted)");
        ok(&mut imap, "CLOSE");
        run(&restore).1
    };
    assert_says(&restore_mail(), "1 message was restored");
    done("alias remove team@example.test\nalias add team@example.test di@other.test");
    share("team@example.test");
    assert_says(&restore_mail(), "now shared with team@example.test, who");

    ok(&mut imap, &format!("DELETE {BOARD}"));
    ok(&mut imap, &format!("CREATE {BOARD}"));
    assert_says(&import(USER), "an existing folder keeps its rights");
    assert!(shares(node).is_empty());
    ok(&mut imap, &format!("DELETE {BOARD}"));
    let said = import(USER);
    assert_says(&said, "Board with rob@example.test (lr).");
    assert_says(&said, "not shared with cy@example.test");
    assert_says(&said, "the share with the group team@example.test");
    let expected =
        ["rob@example.test", "anyone"].map(|with| format!("Public Folders/Board:{with}"));
    assert_eq!(shares(node), expected);
    assert_says(&import("di@other.test"), "not shared with anyone");
    let said = done(&format!("{restore} --into di@other.test --into-mailbox Old"));
    assert_says(&said, "Board for anyone (lr), because");

    ok(&mut imap, &format!("DELETE {BOARD}"));
    for removal in ["", "account remove alice@example.test --yes\n"] {
        let said = done(&format!("{removal}{restore}"));
        assert_says(&said, "Board of alice@example.test for anyone (lr).");
        assert_says(&said, "Board for cy@example.test (lr), because");
        assert_says(&said, "team@example.test is gone or has new members");
        assert_eq!(shares(node), expected);
    }
}
