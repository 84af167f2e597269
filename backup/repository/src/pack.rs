//! Packs: files of tens of megabytes that hold many objects. Each pack has its own index file.
//!
//! A pack is one age file. The signed index contains the pack's header, so a range of the pack can
//! be read and authenticated on its own: forging a chunk requires the key in that header.

use std::{fmt, ops::Range};

use bytes::Bytes;
use hex::FromHex;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::{
    KeyError, Recipient,
    age::{self, SealedFile},
    secrets::ObjectId,
    upload::PackLimits,
};

/// Size of a full pack. Large enough to need few requests, small enough to redo
/// cheaply after a failure.
pub(crate) const PACK_BYTES: usize = 32 * 1024 * 1024;
/// Headroom for the last object, the header and all chunk tags. A record run can be 512 KiB long.
const LAST_OBJECT_BYTES: usize = 1024 * 1024;
/// Size of an index entry: object id and length.
const ENTRY_BYTES: usize = 20;

/// Random identifier of a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct PackId(pub(crate) [u8; 16]);

impl PackId {
    /// Parses the name of a pack file.
    pub(crate) fn parse(name: &str) -> Option<PackId> {
        FromHex::from_hex(name).ok().map(PackId)
    }

    /// Name of the pack file.
    pub(crate) fn file(self) -> String {
        format!("packs/{self}")
    }

    /// Name of the pack's index file.
    pub(crate) fn index_file(self) -> String {
        format!("indexes/{self}")
    }

    /// Names of the index file and of its copy, which has the same bytes.
    pub(crate) fn index_files(self) -> [String; 2] {
        [self.index_file(), format!("index-copies/{self}")]
    }

    /// Name of the file that marks the pack for removal.
    pub(crate) fn removal_file(self) -> String {
        format!("removed/{self}")
    }
}

impl fmt::Display for PackId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// Index of a pack.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct PackIndex {
    /// The pack's age header, which holds its encrypted file key.
    pub(crate) header: ByteBuf,
    /// Total length of the pack's objects.
    pub(crate) plain_len: u64,
    /// BLAKE3 digest of the whole pack file.
    pub(crate) digest: [u8; 32],
    /// Ids and lengths of the objects, in pack order.
    objects: ByteBuf,
}

mailrook_kv::wire_format!(PackIndex, "pack's index");

impl PackIndex {
    /// Number of objects.
    pub(crate) fn len(&self) -> usize {
        self.objects.len() / ENTRY_BYTES
    }

    /// Length of the pack's file.
    pub(crate) fn file_len(&self) -> u64 {
        age::sealed_len(self.plain_len) + self.header.len() as u64
    }

    /// Iterates over the objects and their ranges in the decrypted pack.
    pub(crate) fn objects(&self) -> impl Iterator<Item = (ObjectId, Range<u64>)> {
        let mut begin = 0;
        self.objects.as_chunks::<ENTRY_BYTES>().0.iter().map(move |entry| {
            let mut id = [0; 16];
            id.copy_from_slice(&entry[..16]);
            let mut len = [0; 4];
            len.copy_from_slice(&entry[16..]);
            let place = begin..begin + u64::from(u32::from_be_bytes(len));
            begin = place.end;
            (ObjectId(id), place)
        })
    }
}

/// Pool of pack buffers. Allocating a new buffer costs more than encrypting its contents.
#[derive(Default)]
pub(crate) struct PackBuffers(Mutex<Vec<Vec<u8>>>);

impl PackBuffers {
    /// Takes a buffer from the pool. The last object may extend beyond [`PackLimits::bytes`].
    pub(crate) fn take(&self) -> Vec<u8> {
        let kept = self.0.lock().pop();
        kept.unwrap_or_else(|| Vec::with_capacity(PackLimits::current().bytes + LAST_OBJECT_BYTES))
    }

    /// Returns a file's buffer to the pool, unless it is still shared.
    pub(crate) fn give_back(&self, file: Bytes) {
        if file.is_unique() {
            let mut buffer = Vec::from(file);
            buffer.clear();
            self.0.lock().push(buffer);
        }
    }
}

/// Pack that is being filled.
pub(crate) struct PackBuilder {
    id: PackId,
    file: SealedFile,
    objects: Vec<u8>,
}

impl PackBuilder {
    /// Starts a pack in a buffer from [`PackBuffers`].
    pub(crate) fn new(recipients: &[Recipient], buffer: Vec<u8>) -> Result<PackBuilder, KeyError> {
        Ok(PackBuilder {
            id: PackId(age::random()?),
            file: SealedFile::in_buffer(recipients, buffer),
            objects: Vec::new(),
        })
    }

    /// Id of the pack.
    pub(crate) fn id(&self) -> PackId {
        self.id
    }

    /// Adds an object, which must be shorter than 4 GiB.
    pub(crate) fn push(&mut self, id: ObjectId, parts: [&[u8]; 2]) {
        let len = parts.iter().map(|part| part.len()).sum::<usize>();
        let len = u32::try_from(len)
            .expect("an object is a body chunk or a record run, so its length fits in u32");
        self.objects.extend_from_slice(&id.0);
        self.objects.extend_from_slice(&len.to_be_bytes());
        for part in parts {
            self.file.push(part);
        }
    }

    /// True once the pack is large enough to upload.
    pub(crate) fn is_full(&self) -> bool {
        self.file.plain_len() >= PackLimits::current().bytes
    }

    /// Encrypts the pack. Returns its id, file contents and index.
    pub(crate) fn seal(self) -> (PackId, Vec<u8>, PackIndex) {
        let header = ByteBuf::from(self.file.header());
        let plain_len = self.file.plain_len() as u64;
        let file = self.file.seal();
        let index = PackIndex {
            header,
            plain_len,
            digest: *blake3::hash(&file).as_bytes(),
            objects: ByteBuf::from(self.objects),
        };
        (self.id, file, index)
    }
}
