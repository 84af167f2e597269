//! Commands with a short answer in a large mailbox: they read little more than that. Counted are the
//! messages and ranges of UIDs in all answers of the store.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::{
    flaky::counting_rig,
    rig::{Door, Rig, USER, Wire},
};

const MESSAGES: usize = 4_000;

/// Most items that a command may read: a page of the index, which is shorter in tests, and a few.
const FEW: usize = 100;

/// Fills INBOX, and expunges every fourth message. All others but the last three are seen.
async fn fill(rig: &Rig, client: &mut Wire) {
    rig.add_numbered(MESSAGES).await;
    let fourth: Vec<String> = (1..=MESSAGES).step_by(4).map(|n| n.to_string()).collect();
    client
        .play(&format!(
            "C: f1 SELECT INBOX
             S~ f1 OK ...
             C: f2 STORE {} +FLAGS.SILENT (\\Deleted)
             S~ f2 OK ...
             C: f3 EXPUNGE
             S~ f3 OK ...
             C: f4 STORE 1:2997 +FLAGS.SILENT (\\Seen)
             S~ f4 OK ...",
            fourth.join(",")
        ))
        .await;
}

/// Runs a command, and returns its lines and the number of items that were read for it.
async fn run(client: &mut Wire, items: &AtomicUsize, command: &str) -> (Vec<String>, usize) {
    items.store(0, Ordering::SeqCst);
    client.send(format!("r1 {command}\r\n").as_bytes()).await;
    let lines = client.lines_until("r1 ").await;
    assert!(lines.last().unwrap().starts_with("r1 OK"), "{lines:?}");
    (lines, items.load(Ordering::SeqCst))
}

#[tokio::test]
async fn short_answers_cost_little_in_a_large_mailbox() {
    let (rig, items) = counting_rig().await;
    let mut client = rig.logged_in().await;
    fill(&rig, &mut client).await;
    client.play("C: a1 ENABLE QRESYNC\nS~ a1 OK ...\nC: a2 SELECT INBOX\nS~ a2 OK ...").await;
    let (lines, _) = run(&mut client, &items, "SELECT INBOX").await;
    let code = |name: &str| {
        let line = lines.iter().find_map(|line| line.split_once(name));
        line.unwrap().1.split(']').next().unwrap().to_owned()
    };
    let (validity, mod_seq) = (code("UIDVALIDITY "), code("HIGHESTMODSEQ "));
    client
        .play(
            "C: a3 STORE 1000 +FLAGS.SILENT (\\Flagged $Work)
             S~ a3 OK ...
             C: a4 STORE 2000 +FLAGS.SILENT (\\Deleted)
             S~ a4 OK ...
             C: a5 EXPUNGE
             S~ a5 OK ...",
        )
        .await;
    // The first search for dates or for a text reads all messages.
    run(&mut client, &items, "SEARCH TEXT anything").await;
    run(&mut client, &items, "SEARCH SINCE 1-Jan-2020").await;
    for (command, answer) in [
        ("SELECT INBOX", "* 2999 EXISTS"),
        (&*format!("SELECT INBOX (QRESYNC ({validity} {mod_seq}))"), "* VANISHED (EARLIER) 2667"),
        (&format!("FETCH 1:* (FLAGS) (CHANGEDSINCE {mod_seq})"), "* 1000 FETCH"),
        (
            &format!("UID FETCH 1:* (FLAGS) (CHANGEDSINCE {mod_seq} VANISHED)"),
            "* VANISHED (EARLIER) 2667",
        ),
        ("SEARCH UNSEEN", "* SEARCH 2997 2998 2999"),
        ("SEARCH KEYWORD $work", "* SEARCH 1000"),
        ("SEARCH KEYWORD $Junk", "* SEARCH"),
        ("UID SEARCH TEXT \"dy 1234\"", "* SEARCH 1234"),
        ("UID SEARCH OR SUBJECT 1234 BODY 2346", "* SEARCH 1234 2346"),
        ("SEARCH SEEN FLAGGED", "* SEARCH 1000"),
        ("SEARCH (NOT UNSEEN NOT UNFLAGGED)", "* SEARCH 1000"),
        ("SEARCH RETURN (COUNT) UNDELETED", "* ESEARCH (TAG \"r1\") COUNT 2999"),
        ("SEARCH SINCE 1-Jan-2020", "* SEARCH"),
        ("SEARCH UNSEEN BEFORE 1-Jan-2020", "* SEARCH 2997 2998 2999"),
        ("STORE 5 +FLAGS (\\Answered)", "* 5 FETCH"),
        ("NOOP", "r1 OK"),
    ] {
        let (lines, read) = run(&mut client, &items, command).await;
        let has_answer = lines.iter().any(|line| line.starts_with(answer));
        assert!(has_answer, "{command}: {lines:?}");
        // COUNT and the like read the ranges of UIDs that they count.
        let most = if command.contains("UNDELETED") { 1_100 } else { FEW };
        assert!(read <= most, "{command} reads {read} items");
    }
}

#[tokio::test]
async fn a_pop3_client_that_returns_reads_the_sizes_of_new_messages() {
    let (rig, items) = counting_rig().await;
    let mut client = rig.logged_in().await;
    fill(&rig, &mut client).await;
    let mut last = None;
    for (new, most) in [(0, MESSAGES * 2), (0, 10), (1, 20)] {
        if new > 0 {
            rig.add_numbered(new).await;
        }
        items.store(0, Ordering::SeqCst);
        let mut pop3 = rig.connect(Door { pop3: true, ..Door::default() });
        pop3.play(&format!(
            "S: +OK ...\nC: USER {USER}\nS: +OK ...\nC: PASS secret\nS: +OK ...\nC: STAT"
        ))
        .await;
        let stat = pop3.line().await.unwrap();
        let read = items.load(Ordering::SeqCst);
        assert!(read <= most, "{read} items");
        match &last {
            Some(last) if new == 0 => assert_eq!(stat, *last),
            Some(_) => assert!(stat.starts_with("+OK 3001 "), "{stat}"),
            None => assert!(stat.starts_with("+OK 3000 "), "{stat}"),
        }
        last = Some(stat);
        pop3.play("C: UIDL 2999\nS: +OK 2999 ...\nC: QUIT\nS: +OK ...").await;
    }
}

#[tokio::test]
async fn a_list_of_few_mailboxes_reads_no_others() {
    let (rig, items) = counting_rig().await;
    let mut client = rig.logged_in().await;
    for first in 0..10 {
        for second in 0..20 {
            run(&mut client, &items, &format!("CREATE a{first}/b{second}")).await;
        }
    }
    for (command, answers, most) in [
        ("LIST \"\" INBOX", 1, 2),
        ("LIST \"\" a3/b7", 1, 2),
        ("LIST \"\" a3/%", 20, 25),
        ("LIST \"a3/\" (b7 b8)", 2, 25),
        // "Entwürfe"
        ("CREATE a3/Entw&APw-rfe", 0, 5),
        ("STATUS a3/Entw&APw-rfe (MESSAGES)", 1, 5),
        ("LIST \"\" a3/Entw*", 1, 2),
    ] {
        let (lines, read) = run(&mut client, &items, command).await;
        let found = lines.iter().filter(|line| line.starts_with("* ")).count();
        assert_eq!(found, answers, "{command}: {lines:?}");
        assert!(read <= most, "{command} reads {read} items");
    }
}
