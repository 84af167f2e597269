//! Requests between nodes about backups, as JSON beside those about sessions. Older programs refuse them by their name;
//! so changes may only add.

use std::{sync::Arc, time::Duration};

use mailrook_admin_api::{BackupRun, BackupStatus};
use mailrook_control::{PeerCallError, call_peer};
use mailrook_transport::ClusterNetwork;
use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

use super::{
    order::BackupOrder,
    worker::{ArchivedLog, GroupProgress},
};

/// Time for an answer from memory.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Time to archive a part of a log at a slow target.
const ARCHIVE_MAX: Duration = Duration::from_secs(300);

/// Request to the node that does a part of the work, or has all of it in hand.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "ask")]
pub enum BackupQuestion {
    /// Backs up its replica of a group, or says how far that is.
    #[serde(rename = "backup-group")]
    Group {
        order: Box<BackupOrder>,
        run: String,
        shard: u32,
    },
    /// Archives the log of a group.
    #[serde(rename = "backup-log")]
    Log {
        order: Box<BackupOrder>,
        shard: u32,
        after: Option<u64>,
        until: u64,
    },
    /// Forgets a snapshot.
    #[serde(rename = "backup-end")]
    End { run: String },
    /// Begins a snapshot at the configured place.
    #[serde(rename = "backup-start")]
    Start {
        /// True to create a repository if the place has lost its own.
        #[serde(default)]
        init: bool,
    },
    /// Shows a snapshot that was begun there.
    #[serde(rename = "backup-run")]
    Run { id: String },
    /// Shows how backups fare.
    #[serde(rename = "backup-status")]
    Status {
        /// True to answer without a probe of the place.
        #[serde(default)]
        cached: bool,
    },
}

/// Answer to a [`BackupQuestion`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "answer", content = "value", rename_all = "kebab-case")]
pub enum BackupAnswer {
    Group(GroupProgress),
    Log(ArchivedLog),
    Done,
    /// `None` if the node does not know it.
    Run(Option<Box<BackupRun>>),
    Status(Option<Box<BackupStatus>>),
}

impl BackupQuestion {
    /// Request to back up a group.
    pub fn group(order: &BackupOrder, run: &str, shard: ShardId) -> BackupQuestion {
        BackupQuestion::Group {
            order: Box::new(order.clone()),
            run: run.to_owned(),
            shard: shard.0,
        }
    }

    fn deadline(&self) -> Duration {
        match self {
            BackupQuestion::Log { .. } => ARCHIVE_MAX,
            _ => ANSWER_MAX,
        }
    }
}

/// Asks another node.
///
/// # Errors
/// The problem, in words for an administrator.
pub async fn ask(
    network: &Arc<dyn ClusterNetwork>,
    node: NodeId,
    question: &BackupQuestion,
) -> Result<BackupAnswer, String> {
    let request = serde_json::to_vec(question).map_err(|error| error.to_string())?;
    let answer = call_peer(network, node, request, question.deadline()).await;
    let answer = answer.map_err(|error| match error {
        PeerCallError::Refused(text) if text.starts_with("unknown variant") => {
            PeerCallError::UnsupportedRequest.to_string()
        }
        error => error.to_string(),
    })?;
    serde_json::from_slice(&answer).map_err(|error| error.to_string())
}
