//! Read-ahead across pipelined FETCH commands (RFC 9051 §5.5).
//!
//! Consecutive commands that have already arrived and request the same items share one read of
//! their messages' details, and one plan for their bodies. They still run one at a time. Details
//! never change, so each command sees all changes made before it was sent.

use mailrook_imap_proto::{
    command::{FetchCommand, ImapCommand, TaggedCommand},
    framing::{ImapFramer, ImapFramerEvent},
};
use mailrook_read_ahead::BodyReadAhead;
use mailrook_store_api::{StoreError, shard::MessageDetail};
use mailrook_types::{Uid, UidSet};
use tokio::time::Instant;

use super::{FetchPlan, PAGE_AGE_MAX, page::DETAIL_PAGE, staleness::stale_reads};
use crate::{
    command_result::CommandError,
    session::{ImapSession, SelectedMailbox},
};

/// Data that was read for a batch of commands.
pub(crate) struct FetchPipeline {
    /// Number of the batch's commands that have not ended.
    left: usize,
    read_at: Instant,
    /// Messages that are either in `details` or expunged.
    covered: UidSet,
    /// Message details in ascending UID order.
    details: Vec<MessageDetail>,
    pub(super) bodies: BodyReadAhead,
}

impl FetchPipeline {
    /// Takes the batch of `fetch` out of the session, or starts one; `None` if no similar command
    /// follows.
    pub(super) async fn begin_command(
        session: &mut ImapSession,
        fetch: &FetchCommand,
    ) -> Result<Option<Box<FetchPipeline>>, CommandError> {
        let Some(selected) = session.selected.as_deref_mut() else {
            return Ok(None);
        };
        let current =
            selected.fetch_pipeline.take().filter(|batch| batch.read_at.elapsed() <= PAGE_AGE_MAX);
        let input = session.stream.input();
        if current.is_some() || input.is_empty() {
            return Ok(current);
        }
        let plan = FetchPlan::new(fetch, session.enabled.uid_only);
        // A command that marks messages as seen reads their details batch by batch.
        if plan.detail.is_none() || plan.sets_seen {
            return Ok(None);
        }
        let sets = batch_sets(selected, fetch, input, session.enabled.uses_utf8());
        if sets.len() < 2 {
            return Ok(None);
        }
        let (context, account) = (&*session.context, selected.account);
        let uids: UidSet = sets.iter().flat_map(UidSet::iter).collect();
        let (store, read_at) = (&*context.store, Instant::now());
        let limit = DETAIL_PAGE.get_u32();
        let details = match store.details(account, selected.id, uids.clone(), limit).await {
            Ok(details) => details.unwrap_or_default(),
            Err(error @ StoreError::Unavailable(_)) => return Err(CommandError::Store(error)),
            // A damaged record must fail only the command that needs it.
            Err(_) => Vec::new(),
        };
        // The store returns only the first details if they are large.
        let covered = details.last().map_or_else(UidSet::new, |last| {
            uids.intersection(&UidSet::from_range(Uid::MIN..=last.uid))
        });
        let batch = Box::new(FetchPipeline {
            left: sets.len(),
            read_at,
            covered,
            details,
            bodies: BodyReadAhead::default(),
        });
        let in_order = sets.iter().flat_map(|set| batch.find(set));
        plan.plan_bodies(context, &batch.bodies, account, in_order);
        Ok(Some(batch))
    }

    /// Counts a command, even one that was refused before it ran, so that a batch never serves a
    /// command that arrived after its read.
    pub(crate) fn end_command(session: &mut ImapSession) {
        if let Some(selected) = &mut session.selected
            && let Some(batch) = &mut selected.fetch_pipeline
        {
            batch.left -= 1;
            if batch.left == 0 {
                selected.fetch_pipeline = None;
            }
        }
    }

    /// Returns the details of those messages that exist; `None` if the command must read them.
    pub(super) fn details(&mut self, uids: &UidSet) -> Option<Vec<MessageDetail>> {
        if uids.iter().all(|uid| self.covered.contains(uid)) {
            return Some(self.find(uids).cloned().collect());
        }
        // The next commands must not see an older state than this one.
        (self.covered, self.details, self.bodies) = Default::default();
        None
    }

    fn find<'b>(&'b self, uids: &'b UidSet) -> impl Iterator<Item = &'b MessageDetail> {
        uids.iter().filter_map(move |uid| {
            let at = self.details.binary_search_by_key(&uid, |detail| detail.uid);
            self.details.get(at.ok()?)
        })
    }
}

/// Returns the messages of `first` and of each similar command at the start of `input`, up to one
/// page in total.
fn batch_sets(
    selected: &SelectedMailbox,
    first: &FetchCommand,
    mut input: &[u8],
    utf8: bool,
) -> Vec<UidSet> {
    let mut framer = ImapFramer::new();
    framer.set_authenticated(true);
    framer.set_utf8(utf8);
    let (mut sets, mut messages, mut fetch) = (Vec::new(), 0, first.clone());
    let allowed = stale_reads(selected, first);
    while fetch.items == first.items && fetch.changed_since.is_none() && fetch.partial.is_none() {
        let uids = selected.resolve_existing(&fetch.set, fetch.by_uid);
        messages += uids.len().max(1);
        if messages > u64::from(DETAIL_PAGE.get_u32()) || stale_reads(selected, &fetch) != allowed {
            break;
        }
        sets.push(uids);
        let (used, event) = framer.next(input);
        let Some(ImapFramerEvent::Command(TaggedCommand {
            command: ImapCommand::Fetch(next), ..
        })) = event
        else {
            break;
        };
        (input, fetch) = (&input[used..], next);
    }
    sets
}
