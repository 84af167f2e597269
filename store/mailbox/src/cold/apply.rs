//! Commands of the cold tier. They read only the index, and do no other cleanup, so a
//! [restore](super::restore) can leave them out.

use mailrook_kv::{KeySpace, KvError};

use super::{PackState, find_pack, pack_key};
use crate::{
    ColdCommand, ColdLocation, PackId, PackedPart, key,
    part::{self, PartRecord},
    transaction::WriteView,
};

pub(crate) fn apply(
    view: &mut dyn WriteView,
    now: i64,
    command: &ColdCommand,
) -> Result<(), KvError> {
    let pack = match command {
        ColdCommand::Recall(parts) => {
            return parts.iter().try_for_each(|part| part::recall(view, now, &part.0));
        }
        ColdCommand::Begin(pack)
        | ColdCommand::Commit { pack, .. }
        | ColdCommand::Retire(pack)
        | ColdCommand::Forget(pack)
        | ColdCommand::SetLost { pack, .. } => *pack,
    };
    let state = match (command, find_pack(view.as_read_view(), pack)?) {
        (ColdCommand::Begin(_), None) => PackState::Uploading,
        (ColdCommand::Commit { len, parts, .. }, Some(PackState::Uploading)) => {
            let live_bytes = move_parts(view, pack, parts)?;
            PackState::Stored { len: *len, live_bytes, is_lost: false }
        }
        (ColdCommand::Retire(_), Some(PackState::Uploading)) => {
            PackState::Retired { len: 0, since_ms: now }
        }
        (ColdCommand::Retire(_), Some(PackState::Stored { len, live_bytes: 0, .. })) => {
            PackState::Retired { len, since_ms: now }
        }
        // The log time was rewound.
        (ColdCommand::Retire(_), Some(PackState::Retired { len, since_ms })) if since_ms > now => {
            PackState::Retired { len, since_ms: now }
        }
        (ColdCommand::Forget(_), Some(PackState::Retired { .. })) => {
            view.delete(KeySpace::Index, pack_key(pack));
            return Ok(());
        }
        (ColdCommand::SetLost { is_lost, .. }, Some(PackState::Stored { len, live_bytes, .. })) => {
            PackState::Stored { len, live_bytes, is_lost: *is_lost }
        }
        _ => return Ok(()),
    };
    view.put(KeySpace::Index, pack_key(pack), state.encode());
    Ok(())
}

/// Takes a part out of its pack, if it is in one, which forgets its key. The caller writes or
/// deletes the record.
pub(crate) fn leave_pack(view: &mut dyn WriteView, record: &mut PartRecord) -> Result<(), KvError> {
    if let Some(ColdLocation { pack, .. }) = record.location.take()
        && let Some(PackState::Stored { len, live_bytes, is_lost }) =
            find_pack(view.as_read_view(), pack)?
    {
        let live_bytes = live_bytes.saturating_sub(record.len);
        let state = PackState::Stored { len, live_bytes, is_lost };
        view.put(KeySpace::Index, pack_key(pack), state.encode());
    }
    Ok(())
}

/// Returns the size of the parts that have moved.
fn move_parts(
    view: &mut dyn WriteView,
    pack: PackId,
    parts: &[PackedPart],
) -> Result<u64, KvError> {
    let mut moved_bytes = 0;
    for packed in parts {
        let key = key::part(&packed.digest);
        let is_unchanged = |record: &PartRecord| {
            record.written_ms == Some(packed.written_ms)
                && record.location.map(|location| location.pack) == packed.from
        };
        let Some(mut record) = part::find(view.as_read_view(), &key)?.filter(is_unchanged) else {
            continue;
        };
        if packed.from.is_none() {
            view.delete(KeySpace::Body, key.clone());
        }
        leave_pack(view, &mut record)?;
        record.location = Some(ColdLocation { pack, offset: packed.offset, key: packed.key });
        moved_bytes += record.len;
        view.put(KeySpace::Index, key, record.encode());
    }
    Ok(moved_bytes)
}
