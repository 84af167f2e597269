//! Verifies an ARC chain (RFC 8617 §5.2, steps 4 to 6).

use futures::future::join_all;
use mailrook_mime::HeaderField;

use super::{ArcChain, ArcResult, ArcSets, reported_results, set::ArcSet};
use crate::{
    canonicalization::Canonicalization,
    dkim::{
        self, BodyHashes, DkimResult, DkimVerificationError, PublicKey, Signature, SigningIdentity,
        look_up_key,
    },
    message::Message,
    tag_list::TagList,
    timed_resolver::TimedResolver,
};

/// Parsed `ARC-Seal` field.
struct ArcSeal<'m> {
    field: &'m HeaderField<'m>,
    signer: SigningIdentity,
    signature: Vec<u8>,
    signature_range: std::ops::Range<usize>,
}

/// Verifies the last message signature and all seals.
pub(crate) async fn verify(
    message: &Message<'_>,
    sets: &ArcSets<'_>,
    last: Option<&Signature<'_>>,
    body_hashes: &BodyHashes,
    resolver: TimedResolver<'_>,
    now: u64,
) -> ArcChain {
    let sets = match sets {
        ArcSets::None => return ArcChain::none(),
        ArcSets::Broken => &[][..],
        ArcSets::Complete(sets) => sets,
    };
    let seals: Option<Vec<_>> = sets.iter().map(|set| ArcSeal::parse(set.seal)).collect();
    let (Some(last), Some(seals)) = (last, seals) else {
        return ArcChain { result: ArcResult::Fail, ..ArcChain::none() };
    };
    let keys = seals.iter().map(|seal| look_up_key(&seal.signer, resolver));
    let (signature, keys) = futures::join!(
        dkim::verify_signature(message, last, body_hashes, resolver, now),
        join_all(keys)
    );
    // Text appended to a partly signed body was not seen by the last sealer either, so it is also
    // an error.
    let outcome = signature.and_then(|()| verify_seals(sets, &seals, keys));
    ArcChain {
        result: match outcome.map_err(|problem| problem.result()) {
            Ok(()) => ArcResult::Pass,
            Err(DkimResult::TempError) => ArcResult::TempError,
            Err(_) => ArcResult::Fail,
        },
        sealers: seals.into_iter().map(|seal| seal.signer.domain).collect(),
        last_results: sets.last().and_then(|set| reported_results(set.results)),
    }
}

/// Verifies the seals, each of which covers all sets up to its own (RFC 8617 §5.1.1).
fn verify_seals(
    sets: &[ArcSet<'_>],
    seals: &[ArcSeal<'_>],
    keys: Vec<Result<PublicKey, DkimVerificationError>>,
) -> Result<(), DkimVerificationError> {
    let mut before = Vec::new();
    for ((set, seal), key) in sets.iter().zip(seals).zip(keys) {
        let end = before.len();
        for field in [set.results, set.signature] {
            Canonicalization::Relaxed.write_field(field, &mut before);
        }
        let value = [
            &seal.field.value[..seal.signature_range.start],
            &seal.field.value[seal.signature_range.end..],
        ];
        Canonicalization::Relaxed.write_signature_field(seal.field, &value.concat(), &mut before);
        key?.verify(&before, &seal.signature)?;
        before.truncate(end);
        set.write_canonical(&mut before);
    }
    Ok(())
}

impl<'m> ArcSeal<'m> {
    fn parse(field: &'m HeaderField<'m>) -> Option<ArcSeal<'m>> {
        let tags = TagList::parse(field.value)?;
        Some(ArcSeal {
            field,
            signer: dkim::parse_signer(&tags).ok()?,
            signature: dkim::decode_base64_tag(&tags, "b")?,
            signature_range: tags.value_range("b")?,
        })
    }
}
