//! The crate jmap-client at its work: it reads, writes, sends, and follows what happens.

use futures::StreamExt;
use jmap_client::client::Client;
use jmap_client::core::query::Filter;
use jmap_client::core::set::SetObject;
use jmap_client::email::{self, EmailBodyPart, Property};
use jmap_client::event_source::PushNotification;
use jmap_client::mailbox::{self, Role};
use jmap_client::{DataType, URI};
use mailrook_tests::harness::Account;

use super::nodes::Nodes;

const ATTACHMENT: &[u8] = &[b'a'; 100_000];

pub fn works(nodes: &Nodes) {
    let address = format!("https://localhost:{}", nodes.ports(0).https);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(work(&address, nodes.account(0)));
}

async fn work(address: &str, Account { user, password }: &Account) {
    let client = Client::new()
        .credentials((user.as_str(), password.as_str()))
        // It cannot be told to trust one more authority.
        .accept_invalid_certs(true)
        .connect(address)
        .await
        .unwrap();
    // The client's shortcuts ask for every capability that it knows, and a server must refuse one
    // that it lacks (RFC 8620 §3.6.1).
    let new_request = || {
        let mut request = client.build();
        request.using = vec![URI::Core, URI::Mail];
        request
    };
    let mailbox = async |role| {
        let mut request = new_request();
        request.query_mailbox().filter(mailbox::query::Filter::role(role));
        request.send_query_mailbox().await.unwrap().take_ids().remove(0)
    };
    let (inbox, drafts) = (mailbox(Role::Inbox).await, mailbox(Role::Drafts).await);
    let types = Some([DataType::Email]);
    let news = client.event_source(types, false, Some(30), None).await;
    let mut news = news.unwrap();

    // A draft with an attachment
    let file = client.upload(None, ATTACHMENT.to_vec(), Some("application/x-test"));
    let file = file.await.unwrap().take_blob_id();
    let mut request = new_request();
    let draft = request.set_email().create();
    draft.mailbox_ids([&drafts]).keywords(["$draft"]);
    draft.from([("Jürgen", user.as_str())]).to([user.as_str()]);
    draft.subject("by jmap-client");
    let text = EmailBodyPart::new().part_id("t").content_type("text/plain");
    draft.text_body(text).body_value("t".to_owned(), "Grüße");
    let attachment = EmailBodyPart::new().blob_id(file).name("größe.bin");
    draft.attachment(attachment.content_type("application/x-test"));
    let creation = draft.create_id().unwrap();
    let mut written = request.send_set_email().await.unwrap();
    let written_state = written.take_new_state();
    let draft = written.created(&creation).unwrap().take_id();

    // It is sent, and filed by the same request.
    let mut request = new_request();
    request.add_capability(URI::Submission);
    request.get_identity();
    let identity = request.send_get_identity().await.unwrap().take_list();
    let mut request = new_request();
    request.add_capability(URI::Submission);
    let submissions = request.set_email_submission();
    let submission = submissions.create().email_id(&draft);
    submission.identity_id(identity[0].id().unwrap());
    let creation = submission.create_id().unwrap();
    let sent = mailbox(Role::Sent).await;
    let filed = submissions.arguments().on_success_update_email(creation);
    filed.mailbox_ids([&sent]).keywords(["$seen"]);
    let mut answers = request.send().await.unwrap().unwrap_method_responses();
    let filed = answers.remove(1).unwrap_set_email().unwrap().updated(&draft);
    assert!(filed.is_ok(), "{filed:?}");

    // The news, and what they are about
    match news.next().await.unwrap().unwrap() {
        PushNotification::StateChange(change) => assert!(change.has_type(DataType::Email)),
        other => panic!("{other:?}"),
    }
    let mut request = new_request();
    request.changes_email(written_state);
    let changes = request.send_changes_email().await.unwrap();
    assert_eq!(changes.updated(), [draft]);
    let [arrived] = changes.created() else {
        panic!("{changes:?}");
    };
    let filter = Filter::and([
        email::query::Filter::subject("jmap-client"),
        email::query::Filter::in_mailbox(&inbox),
    ]);
    let newest_first = [email::query::Comparator::received_at().descending()];
    let mut request = new_request();
    request.query_email().filter(filter).sort(newest_first);
    let found = request.send_query_email().await;
    assert_eq!(found.unwrap().ids(), changes.created());

    let mut request = new_request();
    let get = request.get_email().ids([arrived]);
    get.properties([Property::BodyValues, Property::TextBody, Property::Attachments]);
    get.arguments().fetch_text_body_values(true);
    let email = request.send_get_email().await.unwrap().take_list().remove(0);
    let text = email.text_body().unwrap()[0].part_id().unwrap();
    assert_eq!(email.body_value(text).unwrap().value().trim_end(), "Grüße");
    let attachment = &email.attachments().unwrap()[0];
    assert_eq!(attachment.name(), Some("größe.bin"));
    let file = client.download(attachment.blob_id().unwrap()).await;
    assert_eq!(file.unwrap(), ATTACHMENT);

    // It is marked, moved and destroyed.
    let mut request = new_request();
    request.set_email().update(arrived).keywords(["$flagged", "work"]);
    request.send_set_email().await.unwrap().updated(arrived).unwrap();
    let archive = mailbox(Role::Archive).await;
    let mut request = new_request();
    request.set_email().update(arrived).mailbox_ids([&archive]);
    request.send_set_email().await.unwrap().updated(arrived).unwrap();
    let read = async || {
        let mut request = new_request();
        request.get_email().ids([arrived]).properties([Property::Keywords, Property::MailboxIds]);
        request.send_get_email().await.unwrap().take_list().pop()
    };
    let email = read().await.unwrap();
    let mut keywords = email.keywords();
    keywords.sort_unstable();
    assert_eq!(keywords, ["$flagged", "work"]);
    assert_eq!(email.mailbox_ids(), [&archive]);
    let mut request = new_request();
    request.set_email().destroy([arrived]);
    request.send_set_email().await.unwrap().destroyed(arrived).unwrap();
    assert!(read().await.is_none());
}
