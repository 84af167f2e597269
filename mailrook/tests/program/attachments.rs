//! An attachment that arrives in different messages is stored once, and comes back exactly.

use std::fs;

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;

use crate::harness::{Dev, Session, files_below};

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
    let status: Value = serde_json::from_str(&dev.admin(&["status", "--json"]).1).unwrap();
    status["node"]["attachment_stored_bytes"].as_u64().unwrap()
}

#[test]
fn attachment_is_stored_once_and_read_back_exactly() {
    let dev = Dev::start(&["--plaintext"], &[]);
    let [user, password] =
        ["user", "password"].map(|name| dev.info["accounts"][0][name].as_str().unwrap());
    let line = |number: u32| blake3::hash(&number.to_be_bytes()).to_string() + "\r\n";
    // Two chunks, and too large to be sent inline.
    let file: String = (0..5_000).map(line).collect();
    let messages = [
        message("by SMTP", &file, 76),
        message(&"by APPEND\r\n".repeat(999), &file, 64),
        message("by import", &file, 73),
    ];

    let (mut smtp, _) = Session::open(dev.port("smtp"));
    for command in [
        "EHLO client.test",
        "MAIL FROM:<you@example.org>",
        &format!("RCPT TO:<{user}>"),
        "DATA",
    ] {
        smtp.ask(command);
    }
    assert!(smtp.ask(&format!("{}.", messages[0])).starts_with("250 "));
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
    imap(&format!(
        "APPEND INBOX {{{}+}}\r\n{appended}",
        appended.len()
    ));
    let dir = tempfile::tempdir().unwrap();
    let maildir = |name: &str| format!("maildir:{}", dir.path().join(name).display());
    for folder in ["in/cur", "in/new", "in/tmp"] {
        fs::create_dir_all(dir.path().join(folder)).unwrap();
    }
    fs::write(dir.path().join("in/new/1.a.host"), &messages[2]).unwrap();
    admin(&dev, &["import", user, "--from", &maildir("in")]);
    assert_eq!(stored_bytes(&dev), once);
    assert!(dev.admin(&["status"]).1.contains("\nattachments: "));

    imap("SELECT INBOX");
    let found = imap(&format!("SEARCH BODY {}", line(4_999).trim_end()));
    assert!(found.contains("* SEARCH 1 2 3\r\n"), "{found}");
    let (mut pop3, _) = Session::open(dev.port("pop3"));
    pop3.ask(&format!("USER {user}"));
    pop3.ask(&format!("PASS {password}"));
    admin(&dev, &["export", user, "--to", &maildir("out")]);
    let read = |path| fs::read_to_string(path).unwrap().replace("\r\n", "\n");
    let exported: Vec<String> = files_below(&dir.path().join("out"))
        .into_iter()
        .map(read)
        .collect();
    for (number, message) in (1..).zip(&messages) {
        let (_, text) = message.split_once("\r\n\r\n").unwrap();
        for (item, expected) in [
            ("BODY[TEXT]<250001.30000>", &text[250_001..280_001]),
            ("BODY[TEXT]", text),
            ("BINARY[2]", file.as_str()),
        ] {
            let literal = format!("{{{}}}\r\n{expected}", expected.len());
            assert!(
                imap(&format!("FETCH {number} {item}")).contains(&literal),
                "{number} {item}"
            );
        }
        assert!(pop3.ask(&format!("RETR {number}")).starts_with("+OK"));
        let lines = std::iter::repeat_with(|| pop3.line());
        let retrieved: String = lines
            .take_while(|line| !line.is_empty() && line != ".\r\n")
            .collect();
        assert!(retrieved.ends_with(text), "{number}");
        let text = text.replace("\r\n", "\n");
        assert!(
            exported.iter().any(|file| file.ends_with(&text)),
            "{number}"
        );
    }
}
