//! Read-ahead for RETR and TOP.
//!
//! Pipelined commands (RFC 2449 §6.6) that have already arrived share one read of their messages'
//! details. For a client that retrieves messages one by one in order, the next ones are predicted,
//! and each command only checks that its message still exists. That check may be
//! [`StaleReads::AGE_MAX`] old, so one query serves several commands.

use std::{num::NonZeroU32, ops::Range, pin::Pin, sync::Arc, time::Duration};

use mailrook_imap_proto::pop3::{Pop3Command, Pop3Framer, Pop3FramerEvent};
use mailrook_read_ahead::BodyReadAhead;
use mailrook_store_api::call_context::{SharedBarrier, StaleReads};
use mailrook_store_api::{
    ATTACHMENT_LEN_MIN, ParsedMessageDetail, StoreError,
    shard::{BodyChunk, MessageDetail},
};
use mailrook_types::{AccountId, Uid, UidSet};
use tokio::time::{Instant, timeout_at};

use super::maildrop::Maildrop;
use crate::{MailAccessContext, attachment_ranges::attachment_ranges, stored_body::StoredBody};

/// Maximum number of pipelined commands whose message details are read in one batch.
const COMMANDS_MAX: usize = 512;

/// Maximum number of predicted commands in a batch.
const PREDICTED_MAX: u32 = 256;

/// Number of predicted commands for each message that the client has retrieved in order. This bounds
/// what is read in vain.
const PREDICTED_PER_RETRIEVAL: u32 = 4;

/// Maximum number of predicted messages whose existence is checked by one query.
const CHECKED_MAX: u32 = 64;

/// Time without a RETR or TOP after which predicted commands are dropped, with their memory.
const PREDICTION_TIMEOUT: Duration = Duration::from_secs(5);

/// RETR or TOP.
#[derive(Clone, Copy)]
pub(super) struct Retrieval {
    pub(super) number: NonZeroU32,
    pub(super) is_top: bool,
}

impl Retrieval {
    /// Length of the first read: one chunk, which for TOP ends before the first attachment.
    pub(super) fn first_read_len(self, stored: &MessageDetail) -> u32 {
        let len = stored.body_size.min(BodyChunk::RAW_LEN as u32);
        if self.is_top
            && len as usize >= ATTACHMENT_LEN_MIN
            && let Ok(detail) = ParsedMessageDetail::decode(&stored.detail)
            && let Some(first) = attachment_ranges(&detail.structure).first()
        {
            return len.min(first.start);
        }
        len
    }
}

/// Read-ahead state for the current RETR or TOP and those that follow it.
#[derive(Default)]
pub(super) struct Pipeline {
    /// Number of unanswered commands that had arrived when the store was last queried.
    left: usize,
    /// Message details in ascending UID order.
    details: Vec<MessageDetail>,
    pub(super) bodies: Arc<BodyReadAhead>,
    /// Message number of the latest command.
    latest: u32,
    /// Number of messages that the client has retrieved in order before that one.
    in_order: u32,
    /// Message numbers of the batch's predicted commands.
    predicted: Range<u32>,
    /// Time at which the prediction is dropped; `None` without one.
    expires: Option<Instant>,
    /// Messages that the latest check has found, and the time at which that becomes too old.
    checked: Option<(UidSet, Instant)>,
}

impl Pipeline {
    /// Starts a command. Unless it belongs to the current batch, starts a new batch with the
    /// pipelined commands in `input`, or else with predicted ones.
    pub(super) async fn begin_command(
        &mut self,
        context: &MailAccessContext,
        (account, maildrop): (AccountId, &Maildrop),
        command: Retrieval,
        input: &[u8],
    ) -> Result<(), StoreError> {
        let number = command.number.get();
        self.in_order = match number.checked_sub(self.latest) {
            Some(step @ (0 | 1)) if self.latest > 0 => self.in_order + step,
            _ => 0,
        };
        self.latest = number;
        if self.left > 0 {
            return Ok(());
        }
        let mut commands = with_following(command, input);
        let arrived = commands.len();
        if arrived == 1 && self.predicted.contains(&number) {
            self.check_latest(context, (account, maildrop)).await?;
            self.left = 1;
            self.extend_prediction(context, (account, maildrop), command).await;
            return Ok(());
        }
        self.free_batch();
        let predicted = match arrived {
            1 => self.predict(),
            _ => 0..0,
        };
        let numbers = predicted.clone().filter_map(NonZeroU32::new);
        commands.extend(numbers.map(|number| Retrieval { number, ..command }));
        self.add_commands(context, (account, maildrop), &commands).await?;
        (self.left, self.predicted) = (arrived, predicted);
        Ok(())
    }

    /// Drops the details of the latest command's message, unless it is known to exist.
    async fn check_latest(
        &mut self,
        context: &MailAccessContext,
        (account, maildrop): (AccountId, &Maildrop),
    ) -> Result<(), StoreError> {
        let uid_of = |number: u32| Some(maildrop.message(number)?.uid);
        let Some(uid) = uid_of(self.latest) else {
            return Ok(());
        };
        let checked = self.checked.as_ref();
        if checked.is_some_and(|(found, until)| found.contains(uid) && Instant::now() < *until) {
            return Ok(());
        }
        // Taken first, because the leader may answer only the end of the query.
        let until = stale_reads_until();
        let count = until.map_or(1, |_| CHECKED_MAX);
        let numbers = (self.latest..self.predicted.end).take(count as usize);
        let uids: UidSet = numbers.filter_map(uid_of).collect();
        let found = context.store.index(account, maildrop.mailbox(), uids, count);
        let found = StaleReads::ImmutableItems.scope(found).await?.unwrap_or_default();
        let found: UidSet = found.iter().map(|entry| entry.uid).collect();
        if !found.contains(uid) {
            self.details.retain(|detail| detail.uid != uid);
        }
        self.checked = until.map(|until| (found, until));
        Ok(())
    }

    /// Predicts further commands once half of the prediction is used, so that the disk stays busy.
    async fn extend_prediction(
        &mut self,
        context: &MailAccessContext,
        (account, maildrop): (AccountId, &Maildrop),
        command: Retrieval,
    ) {
        let (kept, wanted) = (self.latest..self.predicted.end, self.predict());
        if kept.len() > wanted.len() / 2 {
            return;
        }
        self.predicted = kept.start..wanted.end;
        let commands: Vec<Retrieval> = (kept.end..wanted.end)
            .filter_map(NonZeroU32::new)
            .map(|number| Retrieval { number, ..command })
            .collect();
        let kept: UidSet = kept.filter_map(|number| Some(maildrop.message(number)?.uid)).collect();
        self.details.retain(|detail| kept.contains(detail.uid));
        let adding = self.add_commands(context, (account, maildrop), &commands);
        // After an error, each command reads its own details.
        let _ = StaleReads::Details.scope(adding).await;
    }

    /// Reads the details that the commands need, and plans the reads of their bodies.
    async fn add_commands(
        &mut self,
        context: &MailAccessContext,
        (account, maildrop): (AccountId, &Maildrop),
        commands: &[Retrieval],
    ) -> Result<(), StoreError> {
        let store = &*context.store;
        let uid = |command: &Retrieval| Some(maildrop.message(command.number.get())?.uid);
        let uids: UidSet = commands.iter().filter_map(uid).collect();
        if !uids.is_empty() {
            let details = store.details(account, maildrop.mailbox(), uids, COMMANDS_MAX as u32);
            self.details.extend(details.await?.unwrap_or_default());
            self.details.sort_by_key(|detail| detail.uid);
        }
        for command in commands {
            if let Some(detail) = uid(command).and_then(|uid| self.detail(uid)) {
                let end = match command.is_top {
                    true => command.first_read_len(detail),
                    false => detail.body_size,
                };
                let body = StoredBody {
                    context,
                    read_ahead: &self.bodies,
                    account,
                    hash: detail.hash,
                    size: detail.body_size,
                };
                body.plan(0..end);
            }
        }
        Ok(())
    }

    /// Message numbers that the client is expected to retrieve next.
    fn predict(&self) -> Range<u32> {
        let count = self.in_order.saturating_mul(PREDICTED_PER_RETRIEVAL);
        let first = self.latest.saturating_add(1);
        first..first.saturating_add(count.min(PREDICTED_MAX))
    }

    /// Details of a message; `None` if it was removed or did not fit in the store's response.
    pub(super) fn detail(&self, uid: Uid) -> Option<&MessageDetail> {
        let at = self.details.binary_search_by_key(&uid, |detail| detail.uid);
        self.details.get(at.ok()?)
    }

    /// Finishes a command. The batch is freed after its last command.
    pub(super) fn end_command(&mut self) {
        self.left = self.left.saturating_sub(1);
        if self.left == 0 && !self.predicted.contains(&self.latest.saturating_add(1)) {
            self.free_batch();
        }
        self.expires = (!self.predicted.is_empty()).then(|| Instant::now() + PREDICTION_TIMEOUT);
    }

    /// Waits for the client's input, and drops the prediction if it expires meanwhile.
    pub(super) async fn wait_for<T>(&mut self, mut input: Pin<&mut impl Future<Output = T>>) -> T {
        if let Some(expires) = self.expires {
            match timeout_at(expires, input.as_mut()).await {
                Ok(result) => return result,
                Err(_elapsed) => self.free_batch(),
            }
        }
        input.await
    }

    fn free_batch(&mut self) {
        (self.details, self.bodies, self.predicted, self.expires) = Default::default();
    }
}

/// Time at which the session's last read from the leader becomes too old; `None` if it already is.
fn stale_reads_until() -> Option<Instant> {
    let until = SharedBarrier::current()?.last_read()?.as_of + StaleReads::AGE_MAX;
    (Instant::now() < until).then_some(until)
}

/// Returns `first`, followed by the complete RETR and TOP commands in `input`.
fn with_following(first: Retrieval, mut input: &[u8]) -> Vec<Retrieval> {
    let (mut commands, mut framer) = (vec![first], Pop3Framer::new());
    while commands.len() < COMMANDS_MAX {
        let (used, Some(Pop3FramerEvent::Command(command))) = framer.next(input) else {
            break;
        };
        input = &input[used..];
        let (number, is_top) = match command {
            Pop3Command::Retr(number) => (number, false),
            Pop3Command::Top { message, .. } => (message, true),
            _ => continue,
        };
        commands.push(Retrieval { number, is_top });
    }
    commands
}
