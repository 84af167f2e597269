//! MD5-crypt (`$1$`, and Apache's `$apr1$`). No maintained crate implements it.

use md5::{Digest, Md5};

const ROUNDS: usize = 1000;

/// Hashes a password. `magic` is the prefix of the hash string.
pub(crate) fn md5_crypt(password: &[u8], magic: &str, salt: &[u8]) -> [u8; 16] {
    let alternate = md5(&[password, salt, password]);
    let mut first = Md5::new();
    first.update(password);
    first.update(magic);
    first.update(salt);
    for chunk in password.chunks(alternate.len()) {
        first.update(&alternate[..chunk.len()]);
    }
    let mut length = password.len();
    while length > 0 {
        first.update([if length & 1 == 1 { 0 } else { password[0] }]);
        length >>= 1;
    }
    let mut sum: [u8; 16] = first.finalize().into();
    for round in 0..ROUNDS {
        let (head, tail) = match round % 2 {
            0 => (&sum[..], password),
            _ => (password, &sum[..]),
        };
        let salt: &[u8] = if round.is_multiple_of(3) { &[] } else { salt };
        let middle: &[u8] = if round.is_multiple_of(7) { &[] } else { password };
        sum = md5(&[head, salt, middle, tail]);
    }
    sum
}

fn md5(parts: &[&[u8]]) -> [u8; 16] {
    let mut hasher = Md5::new();
    parts.iter().for_each(|part| hasher.update(part));
    hasher.finalize().into()
}
