//! Second step of startup: the services on top of the store that sessions and jobs share.

use std::sync::Arc;

use mailrook_auth::LoginServices;
use mailrook_bayes::{JunkClassifier, JunkTrainer};
use mailrook_config::Config;
use mailrook_dns::{Resolve, resolve::open_resolver};
use mailrook_net::BlockingPool;
use mailrook_sieve_store::SieveStore;
use mailrook_store_api::{AccountDirectory, Mailstore, SharedTables};
use mailrook_trace::Recorder;
use mailrook_types::NodeRole;
use murder_proxy::ExternalBackends;

use super::{
    ldap::LdapSource, logins, outgoing::OutgoingMail, site_settings::NodeSettings,
    store::StoreServices,
};

/// Maximum number of CPU-bound tasks (password hashing, message preparation) waiting for a core. At
/// 20 ms each on two cores, the last one waits 10 s, which mail clients tolerate.
const WAITING_MAX: usize = 1_000;

/// The open store, and the services on top of it.
pub(super) struct Services {
    pub store: Arc<StoreServices>,
    pub settings: Arc<NodeSettings>,
    pub ldap: Option<LdapSource>,
    /// Account directory, with a cache.
    pub directory: Arc<dyn AccountDirectory>,
    pub mailstore: Arc<dyn Mailstore>,
    pub tables: Arc<dyn SharedTables>,
    pub sieve: SieveStore,
    pub bayes: Arc<JunkClassifier>,
    pub trainer: JunkTrainer,
    pub backends: Arc<ExternalBackends>,
    pub logins: LoginServices,
    /// Writer of the trace and the audit log.
    pub recorder: Recorder,
    /// DNS resolver; `None` on nodes that accept no mail.
    pub dns: Option<Arc<dyn Resolve>>,
    /// Outbound mail; `None` on nodes that accept no mail.
    pub outgoing: Option<OutgoingMail>,
}

impl Services {
    /// Creates the services from the effective configuration, and starts the outbound queue.
    pub async fn open(
        config: &Config,
        store: Arc<StoreServices>,
        settings: Arc<NodeSettings>,
        dns: Option<Arc<dyn Resolve>>,
    ) -> Result<Services, String> {
        let ldap = config.ldap.as_ref().map(LdapSource::open).transpose()?;
        let client = store.client.clone();
        let backends = Arc::<ExternalBackends>::default();
        let logins = logins::open(config, &client, &backends).await?;
        let tables: Arc<dyn SharedTables> = Arc::new(client.clone());
        let recorder = Recorder::start(
            &config.cluster.name,
            Arc::clone(&tables),
            Arc::new(client.cached_directory()),
        );
        let outgoing = match dns.clone() {
            Some(dns) => Some(OutgoingMail::start(config, &client, recorder.tracer(), dns).await?),
            None => None,
        };
        let directory: Arc<dyn AccountDirectory> = Arc::new(client.cached_directory());
        let mailstore: Arc<dyn Mailstore> = Arc::new(client.clone());
        let sieve =
            SieveStore::new(Arc::clone(&mailstore), Arc::clone(&directory), config.sieve.clone());
        let bayes = JunkClassifier::new(Arc::new(client));
        let ham_delay = config.filter.ham_delay.map(|delay| delay.0);
        let trainer =
            JunkTrainer::with_ham_delay(Arc::clone(&bayes), Arc::clone(&mailstore), ham_delay);
        if !config.has_role(NodeRole::Front) && !config.has_role(NodeRole::Proxy) {
            // A node without clients has no memory set aside for models.
            trainer.stop().await;
        }
        Ok(Services {
            store,
            settings,
            ldap,
            directory,
            mailstore,
            tables,
            sieve: sieve.with_routes(&config.outgoing.route),
            bayes,
            trainer,
            backends,
            logins,
            recorder,
            dns,
            outgoing,
        })
    }
}

/// Creates a pool for CPU-bound tasks that runs one on each core.
pub(super) fn cpu_pool() -> BlockingPool {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    BlockingPool::new(cores, WAITING_MAX)
}

/// Creates a pool that runs as many hashes of `hash_memory` bytes as the memory budget and the cores
/// allow, and at least one.
pub(super) fn hashing_pool(hash_memory: u64) -> BlockingPool {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let fitting = mailrook_budget::sizing::MemoryShare::PasswordHashing.bytes() / hash_memory;
    BlockingPool::new(usize::try_from(fitting).unwrap_or(cores).min(cores), WAITING_MAX)
}

/// DNS resolver with a cache shared by all components; `None` on nodes that accept no mail.
pub(super) fn resolver(config: &Config) -> Result<Option<Arc<dyn Resolve>>, String> {
    let is_front = config.has_role(NodeRole::Front);
    let open = || open_resolver(config.dns.resolver_settings(), config.dns.validation());
    let opened = is_front.then(open).transpose();
    opened.map_err(|error| error.to_string())
}
