//! Evaluates a delivery attempt: the state of each recipient, the next retry time, and the DSN
//! (RFC 3461 §5, §6). The module does no I/O, so every rule can be tested directly.

use std::time::Duration;

use mailrook_store_api::shard::{
    ClaimedDeliveryJob, DeliveryJobReport, JobClaimId, QueuedDsnNotify, QueuedEnvelope,
    QueuedRecipient, limits,
};
use mailrook_types::{Address, Timestamp};

use crate::{
    AttemptResults, DeliveryDiagnostic, DeliveryResult, QueueRunnerSettings,
    deferral_kind::{DeferralKind, awaits_postmaster},
    failure_rule::{FailureAction, LastResort, dsn_address, failure_action},
};

/// Time after which an explicitly requested delay DSN is sent, if delay DSNs are disabled by
/// default.
const REQUESTED_DELAY_REPORT_AFTER: Duration = Duration::from_secs(4 * 3600);

/// Minimum delay before the last attempt. The local clock may lag behind the Raft log's time, so a
/// job tried just before it expires would otherwise be due again immediately.
const LAST_ATTEMPT_SPACING: Duration = Duration::from_secs(60);

/// Outcome of a delivery attempt: the result to store, and the DSN that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptEvaluation {
    /// Result for the store. The DSN has not been generated yet.
    pub report: DeliveryJobReport,
    /// DSN for the sender, if one is due.
    pub dsn: Option<PendingDsn>,
    /// Recipients that were rejected or have expired, each with the action for its copy.
    pub failures: Vec<(DsnRecipient, FailureAction)>,
}

/// A DSN that has not been generated yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingDsn {
    /// Address of the sender; never `<>` (RFC 5321 §4.5.5, RFC 3461 §4).
    pub to: Address,
    /// Recipients that the DSN covers.
    pub recipients: Vec<DsnRecipient>,
}

/// Per-recipient entry of a DSN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DsnRecipient {
    /// Recipient.
    pub recipient: QueuedRecipient,
    /// Action that the DSN reports for the recipient.
    pub action: DsnAction,
    /// Reason for the action.
    pub status: DeliveryDiagnostic,
    /// Duration of the retries, if the message expired after only temporary failures.
    pub tried_for: Option<Duration>,
}

/// Reported action for a recipient (RFC 3464 §2.3.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DsnAction {
    /// Permanent failure.
    Failed,
    /// Delivery is still being retried.
    Delayed,
    /// Relayed to a host that does not send DSNs.
    Relayed,
    /// Delivered to the recipient's mailbox.
    Delivered,
}

/// Evaluates an attempt that ended at `now`. `None` if nothing was attempted: the job is unchanged.
pub fn evaluate_attempt(
    settings: &QueueRunnerSettings,
    job: &ClaimedDeliveryJob,
    claim: JobClaimId,
    results: &AttemptResults,
    now: Timestamp,
    rest: Option<Timestamp>,
    last_resort: &LastResort,
) -> Option<AttemptEvaluation> {
    let tried = |outcome: &DeliveryResult| *outcome != DeliveryResult::NotAttempted;
    if !results.results.iter().any(tried) {
        return None;
    }
    let envelope = &job.envelope;
    let expired = now >= envelope.expires;
    let next = now.saturating_add(
        settings.retry_schedule.retry_delay(job.id, job.attempts.saturating_add(1)),
    );
    let mut evaluation = EvaluationBuilder {
        settings,
        envelope,
        last_resort,
        failures: Vec::new(),
        waited: settings.time_waited(envelope, now),
        delay_dsn_sent: job.delay_dsn_sent,
        lines: Vec::new(),
        report: DeliveryJobReport {
            job: job.id,
            claim,
            delivered: Vec::new(),
            failed: Vec::new(),
            deferred: Vec::new(),
            // Schedule the last attempt for when the message expires, not earlier.
            retry_at: next.min(envelope.expires.max(now.saturating_add(LAST_ATTEMPT_SPACING))),
            delay_dsn_sent: job.delay_dsn_sent,
            dsn: None,
            destination_backoff_until: rest,
            undeliverable: Vec::new(),
            returned: Vec::new(),
        },
    };
    for ((place, recipient), outcome) in job.recipients.iter().zip(&results.results) {
        if expired && let Some(text) = status_past_expiry(recipient, outcome) {
            evaluation.report.deferred.push((*place, text));
            evaluation.report.retry_at = next;
        } else {
            evaluation.evaluate_recipient(*place, recipient, outcome, expired);
        }
    }
    let EvaluationBuilder { report, lines, failures, .. } = evaluation;
    let dsn = match dsn_address(envelope) {
        Ok(to) if !lines.is_empty() => Some(PendingDsn { to: to.clone(), recipients: lines }),
        _ => None,
    };
    Some(AttemptEvaluation { report, dsn, failures })
}

/// Returns the status to store for a recipient that does not expire, because it awaits a postmaster.
fn status_past_expiry(recipient: &QueuedRecipient, outcome: &DeliveryResult) -> Option<String> {
    let DeliveryResult::Deferred(status) = outcome else {
        return None;
    };
    if let Some(DeferralKind::VacantPostmaster(_)) = status.kind() {
        return Some(status_text_for_store(&status.to_string()));
    }
    // RFC 3463 §3.4: an outage of the mail system says nothing new about the address.
    let still_waits = status.status.starts_with("4.3.") && awaits_postmaster(recipient);
    recipient.last_diagnostic.clone().filter(|_| still_waits)
}

struct EvaluationBuilder<'a> {
    settings: &'a QueueRunnerSettings,
    envelope: &'a QueuedEnvelope,
    last_resort: &'a LastResort,
    failures: Vec<(DsnRecipient, FailureAction)>,
    waited: Duration,
    /// True if a delay DSN was sent before this attempt.
    delay_dsn_sent: bool,
    lines: Vec<DsnRecipient>,
    report: DeliveryJobReport,
}

impl DsnAction {
    /// Prefix of the DSN's subject.
    pub(crate) fn subject_prefix(self) -> &'static str {
        match self {
            DsnAction::Failed => "Undelivered",
            DsnAction::Delayed => "Delayed (still being retried)",
            DsnAction::Relayed | DsnAction::Delivered => "Delivered",
        }
    }
}

impl EvaluationBuilder<'_> {
    fn evaluate_recipient(
        &mut self,
        place: u32,
        recipient: &QueuedRecipient,
        outcome: &DeliveryResult,
        expired: bool,
    ) {
        let notify = recipient.notify;
        match outcome {
            DeliveryResult::NotAttempted => {
                let text = recipient.last_diagnostic.clone().unwrap_or_default();
                self.report.deferred.push((place, text));
            }
            DeliveryResult::Delivered { status, reports, is_final } => {
                self.report.delivered.push(place);
                let action = if *is_final { DsnAction::Delivered } else { DsnAction::Relayed };
                if notify.is_some_and(|notify| notify.success) && !reports {
                    self.add_to_dsn(recipient, action, status.clone());
                }
            }
            DeliveryResult::Refused(status) => self.fail(place, recipient, status.clone(), None),
            DeliveryResult::Deferred(status) if expired => {
                // RFC 3463 §3.5: the status of the actual problem, or X.4.7 (delivery time expired) if there is none.
                let mut status = status.as_temporary();
                if status.status == "4.0.0" {
                    status.status = "4.4.7".to_owned();
                }
                self.fail(place, recipient, status, Some(self.waited));
            }
            DeliveryResult::Deferred(status) => {
                let text = status_past_expiry(recipient, outcome)
                    .unwrap_or_else(|| status_text_for_store(&status.to_string()));
                self.report.deferred.push((place, text));
                let after = delay_report_after(self.settings, notify);
                if !self.delay_dsn_sent && after.is_some_and(|after| self.waited >= after) {
                    self.report.delay_dsn_sent = true;
                    self.add_to_dsn(recipient, DsnAction::Delayed, status.as_temporary());
                }
            }
        }
    }

    fn fail(
        &mut self,
        place: u32,
        recipient: &QueuedRecipient,
        status: DeliveryDiagnostic,
        tried_for: Option<Duration>,
    ) {
        let action = failure_action(self.envelope, recipient, self.last_resort);
        let entry = match &recipient.last_diagnostic {
            // This status keeps the next attempt local.
            Some(last) if action == FailureAction::Retry && awaits_postmaster(recipient) => {
                (place, last.clone())
            }
            _ => (place, status_text_for_store(&status.to_string())),
        };
        let line = DsnRecipient {
            recipient: recipient.clone(),
            action: DsnAction::Failed,
            status,
            tried_for,
        };
        if action != FailureAction::Retry {
            self.report.failed.push(place);
        }
        match action {
            FailureAction::Retry => self.report.deferred.push(entry),
            FailureAction::Hold(_) => self.report.undeliverable.push(entry),
            FailureAction::Bounce => {
                self.report.returned.push(entry);
                self.lines.push(line.clone());
            }
            FailureAction::Return(_) | FailureAction::HoldOriginal | FailureAction::Drop(_) => {}
        }
        self.failures.push((line, action));
    }

    fn add_to_dsn(
        &mut self,
        recipient: &QueuedRecipient,
        action: DsnAction,
        status: DeliveryDiagnostic,
    ) {
        self.lines.push(DsnRecipient {
            recipient: recipient.clone(),
            action,
            status,
            tried_for: None,
        });
    }
}

/// Time after which a delay DSN is sent, given the sender's NOTIFY. `None` means never.
pub(crate) fn delay_report_after(
    settings: &QueueRunnerSettings,
    notify: Option<QueuedDsnNotify>,
) -> Option<Duration> {
    match notify {
        Some(notify) if !notify.delay => None,
        Some(_) => Some(settings.delay_notice_after().unwrap_or(REQUESTED_DELAY_REPORT_AFTER)),
        None => settings.delay_notice_after(),
    }
}

/// Shortens a status text to the length that the store keeps.
fn status_text_for_store(text: &str) -> String {
    let mut text: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    text.truncate(text.floor_char_boundary(limits::LAST_TEXT_MAX));
    text
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::shard::SenderTrust;
    use mailrook_types::ReversePath;

    use super::*;
    use crate::testing::{address, job, settings};

    const HOUR: i64 = 3_600_000;

    fn refused() -> DeliveryResult {
        DeliveryResult::Refused(DeliveryDiagnostic::from_remote(
            "mx.remote.test",
            "5.1.1",
            "550 5.1.1 no such user",
        ))
    }

    fn deferred() -> DeliveryResult {
        DeliveryResult::Deferred(DeliveryDiagnostic::local(
            "4.4.1",
            "no answer from mx.remote.test",
        ))
    }

    fn delivered(reports: bool) -> DeliveryResult {
        DeliveryResult::Delivered {
            status: DeliveryDiagnostic::from_remote("mx.remote.test", "2.0.0", "250 2.0.0 taken"),
            reports,
            is_final: false,
        }
    }

    fn notify(success: bool, failure: bool, delay: bool) -> Option<QueuedDsnNotify> {
        Some(QueuedDsnNotify { success, failure, delay })
    }

    /// Evaluates a job received at 0 with a recipient for each of `wishes`, attempted `hours` later.
    fn tried(
        wishes: &[Option<QueuedDsnNotify>],
        results: Vec<DeliveryResult>,
        hours: i64,
    ) -> AttemptEvaluation {
        let mut job = job(wishes.len() as u32);
        for ((_, recipient), request) in job.recipients.iter_mut().zip(wishes) {
            recipient.notify = *request;
        }
        let now = Timestamp(hours * HOUR);
        evaluate_attempt(
            &settings(),
            &job,
            JobClaimId(7),
            &AttemptResults { results },
            now,
            None,
            &LastResort::Queue,
        )
        .unwrap()
    }

    fn actions(evaluation: &AttemptEvaluation) -> Vec<(String, DsnAction)> {
        let lines = evaluation.dsn.iter().flat_map(|dsn| &dsn.recipients);
        lines.map(|line| (line.recipient.address.to_string(), line.action)).collect()
    }

    #[test]
    fn each_recipient_goes_its_own_way() {
        let evaluation = tried(&[None; 3], vec![delivered(false), refused(), deferred()], 1);
        let report = &evaluation.report;
        assert_eq!((&report.delivered[..], &report.failed[..]), (&[0][..], &[1][..]));
        assert_eq!(report.deferred, [(2, "no answer from mx.remote.test (4.4.1)".to_owned())]);
        // Without NOTIFY, only failures and long delays are reported.
        assert_eq!(actions(&evaluation), [("r1@remote.test".to_owned(), DsnAction::Failed)]);
        assert_eq!(evaluation.dsn.unwrap().to, address("sender@example.test"));
    }

    #[test]
    fn the_sender_is_told_what_it_asked_for() {
        let never = notify(false, false, false);
        let silent = tried(&[never; 3], vec![delivered(false), refused(), deferred()], 5);
        assert_eq!(silent.dsn, None);
        assert!(!silent.report.delay_dsn_sent);
        let all = notify(true, true, true);
        let told = tried(&[all; 3], vec![delivered(false), refused(), deferred()], 5);
        let said: Vec<_> = actions(&told).into_iter().map(|(_, action)| action).collect();
        assert_eq!(said, [DsnAction::Relayed, DsnAction::Failed, DsnAction::Delayed]);
        assert!(told.report.delay_dsn_sent);
        // The remote reports itself.
        assert_eq!(tried(&[all], vec![delivered(true)], 0).dsn, None);
    }

    /// RFC 3463 §2, RFC 3464 §2.3.4: after a greeting of 5yz delivery is tried again, and a mailing list must not
    /// remove the address because of the status.
    #[test]
    fn a_delay_has_no_status_of_a_permanent_failure() {
        let refused =
            DeliveryDiagnostic::from_remote("mx.remote.test", "5.7.1", "554 5.7.1 go away");
        for hours in [5, 120] {
            let evaluation = tried(&[None], vec![DeliveryResult::Deferred(refused.clone())], hours);
            let status = &evaluation.dsn.unwrap().recipients[0].status;
            assert_eq!(status.status, "4.7.1");
            assert_eq!(status.reply, refused.reply);
        }
    }

    #[test]
    fn a_delay_is_told_once() {
        let early = tried(&[None], vec![deferred()], 3);
        assert_eq!((early.dsn, early.report.delay_dsn_sent), (None, false));
        let late = tried(&[None], vec![deferred()], 4);
        assert_eq!(actions(&late).len(), 1);
        let mut job = job(1);
        job.delay_dsn_sent = true;
        let results = AttemptResults::all(1, &deferred());
        let again = evaluate_attempt(
            &settings(),
            &job,
            JobClaimId(7),
            &results,
            Timestamp(9 * HOUR),
            None,
            &LastResort::Queue,
        );
        let again = again.unwrap();
        assert_eq!((again.dsn, again.report.delay_dsn_sent), (None, true));
    }

    #[test]
    fn delay_of_scheduled_mail_counts_from_its_release() {
        let (mut job, release) = (job(1), 240 * HOUR);
        job.envelope.custody.is_scheduled = true;
        job.envelope.expires.0 += release;
        let (results, queue) = (AttemptResults::all(1, &deferred()), &LastResort::Queue);
        for (hours, is_reported) in [(0, false), (3, false), (4, true)] {
            let now = Timestamp(release + hours * HOUR);
            let evaluation =
                evaluate_attempt(&settings(), &job, JobClaimId(7), &results, now, None, queue);
            assert_eq!(evaluation.unwrap().dsn.is_some(), is_reported, "{hours}");
        }
    }

    #[test]
    fn mail_for_a_vacant_postmaster_does_not_expire() {
        let vacancy = DeliveryDiagnostic::vacant_postmaster(&address("postmaster@a.test"));
        let results = vec![DeliveryResult::Deferred(vacancy), deferred()];
        let mut report = tried(&[None, None], results, 999).report;
        assert_eq!(report.failed, [1]);

        let mut recipient = job(1).recipients.remove(0).1;
        let outage = DeliveryResult::Deferred(DeliveryDiagnostic::local("4.3.0", "unavailable"));
        assert_eq!(status_past_expiry(&recipient, &outage), None);
        recipient.last_diagnostic = Some(report.deferred.remove(0).1);
        assert_eq!(status_past_expiry(&recipient, &outage), recipient.last_diagnostic);
    }

    #[test]
    fn what_has_expired_fails() {
        let evaluation = tried(&[None], vec![deferred()], 120);
        assert_eq!(evaluation.report.failed, [0]);
        let dsn = evaluation.dsn.unwrap();
        // The status of the actual problem, by RFC 3463 §3.5.
        assert_eq!(dsn.recipients[0].status.status, "4.4.1");
        let days = dsn.recipients[0].tried_for.map(|time| time.as_secs() / 86_400);
        assert_eq!(days, Some(5));
        let silent = DeliveryResult::Deferred(DeliveryDiagnostic::from_remote(
            "mx.remote.test",
            "4.0.0",
            "451 later",
        ));
        let dsn = tried(&[None], vec![silent], 120).dsn.unwrap();
        assert_eq!(dsn.recipients[0].status.status, "4.4.7");
        // The attempt before it is moved to the end itself.
        let last = tried(&[None], vec![deferred()], 119);
        assert_eq!(last.report.retry_at, Timestamp(120 * HOUR).min(last.report.retry_at));
        assert!(last.report.retry_at > Timestamp(119 * HOUR));
    }

    #[test]
    fn the_last_try_is_not_made_again_and_again() {
        let now = Timestamp(120 * HOUR - 1);
        let results = AttemptResults::all(1, &deferred());
        let evaluation = evaluate_attempt(
            &settings(),
            &job(1),
            JobClaimId(7),
            &results,
            now,
            None,
            &LastResort::Queue,
        );
        let due = evaluation.unwrap().report.retry_at;
        assert!(due >= now.saturating_add(Duration::from_secs(50)), "{due:?}");
    }

    #[test]
    fn nobody_is_told_about_a_report() {
        let mut job = job(1);
        job.envelope.reverse_path = ReversePath::Null;
        let results = AttemptResults::all(1, &refused());
        let evaluation = evaluate_attempt(
            &settings(),
            &job,
            JobClaimId(7),
            &results,
            Timestamp(0),
            None,
            &LastResort::Queue,
        )
        .unwrap();
        assert_eq!((evaluation.dsn, &evaluation.report.failed[..]), (None, &[0][..]));
    }

    #[test]
    fn untrusted_sender_gets_no_dsn_of_any_kind() {
        let mut job = job(3);
        job.envelope.custody.sender_trust = SenderTrust::Unverified;
        for (_, recipient) in &mut job.recipients {
            recipient.notify = notify(true, true, true);
        }
        let results = vec![delivered(false), refused(), deferred()];
        let (results, now) = (AttemptResults { results }, Timestamp(5 * HOUR));
        let queue = &LastResort::Queue;
        let evaluation =
            evaluate_attempt(&settings(), &job, JobClaimId(7), &results, now, None, queue);
        let AttemptEvaluation { report, dsn, .. } = evaluation.unwrap();
        assert_eq!(dsn, None);
        let reply = "mx.remote.test said: 550 5.1.1 no such user".to_owned();
        assert_eq!(report.undeliverable, [(1, reply)]);
    }

    #[test]
    fn what_was_not_tried_stays_as_it_is() {
        let results = AttemptResults::all(2, &DeliveryResult::NotAttempted);
        let evaluation = evaluate_attempt(
            &settings(),
            &job(2),
            JobClaimId(7),
            &results,
            Timestamp(0),
            None,
            &LastResort::Queue,
        );
        assert_eq!(evaluation, None);
    }

    #[test]
    fn long_replies_are_cut_and_cleaned() {
        let reply = format!("450 {}\r\n{}", "ü".repeat(2_000), "x");
        let outcome = DeliveryResult::Deferred(DeliveryDiagnostic::from_remote(
            "mx.remote.test",
            "4.2.0",
            reply,
        ));
        let evaluation = tried(&[None], vec![outcome], 0);
        let text = &evaluation.report.deferred[0].1;
        assert!(text.len() <= limits::LAST_TEXT_MAX && text.len() > limits::LAST_TEXT_MAX - 4);
        assert!(!text.contains(char::is_control));
    }
}
