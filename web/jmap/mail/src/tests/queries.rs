//! Queries for emails: filters, orders, windows, and their changes.

use mailrook_store_api::{
    PreparedMessage, SearchIndex,
    shard::{AccountOperation, AppendBatch, BodySource, MailboxRef, NewMessage},
};
use mailrook_types::{Flags, MailboxName, SystemFlags, Timestamp};
use serde_json::{Value, json};

use super::rig::{Rig, strings};

/// Emails named by the letters of their subjects, received a day after each other.
async fn filled() -> Rig {
    let rig = Rig::new().await;
    let mails = [
        ("INBOX", "a", "Zoe <zoe@x.test>", "The quick brown fox", SystemFlags::SEEN),
        ("INBOX", "b", "anna@x.test", "jumps over the lazy dog", SystemFlags::FLAGGED),
        ("Archive", "c", "Bert <bert@y.test>", "don't panic: 42 towels", SystemFlags::SEEN),
        (
            "INBOX",
            "d",
            "=?utf-8?q?J=C3=BCrgen?= <j@y.test>",
            "the brown dog sleeps",
            SystemFlags::NONE,
        ),
        ("Trash", "e", "Zoe <zoe@x.test>", "fox and dog", SystemFlags::ANSWERED),
    ];
    for (day, (mailbox, subject, from, text, flags)) in (1..).zip(mails) {
        let attachment = match subject {
            "c" => "--b\r\nContent-Type: application/pdf; name*=utf-8''Pl%C3%A4ne.pdf\r\n\r\nx\r\n",
            _ => "",
        };
        let raw = format!(
            "From: {from}\r\nTo: team@x.test\r\nSubject: {subject}\r\nX-Number: {day}\r\n\
             Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\n{text}\r\n{attachment}--b--\r\n"
        );
        rig.append(mailbox, &raw, day * 86_400, flags).await;
    }
    rig
}

/// Subjects of the emails that a query finds.
async fn find(rig: &Rig, arguments: Value) -> String {
    let ids = rig.query(arguments).await;
    subjects(rig, &ids).await
}

async fn subjects(rig: &Rig, ids: &[String]) -> String {
    let arguments = json!({"ids": ids, "properties": ["subject"]});
    let response = rig.try_call("Email/get", arguments).await.unwrap();
    let emails = response["list"].as_array().unwrap();
    let subject = |id: &String| {
        let email = emails.iter().find(|email| email["id"] == *id).unwrap();
        email["subject"].as_str().unwrap().to_owned()
    };
    ids.iter().map(subject).collect()
}

#[tokio::test]
async fn each_condition() {
    let rig = filled().await;
    let (inbox, trash) = (rig.mailbox("Inbox").await, rig.mailbox("Trash").await);
    for (filter, expected) in [
        (json!(null), "edcba"),
        (json!({}), "edcba"),
        (json!({"inMailbox": inbox}), "dba"),
        (json!({"inMailbox": "m99"}), ""),
        (json!({"inMailboxOtherThan": [trash, "x"]}), "dcba"),
        (json!({"before": "1970-01-03T00:00:00Z"}), "a"),
        (json!({"after": "1970-01-03T00:00:00Z", "before": "1970-01-05T00:00:00Z"}), "cb"),
        (json!({"minSize": 10_000}), ""),
        (json!({"maxSize": 10_000}), "edcba"),
        (json!({"hasKeyword": "$SEEN"}), "ca"),
        (json!({"notKeyword": "$seen", "inMailbox": inbox}), "db"),
        (json!({"hasKeyword": "work"}), ""),
        (json!({"allInThreadHaveKeyword": "$seen"}), "ca"),
        (json!({"someInThreadHaveKeyword": "$flagged"}), "b"),
        (json!({"noneInThreadHaveKeyword": "$seen"}), "edb"),
        (json!({"hasAttachment": true}), "c"),
        (json!({"hasAttachment": false}), "edba"),
        (json!({"attachmentName": "PLÄNE .pdf"}), "c"),
        (json!({"attachmentName": "towels"}), ""),
        (json!({"from": "zoe"}), "ea"),
        (json!({"from": "JÜRGEN"}), "d"),
        (json!({"to": "team"}), "edcba"),
        (json!({"cc": "team"}), ""),
        (json!({"subject": "b"}), "b"),
        (json!({"body": "brown dog"}), "d"),
        (json!({"body": "dog brown"}), "d"),
        (json!({"body": "\"dog brown\""}), ""),
        (json!({"body": "'brown dog'"}), "d"),
        (json!({"body": "don't"}), "c"),
        (json!({"text": "fox zoe"}), "ea"),
        (json!({"text": ""}), "edcba"),
        (json!({"header": ["X-Number"]}), "edcba"),
        (json!({"header": ["x-number", "4"]}), "d"),
        (json!({"header": ["X-None"]}), ""),
        (
            json!({"operator": "OR", "conditions": [{"subject": "a"}, {"hasKeyword": "$flagged"}]}),
            "ba",
        ),
        (json!({"operator": "NOT", "conditions": [{"body": "dog"}, {"subject": "c"}]}), "a"),
        (json!({"operator": "AND", "conditions": []}), "edcba"),
        (json!({"operator": "OR", "conditions": []}), ""),
    ] {
        assert_eq!(find(&rig, json!({"filter": filter})).await, expected, "{filter}");
    }
}

#[tokio::test]
async fn text_conditions_match_visible_words_and_their_forms() {
    let rig = Rig::new().await;
    let mails = [
        "Subject: a\r\nFrom: García <ann@client.example>\r\nList-Id: <staff.x.test>\r\nMessage-ID: <1@x.test>\r\n\
         Content-Type: text/html; charset=utf-8\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n\
         <blockquote>Reuni=C3=B3n: lunch, one invoice with VAT</blockquote>",
        "Subject: b\r\nFrom: joann@client.example\r\n\r\nA private table for lunch. Invoices follow.",
        "Subject: c\r\nContent-Type: application/vnd.ms-excel; name=prices.csv\r\n\r\n1,walnut",
    ];
    for (second, raw) in (1..).zip(mails) {
        rig.append("INBOX", raw, second, SystemFlags::NONE).await;
    }
    let no_table = json!({"operator": "NOT", "conditions": [{"text": "table"}]});
    for (filter, expected) in [
        (json!({"text": "quote"}), ""),
        (json!({"text": "staff"}), ""),
        (json!({"operator": "AND", "conditions": [{"text": "lunch"}, no_table]}), "a"),
        (json!({"text": "reunion garcia"}), "a"),
        (json!({"text": "vat"}), "a"),
        (json!({"body": "invoices"}), "ba"),
        (json!({"body": "“invoices”"}), "b"),
        (json!({"from": "ann@client.example"}), "a"),
        (json!({"from": "@client.example"}), "ba"),
        (json!({"text": "walnut", "hasAttachment": true}), "c"),
        (json!({"attachmentName": ".csv"}), "c"),
        (json!({"text": "lunch", "header": ["List-Id", "staff"]}), "a"),
        (json!({"header": ["Message-ID", "<1@x.test>"]}), "a"),
    ] {
        let found = find(&rig, json!({"filter": filter})).await;
        assert_eq!(found, expected, "{filter}");
    }
}

#[tokio::test]
async fn each_order() {
    let rig = filled().await;
    for (sort, expected) in [
        (json!([{"property": "receivedAt"}]), "abcde"),
        (json!([{"property": "receivedAt", "isAscending": false}]), "edcba"),
        (
            json!([{"property": "subject", "isAscending": false, "collation": "i;ascii-casemap"}]),
            "edcba",
        ),
        (json!([{"property": "from"}, {"property": "receivedAt", "isAscending": false}]), "bcdea"),
        (json!([{"property": "to"}, {"property": "subject"}]), "abcde"),
        (
            json!([{"property": "hasKeyword", "keyword": "$seen", "isAscending": false}, {"property": "receivedAt"}]),
            "acbde",
        ),
        (
            json!([{"property": "someInThreadHaveKeyword", "keyword": "$flagged", "isAscending": false}, {"property": "receivedAt"}]),
            "bacde",
        ),
        (json!([{"property": "sentAt"}]), "abcde"),
    ] {
        assert_eq!(find(&rig, json!({"sort": sort})).await, expected, "{sort}");
    }
    for (sort, error) in [
        (json!([{"property": "color"}]), "unsupportedSort"),
        (json!([{"property": "from", "collation": "i;x"}]), "unsupportedSort"),
        (json!([{"property": "hasKeyword"}]), "invalidArguments"),
    ] {
        assert_eq!(rig.try_call("Email/query", json!({"sort": sort})).await, Err(error.to_owned()));
    }
}

#[tokio::test]
async fn default_collation_ignores_strokes_and_localized_prefixes() {
    let rig = Rig::new().await;
    for (second, subject) in (1..).zip(["Zoo", "AW: Paris", "Øl", "Œuf", "Łódź"]) {
        let raw = format!("Subject: {subject}\r\n\r\n");
        rig.append("INBOX", &raw, second, SystemFlags::NONE).await;
    }
    let sorted = async |collation: Value| {
        let sort = json!([{"property": "subject", "collation": collation}]);
        find(&rig, json!({"sort": sort})).await
    };
    assert_eq!(sorted(Value::Null).await, "ŁódźŒufØlAW: ParisZoo");
    assert!(sorted(json!("i;ascii-casemap")).await.starts_with("AW: ParisZoo"));
}

#[tokio::test]
async fn windows() {
    let rig = filled().await;
    let all = rig.query(json!({})).await;
    for filter in [json!({}), json!({"text": "x.test"})] {
        for (window, expected, position) in [
            (json!({"limit": 2}), "ed", 0),
            (json!({"position": 1, "limit": 2}), "dc", 1),
            (json!({"position": 9}), "", 5),
            (json!({"position": -2}), "ba", 3),
            (json!({"position": -9, "limit": 1}), "e", 0),
            (json!({"anchor": all[2], "limit": 1}), "c", 2),
            (json!({"anchor": all[2], "anchorOffset": -1, "limit": 2}), "dc", 1),
            (json!({"anchor": all[0], "anchorOffset": -5, "limit": 2}), "ed", 0),
            (json!({"limit": 0}), "", 0),
        ] {
            let mut arguments = window.clone();
            arguments["filter"] = filter.clone();
            arguments["calculateTotal"] = json!(window.get("position").is_some());
            let response = rig.try_call("Email/query", arguments).await.unwrap();
            let found = subjects(&rig, &strings(&response["ids"])).await;
            assert_eq!((&*found, &response["position"]), (expected, &json!(position)), "{window}");
            if window.get("position").is_some() {
                assert_eq!(response["total"], 5);
            }
        }
    }
    let arguments = json!({"anchor": "e99"});
    assert_eq!(rig.try_call("Email/query", arguments).await, Err("anchorNotFound".to_owned()));
}

#[tokio::test]
async fn another_node_sees_every_change_at_once() {
    let rig = filled().await;
    let other = rig.beside();
    assert_eq!(other.query(json!({})).await, rig.query(json!({})).await);
    let id = rig.query(json!({"filter": {"subject": "b"}})).await.remove(0);
    rig.try_call("Email/set", json!({"destroy": [id]})).await.unwrap();
    assert_eq!(find(&other, json!({})).await, "edca");
    rig.append("INBOX", "Subject: f\r\n\r\n", 9 * 86_400, SystemFlags::NONE).await;
    assert_eq!(find(&other, json!({})).await, "fedca");
}

#[tokio::test]
async fn the_search_index_saves_reads_and_changes_no_result() {
    let rig = filled().await;
    rig.append_many("INBOX", 300).await;
    rig.append_many("Archive", 300).await;
    let scan = Rig::over(rig.cluster.connect_with_search_index(SearchIndex::new(0)));
    let either = |a: Value, b: Value| json!({"operator": "OR", "conditions": [a, b]});
    for filter in [
        json!({"header": ["From", "ert@y.test"], "text": "panic"}),
        either(json!({"header": ["From", "bert"]}), json!({"header": ["From", "jürgen"]})),
        either(json!({"header": ["From", "bert"]}), json!({"from": "jürgen"})),
        either(json!({"header": ["From", "bert"]}), json!({"hasKeyword": "$flagged"})),
        json!({"operator": "NOT", "conditions": [{"header": ["From", "zoe"]}]}),
    ] {
        let arguments = json!({"filter": filter});
        let expected = scan.query(arguments.clone()).await;
        assert!(!expected.is_empty());
        assert_eq!(rig.query(arguments).await, expected, "{filter}");
    }
    let raw = "From: bert@y.test\r\n\r\n";
    rig.append("INBOX", raw, 9 * 86_400, SystemFlags::NONE).await;
    let queries = async |rig: &Rig| {
        let before = rig.cluster.mail_queries();
        assert_eq!(rig.query(json!({"filter": {"header": ["From", "bert"]}})).await.len(), 2);
        rig.cluster.mail_queries() - before
    };
    assert!(queries(&rig).await < queries(&scan).await);
}

#[tokio::test]
async fn first_page_needs_no_index_and_equals_its_result() {
    let rig = Rig::new().await;
    // Dates repeat and do not follow the UIDs. Each of 30 threads has emails in the inbox.
    for number in 0..200_i64 {
        let thread = number % 30;
        let raw = format!(
            "Message-ID: <{number}@x.test>\r\nReferences: <t{thread}@x.test>\r\nSubject: s\r\n\r\n"
        );
        let mailbox = if number % 4 == 0 { "Archive" } else { "INBOX" };
        let flags = match number % 7 {
            0 => SystemFlags::DELETED,
            _ => SystemFlags::NONE,
        };
        rig.append(mailbox, &raw, 1 + number * 37 % 50, flags).await;
    }
    // The highest UIDs are the oldest mail, as after an import.
    rig.append_many("INBOX", 100).await;
    let (inbox, trash) = (rig.mailbox("Inbox").await, rig.mailbox("Trash").await);
    let by_date = |ascending: bool| json!([{"property": "receivedAt", "isAscending": ascending}]);
    let flagged = json!({"inMailbox": inbox, "hasKeyword": "$flagged"});
    for (mut arguments, needs_index) in [
        (json!({"limit": 250}), false),
        (json!({"limit": 9, "sort": by_date(false)}), false),
        (json!({"limit": 9, "position": 125}), false),
        (json!({"limit": 20, "collapseThreads": true}), false),
        (json!({"limit": 9, "filter": {"inMailbox": trash}}), false),
        (json!({"limit": 200, "collapseThreads": true}), true),
        (json!({"limit": 9, "calculateTotal": true}), true),
        (json!({"limit": 9, "sort": by_date(true)}), true),
        (json!({"limit": 9, "filter": flagged}), true),
        (json!({"limit": 9, "filter": {"inMailbox": "m99"}}), true),
    ] {
        if arguments["filter"].is_null() {
            arguments["filter"] = json!({"inMailbox": inbox});
        }
        let node = rig.beside();
        let (mut responses, mut reads) = (Vec::new(), Vec::new());
        for _ in 0..3 {
            let before = node.cluster.mail_queries();
            responses.push(node.try_call("Email/query", arguments.clone()).await.unwrap());
            reads.push(node.cluster.mail_queries() - before);
        }
        assert_eq!(responses[0], responses[2], "{arguments}");
        // The second query loads the index, unless the first one has.
        assert_eq!(reads[1] == reads[2], needs_index, "{arguments}");
    }
}

#[tokio::test]
async fn fields_added_at_delivery_count_like_the_authors_own() {
    let rig = filled().await;
    let body = PreparedMessage::new(b"Subject: f\r\n\r\nscan\r\n").unwrap();
    let added = "Date: 1 Jan 2024 12:00:00 +0000\r\nFrom: <aaa@z.test>\r\nMessage-ID: <f@z>\r\n";
    let messages = vec![NewMessage {
        body: body.to_new_body(BodySource::Inline(body.chunks().to_vec())),
        prefix: added.into(),
        internal_date: Timestamp(0),
        flags: Flags::default(),
    }];
    let mailbox = MailboxRef::Name(MailboxName::parse("INBOX").unwrap());
    rig.operate(AccountOperation::Append(AppendBatch { mailbox, messages })).await;
    for query in [
        json!({"filter": {"from": "aaa@z.test"}}),
        json!({"filter": {"text": "aaa"}}),
        json!({"filter": {"header": ["Message-ID", "<f@z>"]}}),
        json!({"sort": [{"property": "sentAt", "isAscending": false}], "limit": 1}),
    ] {
        assert_eq!(find(&rig, query.clone()).await, "f", "{query}");
    }
    let ids = rig.query(json!({"filter": {"subject": "f"}})).await;
    let properties = ["from", "sender", "replyTo", "sentAt", "messageId"];
    let response = rig.call("Email/get", json!({"ids": ids, "properties": properties})).await;
    let expected = json!({
        "id": ids[0],
        "from": [{"name": null, "email": "aaa@z.test"}],
        "sender": null,
        "replyTo": null,
        "sentAt": "2024-01-01T12:00:00Z",
        "messageId": ["f@z"],
    });
    assert_eq!(response["list"][0], expected);
}
