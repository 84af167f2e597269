//! Clients that come from another server with their cached state.

use mailrook_store_api::{
    AdoptionRequest, Mailstore, PreparedMessage,
    shard::{
        AccountOperation, AdoptionChange, AdoptionOperation, ForeignNumbers, MailboxRef,
        StoredUidl, UidChoice, Uidl,
    },
};
use mailrook_types::{Flags, MailboxId, MailboxName, ModSeq, Timestamp, Uid, UidValidity};

use super::rig::{Door, Rig};

const POP3: Door = Door { pop3: true, plaintext_login: true, starttls: false, capacity: 64 << 10 };

async fn change(rig: &Rig, change: AdoptionChange) {
    let mut sequence = rig.twin.open_operation_sequence().await.unwrap();
    let token = None;
    let operation = AccountOperation::Adopt(AdoptionOperation { token, change });
    let done = rig.twin.execute_operation(&mut sequence, rig.account, operation);
    done.await.unwrap().unwrap();
}

/// INBOX with UIDVALIDITY 77, HIGHESTMODSEQ 500, and the UIDs 2, 3, 5 and 6 of 1 to 8. Each
/// message's size is 10 more than its UID.
async fn adopted() -> (Rig, MailboxId) {
    let rig = Rig::new().await;
    let uid_validity = UidValidity::new(77).unwrap();
    let open = AdoptionChange::OpenMailbox {
        name: MailboxName::inbox(),
        special_use: None,
        numbers: Some(ForeignNumbers {
            uid_validity,
            uid_next: Uid::new(9).unwrap(),
            highest_modseq: ModSeq(500),
        }),
    };
    change(&rig, open).await;
    let message = |uid: u32| {
        let text = format!("A: b\r\n\r\n{}\r\n", "x".repeat(uid as usize));
        let message = PreparedMessage::new(text.as_bytes()).unwrap().into();
        let uid = UidChoice::Keep(Uid::new(uid).unwrap());
        mailrook_store_api::RestoredMessage::new(uid, message, Flags::default(), Timestamp(0))
    };
    let mailbox = MailboxRef::Name(MailboxName::inbox());
    let request = AdoptionRequest {
        token: None,
        mailbox: mailbox.clone(),
        uid_validity,
        messages: [2, 3, 5, 6].map(message).into(),
    };
    let store: &dyn Mailstore = &rig.twin;
    let mut sequence = store.open_operation_sequence().await.unwrap();
    let added = store.adopt_messages(&mut sequence, rig.account, request);
    added.await.unwrap().unwrap();
    let inbox = store.status(rig.account, mailbox).await.unwrap().unwrap().id;
    change(&rig, AdoptionChange::FinishMailbox(inbox)).await;
    (rig, inbox)
}

#[tokio::test]
async fn qresync_from_the_old_server_reports_every_gap_and_all_flags() {
    let (rig, _) = adopted().await;
    for modseq in [3, 500, 900] {
        let script = format!(
            "C: a1 ENABLE QRESYNC
             S~ a1 OK ...
             C: a2 SELECT INBOX (QRESYNC (77 {modseq}))
             S* * OK [UIDNEXT 9] ...
             S* * VANISHED (EARLIER) 1,4,7:8
             S* * 1 FETCH (UID 2 FLAGS ...
             S* * 4 FETCH (UID 6 FLAGS ...
             S~ a2 OK ..."
        );
        rig.logged_in().await.play(&script).await;
    }
}

#[tokio::test]
async fn pop3_serves_stored_uidls_in_their_order_before_the_others() {
    let (rig, inbox) = adopted().await;
    let session = async |script: &str| {
        let script = format!(
            "S: +OK ...
             C: USER user1@example.test
             S: +OK ...
             C: PASS secret
             S: +OK ...
             {script}
             C: QUIT
             S: +OK ..."
        );
        rig.connect(POP3).play(&script).await;
    };
    // This caches the list without them.
    session("C: UIDL 1\nS: +OK 1 0000004d00000002").await;
    let uidl = |(uid, order, text): (u32, u32, &str)| StoredUidl {
        uid: Uid::new(uid).unwrap(),
        order,
        uidl: Uidl::parse(text.as_bytes()).unwrap(),
    };
    let uidls = [(3, 7, "second"), (6, 1, "first")].map(uidl);
    change(&rig, AdoptionChange::SetUidls(inbox, uidls.into())).await;
    session(
        "C: UIDL
         S: +OK ...
         S: 1 first
         S: 2 second
         S: 3 0000004d00000002
         S: 4 0000004d00000005
         S: .
         C: LIST 1
         S: +OK 1 16
         C: DELE 1
         S: +OK ...",
    )
    .await;
    rig.add_mail(&["Subject: new\n\n"]).await;
    session(
        "C: UIDL
         S: +OK ...
         S: 1 second
         S: 2 0000004d00000002
         S: 3 0000004d00000005
         S: 4 0000004d00000009
         S: .",
    )
    .await;
}
