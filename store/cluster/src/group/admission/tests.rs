//! Tests of admission to a simulated log, which applies one item per millisecond.

use futures::{FutureExt, future::join_all};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

struct Shard {
    control: Arc<AdmissionControl>,
    log: tokio::sync::Mutex<()>,
    has_followers: bool,
}

fn copy(account: u64, items: u64) -> WorkEstimate {
    WorkEstimate { account: Some(account), kind: "COPY", items }
}

impl Shard {
    fn new(has_followers: bool) -> Shard {
        Shard {
            control: AdmissionControl::new(Arc::default()),
            log: tokio::sync::Mutex::default(),
            has_followers,
        }
    }

    async fn propose(&self, work: WorkEstimate) -> Result<(), GroupError> {
        let _admission = self.control.admit(work, 100, self.has_followers).await?;
        let _applying = self.log.lock().await;
        let time = Duration::from_millis(work.items);
        sleep(time).await;
        self.control.progress.record_batch(time, false);
        self.control.charge(work, time);
        Ok(())
    }

    /// Sends concurrent commands of account 1, and returns the number of refusals.
    async fn flood(&self, sessions: usize, items: u64) -> usize {
        let results = join_all((0..sessions).map(|_| self.propose(copy(1, items)))).await;
        results.iter().filter(|result| result.is_err()).count()
    }

    /// Returns the duration of consecutive commands of account 2.
    async fn time_calls(&self, start_ms: u64, calls: usize, items: u64) -> Duration {
        sleep(Duration::from_millis(start_ms)).await;
        let start = Instant::now();
        for _ in 0..calls {
            self.propose(copy(2, items)).await.unwrap();
            sleep(Duration::from_millis(20)).await;
        }
        start.elapsed()
    }
}

#[tokio::test(start_paused = true)]
async fn operation_of_several_calls_waits_for_one_large_command() {
    for start_ms in (1..9000).step_by(331) {
        let shard = Shard::new(false);
        let (_, time) = tokio::join!(shard.flood(10, 3000), shard.time_calls(start_ms, 5, 1));
        assert!(time < 4 * SECOND, "{time:?} from {start_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn medium_commands_of_many_sessions_do_not_fill_the_log() {
    let shard = Shard::new(false);
    let (refused, time) = tokio::join!(shard.flood(200, 100), shard.time_calls(1, 1, 100));
    assert!(time < SECOND, "{time:?}");
    assert_eq!(refused, 200 - 5 - 32);
}

#[tokio::test(start_paused = true)]
async fn another_account_gets_the_next_turn() {
    let shard = Shard::new(false);
    let (_, time) = tokio::join!(shard.flood(10, 3000), shard.time_calls(1, 1, 3000));
    assert!(time < 8 * SECOND, "{time:?}");
}

#[tokio::test(start_paused = true)]
async fn lone_account_pauses_only_for_followers() {
    for (has_followers, seconds) in [(false, 12), (true, 14)] {
        let start = Instant::now();
        assert_eq!(Shard::new(has_followers).flood(3, 4000).await, 0);
        assert_eq!(start.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn overload_is_refused_and_reported_with_its_account() {
    let shard = Shard::new(false);
    assert_eq!(shard.flood(10, 8000).await, 6);
    let load = shard.control.load(ShardId(1));
    assert!(load.is_overloaded && load.longest_wait >= BACKLOG_WAIT_MAX);
    assert_eq!((load.refusals, load.apply_total), (6, 32 * SECOND));
    let work = &load.busiest[0];
    assert_eq!((work.account.0, work.command, work.share_percent), (1, "COPY", 100));
    sleep(60 * SECOND).await;
    let load = shard.control.load(ShardId(1));
    assert!(!load.is_overloaded && load.busiest.is_empty());
}

#[tokio::test(start_paused = true)]
async fn one_long_command_is_an_overload_only_if_it_delays_others() {
    for calls in [0, 1] {
        let shard = Shard::new(false);
        tokio::join!(shard.flood(1, 5000), shard.time_calls(1, calls, 1));
        assert_eq!(shard.control.load(ShardId(1)).is_overloaded, calls > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn only_large_commands_of_accounts_count_as_bulk() {
    let control = AdmissionControl::new(Arc::default());
    let tick = WorkEstimate { items: 2000, ..WorkEstimate::default() };
    for (work, is_bulk) in [(tick, false), (copy(1, 100), false), (copy(1, 1000), true)] {
        let admission = control.admit(work, 100, false).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(control.has_bulk_commands(), is_bulk);
        drop(admission);
        assert_eq!(control.has_bulk_commands(), is_bulk, "between two steps");
        sleep(STEP_GAP_MAX).await;
        assert!(!control.has_bulk_commands());
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_commands_free_their_places_and_small_ones_need_none() {
    let control = AdmissionControl::new(Arc::default());
    let try_admit = |items| control.admit(copy(1, items), 100, false).now_or_never();
    let held = [try_admit(5000), try_admit(512)];
    for _ in 0..100 {
        assert!(try_admit(5000).is_none());
        assert!(matches!(try_admit(1), Some(Ok(None))));
    }
    drop(held);
    let state = control.state.lock();
    assert!(state.places.accounts.is_empty() && state.window.accounts.is_empty());
}
