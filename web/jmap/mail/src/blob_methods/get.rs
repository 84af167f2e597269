//! `Blob/get` (RFC 9404 §4.2).

use std::collections::BTreeSet;

use aws_lc_rs::digest::{Algorithm, SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA512, digest};
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use futures::StreamExt;
use mailrook_jmap::{
    Arguments, ByteBudget, CallContext, Id, Invocation, MethodError, MethodErrorType,
};
use serde_json::{Map, Value, json};

use super::take_ids;
use crate::{MailMethods, blob::Blob, error::store_error};

/// Supported digest algorithms, by their lowercase names in the HTTP digest algorithm registry.
pub(super) const DIGESTS: [(&str, &Algorithm); 3] =
    [("sha", &SHA1_FOR_LEGACY_USE_ONLY), ("sha-256", &SHA256), ("sha-512", &SHA512)];

/// Maximum total bytes that one call reads if it requests several blobs.
const READ_BYTES_MAX: u64 = 64 << 20;

/// Maximum bytes of blob data in one response. Larger data should be downloaded.
const SELECTED_BYTES_MAX: usize = 16 << 20;

/// Requested property of a blob.
enum Property {
    /// Text, or base64 if the data is not valid UTF-8.
    Data,
    Text,
    Base64,
    Size,
    Digest(&'static Algorithm),
}

impl Property {
    fn parse(name: &str) -> Result<Property, MethodError> {
        let unknown =
            || MethodError::invalid_arguments(format_args!("unknown property \"{name}\""));
        Ok(match name {
            "data" => Property::Data,
            "data:asText" => Property::Text,
            "data:asBase64" => Property::Base64,
            "size" => Property::Size,
            _ => {
                let algorithm = name.strip_prefix("digest:");
                let mut known = DIGESTS.iter();
                let found = known.find(|(known, _)| algorithm == Some(*known));
                Property::Digest(found.ok_or_else(unknown)?.1)
            }
        })
    }
}

/// Selected range of a blob.
struct Selection {
    bytes: Vec<u8>,
    /// Size of the entire blob, if requested.
    size: Option<u64>,
    /// True if the blob ends before the requested range does.
    is_truncated: bool,
}

/// Runs `Blob/get`.
pub(super) async fn get(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Invocation, MethodError> {
    let account_id: Id = arguments.take("accountId")?;
    let (ids, unknown) = take_ids(&mut arguments, context)?;
    let names: Option<BTreeSet<String>> = arguments.take_optional("properties")?;
    let offset: Option<u64> = arguments.take_optional("offset")?;
    let length: Option<u64> = arguments.take_optional("length")?;
    arguments.finish()?;
    let names = names.unwrap_or_else(|| ["data", "size"].map(str::to_owned).into());
    let names = names.into_iter().filter(|name| name != "id");
    let properties = names.map(|name| Ok((Property::parse(&name)?, name)));
    let properties: Vec<(Property, String)> = properties.collect::<Result<_, MethodError>>()?;
    let account = methods.open(context, &account_id).await?;

    let wants_size = properties.iter().any(|(wanted, _)| matches!(wanted, Property::Size));
    let wants_bytes = properties.iter().any(|(wanted, _)| !matches!(wanted, Property::Size));
    let mut reader = Reader {
        start: if wants_bytes { offset.unwrap_or(0) } else { 0 },
        length: if wants_bytes { length } else { Some(0) },
        wants_size,
        bytes_read: 0,
        bytes_selected: 0,
        may_be_long: ids.len() == 1,
    };
    let mut list = Vec::new();
    let mut not_found: Vec<Value> = unknown.iter().map(|id| json!(id)).collect();
    for id in ids {
        context.budget.spend(0)?;
        let memory = account.stage_blobs(std::slice::from_ref(&id)).await;
        let _memory = memory.map_err(store_error)?;
        let blob = account.find_blob(&id).await.map_err(store_error)?;
        let Some(blob) = blob else {
            not_found.push(json!(id));
            continue;
        };
        let selection = reader.read(blob, &context.budget).await?;
        let mut object = Map::from_iter([("id".to_owned(), json!(id))]);
        if selection.is_truncated && wants_bytes {
            object.insert("isTruncated".to_owned(), json!(true));
        }
        for (property, name) in &properties {
            selection.write(property, name, &mut object);
        }
        list.push(object);
    }
    let response = json!({"accountId": account_id, "list": list, "notFound": not_found});
    Ok(Invocation::reply("Blob/get", &response))
}

impl Selection {
    fn write(&self, property: &Property, name: &str, object: &mut Map<String, Value>) {
        let text = std::str::from_utf8(&self.bytes);
        let (name, value) = match property {
            Property::Size => (name, json!(self.size)),
            Property::Base64 => (name, json!(BASE64.encode(&self.bytes))),
            Property::Digest(algorithm) => {
                let digest = digest(algorithm, &self.bytes);
                (name, json!(BASE64.encode(digest)))
            }
            Property::Text | Property::Data => {
                if text.is_err() {
                    object.insert("isEncodingProblem".to_owned(), json!(true));
                }
                match (property, text) {
                    (Property::Data, Err(_)) => {
                        ("data:asBase64", json!(BASE64.encode(&self.bytes)))
                    }
                    (_, text) => ("data:asText", json!(text.ok())),
                }
            }
        };
        object.insert(name.to_owned(), value);
    }
}

/// Reads the same range from several blobs.
struct Reader {
    start: u64,
    /// Length of the range; `None` reads to the end.
    length: Option<u64>,
    wants_size: bool,
    bytes_read: u64,
    bytes_selected: usize,
    may_be_long: bool,
}

impl Reader {
    async fn read(&mut self, blob: Blob, budget: &ByteBudget) -> Result<Selection, MethodError> {
        let known_size = blob.size();
        let end = self.length.map(|length| self.start.saturating_add(length));
        let mut bytes = Vec::new();
        let (mut at, mut is_whole) = (0_u64, true);
        let mut pieces = blob.into_stream();
        loop {
            let has_all = end.is_some_and(|end| at >= end);
            if has_all && (known_size.is_some() || !self.wants_size) {
                is_whole = false;
                break;
            }
            let Some(piece) = pieces.next().await else {
                break;
            };
            let piece = piece.map_err(store_error)?;
            budget.spend(piece.len())?;
            let position = |offset: u64| {
                let within = offset.saturating_sub(at).min(piece.len() as u64);
                usize::try_from(within).unwrap_or(piece.len())
            };
            let selected = position(self.start)..end.map_or(piece.len(), position);
            bytes.extend_from_slice(piece.get(selected).unwrap_or_default());
            at += piece.len() as u64;
            self.bytes_read += piece.len() as u64;
            let is_too_much = self.bytes_read > READ_BYTES_MAX && !self.may_be_long;
            if is_too_much || self.bytes_selected + bytes.len() > SELECTED_BYTES_MAX {
                let text =
                    "the blobs are too large for one response; request ranges, or download them";
                return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
            }
        }
        self.bytes_selected += bytes.len();
        let size = known_size.or(is_whole.then_some(at));
        Ok(Selection { is_truncated: is_whole && end.unwrap_or(self.start) > at, bytes, size })
    }
}
