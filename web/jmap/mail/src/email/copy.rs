//! `Email/copy` (RFC 8621 §4.7).

use std::collections::BTreeMap;

use mailrook_jmap::{
    Arguments, CallContext, CopyArguments, CopyResponse, Id, Invocation, MethodError,
    MethodErrorType, SetError, SetErrorType,
};
use mailrook_mime::parse_header_fields;
use mailrook_store_api::shard::EmailRecord;
use mailrook_types::MessageId;
use serde_json::{Map, Value, json};

use super::{
    create::{MailboxNames, NewEmail, created_value},
    place::{email_flags, take_keywords, take_mailboxes},
    set::{is_successor, set, take_received},
};
use crate::{
    MailMethods,
    account::MailAccount,
    blob_id::BlobId,
    error::{store_error, store_set_error},
    index::visible_copies,
};

/// Runs `Email/copy`, and `Email/set` for the originals if the client wants them destroyed or updated.
pub(crate) async fn copy(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &mut CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let copy = CopyArguments::take(&mut arguments, &context.limits)?;
    let patch: Option<Map<String, Value>> = arguments.take_optional("onSuccessUpdateOriginal")?;
    arguments.finish()?;
    let from = methods.open_source(context, &copy.from_account_id).await?;
    let mut to = methods.open(context, &copy.account_id).await?;
    let from_state = from.state().await?;
    let old_state = to.state().await?;
    let differs = |expected: &Option<String>, state: &str| {
        expected.as_ref().is_some_and(|expected| expected != state)
    };
    if differs(&copy.if_from_in_state, &from_state) || differs(&copy.if_in_state, &old_state) {
        return Err(MethodErrorType::StateMismatch.into());
    }
    let names = to.mailbox_names().await.map_err(store_error)?;
    let (mut created, mut not_created) = (BTreeMap::new(), BTreeMap::new());
    let (mut originals, mut steps) = (Vec::new(), 0);
    for (creation, properties) in copy.create {
        let copied = copy_email(&from, &to, &names, &creation, properties, context).await;
        match copied {
            Ok((original, email, taken)) => {
                steps += taken;
                originals.push(original);
                let (id, properties) = created_value(&email);
                context.record_created(creation.clone(), id);
                created.insert(creation, properties);
            }
            Err(error) => {
                not_created.insert(creation, error);
            }
        }
    }
    let new_state = to.new_state().await?;
    let response = CopyResponse {
        from_account_id: copy.from_account_id.clone(),
        account_id: copy.account_id,
        old_state: is_successor(&old_state, &new_state, steps).then_some(old_state),
        new_state,
        created,
        not_created,
    };
    let mut responses = vec![Invocation::reply("Email/copy", &response)];
    if (copy.on_success_destroy_original || patch.is_some()) && !originals.is_empty() {
        let (operation, objects) = match copy.on_success_destroy_original {
            true => ("destroy", json!(originals)),
            false => ("update", originals.iter().map(|id| (id.as_str(), json!(patch))).collect()),
        };
        let arguments = json!({
            "accountId": copy.from_account_id,
            "ifInState": copy.destroy_from_if_in_state,
            operation: objects,
        });
        if let Value::Object(arguments) = arguments {
            // The client must learn of the copies even if the originals stay.
            let changed = set(methods, Arguments::new(arguments), context).await;
            let failed = |error| vec![Invocation::reply("error", &error)];
            responses.extend(changed.unwrap_or_else(failed));
        }
    }
    Ok(responses)
}

async fn copy_email(
    from: &MailAccount<'_>,
    to: &MailAccount<'_>,
    names: &MailboxNames,
    creation: &Id,
    mut properties: Map<String, Value>,
    context: &CallContext,
) -> Result<(Id, EmailRecord, u64), SetError> {
    let not_found = || SetError::from(SetErrorType::NotFound);
    let id = properties.remove("id");
    let id = id.as_ref().and_then(Value::as_str).and_then(|id| Id::parse(id).ok());
    let id = id.ok_or_else(|| {
        SetError::invalid_properties(["id"], "the id of the email to copy is required")
    })?;
    let mailboxes = take_mailboxes(&mut properties, context)?;
    let flags = take_keywords(&mut properties)?;
    let received = take_received(&mut properties)?;
    let omits_bcc = properties.get("header:Bcc").is_some_and(Value::is_null);
    properties.retain(|_, value| !value.is_null());
    if let Some(name) = properties.keys().next() {
        let text = "only mailboxIds, keywords and receivedAt can be set on a copy";
        return Err(SetError::invalid_properties([name], text));
    }
    let message = MessageId::parse(id.as_str()).ok_or_else(not_found)?;
    let emails = from.emails(vec![message], false).await.map_err(store_set_error)?;
    let email = emails.unwrap_or_default().into_iter().next();
    let visible = email.filter(|email| visible_copies(email).next().is_some());
    let original = visible.ok_or_else(not_found)?;
    let blob = Id::parse(&BlobId::message(message).to_string()).map_err(|_| not_found())?;
    context.budget.spend(original.size as usize)?;
    let memory = to.reserve_memory(original.size.into()).await;
    let _memory = memory.map_err(store_set_error)?;
    let blob = from.find_blob(&blob).await.map_err(store_set_error)?;
    let mut raw = blob.ok_or_else(not_found)?.read_all().await.map_err(store_set_error)?;
    if omits_bcc {
        remove_bcc(&mut raw);
    }
    let steps = if mailboxes.len() > 1 { 2 } else { 1 };
    let flags = match (flags, &to.guest) {
        (Some(flags), _) => flags,
        (None, Some(view)) => view.permitted_flags(&mailboxes, email_flags(&original)),
        (None, None) => email_flags(&original),
    };
    let copy = NewEmail {
        raw,
        mailboxes,
        flags,
        received: received.unwrap_or(original.received),
        key: context.creation_key(creation),
    };
    let copy = to.create_email(names, copy).await?;
    to.train_appended(&copy);
    Ok((id, copy, steps))
}

fn remove_bcc(message: &mut Vec<u8>) {
    let header_len: usize = parse_header_fields(message).map(|field| field.raw.len()).sum();
    let kept = parse_header_fields(message).filter(|field| !field.has_name("Bcc"));
    let kept: Vec<u8> = kept.flat_map(|field| field.raw).copied().collect();
    message.splice(..header_len, kept);
}
