//! A QRESYNC client's cache ends with the server's state, whatever happens between store calls.

mod client;
pub(super) mod writer;

use std::sync::Arc;

use self::{
    client::{QresyncClient, Random, TAG, seeds},
    writer::ConcurrentWriter,
};
use super::{
    flaky::with_writer,
    rig::{Rig, Wire},
};

/// Seeds of a writer with lagging watches, without and with readbacks.
const LAGGING: [u64; 2] = [2, 3];

async fn contended_rig(seed: u64) -> (Rig, Arc<ConcurrentWriter>) {
    let rig = Rig::new().await;
    rig.add_numbered(12).await;
    let writer = Arc::new(ConcurrentWriter::new(rig.twin.clone(), seed));
    (with_writer(rig, Arc::clone(&writer)), writer)
}

async fn exchange(wire: &mut Wire, command: &str) -> Vec<String> {
    wire.send(format!("{TAG}{command}\r\n").as_bytes()).await;
    wire.lines_until(TAG).await
}

async fn connect(rig: &Rig) -> Wire {
    let mut wire = rig.logged_in().await;
    exchange(&mut wire, "ENABLE QRESYNC").await;
    wire
}

async fn synchronise(client: &mut QresyncClient, wire: &mut Wire, is_selected: bool) {
    let first = if is_selected { "NOOP".to_owned() } else { client.select() };
    for command in [first, client.fetch_new()] {
        let lines = exchange(wire, &command).await;
        assert!(client.receive(&command, &lines), "{command}: {lines:?}");
    }
}

#[tokio::test]
async fn qresync_cache_matches_the_server_after_any_interleaving() {
    for seed in seeds(4, 400) {
        let (rig, writer) = contended_rig(seed).await;
        let (mut client, mut random) = (QresyncClient::default(), Random(seed));
        let (mut wire, mut observer) = (connect(&rig).await, connect(&rig).await);
        synchronise(&mut client, &mut wire, false).await;
        // Rounds are short, because a later change of a message repairs its entry.
        for _ in 0..150 {
            let mut command = client.random_command(&mut random);
            if random.below(6) == 0 {
                (wire, command) = (connect(&rig).await, client.select());
            }
            writer.allow_turns(12);
            let is_connected = loop {
                let mut lines = exchange(&mut wire, &command).await;
                if random.below(6) == 0 {
                    lines.truncate(random.below(lines.len()));
                }
                let is_ok = client.receive(&command, &lines);
                if !is_ok || random.below(2) == 0 {
                    break is_ok && !client.is_muted && random.below(2) == 0;
                }
                command = client.random_command(&mut random);
            };
            writer.allow_turns(0);
            if !is_connected {
                wire = connect(&rig).await;
            }
            synchronise(&mut client, &mut wire, is_connected).await;
            let mut server = QresyncClient::default();
            synchronise(&mut server, &mut observer, false).await;
            client.assert_cache(&server.cache, seed);
        }
    }
}

/// Runs each command after another session has expunged message 3 and then flagged message 1.
#[tokio::test]
async fn no_modseq_lets_the_client_skip_an_unreported_change() {
    for seed in LAGGING {
        let (rig, _) = contended_rig(seed).await;
        rig.add_numbered(30).await;
        let mut other = rig.selected().await;
        for setup in ["NOOP", "NOTIFY NONE"] {
            for command in [
                r"UID STORE 1:2 +FLAGS.SILENT (\Seen)",
                r"UID STORE 2 +FLAGS (\Seen)",
                r"STORE 1 +FLAGS (\Seen)",
                "FETCH 1 (UID MODSEQ)",
                "FETCH 2 (UID BODY[TEXT])",
                "UID SEARCH MODSEQ 1",
                "UID SORT (SIZE) UTF-8 MODSEQ 1",
                "STATUS INBOX (HIGHESTMODSEQ)",
                "MOVE 5 Archive",
            ] {
                exchange(&mut other, "STORE 1:2 FLAGS ()").await;
                let (mut client, mut wire) = (QresyncClient::default(), connect(&rig).await);
                synchronise(&mut client, &mut wire, false).await;
                exchange(&mut wire, setup).await;
                exchange(&mut other, "MOVE 3 Archive").await;
                exchange(&mut other, r"STORE 1 +FLAGS (\Flagged)").await;
                assert!(client.receive(command, &exchange(&mut wire, command).await));
                let mut server = QresyncClient::default();
                for client in [&mut client, &mut server] {
                    synchronise(client, &mut connect(&rig).await, false).await;
                }
                client.assert_cache(&server.cache, seed);
            }
        }
    }
}

#[tokio::test]
async fn resynchronisation_sends_highestmodseq_after_the_changes() {
    let rig = Rig::new().await;
    rig.add_numbered(2).await;
    let (mut client, mut wire) = (QresyncClient::default(), connect(&rig).await);
    synchronise(&mut client, &mut wire, false).await;
    exchange(&mut wire, r"STORE 1 +FLAGS (\Flagged)").await;
    let lines = exchange(&mut wire, &client.select()).await;
    let position = |text: &str| lines.iter().position(|line| line.contains(text)).unwrap();
    assert!(position(" FETCH ") < position("[HIGHESTMODSEQ"), "{lines:?}");
}

#[tokio::test]
async fn no_query_follows_a_readback() {
    let (rig, _) = contended_rig(LAGGING[1]).await;
    let (mut wire, mut other) = (connect(&rig).await, rig.selected().await);
    exchange(&mut wire, "SELECT INBOX").await;
    // A readback has two queries. FETCH also reads the index before it, and the details.
    for (command, queries) in [
        (r"UID STORE 1 +FLAGS (Work)", 2),
        (r"UID STORE 1:2 +FLAGS.SILENT (\Seen)", 2),
        ("UID FETCH 3 BODY[]", 4),
    ] {
        exchange(&mut other, "MOVE 5 Archive").await;
        let before = rig.twin.mail_queries();
        let lines = exchange(&mut wire, command).await;
        assert_eq!(rig.twin.mail_queries() - before, queries, "{command}");
        assert!(lines.iter().any(|line| line.starts_with("* VANISHED")), "{lines:?}");
    }
}

#[tokio::test]
async fn search_and_open_fetch_announce_new_mail_although_the_watch_lags() {
    let (rig, _) = contended_rig(LAGGING[0]).await;
    let mut wire = rig.selected().await;
    for (command, count) in [("SEARCH ALL", 13), ("UID FETCH 14:* UID", 14)] {
        rig.add_numbered(1).await;
        let lines = exchange(&mut wire, command).await;
        assert!(lines.contains(&format!("* {count} EXISTS")), "{lines:?}");
    }
}
