//! Sender Rewriting Scheme: local addresses that stand for the senders of forwarded mail.
//!
//! SPF checks whether the forwarding host may send for the envelope sender's domain. The sender is
//! therefore rewritten to a local address that encodes the original sender, for bounces:
//!
//! ```text
//! SRS0=hhhhhh=tt=domain=local@ours          for local@domain
//! SRS1=hhhhhh=first==gggg=tt=domain=local@ours   for SRS0=gggg=tt=domain=local@first: the report goes straight to the first forwarder
//! SRS0=hhhhhh=tt==token@ours                for a sender that does not fit into the 64 octets of a local part, and is kept in a table
//! ```
//!
//! `h` is a hash that authenticates the address, and `t` is the day. Hosts in transit may lowercase
//! the address, so both are encoded in base 32 and compared case-insensitively. This module does no
//! I/O; `srs_rewriter` holds the keys and the table.

use mailrook_types::{Address, Domain, LocalPart, Timestamp};
use subtle::ConstantTimeEq;

/// Length of the hash in an SRS address: 30 bits. Guessing one takes a billion RCPT commands, and
/// only allows mail to a single address.
const HASH_LEN: usize = 6;

/// Length of the token in an SRS address whose original sender is stored in a table: 80 bits.
const TOKEN_LEN: usize = 16;

/// Modulus of the day number in an SRS address, which is encoded in two characters.
const DAYS: u64 = 1024;

/// Number of days for which an SRS address is valid, as in postsrsd. RFC 5321 §4.5.4.1 lets remote
/// hosts retry for five days, some retry longer, and a recipient may be away before replying.
const VALID_DAYS: u64 = 21;

const DAY_MS: i64 = 86_400_000;

const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

/// Key that authenticates SRS addresses, shared by all nodes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct SrsKey(pub(crate) [u8; 32]);

/// Sender encoded as a local SRS address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EncodedSender {
    /// Address that contains the sender.
    Inline(Address),
    /// Address with a token. The sender must be stored under the token.
    Stored(Address, String),
}

/// Sender decoded from a local SRS address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DecodedSender {
    /// Sender that was contained in the address.
    Inline(Address),
    /// Token under which the sender is stored.
    Stored(String),
}

/// True if an address has the form of an SRS address.
pub(crate) fn is_srs_address(address: &Address) -> bool {
    split(address.local.as_str()).is_some()
}

/// Encodes `sender` as an address in `domain`.
pub(crate) fn encode_sender(
    key: &SrsKey,
    sender: &Address,
    domain: &Domain,
    now: Timestamp,
) -> EncodedSender {
    let forwarded = match split(sender.local.as_str()) {
        Some((0, rest)) => Some(format!("{}={rest}", sender.domain)),
        // The address already contains the first forwarder.
        Some((_, rest)) => after_hash(rest).map(str::to_owned),
        None => None,
    };
    let (kind, rest) = match forwarded {
        Some(rest) => ("1", rest),
        None => {
            let local = sender.local.as_str();
            ("0", format!("{}={}={local}", stamp(now), sender.domain))
        }
    };
    match signed_address(key, kind, &rest, domain) {
        Some(address) => EncodedSender::Inline(address),
        None => {
            let name = base32(&digest(key, "kept", &sender.to_string()), TOKEN_LEN);
            let address = signed_address(key, "0", &format!("{}=={name}", stamp(now)), domain);
            let address =
                address.expect("32 letters, digits and equal signs form a valid local part");
            EncodedSender::Stored(address, name)
        }
    }
}

/// Builds an SRS address with its hash. `None` if it exceeds the maximum length of a local part.
fn signed_address(key: &SrsKey, kind: &str, rest: &str, domain: &Domain) -> Option<Address> {
    let local = format!("SRS{kind}={}={rest}", hash(key, kind, rest));
    Some(Address { local: quoted(&local)?, domain: domain.clone() })
}

/// Decodes a local SRS address. Returns `None` if this cluster did not generate it, or if it has
/// expired.
pub(crate) fn decode_sender(
    keys: &[SrsKey],
    address: &Address,
    now: Timestamp,
) -> Option<DecodedSender> {
    let (kind, rest) = split(address.local.as_str())?;
    let rest = rest.strip_prefix('=')?;
    let (proof, rest) = rest.split_once('=')?;
    let kind_text = if kind == 0 { "0" } else { "1" };
    let given = proof.to_ascii_lowercase();
    let is_ours =
        |key: &SrsKey| bool::from(given.as_bytes().ct_eq(hash(key, kind_text, rest).as_bytes()));
    // Try all keys, so that timing does not reveal which one matched.
    if keys.iter().filter(|key| is_ours(key)).count() == 0 {
        return None;
    }
    if kind == 1 {
        let (first, rest) = rest.split_once('=')?;
        return Some(DecodedSender::Inline(Address {
            local: LocalPart::parse(&format!("SRS0{rest}")).ok()?,
            domain: Domain::parse_lenient(first).ok()?,
        }));
    }
    let (day, rest) = rest.split_once('=')?;
    if !is_recent(day, now) {
        return None;
    }
    let (domain, local) = rest.split_once('=')?;
    if domain.is_empty() {
        return Some(DecodedSender::Stored(local.to_ascii_lowercase()));
    }
    Some(DecodedSender::Inline(Address {
        local: quoted(local)?,
        domain: Domain::parse_lenient(domain).ok()?,
    }))
}

/// Original sender that an SRS address from any host claims to encode. Unverified: use it for
/// display only, never for sending. `None` if the sender is stored in a table.
pub(crate) fn claimed_sender(address: &Address) -> Option<Address> {
    let (kind, rest) = split(address.local.as_str())?;
    let rest = match kind {
        0 => rest.get(1..)?,
        // The part after the first forwarder's domain was written by that forwarder.
        _ => after_hash(rest)?.split_once('=')?.1.get(1..)?,
    };
    // Hash, day, domain, local part.
    let mut dependencies = rest.splitn(4, '=').skip(2);
    let (domain, local) = (dependencies.next()?, dependencies.next()?);
    Some(Address { local: quoted(local)?, domain: Domain::parse_lenient(domain).ok()? })
}

/// Splits off the `SRS0` or `SRS1` prefix. The rest includes its separator, because other
/// implementations use `+` or `-`.
fn split(local: &str) -> Option<(u8, &str)> {
    let (head, rest) = local.split_at_checked(4)?;
    let kind = match head.to_ascii_uppercase().as_str() {
        "SRS0" => 0,
        "SRS1" => 1,
        _ => return None,
    };
    rest.starts_with(['=', '+', '-']).then_some((kind, rest))
}

/// Part of a foreign SRS1 address after the separator and the hash.
fn after_hash(rest: &str) -> Option<&str> {
    let (_, rest) = rest.get(1..)?.split_once('=')?;
    rest.contains('=').then_some(rest)
}

/// Rebuilds the original sender's local part from decoded text, quoting it if necessary.
fn quoted(local: &str) -> Option<LocalPart> {
    let escaped = || local.replace('\\', "\\\\").replace('"', "\\\"");
    let parsed = LocalPart::parse(local);
    parsed.or_else(|_| LocalPart::parse(&format!("\"{}\"", escaped()))).ok()
}

fn digest(key: &SrsKey, kind: &str, text: &str) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new_keyed(&key.0);
    hasher.update(kind.as_bytes());
    hasher.update(b"=");
    hasher.update(text.to_lowercase().as_bytes());
    hasher.finalize()
}

fn hash(key: &SrsKey, kind: &str, text: &str) -> String {
    base32(&digest(key, kind, text), HASH_LEN)
}

fn base32(digest: &blake3::Hash, len: usize) -> String {
    let letter = |byte: &u8| char::from(ALPHABET[usize::from(byte % 32)]);
    digest.as_bytes().iter().take(len).map(letter).collect()
}

fn day(now: Timestamp) -> u64 {
    u64::try_from(now.0 / DAY_MS).unwrap_or_default() % DAYS
}

fn stamp(now: Timestamp) -> String {
    let letter = |n: u64| char::from(ALPHABET[(n % 32) as usize]);
    let day = day(now);
    [letter(day / 32), letter(day)].iter().collect()
}

fn is_recent(stamp: &str, now: Timestamp) -> bool {
    let digit = |letter: u8| {
        let at = ALPHABET.iter().position(|known| *known == letter.to_ascii_lowercase());
        at.map(|at| at as u64)
    };
    let &[high, low] = stamp.as_bytes() else {
        return false;
    };
    let (Some(high), Some(low)) = (digit(high), digit(low)) else {
        return false;
    };
    // Another node's clock may be a day ahead around midnight.
    (day(now) + 1 + DAYS - (high * 32 + low)) % DAYS <= VALID_DAYS + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_790_000_000_000);

    fn address(text: &str) -> Address {
        Address::parse_lenient(text).unwrap()
    }

    fn key(n: u8) -> SrsKey {
        SrsKey([n; 32])
    }

    fn written(sender: &str) -> Address {
        let ours = Domain::parse("example.test").unwrap();
        match encode_sender(&key(1), &address(sender), &ours, NOW) {
            EncodedSender::Inline(address) => address,
            EncodedSender::Stored(..) => panic!("{sender} fits"),
        }
    }

    fn after(days: i64) -> Timestamp {
        Timestamp(NOW.0 + days * DAY_MS)
    }

    #[test]
    fn the_sender_is_shown_whoever_wrote_the_address() {
        let named = |text: &str| claimed_sender(&Address::parse(text).unwrap());
        let sender = Address::parse("joe@client.test").ok();
        assert_eq!(named("SRS0=abcdef=ab=client.test=joe@ours.test"), sender);
        assert_eq!(named("SRS1=abcdef=first.test==gggg=tt=client.test=joe@ours.test"), sender);
        assert_eq!(named("SRS0=abcdef=ab==abcdefghijklmnop@ours.test"), None);
        assert_eq!(named("joe@client.test"), None);
    }

    #[test]
    fn there_and_back() {
        for sender in [
            "a@remote.test",
            "A.B+c=d@remote.test",
            "\"a b\"@remote.test",
            "jörg@remote.test",
            "a@mail_out.my--shop.test",
            "a..b@phone.test",
        ] {
            let ours = written(sender);
            assert!(is_srs_address(&ours) && ours.domain.as_str() == "example.test", "{ours}");
            let back = decode_sender(&[key(1)], &ours, NOW);
            assert_eq!(back, Some(DecodedSender::Inline(address(sender))), "{ours}");
        }
        let lower = written("a@remote.test").to_lowercase();
        let upper = address(&lower.to_string().to_uppercase());
        assert!(decode_sender(&[key(1)], &lower, NOW).is_some());
        assert!(decode_sender(&[key(1)], &upper, NOW).is_some());
    }

    #[test]
    fn no_address_grows_with_each_forward() {
        let first = "SRS0=gggg=tt=remote.test=a@first.test";
        let ours = written(first);
        assert!(ours.to_string().ends_with("=first.test==gggg=tt=remote.test=a@example.test"));
        let back = Some(DecodedSender::Inline(address(first)));
        assert_eq!(decode_sender(&[key(1)], &ours, NOW), back);
        // From a second forwarder, the report still goes to the first one.
        let second = "SRS1=xxxx=first.test==gggg=tt=remote.test=a@second.test";
        assert_eq!(decode_sender(&[key(1)], &written(second), NOW), back);
    }

    #[test]
    fn what_we_did_not_write_is_nobody() {
        let ours = written("a@remote.test");
        assert_eq!(decode_sender(&[key(2)], &ours, NOW), None);
        assert!(decode_sender(&[key(2), key(1)], &ours, NOW).is_some());
        let text = ours.to_string();
        for forged in [
            text.replace("=a@", "=b@"),
            text.replace("remote.test", "victim.test"),
            "SRS0=aaaaaa=aa=remote.test=a@example.test".to_owned(),
            "SRS0==aa=remote.test=a@example.test".to_owned(),
            "SRS0=a@example.test".to_owned(),
            "SRS1=a=b=c@example.test".to_owned(),
            "user@example.test".to_owned(),
        ] {
            assert_eq!(decode_sender(&[key(1)], &address(&forged), NOW), None, "{forged}");
        }
    }

    #[test]
    fn they_hold_for_some_weeks() {
        let ours = written("a@remote.test");
        let holds = |days| decode_sender(&[key(1)], &ours, after(days)).is_some();
        assert!(holds(0) && holds(21) && holds(-1));
        assert!(!holds(22) && !holds(500) && !holds(-2));
    }

    #[test]
    fn a_long_sender_is_named() {
        let ours = Domain::parse("example.test").unwrap();
        let long = address(&format!("{}@remote.test", "x".repeat(60)));
        let EncodedSender::Stored(address, name) = encode_sender(&key(1), &long, &ours, NOW) else {
            panic!("it does not fit");
        };
        assert_eq!(
            decode_sender(&[key(1)], &address, NOW),
            Some(DecodedSender::Stored(name.clone()))
        );
        let (address_again, name_again) = match encode_sender(&key(1), &long, &ours, NOW) {
            EncodedSender::Stored(address, name) => (address, name),
            EncodedSender::Inline(_) => panic!("it does not fit"),
        };
        assert_eq!((address_again, name_again), (address, name));
    }
}
