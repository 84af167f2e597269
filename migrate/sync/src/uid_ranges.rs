//! Arithmetic on UID sets, whose size depends on the number of gaps rather than of messages.

use mailrook_types::{Uid, UidSet};
use serde::{Deserialize, Serialize};

/// Messages whose flags are fetched at once: about half a megabyte.
pub(crate) const WINDOW: u64 = 5_000;

/// Returns all UIDs below `end`.
pub(crate) fn below(end: Uid) -> UidSet {
    Uid::new(end.get() - 1).map_or_else(UidSet::new, |last| UidSet::from_range(Uid::MIN..=last))
}

/// Removes and returns the lowest `count` UIDs; `None` if the set is empty.
pub(crate) fn take_first(uids: &mut UidSet, count: u64) -> Option<UidSet> {
    let last = uids.nth(count - 1).or_else(|| uids.last())?;
    let taken = uids.intersection(&UidSet::from_range(Uid::MIN..=last));
    *uids = uids.difference(&taken);
    Some(taken)
}

/// Returns the range from the first UID to the last, which keeps a command short.
pub(crate) fn span(uids: &UidSet) -> UidSet {
    let ends = uids.first().zip(uids.last());
    ends.map_or_else(UidSet::new, |(first, last)| UidSet::from_range(first..=last))
}

/// Map from local UIDs to the old server's, stored as runs of consecutive UIDs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UidPairs(Vec<(Uid, Uid, u32)>);

impl UidPairs {
    pub fn push(&mut self, here: Uid, there: Uid) {
        let follows =
            |first: Uid, len: u32, uid: Uid| first.get().checked_add(len) == Some(uid.get());
        match self.0.last_mut() {
            Some((a, b, len)) if follows(*a, *len, here) && follows(*b, *len, there) => *len += 1,
            _ => self.0.push((here, there, 1)),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (Uid, Uid)> + '_ {
        self.0.iter().flat_map(|&(here, there, len)| {
            (0..len).filter_map(move |n| Uid::new(here.get() + n).zip(Uid::new(there.get() + n)))
        })
    }

    /// Returns the old server's UID for a local UID.
    pub fn get(&self, here: Uid) -> Option<Uid> {
        self.0.iter().find_map(|(first, there, len)| {
            let n = here.get().checked_sub(first.get()).filter(|n| n < len)?;
            Uid::new(there.get() + n)
        })
    }

    pub fn retain(&mut self, keep: impl Fn(Uid, Uid) -> bool) {
        let all = std::mem::take(self);
        for (here, there) in all.iter().filter(|(here, there)| keep(*here, *there)) {
            self.push(here, there);
        }
    }
}
