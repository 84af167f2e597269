//! Read-ahead saves calls to the store, and changes no response.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    pop3,
    rig::{Rig, Wire, play},
};

/// Message of about `kib` KiB that differs from all others.
fn message(number: usize, kib: usize) -> String {
    let line = |line| format!("{number:0>500} {line:0>500}\r\n");
    let text: String = (0..kib).map(line).collect();
    format!("Subject: {number}\r\n\r\n{text}")
}

/// Adds 100 messages, a few of which have several chunks.
async fn fill(rig: &Rig) -> Vec<String> {
    let kib = |number| if number % 40 == 0 { 700 } else { 16 };
    let messages: Vec<String> = (1..=100).map(|n| message(n, kib(n))).collect();
    rig.add_raw(messages.clone()).await;
    messages
}

/// Retrieves a message; `None` if that is refused.
async fn retrieve(wire: &mut Wire, number: usize) -> Option<String> {
    wire.send(format!("RETR {number}\r\n").as_bytes()).await;
    if !wire.line().await.unwrap().starts_with("+OK") {
        return None;
    }
    let mut lines = wire.lines_until(".").await;
    lines.pop();
    Some(lines.join("\r\n") + "\r\n")
}

#[tokio::test]
async fn a_long_fetch_reads_bodies_in_batches() {
    let rig = Rig::new().await;
    let messages = fill(&rig).await;
    let mut imap = rig.selected().await;
    let before = rig.twin.body_reads();
    imap.send(b"a1 FETCH 1:* BODY.PEEK[]\r\n").await;
    let output = imap.lines_until("a1 OK").await.join("\r\n");
    let mut rest = output.as_str();
    for message in &messages {
        rest = rest.split_once(message.as_str()).unwrap().1;
    }
    let reads = rig.twin.body_reads() - before;
    assert!(reads <= 20, "{reads} reads");
}

#[tokio::test]
async fn read_ahead_batches_only_the_chunks_that_are_not_cached() {
    let rig = Rig::with(|settings| settings.imap.body_cache.0 = 128 << 20).await;
    let messages = fill(&rig).await;
    let mut imap = rig.selected().await;
    let odd: Vec<String> = (1..100).step_by(2).map(|n| n.to_string()).collect();
    let odd = odd.join(",");
    let warm = format!("a1 FETCH {odd} BODY.PEEK[]\r\na2 FETCH 40 BODY.PEEK[]<300000.9>\r\n");
    for _ in 0..2 {
        imap.send(warm.as_bytes()).await;
        imap.lines_until("a2 OK").await;
    }
    let before = rig.twin.body_reads();
    imap.send(b"a3 FETCH 1:* BODY.PEEK[]\r\n").await;
    let output = imap.lines_until("a3 OK").await.join("\r\n");
    assert!(messages.iter().all(|message| output.contains(message)));
    let reads = rig.twin.body_reads() - before;
    assert!(reads <= 20, "{reads} reads");
}

#[tokio::test(start_paused = true)]
async fn pipelined_fetches_share_reads_and_get_the_same_responses() {
    let rig = Rig::new().await;
    fill(&rig).await;
    let mut imap = rig.selected().await;
    // UID 101 does not exist yet, so one query looks for new mail.
    for (items, queries) in [("BODY.PEEK[]", 2), ("(FLAGS BODY.PEEK[TEXT])", 102)] {
        let command = |n| format!("a{n} UID FETCH {n} {items}\r\n");
        let mut expected = Vec::new();
        for n in (1..=101).rev() {
            imap.send(command(n).as_bytes()).await;
            expected.extend(imap.lines_until(&format!("a{n} ")).await);
        }
        let before = (rig.twin.mail_queries(), rig.twin.body_reads());
        let commands: String = (1..=101).rev().map(command).collect();
        imap.send(commands.as_bytes()).await;
        assert!(imap.lines_until("a1 ").await == expected, "{items}");
        assert_eq!(rig.twin.mail_queries() - before.0, queries, "{items}");
        let reads = rig.twin.body_reads() - before.1;
        assert!(reads <= 20, "{items}: {reads} reads");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pipelined_fetch_omits_a_message_known_to_be_expunged() {
    let rig = Rig::new().await;
    // The first message does not fit in the connection's buffers.
    rig.add_raw([message(1, 1_500), message(2, 1)]).await;
    let (mut imap, mut other) = (rig.selected().await, rig.selected().await);
    imap.send(b"a1 FETCH 1 BODY.PEEK[]\r\na2 FETCH 2 BODY.PEEK[]\r\n").await;
    imap.line().await.unwrap();
    other.play("C: b1 MOVE 2 Trash\nS~ b1 OK ...").await;
    imap.lines_until("a1 OK").await;
    imap.play("S: a2 OK [EXPUNGEISSUED] ...").await;
}

#[tokio::test(start_paused = true)]
async fn a_fetch_shares_no_read_from_before_its_arrival() {
    let rig = Rig::new().await;
    rig.add_numbered(2).await;
    let (mut imap, mut other) = (rig.selected().await, rig.selected().await);
    // The second command is refused, and the third is incomplete.
    imap.send(b"a1 FETCH 1:2 ENVELOPE\r\na2 FETCH 9 ENVELOPE\r\na3 FETCH 2 ENVELOPE").await;
    imap.lines_until("a2 BAD").await;
    other.play("C: b1 MOVE 2 Trash\nS~ b1 OK ...").await;
    imap.send(b"\r\n").await;
    imap.play("S: a3 OK [EXPUNGEISSUED] ...").await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_is_still_pipelining_gets_bye() {
    let rig = Rig::new().await;
    let (mut imap, mut other) = (rig.logged_in().await, rig.logged_in().await);
    imap.play("C: a1 CREATE Old\nS~ a1 OK ...\nC: a2 SELECT Old\nS~ a2 OK ...").await;
    other.play("C: b1 DELETE Old\nS~ b1 OK ...").await;
    imap.send(b"a3 NOOP\r\na4 NOOP\r\n").await;
    sleep(Duration::from_secs(1)).await;
    // This fails if the server has dropped the connection.
    imap.send(b"a5 NOOP\r\n").await;
    imap.lines_until("* BYE").await;
}

#[tokio::test(start_paused = true)]
async fn a_client_whose_command_crosses_a_shutdown_gets_bye() {
    let rig = Rig::new().await;
    let mut imap = rig.logged_in().await;
    rig.trigger.shut_down();
    for millis in [100, 1_000] {
        sleep(Duration::from_millis(millis)).await;
        // This fails if the server has dropped the connection.
        imap.send(b"a1 NOOP\r\n").await;
    }
    imap.lines_until("* BYE").await;
}

#[tokio::test]
async fn a_short_fetch_prefetches_nothing() {
    let rig = Rig::new().await;
    fill(&rig).await;
    let mut imap = rig.selected().await;
    let before = rig.twin.body_reads();
    imap.send(b"a1 FETCH 1:5 BODY.PEEK[]\r\n").await;
    imap.lines_until("a1 OK").await;
    assert_eq!(rig.twin.body_reads() - before, 5);
}

#[tokio::test]
async fn pages_of_envelopes_come_in_order_without_expunged_messages() {
    let rig = Rig::new().await;
    rig.add_numbered(2_100).await;
    let (mut imap, mut other) = (rig.selected().await, rig.selected().await);
    other.play("C: b1 MOVE 1024:1025 Trash\nS~ b1 OK ...").await;
    imap.send(b"a1 FETCH 1:* (UID FLAGS ENVELOPE)\r\n").await;
    let mut lines = imap.lines_until("a1 ").await;
    assert!(lines.pop().unwrap().starts_with("a1 OK [EXPUNGEISSUED]"));
    assert_eq!(lines.len(), 2_098);
    for (line, n) in lines.iter().zip((1..1_024).chain(1_026..)) {
        let expected = format!("* {n} FETCH (UID {n} FLAGS () ENVELOPE (NIL \"{n}\" ");
        assert!(line.starts_with(&expected), "{line}");
    }
}

#[tokio::test]
async fn retr_in_order_reads_bodies_in_batches() {
    let rig = Rig::new().await;
    let messages = fill(&rig).await;
    let mut wire = pop3::logged_in(&rig).await;
    let before = rig.twin.body_reads();
    for (message, number) in messages.iter().zip(1..) {
        assert!(retrieve(&mut wire, number).await.as_ref() == Some(message));
    }
    let reads = rig.twin.body_reads() - before;
    assert!(reads <= 40, "{reads} reads");
}

#[tokio::test(start_paused = true)]
async fn prefetching_starts_only_once_in_a_long_download() {
    for is_pop3 in [true, false] {
        let rig = Rig::new().await;
        let messages: Vec<String> = (1..=300).map(|n| message(n, 4)).collect();
        rig.add_raw(messages.clone()).await;
        let before = rig.twin.body_reads();
        if is_pop3 {
            let mut wire = pop3::logged_in(&rig).await;
            for (message, number) in messages.iter().zip(1..) {
                assert!(retrieve(&mut wire, number).await.as_ref() == Some(message));
            }
        } else {
            let mut imap = rig.selected().await;
            imap.send(b"a1 FETCH 1:* BODY[]\r\n").await;
            let output = imap.lines_until("a1 OK").await.join("\r\n");
            let mut rest = output.as_str();
            for message in &messages {
                rest = rest.split_once(message.as_str()).unwrap().1;
            }
        }
        // Each start follows 32 single reads.
        let reads = rig.twin.body_reads() - before;
        assert!(reads < 64, "POP3 {is_pop3}: {reads} reads");
    }
}

#[tokio::test]
async fn a_predicted_retr_sees_an_expunge_and_any_order_works() {
    let rig = Rig::new().await;
    let messages = fill(&rig).await;
    let (mut wire, mut imap) = (pop3::logged_in(&rig).await, rig.selected().await);
    for number in 1..=20 {
        retrieve(&mut wire, number).await.unwrap();
    }
    imap.play("C: a1 MOVE 21 Trash\nS~ a1 OK ...").await;
    wire.play("C: DELE 23\nS: +OK ...").await;
    for number in [21, 22, 23, 24, 22, 21, 80, 25, 100, 101] {
        let expected = messages.get(number - 1);
        let expected = expected.filter(|_| ![21, 23].contains(&number));
        let retrieved = retrieve(&mut wire, number).await;
        assert!(retrieved.as_ref() == expected, "message {number}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_pop3_session_drops_its_prediction() {
    let rig = Rig::new().await;
    fill(&rig).await;
    let mut wire = pop3::logged_in(&rig).await;
    for number in 1..=20 {
        retrieve(&mut wire, number).await.unwrap();
    }
    sleep(Duration::from_secs(3)).await;
    wire.play("C: NOOP\nS: +OK...").await;
    sleep(Duration::from_secs(3)).await;
    let before = rig.twin.body_reads();
    for number in 21..=25 {
        retrieve(&mut wire, number).await.unwrap();
    }
    assert_eq!(rig.twin.body_reads() - before, 5);
}

#[tokio::test(start_paused = true)]
async fn a_slow_fetch_reads_its_next_page_again() {
    let rig = Rig::new().await;
    // The first page has 128 messages, and does not fit in the connection's buffers.
    rig.add_raw((1..=129).map(|n| message(n, 16))).await;
    let (mut imap, mut other) = (rig.selected().await, rig.selected().await);
    // Marking a message as seen would also read its flags again.
    let mark = "C: a0 STORE 129 +FLAGS (\\Seen)\nS~ a0 OK ...";
    imap.play(mark).await;
    imap.send(b"a1 FETCH 1:* (FLAGS BODY[])\r\n").await;
    imap.line().await.unwrap();
    let store = "C: b1 STORE 129 +FLAGS (\\Flagged)\nS~ b1 OK ...";
    other.play(store).await;
    sleep(Duration::from_secs(11)).await;
    let last = imap.lines_until("* 129 FETCH").await.pop().unwrap();
    assert!(last.contains("Flagged"), "{last}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_fetch_reads_only_one_page_twice() {
    let queries = async |pause| {
        let rig = Rig::new().await;
        rig.add_raw((1..=257).map(|n| message(n, 4))).await;
        let mut imap = rig.selected().await;
        let before = rig.twin.mail_queries();
        imap.send(b"a1 FETCH 1:* (FLAGS BODY[])\r\n").await;
        for first_of_page in ["* 1 FETCH", "* 129 FETCH"] {
            imap.lines_until(first_of_page).await;
            sleep(Duration::from_secs(pause)).await;
        }
        imap.lines_until("a1 OK").await;
        rig.twin.mail_queries() - before
    };
    assert_eq!(queries(11).await, queries(9).await + 1);
}

#[tokio::test(start_paused = true)]
async fn a_right_granted_during_a_fetch_applies_to_the_next_one() {
    let rig = Rig::new().await;
    // A page has 1,024 messages if they are not marked as seen.
    rig.add_raw((1..=1_025).map(|n| message(n, 1))).await;
    let mut owner = rig.logged_in().await;
    let mut guest = rig.logged_in_as("user2@example.test").await;
    let begin = r#"C1: a1 SETACL INBOX user2 lrw
                   S1: a1 OK ...
                   C2: b1 SELECT "Other Users/user1@example.test/INBOX"
                   S2~ b1 OK [READ-WRITE] ...
                   C2: b2 FETCH 1:* (FLAGS BODY[])
                   S2: * 1 FETCH ...
                   C1: a2 SETACL INBOX user2 lrws
                   S1: a2 OK ..."#;
    play(&mut [&mut owner, &mut guest], begin).await;
    sleep(Duration::from_secs(2)).await;
    guest.lines_until("b2 OK").await;
    guest.send(b"b3 FETCH 7 BODY[]\r\n").await;
    guest.lines_until("b3 OK").await;
    guest.play("C: b4 SEARCH SEEN\nS: * SEARCH 7").await;
}

#[tokio::test(start_paused = true)]
async fn large_messages_are_marked_as_seen_only_shortly_before_they_are_sent() {
    let rig = Rig::new().await;
    let sizes = [1_500, 1_500, 1_500, 5_000, 1, 1];
    let numbered = sizes.into_iter().zip(1..);
    rig.add_raw(numbered.map(|(kib, n)| message(n, kib))).await;
    let (mut imap, mut other) = (rig.selected().await, rig.selected().await);
    other.play("C: b1 MOVE 5 Trash\nS~ b1 OK ...").await;
    imap.send(b"a1 FETCH 1:* BODY[]\r\n").await;
    for (number, seen) in [(1, "1 2"), (3, "1 2 3"), (4, "1 2 3 4"), (6, "1 2 3 4 6")] {
        imap.lines_until(&format!("* {number} FETCH")).await;
        let search = format!("C: b2 UID SEARCH SEEN\nS~ * SEARCH {seen}\nS~ b2 OK ...");
        other.play(&search).await;
    }
    let tagged = imap.lines_until("a1 ").await.pop().unwrap();
    assert!(tagged.starts_with("a1 OK [EXPUNGEISSUED]"), "{tagged}");
}

/// Message with a text, attachments of 20 and 330 kB, and another text.
fn with_attachments() -> String {
    let file = |name: &str, lines: usize| {
        let text = format!("{}\r\n", "QUJD".repeat(16)).repeat(lines);
        format!("--b\r\nX-Name: {name}\r\nContent-Transfer-Encoding: base64\r\n\r\n{text}")
    };
    let files = file("small", 300) + &file("large", 5_000);
    let header = "Content-Type: multipart/mixed; boundary=b\r\n\r\n";
    format!("{header}--b\r\n\r\nfirst text\r\n{files}--b\r\n\r\nlast text\r\n--b--\r\n")
}

#[tokio::test]
async fn fetch_of_a_section_reads_no_other_attachment() {
    let rig = Rig::new().await;
    let signed = format!("DKIM-Signature: b=signed\r\n{}", with_attachments());
    rig.add_raw([signed]).await;
    let mut imap = rig.selected().await;
    for (items, expected) in [
        ("FLAGS RFC822.SIZE BODY.PEEK[HEADER]", "boundary=b"),
        ("BODY.PEEK[HEADER.FIELDS (DKIM-Signature)]", "b=signed"),
        ("BODY.PEEK[HEADER] BODY.PEEK[1]", "first text"),
        ("BODY.PEEK[2.MIME] BODY.PEEK[3.MIME]", "X-Name: large"),
        ("BODY.PEEK[4] BODY.PEEK[1]", "last text"),
        ("BODY.PEEK[TEXT]<0.20>", "first text"),
        ("BINARY.SIZE[2] BINARY.SIZE[3]", "BINARY.SIZE[3] 240000"),
    ] {
        let before = rig.twin.body_bytes_read();
        imap.send(format!("a1 FETCH 1 ({items})\r\n").as_bytes()).await;
        let output = imap.lines_until("a1 OK").await.concat();
        assert!(output.contains(expected), "{items}: {output}");
        let read = rig.twin.body_bytes_read() - before;
        assert!(read < 1_000, "{items}: {read} bytes");
    }
}

#[tokio::test]
async fn top_reads_attachments_only_if_it_sends_them() {
    let rig = Rig::new().await;
    let message = with_attachments();
    rig.add_raw([message.clone()]).await;
    let mut wire = pop3::logged_in(&rig).await;
    for (count, bytes_max) in [(0, 1_000), (3, 1_000), (5_200, message.len() as u64)] {
        let before = rig.twin.body_bytes_read();
        wire.send(format!("TOP 1 {count}\r\n").as_bytes()).await;
        let lines = wire.lines_until(".").await;
        let expected: Vec<&str> = message.lines().take(2 + count).collect();
        assert!(lines[1..lines.len() - 1] == expected[..], "{count} lines");
        assert!(rig.twin.body_bytes_read() - before <= bytes_max, "{count} lines");
    }
}

#[tokio::test(start_paused = true)]
async fn tier_outage_fails_only_the_messages_that_need_an_attachment() {
    let rig = Rig::new().await;
    rig.add_raw([with_attachments(), "Subject: new\r\n\r\nnew text\r\n".to_owned()]).await;
    let (mut imap, mut pop) = (rig.selected().await, pop3::logged_in(&rig).await);
    // A hung tier ends the command at the first old message.
    for (delay, expected) in [(0, &["* 2 FETCH"][..]), (6, &[][..])] {
        rig.twin.set_tier_outage(1_000..20_000, Duration::from_secs(delay));
        for items in ["UID BODY.PEEK[]", "BODY.PEEK[1] BINARY.PEEK[2]"] {
            imap.send(format!("a1 FETCH 1:2 ({items})\r\n").as_bytes()).await;
            let lines = imap.lines_until("a1 ").await;
            let responses = lines.iter().filter(|line| line.contains(" FETCH ("));
            assert_eq!(Vec::from_iter(responses.map(|line| &line[..9])), expected, "{items}");
            assert!(lines.last().unwrap().starts_with("a1 NO [UNAVAILABLE]"), "{lines:?}");
        }
    }
    rig.twin.set_tier_outage(1_000..20_000, Duration::ZERO);
    for command in ["RETR 1\r\n", "TOP 1 50\r\n"] {
        pop.send(command.as_bytes()).await;
        assert!(pop.line().await.unwrap().starts_with("-ERR [SYS/TEMP]"), "{command}");
    }
    assert!(retrieve(&mut pop, 2).await.unwrap().contains("new text"));
}

#[tokio::test(start_paused = true)]
async fn failed_attachment_is_omitted_and_its_message_stays_unseen() {
    for (delay, unseen) in [(0, "* SEARCH 1"), (6, "* SEARCH 1 2")] {
        let rig = Rig::new().await;
        // The first item is sent before the second fails.
        let long = with_attachments().replace("first text\r\n", &"text\r\n".repeat(12_000));
        rig.add_raw([long, "Subject: new\r\n\r\nnew text\r\n".to_owned()]).await;
        rig.twin.set_tier_outage(300_000..310_000, Duration::from_secs(delay));
        let mut imap = rig.selected().await;
        imap.send(b"a1 FETCH 1:2 (BODY[1] BINARY[3] UID)\r\n").await;
        let lines = imap.lines_until("a1 ").await;
        assert!(lines.last().unwrap().starts_with("a1 NO [UNAVAILABLE]"));
        let end = lines.iter().find(|line| line.contains(" UID 1)")).unwrap();
        assert_eq!(end.trim_end(), "text UID 1)");
        imap.send(b"a2 SEARCH UNSEEN\r\n").await;
        let lines = imap.lines_until("a2 ").await;
        assert!(lines.iter().any(|line| line.trim_end() == unseen), "{lines:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn message_that_the_tier_cuts_short_stays_unseen() {
    let rig = Rig::new().await;
    rig.add_raw([with_attachments(), "Subject: new\r\n\r\nnew text\r\n".to_owned()]).await;
    rig.twin.set_tier_outage(300_000..310_000, Duration::ZERO);
    let mut imap = rig.selected().await;
    imap.send(b"a1 FETCH 1:2 BODY[]\r\n").await;
    while let Some(line) = imap.line().await {
        assert!(!line.starts_with("a1 "), "{line}");
    }
    let mut imap = rig.selected().await;
    imap.send(b"a2 SEARCH UNSEEN\r\n").await;
    let lines = imap.lines_until("a2 ").await;
    assert!(lines.iter().any(|line| line.trim_end() == "* SEARCH 1 2"), "{lines:?}");
}
