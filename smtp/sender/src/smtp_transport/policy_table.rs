//! MTA-STS policies in a cluster-wide table.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_dns::DnsName;
use mailrook_routing::mta_sts::{MtaStsPolicy, MtaStsPolicyStore, StoredPolicy};
use mailrook_shared_state::{Codec, Table, table_ids};
use mailrook_store_api::SharedTables;
use mailrook_types::Timestamp;
use tokio::time::timeout;

/// Policy ID, time of the fetch and policy text, by domain.
const POLICIES: Table<(String, Timestamp, String)> =
    Table::new(table_ids::MTA_STS_POLICIES, Codec::VERSIONED).discarding_undecodable();

/// Time after which delivery goes on with this node's own knowledge; it allows for an election.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum size of a stored policy. Strangers choose it, and real ones have a few hundred bytes.
const POLICY_BYTES_MAX: usize = 4_096;

/// Store of the MTA-STS policies that any node has fetched.
pub struct MtaStsPolicyTable(pub Arc<dyn SharedTables>);

impl MtaStsPolicyStore for MtaStsPolicyTable {
    fn load<'a>(&'a self, domain: &'a DnsName) -> BoxFuture<'a, Option<StoredPolicy>> {
        Box::pin(async move {
            let read = POLICIES.get(&*self.0, domain.as_str().as_bytes());
            let (id, fetched_at, text) = timeout(STORE_TIMEOUT, read).await.ok()?.ok()??;
            Some(StoredPolicy {
                id: id.into(),
                policy: Arc::new(MtaStsPolicy::parse(text.as_bytes()).ok()?),
                age: Timestamp::now().saturating_since(fetched_at),
            })
        })
    }

    fn save<'a>(&'a self, domain: &'a DnsName, stored: StoredPolicy) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let fetched_at = Timestamp(Timestamp::now().0 - mailrook_types::millis(stored.age));
            let expires = Some(fetched_at.saturating_add(stored.policy.max_age));
            let (key, text) = (domain.as_str().as_bytes(), stored.policy.to_string());
            let change = match text.len() <= POLICY_BYTES_MAX {
                true => POLICIES.put(key, &(stored.id.into(), fetched_at, text), expires),
                false => POLICIES.delete(key),
            };
            matches!(timeout(STORE_TIMEOUT, change.apply(&*self.0)).await, Ok(Ok(())))
        })
    }
}
