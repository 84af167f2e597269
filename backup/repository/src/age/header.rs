//! Header of an age file, which contains the file key encrypted for each recipient.

use aws_lc_rs::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey},
    hkdf, hmac,
};
use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use zeroize::Zeroizing;

use super::{
    AgeError, Identity, PayloadKey, Recipient,
    key::{public_key, shared_secret},
};

const VERSION_LINE: &str = "age-encryption.org/v1\n";
const X25519_INFO: &[u8] = b"age-encryption.org/v1/X25519";
/// Maximum header size; enough for a hundred recipients.
const HEADER_BYTES_MAX: usize = 16 * 1024;
/// Length of the random nonce between header and payload, from which the payload key is derived.
const NONCE_BYTES: usize = 16;

/// Generates a key for a new file. Returns the header, including the nonce, and the payload key.
pub(super) fn new_header(recipients: &[Recipient]) -> (Vec<u8>, PayloadKey) {
    let file_key = Zeroizing::new(random::<16>());
    let mut header = VERSION_LINE.to_owned();
    for recipient in recipients {
        let ephemeral = Zeroizing::new(random::<32>());
        let share = public_key(&ephemeral);
        let shared = shared_secret(&ephemeral, &recipient.0).expect("no recipient has low order");
        let mut wrapped = file_key.to_vec();
        wrapping_key(&shared, &share, &recipient.0)
            .seal_in_place_append_tag(zero_nonce(), Aad::empty(), &mut wrapped)
            .expect("16 bytes are within the cipher's length limit");
        header += "-> X25519 ";
        STANDARD_NO_PAD.encode_string(share, &mut header);
        header.push('\n');
        STANDARD_NO_PAD.encode_string(wrapped, &mut header);
        header.push('\n');
    }
    header += "---";
    let mac = hmac::sign(&header_key(&file_key), header.as_bytes());
    header.push(' ');
    STANDARD_NO_PAD.encode_string(mac, &mut header);
    header.push('\n');
    let nonce = random::<NONCE_BYTES>();
    let mut header = header.into_bytes();
    header.extend_from_slice(&nonce);
    (header, payload_key(&file_key, &nonce))
}

/// Parses the header at the start of `file`. Returns its length, including the nonce, and the
/// payload key.
pub(crate) fn open_header(
    identity: &Identity,
    file: &[u8],
) -> Result<(usize, PayloadKey), AgeError> {
    let header = &file[..file.len().min(HEADER_BYTES_MAX)];
    let mut lines = Lines { rest: header };
    if lines.next() != Some(&VERSION_LINE.as_bytes()[..VERSION_LINE.len() - 1]) {
        return Err(AgeError::Malformed);
    }
    let mut file_key = None;
    loop {
        let begin = header.len() - lines.rest.len();
        let line = lines.next().ok_or(AgeError::Malformed)?;
        if let Some(mac) = line.strip_prefix(b"--- ") {
            let mac = STANDARD_NO_PAD.decode(mac).map_err(|_| AgeError::Malformed)?;
            let file_key: Zeroizing<[u8; 16]> = file_key.ok_or(AgeError::WrongKey)?;
            hmac::verify(&header_key(&file_key), &header[..begin + 3], &mac)
                .map_err(|_| AgeError::Damaged)?;
            let nonce = lines.rest.first_chunk().ok_or(AgeError::Damaged)?;
            let len = header.len() - lines.rest.len() + NONCE_BYTES;
            return Ok((len, payload_key(&file_key, nonce)));
        }
        let stanza = line.strip_prefix(b"-> ").ok_or(AgeError::Malformed)?;
        // A stanza's body has lines of 64 characters, and ends with a shorter one.
        let mut body = Vec::new();
        loop {
            let line = lines.next().ok_or(AgeError::Malformed)?;
            body.extend_from_slice(line);
            if line.len() < 64 {
                break;
            }
        }
        if file_key.is_none()
            && let Some(share) = stanza.strip_prefix(b"X25519 ")
        {
            file_key = unwrap_file_key(identity, share, &body)?;
        }
    }
}

/// Decrypts the file's key, if it is encrypted for `identity`.
fn unwrap_file_key(
    identity: &Identity,
    share: &[u8],
    body: &[u8],
) -> Result<Option<Zeroizing<[u8; 16]>>, AgeError> {
    let decode = |text| STANDARD_NO_PAD.decode(text).map_err(|_| AgeError::Malformed);
    let share: [u8; 32] = decode(share)?.try_into().map_err(|_| AgeError::Malformed)?;
    let wrapped = decode(body)?;
    for (secret, public) in identity.keys() {
        let shared = shared_secret(secret, &share).ok_or(AgeError::Malformed)?;
        let mut wrapped = Zeroizing::new(wrapped.clone());
        let key = wrapping_key(&shared, &share, &public);
        if let Ok(key) = key.open_in_place(zero_nonce(), Aad::empty(), &mut wrapped) {
            let key: &[u8; 16] = (&*key).try_into().map_err(|_| AgeError::Malformed)?;
            return Ok(Some(Zeroizing::new(*key)));
        }
    }
    Ok(None)
}

fn wrapping_key(shared: &[u8; 32], share: &[u8; 32], public: &[u8; 32]) -> LessSafeKey {
    cipher(&derive(shared, &[&share[..], public].concat(), X25519_INFO))
}

fn header_key(file_key: &[u8; 16]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &*derive(file_key, &[], b"header"))
}

fn payload_key(file_key: &[u8; 16], nonce: &[u8; NONCE_BYTES]) -> PayloadKey {
    PayloadKey::new(cipher(&derive(file_key, nonce, b"payload")))
}

fn derive(secret: &[u8], salt: &[u8], info: &[u8]) -> Zeroizing<[u8; 32]> {
    let mut key = Zeroizing::new([0; 32]);
    hkdf::Salt::new(hkdf::HKDF_SHA256, salt)
        .extract(secret)
        .expand(&[info], hkdf::HKDF_SHA256)
        .and_then(|derived| derived.fill(&mut *key))
        .expect("32 bytes are within HKDF's output limit");
    key
}

fn cipher(key: &[u8; 32]) -> LessSafeKey {
    LessSafeKey::new(
        UnboundKey::new(&CHACHA20_POLY1305, key).expect("ChaCha20-Poly1305 keys are 32 bytes long"),
    )
}

/// All-zero nonce. Safe because each key that it is used with encrypts only one message.
fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn random<const N: usize>() -> [u8; N] {
    // Linux's random number generator does not fail after boot.
    super::key::random().expect("the system random number generator is available")
}

/// Iterator over lines without their terminators. An unterminated last line is ignored.
struct Lines<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for Lines<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let end = self.rest.iter().position(|byte| *byte == b'\n')?;
        let line = &self.rest[..end];
        self.rest = &self.rest[end + 1..];
        Some(line)
    }
}
