//! Blob management methods (RFC 9404), and copying blobs between accounts (RFC 8620 §6.3).

mod copy;
mod get;
mod lookup;
mod upload;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::{FutureExt, future::BoxFuture};
use mailrook_jmap::{
    Arguments, CallContext, Id, IdReference, Invocation, MethodError, MethodErrorType, Methods,
};
use serde_json::{Value, json};

use crate::MailMethods;

/// Capability of these methods. `Blob/copy` is part of the core.
pub const BLOB_CAPABILITY: &str = "urn:ietf:params:jmap:blob";

/// Maximum data sources per blob: the minimum that RFC 9404 §3.1 requires.
const DATA_SOURCES_MAX: usize = 64;

/// Methods of the data type `Blob`.
pub struct BlobMethods(pub Arc<MailMethods>);

impl BlobMethods {
    /// Properties of the capability for each account.
    pub fn account_properties(&self) -> Value {
        json!({
            "maxSizeBlobSet": self.0.message_bytes_max(),
            "maxDataSources": DATA_SOURCES_MAX,
            "supportedTypeNames": lookup::TYPES,
            "supportedDigestAlgorithms": get::DIGESTS.map(|(name, _)| name),
        })
    }
}

impl Methods for BlobMethods {
    fn live_account_properties(&self, capability: &str) -> Option<Value> {
        (capability == BLOB_CAPABILITY).then(|| self.account_properties())
    }

    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        async move {
            let arguments = Arguments::new(call.arguments);
            let answer = match &*call.name {
                "Blob/upload" => upload::upload(&self.0, arguments, context).await,
                "Blob/get" => get::get(&self.0, arguments, context).await,
                "Blob/lookup" => lookup::lookup(&self.0, arguments, context).await,
                "Blob/copy" => copy::copy(&self.0, arguments, context).await,
                _ => return Err(MethodErrorType::UnknownMethod.into()),
            };
            Ok(vec![answer?])
        }
        .boxed()
    }
}

/// Takes the ids that a method reads, resolving references to blobs created in the same request.
fn take_ids(
    arguments: &mut Arguments,
    context: &CallContext,
) -> Result<(Vec<Id>, Vec<IdReference>), MethodError> {
    let references: Vec<IdReference> = arguments.take("ids")?;
    if references.len() > context.limits.max_objects_in_get {
        let text = format!("{} ids exceed \"maxObjectsInGet\"", references.len());
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    }
    let (mut ids, mut unknown) = (Vec::new(), Vec::new());
    for reference in references {
        match context.resolve(&reference) {
            Some(id) if !ids.contains(&id) => ids.push(id),
            Some(_) => {}
            None => unknown.push(reference),
        }
    }
    Ok((ids, unknown))
}
