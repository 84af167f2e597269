//! Collects the ARC sets of a message and checks that they are complete (RFC 8617 §5.2, steps 1 to
//! 3).

use mailrook_mime::HeaderField;

use crate::{
    canonicalization::Canonicalization,
    dkim::{Signature, SignatureKind},
    limits::{ARC_BYTES_MAX, ARC_SETS_MAX},
    message::Message,
    tag_list::TagList,
};

pub(crate) const RESULTS: &str = "ARC-Authentication-Results";
pub(crate) const SIGNATURE: &str = "ARC-Message-Signature";
pub(crate) const SEAL: &str = "ARC-Seal";

/// One ARC set: results, message signature and seal of one hop.
pub(crate) struct ArcSet<'m> {
    pub(crate) results: &'m HeaderField<'m>,
    pub(crate) signature: &'m HeaderField<'m>,
    pub(crate) seal: &'m HeaderField<'m>,
}

/// ARC sets of a message, in the order of the hops.
pub(crate) enum ArcSets<'m> {
    /// The message has no ARC fields.
    None,
    /// The fields do not form a chain, or the last seal reports a broken one.
    Broken,
    /// The sets are numbered without gaps, and each seal reports a valid chain before it.
    Complete(Vec<ArcSet<'m>>),
}

impl<'m> ArcSets<'m> {
    /// Collects the ARC sets of a message.
    pub(crate) fn find(message: &'m Message<'m>) -> ArcSets<'m> {
        let mut columns = [RESULTS, SIGNATURE, SEAL].map(|name| {
            let fields = message.fields_named(name).take(ARC_SETS_MAX + 1);
            fields.collect::<Vec<_>>()
        });
        let count = columns[0].len();
        if columns.iter().all(Vec::is_empty) {
            return ArcSets::None;
        }
        let bytes: usize = columns.iter().flatten().map(|field| field.raw.len()).sum();
        let is_even = columns.iter().all(|column| column.len() == count);
        if !is_even || count > ARC_SETS_MAX || bytes > ARC_BYTES_MAX {
            return ArcSets::Broken;
        }
        for column in &mut columns {
            column.sort_by_key(|field| instance_number(field));
            let numbers = column.iter().map(|field| instance_number(field));
            if !numbers.eq((1..=count).map(Some)) {
                return ArcSets::Broken;
            }
        }
        let [results, signatures, seals] = columns;
        let is_sound = |(at, seal): (usize, &&HeaderField<'_>)| {
            let expected = if at == 0 { "none" } else { "pass" };
            let tags = TagList::parse(seal.value);
            tags.is_some_and(|tags| tags.get("cv") == Some(expected) && tags.get("h").is_none())
        };
        if !seals.iter().enumerate().all(is_sound) {
            return ArcSets::Broken;
        }
        let sets = results.into_iter().zip(signatures).zip(seals);
        let sets = sets.map(|((results, signature), seal)| ArcSet { results, signature, seal });
        ArcSets::Complete(sets.collect())
    }

    /// Returns the `ARC-Message-Signature` of the last ARC set.
    pub(crate) fn last_signature(&self) -> Option<Signature<'m>> {
        match self {
            ArcSets::Complete(sets) => {
                Signature::parse(sets.last()?.signature, SignatureKind::Arc).ok()
            }
            _ => None,
        }
    }
}

impl ArcSet<'_> {
    /// Appends the set in the canonical form that later seals cover.
    pub(crate) fn write_canonical(&self, out: &mut Vec<u8>) {
        for field in [self.results, self.signature, self.seal] {
            Canonicalization::Relaxed.write_field(field, out);
        }
    }
}

/// Parses the instance number (`i=`). In `ARC-Authentication-Results`, the rest of the field is not
/// a tag list.
fn instance_number(field: &HeaderField<'_>) -> Option<usize> {
    let first = field.value.split(|byte| *byte == b';').next()?;
    let own = if field.has_name(RESULTS) { first } else { field.value };
    let number = TagList::parse(own)?.get("i")?.parse().ok()?;
    (1..=ARC_SETS_MAX).contains(&number).then_some(number)
}

/// Returns the results in an `ARC-Authentication-Results` field, without the instance number.
pub(crate) fn reported_results(field: &HeaderField<'_>) -> Option<Box<str>> {
    let text = std::str::from_utf8(field.value).ok()?;
    let (_, results) = text.split_once(';')?;
    let words: Vec<_> = results.split_ascii_whitespace().collect();
    Some(words.join(" ").into())
}
