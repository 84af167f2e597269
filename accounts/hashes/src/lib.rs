//! Password hashes of other mail servers: the `{SCHEME}value` syntax of Dovecot, Courier and
//! OpenLDAP, and the strings of crypt(5).
//!
//! [`ImportedPassword::parse`] reads a password field. A [`ForeignHash`] is fully decoded and its
//! costs are bounded, so [`ForeignHash::verify`] can neither fail nor run for long.
//!
//! *Architecture Invariant:* this crate only verifies; it creates no hash for storage, and knows
//! nothing of accounts or logins. No password or hash appears in an error or in `Debug` output.

mod algorithm;
mod crypt_string;
mod des_crypt;
mod md5_crypt;
mod scheme;
#[cfg(test)]
mod tests;

use std::fmt;

use subtle::ConstantTimeEq;
use thiserror::Error;
use zeroize::Zeroizing;

use crate::algorithm::Algorithm;

/// Content of a password field.
pub enum ImportedPassword {
    /// The password itself, which the caller must hash before storing it.
    Plaintext(Zeroizing<String>),
    /// A password hash made by another program.
    Hash(ForeignHash),
}

/// Password hash made by another program.
#[derive(Clone)]
pub struct ForeignHash {
    text: String,
    decoded: DecodedHash,
}

/// Hash algorithm with its salt and costs, and the expected output for the correct password.
#[derive(Clone)]
struct DecodedHash {
    /// Dovecot's name of the scheme.
    scheme: &'static str,
    algorithm: Algorithm,
    expected: Vec<u8>,
}

/// Reason why a password field cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ForeignHashError {
    /// The password field has no `{SCHEME}` prefix, and no default scheme is set.
    #[error("the password has no {{SCHEME}} prefix and is not a crypt(3) hash")]
    NoScheme,
    /// The scheme is not supported. Its name is omitted unless it is a known one, because it may be
    /// part of a plaintext password.
    #[error("unsupported password scheme{}", .0.map(|name| format!(" {name}")).unwrap_or_default())]
    Unsupported(Option<&'static str>),
    /// The value does not have the scheme's syntax or length.
    #[error("malformed or truncated {0} password")]
    Malformed(&'static str),
    /// Verifying the hash would take too much time or memory at each login attempt.
    #[error("the cost of the {scheme} hash exceeds the limit of {limit}")]
    TooCostly {
        /// Name of the scheme.
        scheme: &'static str,
        /// Cost limit that the hash exceeds, with its unit.
        limit: &'static str,
    },
}

impl ImportedPassword {
    /// Parses a password field. `default_scheme` applies if the field has no prefix and is not
    /// recognizable as a crypt(5) hash. `user` is the login name at the old server, which is part of
    /// a DIGEST-MD5 hash.
    ///
    /// # Errors
    /// Fails if the scheme is unknown, the value is malformed, or its costs are too high.
    pub fn parse(
        field: &str,
        default_scheme: Option<&str>,
        user: &str,
    ) -> Result<ImportedPassword, ForeignHashError> {
        scheme::parse(field, default_scheme, user)
    }
}

/// True if `name`, such as `ssha512` or `SHA256.HEX`, is a supported scheme.
pub fn is_supported_scheme(name: &str) -> bool {
    scheme::Scheme::find(name).is_ok()
}

impl ForeignHash {
    /// Parses the output of [`ForeignHash::reveal`].
    ///
    /// # Errors
    /// Fails if `text` is not a supported hash.
    pub fn parse(text: &str) -> Result<ForeignHash, ForeignHashError> {
        match ImportedPassword::parse(text, None, "")? {
            ImportedPassword::Hash(hash) => Ok(hash),
            ImportedPassword::Plaintext(_) => Err(ForeignHashError::Unsupported(Some("PLAIN"))),
        }
    }

    /// Returns the hash in a self-contained text form, for storage.
    pub fn reveal(&self) -> &str {
        &self.text
    }

    /// Name of the hash's actual scheme, which may differ from its prefix.
    pub fn scheme(&self) -> &'static str {
        self.decoded.scheme
    }

    /// Bytes of memory that [`ForeignHash::verify`] needs; 0 if they are negligible.
    pub fn memory(&self) -> u64 {
        self.decoded.algorithm.memory()
    }

    /// Hashes `password` and compares the result in constant time. May take seconds and 256 MiB, so
    /// do not call this on an async task.
    pub fn verify(&self, password: &[u8]) -> bool {
        let DecodedHash { algorithm, expected, .. } = &self.decoded;
        let computed = algorithm.compute(password, expected.len());
        computed.is_some_and(|computed| computed.ct_eq(expected).into())
    }
}

impl fmt::Debug for ForeignHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ForeignHash({})", self.scheme())
    }
}

impl fmt::Debug for ImportedPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ImportedPassword::Plaintext(_) => f.write_str("Plaintext(…)"),
            ImportedPassword::Hash(hash) => fmt::Debug::fmt(hash, f),
        }
    }
}
