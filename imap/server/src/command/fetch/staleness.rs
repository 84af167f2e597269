//! Decides which reads of a FETCH need no read barrier.

use mailrook_imap_proto::command::{FetchCommand, FetchItem, SequenceBound, SequenceSet};
use mailrook_store_api::call_context::StaleReads;
use mailrook_types::Rights;

use crate::session::SelectedMailbox;

/// Returns the reads of the command that may be stale.
pub(super) fn stale_reads(selected: &SelectedMailbox, fetch: &FetchCommand) -> StaleReads {
    let may_mark = !selected.read_only && selected.rights.contains(Rights::SEEN);
    let needs_leader = |item: &FetchItem| {
        matches!(item, FetchItem::Flags | FetchItem::ModSeq | FetchItem::ThreadId)
            || (may_mark && item.sets_seen())
    };
    if fetch.changed_since.is_some() || fetch.items.iter().any(needs_leader) {
        // The command reads index entries, which show the messages that exist.
        StaleReads::Details
    } else if has_open_range(selected, fetch) || !selected.unreported_expunges.is_empty() {
        StaleReads::Never
    } else {
        StaleReads::ImmutableItems
    }
}

/// True if the set reaches beyond the announced messages: the client asks which ones exist.
pub(super) fn has_open_range(selected: &SelectedMailbox, fetch: &FetchCommand) -> bool {
    let SequenceSet::Ranges(ranges) = &fetch.set else {
        return false;
    };
    let mut bounds = ranges.iter().flat_map(|range| [range.start, range.end]);
    bounds.any(|bound| match bound {
        SequenceBound::Largest => true,
        SequenceBound::Number(number) => fetch.by_uid && number.get() >= selected.uid_next.get(),
    })
}
