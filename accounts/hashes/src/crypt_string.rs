//! Hash strings of crypt(5) and of the PHC string format.

use base64::{
    Engine,
    alphabet::BCRYPT,
    engine::{GeneralPurpose, general_purpose::NO_PAD},
};

use crate::{DecodedHash, ForeignHashError, algorithm::Algorithm};

// Anyone who knows a login name can make the server pay these costs. Each limit is above the
// defaults of Dovecot, Debian, PHP and passlib.
const BCRYPT_COST_MAX: u32 = 15;
const SHA_CRYPT_ROUNDS_MAX: u32 = 1_000_000;
const MEMORY_KIB_MAX: u32 = 256 << 10;
const ARGON2_PASSES_MAX: u32 = 16;

const SHA_CRYPT_ROUNDS_DEFAULT: u32 = 5000;
const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// Base64 variant of bcrypt. Tolerates the nonzero padding bits that some programs put in salts.
const BCRYPT_BASE64: GeneralPurpose =
    GeneralPurpose::new(&BCRYPT, NO_PAD.with_decode_allow_trailing_bits(true));

// Order in which each method writes the bytes of its digest.
const MD5_ORDER: [u8; 16] = [12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11];
const SHA256_ORDER: [u8; 32] = [
    20, 10, 0, 11, 1, 21, 2, 22, 12, 23, 13, 3, 14, 4, 24, 5, 25, 15, 26, 16, 6, 17, 7, 27, 8, 28,
    18, 29, 19, 9, 30, 31,
];
const SHA512_ORDER: [u8; 64] = [
    42, 21, 0, 1, 43, 22, 23, 2, 44, 45, 24, 3, 4, 46, 25, 26, 5, 47, 48, 27, 6, 7, 49, 28, 29, 8,
    50, 51, 30, 9, 10, 52, 31, 32, 11, 53, 54, 33, 12, 13, 55, 34, 35, 14, 56, 57, 36, 15, 16, 58,
    37, 38, 17, 59, 60, 39, 18, 19, 61, 40, 41, 20, 62, 63,
];

type Parsed = Result<DecodedHash, ForeignHashError>;

/// Parses a hash that begins with `$method$`; `None` if `text` names no known method.
pub(crate) fn parse(text: &str) -> Option<Parsed> {
    let (method, rest) = text.strip_prefix('$')?.split_once('$')?;
    let unsupported = |name| Err(ForeignHashError::Unsupported(Some(name)));
    Some(match method {
        "1" => md5("$1$", rest),
        "apr1" => md5("$apr1$", rest),
        "2a" | "2b" | "2y" => bcrypt(rest),
        "5" => sha(false, rest),
        "6" => sha(true, rest),
        "y" => yescrypt(rest),
        "argon2d" | "argon2i" | "argon2id" => argon2(text),
        "2x" => unsupported("$2x$ (faulty bcrypt)"),
        "7" => unsupported("$7$ (scrypt)"),
        "gy" => unsupported("$gy$ (gost-yescrypt)"),
        _ => return None,
    })
}

/// Parses a DES-crypt hash: two characters of salt, and eleven of output.
pub(crate) fn parse_des(text: &str) -> Option<DecodedHash> {
    let digits: Vec<u8> = text.bytes().map(digit).collect::<Option<_>>()?;
    let digits: [u8; 13] = digits.try_into().ok()?;
    let bits = (digits[2..].iter()).fold(0u128, |bits, digit| (bits << 6) | u128::from(*digit));
    let salt = u32::from(digits[0]) | (u32::from(digits[1]) << 6);
    Some(DecodedHash {
        scheme: "DES-CRYPT",
        algorithm: Algorithm::DesCrypt { salt },
        expected: (bits >> 2).to_be_bytes()[8..].to_vec(),
    })
}

fn md5(magic: &'static str, rest: &str) -> Parsed {
    let scheme = "MD5-CRYPT";
    let fields = salt_and_digest(rest, 8, &MD5_ORDER);
    let (salt, expected) = fields.ok_or(ForeignHashError::Malformed(scheme))?;
    Ok(DecodedHash { scheme, algorithm: Algorithm::Md5Crypt { magic, salt }, expected })
}

fn sha(is_512: bool, rest: &str) -> Parsed {
    let (scheme, order) = match is_512 {
        true => ("SHA512-CRYPT", &SHA512_ORDER[..]),
        false => ("SHA256-CRYPT", &SHA256_ORDER[..]),
    };
    let malformed = || ForeignHashError::Malformed(scheme);
    let with_rounds = rest.strip_prefix("rounds=");
    let (rounds, rest) = match with_rounds.and_then(|rest| rest.split_once('$')) {
        Some((rounds, rest)) => (rounds.parse().map_err(|_| malformed())?, rest),
        None => (SHA_CRYPT_ROUNDS_DEFAULT, rest),
    };
    if rounds > SHA_CRYPT_ROUNDS_MAX {
        let limit = "1,000,000 rounds";
        return Err(ForeignHashError::TooCostly { scheme, limit });
    }
    let params = sha_crypt::Params::new(rounds).map_err(|_| malformed())?;
    let (salt, expected) = salt_and_digest(rest, 16, order).ok_or_else(malformed)?;
    let algorithm = match is_512 {
        true => Algorithm::Sha512Crypt { salt, params },
        false => Algorithm::Sha256Crypt { salt, params },
    };
    Ok(DecodedHash { scheme, algorithm, expected })
}

fn bcrypt(rest: &str) -> Parsed {
    let scheme = "BLF-CRYPT";
    let fields = || {
        let (cost, rest) = rest.split_once('$')?;
        let cost = cost.parse::<u32>().ok().filter(|cost| *cost >= 4)?;
        let (salt, digest) = rest.split_at_checked(22)?;
        let salt: [u8; 16] = BCRYPT_BASE64.decode(salt).ok()?.try_into().ok()?;
        let digest = BCRYPT_BASE64.decode(digest).ok()?;
        (digest.len() == 23).then_some((cost, salt, digest))
    };
    let (cost, salt, expected) = fields().ok_or(ForeignHashError::Malformed(scheme))?;
    if cost > BCRYPT_COST_MAX {
        let limit = "15";
        return Err(ForeignHashError::TooCostly { scheme, limit });
    }
    Ok(DecodedHash { scheme, algorithm: Algorithm::Bcrypt { salt, cost }, expected })
}

fn yescrypt(rest: &str) -> Parsed {
    let scheme = "YESCRYPT";
    let fields = || {
        let (params, rest) = rest.split_once('$')?;
        let (salt, digest) = rest.split_once('$')?;
        // libxcrypt writes flavor, N and r. Further parameters would add time without a bound.
        let params = Some(params).filter(|params| params.len() == 3)?;
        let params: yescrypt::Params = params.parse().ok()?;
        let digest = decode(digest).filter(|digest| digest.len() == 32)?;
        Some((params, decode(salt)?, digest))
    };
    let (params, salt, expected) = fields().ok_or(ForeignHashError::Malformed(scheme))?;
    // N blocks of 128 r bytes.
    if params.n().saturating_mul(u64::from(params.r())) / 8 > u64::from(MEMORY_KIB_MAX) {
        let limit = "256 MiB";
        return Err(ForeignHashError::TooCostly { scheme, limit });
    }
    Ok(DecodedHash { scheme, algorithm: Algorithm::Yescrypt { salt, params }, expected })
}

fn argon2(text: &str) -> Parsed {
    let scheme = "ARGON2";
    let fields = || {
        let phc = argon2::PasswordHash::new(text).ok()?;
        // The parser of parameters multiplies the lanes unchecked.
        phc.params.get_decimal("p").filter(|lanes| *lanes <= 255)?;
        let salt = phc.salt?.to_vec();
        let params = argon2::Params::try_from(&phc).ok()?;
        let is_bounded = params.m_cost() <= MEMORY_KIB_MAX && params.t_cost() <= ARGON2_PASSES_MAX;
        let is_valid = salt.len() >= argon2::MIN_SALT_LEN;
        let algorithm = Algorithm::Argon2 {
            variant: argon2::Algorithm::try_from(phc.algorithm.as_str()).ok()?,
            // Version 1.0 did not write its number.
            version: argon2::Version::try_from(phc.version.unwrap_or(0x10)).ok()?,
            params,
            salt,
        };
        is_valid.then_some((algorithm, phc.hash?.as_bytes().to_vec(), is_bounded))
    };
    let (algorithm, expected, is_bounded) = fields().ok_or(ForeignHashError::Malformed(scheme))?;
    if !is_bounded {
        let limit = "256 MiB and 16 passes";
        return Err(ForeignHashError::TooCostly { scheme, limit });
    }
    Ok(DecodedHash { scheme, algorithm, expected })
}

/// Splits `salt$digest`, and puts the bytes of the digest into their natural order.
fn salt_and_digest(text: &str, salt_len_max: usize, order: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (salt, written) = text.split_once('$')?;
    let written = decode(written).filter(|written| written.len() == order.len())?;
    let mut digest = vec![0; order.len()];
    for (position, byte) in order.iter().zip(written) {
        digest[usize::from(*position)] = byte;
    }
    (salt.len() <= salt_len_max).then(|| (salt.as_bytes().to_vec(), digest))
}

/// Decodes the Base64 variant of crypt(3), which encodes the least significant bits first.
fn decode(text: &str) -> Option<Vec<u8>> {
    let (mut bytes, mut bits, mut count) = (Vec::new(), 0u32, 0);
    for character in text.bytes() {
        bits |= u32::from(digit(character)?) << count;
        count += 6;
        if count >= 8 {
            bytes.push(bits.to_le_bytes()[0]);
            (bits, count) = (bits >> 8, count - 8);
        }
    }
    Some(bytes)
}

fn digit(character: u8) -> Option<u8> {
    let position = ALPHABET.iter().position(|known| *known == character)?;
    u8::try_from(position).ok()
}
