//! Traffic shaping: rate limits, connection limits, and pauses for providers that throttle.
//!
//! - `replies`: recognises throttling.
//! - `provider`: a provider's state for one source address, without I/O.
//! - `shared_row`: a node's view of such state in a cluster-wide table.
//! - `pacer`: gives a job its turn, or postpones it.
//! - `backlog`: due times for postponed jobs.
//! - `connection_limit`: connections per route and provider.
//! - `window`: concurrent transmissions per provider, if the route has no such limit.
//!
//! Delivery to a healthy provider without a rate limit writes nothing, and reads one row per second.

mod backlog;
mod connection_limit;
mod pacer;
mod provider;
pub(crate) mod replies;
mod shared_row;
#[cfg(test)]
mod tests;
mod window;

use std::{collections::HashMap, fmt, net::IpAddr, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_shared_state::{Codec, Edit, Table, table_ids};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::Timestamp;
use parking_lot::Mutex;

pub(crate) use connection_limit::ConnectionLimit;
pub(crate) use pacer::{Clearance, Lane, POSTPONED_STATUS, Postponement, Turn};
use provider::ProviderState;
use shared_row::{RowValue, SharedRow};

use crate::OutboundRoute;

const PROVIDERS: Table<ProviderState> =
    Table::new(table_ids::TRAFFIC_SHAPING, Codec::JSON).discarding_undecodable();
const PROVIDER_PREFIX: &str = "provider ";

/// Time of the next message, by route and provider.
const RATES: Table<Timestamp> =
    Table::new(table_ids::TRAFFIC_SHAPING, Codec::JSON).discarding_undecodable();

/// Number of entries of a [`Registry`] at which the unused ones are dropped: a few megabytes.
const ENTRIES_MAX: usize = 8_192;

/// Maximum number of providers that one `queue retry` affects.
const RETRIED_PROVIDERS_MAX: u32 = 200;

type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Hosts that share their limits, as seen from one source address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provider {
    /// Registered domain of the preferred MX host, or the relay host.
    pub name: String,
    /// Source address; `None` if the system chooses.
    pub source: Option<IpAddr>,
    /// Identifies the hosts and credentials within the provider that are unreachable together.
    pub next_hop: String,
}

/// Provider that is paused because it throttles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PausedProvider {
    /// [`Provider::name`].
    pub name: String,
    /// [`Provider::source`].
    pub source: Option<IpAddr>,
    /// Reply that caused the pause.
    pub reply: String,
    /// Earliest time of the next probe.
    pub probe_at: Timestamp,
}

/// Traffic shaping state of one node.
pub struct TrafficShaper {
    tables: Arc<dyn SharedTables>,
    clock: Clock,
    first_pause: Duration,
    providers: Registry<ProviderRow>,
    lanes: Registry<Lane>,
    connection_limits: Registry<ConnectionLimit>,
}

struct ProviderRow {
    name: String,
    source: Option<IpAddr>,
    row: SharedRow<ProviderState>,
}

impl TrafficShaper {
    /// Creates a shaper. `first_pause` also bounds the backoff for an unreachable next hop.
    pub fn new(tables: Arc<dyn SharedTables>, first_pause: Duration) -> TrafficShaper {
        TrafficShaper {
            tables,
            clock: Arc::new(Timestamp::now),
            first_pause,
            providers: Registry(Mutex::default()),
            lanes: Registry(Mutex::default()),
            connection_limits: Registry(Mutex::default()),
        }
    }

    /// Lists the paused providers that this node has had mail for, as it last saw them.
    pub fn paused(&self) -> Vec<PausedProvider> {
        let mut paused: Vec<_> = self.paused_rows().into_iter().map(|(_, one)| one).collect();
        paused.sort_by(|a, b| (&a.name, a.source).cmp(&(&b.name, b.source)));
        paused
    }

    /// Counts the next hops in backoff that this node has had mail for, as it last saw them.
    pub(crate) fn next_hops_in_backoff(&self) -> usize {
        let (providers, now) = (self.providers.0.lock(), (self.clock)());
        providers.values().map(|provider| provider.row.cached().backoff_count(now)).sum()
    }

    /// Rereads the paused providers, which another node may have resumed.
    pub async fn refresh_paused(&self) {
        let paused = self.paused_rows();
        let mut reads = Vec::new();
        for (provider, _) in &paused {
            reads.push(provider.row.get());
        }
        join_all(reads).await;
    }

    fn paused_rows(&self) -> Vec<(Arc<ProviderRow>, PausedProvider)> {
        let now = (self.clock)();
        let describe = |provider: &Arc<ProviderRow>| {
            let state = provider.row.cached();
            let throttle = state.throttle(now).filter(|throttle| throttle.is_paused())?;
            let paused = PausedProvider {
                name: provider.name.clone(),
                source: provider.source,
                reply: throttle.reply.clone(),
                probe_at: throttle.next,
            };
            Some((Arc::clone(provider), paused))
        };
        self.providers.0.lock().values().filter_map(describe).collect()
    }

    /// Returns the limits for a route's mail to a provider.
    pub(crate) fn lane(&self, provider: &Provider, route: &OutboundRoute) -> Arc<Lane> {
        let Provider { name, source, .. } = provider;
        let address = source.map(|address| address.to_string()).unwrap_or_default();
        let key = format!("{PROVIDER_PREFIX}{name} {address}");
        let lane_key = format!("{key} {:?} {:?}", route.rate, route.connections);
        self.lanes.get(&lane_key, || {
            let provider = self.providers.get(&key, || ProviderRow {
                name: name.clone(),
                source: *source,
                row: SharedRow::new(&self.tables, PROVIDERS, &key),
            });
            let rate = route.rate.as_ref().map(|(rate, route)| {
                let key = format!("rate {name} {rate} {route}");
                (*rate, SharedRow::new(&self.tables, RATES, &key))
            });
            let connections = route.connections.as_ref().map(|(limit, route)| {
                let key = format!("{name} {route}");
                self.connection_limits.get(&key, || ConnectionLimit::new(*limit as usize))
            });
            Lane::new(self, provider, rate, connections)
        })
    }
}

/// Ends the backoff of all next hops, and lets each paused provider be probed now.
///
/// # Errors
/// Fails if a shard is unavailable.
pub async fn retry_providers(tables: &dyn SharedTables) -> Result<(), StoreError> {
    let scan = PROVIDERS.scan(tables, PROVIDER_PREFIX.as_bytes(), RETRIED_PROVIDERS_MAX);
    for (key, _) in scan.await?.rows {
        let retry = |state: Option<ProviderState>| {
            let mut state = state.unwrap_or_default();
            state.retry(Timestamp::now());
            let expires = Some(state.expires());
            (Edit::Put(state, expires), ())
        };
        PROVIDERS.update(tables, &key, retry).await?;
    }
    Ok(())
}

impl fmt::Debug for TrafficShaper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrafficShaper").finish_non_exhaustive()
    }
}

/// Shared objects by name. Unlike a cache, it never drops one that is in use.
struct Registry<T>(Mutex<HashMap<String, Arc<T>>>);

impl<T> Registry<T> {
    fn get(&self, key: &str, create: impl FnOnce() -> T) -> Arc<T> {
        let mut entries = self.0.lock();
        if entries.len() >= ENTRIES_MAX {
            entries.retain(|_, entry| Arc::strong_count(entry) > 1);
        }
        Arc::clone(entries.entry(key.to_owned()).or_insert_with(|| Arc::new(create())))
    }
}
