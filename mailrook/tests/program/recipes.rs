//! Runs `docs/guides/operations/recipes.md` word for word on three nodes. Each command and each
//! client uses the next node, without waiting, so every check also shows that a change holds
//! elsewhere at once.

use std::{cell::Cell, collections::VecDeque, fs, process::Command};

use base64::{Engine, prelude::BASE64_STANDARD};
use mailrook_test_wait::wait_until;
use mailrook_types::Timestamp;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Session, failing_dns, files_below, outcome},
};

const PAGE: &str = include_str!("../../../docs/guides/operations/recipes.md");
const PASSWORD: &str = "correct horse";
const ALICE: &str = "alice@example.org";
const BOB: &str = "bob@example.org";

struct Site {
    machines: Machines,
    /// Indices of the running nodes.
    up: Vec<usize>,
    turn: Cell<usize>,
    /// Recipes that have not run yet: the heading, and the commands.
    recipes: VecDeque<(String, Vec<String>)>,
    folder: tempfile::TempDir,
}

impl Site {
    fn start(nodes: u16, users: &[&str]) -> Site {
        let mut machines = Machines::new(nodes);
        (machines.nodes.iter()).for_each(|node| node.configure(&failing_dns()));
        machines.start(nodes.into());
        let recipe = |section: &str| {
            let block = section.split("```").nth(1).unwrap().replace("\\\n", "");
            let commands = block.lines().skip(1).map(str::to_owned).collect();
            (section.lines().next().unwrap().to_owned(), commands)
        };
        let site = Site {
            machines,
            up: (0..nodes.into()).collect(),
            turn: Cell::new(0),
            recipes: PAGE.split("\n### ").skip(1).map(recipe).collect(),
            folder: tempfile::tempdir().unwrap(),
        };
        site.run("mailrook domain add example.org");
        for user in users {
            site.run(&format!(
                "echo {PASSWORD} | mailrook account add {user}@example.org --password-stdin"
            ));
        }
        site
    }

    fn next_node(&self) -> &Node {
        let turn = self.turn.replace(self.turn.get() + 1);
        &self.machines.nodes[self.up[turn % self.up.len()]]
    }

    /// Runs a shell command line that must succeed.
    fn run(&self, line: &str) -> String {
        let script = format!("mailrook() {{ \"$BINARY\" \"$@\"; }}\n{line}");
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).current_dir(self.folder.path());
        shell.env("BINARY", env!("CARGO_BIN_EXE_mailrook"));
        shell.env("MAILROOK_CONFIG", self.next_node().config());
        let (code, output, errors) = outcome(&shell.output().unwrap());
        assert_eq!(code, 0, "{line}: {output}{errors}");
        output
    }

    /// Waits until the output of a command contains all of `expected`.
    fn await_output(&self, line: &str, expected: &[&str]) {
        wait_until(TIMEOUT, line, || {
            let output = self.run(line);
            let is_there = expected.iter().all(|text| output.contains(text));
            is_there.then_some(()).ok_or(output)
        })
        .unwrap();
    }

    /// Runs the page's next recipe, whose output must contain all of `expected`.
    fn recipe(&mut self, heading: &str, expected: &[&str]) {
        let (next, commands) = self.recipes.pop_front().unwrap();
        assert_eq!(next, heading);
        assert!((1..=3).contains(&commands.len()), "{heading}");
        let output: String = commands.iter().map(|line| self.run(line)).collect();
        for text in expected {
            assert!(output.contains(text), "{heading}: no {text:?} in\n{output}");
        }
    }

    /// Sends a message, as `user` or as a stranger. Returns the first failure or the last reply.
    fn send(&self, user: Option<&str>, from: &str, to: &str, subject: &str) -> String {
        let service = user.map_or("smtp", |_| "submission");
        let (mut smtp, _) = Session::open(self.next_node().port(service));
        let login = user.map(|user| BASE64_STANDARD.encode(format!("\0{user}\0{PASSWORD}")));
        let mut lines = vec!["EHLO client.test".to_owned()];
        lines.extend(login.map(|login| format!("AUTH PLAIN {login}")));
        lines.extend([
            format!("MAIL FROM:<{from}>"),
            format!("RCPT TO:<{to}>"),
            "DATA".to_owned(),
            format!("From: {from}\r\nTo: {to}\r\nSubject: {subject}\r\n\r\nText\r\n."),
        ]);
        let mut reply = String::new();
        for line in lines {
            reply = smtp.ask(&line);
            if !reply.starts_with(['2', '3']) {
                break;
            }
        }
        reply
    }

    #[track_caller]
    fn inbound(&self, from: &str, to: &str, subject: &str, code: &str) {
        let reply = self.send(None, from, to, subject);
        assert!(reply.starts_with(code), "{from} to {to}: {reply}");
    }

    #[track_caller]
    fn submit(&self, user: &str, from: &str, to: &str, code: &str) {
        let reply = self.send(Some(user), from, to, "Submitted");
        assert!(reply.starts_with(code), "{user} as {from} to {to}: {reply}");
    }

    /// Logs in and examines a mailbox. Returns the responses of the last step that was reached.
    fn examine(&self, user: &str, password: &str, mailbox: &str) -> String {
        let (mut imap, _) = Session::open(self.next_node().port("imap"));
        let login = imap.tagged("a", &format!("LOGIN {user} \"{password}\""));
        match login.contains("a OK") {
            true => imap.tagged("b", &format!("EXAMINE \"{mailbox}\"")),
            false => login,
        }
    }

    #[track_caller]
    fn expect_mailbox(&self, user: &str, mailbox: &str, expected: &str) {
        let responses = self.examine(user, PASSWORD, mailbox);
        assert!(responses.contains(expected), "{user}: {responses}");
    }

    fn await_message(&self, user: &str, subject: &str) {
        let search = format!("mailrook message search --account {user} --subject '{subject}'");
        self.await_output(&search, &["INBOX"]);
    }
}

#[test]
#[ignore = "needs --system"]
fn documented_recipes_work_on_three_nodes_and_survive_a_node_kill() {
    let mut site = Site::start(3, &["alice", "bob", "carol", "dave", "erin"]);
    assert_eq!(site.recipes.len(), 30);
    site.run("mailrook alias add all@example.org alice@example.org bob@example.org");
    finding_out(&mut site);
    unwanted_and_wanted_mail(&mut site);
    working_together(&mut site);
    people_and_domains(&mut site);
    space_and_incidents(&mut site);
    compliance_and_deliverability(&mut site);
    assert_eq!(site.recipes, []);

    // The first node led every group, and received the invoice.
    site.machines.nodes[site.up.remove(0)].kill();
    for _ in 0..2 {
        site.inbound("ad@spammer.example", ALICE, "Offer", "550");
    }
    site.inbound("a@far.example", "all@example.org", "Hello", "550");
    site.submit(BOB, "info@example.org", ALICE, "250");
    site.expect_mailbox(BOB, "Other Users/info@example.org/INBOX", "b OK");
    site.await_output("mailrook trace supplier.example", &["n1", "Invoice 1234"]);
    site.await_output("mailrook audit spammer.example", &["rule-add"]);
}

fn finding_out(site: &mut Site) {
    site.turn.set(0);
    site.inbound("billing@supplier.example", ALICE, "Invoice 1234", "250");
    site.submit(ALICE, ALICE, "buyer@far.example", "250");
    assert!(site.examine(BOB, "guess", "INBOX").contains("a NO"));
    // Nodes write traces and logins in batches.
    site.await_output("mailrook trace alice@example.org", &["Invoice", "deferred"]);
    site.await_output("mailrook account show bob@example.org", &["failed login"]);
    site.recipe("Did the invoice arrive?", &["Invoice 1234", "INBOX"]);
    site.recipe("Has Alice's mail left?", &["buyer@far.example", "deferred"]);
    site.recipe("Why does this login fail?", &["127.0.0.1: wrong password"]);
    site.recipe("Who changed this account?", &["account-add bob@"]);
    let report = format!(
        "<feedback><report_metadata><org_name>far.example</org_name><report_id>1</report_id>\
         <date_range><begin>{}</begin></date_range></report_metadata><policy_published>\
         <domain>example.org</domain></policy_published><record><row><source_ip>203.0.113.9\
         </source_ip><count>7</count><policy_evaluated><disposition>reject</disposition>\
         <dkim>fail</dkim><spf>fail</spf></policy_evaluated></row></record></feedback>",
        Timestamp::now().as_secs() - 86_400
    );
    fs::write(site.folder.path().join("report.xml"), report).unwrap();
    site.run("mailrook domain report import report.xml");
    site.recipe("Who sends mail in our name?", &["203.0.113.9"]);
}

fn unwanted_and_wanted_mail(site: &mut Site) {
    site.inbound("ad@spammer.example", ALICE, "Offer", "250");
    site.recipe("Block this sender", &["Added"]);
    site.inbound("ad@spammer.example", ALICE, "Offer", "550");
    site.recipe("Block a network for a week", &["203.0.113.0/24", "until"]);
    let test = "mailrook rule test --sender a@far.example --recipient bob@example.org";
    assert!((site.run(&format!("{test} --client 203.0.113.5"))).contains("reject"));
    site.recipe("File a newsletter as junk for one user", &["Added"]);
    site.inbound("news@shop.example", "all@example.org", "News", "250");
    site.expect_mailbox(BOB, "Junk", "* 1 EXISTS");
    site.expect_mailbox(ALICE, "Junk", "* 0 EXISTS");
    let allowed = ["alice@example.org: allow"];
    site.recipe("Never treat a partner's mail as spam", &allowed);
    site.recipe("Review suspicious mail before it is delivered", &["Added"]);
    site.inbound("ceo@fraud.example", BOB, "Our new bank details", "250");
    assert!((site.run("mailrook queue list --state held")).contains("ceo@fraud.example"));
    site.expect_mailbox(BOB, "INBOX", "* 0 EXISTS");
    site.recipe("Let only colleagues write to all@", &["example.org"]);
    site.inbound("a@far.example", "all@example.org", "Hello", "550");
    site.submit(BOB, BOB, "all@example.org", "250");
}

fn working_together(site: &mut Site) {
    const ERIN: &str = "erin@example.org";
    site.recipe("Create a team mailbox", &["Created info@example.org"]);
    site.submit(BOB, "info@example.org", "info@example.org", "250");
    site.expect_mailbox(ALICE, "Other Users/info@example.org/INBOX", "* 1 EXISTS");
    site.recipe("Let a department send as its alias", &["Granted"]);
    site.submit(BOB, "sales@example.org", ALICE, "250");
    site.submit(ERIN, "sales@example.org", ALICE, "553");
    let inbox = "Other Users/alice@example.org/INBOX";
    site.expect_mailbox(ERIN, inbox, "b NO");
    site.recipe("Let an assistant work in a manager's account", &["Granted"]);
    site.expect_mailbox(ERIN, inbox, "b OK");
    site.submit(ERIN, ALICE, BOB, "250");
    site.recipe("Set an out-of-office reply for a colleague who is ill", &[]);
    site.submit(ERIN, ERIN, BOB, "250");
    site.await_message(ERIN, "Out of office");
}

fn people_and_domains(site: &mut Site) {
    site.recipe("An employee joins", &["frank@example.org"]);
    site.submit(ALICE, ALICE, "all@example.org", "250");
    site.await_message("frank@example.org", "Submitted");
    site.recipe("An employee has a new name", &["erin.brown@example.org"]);
    site.inbound("a@far.example", "erin@example.org", "Old name", "250");
    site.await_message("erin.brown@example.org", "Old name");
    site.submit("erin.brown@example.org", ALICE, ALICE, "250");
    site.recipe("An employee left", &[]);
    site.expect_mailbox("carol@example.org", "INBOX", "a NO");
    site.inbound("a@far.example", "carol@example.org", "For Carol", "250");
    site.await_message(BOB, "For Carol");
    site.expect_mailbox(BOB, "Other Users/carol@example.org/INBOX", "* 1 EXISTS");
    site.recipe("Receive mail under a second domain", &["MX"]);
    site.inbound("a@far.example", "alice@example.net", "Second", "250");
    site.await_message(ALICE, "Second");
    site.run("mailrook domain add old-name.example");
    site.run("mailrook account add grace@old-name.example --no-password");
    site.recipe("The company has a new name", &["new-name.example"]);
    site.inbound("a@far.example", "grace@old-name.example", "Renamed", "250");
    site.await_message("grace@new-name.example", "Renamed");
}

fn space_and_incidents(site: &mut Site) {
    const DAVE: &str = "dave@example.org";
    let quotas = ["5.0 GB", "50.0 GB"];
    site.recipe("Give everybody a quota, and one user more", &quotas);
    site.recipe("Empty Trash and Junk after a while", &["30 days", "14 days"]);
    site.submit(DAVE, DAVE, "victim@spam.example", "250");
    site.await_output("mailrook trace victim@spam.example", &["deferred"]);
    let deleted = ["victim@spam.example", "Deleted 1 queued job"];
    site.recipe("A password was stolen", &deleted);
    site.submit(DAVE, DAVE, "victim@spam.example", "535");
    site.recipe("Stop the next spam run automatically", &["500", "50"]);
    site.recipe("The queue is large", &["far.example", ALICE]);
    site.inbound("it@phish.example", "sales@example.org", "Reset", "250");
    site.recipe("Remove a phishing mail from all mailboxes", &[ALICE, BOB]);
    assert!(!(site.run("mailrook message search --subject Reset")).contains("INBOX"));
    site.inbound("it@phish.example", ALICE, "Reset", "550");
}

fn compliance_and_deliverability(site: &mut Site) {
    site.recipe("Answer a request for someone's data", &[]);
    let files = files_below(&site.folder.path().join("request-17"));
    let exported = |file| String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned();
    let exported: String = files.iter().map(exported).collect();
    assert_eq!(exported.matches("\nSubject: ").count(), 1, "{exported}");
    assert!(exported.contains("Subject: Invoice 1234"));
    site.recipe("Archive all mail", &["Now journaling"]);
    site.inbound("a@far.example", ALICE, "Contract", "250");
    site.await_message("archive@example.org", "Contract");
    let relay = ["smtp.provider.example:587"];
    site.recipe("Send the shop's mail through a relay host", &relay);
    site.recipe("Rotate the DKIM keys twice a year", &["180 days"]);
}

#[test]
#[ignore = "needs --system"]
fn account_restore_recreates_only_rules_and_grants_removed_with_the_account() {
    let site = Site::start(1, &["alice", "bob", "carol"]);
    let backup = site.machines.data("backup").display().to_string();
    let key = site.machines.data("key").display().to_string();
    for line in [
        "rule add --account bob@example.org --sender spammer.example --action reject",
        "account send-as add bob@example.org alice@example.org",
        "account send-as add carol@example.org bob@example.org",
        &format!("backup key {key}"),
        &format!("backup create --to {backup} --recipient {key}"),
        "account remove bob@example.org --yes",
        "account remove carol@example.org --yes",
        "account add carol@example.org --no-password",
    ] {
        site.run(&format!("mailrook {line}"));
    }
    let list = site.run(&format!("mailrook backup list --from {backup} --json"));
    let list: serde_json::Value = serde_json::from_str(&list).unwrap();
    let at = &list["snapshots"][0]["id"];
    let restore = format!("mailrook restore account {BOB} --from {backup} --key {key} --at {at}");
    let said = site.run(&format!("{restore} --dry-run"));
    assert!(said.contains("Missing: rule"), "{said}");
    let said = site.run(&restore);
    assert!(said.contains("carol@example.org no longer exists"), "{said}");
    site.inbound("ad@spammer.example", BOB, "Offer", "550");
    site.submit(BOB, ALICE, BOB, "250");
    assert!(!(site.run("mailrook account send-as list")).contains("carol"));

    site.run("mailrook account send-as remove bob@example.org alice@example.org");
    let said = site.run(&format!("{restore} || true"));
    assert!(said.contains("not restored: send-as grant"), "{said}");
    site.submit(BOB, ALICE, BOB, "553");
}
