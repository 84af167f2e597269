//! Devices and programs that send without a login.

use mailrook_config::{RewriteConfig, RewriteScope, SmtpClientConfig};
use mailrook_directory::site_domain::SiteDomain;
use mailrook_net::IpNetwork;
use mailrook_smtp_proto::SmtpServiceKind;
use mailrook_store_api::{
    AccountDirectory,
    meta::{MetaCommand, NewAccount},
};
use mailrook_types::{Address, AddressPattern, Domain, RewriteTarget};

use super::rig::{CLIENT, Rig};

/// Client table with one device entry for the test client's network.
pub(super) fn relay(sender: &str, more: &str) -> Vec<SmtpClientConfig> {
    let table = format!(
        "[[smtp_client]]\npreset = 'device'\nname = 'relay 192.0.2.0/28'\n\
         networks = ['192.0.2.0/28']\nsenders = ['{sender}']\n{more}"
    );
    SmtpClientConfig::parse_all(&table).unwrap()
}

async fn rig(elsewhere: bool) -> Rig {
    let keys = format!("messages_per_hour = 2\nrelay = {elsewhere}");
    Rig::open_with(
        |settings| {
            // As where /etc/mailname holds the mail domain.
            settings.system_names = vec![
                Domain::parse("example.test").unwrap(),
                Domain::parse("box.hoster.test").unwrap(),
            ];
            settings.clients = relay("scanner@example.test", &keys);
        },
        |_| {},
    )
    .await
}

#[tokio::test]
async fn mail_domain_as_a_system_name_admits_no_other_sender() {
    let rig = rig(true).await;
    rig.connect(SmtpServiceKind::Mx)
        .talk("S: 220\nC: MAIL FROM:<user1@example.test>\nS: 250\nC: RCPT TO:<x@elsewhere.test>\nS: 553")
        .await;
    let text = "From: Boss <user1@example.test>\r\n\r\ntext";
    let reply = submit(&rig, "scanner@example.test", "x@elsewhere.test", text).await;
    assert!(reply.starts_with("550"), "{reply}");
}

#[tokio::test]
async fn device_sender_at_the_systems_full_name_is_rewritten() {
    let rig = rig(true).await;
    let reply = submit(&rig, "scan@box.hoster.test", "x@elsewhere.test", "text").await;
    assert!(reply.starts_with("250"), "{reply}");
    assert_eq!(rig.queued().await[0].from(), "<scanner@example.test>");
    rig.connect(SmtpServiceKind::Mx)
        .talk("S: 220\nC: MAIL FROM:<scan@other.hoster.test>\nS: 250\nC: RCPT TO:<x@elsewhere.test>\nS: 553")
        .await;
}

/// Conversation of a scanner that ignores the RFCs: a name that its owner gave it, no Date, no Message-ID, a user
/// without a domain.
const SCAN: &str = "S: 220
    C: HELO Scanner 2nd floor
    S: 250
    C: MAIL FROM:<root>
    S: 250
    C: RCPT TO:<x@elsewhere.test>
    S: 250
    C: DATA
    S: 354
    From: root (Scanner)
    Subject: scan

    pages
    .
    S: 250";

#[tokio::test]
async fn a_scanner_sends_as_a_user_does() {
    for service in [SmtpServiceKind::Mx, SmtpServiceKind::Submission] {
        let rig = rig(true).await;
        rig.connect(service).talk(SCAN).await;
        let queued = rig.queued().await;
        let [mail] = &queued[..] else { panic!() };
        assert_eq!(mail.from(), "<scanner@example.test>");
        let text = mail.prefix() + &mail.body;
        for part in ["<scanner@example.test>\r\n", "Date: ", "Message-ID: <"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}

#[tokio::test]
async fn full_quarantine_defers_a_device_like_a_stranger() {
    let rig = rig(true).await;
    super::rules::hold_submitted(&rig).await;
    for code in ["250", "452"] {
        let reply = submit(&rig, "scanner@example.test", "x@elsewhere.test", "text").await;
        assert!(reply.starts_with(code), "{reply}");
        super::quarantine::limit_quarantine(&rig, super::quarantine::BELOW_ONE_JOB).await;
    }
}

#[tokio::test]
async fn others_names_and_floods_are_refused() {
    let rig = rig(true).await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client
        .talk(
            "S: 220
            C: EHLO x
            S: 250
            C: MAIL FROM:<boss@example.test>
            S: 250
            C: RCPT TO:<x@elsewhere.test>
            S: 553 5.7.1
            C: RSET
            S: 250
            C: MAIL FROM:<scanner@example.test>
            S: 250
            C: RCPT TO:<x@elsewhere.test>
            S: 250
            C: DATA
            S: 354
            From: boss@example.test

            .
            S: 550 5.7.1",
        )
        .await;
    for _ in 0..2 {
        rig.connect(SmtpServiceKind::Mx).talk(SCAN).await;
    }
    client.talk("C: MAIL FROM:<scanner@example.test>\nS: 450 4.7.1").await;
}

#[tokio::test]
async fn strangers_and_balancers_relay_nothing() {
    const REFUSED: &str = "S: 220
        C: EHLO x
        S: 250
        C: MAIL FROM:<scanner@example.test>
        S: 250
        C: RCPT TO:<x@elsewhere.test>
        S: 550 5.7.1";
    let rig = rig(true).await;
    let endpoint = rig.endpoint(SmtpServiceKind::Mx);
    rig.connect_to(endpoint.clone(), "192.0.2.99:1").talk(REFUSED).await;
    let mut balanced = endpoint;
    balanced.proxies = vec!["192.0.2.7".parse::<IpNetwork>().unwrap()];
    rig.connect_to(balanced, CLIENT).talk(REFUSED).await;
    let inside = self::rig(false).await;
    inside.connect(SmtpServiceKind::Mx).talk(REFUSED).await;
}

#[tokio::test]
async fn mail_for_root_reaches_the_postmaster() {
    let rig = rig(false).await;
    rig.connect(SmtpServiceKind::Mx)
        .talk(
            "S: 220
            C: EHLO x
            S: 250
            C: MAIL FROM:<scanner@example.test>
            S: 250
            C: RCPT TO:<root>
            S: 250
            C: DATA
            S: 354
            Subject: alarm

            .
            S: 250",
        )
        .await;
    rig.connect_to(rig.endpoint(SmtpServiceKind::Mx), "192.0.2.99:1")
        .talk(
            "S: 220
            C: EHLO x
            S: 250
            C: MAIL FROM:<a@elsewhere.test>
            S: 250
            C: RCPT TO:<www-data@mx.example.test>
            S: 250
            C: RCPT TO:<nobody-here@mx.example.test>
            S: 550",
        )
        .await;
    // The oldest account is the postmaster.
    assert_eq!(rig.count("user1@example.test").await, 1);
}

#[tokio::test]
async fn recorded_site_domain_keeps_the_sites_mail_from_a_new_domain() {
    let hostname = Domain::parse("mx.hoster.test").unwrap();
    let rig = Rig::open_with(|settings| settings.hostname = hostname, |_| {}).await;
    SiteDomain::record(&rig.twin).await.unwrap();
    let customer = NewAccount {
        address: Address::parse("root@acme.test").unwrap(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    };
    for command in
        [MetaCommand::AddDomain(customer.address.domain.clone()), MetaCommand::AddAccount(customer)]
    {
        rig.twin.command(command).await.unwrap();
    }
    for to in ["postmaster", "postmaster@mx.hoster.test", "root@mx.hoster.test"] {
        let conversation = format!(
            "S: 220
            C: EHLO x
            S: 250
            C: MAIL FROM:<a@elsewhere.test>
            S: 250
            C: RCPT TO:<{to}>
            S: 250
            C: DATA
            S: 354
            Subject: {to}

            .
            S: 250"
        );
        rig.connect(SmtpServiceKind::Mx).talk(&conversation).await;
    }
    assert_eq!(rig.count("user1@example.test").await, 3);
    assert_eq!(rig.count("root@acme.test").await, 0);
}

/// Server on a machine named `box`, for a client that may send from all of `example.test`.
async fn rig_for_programs() -> Rig {
    let adjust = |settings: &mut crate::SmtpServerSettings| {
        settings.clients = relay("@example.test", "");
        settings.system_names = vec![Domain::parse("box.hoster.test").unwrap()];
    };
    Rig::open_with(adjust, |_| {}).await
}

/// Sends a message without HELO, and returns the final reply.
async fn submit(rig: &Rig, from: &str, to: &str, text: &str) -> String {
    let mut client = rig.connect(SmtpServiceKind::Mx);
    let envelope = format!(
        "S: 220\nC: MAIL FROM:<{from}> SMTPUTF8\nS: 250\nC: RCPT TO:<{to}>\nS: 250\nC: DATA\nS: 354"
    );
    client.talk(&envelope).await;
    client.send(format!("{text}\r\n.\r\n").as_bytes()).await;
    client.reply().await
}

#[tokio::test]
async fn senders_at_the_machines_names_get_the_domain() {
    for name in ["localhost", "LOCALHOST.localdomain", "mx", "box", "box.hoster.test"] {
        let (rig, root) = (rig_for_programs().await, format!("root@{name}"));
        let text = format!("From: Root <{root}>\r\nCc: cron@localhost\r\n\r\ntext");
        let reply = submit(&rig, &root, "x@elsewhere.test", &text).await;
        assert!(reply.starts_with("250"), "{name}: {reply}");
        let queued = rig.queued().await;
        assert_eq!(queued[0].from(), "<root@example.test>");
        assert_eq!(
            queued[0].body,
            "From: Root <root@example.test>\r\nCc: <cron@example.test>\r\n\r\ntext\r\n"
        );
    }
    let rig = rig_for_programs().await;
    submit(&rig, "root@mx.example.test", "x@elsewhere.test", "text").await;
    assert_eq!(rig.queued().await[0].from(), "<root@example.test>");
}

#[tokio::test]
async fn mail_for_localhost_stays_here() {
    let rig = rig_for_programs().await;
    for to in ["root@localhost", "deploy@mx", "root@box", "user2@localhost", "x@box.hoster.test"] {
        let reply = submit(&rig, "root", to, to).await;
        assert!(reply.starts_with("250"), "{to}: {reply}");
    }
    assert_eq!(rig.count("user1@example.test").await, 3);
    assert_eq!(rig.count("user2@example.test").await, 1);
    let queued = rig.queued().await;
    assert_eq!((queued.len(), queued[0].to()), (1, vec!["x@box.hoster.test".to_owned()]));
    rig.connect_to(rig.endpoint(SmtpServiceKind::Mx), "192.0.2.99:1")
        .talk("S: 220\nC: EHLO x\nS: 250\nC: MAIL FROM:<>\nS: 250\nC: RCPT TO:<root@localhost>\nS: 550 5.7.1")
        .await;
}

#[tokio::test]
async fn bounce_for_a_user_at_the_hostname_stays_here() {
    let rig = rig_for_programs().await;
    for to in ["deploy@mx.example.test", "user2@mx.example.test"] {
        let reply = submit(&rig, "", to, to).await;
        assert!(reply.starts_with("250"), "{to}: {reply}");
    }
    assert_eq!(rig.count("user1@example.test").await, 1);
    assert_eq!(rig.count("user2@example.test").await, 1);
    assert!(rig.queued().await.is_empty());
}

#[tokio::test]
async fn programs_redirect_as_users_do() {
    let rig = rig_for_programs().await;
    for (resent_from, author, code) in [
        ("root@example.test", "a@far.test", "250"),
        ("root@localhost", "b@far.test", "250"),
        ("x@far.test", "a@far.test", "550"),
        ("root@example.test", "boss@other.test", "550"),
    ] {
        let text = format!("Resent-From: {resent_from}\r\nFrom: {author}\r\n\r\ntext");
        let reply = submit(&rig, "root", "x@elsewhere.test", &text).await;
        assert!(reply.starts_with(code), "{text}: {reply}");
    }
}

#[tokio::test]
async fn raw_utf8_in_a_subject_needs_no_smtputf8() {
    let rig = rig_for_programs().await;
    submit(&rig, "root", "x@elsewhere.test", "Subject: \u{fc}\r\n\r\ntext").await;
    let queued = rig.queued().await;
    assert_eq!(queued[0].body, "Subject: =?utf-8?Q?=C3=BC?=\r\n\r\ntext\r\n");
    assert!(!queued[0].envelope.requirements.smtputf8);
}

#[tokio::test]
async fn only_devices_and_users_may_send_bare_newlines() {
    const ENVELOPE: &str = "C: MAIL FROM:<user1@example.test>\nS: 250\nC: RCPT TO:<user2@example.test>\nS: 250\nC: DATA\nS: 354";
    let rig = rig_for_programs().await;
    let mut device = rig.connect(SmtpServiceKind::Mx);
    device.talk("S: 220\nC: HELO\nS: 250").await;
    let mut stranger = rig.connect_to(rig.endpoint(SmtpServiceKind::Mx), "192.0.2.99:1");
    stranger.talk("S: 220\nC: MAIL FROM:<>\nS: 503\nC: HELO\nS: 501\nC: HELO x\nS: 250").await;
    let without_devices = Rig::open().await;
    let user = super::submission::user(&without_devices).await;
    for (mut client, reply) in [(device, "S: 250"), (user, "S: 250"), (stranger, "S: 550 5.6.11")] {
        client.talk(ENVELOPE).await;
        client.send(b"Subject: x\n\na\rb\n.\nc\r\n.\r\n").await;
        client.talk(reply).await;
    }
    for rig in [rig, without_devices] {
        let mail = rig.mail("user2@example.test", "INBOX").await;
        assert_eq!(mail[0].1, "Subject: x\r\n\r\na\r\nb\r\n.\r\nc\r\n");
    }
}

#[tokio::test]
async fn bounce_of_a_program_is_routed_as_rcpt_is() {
    let rule = |from, to| RewriteConfig {
        from: AddressPattern::parse(from).unwrap(),
        to: RewriteTarget::parse(to).unwrap(),
        of: vec![RewriteScope::Recipients],
    };
    let adjust = |settings: &mut crate::SmtpServerSettings| {
        settings.local_mail_to = Some(Address::parse("user1@example.test").unwrap());
        settings.rewrite_rules = vec![
            rule("user2@example.test", "x@elsewhere.test"),
            rule("@old.test", "@example.test"),
        ];
    };
    let rig = Rig::open_with(adjust, |_| {}).await;
    for (recipient, is_stored) in [
        ("user1@example.test", true),
        ("user1@old.test", true),
        ("deploy", true),
        ("deploy@mx.example.test", true),
        ("root@localhost", true),
        ("user2@example.test", false),
        // Forwarded, and also delivered to user1.
        ("away@example.test", true),
        ("x@elsewhere.test", false),
        ("unknown@example.test", false),
    ] {
        let found = rig.front.bounce_reaches_mailbox(recipient).await;
        assert_eq!(found, is_stored, "{recipient}");
    }
}
