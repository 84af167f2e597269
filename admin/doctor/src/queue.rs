//! Health of the outbound queue.

use std::time::Duration;

use mailrook_admin_api::{
    DestinationBacklog, Finding, QueueOverview, Severity, Subsystem, UndeliverableBacklog,
    list_shards,
};
use mailrook_config::TimeSpan;
use mailrook_types::ShardId;

use super::{findings_builder::FindingsBuilder, node::STATUS_ADVICE};

/// Number of jobs for unreachable destinations that triggers a warning regardless of their age. A
/// few are routine, because users mistype domains. This many suggest that a relay host or a large
/// provider is down, or that port 25 is blocked.
const UNREACHABLE_JOBS_MIN: u64 = 20;

/// Maximum number of destinations listed in a finding.
const NAMED_MAX: usize = 3;

const ADVICE: &str = "`mailrook queue summary` shows the last error for each destination.";

pub(super) fn judge(notes: &mut FindingsBuilder, queue: &QueueOverview, reported: &[Finding]) {
    // The finding about an overloaded shard explains its slow queue, and has the remedy.
    let is_overloaded = |shard| {
        let name = format!("shard {}", ShardId(shard));
        (reported.iter()).any(|of| of.subsystem == Some(Subsystem::Load) && of.about == name)
    };
    let mut unreached = Vec::from_iter(&queue.unreached);
    unreached.retain(|of| !of.shard.is_some_and(is_overloaded));
    if let Some(first) = unreached.first() {
        let shards = unreached.iter().filter_map(|shard| shard.shard);
        let shards: Vec<ShardId> = shards.map(ShardId).collect();
        let part = match shards.is_empty() {
            true => "The queue".to_owned(),
            false => format!("The queue of {}", list_shards(&shards)),
        };
        notes.add(
            Severity::Warning,
            format!("{part} cannot be read: {}.", first.why),
            STATUS_ADVICE,
        );
    }
    for backlog in &queue.journal {
        let cause = backlog.last_error.as_deref().unwrap_or("they are on hold");
        let to = &backlog.to;
        notes.add(
            Severity::Warning,
            format!("The queue cannot deliver the journal reports for {to}: {cause}."),
            format!("They stay queued. `mailrook queue list --recipient {to}` lists them, and `mailrook queue retry --recipient {to}` tries again now. Held reports need `mailrook queue release ID` or `mailrook queue delete ID`."),
        );
    }
    judge_deferred(notes, queue);
    let mut held = queue.held;
    if let Some(undeliverable) = &queue.undeliverable {
        judge_undeliverable(notes, undeliverable);
        held = held.saturating_sub(undeliverable.jobs);
    }
    if held > 0 {
        let jobs = match held {
            1 => "1 job in the queue is".to_owned(),
            _ => format!("{held} jobs in the queue are"),
        };
        notes.add(
            Severity::Advice,
            format!("{jobs} held, and will not be delivered until released."),
            "Review it on the console's Held mail page, or with `mailrook queue list --state held`. `mailrook queue release ID` releases a message.",
        );
    }
}

fn judge_undeliverable(notes: &mut FindingsBuilder, backlog: &UndeliverableBacklog) {
    if backlog.deferred_addresses == 0 {
        let jobs = match backlog.jobs {
            1 => "1 job is".to_owned(),
            jobs => format!("{jobs} jobs are"),
        };
        return notes.add(
            Severity::Advice,
            format!("{jobs} held as undeliverable, and will expire after 30 days."),
            "`mailrook queue list --reason undeliverable` shows why. Fix the cause, then try again with `mailrook queue release --reason undeliverable`.",
        );
    }
    let named: Vec<String> = backlog.largest.iter().map(ToString::to_string).collect();
    let mut targets = named.join(", ");
    let more = (backlog.deferred_addresses).saturating_sub(named.len() as u64);
    if more > 0 {
        targets += &format!(" and {more} more");
    }
    notes.add(
        Severity::Warning,
        format!("Too much mail is held as undeliverable, so new mail for {targets} is deferred."),
        "`mailrook queue list --reason undeliverable` shows why. Fix the cause and run `mailrook queue release --reason undeliverable`, or remove the mail with `mailrook queue delete --reason undeliverable`, or raise `outgoing.undeliverable_size_max`. Mail is accepted again within about a minute.",
    );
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
            let found =
                format!("Mail to {} has been deferred for over {age}: {error}.", names(&late));
            return notes.add(Severity::Warning, found, ADVICE);
        }
    }
    let unreachable: Vec<_> = destinations().filter(|to| to.rests_until.is_some()).collect();
    let jobs: u64 = unreachable.iter().map(|to| to.jobs).sum();
    if jobs >= UNREACHABLE_JOBS_MIN {
        let found =
            format!("{jobs} deliveries are deferred: {} cannot be reached.", names(&unreachable));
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
    use mailrook_admin_api::{Finding, Severity, Subsystem};
    use serde_json::{Value, json};

    use crate::{problems, testing::status};

    fn found(destination: Value, unreached: Value) -> Vec<String> {
        let mut status = status();
        status.queue = serde_json::from_value(json!({
            "queued_messages": 1, "jobs": 1, "held": 0, "bytes": 1, "late_after_ms": 3_600_000,
            "destinations": [destination], "unreached": unreached,
        }))
        .unwrap();
        problems(&status).into_iter().map(|problem| problem.found).collect()
    }

    #[test]
    fn overload_explains_only_its_own_unreadable_queue() {
        let mut status = status();
        status.queue = serde_json::from_value(json!({
            "queued_messages": 0, "jobs": 0, "held": 0, "bytes": 0, "destinations": [],
            "late_after_ms": 3_600_000,
            "unreached": [{"shard": 2, "why": "no answer"}, {"shard": 3, "why": "no leader"}],
        }))
        .unwrap();
        let shard = "shard 2".to_owned();
        let overload = Finding::new(Severity::Warning, "node", &shard, "Overload.".to_owned());
        status.reported_problems = vec![overload.in_subsystem(Subsystem::Load)];
        let found = Vec::from_iter(problems(&status).into_iter().map(|problem| problem.found));
        assert_eq!(found, ["The queue of shard 3 cannot be read: no leader.", "Overload."]);
    }

    #[test]
    fn undeliverable_mail_is_a_problem_only_when_mail_is_deferred() {
        let with = |deferred: u64| {
            let mut status = status();
            status.queue = serde_json::from_value(json!({
                "queued_messages": 2, "jobs": 2, "held": 2, "bytes": 9, "destinations": [],
                "undeliverable": {"jobs": 2, "bytes": 9, "deferred_addresses": deferred,
                                  "largest": ["gone@far.test"]},
            }))
            .unwrap();
            status
        };
        assert!(problems(&with(0)).is_empty());
        let advice = "2 jobs are held as undeliverable, and will expire after 30 days.";
        let findings = crate::node::judge(&with(0));
        assert!(findings.iter().any(|finding| finding.found == advice));
        assert_eq!(
            problems(&with(2))[0].found,
            "Too much mail is held as undeliverable, so new mail for gone@far.test and 1 more is deferred."
        );
    }

    #[test]
    fn one_held_job_is_reported_in_the_singular() {
        for (held, text) in [(1, "1 job in the queue is held"), (2, "2 jobs in the queue are held")]
        {
            let queue = json!({"queued_messages": 1, "jobs": held, "held": held, "bytes": 1,
                               "destinations": []});
            let mut status = status();
            status.queue = serde_json::from_value(queue).unwrap();
            let advice = crate::overview(status).advice;
            assert!(advice.iter().any(|of| of.found.starts_with(text)), "{advice:?}");
        }
    }

    #[test]
    fn only_late_or_piled_up_mail_is_a_problem() {
        let to = |jobs: u64, age_ms: u64, last: Option<&str>| {
            json!({"destination": "far.test", "jobs": jobs, "sending": 0, "oldest_age_ms": age_ms,
                   "last": last, "rests_until": last.map(|_| "2026-01-01T00:00:00Z")})
        };
        let refused = Some("connection refused");
        assert!(found(to(19, 60_000, refused), json!([])).is_empty(), "routine");
        assert!(found(to(50, 9_000_000, None), json!([])).is_empty(), "scheduled");
        assert_eq!(
            found(to(1, 3_600_000, refused), json!([])),
            ["Mail to far.test has been deferred for over 1h: connection refused."]
        );
        assert_eq!(
            found(to(20, 60_000, refused), json!([])),
            ["20 deliveries are deferred: far.test cannot be reached."]
        );
        assert_eq!(
            found(to(0, 0, None), json!([{"shard": 2, "why": "no answer in 2 s"}])),
            ["The queue of shard 2 cannot be read: no answer in 2 s."]
        );
    }
}
