//! Describes queued mail for replies.

use std::time::Duration;

use mailrook_admin_api::{
    DeliveryState, QueuedHoldInfo, QueuedHoldKind, QueuedJobInfo, QueuedJobName, QueuedMessageInfo,
    QueuedMessageName, QueuedRecipientInfo,
};
use mailrook_sender::{Grace, hold_expiry, is_scheduled, reason_of};
use mailrook_store_api::shard::{
    DeliveryJobInfo, DeliveryJobState, HoldKind, HoldOwner, JobHold,
    QueuedMessageInfo as StoredMessageInfo, QueuedMessageOrigin, QueuedRecipient,
    TransportRequirements,
};
use mailrook_types::{Address, ReversePath, ShardId, Timestamp};

pub(super) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn sender(path: ReversePath) -> Option<Address> {
    match path {
        ReversePath::Null => None,
        ReversePath::Address(address) => Some(address),
    }
}

fn origin(origin: QueuedMessageOrigin) -> &'static str {
    match origin {
        QueuedMessageOrigin::Submission => "submission",
        QueuedMessageOrigin::Inbound(_)
        | QueuedMessageOrigin::Deferred(..)
        | QueuedMessageOrigin::EnforcedJunk(..) => "inbound",
        QueuedMessageOrigin::Forward | QueuedMessageOrigin::LocalRedirect(_) => "forward",
        QueuedMessageOrigin::Dsn | QueuedMessageOrigin::Automatic => "notice",
        QueuedMessageOrigin::Report => "report",
        QueuedMessageOrigin::Journal => "journal",
    }
}

fn needs(needs: TransportRequirements) -> Vec<String> {
    let all = [
        (needs.eight_bit, "8BITMIME"),
        (needs.smtputf8, "SMTPUTF8"),
        (needs.require_tls, "REQUIRETLS"),
    ];
    all.iter().filter(|(needed, _)| *needed).map(|(_, name)| (*name).to_owned()).collect()
}

/// The state of a job.
pub(super) fn state_of(standing: DeliveryJobState) -> DeliveryState {
    match standing {
        DeliveryJobState::Waiting => DeliveryState::Waiting,
        DeliveryJobState::Held => DeliveryState::Held,
        DeliveryJobState::Claimed(_) => DeliveryState::Sending,
    }
}

/// Time since the job arrived; zero while it is scheduled for later.
pub(super) fn age_of(job: &DeliveryJobInfo, now: Timestamp) -> Duration {
    if is_scheduled(job, now) { Duration::ZERO } else { now.saturating_since(job.received) }
}

fn hold_info(hold: JobHold, grace: Grace) -> QueuedHoldInfo {
    let reason = reason_of(hold.reason);
    let expires = hold_expiry(&hold, grace);
    let detail = hold.description().to_owned();
    QueuedHoldInfo {
        reason,
        kind: match hold.kind() {
            HoldKind::Hook => QueuedHoldKind::Hook,
            HoldKind::Individual => QueuedHoldKind::Individual,
            HoldKind::Ordinary(_) => QueuedHoldKind::Ordinary,
        },
        domain: match hold.owner {
            HoldOwner::Site => None,
            HoldOwner::Domain(domain) => Some(domain),
        },
        detail,
        since: hold.since.rfc3339(),
        expires: expires.map(Timestamp::rfc3339),
    }
}

/// Converts a job to its API representation.
pub(super) fn queued_job(
    shard: ShardId,
    job: DeliveryJobInfo,
    grace: Grace,
    now: Timestamp,
) -> QueuedJobInfo {
    let state = state_of(job.state);
    let waits = state == DeliveryState::Waiting;
    let left = millis(job.due.saturating_since(now));
    let age_ms = millis(age_of(&job, now));
    let scheduled_for = is_scheduled(&job, now).then(|| job.due.rfc3339());
    let to = |recipient: QueuedRecipient| QueuedRecipientInfo {
        address: recipient.address,
        last: recipient.last_diagnostic,
    };
    QueuedJobInfo {
        id: QueuedJobName { shard, id: job.id },
        log_id: None,
        destination: job.destination,
        sender: sender(job.reverse_path),
        recipients: job.recipients.into_iter().map(to).collect(),
        bytes: job.size.into(),
        received: job.received.rfc3339(),
        age_ms,
        scheduled_for,
        expires: job.expires.rfc3339(),
        state,
        hold: job.hold.map(|hold| hold_info(hold, grace)),
        next_try: waits.then(|| job.due.rfc3339()),
        next_try_in_ms: Some(left).filter(|left| waits && *left > 0),
        tries: job.attempts,
    }
}

/// Converts a queued message to its API representation.
pub(super) fn queued_message(
    id: QueuedMessageName,
    shown: StoredMessageInfo,
    user: Option<String>,
    subject: Option<String>,
    grace: Grace,
    now: Timestamp,
) -> QueuedMessageInfo {
    let envelope = shown.envelope;
    let last_expiry = shown.jobs.iter().map(|job| job.expires).max();
    let age = shown.jobs.iter().map(|job| age_of(job, now)).max();
    let log_id = envelope.log_id.clone();
    let job = |job| QueuedJobInfo {
        log_id: Some(log_id.clone()),
        ..queued_job(id.shard, job, grace, now)
    };
    let jobs = shown.jobs.into_iter().map(job).collect();
    QueuedMessageInfo {
        id,
        sender: sender(envelope.reverse_path),
        user,
        subject,
        origin: origin(envelope.origin).to_owned(),
        log_id: envelope.log_id,
        envid: envelope.envid,
        needs: needs(envelope.requirements),
        bytes: shown.size.into(),
        received: envelope.received.rfc3339(),
        age_ms: millis(age.unwrap_or_default()),
        expires: last_expiry.unwrap_or(envelope.expires).rfc3339(),
        jobs,
    }
}
