//! Messages that two histories of an account share.
//!
//! IDs ascend, so the histories share all below the first one that either has assigned since the fork.

use std::collections::{HashMap, HashSet};

use mailrook_types::{MessageId, Timestamp};

use crate::{Folder, LiveMail, Message, Rules};

/// Finds the lowest ID that may be new in `source`, which includes kept mail. `recorded` is the
/// account's next ID at the fork, if that is known.
///
/// The record is too late if the histories have given an ID below it to different messages. Without a
/// record, only the messages that both still have prove what they share.
pub fn first_new_id(source: &[Message], live: &LiveMail, recorded: Option<MessageId>) -> MessageId {
    let bodies: HashMap<_, _> = live.messages().map(|of| (of.id, of.body)).collect();
    let ids = |is_same: bool| {
        let bodies = &bodies;
        let has = move |of: &&Message| bodies.get(&of.id).map(|body| *body == of.body);
        source.iter().filter(move |of| has(of) == Some(is_same)).map(|of| of.id)
    };
    let conflict = ids(false).min().unwrap_or(MessageId(u64::MAX));
    recorded.filter(|recorded| *recorded <= conflict).unwrap_or_else(|| {
        ids(true).filter(|id| *id < conflict).max().map_or(MessageId(0), |id| MessageId(id.0 + 1))
    })
}

/// Finds the lowest ID that may have been assigned at `time` or later. `saved` says when each copy came
/// to its folder, which for a moved one is later than its ID.
pub fn first_id_since(
    saved: impl Iterator<Item = (MessageId, Timestamp)>,
    time: Option<Timestamp>,
) -> MessageId {
    let older = saved.filter(|(_, saved)| Some(*saved) < time);
    MessageId(older.map(|(id, _)| id.0 + 1).max().unwrap_or(0))
}

/// Returns the test of whether a live copy can stand for a message of `source`. Its second argument is
/// true for a copy in the trash or the kept mail.
pub(crate) fn stand_ins(source: &[Folder], rules: Rules) -> impl Fn(&Message, bool) -> bool {
    let (mut filed, mut new) = (HashSet::new(), HashMap::new());
    if let Rules::Merge { first_new, .. } = rules {
        for of in source.iter().flat_map(|folder| &folder.messages) {
            if of.id < first_new {
                filed.insert(of.id);
            } else {
                let highest = new.entry((of.body, of.date.0)).or_insert(of.id);
                *highest = of.id.max(*highest);
            }
        }
    }
    move |copy, is_deleted| match rules {
        Rules::Restore => true,
        Rules::Undelete => !copy.is_marked_deleted,
        // A message from before the fork stands only for itself, if the other history has deleted and
        // undeleted it. That gives it a higher ID, and keeps its date. If the fork is unknown, nothing
        // else may show that it is old.
        Rules::Merge { first_new, shares_ids: true } => match new.get(&(copy.body, copy.date.0)) {
            Some(id) if copy.id < *id => {
                !(is_deleted || copy.is_marked_deleted || filed.contains(&copy.id))
            }
            _ => copy.id >= first_new,
        },
        Rules::Merge { .. } => true,
    }
}
