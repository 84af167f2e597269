//! Background task that stores a node's trace events and audit entries.

use std::{sync::Arc, time::Duration};

use mailrook_store_api::{AccountDirectory, SharedTables};
use mailrook_supervisor::supervise;
use tokio::{
    sync::{Mutex, oneshot},
    task::JoinSet,
    time::timeout,
};
use tracing::{error, warn};

use crate::{AuditLog, Tracer, writer::TraceWriter};

/// Timeout for the last writes at shutdown, long enough for a leader election.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// Running task. Dropping it loses what is not stored yet.
pub struct Recorder {
    tracer: Tracer,
    audit: AuditLog,
    stop: oneshot::Sender<()>,
    task: JoinSet<()>,
}

impl Recorder {
    /// Starts the task for the node with this name.
    pub fn start(
        node: &str,
        tables: Arc<dyn SharedTables>,
        directory: Arc<dyn AccountDirectory>,
    ) -> Recorder {
        let (tracer, audit) = (Tracer::default(), AuditLog::new(node));
        // The writer reads the setting before it stores the first event.
        tracer.set_enabled(true);
        let writer =
            TraceWriter::new(tracer.clone(), node.to_owned(), Arc::clone(&tables), directory);
        let (stop, stopped) = oneshot::channel();
        let (mut task, log) = (JoinSet::new(), audit.clone());
        task.spawn(async move {
            let writer = Mutex::new(writer);
            let write_events = || async { writer.lock().await.run().await };
            tokio::select! {
                () = supervise("trace-writer", write_events) => {}
                () = supervise("audit-writer", || log.run(&*tables)) => {}
                _ = stopped => {}
            }
            let mut writer = writer.into_inner();
            let (traced, audited) = tokio::join!(
                timeout(LAST_WRITE_TIMEOUT, writer.finish()),
                timeout(LAST_WRITE_TIMEOUT, log.write(&*tables)),
            );
            if !matches!(traced, Ok(Ok(()))) {
                warn!("dropped the remaining trace events at shutdown: the store is unavailable");
            }
            if !matches!(audited, Ok(Ok(()))) {
                let entries = log.unwritten();
                warn!(
                    entries,
                    "store unavailable at shutdown: the last audit entries are only in this log"
                );
            }
        });
        Recorder { tracer, audit, stop, task }
    }

    /// Handle for recording trace events.
    pub fn tracer(&self) -> Tracer {
        self.tracer.clone()
    }

    /// Handle for recording audit entries.
    pub fn audit_log(&self) -> AuditLog {
        self.audit.clone()
    }

    /// Stores what is buffered, and ends the task.
    pub async fn stop(mut self) {
        drop(self.stop);
        if let Some(Err(error)) = self.task.join_next().await {
            error!(%error, "the task that stores traces and audit entries failed");
        }
    }
}
