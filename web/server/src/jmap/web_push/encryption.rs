//! Encryption of push messages (RFC 8291), as one record of the coding `aes128gcm` (RFC 8188).

use aws_lc_rs::{
    aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey},
    agreement::{ECDH_P256, EphemeralPrivateKey, UnparsedPublicKey, agree_ephemeral},
    error::Unspecified,
    hkdf::{HKDF_SHA256, Salt},
    rand::{SecureRandom, SystemRandom},
};
use serde::{Deserialize, Serialize};

/// Maximum size of a plaintext that every push service accepts once it is encrypted (RFC 8291 §4).
pub(super) const PLAINTEXT_BYTES_MAX: usize = 3_993;

/// Record size in the header, which must exceed the size of the only record (RFC 8291 §4).
const RECORD_BYTES: u32 = 4_096;

/// Padding delimiter of the last record (RFC 8188 §2).
const LAST_RECORD: u8 = 2;

/// Encryption keys of a push subscription. They are part of its stored record.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PushKeys {
    /// Public P-256 key of the device, as an uncompressed point.
    pub(super) public_key: Vec<u8>,
    /// Authentication secret.
    pub(super) auth: [u8; 16],
}

impl PushKeys {
    /// Encrypts a message for the device. Fails if its key is not a point on the curve.
    pub(super) fn encrypt(&self, plaintext: &[u8]) -> Result<Vec<u8>, Unspecified> {
        let random = SystemRandom::new();
        let mut salt = [0; 16];
        random.fill(&mut salt)?;
        let private_key = EphemeralPrivateKey::generate(&ECDH_P256, &random)?;
        let sender = private_key.compute_public_key()?;
        let device = UnparsedPublicKey::new(&ECDH_P256, &self.public_key);
        agree_ephemeral(private_key, device, Unspecified, |secret| {
            self.seal(secret, sender.as_ref(), &salt, plaintext)
        })
    }

    /// Derives the key and the nonce (RFC 8291 §3.4), and returns the header with the record.
    fn seal(
        &self,
        shared_secret: &[u8],
        sender: &[u8],
        salt: &[u8],
        plaintext: &[u8],
    ) -> Result<Vec<u8>, Unspecified> {
        let info = [b"WebPush: info\0".as_slice(), &self.public_key, sender].concat();
        let material = hkdf(&self.auth, shared_secret, &info)?;
        let key = hkdf(salt, &material, b"Content-Encoding: aes128gcm\0")?;
        let nonce = hkdf(salt, &material, b"Content-Encoding: nonce\0")?;
        let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &key[..16])?);
        let nonce = Nonce::try_assume_unique_for_key(&nonce[..12])?;
        let mut record = [plaintext, &[LAST_RECORD]].concat();
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut record)?;
        let sender_len = u8::try_from(sender.len()).map_err(|_| Unspecified)?;
        Ok([salt, &RECORD_BYTES.to_be_bytes(), &[sender_len], sender, &record].concat())
    }
}

/// Returns the first block of HKDF-SHA-256. A shorter output is its prefix.
fn hkdf(salt: &[u8], secret: &[u8], info: &[u8]) -> Result<[u8; 32], Unspecified> {
    let mut output = [0; 32];
    let key = Salt::new(HKDF_SHA256, salt).extract(secret);
    key.expand(&[info], HKDF_SHA256)?.fill(&mut output)?;
    Ok(output)
}

#[cfg(test)]
mod tests {
    use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};

    use super::*;

    fn bytes(text: &str) -> Vec<u8> {
        URL_SAFE_NO_PAD.decode(text).unwrap()
    }

    #[test]
    fn example_of_rfc_8291_is_reproduced() {
        let keys = PushKeys {
            public_key: bytes(
                "BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4",
            ),
            auth: bytes("BTBZMqHH6r4Tts7J_aSIgg").try_into().unwrap(),
        };
        let sealed = keys.seal(
            &bytes("kyrL1jIIOHEzg3sM2ZWRHDRB62YACZhhSlknJ672kSs"),
            &bytes("BP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27mlmlMoZIIgDll6e3vCYLocInmYWAmS6TlzAC8wEqKK6PBru3jl7A8"),
            &bytes("DGv6ra1nlYgDCS1FRnbzlw"),
            b"When I grow up, I want to be a watermelon",
        );
        assert_eq!(
            URL_SAFE_NO_PAD.encode(sealed.unwrap()),
            "DGv6ra1nlYgDCS1FRnbzlwAAEABBBP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27mlmlMoZIIgDll6e3vCYLocInmYWAmS6TlzAC8wEqKK\
             6PBru3jl7A_yl95bQpu6cVPTpK4Mqgkf1CXztLVBSt2Ks3oZwbuwXPXLWyouBWLVWGNWQexSgSxsj_Qulcy4a-fN"
        );
    }

    #[test]
    fn device_derives_the_same_secret_from_the_header() {
        let device = EphemeralPrivateKey::generate(&ECDH_P256, &SystemRandom::new()).unwrap();
        let keys = PushKeys {
            public_key: device.compute_public_key().unwrap().as_ref().to_vec(),
            auth: [7; 16],
        };
        let plaintext = [b'x'; PLAINTEXT_BYTES_MAX];
        let message = keys.encrypt(&plaintext).unwrap();
        assert_eq!(message.len(), 4_096);
        let (salt, sender) = (&message[..16], &message[21..86]);
        let sealed = agree_ephemeral(
            device,
            UnparsedPublicKey::new(&ECDH_P256, sender),
            Unspecified,
            |secret| keys.seal(secret, sender, salt, &plaintext),
        );
        assert_eq!(sealed.unwrap(), message);
        let next = keys.encrypt(&plaintext).unwrap();
        assert!(next[..16] != *salt && next[21..86] != *sender);
    }
}
