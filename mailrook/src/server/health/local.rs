//! Status that a node can determine without contacting other nodes.

use std::{path::Path, time::Duration};

use mailrook_admin_api::{Finding, ServerStatus, Severity, Subsystem};
use mailrook_health::{
    LoginSettings, catch_ups, certificate_infos, cluster_secret_problem, default_gateways,
    failed_orders, failing_catch_up, foreign_cluster_problems, forwarder_problem, garbage_problems,
    job_problem, latency_problem, link_problems, logged_error_problem, loopback_client_problem,
    memory_problems, missing_ldap_users, node_memory, refused_ldap_users, repair_problem,
    reverse_proxy_problem, seed_problem, stalled_maintenance, standby_problem,
};
use mailrook_hooks::HookStatus;
use mailrook_sender::{BackendTransport, PausedProvider, RelayDenial};
use mailrook_sendmail::SpoolHealth;
use mailrook_sieve_delivery::SharedScriptFailure;
use mailrook_supervisor::job_statuses;
use mailrook_types::Domain;
use mailrook_web::PROXY_WATCH;

use crate::{
    logging, process,
    server::{clock, rspamd_training, running_server::RunningServer, word_index},
};

/// Time for which the status reports a dropped log line.
const DROPPED_LINES_REPORTED_FOR: Duration = Duration::from_secs(3_600);

/// Maximum number of pauses, and of refused logins, in a node's status.
const PAUSES_REPORTED_MAX: usize = 20;

impl RunningServer {
    /// Like [`RunningServer::local_status`], but first clears the recorded failure of a Sieve
    /// script that has since been changed, checks the login settings against the directory, and
    /// looks up the busiest accounts.
    pub(in crate::server) async fn refreshed_local_status(&self) -> ServerStatus {
        if let Some(sieve) = &self.sieve_delivery {
            sieve.forget_outdated_failure().await;
        }
        if let Some(shaper) = &self.traffic_shaper {
            shaper.refresh_paused().await;
        }
        if let Some(store) = self.local_node() {
            let settings = LoginSettings::of(&self.config.read());
            let (checks, loads) = (&self.health_metrics, store.node.load());
            let evicted = async {
                if let Some(pool) = self.pool_usage() {
                    checks.evicted.refresh(&pool, &store.looking).await;
                }
            };
            futures::join!(
                evicted,
                checks.logins.refresh(settings, &store.looking),
                checks.overload.refresh(&loads, &store.looking),
                checks.unfreed_mail.refresh(&store.node, &store.looking),
            );
        }
        self.local_status()
    }

    /// Status without the parts that other nodes provide.
    pub(in crate::server) fn local_status(&self) -> ServerStatus {
        let node = self.node_status();
        let mut status = self.listeners.status(self.not_ready_because(), node.as_ref());
        status.draining = self.client_drain.read().is_some();
        let expiries = crate::tls::without_temporary(self.expiries());
        status.certificates = certificate_infos(&expiries);
        status.scrub = self.scrub.status();
        let orders = self.certificate_orders.get();
        status.failed_orders = failed_orders(orders, &self.config.read(), &expiries);
        status.catch_ups = catch_ups(&self.config.read().cluster.name, node.as_ref());
        let host = &status.hostname;
        let hooks = self.filter.iter().flat_map(|filter| filter.hooks().statuses());
        let mut problems: Vec<Finding> =
            hooks.filter_map(|hook| failing_filter(host, &hook)).collect();
        let controllers = self.rspamd_controllers.iter();
        problems.extend(controllers.filter_map(|one| rspamd_training::problem(host, one)));
        problems.extend(node.iter().flat_map(|node| clock::problems(self, host, node)));
        if let Some(node) = &node {
            problems.extend(garbage_problems(host, &node.garbage));
            let unfreed = self.local_node().map(|store| store.node.unfreed_mail());
            let check = &self.health_metrics.unfreed_mail;
            problems.extend(check.problem(host, unfreed.unwrap_or_default(), node.disk_full));
        }
        let sieve = self.sieve_delivery.as_ref();
        let failure = sieve.and_then(|sieve| sieve.shared_script_failure());
        problems.extend(failure.map(|failure| failing_script(host, &failure)));
        problems.extend(self.acceptors.backends.problems(host));
        problems.extend(self.ldap.sync().iter().flat_map(|sync| sync.problems(host)));
        problems.extend(self.health_metrics.logins.problems());
        let refused = self.foreign_passwords.users_refused_by_ldap();
        problems.extend(refused.map(|count| refused_ldap_users(host, count)));
        let missing = self.foreign_passwords.users_missing_in_ldap();
        problems.extend(missing.map(|count| missing_ldap_users(host, count)));
        problems.extend(self.oauth_health.problems(host));
        problems.extend(self.cold.problem(host));
        let transport = self.backend_transport.iter();
        let denials = transport.flat_map(BackendTransport::relay_denials);
        let denials = denials.filter(|denial| self.acceptors.backends.is_watched(&denial.backend));
        problems.extend(denials.map(|denial| relay_denied(host, &denial)));
        let paused = self.traffic_shaper.iter().flat_map(|shaper| shaper.paused());
        // One busy mailbox or one message is no problem of the server.
        let paused = paused.filter(|pause| !pause.scope.is_individual());
        problems
            .extend(paused.take(PAUSES_REPORTED_MAX).map(|provider| throttled(host, &provider)));
        if let Some(shaper) = &self.traffic_shaper {
            let refusals = shaper.refused_logins().into_iter().take(PAUSES_REPORTED_MAX);
            problems.extend(refusals.map(|(relay, reply)| refused_login(host, &relay, &reply)));
            let config = self.config.read();
            problems.extend(mailrook_doctor::missing_source_addresses(host, &config.outgoing));
        }
        let front = self.acceptors.front();
        let suspects = front.forwarders().suspects(&default_gateways());
        problems.extend(forwarder_problem(&self.config.read(), &suspects));
        if let Some(ip) = front.forwarders().filtered_loopback() {
            let is_stored = self.settings.applied().stored.values.get("smtp_client").is_some();
            problems.extend(loopback_client_problem(&self.config.read(), ip, is_stored));
        }
        let proxy = PROXY_WATCH.suspect();
        problems.extend(proxy.map(|proxy| reverse_proxy_problem(&self.config.read(), &proxy)));
        problems.extend(self.spf_standby.as_ref().and_then(|standby| standby.problem(host)));
        let spool = self.config.read().local.spool.clone();
        problems.extend(spool_problems(host, &spool, &self.spool_health.read()));
        problems.extend(self.settings.applied().problems(&self.config.read()));
        problems.extend(self.unusable_files.read().clone());
        problems.extend(self.quarantine_reminder.read().clone());
        problems.extend(self.local_node().iter().flat_map(link_problems));
        let is_disk_full = node.as_ref().is_some_and(|node| node.disk_full);
        for catch_up in &status.catch_ups {
            problems.extend(failing_catch_up(catch_up, is_disk_full));
        }
        problems.extend(mailrook_health::unwritten_audit_entries(host, &self.audit_log));
        problems.extend(self.health_metrics.history.problem(host));
        let (name, jobs) = (self.config.read().cluster.name.clone(), job_statuses());
        problems.extend(jobs.iter().filter_map(|job| job_problem(host, &name, job)));
        // A full disk is reported by itself.
        if node.as_ref().is_some_and(|node| !node.disk_full) {
            problems.extend(word_index::problem(self, host, &name));
        }
        problems.extend(self.crashes.problem(&name));
        let agent = self.store.read().as_ref().map(|store| store.recovery.clone());
        problems.extend(agent.iter().flat_map(|agent| crate::server::recovery::problems(agent)));
        problems.extend(self.local_node().iter().flat_map(foreign_cluster_problems));
        problems.extend(self.local_node().and_then(|store| seed_problem(&name, &store)));
        let secret =
            (self.store.read().as_ref()).and_then(|store| store.formation()?.secret_problem());
        problems.extend(secret.map(|cause| cluster_secret_problem(&name, &cause)));
        let waiting =
            (self.store.read().as_ref()).and_then(|store| store.formation()?.waiting_replacement());
        problems.extend(waiting.map(|why| {
            let found = format!("A node has started with an empty data directory, and {why}.");
            Finding::new(Severity::Warning, "node", &name, found)
                .with_advice("See docs/guides/cluster/forming.md.")
                .in_subsystem(Subsystem::Replica)
        }));
        if let Some(store) = self.local_node() {
            let node = store.node;
            let health = node.health();
            problems.extend(latency_problem(&name, &health));
            problems.extend(self.health_metrics.overload.problems(&node.load(), &health));
            // The scrub reports the damage of replicas that still serve.
            let log_only = node.repairs().into_iter().filter(|repair| repair.is_log_only);
            problems.extend(log_only.map(|repair| repair_problem(&name, &repair)));
            if let Some(mut pair) = node.pair_state() {
                // The groups keep a removed standby for a moment.
                let members = store.peers.map(|peers| peers.members()).unwrap_or_default();
                pair.partner.take_if(|partner| members.iter().all(|(id, _)| id != partner));
                problems.extend(standby_problem(&name, &pair));
            }
            problems.extend(stalled_maintenance(&name, node.maintenance_stalled_for()));
        }
        if let Some(pool) = self.pool_usage() {
            let config = self.config.read();
            status.memory = vec![node_memory(&config, &pool, process::resident_bytes())];
            problems.extend(memory_problems(&config, &pool, &self.health_metrics.evicted));
        }
        let errors = self.log.errors.list();
        problems.extend(errors.iter().map(|error| logged_error_problem(host, error)));
        problems.extend(dropped_log_lines(host));
        status.reported_problems = problems;
        status
    }
}

fn dropped_log_lines(host: &Domain) -> Option<Finding> {
    let dropped = logging::dropped_lines();
    if dropped.last?.elapsed() >= DROPPED_LINES_REPORTED_FOR {
        return None;
    }
    let count = dropped.count;
    let found = format!("Log lines were dropped within the last hour ({count} since startup).");
    let advice = "Check the program that reads the server's standard error, such as journald: it \
                  has stalled, exited or is too slow. Mail is not affected.";
    let finding = Finding::new(Severity::Warning, "node", host, found);
    Some(finding.with_advice(advice).in_subsystem(Subsystem::Log))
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
            "Check that the filter is running at the address in [[hook]], and read its log. While \
             it fails, mail is accepted unfiltered or deferred, depending on on_failure.",
        )
    };
    let finding = Finding::new(Severity::Warning, "node", host, found);
    Some(finding.with_advice(advice).in_subsystem(Subsystem::Filter))
}

fn throttled(host: &Domain, provider: &PausedProvider) -> Finding {
    let PausedProvider { name, scope, reply, .. } = provider;
    let source = provider.source.map_or_else(|| host.to_string(), |ip| ip.to_string());
    let found = match scope.is_wide() {
        true => format!("{name} is throttling mail from {source}, so delivery is paused: {reply}"),
        false => format!("{name} is throttling {scope}, so only that is paused: {reply}"),
    };
    let advice = format!(
        "One message probes it after {}, and delivery then resumes slowly. If this recurs, set a \
         rate in [[outgoing.route]], and look for bulk senders with `mailrook queue summary`.",
        provider.probe_at.rfc3339()
    );
    let finding = Finding::new(Severity::Warning, "node", host, found);
    finding.with_advice(advice).in_subsystem(Subsystem::Queue)
}

fn refused_login(host: &Domain, relay: &str, reply: &str) -> Finding {
    let found = format!("The relay host {relay} refuses the login: {reply}");
    let advice = "Its mail is deferred. Correct the route's user or password_file, or repeat \
                  `mailrook sending relay set`. Then run `mailrook queue retry`.";
    let finding = Finding::new(Severity::Warning, "node", host, found);
    finding.with_advice(advice).in_subsystem(Subsystem::Queue)
}

fn relay_denied(host: &Domain, denial: &RelayDenial) -> Finding {
    let RelayDenial { backend, domain, reply } = denial;
    let found = format!("Back end {backend} does not accept mail for {domain}: {reply}.");
    let advice = "That mail is deferred. Add the domain to the server's local or relay domains, \
                  then run `mailrook queue retry --recipient DOMAIN`.";
    let finding = Finding::new(Severity::Warning, "node", host, found);
    finding.with_advice(advice).in_subsystem(Subsystem::Backend)
}

fn failing_script(host: &Domain, failure: &SharedScriptFailure) -> Finding {
    let SharedScriptFailure { script, error } = failure;
    let found = format!("The Sieve script {script} failed within the last hour: {error}.");
    let advice = "Correct it with `mailrook sieve put`, or remove it. \
                  The affected mail is kept, but later scripts may not have run.";
    let finding = Finding::new(Severity::Warning, "node", host, found);
    finding.with_advice(advice).in_subsystem(Subsystem::Filter)
}

fn spool_problems(host: &Domain, spool: &Path, health: &SpoolHealth) -> Vec<Finding> {
    let mut problems = Vec::new();
    let mut add = |found: String, advice: &str| {
        let found = format!("The sendmail spool {} of {host} {found}.", spool.display());
        let finding = Finding::new(Severity::Warning, "node", host, found);
        problems.push(finding.with_advice(advice).in_subsystem(Subsystem::Queue));
    };
    let messages = |count: usize| if count == 1 { "message" } else { "messages" };
    let SpoolHealth { failed, overdue, unreadable } = health;
    if let Some(error) = unreadable {
        add(
            format!("cannot be read: {error}"),
            "Mail in the spool is not delivered. The spool must be owned by the server's user and \
             group with mode 3733, and its files must belong to that group.",
        );
    }
    if *overdue > 0 {
        add(
            format!("has held {overdue} {} for more than an hour", messages(*overdue)),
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
