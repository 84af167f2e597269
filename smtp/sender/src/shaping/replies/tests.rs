//! Samples of replies, by what they pause.

use mailrook_types::ReversePath;

use super::*;
use crate::{
    shaping::scope::Origin,
    testing::{address, domain, job},
};

/// Describes what a reply pauses if all recipients get it. The mail is forwarded: its envelope is
/// from `example.test`, and its author at `news.shop.test`.
fn paused(reply: &str, recipients: u32) -> String {
    let status = DeliveryDiagnostic::parse(&format!("mx.test said: {reply}"));
    let results = AttemptResults::all(recipients as usize, &DeliveryResult::Deferred(status));
    let origin = Origin { author_domain: Some(domain("news.shop.test")), message: "<m>".into() };
    let mail = MailTraits { origin: Some(origin), ..MailTraits::of(&job(recipients)) };
    limited_scopes(&results, &mail).iter().map(|(scope, _)| scope.to_string()).collect()
}

fn assert_pause(scope: &str, replies: &[&str]) {
    let wrong = replies.iter().map(|reply| (paused(reply, 1), reply));
    assert_eq!(wrong.filter(|(found, _)| found != scope).collect::<Vec<_>>(), []);
}

#[test]
fn limits_on_our_address_or_on_nothing_pause_the_provider() {
    assert_pause(
        "delivery",
        &[
            "421 4.7.28 Our system has detected an unusual rate of unsolicited mail",
            "421 4.7.28 unusual rate of mail originating from your IP Netblock [192.0.2.0 24]",
            "550 5.7.28 unusual rate of unsolicited mail originating from your IP address",
            "421 4.7.0 This message is suspicious due to the low reputation of the sending IP",
            "421 4.7.0 Try again later, closing connection.",
            "421 4.4.5 Server busy, try again later.",
            "451 4.7.650 The mail server [192.0.2.1] has been temporarily rate limited",
            "451 4.7.500 Server busy. Please try again later",
            "451 4.7.652 The mail server has exceeded the maximum number of connections.",
            "421 [IPTS04] Messages from 192.0.2.1 temporarily deferred",
            "421 [HCM1] Your mail from 192.0.2.1 was deferred.",
            "450 4.7.1 Error: too much mail from 192.0.2.1",
            "450 4.7.1 <r0@remote.test>: Recipient address rejected: rate limit for [2001:db8::1]",
            "450 Requested action not taken: mailbox unavailable. Your IP is sending too fast",
            "452 Too many recipients received this hour",
            "454 Throttling failure: Maximum sending rate exceeded",
            "550 Ip frequency limited",
            "450 4.2.1 Peak SMTP relay limit exceeded for customer.",
            "421 4.4.2 Message submission rate for this client has exceeded the configured limit",
            "421 4.1.0 Throttled - https://postmaster.test/smtp-error-codes.php#RL000003",
            "451 4.2.0 Throttled",
            "450 4.7.1 <sender@example.test>: Sender address rejected: your IP sends too fast",
            "450 4.7.1 <r0@remote.test>: Recipient address rejected: Rate limit reached",
            "421 mwinf5c77 ME Service refuse. Veuillez essayer plus tard. OFR_999 [999]",
            "451 Veuillez essayer plus tard. OFR004_999",
        ],
    );
}

#[test]
fn limits_on_a_sender_domain_pause_the_one_that_is_named() {
    assert_pause(
        "the sender domain news.shop.test",
        &[
            "421 4.7.28 unusual rate of mail from your DKIM 4.7.28 domain [shop.test 15].",
            "421 4.7.28 unusual rate of mail containing one of your URL domains [link.test]",
            "421 4.7.0 very low reputation of the sending domain. Mail from your IP is limited",
            "451 4.2.0 Throttled - https://postmaster.test/smtp-error-codes.php#RL000010",
            "451 4.7.1 news.shop.test has sent too many messages",
            "550 Domain frequency limited",
            "421 4.7.40 rate limited because the sending domain doesn't have a DMARC record",
            "421 4.7.32 rate limited: From isn't aligned with the SPF or DKIM organizational domain",
        ],
    );
    assert_pause(
        "the sender domain example.test",
        &[
            "421 4.7.28 unusual rate of mail originating from your SPF domain",
            "421 4.7.27 rate limited because SPF did not pass for this message",
            "421 4.7.28 unusual rate of mail originating from your DKIM domain [example.test 36]",
            "450 4.7.1 <sender@example.test>: Sender address rejected: domain rate limit exceeded",
            "450 4.7.1 <sender@example.test>: Sender address rejected: example.test is throttled",
            "450 4.7.1 Mail from sender@example.test is rate limited, because SPF failed",
        ],
    );
}

#[test]
fn limits_on_a_sender_address_pause_only_it() {
    assert_pause(
        "the sender sender@example.test",
        &[
            "450 4.7.1 <sender@example.test>: Sender address rejected: Rate limit exceeded, try again",
            "450 4.7.1 <Sender@example.test>: Sender address rejected: sending quota exceeded",
            "451 4.7.1 Too many messages from sender@example.test",
        ],
    );
    let subject = Subject::Sender("sender@example.test".into());
    let (scope, mut other) = (PauseScope { subject, destination: None }, job(1));
    assert!(scope.covers(&MailTraits::of(&other)));
    other.envelope.reverse_path = ReversePath::Address(address("other@example.test"));
    assert!(!scope.covers(&MailTraits::of(&other)));
}

#[test]
fn words_of_a_third_host_are_no_limit() {
    for quoted in ["too many connections from your IP", "4.7.28 slow down", "max per connection"] {
        for wrapper in [
            "450 4.1.1 <r0@remote.test>: Recipient address rejected: unverified address:",
            "450 4.1.7 <sender@example.test>: Sender address rejected: unverified address:",
            "451 4.4.0 host mx.a.test[192.0.2.1] said: 421 4.7.0",
            "451 4.4.0 host mx.a.test[192.0.2.1] refused to talk to me: 421",
            "451 Callback setup failed while verifying <sender@example.test> Response: 421",
        ] {
            let reply = format!("{wrapper} {quoted}");
            let status = DeliveryDiagnostic::parse(&format!("mx.test said: {reply}"));
            assert!(!is_limit(&status) && !is_session_limit(&reply), "{reply}");
            assert_eq!(paused(&reply, 1), "", "{reply}");
        }
    }
}

#[test]
fn limits_on_a_message_pause_it() {
    assert_pause(
        "the message <m>",
        &[
            "421 4.7.28 this sender exceeded the quota for messages with the same Message-ID:.",
            "421 4.7.26 This mail has been rate limited because it is unauthenticated",
            "421 4.7.0 Our system has detected that this message is suspicious",
        ],
    );
}

#[test]
fn limits_on_a_mailbox_or_its_domain_pause_it() {
    assert_pause(
        "delivery to r0@remote.test",
        &[
            "421 4.7.1 Messages to R0@remote.test deferred due to excessive volume. Try again later",
            "450 4.2.1 The user you are trying to contact is receiving mail too quickly.",
            "450 4.2.1 The account is receiving email at a rate that prevents more",
            "451 4.7.1 <r0@remote.test>: rate limit exceeded",
            "432 4.3.2 STOREDRV.Deliver; recipient thread limit exceeded",
            "451 4.7.1 Ratelimit \"to\" exceeded",
            "451 4.7.1 Ratelimit \"to_ip_from\" exceeded",
            "450 <r0@remote.test>: Recipient address rejected: this mailbox gets too much mail",
        ],
    );
    assert_pause("delivery for remote.test", &["451 Rate limit of the recipient domain reached"]);
}

#[test]
fn reply_for_all_recipients_pauses_only_the_mailbox_that_it_names() {
    let named = "421 4.7.1 Messages to r1@remote.test deferred due to excessive volume.";
    assert_eq!(paused(named, 3), "delivery to r1@remote.test");
    assert_eq!(paused("421 4.7.1 This mailbox gets too much mail", 3), "");
    assert_eq!(paused("421 4.2.1 This mailbox gets too much mail", 3), "");
    assert_eq!(paused("451 4.7.1 Ratelimit \"to\" exceeded", 3), "");
    assert_eq!(
        paused("450 4.2.1 r1@remote.test gets too much mail", 3),
        "delivery to r1@remote.test"
    );
}

#[test]
fn same_mailbox_status_for_two_recipients_pauses_each() {
    let reply = "450 4.2.1 The user you are trying to contact is receiving mail too quickly.";
    assert_eq!(
        paused(reply, 2),
        ["delivery to r0@remote.test", "delivery to r1@remote.test"].concat()
    );
}

#[test]
fn other_failures_pause_nothing() {
    assert_pause(
        "",
        &[
            "452 4.2.2 The email account that you tried to reach is over quota.",
            "452 4.2.2 Mailbox of r0 quota exceeded, too many messages",
            "452 Mailbox <r0@remote.test> quota exceeded, too many messages",
            "452 Too many messages in mailbox",
            "421 4.7.1 Greylisted, you retried too fast",
            "451 4.7.1 Try again later",
            "450 4.1.1 <throttle@remote.test>: unverified address",
            "452 4.5.3 Too many recipients",
            "421 Max message per connection reached, closing transmission channel",
            "451 Too many messages for this session",
            "421 4.7.0 TLS required for RCPT domain, closing connection.",
            "421 4.7.0 Connection expired, try reconnecting.",
            "421 4.3.2 Shutting down",
            "550 5.7.1 Rate limit exceeded",
        ],
    );
}

#[test]
fn connection_limits_are_told_from_rates() {
    for (reply, expected) in [
        ("432 4.3.2 Concurrent connections limit exceeded.", true),
        ("432 4.3.2 STOREDRV.ClientSubmit; sender thread limit exceeded", true),
        ("421 Too many concurrent SMTP connections from this IP address", true),
        ("421 4.7.0 mx.test Error: too many connections from 192.0.2.1", true),
        ("421 4.7.0 Rate limit exceeded, closing connection", false),
    ] {
        let status = DeliveryDiagnostic::parse(&format!("mx.test said: {reply}"));
        assert_eq!(is_connection_limit(&status), expected, "{reply}");
    }
}
