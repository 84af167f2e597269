//! Worker threads that encrypt and upload packs, so that reading the tables is not blocked.

use std::{sync::Arc, thread};

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender};

use crate::{
    BackupError,
    pack::{PackBuilder, PackId, PackIndex},
    writer::WriterState,
};

/// Number of concurrent pack uploads. Each uses [`crate::pack::PACK_BYTES`] of memory, as does the
/// pack that each group is filling.
const UPLOADS: usize = 4;

/// A full pack, and the channel for its upload result.
pub(crate) struct UploadJob {
    pub(crate) writer: Arc<WriterState>,
    pub(crate) pack: PackBuilder,
    pub(crate) done: Sender<Result<(PackId, PackIndex), BackupError>>,
}

/// Starts the worker threads. They exit when all senders are dropped.
pub(crate) fn start() -> Sender<UploadJob> {
    let (sender, jobs) = crossbeam_channel::bounded::<UploadJob>(0);
    for _ in 0..UPLOADS {
        let jobs: Receiver<UploadJob> = jobs.clone();
        thread::spawn(move || {
            for job in jobs {
                let stored = store(&job.writer, job.pack);
                if let Some(after_upload) = job.writer.after_upload.get() {
                    after_upload();
                }
                // The receiver may be gone if another upload failed.
                let _ = job.done.send(stored);
            }
        });
    }
    sender
}

/// Uploads a pack, and then its index. A pack without an index is ignored.
fn store(writer: &WriterState, pack: PackBuilder) -> Result<(PackId, PackIndex), BackupError> {
    let (id, file, index) = pack.seal();
    let file = Bytes::from(file);
    writer.repository.storage.write(&id.file(), file.clone())?;
    writer.buffers.give_back(file);
    let signed = writer.sign(&id.index_file(), index.encode());
    let copy = writer.repository.cache.get().map(|_| signed.clone());
    writer
        .repository
        .storage
        .write(&id.index_file(), signed.into())?;
    if let Some((cache, copy)) = writer.repository.cache.get().zip(copy) {
        cache.write(id, &copy);
    }
    let mut known = writer.known.write();
    known.add(id, &index)?;
    known.compact()?;
    Ok((id, index))
}
