//! Receiving side of a full-file snapshot transfer, and the steps common to all inbound transfers.
//! See [`snapshot_protocol`](super::snapshot_protocol).
//!
//! Files are received into the group's `incoming` directory and named by digest, with a `.part`
//! suffix while incomplete. Once all are complete, they are placed under their real names in
//! `incoming-whole`, which is then installed.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use mailrook_kv::decode;
use mailrook_transport::NodeChannel;
use mailrook_types::NodeId;

use super::{
    raft_group::RaftGroup,
    snapshot::SnapshotSource,
    snapshot_protocol::{MissingFile, SnapshotFile, SnapshotOffer, SnapshotReply, decode_chunk},
    snapshot_sender::digest_file,
    types::{LogId, Snapshot, SnapshotMeta, Vote},
    wire::{self, WireVote},
};
use crate::{
    data_dir::sync_dir,
    disk_reserve::{self, DiskReserve},
    log::decode_membership,
    simulation::run_blocking,
    state::folder_bytes,
};

/// Timeout for the next chunk, allowing for a sender with a slow disk.
const SENDER_TIMEOUT: Duration = Duration::from_secs(60);

/// Directory of a snapshot that is being received.
struct IncomingSnapshot {
    folder: PathBuf,
    files: Vec<SnapshotFile>,
}

impl RaftGroup {
    /// Receives an offered snapshot and installs it.
    pub(crate) async fn receive_snapshot(
        &self,
        from: NodeId,
        offer: Bytes,
        mut stream: NodeChannel,
    ) {
        let transfer =
            self.unless_stopped(self.install_offered_snapshot(from, &offer, &mut stream));
        let answer = match self.run_transfer(transfer).await {
            Ok(vote) => SnapshotReply::Installed(vote),
            Err(error) => SnapshotReply::Failed(error.to_string()),
        };
        // A send error means that the sender has disconnected. It will offer the snapshot again.
        let _ = stream.outgoing.send(wire::encode_response(&answer)).await;
    }

    /// Runs a transfer and records its outcome. Concurrent transfers are refused.
    pub(super) async fn run_transfer(
        &self,
        transfer: impl Future<Output = io::Result<WireVote>>,
    ) -> io::Result<WireVote> {
        let Ok(mut behind_at) = self.receiving.try_lock() else {
            return Err(io::Error::other("another snapshot transfer is in progress"));
        };
        // A suspended store is no base for a transfer, so the restart would wait for a second full copy.
        if self.state.is_rebuilt() {
            return Err(io::Error::other("the replica is restarting"));
        }
        *behind_at = Some(self.position());
        let received = transfer.await;
        *behind_at = Some(self.position());
        (self.catch_up).end(received.as_ref().err().map(io::Error::to_string));
        match &received {
            Ok(_) => {}
            // A full disk has already been logged.
            Err(error) if disk_reserve::is_disk_full(error.kind()) => {
                tracing::debug!(shard = %self.shard(), %error, "not enough disk space for a snapshot");
            }
            Err(error) => {
                tracing::warn!(shard = %self.shard(), %error, "cannot install a snapshot");
            }
        }
        received
    }

    /// Runs `work` until it completes or the replica stops.
    pub(super) async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        tokio::select! {
            biased;
            _ = self.replica_state.wait_until(|_| false) => Err(io::Error::other("the replica is stopped")),
            done = work => done,
        }
    }

    async fn install_offered_snapshot(
        &self,
        from: NodeId,
        offer: &[u8],
        stream: &mut NodeChannel,
    ) -> io::Result<WireVote> {
        let offer: SnapshotOffer = decode(offer).map_err(io::Error::other)?;
        self.check_offer(from, &offer).await?;
        check_names(&offer.files)?;
        let state = Arc::clone(&self.state);
        let (replaced_bytes, current) = run_blocking(move || {
            let current = state.current_folder()?;
            Ok::<_, io::Error>((folder_bytes(&current)?, current))
        })
        .await??;
        let mut space = SnapshotSpace {
            reserve: Arc::clone(&self.reserve),
            replaced_bytes,
            snapshot_bytes: offer.files.iter().map(|info| info.len).sum(),
            remaining_bytes: 0,
        };
        space.check()?;
        let incoming =
            IncomingSnapshot { folder: self.state.incoming_folder(), files: offer.files.clone() };
        let (incoming, missing) = run_blocking(move || {
            let missing = incoming.list_missing_files(&current)?;
            Ok::<_, io::Error>((incoming, missing))
        })
        .await??;
        let remaining = |missing: &MissingFile| {
            let info = &incoming.files[missing.file as usize];
            info.len.saturating_sub(missing.offset)
        };
        space.remaining_bytes = missing.iter().map(remaining).sum();
        space.check()?;
        self.catch_up.begin(0, space.remaining_bytes);
        let answer = wire::encode_response(&SnapshotReply::Missing(missing.clone()));
        let gone = |_| io::Error::other("the sender disconnected");
        stream.outgoing.send(answer).await.map_err(gone)?;
        for MissingFile { file, offset } in missing {
            // The index was derived from this same list, so it is in bounds.
            let info = incoming.files[file as usize].clone();
            let wanted = MissingFile { file, offset };
            receive_file(self, &incoming, wanted, &info, &mut space, stream).await?;
        }
        let complete = self.state.complete_snapshot_folder();
        let folder = run_blocking(move || incoming.assemble_snapshot(complete)).await??;
        self.install_folder(from, &offer, folder).await
    }

    /// Installs the received state in `folder`, and returns this replica's vote.
    pub(super) async fn install_folder(
        &self,
        from: NodeId,
        offer: &SnapshotOffer,
        folder: PathBuf,
    ) -> io::Result<WireVote> {
        // Validate the offer again, because the replica's state may have changed during the
        // transfer.
        let meta = self.check_offer(from, offer).await?;
        let snapshot = Snapshot { meta, snapshot: SnapshotSource::Folder(folder) };
        let installed = self
            .raft
            .install_full_snapshot(offer.vote.into(), snapshot)
            .await
            .map_err(io::Error::other)?;
        Ok((&installed.vote).into())
    }

    /// Validates the offer and returns the snapshot's metadata. An invalid snapshot would be fatal
    /// to openraft.
    pub(super) async fn check_offer(
        &self,
        from: NodeId,
        offer: &SnapshotOffer,
    ) -> io::Result<SnapshotMeta> {
        self.check_sender(from, offer.vote, true).map_err(io::Error::other)?;
        let last = LogId::from(offer.last);
        let membership = decode_membership(&offer.membership)?;
        if last.leader_id > Vote::from(offer.vote).leader_id {
            return Err(io::Error::other(
                "invalid snapshot: its last entry is from a later leader than the sender",
            ));
        }
        if *membership.log_id() > Some(last) {
            return Err(io::Error::other(
                "invalid snapshot: its membership is newer than its last entry",
            ));
        }
        let committed = self.raft.with_raft_state(|state| state.local_committed().copied());
        let committed = committed.await.map_err(io::Error::other)?;
        match committed.filter(|committed| last > *committed && last.index <= committed.index) {
            None => Ok(SnapshotMeta { last_log_id: Some(last), last_membership: membership }),
            Some(committed) => Err(io::Error::other(format!(
                "stale snapshot: it ends at {last}, but this replica has committed {committed}"
            ))),
        }
    }
}

/// Receives the missing part of a file.
async fn receive_file(
    group: &RaftGroup,
    incoming: &IncomingSnapshot,
    MissingFile { file, offset }: MissingFile,
    info: &SnapshotFile,
    space: &mut SnapshotSpace,
    stream: &mut NodeChannel,
) -> io::Result<()> {
    let partial = incoming.partial_path(info);
    let path = partial.clone();
    let mut writer =
        run_blocking(move || OpenOptions::new().create(true).append(true).open(path)).await??;
    let mut remaining = info.len.saturating_sub(offset);
    while remaining > 0 {
        let item = tokio::time::timeout(SENDER_TIMEOUT, stream.incoming.recv())
            .await
            .map_err(|_| io::Error::other("timed out waiting for the sender"))?
            .ok_or_else(|| io::Error::other("connection lost"))?;
        let bytes = match decode_chunk(item) {
            Some((chunk_file, bytes))
                if chunk_file == file && bytes.len() as u64 <= remaining && !bytes.is_empty() =>
            {
                bytes
            }
            _ => return Err(io::Error::other("unexpected snapshot chunk")),
        };
        space.check()?;
        group.catch_up.advance(0, bytes.len());
        group.catch_up_traffic.pace_received(bytes.len()).await;
        remaining -= bytes.len() as u64;
        space.remaining_bytes = space.remaining_bytes.saturating_sub(bytes.len() as u64);
        writer = run_blocking(move || {
            writer.write_all(&bytes)?;
            Ok::<File, io::Error>(writer)
        })
        .await??;
    }
    let (info, complete) = (info.clone(), incoming.complete_path(info));
    run_blocking(move || {
        writer.sync_all()?;
        drop(writer);
        verify_file(&partial, &complete, &info)
    })
    .await?
}

/// Disk space that a snapshot needs, and the size of the state that it replaces.
struct SnapshotSpace {
    reserve: Arc<DiskReserve>,
    replaced_bytes: u64,
    snapshot_bytes: u64,
    /// Bytes still to be received.
    remaining_bytes: u64,
}

impl SnapshotSpace {
    fn check(&self) -> io::Result<()> {
        let checked = self.reserve.check_snapshot(
            self.replaced_bytes,
            self.snapshot_bytes,
            self.remaining_bytes,
        );
        checked.map_err(|error| io::Error::new(io::ErrorKind::StorageFull, error))
    }
}

/// Verifies a received file against the offer, and marks it as complete.
fn verify_file(partial: &Path, complete: &Path, info: &SnapshotFile) -> io::Result<()> {
    if digest_file(partial)? != (info.len, info.digest) {
        // Delete the corrupt file, because resuming it would not fix it.
        fs::remove_file(partial)?;
        return Err(io::Error::other(format!("{} was corrupted in transit", info.name)));
    }
    fs::rename(partial, complete)
}

/// Checks that the names are plausible RocksDB file names: no directories and no hidden files. The
/// message size limit bounds their number.
fn check_names(files: &[SnapshotFile]) -> io::Result<()> {
    let is_plain = |name: &str| {
        !name.is_empty()
            && name.len() <= 64
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
            && !name.starts_with('.')
    };
    let mut names = std::collections::BTreeSet::new();
    let are_valid = files.iter().all(|file| is_plain(&file.name) && names.insert(&file.name));
    if are_valid { Ok(()) } else { Err(io::Error::other("invalid file list in the snapshot")) }
}

impl IncomingSnapshot {
    fn complete_path(&self, info: &SnapshotFile) -> PathBuf {
        self.folder.join(hex::encode(info.digest))
    }

    fn partial_path(&self, info: &SnapshotFile) -> PathBuf {
        self.folder.join(format!("{}.part", hex::encode(info.digest)))
    }

    /// Prepares the directory, deletes files that this offer does not need, and returns the files
    /// that are missing.
    fn list_missing_files(&self, current: &Path) -> io::Result<Vec<MissingFile>> {
        fs::create_dir_all(&self.folder)?;
        let wanted: BTreeMap<String, &SnapshotFile> =
            (self.files.iter()).map(|info| (hex::encode(info.digest), info)).collect();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if !wanted.contains_key(name.trim_end_matches(".part")) {
                fs::remove_file(entry.path())?;
            }
        }
        let mut missing: Vec<MissingFile> = Vec::new();
        let mut seen = std::collections::BTreeSet::new();
        for (file, info) in (0..).zip(&self.files) {
            // Files with the same content are sent once.
            if !seen.insert(info.digest)
                || self.complete_path(info).exists()
                || self.reuse_local_file(current, info)?
            {
                continue;
            }
            let partial = fs::metadata(self.partial_path(info)).map_or(0, |partial| partial.len());
            let offset = if partial <= info.len { partial } else { 0 };
            if offset == 0 && partial > 0 {
                fs::remove_file(self.partial_path(info))?;
            }
            missing.push(MissingFile { file, offset });
        }
        Ok(missing)
    }

    /// Reuses a file from the current state if it has the same contents. SST files are immutable.
    fn reuse_local_file(&self, current: &Path, info: &SnapshotFile) -> io::Result<bool> {
        let local_file = current.join(&info.name);
        let same_len =
            fs::metadata(&local_file).is_ok_and(|local_file| local_file.len() == info.len);
        let is_table = info.name.ends_with(".sst") || info.name.ends_with(".blob");
        if !is_table || !same_len {
            return Ok(false);
        }
        match self.link_if_same(&local_file, info) {
            // A compaction has removed the file in the meantime.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            linked => linked,
        }
    }

    fn link_if_same(&self, local_file: &Path, info: &SnapshotFile) -> io::Result<bool> {
        let same = digest_file(local_file)?.1 == info.digest;
        if same {
            fs::hard_link(local_file, self.complete_path(info))?;
        }
        Ok(same)
    }

    /// Hard-links the files into a new directory under their real names.
    fn assemble_snapshot(&self, folder: PathBuf) -> io::Result<PathBuf> {
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir(&folder)?;
        for info in &self.files {
            fs::hard_link(self.complete_path(info), folder.join(&info.name))?;
        }
        sync_dir(&folder)?;
        fs::remove_dir_all(&self.folder)?;
        Ok(folder)
    }
}

#[cfg(test)]
mod tests {
    use super::{SnapshotFile, check_names};

    #[test]
    fn snapshot_may_have_any_number_of_files() {
        let file = |name| SnapshotFile { name, len: 1, digest: [0; 32] };
        let names = (0..66_000).map(|number| format!("{number:06}.blob"));
        check_names(&names.map(file).collect::<Vec<_>>()).unwrap();
        check_names(&[file("../current".to_owned())]).unwrap_err();
    }
}
