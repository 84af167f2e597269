//! Strength checks for user-chosen passwords.
//!
//! Following NIST SP 800-63B §5.1.1.2, there are no composition rules: a password is weak if it is
//! short, a common word, a repetition, a sequence, or the user's own name.

use mailrook_types::Address;
use thiserror::Error;

/// Minimum length of a password that is not considered weak.
const CHARS_MIN: usize = 8;

/// Words that attackers try first, with or without trailing digits.
const COMMON_WORDS: &str = "admin administrator azerty baseball basketball changeme computer contrasena default \
    dragon email football geheim hallo hello iloveyou internet letmein login mail mailrook master monkey motdepasse \
    pass passwd password passwort princess qwerty qwertz root secret shadow starwars summer sunshine superman test \
    trustno user welcome whatever winter";

/// Character sequences that make a password weak: alphabets, and keyboard rows and columns.
const SEQUENCES: [&str; 8] = [
    "01234567890123456789",
    "abcdefghijklmnopqrstuvwxyz",
    "qwertyuiopasdfghjklzxcvbnm",
    "qwertzuiopasdfghjklyxcvbnm",
    "azertyuiopqsdfghjklmwxcvbn",
    "1q2w3e4r5t6y7u8i9o0p",
    "q1w2e3r4t5y6u7i8o9p0",
    "1qaz2wsx3edc4rfv5tgb",
];

/// Name prefixes of Dovecot and OpenLDAP password schemes.
const HASH_SCHEMES: [&str; 19] = [
    "APR1",
    "ARGON2",
    "BCRYPT",
    "BLF-CRYPT",
    "CLEAR",
    "CRAM-MD5",
    "CRYPT",
    "DES-CRYPT",
    "DIGEST-MD5",
    "HMAC-MD5",
    "LDAP-MD5",
    "MD5",
    "NTLM",
    "PBKDF2",
    "PLAIN",
    "SCRAM-SHA",
    "SHA",
    "SMD5",
    "SSHA",
];

/// Method identifiers of crypt(5) and of the PHC string format.
const CRYPT_METHODS: [&str; 14] = [
    "1", "2a", "2b", "2x", "2y", "5", "6", "7", "y", "gy", "apr1", "argon2d", "argon2i", "argon2id",
];

/// Length of the shortest crypt digest, that of MD5-crypt.
const CRYPT_DIGEST_CHARS_MIN: usize = 22;

/// Reason why a password is easy to guess.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum PasswordWeakness {
    /// The password is too short.
    #[error("a password must have at least {CHARS_MIN} characters")]
    Short,
    /// The password is a common word, a sequence or a repetition.
    #[error(
        "the password is a common word or pattern: choose another, such as four unrelated words"
    )]
    Common,
    /// The password is the user's address or a part of it.
    #[error(
        "the password is based on the email address: choose another, such as four unrelated words"
    )]
    OwnName,
}

/// Returns the reason why a password is weak for the account `user`, if it is.
pub fn password_weakness(password: &str, user: &Address) -> Option<PasswordWeakness> {
    if password.chars().count() < CHARS_MIN {
        return Some(PasswordWeakness::Short);
    }
    let password = password.to_lowercase();
    // Reduce `summer2026!` to `summer`.
    let stem = password.trim_end_matches(|c: char| c.is_ascii_digit() || c.is_ascii_punctuation());
    let is_word = |word: &str| stem == word || without_substitutions(stem) == word;
    let user = user.to_string().to_lowercase();
    if is_word(&user) || user.split('@').any(is_word) {
        return Some(PasswordWeakness::OwnName);
    }
    let is_common = COMMON_WORDS.split(' ').any(is_word)
        || is_pattern(&password)
        || stem.len() + 4 >= password.len() && is_pattern(stem);
    is_common.then_some(PasswordWeakness::Common)
}

/// True if the text looks like a password hash: `{SSHA}…`, `$6$…`.
pub fn is_password_hash(text: &str) -> bool {
    if let Some((scheme, value)) = text.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        let scheme = scheme.to_ascii_uppercase();
        // Variants append a size or an encoding: `SHA512-CRYPT`, `SSHA.b64`, `ARGON2ID`.
        let is_variant = |rest: &str| {
            matches!(rest, "" | "I" | "ID" | "TEXT") || !rest.starts_with(char::is_alphabetic)
        };
        let mut variants = HASH_SCHEMES.iter().filter_map(|name| scheme.strip_prefix(name));
        return !value.is_empty() && variants.any(is_variant);
    }
    let crypt = text.strip_prefix('$').and_then(|rest| rest.split_once('$'));
    crypt.is_some_and(|(method, rest)| {
        CRYPT_METHODS.contains(&method) && rest.len() >= CRYPT_DIGEST_CHARS_MIN
    })
}

/// Reverses common character substitutions: `p@ssw0rd` becomes `password`.
fn without_substitutions(text: &str) -> String {
    let letter = |c| match c {
        '@' | '4' => 'a',
        '3' => 'e',
        '1' | '!' => 'i',
        '0' => 'o',
        '$' | '5' => 's',
        other => other,
    };
    text.chars().map(letter).collect()
}

/// True for part of an alphabet or keyboard sequence in either direction, or for a repeated group
/// of up to four characters.
fn is_pattern(text: &str) -> bool {
    let reversed: String = text.chars().rev().collect();
    let is_sequence = |sequence: &&str| sequence.contains(text) || sequence.contains(&reversed);
    let repeats = |period: usize| {
        text.chars().count() >= 2 * period
            && text.chars().zip(text.chars().skip(period)).all(|(a, b)| a == b)
    };
    SEQUENCES.iter().any(is_sequence) || (1..=4).any(repeats)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guessable_passwords_are_weak() {
        use PasswordWeakness::{Common, OwnName, Short};
        let user = Address::parse("Alice@example.org").unwrap();
        for (password, weakness) in [
            ("1", Some(Short)),
            ("password", Some(Common)),
            ("P@ssw0rd123!", Some(Common)),
            ("12345678", Some(Common)),
            ("987654321", Some(Common)),
            ("aaaaaaaa", Some(Common)),
            ("12341234", Some(Common)),
            ("abcd1234", Some(Common)),
            ("1qaz2wsx", Some(Common)),
            ("qwertyuiop", Some(Common)),
            ("alice2026", Some(OwnName)),
            ("alice@example.org", Some(OwnName)),
            ("xkqz7391", None),
            ("correct horse", None),
            ("my password is long", None),
            ("80417395526184", None),
            ("grüne Äpfel", None),
        ] {
            assert_eq!(password_weakness(password, &user), weakness, "{password}");
        }
    }

    #[test]
    fn hashes_are_told_from_passwords() {
        let digest = "x".repeat(43);
        for prefix in [
            "{SHA512-CRYPT}$6$salt$",
            "{SSHA}",
            "{ssha256.b64}",
            "{ARGON2ID}",
            "{PLAIN}",
            "$6$salt$",
            "$2y$10$",
            "$argon2id$v=19$",
        ] {
            assert!(is_password_hash(&format!("{prefix}{digest}")), "{prefix}");
        }
        for password in ["{shadow}fax", "{curly} braces", "{SSHA}", "$5$ for lunch", "pa$$word"] {
            assert!(!is_password_hash(password), "{password}");
        }
    }
}
