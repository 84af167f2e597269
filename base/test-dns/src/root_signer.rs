//! Signing key of the test server's root.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hickory_proto::{
    dnssec::{
        Algorithm, DnssecSigner, SigningKey, TBS,
        crypto::Ed25519SigningKey,
        rdata::{DNSKEY, DNSSECRData, RRSIG, SigInput},
    },
    rr::{DNSClass, Name, RData, Record, SerialNumber},
};

use super::TTL;

/// Validity of signatures, before and after the present.
const SIGNATURE_VALIDITY: Duration = Duration::from_secs(86_400);

/// Signing key of the root.
pub(super) struct RootSigner {
    signer: DnssecSigner,
}

impl RootSigner {
    pub(super) fn new() -> RootSigner {
        let key = Ed25519SigningKey::generate_pkcs8().expect("random bytes");
        let key = Ed25519SigningKey::from_pkcs8(&key).expect("what was made can be read");
        let public_key = key.to_public_key().expect("a key pair has a public key");
        let dnskey = DNSKEY::from_key(&public_key);
        RootSigner {
            signer: DnssecSigner::new(dnskey, Box::new(key), Name::root(), SIGNATURE_VALIDITY),
        }
    }

    pub(super) fn dnskey(&self) -> &DNSKEY {
        self.signer.dnskey()
    }

    pub(super) fn anchor_text(&self) -> String {
        format!(". {TTL} IN DNSKEY {}\n", self.signer.dnskey())
    }

    /// Signs a record set. `labels` is the number of labels of its name without those that a wildcard stands for.
    pub(super) fn sign(&self, set: &[Record], labels: u8, is_bogus: bool) -> Option<Record> {
        let first = set.first()?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
        let at = |time: Duration| Some(SerialNumber::new(u32::try_from(time.as_secs()).ok()?));
        let input = SigInput {
            type_covered: first.record_type(),
            algorithm: Algorithm::ED25519,
            num_labels: labels,
            original_ttl: first.ttl,
            sig_expiration: at(now + SIGNATURE_VALIDITY)?,
            sig_inception: at(now - SIGNATURE_VALIDITY)?,
            key_tag: self.signer.calculate_key_tag().ok()?,
            signer_name: Name::root(),
        };
        let signed = TBS::from_input(&first.name, DNSClass::IN, &input, set.iter()).ok()?;
        let mut signature = self.signer.sign(&signed).ok()?;
        if is_bogus {
            signature[0] ^= 1;
        }
        let rrsig = DNSSECRData::RRSIG(RRSIG::from_sig(input, signature));
        Some(Record::from_rdata(first.name.clone(), first.ttl, RData::DNSSEC(rrsig)))
    }
}
