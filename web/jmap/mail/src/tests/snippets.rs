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
    rig.append("INBOX", "Subject: x\r\n\r\nnothing", 2, SystemFlags::NONE)
        .await;
    let ids = rig.query(json!({})).await;
    let filter = json!({"operator": "AND", "conditions": [
        {"text": "foo"}, {"operator": "NOT", "conditions": [{"text": "competition"}]},
    ]});
    let arguments = json!({"filter": filter, "emailIds": [ids[0], ids[1], "e99"]});
    let response = rig.call("SearchSnippet/get", arguments).await.unwrap();
    let expected = json!([
        {"emailId": ids[0], "subject": null, "preview": null},
        {
            "emailId": ids[1],
            "subject": "The <mark>Foo</mark>sball competition",
            "preview": "each year the <mark>foo</mark>sball &lt;script&gt; competition",
        },
    ]);
    assert_eq!(response["list"], expected);
    assert_eq!(response["notFound"], json!(["e99"]));
    let arguments = json!({"filter": {"text": "foo"}, "emailIds": [ids[0]]});
    let response = rig.call("SearchSnippet/get", arguments).await.unwrap();
    assert_eq!(response["notFound"], json!(null));
}
