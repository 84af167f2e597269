//! Circuit breaker for hooks that do not respond, shared by all sessions of a front end.
//!
//! A hung hook would delay each message by the full timeout. After a slow reply the hook is
//! therefore probed with a request that carries no message. If the probe fails, the breaker
//! *opens*: the hook's failure policy applies immediately, and one task keeps probing until the
//! hook responds.
//!
//! A sender cannot open the breaker with a message that is slow to check, because the probe carries
//! no message and has the same timeout as `MAIL`. The exception is a hook that handles one request
//! at a time, where such a message blocks other mail anyway.
//!
//! Other failures cause no delay and leave the breaker closed. The most recent one is kept for the
//! node's status.

use std::{
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use mailrook_config::{HookConfig, HookProtocolConfig};
use mailrook_supervisor::supervise;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tracing::{debug, info, warn};

use crate::{error::HookError, hooks::STEP_TIMEOUT, milter, rspamd};

/// Reply latency that triggers a probe. Most replies take tens of milliseconds. Virus scanners take
/// seconds, which costs one extra connection.
const SLOW_ANSWER_AFTER: Duration = Duration::from_secs(1);

/// Interval between probes while the breaker is open.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Circuit breaker of one hook.
#[derive(Debug)]
pub(crate) struct CircuitBreaker {
    settings: HookConfig,
    state: watch::Sender<BreakerState>,
    open_count: AtomicU64,
    last_failure: watch::Sender<Option<Failure>>,
    /// True while a task waits for the hook to accept connections.
    awaits_connection: AtomicBool,
}

#[derive(Debug)]
struct Failure {
    reason: String,
    is_connect: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BreakerState {
    Closed,
    /// The hook is being probed.
    Probing,
    Open,
}

impl CircuitBreaker {
    pub(crate) fn new(settings: HookConfig) -> Arc<CircuitBreaker> {
        Arc::new(CircuitBreaker {
            settings,
            state: watch::Sender::new(BreakerState::Closed),
            open_count: AtomicU64::new(0),
            last_failure: watch::Sender::new(None),
            awaits_connection: AtomicBool::new(false),
        })
    }

    /// True while the hook does not respond.
    pub(crate) fn is_open(&self) -> bool {
        *self.state.borrow() == BreakerState::Open
    }

    /// Number of times that the breaker has opened.
    pub(crate) fn open_count(&self) -> u64 {
        self.open_count.load(Ordering::Relaxed)
    }

    /// Returns the last failure, unless the hook has succeeded since.
    pub(crate) fn last_failure(&self) -> Option<String> {
        let failure = self.last_failure.borrow();
        failure.as_ref().map(|failure| failure.reason.clone())
    }

    /// Records a failed call, if the hook is at fault.
    pub(crate) fn record_failure(self: &Arc<Self>, error: &HookError) {
        if matches!(error, HookError::CircuitOpen | HookError::Interrupted) {
            return;
        }
        let is_connect = matches!(error, HookError::Connect(_));
        let reason = error.to_string();
        self.last_failure.send_replace(Some(Failure { reason, is_connect }));
        if is_connect && !self.awaits_connection.swap(true, Ordering::Relaxed) {
            let breaker = Arc::downgrade(self);
            let probe = move || probe_until_connected(breaker.clone());
            tokio::spawn(supervise("hook-probe", probe));
        }
    }

    /// Clears the last failure after a successful call.
    pub(crate) fn clear_failure(&self) {
        self.last_failure.send_replace(None);
    }

    /// Waits for any running probe to finish, then fails if the circuit breaker is open.
    pub(crate) async fn wait_until_known(&self) -> Result<(), HookError> {
        let mut state = self.state.subscribe();
        let known = state.wait_for(|standing| *standing != BreakerState::Probing);
        match known.await.as_deref() {
            Ok(BreakerState::Open) => Err(HookError::CircuitOpen),
            _ => Ok(()),
        }
    }

    /// Waits for a reply, and starts a probe if it is slow.
    pub(crate) async fn watch_answer<T>(self: &Arc<Self>, asked: impl Future<Output = T>) -> T {
        let mut asked = pin!(asked);
        let doubt_after = SLOW_ANSWER_AFTER.min(self.settings.timeout.0 / 4);
        match timeout(doubt_after, &mut asked).await {
            Ok(answer) => answer,
            Err(_) => {
                self.start_probing();
                asked.await
            }
        }
    }

    /// Like `watch_answer`, but for the start of a hook session, which is cancelled if the circuit
    /// breaker opens. Established sessions continue, because the hook may be working on their
    /// message.
    pub(crate) async fn watch_session_start<T>(
        self: &Arc<Self>,
        asked: impl Future<Output = Result<T, HookError>>,
    ) -> Result<T, HookError> {
        self.wait_until_known().await?;
        let mut state = self.state.subscribe();
        tokio::select! {
            biased;
            answer = self.watch_answer(asked) => answer,
            _ = state.wait_for(|standing| *standing == BreakerState::Open) => Err(HookError::CircuitOpen),
        }
    }

    fn start_probing(self: &Arc<Self>) {
        let begins = self.state.send_if_modified(|state| {
            let begins = *state == BreakerState::Closed;
            if begins {
                *state = BreakerState::Probing;
            }
            begins
        });
        if begins {
            let breaker = Arc::downgrade(self);
            let probe = move || probe_until_answered(breaker.clone());
            tokio::spawn(supervise("hook-probe", probe));
        }
    }

    /// Sends a request that needs no message, with the same timeout as `MAIL`.
    async fn probe(&self) -> Result<(), HookError> {
        let address = &self.settings.address;
        let asked = async {
            match self.settings.kind {
                HookProtocolConfig::Milter => milter::probe(address).await,
                HookProtocolConfig::Rspamd => rspamd::ping(address).await,
            }
        };
        let patience = STEP_TIMEOUT.min(self.settings.timeout.0);
        match timeout(patience, asked).await {
            Err(_) => Err(HookError::Timeout),
            Ok(Err(error @ HookError::Connect(_))) => Err(error),
            // Even an invalid reply shows that the hook is responsive. The next message will show
            // whether it works.
            Ok(_) => Ok(()),
        }
    }
}

/// Probes until the hook responds, or the breaker is dropped.
async fn probe_until_answered(breaker: Weak<CircuitBreaker>) {
    let mut resting_since = None;
    while let Some(breaker) = breaker.upgrade() {
        let HookConfig { name, address: place, .. } = &breaker.settings;
        match (breaker.probe().await, resting_since) {
            (Ok(()), since) => {
                if let Some(since) = since {
                    let rested = Instant::now().duration_since(since);
                    info!(hook = name, %place, ?rested, "hook has recovered and is back in use");
                    breaker.clear_failure();
                }
                breaker.state.send_replace(BreakerState::Closed);
                return;
            }
            (Err(error), None) => {
                warn!(hook = name, %place, %error, "hook is not responding; bypassing it until it recovers");
                resting_since = Some(Instant::now());
                breaker.open_count.fetch_add(1, Ordering::Relaxed);
                breaker.state.send_replace(BreakerState::Open);
            }
            (Err(error), Some(_)) => debug!(hook = name, %error, "hook is still not responding"),
        }
        drop(breaker);
        sleep(PROBE_INTERVAL).await;
    }
}

/// Clears a connection failure once the hook accepts connections again, because a quiet node may
/// get no mail that would clear it.
async fn probe_until_connected(breaker: Weak<CircuitBreaker>) {
    loop {
        sleep(PROBE_INTERVAL).await;
        let Some(breaker) = breaker.upgrade() else {
            return;
        };
        if breaker.probe().await.is_ok() {
            breaker.awaits_connection.store(false, Ordering::Relaxed);
            breaker.last_failure.send_modify(|last| {
                last.take_if(|failure| failure.is_connect);
            });
            return;
        }
    }
}

#[cfg(test)]
mod tests;
