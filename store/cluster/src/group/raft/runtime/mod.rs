//! Async runtime for openraft: Tokio, with randomness and wake-up order under the control of a
//! simulation.

mod ordered_watch;

use std::{future::Future, io, sync::LazyLock, time::Duration};

use openraft::{AsyncRuntime, Instant, OptionalSend, impls::TokioRuntime};

use crate::simulation::{self, SimulatedRng, run_blocking};
use ordered_watch::OrderedWatch;

/// Heartbeat and election timers of all groups are aligned to multiples of this interval. A node
/// with 64 idle groups then wakes only a few times per second, and batches their messages.
const WAKE_UP_INTERVAL: Duration = Duration::from_millis(300);

/// Deadlines closer than this are not aligned.
const ALIGNED_DELAY_MIN: Duration = Duration::from_millis(100);

/// Reference instant for aligning deadlines.
static EPOCH: LazyLock<RuntimeInstant> = LazyLock::new(RuntimeInstant::now);

type RuntimeInstant = <TokioRuntime as AsyncRuntime>::Instant;

/// Rounds a deadline up to a multiple of [`WAKE_UP_INTERVAL`], unless it is near.
fn align_deadline(deadline: RuntimeInstant) -> RuntimeInstant {
    let now = RuntimeInstant::now();
    if simulation::is_active() || deadline < now + ALIGNED_DELAY_MIN {
        return deadline;
    }
    let every = WAKE_UP_INTERVAL.as_micros();
    let since = (deadline - *EPOCH).as_micros();
    // Less than one interval.
    let missing = (every - since % every) % every;
    deadline + Duration::from_micros(u64::try_from(missing).unwrap_or(0))
}

/// Tokio runtime with simulated random numbers and aligned deadlines.
#[derive(Debug)]
pub(crate) struct RaftRuntime(TokioRuntime);

impl AsyncRuntime for RaftRuntime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = SimulatedRng<<TokioRuntime as AsyncRuntime>::ThreadLocalRng>;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = OrderedWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    #[inline]
    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(future)
    }

    #[inline]
    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    #[inline]
    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    #[inline]
    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    /// openraft's heartbeat and election timers wait here.
    #[inline]
    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(align_deadline(deadline), future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        SimulatedRng { inner: TokioRuntime::thread_rng() }
    }

    fn new(threads: usize) -> RaftRuntime {
        RaftRuntime(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }

    fn spawn_blocking<F, T>(run: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        run_blocking(run)
    }
}
