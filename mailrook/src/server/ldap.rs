//! `[ldap]`: the client that logins and the sync share. A reload replaces all three together.

use std::sync::Arc;

use mailrook_account_sync::{
    RenameServices,
    service::{SettingsOrigin, SyncService, SyncSettings},
};
use mailrook_admin_server::{AddressHolds, NodeAddresses};
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_auth::{ForeignPasswords, LdapLoginSettings, LdapLogins, LoginServices};
use mailrook_config::{Config, LdapConfig};
use mailrook_ldap::LdapClient;
use mailrook_migrate_service::MigrationService;
use mailrook_sieve_store::SieveStore;
use mailrook_store_client::StoreClient;
use mailrook_supervisor::{JobFuture, ShutdownSignal, Supervisor};
use mailrook_types::Timestamp;
use tokio::sync::watch;

use super::{applied_settings::AppliedSettings, services::Services, site_settings::NodeSettings};

/// Environment variable that makes each sync of a throwaway server hang after its first write, so
/// that a test can kill the node there.
const HANG_VARIABLE: &str = "MAILROOK_SYNC_HANG";

/// This node's use of LDAP, which may be off.
pub(super) struct Ldap {
    store: StoreClient,
    settings: Arc<NodeSettings>,
    logins: LoginServices,
    sieve: SieveStore,
    migrations: Arc<MigrationService>,
    hang_after_first_write: bool,
    current: watch::Sender<Option<(Arc<SyncService>, Arc<LdapClient>)>>,
}

/// LDAP client with its settings.
#[derive(Clone)]
pub(super) struct LdapSource {
    client: Arc<LdapClient>,
    config: LdapConfig,
}

impl LdapSource {
    /// Reads the files that `[ldap]` names, without connecting.
    pub fn open(config: &LdapConfig) -> Result<LdapSource, String> {
        Ok(LdapSource { client: Arc::new(LdapClient::new(config)?), config: config.clone() })
    }
}

impl Ldap {
    /// Sets up logins, and starts the sync and the health probes of the LDAP servers.
    pub fn start(
        config: &Config,
        is_throwaway: bool,
        services: &Services,
        migrations: Arc<MigrationService>,
        jobs: &mut Supervisor,
    ) -> Arc<Ldap> {
        let ldap = Arc::new(Ldap {
            store: services.store.client.clone(),
            settings: Arc::clone(&services.settings),
            logins: services.logins.clone(),
            sieve: services.sieve.clone(),
            migrations,
            hang_after_first_write: is_throwaway && std::env::var_os(HANG_VARIABLE).is_some(),
            current: watch::Sender::new(None),
        });
        ldap.install(config, services.ldap.clone(), None);
        jobs.spawn_graceful("ldap-sync", Arc::clone(&ldap), Ldap::run);
        ldap
    }

    /// Returns the sync; `None` without `[ldap]`.
    pub fn sync(&self) -> Option<Arc<SyncService>> {
        self.current.borrow().as_ref().map(|(sync, _)| Arc::clone(sync))
    }

    /// Switches to `source`, which cancels a sync in progress. `changed_at` is `None` at startup.
    pub fn install(
        &self,
        config: &Config,
        source: Option<LdapSource>,
        changed_at: Option<Timestamp>,
    ) {
        let logins = source.as_ref().map(|source| self.new_logins(source, changed_at));
        self.logins.foreign_passwords.set_ldap(logins);
        self.current.send_replace(source.map(|source| {
            (Arc::new(self.new_sync(config, &source, changed_at.is_some())), source.client)
        }));
    }

    fn run(self: &Arc<Self>, shutdown: ShutdownSignal) -> JobFuture<'_> {
        Box::pin(async move {
            let mut changes = self.current.subscribe();
            loop {
                let current = changes.borrow_and_update().clone();
                let until_shutdown = async {
                    let Some((sync, client)) = current else {
                        return shutdown.clone().wait_for_request().await;
                    };
                    let probes = Arc::clone(&sync).probe(client, shutdown.clone());
                    tokio::join!(sync.run(shutdown.clone()), probes);
                };
                tokio::select! {
                    biased;
                    _ = changes.changed() => {}
                    () = until_shutdown => return,
                }
            }
        })
    }

    fn new_logins(&self, source: &LdapSource, changed_at: Option<Timestamp>) -> LdapLogins {
        let settings = LdapLoginSettings {
            cache_lifetime: source.config.password_cache_lifetime.0,
            outage_lifetime: source.config.outage_password_lifetime.0,
            failed_binds_max: source.config.failed_binds_max,
            failed_binds_window: source.config.failed_binds_window.0,
            changed_at: changed_at.unwrap_or_default(),
        };
        let store = Arc::new(self.store.clone());
        LdapLogins::new(Arc::clone(&source.client) as _, Arc::clone(&store) as _, store, settings)
    }

    fn new_sync(&self, config: &Config, source: &LdapSource, is_changed: bool) -> SyncService {
        let (store, migrations) = (Arc::new(self.store.clone()), Arc::clone(&self.migrations));
        let holds = AddressHolds {
            directory: Arc::clone(&store) as _,
            mailstore: Arc::clone(&store) as _,
            tables: Arc::clone(&store) as _,
            sieve: self.sieve.clone(),
            node: NodeAddresses::of(config),
            login_domain: config.login.default_domain.clone(),
        };
        let renames = RenameServices::new(Arc::clone(&store) as _, move || {
            let migrations = Arc::clone(&migrations);
            Box::pin(async move { migrations.migrating().await })
        });
        let mut settings = SyncSettings::from(&source.config);
        settings.is_changed = is_changed;
        settings.hang_after_first_write = self.hang_after_first_write;
        let service = SyncService::new(
            config.cluster.name.clone(),
            settings,
            Arc::clone(&source.client) as _,
            Arc::clone(&store) as _,
            Arc::clone(&store) as _,
            renames.with_guard(Arc::new(holds)),
        );
        let context = (Arc::clone(&self.settings), store);
        service.with_logins(self.logins.clone()).with_origin(move || {
            let (settings, store) = context.clone();
            Box::pin(async move {
                Ok(match settings.is_current(&*store, "ldap").await? {
                    true => origin(&settings.applied()),
                    false => SettingsOrigin::Outdated,
                })
            })
        })
    }
}

/// Tells where the settings that decide which accounts exist come from.
fn origin(settings: &AppliedSettings) -> SettingsOrigin {
    let (stored, mut own) = (&settings.stored.values, settings.source.origins());
    own.retain(|name, _| SyncSettings::decides_accounts(name));
    let may_differ = |name| {
        let local = settings.source.local_config();
        local.is_ok_and(|(config, _)| config.cluster.may_differ.contains(name))
    };
    if own.keys().any(|name| stored.get(name).is_some() && !may_differ(name)) {
        return SettingsOrigin::Override;
    }
    // `ldap.base_dn` is required, so it is stored if the node does not set it.
    if own.is_empty() { SettingsOrigin::Site } else { SettingsOrigin::Node }
}

/// Adds the metrics of this node's password checks for synced accounts.
pub(super) fn add_login_metrics(page: &mut MetricsPage, passwords: &ForeignPasswords) {
    let Some(stats) = passwords.ldap_stats() else {
        return;
    };
    let series = |(result, count): (&str, u64)| (vec![("result", result.to_owned())], count);
    page.add(
        MetricKind::Counter,
        "ldap_binds_total",
        "Passwords that this node has sent to LDAP.",
        stats.binds().map(series),
    );
    page.add(
        MetricKind::Counter,
        "ldap_logins_total",
        "Password checks of synced accounts on this node.",
        stats.logins().map(series),
    );
}
