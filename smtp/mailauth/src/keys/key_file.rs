//! Private keys as other signers store them: PKCS #1 or PKCS #8, in PEM (RFC 7468) or bare Base64,
//! and the raw Ed25519 keys of rspamd and dkimpy.

use aws_lc_rs::{
    encoding::AsDer,
    signature::{Ed25519KeyPair, KeyPair, RsaKeyPair},
};
use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use zeroize::Zeroizing;

use super::DkimAlgorithm;

/// PKCS #8 encoding of an Ed25519 key, up to its seed (RFC 8410 §7).
const ED25519_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// The same for version 2 with an explicitly tagged public key, as ring 0.16 writes it.
const ED25519_EXPLICIT_PREFIX: &[u8] =
    b"\x30\x53\x02\x01\x01\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
const ED25519_SEED_LEN: usize = 32;

/// Maximum length of a decoded key, which bounds the work of checking it: RSA with 8,192 bits.
const KEY_LEN_MAX: usize = 5_000;

const NO_KEY: &str =
    "expected an RSA or Ed25519 private key, in PEM or Base64; RSA needs 2048 to 4096 bits";

const UNUSABLE_RSA_KEY: &str = "signing with RSA needs a key of 2048, 3072 or 4096 bits and an \
    exponent of at least 65537; publish the keys that `mailrook domain dns` shows instead";

/// Returns the key's algorithm and its PKCS #8 encoding. An error never quotes the text.
pub(super) fn parse(text: &str) -> Result<(DkimAlgorithm, Zeroizing<Vec<u8>>), String> {
    let octets = decode(text)?;
    if parse_ed25519(&octets).is_some() {
        return Ok((DkimAlgorithm::Ed25519, octets));
    }
    // rspamd appends the public key to the seed.
    if let Some((seed, public)) = octets.split_at_checked(ED25519_SEED_LEN)
        && (public.is_empty() || Ed25519KeyPair::from_seed_and_public_key(seed, public).is_ok())
    {
        return Ok((DkimAlgorithm::Ed25519, Zeroizing::new([ED25519_PREFIX, seed].concat())));
    }
    let key = match (RsaKeyPair::from_pkcs8(&octets), RsaKeyPair::from_der(&octets)) {
        (Ok(key), _) | (_, Ok(key)) => key,
        (Err(error), _) | (_, Err(error)) if error.description_() == "TooSmall" => {
            return Err(format!("this key has fewer than 2048 bits, and {UNUSABLE_RSA_KEY}"));
        }
        _ => return Err(NO_KEY.to_owned()),
    };
    // Every node of a rolling upgrade must be able to sign with the key.
    let bits = key.public_modulus_len() * 8;
    let exponent_len = key.public_key().exponent().big_endian_without_leading_zero().len();
    if ![2048, 3072, 4096].contains(&bits) || exponent_len < 3 {
        return Err(format!("this key has {bits} bits, and {UNUSABLE_RSA_KEY}"));
    }
    let encoded = key.as_der().map_err(|_| NO_KEY)?;
    Ok((DkimAlgorithm::Rsa, Zeroizing::new(encoded.as_ref().to_vec())))
}

/// Parses an Ed25519 key in PKCS #8.
pub(super) fn parse_ed25519(octets: &[u8]) -> Option<Ed25519KeyPair> {
    Ed25519KeyPair::from_pkcs8(octets).ok().or_else(|| {
        let rest = octets.strip_prefix(ED25519_EXPLICIT_PREFIX)?;
        let (seed, rest) = rest.split_at_checked(ED25519_SEED_LEN)?;
        let public = rest.strip_prefix(b"\xa1\x23\x03\x21\x00")?;
        Ed25519KeyPair::from_seed_and_public_key(seed, public).ok()
    })
}

/// Decodes the Base64 of the key, which need not be in strict PEM.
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
    base64.extend(body.chars().filter(|c| !c.is_whitespace() && *c != '='));
    let octets = STANDARD_NO_PAD.decode(base64.as_bytes()).ok().map(Zeroizing::new);
    octets.filter(|octets| octets.len() <= KEY_LEN_MAX).ok_or(NO_KEY)
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::rsa::KeySize;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    /// An RSA key of 1,024 bits, which the library does not generate.
    const SHORT_KEY: &str = "\
        MIICdgIBADANBgkqhkiG9w0BAQEFAASCAmAwggJcAgEAAoGBAKsYrCyiEQL+PHupAiigsIZDRMfw5s6jfZYVrNKF\
        PtyYBUmpzydR2jTnI6emoySmL5xbbwKct8yy8LqS53MFKVfvdlByWffyNcT+NGE6fv35TXHJREOfWhDMWl/0ImY5\
        Ryu+YLKIy2fOFOVtL7RanQVj5XHqEjd5XCNjgJju92WPAgMBAAECgYA+G7C0awhd28g843cDJIGv209mfQ5ryHFY\
        P/oCWZgeH5kbymaGUXIybg1FWHo0XZc+3PoJKraVugck0xrtZ9w/lZj+SyUS11Lwf7yM7NmfApOuM10qk2T8I7LB\
        F4JsqKCOnPrKlhKoKrec4++9d0JWNZluD5wGCgK5GMVaPqRvoQJBANSX/wggQWGa3nD4OR5BNpSMEStXME3IxQ3A\
        gBowJwHZ8JDqBqRGEl8uFkzoQnyZsufSZdtESMsMN1eKUxGP5gkCQQDOB6mLayuH3qGRSpGuMfyMxzkSBUm4JPuB\
        JauolLDGYcSvM9RzoFzB3rMcGNtbCMtfWM1rLKckgDnq4N6VIJTXAkEAlgT4dByG5sCpreCMNfxg7qx0xTfOn2VJ\
        IO4xt8k5DYZky25J54yHFGFqXTUdDd5MMGj5daSXFan2N7El82OvOQJAZeW6P98AR5GffPlRdcL5MjMyEayV2kJI\
        NYaJELaBe4xNN429zHYKikP3d7T/gFWoJ/8GkbQi8lWMz5Lp4v2bPwJAa83VPJuHxmTr39r+B4HUio6nzI3cpgsQ\
        qK1+d3txS34X5L4Kreajkv1aS5v+0WdjgFthIilJEBJnYcV9J6pm+Q==";

    /// Offset of the PKCS #1 key in the PKCS #8 encoding.
    const PKCS1_OFFSET: usize = 26;

    fn pem(label: &str, der: &[u8]) -> String {
        let lines = Vec::from_iter(der.chunks(48).map(|line| STANDARD.encode(line))).join("\n");
        format!("-----BEGIN {label}-----\n{lines}\n-----END {label}-----\n")
    }

    #[test]
    fn key_files_are_read_however_they_were_saved() {
        let pkcs8 = RsaKeyPair::generate(KeySize::Rsa2048).unwrap().as_der().unwrap();
        let pkcs8: &[u8] = pkcs8.as_ref();
        let pkcs1 = &pkcs8[PKCS1_OFFSET..];
        // From `rspamadm dkim_keygen -t ed25519`.
        let rspamd = "7Oq8eS66SZtGTmthP7FDblYtL4MdrTV6eh4LX9WVCMeSzdfg0BQuTZtW4V4Nvl0IP83G1wz9wijO/YpPYKZJFg==";
        let ed25519 = [ED25519_PREFIX, &STANDARD.decode(rspamd).unwrap()[..32]].concat();
        for (text, expected) in [
            (pem("RSA PRIVATE KEY", pkcs1), pkcs8),
            (pem("PUBLIC KEY", b"x") + &pem("PRIVATE KEY", pkcs8), pkcs8),
            (STANDARD.encode(pkcs1), pkcs8),
            (format!("{rspamd}\n"), ed25519.as_slice()),
            (pem("PRIVATE KEY", &ed25519), ed25519.as_slice()),
        ] {
            for line_end in ["\n", "\r\n", "\n    ", ""] {
                let saved = text.replace('\n', line_end);
                assert_eq!(parse(&saved).unwrap().1.as_slice(), expected, "{saved}");
            }
        }
    }

    #[test]
    fn unusable_key_files_are_refused_with_the_reason() {
        let short = STANDARD.decode(SHORT_KEY).unwrap();
        let short_pkcs1 = pem("RSA PRIVATE KEY", &short[PKCS1_OFFSET..]);
        let short = pem("PRIVATE KEY", &short);
        for (text, reason) in [
            (short.repeat(2), "several"),
            (short[..200].to_owned(), "expected"),
            (short, "fewer than 2048 bits"),
            (short_pkcs1, "fewer than 2048 bits"),
            (pem("ENCRYPTED PRIVATE KEY", b"x"), "passphrase"),
            ("s._domainkey IN TXT \"p=AAAA\"".to_owned(), "public key"),
            (String::new(), "expected"),
        ] {
            assert!(parse(&text).is_err_and(|error| error.contains(reason)), "{reason}");
        }
    }
}
