//! TLS requirements of the domain, the operator and the message, and the results if they cannot be met.

use mailrook_smtp_proto::client::SmtpCredentials;
use mailrook_types::ReversePath;

use super::*;

const ENFORCE: &str =
    "version: STSv1\nmode: enforce\nmx: mx1.remote.test\nmx: mx2.remote.test\nmax_age: 86400\n";
pub(super) const TESTING: &str =
    "version: STSv1\nmode: testing\nmx: mx9.remote.test\nmax_age: 86400\n";

const REQUIRED: TransportRequirements =
    TransportRequirements { eight_bit: false, smtputf8: false, require_tls: true };

impl World {
    /// Starts the first host, with a certificate for that name.
    pub(super) async fn secure_host(&mut self, number: u8, name: &str) -> Certificate {
        let certificate = self.certificate(name);
        let manners = Manners {
            certificate: Some(certificate.clone()),
            offers: &["REQUIRETLS"],
            ..Manners::default()
        };
        self.host(number, manners).await;
        certificate
    }

    /// Adds a TLSA record for the key of a certificate.
    fn tlsa(&self, host: &str, certificate: &Certificate) {
        let (port, key) = (self.port, &certificate.public_key);
        self.dns.add_records(&format!("_{port}._tcp.{host} TLSA 3 1 0 {key}"));
    }

    /// Domain in an unsigned zone, with this MTA-STS policy.
    pub(super) fn unsigned_with(&mut self, policy: &'static str) {
        self.dns.mark_unsigned("remote.test");
        self.dns.add_records("_mta-sts.remote.test TXT v=STSv1; id=1;");
        self.policy = Some(policy);
    }
}

#[tokio::test]
async fn without_a_policy_any_certificate_does_and_none_too() {
    let mut world = World::new().await;
    world.secure_host(1, "anything.test").await;
    assert_eq!(world.send("x\r\n").await, "delivered by mx1.remote.test");
    assert_eq!(world.heard(&["STARTTLS", "."]), ["1 STARTTLS", "1 ."]);
    // A host whose handshake fails gets the mail in plaintext, on another connection.
    let mut world = World::new().await;
    let broken = Manners { offers: &["STARTTLS"], ..Manners::default() };
    world.host(1, broken).await;
    assert_eq!(world.send("x\r\n").await, "delivered by mx1.remote.test");
    let heard = world.heard(&["hello", "STARTTLS", "."]);
    assert_eq!(heard, ["1 hello", "1 STARTTLS", "1 hello", "1 ."]);
}

#[tokio::test]
async fn dane_matches_or_the_mail_waits() {
    let mut world = World::new().await;
    // For any name: the record is for the key.
    let certificate = world.secure_host(1, "anything.test").await;
    world.tlsa("mx1.remote.test", &certificate);
    assert_eq!(world.send("x\r\n").await, "delivered by mx1.remote.test");

    let mut world = World::new().await;
    world.secure_host(1, "mx1.remote.test").await;
    let other = world.certificate("mx1.remote.test");
    world.tlsa("mx1.remote.test", &other);
    let sent = world.send("x\r\n").await;
    assert!(sent.contains("matches none of the domain's DANE records (4.7.5)"), "{sent}");
    // The next host has no records, and may be used without verification.
    world.host(2, Manners::default()).await;
    assert_eq!(world.send("x\r\n").await, "delivered by mx2.remote.test");
    assert_eq!(world.heard(&["MAIL"]), ["2 MAIL"]);
}

#[tokio::test]
async fn a_policy_that_holds_keeps_others_out() {
    let mut world = World::new().await;
    world.unsigned_with(ENFORCE);
    // An attacker has removed STARTTLS from the first host, and operates the second; the third is not in the policy.
    world.host(1, Manners::default()).await;
    world.secure_host(2, "mallory.test").await;
    world.secure_host(3, "mx3.remote.test").await;
    let sent = world.send("x\r\n").await;
    assert!(sent.starts_with("deferred: ") && sent.contains("TLS is required"), "{sent}");
    assert_eq!(world.heard(&["MAIL"]), Vec::<String>::new());

    let mut world = World::new().await;
    world.unsigned_with(ENFORCE);
    world.secure_host(1, "mallory.test").await;
    world.secure_host(2, "mx2.remote.test").await;
    assert_eq!(world.send("x\r\n").await, "delivered by mx2.remote.test");
}

#[tokio::test]
async fn a_policy_that_is_tried_out_keeps_nobody_out() {
    let mut world = World::new().await;
    world.unsigned_with(TESTING);
    world.secure_host(1, "mallory.test").await;
    assert_eq!(world.send("x\r\n").await, "delivered by mx1.remote.test");
}

#[tokio::test]
async fn a_message_may_rather_go_unprotected_than_not_at_all() {
    let mut world = World::new().await;
    world.unsigned_with(ENFORCE);
    world.host(1, Manners::default()).await;
    let mut connection = world.way().await.unwrap();
    let needs = TransportRequirements::default();
    let kept = send(&mut connection, "Subject: x\r\n\r\nTLS-Required: No\r\n", needs).await;
    assert!(kept.starts_with("deferred: "), "{kept}");
    let sent = send(&mut connection, "TLS-Required: No\r\n\r\nx\r\n", needs).await;
    assert_eq!(sent, "delivered by mx1.remote.test");
    // The connection that was used for it is not good enough for others.
    let kept = send(&mut connection, "x\r\n", needs).await;
    assert!(kept.starts_with("deferred: "), "{kept}");
    assert_eq!(world.heard(&["MAIL"]), ["1 MAIL"]);
}

#[tokio::test]
async fn a_message_that_requires_tls_gets_a_connection_of_its_own() {
    let mut world = World::new().await;
    // The first one has a valid certificate, but does not know the extension.
    let manners =
        Manners { certificate: Some(world.certificate("mx1.remote.test")), ..Manners::default() };
    world.host(1, manners).await;
    world.secure_host(2, "mx2.remote.test").await;
    let mut connection = world.way().await.unwrap();
    let sent = send(&mut connection, "x\r\n", TransportRequirements::default()).await;
    assert_eq!(sent, "delivered by mx1.remote.test");
    let sent = send(&mut connection, "x\r\n", REQUIRED).await;
    assert_eq!(sent, "delivered by mx2.remote.test");
    // A connection that is good enough for this message is for others, too.
    let sent = send(&mut connection, "x\r\n", TransportRequirements::default()).await;
    assert_eq!(sent, "delivered by mx2.remote.test");
    let said = "2 MAIL FROM:<sender@example.test> REQUIRETLS";
    assert!(world.heard.lock().iter().any(|line| line == said));

    // No host: the message is refused permanently, and never sent.
    let mut world = World::new().await;
    world.host(1, Manners::default()).await;
    let mut connection = world.way().await.unwrap();
    let kept = send(&mut connection, "x\r\n", REQUIRED).await;
    assert!(!kept.starts_with("delivered"), "{kept}");
    let sent = send(&mut connection, "x\r\n", TransportRequirements::default()).await;
    assert_eq!(sent, "delivered by mx1.remote.test");
    assert_eq!(world.heard(&["MAIL"]), ["1 MAIL"]);
}

/// RFC 8689 §5: a report is sent nevertheless.
#[tokio::test]
async fn a_report_that_requires_tls_goes_without_it_rather_than_not_at_all() {
    let mut world = World::new().await;
    world.host(1, Manners::default()).await;
    let mut report = envelope();
    (report.reverse_path, report.requirements) = (ReversePath::Null, REQUIRED);
    let attempt = errand_of(report, b"x\r\n", &["a@remote.test"]).await;
    let mut connection = world.way().await.unwrap();
    let sent = words(&connection.send(&attempt).await);
    assert_eq!(sent, "delivered by mx1.remote.test");
    assert!(world.heard.lock().contains(&"1 MAIL FROM:<>".to_owned()));
}

#[tokio::test]
async fn a_smart_host_is_logged_in_at_under_tls_alone() {
    for implicit_tls in [false, true] {
        let mut world = World::new().await;
        let manners = Manners {
            certificate: Some(world.certificate("smart.test")),
            implicit_tls,
            offers: &["AUTH PLAIN"],
            ..Manners::default()
        };
        world.host(7, manners).await;
        world.dns.add_records("smart.test A 127.0.0.7");
        let route = MailRoute {
            target: MailRouteTarget::Host(DnsName::parse("smart.test").unwrap()),
            port: world.port,
            tls: MailRouteTls::Verified { names: Vec::new() },
        };
        world.settings.routes.default = Some(SmtpRoute {
            route,
            implicit_tls,
            login: Some(
                SmtpCredentials { user: "us".to_owned(), password: "s3cret".to_owned().into() }
                    .into(),
            ),
        });
        assert_eq!(world.send("x\r\n").await, "delivered by smart.test");
        let literal = world.courier().open(&domain("[127.0.0.8]")).await;
        assert!(literal.is_ok(), "all mail goes there");
        // "\0us\0s3cret"
        let login = "7 AUTH PLAIN AHVzAHMzY3JldA==";
        assert!(world.heard.lock().iter().any(|line| line == login));
        let verbs = match implicit_tls {
            true => vec!["7 EHLO", "7 AUTH", "7 MAIL"],
            false => vec!["7 EHLO", "7 STARTTLS", "7 EHLO", "7 AUTH", "7 MAIL"],
        };
        let heard = world.heard(&["EHLO", "STARTTLS", "AUTH", "MAIL"]);
        assert_eq!(heard[..verbs.len()], verbs);
    }
}

#[tokio::test]
async fn a_senders_relay_host_gets_its_login_only_with_a_valid_certificate() {
    let mut world = World::new().await;
    let manners = Manners {
        certificate: Some(world.certificate("relay.test")),
        offers: &["AUTH PLAIN"],
        ..Manners::default()
    };
    world.host(7, manners).await;
    (world.dns).add_records("relay.test A 127.0.0.7\nother.test A 127.0.0.7");
    let transport = world.courier();
    let send_via = async |host: &str| {
        let relay = crate::SenderRelay {
            host: domain(host),
            port: world.port,
            tls: crate::RelayTls::Verified,
            login: Some(crate::RelayCredentials {
                user: "us".to_owned(),
                password: "s3cret".to_owned(),
            }),
        };
        let route =
            OutboundRoute { next_hop: NextHop::Relay(Arc::new(relay)), ..OutboundRoute::default() };
        let opened = transport.open_route(&domain("remote.test"), &route).await;
        send(&mut opened.unwrap(), "x\r\n", TransportRequirements::default()).await
    };
    assert!(send_via("other.test").await.starts_with("deferred"));
    assert!(world.heard(&["AUTH"]).is_empty());
    assert_eq!(send_via("relay.test").await, "delivered by relay.test");
    assert_eq!(world.heard(&["AUTH PLAIN AHVzAHMzY3JldA=="]).len(), 1);
}
