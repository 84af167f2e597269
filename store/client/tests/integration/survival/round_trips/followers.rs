//! Round trips of single commands at a follower, and the limits of its local reads.

use mailrook_meta::{FeatureLevels, MetaCommand, MetaReply, NodeDescription};
use mailrook_store_api::AccountDirectory;
use mailrook_store_api::call_context::StaleReads;
use mailrook_types::{Timestamp, feature::LEVEL_FLOOR};
use tokio::time::sleep;

use super::{Client, ROUND_TRIP, append, session, small};
use crate::survival::{
    cluster::{Cluster, FRONT, LOG_TIME_MS},
    dice::Chance,
    front::FrontEnd,
};

#[tokio::test(start_paused = true)]
async fn follower_takes_one_round_trip_to_read_and_two_to_write() {
    let (front, mut imap) = session().await;
    front.enable_recent();
    // The first lookup finds the table's leader.
    imap.command("STATUS INBOX (RECENT)").await;
    // With a gap, SELECT must read the UIDs.
    imap.command("MOVE 10 Trash").await;
    imap.command("ENABLE QRESYNC").await;
    for (command, expected, text) in [
        ("SELECT Trash", 1, "* 1 EXISTS"),
        ("SELECT INBOX", 1, "* 19 EXISTS"),
        ("NOOP", 1, ""),
        ("STATUS Trash (MESSAGES RECENT UNSEEN)", 1, "MESSAGES 1"),
        ("FETCH 1:* FLAGS", 1, "* 19 FETCH"),
        ("FETCH 1:* (FLAGS ENVELOPE)", 1, "number 19"),
        ("UID FETCH 1:* FLAGS (CHANGEDSINCE 1 VANISHED)", 1, "(EARLIER) 10"),
        ("SEARCH SUBJECT \"number 7\"", 1, "* SEARCH 8\r"),
        ("SEARCH SUBJECT \"number 6\"", 1, "* SEARCH 7\r"),
        ("SEARCH UNSEEN BODY \"end 5\"", 1, "* SEARCH 6\r"),
        ("STORE 1 +FLAGS (\\Flagged)", 2, "\\Flagged"),
        ("STORE 1:3 +FLAGS.SILENT (\\Draft)", 2, ""),
        ("FETCH 5 BODY[]", 3, "\\Seen"),
        ("FETCH 5 BODY[]", 1, "end 4"),
    ] {
        sleep(StaleReads::AGE_MAX).await;
        let (output, round_trips) = imap.command(command).await;
        assert!(output.contains(text), "{command}: {output}");
        assert_eq!(round_trips, expected, "{command}");
    }
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn write_without_effect_takes_one_round_trip() {
    let (front, mut imap) = session().await;
    assert_eq!(imap.command("STORE 1 +FLAGS (\\Flagged)").await.1, 2);
    let (output, round_trips) = imap.command("STORE 1 +FLAGS (\\Flagged)").await;
    assert!(output.contains("* 1 FETCH (FLAGS (\\Flagged"), "{output}");
    assert_eq!(round_trips, 1);
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn write_takes_effect_although_a_lagging_follower_expects_none() {
    let (front, mut imap) = session().await;
    let mut other = Client::imap(&front).await;
    front.cluster.freeze_replicas(FRONT);
    front.cluster.withhold_notifications();
    other.command("STORE 1:2 +FLAGS (\\Deleted)").await;
    imap.command("STORE 1 -FLAGS (\\Deleted)").await;
    imap.command("EXPUNGE").await;
    other.command("NOOP").await;
    let (output, _) = other.command("UID SEARCH UID 1:3").await;
    assert!(output.contains("* SEARCH 1 3\r"), "{output}");
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn list_reads_mailboxes_and_shares_in_one_round_trip() {
    let front = FrontEnd::with_sharing(Cluster::new(Chance::of(1, 2))).await;
    crate::client::rig::raise_level(&front.store, LEVEL_FLOOR).await;
    // Only a member of the cluster gets a lease on the directory.
    let (secret_hash, expires) = ([1; 32], Timestamp(LOG_TIME_MS + 1000));
    let node = NodeDescription {
        id: FRONT,
        name: "front".to_owned(),
        address: "front.example.test:7700".to_owned(),
        zone: String::new(),
        levels: FeatureLevels { lowest: 1, highest: LEVEL_FLOOR },
    };
    for command in [
        MetaCommand::AddJoinToken { secret_hash, expires },
        MetaCommand::JoinNode { secret_hash, node },
    ] {
        let reply = front.store.command(command).await.unwrap();
        assert!(!matches!(reply, MetaReply::Refused(_)), "{reply:?}");
    }
    let mut imap = Client::imap(&front).await;
    // The first command finds the leaders.
    imap.command("LIST \"\" *").await;
    front.store.cached_directory().ping().await.unwrap();
    front.cluster.set_round_trip(ROUND_TRIP);
    for command in ["LIST \"\" *", "LIST \"\" % RETURN (STATUS (UNSEEN))"] {
        let (output, round_trips) = imap.command(command).await;
        assert!(output.contains("Trash"), "{output}");
        assert_eq!(round_trips, 1, "{command}");
    }
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn leader_checks_its_term_for_another_term() {
    let (front, mut imap) = session().await;
    front.cluster.set_front_position(2, 1);
    assert_eq!(imap.command("NOOP").await.1, 2);
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn sync_takes_one_barrier_a_second_and_no_other_round_trip() {
    for is_leader in [false, true] {
        let (front, mut imap) = session().await;
        if is_leader {
            front.cluster.lead_shards(FRONT);
        }
        imap.command("NOOP").await;
        for items in ["BODY.PEEK[]", "(INTERNALDATE RFC822.SIZE BODY.PEEK[])"] {
            sleep(StaleReads::AGE_MAX).await;
            for uid in 1..=20 {
                let before = front.cluster.shard_barriers();
                let (output, round_trips) = imap.command(&format!("UID FETCH {uid} {items}")).await;
                assert!(output.contains(&small(uid - 1)), "{output}");
                let is_due = uid % 10 == 1;
                assert_eq!(round_trips, u32::from(is_due), "{uid} {items}");
                assert_eq!(front.cluster.shard_barriers() > before, is_due);
                sleep(StaleReads::AGE_MAX / 10).await;
            }
        }
        for command in [
            "FETCH 1 FLAGS",
            "FETCH 1 MODSEQ",
            "UID FETCH 20:* BODY.PEEK[]",
            "UID FETCH 20:99 RFC822.SIZE",
        ] {
            assert_eq!(imap.command(command).await.1, 1, "{command}");
        }
        front.cluster.end();
    }
}

#[tokio::test(start_paused = true)]
async fn retr_in_order_takes_one_barrier_a_second() {
    let (front, _imap) = session().await;
    let mut pop3 = Client::pop3(&front).await;
    for number in 1..=20 {
        if number == 11 {
            sleep(StaleReads::AGE_MAX).await;
        }
        let input = format!("RETR {number}\r\n");
        let (output, round_trips) = pop3.exchange(&input, ".\r\n", 1).await;
        assert!(output.contains(&small(number - 1)), "{output}");
        // The second command starts the prediction.
        assert_eq!(round_trips > 0, [1, 2, 11].contains(&number), "{number}");
    }
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn predicted_retr_relies_on_an_earlier_check_for_at_most_a_second() {
    let (front, mut imap) = session().await;
    let mut pop3 = Client::pop3(&front).await;
    for number in 1..=8 {
        pop3.exchange(&format!("RETR {number}\r\n"), ".\r\n", 1).await;
    }
    imap.command("MOVE 9:10 Trash").await;
    let (output, _) = pop3.exchange("RETR 9\r\n", ".\r\n", 1).await;
    assert!(output.contains(&small(8)), "{output}");
    sleep(StaleReads::AGE_MAX).await;
    let (status, _) = pop3.exchange("RETR 10\r\n", "", 1).await;
    assert!(status.contains("removed by another client"), "{status}");
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn expunged_message_is_served_for_at_most_a_second() {
    let (front, mut imap) = session().await;
    let mut other = Client::imap(&front).await;
    imap.command("NOOP").await;
    front.cluster.freeze_replicas(FRONT);
    front.cluster.withhold_notifications();
    other.command("MOVE 1 Trash").await;
    let mut is_served = async || imap.command("UID FETCH 1 BODY.PEEK[]").await.0.contains("end 0");
    assert!(is_served().await);
    sleep(StaleReads::AGE_MAX).await;
    assert!(!is_served().await);
    // That barrier is recent, but the replica is older.
    assert!(!is_served().await);
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn lagging_follower_announces_new_mail_to_a_polling_client() {
    let (front, mut imap) = session().await;
    imap.command("NOOP").await;
    front.cluster.freeze_replicas(FRONT);
    front.cluster.withhold_notifications();
    for (count, command) in [
        (21, "UID FETCH 21 BODY.PEEK[]"),
        (22, "UID FETCH 22:* FLAGS"),
        (23, "UID SEARCH ALL"),
        (24, "SEARCH UNSEEN"),
    ] {
        append(&front, &[small(count)]).await;
        let (output, _) = imap.command(command).await;
        let exists = format!("* {count} EXISTS");
        assert!(output.contains(&exists), "{command}: {output}");
    }
    front.cluster.end();
}

#[tokio::test(start_paused = true)]
async fn leaving_a_mailbox_waits_for_its_recent_mark() {
    for command in ["UNSELECT", "UNAUTHENTICATE"] {
        let (front, mut imap) = session().await;
        front.enable_recent();
        imap.command("MOVE 10 Trash").await;
        sleep(StaleReads::AGE_MAX).await;
        imap.command("SELECT Trash").await;
        assert_ne!(imap.command(command).await.1, 0, "{command}");
        front.cluster.end();
    }
}

#[tokio::test(start_paused = true)]
async fn lagging_follower_serves_no_old_flags_and_misses_no_message() {
    let (front, mut imap) = session().await;
    let mut other = Client::imap(&front).await;
    imap.command("NOOP").await;
    front.cluster.freeze_replicas(FRONT);
    front.cluster.withhold_notifications();
    other.command("STORE 2 +FLAGS (\\Flagged)").await;
    let input = "tag FETCH 2 FLAGS\r\n".repeat(2);
    let (output, _) = imap.exchange(&input, "tag ", 2).await;
    assert_eq!(output.matches("\\Flagged").count(), 2, "{output}");
    append(&front, &[small(20)]).await;
    imap.command("NOOP").await;
    for (command, text) in [
        ("FETCH 20:21 BODY.PEEK[]", "end 20"),
        ("FETCH 20:21 (FLAGS ENVELOPE)", "number 20"),
        ("SEARCH SUBJECT \"number 20\"", "* SEARCH 21\r"),
    ] {
        let (output, _) = imap.command(command).await;
        assert!(output.contains(text), "{command}: {output}");
    }
    front.cluster.end();
}
