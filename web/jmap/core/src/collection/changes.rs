//! `/changes` for types with few objects and no change history (RFC 8620 §5.2). The state string
//! lists each object with a digest, so changes are computed by comparing two states.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::{ChangesArguments, ChangesResponse, Id, MethodError, MethodErrorType};

/// Maximum objects listed in a state string; 20 take 800 bytes.
const LISTED_MAX: usize = 20;

/// Digest of each object of a data type, by object id.
type Digests = BTreeMap<Id, String>;

/// State string for a type with few objects: one digest per object, or a single digest if there are
/// too many.
pub fn digest_state(all: &[(Id, Value)]) -> String {
    itemized_state(all).unwrap_or_else(|| {
        let text = json!(all).to_string();
        blake3::hash(text.as_bytes()).to_hex()[..16].to_owned()
    })
}

/// Builds a state string that lists the objects, `:id.digest:id.digest`; `None` if there are too
/// many.
fn itemized_state(all: &[(Id, Value)]) -> Option<String> {
    (all.len() <= LISTED_MAX).then(|| format_state(&digests(all)))
}

fn digests(all: &[(Id, Value)]) -> Digests {
    let digest = |(id, object): &(Id, Value)| {
        let digest = blake3::hash(object.to_string().as_bytes());
        (id.clone(), digest.to_hex()[..12].to_owned())
    };
    all.iter().map(digest).collect()
}

fn format_state(digests: &Digests) -> String {
    let items = digests.iter().map(|(id, digest)| format!("{id}.{digest}"));
    format!(":{}", items.collect::<Vec<String>>().join(":"))
}

fn parse_state(state: &str) -> Option<Digests> {
    let parse = |item: &str| {
        let (id, digest) = item.split_once('.')?;
        Some((Id::parse(id).ok()?, digest.to_owned()))
    };
    let items = state.strip_prefix(':')?.split_terminator(':');
    // An intermediate state has old and new objects.
    if items.clone().count() > 2 * LISTED_MAX {
        return None;
    }
    items.map(parse).collect()
}

/// Response of a `/changes`.
///
/// # Errors
/// `cannotCalculateChanges` if something has changed, and the client's state does not list its objects.
pub fn changes_response(
    asked: ChangesArguments,
    all: &[(Id, Value)],
) -> Result<ChangesResponse, MethodError> {
    let mut response = ChangesResponse {
        account_id: asked.account_id,
        old_state: asked.since_state,
        new_state: digest_state(all),
        has_more_changes: false,
        created: Vec::new(),
        updated: Vec::new(),
        destroyed: Vec::new(),
    };
    if response.old_state == response.new_state {
        return Ok(response);
    }
    let known = parse_state(&response.old_state);
    let mut known = known.ok_or(MethodErrorType::CannotCalculateChanges)?;
    let current = digests(all);
    let mut changed: BTreeSet<Id> = known.keys().chain(current.keys()).cloned().collect();
    changed.retain(|id| known.get(id) != current.get(id));
    for (count, id) in (0..).zip(changed) {
        if asked.max_changes == Some(count) {
            response.new_state = format_state(&known);
            response.has_more_changes = true;
            break;
        }
        match current.get(&id) {
            None => {
                known.remove(&id);
                response.destroyed.push(id);
            }
            Some(digest) => match known.insert(id.clone(), digest.clone()) {
                None => response.created.push(id),
                Some(_) => response.updated.push(id),
            },
        }
    }
    Ok(response)
}
