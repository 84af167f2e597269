//! Photos and other media of a card. They are stored in the card, as `data:` URIs.

use base64::{Engine, engine::general_purpose::STANDARD};
use futures::TryStreamExt;
use mailrook_jmap::{Id, SetError};
use mailrook_jmap_mail::store_set_error;
use mailrook_mime::raster_media_type;
use mailrook_store_api::shard::limits::CARD_BYTES_MAX;
use serde_json::{Value, json};

use crate::{
    Object,
    card::{CardEditor, too_large},
};

/// Maximum number of media entries per card, because each may require reading a blob.
const MEDIA_MAX: usize = 16;

/// Number of Base64 characters that hold the signature of an image format.
const SIGNATURE_CHARS: usize = 24;

/// Replaces blob ids with `data:` URIs, and checks that embedded photos are images (RFC 9610 §3.5).
pub(crate) async fn embed_media(
    editor: &CardEditor<'_>,
    card: &mut Object,
) -> Result<(), SetError> {
    let Some(Value::Object(all)) = card.get_mut("media") else {
        return Ok(());
    };
    if all.len() > MEDIA_MAX {
        let text = format!("a card can have at most {MEDIA_MAX} media entries");
        return Err(SetError::invalid_properties(["media"], text));
    }
    for (key, media) in all {
        let Value::Object(media) = media else {
            continue;
        };
        let invalid = |text: &str| SetError::invalid_properties([format!("media/{key}")], text);
        if let Some(blob) = media.remove("blobId").filter(|blob| !blob.is_null()) {
            let file = read_blob(editor, &blob).await?;
            let file = file.ok_or_else(|| invalid("the blob does not exist"))?;
            let kind = raster_media_type(&file).unwrap_or("application/octet-stream");
            let uri = format!("data:{kind};base64,{}", STANDARD.encode(file));
            media.insert("uri".to_owned(), json!(uri));
            media.entry("mediaType").or_insert(json!(kind));
        }
        let uri = media.get("uri").and_then(Value::as_str).unwrap_or_default();
        let scheme = uri.trim_start().get(..5).unwrap_or_default();
        let is_photo = media.get("kind").and_then(Value::as_str) == Some("photo");
        if is_photo && scheme.eq_ignore_ascii_case("data:") {
            let (kind, uri) = image_uri(uri)
                .ok_or_else(|| invalid("a photo must be PNG, JPEG, GIF, WebP or AVIF"))?;
            media.insert("uri".to_owned(), json!(uri));
            // RFC 9610 §3.
            media.insert("mediaType".to_owned(), json!(kind));
        }
    }
    Ok(())
}

/// Reads a blob that is small enough for a card; `None` if it does not exist.
async fn read_blob(editor: &CardEditor<'_>, id: &Value) -> Result<Option<Vec<u8>>, SetError> {
    let Some(Ok(id)) = id.as_str().map(Id::parse) else {
        return Ok(None);
    };
    editor.budget.spend(0)?;
    let blob = editor.blobs.find_blob(editor.account, &id).await;
    let Some(blob) = blob.map_err(store_set_error)? else {
        return Ok(None);
    };
    let size = blob.size().and_then(|size| usize::try_from(size).ok());
    editor.budget.spend(size.unwrap_or(CARD_BYTES_MAX))?;
    let (mut pieces, mut file) = (blob.into_stream(), Vec::new());
    while let Some(piece) = pieces.try_next().await.map_err(store_set_error)? {
        if file.len() + piece.len() > CARD_BYTES_MAX {
            return Err(too_large());
        }
        file.extend_from_slice(&piece);
    }
    Ok(Some(file))
}

/// Returns the media type of a `data:` URI's content, and the URI with that type, since exports often
/// mislabel photos. `None` unless it holds a raster image.
fn image_uri(uri: &str) -> Option<(&'static str, String)> {
    let (header, data) = uri.split_once(',')?;
    if !header.to_ascii_lowercase().ends_with(";base64") {
        return None;
    }
    let signature = data.get(..SIGNATURE_CHARS).unwrap_or(data);
    let kind = raster_media_type(&STANDARD.decode(signature).ok()?)?;
    Some((kind, format!("data:{kind};base64,{data}")))
}
