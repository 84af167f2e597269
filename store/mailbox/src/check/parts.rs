//! Invariant checks for the parts of attachments: none is lost, and none is leaked.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_kv::{KeySpace, KvError};

use super::InvariantCheck;
use crate::{
    AttachmentUsage, PackId, attachment_usage, chunk_part_keys,
    cold::{self, PackState},
    key,
    part::{self, PartList, PartRecord},
    scan::all_key_values,
};

/// Takes all keys of the body space, and removes those that a part's record accounts for.
pub(super) fn check(
    check: &mut InvariantCheck<'_>,
    stored: &mut BTreeSet<Vec<u8>>,
) -> Result<(), KvError> {
    let mut usage = AttachmentUsage::default();
    let mut refs: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
    for tag in [key::CHUNK_BY_HASH, key::CHUNK_BY_UPLOAD] {
        for (chunk, value) in all_key_values(check.view, KeySpace::Index, &[tag])? {
            usage.base64_bytes += u64::from(PartList::decode(&value)?.base64_len);
            check.expect(stored.contains(&chunk), || {
                format!("missing chunk {chunk:02x?} has a part list")
            });
        }
        for (chunk, value) in all_key_values(check.view, KeySpace::Body, &[tag])? {
            let listed = part::listed_keys(check.view, &chunk)?;
            // A chunk that was repaired from another encoding needs no parts.
            let needed = chunk_part_keys(&value);
            check.expect(needed == listed || needed.is_empty(), || {
                format!("chunk {chunk:02x?} does not match its part list")
            });
            for part in listed {
                *refs.entry(part).or_default() += 1;
            }
        }
    }
    let mut in_packs: BTreeMap<PackId, u64> = BTreeMap::new();
    for (part, value) in all_key_values(check.view, KeySpace::Index, &[key::PART])? {
        let record = PartRecord::decode(&value)?;
        usage.stored_bytes += record.len;
        check.expect(refs.remove(&part) == Some(record.refs), || {
            format!("part {part:02x?} has a wrong reference count")
        });
        if let Some(location) = record.location {
            *in_packs.entry(location.pack).or_default() += record.len;
        }
        if record.is_local() {
            stored.remove(&part);
            let bytes = check.view.get(KeySpace::Body, &part)?;
            let is_intact =
                bytes.is_some_and(|bytes| key::part(blake3::hash(&bytes).as_bytes()) == part);
            check.expect(is_intact, || {
                format!("part {part:02x?} is missing, or does not match its digest")
            });
        }
    }
    for (pack, state) in cold::packs(check.view)? {
        if let PackState::Stored { live_bytes, .. } = state {
            check.expect(in_packs.remove(&pack).unwrap_or(0) == live_bytes, || {
                format!("pack {pack} has a wrong count of live bytes")
            });
        }
    }
    check.expect(in_packs.is_empty(), || format!("parts are in unstored packs: {in_packs:?}"));
    check.expect(refs.is_empty(), || format!("{} parts have no record", refs.len()));
    let recorded = attachment_usage(check.view)?;
    check.expect(recorded == usage, || {
        format!("the parts add up to {usage:?}, but the record says {recorded:?}")
    });
    Ok(())
}
