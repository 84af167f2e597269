//! Worker threads that encrypt and upload packs, so that reading the tables is not blocked.

use std::{sync::Arc, thread};

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender};
use mailrook_budget::sizing::MemoryShare;

use crate::{
    BackupError,
    known::SMALL_PART,
    pack::{PACK_BYTES, PackBuilder, PackId, PackIndex},
    writer::WriterState,
};

/// Maximum number of concurrent pack uploads.
const UPLOADS_MAX: usize = 4;

/// Number of packs being filled: one for each group that a node backs up concurrently.
const FILLING: usize = 2;

/// Size and number of the packs in memory.
pub(crate) struct PackLimits {
    /// Size at which a pack is uploaded.
    pub(crate) bytes: usize,
    uploads: usize,
}

impl PackLimits {
    pub(crate) fn current() -> PackLimits {
        PackLimits::within(MemoryShare::BackupPacks.as_usize())
    }

    fn within(memory: usize) -> PackLimits {
        // Every backup would rewrite smaller packs in order to merge them.
        let bytes_min = PACK_BYTES / SMALL_PART as usize;
        let bytes = (memory / (UPLOADS_MAX + FILLING)).clamp(bytes_min, PACK_BYTES);
        let uploads = (memory / bytes).saturating_sub(FILLING).clamp(1, UPLOADS_MAX);
        PackLimits { bytes, uploads }
    }
}

/// A full pack, and the channel for its upload result.
pub(crate) struct UploadJob {
    pub(crate) writer: Arc<WriterState>,
    pub(crate) pack: PackBuilder,
    pub(crate) done: Sender<Result<(PackId, PackIndex), BackupError>>,
}

/// Starts the worker threads. They exit when all senders are dropped.
pub(crate) fn start() -> Sender<UploadJob> {
    let (sender, jobs) = crossbeam_channel::bounded::<UploadJob>(0);
    for _ in 0..PackLimits::current().uploads {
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
    let signed = Bytes::from(writer.sign(&id.index_file(), index.encode()));
    for name in id.index_files() {
        writer.repository.storage.write(&name, signed.clone())?;
    }
    if let Some(cache) = writer.repository.cache.get() {
        cache.write(id, &signed);
    }
    let mut known = writer.known.write();
    known.add(id, &index, false)?;
    known.compact()?;
    Ok((id, index))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packs_fit_their_share_of_memory() {
        for budget in (0..200).map(|step| step << 26) {
            let memory = MemoryShare::BackupPacks.of(budget) as usize;
            let limits = PackLimits::within(memory);
            assert!((limits.uploads + FILLING) * limits.bytes <= memory, "{budget}");
        }
        assert_eq!(PackLimits::current().bytes, PACK_BYTES);
    }
}
