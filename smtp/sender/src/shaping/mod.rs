//! Traffic shaping: rate limits, connection limits, and pauses for providers that throttle.
//!
//! - `rules`, `replies`: recognise a limit, and what it names.
//! - `scope`: the mail that a pause applies to.
//! - `feedback`: pauses and resumes that mail, at the provider that replied.
//! - `provider`: a provider's state for one source address, without I/O.
//! - `shared_row`: a node's view of such state in a cluster-wide table.
//! - `pacer`: gives a job its turn, or postpones it.
//! - `backlog`: due times for postponed jobs.
//! - `connection_limit`: connections per route and provider, and per relay host.
//! - `window`: concurrent transmissions per provider, if there is no such limit.
//!
//! Delivery to a healthy provider without a rate limit writes nothing, and reads one row per second.

mod backlog;
mod connection_limit;
mod feedback;
#[cfg(test)]
mod model;
mod pacer;
mod provider;
pub(crate) mod replies;
mod rules;
mod scope;
mod shared_row;
#[cfg(test)]
mod tests;
mod window;

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use mailrook_shared_state::{Codec, Edit, Table, table_ids};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::Timestamp;
use parking_lot::Mutex;

pub(crate) use connection_limit::{ConnectionLimit, Slot};
pub(crate) use pacer::{Lane, POSTPONED_STATUS, Postponement, Turn};
pub(crate) use provider::Epoch;
use provider::ProviderState;
pub(crate) use scope::MailTraits;
pub use scope::PauseScope;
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
    /// Operator of the preferred MX host, or the relay host.
    pub name: String,
    /// Source address; `None` if the system chooses.
    pub source: Option<IpAddr>,
    /// Identifies the hosts and credentials within the provider that are unreachable together.
    pub next_hop: String,
    /// True if the name is that of an MX host's operator, so that another's host may reply.
    pub is_by_mx: bool,
    /// Relay host, which all routes and logins share.
    pub relay: Option<String>,
}

/// Provider that throttles, so that all or some of its mail is paused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PausedProvider {
    /// [`Provider::name`].
    pub name: String,
    /// [`Provider::source`].
    pub source: Option<IpAddr>,
    /// Mail that is paused.
    pub scope: PauseScope,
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
    providers: Arc<ProviderRows>,
    lanes: Registry<Lane>,
    connection_limits: Registry<ConnectionLimit>,
}

struct ProviderRows {
    tables: Arc<dyn SharedTables>,
    rows: Registry<ProviderRow>,
}

struct ProviderRow {
    name: String,
    source: Option<IpAddr>,
    row: SharedRow<ProviderState>,
}

impl ProviderRows {
    fn get(&self, name: &str, source: Option<IpAddr>) -> Arc<ProviderRow> {
        let address = source.map(|address| address.to_string()).unwrap_or_default();
        let key = format!("{PROVIDER_PREFIX}{name} {address}");
        let row = || SharedRow::new(&self.tables, PROVIDERS, &key);
        self.rows.get(&key, || ProviderRow { name: name.to_owned(), source, row: row() })
    }

    fn all(&self) -> Vec<Arc<ProviderRow>> {
        self.rows.0.lock().values().cloned().collect()
    }
}

impl TrafficShaper {
    /// Creates a shaper. `first_pause` also bounds the backoff for an unreachable next hop.
    pub fn new(tables: Arc<dyn SharedTables>, first_pause: Duration) -> TrafficShaper {
        let providers =
            ProviderRows { tables: Arc::clone(&tables), rows: Registry(Mutex::default()) };
        TrafficShaper {
            tables,
            clock: Arc::new(Timestamp::now),
            first_pause,
            providers: Arc::new(providers),
            lanes: Registry(Mutex::default()),
            connection_limits: Registry(Mutex::default()),
        }
    }

    /// Lists the pauses at the providers that this node has had mail for, as it last saw them. The
    /// widest come first.
    pub fn paused(&self) -> Vec<PausedProvider> {
        let (mut paused, now) = (Vec::new(), (self.clock)());
        for provider in self.providers.all() {
            let state = provider.row.cached();
            paused.extend(state.live(now).filter(|one| one.is_paused()).map(|one| {
                PausedProvider {
                    name: provider.name.clone(),
                    source: provider.source,
                    scope: one.scope.clone(),
                    reply: one.reply.clone(),
                    probe_at: one.next,
                }
            }));
        }
        paused.sort_by_cached_key(|PausedProvider { scope, name, source, .. }| {
            (!scope.is_wide(), scope.is_individual(), name.clone(), *source)
        });
        paused
    }

    /// Lists the relay hosts that refuse the login, each with its reply.
    pub fn refused_logins(&self) -> BTreeMap<String, String> {
        let refusal = |provider: Arc<ProviderRow>| {
            let reply = provider.row.cached().login_refusal((self.clock)())?.to_owned();
            Some((provider.name.clone(), reply))
        };
        self.providers.all().into_iter().filter_map(refusal).collect()
    }

    /// Counts the next hops in backoff that this node has had mail for, as it last saw them.
    pub(crate) fn next_hops_in_backoff(&self) -> usize {
        let (providers, now) = (self.providers.all(), (self.clock)());
        providers.iter().map(|provider| provider.row.cached().backoff_count(now)).sum()
    }

    /// Rereads the providers with a pause or a refused login, which another node may have ended.
    pub async fn refresh_paused(&self) {
        let (providers, now) = (self.providers.all(), (self.clock)());
        let mut reads = Vec::new();
        for provider in &providers {
            let state = provider.row.cached();
            if state.login_refusal(now).is_some() || state.live(now).any(|one| one.is_paused()) {
                reads.push(provider.row.get());
            }
        }
        join_all(reads).await;
    }

    /// Returns the limits for a route's mail to a provider. `connections` is the number that the
    /// route allows, by its own setting or by default.
    pub(crate) fn lane(
        &self,
        provider: &Provider,
        route: &OutboundRoute,
        connections: usize,
    ) -> Arc<Lane> {
        let Provider { name, source, relay, .. } = provider;
        let key = format!("{name} {source:?} {relay:?} {:?} {:?}", route.rate, route.connections);
        let limit = |key: String| {
            let limit = self.connection_limits.get(&key, ConnectionLimit::new);
            limit.allow(connections);
            limit
        };
        self.lanes.get(&key, || {
            let rate = route.rate.as_ref().map(|(rate, route)| {
                let key = format!("rate {name} {rate} {route}");
                (*rate, SharedRow::new(&self.tables, RATES, &key))
            });
            let own = route.connections.as_ref().map(|(_, route)| limit(format!("{name} {route}")));
            Lane::new(self, provider, rate, own, relay.clone().map(limit))
        })
    }
}

/// Ends the backoff of all next hops, and makes a probe due for each pause.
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
