//! Tracks recently logged errors, so that no failure is visible only in the log.

use std::{
    collections::HashMap,
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_cluster::CHECKED_ELSEWHERE;
use mailrook_control::PARTNER_WENT_ON;
use mailrook_types::{Domain, Timestamp};
use parking_lot::Mutex;
use tracing::{Event, Level, Subscriber, callsite::Identifier, field::Field};
use tracing_subscriber::{Layer, layer::Context};

/// Time for which an error stays in the status, long enough for a daily check to see it.
const REPORTED_FOR: Duration = Duration::from_secs(25 * 3_600);

/// Log layer that keeps the last error of each call site, which bounds its size.
#[derive(Clone, Default)]
pub struct RecentErrors(Arc<Mutex<HashMap<Identifier, LoggedError>>>);

/// Errors of one call site.
#[derive(Clone, Debug)]
pub struct LoggedError {
    /// Message of the last error, with its shard but no other log field, because fields may hold
    /// users' data.
    pub message: String,
    /// Number of occurrences.
    pub count: u64,
    /// Time of the last error.
    pub last: Timestamp,
    logged: Instant,
}

impl RecentErrors {
    /// Lists the errors, newest first. Call sites with the same message share an entry.
    pub fn list(&self) -> Vec<LoggedError> {
        let mut errors = self.0.lock();
        errors.retain(|_, error| error.logged.elapsed() < REPORTED_FOR);
        let mut list: Vec<LoggedError> = errors.values().cloned().collect();
        list.sort_by_key(|error| std::cmp::Reverse(error.logged));
        let mut merged: Vec<LoggedError> = Vec::new();
        for error in list {
            match merged.iter_mut().find(|of| of.message == error.message) {
                Some(newer) => newer.count += error.count,
                None => merged.push(error),
            }
        }
        merged
    }

    /// Clears all errors after an administrator has dealt with them.
    pub fn clear(&self) {
        self.0.lock().clear();
    }
}

impl<S: Subscriber> Layer<S> for RecentErrors {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let target = metadata.target();
        // Libraries log errors that their callers handle, so ignore those.
        let is_ours = target.starts_with("mailrook") || target.starts_with("murder_proxy");
        let has_own_check = [CHECKED_ELSEWHERE, mailrook_supervisor::LOG_TARGET].contains(&target);
        if *metadata.level() != Level::ERROR || !is_ours || has_own_check {
            return;
        }
        let (mut message, mut shard, mut is_takeover) = (String::new(), String::new(), false);
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            if field.name() == "message" {
                message = format!("{value:?}");
            } else if field.name() == "shard" {
                shard = format!("shard {value:?}: ");
            } else if field.name() == "cause" {
                is_takeover = format!("{value:?}").contains(PARTNER_WENT_ON);
            }
        });
        // A former primary stops its replicas as a normal step of its return.
        if is_takeover {
            return;
        }
        message.insert_str(0, &shard);
        let last = Timestamp::now();
        let mut errors = self.0.lock();
        let before = errors.get(&metadata.callsite()).map_or(0, |error| error.count);
        let error = LoggedError { message, count: before + 1, last, logged: Instant::now() };
        errors.insert(metadata.callsite(), error);
    }
}

/// Converts a logged error into a finding.
pub fn logged_error_problem(host: &Domain, error: &LoggedError) -> Finding {
    let (message, last) = (&error.message, error.last.rfc3339());
    let found = match error.count {
        1 => format!("An error was logged at {last}: {message}."),
        count => format!("An error was logged {count} times, last at {last}: {message}."),
    };
    Finding::new(Severity::Warning, "node", host, found)
        .with_advice(
            "See that node's log for details. Run `mailrook status --clear-errors` on that node to \
         clear this notice.",
        )
        .in_subsystem(Subsystem::Log)
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn same_message_of_two_call_sites_is_listed_once() {
        let errors = RecentErrors::default();
        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(errors.clone()),
            || {
                tracing::error!("a replica was stopped");
                tracing::error!("a replica was stopped");
            },
        );
        let counts: Vec<u64> = errors.list().iter().map(|error| error.count).collect();
        assert_eq!(counts, [2]);
    }

    #[test]
    fn repeated_failure_of_a_state_machine_assertion_is_listed_once() {
        let errors = RecentErrors::default();
        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(errors.clone()),
            || {
                for holds in [true, false, false] {
                    // It panics with debug assertions.
                    let _ = std::panic::catch_unwind(|| mailrook_kv::assert_or_log(holds, "a < b"));
                }
            },
        );
        let listed = errors.list();
        assert_eq!(Vec::from_iter(listed.iter().map(|error| error.count)), [1]);
        let expected = format!("the check \"a < b\" failed at {}:", file!());
        assert!(listed[0].message.starts_with(&expected), "{listed:?}");
    }

    #[test]
    fn an_error_names_its_shard() {
        let errors = RecentErrors::default();
        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(errors.clone()),
            || tracing::error!(shard = %mailrook_types::ShardId(2), cause = "CRC", "a replica was stopped"),
        );
        assert_eq!(errors.list()[0].message, "shard 2: a replica was stopped");
    }

    #[test]
    fn errors_are_counted_by_call_site_without_their_fields() {
        let errors = RecentErrors::default();
        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(errors.clone()),
            || {
                for _ in 0..3 {
                    tracing::error!(user = "alice", "the store is damaged");
                }
                tracing::warn!("a client went away");
                tracing::error!(cause = PARTNER_WENT_ON, "a replica was stopped");
                tracing::error!(target: "openraft::core", "an internal state");
                tracing::error!(target: CHECKED_ELSEWHERE, "the certificate has expired");
                tracing::error!(target: mailrook_supervisor::LOG_TARGET, "a job crashed");
            },
        );
        let listed = errors.list().into_iter().map(|error| (error.message, error.count));
        assert_eq!(listed.collect::<Vec<_>>(), [("the store is damaged".to_owned(), 3)]);
        errors.clear();
        assert!(errors.list().is_empty());
    }
}
