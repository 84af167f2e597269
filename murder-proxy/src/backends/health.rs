//! Health of the back ends as this node sees it: periodic probes, and the outcomes of logins.
//!
//! Health is only reported. Every login tries its back end, so a recovered one is used at once.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt, future::BoxFuture, stream};
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_admin_types::{BackendProbe, Finding, Severity, Subsystem};
use mailrook_auth::ProxiedProtocol;
use mailrook_store_api::{AccountDirectory, meta::BackendRecord};
use mailrook_types::{Address, Domain};
use murder_proxy_connector::check_backend;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::ExternalBackends;

/// Interval between the probes of a healthy back end. Each leaves a line in the back end's log.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// Interval at which the list of back ends is read, and changed or failing ones are probed.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Number of back ends that are probed at once.
const CONCURRENT_PROBES: usize = 32;

/// Number of consecutive temporary login failures that count as a problem. A single one may be a
/// locked POP3 maildrop.
const FAILED_LOGINS_MIN: u32 = 5;

/// Time after which failed logins no longer count as a problem.
const FAILED_LOGINS_LIFETIME: Duration = Duration::from_secs(600);

/// Health of each back end that is in use, by name.
#[derive(Debug, Default)]
pub(super) struct BackendHealth(Mutex<BTreeMap<String, BackendState>>);

/// Result of a login at a back end.
pub(super) enum LoginOutcome {
    Accepted,
    Rejected,
    /// The back end refused its own credentials for this user, so the server itself is up.
    MasterRefused,
    Unavailable(String),
}

#[derive(Debug, Default)]
struct BackendState {
    /// Epoch of the settings at the last probe, and its time.
    probed: Option<(u64, Instant)>,
    probes: Vec<BackendProbe>,
    logins: BTreeMap<ProxiedProtocol, LoginCounts>,
    /// Number of consecutive logins for which the back end's own credentials were missing or
    /// refused, with the time and the reason of the last. Logins with a user's password say nothing
    /// about these credentials, and so do not end the streak.
    master_streak: Option<(u32, Instant, String)>,
    /// Epoch of the settings to which `master_streak` applies.
    master_epoch: u64,
    /// Last user for whom the credentials of `master_epoch` worked.
    master_accepted: Option<Address>,
    /// Users in `master_streak`; at most [`FAILED_LOGINS_MIN`].
    master_refused: Vec<Address>,
}

#[derive(Debug, Default)]
struct LoginCounts {
    accepted: u64,
    rejected: u64,
    unavailable: u64,
    /// Number of consecutive temporary failures, with the time and the reason of the last.
    streak: Option<(u32, Instant, String)>,
}

impl ExternalBackends {
    /// Probes the back ends that are in use. `hostname` is this node's name. Never returns.
    pub fn watch<'a>(
        &'a self,
        directory: &'a dyn AccountDirectory,
        hostname: &'a Domain,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            loop {
                match directory.backends().await {
                    Ok(records) => self.probe_due(records, hostname).await,
                    Err(error) => tracing::debug!(%error, "cannot list the back ends"),
                }
                sleep(POLL_INTERVAL).await;
            }
        })
    }

    pub(super) async fn probe_due(&self, mut records: Vec<BackendRecord>, hostname: &Domain) {
        // After a cutover, a back end still checks the passwords that Mailrook has not stored yet.
        records.retain(|record| record.is_in_use() || self.health.fails_logins(record));
        let is_used = |name: &String| records.iter().any(|record| record.backend.name == *name);
        self.connectors.retain(is_used);
        self.health.0.lock().retain(|name, _| is_used(name));
        records.retain(|record| self.health.is_due(record));
        let probe = |record: BackendRecord| async move {
            let probes = match self.connectors.get(&record) {
                Ok(connector) => check_backend(&connector, hostname).await,
                Err(error) => vec![BackendProbe {
                    service: "settings".to_owned(),
                    address: String::new(),
                    error: Some(error),
                    certificate_error: false,
                }],
            };
            self.health.record_probes(&record, probes);
        };
        let probes = stream::iter(records).for_each_concurrent(CONCURRENT_PROBES, probe);
        probes.await;
    }

    /// True if the back end was in use when the list of back ends was last read.
    pub fn is_watched(&self, name: &str) -> bool {
        self.health.0.lock().contains_key(name)
    }

    /// Lists the failing servers of back ends, for the status of the node `host`.
    pub fn problems(&self, host: &Domain) -> Vec<Finding> {
        let mut problems = Vec::new();
        for (name, state) in self.health.0.lock().iter() {
            let mut add = |service: &str, found: &str, error: &str| {
                let found = format!("Back end {name} ({service}) {found}: {error}.");
                let advice = format!(
                    "Its users get temporary errors, and their mail waits in the queue. Check the \
                     server, then run `mailrook backend check {name}`."
                );
                let finding = Finding::new(Severity::Warning, "node", host, found);
                problems.push(finding.with_advice(advice).in_subsystem(Subsystem::Backend));
            };
            for probe in &state.probes {
                if let Some(error) = &probe.error {
                    add(&probe.service, "is down", error);
                }
            }
            for (protocol, counts) in &state.logins {
                let service = protocol.name();
                if let Some((FAILED_LOGINS_MIN.., at, error)) = &counts.streak
                    && at.elapsed() < FAILED_LOGINS_LIFETIME
                    && !is_down(&state.probes, service)
                {
                    add(service, "fails logins", error);
                }
            }
            if let Some((FAILED_LOGINS_MIN.., at, error)) = &state.master_streak
                && at.elapsed() < FAILED_LOGINS_LIFETIME
            {
                let found = format!(
                    "Back end {name} fails logins with tokens, app passwords and masters: {error}."
                );
                let advice = format!(
                    "Set its credentials with `mailrook backend set {name} --master-user NAME`, \
                     then run `mailrook backend check {name} --account ADDRESS`."
                );
                let finding = Finding::new(Severity::Warning, "node", host, found);
                problems.push(finding.with_advice(advice).in_subsystem(Subsystem::Backend));
            }
        }
        problems
    }

    /// Adds metrics for the state of each server, and for forwarded logins.
    pub fn add_metrics(&self, page: &mut MetricsPage) {
        let (mut servers, mut logins) = (Vec::new(), Vec::new());
        for (name, state) in self.health.0.lock().iter() {
            let labels =
                |service: &str| vec![("backend", name.clone()), ("service", service.to_owned())];
            for probe in &state.probes {
                servers.push((labels(&probe.service), u8::from(probe.error.is_none())));
            }
            for (protocol, counts) in &state.logins {
                for (result, count) in [
                    ("accepted", counts.accepted),
                    ("rejected", counts.rejected),
                    ("unavailable", counts.unavailable),
                ] {
                    let mut labels = labels(protocol.name());
                    labels.push(("result", result.to_owned()));
                    logins.push((labels, count));
                }
            }
        }
        let help = "1 if this node's last probe of the external back end's server succeeded.";
        page.add(MetricKind::Gauge, "backend_up", help, servers);
        let help = "Logins that were forwarded to external back ends.";
        page.add(MetricKind::Counter, "backend_logins_total", help, logins);
    }
}

impl BackendHealth {
    pub(super) fn record_login(
        &self,
        name: &str,
        protocol: ProxiedProtocol,
        outcome: LoginOutcome,
    ) {
        let mut states = self.0.lock();
        let state = states.entry(name.to_owned()).or_default();
        let counts = state.logins.entry(protocol).or_default();
        let streak = counts.streak.take().map_or(0, |(count, ..)| count);
        match outcome {
            LoginOutcome::Accepted => counts.accepted += 1,
            LoginOutcome::Rejected => counts.rejected += 1,
            LoginOutcome::MasterRefused => counts.unavailable += 1,
            LoginOutcome::Unavailable(error) => {
                counts.unavailable += 1;
                counts.streak = Some((streak.saturating_add(1), Instant::now(), error));
                // Probe early.
                state.probed = None;
            }
        }
    }

    /// Records a login with the back end's own credentials, and its error if they were missing or
    /// refused.
    pub(super) fn record_master_login(
        &self,
        record: &BackendRecord,
        user: &Address,
        error: Option<String>,
    ) {
        let mut states = self.0.lock();
        let state = states.entry(record.backend.name.clone()).or_default();
        if state.master_epoch != record.epoch {
            state.master_accepted = None;
        }
        if error.is_none() {
            state.master_accepted = Some(user.clone());
            state.master_refused.clear();
        } else if state.master_refused.contains(user) {
            // The credentials work for another user, so the back end may not know this one.
            let works_for_another =
                (state.master_accepted.as_ref()).is_some_and(|other| other != user);
            if works_for_another && !matches!(state.master_streak, Some((FAILED_LOGINS_MIN.., ..)))
            {
                return;
            }
        } else if state.master_refused.len() < FAILED_LOGINS_MIN as usize {
            state.master_refused.push(user.clone());
        }
        let streak = state.master_streak.take().map_or(0, |(count, ..)| count);
        // Missing credentials fail every such login, so one is proof enough.
        let count = match record.backend.credentials {
            Some(_) => streak.saturating_add(1),
            None => FAILED_LOGINS_MIN,
        };
        state.master_streak = error.map(|error| (count, Instant::now(), error));
        state.master_epoch = record.epoch;
    }

    fn fails_logins(&self, record: &BackendRecord) -> bool {
        let states = self.0.lock();
        let state = states.get(&record.backend.name);
        let counts = state.into_iter().flat_map(|state| state.logins.values());
        let mut streaks = counts.filter_map(|counts| counts.streak.as_ref());
        streaks.any(|(_, at, _)| at.elapsed() < FAILED_LOGINS_LIFETIME)
    }

    fn is_due(&self, record: &BackendRecord) -> bool {
        let states = self.0.lock();
        states.get(&record.backend.name).is_none_or(|state| {
            let is_recent = |(epoch, at): (u64, Instant)| {
                epoch == record.epoch && at.elapsed() < PROBE_INTERVAL
            };
            let has_failed = state.probes.iter().any(|probe| probe.error.is_some());
            has_failed || !state.probed.is_some_and(is_recent)
        })
    }

    fn record_probes(&self, record: &BackendRecord, probes: Vec<BackendProbe>) {
        let backend = &record.backend.name;
        let mut states = self.0.lock();
        let state = states.entry(backend.clone()).or_default();
        for probe in &probes {
            let service = probe.service.as_str();
            match (&probe.error, is_down(&state.probes, service)) {
                (Some(error), false) => tracing::warn!(backend, service, error, "back end is down"),
                (None, true) => {
                    tracing::info!(backend, service, "back end is up again");
                    for counts in state.logins.values_mut() {
                        counts.streak = None;
                    }
                }
                _ => {}
            }
        }
        if state.master_epoch < record.epoch {
            state.master_streak = None;
        }
        (state.probed, state.probes) = (Some((record.epoch, Instant::now())), probes);
    }
}

fn is_down(probes: &[BackendProbe], service: &str) -> bool {
    let mut probes = probes.iter();
    probes.any(|probe| probe.service == service && probe.error.is_some())
}
