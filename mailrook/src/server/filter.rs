//! Inbound mail filter, built from the configuration.

use std::sync::Arc;

use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_bayes::JunkClassifier;
use mailrook_config::Config;
use mailrook_dns::Resolve;
use mailrook_filter::{ReputationStore, SpamFilter, SpamFilterDependencies, StandingSink};
use mailrook_hooks::{HookStatus, Hooks};
use mailrook_reports::DmarcResultCollector;
use mailrook_store_api::{AccountDirectory, Mailstore, SharedTables};

use super::services::{Services, cpu_pool};

/// Creates the filter on nodes that accept mail, which are those with a DNS resolver.
///
/// # Errors
/// Returns a description of the problem, with a remedy.
pub fn filter(
    config: &Config,
    dns: Option<&Arc<dyn Resolve>>,
    shared: Arc<dyn SharedTables>,
    mailstore: Arc<dyn Mailstore>,
    directory: Arc<dyn AccountDirectory>,
    words: Arc<JunkClassifier>,
    reports: Option<DmarcResultCollector>,
) -> Result<Option<Arc<SpamFilter>>, String> {
    let Some(dns) = dns.map(Arc::clone) else {
        return Ok(None);
    };
    let hooks = config.hook.clone();
    let size_max = config.smtp.message_size_max.as_usize();
    let services = SpamFilterDependencies {
        dns,
        shared,
        mailstore,
        directory,
        classifier: words,
        hooks: Hooks::new(hooks, size_max).map_err(|error| error.to_string())?,
        reports,
        blocking_pool: cpu_pool(),
    };
    let filter = SpamFilter::new(config.filter.clone(), &config.hostname, services);
    let filter = filter.map_err(|error| format!("hostname: {error}"))?;
    Ok(Some(Arc::new(filter)))
}

/// Lets users' verdicts change senders' standing, and unreported senders teach ham, also on a node
/// that accepts no mail.
pub(super) fn add_standing_sink(services: &Services, filter: Option<&SpamFilter>) {
    let reputation = match filter {
        Some(filter) => Arc::clone(filter.reputation()),
        None => ReputationStore::new(Arc::clone(&services.tables)),
    };
    let sink = StandingSink::new(Arc::clone(&services.tables), reputation);
    services.bayes.add_sink(Arc::new(sink));
    services.bayes.identify_senders_with(mailrook_filter::authenticated_sender);
}

/// Adds the filter's metrics.
pub fn add_figures(page: &mut MetricsPage, filter: &SpamFilter) {
    for (name, total) in filter.metrics().snapshot() {
        let help = format!("Inbound mail filter: {}.", name.replace('_', " "));
        page.one(MetricKind::Counter, &format!("filter_{name}_total"), &help, total);
    }
    let rests: Vec<HookStatus> = filter.hooks().statuses().collect();
    let label = |rest: &HookStatus| vec![("hook", rest.hook.clone())];
    page.add(
        MetricKind::Gauge,
        "hook_circuit_open",
        "1 if the hook's circuit breaker is open: the filter hangs and is not called until it responds.",
        rests
            .iter()
            .map(|rest| (label(rest), u8::from(rest.is_circuit_open))),
    );
    page.add(
        MetricKind::Counter,
        "hook_circuit_opened_total",
        "Number of times the hook's circuit breaker opened because the filter hung.",
        rests.iter().map(|rest| (label(rest), rest.circuit_open_count)),
    );
}
