//! Status, metrics and problems of the memory budget.

use std::{collections::BTreeMap, time::Duration};

use mailrook_admin_api::{Finding, NodeMemory, Severity, Subsystem};
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_budget::sizing::{LimitSource, MemoryLimit};
use mailrook_budget::{MemoryUse, PoolUsage, ResourceOwner, UseUsage};
use mailrook_config::{AutoSize, Config};
use mailrook_store_api::{AccountDirectory, DirectoryCalls as _, meta::meta_query};
use mailrook_types::{AccountId, Address};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

/// Timeout for looking up the addresses, well within that of a health report.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// Time for which a refusal remains a problem.
const REFUSAL_REPORTED_FOR: Duration = Duration::from_secs(15 * 60);

/// Addresses of the accounts whose uploads were recently evicted.
#[derive(Default)]
pub struct EvictedAccounts(Mutex<BTreeMap<ResourceOwner, Address>>);

impl EvictedAccounts {
    /// Looks up the accounts to be named.
    pub async fn refresh(&self, pool: &PoolUsage, directory: &dyn AccountDirectory) {
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let mut addresses = BTreeMap::new();
        for usage in &pool.uses {
            let Some(owner @ ResourceOwner::Account(id)) = evicted_owner(usage) else {
                continue;
            };
            let lookup = directory.read(meta_query::account_by_id(AccountId(id)));
            if let Ok(Ok(Some(record))) = timeout_at(deadline, lookup).await {
                addresses.insert(owner, record.address);
            }
        }
        *self.0.lock() = addresses;
    }

    fn name(&self, owner: ResourceOwner) -> String {
        let addresses = self.0.lock();
        addresses.get(&owner).map_or_else(|| owner.to_string(), Address::to_string)
    }
}

/// Describes this node's budget and its use.
pub fn node_memory(config: &Config, pool: &PoolUsage, resident_bytes: Option<u64>) -> NodeMemory {
    NodeMemory {
        node: config.cluster.name.clone(),
        budget_bytes: config.memory.budget_bytes(),
        budget_source: budget_source(config).to_owned(),
        limit_bytes: MemoryLimit::current().bytes,
        resident_bytes,
        pool_bytes: pool.total,
        pool_used_bytes: pool.used,
    }
}

/// Reports settings that need more memory than there is, and recent refusals for lack of memory.
pub fn memory_problems(
    config: &Config,
    pool: &PoolUsage,
    evicted: &EvictedAccounts,
) -> Vec<Finding> {
    let oversized = config.memory_warning().map(|(found, remedy)| {
        Finding::new(Severity::Warning, "node", &config.hostname, format!("The {found}."))
            .with_advice(format!("To keep it from running out of memory, {remedy}."))
            .in_subsystem(Subsystem::Configuration)
    });
    let refusals = pool.uses.iter().filter_map(|usage| refusal_problem(config, usage, evicted));
    oversized.into_iter().chain(refusals).collect()
}

/// Adds the budget, and the use of the pool for messages in transit.
pub fn add_memory_metrics(page: &mut MetricsPage, config: &Config, pool: &PoolUsage) {
    page.one(
        MetricKind::Gauge,
        "memory_limit_bytes",
        "The cgroup's limit or the machine's memory at startup, whichever is less.",
        MemoryLimit::current().bytes,
    );
    let source = vec![("source", budget_source(config).to_owned())];
    page.add(
        MetricKind::Gauge,
        "memory_budget_bytes",
        "Memory from which all caches and buffers are sized.",
        [(source, config.memory.budget_bytes())],
    );
    page.one(
        MetricKind::Gauge,
        "memory_pool_bytes",
        "Size of the pool for messages in transit.",
        pool.total,
    );
    let by_use = |value: fn(&UseUsage) -> u64| {
        let uses = pool.uses.iter();
        uses.map(move |usage| (vec![("use", usage.memory_use.name().to_owned())], value(usage)))
    };
    page.add(
        MetricKind::Gauge,
        "memory_pool_used_bytes",
        "Memory that is reserved for messages in transit.",
        by_use(|usage| usage.used),
    );
    page.add(
        MetricKind::Gauge,
        "memory_waiting_requests",
        "Requests that are waiting for memory.",
        by_use(|usage| usage.waiting),
    );
    page.add(
        MetricKind::Counter,
        "memory_refusals_total",
        "Requests that were refused for lack of memory.",
        by_use(|usage| usage.refusals),
    );
}

fn budget_source(config: &Config) -> &'static str {
    match (config.memory.budget, MemoryLimit::current().source) {
        (AutoSize::Fixed(_), _) => "setting",
        (AutoSize::Auto, LimitSource::Cgroup) => "cgroup",
        (AutoSize::Auto, LimitSource::Machine) => "machine",
    }
}

fn evicted_owner(usage: &UseUsage) -> Option<ResourceOwner> {
    let (owner, age) = usage.last_eviction?;
    (age < REFUSAL_REPORTED_FOR).then_some(owner)
}

fn refusal_problem(
    config: &Config,
    usage: &UseUsage,
    evicted: &EvictedAccounts,
) -> Option<Finding> {
    if usage.since_refusal? >= REFUSAL_REPORTED_FOR {
        return None;
    }
    let requests = match usage.memory_use {
        MemoryUse::Smtp => "Incoming messages",
        MemoryUse::Imap => "IMAP commands",
        MemoryUse::Jmap => "JMAP requests",
        MemoryUse::Queue => "Deliveries from the queue",
        MemoryUse::Search => "Searches",
        // The client is served anyway.
        MemoryUse::ReadAhead | MemoryUse::Extraction => return None,
    };
    let mut remedy = match config.memory.budget {
        AutoSize::Fixed(_) => "raise memory.budget".to_owned(),
        AutoSize::Auto => "give the node more memory".to_owned(),
    };
    let mut found = format!(
        "{requests} were deferred for lack of memory in the last {} minutes ({} since startup).",
        REFUSAL_REPORTED_FOR.as_secs() / 60,
        usage.refusals
    );
    if let Some(owner) = evicted_owner(usage) {
        let name = evicted.name(owner);
        found +=
            &format!(" The last upload that was dropped for holding up others came from {name}.");
        remedy = format!("check that client for stalled or parallel uploads. Otherwise {remedy}");
    }
    let advice =
        format!("If this recurs, {remedy}, and restart: see docs/guides/operations/overload.md.");
    let finding = Finding::new(Severity::Warning, "node", &config.hostname, found);
    Some(finding.with_advice(advice).in_subsystem(Subsystem::Server))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn problems(settings: &str, memory_use: MemoryUse, age: Option<Duration>) -> Vec<Finding> {
        let text = format!(
            "hostname = \"m.test\"\nmemory.budget = \"320MiB\"\n{settings}\n\
             [[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n"
        );
        let config = Config::parse(&text, Path::new("/etc/x.toml")).unwrap();
        let pool = PoolUsage {
            total: config.message_memory().0,
            used: 0,
            waiting: 0,
            uses: vec![UseUsage {
                memory_use,
                used: 0,
                waiting: 0,
                refusals: u64::from(age.is_some()),
                since_refusal: age,
                last_eviction: age
                    .filter(|_| memory_use == MemoryUse::Imap)
                    .map(|age| (ResourceOwner::Account(7), age)),
            }],
            top_owners: Vec::new(),
        };
        let evicted = EvictedAccounts::default();
        let address = Address::parse("a@m.test").unwrap();
        evicted.0.lock().insert(ResourceOwner::Account(7), address);
        memory_problems(&config, &pool, &evicted)
    }

    #[test]
    fn recent_memory_refusal_is_a_problem() {
        let now = Some(Duration::ZERO);
        let problem = problems("", MemoryUse::Jmap, now).remove(0);
        assert!(problem.found.starts_with("JMAP requests were deferred"));
        assert!(problem.advice.unwrap().contains("raise memory.budget"));
        assert_eq!(problems("", MemoryUse::Jmap, None), []);
        assert_eq!(problems("", MemoryUse::Jmap, Some(REFUSAL_REPORTED_FOR)), []);
        assert_eq!(problems("", MemoryUse::ReadAhead, now), []);
    }

    #[test]
    fn size_limit_beyond_the_budget_is_a_problem() {
        let problem = problems("smtp.message_size_max = \"1GB\"", MemoryUse::Smtp, None).remove(0);
        assert!(problem.advice.unwrap().contains("smtp.message_size_max"));
    }

    #[test]
    fn owner_of_an_evicted_upload_is_named() {
        let problem = problems("", MemoryUse::Imap, Some(Duration::ZERO)).remove(0);
        assert!(problem.found.ends_with("came from a@m.test."));
        assert!(problem.advice.unwrap().contains("check that client"));
    }
}
