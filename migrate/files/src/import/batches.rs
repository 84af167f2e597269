//! Reads a folder on a separate thread, so that reading overlaps with the server's work.

use std::mem;

use mailrook_migrate_formats::{
    Entry, Folder, MESSAGE_BYTES_MAX, Message, Problem, SourceFolder, SpillMap,
};
use mailrook_migrate_mailbox::{BATCH_BYTES, BATCH_MESSAGES, MessageOrigin, internal_date};
use mailrook_types::Timestamp;
use tokio::sync::{mpsc, oneshot};

/// Messages that are sent together, and the problems found while reading them.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) messages: Vec<Pending>,
    pub(super) failures: Vec<Problem>,
    pub(super) warnings: Vec<Problem>,
    pub(super) deleted: u64,
    /// True for the last batch. If the channel closes before it, the reader thread has died.
    pub(super) is_last: bool,
    /// In the last batch, the reason why the rest of the folder was not read.
    pub(super) aborted: Option<Problem>,
}

/// Message that is ready to be sent.
#[derive(Clone)]
pub(super) struct Pending {
    pub(super) location: String,
    pub(super) origin: MessageOrigin,
    pub(super) message: Message,
}

/// Opens a folder, and returns its metadata and its batches. At most one batch is buffered.
pub(super) async fn read(folder: SourceFolder) -> Result<(Folder, mpsc::Receiver<Batch>), Problem> {
    let died = Problem::at(&folder.path, "internal error while opening the folder");
    let ((opened, metadata), (sender, batches)) = (oneshot::channel(), mpsc::channel(1));
    tokio::task::spawn_blocking(move || match folder.open() {
        Ok(reader) => {
            let _ = opened.send(Ok(reader.folder));
            // An error means that the import has given up this folder.
            let _ = send_batches(reader.entries, &sender);
        }
        Err(problem) => drop(opened.send(Err(problem))),
    });
    Ok((metadata.await.unwrap_or(Err(died))?, batches))
}

fn send_batches(entries: impl Iterator<Item = Entry>, sender: &mpsc::Sender<Batch>) -> Option<()> {
    let (mut batch, mut bytes, mut origins) = (Batch::default(), 0, Origins::default());
    for entry in entries {
        match entry {
            Entry::Message(location, message) if message.content.len() > MESSAGE_BYTES_MAX => {
                batch.failures.push(Problem::new(location, "the message is larger than 1 GiB"));
            }
            Entry::Message(location, mut message) => {
                let is_full = bytes + message.content.len() > BATCH_BYTES
                    || batch.messages.len() == BATCH_MESSAGES;
                if is_full && bytes > 0 {
                    sender.blocking_send(mem::take(&mut batch)).ok()?;
                    bytes = 0;
                }
                bytes += message.content.len();
                if message.date.is_none()
                    && internal_date(None, &message.content) == Timestamp::default()
                {
                    message.date = message.fallback_date;
                }
                match origins.next(&message.content) {
                    Ok(origin) => batch.messages.push(Pending { location, origin, message }),
                    Err(problem) => batch.aborted = Some(problem),
                }
            }
            Entry::Deleted => batch.deleted += 1,
            Entry::Failed(problem) => batch.failures.push(problem),
            Entry::Warning(problem) => batch.warnings.push(problem),
            Entry::Aborted(problem) => batch.aborted = Some(problem),
        }
        if batch.aborted.is_some() {
            break;
        }
    }
    batch.is_last = true;
    sender.blocking_send(batch).ok()
}

/// Identifies messages by their content, which survives a compaction, a renumbering and a change of
/// format. Identical messages are distinguished by an occurrence counter.
#[derive(Default)]
struct Origins(SpillMap<u32>);

impl Origins {
    fn next(&mut self, content: &[u8]) -> Result<MessageOrigin, Problem> {
        let digest = MessageOrigin::new(content).0;
        let count = self.0.get(&digest)?.unwrap_or(0) + 1;
        self.0.insert(&digest, count)?;
        Ok(MessageOrigin::new(&[&digest[..], &count.to_be_bytes()].concat()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batches(contents: Vec<Vec<u8>>) -> Vec<Batch> {
        let (sender, mut receiver) = mpsc::channel(10);
        let entry =
            |content| Entry::Message(String::new(), Message { content, ..Message::default() });
        send_batches(contents.into_iter().map(entry), &sender).unwrap();
        std::iter::from_fn(|| receiver.try_recv().ok()).collect()
    }

    #[test]
    fn batches_are_bounded_and_a_large_message_goes_alone() {
        let mut contents = vec![b"a".to_vec(); BATCH_MESSAGES + 1];
        contents.extend([vec![b'\n'; BATCH_BYTES], b"b".to_vec()]);
        let lengths: Vec<_> =
            batches(contents).iter().map(|of| (of.messages.len(), of.is_last)).collect();
        assert_eq!(lengths, [(BATCH_MESSAGES, false), (1, false), (1, false), (1, true)]);
    }

    #[test]
    fn identical_messages_have_distinct_origins_that_do_not_depend_on_other_messages() {
        let origins = |contents: &[u8]| -> Vec<_> {
            let batches = batches(contents.iter().map(|byte| vec![*byte]).collect());
            batches[0].messages.iter().map(|of| of.origin).collect()
        };
        let (first, second) = (origins(b"aa"), origins(b"baca"));
        assert_ne!(first[0], first[1]);
        assert_eq!(first, [second[1], second[3]]);
    }
}
