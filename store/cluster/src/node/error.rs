//! Errors from opening a node.

use std::{io, path::PathBuf};

use mailrook_types::ShardId;
use thiserror::Error;

/// Error from opening a data directory. Nothing in the directory was changed or removed. Each
/// message tells the operator what to do.
#[derive(Debug, Error)]
pub enum NodeOpenError {
    /// The operating system reported an error.
    #[error("{doing} {path}: {source}")]
    Io {
        /// The operation that failed, such as "reading".
        doing: &'static str,
        /// File or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Another process uses the directory.
    #[error(
        "{path} is in use by another process; stop that process, or use a different data directory"
    )]
    Locked {
        /// Data directory.
        path: PathBuf,
    },
    /// The directory contains files that are not Mailrook's.
    #[error(
        "{path} is neither empty nor a Mailrook data directory (it contains {found}); use an \
         empty or new directory"
    )]
    NotADataDir {
        /// Data directory.
        path: PathBuf,
        /// Name of one of the unrelated files.
        found: String,
    },
    /// The directory belongs to another node.
    #[error(
        "{path} already belongs to node {node} of cluster {cluster}; use a new directory, or \
         start that node with this directory"
    )]
    OwnedByNode {
        /// Data directory.
        path: PathBuf,
        /// Id of the cluster that the directory belongs to.
        cluster: String,
        /// Id of the node that the directory belongs to.
        node: u64,
    },
    /// A newer version wrote the directory.
    #[error(
        "{path} is in format {found}, but this version supports formats up to {known}; install \
         the newer version of Mailrook that wrote it"
    )]
    NewerFormat {
        /// Data directory.
        path: PathBuf,
        /// Format of the directory.
        found: u32,
        /// Highest format that this version reads.
        known: u32,
    },
    /// Data in the directory is damaged.
    #[error("{path} is damaged: {what}. {remedy}")]
    Damaged {
        /// Damaged file or directory.
        path: PathBuf,
        /// Description of the damage.
        what: String,
        /// Advice for the operator.
        remedy: &'static str,
    },
    /// A Raft group failed to start.
    #[error("cannot start group {shard}: {cause}")]
    Group {
        /// Shard of the group.
        shard: ShardId,
        /// Human-readable reason.
        cause: String,
    },
    /// The options are inconsistent or unsuitable for this machine.
    #[error("{0}")]
    Options(String),
}

impl NodeOpenError {
    /// True for EIO, which RocksDB reports only as text.
    pub(super) fn is_disk_error(&self) -> bool {
        self.to_string().contains("Input/output error")
    }
}
