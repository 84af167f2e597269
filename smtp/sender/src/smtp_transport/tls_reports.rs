//! Collects TLS results for remote MX hosts, for the daily reports to domains that request them
//! (RFC 8460). The results go into a cluster-wide table, which the report sender reads.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream};
use mailrook_dns::{DnsName, Resolve, resolve::QueryType};
use mailrook_routing::tlsrpt::{
    DomainTlsResults, TlsSessionResult, TlsrptRecord,
    storage::{self, TlsResultsKey, WRITE_INTERVAL},
};
use mailrook_shared_state::{Change, Codec, Table, table_ids};
use mailrook_store_api::SharedTables;
use mailrook_types::{StoreClientId, Timestamp};
use parking_lot::Mutex;
use tokio::time::sleep;

/// Encoded [`DomainTlsResults`].
const RESULTS: Table<Vec<u8>> = Table::new(table_ids::REPORTS, Codec::BYTES);

/// Maximum number of domains counted per day, at a few kilobytes each. A site that sends to more
/// domains still reports to most.
const DOMAINS_MAX: usize = 10_000;

/// Number of concurrent lookups of TLSRPT records.
const LOOKUPS_MAX: usize = 16;

/// Number of table entries with TLS results written per store command: at most 256 KiB.
const ENTRIES_AT_ONCE: usize = 16;

/// Collects one front end's TLS results for TLSRPT reports.
pub struct TlsReportCollector {
    resolver: Arc<dyn Resolve>,
    writer: StoreClientId,
    counted: Mutex<HashMap<(u32, DnsName), DayResults>>,
}

#[derive(Default)]
struct DayResults {
    results: DomainTlsResults,
    /// True if some results have not been written to the table yet.
    is_new: bool,
}

impl TlsReportCollector {
    /// Creates an empty collector. `writer` identifies this process in the cluster.
    pub fn new(resolver: Arc<dyn Resolve>, writer: StoreClientId) -> TlsReportCollector {
        TlsReportCollector { resolver, writer, counted: Mutex::default() }
    }

    /// Counts a connection to a host of this domain.
    pub(super) fn add(&self, domain: &DnsName, session: TlsSessionResult) {
        let mut counted = self.counted.lock();
        let is_full = counted.len() >= DOMAINS_MAX;
        let counted = match counted.entry((today(), domain.clone())) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(_) if is_full => return,
            Entry::Vacant(new) => new.insert(DayResults::default()),
        };
        counted.results.add(session);
        counted.is_new = true;
    }

    /// Writes new results regularly, until the task is cancelled.
    pub async fn run(&self, table: &dyn SharedTables) {
        loop {
            sleep(WRITE_INTERVAL).await;
            self.write(table).await;
        }
    }

    /// Writes new results for the domains that want reports.
    pub async fn write(&self, table: &dyn SharedTables) {
        let new: Vec<(u32, DnsName)> = {
            let mut counted = self.counted.lock();
            // Written results of an earlier day no longer change.
            counted.retain(|(day, _), one| one.is_new || *day == today());
            let new = counted.iter().filter(|(_, one)| one.is_new);
            new.map(|(key, _)| key.clone()).collect()
        };
        let wanted = stream::iter(new).map(|key| async move {
            let wants = self.wants_reports(&key.1).await;
            (key, wants)
        });
        let mut wanted = wanted.buffer_unordered(LOOKUPS_MAX);
        let mut batch = Vec::new();
        while let Some((key, wants)) = wanted.next().await {
            match wants {
                Some(true) => batch.push(key),
                Some(false) => _ = self.counted.lock().remove(&key),
                // The lookup is retried on the next write.
                None => {}
            }
            if batch.len() == ENTRIES_AT_ONCE {
                self.write_some(table, std::mem::take(&mut batch)).await;
            }
        }
        if !batch.is_empty() {
            self.write_some(table, batch).await;
        }
    }

    /// True if the domain requests reports. `None` if the lookup failed.
    async fn wants_reports(&self, domain: &DnsName) -> Option<bool> {
        let Ok(name) = domain.with_prefix("_smtp._tls") else {
            return Some(false);
        };
        match self.resolver.lookup(&name, QueryType::Txt).await {
            Ok(answer) => Some(TlsrptRecord::from_txt_records(answer.txt_records()).is_some()),
            Err(error) if error.is_not_found() => Some(false),
            Err(_) => None,
        }
    }

    async fn write_some(&self, table: &dyn SharedTables, keys: Vec<(u32, DnsName)>) {
        let mut changes = Vec::with_capacity(keys.len());
        {
            let mut counted = self.counted.lock();
            for key in &keys {
                let Some(one) = counted.get_mut(key) else {
                    continue;
                };
                one.is_new = false;
                let (day, domain) = key.clone();
                let end = storage::day_start(day + 1) + storage::RETENTION.as_secs();
                let end = Duration::from_secs(end);
                let stored = TlsResultsKey { day, domain, writer: self.writer.0 };
                let expires = Some(Timestamp(0).saturating_add(end));
                changes.push(RESULTS.put(&stored.encode(), &one.results.to_stored(), expires));
            }
        }
        if let Err(error) = Change::apply_all(table, changes).await {
            tracing::debug!(%error, "cannot store TLS report results, will retry");
            let mut counted = self.counted.lock();
            for key in keys {
                if let Some(one) = counted.get_mut(&key) {
                    one.is_new = true;
                }
            }
        }
    }
}

fn today() -> u32 {
    storage::day_number(Timestamp::now().since_epoch().as_secs())
}
