//! State of one hook in an SMTP session: its calls, their timeout, and the failure policy.

use std::time::Duration;

use mailrook_config::{HookFailureConfig, HookProtocolConfig};
use mailrook_smtp_proto::SmtpReply;
use tokio::time::{Instant, timeout_at};
use tracing::{debug, warn};

use crate::{
    HookClientInfo, MailFrom,
    error::HookError,
    hooks::Hook,
    milter::{MilterConnection, MilterVerdict},
    reply,
};

/// Per-session state of one hook.
#[derive(Debug)]
pub(crate) struct HookParticipant {
    /// Index in the list of hooks.
    pub(crate) hook: usize,
    pub(crate) milter: Option<MilterConnection>,
    /// Error of the hook in the current mail transaction, which continues without the hook.
    pub(crate) failure: Option<String>,
}

impl HookParticipant {
    pub(crate) fn new(hook: usize) -> HookParticipant {
        HookParticipant { hook, milter: None, failure: None }
    }

    /// Sends `MAIL` to a milter. Opens a new connection if there is none, or the old one has closed since the last
    /// message.
    pub(crate) async fn mail(
        &mut self,
        hook: &Hook,
        client: &HookClientInfo,
        sender: &MailFrom,
        size_max: usize,
        until: Instant,
    ) -> Result<Option<MilterVerdict>, SmtpReply> {
        let Hook { settings, circuit_breaker: breaker, .. } = hook;
        if settings.kind != HookProtocolConfig::Milter {
            return Ok(None);
        }
        if let Some(mut milter) = self.milter.take() {
            milter.begin_mail(client, sender.clone());
            match before_deadline(until, breaker.watch_session_start(milter.exchange())).await {
                Ok(answer) => {
                    self.milter = Some(milter);
                    return Ok(Some(answer));
                }
                Err(error) => debug!(hook = settings.name, %error, "reconnecting to a hook"),
            }
        }
        let opened = async {
            let open =
                MilterConnection::open(&settings.address, settings.timeout.0, client, size_max);
            let mut milter = open.await?;
            milter.begin_mail(client, sender.clone());
            let answer = milter.exchange().await?;
            Ok((milter, answer))
        };
        let opened = before_deadline(until, breaker.watch_session_start(opened)).await;
        let opened = apply_failure_policy(hook, &mut self.failure, opened)?;
        Ok(opened.map(|(milter, answer)| {
            self.milter = Some(milter);
            answer
        }))
    }

    /// Sends a request to rspamd, which needs no connection between messages.
    pub(crate) async fn ask_rspamd<T>(
        &mut self,
        hook: &Hook,
        until: Instant,
        reply: impl Future<Output = Result<T, HookError>>,
    ) -> Result<Option<T>, SmtpReply> {
        let breaker = &hook.circuit_breaker;
        let reply = async {
            breaker.wait_until_known().await?;
            breaker.watch_answer(reply).await
        };
        let reply = before_deadline(until, reply).await;
        apply_failure_policy(hook, &mut self.failure, reply)
    }

    /// Sends a command to a milter, unless it has failed. The connection is kept only if the milter replies.
    pub(crate) async fn ask_milter(
        &mut self,
        hook: &Hook,
        until: Instant,
        begin: impl FnOnce(&mut MilterConnection),
    ) -> Result<Option<MilterVerdict>, SmtpReply> {
        let Hook { settings, circuit_breaker: breaker, .. } = hook;
        let Some(mut milter) = self.milter.take() else {
            return match &self.failure {
                Some(_) => Ok(None),
                None if settings.kind != HookProtocolConfig::Milter => Ok(None),
                // The caller cancelled an earlier request.
                None => apply_failure_policy(hook, &mut self.failure, Err(HookError::Interrupted)),
            };
        };
        begin(&mut milter);
        let verdict = before_deadline(until, breaker.watch_answer(milter.exchange())).await;
        let verdict = apply_failure_policy(hook, &mut self.failure, verdict)?;
        self.milter = verdict.is_some().then_some(milter);
        Ok(verdict)
    }
}

/// Time budget shared by all hooks. Each hook gets an equal share of the remaining time, so that a
/// slow hook cannot starve later ones.
pub(crate) struct TimeBudget {
    deadline: Instant,
    filters: u32,
}

impl TimeBudget {
    pub(crate) fn new(together: Duration, filters: usize) -> TimeBudget {
        TimeBudget {
            deadline: Instant::now() + together,
            filters: u32::try_from(filters).unwrap_or(u32::MAX),
        }
    }

    /// Deadline of the next hook.
    pub(crate) fn next_deadline(&mut self) -> Instant {
        let now = Instant::now();
        let share = self.deadline.duration_since(now) / self.filters.max(1);
        self.filters = self.filters.saturating_sub(1);
        now + share
    }
}

/// Fails with a timeout at the deadline.
async fn before_deadline<T>(
    until: Instant,
    reply: impl Future<Output = Result<T, HookError>>,
) -> Result<T, HookError> {
    let reply = timeout_at(until, reply).await;
    reply.unwrap_or(Err(HookError::Timeout))
}

/// Applies the failure policy: either accepts the mail and records the error in `failed`, or defers
/// it.
fn apply_failure_policy<T>(
    hook: &Hook,
    failed: &mut Option<String>,
    reply: Result<T, HookError>,
) -> Result<Option<T>, SmtpReply> {
    let error = match reply {
        Ok(answer) => return Ok(Some(answer)),
        Err(error) => error,
    };
    hook.circuit_breaker.record_failure(&error);
    let settings = &hook.settings;
    let (hook, address) = (&settings.name, &settings.address);
    let (outcome, settled) = match settings.on_failure {
        HookFailureConfig::Accept => {
            *failed = Some(error.to_string());
            ("accepted unfiltered", Ok(None))
        }
        HookFailureConfig::Defer => ("deferred", Err(reply::unavailable())),
    };
    match error {
        // One line in the log when the breaker opens is enough.
        HookError::CircuitOpen => debug!(hook, outcome, "hook bypassed"),
        error => warn!(hook, place = %address, %error, outcome, "hook failed for a message"),
    }
    settled
}
