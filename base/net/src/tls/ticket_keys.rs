//! TLS session ticket keys (RFC 5077, RFC 8446 §4.6.1). All nodes share them, so that a client can
//! resume its session on any node.
//!
//! Keys exist only in memory and travel between nodes over encrypted connections
//! ([`TicketKeys::export`]). They are never written to disk, logs or backups, because a ticket key
//! can decrypt recorded TLS 1.2 connections. TLS 1.3 derives fresh keys for each connection
//! (`psk_dhe_ke`), and early data is disabled, so nothing can be replayed (RFC 8446 §8).
//!
//! Clocks need not be synchronised: nodes exchange each key's remaining lifetime and track it with
//! their monotonic clocks. No node waits for another: a node without a key generates one. A ticket
//! with an unknown key only costs the client a full handshake.
//!
//! As in rustls, a ticket consists of the key name (16 bytes), a nonce (12), the encrypted session
//! and its tag (16).

use std::{fmt, sync::Arc, time::Duration};

use aws_lc_rs::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    rand::{SecureRandom, SystemRandom},
};
use parking_lot::RwLock;
use rustls::server::ProducesTickets;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// Lifetime of a key and its tickets: one day, as RFC 5077 §5.5 recommends.
const LIFETIME: Duration = Duration::from_secs(24 * 3_600);
/// Time for which a key encrypts new tickets. It decrypts existing ones until it expires.
const ISSUING_PERIOD: Duration = Duration::from_secs(12 * 3_600);
/// Lower bound on how far in advance a successor key is generated, so that all nodes have it before
/// use. Each process picks a random lead time, so that one generates the key and the others import
/// it.
const SUCCESSOR_LEAD_MIN: Duration = Duration::from_secs(10 * 60);
const SUCCESSOR_LEAD_MAX: Duration = Duration::from_secs(60 * 60);
/// Minimum remaining lifetime of an imported key, so that keys cannot survive by circulating
/// between nodes.
const IMPORTED_LIFE_MIN: Duration = Duration::from_secs(60);
/// Maximum number of keys. Normally there are two or three; partitioned nodes may generate more.
const KEYS_MAX: usize = 256;

const NAME_LEN: usize = 16;
const SECRET_LEN: usize = 32;
/// Maximum ticket length. A session holds a host name, a 48-byte secret and a few numbers.
const TICKET_LEN_MAX: usize = 1_024;

/// Version byte that starts the export format. Each key follows as its name, secret and remaining
/// seconds (`u32`, big-endian).
const EXPORT_VERSION: u8 = 1;
const EXPORTED_KEY_LEN: usize = NAME_LEN + SECRET_LEN + 4;

type KeyName = [u8; NAME_LEN];

/// Keys of TLS session tickets. Clones share them.
#[derive(Clone)]
pub struct TicketKeys(Arc<KeyRing>);

struct KeyRing {
    keys: RwLock<Vec<TicketKey>>,
    successor_lead: Duration,
}

struct TicketKey {
    name: KeyName,
    secret: Zeroizing<[u8; SECRET_LEN]>,
    expires: Instant,
    /// True if the key is shared with other nodes. A key that this node generated for its own use
    /// is exported only if there is no better one.
    is_shared: bool,
}

impl TicketKey {
    fn generate(now: Instant) -> Option<TicketKey> {
        let random = SystemRandom::new();
        let mut name = [0; NAME_LEN];
        let mut secret = Zeroizing::new([0; SECRET_LEN]);
        random.fill(&mut name).ok()?;
        random.fill(secret.as_mut()).ok()?;
        Some(TicketKey { name, secret, expires: now + LIFETIME, is_shared: false })
    }

    fn remaining(&self, now: Instant) -> Duration {
        self.expires.saturating_duration_since(now)
    }

    /// True if the key can encrypt new tickets now and for at least `period`.
    fn issues_for(&self, period: Duration, now: Instant) -> bool {
        self.remaining(now) > LIFETIME - ISSUING_PERIOD + period
    }

    fn cipher(&self) -> Option<LessSafeKey> {
        let key = UnboundKey::new(&CHACHA20_POLY1305, self.secret.as_ref()).ok()?;
        Some(LessSafeKey::new(key))
    }
}

impl TicketKeys {
    /// Creates an empty key set. The first key is generated for the first ticket.
    pub fn new() -> TicketKeys {
        let mut random = [0];
        // Without randomness no tickets can be issued, so the lead time is irrelevant.
        let _ = SystemRandom::new().fill(&mut random);
        let range = SUCCESSOR_LEAD_MAX - SUCCESSOR_LEAD_MIN;
        TicketKeys(Arc::new(KeyRing {
            keys: RwLock::default(),
            successor_lead: SUCCESSOR_LEAD_MIN + range * u32::from(random[0]) / 255,
        }))
    }

    /// Removes expired keys and generates the next one when it is due. Called once a minute, after
    /// exchanging keys with other nodes. Returns true if there is a new key to distribute.
    pub fn renew(&self) -> bool {
        let now = Instant::now();
        let mut keys = self.0.keys.write();
        keys.retain(|key| !key.remaining(now).is_zero());
        let has_successor = |key: &TicketKey| key.issues_for(self.0.successor_lead, now);
        if keys.iter().any(|key| key.is_shared && has_successor(key)) {
            return false;
        }
        let own = keys.iter_mut().find(|key| has_successor(key));
        match own {
            Some(own) => own.is_shared = true,
            None => {
                let Some(mut key) = TicketKey::generate(now) else {
                    return false;
                };
                key.is_shared = true;
                add(&mut keys, key);
            }
        }
        true
    }

    /// Exports the keys. The result must be sent only to other nodes of the cluster.
    pub fn export(&self) -> Zeroizing<Vec<u8>> {
        let now = Instant::now();
        let keys = self.0.keys.read();
        let mut exported = Zeroizing::new(Vec::with_capacity(1 + keys.len() * EXPORTED_KEY_LEN));
        exported.push(EXPORT_VERSION);
        for key in keys.iter().filter(|key| key.is_shared) {
            let seconds = u32::try_from(key.remaining(now).as_secs()).unwrap_or(u32::MAX);
            exported.extend_from_slice(&key.name);
            exported.extend_from_slice(key.secret.as_ref());
            exported.extend_from_slice(&seconds.to_be_bytes());
        }
        exported
    }

    /// Imports keys exported by another node. A newer export format is ignored.
    pub fn import(&self, exported: &[u8]) {
        let Some((&EXPORT_VERSION, exported)) = exported.split_first() else {
            return;
        };
        let now = Instant::now();
        let mut keys = self.0.keys.write();
        for entry in exported.as_chunks::<EXPORTED_KEY_LEN>().0.iter().take(KEYS_MAX) {
            let Some(key) = imported(entry, now) else {
                continue;
            };
            match keys.iter_mut().find(|known| known.name == key.name) {
                // This host's clock may have stopped during suspend. Ignore smaller differences:
                // they are transit time and would accumulate.
                Some(known) if key.expires + IMPORTED_LIFE_MIN < known.expires => {
                    known.expires = key.expires;
                }
                Some(_) => {}
                None => add(&mut keys, key),
            }
        }
    }

    /// Returns the ticketer for sessions established with the certificate that has this hash.
    ///
    /// A resuming client keeps the certificate of its first handshake. If it binds its login to
    /// that certificate (RFC 5929 §4), the login would fail on a server with a different one.
    pub(super) fn for_certificate(&self, certificate_hash: [u8; 32]) -> Arc<dyn ProducesTickets> {
        Arc::new(CertificateTickets { keys: self.clone(), certificate_hash })
    }

    /// Calls `use_key` with the key that issues new tickets, generating one if necessary.
    fn with_issuing_key<T>(&self, use_key: impl FnOnce(&TicketKey) -> Option<T>) -> Option<T> {
        let now = Instant::now();
        if let Some(key) = issuing_key(&self.0.keys.read(), now) {
            return use_key(key);
        }
        let mut keys = self.0.keys.write();
        // Another handshake may have generated a key in the meantime.
        if issuing_key(&keys, now).is_none() {
            add(&mut keys, TicketKey::generate(now)?);
        }
        issuing_key(&keys, now).and_then(use_key)
    }
}

impl Default for TicketKeys {
    fn default() -> TicketKeys {
        TicketKeys::new()
    }
}

/// Hides the keys.
impl fmt::Debug for TicketKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TicketKeys")
            .field("count", &self.0.keys.read().len())
            .finish_non_exhaustive()
    }
}

/// Returns the oldest key that still issues tickets, preferring one shared with other nodes.
fn issuing_key(keys: &[TicketKey], now: Instant) -> Option<&TicketKey> {
    let issuing = keys.iter().filter(|key| key.issues_for(Duration::ZERO, now));
    issuing.min_by_key(|key| (!key.is_shared, key.expires))
}

/// Adds a key, evicting the one that expires first if the set is full.
fn add(keys: &mut Vec<TicketKey>, key: TicketKey) {
    if keys.len() >= KEYS_MAX
        && let Some(first) = (0..keys.len()).min_by_key(|index| keys[*index].expires)
    {
        keys.swap_remove(first);
    }
    keys.push(key);
}

/// Reads an exported key; `None` if it expires soon.
fn imported(entry: &[u8], now: Instant) -> Option<TicketKey> {
    let (name, rest) = entry.split_first_chunk::<NAME_LEN>()?;
    let (secret, rest) = rest.split_first_chunk::<SECRET_LEN>()?;
    let seconds = u32::from_be_bytes(*rest.first_chunk()?);
    let remaining = Duration::from_secs(seconds.into()).min(LIFETIME);
    (remaining >= IMPORTED_LIFE_MIN).then(|| TicketKey {
        name: *name,
        secret: Zeroizing::new(*secret),
        expires: now + remaining,
        is_shared: true,
    })
}

/// Session ticket encrypter for one certificate.
struct CertificateTickets {
    keys: TicketKeys,
    certificate_hash: [u8; 32],
}

impl CertificateTickets {
    /// Data that is authenticated with a ticket.
    fn associated_data(&self, key: &TicketKey) -> Aad<Vec<u8>> {
        Aad::from([&key.name[..], &self.certificate_hash].concat())
    }
}

impl ProducesTickets for CertificateTickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        let remaining = self.keys.with_issuing_key(|key| Some(key.remaining(Instant::now())));
        u32::try_from(remaining.unwrap_or_default().as_secs()).unwrap_or(u32::MAX)
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        // Use a random nonce, because a counter would reveal the number of tickets issued.
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).ok()?;
        self.keys.with_issuing_key(|key| {
            let mut ticket = [&key.name[..], &nonce, session].concat();
            let tag = key.cipher()?.seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                self.associated_data(key),
                &mut ticket[NAME_LEN + NONCE_LEN..],
            );
            ticket.extend_from_slice(tag.ok()?.as_ref());
            (ticket.len() <= TICKET_LEN_MAX).then_some(ticket)
        })
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        if ticket.len() > TICKET_LEN_MAX {
            return None;
        }
        let (name, rest) = ticket.split_first_chunk::<NAME_LEN>()?;
        let (nonce, encrypted) = rest.split_first_chunk::<NONCE_LEN>()?;
        let now = Instant::now();
        let keys = self.keys.0.keys.read();
        // Key names are not secret: each ticket contains one.
        let key = keys.iter().find(|key| key.name == *name && !key.remaining(now).is_zero())?;
        let mut session = encrypted.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let len =
            key.cipher()?.open_in_place(nonce, self.associated_data(key), &mut session).ok()?.len();
        session.truncate(len);
        Some(session)
    }
}

impl fmt::Debug for CertificateTickets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CertificateTickets").field(&self.keys).finish()
    }
}

#[cfg(test)]
mod tests;
