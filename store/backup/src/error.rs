//! Errors of the repository, in the words of the administrator who has to act on them.

use mailrook_kv::KvError;
use thiserror::Error;

use crate::{KeyError, NearestMoments};

/// A backup, or reading one, failed. Each text says what to do.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The target's name cannot be right.
    #[error("{0}")]
    Target(String),
    /// There is no repository at the target.
    #[error(
        "{target} holds no backups: its file \"format\" is missing. {}; to start a new repository there, \
         run `mailrook backup create --to {target} --init`",
        place_advice(.target)
    )]
    NoRepository {
        /// The target.
        target: String,
    },
    /// The repository belongs to another cluster, or is in use for something else.
    #[error("{target} cannot be used: {reason}")]
    Foreign {
        /// The target.
        target: String,
        /// The reason, and what to do.
        reason: String,
    },
    /// A newer program made the repository.
    #[error(
        "{target} has backups of format {found}, and this program reads up to {known}: install a \
         newer Mailrook"
    )]
    TooNew {
        /// The target.
        target: String,
        /// Its format.
        found: u32,
        /// The newest format of this program.
        known: u32,
    },
    /// The secret key does not fit.
    #[error(
        "this key does not open the backups in {target}: they are for the key with the fingerprint \
         {wanted}, and this one has {found}"
    )]
    WrongKey {
        /// The target.
        target: String,
        /// Fingerprints of the keys that would do.
        wanted: String,
        /// Fingerprint of the key that was given.
        found: String,
    },
    /// A part of the repository was written after, or before, a change of keys.
    #[error(
        "{name} in {target} is encrypted for the key with the fingerprint {wanted}, and this one has \
         {found}: use that key, or a file with both"
    )]
    OtherKey {
        /// The target.
        target: String,
        /// Name of the file in it.
        name: String,
        /// Fingerprints of the repository's other keys.
        wanted: String,
        /// Fingerprint of the key that was given.
        found: String,
    },
    /// A key cannot be read or made.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The target has no space left.
    #[error(
        "there is no space left in {target}: free some, use a larger one, or keep fewer backups"
    )]
    Full {
        /// The target.
        target: String,
    },
    /// The target refuses: credentials, permissions, a clock that is off.
    #[error("{target} refuses: {reason}")]
    Refused {
        /// The target.
        target: String,
        /// The reason, and what to do.
        reason: String,
    },
    /// The target cannot be reached, also after retries.
    #[error("{target} cannot be reached: {reason}")]
    Unreachable {
        /// The target.
        target: String,
        /// The last failure.
        reason: String,
    },
    /// Something that was there is missing.
    #[error("{name} is missing in {target}")]
    Missing {
        /// The target.
        target: String,
        /// Name of the file or object in it.
        name: String,
    },
    /// Something was changed, cut short or forged.
    #[error("{name} in {target} is damaged: {reason}")]
    Damaged {
        /// The target.
        target: String,
        /// Name of the file or object in it.
        name: String,
        /// Sign of the damage.
        reason: String,
    },
    /// A snapshot is missing or unreadable, so that a prune cannot tell which packs it needs.
    #[error(
        "{cause}. Nothing is pruned until it is intact again. To give it up, delete its file if there is one, \
         then run `mailrook backup verify` and `mailrook backup create`, which needs free space"
    )]
    PruneBlocked {
        /// The snapshot's error.
        cause: Box<BackupError>,
    },
    /// No backup has this name, or none is old enough.
    #[error("{0}")]
    NoSnapshot(String),
    /// Entries of the log are missing between a backup and the wanted time.
    #[error(
        "the backup lacks what happened then: entries {first} to {last} of the log of group {group} are missing \
         (never archived, or their files were lost). \
         {nearest}"
    )]
    LogGap {
        /// The group.
        group: u32,
        /// First missing entry.
        first: u64,
        /// Last missing entry.
        last: u64,
        /// Moments that can be restored instead.
        nearest: NearestMoments,
    },
    /// A pack of the backup was removed, or found damaged, while the backup ran.
    #[error("parts of the backup were removed or found damaged while it ran: run it again")]
    TooSlow,
    /// Records came in the wrong order: a mistake in this program.
    #[error("a record of group {group} came out of order: this is a mistake in Mailrook")]
    Unordered {
        /// The group.
        group: u32,
    },
    /// The store that is backed up failed.
    #[error(transparent)]
    Store(#[from] KvError),
}

/// Likely reasons for a place without a repository.
fn place_advice(target: &str) -> &'static str {
    match target.starts_with("s3://") {
        true => "Check the bucket and the prefix",
        false => "Check the path, and if it is on a disk or a share, mount it",
    }
}

impl BackupError {
    /// The error as a reader gets it, whom a new repository does not help.
    pub(crate) fn for_reader(self) -> BackupError {
        match self {
            BackupError::NoRepository { target } => BackupError::Target(format!(
                "{target} holds no backups: its file \"format\" is missing. {}",
                place_advice(&target)
            )),
            other => other,
        }
    }

    /// True if a file of the repository is missing or damaged, as opposed to out of reach.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(
            self,
            BackupError::Missing { .. } | BackupError::Damaged { .. }
        )
    }
}
