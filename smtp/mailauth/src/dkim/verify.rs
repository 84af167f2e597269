//! Verifies DKIM signatures (RFC 6376 §6).

use futures::future::join_all;

use super::{
    DkimSignature, DkimVerificationError, Signature, SignatureKind, look_up_key,
    signature::{parse_signer, signature_prefix},
};
use crate::{
    canonicalization::{BodyHash, Canonicalization},
    limits::SIGNATURES_MAX,
    message::Message,
    tag_list::TagList,
    timed_resolver::TimedResolver,
};

/// Hashes of a body in the canonical forms that its signatures use.
#[derive(Default)]
pub(crate) struct BodyHashes {
    simple: Option<BodyHash>,
    relaxed: Option<BodyHash>,
}

impl BodyHashes {
    /// Hashes a body for these signatures, at most once per canonical form.
    pub(crate) async fn compute(body: &[u8], signatures: &[&Signature<'_>]) -> BodyHashes {
        let mut hashes = [Canonicalization::Simple, Canonicalization::Relaxed].map(|_| None);
        for (hash, canonicalization) in
            hashes.iter_mut().zip([Canonicalization::Simple, Canonicalization::Relaxed])
        {
            let of_form =
                signatures.iter().filter(|one| one.body_canonicalization == canonicalization);
            if of_form.clone().next().is_some() {
                let prefixes = of_form.filter_map(|one| one.body_length).collect();
                *hash =
                    Some(BodyHash::compute_with_prefixes(body, canonicalization, prefixes).await);
            }
        }
        let [simple, relaxed] = hashes;
        BodyHashes { simple, relaxed }
    }

    /// Compares the body with a signature's body hash.
    fn verify_body(&self, signature: &Signature<'_>) -> Result<(), DkimVerificationError> {
        let body = match signature.body_canonicalization {
            Canonicalization::Simple => &self.simple,
            Canonicalization::Relaxed => &self.relaxed,
        };
        let body = body.as_ref().ok_or(DkimVerificationError::BodyChanged)?;
        let signed = match signature.body_length {
            None => Some(&body.whole),
            Some(length) => body.prefix_hash(length),
        };
        match signed {
            Some(hash) if *hash != signature.body_hash => Err(DkimVerificationError::BodyChanged),
            None => Err(DkimVerificationError::BodyChanged),
            Some(_) if signature.body_length.is_some_and(|l| l < body.length) => {
                Err(DkimVerificationError::BodyPartlySigned)
            }
            Some(_) => Ok(()),
        }
    }
}

/// Parses the message's signatures, in header order.
pub(crate) fn parse_signatures<'m>(
    message: &'m Message<'m>,
) -> Vec<Result<Signature<'m>, DkimSignature>> {
    let fields = message.fields_named("DKIM-Signature").take(SIGNATURES_MAX);
    let read = fields.map(|field| {
        Signature::parse(field, SignatureKind::Dkim).map_err(|problem| DkimSignature {
            signer: TagList::parse(field.value).and_then(|tags| parse_signer(&tags).ok()),
            error: Some(problem),
            signature_prefix: signature_prefix(field),
        })
    });
    read.collect()
}

/// Verifies all signatures concurrently.
pub(crate) async fn verify_signatures(
    message: &Message<'_>,
    signatures: Vec<Result<Signature<'_>, DkimSignature>>,
    body_hashes: &BodyHashes,
    resolver: TimedResolver<'_>,
    now: u64,
) -> Vec<DkimSignature> {
    let checks = signatures.into_iter().map(async |read| match read {
        Err(unreadable) => unreadable,
        Ok(signature) => DkimSignature {
            error: verify_signature(message, &signature, body_hashes, resolver, now).await.err(),
            signature_prefix: signature_prefix(signature.field),
            signer: Some(signature.signer),
        },
    });
    join_all(checks).await
}

/// Verifies a signature: cheap checks first, then the key lookup, then the cryptography.
pub(crate) async fn verify_signature(
    message: &Message<'_>,
    signature: &Signature<'_>,
    body_hashes: &BodyHashes,
    resolver: TimedResolver<'_>,
    now: u64,
) -> Result<(), DkimVerificationError> {
    if signature.expires.is_some_and(|expires| expires < now) {
        return Err(DkimVerificationError::Expired);
    }
    if !covers_from_fields(message, signature) {
        return Err(DkimVerificationError::FromNotSigned);
    }
    let key = look_up_key(&signature.signer, resolver).await?;
    if key.forbids_subdomains && signature.is_for_subdomain {
        return Err(DkimVerificationError::KeyNotApplicable);
    }
    // A partly signed body is only reported if the rest of the signature is valid.
    let body = body_hashes.verify_body(signature);
    if let Err(DkimVerificationError::BodyChanged) = body {
        return body;
    }
    key.verify(&signed_octets(message, signature), &signature.signature)?;
    body
}

/// True if every `From` field is signed. Otherwise an attacker could add one above the signed field and resend the
/// message (RFC 6376 §8.15).
fn covers_from_fields(message: &Message<'_>, signature: &Signature<'_>) -> bool {
    let signed = signature.signed_fields.iter();
    let signed = signed.filter(|name| name.eq_ignore_ascii_case("from"));
    message.fields_named("From").count() <= signed.count()
}

/// Octets that the signature covers (RFC 6376 §3.7).
fn signed_octets(message: &Message<'_>, signature: &Signature<'_>) -> Vec<u8> {
    let canonicalization = signature.header_canonicalization;
    let mut octets = Vec::new();
    for field in message.signed_fields(signature.signed_fields.iter().copied()) {
        canonicalization.write_field(field, &mut octets);
    }
    let field = signature.field;
    let value =
        [&field.value[..signature.value_range.start], &field.value[signature.value_range.end..]];
    canonicalization.write_signature_field(field, &value.concat(), &mut octets);
    octets
}
