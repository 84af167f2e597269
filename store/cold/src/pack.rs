//! Format of a pack: a line of text with its name, followed by parts without any framing.
//!
//! Each part is sealed with ChaCha20-Poly1305 ([RFC 8439 §2.8]) under a random key. No key is used
//! twice, so the nonce is zero. Only the shard's records say where a part starts.
//!
//! [RFC 8439 §2.8]: https://www.rfc-editor.org/rfc/rfc8439#section-2.8

use std::ops::Range;

use aws_lc_rs::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    rand::{SecureRandom, SystemRandom},
};
use bytes::Bytes;
use mailrook_mailbox::{ColdLocation, ColdPart, PackId, PartKey};

use crate::{PackStore, TierError};

const TAG_LEN: u64 = 16;

/// Largest gap between two parts that one request spans. Skipping it would cost a round trip.
const GAP_BYTES_MAX: u64 = 128 << 10;

/// Pack that is being filled in memory.
pub struct PackBuilder {
    pack: PackId,
    content: Vec<u8>,
}

impl PackBuilder {
    /// Starts a pack without parts.
    pub fn new(pack: PackId) -> PackBuilder {
        PackBuilder { pack, content: header(pack).into_bytes() }
    }

    /// Encrypts a part under a new key, and appends it.
    ///
    /// # Errors
    /// The system has no random numbers, or the pack exceeds 4 GiB.
    pub fn add(&mut self, plaintext: &[u8]) -> Result<ColdPart, TierError> {
        let failed = || TierError::Unavailable("cannot encrypt a part".to_owned());
        let mut key = PartKey([0; 32]);
        SystemRandom::new().fill(&mut key.0).map_err(|_| failed())?;
        let start = self.content.len();
        let offset = u32::try_from(start).map_err(|_| failed())?;
        let len = u32::try_from(plaintext.len()).map_err(|_| failed())?;
        self.content.extend_from_slice(plaintext);
        let sealed = &mut self.content[start..];
        let tag = cipher(&key).seal_in_place_separate_tag(nonce(), Aad::empty(), sealed);
        self.content.extend_from_slice(tag.map_err(|_| failed())?.as_ref());
        let location = ColdLocation { pack: self.pack, offset, key };
        Ok(ColdPart { digest: *blake3::hash(plaintext).as_bytes(), len, location })
    }

    /// Returns the content of the file.
    pub fn finish(self) -> Bytes {
        self.content.into()
    }
}

/// Reads the first line of a pack, which shows that `store` is the storage that it was written to.
///
/// # Errors
/// The storage fails, or has no such pack.
pub fn check_header(store: &dyn PackStore, pack: PackId) -> Result<(), TierError> {
    let expected = header(pack);
    let read = store.read(pack, 0..expected.len() as u64)?;
    (read == expected.as_bytes()).then_some(()).ok_or(TierError::Wrong(pack))
}

/// Decrypts and checks a part, given bytes of its pack from offset `start` on.
///
/// # Errors
/// [`TierError::Wrong`] if the bytes do not contain the part.
pub fn open_part(part: &ColdPart, start: u64, bytes: &[u8]) -> Result<Vec<u8>, TierError> {
    let open = || {
        let range = ciphertext_range(part);
        let within = range.start.checked_sub(start)? as usize..(range.end - start) as usize;
        let mut opened = bytes.get(within)?.to_vec();
        cipher(&part.location.key).open_in_place(nonce(), Aad::empty(), &mut opened).ok()?;
        opened.truncate(part.len as usize);
        (*blake3::hash(&opened).as_bytes() == part.digest).then_some(opened)
    };
    open().ok_or(TierError::Wrong(part.location.pack))
}

/// Reads parts one request after another, and returns them in the same order. Neighbours in a pack
/// share a request of at most `request_bytes_max`.
///
/// # Errors
/// The storage fails, or a part is missing or wrong.
pub fn read_parts(
    store: &dyn PackStore,
    parts: &[ColdPart],
    request_bytes_max: u64,
) -> Result<Vec<Vec<u8>>, TierError> {
    let mut values = vec![Vec::new(); parts.len()];
    for request in RangeRequest::plan(parts, request_bytes_max) {
        for (index, value) in request.send(store)? {
            values[index] = value;
        }
    }
    Ok(values)
}

/// Ranged read of neighbouring parts.
pub(crate) struct RangeRequest {
    pack: PackId,
    pub(crate) range: Range<u64>,
    /// Each part with its position in the caller's list.
    parts: Vec<(usize, ColdPart)>,
}

impl RangeRequest {
    pub(crate) fn plan(parts: &[ColdPart], bytes_max: u64) -> Vec<RangeRequest> {
        let mut sorted = Vec::from_iter(parts.iter().copied().enumerate());
        sorted.sort_by_key(|(_, part)| (part.location.pack, part.location.offset));
        let mut requests: Vec<RangeRequest> = Vec::new();
        for (index, part) in sorted {
            let (pack, range) = (part.location.pack, ciphertext_range(&part));
            match requests.last_mut() {
                Some(last)
                    if last.pack == pack
                        && range.start <= last.range.end + GAP_BYTES_MAX
                        && range.end <= last.range.start + bytes_max =>
                {
                    last.range.end = last.range.end.max(range.end);
                    last.parts.push((index, part));
                }
                _ => requests.push(RangeRequest { pack, range, parts: vec![(index, part)] }),
            }
        }
        requests
    }

    pub(crate) fn send(&self, store: &dyn PackStore) -> Result<Vec<(usize, Vec<u8>)>, TierError> {
        let bytes = store.read(self.pack, self.range.clone())?;
        let open = |(index, part): &(usize, ColdPart)| {
            Ok((*index, open_part(part, self.range.start, &bytes)?))
        };
        self.parts.iter().map(open).collect()
    }
}

fn header(pack: PackId) -> String {
    format!("mailrook cold pack 1 {pack}\n")
}

fn ciphertext_range(part: &ColdPart) -> Range<u64> {
    let start = u64::from(part.location.offset);
    start..start + u64::from(part.len) + TAG_LEN
}

fn cipher(key: &PartKey) -> LessSafeKey {
    let key = UnboundKey::new(&CHACHA20_POLY1305, &key.0);
    LessSafeKey::new(key.expect("the algorithm takes keys of 32 bytes"))
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}
