//! `Blob/copy` (RFC 8620 §6.3).

use std::collections::BTreeMap;

use mailrook_jmap::uploads::UploadError;
use mailrook_jmap::{
    Arguments, ByteBudget, CallContext, Id, Invocation, MethodError, MethodErrorType, SetError,
    SetErrorType,
};
use serde_json::json;

use crate::{MailMethods, account::MailAccount, error::store_set_error};

/// Runs `Blob/copy`.
pub(super) async fn copy(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Invocation, MethodError> {
    let from_account_id: Id = arguments.take("fromAccountId")?;
    let account_id: Id = arguments.take("accountId")?;
    let blobs: Vec<Id> = arguments.take("blobIds")?;
    arguments.finish()?;
    if blobs.len() > context.limits.max_objects_in_set {
        let text = format!("{} blobs exceed \"maxObjectsInSet\"", blobs.len());
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    }
    let to = methods.open(context, &account_id).await?;
    let from = methods.open_source(context, &from_account_id).await?;
    let (mut copied, mut not_copied) = (BTreeMap::new(), BTreeMap::new());
    for blob in blobs {
        match copy_blob(&from, &to, &blob, &context.budget).await {
            Ok(copy) => {
                copied.insert(blob, copy);
            }
            Err(error) => {
                not_copied.insert(blob, error);
            }
        }
    }
    let response = json!({
        "fromAccountId": from_account_id,
        "accountId": account_id,
        "copied": (!copied.is_empty()).then_some(copied),
        "notCopied": (!not_copied.is_empty()).then_some(not_copied),
    });
    Ok(Invocation::reply("Blob/copy", &response))
}

async fn copy_blob(
    from: &MailAccount<'_>,
    to: &MailAccount<'_>,
    id: &Id,
    budget: &ByteBudget,
) -> Result<Id, SetError> {
    budget.spend(0)?;
    let memory = from.stage_blobs(std::slice::from_ref(id)).await;
    let _memory = memory.map_err(store_set_error)?;
    let blob = from.find_blob(id).await.map_err(store_set_error)?;
    let blob = blob.ok_or_else(|| SetError::from(SetErrorType::NotFound))?;
    let size = blob.size().and_then(|size| usize::try_from(size).ok());
    budget.spend(size.unwrap_or_default())?;
    if from.id == to.id {
        return Ok(id.clone());
    }
    let file = blob.read_all().await.map_err(store_set_error)?;
    if size.is_none() {
        budget.spend(file.len())?;
    }
    let copy = to.methods.uploads.write(to.uploader(), file.into()).await;
    copy.map_err(|error| match error {
        UploadError::Store(error) => store_set_error(error),
        error => SetError::new(SetErrorType::TooLarge, error),
    })
}
