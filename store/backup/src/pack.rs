//! Packs: files of some tens of MB that hold many objects, each with an index of its own.
//!
//! A pack is one age file. The index is signed and holds the pack's header, so that a range of the
//! pack can be read and trusted without the rest: whoever does not know the key in that header
//! cannot make a chunk that decrypts.

use std::{fmt, ops::Range};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::{
    KeyError, Recipient,
    age::{self, SealedFile},
    secrets::ObjectId,
};

/// A pack is stored once it holds this much: few large requests, and little to do again after a
/// failure.
pub(crate) const PACK_BYTES: usize = 32 * 1024 * 1024;
/// Room for the last object, with the header and the tags of all chunks: a run of records may have half a mebibyte.
const LAST_OBJECT_BYTES: usize = 1024 * 1024;
/// Name and length of an object in an index.
const ENTRY_BYTES: usize = 20;

/// Number of a pack, drawn at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct PackId(pub(crate) [u8; 16]);

impl PackId {
    /// Reads the name of a pack's file.
    pub(crate) fn parse(name: &str) -> Option<PackId> {
        let mut id = [0; 16];
        hex::decode_to_slice(name, &mut id).ok()?;
        Some(PackId(id))
    }

    /// File of the objects.
    pub(crate) fn file(self) -> String {
        format!("packs/{self}")
    }

    /// File of the index.
    pub(crate) fn index_file(self) -> String {
        format!("indexes/{self}")
    }

    /// File that says that the pack is to be removed.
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
    /// Header of the pack, from which its key is read.
    pub(crate) header: ByteBuf,
    /// Length of all objects together.
    pub(crate) plain_len: u64,
    /// BLAKE3 of the whole file.
    pub(crate) digest: [u8; 32],
    /// Names and lengths of the objects, in the order in which they lie.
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

    /// Objects, each with its place in the decrypted pack.
    pub(crate) fn objects(&self) -> impl Iterator<Item = (ObjectId, Range<u64>)> {
        let mut begin = 0;
        self.objects.chunks_exact(ENTRY_BYTES).map(move |entry| {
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

/// Memory of packs that are stored, for the next ones: to get as much anew costs more than to encrypt it.
#[derive(Default)]
pub(crate) struct PackBuffers(Mutex<Vec<Vec<u8>>>);

impl PackBuffers {
    /// Buffer for a pack. The last object may reach beyond [`PACK_BYTES`].
    pub(crate) fn take(&self) -> Vec<u8> {
        let kept = self.0.lock().pop();
        kept.unwrap_or_else(|| Vec::with_capacity(PACK_BYTES + LAST_OBJECT_BYTES))
    }

    /// Keeps the memory of a file, unless somebody else still has it.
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
    /// Begins a pack in a buffer of [`PackBuffers`].
    pub(crate) fn new(recipients: &[Recipient], buffer: Vec<u8>) -> Result<PackBuilder, KeyError> {
        Ok(PackBuilder {
            id: PackId(age::random()?),
            file: SealedFile::in_buffer(recipients, buffer),
            objects: Vec::new(),
        })
    }

    /// Number of the pack.
    pub(crate) fn id(&self) -> PackId {
        self.id
    }

    /// Adds an object, which is shorter than 4 GiB.
    pub(crate) fn push(&mut self, id: ObjectId, parts: [&[u8]; 2]) {
        let len = parts.iter().map(|part| part.len()).sum::<usize>();
        let len = u32::try_from(len).expect("an object is a chunk of a body or a run of records");
        self.objects.extend_from_slice(&id.0);
        self.objects.extend_from_slice(&len.to_be_bytes());
        for part in parts {
            self.file.push(part);
        }
    }

    /// True once it should be stored.
    pub(crate) fn is_full(&self) -> bool {
        self.file.plain_len() >= PACK_BYTES
    }

    /// Encrypts the pack. Returns its number, the file and the index.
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
