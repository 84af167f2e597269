//! The search index changes the cost of a search, and never its result.

use mailrook_store_api::{
    Mailstore, PreparedMessage, RestoreRequest, RestoredMessage, SearchIndexDump, shard::MailboxRef,
};
use mailrook_types::{Flags, MailboxName, NodeId, Timestamp, Uid};
use proptest::{
    prelude::*,
    test_runner::{RngAlgorithm, TestRng},
};

use super::rig::{Rig, Wire};

const WORDS: [&str; 6] = ["invoice", "Grüße", "東京都庁", "привет", "red fox", "회의록"];

/// Capacity that holds two or three of these tests' segments.
const SMALL_INDEX: usize = 40_000;

struct Generator(TestRng);

impl Generator {
    fn new(seed: u8) -> Generator {
        Generator(TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]))
    }

    fn below(&mut self, end: usize) -> usize {
        self.0.next_u32() as usize % end
    }

    fn word(&mut self) -> &'static str {
        WORDS.get(self.below(20)).unwrap_or(&"other")
    }

    fn message(&mut self) -> String {
        let (subject, tag, body) = (self.word(), self.word(), self.word());
        format!("Subject: {subject}\r\nX-Tag: {tag}\r\n\r\n{body}\r\n")
    }

    /// Search key for parts of words.
    fn key(&mut self, depth: usize) -> String {
        match self.below(if depth == 0 { 5 } else { 10 }) {
            kind @ 0..4 => {
                let word = WORDS[self.below(WORDS.len())].chars().skip(self.below(2));
                let text: String = word.take(2 + self.below(6)).collect();
                let name = ["TEXT", "BODY", "SUBJECT", "HEADER X-Tag"][kind];
                format!("{name} \"{text}\"")
            }
            4 => ["UNSEEN", "LARGER 50", "UID 40:4100", "SINCE 1-Jan-2000"][self.below(4)].into(),
            5 => format!("NOT {}", self.key(depth - 1)),
            6 | 7 => format!("OR {} {}", self.key(depth - 1), self.key(depth - 1)),
            _ => format!("({} {})", self.key(depth - 1), self.key(depth - 1)),
        }
    }

    /// Restores 40 messages with delivery headers, under every other UID from `first` on.
    async fn restore(&mut self, rig: &Rig, mailbox: &str, first: u32) {
        let message = |number: u32| RestoredMessage {
            message: PreparedMessage::new(self.message().as_bytes()).unwrap().into(),
            prefix: format!("X-Tag: {}\r\n", self.word()).into(),
            flags: Flags::default(),
            internal_date: Timestamp(0),
            uid: Uid::new(first + 2 * number).unwrap(),
        };
        let request = RestoreRequest {
            mailbox: MailboxRef::Name(MailboxName::parse(mailbox).unwrap()),
            messages: (0..40).map(message).collect(),
        };
        let mut sequence = rig.twin.open_operation_sequence().await.unwrap();
        let restored = rig.twin.restore(&mut sequence, rig.account, request);
        restored.await.unwrap().unwrap();
    }
}

/// Runs a command, and returns its search responses.
async fn run(client: &mut Wire, command: &str) -> Vec<String> {
    client.send(format!("r1 {command}\r\n").as_bytes()).await;
    let mut lines = client.lines_until("r1 ").await;
    assert!(lines.last().unwrap().starts_with("r1 OK"), "{lines:?}");
    lines.retain(|line| line.starts_with("* SEARCH") || line.starts_with("* ESEARCH"));
    lines
}

async fn change_mail(rig: &Rig, writer: &mut Wire, random: &mut Generator, mailbox: &str) {
    let first = [1, 4_080, 8_192, 20_000][random.below(4)] + random.below(8) as u32;
    let uids = format!("{first}:{}", first + random.below(90) as u32);
    let commands = match random.below(8) {
        0 => {
            let messages: Vec<_> = (0..=random.below(50)).map(|_| random.message()).collect();
            return rig.add_raw(messages).await;
        }
        1 => format!("UID STORE {uids} +FLAGS (\\Deleted);EXPUNGE"),
        2 => format!("UID STORE {uids} +FLAGS (\\Seen)"),
        3 => format!("UID COPY {uids} Work"),
        4 => format!("UID MOVE {uids} INBOX"),
        5 => {
            run(writer, "DELETE Work").await;
            run(writer, "CREATE Work").await;
            return random.restore(rig, "Work", 1).await;
        }
        _ => return random.restore(rig, mailbox, first).await,
    };
    for command in format!("SELECT {mailbox};{commands};UNSELECT").split(';') {
        run(writer, command).await;
    }
}

#[tokio::test]
async fn results_equal_those_of_the_scan_after_any_history() {
    for seed in 0..3 {
        let mut random = Generator::new(seed);
        let rig = Rig::new().await;
        let (scan, small) = (rig.with_search_index(0), rig.with_search_index(SMALL_INDEX));
        let mut writer = rig.logged_in().await;
        let mut readers = [scan.logged_in().await, small.logged_in().await, rig.logged_in().await];
        run(&mut writer, "CREATE Work").await;
        random.restore(&rig, "INBOX", 1).await;
        random.restore(&rig, "Work", 1).await;
        for step in 0..25 {
            let mailbox = ["INBOX", "Work"][random.below(2)];
            change_mail(&rig, &mut writer, &mut random, mailbox).await;
            let mut commands = vec![format!("SELECT {mailbox}")];
            for depth in [0, 0, 1, 2] {
                let options = ["ALL", "ALL", "MIN", "PARTIAL -1:-9"][random.below(4)];
                let key = random.key(depth);
                commands.push(format!("UID SEARCH RETURN ({options}) {key}"));
            }
            commands.push("UNSELECT".to_owned());
            for command in commands {
                // A double negation bypasses the index, and the paging by segment.
                let negated = command.replacen(") ", ") NOT NOT ", 1);
                let expected = run(&mut readers[0], &negated).await;
                for reader in &mut readers[1..] {
                    let found = run(reader, &command).await;
                    assert_eq!(found, expected, "seed {seed}, step {step}: {command}");
                }
            }
        }
        let [small, large] = [small, rig].map(|rig| rig.twin.search_index().memory_bytes());
        assert!((small..large).contains(&(SMALL_INDEX as u64)), "{small}, {large}");
    }
}

#[tokio::test]
async fn a_mailbox_larger_than_the_index_stays_partly_indexed() {
    let rig = Rig::new().await;
    let mut random = Generator::new(0);
    for segment in 1..=6 {
        random.restore(&rig, "INBOX", segment * 4_096).await;
    }
    // Three of the segments fit.
    let small = rig.with_search_index(34_000);
    let mut client = small.selected().await;
    run(&mut client, "SEARCH BODY zebrafish").await;
    let mut queries = async |command| {
        let before = rig.twin.mail_queries();
        run(&mut client, command).await;
        rig.twin.mail_queries() - before
    };
    let overhead = queries("SEARCH ALL").await;
    assert_eq!(queries("SEARCH 1:120 BODY zebrafish").await, overhead);
    assert!(queries("SEARCH 121:240 BODY zebrafish").await > overhead);
}

#[tokio::test]
async fn segment_larger_than_the_index_is_built_once() {
    let rig = Rig::new().await;
    Generator::new(0).restore(&rig, "INBOX", 4_096).await;
    let small = rig.with_search_index(4_000);
    let mut client = small.selected().await;
    let mut queries = async |command| {
        let before = rig.twin.mail_queries();
        run(&mut client, command).await;
        rig.twin.mail_queries() - before
    };
    queries("SEARCH BODY zebrafish").await;
    let overhead = queries("SEARCH ALL").await;
    assert_eq!(queries("SEARCH BODY zebrafish").await, overhead);
}

/// Counts the queries of a first text search, beyond those of any search.
async fn first_search_queries(rig: &Rig) -> u64 {
    let mut client = rig.selected().await;
    let mut counts = Vec::new();
    for command in ["SEARCH ALL", "SEARCH ALL", "SEARCH TEXT zebrafish"] {
        run(&mut client, command).await;
        counts.push(rig.twin.mail_queries());
    }
    let found = run(&mut client, "SEARCH TEXT \"dy 345\"").await;
    assert_eq!(found[0].trim_end(), "* SEARCH 345");
    (counts[2] - counts[1]) - (counts[1] - counts[0])
}

#[tokio::test]
async fn first_search_after_loading_a_dump_reads_nothing() {
    let rig = Rig::new().await;
    rig.add_numbered(1_100).await;
    let cold = first_search_queries(&rig).await;
    assert!(cold > 0);
    let (dump, mut bytes) = (SearchIndexDump::collect(&rig.twin).await, Vec::<u8>::new());
    dump.write(NodeId(1), 1_000, &mut bytes).unwrap();
    assert!(bytes.is_empty());
    dump.write(NodeId(1), u64::MAX, &mut bytes).unwrap();
    let mut damaged = bytes.clone();
    damaged[5_000] ^= 1;
    for (node, input, queries) in [
        (1, &bytes[..], 0),
        (2, &bytes[..], cold),
        (1, &bytes[..5_000], cold),
        (1, &damaged[..], cold),
    ] {
        let restarted = rig.beside(|_| {});
        let loaded = restarted.twin.search_index().load(NodeId(node), input);
        assert_eq!(loaded.is_ok(), queries == 0);
        assert_eq!(first_search_queries(&restarted).await, queries);
    }

    // The signature of a deleted message is never written.
    let mut client = rig.selected().await;
    run(&mut client, "STORE 7 +FLAGS (\\Deleted)").await;
    run(&mut client, "EXPUNGE").await;
    assert!(SearchIndexDump::collect(&rig.twin).await.is_empty());
}
