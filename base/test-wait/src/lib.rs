//! Polls a condition until a timeout: [`wait_until`] on a thread, [`eventually`] on Tokio.
//!
//! A timeout names what was awaited, the caller's line, and the probe's last [`Observation`].
//!
//! *Architecture Invariant:* only tests depend on this crate, and it depends on no crate of the
//! workspace.

use std::{
    error::Error,
    fmt, io,
    panic::Location,
    thread,
    time::{Duration, Instant},
};

/// Pause after a cheap probe.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// Longest pause after a slow probe, early in a blocking wait.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// Longest pause after a slow probe, late in a blocking wait.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Blocks until `probe` succeeds, and returns its value.
///
/// # Errors
///
/// [`io::ErrorKind::TimedOut`] if a probe that ends after `timeout` has not succeeded.
#[track_caller]
pub fn wait_until<O: Observation>(
    timeout: Duration,
    what: &str,
    mut probe: impl FnMut() -> O,
) -> io::Result<O::Value> {
    let caller = Location::caller();
    let started_at = Instant::now();
    loop {
        let probed_at = Instant::now();
        let last_seen = match probe().into_result() {
            Ok(value) => return Ok(value),
            Err(seen) => seen,
        };
        if started_at.elapsed() > timeout {
            let error = TimeoutError { timeout, what: what.to_owned(), caller, last_seen };
            return Err(io::Error::new(io::ErrorKind::TimedOut, error));
        }
        thread::sleep(pause_after(probed_at.elapsed(), started_at.elapsed()));
    }
}

/// Awaits `probe` every 10 ms until it succeeds, and returns its value.
///
/// It uses only Tokio's clock, so `timeout` is simulated time while that clock is paused.
///
/// # Panics
///
/// After `timeout`, even if a probe hangs.
#[track_caller]
pub fn eventually<O: Observation>(
    timeout: Duration,
    what: &str,
    mut probe: impl AsyncFnMut() -> O,
) -> impl Future<Output = O::Value> {
    // An `async fn` cannot track its caller.
    let caller = Location::caller();
    async move {
        let mut last_seen = String::new();
        let polling = async {
            loop {
                match probe().await.into_result() {
                    Ok(value) => return value,
                    Err(seen) => last_seen = seen,
                }
                tokio::time::sleep(PAUSE_MIN).await;
            }
        };
        let outcome = tokio::time::timeout(timeout, polling).await;
        outcome.unwrap_or_else(|_| {
            panic!("{}", TimeoutError { timeout, what: what.to_owned(), caller, last_seen })
        })
    }
}

/// Result of a probe. `false`, `None` and `Err` mean "not yet"; an `Err` says what was seen instead.
pub trait Observation {
    /// Result of a successful wait.
    type Value;

    /// Returns the value, or a description of what was seen, which may be empty.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Observation for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Observation for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T> Observation for Result<T, String> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self
    }
}

/// A probe that starts a process must not take a core from what it waits for.
fn pause_after(probe_time: Duration, waited: Duration) -> Duration {
    let pause = probe_time.clamp(PAUSE_MIN, PAUSE_MAX);
    // The benchmarks time their waits, so they do not back off.
    if !cfg!(debug_assertions) {
        return pause;
    }
    // Backing off lengthens a wait by a fifth at most.
    pause.max((probe_time * 8).min(waited / 5).min(BACKOFF_MAX))
}

struct TimeoutError {
    timeout: Duration,
    what: String,
    caller: &'static Location<'static>,
    last_seen: String,
}

impl fmt::Display for TimeoutError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "waited {:?} for `{}` at {}", self.timeout, self.what, self.caller)?;
        if !self.last_seen.is_empty() {
            write!(f, "; last seen: {}", self.last_seen)?;
        }
        Ok(())
    }
}

/// Not derived, so that `unwrap` prints a server's log with its line breaks.
impl fmt::Debug for TimeoutError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Error for TimeoutError {}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn wait_until_returns_the_first_value() {
        let mut values = [None, None, Some(3), Some(4)].into_iter();
        assert_eq!(wait_until(MINUTE, "a value", || values.next().flatten()).unwrap(), 3);
    }

    #[test]
    fn timeout_names_the_subject_the_caller_and_the_last_observation() {
        let probe = || Err::<(), _>("two\nlines".to_owned());
        let (waited, line) = (wait_until(Duration::ZERO, "a leader", probe), line!());
        let error = waited.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        let text = format!("{error:?}");
        assert!(text.contains(&format!("for `a leader` at {}:{line}:", file!())), "{text}");
        assert!(text.contains("last seen: two\nlines"), "{text}");
    }

    #[tokio::test(start_paused = true)]
    async fn eventually_follows_the_paused_clock() {
        let started_at = tokio::time::Instant::now();
        eventually(2 * MINUTE, "a minute", async || started_at.elapsed() >= MINUTE).await;
        assert!(started_at.elapsed() <= MINUTE + 2 * PAUSE_MIN);
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "waited 60s for `a reply` at")]
    async fn eventually_times_out_while_a_probe_hangs() {
        eventually(MINUTE, "a reply", async || std::future::pending::<bool>().await).await;
    }
}
