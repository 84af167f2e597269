//! Tests of the header, the envelope and the environment, and edits of the header.

use super::*;

#[test]
fn header_values_are_decoded_unfolded_and_trimmed() {
    assert_all(
        MESSAGE,
        r#"header "SUBJECT" "[acme] Café for you"
        header ["x-none", "x-n"] "02"
        header "x-empty" ""
        not header :contains "x-none" ""
        not header :value "ne" "x-none" "a"
        header :count "eq" ["x-n", "x-empty", "x-none"] "3"
        exists ["from", "x-empty"]
        not exists ["from", "x-none"]"#,
    );
}

#[test]
fn index_counts_across_the_listed_names() {
    assert_all(
        MESSAGE,
        r#"header :index 2 "x-n" "02"
        header :index 2 :last "x-n" "1"
        not header :index 3 :contains "x-n" ""
        header :index 3 :contains ["x-n", "subject"] "acme"
        address :index 1 "to" "last@example.com""#,
    );
}

#[test]
fn addresses_ignore_names_and_groups() {
    assert_all(
        MESSAGE,
        r#"address "from" "coyote+acme@desert.example"
        not address :contains ["from", "to"] ["Wile", "birds"]
        address :localpart "to" "a b"
        address :all "to" "\"a b\"@example.net"
        address :domain "to" "example.com"
        address :count "eq" "to" "3"
        address :contains "cc" "undisclosed"
        not address :localpart :contains "cc" ""
        address :user "from" "coyote"
        address :detail "from" "acme"
        address :user "to" "runner"
        not address :detail :contains "to" """#,
    );
}

#[test]
fn envelope_has_subaddresses_and_a_null_sender() {
    assert_all(
        MESSAGE,
        r#"envelope :domain "FROM" "desert.example"
        envelope :detail "to" "lists+rust"
        not envelope :contains "auth" """#,
    );
    for test in [
        r#"envelope :domain "from" """#,
        r#"envelope "from" """#,
        r#"envelope :count "eq" "from" "0""#,
    ] {
        assert!(holds_with(test, MESSAGE, |input| input.envelope.from = ""), "{test}");
    }
    assert!(holds_with(r#"envelope :user "to" "run""#, MESSAGE, |input| {
        input.envelope.to = "run-x@example.org";
        input.environment.subaddress_separators = "+-";
    }));
}

#[test]
fn size_is_strict_and_counts_the_prefix() {
    let len = MESSAGE.len();
    assert_all(MESSAGE, &format!("not anyof(size :over {len}, size :under {len})"));
    let test = format!("allof(size :over {len}, header :index 1 \"x-n\" \"0\")");
    assert!(holds_with(&test, MESSAGE, |input| input.prefix = b"X-N: 0\r\n"));
    let message = Message::parse(b"A: b\r\n\r\n").with_size(2000);
    let script = script("if allof(size :over 1999, size :under 2001) { discard; }");
    let outcome = done(&[ChainEntry::new("main", &script)], &Input::new(&message, ENVELOPE, NOW));
    assert_eq!(summary(&outcome), "discard");
}

#[test]
fn dates_have_all_parts_and_zones() {
    assert_all(
        MESSAGE,
        r#"date "date" "iso8601" "1997-04-01T17:06:31Z"
        date :originalzone "date" "iso8601" "1997-04-01T09:06:31-08:00"
        date :originalzone "date" "std11" "Tue, 01 Apr 1997 09:06:31 -0800"
        date :zone "+0930" "date" "date" "1997-04-02"
        date :zone "-0030" "date" "zone" "-0030"
        date "date" "julian" "50539"
        date "received" "day" "02"
        not date "received" "day" "01"
        date :index 1 :last "received" "hour" "23"
        date :count "eq" "subject" "year" "0"
        not date :contains "date" "frob" ""
        currentdate "WEEKDAY" "0"
        currentdate "time" "12:30:45"
        allof(currentdate "year" "2026", currentdate "month" "03", currentdate "minute" "30")
        currentdate :value "ge" "iso8601" "2026-03-01T00:00:00Z""#,
    );
    assert!(holds_with(r#"currentdate "hour" "13""#, MESSAGE, |input| {
        input.environment.zone = zone("Europe/Berlin")
    }));
}

#[test]
fn environment_items_have_defaults() {
    assert_all(
        MESSAGE,
        "environment \"location\" \"MDA\"\nnot environment :count \"eq\" \"frob\" \"0\"",
    );
    assert!(holds_with(r#"environment "remote-ip" "192.0.2.1""#, MESSAGE, |input| {
        input.environment.items = &[("remote-ip", "192.0.2.1")];
    }));
}

#[test]
fn spamtest_scales_the_score() {
    for (percent, value, count) in
        [(None, 0, 0), (Some(0), 1, 1), (Some(50), 5, 1), (Some(100), 10, 1)]
    {
        let test = format!(
            r#"allof(spamtest "{value}", spamtest :percent "{}", spamtest :count "eq" "{count}")"#,
            percent.unwrap_or(0)
        );
        assert!(
            holds_with(&test, MESSAGE, |input| input.environment.spam_percent = percent),
            "{test}"
        );
    }
}

fn headers(source: &str, raw: &str) -> Vec<Option<String>> {
    let outcome = outcome_with(&script(source), raw, |input| input.prefix = b"P: 1\r\n");
    assert_eq!(outcome.error, None);
    let text = |action: &Action| {
        action.header.as_deref().map(|header| String::from_utf8_lossy(header).into_owned())
    };
    outcome.actions.iter().map(text).collect()
}

#[test]
fn each_action_gets_the_header_as_edited_so_far() {
    let source = r#"fileinto :copy "A"; addheader "B" "2"; fileinto :copy "B";
        addheader :last "C" "3"; if exists "b" { deleteheader "a"; }"#;
    assert_eq!(
        headers(source, "A: 1\r\n\r\nbody"),
        [
            None,
            Some("B: 2\r\nP: 1\r\nA: 1\r\n\r\n".into()),
            Some("B: 2\r\nP: 1\r\nC: 3\r\n\r\n".into())
        ]
    );
    assert_eq!(
        headers(r#"addheader :last "C" "3";"#, "A: 1"),
        [Some("P: 1\r\nA: 1\r\nC: 3\r\n\r\n".into())]
    );
}

#[test]
fn deleteheader_selects_by_index_and_value_and_spares_trace_fields() {
    let raw = "A: x\r\nA: y\r\nA: xy\r\nReceived: r\r\n\r\n";
    for (arguments, left) in [
        (r#":index 1 :last "a""#, Some("A: x\r\nA: y\r\n")),
        (r#":matches "a" "x*""#, Some("A: y\r\n")),
        (r#":index 2 "a" "x""#, None),
        (r#""RECEIVED""#, None),
    ] {
        let expected = left.map(|left| format!("P: 1\r\n{left}Received: r\r\n\r\n"));
        assert_eq!(headers(&format!("deleteheader {arguments};"), raw), [expected]);
    }
}

#[test]
fn added_values_are_encoded_folded_and_cannot_inject_fields() {
    for value in
        ["é ".repeat(100), "word ".repeat(100), "x".repeat(1500), "a\r\nBcc: b\r\n\r\nc".into()]
    {
        let header = headers(&format!("addheader \"A\" \"{value}\";"), "\r\n").remove(0).unwrap();
        assert!(header.is_ascii() && header.lines().all(|line| line.len() <= 78), "{header}");
        let fields: Vec<_> = mailrook_mime::parse_header_fields(header.as_bytes()).collect();
        assert_eq!(fields.len(), 2);
        assert_eq!(
            mailrook_mime::decode_header(fields[0].value),
            value.trim().replace("\r\n", " ")
        );
    }
    assert_refused(try_script(r#"addheader "a:b" "c";"#), "invalid header name");
    assert_failed(&outcome(r#"addheader "${none}" "c";"#), "invalid header name");
}

#[test]
fn dates_use_the_offset_that_the_local_zone_has_at_that_time() {
    let raw = "Date: Wed, 1 Jul 2026 06:30:00 +0000\r\n\r\n";
    for test in [
        r#"currentdate :value "le" "date" "2026-12-29""#,
        r#"currentdate "iso8601" "2026-12-29T21:46:00-08:00""#,
        r#"date "date" "iso8601" "2026-06-30T23:30:00-07:00""#,
        r#"date :originalzone "date" "hour" "06""#,
        r#"currentdate :zone "+0000" "date" "2026-12-30""#,
    ] {
        let in_los_angeles = |input: &mut Input<'_>| {
            // 2026-12-30 05:46 UTC.
            input.environment.now = 1_798_609_560;
            input.environment.zone = zone("America/Los_Angeles");
        };
        assert!(holds_with(test, raw, in_los_angeles), "{test}");
    }
}

#[test]
fn envelope_to_tests_every_recipient_of_the_account() {
    let script = script(
        r#"if allof (envelope "to" "sales@example.org", envelope :detail "to" "lists+rust",
            envelope :count "eq" "to" "2", not envelope "from" "sales@example.org") { discard; }"#,
    );
    let message = Message::parse(MESSAGE.as_bytes());
    let envelope = Envelope { other_to: &["sales@example.org".to_owned()], ..ENVELOPE };
    let input = Input::new(&message, envelope, NOW);
    let outcome = done(&[ChainEntry::new("main", &script)], &input);
    assert_eq!(summary(&outcome), "discard");
}

fn zone(name: &str) -> &'static Tz {
    Box::leak(Box::new(Tz::get(name).unwrap()))
}
