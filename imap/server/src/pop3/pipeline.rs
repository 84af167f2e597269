//! Read-ahead for RETR and TOP commands that the client has sent at once (RFC 2449 §6.6).
//!
//! Only commands that have arrived count, so each still sees all changes from before it was sent.

use std::{num::NonZeroU32, sync::Arc};

use mailrook_imap_proto::pop3::{Pop3Command, Pop3Framer, Pop3FramerEvent};
use mailrook_store_api::{
    BodyReadAhead, Mailstore, StoreError,
    shard::{BodyChunk, MessageDetail},
};
use mailrook_types::{AccountId, Uid, UidSet};

use super::maildrop::Maildrop;

/// Maximum number of commands whose messages' details are read at once.
const COMMANDS_MAX: usize = 512;

/// RETR or TOP.
#[derive(Clone, Copy)]
pub(super) struct Retrieval {
    pub(super) number: NonZeroU32,
    pub(super) is_top: bool,
}

/// Messages of the present RETR or TOP and of those behind it.
#[derive(Default)]
pub(super) struct Pipeline {
    /// Number of commands that are covered and not yet answered.
    left: usize,
    /// Ascending by UID.
    details: Vec<MessageDetail>,
    pub(super) bodies: Arc<BodyReadAhead>,
}

impl Pipeline {
    /// Begins a command, and covers those in `input` with it unless it is covered itself.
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

    /// Details of a message; `None` if it was removed, or did not fit the store's answer.
    pub(super) fn detail(&self, uid: Uid) -> Option<&MessageDetail> {
        let at = self.details.binary_search_by_key(&uid, |detail| detail.uid);
        self.details.get(at.ok()?)
    }

    /// Ends a command. After the last one nothing is kept.
    pub(super) fn end_command(&mut self) {
        self.left = self.left.saturating_sub(1);
        if self.left == 0 {
            *self = Pipeline::default();
        }
    }
}

/// `first`, and the complete RETR and TOP commands in `input`.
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
