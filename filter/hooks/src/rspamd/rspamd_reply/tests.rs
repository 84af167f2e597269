use super::*;
use crate::message::EditableMessage;

/// Applies a reply to a small message. Returns the SMTP reply or the message, and whether it is junk.
fn treated(answer: &str) -> (String, bool) {
    match parse_reply(answer.as_bytes()).unwrap() {
        HookVerdict::Refuse(reply) => (reply.to_string(), false),
        HookVerdict::Discard => ("discarded".into(), false),
        HookVerdict::Pass { changed, junk, .. } => {
            let letter = "X-Spam: No\r\nSubject: x\r\nX-Spam: Maybe\r\n\r\nbody";
            let mut message = EditableMessage::parse(&Bytes::from(letter)).unwrap();
            changed.edits.into_iter().for_each(|edit| message.apply(edit));
            let octets = message.octets();
            (String::from_utf8_lossy(&octets).into_owned(), junk)
        }
    }
}

#[test]
fn actions_are_carried_out() {
    let plain = "X-Spam: No\r\nSubject: x\r\nX-Spam: Maybe\r\n\r\nbody";
    for (answer, treatment, junk) in [
        (r#"{"action": "no action", "score": 1.5}"#, plain, false),
        (r#"{"action": "greylist"}"#, plain, false),
        (r#"{"action": "our own"}"#, plain, false),
        (r#"{"action": "add header"}"#, "Subject: x\r\nX-Spam: Yes\r\n\r\nbody", true),
        (
            r#"{"action": "rewrite subject", "subject": "[junk] x"}"#,
            "X-Spam: No\r\nSubject: [junk] x\r\nX-Spam: Maybe\r\n\r\nbody",
            true,
        ),
        (
            r#"{"action": "soft reject", "messages": {"smtp_message": "Try again later"}}"#,
            "451 4.7.1 Try again later",
            false,
        ),
        (
            r#"{"action": "reject", "messages": {"smtp_message": "Gtube pattern"}}"#,
            "554 5.7.1 Gtube pattern",
            false,
        ),
        (r#"{"action": "reject", "milter": {"reject": "discard"}}"#, "discarded", false),
        (r#"{"action": "reject", "milter": {"no_action": true}}"#, plain, false),
    ] {
        assert_eq!(treated(answer), (treatment.to_owned(), junk), "{answer}");
    }
}

#[test]
fn quarantine_has_a_reason_and_is_not_junk() {
    for (answer, reason) in [
        (r#"{"action": "reject", "milter": {"reject": "quarantine"}}"#, "reject, 0.0 of 0.0"),
        (r#"{"action": "quarantine", "messages": {"smtp_message": "virus"}}"#, "virus"),
    ] {
        let Ok(HookVerdict::Pass { changed, junk, .. }) = parse_reply(answer.as_bytes()) else {
            panic!("{answer}");
        };
        assert_eq!((changed.quarantine.as_deref(), junk), (Some(reason), false));
    }
}

#[test]
fn headers_are_changed_as_its_proxy_does() {
    let (message, _) = treated(
        r#"{"action": "no action",
            "dkim-signature": "v=1; a=b",
            "milter": {
                "remove_headers": {"x-spam": -1, "Subject": 1},
                "add_headers": {
                    "X-A": "one\n two",
                    "X-B": ["1", {"value": "2", "order": 0}],
                    "X-C": {"value": "3", "order": -1},
                    "X-D": {"value": "4", "order": -2}
                }
            }}"#,
    );
    assert_eq!(
        message,
        "DKIM-Signature: v=1; a=b\r\nX-B: 2\r\nX-Spam: No\r\nX-A: one\r\n two\r\nX-B: 1\r\nX-D: 4\r\nX-C: 3\r\n\r\nbody"
    );
}

/// Odd values from Lua and a site's own rules. The action counts whatever stands beside it.
#[test]
fn nothing_beside_the_action_costs_it() {
    for beside in [
        r#""milter": {"add_headers": {"X-Site": "b"}, "remove_headers": []}"#,
        r#""milter": {"add_headers": [], "remove_headers": {"X-A": [1, 2]}}"#,
        r#""milter": {"add_headers": {"a b": "c"}, "add_rcpt": "nobody", "change_from": "nobody"}"#,
        r#""milter": {"add_headers": {"X": 5, "Y": [[], null]}, "spam_header": [], "reject": [], "no_action": null}"#,
        r#""milter": []"#,
        r#""score": null, "required_score": null, "symbols": [], "messages": [], "subject": [], "dkim-signature": []"#,
        r#""symbols": {"A": [], "B": {"score": "x"}}, "dkim-signature": null, "milter": null"#,
    ] {
        let answer = format!(r#"{{"action": "reject", {beside}}}"#);
        let refused = "554 5.7.1 rejected as spam by content filter";
        assert_eq!(treated(&answer), (refused.to_owned(), false), "{answer}");
    }
    let raw = b"{\"action\": \"reject\", \"symbols\": {\"A\": {\"options\": [\"\xe9\"]}}}";
    assert!(matches!(parse_reply(raw), Ok(HookVerdict::Refuse(_))));
}

#[test]
fn several_fields_of_a_name_are_removed_by_their_numbers() {
    for (which, left) in [
        ("[1, 2]", "c"),
        ("[2, 1, 1]", "c"),
        ("[-1, -2]", "a"),
        ("[1, -1]", "b"),
        ("[0, 5]", ""),
        ("2.0", "ac"),
        ("[]", "abc"),
    ] {
        let answer =
            format!(r#"{{"action": "x", "milter": {{"remove_headers": {{"X": {which}}}}}}}"#);
        let Ok(HookVerdict::Pass { changed, .. }) = parse_reply(answer.as_bytes()) else {
            panic!()
        };
        let mut message = EditableMessage::parse(&"X: a\r\nX: b\r\nX: c\r\n\r\n".into()).unwrap();
        changed.edits.into_iter().for_each(|edit| message.apply(edit));
        let octets = message.octets();
        let text = String::from_utf8_lossy(&octets).replace("X: ", "");
        assert_eq!(text.replace("\r\n", ""), left, "{which}");
    }
}

#[test]
fn says_what_weighed_most() {
    let answer = r#"{"action": "add header", "score": 7.5, "required_score": 15.0, "symbols": {
        "BAYES_SPAM": {"name": "BAYES_SPAM", "score": 5.1, "metric_score": 5.1, "options": ["99%"]},
        "MIME_GOOD": {"score": -0.1}, "ARC_NA": {"score": 0.0}, "HFILTER": {"score": 2.5}}}"#;
    let Ok(HookVerdict::Pass { explanation: said, .. }) = parse_reply(answer.as_bytes()) else {
        panic!()
    };
    assert_eq!(
        said.as_deref(),
        Some("add header, 7.5 of 15.0: BAYES_SPAM 5.1, HFILTER 2.5, MIME_GOOD -0.1")
    );
}

#[test]
fn answers_that_cannot_be_are_refused() {
    for answer in ["", "{}", "[]", r#"{"error": "x"}"#, r#"{"action": null}"#] {
        assert!(parse_reply(answer.as_bytes()).is_err(), "{answer}");
    }
}

#[test]
fn changes_are_bounded() {
    let many = vec!["\"x\""; EDITS_MAX + 1].join(",");
    let many = format!(r#"{{"action": "x", "milter": {{"add_headers": {{"A": [{many}]}}}}}}"#);
    let Ok(HookVerdict::Pass { changed, .. }) = parse_reply(many.as_bytes()) else { panic!() };
    assert_eq!(changed.edits.len(), EDITS_MAX);
    assert_eq!(changed.unsupported, ["too many changes"]);
}
