//! Kept mail is out of the reach of IMAP and POP3.

use mailrook_store_api::{Mailstore, shard::KEPT_MAILBOX_ID};

use super::{pop3, rig::Rig};

#[tokio::test]
async fn no_command_finds_kept_mail() {
    let rig = Rig::new().await;
    let store: &(dyn Mailstore + 'static) = &rig.twin;
    rig.add_mail(&["Subject: one\n\nsecret\n", "Subject: two\n\ntext\n"]).await;
    let script = "C: a SEARCH EMAILID e1
                  S: * SEARCH 1
                  S: a OK ...
                  C: b STORE 1 +FLAGS.SILENT (\\Deleted)
                  S~ b OK ...
                  C: c EXPUNGE
                  S~ c OK ...
                  C: d SEARCH OR EMAILID e1 OR THREADID t1 BODY secret
                  S: * SEARCH
                  S: d OK ...
                  C: e UID FETCH 1 BODY.PEEK[]
                  S: e OK ...";
    rig.selected().await.play(script).await;
    pop3::logged_in(&rig).await.play("C: STAT\nS: +OK 1 ...").await;
    assert_eq!(store.uids(rig.account, KEPT_MAILBOX_ID).await.unwrap().unwrap().len(), 1);
}
