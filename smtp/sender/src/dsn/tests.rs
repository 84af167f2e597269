//! Tests of reports to senders.

use mailrook_store_api::shard::QueuedRecipient;

use super::*;
use crate::{
    DeliveryDiagnostic,
    dsn_message::{HEADER_LEN_MAX, bounded_header},
    testing::{address, domain, job, recipient},
};

const MAIL: &[u8] = b"Received: here\r\nSubject: hello\r\n\r\nthe text\r\n";

fn line(recipient: QueuedRecipient, action: DsnAction) -> DsnRecipient {
    DsnRecipient {
        recipient,
        action,
        status: DeliveryDiagnostic::from_remote(
            "mx.remote.test",
            "5.1.1",
            "550 5.1.1 no\r\nsuch\u{e9} user",
        ),
        tried_for: None,
    }
}

fn write(
    job: &ClaimedDeliveryJob,
    to: &str,
    lines: Vec<DsnRecipient>,
    returned: Option<ReturnedContent<'_>>,
) -> (String, TransportRequirements) {
    let dsn = PendingDsn { to: address(to), recipients: lines };
    let writer = DsnWriter {
        hostname: &domain("mx.example.test"),
        job,
        dsn: &dsn,
        now: Timestamp::from_secs(1_000_000_000),
        returned,
    };
    let (octets, needs) = writer.write();
    (String::from_utf8(octets).unwrap(), needs)
}

#[test]
fn a_failure_says_all_that_is_known() {
    let mut job = job(1);
    job.envelope.envid = Some("env+1".to_owned());
    let mut to = recipient("r0@remote.test");
    to.original_recipient = Some(("rfc822".to_owned(), "Orig@remote.test".to_owned()));
    let (text, needs) = write(
        &job,
        "sender@example.test",
        vec![line(to, DsnAction::Failed)],
        Some(ReturnedContent::Whole(MAIL)),
    );
    for part in [
        "To: <sender@example.test>\r\nSubject: Undelivered: hello\r\n",
        "Your message \"hello\" of Thu, 1 Jan 1970 00:00:00 +0000 could not be\r\ndelivered to:\r\n\r\n  r0@remote.test\r\n    \
         There is no such address. Please check the spelling.\r\n",
        // The remote's own text, complete, in a part that every system accepts.
        "charset=utf-8\r\nContent-Transfer-Encoding: quoted-printable\r\n",
        "  r0@remote.test: mx.remote.test said: 550 5.1.1 no such=C3=A9 user\r\n",
        "Auto-Submitted: auto-replied\r\n",
        "Content-Type: message/delivery-status\r\nContent-Transfer-Encoding: 7bit\r\n\r\nReporting-MTA: dns; mx.example.test\r\nOriginal-Envelope-Id: env+1\r\n",
        "\r\n\r\nOriginal-Recipient: rfc822; Orig@remote.test\r\nFinal-Recipient: rfc822; r0@remote.test\r\nAction: failed\r\n\
         Status: 5.1.1\r\nRemote-MTA: dns; mx.remote.test\r\nDiagnostic-Code: smtp; 550 5.1.1 no  such? user\r\n",
        "Content-Type: message/rfc822\r\nContent-Transfer-Encoding: 7bit\r\n\r\nReceived: here\r\nSubject: hello\r\n\r\nthe text\r\n\r\n--report-",
    ] {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
    assert_eq!(needs, TransportRequirements::default());
}

#[test]
fn it_is_a_well_formed_multipart() {
    let (text, _) = write(
        &job(1),
        "sender@example.test",
        vec![line(recipient("r0@remote.test"), DsnAction::Failed)],
        Some(ReturnedContent::Header(bounded_header(MAIL))),
    );
    let derived = mailrook_mime::parse_message(text.as_bytes());
    let structure = format!("{:?}", derived.structure);
    for kind in ["report", "plain", "delivery-status", "rfc822-headers"] {
        assert!(structure.to_lowercase().contains(kind), "{kind} is not in {structure}");
    }
    assert!(!text.contains("the text"));
}

#[test]
fn returned_content_cannot_end_its_part() {
    let boundary = |header: &str| {
        let returned = Some(ReturnedContent::Header(header.as_bytes()));
        let (text, _) = write(&job(1), "sender@example.test", Vec::new(), returned);
        text.lines().last().unwrap().to_owned()
    };
    let guessed = boundary("Subject: x\r\n");
    assert!(guessed.starts_with("--report-"), "{guessed}");
    assert_ne!(boundary(&format!("Subject: x\r\n{guessed}\r\n")), guessed);
}

#[test]
fn addresses_beyond_ascii_are_told_as_they_are() {
    let (text, needs) = write(
        &job(1),
        "sender@example.test",
        vec![line(recipient("jörg@remote.test"), DsnAction::Delayed)],
        None,
    );
    assert!(text.contains(
        "Content-Type: message/global-delivery-status\r\nContent-Transfer-Encoding: 8bit\r\n"
    ));
    assert!(text.contains("Final-Recipient: utf-8; jörg@remote.test\r\nAction: delayed\r\n"));
    assert!(text.contains("Will-Retry-Until: Tue, 6 Jan 1970 00:00:00 +0000\r\n"));
    assert!(needs.smtputf8 && needs.eight_bit);
}

/// The target of a forward stays hidden, and SRS addresses are of no use to people. Text beyond ASCII may not get
/// through, either.
#[test]
fn a_report_speaks_of_what_its_reader_knows() {
    let mut job = job(1);
    job.envelope.origin = QueuedMessageOrigin::Forward;
    let mut to = recipient("j\u{f6}rg.privat@remote.test");
    to.original_recipient = Some(("rfc822".to_owned(), "joe@example.test".to_owned()));
    let mut failed = line(to, DsnAction::Failed);
    let reply = "550 5.1.1 <J\u{f6}rg.Privat@remote.test>, from SRS0=abcdef=ab=client.test=sue@example.test: no";
    failed.status = DeliveryDiagnostic::from_remote("mx.remote.test", "5.1.1", reply);
    let to = "SRS0=abcdef=ab=client.test=sue@example.test";
    let (text, needs) = write(&job, to, vec![failed], None);
    for part in [
        "\r\nTo: <sue@client.test>\r\n",
        "\r\n  joe@example.test\r\n    This address exists, but forwards its mail",
        "\r\n  joe@example.test: 550 5.1.1 <joe@example.test>, from sue@client.test: no\r\n",
        "\r\nFinal-Recipient: rfc822; joe@example.test\r\n",
    ] {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
    for hidden in ["privat", "Privat", "remote.test", "SRS0", "spelling"] {
        assert!(!text.contains(hidden), "{hidden} is in {text}");
    }
    assert!(text.is_ascii());
    assert_eq!(needs, TransportRequirements::default());

    let mut to = recipient("privat@remote.test");
    to.original_recipient = Some(("rfc822".to_owned(), "joe@example.test".to_owned()));
    let mut failed = line(to, DsnAction::Failed);
    failed.status = DeliveryDiagnostic::local("4.4.1", "mx.remote.test: no connection: timed out");
    let (text, _) = write(&job, "sue@client.test", vec![failed], None);
    assert!(!text.contains("remote.test"), "{text}");
}

#[test]
fn what_was_tried_for_days_is_said_to_be_given_up() {
    let mut expired = line(recipient("r0@remote.test"), DsnAction::Failed);
    expired.status = DeliveryDiagnostic::local("4.4.1", "mx.remote.test: no connection: timed out");
    expired.tried_for = Some(std::time::Duration::from_secs(5 * 86_400));
    let (text, _) = write(&job(1), "sender@example.test", vec![expired], None);
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let said = "The mail server for remote.test could not be reached. Delivery was retried for 5 days and has been abandoned: the message will not arrive.";
    assert!(words.contains(said), "{text}");
}

#[test]
fn what_goes_back_is_bounded() {
    let notice = |action| PendingDsn {
        to: address("sender@example.test"),
        recipients: vec![line(recipient("r0@remote.test"), action)],
    };
    let mut job = job(1);
    job.size = 100_000;
    assert_eq!(returned_message_len(&notice(DsnAction::Failed), &job), None);
    job.envelope.return_full = Some(true);
    assert_eq!(returned_message_len(&notice(DsnAction::Failed), &job), Some(100_000));
    assert_eq!(returned_message_len(&notice(DsnAction::Delayed), &job), None);
    job.envelope.requirements.require_tls = true;
    assert_eq!(returned_message_len(&notice(DsnAction::Failed), &job), None);
    job.envelope.requirements.require_tls = false;
    job.envelope.return_full = Some(false);
    job.size = 10;
    assert_eq!(returned_message_len(&notice(DsnAction::Failed), &job), None);
    let long = [b"X: y\r\n".repeat(20_000), MAIL.to_vec()].concat();
    let header = bounded_header(&long);
    assert!(header.len() <= HEADER_LEN_MAX && header.len() > HEADER_LEN_MAX - 6);
}
