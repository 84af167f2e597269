//! Hash algorithms with their salts and costs.

use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};
use md5::Digest;
use zeroize::Zeroizing;

use crate::{des_crypt::des_crypt, md5_crypt::md5_crypt};

/// Longest password that libxcrypt hashes. The running time of MD5-crypt and SHA-crypt grows with
/// the password length, which the client controls.
const CRYPT_PASSWORD_BYTES_MAX: usize = 511;
/// Maximum password length that bcrypt uses; it ignores any further bytes.
const BCRYPT_PASSWORD_BYTES: usize = 72;

/// Password hash algorithm with all its inputs except the password.
#[derive(Clone)]
pub(crate) enum Algorithm {
    /// Digest of the concatenation of prefix, password and suffix.
    Digest {
        digest: DigestKind,
        prefix: Vec<u8>,
        suffix: Vec<u8>,
    },
    /// Precomputed states of HMAC-MD5 (RFC 2195 §2).
    CramMd5,
    /// PBKDF2 with HMAC-SHA-1 (RFC 8018 §5.2).
    Pbkdf2 {
        salt: Vec<u8>,
        rounds: NonZeroU32,
    },
    /// StoredKey of SCRAM (RFC 5802 §3), with SHA-256 or else SHA-1.
    Scram {
        is_sha256: bool,
        salt: Vec<u8>,
        rounds: NonZeroU32,
    },
    DesCrypt {
        salt: u32,
    },
    Md5Crypt {
        magic: &'static str,
        salt: Vec<u8>,
    },
    Sha256Crypt {
        salt: Vec<u8>,
        params: sha_crypt::Params,
    },
    Sha512Crypt {
        salt: Vec<u8>,
        params: sha_crypt::Params,
    },
    Bcrypt {
        salt: [u8; 16],
        cost: u32,
    },
    Yescrypt {
        salt: Vec<u8>,
        params: yescrypt::Params,
    },
    Argon2 {
        variant: argon2::Algorithm,
        version: argon2::Version,
        params: argon2::Params,
        salt: Vec<u8>,
    },
}

/// Message digest algorithm.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DigestKind {
    Md4,
    Md5,
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

impl Algorithm {
    /// Bytes of memory that a memory-hard algorithm fills; 0 for the others.
    pub(crate) fn memory(&self) -> u64 {
        match self {
            Algorithm::Argon2 { params, .. } => u64::from(params.m_cost()) << 10,
            Algorithm::Yescrypt { params, .. } => params.n() * u64::from(params.r()) * 128,
            _ => 0,
        }
    }

    /// Hashes a password. `len` is the output length for algorithms with variable-length output.
    /// Returns `None` if the algorithm does not accept this password.
    pub(crate) fn compute(&self, password: &[u8], len: usize) -> Option<Vec<u8>> {
        let crypt_password = (password.len() <= CRYPT_PASSWORD_BYTES_MAX).then_some(password);
        let mut output = vec![0; len];
        match self {
            Algorithm::Digest { digest, prefix, suffix } => {
                let input = Zeroizing::new([prefix.as_slice(), password, suffix].concat());
                output = digest.compute(&input);
            }
            Algorithm::CramMd5 => output = hmac_md5_states(password),
            Algorithm::Pbkdf2 { salt, rounds } => {
                pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA1, *rounds, salt, password, &mut output);
            }
            Algorithm::Scram { is_sha256, salt, rounds } => {
                let (kdf, mac) = match is_sha256 {
                    true => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
                    false => (pbkdf2::PBKDF2_HMAC_SHA1, hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
                };
                let mut salted = Zeroizing::new(vec![0; len]);
                pbkdf2::derive(kdf, *rounds, salt, password, &mut salted);
                let client_key = hmac::sign(&hmac::Key::new(mac, &salted), b"Client Key");
                let stored_key = digest::digest(mac.digest_algorithm(), client_key.as_ref());
                output = stored_key.as_ref().to_vec();
            }
            Algorithm::DesCrypt { salt } => {
                output = des_crypt(password, *salt).to_be_bytes().to_vec();
            }
            Algorithm::Md5Crypt { magic, salt } => {
                output = md5_crypt(crypt_password?, magic, salt).to_vec();
            }
            Algorithm::Sha256Crypt { salt, params } => {
                output = sha_crypt::sha256_crypt(crypt_password?, salt, *params).to_vec();
            }
            Algorithm::Sha512Crypt { salt, params } => {
                output = sha_crypt::sha512_crypt(crypt_password?, salt, *params).to_vec();
            }
            Algorithm::Bcrypt { salt, cost } => {
                // The terminating NUL is part of the key.
                let mut key = Zeroizing::new([password, &[0u8][..]].concat());
                key.truncate(BCRYPT_PASSWORD_BYTES);
                output = bcrypt::bcrypt(*cost, *salt, &key).to_vec();
                output.truncate(len);
            }
            Algorithm::Yescrypt { salt, params } => {
                yescrypt::yescrypt(password, salt, params, &mut output).ok()?;
            }
            Algorithm::Argon2 { variant, version, params, salt } => {
                let argon2 = argon2::Argon2::new(*variant, *version, params.clone());
                argon2.hash_password_into(password, salt, &mut output).ok()?;
            }
        }
        Some(output)
    }
}

impl DigestKind {
    pub(crate) const fn output_len(self) -> usize {
        match self {
            DigestKind::Md4 | DigestKind::Md5 => 16,
            DigestKind::Sha1 => 20,
            DigestKind::Sha256 => 32,
            DigestKind::Sha384 => 48,
            DigestKind::Sha512 => 64,
        }
    }

    pub(crate) fn compute(self, input: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            DigestKind::Md4 => return md4::Md4::digest(input).to_vec(),
            DigestKind::Md5 => return md5::Md5::digest(input).to_vec(),
            DigestKind::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            DigestKind::Sha256 => &digest::SHA256,
            DigestKind::Sha384 => &digest::SHA384,
            DigestKind::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, input).as_ref().to_vec()
    }
}

/// MD5 states after the outer and the inner key block of HMAC (RFC 2104 §4).
fn hmac_md5_states(password: &[u8]) -> Vec<u8> {
    /// Initial state of MD5 (RFC 1321 §3.3).
    const INITIAL_STATE: [u32; 4] = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476];
    let mut key = Zeroizing::new([0u8; 64]);
    if password.len() > key.len() {
        key[..16].copy_from_slice(&DigestKind::Md5.compute(password));
    } else {
        key[..password.len()].copy_from_slice(password);
    }
    let state_after = |pad: u8| {
        let mut state = INITIAL_STATE;
        md5::block_api::compress(&mut state, &[key.map(|byte| byte ^ pad)]);
        state
    };
    let words = [0x5c, 0x36].into_iter().flat_map(state_after);
    words.flat_map(u32::to_le_bytes).collect()
}
