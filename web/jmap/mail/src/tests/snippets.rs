//! Search snippets.

use mailrook_types::SystemFlags;
use serde_json::json;

use super::rig::Rig;

#[tokio::test]
async fn words_are_marked_where_they_were_found() {
    let rig = Rig::new().await;
    let html = "Subject: The Foosball competition\r\nContent-Type: text/html; charset=utf-8\r\n\r\n\
        <title>foo</title><p title=foo>each year the <b>foo</b>sball &lt;script&gt; competition</p>";
    rig.append("INBOX", html, 1, SystemFlags::NONE).await;
    rig.append("INBOX", "Subject: x\r\n\r\nnothing", 2, SystemFlags::NONE).await;
    let ids = rig.query(json!({})).await;
    let filter = json!({"operator": "AND", "conditions": [
        {"text": "foo*"}, {"operator": "NOT", "conditions": [{"text": "competition"}]},
    ]});
    let arguments = json!({"filter": filter, "emailIds": [ids[0], ids[1], "e99"]});
    let response = rig.try_call("SearchSnippet/get", arguments).await.unwrap();
    let expected = json!([
        {"emailId": ids[0], "subject": null, "preview": null},
        {
            "emailId": ids[1],
            "subject": "The <mark>Foosball</mark> competition",
            "preview": "each year the <mark>foosball</mark> &lt;script&gt; competition",
        },
    ]);
    assert_eq!(response["list"], expected);
    assert_eq!(response["notFound"], json!(["e99"]));
    let arguments = json!({"filter": {"text": "foo"}, "emailIds": [ids[0]]});
    let response = rig.try_call("SearchSnippet/get", arguments).await.unwrap();
    assert_eq!(response["notFound"], json!(null));
}

#[tokio::test]
async fn snippet_names_the_matched_words_and_attachments() {
    let rig = Rig::new().await;
    let raw = "Subject: Invoices\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nhello\r\n\
        --b\r\nContent-Type: image/png; name=invoice.png\r\n\r\nx\r\n\
        --b\r\nContent-Type: message/rfc822\r\n\r\nSubject: x\r\n\r\nI invoiced it\r\n--b--\r\n";
    rig.append("INBOX", raw, 1, SystemFlags::NONE).await;
    let arguments = json!({"filter": {"text": "invoice"}, "emailIds": ["e1"], "withMatches": true});
    let response = rig.try_call("SearchSnippet/get", arguments).await.unwrap();
    let expected = json!([{
        "emailId": "e1",
        "subject": "<mark>Invoices</mark>",
        "preview": "I <mark>invoiced</mark> it",
        "previewPartId": "3",
        "matches": ["Invoices"],
        "attachments": [{"partId": "3", "name": null}, {"partId": "2", "name": "invoice.png"}],
    }]);
    assert_eq!(response["list"], expected);
}
