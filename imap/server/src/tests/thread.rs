//! THREAD and UID THREAD.

use mailrook_store_api::{
    Mailstore, ParsedMessageDetail, PreparedMessage,
    shard::{AccountOperation, AppendBatch, BodySource, MailboxRef, NewMessage},
};
use mailrook_types::{Flags, MailboxName, Timestamp};

use super::rig::{Rig, play};

fn message(id: &str, references: &str, subject: &str, day: u32) -> String {
    let references = match references {
        "" => String::new(),
        ids => format!("References: {ids}\n"),
    };
    format!(
        "Message-ID: <{id}>\n{references}Subject: {subject}\nDate: {day} Jan 2024 12:00:00 +0000\n\nx\n"
    )
}

async fn rig() -> Rig {
    let rig = Rig::new().await;
    let messages = messages();
    let messages: Vec<&str> = messages.iter().map(String::as_str).collect();
    rig.add_mail(&messages).await;
    rig
}

fn messages() -> [String; 8] {
    [
        message("a@x", "", "lunch", 1),
        message("b@x", "<a@x>", "Re: lunch", 3),
        message("c@x", "<a@x>", "Re: lunch", 2),
        message("d@x", "<a@x> <b@x>", "dinner", 4),
        message("e@x", "<gone@x>", "Re: games", 6),
        message("f@x", "<gone@x>", "Re: games", 5),
        message("g@x", "", "News", 7),
        "Message-ID: <h@x>\nIn-Reply-To: <d@x> (yesterday)\n\nx\n".to_owned(),
    ]
}

#[tokio::test]
async fn by_references_and_by_subjects() {
    let rig = rig().await;
    let mut client = rig.selected().await;
    for (thread, threads) in [
        ("THREAD REFERENCES UTF-8 ALL", " (1 (3)(2 4 8))((6)(5))(7)"),
        // Repeated with the cache, for all and for some of them.
        ("UID THREAD REFERENCES US-ASCII ALL", " (1 (3)(2 4 8))((6)(5))(7)"),
        ("THREAD REFERENCES UTF-8 NOT 2", " (1 (3)(4 8))((6)(5))(7)"),
        ("THREAD REFERENCES UTF-8 5", " (5)"),
        ("THREAD REFERENCES UTF-8 SUBJECT nobody", ""),
        ("THREAD ORDEREDSUBJECT UTF-8 ALL", " (8)(1 (3)(2))(4)(6 5)(7)"),
        ("THREAD REFERENCES UTF-8 ALL", " (1 (3)(2 4 8))((6)(5))(7)"),
    ] {
        client.play(&format!("C: t {thread}\nS: * THREAD{threads}\nS: t OK ...")).await;
    }
}

#[tokio::test]
async fn an_empty_mailbox_has_no_threads() {
    let rig = Rig::new().await;
    let mut client = rig.selected().await;
    client.play("C: a1 THREAD REFERENCES UTF-8 ALL\nS: * THREAD\nS: a1 OK ...").await;
}

#[tokio::test]
async fn new_and_expunged_messages_are_heard_of() {
    let rig = rig().await;
    let (mut one, mut two) = (rig.selected().await, rig.selected().await);
    play(
        &mut [&mut one, &mut two],
        "C2: b1 UID THREAD REFERENCES UTF-8 ALL
         S2: * THREAD (1 (3)(2 4 8))((6)(5))(7)
         S2: b1 OK ...
         C1: a1 STORE 1,7 +FLAGS.SILENT (\\Deleted)
         S1~ a1 OK ...
         C1: a2 EXPUNGE
         S1~ a2 OK ...",
    )
    .await;
    rig.add_mail(&[&message("gone@x", "", "games", 1)]).await;
    play(
        &mut [&mut one, &mut two],
        "C2: b2 NOOP
         S2~ b2 OK ...
         C2: b3 UID THREAD REFERENCES UTF-8 ALL
         S2: * THREAD (9 (6)(5))((3)(2 4 8))
         S2: b3 OK ...
         C2: b4 THREAD REFERENCES UTF-8 ALL
         S2: * THREAD (7 (5)(4))((2)(1 3 6))
         S2: b4 OK ...",
    )
    .await;
}

/// Appends messages whose stored details lack the references, as older programs wrote them.
async fn add_older(rig: &Rig, messages: &[String]) {
    let message = |text: &String| {
        let prepared = PreparedMessage::new(text.replace('\n', "\r\n").as_bytes()).unwrap();
        let mut body = prepared.to_new_body(BodySource::Inline(prepared.chunks().to_vec()));
        let detail = ParsedMessageDetail::decode(&body.detail).unwrap();
        body.detail = ParsedMessageDetail { preview: None, ..detail }.encode();
        NewMessage {
            body,
            prefix: Vec::new(),
            internal_date: Timestamp(1_000_000_000_000),
            flags: Flags::default(),
        }
    };
    let append = AccountOperation::Append(AppendBatch {
        mailbox: MailboxRef::Name(MailboxName::inbox()),
        messages: messages.iter().map(message).collect(),
    });
    let mut sequence = rig.twin.open_operation_sequence().await.unwrap();
    let appended = rig.twin.execute_operation(&mut sequence, rig.account, append).await;
    appended.unwrap().unwrap();
}

#[tokio::test]
async fn messages_of_older_programs_have_threads_too() {
    let rig = Rig::new().await;
    add_older(&rig, &messages()).await;
    let mut client = rig.selected().await;
    client
        .play(
            "C: a0 THREAD REFERENCES UTF-8 ALL
             S~ a0 OK ...
             C: a1 THREAD REFERENCES UTF-8 ALL
             S: * THREAD (1 (3)(2 4 8))((6)(5))(7)
             S: a1 OK ...",
        )
        .await;
    // Without its parent, only the header shows the thread.
    client
        .play(
            "C: a2 THREAD REFERENCES UTF-8 1,3:*
             S: * THREAD (1 (3)(4 8))((6)(5))(7)
             S: a2 OK ...",
        )
        .await;
    rig.add_mail(&[&message("gone@x", "", "games", 1)]).await;
    client
        .play(
            "C: a3 NOOP
             S~ a3 OK ...
             C: a4 THREAD REFERENCES UTF-8 ALL
             S: * THREAD (1 (3)(2 4 8))(9 (6)(5))(7)
             S: a4 OK ...",
        )
        .await;
}
