//! Key files that other programs wrote: an accepted key is usable, however the file was saved.

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_dns::TsigKey;
use mailrook_mailauth::DomainDkimKeys;
use mailrook_types::{Domain, Timestamp};

use crate::{
    Target,
    mailauth::{assert_signature_passes, block_on},
};

/// PKCS #1 key that was generated for this target, and protects nothing.
const RSA_KEY: &str = include_str!("test-rsa-key.base64");

pub(crate) const DKIM_KEY_FILE: Target = Target {
    name: "dkim_key_file",
    run: dkim_key_file,
    seeds: || {
        let pem = |label: &str, body: &str| {
            format!("-----BEGIN {label}-----\n{body}-----END {label}-----\n")
        };
        let ed25519 = STANDARD.encode([7_u8; 32]);
        let pkcs8 = format!("MC4CAQAwBQYDK2VwBCIEIA{}\n", "A".repeat(42));
        vec![
            pem("RSA PRIVATE KEY", RSA_KEY).into_bytes(),
            pem("PRIVATE KEY", &pkcs8).into_bytes(),
            format!("\"{ed25519}\\r\\n\"").into_bytes(),
            ed25519.into_bytes(),
        ]
    },
    dictionary: &[b"PRIVATE KEY-----", b"PUBLIC KEY", b",ENCRYPTED", b"\\n", b"AAAA"],
    len_max: 4_000,
    rounds: 4_000,
};

pub(crate) const TSIG_KEY_FILE: Target = Target {
    name: "tsig_key_file",
    run: tsig_key_file,
    seeds: || {
        let mut seeds = Vec::from(tsig_files("////").map(String::into_bytes));
        // As a secret, this begins like a comment.
        seeds.push(vec![0xff; 32]);
        seeds
    },
    dictionary: &[b"key ", b"secret ", b"hmac-sha384", b" # ", b" // ", b" /* "],
    len_max: 600,
    rounds: 40_000,
};

/// An imported key makes signatures that its DNS record verifies.
fn dkim_key_file(input: &[u8]) {
    let import = |text: &str| {
        let domain = Domain::parse("ours.test").expect("a domain");
        let mut keys = DomainDkimKeys::from_stored(&domain, None).expect("no keys");
        keys.import("s", text, Timestamp(0)).ok()?;
        Some(keys)
    };
    let text = String::from_utf8_lossy(input);
    let keys = import(&text);
    assert_eq!(import(&saved_on_windows(&text)), keys);
    if let Some(keys) = keys {
        block_on(assert_signature_passes(&keys, b"From: a@ours.test\r\n\r\nHi.\r\n"));
    }
}

/// The input is first a file, and then the secret in one.
fn tsig_key_file(input: &[u8]) {
    let secret_in = |text: &str| TsigKey::parse(text).ok().map(|key| key.0.key().to_vec());
    let text = String::from_utf8_lossy(input);
    let secret = secret_in(&text);
    assert_eq!(secret_in(&saved_on_windows(&text)), secret);
    if let Some(secret) = secret {
        assert!(!secret.is_empty());
        assert_eq!(secret_in(&format!("{text}\n{text}")), None, "two keys");
    }
    let expected = (!input.is_empty()).then_some(input);
    for file in tsig_files(&STANDARD.encode(input)) {
        assert_eq!(secret_in(&file).as_deref(), expected, "{file}");
    }
}

/// Returns a key in the formats of BIND and Knot.
fn tsig_files(secret: &str) -> [String; 2] {
    [
        format!("key \"acme\" {{\n\talgorithm hmac-sha256;\n\tsecret \"{secret}\";\n}};\n"),
        format!("key:\n  - id: acme\n    algorithm: hmac-sha512\n    secret: {secret}\n"),
    ]
}

fn saved_on_windows(text: &str) -> String {
    text.replace('\n', "\r\n")
}
