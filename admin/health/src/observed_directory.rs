//! Tracks the reachability of the cluster's directory by observing regular requests.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt;
use mailrook_store_api::{
    AccountDirectory, StoreError, StoreFuture,
    meta::{MetaAnswer, MetaCommand, MetaQuery, MetaReply},
};
use parking_lot::Mutex;

/// Time without a response after which a node counts as partitioned. A failover after a silent
/// partition has completed by then.
const REACHED_WITHIN: Duration = Duration::from_secs(5);

/// Directory wrapper that records the time of the last response. The controller queries it once a
/// second even on an idle node, so no extra probes are needed.
pub struct ObservedDirectory {
    directory: Arc<dyn AccountDirectory>,
    last: Mutex<LastAnswer>,
}

struct LastAnswer {
    answer: Instant,
    /// Error of a request that failed after the directory's last response.
    error: Option<String>,
}

impl ObservedDirectory {
    /// Wraps a directory that has just responded.
    pub fn new(directory: Arc<dyn AccountDirectory>) -> Arc<ObservedDirectory> {
        let last = LastAnswer { answer: Instant::now(), error: None };
        Arc::new(ObservedDirectory { directory, last: Mutex::new(last) })
    }

    /// Time since the last response.
    pub fn silent_for(&self) -> Duration {
        self.last.lock().answer.elapsed()
    }

    /// Reason why the directory is unreachable; `None` if it responds.
    pub fn trouble(&self) -> Option<String> {
        let last = self.last.lock();
        let waited = last.answer.elapsed();
        if waited <= REACHED_WITHIN {
            return None;
        }
        let seconds = waited.as_secs();
        let text = format!("the cluster's directory has not responded for {seconds} s");
        Some(match &last.error {
            Some(error) => format!("{text}: {error}"),
            None => text,
        })
    }

    async fn note<T>(&self, call: StoreFuture<'_, T>) -> Result<T, StoreError> {
        let answer = call.await;
        let mut last = self.last.lock();
        if let Err(StoreError::Unavailable(why)) = &answer {
            last.error = Some(why.clone());
        } else {
            *last = LastAnswer { answer: Instant::now(), error: None };
        }
        answer
    }
}

impl AccountDirectory for ObservedDirectory {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        self.note(self.directory.command(command)).boxed()
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        self.note(self.directory.query(query)).boxed()
    }

    fn ping(&self) -> StoreFuture<'_, ()> {
        self.note(self.directory.ping()).boxed()
    }

    fn homes_revision(&self) -> Option<u64> {
        self.directory.homes_revision()
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    /// Answers once, and then not within any timeout.
    struct Cut(MemoryCluster, Mutex<bool>);

    impl AccountDirectory for Cut {
        fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
            self.0.command(command)
        }

        fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
            match std::mem::replace(&mut *self.1.lock(), true) {
                false => self.0.query(query),
                true => {
                    async { Err(StoreError::Unavailable("nobody is there".to_owned())) }.boxed()
                }
            }
        }
    }

    #[tokio::test]
    async fn silence_shows() {
        let cut = Arc::new(Cut(MemoryCluster::new(), Mutex::new(false)));
        let reached = ObservedDirectory::new(Arc::clone(&cut) as _);
        let wait = |seconds| reached.last.lock().answer -= Duration::from_secs(seconds);
        wait(4);
        reached.query(MetaQuery::Shards).await.unwrap();
        wait(4);
        assert_eq!(reached.trouble(), None);
        // A call under way may last longer than clients should wait.
        wait(2);
        let text = "the cluster's directory has not responded for 6 s".to_owned();
        assert_eq!(reached.trouble(), Some(text.clone()));
        reached.query(MetaQuery::Shards).await.unwrap_err();
        assert_eq!(reached.trouble(), Some(text + ": nobody is there"));
        *cut.1.lock() = false;
        reached.query(MetaQuery::Shards).await.unwrap();
        assert_eq!(reached.trouble(), None);
    }
}
