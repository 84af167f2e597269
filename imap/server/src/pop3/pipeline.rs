//! Read-ahead for pipelined RETR and TOP commands (RFC 2449 §6.6).
//!
//! Read-ahead covers only commands that have already arrived, so each command still sees all
//! changes made before it was sent.

use std::{num::NonZeroU32, sync::Arc};

use mailrook_imap_proto::pop3::{Pop3Command, Pop3Framer, Pop3FramerEvent};
use mailrook_store_api::{
    BodyReadAhead, Mailstore, StoreError,
    shard::{BodyChunk, MessageDetail},
};
use mailrook_types::{AccountId, Uid, UidSet};

use super::maildrop::Maildrop;

/// Maximum number of pipelined commands whose message details are read in one batch.
const COMMANDS_MAX: usize = 512;

/// RETR or TOP.
#[derive(Clone, Copy)]
pub(super) struct Retrieval {
    pub(super) number: NonZeroU32,
    pub(super) is_top: bool,
}

/// Read-ahead state for the current RETR or TOP and the commands pipelined after it.
#[derive(Default)]
pub(super) struct Pipeline {
    /// Number of commands in the current batch that have not been answered yet.
    left: usize,
    /// Message details in ascending UID order.
    details: Vec<MessageDetail>,
    pub(super) bodies: Arc<BodyReadAhead>,
}

impl Pipeline {
    /// Starts a command. Unless it belongs to the current batch, starts a new batch with the
    /// pipelined commands in `input`.
    pub(super) async fn begin_command(
        &mut self,
        store: &dyn Mailstore,
        (account, maildrop): (AccountId, &Maildrop),
        command: Retrieval,
        input: &[u8],
    ) -> Result<(), StoreError> {
        if self.left > 0 {
            return Ok(());
        }
        let commands = with_following(command, input);
        let uid = |command: &Retrieval| Some(maildrop.message(command.number.get())?.uid);
        let uids: UidSet = commands.iter().filter_map(uid).collect();
        if !uids.is_empty() {
            let details = store.details(account, maildrop.mailbox(), uids, COMMANDS_MAX as u32);
            self.details = details.await?.unwrap_or_default();
        }
        for command in &commands {
            if let Some(detail) = uid(command).and_then(|uid| self.detail(uid)) {
                let end = match command.is_top {
                    true => detail.body_size.min(BodyChunk::RAW_LEN as u32),
                    false => detail.body_size,
                };
                self.bodies.plan(detail.hash, detail.body_size, 0..end);
            }
        }
        self.left = commands.len();
        Ok(())
    }

    /// Details of a message; `None` if it was removed or did not fit in the store's response.
    pub(super) fn detail(&self, uid: Uid) -> Option<&MessageDetail> {
        let at = self.details.binary_search_by_key(&uid, |detail| detail.uid);
        self.details.get(at.ok()?)
    }

    /// Finishes a command. The batch is freed after its last command.
    pub(super) fn end_command(&mut self) {
        self.left = self.left.saturating_sub(1);
        if self.left == 0 {
            *self = Pipeline::default();
        }
    }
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
