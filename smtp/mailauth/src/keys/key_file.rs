//! Private keys as other signers store them: PKCS #1 or PKCS #8, in PEM (RFC 7468) or bare Base64,
//! and the raw Ed25519 keys of rspamd and dkimpy.

use aws_lc_rs::signature::{Ed25519KeyPair, RsaKeyPair};
use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use rsa::{
    pkcs1::DecodeRsaPrivateKey,
    pkcs8::{DecodePrivateKey, EncodePrivateKey},
    traits::PublicKeyParts,
};
use zeroize::Zeroizing;

use super::DkimAlgorithm;

/// PKCS #8 encoding of an Ed25519 key, up to its seed (RFC 8410 §7).
const ED25519_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
const ED25519_SEED_LEN: usize = 32;

/// Maximum length of a decoded key, which bounds the work of checking it: RSA with 8,192 bits.
const KEY_LEN_MAX: usize = 5_000;

const NO_KEY: &str =
    "expected an RSA or Ed25519 private key, in PEM, DER or Base64; RSA needs 2048 to 4096 bits";

/// Returns the key's algorithm and its PKCS #8 encoding. An error never quotes the text.
pub(super) fn parse(text: &str) -> Result<(DkimAlgorithm, Zeroizing<Vec<u8>>), String> {
    let octets = decode(text)?;
    if Ed25519KeyPair::from_pkcs8_maybe_unchecked(&octets).is_ok() {
        return Ok((DkimAlgorithm::Ed25519, octets));
    }
    // rspamd appends the public key to the seed.
    if let Some((seed, public)) = octets.split_at_checked(ED25519_SEED_LEN)
        && (public.is_empty() || Ed25519KeyPair::from_seed_and_public_key(seed, public).is_ok())
    {
        return Ok((DkimAlgorithm::Ed25519, Zeroizing::new([ED25519_PREFIX, seed].concat())));
    }
    let key = rsa::PrivateKey::from_pkcs8_der(&octets).ok();
    let key = key.or_else(|| rsa::PrivateKey::from_pkcs1_der(&octets).ok()).ok_or(NO_KEY)?;
    let encoded = key.to_pkcs8_der().map_err(|_| NO_KEY)?;
    if RsaKeyPair::from_pkcs8(encoded.as_bytes()).is_err() {
        return Err(format!(
            "this RSA key has {} bits, and signing needs 2048, 3072 or 4096 bits and an exponent of \
             at least 65537; publish the keys that `mailrook domain dns` shows instead",
            key.n().bit_width()
        ));
    }
    Ok((DkimAlgorithm::Rsa, Zeroizing::new(encoded.as_bytes().to_vec())))
}

/// Decodes the Base64 of the key, which may have been copied out of JSON, YAML or a database.
fn decode(text: &str) -> Result<Zeroizing<Vec<u8>>, &'static str> {
    if text.contains("BEGIN ENCRYPTED") || text.contains(",ENCRYPTED") {
        return Err("it has a passphrase; remove that with `openssl pkey -in FILE`");
    }
    let is_public = ["PUBLIC KEY", "v=DKIM1", "_domainkey"].iter().any(|sign| text.contains(*sign));
    let body = match Vec::from_iter(text.split("PRIVATE KEY-----"))[..] {
        [_] if is_public => return Err("this is the public key; use the .private or .key file"),
        [bare] => bare,
        [_, block] | [_, block, _] => block.split('-').next().unwrap_or_default(),
        _ => return Err("the file has several private keys; import each with its own selector"),
    };
    let mut base64 = Zeroizing::new(String::with_capacity(body.len()));
    let is_filler = |c: &char| c.is_whitespace() || "\u{feff}\"'=\\".contains(*c);
    for line in body.split("\\n").flat_map(|line| line.split("\\r")) {
        base64.extend(line.chars().filter(|c| !is_filler(c)));
    }
    let octets = STANDARD_NO_PAD.decode(base64.as_bytes()).ok().map(Zeroizing::new);
    octets.filter(|octets| octets.len() <= KEY_LEN_MAX).ok_or(NO_KEY)
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;
    use getrandom::SysRng;
    use rsa::pkcs1::EncodeRsaPrivateKey;

    use super::*;

    fn pem(label: &str, der: &[u8]) -> String {
        let lines = Vec::from_iter(der.chunks(48).map(|line| STANDARD.encode(line))).join("\n");
        format!("-----BEGIN {label}-----\n{lines}\n-----END {label}-----\n")
    }

    #[test]
    fn key_files_are_read_however_they_were_saved() {
        let key = rsa::PrivateKey::new(&mut SysRng, 2048).unwrap();
        let (pkcs1, pkcs8) = (key.to_pkcs1_der().unwrap(), key.to_pkcs8_der().unwrap());
        // From `rspamadm dkim_keygen -t ed25519`.
        let rspamd = "7Oq8eS66SZtGTmthP7FDblYtL4MdrTV6eh4LX9WVCMeSzdfg0BQuTZtW4V4Nvl0IP83G1wz9wijO/YpPYKZJFg==";
        let ed25519 = [ED25519_PREFIX, &STANDARD.decode(rspamd).unwrap()[..32]].concat();
        for (text, expected) in [
            (pem("RSA PRIVATE KEY", pkcs1.as_bytes()), pkcs8.as_bytes()),
            (pem("PUBLIC KEY", b"x") + &pem("PRIVATE KEY", pkcs8.as_bytes()), pkcs8.as_bytes()),
            (STANDARD.encode(pkcs1.as_bytes()), pkcs8.as_bytes()),
            (format!("{rspamd}\n"), ed25519.as_slice()),
            (pem("PRIVATE KEY", &ed25519), ed25519.as_slice()),
        ] {
            for line_end in ["\n", "\r\n", "\n    ", "", "\\r\\n"] {
                let saved = format!("\u{feff}{}", text.replace('\n', line_end));
                assert_eq!(parse(&saved).unwrap().1.as_slice(), expected, "{saved}");
            }
        }
    }

    #[test]
    fn unusable_key_files_are_refused_with_the_reason() {
        let short = rsa::PrivateKey::new(&mut SysRng, 1024).unwrap();
        let short = pem("PRIVATE KEY", short.to_pkcs8_der().unwrap().as_bytes());
        for (text, reason) in [
            (short.repeat(2), "several"),
            (short[..200].to_owned(), "expected"),
            (short, "1024 bits"),
            (pem("ENCRYPTED PRIVATE KEY", b"x"), "passphrase"),
            ("s._domainkey IN TXT \"p=AAAA\"".to_owned(), "public key"),
            (String::new(), "expected"),
        ] {
            assert!(parse(&text).is_err_and(|error| error.contains(reason)), "{reason}");
        }
    }
}
