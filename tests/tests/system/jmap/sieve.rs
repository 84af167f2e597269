//! A script that is stored by JMAP at one node, read by ManageSieve and run at the others.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use mailrook_tests::client::{Conn, Imap, Smtp, dot_stuffed, tls_config};
use mailrook_tests::harness::Account;
use serde_json::json;

use super::nodes::Nodes;

const ACCOUNT: usize = 3;
const USING: [&str; 6] = [
    "urn:ietf:params:jmap:core",
    "urn:ietf:params:jmap:mail",
    "urn:ietf:params:jmap:blob",
    "urn:ietf:params:jmap:sieve",
    "urn:ietf:params:jmap:vacationresponse",
    "urn:mailrook:jmap:filters",
];
const SCRIPT: &str = "require \"fileinto\";\r\n\
    if header :contains \"subject\" \"invoice\" { fileinto \"Archive\"; }\r\n";

pub fn script_is_shared_with_other_protocols_and_files_mail(nodes: &Nodes) {
    let Account { user, password } = nodes.account(ACCOUNT);
    let mut smtp = Smtp::connect(nodes.ports(1).smtp).unwrap();
    let mut deliver = |subject: &str| {
        let message = dot_stuffed(format!("Subject: {subject}\r\n\r\ntext\r\n").as_bytes());
        smtp.send_stuffed("sender@client.example", &[user], &message).unwrap();
    };
    let mut imap = Imap::login(nodes.ports(2).imap, user, password).unwrap();
    let mut messages = || {
        ["INBOX", "Archive"].map(|mailbox| {
            let status = imap.ok(&format!("STATUS {mailbox} (MESSAGES)")).unwrap();
            status.status_item("MESSAGES").unwrap()
        })
    };
    deliver("old invoice");

    let mut jmap = nodes.jmap(0, ACCOUNT);
    jmap.set_using(&USING);
    let blob = jmap.upload("application/sieve", SCRIPT.as_bytes()).unwrap();
    let set = json!({
        "create": {"k": {"name": "rules", "blobId": blob}}, "onSuccessActivateScript": "#k",
    });
    let calls = [
        ("SieveScript/set", set),
        ("Mailbox/query", json!({"filter": {"role": "inbox"}})),
        ("VacationResponse/get", json!({})),
        ("Forwarding/get", json!({})),
    ];
    let responses = jmap.call(&calls).unwrap();
    let script = &responses[0]["created"]["k"];
    assert_eq!(script["isActive"], true, "{responses:?}");
    assert_eq!(responses[2]["list"][0]["isEnabled"], false);
    assert_eq!(responses[3]["list"][0]["targets"], json!([]));
    deliver("new invoice");
    deliver("greetings");
    assert_eq!(messages(), [2, 1]);

    let apply = json!({"blobId": script["blobId"], "mailboxId": responses[1]["ids"][0]});
    let applied = jmap.call(&[("SieveScript/apply", apply)]).unwrap();
    assert_eq!(applied[0]["filed"], 1, "{applied:?}");
    assert_eq!(messages(), [1, 2]);

    let mut conn = Conn::connect(nodes.ports(2).managesieve).unwrap();
    response(&mut conn);
    command(&mut conn, "STARTTLS");
    conn.start_tls(tls_config(nodes.ca()).unwrap()).unwrap();
    response(&mut conn);
    let plain = BASE64.encode(format!("\0{user}\0{password}"));
    command(&mut conn, &format!("AUTHENTICATE \"PLAIN\" \"{plain}\""));
    assert_eq!(command(&mut conn, "LISTSCRIPTS"), "\"rules\" ACTIVE\r\n");
    assert!(command(&mut conn, "GETSCRIPT \"rules\"").contains(SCRIPT));

    let mut changes = nodes.jmap(1, ACCOUNT).follow("SieveScript").unwrap();
    command(&mut conn, "SETACTIVE \"\"");
    let pushed = changes.next_change().unwrap();
    let scripts = jmap.call(&[("SieveScript/get", json!({}))]).unwrap();
    assert_eq!(pushed["SieveScript"], scripts[0]["state"]);
    assert_eq!(scripts[0]["list"][0]["isActive"], false);
}

fn command(conn: &mut Conn, line: &str) -> String {
    conn.send(format!("{line}\r\n").as_bytes()).unwrap();
    response(conn)
}

/// Reads a ManageSieve response, and returns the lines before its `OK`.
fn response(conn: &mut Conn) -> String {
    let mut text = String::new();
    loop {
        let line = String::from_utf8(conn.line().unwrap()).unwrap();
        if line.starts_with("OK") {
            return text;
        }
        assert!(!line.starts_with("NO") && !line.starts_with("BYE"), "{line}");
        text += &format!("{line}\r\n");
    }
}
