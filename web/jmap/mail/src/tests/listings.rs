//! Properties that come from the summary of new mail, and from the body of older mail.

use std::time::Duration;

use base64::prelude::*;
use mailrook_store_memory::DetailFormat;
use mailrook_types::SystemFlags;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Rig;

/// Gets a message stored with and without a summary, and checks that the results are equal. Also
/// returns the number of body reads with a summary.
async fn get(raw: &str, arguments: Value) -> (Value, u64) {
    let (mut emails, mut reads) = (Vec::new(), 0);
    for format in [DetailFormat::WithoutSummary, DetailFormat::Current] {
        let rig = Rig::new().await;
        rig.cluster.set_detail_format(format);
        rig.append("INBOX", raw, 0, SystemFlags::SEEN).await;
        let before = rig.cluster.body_reads();
        let mut response = rig.try_call("Email/get", arguments.clone()).await.unwrap();
        reads = rig.cluster.body_reads() - before;
        response["list"][0]["id"] = Value::Null;
        emails.push(response["list"][0].take());
    }
    assert_eq!(emails[0], emails[1]);
    (emails.remove(0), reads)
}

#[tokio::test]
async fn attachment_size_is_exact_with_any_line_lengths() {
    for (file_len, block_len, line_len, line_end) in [
        (0, 1, 76, "\r\n"),
        (1, 1, 76, "\r\n"),
        (100_000, 100_000, 72, "\n"),
        (300_000, 2_970, 76, "\r\n"),
        (300_001, 1_000, 60, "\r\n\r\n"),
        (900_002, 900_002, 76, ""),
    ] {
        let mut raw = "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\ntext\r\n--b\r\n\
            Content-Type: application/pdf\r\nContent-Transfer-Encoding: base64\r\n\r\n"
            .to_owned();
        for block in vec![7_u8; file_len].chunks(block_len) {
            for line in BASE64_STANDARD.encode(block).as_bytes().chunks(line_len) {
                raw.extend([std::str::from_utf8(line).unwrap(), line_end]);
            }
        }
        raw.push_str("\r\n--b--\r\n");
        let arguments = json!({"properties": ["attachments"], "bodyProperties": ["size"]});
        let (email, reads) = get(&raw, arguments).await;
        assert_eq!(email["attachments"], json!([{"size": file_len}]));
        assert_eq!(reads, 0);
    }
}

#[tokio::test]
async fn listed_and_absent_header_properties_read_no_body() {
    let raw = "From: a@example.org\r\nReply-To: a@example.org\r\nIn-Reply-To: <1@x>\r\n\
        List-Id: <one>\r\nX-Other: 1\r\nlist-id:\r\n <two>\r\n\r\ntext";
    for (property, needs_body) in [
        ("sender", false),
        ("replyTo", false),
        ("references", false),
        ("header:List-Id:all", false),
        ("header:X-Absent", false),
        ("header:X-Other", true),
        ("headers", true),
    ] {
        let (_, reads) = get(raw, json!({"properties": [property]})).await;
        assert_eq!(reads > 0, needs_body, "{property}");
    }
}

#[tokio::test]
async fn multipart_has_its_header_fields() {
    let raw = "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\ntext\r\n--b--\r\n";
    let field = "header:Content-Type";
    let arguments = json!({"properties": ["bodyStructure"], "bodyProperties": [field]});
    let (email, _) = get(raw, arguments).await;
    assert_eq!(email["bodyStructure"][field], " multipart/mixed; boundary=b");
}

#[tokio::test(start_paused = true)]
async fn older_mail_is_listed_and_read_without_its_cold_attachment() {
    for lines in [60, 5_000] {
        let file = format!("{}\r\n", "QUJD".repeat(19)).repeat(lines);
        let raw = format!(
            "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\ntext\r\n--b\r\n\
            Content-Type: application/pdf\r\nContent-Transfer-Encoding: base64\r\n\r\n{file}--b--\r\n"
        );
        let rig = Rig::new().await;
        rig.cluster.set_detail_format(DetailFormat::WithoutSummary);
        rig.append("INBOX", &raw, 0, SystemFlags::SEEN).await;
        rig.cluster.set_tier_outage(200..4_000, Duration::from_secs(15));
        let started = Instant::now();
        let properties = ["attachments", "textBody", "bodyValues"];
        let arguments = json!({"properties": properties, "fetchAllBodyValues": true});
        let response = rig.try_call("Email/get", arguments).await.unwrap();
        let email = &response["list"][0];
        assert_eq!(email["attachments"][0]["size"], lines * 57);
        let text = email["textBody"][0]["partId"].as_str().unwrap();
        assert_eq!(email["bodyValues"][text]["value"], "text");
        assert!(started.elapsed() < Duration::from_secs(15));
    }
}
