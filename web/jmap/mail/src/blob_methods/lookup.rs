//! `Blob/lookup` (RFC 9404 §4.3).

use std::collections::{BTreeMap, HashMap};

use mailrook_jmap::{Arguments, CallContext, Id, Invocation, MethodError, MethodErrorType};
use mailrook_store_api::shard::EmailRecord;
use mailrook_types::MessageId;
use serde_json::{Value, json};

use super::take_ids;
use crate::{
    MAIL_CAPABILITY, MailMethods,
    blob_id::{BlobId, BlobSource},
    error::{store_error, unknown_account},
    ids::{email_id, mailbox_id, thread_id},
    index::visible_copies,
};

/// Data types that refer to blobs.
pub(super) const TYPES: [&str; 3] = ["Email", "Thread", "Mailbox"];

/// Runs `Blob/lookup`.
pub(super) async fn lookup(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Invocation, MethodError> {
    let account_id: Id = arguments.take("accountId")?;
    let types: Vec<String> = arguments.take("typeNames")?;
    let (ids, unknown) = take_ids(&mut arguments, context)?;
    arguments.finish()?;
    let is_known = |name: &String| TYPES.contains(&&**name) && context.uses(MAIL_CAPABILITY);
    if let Some(name) = types.iter().find(|name| !is_known(name)) {
        let text = format!(
            "the data type \"{name}\" does not reference blobs, or its capability is missing from \"using\""
        );
        return Err(MethodError::new(MethodErrorType::UnknownDataType, text));
    }
    let account = methods.open(context, &account_id).await?;
    let message = |id: &Id| match BlobId::parse(id)?.source {
        BlobSource::Message(message) => Some(message),
        BlobSource::Upload(_) => None,
    };
    let messages: Vec<MessageId> = ids.iter().filter_map(message).collect();
    let emails = account.emails(messages, false).await;
    let emails = emails.map_err(store_error)?.ok_or_else(unknown_account)?;
    let emails: HashMap<MessageId, EmailRecord> =
        emails.into_iter().map(|email| (email.message, email)).collect();
    let matched = |id: &Id| {
        // A nonexistent part is reported like its message, which is cheap and harmless.
        let email = message(id).and_then(|message| emails.get(&message));
        let email = email.filter(|email| visible_copies(email).next().is_some());
        let matched = types.iter().map(|name| {
            let ids: Vec<Id> = email.map_or_else(Vec::new, |email| match &**name {
                "Email" => vec![email_id(email.message)],
                "Thread" => vec![thread_id(email.thread)],
                _ => visible_copies(email).map(|copy| mailbox_id(copy.mailbox)).collect(),
            });
            (name, ids)
        });
        json!({"id": id, "matchedIds": matched.collect::<BTreeMap<_, _>>()})
    };
    let list: Vec<Value> = ids.iter().map(matched).collect();
    let response = json!({"accountId": account_id, "list": list, "notFound": unknown});
    Ok(Invocation::reply("Blob/lookup", &response))
}
