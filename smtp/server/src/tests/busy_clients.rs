//! Limits for one client of port 25, as the client sees them.

use std::sync::Arc;

use mailrook_smtp_proto::SmtpServiceKind;
use mailrook_store_memory::MemoryCluster;
use mailrook_types::StoreClientId;

use super::rig::{Client, Rig};
use crate::ClientUsageSync;

async fn rig() -> Rig {
    Rig::with(|settings| {
        settings.smtp.client_messages_per_minute = 3;
        settings.smtp.client_recipients_per_minute = 3;
    })
    .await
}

async fn client(rig: &Rig, service: SmtpServiceKind) -> Client {
    let mut client = rig.connect(service);
    client.hello().await;
    client
}

fn exchange(rig: &Rig, id: u64, shared: &MemoryCluster) -> ClientUsageSync {
    let shared = Arc::new(shared.clone());
    rig.front.client_usage_sync(StoreClientId(id), shared)
}

const ONE_MESSAGE: &str = "C: MAIL FROM:<a@client.test>\nS: 250\nC: RSET\nS: 250\n";

#[tokio::test]
async fn who_sends_too_much_is_put_off_by_all_front_ends() {
    let [first, second] = [rig().await, rig().await];
    let shared = MemoryCluster::new();
    let mut tells = exchange(&first, 1, &shared);
    let mut hears = exchange(&second, 2, &shared);
    let mut sender = client(&first, SmtpServiceKind::Mx).await;
    sender.talk(&ONE_MESSAGE.repeat(3)).await;
    let put_off = "C: MAIL FROM:<a@client.test>\nS: 450 4.7.0 too many messages";
    sender.talk(put_off).await;

    let mut elsewhere = client(&second, SmtpServiceKind::Mx).await;
    elsewhere.talk(ONE_MESSAGE).await;
    tells.sync().await.unwrap();
    hears.sync().await.unwrap();
    elsewhere.talk(put_off).await;
    assert_eq!(second.metric("clients_over_rate"), 1);

    // A local mail system is not another system.
    let mut local = client(&second, SmtpServiceKind::Lmtp).await;
    local.talk(&ONE_MESSAGE.repeat(5)).await;
}

/// Also counts recipients that do not exist: the client may be guessing addresses.
#[tokio::test]
async fn who_writes_to_many_is_put_off() {
    let rig = rig().await;
    let mut sender = client(&rig, SmtpServiceKind::Mx).await;
    sender
        .talk(
            "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<user1@example.test>\nS: 250\n\
             C: RCPT TO:<nobody@example.test>\nS: 550\nC: RCPT TO:<no-one@example.test>\nS: 550\n\
             C: RCPT TO:<user2@example.test>\nS: 450 4.7.0 too many recipients\n\
             C: DATA\nS: 354\nSubject: x\n\ntext\nC: .\nS: 250",
        )
        .await;
    assert_eq!(
        (rig.count("user1@example.test").await, rig.count("user2@example.test").await),
        (1, 0)
    );
}
