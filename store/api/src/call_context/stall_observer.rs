//! Reporting of delayed store calls to the session that made them.
//!
//! A session runs inside [`with_stall_observer`]. The store client looks up the
//! [`current_stall_observer`] only when a call was delayed, so other calls have no overhead.

use std::{fmt, sync::Arc};

use mailrook_types::StalledCall;

tokio::task_local! {
    static OBSERVER: StallObserver;
}

/// Callback that is invoked after a delayed store call has finished.
#[derive(Clone)]
pub struct StallObserver(Arc<dyn Fn(StalledCall) + Send + Sync>);

impl StallObserver {
    /// Creates an observer that calls `tell`, which must not block.
    pub fn new(tell: impl Fn(StalledCall) + Send + Sync + 'static) -> StallObserver {
        StallObserver(Arc::new(tell))
    }

    /// Reports a delayed call.
    pub fn report_stall(&self, stall: StalledCall) {
        (self.0)(stall);
    }
}

impl fmt::Debug for StallObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StallObserver")
    }
}

/// Runs `work` and reports delayed calls to `observer`. Calls made in tasks that `work` spawns are
/// not reported.
pub fn with_stall_observer<F: Future>(
    observer: StallObserver,
    work: F,
) -> impl Future<Output = F::Output> {
    OBSERVER.scope(observer, work)
}

/// Observer of the current task, if a session runs in it.
pub fn current_stall_observer() -> Option<StallObserver> {
    OBSERVER.try_with(StallObserver::clone).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mailrook_types::{ShardId, StalledCallCause};
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn a_session_hears_of_its_own_calls_alone() {
        let stall = |shard| StalledCall {
            cause: StalledCallCause::FailOver,
            shard: ShardId(shard),
            leader_before: None,
            leader_after: None,
            duration: Duration::ZERO,
            retries: 1,
            is_answered: true,
        };
        let heard = Arc::new(Mutex::new(Vec::new()));
        let session = |name: &'static str, shard| {
            let heard = Arc::clone(&heard);
            let observer = StallObserver::new(move |stall: StalledCall| {
                heard.lock().push((name, stall.shard.0))
            });
            with_stall_observer(observer, async move {
                tokio::task::yield_now().await;
                observer_of_the_call().report_stall(stall(shard));
            })
        };
        tokio::join!(session("one", 1), session("two", 2));
        heard.lock().sort_unstable();
        assert_eq!(*heard.lock(), [("one", 1), ("two", 2)]);
        assert!(current_stall_observer().is_none());
    }

    fn observer_of_the_call() -> StallObserver {
        current_stall_observer().expect("a session makes the call")
    }
}
