//! Commands cost a few round trips between nodes, however many messages and chunks they read. A call to another node
//! takes one, and so does a read barrier or a commit. Time is virtual.

mod followers;

use std::{sync::Arc, time::Duration};

use mailrook_mailbox::MailboxRef;
use mailrook_store_api::{AppendRequest, Mailstore, PreparedMessage};
use mailrook_types::{Flags, MailboxName, Timestamp, feature::LEVEL_FLOOR};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream},
    time::Instant,
};

use crate::survival::{
    cluster::{Cluster, FRONT},
    dice::Chance,
    front::{FrontEnd, PASSWORD, USER},
};

const ROUND_TRIP: Duration = Duration::from_millis(50);
const MESSAGES: usize = 1000;

struct Client(BufReader<DuplexStream>);

impl Client {
    async fn imap(front: &FrontEnd) -> Client {
        let mut client = Client(BufReader::new(front.connect(false)));
        client.command(&format!("LOGIN {USER} {PASSWORD}")).await;
        client.command("SELECT INBOX").await;
        client
    }

    async fn pop3(front: &FrontEnd) -> Client {
        let mut client = Client(BufReader::new(front.connect(true)));
        let login = format!("USER {USER}\r\nPASS {PASSWORD}\r\n");
        client.exchange(&login, "+OK", 3).await;
        client
    }

    /// Runs an IMAP command, which must succeed.
    async fn command(&mut self, command: &str) -> (String, u32) {
        let (text, round_trips) = self.exchange(&format!("tag {command}\r\n"), "tag ", 1).await;
        let last = text.lines().last().unwrap();
        assert!(last.starts_with("tag OK"), "{command}: {last}");
        (text, round_trips)
    }

    /// Sends `input`, and reads until `count` lines have begun with `end`. Returns all lines, and the round trips.
    async fn exchange(&mut self, input: &str, end: &str, mut count: usize) -> (String, u32) {
        let (begun, mut text) = (Instant::now(), String::new());
        self.0.write_all(input.as_bytes()).await.unwrap();
        while count > 0 {
            // Not into `text`: Tokio would check all of it for UTF-8 after each line.
            let mut line = String::new();
            assert_ne!(self.0.read_line(&mut line).await.unwrap(), 0, "{text}");
            count -= usize::from(line.starts_with(end));
            text += &line;
        }
        (text, round_trips_since(begun))
    }
}

fn round_trips_since(begun: Instant) -> u32 {
    begun.elapsed().div_duration_f64(ROUND_TRIP).round() as u32
}

fn small(number: usize) -> String {
    let lines = "a line of the text\r\n".repeat(150);
    format!("Subject: number {number}\r\n\r\n{lines}end {number}\r\n")
}

/// Message of 5 MB whose lines all differ.
fn large() -> String {
    let mut chance = Chance::of(1, 1);
    let mut text = "Subject: large\r\n\r\n".to_owned();
    while text.len() < 5_000_000 {
        text += &format!("{:016x}{:016x}\r\n", chance.next(), chance.next());
    }
    text
}

async fn append(front: &FrontEnd, texts: &[String]) {
    let message = |text: &String| {
        let message = Arc::new(PreparedMessage::new(text.as_bytes()).unwrap());
        (message, Flags::default(), Timestamp(0))
    };
    let mut sequence = front.store.open_operation_sequence().await.unwrap();
    for texts in texts.chunks(100) {
        let append = AppendRequest {
            mailbox: MailboxRef::Name(MailboxName::inbox()),
            messages: texts.iter().map(message).collect(),
        };
        let appended = front.store.append(&mut sequence, front.account, append);
        appended.await.unwrap().unwrap();
    }
}

/// Front end with these messages, at a distance from all leaders.
async fn distant_front(has_replicas: bool, texts: &[String]) -> FrontEnd {
    let front = FrontEnd::new(Cluster::new(Chance::of(1, 2)), has_replicas).await;
    append(&front, texts).await;
    front.cluster.set_round_trip(ROUND_TRIP);
    front
}

/// Checks that `output` has all texts, in order.
fn assert_has_all(mut output: &str, texts: &[String]) {
    for text in texts {
        output = output.split_once(text.as_str()).unwrap().1;
    }
}

#[tokio::test(start_paused = true)]
async fn fetch_of_a_thousand_messages_takes_a_few_round_trips() {
    let texts: Vec<String> = (0..MESSAGES).map(small).collect();
    let header = |number| format!("Subject: number {number}\r\n\r\n)");
    let headers: Vec<String> = (0..MESSAGES).map(header).collect();
    for (has_replicas, limit) in [(true, 8), (false, 16)] {
        let front = distant_front(has_replicas, &texts).await;
        let mut imap = Client::imap(&front).await;
        for (section, expected) in [("", &texts), ("HEADER", &headers)] {
            let command = format!("FETCH 1:* BODY.PEEK[{section}]");
            let (output, round_trips) = imap.command(&command).await;
            assert_has_all(&output, expected);
            assert!((1..=limit).contains(&round_trips), "{command}: {round_trips}");
        }
        front.cluster.end();
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_message_is_stored_and_read_in_a_few_round_trips() {
    let texts = [large()];
    let front = distant_front(false, &[small(0)]).await;
    let begun = Instant::now();
    append(&front, &texts).await;
    let round_trips = round_trips_since(begun);
    assert!(round_trips <= 10, "APPEND: {round_trips}");
    let mut imap = Client::imap(&front).await;
    for item in ["BODY.PEEK[]", "BINARY.PEEK[]"] {
        let (output, round_trips) = imap.command(&format!("FETCH 2 {item}")).await;
        assert!(output.contains(&texts[0]));
        assert!(round_trips <= 12, "{item}: {round_trips}");
    }
    let mut pop3 = Client::pop3(&front).await;
    let (output, round_trips) = pop3.exchange("RETR 2\r\n", ".\r\n", 1).await;
    assert!(output.contains(&texts[0]));
    assert!(round_trips <= 4, "RETR: {round_trips}");
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn concurrent_uploads_share_a_slow_link_without_repetitions() {
    let texts = [large()];
    let front = distant_front(false, &[small(0)]).await;
    front.cluster.set_bandwidth(400_000);
    let begun = Instant::now();
    futures::future::join_all((0..4).map(|_| append(&front, &texts))).await;
    // Compressed to half, 20 MB take 25 s.
    let seconds = begun.elapsed().as_secs();
    assert!((20..=28).contains(&seconds), "{seconds} s");
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn pipelined_retr_and_top_share_their_round_trips() {
    let texts: Vec<String> = (0..MESSAGES).map(small).collect();
    let front = distant_front(false, &texts).await;
    let mut pop3 = Client::pop3(&front).await;
    let input: String = (1..=MESSAGES).map(|n| format!("TOP {n} 0\r\n")).collect();
    let (output, round_trips) = pop3.exchange(&input, ".\r\n", MESSAGES).await;
    assert_eq!(output.matches("Subject: number").count(), MESSAGES);
    assert!(round_trips <= 16, "TOP: {round_trips}");
    // Other commands and refused ones in between change nothing.
    let input = |n| format!("RETR {n}\r\nDELE {n}\r\nRETR {n}\r\n");
    let input: String = (1..=200).map(input).collect();
    let (output, round_trips) = pop3.exchange(&input, "-ERR", 200).await;
    assert_has_all(&output, &texts[..200]);
    assert!(round_trips <= 8, "RETR: {round_trips}");
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn search_reads_many_bodies_at_a_time() {
    let texts: Vec<String> = (0..MESSAGES).map(small).collect();
    for (has_replicas, limit) in [(true, 20), (false, 36)] {
        let front = distant_front(has_replicas, &texts).await;
        let mut imap = Client::imap(&front).await;
        let search = "SEARCH RETURN (COUNT) BODY \"line of the\"";
        let (output, round_trips) = imap.command(search).await;
        assert!(output.contains("COUNT 1000"), "{output}");
        assert!(round_trips <= limit, "{round_trips}");
        front.cluster.end();
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_that_the_local_replica_lacks_comes_from_the_leader() {
    let front = distant_front(true, &[small(0)]).await;
    front.cluster.freeze_replicas(FRONT);
    let texts = [small(1), small(2)];
    append(&front, &texts).await;
    let mut imap = Client::imap(&front).await;
    let (output, _) = imap.command("FETCH 1:3 BODY.PEEK[]").await;
    assert_has_all(&output, &[0, 1, 2].map(small));
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn a_follower_reads_details_itself_and_the_leader_decides_what_exists() {
    let texts: Vec<String> = (1..=100).map(small).collect();
    let front = distant_front(true, &texts).await;
    let (mut imap, mut other) = (Client::imap(&front).await, Client::imap(&front).await);
    let mut subjects = async || {
        imap.command("NOOP").await;
        let before = front.cluster.reply_bytes();
        let (output, _) = imap.command("FETCH 1:* ENVELOPE").await;
        let has = |number: &usize| output.contains(&format!("\"number {number}\""));
        let numbers: Vec<usize> = (1..=101).filter(has).collect();
        (numbers, front.cluster.reply_bytes() - before)
    };
    // The local replica keeps message 1, and never gets message 101.
    front.cluster.freeze_replicas(FRONT);
    other.command("MOVE 1 Trash").await;
    let (numbers, bytes) = subjects().await;
    assert_eq!(numbers, Vec::from_iter(2..=100));
    assert!(bytes < 1_000, "{bytes} bytes");
    append(&front, &[small(101)]).await;
    let (numbers, bytes) = subjects().await;
    assert_eq!(numbers, Vec::from_iter(2..=101));
    assert!(bytes > 5_000, "{bytes} bytes");
    front.cluster.end();
}

/// Session on a node with replicas, with twenty messages selected.
async fn session() -> (FrontEnd, Client) {
    let texts: Vec<String> = (0..20).map(small).collect();
    let front = distant_front(true, &texts).await;
    crate::client::rig::raise_level(&front.store, LEVEL_FLOOR).await;
    let imap = Client::imap(&front).await;
    // An account's first use starts its email indexing, whose barriers are not the session's.
    tokio::time::sleep(ROUND_TRIP * 100).await;
    (front, imap)
}

/// Sends `count` copies of a command at once, and returns the number of read barriers.
async fn barriers(front: &FrontEnd, imap: &mut Client, command: &str, count: usize) -> usize {
    let before = front.cluster.shard_barriers();
    let input = format!("tag {command}\r\n").repeat(count);
    let (output, _) = imap.exchange(&input, "tag ", count).await;
    assert_eq!(output.matches("tag OK").count(), count, "{output}");
    front.cluster.shard_barriers() - before
}

#[tokio::test(start_paused = true)]
async fn barrier_or_commit_covers_the_commands_that_arrived_before_it() {
    for is_leader in [true, false] {
        let (front, mut imap) = session().await;
        if is_leader {
            front.cluster.lead_shards(FRONT);
        }
        for (command, count, expected) in [
            ("NOOP", 1, 1),
            ("NOOP", 1, 1),
            ("FETCH 1 FLAGS", 20, 1),
            ("FETCH * BODY.PEEK[]", 20, 1),
            ("STORE 1 +FLAGS (\\Seen)", 1, 0),
            ("STORE 1:20 +FLAGS (Work)", 1, 0),
            ("STORE 2 +FLAGS.SILENT (\\Seen)", 1, 0),
            ("STORE 3:4 +FLAGS.SILENT (\\Seen)", 1, 0),
        ] {
            let passed = barriers(&front, &mut imap, command, count).await;
            assert_eq!(passed, expected, "{command}, at the leader: {is_leader}");
        }
        assert!(barriers(&front, &mut imap, "FETCH 1:20 ALL", 20).await <= 2);
        front.cluster.end();
    }
}

#[tokio::test(start_paused = true)]
async fn leader_shares_no_barrier_if_it_is_behind_or_in_another_term() {
    for (term, applied_index, expected) in [(1, 1, 1), (1, 2, 3), (2, 1, 3)] {
        let (front, mut imap) = session().await;
        // A replica with the mailbox's latest version would answer by itself.
        front.cluster.freeze_replicas(FRONT);
        imap.command("STORE 1 +FLAGS (\\Seen)").await;
        imap.command("NOOP").await;
        front.cluster.set_front_position(term, applied_index);
        assert_eq!(barriers(&front, &mut imap, "NOOP", 3).await, expected);
        front.cluster.end();
    }
}
