//! `Blob/copy` (RFC 8620 §6.3).

use std::collections::BTreeMap;

use mailrook_jmap::{
    Arguments, ByteBudget, CallContext, Id, Invocation, MethodError, MethodErrorType, SetError,
    SetErrorType,
};
use mailrook_store_api::UploadError;
use mailrook_types::AccountId;
use serde_json::json;

use crate::{MailMethods, error::store_set_error};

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
        let text = format!("{} blobs, more than \"maxObjectsInSet\"", blobs.len());
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    }
    let to = context.account(&account_id)?;
    let from = context.account(&from_account_id);
    let from = from.map_err(|_| MethodError::from(MethodErrorType::FromAccountNotFound))?;
    let (mut copied, mut not_copied) = (BTreeMap::new(), BTreeMap::new());
    for blob in blobs {
        match copy_blob(methods, from, to, &blob, &context.budget).await {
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
    methods: &MailMethods,
    from: AccountId,
    to: AccountId,
    id: &Id,
    budget: &ByteBudget,
) -> Result<Id, SetError> {
    budget.spend(0)?;
    let blob = methods.find_blob(from, id).await.map_err(store_set_error)?;
    let blob = blob.ok_or_else(|| SetError::from(SetErrorType::NotFound))?;
    let size = blob.size().and_then(|size| usize::try_from(size).ok());
    budget.spend(size.unwrap_or_default())?;
    if from == to {
        return Ok(id.clone());
    }
    let file = blob.read_all().await.map_err(store_set_error)?;
    let copy = methods.uploads.write(to, file.into()).await;
    copy.map_err(|error| match error {
        UploadError::Store(error) => store_set_error(error),
        error => SetError::new(SetErrorType::TooLarge, error),
    })
}
