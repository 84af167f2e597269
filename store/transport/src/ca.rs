//! The cluster CA, and the node keys that it certifies. All keys are ECDSA P-256.
//!
//! The CA is created with the cluster, which stores its certificate and key in PEM format. The CA's
//! names are derived from the cluster ID and the key, so nothing else needs to be stored. A
//! rotation adds a second CA and trusts both; once all nodes have certificates from the second, the
//! first is no longer trusted. This is why each CA has a distinct name.

use std::{fmt, time::Duration};

use mailrook_types::{NodeId, Timestamp};
use rand::Rng;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SerialNumber,
    SignatureAlgorithm,
};
use rustls::pki_types::{PrivatePkcs8KeyDer, pem::PemObject};
use sha2::{Digest, Sha256};
use webpki::EndEntityCert;
use zeroize::{Zeroize, Zeroizing};

use crate::{ClusterCertificate, ClusterCertificateError, certificate};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Nominal validity of a CA certificate. A CA is trusted until it is rotated out, because a trust
/// anchor is only a name and a key (RFC 5280 §6.1.1).
pub const CA_VALIDITY: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

/// Validity of a node certificate, which determines how often keys are rotated. Peers accept an
/// expired certificate, so that its node can renew it.
pub const NODE_VALIDITY: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// DER prefix that precedes the elliptic curve point in the SubjectPublicKeyInfo of an ECDSA P-256
/// key (RFC 5480 §2).
const SPKI_PREFIX: [u8; 26] = [
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a,
    0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
];

/// Length of an uncompressed elliptic curve point: the byte 4, then the x and y coordinates (RFC
/// 5480 §2.2).
const POINT_BYTES: usize = 65;
const POINT_UNCOMPRESSED: u8 = 4;

/// Private key of a node. It never leaves the node.
pub struct NodePrivateKey {
    pair: KeyPair,
}

impl NodePrivateKey {
    /// Generates a new key.
    pub fn generate() -> Result<NodePrivateKey, ClusterCertificateError> {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(creation_error)?;
        Ok(NodePrivateKey { pair })
    }

    /// Parses the output of [`NodePrivateKey::pem`].
    pub fn from_pem(pem: &str) -> Result<NodePrivateKey, ClusterCertificateError> {
        let mut der = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes())
            .map_err(|_| ClusterCertificateError::NoKey)?;
        let pair = KeyPair::from_pkcs8_der_and_sign_algo(&der, &PKCS_ECDSA_P256_SHA256);
        der.zeroize();
        let pair = pair.map_err(|_| ClusterCertificateError::NoKey)?;
        Ok(NodePrivateKey { pair })
    }

    /// PEM encoding of the key, as PKCS #8.
    pub fn pem(&self) -> Zeroizing<String> {
        certificate::pem("PRIVATE KEY", self.pair.serialized_der())
    }

    /// DER encoding of the public key, a SubjectPublicKeyInfo as [`ClusterCa::sign`] expects it.
    pub fn public_key_der(&self) -> Vec<u8> {
        self.pair.subject_public_key_info()
    }

    /// DER encoding of the private key, as PKCS #8.
    pub(crate) fn private_der(&self) -> &[u8] {
        self.pair.serialized_der()
    }
}

impl Drop for NodePrivateKey {
    fn drop(&mut self) {
        self.pair.zeroize();
    }
}

impl fmt::Debug for NodePrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodePrivateKey").finish_non_exhaustive()
    }
}

/// Public key received from another node.
struct PublicKey {
    point: Vec<u8>,
}

impl PublicKey {
    fn from_der(spki: &[u8]) -> Result<PublicKey, ClusterCertificateError> {
        match spki.strip_prefix(&SPKI_PREFIX) {
            Some(point) if point.len() == POINT_BYTES && point[0] == POINT_UNCOMPRESSED => {
                let point = point.to_vec();
                Ok(PublicKey { point })
            }
            _ => Err(ClusterCertificateError::NoPublicKey),
        }
    }
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.point
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// The CA that signs node certificates.
pub struct ClusterCa {
    cluster: u128,
    certificate: ClusterCertificate,
    key: NodePrivateKey,
}

impl ClusterCa {
    /// Generates a CA for a new cluster, valid for [`CA_VALIDITY`].
    pub fn generate(cluster: u128) -> Result<ClusterCa, ClusterCertificateError> {
        ClusterCa::generate_at(cluster, Timestamp::now())
    }

    /// Like [`ClusterCa::generate`], with the validity period starting at `now`.
    pub fn generate_at(
        cluster: u128,
        now: Timestamp,
    ) -> Result<ClusterCa, ClusterCertificateError> {
        let key = NodePrivateKey::generate()?;
        let mut params = ca_params(cluster, &key)?;
        set_validity(&mut params, now, CA_VALIDITY);
        let signed = params.self_signed(&key.pair).map_err(creation_error)?;
        Ok(ClusterCa {
            cluster,
            certificate: ClusterCertificate::from_der(signed.der().to_vec())?,
            key,
        })
    }

    /// PEM encoding of the certificate and the private key.
    pub fn to_pem(&self) -> Zeroizing<String> {
        let (certificate, key) = (self.certificate.pem(), self.key.pem());
        let mut text = Zeroizing::new(String::with_capacity(certificate.len() + key.len()));
        text.push_str(&certificate);
        text.push_str(&key);
        text
    }

    /// Parses the output of [`ClusterCa::to_pem`].
    pub fn from_pem(pem: &str) -> Result<ClusterCa, ClusterCertificateError> {
        let certificate = ClusterCertificate::from_pem(pem)?;
        let key = NodePrivateKey::from_pem(pem)?;
        let cluster = certificate.ca_cluster().ok_or(ClusterCertificateError::NotACa)?;
        if !matches_key(&certificate, &key)? {
            return Err(ClusterCertificateError::KeyMismatch);
        }
        Ok(ClusterCa { cluster, certificate, key })
    }

    /// Id of the cluster.
    pub fn cluster(&self) -> u128 {
        self.cluster
    }

    /// Returns the CA certificate, which the nodes trust.
    pub fn certificate(&self) -> &ClusterCertificate {
        &self.certificate
    }

    /// SHA-256 fingerprint of the certificate, as used in join tokens.
    pub fn fingerprint(&self) -> [u8; 32] {
        self.certificate.fingerprint()
    }

    /// Signs a node certificate that expires after `validity`. It is backdated by one day to allow
    /// for clock skew.
    ///
    /// `public_key_der` comes from [`NodePrivateKey::public_key_der`]. The TLS handshake proves that the node
    /// has the private key.
    pub fn sign(
        &self,
        node: NodeId,
        public_key_der: &[u8],
        validity: Duration,
    ) -> Result<ClusterCertificate, ClusterCertificateError> {
        self.sign_at(node, public_key_der, validity, Timestamp::now())
    }

    /// Like [`ClusterCa::sign`], with `now` as the current time.
    pub fn sign_at(
        &self,
        node: NodeId,
        public_key_der: &[u8],
        validity: Duration,
        now: Timestamp,
    ) -> Result<ClusterCertificate, ClusterCertificateError> {
        let public_key = PublicKey::from_der(public_key_der)?;
        let name = certificate::certificate_node_name(self.cluster, node);
        let mut params = CertificateParams::new(vec![name]).map_err(creation_error)?;
        params.distinguished_name = common_name(&format!("Mailrook node {node}"));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Each node is both client and server.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(serial_number());
        set_validity(&mut params, now, validity);
        let issuer = Issuer::new(ca_params(self.cluster, &self.key)?, &self.key.pair);
        let signed = params.signed_by(&public_key, &issuer).map_err(creation_error)?;
        ClusterCertificate::from_der(signed.der().to_vec())
    }
}

impl fmt::Debug for ClusterCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fingerprint = hex::encode(self.fingerprint());
        f.debug_struct("ClusterCa").field("fingerprint", &fingerprint).finish_non_exhaustive()
    }
}

/// True if the certificate matches the key.
pub(crate) fn matches_key(
    certificate: &ClusterCertificate,
    key: &NodePrivateKey,
) -> Result<bool, ClusterCertificateError> {
    let parsed = EndEntityCert::try_from(certificate.der());
    let parsed = parsed.map_err(|_| ClusterCertificateError::NoCertificate)?;
    Ok(parsed.subject_public_key_info().as_ref() == key.public_key_der())
}

/// Returns the parameters of a CA certificate, except its validity. They must be deterministic,
/// because issued certificates refer to the CA by name.
fn ca_params(
    cluster: u128,
    key: &NodePrivateKey,
) -> Result<CertificateParams, ClusterCertificateError> {
    let name = certificate::ca_name(cluster);
    let mut params = CertificateParams::new(vec![name]).map_err(creation_error)?;
    let key_hash = Sha256::digest(key.public_key_der());
    let common = format!("Mailrook cluster CA {}", hex::encode(&key_hash[..8]));
    params.distinguished_name = common_name(&common);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.serial_number = Some(serial_number());
    Ok(params)
}

fn common_name(text: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, text);
    name
}

/// Random positive serial number of at most 20 bytes (RFC 5280 §4.1.2.2).
fn serial_number() -> SerialNumber {
    let mut bytes = [0; 16];
    rand::rng().fill_bytes(&mut bytes);
    bytes[0] = bytes[0] & 0x7f | 0x40;
    SerialNumber::from(bytes.to_vec())
}

fn set_validity(params: &mut CertificateParams, now: Timestamp, validity: Duration) {
    let now = now.since_epoch();
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + now.saturating_sub(DAY);
    params.not_after = epoch + now + validity;
}

fn creation_error(error: rcgen::Error) -> ClusterCertificateError {
    ClusterCertificateError::CreationFailed(error.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn ca_round_trips_as_pem() {
        let ca = ClusterCa::generate(7).unwrap();
        let again = ClusterCa::from_pem(&ca.to_pem()).unwrap();
        assert_eq!(again.fingerprint(), ca.fingerprint());
        assert_eq!(again.cluster(), 7);
        assert_eq!(again.to_pem(), ca.to_pem());
    }

    #[test]
    fn ca_needs_its_own_key() {
        let (one, other) = (ClusterCa::generate(7).unwrap(), ClusterCa::generate(7).unwrap());
        let mixed = one.certificate().pem() + &other.key.pem();
        assert_eq!(ClusterCa::from_pem(&mixed).unwrap_err(), ClusterCertificateError::KeyMismatch);
        let key = NodePrivateKey::generate().unwrap();
        let node = one.sign(NodeId(1), &key.public_key_der(), DAY).unwrap();
        assert_eq!(
            ClusterCa::from_pem(&(node.pem() + &key.pem())).unwrap_err(),
            ClusterCertificateError::NotACa
        );
    }

    #[test]
    fn node_certificate_has_name_and_validity() {
        let ca = ClusterCa::generate(7).unwrap();
        let key = NodePrivateKey::generate().unwrap();
        let signed = ca.sign(NodeId(3), &key.public_key_der(), NODE_VALIDITY).unwrap();
        assert_eq!(signed.node(), Some((7, NodeId(3))));
        assert!(matches_key(&signed, &key).unwrap());
        assert_eq!(ClusterCertificate::from_pem(&signed.pem()).unwrap(), signed);
        let left = signed.expires().duration_since(SystemTime::now()).unwrap();
        assert!(left <= NODE_VALIDITY && left > NODE_VALIDITY - DAY, "{left:?}");
        let left = ca.certificate().expires().duration_since(SystemTime::now()).unwrap();
        assert!(left <= CA_VALIDITY && left > CA_VALIDITY - DAY, "{left:?}");
        assert_eq!(ca.certificate().node(), None);
    }

    #[test]
    fn certificate_names_its_ca() {
        let (one, other) = (ClusterCa::generate(7).unwrap(), ClusterCa::generate(7).unwrap());
        let key = NodePrivateKey::generate().unwrap();
        let signed = one.sign(NodeId(3), &key.public_key_der(), DAY).unwrap();
        assert!(signed.is_signed_by(one.certificate()));
        assert!(!signed.is_signed_by(other.certificate()));
    }

    #[test]
    fn only_public_keys_are_signed() {
        let ca = ClusterCa::generate(7).unwrap();
        let good = NodePrivateKey::generate().unwrap().public_key_der();
        for wrong in [&[][..], &good[1..], &good[..90], &[good.clone(), vec![0]].concat()] {
            assert_eq!(
                ca.sign(NodeId(3), wrong, DAY).unwrap_err(),
                ClusterCertificateError::NoPublicKey
            );
        }
    }

    #[test]
    fn debug_shows_no_key() {
        let ca = ClusterCa::generate(7).unwrap();
        let key = ca.key.pem();
        let inside = key.lines().nth(1).unwrap();
        assert!(!format!("{ca:?} {:?}", ca.key).contains(inside));
    }
}
