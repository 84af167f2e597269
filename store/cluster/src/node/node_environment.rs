//! System dependencies that tests and simulations can replace.

use std::{path::Path, sync::Arc};

use super::garbage::GarbagePolicy;
use crate::{
    FreeSpaceSource,
    group::raft::{WallClock, wall_clock_ms},
    log::{FatalLogErrorHandler, RaftEngineLog, RaftEngineOptions, RaftLogError, RaftLogStore},
    state::StateStoreEngine,
};

pub(super) type LogStoreOpener = Box<
    dyn FnOnce(&Path, &RaftEngineOptions) -> Result<Arc<dyn RaftLogStore>, RaftLogError> + Send,
>;

/// Log store, state store, clock and disk space that a node uses.
pub struct NodeEnvironment {
    pub(super) log_store_opener: LogStoreOpener,
    pub(super) on_fatal: FatalLogErrorHandler,
    /// State store engine; `None` for the default.
    pub(super) table_engine: Option<Arc<dyn StateStoreEngine>>,
    /// Provider of free disk space measurements; `None` for the data directory's file system.
    pub(super) disk_space: Option<Box<dyn FreeSpaceSource>>,
    pub(super) wall_clock: WallClock,
    pub(super) log_file_bytes: Option<u64>,
    pub(super) garbage: GarbagePolicy,
    /// Write rate limit for the state stores; `None` for no limit.
    pub(super) table_bytes_per_second: Option<i64>,
}

impl Default for NodeEnvironment {
    fn default() -> NodeEnvironment {
        NodeEnvironment {
            log_store_opener: Box::new(|dir, options| {
                Ok(Arc::new(RaftEngineLog::open(dir, options)?))
            }),
            on_fatal: FatalLogErrorHandler::abort_process(),
            table_engine: None,
            disk_space: None,
            wall_clock: Arc::new(wall_clock_ms),
            log_file_bytes: None,
            garbage: GarbagePolicy::default(),
            table_bytes_per_second: None,
        }
    }
}

impl NodeEnvironment {
    /// Uses `log` as the Raft log storage.
    #[must_use]
    pub fn with_log_store(mut self, log: Arc<dyn RaftLogStore>) -> NodeEnvironment {
        self.log_store_opener = Box::new(|_, _| Ok(log));
        self
    }

    /// Stores the groups' state with `engine`.
    #[must_use]
    pub fn with_state_store_engine(mut self, engine: Arc<dyn StateStoreEngine>) -> NodeEnvironment {
        self.table_engine = Some(engine);
        self
    }

    /// Calls `call` once on a fatal log error, instead of aborting the process.
    #[must_use]
    pub fn with_fatal_log_error_handler(
        mut self,
        call: impl Fn(&RaftLogError) + Send + Sync + 'static,
    ) -> NodeEnvironment {
        self.on_fatal = FatalLogErrorHandler::from_fn(call);
        self
    }

    /// Uses `clock` as the time source, in Unix milliseconds.
    #[must_use]
    pub fn with_wall_clock(
        mut self,
        clock: impl Fn() -> i64 + Send + Sync + 'static,
    ) -> NodeEnvironment {
        self.wall_clock = Arc::new(clock);
        self
    }

    /// Uses `space` to measure the free disk space.
    #[must_use]
    pub fn with_disk_space(mut self, space: impl FreeSpaceSource) -> NodeEnvironment {
        self.disk_space = Some(Box::new(space));
        self
    }
}
