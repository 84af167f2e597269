//! Removals and renames name what depends on them, and a cleanup of the queue keeps the journal.

use mailrook_test_wait::wait_until;

use crate::{
    by_hand::{Node, TIMEOUT},
    deliverability::start_server,
    harness::Session,
};

/// Runs a command, and checks its exit status and that it prints all `texts`.
fn check(node: &Node, line: &str, status: i32, texts: &[&str]) -> Result<(), String> {
    let (code, said, warned) = node.run(&Vec::from_iter(line.split(' ')));
    let all = said + &warned;
    let is_right = code == status && texts.iter().all(|text| all.contains(text));
    is_right.then_some(()).ok_or(format!("{line}: {code}: {all}"))
}

fn send(node: &Node, to: &str) {
    send_to_all(node, &[to], "hello");
}

fn send_to_all(node: &Node, recipients: &[&str], subject: &str) {
    let (mut smtp, _) = Session::open(node.port("smtp"));
    let mut lines = vec!["EHLO client.test".to_owned(), "MAIL FROM:<>".to_owned()];
    lines.extend(recipients.iter().map(|to| format!("RCPT TO:<{to}>")));
    lines.push("DATA".to_owned());
    lines.push(format!("Subject: {subject}\r\n\r\nA line.\r\n."));
    for line in &lines {
        let reply = smtp.ask(line);
        assert!(reply.starts_with(['2', '3']), "{line}: {reply}");
    }
}

#[test]
fn queue_changes_spare_the_other_recipients_of_a_job() {
    let machines = start_server();
    let node = &machines.nodes[0];
    for line in [
        "account add bob@example.test --no-password",
        "rule add --header Subject:hello --action hold",
    ] {
        check(node, line, 0, &[]).unwrap();
    }
    let both = ["alice@example.test", "bob@example.test"];
    send_to_all(node, &both, "hello");
    let delete = "queue delete --recipient alice@example.test";
    check(node, delete, 2, &["Delete 1 job", "only to alice@"]).unwrap();
    check(node, &format!("{delete} --yes"), 0, &["1 job deleted"]).unwrap();
    let (_, list, _) = node.run(&["queue", "list", "--state", "held", "--json"]);
    assert!(list.contains(both[1]) && !list.contains(both[0]), "{list}");
    let id = list.split('"').skip_while(|word| *word != "id").nth(2).unwrap();
    let release = format!("queue release {id} --recipient alice@example.test");
    check(node, &release, 1, &["not queued for alice@"]).unwrap();
    let redirect = format!("queue redirect {id} alice@example.test");
    check(node, &redirect, 0, &["1 job redirected", "stays in quarantine"]).unwrap();
    check(node, "queue release --reason rule", 0, &["1 job released"]).unwrap();
    wait_until(TIMEOUT, "the redirected mail is delivered", || {
        check(node, "queue summary", 0, &["Nothing is queued"])
    })
    .unwrap();
}

#[test]
fn release_of_inbound_mail_does_not_warn_of_account_holds() {
    let machines = start_server();
    let node = &machines.nodes[0];
    for line in [
        "rule add --header Subject:hello --action hold",
        "queue hold --account alice@example.test --ongoing",
    ] {
        check(node, line, 0, &[]).unwrap();
    }
    send(node, "alice@example.test");
    let (_, said, warned) = node.run(&["queue", "release", "--all"]);
    assert!(said.contains("1 job released"), "{said}{warned}");
    assert!(!warned.contains("held again"), "{warned}");
}

#[test]
fn remove_commands_list_dependent_rules_grants_and_forwards() {
    let machines = start_server();
    let node = &machines.nodes[0];
    let says = |line: &str, texts: &[&str]| check(node, line, 0, texts).unwrap();
    for line in [
        "domain add b.test",
        "account add bob@b.test --no-password",
        "alias add sales@b.test bob@b.test alice@example.test",
        "alias add boss@b.test bob@b.test",
        "account forward set alice@example.test boss@b.test",
        "alias senders sales@b.test bob@b.test",
        "account send-as add alice@example.test boss@b.test",
        "rule add --sender spam.test --action reject --account <bob@b.test>",
        "journal add in@archive.test --domain b.test.",
        "quota set --domain @b.test 5G",
    ] {
        says(line, &[]);
    }

    send(node, "bob@b.test");
    for filter in ["--all", "--sender <>", "--bounce --recipient archive.test"] {
        says(&format!("queue delete {filter} --yes"), &["left out 1 journal report"]);
    }
    says("queue delete --recipient in@archive.test --yes", &["1 job deleted"]);
    wait_until(TIMEOUT, "the trace", || {
        check(node, "trace bob@b.test", 0, &["by administrator ", "without a bounce"])
    })
    .unwrap();

    let settings = [
        "1 rule of bob@b.test",
        "alice@example.test may send as boss@b.test",
        "bob@b.test may send mail to sales@b.test, as its only permitted sender",
        "alice@example.test forwards to boss@b.test",
    ];
    check(node, "account remove bob@b.test", 2, &settings).unwrap();
    says("account remove bob@b.test --yes --json", &settings);
    says("alias remove sales@b.test alice@example.test", &["keeps its sender restriction"]);
    says("alias remove sales@b.test", &["restriction on the senders of sales@b.test"]);
    says(
        "domain remove b.test",
        &["in@archive.test receives the journal of b.test", "the default quota of b.test"],
    );
}

#[test]
fn postmaster_mail_never_passes_to_the_next_account() {
    let machines = start_server();
    let node = &machines.nodes[0];
    let says = |line: &str, texts: &[&str]| check(node, line, 0, texts).unwrap();
    says("domain add b.test", &[]);
    says("account add bob@b.test --no-password", &[]);
    says("admin postmaster example.test", &[]);
    says(
        "account rename alice@example.test alice@b.test",
        &["no account gets the mail for", "postmaster@b.test"],
    );
    let is_reported = || node.run(&["status", "--json"]).1.contains("Mail waits in the queue");
    assert!(!is_reported());
    send(node, "abuse@b.test");
    wait_until(TIMEOUT, "the deferral", || {
        check(node, "queue list --json", 0, &["has no recipient"])
    })
    .unwrap();
    assert!(is_reported());
    says("alias add postmaster@example.test bob@b.test", &[]);
    says("queue flush", &[]);
    assert!(!is_reported());
    wait_until(TIMEOUT, "the delivery", || {
        let shown = node.json(&["account", "show", "bob@b.test", "--json"])?;
        (shown["usage"]["messages"] == 1).then_some(()).ok_or(shown.to_string())
    })
    .unwrap();
}

#[test]
fn rename_lists_settings_left_on_the_old_address_and_old_names_stay_searchable() {
    let machines = start_server();
    let node = &machines.nodes[0];
    let says = |line: &str, texts: &[&str]| check(node, line, 0, texts).unwrap();
    says("account add bob@example.test --generate", &[]);
    says("account disable bob@example.test", &[]);
    says("account team add bob@example.test alice@example.test", &["still has a password"]);
    send(node, "bob@example.test");
    says("domain dkim rotate example.test --every 1y", &["365 days"]);
    says(
        "domain rename example.test new.test --yes",
        &["domain dkim rotate new.test --every 365d"],
    );
    wait_until(TIMEOUT, "the trace", || check(node, "trace bob@new.test", 0, &["hello"])).unwrap();
    says("audit bob@new.test", &["account-disable"]);

    let add = "rule add --recipient bob@new.test --action junk --json";
    let added = node.json(&Vec::from_iter(add.split(' '))).unwrap();
    let id = added["rule"]["id"].as_str().unwrap();
    says(
        "account rename bob@new.test rob@new.test",
        &[id, "send-as add alice@new.test bob@new.test"],
    );
    says(&format!("rule remove {id}"), &[]);
    says(&format!("audit {id}"), &["rule-add", "(site: junk recipient bob@new.test)"]);

    for line in [
        "account offboard alice@new.test",
        "domain alias remove example.test",
        "domain remove example.test",
    ] {
        check(node, line, 2, &["--yes"]).unwrap();
    }
    check(node, "share add alice@new.test rob@new.test write", 2, &["full"]).unwrap();
}

#[test]
fn account_removal_lists_its_held_mail() {
    let machines = start_server();
    let node = &machines.nodes[0];
    let add = ["account", "add", "ann@example.test", "--password-stdin"];
    assert_eq!(node.run_typing(&add, "correct horse").0, 0);
    node.done(&["queue", "hold", "--ongoing", "--account", "ann@example.test"]);
    let (mut smtp, _) = Session::open(node.port("submission"));
    for line in [
        "EHLO client.test",
        "AUTH PLAIN AGFubkBleGFtcGxlLnRlc3QAY29ycmVjdCBob3JzZQ==",
        "MAIL FROM:<ann@example.test>",
        "RCPT TO:<bob@far.test>",
        "DATA",
        "From: ann@example.test\r\n\r\nA line.\r\n.",
    ] {
        let reply = smtp.ask(line);
        assert!(reply.starts_with(['2', '3']), "{line}: {reply}");
    }
    let texts = ["1 message of the account, with 1 job on hold", "queue delete"];
    wait_until(TIMEOUT, "the hold", || check(node, "account remove ann@example.test", 2, &texts))
        .unwrap();
}
