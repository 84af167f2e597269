//! `Email/import` (RFC 8621 §4.8).

use std::collections::BTreeMap;

use mailrook_jmap::{
    Arguments, CallContext, Id, Invocation, MethodError, MethodErrorType, SetError, SetErrorType,
};
use mailrook_mime::{normalize_message, parse_date, parse_header_fields};
use mailrook_store_api::{StoreError, shard::EmailRecord};
use mailrook_types::Timestamp;
use serde::Serialize;
use serde_json::{Map, Value};

use super::{
    create::{MailboxNames, NewEmail, created_value},
    place::{take_keywords, take_mailboxes},
    set::{is_successor, take_received},
};
use crate::{
    MailMethods,
    account::MailAccount,
    error::{store_error, store_set_error},
};

/// Maximum header bytes searched for a date.
const HEADER_BYTES_MAX: usize = 64 << 10;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ImportResponse {
    account_id: Id,
    old_state: Option<String>,
    new_state: String,
    created: Option<BTreeMap<Id, Map<String, Value>>>,
    not_created: Option<BTreeMap<Id, SetError>>,
}

/// Runs `Email/import`.
pub(crate) async fn import(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &mut CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let account_id: Id = arguments.take("accountId")?;
    let if_in_state: Option<String> = arguments.take_optional("ifInState")?;
    let emails = arguments.take_creations("emails")?;
    arguments.finish()?;
    if emails.len() > context.limits.max_objects_in_set {
        let text = format!("{} emails exceed \"maxObjectsInSet\"", emails.len());
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    }
    let mut account = methods.open(context, &account_id).await?;
    let old_state = account.state().await?;
    if if_in_state.is_some_and(|state| state != old_state) {
        return Err(MethodErrorType::StateMismatch.into());
    }
    let names = account.mailbox_names().await.map_err(store_error)?;
    let (mut created, mut not_created, mut steps) = (BTreeMap::new(), BTreeMap::new(), 0);
    for (creation, properties) in emails {
        let email = import_email(&account, &names, &creation, properties, context).await;
        match email {
            Ok((email, taken)) => {
                steps += taken;
                let (id, properties) = created_value(&email);
                context.record_created(creation.clone(), id);
                created.insert(creation, properties);
            }
            Err(error) => {
                not_created.insert(creation, error);
            }
        }
    }
    let new_state = account.new_state().await?;
    let response = ImportResponse {
        account_id,
        old_state: is_successor(&old_state, &new_state, steps).then_some(old_state),
        new_state,
        created: Some(created).filter(|created| !created.is_empty()),
        not_created: Some(not_created).filter(|not_created| !not_created.is_empty()),
    };
    Ok(vec![Invocation::reply("Email/import", &response)])
}

async fn import_email(
    account: &MailAccount<'_>,
    names: &MailboxNames,
    creation: &Id,
    mut properties: Map<String, Value>,
    context: &CallContext,
) -> Result<(EmailRecord, u64), SetError> {
    let wrong_blob = |text: &str| SetError::invalid_properties(["blobId"], text);
    let blob = properties.remove("blobId");
    let blob = blob.as_ref().and_then(Value::as_str).and_then(|id| Id::parse(id).ok());
    let blob = blob.ok_or_else(|| wrong_blob("blobId is required to import an email"))?;
    let mailboxes = take_mailboxes(&mut properties, context)?;
    let flags = take_keywords(&mut properties)?.unwrap_or_default();
    let received = take_received(&mut properties)?;
    properties.retain(|_, value| !value.is_null());
    if let Some(name) = properties.keys().next() {
        let text = format!("unknown EmailImport property \"{name}\"");
        return Err(SetError::invalid_properties([name], text));
    }
    context.budget.spend(0)?;
    let size = account.blob_source_size(&blob).await.map_err(store_set_error)?;
    let _memory = account.reserve_memory(size).await.map_err(store_set_error)?;
    let blob = account.find_blob(&blob).await.map_err(store_set_error)?;
    let blob = blob.ok_or_else(|| wrong_blob("there is no such blob"))?;
    let mut raw = blob.read_all().await.map_err(store_set_error)?;
    context.budget.spend(raw.len())?;
    remove_file_prefix(&mut raw);
    if !looks_like_message(&raw) {
        let text = "the blob does not begin with a header field";
        return Err(SetError::new(SetErrorType::InvalidEmail, text));
    }
    // RFC 8621 §4.8 lets the server repair a message. IMAP and POP3 need CRLF, and no binary parts.
    let raw = tokio::task::spawn_blocking(move || normalize_message(raw)).await;
    let raw = raw.map_err(|error| store_set_error(StoreError::Internal(error.to_string())))?;
    let steps = if mailboxes.len() > 1 { 2 } else { 1 };
    let email = NewEmail {
        received: received.or_else(|| last_received(&raw)).unwrap_or_else(Timestamp::now),
        raw,
        mailboxes,
        flags,
        key: context.creation_key(creation),
    };
    let email = account.create_email(names, email).await?;
    account.train_appended(&email);
    Ok((email, steps))
}

/// Removes what precedes the message in a saved file: a byte order mark, and the `From ` line of
/// an mbox (RFC 4155 §2).
pub(crate) fn remove_file_prefix(raw: &mut Vec<u8>) {
    let file = raw.as_slice();
    let mut message = file.strip_prefix(b"\xef\xbb\xbf").unwrap_or(file);
    // `From : a@b` is a header field (RFC 5322 §4.5.2).
    if (message.starts_with(b"From ") || message.starts_with(b">From "))
        && !looks_like_message(message)
        && let Some(end) = message.iter().position(|byte| *byte == b'\n')
    {
        message = &message[end + 1..];
    }
    let prefix_len = file.len() - message.len();
    raw.drain(..prefix_len);
}

/// True if the first line is a header field, as in every message.
pub(crate) fn looks_like_message(raw: &[u8]) -> bool {
    let first = parse_header_fields(&raw[..raw.len().min(HEADER_BYTES_MAX)]).next();
    first.is_some_and(|field| !field.name.is_empty() && field.name.iter().all(u8::is_ascii_graphic))
}

/// Date of the topmost `Received` field, which the last MTA added.
fn last_received(raw: &[u8]) -> Option<Timestamp> {
    let mut fields = parse_header_fields(&raw[..raw.len().min(HEADER_BYTES_MAX)]);
    let received = fields.find(|field| field.has_name("Received"))?;
    let date = received.value.rsplit(|byte| *byte == b';').next()?;
    parse_date(date).map(|date| date.at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_begin_with_a_field() {
        for (raw, expected) in [
            (&b"Subject: x\r\n\r\n"[..], true),
            (b"X-Any:\n\nbody", true),
            (b"", false),
            (b"\r\nbody", false),
            (b"From joe Mon Jan\nSubject: x", false),
            (b"\x89PNG\r\n", false),
        ] {
            assert_eq!(looks_like_message(raw), expected, "{raw:?}");
        }
        let raw = b"Received: from a by b\r\n for <c>; Thu, 1 Jan 1970 00:00:09 +0000\r\nReceived: x; Thu, 1 Jan 1970 00:00:01 +0000\r\n\r\n";
        assert_eq!(last_received(raw), Some(Timestamp(9_000)));
        assert_eq!(last_received(b"Received: x\r\n\r\n"), None);
    }
}
