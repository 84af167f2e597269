//! Tests of the rules and of the generated messages.

use mailrook_mime::{decode_header, parse_header_fields, parse_message, read_part_text};
use mailrook_sieve::{Notify, Vacation};
use mailrook_types::{Address, BodyPart, Domain, PartContent, ReversePath, Timestamp};

use super::*;

const HEADER: &str = "From: Bob <bob@example.net>\r\nTo: Alice <ALICE@example.org>\r\n\
     Subject: =?iso-8859-1?Q?Gr=FC=DFe?=\r\nMessage-ID: <2@example.net>\r\n\
     References: <1@example.net>\r\n";

fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

/// Calls `action` with a message to alice@example.org, who also has the alias a@example.org.
fn with<T>(sender: &str, header: &str, action: impl FnOnce(Trigger<'_>) -> T) -> T {
    action(Trigger {
        message: format!("{header}\r\nsecret body\r\n").as_bytes(),
        sender: &Address::parse(sender).map_or(ReversePath::Null, ReversePath::Address),
        sender_trust: SenderTrust::Verified,
        is_spam: false,
        owner: &address("alice@example.org"),
        aliases: &[address("a@example.org")],
        hostname: &Domain::parse("mx.example.org").unwrap(),
        id: b"1",
        now: Timestamp::from_secs(1_798_070_400),
    })
}

fn away() -> Vacation {
    Vacation {
        reason: "Away.".to_owned(),
        addresses: vec!["Old <old@example.com>".to_owned()],
        ..Vacation::default()
    }
}

fn decision(trigger: Trigger<'_>) -> &'static str {
    check_vacation(&away(), &trigger).map_or_else(|reason| reason.code(), |_| "reply")
}

fn reply(vacation: &Vacation, header: &str) -> GeneratedMail {
    with("bob@example.net", header, |trigger| {
        vacation_reply(vacation, &trigger, &address("bob@example.net"), &[])
    })
}

fn values(content: &[u8], name: &str) -> Vec<String> {
    let fields = parse_header_fields(content).filter(|field| field.has_name(name));
    fields.map(|field| decode_header(field.value)).collect()
}

/// Decoded text of each leaf part.
fn texts(content: &[u8]) -> Vec<String> {
    let text = |part: &BodyPart| {
        let body = &content[part.body_start as usize..part.body_end as usize];
        read_part_text(body, part, 1 << 20).text.replace("\r\n", "\n")
    };
    let root = parse_message(content).structure;
    match &root.content {
        PartContent::Multipart(multipart) => multipart.parts.iter().map(text).collect(),
        _ => vec![text(&root)],
    }
}

#[test]
fn vacation_skips_senders_that_are_not_people() {
    for (sender, expected) in [
        ("bob@example.net", "reply"),
        ("owner@example.net", "reply"),
        ("", "null_sender"),
        ("Alice@example.org", "own_address"),
        ("a@example.org", "own_address"),
        ("old@example.com", "own_address"),
        ("MAILER-DAEMON@example.net", "system_sender"),
        ("LISTSERV@example.net", "system_sender"),
        ("majordomo@example.net", "system_sender"),
        ("owner-news@example.net", "system_sender"),
        ("NoReply@example.net", "system_sender"),
        ("no-reply@example.net", "system_sender"),
        ("donotreply@example.net", "system_sender"),
        ("do_not_reply+7@example.net", "system_sender"),
        ("billing-noreply@example.net", "system_sender"),
        ("bruno.reply@example.net", "reply"),
        ("news-Request@example.net", "system_sender"),
    ] {
        assert_eq!(with(sender, HEADER, decision), expected, "{sender}");
    }
}

#[test]
fn vacation_skips_automatic_and_bulk_mail() {
    for (field, expected) in [
        ("Auto-Submitted: (typed) No; x=y", "reply"),
        ("Auto-Submitted: no\r\nauto-submitted:\r\n auto-generated", "auto_submitted"),
        ("list-unsubscribe: <mailto:x@example.net>", "mailing_list"),
        ("Precedence: first-class", "reply"),
        ("Precedence: Bulk (x)", "precedence"),
        ("Precedence: list", "precedence"),
        ("Precedence: junk", "precedence"),
        ("X-Auto-Response-Suppress: DR, NDR", "reply"),
        ("X-Auto-Response-Suppress: DR,OOF", "suppressed_by_sender"),
        ("X-Auto-Response-Suppress: all", "suppressed_by_sender"),
    ] {
        let header = format!("{HEADER}{field}\r\n");
        assert_eq!(with("bob@example.net", &header, decision), expected, "{field}");
    }
}

#[test]
fn vacation_needs_an_own_address_among_the_recipients() {
    for (header, expected) in [
        ("Cc: x@example.net, team: a@example.org;\r\n", "reply"),
        ("Resent-Bcc: OLD@example.com\r\n", "reply"),
        ("To: \"alice@example.org\" <x@example.net>\r\n", "not_addressed"),
        ("Reply-To: alice@example.org\r\n", "not_addressed"),
    ] {
        assert_eq!(with("bob@example.net", header, decision), expected, "{header}");
    }
}

#[test]
fn spam_and_forged_senders_get_no_backscatter() {
    for (sender_trust, is_spam, vacation, notice) in [
        (SenderTrust::Verified, true, "spam", "spam"),
        (SenderTrust::Forged, false, "forged_sender", "forged_sender"),
        (SenderTrust::Unknown, false, "reply", "unverified_sender"),
    ] {
        with("bob@example.net", HEADER, |trigger| {
            let trigger = Trigger { sender_trust, is_spam, ..trigger };
            assert_eq!(decision(trigger), vacation);
            let refusal = reject_notice(&trigger, trigger.owner, "no").unwrap_err();
            assert_eq!(refusal.code(), notice);
        });
    }
}

#[test]
fn vacation_key_depends_on_handle_and_sender() {
    let key = |handle: &str, sender| {
        let handle = handle.to_owned();
        vacation_key(&Vacation { handle, ..away() }, &address(sender))
    };
    assert_eq!(key("a", "bob@example.net"), key("a", "BOB@Example.NET"));
    assert_ne!(key("a", "bob@example.net"), key("b", "bob@example.net"));
    assert_ne!(key("a", "bob@example.net"), key("ab", "ob@example.net"));
    // Keys are stored, so a later release must derive the same one.
    let stored = "99bb3ff1d3c5a761ecfa597114945ad7b741cdb56924b0851476d4bbd1cf0954";
    assert_eq!(blake3::Hash::from(key("a", "bob@example.net")).to_string(), stored);
}

#[test]
fn vacation_period_has_a_default_and_a_maximum() {
    let periods = [None, Some(0), Some(90), Some(u64::MAX)]
        .map(|period_seconds| vacation_period(&Vacation { period_seconds, ..away() }).as_secs());
    assert_eq!(periods, [7 * 86_400, 0, 90, 60 * 86_400]);
}

#[test]
fn reply_is_threaded_and_marked_automatic() {
    let mail = reply(&away(), HEADER);
    assert_eq!(mail.sender, ReversePath::Null);
    assert_eq!(mail.recipients, [address("bob@example.net")]);
    for (name, value) in [
        ("From", "<alice@example.org>"),
        ("To", "<bob@example.net>"),
        ("Subject", "Auto: Grüße"),
        ("In-Reply-To", "<2@example.net>"),
        ("References", "<1@example.net> <2@example.net>"),
        ("Auto-Submitted", "auto-replied"),
        ("Date", "Thu, 24 Dec 2026 00:00:00 +0000"),
    ] {
        assert_eq!(values(&mail.content, name), [value]);
    }
    assert_eq!(texts(&mail.content), ["Away.\n"]);
    assert_eq!(mail, reply(&away(), HEADER));
    let bare = reply(&away(), "To: a@example.org\r\n").content;
    assert_eq!(values(&bare, "From"), ["<a@example.org>"]);
    assert_eq!(values(&bare, "Subject"), ["Automated reply"]);
    assert!(values(&bare, "In-Reply-To").is_empty());
}

#[test]
fn from_must_be_an_own_address() {
    for (from, expected) in [
        ("A@example.org", "<A@example.org>"),
        ("\"Doe, A.\" <a@example.org>", "\"Doe, A.\" <a@example.org>"),
        ("Jörg <a@example.org>", "Jörg <a@example.org>"),
        ("Boss <boss@example.org>", "\"Boss\" <alice@example.org>"),
        ("old@example.com", "<alice@example.org>"),
        ("nobody", "<alice@example.org>"),
    ] {
        let from = Some(from.to_owned());
        let mail = reply(&Vacation { from, ..away() }, HEADER);
        assert_eq!(values(&mail.content, "From"), [expected]);
        assert!(mail.content.is_ascii());
    }
}

#[test]
fn vacation_skips_a_no_reply_author_behind_a_bounce_address() {
    for (from, expected) in [
        ("Shop <noreply@shop.example>", "system_sender"),
        ("No Reply <sales@shop.example>", "reply"),
    ] {
        let header = format!("From: {from}\r\nTo: alice@example.org\r\n");
        let found = with("bounces+123@shop.example", &header, decision);
        assert_eq!(found, expected, "{from}");
    }
}

#[test]
fn encoded_words_in_the_subject_are_encoded_once() {
    for (subject, expected) in [
        ("=?utf-8?b?QsO8cm8=?=", "Büro"),
        ("Re: =?iso-8859-1?Q?B=FCro?= für", "Re: Büro für"),
        ("=?utf-8?Q?x=0D=0ABcc:_e?=", "x Bcc: e"),
        ("1 + 1 =? 2", "1 + 1 =? 2"),
    ] {
        let subject = Some(subject.to_owned());
        let content = reply(&Vacation { subject, ..away() }, HEADER).content;
        assert_eq!(values(&content, "Subject"), [expected]);
    }
}

#[test]
fn reply_has_the_name_that_the_user_chose_for_its_address() {
    let names = [(address("alice@example.org"), "Alice Berg".to_owned())];
    for (from, to, expected) in [
        (None, "alice", "\"Alice Berg\" <alice@example.org>"),
        (None, "a", "<a@example.org>"),
        (Some("Desk <alice@example.org>"), "alice", "\"Desk\" <alice@example.org>"),
    ] {
        let from = from.map(str::to_owned);
        let (vacation, bob) = (Vacation { from, ..away() }, "bob@example.net");
        let mail = with(bob, &format!("To: {to}@example.org\r\n"), |trigger| {
            vacation_reply(&vacation, &trigger, &address(bob), &names)
        });
        assert_eq!(values(&mail.content, "From"), [expected]);
    }
}

#[test]
fn text_never_becomes_header_syntax() {
    let long = "ü".repeat(2_000);
    let quotes = "\\\"".repeat(2_000);
    for text in ["x\r\nBcc: e@example.com\r\n\r\ny", "x\rBcc: e\0", &long, &quotes] {
        let vacation = Vacation {
            subject: Some(text.to_owned()),
            from: Some(format!("\"{text}\" <a@example.org>")),
            reason: text.to_owned(),
            ..away()
        };
        let content = reply(&vacation, HEADER).content;
        assert!(values(&content, "Bcc").is_empty());
        assert_eq!(values(&content, "Auto-Submitted"), ["auto-replied"]);
        assert!(content.is_ascii() && !mailrook_mime::has_long_line(&content));
        assert!(!mailrook_mime::requires_binary(&content));
    }
    let header = "Subject: =?utf-8?Q?x=0D=0ABcc:_e?=\r\n";
    assert_eq!(values(&reply(&away(), header).content, "Subject"), ["Auto: x Bcc: e"]);
}

#[test]
fn mime_reason_sets_only_content_fields() {
    let mime = |reason: &str| {
        let reason = reason.to_owned();
        reply(&Vacation { reason, mime: true, ..away() }, HEADER).content
    };
    let content =
        mime("From: boss@example.org\nContent-Type: text/html; charset=utf-8\n\n<p>ü</p>");
    assert_eq!(values(&content, "From"), ["<alice@example.org>"]);
    assert_eq!(values(&content, "Content-Type"), ["text/html; charset=utf-8"]);
    assert_eq!(values(&content, "Content-Transfer-Encoding"), ["8bit"]);
    assert_eq!(texts(&content), ["<p>ü</p>\n"]);
    for headless in ["I am away.\n\nAlice\n", "Note: away\n", "Note: away\n\nAlice\n"] {
        assert_eq!(texts(&mime(headless)), [headless]);
    }
    let both = vacation_mime_reason(Some("Grüße"), "<b>Grüße</b>");
    assert_eq!(texts(&mime(&both)), ["Grüße\n", "<b>Grüße</b>\n"]);
    let derived = vacation_mime_reason(None, "<p>a &amp; b</p>");
    assert_eq!(texts(&mime(&derived))[0], "a & b\n");
}

fn notify() -> Notify {
    let field = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    Notify {
        to: vec!["phone@example.com".to_owned()],
        cc: vec!["PHONE@example.com".to_owned(), "desk@example.com".to_owned()],
        headers: vec![
            field("subject", "News"),
            field("Sender", "boss@example.org"),
            field("Content-Type", "text/html"),
            field("X-Tag", "a\r\nBcc: b"),
        ],
        importance: 1,
        ..Notify::default()
    }
}

#[test]
fn notification_follows_the_uri() {
    let build =
        |sender, notify: &Notify| with(sender, HEADER, |t| notification(notify, &t)).unwrap();
    let mail = build("bob@example.net", &notify());
    assert_eq!(mail.sender, ReversePath::Address(address("alice@example.org")));
    assert_eq!(mail.recipients, ["phone@example.com", "desk@example.com"].map(address));
    for (name, value) in [
        ("Cc", "<desk@example.com>"),
        ("Subject", "News"),
        ("Importance", "high"),
        ("X-Tag", "a Bcc: b"),
        ("Content-Type", "text/plain; charset=utf-8"),
        ("Auto-Submitted", "auto-notified; owner-email=\"alice@example.org\""),
    ] {
        assert_eq!(values(&mail.content, name), [value]);
    }
    assert!(values(&mail.content, "Sender").is_empty());
    assert!(texts(&mail.content)[0].ends_with("Subject: Grüße\n"));

    let message = Some("Ring".to_owned());
    let mail = build("", &Notify { message, ..notify() });
    assert_eq!(mail.sender, ReversePath::Null);
    assert_eq!(values(&mail.content, "Subject"), ["Ring"]);
}

#[test]
fn generated_mail_causes_no_more_mail() {
    let generated = with("bob@example.net", HEADER, |trigger| {
        [
            reply(&away(), HEADER).content,
            notification(&notify(), &trigger).unwrap().content,
            reject_notice(&trigger, trigger.owner, "no").unwrap().content,
        ]
    });
    for content in generated {
        with("bob@example.net", &String::from_utf8(content).unwrap(), |trigger| {
            assert_eq!(decision(trigger), "auto_submitted");
            assert!(notification(&notify(), &trigger).is_err());
            assert!(reject_notice(&trigger, trigger.owner, "no").is_err());
        });
    }
}

#[test]
fn reject_notice_is_a_disposition_notification_without_the_body() {
    let alias = address("a@example.org");
    let mail = with("bob@example.net", HEADER, |t| reject_notice(&t, &alias, "Nö.")).unwrap();
    assert_eq!(mail.sender, ReversePath::Null);
    let media_type = &values(&mail.content, "Content-Type")[0];
    assert!(media_type.starts_with("multipart/report; report-type=disposition-notification"));
    let parts = texts(&mail.content);
    assert!(parts[0].ends_with("\n\nNö.\n"));
    assert!(parts[1].contains("Final-Recipient: rfc822; a@example.org\n"));
    assert!(parts[1].contains("Original-Message-ID: <2@example.net>\n"));
    assert!(parts[1].ends_with("automatic-action/MDN-sent-automatically; deleted\n"));
    assert_eq!(parts[2], HEADER.replace("\r\n", "\n"));
    assert!(mail.content.is_ascii() && !mail.needs_smtputf8());
}

#[test]
fn reject_reply_is_one_line_of_ascii() {
    assert_eq!(reject_reply_text("Go\r\n250 away\r\n"), "Go 250 away");
    assert!(reject_reply_text("Nö").starts_with("Message rejected"));
}

#[test]
fn failure_notice_names_script_error_and_message() {
    let failure =
        ScriptFailure { script: "rules", setting: None, error: "line 3: too many redirects" };
    let notice = with("", HEADER, |trigger| failure.notice(&trigger));
    assert_eq!(values(&notice, "Subject"), ["Your mail filter \"rules\" failed"]);
    let text = &texts(&notice)[0];
    assert!(text.contains(failure.error) && text.contains("Subject: Grüße"));

    for (setting, subject) in [
        (Setting::Forwarding, "A message to you could not be forwarded"),
        (Setting::Vacation, "Your vacation reply could not be sent"),
    ] {
        let setting = Some(setting);
        let of_setting = ScriptFailure { setting, ..failure };
        let notice = with("", HEADER, |trigger| of_setting.notice(&trigger));
        assert_eq!(values(&notice, "Subject"), [subject]);
        assert!(!texts(&notice)[0].contains("filter"));
        assert_ne!(of_setting.tracking_key(), failure.tracking_key());
    }
}

#[test]
fn listed_addresses_are_compared_without_case() {
    let vacation = Vacation { addresses: vec!["OLD@example.com".to_owned()], ..away() };
    let replies = |trigger: Trigger<'_>| check_vacation(&vacation, &trigger).is_ok();
    assert!(with("bob@example.net", "To: Old@Example.com\r\n", replies));
    assert!(!with("bob@example.net", "To: new@example.com\r\n", replies));
}

#[test]
fn reject_notice_omits_the_spam_status() {
    let header = format!("X-Spam-Status: No,\r\n\ttests=CONTACT=0.0\r\nX-Kept: 1\r\n{HEADER}");
    with("bob@example.net", &header, |trigger| {
        let notice = reject_notice(&trigger, trigger.owner, "no").unwrap();
        let text = String::from_utf8_lossy(&notice.content);
        assert!(text.contains("X-Kept") && !text.contains("CONTACT"));
    });
}
