//! Adds an ARC set to a forwarded message: the authentication results, a new message signature, and
//! a seal over all ARC sets.

use super::{
    DkimSigner, SIGNED_FIELDS, SignedContent, sign_field, unix_now, write_canonical_field,
};
use crate::{
    ArcResult, AuthenticationResults,
    arc::{ArcSets, RESULTS, SEAL, SIGNATURE},
    field_writer::FieldWriter,
    keys::{DkimAlgorithm, SigningKey},
    limits::ARC_SETS_MAX,
    message::Message,
};

/// Adds `DKIM-Signature` to the fields that an ARC message signature covers, to show that existing
/// signatures were present when the message was verified (RFC 8617 §4.1.2).
const DKIM_SIGNATURES: (&str, bool) = ("DKIM-Signature", false);

impl DkimSigner {
    /// Returns an ARC set to prepend to a forwarded message, with the results that `host` recorded
    /// on arrival. `head` holds fields already prepended to `octets`.
    ///
    /// Returns `None` if the existing chain is broken, unverified or at its maximum length, because
    /// a new set would prove nothing.
    pub fn seal_arc(
        &self,
        head: &[u8],
        octets: &[u8],
        results: &AuthenticationResults,
        host: &str,
    ) -> Option<Vec<u8>> {
        let message = Message::with_prepended_fields(head, octets);
        self.seal_arc_at(&message, results, host, unix_now())
    }

    /// Creates an ARC seal with the given Unix time in seconds as its timestamp.
    fn seal_arc_at(
        &self,
        message: &Message<'_>,
        verdict: &AuthenticationResults,
        host: &str,
        now: u64,
    ) -> Option<Vec<u8>> {
        let sets = match (ArcSets::find(message), verdict.arc.result) {
            (ArcSets::None, ArcResult::None) => Vec::new(),
            (ArcSets::Complete(sets), ArcResult::Pass) if sets.len() < ARC_SETS_MAX => sets,
            _ => return None,
        };
        // Verifiers reject signatures of messages without `From` (RFC 6376 §5.4).
        message.fields_named("From").next()?;
        let (selector, key) = self.sealing_key()?;
        let number = format!("i={};", sets.len() + 1);

        let mut results = FieldWriter::new(RESULTS);
        results.write_word(&number);
        verdict.write_results(&mut results, host);
        let results = results.finish();

        let mut signature = FieldWriter::new(SIGNATURE);
        signature.write_word(&number);
        self.write_tags(&mut signature, selector, key, now);
        let fields = [&SIGNED_FIELDS[..], &[DKIM_SIGNATURES]].concat();
        let signature = SignedContent::of(message, &fields).finish(signature, key)?;
        let signature = String::from_utf8(signature).ok()?;

        let mut sealed = Vec::new();
        for set in &sets {
            set.write_canonical(&mut sealed);
        }
        write_canonical_field(&results, &mut sealed);
        write_canonical_field(&signature, &mut sealed);
        let mut seal = FieldWriter::new(SEAL);
        seal.write_word(&number);
        seal.write_word(&format!("a={};", key.algorithm().signature_name()));
        seal.write_word(&format!("t={now};"));
        seal.write_word(if sets.is_empty() { "cv=none;" } else { "cv=pass;" });
        seal.write_word(&format!("d={};", self.domain));
        seal.write_word(&format!("s={selector};"));
        let mut fields = sign_field(seal, sealed, key)?;
        fields.extend_from_slice(signature.as_bytes());
        fields.extend_from_slice(results.as_bytes());
        fields.extend_from_slice(b"\r\n");
        Some(fields)
    }

    /// Key for the seal: an RSA key if there is one, as every verifier supports it.
    fn sealing_key(&self) -> Option<(&str, &SigningKey)> {
        let is_rsa = |(_, key): &&(_, SigningKey)| key.algorithm() == DkimAlgorithm::Rsa;
        let found = self.keys.iter().find(is_rsa).or(self.keys.first());
        found.map(|(selector, key)| (&**selector, key))
    }
}
