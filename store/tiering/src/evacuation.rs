//! Emptying of packs: sparse ones are merged into a new pack, and a recall empties all of them.

use std::collections::BTreeMap;

use mailrook_cold::TierError;
use mailrook_mailbox::{
    ColdCommand, PackId, RecalledPart,
    cold::{PackState, StoredPart},
};

use crate::{
    Interruption,
    inventory::Inventory,
    packing::{NewPack, PackSize, total_bytes},
    round::Round,
    scrub::Scrub,
};

/// Least gain of a rewrite. It exceeds a pack's header and tags, so a new pack is never sparse.
const GAIN_BYTES_MIN: u64 = 20 * ColdCommand::PARTS_MAX as u64;

type Download<'a> = &'a mut dyn FnMut(&[StoredPart]) -> Result<Vec<Vec<u8>>, TierError>;

#[derive(Default)]
pub(crate) struct Evacuation {
    /// Next packs with their parts. The commands ignore parts that have left since.
    batch: BTreeMap<PackId, Vec<StoredPart>>,
}

impl Evacuation {
    /// Writes or recalls one pack. Returns false if none is due.
    pub(crate) fn run(
        &mut self,
        round: &Round<'_>,
        inventory: &Inventory,
        scrub: &mut Scrub,
    ) -> Result<bool, Interruption> {
        let gain_min = GAIN_BYTES_MIN.min(round.policy.pack_bytes / 8);
        let due = inventory.select(|state| match state {
            PackState::Stored { len, live_bytes: live @ 1.., is_lost: false } => {
                round.policy.is_recalling || len.saturating_sub(live) > live.max(gain_min)
            }
            _ => false,
        });
        self.batch.retain(|pack, parts| due.contains(pack) && !parts.is_empty());
        if self.batch.is_empty() {
            self.batch = round.list_parts(due.into_iter())?;
        }
        if self.batch.values().all(Vec::is_empty) {
            return Ok(false);
        }
        // After the scrub's verdict, a bad pack is passed over.
        let mut download = |parts: &[StoredPart]| {
            let values = round.download(parts);
            if let Some(pack) = values.as_ref().err().and_then(TierError::pack) {
                scrub.suspect(pack, inventory);
            }
            values
        };
        match round.policy.is_recalling {
            true => self.recall(round, &mut download)?,
            false => self.rewrite(round, &mut download)?,
        }
        Ok(true)
    }

    fn rewrite(&mut self, round: &Round<'_>, download: Download<'_>) -> Result<(), Interruption> {
        let (mut pack, mut size) = (NewPack::start(round)?, PackSize::default());
        while let Some(next) = self.batch.first_entry()
            && size.try_add(round, next.get())
        {
            let parts = next.remove();
            for (part, value) in parts.iter().zip(download(&parts)?) {
                pack.add(part, &value)?;
            }
            round.pause()?;
        }
        pack.commit(round)
    }

    fn recall(&mut self, round: &Round<'_>, download: Download<'_>) -> Result<(), Interruption> {
        let Some(next) = self.batch.first_entry() else { return Ok(()) };
        if round.host.check_replicas(None)? < total_bytes(next.get()) {
            let reason = "a replica's node has too little disk space to recall attachments";
            return Err(Interruption::Waiting(reason.to_owned()));
        }
        let mut values = download(&next.remove())?.into_iter().peekable();
        while let Some(first) = values.next() {
            let (mut len, mut parts) = (first.len(), vec![RecalledPart(first)]);
            while let Some(value) =
                values.next_if(|value| len + value.len() <= ColdCommand::RECALLED_BYTES_MAX)
            {
                len += value.len();
                parts.push(RecalledPart(value));
            }
            round.propose(ColdCommand::Recall(parts))?;
            round.pause()?;
        }
        Ok(())
    }
}
