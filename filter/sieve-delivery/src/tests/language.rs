//! Context that delivery gives to scripts: time zone, spam score and display name.

use mailrook_directory::display_name::DisplayName;
use mailrook_shared_state::policies;
use mailrook_sieve_store::SieveConfig;
use mailrook_store_api::{
    IDENTITIES_ANNOTATION, MailQueue, MailstoreCalls, decompress_chunk,
    shard::{AnnotationUpdate, SERVER_MAILBOX_ID, account_operation},
};
use mailrook_types::ShardId;

use super::rig::{A, Rig, mail};

#[tokio::test]
async fn scripts_run_in_the_time_zone_of_the_site() {
    let rig = Rig::new().await;
    let script = r#"require "date"; if currentdate "zone" "+0900" { fileinto "Archive"; }"#;
    rig.script(A, script).await;
    let node = rig.node_with(SieveConfig {
        time_zone: mailrook_config::parse_time_zone("Asia/Tokyo").unwrap(),
        ..SieveConfig::default()
    });
    rig.deliver(&node, &mail(1)).await;
    assert_eq!(rig.count(A, "Archive").await, 1);
}

#[tokio::test]
async fn spamtest_is_100_only_for_mail_that_goes_to_junk() {
    let rig = Rig::new().await;
    let script = r#"require "spamtestplus";
        if not spamtest :percent :is "100" { fileinto "Archive"; }"#;
    rig.script(A, script).await;
    for (number, is_junk, percent, mailbox) in [(1, true, 0, "Junk"), (2, false, 100, "Archive")] {
        let mut mail = mail(number);
        mail.provenance.is_junk = is_junk;
        mail.provenance.spam_percent = Some(percent);
        rig.deliver(&rig.node(), &mail).await;
        assert_eq!(rig.count(A, mailbox).await, 1, "{mailbox}");
    }
}

#[tokio::test]
async fn vacation_reply_has_the_name_of_the_identity() {
    let rig = Rig::new().await;
    rig.script(A, r#"vacation "away";"#).await;
    set_name(&rig, "Annika Berg").await;
    let value = format!(r#"{{"I1": {{"email": "{A}", "name": "Ann Berg"}}, "I2": 7}}"#);
    let update = AnnotationUpdate {
        entry: IDENTITIES_ANNOTATION.to_owned(),
        value: Some(value.into_bytes()),
    };
    let annotate = account_operation::annotate(SERVER_MAILBOX_ID, vec![update]);
    let (store, account) = (rig.mailstore(), rig.id(A).await);
    let mut sequence = store.open_operation_sequence().await.unwrap();
    let written = store.write_account(&mut sequence, account, annotate).await;
    written.unwrap().unwrap();
    let reply = reply_to_first_mail(&rig).await;
    assert!(reply.contains(&format!("From: \"Ann Berg\" <{A}>\r\n")), "{reply}");
}

#[tokio::test]
async fn vacation_reply_has_the_name_of_the_account_as_text() {
    for (name, phrase) in [
        (r#"Ann" <x@b.test>, "\"#, r#""Ann\" <x@b.test>, \"\\" "#),
        ("Zoë <x>", "Zo=C3=AB_=3Cx=3E?=\r\n "),
    ] {
        let rig = Rig::new().await;
        rig.script(A, r#"vacation "away";"#).await;
        set_name(&rig, name).await;
        let reply = reply_to_first_mail(&rig).await;
        assert!(reply.contains(&format!("{phrase}<{A}>\r\n")), "{reply}");
    }
}

async fn set_name(rig: &Rig, name: &str) {
    let name = DisplayName::parse(name).unwrap();
    let change = DisplayName::change(rig.id(A).await, name.as_ref());
    let changed = policies::change(&rig.cluster, vec![change]).await;
    changed.unwrap().unwrap();
}

async fn reply_to_first_mail(rig: &Rig) -> String {
    rig.deliver(&rig.node(), &mail(1)).await;
    let (queue, shard) = (&rig.cluster, ShardId(1));
    let (jobs, _) = queue.list_jobs(shard, None, None, 1).await.unwrap();
    let message = queue.queued_message(shard, jobs[0].id.message).await;
    let chunks = queue.read_body_chunks(shard, message.unwrap().unwrap().hash, 0, 1);
    let chunk = chunks.await.unwrap().unwrap().remove(0);
    String::from_utf8(decompress_chunk(chunk).unwrap()).unwrap()
}
