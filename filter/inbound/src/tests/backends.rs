//! Mail for a back end that cannot verify its recipients.

use mailrook_store_api::{
    AccountDirectory,
    meta::{
        Backend, BackendDelivery, BackendEndpoint, BackendTls, DeliveryProtocol, MetaCommand,
        MetaReply,
    },
};
use mailrook_types::Domain;

use super::rig::{GOOD, Rig};

#[tokio::test]
async fn unverified_recipient_needs_a_sender_that_passes_spf() {
    let rig = Rig::new().await;
    // The rig has no transport to MX hosts, so no probe gets an answer.
    let delivery = BackendDelivery {
        protocol: DeliveryProtocol::BackupMx,
        endpoint: BackendEndpoint {
            host: "example.test".to_owned(),
            port: 25,
            tls: BackendTls::StartTls,
        },
        verify_recipients: true,
    };
    let put = MetaCommand::PutBackend {
        backend: Box::new(Backend { delivery: Some(delivery), ..Backend::new("primary") }),
        epoch_before: 0,
    };
    let assign = MetaCommand::SetDomainBackend {
        domain: Domain::parse("example.test").unwrap(),
        backend: Some("primary".to_owned()),
    };
    for command in [put, assign] {
        let reply = rig.twin.command(command).await.unwrap();
        assert!(!matches!(reply, MetaReply::Refused(_)), "{reply:?}");
    }
    let front = rig.front();
    let mut client = front.connect(GOOD).await;
    client.say("EHLO good.test").await;
    // With the null sender, SPF passes only for the HELO name.
    for (sender, expected) in [("a@good.test", "250"), ("a@odd.test", "451"), ("", "451")] {
        client.say(&format!("MAIL FROM:<{sender}>")).await;
        let reply = client.say("RCPT TO:<unseen@example.test>").await;
        assert!(reply.starts_with(expected), "{sender}: {reply}");
        client.say("RSET").await;
    }
}
