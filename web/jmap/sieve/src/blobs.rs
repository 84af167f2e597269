//! Script texts as blobs.
//!
//! The blob id of a stored script is `Us{id}_{digest}`. The digest makes the id change with the
//! text, because a blob is immutable (RFC 8620 §6). The `U` makes `web/jmap/mail` ask its
//! [`UploadSource`] for it; no upload's id continues with `s`.

use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, TryStreamExt, future::BoxFuture};
use mailrook_jmap::uploads::UploadError;
use mailrook_jmap::{CallContext, Id, IdReference, SetError, SetErrorType};
use mailrook_jmap_mail::UploadSource;
use mailrook_sieve_store::{ScriptId, ScriptInfo, ScriptRef, SieveError, SieveStore};
use mailrook_store_api::StoreFuture;
use mailrook_types::AccountId;
use serde_json::json;

use crate::{SieveServices, error::Failure};

const PREFIX: &str = "Us";

/// Uploaded files, and the texts of stored scripts.
pub struct ScriptBlobs {
    /// Store of the scripts.
    pub sieve: SieveStore,
    /// Source of all other files.
    pub uploads: Arc<dyn UploadSource>,
}

impl UploadSource for ScriptBlobs {
    fn read<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<Bytes>> {
        let Some(script) = script_of_blob(id) else {
            return self.uploads.read(account, id);
        };
        async move {
            match self.sieve.get(account, ScriptRef::Id(script)).await {
                Ok(script) => Ok((blob_id(&script.info) == *id).then(|| script.text.into())),
                Err(SieveError::Store(error)) => Err(error),
                Err(_) => Ok(None),
            }
        }
        .boxed()
    }

    /// Scripts are too small to count.
    fn size<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<u64>> {
        self.uploads.size(account, id)
    }

    fn write(&self, account: AccountId, file: Bytes) -> BoxFuture<'_, Result<Id, UploadError>> {
        self.uploads.write(account, file)
    }
}

/// Blob id of a stored script.
pub(crate) fn blob_id(script: &ScriptInfo) -> Id {
    format_blob_id(script.id, script.digest.into())
}

/// Blob id that a script has once `text` is stored in it.
pub(crate) fn blob_id_with_text(script: ScriptId, text: &[u8]) -> Id {
    format_blob_id(script, blake3::hash(text))
}

fn format_blob_id(script: ScriptId, digest: blake3::Hash) -> Id {
    let text = format!("{PREFIX}{}_{}", script.0, &digest.to_hex()[..32]);
    Id::parse(&text).expect("letters, digits and an underscore form a valid id")
}

fn script_of_blob(id: &Id) -> Option<ScriptId> {
    let (script, _) = id.as_str().strip_prefix(PREFIX)?.split_once('_')?;
    script.parse().ok().map(ScriptId)
}

/// Reads any blob of the account as a script's text, up to the maximum size of a script.
pub(crate) async fn read_text(
    services: &SieveServices,
    account: AccountId,
    blob: &IdReference,
    context: &CallContext,
) -> Result<Vec<u8>, Failure> {
    context.budget.spend(0).map_err(SetError::from)?;
    let found = match context.resolve(blob) {
        Some(id) => services.blobs.find_blob(account, &id).await?,
        None => None,
    };
    let found = found.ok_or_else(|| {
        let text = format!("there is no blob \"{blob}\"");
        SetError::new(SetErrorType::BlobNotFound, text).with("notFound", json!([blob]))
    })?;
    let size_max = services.sieve.config().script_size_max.0;
    let (mut pieces, mut text) = (found.into_stream(), Vec::new());
    while let Some(piece) = pieces.try_next().await? {
        context.budget.spend(piece.len()).map_err(SetError::from)?;
        if (text.len() + piece.len()) as u64 > size_max {
            return Err(SieveError::TooLarge(size_max).into());
        }
        text.extend_from_slice(&piece);
    }
    Ok(text)
}
