//! Time-based one-time codes (TOTP, RFC 6238), as all authenticator apps compute them: SHA-1, 30 seconds, six digits.

use aws_lc_rs::hmac;
use data_encoding::BASE32_NOPAD;
use mailrook_store_api::meta::TotpKey;
use mailrook_types::{Timestamp, percent_encode};

/// Length of new keys: the hash output length, as RFC 4226 §4 recommends.
const KEY_LEN: usize = 20;
/// Minimum accepted key length (RFC 4226 §4).
const KEY_LEN_MIN: usize = 16;
const STEP_SECONDS: u64 = 30;
const DIGITS: usize = 6;
/// Number of time steps accepted before and after the current one, to allow for clock skew and
/// typing time (RFC 6238 §5.2).
const STEPS_AROUND: u64 = 1;

/// Generates a random TOTP key.
pub(crate) fn random_key() -> Result<TotpKey, getrandom::Error> {
    let mut key = [0; KEY_LEN];
    getrandom::fill(&mut key)?;
    Ok(TotpKey::new(key))
}

/// Text form of a key, for manual entry into an authenticator app.
pub(crate) fn key_text(key: &TotpKey) -> String {
    BASE32_NOPAD.encode(key.reveal())
}

/// Parses a key from its text form.
pub(crate) fn parse_key(text: &str) -> Option<TotpKey> {
    let letters = text.chars().filter(|c| !matches!(c, ' ' | '-' | '='));
    let letters: String = letters.map(|c| c.to_ascii_uppercase()).collect();
    let key = BASE32_NOPAD.decode(letters.as_bytes()).ok()?;
    (key.len() >= KEY_LEN_MIN).then(|| TotpKey::new(key))
}

/// Key URI that an authenticator app reads from a QR code:
/// <https://github.com/google/google-authenticator/wiki/Key-Uri-Format>.
pub(crate) fn key_uri(key: &TotpKey, user: &str, site: &str) -> String {
    let (user, site) = (percent_encode(user), percent_encode(site));
    let secret = key_text(key);
    format!("otpauth://totp/{site}:{user}?secret={secret}&issuer={site}")
}

/// True if the text has the form of a TOTP code rather than a recovery code.
pub(crate) fn is_code(text: &str) -> bool {
    text.len() == DIGITS && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns the time step near `now` for which the code is valid, if any.
pub(crate) fn matching_step(key: &TotpKey, code: &str, now: Timestamp) -> Option<u64> {
    let present = now.since_epoch().as_secs() / STEP_SECONDS;
    let steps = present.saturating_sub(STEPS_AROUND)..=present + STEPS_AROUND;
    // No constant-time comparison is needed: a code is valid for seconds, and guesses are limited.
    steps.into_iter().find(|step| code_at(key, *step) == code)
}

/// Computes the code for a time step (RFC 4226 §5.3).
fn code_at(key: &TotpKey, step: u64) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key.reveal());
    let mac = hmac::sign(&key, &step.to_be_bytes());
    let mac = mac.as_ref();
    let offset = usize::from(mac[mac.len() - 1] & 15);
    let mut number = [0; 4];
    number.copy_from_slice(&mac[offset..offset + 4]);
    let number = u32::from_be_bytes(number) & 0x7fff_ffff;
    format!("{:06}", number % 1_000_000)
}

/// Current code, as an authenticator app would show it.
#[cfg(test)]
pub(crate) fn present_code(key: &TotpKey, now: Timestamp) -> String {
    code_at(key, now.since_epoch().as_secs() / STEP_SECONDS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp(seconds * 1000)
    }

    #[test]
    fn agrees_with_the_rfc() {
        // RFC 6238 appendix B, the last six of eight digits.
        let key = TotpKey::new(*b"12345678901234567890");
        for (seconds, code) in [
            (59, "287082"),
            (1_111_111_109, "081804"),
            (1_111_111_111, "050471"),
            (1_234_567_890, "005924"),
            (2_000_000_000, "279037"),
            (20_000_000_000, "353130"),
        ] {
            assert_eq!(present_code(&key, at(seconds)), code);
            assert!(is_code(code));
        }
    }

    #[test]
    fn takes_codes_of_half_a_minute_before_and_after() {
        let key = random_key().unwrap();
        let code = present_code(&key, at(3_000_000));
        for (seconds, is_taken) in [
            (2_999_960, false),
            (2_999_970, true),
            (3_000_029, true),
            (3_000_059, true),
            (3_000_060, false),
        ] {
            let step = matching_step(&key, &code, at(seconds));
            assert_eq!(step, is_taken.then_some(100_000), "{seconds}");
        }
    }

    #[test]
    fn a_key_is_read_as_it_is_typed() {
        let key = random_key().unwrap();
        let text = key_text(&key);
        assert_eq!(parse_key(&text.to_lowercase()), Some(key.clone()));
        let spaced = format!("{} {}", &text[..4], &text[4..]);
        assert_eq!(parse_key(&spaced), Some(key.clone()));
        for bad in ["", "MFRGG", "not base32!", "1111111111111111111111111111"] {
            assert_eq!(parse_key(bad), None, "{bad}");
        }
        assert_eq!(
            key_uri(&key, "a+b@example.org", "mail.example.org"),
            format!(
                "otpauth://totp/mail.example.org:a%2Bb%40example.org?secret={text}&issuer=mail.example.org"
            )
        );
    }
}
