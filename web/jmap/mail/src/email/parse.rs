//! `Email/parse` (RFC 8621 §4.9).

use std::collections::{BTreeMap, BTreeSet};

use mailrook_jmap::{Arguments, CallContext, Id, Invocation, MethodError, MethodErrorType};
use mailrook_store_api::StoreError;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::{
    fields::{EmailFields, EmailProperty},
    import::{looks_like_message, remove_file_prefix},
    message::Message,
};
use crate::{MailMethods, blob_id::BlobId, error::store_error};

/// Maximum blobs parsed per call. Each may be as large as a message.
const BLOBS_MAX: usize = 16;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ParseResponse {
    account_id: Id,
    parsed: Option<BTreeMap<Id, Map<String, Value>>>,
    not_parsable: Option<Vec<Id>>,
    not_found: Option<Vec<Id>>,
}

/// Runs `Email/parse`.
pub(crate) async fn parse(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let account_id: Id = arguments.take("accountId")?;
    let blob_ids: BTreeSet<Id> = arguments.take("blobIds")?;
    let fields = EmailFields::take_for_parse(&mut arguments)?;
    arguments.finish()?;
    if blob_ids.len() > BLOBS_MAX {
        let text = format!("too many blobs: {}; the limit is {BLOBS_MAX}", blob_ids.len());
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    }
    let account = methods.open(context, &account_id).await?;
    let (mut parsed, mut not_parsable, mut not_found) = (BTreeMap::new(), Vec::new(), Vec::new());
    for id in blob_ids {
        context.budget.spend(0)?;
        let size_max = account.blob_source_size(&id).await.map_err(store_error)?;
        let _memory = account.reserve_memory(size_max).await.map_err(store_error)?;
        let blob = account.find_blob(&id).await.map_err(store_error)?;
        let (Some(blob), Some(source)) = (blob, BlobId::parse(&id)) else {
            not_found.push(id);
            continue;
        };
        let mut raw = blob.read_all().await.map_err(store_error)?;
        let size = raw.len();
        context.budget.spend(size)?;
        remove_file_prefix(&mut raw);
        if !looks_like_message(&raw) {
            not_parsable.push(id);
            continue;
        }
        let fields = fields.clone();
        let write = tokio::task::spawn_blocking(move || parsed_value(source, size, raw, &fields));
        let failed =
            |error| store_error(StoreError::Internal(format!("cannot parse a blob: {error}")));
        parsed.insert(id, write.await.map_err(failed)?);
    }
    let listed = |ids: Vec<Id>| Some(ids).filter(|ids| !ids.is_empty());
    let response = ParseResponse {
        account_id,
        parsed: Some(parsed).filter(|parsed| !parsed.is_empty()),
        not_parsable: listed(not_parsable),
        not_found: listed(not_found),
    };
    Ok(vec![Invocation::reply("Email/parse", &response)])
}

/// Builds the parsed email, with `null` for properties that only stored emails have.
fn parsed_value(
    blob: BlobId,
    size: usize,
    raw: Vec<u8>,
    fields: &EmailFields,
) -> Map<String, Value> {
    let blob_id = blob.to_string();
    let mut object = Map::new();
    for (name, property) in &fields.properties {
        let value = match property {
            EmailProperty::BlobId => json!(blob_id),
            EmailProperty::Size => json!(size),
            _ => Value::Null,
        };
        object.insert(name.clone(), value);
    }
    Message::parse(blob, raw).write(fields, &mut object);
    object
}
