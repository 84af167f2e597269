//! `mailrook cluster erase-deleted` removes deleted mail from the files of all nodes, and says where it could not.

use std::fs;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_test_wait::wait_until;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Session, files_below, http},
};

const USER: &str = "a@example.test";
const PASSWORD: &str = "correct-horse-battery";
/// Neither marker repeats four bytes, so LZ4 leaves its first occurrence as it is.
const DELETED: &str = "Zq7Xk2Vw9Jp4Hb6N";
const KEPT: &str = "Lm3Ty8Rc5Gd1Fs0W";
/// The end of the SST property `rocksdb.column.family.name`, and its value.
const DETAIL_TABLE: &str = "namedetail";

fn login(node: &Node) -> Session {
    let (mut imap, _) = Session::open(node.port("imap"));
    ok(&mut imap, &format!("LOGIN {USER} {PASSWORD}"));
    ok(&mut imap, "SELECT INBOX");
    imap
}

fn ok(imap: &mut Session, command: &str) -> String {
    let reply = imap.tagged("a", command);
    assert!(reply.contains("a OK"), "{command}: {reply}");
    reply
}

/// Appends a message of text, and one with an attachment.
fn append(imap: &mut Session, marker: &str) {
    // Both are long enough, also when compressed, to be stored in a blob file.
    let lines = (0..300u32).map(|line| format!("{:x}\r\n", line.wrapping_mul(2_654_435_761)));
    let text = format!("Subject: {marker}\r\n\r\n{marker}\r\n{}", lines.collect::<String>());
    ok(imap, &format!("APPEND INBOX {{{}+}}\r\n{text}", text.len()));

    let mut file = vec![0_u8; 4_000];
    blake3::Hasher::new().finalize_xof().fill(&mut file);
    file.extend_from_slice(marker.as_bytes());
    let text = format!(
        "Subject: {marker}\r\nContent-Transfer-Encoding: base64\r\n\r\n{}\r\n",
        STANDARD.encode(file)
    );
    ok(imap, &format!("APPEND INBOX {{{}+}}\r\n{text}", text.len()));
}

/// Returns a file as text, followed by the content of the zstd frames in it: bodies, parts, and
/// blocks of message details.
fn readable(bytes: &[u8]) -> String {
    // RFC 8878 §3.1.1.
    const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
    let mut text = String::from_utf8_lossy(bytes).into_owned();
    let mut content = vec![0_u8; 1 << 20];
    let mut rest = bytes;
    while let [first, after @ ..] = rest {
        if *first == MAGIC[0]
            && rest.starts_with(&MAGIC)
            && let Ok(end) = zstd_safe::find_frame_compressed_size(rest)
            && let Ok(len) = zstd_safe::decompress(content.as_mut_slice(), &rest[..end])
        {
            text.push_str(&String::from_utf8_lossy(&content[..len]));
        }
        rest = after;
    }
    text
}

/// True if one of the node's files contains all of the markers.
fn has_markers(machines: &Machines, node: &str, markers: &[&str]) -> bool {
    files_below(&machines.data(node)).iter().any(|file| {
        let text = readable(&fs::read(file).unwrap_or_default());
        markers.iter().all(|marker| text.contains(*marker))
    })
}

#[test]
#[ignore = "needs --system"]
fn erased_mail_remains_in_no_file_on_any_node() {
    let mut machines = Machines::new(3);
    for node in &mut machines.nodes {
        // A node with any variable keeps its user, so its files have one owner with and without `faketime`.
        node.environment = vec![("TZ", "UTC")];
    }
    machines.start(3);
    let node = &machines.nodes[0];
    node.done(&["domain", "add", "example.test"]);
    let added = node.run_typing(&["account", "add", USER, "--password-stdin"], PASSWORD);
    assert_eq!(added.0, 0, "{added:?}");
    let mut imap = login(node);
    append(&mut imap, DELETED);
    append(&mut imap, KEPT);
    // The word index has words in lower case.
    let word = DELETED[2..].to_lowercase();
    for name in ["n1", "n2", "n3"] {
        wait_until(TIMEOUT, "the word index", || {
            let dir = format!("{name}/store/words");
            let is_indexed =
                machines.data(&dir).exists() && has_markers(&machines, &dir, &[word.as_str()]);
            is_indexed.then_some(()).ok_or(name.to_owned())
        })
        .unwrap();
    }
    // This also moves all messages from the log into the same files.
    let (code, printed, said) = node.run(&["cluster", "erase-deleted"]);
    assert_eq!(code, 0, "{printed}{said}");
    assert!(said.contains("waits five minutes"), "{said}");
    assert!(printed.starts_with("Deleted mail was erased on n1, n2, n3."), "{printed}");
    assert!(printed.contains("--keep-deleted none"), "{printed}");
    ok(&mut imap, "STORE 1:2 +FLAGS (\\Deleted)");
    ok(&mut imap, "EXPUNGE");
    drop(imap);
    // A new site keeps the messages, until the setting ends that.
    let kept_bytes = || {
        node.json(&["quota", "show", "--account", USER, "--json"]).unwrap()["usage"]["kept_bytes"]
            .clone()
    };
    wait_until(TIMEOUT, "kept mail", || kept_bytes().is_u64()).unwrap();
    node.done(&["autoexpunge", "set", "--keep-deleted", "none", "--yes"]);
    wait_until(TIMEOUT, "its end", || kept_bytes().is_null()).unwrap();

    machines.nodes[2].stop();
    let (code, printed, _) = machines.nodes[0].run(&["cluster", "erase-deleted", "--no-wait"]);
    assert_eq!(code, 1, "{printed}");
    assert!(printed.contains("on n3: the node did not respond"), "{printed}");
    assert!(printed.contains("deleted in the last five minutes"), "{printed}");
    for name in ["n1", "n2", "n3"] {
        let text = format!("\r\n{DELETED}\r\n");
        assert!(has_markers(&machines, name, &[text.as_str()]), "{name}");
    }

    // Ten minutes later.
    machines.nodes.iter_mut().for_each(Node::kill);
    for node in &mut machines.nodes {
        node.environment = vec![
            ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
            ("FAKETIME", "+600"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ];
        node.serve();
    }
    machines.nodes.iter().for_each(Node::until_ready);
    let node = &machines.nodes[0];
    wait_until(TIMEOUT, "a complete erasure", || {
        let (code, printed, said) = node.run(&["cluster", "erase-deleted", "--no-wait"]);
        (code == 0).then_some(()).ok_or(printed + &said)
    })
    .unwrap();
    for name in ["n1", "n2", "n3"] {
        assert!(!has_markers(&machines, name, &[DELETED]), "{name}");
        assert!(!has_markers(&machines, name, &[word.as_str()]), "{name}");
        assert!(has_markers(&machines, name, &[KEPT, DETAIL_TABLE]), "{name}");
    }
    // The body cache admits the message on its second read, and answers the third.
    let mut imap = login(node);
    for _ in 0..3 {
        assert!(ok(&mut imap, "FETCH 1 BODY[TEXT]").contains(KEPT));
    }
    let metrics = http(node.port("http"), "/metrics").1;
    assert!(metrics.contains("mailrook_shard_garbage_bytes{shard=\"1\"} 0\n"), "{metrics}");
    for name in ["hits_total", "misses_total", "bytes"] {
        let value = |cache: &str| -> Option<u64> {
            let series = format!("mailrook_cache_{name}{{cache=\"{cache}\"}} ");
            let found = metrics.lines().find_map(|line| line.strip_prefix(&series));
            found?.parse().ok()
        };
        assert!(value("body") > Some(0), "{name}: {metrics}");
        for cache in ["directory", "index"] {
            assert!(value(cache).is_some(), "{name} of {cache}: {metrics}");
        }
    }
}
