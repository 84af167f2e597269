//! Files in the age format (<https://age-encryption.org/v1>), for X25519 recipients.
//!
//! The `age` crate is not used: it pulls in forty dependencies, mostly for localization, and cannot
//! map a plaintext range to a ciphertext range. The format is small, and AWS-LC encrypts faster.
//! Tests check interoperability with the reference implementation.

mod header;
mod key;
mod payload;

pub(crate) use header::open_header;
pub(crate) use key::random;
pub use key::{Identity, KeyError, Recipient};
pub(crate) use payload::{DecryptedChunks, PayloadKey, SealedFile, sealed_len, sealed_range};

use thiserror::Error;

/// A file cannot be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum AgeError {
    #[error("not an age file")]
    Malformed,
    #[error("the file is not encrypted for this key")]
    WrongKey,
    #[error("the contents were modified or truncated")]
    Damaged,
}

/// Encrypts a small `content` in one step.
pub(crate) fn encrypt(recipients: &[Recipient], content: &[u8]) -> Vec<u8> {
    let mut file = SealedFile::new(recipients, content.len());
    file.push(content);
    file.seal()
}

/// Decrypts a whole file.
pub(crate) fn decrypt(identity: &Identity, file: &[u8]) -> Result<Vec<u8>, AgeError> {
    let (header_len, key) = open_header(identity, file)?;
    key.open_all(&file[header_len..])
}

#[cfg(test)]
mod tests {
    use super::{payload::CHUNK_BYTES, *};

    #[test]
    fn what_is_encrypted_comes_back_whole() {
        let identity = Identity::generate().unwrap();
        let other = Identity::generate().unwrap();
        let recipients = [other.recipient(), identity.recipient()];
        for len in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES] {
            let content: Vec<u8> = (0..len).map(|at| (at * 7 % 251) as u8).collect();
            let mut file = SealedFile::new(&recipients, len);
            for part in content.chunks(10_000) {
                file.push(part);
            }
            let file = file.seal();
            assert_eq!(decrypt(&identity, &file).as_deref(), Ok(&content[..]), "{len} bytes");
            assert_eq!(decrypt(&other, &file).as_deref(), Ok(&content[..]), "{len} bytes");
            assert_eq!(decrypt(&Identity::generate().unwrap(), &file), Err(AgeError::WrongKey));
            assert!(decrypt(&identity, &file[..file.len() - 1]).is_err());
        }
    }

    /// The original program, which an administrator may use without us.
    #[test]
    #[ignore = "needs --system"]
    fn files_are_exchanged_with_age() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
        let run = |program: &str, arguments: &[&str]| {
            let done = std::process::Command::new(program).args(arguments).output().unwrap();
            assert!(done.status.success(), "{done:?}");
        };
        let content: Vec<u8> = (0..200_000_u32).flat_map(u32::to_le_bytes).collect();
        run("age-keygen", &["--output", &path("key")]);
        let identity = Identity::parse(&std::fs::read_to_string(path("key")).unwrap()).unwrap();
        let recipients = [Identity::generate().unwrap().recipient(), identity.recipient()];
        std::fs::write(path("ours"), encrypt(&recipients, &content)).unwrap();
        run("age", &["--decrypt", "-i", &path("key"), "-o", &path("plain"), &path("ours")]);
        assert!(std::fs::read(path("plain")).unwrap() == content);
        let recipient = recipients[1].to_string();
        run("age", &["--recipient", &recipient, "-o", &path("theirs"), &path("plain")]);
        let opened = decrypt(&identity, &std::fs::read(path("theirs")).unwrap()).unwrap();
        assert!(opened == content);
    }

    #[test]
    fn ranges_are_decrypted_across_chunks() {
        let identity = Identity::generate().unwrap();
        let len = 3 * CHUNK_BYTES + 100;
        let content: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        let file = encrypt(&[identity.recipient()], &content);
        let (header_len, key) = open_header(&identity, &file).unwrap();
        let payload = &file[header_len..];
        for range in [
            0..len,
            5..5,
            0..CHUNK_BYTES,
            CHUNK_BYTES - 1..CHUNK_BYTES + 1,
            CHUNK_BYTES + 7..3 * CHUNK_BYTES + 1,
            len - 1..len,
        ] {
            let plain = range.start as u64..range.end as u64;
            let (first, sealed, to_end) = sealed_range(plain.clone(), len as u64);
            let mut sealed = payload[sealed.start as usize..sealed.end as usize].to_vec();
            let chunks = key.open_range(first, sealed.clone(), to_end).unwrap();
            assert!(chunks.copy_range(plain) == content[range.clone()], "{range:?}");
            assert!(key.open_range(first, sealed.clone(), !to_end).is_err());
            sealed[0] ^= 1;
            assert!(key.open_range(first, sealed, to_end).is_err());
        }
    }

    #[test]
    fn a_file_cut_at_a_chunk_is_damaged() {
        let identity = Identity::generate().unwrap();
        let file = encrypt(&[identity.recipient()], &vec![7; 2 * CHUNK_BYTES]);
        let cut = file.len() - CHUNK_BYTES - 16;
        assert_eq!(decrypt(&identity, &file[..cut]), Err(AgeError::Damaged));
    }

    #[test]
    fn each_changed_byte_is_noticed() {
        let identity = Identity::generate().unwrap();
        let file = encrypt(&[identity.recipient()], b"Subject: hello\r\n\r\nWorld\r\n");
        for at in 0..file.len() {
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert!(decrypt(&identity, &changed).is_err(), "byte {at}");
        }
    }
}
