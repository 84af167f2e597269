//! Upload of a pack. Its parts move only after the leader has read all of them back, and every
//! replica's node has read its header.

use mailrook_cold::{PackBuilder, read_parts};
use mailrook_mailbox::{
    ColdCommand, ColdLocation, ColdPart, PackId, PackedPart,
    cold::{PackState, StoredPart, find_pack},
};

use crate::{
    Interruption,
    round::{REQUEST_BYTES_MAX, Round},
};

/// Number of parts that are read back between two pauses.
const READ_BACK_PARTS: usize = 128;

/// Pack that is being filled.
pub(crate) struct NewPack {
    pack: PackId,
    builder: PackBuilder,
    sealed: Vec<ColdPart>,
    parts: Vec<PackedPart>,
}

impl NewPack {
    /// Fails if a replica's node cannot read the tier, before anything is read or recorded.
    pub(crate) fn start(round: &Round<'_>) -> Result<NewPack, Interruption> {
        let host = round.host;
        host.check_replicas(None)?;
        let pack = PackId { cluster: host.cluster(), shard: host.shard(), number: host.random() };
        Ok(NewPack { pack, builder: PackBuilder::new(pack), sealed: Vec::new(), parts: Vec::new() })
    }

    pub(crate) fn add(&mut self, part: &StoredPart, value: &[u8]) -> Result<(), Interruption> {
        let Some(written_ms) = part.written_ms else { return Ok(()) };
        let sealed = self.builder.add(value)?;
        let (ColdLocation { offset, key, .. }, digest) = (sealed.location, part.digest);
        let from = part.location.map(|location| location.pack);
        self.parts.push(PackedPart { digest, written_ms, from, offset, key });
        self.sealed.push(sealed);
        Ok(())
    }

    /// Uploads the pack unless it is empty, and moves its parts.
    pub(crate) fn commit(self, round: &Round<'_>) -> Result<(), Interruption> {
        let NewPack { pack, builder, sealed, parts } = self;
        if parts.is_empty() {
            return Ok(());
        }
        let (store, content) = (round.host.store(), builder.finish());
        let len = content.len() as u64;
        round.propose(ColdCommand::Begin(pack))?;
        store.write(pack, content)?;
        for some in sealed.chunks(READ_BACK_PARTS) {
            read_parts(store, some, REQUEST_BYTES_MAX)?;
            round.pause()?;
        }
        round.host.check_replicas(Some(pack))?;
        round.propose(ColdCommand::Commit { pack, len, parts })?;
        match round.read(|view| find_pack(view, pack))? {
            Some(PackState::Stored { .. }) => Ok(()),
            _ => Err(Interruption::Waiting("another leader has abandoned an upload".to_owned())),
        }
    }
}

/// Size of the parts that are chosen for a pack.
#[derive(Default)]
pub(crate) struct PackSize {
    parts: usize,
    bytes: u64,
}

impl PackSize {
    /// Counts these parts if they fit, or are the first.
    pub(crate) fn try_add(&mut self, round: &Round<'_>, more: &[StoredPart]) -> bool {
        let (parts, bytes) = (self.parts + more.len(), self.bytes + total_bytes(more));
        let fits = parts <= ColdCommand::PARTS_MAX && bytes <= round.policy.pack_bytes;
        if !fits && self.parts > 0 {
            return false;
        }
        *self = PackSize { parts, bytes };
        true
    }
}

pub(crate) fn total_bytes(parts: &[StoredPart]) -> u64 {
    parts.iter().map(|part| u64::from(part.len)).sum()
}
