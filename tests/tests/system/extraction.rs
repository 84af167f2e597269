//! Searches find the text of attachments, wherever the server runs.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::fs;
use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_tests::client::{Imap, Jmap, set_patience};
use mailrook_tests::harness::{MemoryCgroups, Node, NodeOptions, mailrook_bin, wait_until};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(180);

fn fixture(name: &str) -> Vec<u8> {
    fs::read(format!("../store/extract/tests/documents/{name}")).unwrap()
}

/// Stores a message whose attachments have no name and no useful type.
fn append(node: &Node, documents: &[Vec<u8>]) {
    let mut message = "Subject: parcel\r\nMIME-Version: 1.0\r\n\
                       Content-Type: multipart/mixed; boundary=b\r\n\r\n"
        .to_owned();
    for document in documents {
        message += "--b\r\nContent-Type: application/octet-stream\r\n\
                    Content-Transfer-Encoding: base64\r\n\r\n";
        message.extend(document.chunks(57).map(|line| STANDARD.encode(line) + "\r\n"));
    }
    message += "--b--\r\n";
    set_patience(TIMEOUT);
    let account = node.account(0);
    let mut imap = Imap::login(node.ports().imap, &account.user, &account.password).unwrap();
    imap.append("INBOX", "", message.as_bytes()).unwrap();
}

/// Counts the messages with `text`, once all attachments are indexed.
fn hits(node: &Node, text: &str) -> usize {
    let (account, port) = (node.account(0), node.ports().https);
    let mut jmap = Jmap::login(port, &node.info().ca, &account.user, &account.password).unwrap();
    let query = [("Email/query", json!({"filter": {"text": text}}))];
    let mut responses = Vec::new();
    let indexed = wait_until(TIMEOUT, "the text of attachments", || {
        responses = jmap.call(&query).unwrap();
        responses[0]["isIndexing"] != true
    });
    assert!(indexed.is_ok(), "{}", node.log_tail());
    responses[0]["ids"].as_array().unwrap().len()
}

/// A `winmail.dat` with these attachments (MS-OXTNEF §2.1.3.2).
fn winmail(files: &[&[u8]]) -> Vec<u8> {
    let mut stream = b"\x78\x9f\x3e\x22\0\0".to_vec();
    for file in files {
        let length = u32::try_from(file.len()).unwrap().to_le_bytes();
        stream.extend([b"\x02\x0f\x80\x06\0", &length[..], file, b"\0\0"].concat());
    }
    stream
}

fn assert_bad_files_cost_only_their_own_text(node: &Node) {
    append(
        node,
        &[
            fixture("bomb.pdf"),
            fixture("locked.pdf"),
            fixture("letter.docx")[..3000].to_vec(),
            format!("%PDF-1.4\n1 0 obj {}", "[".repeat(1 << 20)).into_bytes(),
            fixture("letter.pdf"),
            winmail(&[&fixture("bomb.pdf"), "survivor ".repeat(100).as_bytes()]),
        ],
    );
    assert_eq!(hits(node, "prologue договор survivor"), 1);
    assert_eq!(hits(node, "epilogue"), 0);
}

#[test]
fn attachments_are_found_after_the_binary_is_replaced() {
    let original = mailrook_bin().unwrap().canonicalize().unwrap();
    let folder = tempfile::tempdir_in(original.parent().unwrap()).unwrap();
    let binary = folder.path().join("mailrook");
    fs::hard_link(original, &binary).unwrap();
    let options =
        NodeOptions { accounts: 1, binary: Some(binary.clone()), ..NodeOptions::default() };
    let node = Node::start_with(options).unwrap();
    fs::remove_file(&binary).unwrap();
    fs::write(&binary, "another version").unwrap();

    for name in ["letter.pdf", "sheet.xlsx"] {
        append(&node, &[fixture(name)]);
    }
    for word in "garcia договор τιμολογιο فاتورة חשבונית किताब 财务 請求書".split(' ')
    {
        assert_eq!(hits(&node, word), 2, "{word}");
    }
}

#[test]
#[ignore = "needs --system"]
fn extraction_can_be_turned_off() {
    let mut node = Node::start(1).unwrap();
    node.restart_with("[search]\nattachments = false\n").unwrap();
    append(&node, &[fixture("letter.pdf")]);
    assert_eq!((hits(&node, "parcel"), hits(&node, "garcia")), (1, 0));
}

#[test]
#[ignore = "needs --system"]
fn extraction_works_in_the_sandbox_of_the_systemd_unit() {
    assert!(rustix::process::geteuid().is_root(), "[skip: needs root]");
    let mut node = Node::start(1).unwrap();
    node.stop().unwrap();
    let sandbox =
        ["/usr/bin/python3", "tests/system/unit_sandbox.py", "../mailrook/dist/mailrook.service"];
    node.restart_under(&sandbox.map(Into::into)).unwrap();
    assert_bad_files_cost_only_their_own_text(&node);
}

#[test]
#[ignore = "needs --long"]
fn extraction_fits_a_cgroup_of_512_mib() {
    let cgroups = MemoryCgroups::new(1, 512 << 20);
    let cgroups = cgroups.unwrap_or_else(|error| panic!("[skip: needs a memory cgroup] {error}"));
    let mut node = Node::start(1).unwrap();
    node.restart_in(cgroups).unwrap();
    // A child that the kernel kills is retried, so the search would never be complete.
    assert_bad_files_cost_only_their_own_text(&node);
    let large = format!("{{\\rtf1{{\\pict {}}}caption}}", "0".repeat(18_000_000));
    append(&node, &[large.into_bytes()]);
    assert_eq!(hits(&node, "caption"), 1);
}
