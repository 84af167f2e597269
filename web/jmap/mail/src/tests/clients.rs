//! Requests of third-party clients that depart from the RFCs, but have one meaning.

use mailrook_types::SystemFlags;
use serde_json::json;

use super::rig::{Rig, strings};

/// aerc 0.20 lists a mailbox with one query, the oldest message first.
#[tokio::test]
async fn aerc_gets_all_ids_without_a_limit() {
    let rig = Rig::new().await;
    rig.append_many("INBOX", 10_021).await;
    let query = json!({
        "filter": {"inMailbox": rig.mailbox("Inbox").await},
        "sort": [{"property": "receivedAt", "isAscending": true}],
    });
    let response = rig.try_call("Email/query", query).await.unwrap();
    let ids = strings(&response["ids"]);
    assert_eq!((ids.len(), &*ids[ids.len() - 1]), (10_021, "e10021"));
    assert_eq!(response.get("limit"), None);
}

/// `:mkdir "My Dir"`
#[tokio::test]
async fn aerc_uses_a_mailbox_name_as_creation_id() {
    let rig = Rig::new().await;
    let create = json!({"create": {"My Dir": {"name": "My Dir"}}});
    let response = rig.try_call("Mailbox/set", create).await.unwrap();
    assert_eq!(response["created"]["My Dir"]["id"], rig.mailbox("My Dir").await);
}

/// `:sort read`, and `:move` in its folder of all mail.
#[tokio::test]
async fn aerc_sorts_by_a_bare_keyword_and_lists_mailboxes() {
    let rig = Rig::new().await;
    for (second, flags) in [(0, SystemFlags::NONE), (1, SystemFlags::SEEN)] {
        rig.append("INBOX", "Subject: x\r\n\r\n", second, flags).await;
    }
    for (is_ascending, expected) in [(true, ["e1", "e2"]), (false, ["e2", "e1"])] {
        let sort = json!([{"keyword": "$seen", "isAscending": is_ascending}]);
        assert_eq!(rig.query(json!({"sort": sort})).await, expected);
    }
    let archive = rig.mailbox("Archive").await;
    let update = json!({"update": {"e1": {"mailboxIds": [archive]}}});
    rig.try_call("Email/set", update).await.unwrap();
    let filter = json!({"inMailbox": archive});
    assert_eq!(rig.query(json!({"filter": filter})).await, ["e1"]);
}

#[tokio::test]
async fn twake_mail_gets_the_properties_that_exist() {
    let rig = Rig::new().await;
    let raw = "List-Unsubscribe: <mailto:off@x.test>\r\n\r\n";
    rig.append("INBOX", raw, 0, SystemFlags::NONE).await;
    let header = "header:List-Unsubscribe:asText";
    let get =
        json!({"ids": ["e1"], "properties": [header, "colour"], "bodyProperties": ["colour"]});
    let response = rig.try_call("Email/get", get).await.unwrap();
    assert_eq!(response["list"], json!([{"id": "e1", header: "<mailto:off@x.test>"}]));
    let get = json!({"ids": ["m1"], "properties": ["name", "namespace", "rights"]});
    let response = rig.try_call("Mailbox/get", get).await.unwrap();
    assert_eq!(response["list"], json!([{"id": "m1", "name": "Inbox"}]));
}

/// Bulwark 1.6.
#[tokio::test]
async fn bulwark_clears_keywords_with_false_and_searches_with_a_wildcard() {
    let rig = Rig::new().await;
    let raw = "Subject: Invoices\r\n\r\n";
    rig.append("INBOX", raw, 0, SystemFlags::SEEN).await;
    let update = json!({"update": {"e1": {"keywords/$seen": false}}});
    rig.try_call("Email/set", update).await.unwrap();
    let filter = json!({"notKeyword": "$seen", "text": "invoice*"});
    assert_eq!(rig.query(json!({"filter": filter})).await, ["e1"]);
}

#[tokio::test]
async fn creation_ids_stand_for_ids_in_later_calls() {
    let rig = Rig::new().await;
    let blob = json!({"data": [{"data:asText": "Subject: #m\r\n\r\n"}]});
    let email = json!({"blobId": "#b", "mailboxIds": {"#m": true}});
    let responses = rig.send(json!([
        ["Mailbox/set", {"accountId": "a1", "create": {"m": {"name": "M"}}}, "0"],
        ["Blob/upload", {"accountId": "a1", "create": {"b": blob}}, "1"],
        ["Email/import", {"accountId": "a1", "emails": {"a": email}}, "2"],
        ["Email/get", {"accountId": "a1", "ids": ["#a", "#x"], "properties": ["subject"]}, "3"],
        ["Email/query", {"accountId": "a1", "filter": {"inMailbox": "#m", "subject": "#m"}}, "4"],
    ])).await;
    let get = &responses[3].1;
    assert_eq!(get["list"], json!([{"id": "e1", "subject": "#m"}]), "{responses:?}");
    assert_eq!(get["notFound"], json!(["#x"]));
    assert_eq!(responses[4].1["ids"], json!(["e1"]));
}

/// Notepad saves a byte order mark, and `git format-patch` writes a `From ` line.
#[tokio::test]
async fn saved_message_is_parsed_and_imported_without_its_file_prefix() {
    let message = "Content-Type: multipart/mixed; boundary=b\r\nSubject: outer\r\n\r\n\
                   --b\r\nContent-Type: message/rfc822\r\n\r\n\
                   From joe Mon Sep 17 00:00:00 2001\r\nSubject: inner\r\n\r\nx\r\n--b--\r\n";
    for (prefix, is_kept) in [
        ("\u{feff}", false),
        ("From joe Mon Sep 17 00:00:00 2001\n", false),
        ("\u{feff}>From joe\r\n", false),
        ("From : joe@a.test\r\n", true),
    ] {
        let rig = Rig::new().await;
        let file = format!("{prefix}{message}");
        rig.upload("Ux", file.as_bytes());
        let parse = json!({"blobIds": ["Ux", "Ux-1"], "properties": ["subject", "size"]});
        let response = rig.try_call("Email/parse", parse).await.unwrap();
        assert_eq!(response["parsed"]["Ux"]["subject"], "outer", "{prefix}");
        assert_eq!(response["parsed"]["Ux"]["size"], file.len());
        assert_eq!(response["parsed"]["Ux-1"]["subject"], "inner", "{prefix}");

        let inbox = rig.mailbox("Inbox").await;
        let import = json!({"emails": {"k": {"blobId": "Ux", "mailboxIds": {inbox: true}}}});
        let response = rig.try_call("Email/import", import).await.unwrap();
        let size = if is_kept { file.len() } else { message.len() };
        assert_eq!(response["created"]["k"]["size"], size, "{response}");
    }
}
