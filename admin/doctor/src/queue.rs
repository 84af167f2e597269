//! Health of the outbound queue.

use std::time::Duration;

use mailrook_admin_api::{DestinationBacklog, QueueOverview, Severity, list_shards};
use mailrook_config::TimeSpan;
use mailrook_types::ShardId;

use super::findings_builder::FindingsBuilder;

/// Number of jobs for unreachable destinations that triggers a warning regardless of their age. A
/// few are routine, because users mistype domains. This many suggest that a relay host or a large
/// provider is down, or that port 25 is blocked.
const UNREACHABLE_JOBS_MIN: u64 = 20;

/// Maximum number of destinations listed in a finding.
const NAMED_MAX: usize = 3;

const ADVICE: &str = "`mailrook queue summary` shows the last error for each destination.";

pub(super) fn judge(notes: &mut FindingsBuilder, queue: &QueueOverview) {
    if let Some(first) = queue.unreached.first() {
        let shards = queue.unreached.iter().filter_map(|shard| shard.shard);
        let shards: Vec<ShardId> = shards.map(ShardId).collect();
        let part = match shards.is_empty() {
            true => "The queue".to_owned(),
            false => format!("The queue of {}", list_shards(&shards)),
        };
        notes.add(
            Severity::Warning,
            format!("{part} cannot be read: {}.", first.why),
            "`mailrook status` shows the state of the nodes and their replicas.",
        );
    }
    for backlog in &queue.journal {
        let cause = backlog.last_error.as_deref().unwrap_or("they are on hold");
        let to = &backlog.to;
        notes.add(
            Severity::Warning,
            format!("The queue cannot deliver the journal reports for {to}: {cause}."),
            format!("They stay queued. `mailrook queue list --recipient {to}` lists them, and `mailrook queue retry --recipient {to}` tries again now."),
        );
    }
    judge_deferred(notes, queue);
    if queue.held > 0 {
        notes.add(
            Severity::Advice,
            format!("{} jobs in the queue are held, and will not be delivered until released.", queue.held),
            "`mailrook queue list --state held` lists them, and `mailrook queue release` releases them.",
        );
    }
}

fn judge_deferred(notes: &mut FindingsBuilder, queue: &QueueOverview) {
    let destinations = || queue.destinations.iter();
    if let Some(late_after_ms) = queue.late_after_ms {
        // Require an error: scheduled mail can be old without having failed.
        let late: Vec<_> = destinations()
            .filter(|to| to.last.is_some() && to.oldest_age_ms >= Some(late_after_ms))
            .collect();
        if let Some(error) = late.first().and_then(|to| to.last.as_ref()) {
            let age = TimeSpan(Duration::from_millis(late_after_ms));
            let found = format!(
                "Mail to {} has been deferred for over {age}: {error}.",
                names(&late)
            );
            return notes.add(Severity::Warning, found, ADVICE);
        }
    }
    let unreachable: Vec<_> = destinations()
        .filter(|to| to.rests_until.is_some())
        .collect();
    let jobs: u64 = unreachable.iter().map(|to| to.jobs).sum();
    if jobs >= UNREACHABLE_JOBS_MIN {
        let found = format!(
            "{jobs} deliveries are deferred: {} cannot be reached.",
            names(&unreachable)
        );
        notes.add(Severity::Warning, found, ADVICE);
    }
}

/// Lists destinations: `a.example, b.example, c.example and 4 more`.
fn names(destinations: &[&DestinationBacklog]) -> String {
    let named = destinations.iter().take(NAMED_MAX);
    let named: Vec<&str> = named.map(|to| to.destination.as_str()).collect();
    match destinations.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::{problems, testing::status};

    fn found(destination: Value, unreached: Value) -> Vec<String> {
        let mut status = status();
        status.queue = serde_json::from_value(json!({
            "queued_messages": 1, "jobs": 1, "held": 0, "bytes": 1, "late_after_ms": 3_600_000,
            "destinations": [destination], "unreached": unreached,
        }))
        .unwrap();
        problems(&status)
            .into_iter()
            .map(|problem| problem.found)
            .collect()
    }

    #[test]
    fn only_late_or_piled_up_mail_is_a_problem() {
        let to = |jobs: u64, age_ms: u64, last: Option<&str>| {
            json!({"destination": "far.test", "jobs": jobs, "sending": 0, "oldest_age_ms": age_ms,
                   "last": last, "rests_until": last.map(|_| "2026-01-01T00:00:00Z")})
        };
        let refused = Some("connection refused");
        assert!(
            found(to(19, 60_000, refused), json!([])).is_empty(),
            "routine"
        );
        assert!(
            found(to(50, 9_000_000, None), json!([])).is_empty(),
            "scheduled"
        );
        assert_eq!(
            found(to(1, 3_600_000, refused), json!([])),
            ["Mail to far.test has been deferred for over 1h: connection refused."]
        );
        assert_eq!(
            found(to(20, 60_000, refused), json!([])),
            ["20 deliveries are deferred: far.test cannot be reached."]
        );
        assert_eq!(
            found(
                to(0, 0, None),
                json!([{"shard": 2, "why": "no answer in 2 s"}])
            ),
            ["The queue of shard 2 cannot be read: no answer in 2 s."]
        );
    }
}
