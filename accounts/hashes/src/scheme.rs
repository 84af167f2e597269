//! The `{SCHEME}value` syntax, with the encoding suffixes `.HEX` and `.B64`.
//!
//! A prefix may be wrong, as in `{MD5}$6$…` or `{SHA512-CRYPT}$2y$…`: programs pass the value to
//! crypt(3), which does not see the prefix. A method named in the value therefore overrides the
//! prefix.

use std::num::NonZeroU32;

use base64::{
    Engine,
    alphabet::STANDARD,
    engine::{DecodePaddingMode, GeneralPurpose, general_purpose::PAD},
};
use zeroize::Zeroizing;

use crate::{
    DecodedHash, ForeignHash, ForeignHashError, ImportedPassword,
    algorithm::{
        Algorithm,
        DigestKind::{self, Md4, Md5, Sha1, Sha256, Sha384, Sha512},
    },
    crypt_string,
};

/// Maximum PBKDF2 iterations; above OWASP's recommendation of 1,300,000 for HMAC-SHA-1.
const PBKDF2_ROUNDS_MAX: u32 = 2_000_000;

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, PAD.with_decode_padding_mode(DecodePaddingMode::Indifferent));

const SCHEMES: [(&str, Syntax); 33] = [
    ("PLAIN", Syntax::Plaintext),
    ("CLEAR", Syntax::Plaintext),
    ("CLEARTEXT", Syntax::Plaintext),
    ("CRYPT", Syntax::Crypt),
    ("DES-CRYPT", Syntax::Crypt),
    ("MD5-CRYPT", Syntax::Crypt),
    ("SHA256-CRYPT", Syntax::Crypt),
    ("SHA512-CRYPT", Syntax::Crypt),
    ("BLF-CRYPT", Syntax::Crypt),
    ("ARGON2", Syntax::Crypt),
    ("ARGON2I", Syntax::Crypt),
    ("ARGON2ID", Syntax::Crypt),
    ("PLAIN-MD4", Syntax::Digest(Md4)),
    ("MD5", Syntax::Digest(Md5)),
    ("MD5RAW", Syntax::Digest(Md5)),
    ("PLAIN-MD5", Syntax::Digest(Md5)),
    ("LDAP-MD5", Syntax::Digest(Md5)),
    ("SHA", Syntax::Digest(Sha1)),
    ("SHA1", Syntax::Digest(Sha1)),
    ("SHA256", Syntax::Digest(Sha256)),
    ("SHA384", Syntax::Digest(Sha384)),
    ("SHA512", Syntax::Digest(Sha512)),
    ("SMD5", Syntax::Salted(Md5)),
    ("SSHA", Syntax::Salted(Sha1)),
    ("SSHA256", Syntax::Salted(Sha256)),
    ("SSHA384", Syntax::Salted(Sha384)),
    ("SSHA512", Syntax::Salted(Sha512)),
    ("CRAM-MD5", Syntax::CramMd5),
    ("HMAC-MD5", Syntax::CramMd5),
    ("DIGEST-MD5", Syntax::DigestMd5),
    ("PBKDF2", Syntax::Pbkdf2),
    ("SCRAM-SHA-1", Syntax::Scram(Sha1)),
    ("SCRAM-SHA-256", Syntax::Scram(Sha256)),
];

const UNSUPPORTED: [&str; 6] = ["LANMAN", "NTLM", "OTP", "PLAIN-TRUNC", "RPA", "SKEY"];

/// Syntax of a scheme's value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Plaintext,
    /// A hash string in a crypt(5) format.
    Crypt,
    /// Digest of the password.
    Digest(DigestKind),
    /// Digest of password and salt, followed by the salt.
    Salted(DigestKind),
    CramMd5,
    /// MD5 of `user:realm:password` (RFC 2831 §2.1.2.1). The stored form appends `:user:realm`.
    DigestMd5,
    /// `$1$salt$rounds$hex`.
    Pbkdf2,
    /// `rounds,salt,StoredKey,ServerKey`.
    Scram(DigestKind),
}

#[derive(Clone, Copy)]
enum Encoding {
    Hex,
    Base64,
}

/// Scheme with its encoding suffix.
#[derive(Clone, Copy)]
pub(crate) struct Scheme {
    name: &'static str,
    syntax: Syntax,
    encoding: Option<Encoding>,
}

pub(crate) fn parse(
    field: &str,
    default_scheme: Option<&str>,
    user: &str,
) -> Result<ImportedPassword, ForeignHashError> {
    let prefixed = field.strip_prefix('{').and_then(|rest| rest.split_once('}'));
    let (name, value) = match (prefixed, default_scheme) {
        (Some(prefixed), _) => prefixed,
        (None, Some(name)) => (name, field),
        (None, None) if crypt_string::parse(field).is_some() => ("CRYPT", field),
        (None, None) => return Err(ForeignHashError::NoScheme),
    };
    let scheme = Scheme::find(name)?;
    let value = match scheme.syntax {
        Syntax::DigestMd5 if !value.contains(':') => {
            let (user, realm) = user.split_once('@').unwrap_or((user, ""));
            Zeroizing::new(format!("{value}:{user}:{realm}"))
        }
        _ => Zeroizing::new(value.to_owned()),
    };
    let text = scheme.decode_text(&value)?;
    let crypt = crypt_string::parse(&text);
    let decoded = match (scheme.syntax, crypt) {
        (Syntax::Pbkdf2, Some(Err(_)) | None) => scheme.decode(&text)?,
        // A password may begin like a hash.
        (Syntax::Plaintext, Some(Err(ForeignHashError::Malformed(_))) | None) => {
            return Ok(ImportedPassword::Plaintext(text));
        }
        (_, Some(decoded)) => decoded?,
        (_, None) => scheme.decode(&text)?,
    };
    let text = format!("{{{}}}{}", name.to_ascii_uppercase(), value.as_str());
    Ok(ImportedPassword::Hash(ForeignHash { text, decoded }))
}

impl Scheme {
    pub(crate) fn find(name: &str) -> Result<Scheme, ForeignHashError> {
        let name = name.to_ascii_uppercase();
        let (name, encoding) = match name.rsplit_once('.') {
            Some((name, "HEX")) => (name, Some(Encoding::Hex)),
            Some((name, "B64" | "BASE64")) => (name, Some(Encoding::Base64)),
            _ => (name.as_str(), None),
        };
        match SCHEMES.into_iter().find(|(known, _)| *known == name) {
            Some((name, syntax)) => Ok(Scheme { name, syntax, encoding }),
            None => {
                let known = UNSUPPORTED.into_iter().find(|known| *known == name);
                Err(ForeignHashError::Unsupported(known))
            }
        }
    }

    /// Decodes the hex or Base64 encoding, if any, of a scheme whose values are text.
    fn decode_text(self, value: &str) -> Result<Zeroizing<String>, ForeignHashError> {
        let is_text = matches!(
            self.syntax,
            Syntax::Plaintext | Syntax::Crypt | Syntax::Pbkdf2 | Syntax::Scram(_)
        );
        let text = match self.encoding {
            Some(encoding) if is_text => {
                (encoding.decode(value)).and_then(|bytes| String::from_utf8(bytes).ok())
            }
            _ => Some(value.to_owned()),
        };
        text.map(Zeroizing::new).ok_or(ForeignHashError::Malformed(self.name))
    }

    fn decode(self, value: &str) -> Result<DecodedHash, ForeignHashError> {
        let scheme = self.name;
        let malformed = ForeignHashError::Malformed(scheme);
        if self.syntax == Syntax::Crypt {
            return crypt_string::parse_des(value).ok_or(malformed);
        }
        let (algorithm, expected) = self.algorithm_and_output(value).ok_or(malformed)?;
        if let Algorithm::Pbkdf2 { rounds, .. } | Algorithm::Scram { rounds, .. } = &algorithm
            && rounds.get() > PBKDF2_ROUNDS_MAX
        {
            let limit = "2,000,000 rounds";
            return Err(ForeignHashError::TooCostly { scheme, limit });
        }
        Ok(DecodedHash { scheme, algorithm, expected })
    }

    fn algorithm_and_output(self, value: &str) -> Option<(Algorithm, Vec<u8>)> {
        let with_affixes = |digest, prefix, suffix| Algorithm::Digest { digest, prefix, suffix };
        match self.syntax {
            Syntax::Plaintext | Syntax::Crypt => None,
            Syntax::Digest(digest) => {
                let output = self.decode_exactly(value, digest.output_len())?;
                Some((with_affixes(digest, Vec::new(), Vec::new()), output))
            }
            Syntax::Salted(digest) => {
                let bytes = self.encoding.unwrap_or(Encoding::Base64).decode(value)?;
                let (output, salt) = bytes.split_at_checked(digest.output_len())?;
                let algorithm = with_affixes(digest, Vec::new(), salt.to_vec());
                Some((algorithm, output.to_vec()))
            }
            Syntax::CramMd5 => Some((Algorithm::CramMd5, self.decode_exactly(value, 32)?)),
            Syntax::DigestMd5 => {
                let (output, user_and_realm) = value.split_once(':')?;
                let prefix = format!("{user_and_realm}:").into_bytes();
                let output = self.decode_exactly(output, Md5.output_len())?;
                Some((with_affixes(Md5, prefix, Vec::new()), output))
            }
            Syntax::Pbkdf2 => {
                let fields: Vec<&str> = value.strip_prefix("$1$")?.split('$').collect();
                let [salt, rounds, output] = fields[..] else {
                    return None;
                };
                let algorithm = Algorithm::Pbkdf2 {
                    salt: salt.as_bytes().to_vec(),
                    rounds: rounds.parse::<NonZeroU32>().ok()?,
                };
                let output = hex::decode(output).ok()?;
                (output.len() == Sha1.output_len()).then_some((algorithm, output))
            }
            Syntax::Scram(digest) => {
                let fields: Vec<&str> = value.split(',').collect();
                let [rounds, salt, stored_key, _server_key] = fields[..] else {
                    return None;
                };
                let algorithm = Algorithm::Scram {
                    is_sha256: digest == Sha256,
                    salt: BASE64.decode(salt).ok()?,
                    rounds: rounds.parse::<NonZeroU32>().ok()?,
                };
                let output = BASE64.decode(stored_key).ok()?;
                (output.len() == digest.output_len()).then_some((algorithm, output))
            }
        }
    }

    /// Decodes `len` bytes. Without a suffix, the encoding is inferred from the value's length.
    fn decode_exactly(self, value: &str, len: usize) -> Option<Vec<u8>> {
        let by_length = match value.len() == 2 * len {
            true => Encoding::Hex,
            false => Encoding::Base64,
        };
        let bytes = self.encoding.unwrap_or(by_length).decode(value)?;
        (bytes.len() == len).then_some(bytes)
    }
}

impl Encoding {
    fn decode(self, value: &str) -> Option<Vec<u8>> {
        match self {
            Encoding::Hex => hex::decode(value).ok(),
            Encoding::Base64 => BASE64.decode(value).ok(),
        }
    }
}
