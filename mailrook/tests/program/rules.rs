//! Access rules and alias restrictions, from the command line to the SMTP reply.

use mailrook_test_wait::wait_until;
use serde_json::Value;

use crate::{
    by_hand::TIMEOUT,
    harness::{Dev, Session},
};

/// Sends a message, and returns the first failure or the final reply.
fn send(dev: &Dev, from: &str, to: &str, subject: &str) -> String {
    let (mut smtp, _) = Session::open(dev.port("smtp"));
    let mut reply = String::new();
    for line in [
        "EHLO client.test".to_owned(),
        format!("MAIL FROM:<{from}>"),
        format!("RCPT TO:<{to}>"),
        "DATA".to_owned(),
        format!("Subject: {subject}\r\n\r\nA line.\r\n."),
    ] {
        reply = smtp.ask(&line);
        if reply.starts_with(['4', '5']) {
            break;
        }
    }
    reply
}

fn done(dev: &Dev, line: &str) -> String {
    let (code, output, error) = dev.admin(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(code, 0, "{line}: {error}");
    output
}

fn json(dev: &Dev, line: &str) -> Value {
    serde_json::from_str(&done(dev, &format!("{line} --json"))).unwrap()
}

fn until_output(dev: &Dev, line: &str, is_wanted: impl Fn(&Value) -> bool) {
    wait_until(TIMEOUT, line, || match json(dev, line) {
        output if is_wanted(&output) => Ok(()),
        output => Err(output.to_string()),
    })
    .unwrap();
}

#[test]
fn mail_rule_rejects_or_holds_mail_until_removed() {
    let dev = Dev::start(&["--plaintext"], &[]);
    let user = dev.info["accounts"][0]["user"].as_str().unwrap();
    let add = "rule add --sender Spam.Example. --action reject --message Go-away";
    let added = json(&dev, add);
    let id = added["rule"]["id"].as_str().unwrap();
    assert!(done(&dev, add).starts_with("Nothing changed."));
    let changed = done(&dev, &format!("{add} --expires 2w"));
    assert!(changed.starts_with(&format!("Changed rule {id}")), "{changed}");
    let reply = send(&dev, "a@mx.spam.example", user, "x");
    assert_eq!(reply.trim(), format!("550 5.7.1 Go-away (rule {id})"));
    until_output(&dev, "rule list", |rules| {
        rules[0]["hits"] == 1 && rules[0]["last_hit"].is_string()
    });

    done(&dev, "rule add --sender boss@spam.example --action allow");
    let test = format!("rule test --sender boss@spam.example --recipient {user}");
    let said = done(&dev, &test);
    assert!(said.starts_with(&format!("{user}: reject")), "{said}");
    assert!(said.contains("neither SPF nor DKIM authenticates"), "{said}");
    let said = done(&dev, &format!("{test} --proven"));
    assert!(said.starts_with(&format!("{user}: allow")), "{said}");

    assert_eq!(dev.admin(&["rule", "remove", id, "typo"]).0, 1);
    assert!(done(&dev, &format!("rule remove {id}")).starts_with("Removed"));
    let hold = format!("rule add --header Subject:invoice --action hold --account {user}");
    done(&dev, &hold);
    assert!(send(&dev, "a@spam.example", user, "Your Invoice").starts_with("250"));
    let mailboxes = format!("mailbox list {user}");
    let has_mail = |output: &Value| output.to_string().contains("\"messages\":1");
    assert!(done(&dev, "queue list --state held").contains(user));
    let listed = done(&dev, "queue list --reason rule");
    assert!(listed.contains("Your Invoice") && listed.contains("  rule ("), "{listed}");
    assert!(done(&dev, "queue release --reason restore").contains("No matching mail"));
    assert!(!has_mail(&json(&dev, &mailboxes)));
    done(&dev, "queue release --state held");
    until_output(&dev, &mailboxes, has_mail);
}

#[test]
fn restricted_alias_accepts_only_permitted_senders_even_after_a_rename() {
    let dev = Dev::start(&["--plaintext"], &[]);
    for line in [
        "domain add a.test",
        "account add ann@a.test --no-password",
        "account add bob@a.test --no-password",
        "alias add All@a.test bob@a.test",
        "domain alias add b.test a.test",
    ] {
        done(&dev, line);
    }
    assert_eq!(dev.admin(&["alias", "senders", "all@a.test", "anm@a.test"]).0, 1);
    let set = "alias senders all@a.test Ann@a.test @Partner.example";
    done(&dev, set);
    assert!(done(&dev, set).starts_with("Nothing changed."));
    done(&dev, "account rename ann@a.test anna@a.test");
    let said = done(&dev, "alias list");
    assert!(said.contains("anna@a.test, @partner.example"), "{said}");
    assert!(send(&dev, "anna@a.test", "all+x@b.test", "x").starts_with("550 5.7.1"));
    let test = |user: &str| {
        let line = format!("rule test --sender {user} --account {user} --recipient all@a.test");
        done(&dev, &line)
    };
    assert!(test("anna@a.test").contains("no rule applies"));
    assert!(test("bob@a.test").starts_with("Rejected"));
    done(&dev, "alias senders all@a.test anyone");
    assert!(send(&dev, "a@far.example", "all@a.test", "x").starts_with("250"));
}
