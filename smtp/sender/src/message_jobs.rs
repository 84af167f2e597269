//! Jobs of one message that were claimed together. Their failures are combined into one bounce
//! instead of one per destination.

use std::{collections::HashMap, sync::Arc, time::Duration};

use mailrook_store_api::shard::{ClaimedDeliveryJob, QueuedMessageId};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use crate::{active_job::ActiveJob, attempt_evaluation::PendingDsn, runner::RunnerState};

/// Maximum time that a failure waits for the results of other destinations, one of which may be
/// unresponsive. The job stays claimed meanwhile, so another front end retries it if this one dies.
const FAILURE_GATHERING_MAX: Duration = Duration::from_secs(60);

/// Delivery jobs of one message that were claimed together.
#[derive(Default)]
pub(crate) struct MessageJobs {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// Number of jobs that are still being processed.
    left: usize,
    /// Finished jobs with their pending DSNs.
    waiting: Vec<(ActiveJob, PendingDsn)>,
    /// Deadline for sending the combined DSN. `None` if no job is waiting.
    until: Option<Instant>,
}

impl MessageJobs {
    /// Groups claimed jobs by their message.
    pub(crate) fn group_by_message(
        jobs: &[ClaimedDeliveryJob],
    ) -> HashMap<QueuedMessageId, Arc<MessageJobs>> {
        let mut all: HashMap<QueuedMessageId, Arc<MessageJobs>> = HashMap::new();
        for job in jobs {
            all.entry(job.id.message).or_default().state.lock().left += 1;
        }
        all
    }

    /// Records that one of the jobs has finished.
    pub(crate) fn job_finished(&self) {
        let mut state = self.state.lock();
        state.left = state.left.saturating_sub(1);
        if state.left == 0 {
            self.changed.notify_one();
        }
    }

    /// Combines a finished job's DSN with those of jobs that finish soon after. A job that
    /// delivered to any recipient does not wait, because that recipient would get a duplicate if
    /// this front end died in the meantime.
    pub(crate) async fn report_with_others(
        self: Arc<MessageJobs>,
        shared: &Arc<RunnerState>,
        active_job: ActiveJob,
        dsn: PendingDsn,
    ) {
        let may_wait = !active_job.has_delivered();
        let until = Instant::now() + FAILURE_GATHERING_MAX;
        self.job_finished();
        {
            let mut state = self.state.lock();
            state.waiting.push((active_job, dsn));
            let is_awaited = state.until.is_some();
            if may_wait && (is_awaited || state.left > 0) {
                state.until = Some(state.until.map_or(until, |before| before.min(until)));
                self.changed.notify_one();
                if !is_awaited {
                    tokio::spawn(Arc::clone(&self).wait_for_others(Arc::clone(shared)));
                }
                return;
            }
        }
        self.send_combined_dsn(shared).await;
    }

    /// Waits for the message's other delivery jobs to finish, up to the time limit.
    async fn wait_for_others(self: Arc<MessageJobs>, shared: Arc<RunnerState>) {
        loop {
            let until = match &*self.state.lock() {
                State { left: 1.., until: Some(until), .. } => *until,
                _ => break,
            };
            tokio::select! {
                () = self.changed.notified() => {}
                () = sleep_until(until) => break,
                () = shared.wait_until_stopping() => break,
            }
        }
        self.send_combined_dsn(&shared).await;
    }

    async fn send_combined_dsn(&self, shared: &RunnerState) {
        let waiting = {
            let mut state = self.state.lock();
            state.until = None;
            std::mem::take(&mut state.waiting)
        };
        let mut waiting = waiting.into_iter();
        let Some((mut first, mut dsn)) = waiting.next() else {
            return;
        };
        for (active_job, more) in waiting {
            dsn.recipients.extend(more.recipients);
            first.absorb(active_job);
        }
        first.generate_dsn(shared, &dsn).await;
    }
}
