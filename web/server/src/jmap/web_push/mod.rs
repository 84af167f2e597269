//! Push subscriptions (RFC 8620 §7.2), served by Web Push (RFC 8030).
//!
//! Any node executes the [`methods`], and sends the verification of a new subscription. Changes are
//! sent by one node of the cluster, the [`sender`], which watches accounts like an event stream
//! does. Mail delivery knows nothing of it, and never waits for it.
//!
//! Keys in the table [`PUSH`](mailrook_shared_state::table_ids::PUSH):
//!
//! | key | value |
//! |---|---|
//! | `s`, account | the account's subscriptions |
//! | `p`, account, subscription id | push state up to which changes have been sent |
//! | `i`, account | none: the account may have verified subscriptions |
//! | `w` | request for a sender: some account may have subscriptions |
//! | `l` | lease of the sender |
//! | `k` | VAPID key |
//! | `h`, `r…` | broadcast of the accounts whose subscriptions have changed |
//!
//! Entries with an account expire by themselves, at the latest 30 days after their last change.

mod encryption;
mod lease;
mod methods;
mod properties;
mod push_service;
mod sender;
mod subscription;
mod subscription_task;
mod vapid;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mailrook_jmap::CORE_CAPABILITY;
use mailrook_net::ShutdownSignal;
use mailrook_store_api::{Mailstore, SharedTables, StoreError};
use mailrook_supervisor::supervise;
use serde_json::{Value, json};
use tokio::{
    sync::{OnceCell, Semaphore},
    time::timeout,
};

use super::{JmapCapability, JmapServer};
use crate::GuardedClient;
pub(super) use push_service::PushTransport;
use vapid::VapidKey;

/// Capability of RFC 9749.
pub(super) const VAPID_CAPABILITY: &str = "urn:ietf:params:jmap:webpush-vapid";

/// Maximum concurrent requests to push services per node: a thousand messages a second at a
/// quarter of a second each.
const REQUESTS_MAX: usize = 256;

/// Maximum time that a session request waits for the VAPID key, which a process reads once.
const KEY_TIMEOUT: Duration = Duration::from_secs(5);

/// Dependencies of push subscriptions.
pub struct WebPushServices {
    pub(super) transport: Arc<dyn PushTransport>,
    pub(super) contact: String,
    pub(super) counters: Arc<WebPushCounters>,
    pub(super) shutdown: ShutdownSignal,
}

/// Counters of a node's requests to push services.
#[derive(Debug, Default)]
pub struct WebPushCounters {
    accepted: AtomicU64,
    gone: AtomicU64,
    failed: AtomicU64,
}

/// Web Push service of one node.
pub(super) struct WebPush {
    services: WebPushServices,
    mailstore: Arc<dyn Mailstore>,
    tables: Arc<dyn SharedTables>,
    key: OnceCell<VapidKey>,
    turns: Semaphore,
}

impl WebPushServices {
    /// Creates the service, which sends with `client` until `shutdown`. `contact` is a `mailto:` or
    /// `https:` URL at which push services can reach the operator (RFC 8292 §2.1).
    pub fn new(
        client: GuardedClient,
        contact: String,
        counters: Arc<WebPushCounters>,
        shutdown: ShutdownSignal,
    ) -> WebPushServices {
        WebPushServices { transport: Arc::new(client), contact, counters, shutdown }
    }
}

impl WebPushCounters {
    /// Returns the number of requests to push services for each result.
    pub fn by_result(&self) -> [(&'static str, u64); 3] {
        let counters =
            [("accepted", &self.accepted), ("gone", &self.gone), ("failed", &self.failed)];
        counters.map(|(result, counter)| (result, counter.load(Ordering::Relaxed)))
    }
}

impl WebPush {
    pub(super) fn new(
        services: WebPushServices,
        mailstore: &Arc<dyn Mailstore>,
        tables: &Arc<dyn SharedTables>,
    ) -> Arc<WebPush> {
        Arc::new(WebPush {
            services,
            mailstore: Arc::clone(mailstore),
            tables: Arc::clone(tables),
            key: OnceCell::new(),
            turns: Semaphore::new(REQUESTS_MAX),
        })
    }

    /// Returns the methods of `PushSubscription`, which belong to the core capability.
    pub(super) fn capability(self: &Arc<WebPush>) -> JmapCapability {
        JmapCapability {
            uri: CORE_CAPABILITY,
            properties: json!({}),
            account_properties: json!({}),
            data_types: &["PushSubscription"],
            polled_types: &[],
            methods: Arc::new(methods::PushMethods(Arc::clone(self))),
        }
    }

    /// Starts the task that sends changes whenever this node holds the lease.
    pub(super) fn start(self: &Arc<WebPush>, server: &Arc<JmapServer>) {
        let mut shutdown = self.services.shutdown.clone();
        let (server, push) = (Arc::clone(server), Arc::clone(self));
        tokio::spawn(async move {
            let send = || sender::run(Arc::clone(&server), Arc::clone(&push));
            tokio::select! {
                biased;
                () = shutdown.wait_for_request() => {}
                () = supervise("web-push", send) => {}
            }
        });
    }

    /// Adds the cluster's public key to a session object. A user can read mail without it, so a
    /// failure only leaves it out.
    pub(super) async fn advertise(&self, session: &mut Value) {
        if let Ok(Ok(key)) = timeout(KEY_TIMEOUT, self.key()).await {
            let properties = json!({"applicationServerKey": key.public_key()});
            session["capabilities"][VAPID_CAPABILITY] = properties;
        }
    }

    async fn key(&self) -> Result<&VapidKey, StoreError> {
        self.key.get_or_try_init(|| VapidKey::load(&*self.tables)).await
    }
}
