//! `[ldap]`: the client that logins and the sync share.

use std::sync::Arc;

use mailrook_account_sync::{
    RenameServices,
    service::{SyncService, SyncSettings},
};
use mailrook_admin_server::{AddressHolds, NodeAddresses};
use mailrook_auth::{ForeignPasswords, LdapLoginSettings, LdapLogins};
use mailrook_config::{Config, LdapConfig};
use mailrook_ldap::LdapClient;
use mailrook_metrics::{MetricKind, MetricsPage};
use mailrook_migrate_service::MigrationService;
use mailrook_store_client::StoreClient;
use mailrook_supervisor::Supervisor;

use super::services::Services;

/// Environment variable that makes each sync of a throwaway server hang after its first write, so
/// that a test can kill the node there.
const HANG_VARIABLE: &str = "MAILROOK_SYNC_HANG";

/// LDAP client with its settings.
pub(super) struct Ldap {
    client: Arc<LdapClient>,
    config: LdapConfig,
}

impl Ldap {
    /// Reads the files that `[ldap]` names, without connecting; `None` without that section.
    pub fn open(config: &Config) -> Result<Option<Ldap>, String> {
        let Some(config) = config.ldap.clone() else {
            return Ok(None);
        };
        let client = Arc::new(LdapClient::new(&config)?);
        Ok(Some(Ldap { client, config }))
    }

    /// Creates the password checker for synced accounts.
    pub fn logins(&self, store: &StoreClient) -> LdapLogins {
        let settings = LdapLoginSettings {
            cache_lifetime: self.config.password_cache_lifetime.0,
            outage_lifetime: self.config.outage_password_lifetime.0,
            failed_binds_max: self.config.failed_binds_max,
            failed_binds_window: self.config.failed_binds_window.0,
        };
        let source = Arc::clone(&self.client);
        let store = Arc::new(store.clone());
        LdapLogins::new(source, Arc::clone(&store) as _, store, settings)
    }

    /// Starts the LDAP sync and the health probes of the LDAP servers in the background.
    pub fn start_sync(
        &self,
        config: &Config,
        is_throwaway: bool,
        services: &Services,
        migrations: Arc<MigrationService>,
        jobs: &mut Supervisor,
    ) -> Arc<SyncService> {
        let store = &services.store.client;
        let holds = AddressHolds {
            directory: Arc::new(store.clone()),
            mailstore: Arc::clone(&services.mailstore),
            tables: Arc::clone(&services.tables),
            sieve: services.sieve.clone(),
            node: NodeAddresses::of(config),
            login_domain: config.login.default_domain.clone(),
        };
        let renames = RenameServices::new(Arc::new(store.clone()), move || {
            let migrations = Arc::clone(&migrations);
            Box::pin(async move { migrations.migrating().await })
        });
        let mut settings = SyncSettings::from(&self.config);
        settings.hang_after_first_write = is_throwaway && std::env::var_os(HANG_VARIABLE).is_some();
        let service = SyncService::new(
            config.cluster.name.clone(),
            settings,
            Arc::clone(&self.client) as _,
            Arc::new(store.clone()),
            Arc::new(store.clone()),
            renames.with_guard(Arc::new(holds)),
        );
        let service = Arc::new(service.with_logins(services.logins.clone()));
        jobs.spawn_graceful("ldap-sync", Arc::clone(&service), |service, shutdown| {
            Arc::clone(service).run(shutdown)
        });
        let context = (Arc::clone(&service), Arc::clone(&self.client));
        jobs.spawn_graceful("ldap-probe", context, |(service, client), shutdown| {
            Arc::clone(service).probe(Arc::clone(client), shutdown)
        });
        service
    }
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
