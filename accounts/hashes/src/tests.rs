//! Hashes made by Dovecot 2.3, OpenLDAP 2.5, libxcrypt and OpenSSL.

use crate::{ForeignHash, ForeignHashError, ImportedPassword, is_supported_scheme};

const SAMPLES: &str = include_str!("dovecot-passwd");
const PASSWORD: &str = "sample-pässword";

fn samples() -> impl Iterator<Item = (&'static str, &'static str)> {
    SAMPLES.lines().map(|line| {
        let mut fields = line.split(':');
        (fields.next().unwrap(), fields.next().unwrap())
    })
}

fn error(field: &str) -> ForeignHashError {
    ImportedPassword::parse(field, None, "u@a.test").unwrap_err()
}

#[test]
fn every_sample_verifies_its_password_and_no_other() {
    let (mut hashes, mut plaintexts) = (0, 0);
    for (user, field) in samples() {
        match ImportedPassword::parse(field, None, user).unwrap() {
            ImportedPassword::Plaintext(text) => {
                assert_eq!(text.as_str(), PASSWORD, "{user}");
                assert!(ForeignHash::parse(field).is_err(), "{user}");
                plaintexts += 1;
            }
            ImportedPassword::Hash(hash) => {
                let stored = ForeignHash::parse(hash.reveal()).unwrap();
                assert!(stored.verify(PASSWORD.as_bytes()), "{user}");
                assert!(!stored.verify("Sample-pässword".as_bytes()), "{user}");
                hashes += 1;
            }
        }
    }
    assert_eq!((hashes, plaintexts), (40, 4));
}

#[test]
fn long_passwords_verify() {
    let long = "x".repeat(70) + "-long-password";
    for field in [
        "$1$abc$wwBpvRmR3GclrVrCLju0h0",
        "$5$rounds=1000$abc$XbxByoPxKf1kONZkfR2pi7H9a9zwHKO69RIkQ7yv8F0",
        "$2b$04$abcdefghijklmnopqrstuuRXdbvOOBY44LH4tNO7W1QlSLQl9WvI6",
        "{CRAM-MD5}c167097ae5aeea4af1f1d6e9c9962b22a92e9bbbaad52eb2238716af13fd66d3",
    ] {
        let hash = ForeignHash::parse(field).unwrap();
        assert!(hash.verify(long.as_bytes()), "{field}");
        assert!(!hash.verify(&[b'x'; 1024]) && !hash.verify(b""), "{field}");
    }
}

#[test]
fn the_value_overrides_a_wrong_prefix_or_default() {
    let apache = "$apr1$abc$mYglUR7OL8jkPND0XCTJ5/";
    for (field, default, scheme, password) in [
        (format!("{{SHA512-CRYPT}}{apache}"), None, "MD5-CRYPT", "pencil"),
        (format!("{{PLAIN}}{apache}"), None, "MD5-CRYPT", "pencil"),
        (apache.to_owned(), Some("ssha"), "MD5-CRYPT", "pencil"),
        ("zzsT4g5y.2SNE".to_owned(), Some("crypt"), "DES-CRYPT", "abc"),
        ("900150983CD24FB0D6963F7D28E17F72".to_owned(), Some("MD5"), "MD5", "abc"),
    ] {
        let Ok(ImportedPassword::Hash(hash)) = ImportedPassword::parse(&field, default, "") else {
            panic!("{field}");
        };
        let stored = ForeignHash::parse(hash.reveal()).unwrap();
        assert_eq!(stored.scheme(), scheme);
        assert!(stored.verify(password.as_bytes()), "{field}");
    }
    let plain = ImportedPassword::parse("$1$money", Some("plain"), "");
    assert!(matches!(plain, Ok(ImportedPassword::Plaintext(text)) if *text == "$1$money"));
}

#[test]
fn excessive_costs_are_refused() {
    for (user, from, to) in [
        ("argon2id@", "m=65536", "m=4000000"),
        ("argon2id@", "t=3", "t=17"),
        ("blf-crypt@", "$05$", "$16$"),
        ("pbkdf2@", "$5000$", "$2000001$"),
        ("scram-sha-1@", "4096,", "4000000000,"),
        ("sha512-crypt.rounds@", "=20000", "=999999999"),
        ("yescrypt@", "$j9T$", "$jET$"),
    ] {
        let (_, field) = samples().find(|(name, _)| name.starts_with(user)).unwrap();
        let error = error(&field.replace(from, to));
        assert!(matches!(error, ForeignHashError::TooCostly { .. }), "{user}: {error}");
    }
}

#[test]
fn no_truncation_of_a_hash_panics_or_accepts_the_empty_password() {
    for (user, field) in samples() {
        for (len, _) in field.char_indices() {
            let parsed = ImportedPassword::parse(&field[..len], None, user);
            if let Ok(ImportedPassword::Hash(hash)) = parsed
                && hash.scheme() != "ARGON2"
            {
                assert!(!hash.verify(b""), "{user} {len}");
            }
        }
    }
    assert_eq!(error("{SSHA}"), ForeignHashError::Malformed("SSHA"));
    assert_eq!(error("$6$salt$short"), ForeignHashError::Malformed("SHA512-CRYPT"));
}

#[test]
fn errors_do_not_quote_the_field() {
    assert_eq!(error("hunter2"), ForeignHashError::NoScheme);
    assert_eq!(error("{hunter}2").to_string(), "unsupported password scheme");
    assert_eq!(error("{otp}x").to_string(), "unsupported password scheme OTP");
    assert!(is_supported_scheme("sha256.hex") && !is_supported_scheme("rot13"));
}
