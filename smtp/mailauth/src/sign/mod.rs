//! Signs outgoing mail (RFC 6376 §5), and seals forwarded mail (RFC 8617 §5.1).

mod arc_seal;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_types::Timestamp;

use crate::{
    canonicalization::{BodyHash, Canonicalization, relaxed_field},
    field_writer::FieldWriter,
    keys::{DkimAlgorithm, SigningKey},
    message::Message,
};

/// Signs for a domain with each of its active keys.
pub struct DkimSigner {
    domain: Box<str>,
    keys: Vec<(Box<str>, SigningKey)>,
}

/// Fields to sign if present (RFC 6376 §5.4.1), and whether to oversign each. Oversigning prevents
/// an attacker from prepending another instance, which readers would see first.
const SIGNED_FIELDS: [(&str, bool); 22] = [
    ("From", true),
    ("To", true),
    ("Subject", true),
    ("Date", true),
    ("Cc", false),
    ("Sender", false),
    ("Reply-To", false),
    ("Message-ID", false),
    ("In-Reply-To", false),
    ("References", false),
    ("MIME-Version", false),
    ("Content-Type", false),
    ("Content-Transfer-Encoding", false),
    ("List-Id", false),
    ("List-Help", false),
    ("List-Unsubscribe", false),
    ("List-Unsubscribe-Post", false),
    ("List-Subscribe", false),
    ("List-Post", false),
    ("List-Owner", false),
    // Required by RFC 8460 §5.3.
    ("TLS-Report-Domain", false),
    ("TLS-Report-Submitter", false),
];

/// Maximum number of instances of a field that are signed. Legitimate outgoing mail has fewer.
const FIELD_REPEATS_MAX: usize = 8;

impl DkimSigner {
    pub(crate) fn new(domain: &str, keys: Vec<(Box<str>, SigningKey)>) -> Option<DkimSigner> {
        (!keys.is_empty()).then(|| DkimSigner { domain: domain.into(), keys })
    }

    /// Returns one signature field per key, to prepend to the message. `head` holds fields already
    /// prepended to `octets`.
    pub fn sign(&self, head: &[u8], octets: &[u8]) -> Vec<u8> {
        self.sign_at(head, octets, unix_now())
    }

    /// Signs a message with the given Unix time in seconds as the timestamp.
    pub fn sign_at(&self, head: &[u8], octets: &[u8], now: u64) -> Vec<u8> {
        let message = Message::with_prepended_fields(head, octets);
        let signed = SignedContent::of(&message, &SIGNED_FIELDS);
        let mut out = Vec::new();
        for (selector, key) in &self.keys {
            let mut field = FieldWriter::new("DKIM-Signature");
            field.write_word("v=1;");
            self.write_tags(&mut field, selector, key, now);
            if let Some(field) = signed.finish(field, key) {
                out.extend_from_slice(&field);
            }
        }
        out
    }

    fn write_tags(&self, field: &mut FieldWriter, selector: &str, key: &SigningKey, now: u64) {
        field.write_word(&format!("a={};", key.algorithm().signature_name()));
        field.write_word("c=relaxed/relaxed;");
        field.write_word(&format!("d={};", self.domain));
        field.write_word(&format!("s={selector};"));
        field.write_word(&format!("t={now};"));
    }
}

/// Content that all signatures of a message share.
struct SignedContent {
    /// Signed fields in canonical form.
    octets: Vec<u8>,
    field_names: String,
    body_hash: String,
}

impl SignedContent {
    fn of(message: &Message<'_>, fields: &[(&'static str, bool)]) -> SignedContent {
        let mut names = Vec::new();
        for &(name, is_closed) in fields {
            let count = message.fields_named(name).take(FIELD_REPEATS_MAX).count();
            names.extend(std::iter::repeat_n(name, count + usize::from(is_closed)));
        }
        let mut octets = Vec::new();
        for field in message.signed_fields(names.iter().copied()) {
            Canonicalization::Relaxed.write_field(field, &mut octets);
        }
        SignedContent {
            octets,
            field_names: names.join(":"),
            body_hash: STANDARD
                .encode(BodyHash::compute(message.body, Canonicalization::Relaxed).whole),
        }
    }

    /// Completes the field with its signature and line end.
    fn finish(&self, mut field: FieldWriter, key: &SigningKey) -> Option<Vec<u8>> {
        field.write_word("h=");
        field.write_foldable(&self.field_names, Some(':'));
        field.append(";");
        field.write_word(&format!("bh={};", self.body_hash));
        sign_field(field, self.octets.clone(), key)
    }
}

/// Signs `octets` and the field itself, and adds the signature.
fn sign_field(mut field: FieldWriter, mut octets: Vec<u8>, key: &SigningKey) -> Option<Vec<u8>> {
    field.write_word("b=");
    write_canonical_field(field.as_str(), &mut octets);
    octets.truncate(octets.len() - b"\r\n".len());
    field.write_foldable(&key.sign(&octets)?, None);
    Some((field.finish() + "\r\n").into_bytes())
}

/// Appends a field in canonical form.
fn write_canonical_field(field: &str, out: &mut Vec<u8>) {
    let (name, value) = field.split_once(':').unwrap_or((field, ""));
    relaxed_field(name.as_bytes(), value.as_bytes(), out);
}

impl SigningKey {
    fn algorithm(&self) -> DkimAlgorithm {
        match self {
            SigningKey::Rsa(_) => DkimAlgorithm::Rsa,
            SigningKey::Ed25519(_) => DkimAlgorithm::Ed25519,
        }
    }
}

fn unix_now() -> u64 {
    Timestamp::now().since_epoch().as_secs()
}

#[cfg(test)]
mod tests {
    use mailrook_types::{Domain, Timestamp};

    use crate::{DkimAlgorithm, DkimKeyState, DomainDkimKeys};

    /// RFC 8460 §5.3.
    #[test]
    fn who_a_report_is_about_is_signed() {
        let mut keys =
            DomainDkimKeys::from_stored(&Domain::parse("a.test").unwrap(), None).unwrap();
        keys.create("s", DkimAlgorithm::Ed25519, DkimKeyState::Active, Timestamp(0)).unwrap();
        let report = b"From: a@a.test\r\nTLS-Report-Domain: b.test\r\nTLS-Report-Submitter: mx.a.test\r\n\r\n";
        let field = keys.signer().unwrap().unwrap().sign(b"", report);
        let field = String::from_utf8(field).unwrap();
        let field: String = field.split_ascii_whitespace().collect();
        assert!(field.contains(":TLS-Report-Domain:TLS-Report-Submitter;"), "{field}");
    }
}
