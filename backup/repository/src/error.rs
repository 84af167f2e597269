//! Repository errors, worded for the administrator who has to act on them.

use mailrook_kv::KvError;
use thiserror::Error;

use crate::{KeyError, NearestRecoveryPoints};

/// Failure to write or read a backup. Each message suggests a remedy.
#[derive(Clone, Debug, Error)]
pub enum BackupError {
    /// The repository location is invalid.
    #[error("{0}")]
    Target(String),
    /// There is no backup repository at the given location.
    #[error(
        "{target} holds no backups: its file \"format\" is missing. {}; to start a new repository there, \
         run `mailrook backup create --to {target} --init`",
        place_advice(.target)
    )]
    NoRepository {
        /// Repository location.
        target: String,
    },
    /// The repository location belongs to another cluster, or contains unrelated data.
    #[error("{target} cannot be used: {reason}")]
    Foreign {
        /// Repository location.
        target: String,
        /// Cause and suggested remedy.
        reason: String,
    },
    /// The repository holds a history that the cluster has abandoned.
    #[error(
        "{target} holds changes that the server lost when its data was rolled back, so new mail \
         is not backed up there. If it is backup.to, see `mailrook status`: backups usually resume \
         within a minute. Otherwise keep it for the lost mail, and pass a new directory or prefix to --to"
    )]
    Diverged {
        /// Repository location.
        target: String,
    },
    /// The repository was created by a newer version.
    #[error(
        "{target} contains backups in format {found}, but this version only reads formats up to \
         {known}: install a newer Mailrook"
    )]
    TooNew {
        /// Repository location.
        target: String,
        /// Format version of the repository.
        found: u32,
        /// Newest format version that this build supports.
        known: u32,
    },
    /// The secret key does not match the repository.
    #[error(
        "this key cannot decrypt the backups in {target}: they are encrypted for the key with the \
         fingerprint {wanted}, but this key has {found}"
    )]
    WrongKey {
        /// Repository location.
        target: String,
        /// Fingerprints of the keys that can decrypt the repository.
        wanted: String,
        /// Fingerprint of the key that was given.
        found: String,
    },
    /// Part of the repository is encrypted for another key, because of a key rotation.
    #[error(
        "{name} in {target} is encrypted for the key with the fingerprint {wanted}, but this key \
         has {found}: use the matching key, or a file with both keys"
    )]
    OtherKey {
        /// Repository location.
        target: String,
        /// File name within the repository.
        name: String,
        /// Fingerprints of the repository's other keys.
        wanted: String,
        /// Fingerprint of the key that was given.
        found: String,
    },
    /// A key cannot be parsed or generated.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The backup storage has no space left.
    #[error(
        "there is no space left in {target}: free some space, use a larger disk, or keep fewer backups"
    )]
    Full {
        /// Repository location.
        target: String,
    },
    /// The backup storage refused a request, for example because of credentials, permissions or
    /// clock skew.
    #[error("{target} refused the request: {reason}")]
    Refused {
        /// Repository location.
        target: String,
        /// Cause and suggested remedy.
        reason: String,
    },
    /// The backup storage is unreachable, even after retries.
    #[error("{target} cannot be reached: {reason}")]
    Unreachable {
        /// Repository location.
        target: String,
        /// Error of the last attempt to reach the backup storage.
        reason: String,
    },
    /// An expected file or object is missing.
    #[error("{name} is missing in {target}")]
    Missing {
        /// Repository location.
        target: String,
        /// Name of the file or object within the repository.
        name: String,
    },
    /// A file or object was modified, truncated or forged.
    #[error("{name} in {target} is damaged: {reason}")]
    Damaged {
        /// Repository location.
        target: String,
        /// Name of the file or object within the repository.
        name: String,
        /// Description of the damage.
        reason: String,
    },
    /// A snapshot is missing or unreadable, so pruning cannot determine which packs it needs.
    #[error(
        "{cause}. Nothing is pruned until this snapshot is intact again. To abandon the snapshot, \
         delete its file if it exists, then run `mailrook backup verify` and `mailrook backup \
         create` or, on a full disk, `mailrook backup prune`"
    )]
    PruneBlocked {
        /// Error from reading the snapshot.
        cause: Box<BackupError>,
    },
    /// No backup has the requested name, or none precedes the requested time.
    #[error("{0}")]
    NoSnapshot(String),
    /// Raft log entries are missing between a snapshot and the requested time.
    #[error(
        "the backup does not cover that time: {} (never archived, or lost from the repository). \
         {nearest}",
        crate::verify::gap_text(*.group, (*.first, *.last))
    )]
    LogGap {
        /// Raft group number.
        group: u32,
        /// First missing entry.
        first: u64,
        /// Last missing entry.
        last: u64,
        /// Nearest points in time that can be restored instead.
        nearest: NearestRecoveryPoints,
    },
    /// Raft log entries written before the requested time carry later timestamps, because a clock
    /// ran ahead.
    #[error(
        "changes to shard {group} before that time have wrong timestamps because a clock was \
         wrong: restore without --at, to a time before the clock was wrong, or to a time after \
         the next backup (`mailrook backup list`)"
    )]
    MisdatedLog {
        /// Raft group number.
        group: u32,
    },
    /// A pack of the backup was removed, or found damaged, while the backup ran.
    #[error(
        "parts of the backup were removed or found damaged while it was running: run the backup again"
    )]
    TooSlow,
    /// A local temporary file cannot be written or read. The repository is not affected.
    #[error(
        "cannot keep the index of backup objects in a temporary file ({0}): check this machine's \
         disk and its free space, or set TMPDIR to a directory on another disk"
    )]
    Scratch(String),
    /// Records were added out of order, which is a bug.
    #[error("a record of group {group} is out of order: this is a bug in Mailrook")]
    Unordered {
        /// Raft group number.
        group: u32,
    },
    /// Reading the store being backed up failed.
    #[error(transparent)]
    Store(#[from] KvError),
}

/// Troubleshooting hint for a location that contains no backup repository.
fn place_advice(target: &str) -> &'static str {
    match target.starts_with("s3://") {
        true => "Check the bucket and the prefix",
        false => "Check the path, and if it is on a separate disk or network share, mount it",
    }
}

impl BackupError {
    /// Adapts the error for a read-only command by dropping the advice to create a new repository.
    pub(crate) fn for_reader(self) -> BackupError {
        match self {
            BackupError::NoRepository { target } => BackupError::Target(format!(
                "{target} holds no backups: its file \"format\" is missing. {}",
                place_advice(&target)
            )),
            other => other,
        }
    }

    /// True if a repository file is missing or damaged, as opposed to unreachable.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, BackupError::Missing { .. } | BackupError::Damaged { .. })
    }
}
