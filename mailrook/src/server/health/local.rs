//! Status that a node knows without asking another.

use std::path::Path;

use mailrook_admin_api::{Finding, ServerStatus, Severity, Subsystem};
use mailrook_hooks::HookStatus;
use mailrook_types::{Domain, Timestamp};

use super::catch_up::{catch_ups, failing_catch_up};
use super::quarantine::forgotten_quarantine;
use crate::{
    logging::LoggedError,
    server::{
        acme, certificates, clock, garbage_health, partial_partition::link_problems,
        running_server::RunningServer, store_dir,
    },
    spool::SpoolHealth,
};

impl RunningServer {
    /// Status without the parts that other nodes provide.
    pub(super) fn local_status(&self) -> ServerStatus {
        let node = self.node_status();
        let mut status = self.shell.status(self.not_ready_because(), node.as_ref());
        status.draining = self.client_drain.read().is_some();
        status.certificates = certificates::infos(&self.expiries());
        status.scrub = self.scrub.status();
        status.failed_orders = acme::failed_orders(self);
        status.catch_ups = catch_ups(&self.config.read().cluster.name, node.as_ref());
        let host = &status.hostname;
        let hooks = self
            .filter
            .iter()
            .flat_map(|filter| filter.hooks().statuses());
        let mut problems: Vec<Finding> = hooks
            .filter_map(|hook| failing_filter(host, &hook))
            .collect();
        problems.extend(
            node.iter()
                .flat_map(|node| clock::problems(self, host, node)),
        );
        if let Some(node) = &node {
            problems.extend(garbage_health::problems(host, &node.garbage));
        }
        let spool = self.config.read().local.spool.clone();
        problems.extend(spool_problems(host, &spool, &self.spool_health.read()));
        let store_dir = store_dir(&self.config.read());
        problems.extend(forgotten_quarantine(host, &store_dir, Timestamp::now()));
        let store = self.store.read().clone();
        problems.extend(store.iter().flat_map(|store| link_problems(store)));
        problems.extend(status.catch_ups.iter().filter_map(failing_catch_up));
        let errors = self.log.errors.list();
        problems.extend(errors.iter().map(|error| logged_error(host, error)));
        status.reported_problems = problems;
        status
    }
}

fn failing_filter(host: &Domain, status: &HookStatus) -> Option<Finding> {
    let name = &status.hook;
    let (found, advice) = if status.is_circuit_open {
        (
            format!("The filter {name} does not respond."),
            "Restart it. It is used again as soon as it responds.",
        )
    } else {
        let reason = status.last_failure.as_ref()?;
        (
            format!("The last call to the filter {name} failed: {reason}."),
            "Check that it runs at the address in [[hook]], and read its log. While it fails, mail passes without it or is deferred, as on_failure says.",
        )
    };
    let finding = Finding::new(Severity::Warning, "node", host, found);
    Some(finding.with_advice(advice).in_subsystem(Subsystem::Filter))
}

fn spool_problems(host: &Domain, spool: &Path, health: &SpoolHealth) -> Vec<Finding> {
    let mut problems = Vec::new();
    let mut add = |found: String, advice: &str| {
        let found = format!("The sendmail spool {} of {host} {found}.", spool.display());
        let finding = Finding::new(Severity::Warning, "node", host, found);
        problems.push(finding.with_advice(advice).in_subsystem(Subsystem::Queue));
    };
    let messages = |count: usize| if count == 1 { "message" } else { "messages" };
    let SpoolHealth {
        failed,
        overdue,
        unreadable,
    } = health;
    if let Some(error) = unreadable {
        add(
            format!("cannot be read: {error}"),
            "Mail in it is not delivered. The spool must belong to the server's user and group, with mode 3733, and everything in it to that group.",
        );
    }
    if *overdue > 0 {
        add(
            format!(
                "has held {overdue} {} for more than an hour",
                messages(*overdue)
            ),
            "`mailq` as root on that node lists the files, and its log says why they are deferred.",
        );
    }
    if *failed > 0 {
        add(
            format!("holds {failed} failed {}", messages(*failed)),
            "`mailq` as root on that node lists the files, and its log has the reasons. Fix the cause and remove the suffix .failed to send a message again, or delete its file.",
        );
    }
    problems
}

fn logged_error(host: &Domain, error: &LoggedError) -> Finding {
    let (message, last) = (&error.message, error.last.rfc3339());
    let found = match error.count {
        1 => format!("An error was logged at {last}: {message}."),
        count => format!("An error was logged {count} times, last at {last}: {message}."),
    };
    Finding::new(Severity::Warning, "node", host, found)
        .with_advice("That node's log has the details. `mailrook status --clear-errors` there clears this notice.")
        .in_subsystem(Subsystem::Log)
}
