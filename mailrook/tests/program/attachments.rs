//! An attachment that arrives in different messages is stored once, and comes back exactly.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    process::Command,
    sync::mpsc,
    thread,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_test_wait::wait_until;
use serde_json::{Value, json};

use crate::{
    by_hand::TIMEOUT,
    harness::{Dev, Session, files_below, outcome},
};

fn message(text: &str, file: &str, line_len: usize) -> String {
    let mut message = format!(
        "Subject: file\r\nMIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n\
         --b\r\n\r\n{text}\r\n\
         --b\r\nContent-Type: text/plain\r\nContent-Transfer-Encoding: base64\r\n\r\n"
    );
    for line in STANDARD.encode(file).as_bytes().chunks(line_len) {
        message += str::from_utf8(line).unwrap();
        message += "\r\n";
    }
    message + "--b--\r\n"
}

fn admin(dev: &Dev, arguments: &[&str]) -> String {
    let (code, printed, errors) = dev.admin(arguments);
    assert_eq!(code, 0, "{printed}{errors}");
    printed
}

fn stored_bytes(dev: &Dev) -> u64 {
    let mut bytes = 0;
    // The status leaves the number out if reading it takes more than a second.
    wait_until(TIMEOUT, "the size of the attachments", || {
        let status: Value = serde_json::from_str(&dev.admin(&["status", "--json"]).1).unwrap();
        let found = status["node"]["attachment_stored_bytes"].as_u64();
        bytes = found.ok_or_else(|| status.to_string())?;
        Ok(())
    })
    .unwrap();
    bytes
}

pub fn send(port: u16, login: &[&str], (from, to): (&str, &str), message: &str) {
    let (mut smtp, _) = Session::open(port);
    let transaction = [
        format!("MAIL FROM:<{from}>"),
        format!("RCPT TO:<{to}>"),
        "DATA".to_owned(),
        format!("From: {from}\r\n{message}."),
    ];
    for command in login.iter().copied().chain(transaction.iter().map(String::as_str)) {
        let reply = smtp.ask(command);
        assert!(reply.starts_with(['2', '3']), "{reply}");
    }
}

/// Acts as a relay host, and returns all that it receives up to the end of the first message.
fn receive(relay: &TcpListener) -> String {
    let mut stream = BufReader::new(relay.accept().unwrap().0);
    let (mut received, mut reply) = (String::new(), "220 relay.test\r\n");
    while !received.ends_with("\r\n.\r\n") {
        stream.get_mut().write_all(reply.as_bytes()).unwrap();
        assert!(stream.read_line(&mut received).unwrap() > 0);
        reply = match reply {
            "" | "354 go on\r\n" => "",
            _ if received.ends_with("\nDATA\r\n") => "354 go on\r\n",
            _ => "250 ok\r\n",
        };
    }
    received
}

/// Sends a JMAP request: a POST if there is `data`, in the syntax of curl.
fn jmap(dev: &Dev, login: &str, path: &str, data: Option<&str>) -> String {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--fail", "--max-time", "120", "--user", login]);
    curl.args(["--cacert", dev.info["ca"].as_str().unwrap()]);
    if let Some(data) = data {
        curl.args(["--header", "Content-Type: application/json"]);
        curl.args(["--data-binary", data]);
    }
    curl.arg(format!("https://localhost:{}/jmap/{path}", dev.port("https")));
    let (code, printed, _) = outcome(&curl.output().unwrap());
    assert_eq!(code, 0, "{path}");
    printed
}

/// Imports a message into the inbox, and downloads it and its second part.
fn through_jmap(dev: &Dev, login: &str, message: &str) -> [String; 2] {
    const MAIL: &str = "urn:ietf:params:jmap:mail";
    let request = |path: &str, data: Option<&str>| -> Value {
        serde_json::from_str(&jmap(dev, login, path, data)).unwrap()
    };
    let session = request("session", None);
    let account = session["primaryAccounts"][MAIL].as_str().unwrap();
    let call = |method: &str, mut arguments: Value| {
        arguments["accountId"] = account.into();
        let using = ["urn:ietf:params:jmap:core", MAIL];
        let body = json!({"using": using, "methodCalls": [[method, arguments, "a"]]}).to_string();
        request("api", Some(body.as_str()))["methodResponses"][0][1].clone()
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), message).unwrap();
    let data = format!("@{}", file.path().display());
    let uploaded = request(&format!("upload/{account}"), Some(data.as_str()));
    let found = call("Mailbox/query", json!({"filter": {"role": "inbox"}}));
    let inbox = found["ids"][0].as_str().unwrap();
    let email = json!({"blobId": uploaded["blobId"], "mailboxIds": {inbox: true}});
    let imported = call("Email/import", json!({"emails": {"e": email}}));
    let read = call("Email/get", json!({"ids": [imported["created"]["e"]["id"]]}));
    let email = &read["list"][0];
    [email, &email["textBody"][1]].map(|entity| {
        let blob = entity["blobId"].as_str().unwrap();
        jmap(dev, login, &format!("download/{account}/{blob}/file"), None)
    })
}

#[test]
fn attachment_is_stored_once_and_read_back_exactly() {
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = relay.local_addr().unwrap().to_string();
    let (sender, relayed) = mpsc::channel();
    thread::spawn(move || sender.send(receive(&relay)));
    let dev = Dev::start(&["--plaintext", "--relay", &address], &[]);
    let [user, password] =
        ["user", "password"].map(|name| dev.info["accounts"][0][name].as_str().unwrap());
    let line = |number: u32| blake3::hash(&number.to_be_bytes()).to_string() + "\r\n";
    // Two chunks, and too large to be sent inline.
    let file: String = (0..5_000).map(line).collect();
    let messages = [
        message("by SMTP", &file, 76),
        message(&"by APPEND\r\n".repeat(999), &file, 64),
        message("by import", &file, 73),
        message("by LMTP", &file, 72),
        message("by JMAP", &file, 60),
    ];

    let (ehlo, inbound) = ("EHLO client.test", ("you@example.org", user));
    send(dev.port("smtp"), &[ehlo], inbound, &messages[0]);
    let once = stored_bytes(&dev);
    assert!((1..file.len() as u64).contains(&once), "{once}");

    let (mut session, _) = Session::open(dev.port("imap"));
    let mut imap = |command: &str| {
        let reply = session.tagged("a", command);
        assert!(reply.contains("a OK"), "{reply}");
        reply
    };
    imap(&format!("LOGIN {user} {password}"));
    let appended = &messages[1];
    imap(&format!("APPEND INBOX {{{}+}}\r\n{appended}", appended.len()));
    let dir = tempfile::tempdir().unwrap();
    let maildir = |name: &str| format!("maildir:{}", dir.path().join(name).display());
    for folder in ["in/cur", "in/new", "in/tmp"] {
        fs::create_dir_all(dir.path().join(folder)).unwrap();
    }
    fs::write(dir.path().join("in/new/1.a.host"), &messages[2]).unwrap();
    admin(&dev, &["import", user, "--from", &maildir("in")]);
    send(dev.port("lmtp"), &["LHLO client.test"], inbound, &messages[3]);
    let [whole, part] = through_jmap(&dev, &format!("{user}:{password}"), &messages[4]);
    assert!(whole == messages[4] && part == file);
    assert_eq!(stored_bytes(&dev), once);
    assert!(dev.admin(&["status"]).1.contains("\nattachments: "));

    imap("SELECT INBOX");
    let found = imap(&format!("SEARCH BODY {}", line(4_999).trim_end()));
    assert!(found.contains("* SEARCH 1 2 3 4 5\r\n"), "{found}");
    let (mut pop3, _) = Session::open(dev.port("pop3"));
    pop3.ask(&format!("USER {user}"));
    pop3.ask(&format!("PASS {password}"));
    admin(&dev, &["export", user, "--to", &maildir("out")]);
    let read = |path| fs::read_to_string(path).unwrap().replace("\r\n", "\n");
    let exported: Vec<String> =
        files_below(&dir.path().join("out")).into_iter().map(read).collect();
    for (number, message) in (1..).zip(&messages) {
        let (_, text) = message.split_once("\r\n\r\n").unwrap();
        for (item, expected) in [
            ("BODY[TEXT]<250001.30000>", &text[250_001..280_001]),
            ("BODY[TEXT]", text),
            ("BINARY[2]", file.as_str()),
        ] {
            let literal = format!("{{{}}}\r\n{expected}", expected.len());
            assert!(imap(&format!("FETCH {number} {item}")).contains(&literal), "{number} {item}");
        }
        assert!(pop3.ask(&format!("RETR {number}")).starts_with("+OK"));
        let lines = std::iter::repeat_with(|| pop3.line());
        let retrieved: String =
            lines.take_while(|line| !line.is_empty() && line != ".\r\n").collect();
        assert!(retrieved.ends_with(text), "{number}");
        let text = text.replace("\r\n", "\n");
        assert!(exported.iter().any(|file| file.ends_with(&text)), "{number}");
    }

    let credentials = STANDARD.encode(format!("\0{user}\0{password}"));
    let auth = format!("AUTH PLAIN {credentials}");
    send(dev.port("submission"), &[ehlo, auth.as_str()], (user, "you@far.test"), &messages[0]);
    let (_, text) = messages[0].split_once("\r\n\r\n").unwrap();
    let received = relayed.recv_timeout(Duration::from_secs(120)).unwrap();
    assert!(received.ends_with(&format!("\r\n\r\n{text}.\r\n")));
}
