//! Writing messages, flags and UIDLs, in commands that fit into an entry of the Raft log.

use std::{
    collections::BTreeMap,
    iter, mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, LazyLock},
    thread,
};

use mailrook_store_api::{
    AdoptionRequest, AppendRequest, MailstoreCalls, PreparedMessage, RestoreRequest,
    RestoredMessage, StoreError,
    shard::{
        AdoptionOutcome, CommandRefusal, MailboxRef, NewMessage, StoredUidl, UidChoice,
        adoption_change,
    },
};
use mailrook_types::{Flags, Keyword, MailboxId, Uid, UidSet};
use parking_lot::Mutex;
use tokio::{sync::oneshot, task::spawn_blocking};

use super::LocalAccount;
use crate::{
    AddOutcome, AddedMessages, Destination, ForeignMessage, MailError, internal_date,
    pipeline::Turn,
};

/// Size at which a store command is full. The store client sends up to 384 KiB inline; more would
/// be uploaded first, and so be written twice.
const COMMAND_BYTES: usize = 360 << 10;

/// Size above which the store client uploads a body before its command. Such a body takes no room
/// in the command, and the uploads of one command run concurrently.
const INLINE_BODY_BYTES: usize = 128 << 10;

/// Maximum number of UIDLs or UID ranges in a command: 260 KB at most.
const COMMAND_ITEMS: usize = 1_000;

/// Size of a run of messages that are parsed and compressed together.
const PREPARED_BYTES: usize = 128 << 10;

/// Number of threads that parse and compress while earlier messages are being committed.
static PREPARED_AT_ONCE: LazyLock<usize> =
    LazyLock::new(|| thread::available_parallelism().map_or(1, usize::from));

type Prepared = RestoredMessage<UidChoice>;

/// Message in a form that the writer takes.
pub(crate) trait Incoming: Send + 'static {
    fn size(&self) -> usize;

    /// Parses and compresses the message, or checks it against its digest.
    fn prepare(self) -> Result<Prepared, StoreError>;
}

impl Incoming for ForeignMessage {
    fn size(&self) -> usize {
        self.content.len()
    }

    fn prepare(self) -> Result<Prepared, StoreError> {
        let message = Arc::new(PreparedMessage::new(&self.content)?);
        Ok(Prepared::new(self.uid, message, self.flags, internal_date(self.date, &self.content)))
    }
}

impl Incoming for (UidChoice, NewMessage) {
    fn size(&self) -> usize {
        self.1.inline_len()
    }

    fn prepare(self) -> Result<Prepared, StoreError> {
        let (uid, NewMessage { body, prefix, internal_date, flags }) = self;
        let message = Arc::new(PreparedMessage::from_stored(body)?);
        Ok(Prepared { message, prefix: prefix.into(), flags, internal_date, uid })
    }
}

/// Splits items into runs of at most `limit` in total, or of one larger item.
fn split_by_size<T>(
    items: impl IntoIterator<Item = T>,
    limit: usize,
    size: impl Fn(&T) -> usize,
) -> Vec<Vec<T>> {
    let (mut runs, mut total) = (Vec::<Vec<T>>::new(), 0);
    for item in items {
        let len = size(&item);
        total += len;
        match runs.last_mut() {
            Some(run) if total <= limit => run.push(item),
            _ => {
                total = len;
                runs.push(vec![item]);
            }
        }
    }
    runs
}

fn add_dropped(all: &mut Vec<Keyword>, dropped: Vec<Keyword>) {
    for keyword in dropped {
        if !all.contains(&keyword) {
            all.push(keyword);
        }
    }
}

impl LocalAccount {
    /// Adds a batch. With a `turn`, it is prepared at once, but committed only when that comes.
    pub(crate) async fn add<M: Incoming>(
        &self,
        to: Destination,
        messages: Vec<M>,
        turn: Option<&Turn>,
    ) -> Result<AddedMessages, MailError> {
        let runs = split_by_size(messages, PREPARED_BYTES, M::size);
        let mut added = AddedMessages::default();
        let (mut command, mut bytes) = (Vec::new(), 0);
        let runs = prepare_in_background(runs, M::prepare);
        if let Some(turn) = turn {
            turn.wait().await?;
        }
        for run in runs {
            let run = run.await;
            for message in run.map_err(|error| StoreError::Internal(error.to_string()))? {
                let len =
                    message.as_ref().ok().map(|Prepared { message, prefix, flags, .. }| {
                        let body = message.stored_len();
                        let inline = if body <= INLINE_BODY_BYTES { body } else { 0 };
                        inline + prefix.len() + AppendRequest::message_metadata_len(message, flags)
                    });
                // A failure also ends the command, so that the outcomes stay in order.
                if len.is_none_or(|len| bytes + len > COMMAND_BYTES) {
                    self.commit(&to, mem::take(&mut command), &mut added).await?;
                    bytes = 0;
                }
                bytes += len.unwrap_or(0);
                match message {
                    Ok(message) => command.push(message),
                    Err(error) => added.outcomes.push(AddOutcome::Failed(error.to_string())),
                }
            }
        }
        self.commit(&to, command, &mut added).await?;
        Ok(added)
    }

    /// Sends one command, and appends its outcomes to `added`.
    async fn commit(
        &self,
        to: &Destination,
        messages: Vec<Prepared>,
        added: &mut AddedMessages,
    ) -> Result<(), MailError> {
        if messages.is_empty() {
            return Ok(());
        }
        let folder = match to {
            Destination::Folder(folder) => folder,
            Destination::Kept { folder, is_draft } => {
                let kept = MailboxRef::Kept { folder: folder.clone(), is_draft: *is_draft };
                return self.commit_unfiled(kept, messages, added).await;
            }
            Destination::Repair => {
                return self.commit_unfiled(MailboxRef::REPAIR_ONLY, messages, added).await;
            }
        };
        let request = AdoptionRequest {
            token: self.token,
            // A replay of the log across a gap can rely on names, but not on IDs.
            mailbox: MailboxRef::Name(folder.name.clone()),
            uid_validity: folder.uid_validity,
            messages,
        };
        let mut sequence = self.take_sequence().await?;
        let reply = self.store().adopt(&mut sequence, self.id, request);
        let reply = reply.await?;
        self.sequences.lock().push(sequence);
        let adopted = reply?;
        add_dropped(&mut added.dropped_keywords, adopted.dropped_keywords);
        let outcomes = adopted.outcomes.into_iter().map(|outcome| match outcome {
            AdoptionOutcome::Added(uid) => AddOutcome::Added(uid),
            AdoptionOutcome::Present(uid) => AddOutcome::Present(uid),
            AdoptionOutcome::UidUnavailable => AddOutcome::Failed(
                "the message's UID is no longer available in the local folder".to_owned(),
            ),
        });
        added.outcomes.extend(outcomes);
        Ok(())
    }

    /// Like [`LocalAccount::commit`], for messages that go into no folder.
    async fn commit_unfiled(
        &self,
        mailbox: MailboxRef,
        messages: Vec<Prepared>,
        added: &mut AddedMessages,
    ) -> Result<(), MailError> {
        let restored = |Prepared { message, prefix, flags, internal_date, uid }| match uid {
            UidChoice::Keep(uid) => {
                Ok(RestoredMessage { message, prefix, flags, internal_date, uid })
            }
            _ => Err(MailError::Refused("a message outside all folders needs its UID".to_owned())),
        };
        let messages = messages.into_iter().map(restored).collect::<Result<Vec<_>, _>>()?;
        added.outcomes.extend(messages.iter().map(|of| AddOutcome::Added(of.uid)));
        let is_repair = mailbox == MailboxRef::REPAIR_ONLY;
        let mut sequence = self.take_sequence().await?;
        let reply =
            self.store().restore(&mut sequence, self.id, RestoreRequest { mailbox, messages });
        let reply = reply.await?;
        self.sequences.lock().push(sequence);
        match reply {
            Err(CommandRefusal::NoSuchMailbox) if is_repair => Ok(()),
            reply => Ok(reply.map(drop)?),
        }
    }

    pub(super) async fn set_flags(
        &self,
        id: MailboxId,
        flags: Vec<(Uid, Flags)>,
    ) -> Result<Vec<Keyword>, MailError> {
        let mut dropped = Vec::new();
        for sets in flag_commands(flags) {
            let keywords = self.change(adoption_change::set_flags(id, sets)).await?;
            add_dropped(&mut dropped, keywords);
        }
        Ok(dropped)
    }

    pub(super) async fn expunge(&self, id: MailboxId, uids: &UidSet) -> Result<(), MailError> {
        let runs = split_by_size(uids.ranges(), COMMAND_ITEMS, |_| 1);
        for ranges in runs {
            let mut part = UidSet::new();
            ranges.into_iter().for_each(|range| part.insert_range(range));
            self.change(adoption_change::expunge(id, part)).await?;
        }
        Ok(())
    }

    pub(super) async fn set_uidls(
        &self,
        id: MailboxId,
        uidls: &[StoredUidl],
    ) -> Result<(), MailError> {
        for part in uidls.chunks(COMMAND_ITEMS) {
            self.change(adoption_change::set_uidls(id, part.to_vec())).await?;
        }
        Ok(())
    }
}

/// Parses and compresses runs of messages in the background, in order. Returns a receiver for each
/// run. A panic in `prepare` fails only the message that caused it.
fn prepare_in_background<M: Incoming>(
    runs: Vec<Vec<M>>,
    prepare: fn(M) -> Result<Prepared, StoreError>,
) -> Vec<oneshot::Receiver<Vec<Result<Prepared, StoreError>>>> {
    let prepare = move |message| {
        catch_unwind(AssertUnwindSafe(|| prepare(message))).unwrap_or_else(|_| {
            let text = "cannot parse the message: the parser panicked";
            Err(StoreError::Internal(text.to_owned()))
        })
    };
    let (senders, receivers): (Vec<_>, Vec<_>) = runs.iter().map(|_| oneshot::channel()).unzip();
    let queue = Arc::new(Mutex::new(runs.into_iter().zip(senders)));
    for _ in 0..receivers.len().min(*PREPARED_AT_ONCE) {
        let queue = Arc::clone(&queue);
        spawn_blocking(move || {
            for (run, sender) in iter::from_fn(|| queue.lock().next()) {
                if sender.send(run.into_iter().map(prepare).collect()).is_err() {
                    break;
                }
            }
        });
    }
    receivers
}

/// Groups messages by their flags, and the groups into commands. For duplicate UIDs, the last entry
/// wins.
fn flag_commands(flags: Vec<(Uid, Flags)>) -> Vec<Vec<(UidSet, Flags)>> {
    /// Maximum encoded size of a UID in a command.
    const UID_BYTES: usize = 10;
    let size = |(_, flags): &(Uid, Flags)| {
        let keywords = flags.keywords.iter().map(|keyword| keyword.as_str().len() + 2);
        // Counted generously, which also bounds the time that a command takes.
        4 * UID_BYTES + keywords.sum::<usize>()
    };
    let group = |run: Vec<(Uid, Flags)>| -> Vec<(UidSet, Flags)> {
        let mut sets: BTreeMap<_, (UidSet, Flags)> = BTreeMap::new();
        for (uid, flags) in run {
            let keywords: Vec<String> = flags.keywords.iter().map(Keyword::to_string).collect();
            let set = sets.entry((flags.system, keywords));
            set.or_insert((UidSet::new(), flags)).0.insert(uid);
        }
        sets.into_values().collect()
    };
    let by_uid: BTreeMap<Uid, Flags> = flags.into_iter().collect();
    let runs = split_by_size(by_uid, COMMAND_BYTES, size);
    runs.into_iter().map(group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn parser_panic_fails_only_its_message() {
        let keep = |uid| UidChoice::Keep(Uid::new(uid).unwrap());
        let message = |uid: u32| ForeignMessage {
            uid: keep(uid),
            flags: Flags::default(),
            date: None,
            content: format!("Subject: {uid}\r\n\r\n").into_bytes(),
        };
        let mut runs = prepare_in_background(vec![[1, 2, 3].map(message).into()], |message| {
            assert!(!message.content.starts_with(b"Subject: 2"), "parser bug");
            message.prepare()
        });
        let results = runs.remove(0).await.unwrap();
        let [Ok(first), Err(error), Ok(third)] = &results[..] else {
            panic!("expected an error between two messages");
        };
        assert_eq!([&first.uid, &third.uid], [&keep(1), &keep(3)]);
        assert!(error.to_string().contains("cannot parse the message"));
    }
}
