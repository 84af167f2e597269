//! Sieve: any script compiles or has errors with lines, and any run ends with a consistent outcome.

use std::sync::Arc;

use mailrook_sieve::{
    ActionKind, ChainEntry, CompileOptions, Envelope, Facts, Input, Message, Need, Outcome, Run,
    Script, compile, limits::ROUNDS_MAX, run,
};
use mailrook_sieve_mail::{SenderTrust, Trigger, notification, reject_notice, vacation_reply};
use mailrook_types::{Address, ReversePath, Timestamp};

use crate::Target;

const MESSAGE: &str = "From: Bob <bob@example.net>\r\nTo: a: alice+x@example.org;\r\n\
     Subject: =?utf-8?q?Invoice_17_=C3=BC?=\r\nDate: 29 Feb 2024 23:30 +0100\r\n\
     Message-ID: <1@example.net>\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\n\
     Please pay.\r\n--b\r\nContent-Type: text/html; name*=utf-8''%C3%BC\r\n\r\n<b>x</b>\r\n--b--\r\n";

const SCRIPTS: [&str; 6] = [
    r#"require ["fileinto", "variables", "imap4flags", "regex", "encoded-character"];
       if anyof (header :matches "subject" "*?e *", address :regex "from" "(b+)(.*)") {
       set :upperfirst :quotewildcard "a" "${1}${2}${unicode:e4}"; addflag "f" "${a} \\Seen";
       fileinto :flags "${f}" "${a}"; } else { discard; }"#,
    r#"require ["vacation-seconds", "variables", "enotify"]; if header :matches "subject" "*" {
       vacation :seconds 9 :subject "${1}" :from "A <alice@example.org>" :mime text:
Content-Type: text/html

${1}
.
; notify :message "${1}" "mailto:p@example.com?cc=q@example.com&x-a=%0D%0Ab&body=c"; }"#,
    r#"require ["foreverypart", "mime", "extracttext", "variables", "editheader", "body"];
       foreverypart :name "o" { extracttext :first 9 "t"; addheader :last "X-T" "${t}";
       if header :mime :anychild :param "name" :contains "content-type" "x" { break :name "o"; } }
       deleteheader :index 1 :last :matches "x-t" "*"; if body :content "text" :is "" { stop; }"#,
    r#"require ["date", "index", "relational", "comparator-i;ascii-numeric", "reject"];
       if date :index 1 :zone "-1100" :value "ge" :comparator "i;ascii-numeric" "date" "julian" "1"
       { reject "no"; } elsif currentdate :count "eq" "iso8601" "1" { redirect "c@example.com"; }"#,
    r#"require ["include", "duplicate", "mailbox", "envelope", "subaddress", "copy"];
       if allof (duplicate :seconds 1K, mailboxexists "a", envelope :detail "to" "x") { return; }
       redirect :copy "c@example.com"; include :once :global "self"; # comment"#,
    r#"require "ihave"; if ihave "none" { other :a [1]; } /* b */ if size :over 1M { error "c"; }"#,
];

pub(crate) const SIEVE_SCRIPT: Target = Target {
    name: "sieve_script",
    run: sieve_script,
    seeds: || Vec::from_iter(SCRIPTS.map(|script| format!("{script}\0{MESSAGE}").into_bytes())),
    dictionary: &[
        b"if not ",
        b"keep;",
        b"stop;",
        b"break;",
        b"include \"self\";",
        b"foreverypart {",
        b"set \"a\" \"${a}${a}\";",
        b"${0}",
        b"${hex:0d 0a}",
        b"${hex:ff}",
        b"${unicode:10ffff}",
        b":length ",
        b":comparator \"i;octet\" ",
        b":comparator \"i;unicode-casemap\" ",
        b"text:\r\n",
        b"\r\n.\r\n",
        b"\\\\",
        b"*?",
        b"{1,999}",
        b"[[:alpha:]]",
        b"18446744073709551615G",
        b"\xc3\xbc",
        b"=?utf-8?q?=0D=0A?=",
        b"\r\n\r\n",
    ],
    len_max: 4_000,
    rounds: 60_000,
};

/// Compiles the input up to its first NUL, and runs it on the rest as the message.
///
/// # Panics
/// If an error has no line, a run does not end or does not repeat, a failed script loses the
/// message, or text from the input breaks a header.
pub fn sieve_script(input: &[u8]) {
    let mut halves = input.splitn(2, |byte| *byte == 0);
    let source = halves.next().unwrap_or_default();
    let raw = halves.next().unwrap_or(MESSAGE.as_bytes());
    let script = match compile(source, &CompileOptions::default()) {
        Ok(script) => Arc::new(script),
        Err(errors) => {
            assert!(!errors.0.is_empty());
            for error in errors.0 {
                assert!((1..=source.len() + 1).contains(&(error.line as usize)));
                assert!(!error.message.contains(['\r', '\n']));
            }
            return;
        }
    };
    let outcome = evaluate(&script, raw);
    assert_eq!(outcome, evaluate(&script, raw));
    let has = |is: fn(&ActionKind) -> bool| outcome.actions.iter().any(|action| is(&action.kind));
    let is_stored = has(|kind| matches!(kind, ActionKind::Store(_)));
    assert!(!outcome.actions.is_empty());
    assert!(is_stored || outcome.error.is_none());
    assert!(!is_stored || !has(|kind| matches!(kind, ActionKind::Reject { .. })));
    for action in &outcome.actions {
        check_mail(&action.kind, raw);
    }
}

fn evaluate(script: &Arc<Script>, raw: &[u8]) -> Outcome {
    let message = Message::parse(raw);
    let envelope =
        Envelope { from: "bob@example.net", to: "alice+x@example.org", other_to: &[], auth: None };
    let mut input = Input::new(&message, envelope, 1_798_070_400);
    input.trace = true;
    input.limits.steps_max = 1_000_000;
    let mut facts = Facts::default();
    for _ in 0..ROUNDS_MAX {
        let needs = match run(&[ChainEntry::new("main", script)], &input, &mut facts) {
            Run::Done(outcome) => return outcome,
            Run::Needs(needs) => needs,
        };
        for need in needs {
            match need {
                Need::Answer(question) => facts.set_answer(question, raw.len().is_multiple_of(2)),
                Need::Script(reference) => facts.set_script(reference, Some(Ok(script.clone()))),
            }
        }
    }
    panic!("the run does not end");
}

fn check_mail(kind: &ActionKind, raw: &[u8]) {
    let address = |text| Address::parse(text).expect("a valid address");
    let (owner, sender) = (address("alice@example.org"), address("bob@example.net"));
    let trigger = Trigger {
        message: raw,
        sender: &ReversePath::Address(sender.clone()),
        sender_trust: SenderTrust::Verified,
        is_spam: false,
        owner: &owner,
        aliases: &[],
        hostname: &owner.domain,
        id: b"1",
        now: Timestamp(0),
    };
    let mail = match kind {
        ActionKind::Vacation(vacation) => Some(vacation_reply(vacation, &trigger, &sender, &[])),
        ActionKind::Notify(notify) => notification(notify, &trigger).ok(),
        ActionKind::Reject { reason, .. } => reject_notice(&trigger, &owner, reason).ok(),
        _ => None,
    };
    let Some(mail) = mail else {
        return;
    };
    assert!(!mailrook_mime::requires_binary(&mail.content));
    let fields = || mailrook_mime::parse_header_fields(&mail.content);
    assert!(fields().all(|field| !field.name.is_empty() && !field.has_name("Bcc")));
    for name in ["From", "Subject", "Auto-Submitted", "Content-Type"] {
        let count = fields().filter(|field| field.has_name(name)).count();
        assert!(count == 1 || (count > 1 && name == "Content-Type"), "{name}");
    }
}
