//! `Blob/upload` (RFC 9404 §4.1).

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use mailrook_jmap::uploads::UploadError;
use mailrook_jmap::{
    Arguments, CallContext, Id, IdReference, Invocation, MethodError, MethodErrorType, SetError,
    SetErrorType,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::DATA_SOURCES_MAX;
use crate::{MailMethods, account::MailAccount, error::store_set_error};

/// New blob.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewBlob {
    /// Data sources to concatenate.
    data: Vec<DataSource>,
    /// Media type from the client, which the response echoes unchanged.
    #[serde(rename = "type", default)]
    media_type: Option<String>,
}

/// `DataSourceObject`. Exactly one of the first three fields must be set.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DataSource {
    #[serde(rename = "data:asText", default)]
    text: Option<String>,
    #[serde(rename = "data:asBase64", default)]
    base64: Option<String>,
    #[serde(rename = "blobId", default)]
    blob: Option<IdReference>,
    #[serde(default)]
    offset: Option<u64>,
    #[serde(default)]
    length: Option<u64>,
}

/// Runs `Blob/upload`.
pub(super) async fn upload(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &mut CallContext,
) -> Result<Invocation, MethodError> {
    let account_id: Id = arguments.take("accountId")?;
    let create = arguments.take_creations("create")?;
    arguments.finish()?;
    let account = methods.open(context, &account_id).await?;
    if create.len() > context.limits.max_objects_in_set {
        let text = format!("{} blobs exceed \"maxObjectsInSet\"", create.len());
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    }
    let (mut created, mut not_created) = (Map::new(), BTreeMap::new());
    for (creation, blob) in create {
        match store(&account, blob, context).await {
            Ok((id, blob)) => {
                context.record_created(creation.clone(), id);
                created.insert(creation.to_string(), blob);
            }
            Err(error) => {
                not_created.insert(creation, error);
            }
        }
    }
    let response = json!({
        "accountId": account_id,
        "created": (!created.is_empty()).then_some(created),
        "notCreated": (!not_created.is_empty()).then_some(not_created),
    });
    Ok(Invocation::reply("Blob/upload", &response))
}

async fn store(
    account: &MailAccount<'_>,
    blob: Map<String, Value>,
    context: &CallContext,
) -> Result<(Id, Value), SetError> {
    let methods = account.methods;
    let wrong = |text: String| SetError::invalid_properties(["data"], text);
    let new: NewBlob =
        serde_json::from_value(Value::Object(blob)).map_err(|error| wrong(error.to_string()))?;
    if new.data.len() > DATA_SOURCES_MAX {
        return Err(wrong(format!("a blob can have at most {DATA_SOURCES_MAX} data sources")));
    }
    let blobs: Vec<Id> =
        (new.data.iter()).filter_map(|source| context.resolve(source.blob.as_ref()?)).collect();
    if !blobs.is_empty() {
        context.budget.spend(0)?;
    }
    let _memory = account.stage_blobs(&blobs).await.map_err(store_set_error)?;
    let mut file = Vec::new();
    for source in new.data {
        match source {
            DataSource {
                text: Some(text),
                base64: None,
                blob: None,
                offset: None,
                length: None,
            } => file.extend_from_slice(text.as_bytes()),
            DataSource {
                text: None,
                base64: Some(base64),
                blob: None,
                offset: None,
                length: None,
            } => {
                let decoded = BASE64.decode(base64);
                file.extend(decoded.map_err(|error| wrong(error.to_string()))?);
            }
            DataSource { text: None, base64: None, blob: Some(blob), offset, length } => {
                context.budget.spend(0)?;
                let piece = read(account, &blob, context).await?;
                context.budget.spend(piece.len())?;
                let start = offset.unwrap_or(0);
                let end = length.map_or(piece.len() as u64, |length| start.saturating_add(length));
                let range = usize::try_from(start).ok().zip(usize::try_from(end).ok());
                let part = range.and_then(|(start, end)| piece.get(start..end));
                let outside = || wrong(format!("{blob} is only {} bytes long", piece.len()));
                file.extend_from_slice(part.ok_or_else(outside)?);
            }
            _ => {
                let text =
                    "a data source must have exactly one of data:asText, data:asBase64 and blobId";
                return Err(wrong(text.to_owned()));
            }
        }
        if file.len() > methods.message_bytes_max() {
            return Err(too_large(methods.message_bytes_max() as u64));
        }
    }
    let size = file.len();
    let id = methods.uploads.write(account.uploader(), file.into()).await;
    let id = id.map_err(|error| match error {
        UploadError::TooLarge(bytes_max) => too_large(bytes_max),
        UploadError::Interrupted(why) => SetError::new(SetErrorType::RateLimit, why),
        UploadError::Store(error) => store_set_error(error),
    })?;
    let blob = json!({"id": id, "type": new.media_type, "size": size});
    Ok((id, blob))
}

fn too_large(bytes_max: u64) -> SetError {
    let text = format!("a blob can be at most {bytes_max} bytes long");
    SetError::new(SetErrorType::TooLarge, text)
}

async fn read(
    account: &MailAccount<'_>,
    blob: &IdReference,
    context: &CallContext,
) -> Result<Vec<u8>, SetError> {
    let found = match context.resolve(blob) {
        Some(id) => account.find_blob(&id).await,
        None => Ok(None),
    };
    match found.map_err(store_set_error)? {
        Some(found) => found.read_all().await.map_err(store_set_error),
        None => {
            let error = SetError::new(
                SetErrorType::BlobNotFound,
                "the blob of a data source does not exist",
            );
            Err(error.with("notFound", json!([blob])))
        }
    }
}
