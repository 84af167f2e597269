//! Messages are written, and read again by our own parser and by another one.

use std::collections::BTreeMap;

use mailrook_jmap::SetErrorType;
use mailrook_types::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::{
    blob_id::BlobId,
    email::{EmailFields, Message},
};

fn object(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(object) => object,
        other => panic!("no object: {other}"),
    }
}

fn write(email: Value, blobs: &[(&str, &[u8])]) -> Vec<u8> {
    let message = NewMessage::parse(object(email)).unwrap();
    let id = |text: &str| Id::parse(text).unwrap();
    let blobs: BTreeMap<Id, Vec<u8>> =
        blobs.iter().map(|(name, bytes)| (id(name), bytes.to_vec())).collect();
    assert!(message.blobs().keys().all(|id| blobs.contains_key(id)));
    message.write(&blobs, &[7; 32], Timestamp::from_secs(1_000_000_000))
}

/// Reads properties of a written message.
fn read(raw: &[u8], properties: &[&str]) -> Value {
    let mut arguments = mailrook_jmap::Arguments::new(object(json!({
        "properties": properties,
        "bodyProperties": ["partId", "type", "size", "name", "disposition", "cid"],
        "fetchAllBodyValues": true,
    })));
    let fields = EmailFields::take_for_parse(&mut arguments).unwrap();
    let blob = BlobId::message(mailrook_types::MessageId(1));
    let mut email = Map::new();
    Message::parse(blob, raw.to_vec()).write(&fields, &mut email);
    Value::Object(email)
}

#[test]
fn example_of_the_rfc() {
    // RFC 8621 §4.10
    let email = json!({
        "from": [{"name": "Joe Bloggs", "email": "joe@example.com"}],
        "to": [{"name": "John", "email": "john@example.com"}],
        "subject": "World domination",
        "sentAt": "2018-07-10T11:05:08+10:00",
        "bodyStructure": {
            "type": "multipart/alternative",
            "subParts": [
                {"partId": "49db", "type": "text/html"},
                {"partId": "bd48", "type": "text/plain"},
            ],
        },
        "bodyValues": {
            "bd48": {"value": "I have the most brilliant plan.\nLet me tell you: ü", "isTruncated": false},
            "49db": {"value": "<!DOCTYPE html><html><body><div>I have the most brilliant plan.</div></body></html>"},
        },
    });
    let raw = write(email.clone(), &[]);
    assert_eq!(raw, write(email.clone(), &[]), "the same creation gives another message");
    let read = read(
        &raw,
        &["from", "to", "subject", "sentAt", "messageId", "bodyValues", "bodyStructure"],
    );
    for property in ["from", "to", "subject", "sentAt"] {
        assert_eq!(read[property], email[property], "{property}");
    }
    assert_eq!(read["messageId"], json!([format!("{}@example.com", "07".repeat(16))]));
    assert_eq!(read["bodyStructure"]["type"], "multipart/alternative");
    assert_eq!(read["bodyStructure"]["subParts"][1]["type"], "text/plain");
    assert_eq!(read["bodyValues"]["1"]["value"], email["bodyValues"]["49db"]["value"]);
    assert_eq!(read["bodyValues"]["2"]["value"], email["bodyValues"]["bd48"]["value"]);
    let other = mail_parser::MessageParser::new().parse(&raw).unwrap();
    assert_eq!(other.subject(), Some("World domination"));
}

#[test]
fn lists_become_the_usual_structure() {
    let file: Vec<u8> = (0..=255).cycle().take(1000).collect();
    let email = json!({
        "subject": "Grüße\r\nBcc: nobody@example.com",
        "header:X-Tags:asText:all": ["a", "ü"],
        "textBody": [{"partId": "t"}],
        "htmlBody": [{"partId": "h", "type": "text/html"}],
        "attachments": [
            {"blobId": "Ua", "type": "image/png", "cid": "logo@x", "disposition": "inline"},
            {"blobId": "Ub", "type": "application/pdf", "name": "Jahresabschluß \"2024\".pdf"},
            {"blobId": "Uc", "type": "message/rfc822"},
        ],
        "bodyValues": {"t": {"value": "plain"}, "h": {"value": "<b>html</b>"}},
    });
    let blobs: [(&str, &[u8]); 3] =
        [("Ua", b"png"), ("Ub", &file), ("Uc", b"Subject: inner\r\n\r\nx")];
    let raw = write(email, &blobs);
    let properties = ["subject", "bcc", "header:X-Tags:asText:all", "bodyStructure", "attachments"];
    let read = read(&raw, &properties);
    assert_eq!(read["subject"], "Grüße Bcc: nobody@example.com");
    assert_eq!(read["bcc"], json!(null));
    assert_eq!(read["header:X-Tags:asText:all"], json!(["a", "ü"]));
    let types = |part: &Value| part["type"].as_str().unwrap().to_owned();
    let mixed = &read["bodyStructure"];
    let alternative = &mixed["subParts"][0];
    let related = &alternative["subParts"][1];
    assert_eq!(
        [types(mixed), types(alternative), types(related), types(&related["subParts"][0])],
        ["multipart/mixed", "multipart/alternative", "multipart/related", "text/html"]
    );
    let attachments = read["attachments"].as_array().unwrap();
    assert_eq!(attachments[0]["cid"], "logo@x");
    assert_eq!(
        (&attachments[1]["name"], &attachments[1]["size"]),
        (&json!("Jahresabschluß \"2024\".pdf"), &json!(1000))
    );
    assert!(raw.windows(14).any(|window| window == b"Subject: inner"));
}

#[test]
fn an_empty_draft_is_a_message() {
    let raw = write(json!({"to": [{"email": "john"}], "cc": null}), &[]);
    let read = read(&raw, &["to", "cc", "sentAt", "textBody"]);
    assert_eq!(read["to"], json!([{"name": null, "email": "john"}]));
    assert_eq!(read["sentAt"], "2001-09-09T01:46:40Z");
    assert_eq!(read["textBody"][0]["type"], "text/plain");
}

/// Bulwark 1.6 answers an invitation so.
#[test]
fn parameters_of_a_type_go_into_content_type() {
    let part = json!({"partId": "c", "type": "text/calendar; method=REPLY; charset=UTF-8"});
    let email = json!({"bodyStructure": part, "bodyValues": {"c": {"value": "BEGIN:VCALENDAR"}}});
    let raw = write(email, &[]);
    let message = mail_parser::MessageParser::new().parse(&raw).unwrap();
    let content_type = message.content_type().unwrap();
    assert_eq!(content_type.subtype(), Some("calendar"));
    assert_eq!(content_type.attribute("method"), Some("REPLY"));
    assert_eq!(content_type.attribute("charset"), Some("utf-8"));
}

#[test]
fn redundant_properties_are_ignored() {
    let email = json!({
        "id": "", "size": 1, "preview": "x", "blobId": null, "htmlBody": [],
        "to": [{"email": "a@x", "avatar": "a.png"}],
        "inReplyTo": ["<1@x>"],
        "header:Return-Path:asText": "<b@x>",
        "textBody": [{"partId": "t", "charset": "latin1", "size": 3, "subParts": [], "headers": []}],
        "attachments": [{"partId": "2", "blobId": "Ua", "type": "", "name": "a"}],
        "bodyValues": {"t": {"value": "ü", "isTruncated": null}},
    });
    let raw = write(email, &[("Ua", b"file")]);
    let properties = ["to", "inReplyTo", "header:Return-Path", "bodyValues", "attachments"];
    let read = read(&raw, &properties);
    assert_eq!(read["to"], json!([{"name": null, "email": "a@x"}]));
    assert_eq!(read["inReplyTo"], json!(["1@x"]));
    assert_eq!(read["header:Return-Path"], " <b@x>");
    assert_eq!(read["bodyValues"]["1"]["value"], "ü");
    assert_eq!(read["attachments"][0]["type"], "application/octet-stream");
    assert_eq!(read["attachments"][0]["size"], 4);
}

#[test]
fn creations_that_the_rfc_forbids_are_refused() {
    let text = json!({"a": {"value": "x"}, "cut": {"value": "x", "isTruncated": true}});
    let deep = (0..100).fold(json!({"partId": "a"}), |part, _| json!({"subParts": [part]}));
    let structure = |part: Value| json!({"bodyStructure": part, "bodyValues": text});
    for (email, property) in [
        (json!({"headers": []}), "headers"),
        (json!({"blobId": "Ux"}), "blobId"),
        (json!({"subject": 1}), "subject"),
        (json!({"from": [], "header:From:asAddresses": []}), "header:From:asAddresses"),
        (json!({"header:From:asDate": "2018-07-10T11:05:08Z"}), "header:From:asDate"),
        (json!({"header:Content-Type": "text/plain"}), "header:Content-Type"),
        (json!({"messageId": ["<a@x> <b@x>"]}), "messageId"),
        (json!({"sentAt": "today"}), "sentAt"),
        (json!({"textBody": [{"partId": "a"}, {"partId": "a"}], "bodyValues": text}), "textBody"),
        (
            json!({"textBody": [{"partId": "a", "type": "text/html"}], "bodyValues": text}),
            "textBody",
        ),
        (json!({"textBody": [{"partId": "b"}], "bodyValues": text}), "textBody/0/partId"),
        (json!({"textBody": [{"partId": "cut"}], "bodyValues": text}), "textBody/0/partId"),
        (
            json!({"bodyStructure": {"partId": "a"}, "attachments": [{"blobId": "Ux"}], "bodyValues": text}),
            "attachments",
        ),
        (structure(json!({"partId": "a", "blobId": "Ux"})), "bodyStructure/partId"),
        (
            structure(json!({"partId": "a", "headers": [{"name": "X", "value": "y"}]})),
            "bodyStructure/headers",
        ),
        (
            structure(json!({"partId": "a", "header:Content-Transfer-Encoding": "8bit"})),
            "bodyStructure/header:Content-Transfer-Encoding",
        ),
        (
            structure(
                json!({"partId": "a", "type": "text/plain", "header:Content-Type": "text/html"}),
            ),
            "bodyStructure/header:Content-Type",
        ),
        (structure(json!({"type": "multipart/mixed"})), "bodyStructure/partId"),
        (structure(json!({"type": "text/plain; x", "partId": "a"})), "bodyStructure/type"),
        (
            json!({"subject": "x", "bodyStructure": {"partId": "a", "header:Subject": "y"}, "bodyValues": text}),
            "bodyStructure",
        ),
    ] {
        let error = NewMessage::parse(object(email.clone())).unwrap_err();
        assert_eq!(error.kind, SetErrorType::InvalidProperties, "{email}");
        assert_eq!(error.details["properties"], json!([property]), "{email}");
    }
    let error = NewMessage::parse(object(structure(deep))).unwrap_err();
    assert_eq!(error.kind, SetErrorType::InvalidProperties);
}
