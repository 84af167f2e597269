//! The running server, as seen by administrators, probes and metrics.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::{BoxFuture, FutureExt};
use mailrook_account_sync::service::SyncService;
use mailrook_acme::CertificateManager;
use mailrook_admin_api::{
    ErasureReport, Finding, HistoryRange, MetricHistory, Overview, ReloadResult, ServerHealth,
    ServerStatus,
};
use mailrook_admin_cluster::{
    ClusterSessions, FeatureLevelUpgrade, LocalNode, ScrubService, erase_deleted,
};
use mailrook_admin_host::{AdminError, BackupHost, MigrationHost, SessionHost, SiteSettingsHost};
use mailrook_admin_server::{ClusterHost, ExaminationInput, NodeAddresses, PublicSite, ServerHost};
use mailrook_admin_types::metrics::{CacheStats, Histogram, MetricKind, MetricsPage};
use mailrook_backup_service::{BackupService, ColdService};
use mailrook_budget::PoolUsage;
use mailrook_cluster::{GroupStatus, NodeStatus, RaftRole};
use mailrook_config::{Config, MailRouteDomain, RewriteScope};
use mailrook_control::{AccountMoveMetrics, PAUSE_BUCKETS_MS};
use mailrook_doctor::SiteFacts;
use mailrook_filter::SpamFilter;
use mailrook_health::{
    LeaderlessGroups, OverviewCache, QueueMetrics, add_certificate_metrics, add_garbage_metrics,
    add_order_metrics, read_history,
};
use mailrook_migrate_service::MigrationService;
use mailrook_net::{CertificateExpiry, LoginThrottle, ShutdownTrigger, TlsAcceptor};
use mailrook_sender::{DsnGenerator, ReturnPaths};
use mailrook_sendmail::SpoolHealth;
use mailrook_sieve_delivery::SieveDelivery;
use mailrook_smtp_server::DomainSigners;
use mailrook_store_api::{Mailstore as _, StoreError, StoreFuture};
use mailrook_store_client::StoreClient;
use mailrook_types::{AccountId, AddressPattern, Domain, ShardId, Timestamp};
use murder_proxy::MailAccessProtocol;
use murder_proxy_sessions::{ClientDrain, StallLog};
use parking_lot::RwLock;
use tracing::info;

use super::{
    accept::SessionAcceptors,
    acme,
    early_listeners::EarlyListeners,
    failed_logins, filter,
    health::{Freshness, HealthMetrics},
    scheduled_mail::ScheduledMailboxes,
    site_settings::NodeSettings,
    store::StoreServices,
    verdict_counters::VerdictCounters,
    web,
};
use crate::{logging::LogHandle, process};

/// Time allowed for closing sessions and flushing, in addition to `cluster.stop_pause`. The systemd
/// unit allows this much for the whole shutdown.
const CLOSE_MAX: Duration = Duration::from_secs(120);

/// State of the running server.
pub struct RunningServer {
    pub(super) config: RwLock<Config>,
    /// Sources of the configuration: the file, and the site settings.
    pub(super) settings: Arc<NodeSettings>,
    /// Value of `smtp.message_size_max`, for JMAP.
    pub(super) message_size_max: Arc<AtomicU64>,
    pub(super) listeners: Arc<EarlyListeners>,
    pub(super) log: LogHandle,
    pub(super) tls: Option<TlsAcceptor>,
    /// ACME certificate manager; unset if `[acme]` is not configured.
    pub(super) certificate_orders: OnceLock<Arc<CertificateManager>>,
    /// Counters of this node's requests to push services.
    pub(super) web_push: Arc<mailrook_web::WebPushCounters>,
    /// Health of the logins through the identity provider.
    pub(super) oauth_health: Arc<super::oauth_health::OauthHealth>,
    /// Handles of the store; `None` once the server stops.
    pub(super) store: RwLock<Option<Arc<StoreServices>>>,
    pub(super) acceptors: SessionAcceptors,
    /// Delays logins after failed attempts.
    pub(super) throttle: Arc<LoginThrottle>,
    pub(super) tracer: mailrook_trace::Tracer,
    pub(super) audit_log: mailrook_trace::AuditLog,
    /// Filter for incoming mail; `None` on nodes that accept none.
    pub(super) filter: Option<Arc<SpamFilter>>,
    pub(super) rspamd_controllers: Vec<Arc<mailrook_hooks::RspamdController>>,
    pub(super) verdicts: Arc<VerdictCounters>,
    /// Delivery through Sieve scripts; `None` on nodes that accept no mail.
    pub(super) sieve_delivery: Option<Arc<SieveDelivery>>,
    pub(super) backend_transport: Option<mailrook_sender::BackendTransport>,
    pub(super) traffic_shaper: Option<Arc<mailrook_sender::TrafficShaper>>,
    /// Sessions of all nodes.
    pub(super) sessions: Arc<ClusterSessions>,
    /// Logs sessions that stalled waiting for the store.
    pub(super) stall_log: Arc<StallLog>,
    /// Backup service, which also handles backup requests from other nodes.
    pub(super) backups: Arc<BackupService>,
    /// Access to the cold tier, and its background work.
    pub(super) cold: Arc<ColdService>,
    /// Migrations from external back ends.
    pub(super) migrations: Arc<MigrationService>,
    pub(super) ldap: Arc<super::ldap::Ldap>,
    pub(super) sieve: mailrook_sieve_store::SieveStore,
    pub(super) trainer: mailrook_bayes::JunkTrainer,
    /// Verification of passwords that are held by LDAP or an external back end.
    pub(super) foreign_passwords: Arc<mailrook_auth::ForeignPasswords>,
    /// Service that scrubs this node's replicas to detect corruption.
    pub(super) scrub: Arc<ScrubService>,
    pub(super) crashes: mailrook_health::Crashes,
    pub(super) stopping: AtomicBool,
    /// Set while this node is degraded, and another can take its clients.
    pub(super) sheds_clients: AtomicBool,
    pub(super) rolling_update: super::rolling_update::RollingUpdateChecks,
    /// Keeps a new node from sending until SPF lists it; `None` on nodes that accept no mail.
    pub(super) spf_standby: Option<Arc<super::outgoing::SpfStandby>>,
    /// Set while clients are being drained from this node.
    pub(super) client_drain: Arc<RwLock<Option<ClientDrain>>>,
    /// Metrics of the outbound queue.
    pub(super) queue: QueueMetrics,
    /// State of the `sendmail` spool, as last read.
    pub(super) spool_health: Arc<RwLock<SpoolHealth>>,
    /// Certificates and secrets whose files have been invalid for a while.
    pub(super) unusable_files: RwLock<Vec<Finding>>,
    /// Result of the last check of the quarantine, so that `status` never waits for the disk.
    pub(super) quarantine_reminder: RwLock<Option<Finding>>,
    /// Metrics of the problems that `status` lists.
    pub(super) health_metrics: HealthMetrics,
    /// Cached status overview for the admin console.
    pub(super) overview: OverviewCache,
    /// Leaderless Raft groups, with the time at which each lost its leader.
    pub(super) leaderless: LeaderlessGroups,
    /// Error from probing a shard that does not respond while a running node is unreachable;
    /// reported by the readiness probe.
    pub(super) unreached_shard: Arc<RwLock<Option<String>>>,
    /// Trigger that closes the listening ports.
    pub(super) close: ShutdownTrigger,
}

impl RunningServer {
    /// Announces that the server is about to stop.
    pub(super) fn announce_stopping(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    /// Closes the ports after a pause that lets load balancers see the shutdown at `/readyz`.
    pub(super) async fn close_after(&self, pause: Duration) {
        if !pause.is_zero() {
            info!(?pause, "still serving until load balancers notice the shutdown");
            let us = (pause + CLOSE_MAX).as_micros();
            process::notify_systemd(&format!("EXTEND_TIMEOUT_USEC={us}"));
            tokio::time::sleep(pause).await;
        }
        self.close.shut_down();
    }

    /// Expiry times of the certificates in use.
    pub(super) fn expiries(&self) -> Vec<CertificateExpiry> {
        self.tls.as_ref().map_or_else(Vec::new, TlsAcceptor::expiries)
    }

    /// Handles of the store; `None` once the server stops.
    pub(super) fn local_node(&self) -> Option<LocalNode> {
        self.store.read().as_deref().map(StoreServices::local)
    }

    /// Access to the feature level; `None` once the store is closed.
    pub(super) fn upgrade(&self) -> Option<FeatureLevelUpgrade> {
        self.store.read().as_ref().map(|store| store.upgrade())
    }

    pub(super) fn node_status(&self) -> Option<NodeStatus> {
        let store = self.store.read().clone()?;
        Some(store.node.status())
    }

    /// Use of the pool for messages in transit; `None` once the store is closed.
    pub(super) fn pool_usage(&self) -> Option<PoolUsage> {
        let store = self.store.read().clone()?;
        Some(store.client.memory_pool().usage())
    }

    /// Adds all metrics that are known without a request to another node.
    pub(super) fn add_figures(&self, page: &mut MetricsPage) {
        let ready = self.not_ready_because().is_empty();
        self.listeners.add_figures(page, ready);
        page.one(
            MetricKind::Gauge,
            "draining",
            "1 if an administrator has drained this node, so that new clients go to other nodes.",
            u8::from(self.client_drain.read().is_some()),
        );
        add_certificate_metrics(page, &self.expiries());
        add_order_metrics(page, self.certificate_orders.get());
        let server = &self.acceptors.mail_access_server;
        let begun = MailAccessProtocol::ALL.map(|protocol| {
            (vec![("service", protocol.name().to_owned())], server.sessions_started(protocol))
        });
        page.add(
            MetricKind::Counter,
            "mail_sessions_started_total",
            "Mail client sessions started.",
            begun,
        );
        let bad_responses = self.acceptors.mail_access.bad_response_counts().into_iter();
        page.add(
            MetricKind::Counter,
            "imap_bad_responses_total",
            "IMAP commands answered with BAD, by the name in the client's ID command.",
            bad_responses.map(|(client, count)| (vec![("client", client)], count)),
        );
        for (name, total) in self.acceptors.front().metrics().snapshot() {
            // Prometheus expects times in seconds.
            let (name, total) = match name.strip_suffix("_microseconds") {
                Some(stem) => (format!("{stem}_seconds"), total as f64 / 1e6),
                None => (name.to_owned(), total as f64),
            };
            let help = format!("SMTP and LMTP: {}.", name.replace('_', " "));
            page.one(MetricKind::Counter, &format!("smtp_{name}_total"), &help, total);
        }
        let sieve = self.sieve_delivery.iter();
        for (name, total) in sieve.flat_map(|sieve| sieve.metrics().snapshot()) {
            let help = format!("Sieve: {}.", name.replace('_', " "));
            let name = format!("sieve_{name}_total");
            page.one(MetricKind::Counter, &name, &help, total);
        }
        failed_logins::add_figures(page, &self.throttle);
        mailrook_health::add_job_metrics(page, &mailrook_supervisor::job_statuses());
        super::cpu_metrics::add_cpu_metrics(page);
        mailrook_health::add_trace_metrics(page, &self.tracer, &self.audit_log);
        if let Some(filter) = &self.filter {
            filter::add_figures(page, filter);
        }
        self.verdicts.add_metrics(page);
        self.stall_log.add_figures(page, server.registry());
        self.backups.add_metrics(page);
        self.cold.add_metrics(page);
        self.migrations.add_metrics(page);
        if let Some(sync) = self.ldap.sync() {
            sync.add_metrics(page);
        }
        super::ldap::add_login_metrics(page, &self.foreign_passwords);
        self.scrub.add_metrics(page);
        if let Some(pool) = self.pool_usage() {
            mailrook_health::add_memory_metrics(page, &self.config.read(), &pool);
        }
        self.crashes.add_metrics(page);
        if let Some(store) = self.store.read().clone() {
            RunningServer::add_store(page, &store.node.status());
            super::load_metrics::add_load_metrics(page, &store.node.load());
            super::load_metrics::add_purge_metrics(page, &store.node);
            mailrook_health::add_latency_metrics(page, &store.local());
            self.add_caches(page, &store);
            let changes = store.client.leader_changes().into_iter();
            page.add(
                MetricKind::Counter,
                "leader_changes_total",
                "Leader changes seen by store requests of this node's sessions.",
                changes.map(|(shard, count)| (vec![("shard", shard.to_string())], count)),
            );
            page.add(
                MetricKind::Gauge,
                "shard_load",
                "Requests per hour to the shard from this node's sessions and deliveries. Sum \
                 over all nodes for the shard's total load.",
                shard_loads(&store.client),
            );
            if let Some(cluster) = &store.cluster {
                let own = store.node.node_id();
                let ahead_ms = cluster.admission.clock_offset_ms(own);
                page.add(
                    MetricKind::Gauge,
                    "clock_offset_seconds",
                    "Offset of this node's clock from the majority of nodes; positive if \
                         ahead. At five seconds or more, the majority's time is used for mail.",
                    // The conversion is exact for any realistic clock offset.
                    ahead_ms.map(|ms| (Vec::new(), ms as f64 / 1_000.0)),
                );
                RunningServer::add_moves(page, &cluster.moves);
            }
        }
    }

    fn add_caches(&self, page: &mut MetricsPage, store: &StoreServices) {
        let caches = [
            ("body", self.acceptors.mail_access.body_cache_stats()),
            ("directory", store.client.directory_cache_stats()),
            ("index", store.node.record_cache_stats()),
        ];
        let by_cache = |value: fn(CacheStats) -> u64| {
            caches.map(|(name, stats)| (vec![("cache", name.to_owned())], value(stats)))
        };
        page.add(
            MetricKind::Counter,
            "cache_hits_total",
            "Lookups that the cache answered.",
            by_cache(|stats| stats.hits),
        );
        page.add(
            MetricKind::Counter,
            "cache_misses_total",
            "Lookups that found no usable entry in the cache.",
            by_cache(|stats| stats.misses),
        );
        page.add(
            MetricKind::Gauge,
            "cache_bytes",
            "Estimated size of the cache's entries.",
            by_cache(|stats| stats.bytes),
        );
    }

    /// Adds metrics for the account moves that this node's controller carried out.
    fn add_moves(page: &mut MetricsPage, moves: &AccountMoveMetrics) {
        let outcomes = [("moved", moves.completed_moves()), ("abandoned", moves.abandoned_moves())];
        page.add(
            MetricKind::Counter,
            "moves_total",
            "Account moves finished by this node.",
            outcomes.map(|(outcome, count)| (vec![("outcome", outcome.to_owned())], count)),
        );
        page.one(
            MetricKind::Gauge,
            "moves_in_flight",
            "Account moves in progress on this node.",
            moves.active_moves(),
        );
        let seconds = |ms: f64| ms / 1_000.0;
        let bounds = PAUSE_BUCKETS_MS.map(|ms| seconds(f64::from(ms))).to_vec();
        // The conversion is exact to the millisecond for any realistic uptime.
        let sum = seconds(moves.pause_sum_ms() as f64);
        let pauses = Histogram::counted(bounds, moves.pause_buckets(), sum);
        page.histogram(
            "move_pause_seconds",
            "Time for which accounts were unavailable during a move.",
            &pauses,
        );
    }

    fn add_store(page: &mut MetricsPage, status: &NodeStatus) {
        add_garbage_metrics(page, &status.garbage);
        page.one(
            MetricKind::Gauge,
            "disk_free_bytes",
            "Free space on the data directory's file system.",
            status.disk_free_bytes,
        );
        let usage = status.disk_usage.iter();
        page.add(
            MetricKind::Gauge,
            "disk_used_ratio",
            "Used part of the data directory's file system, including the reserve.",
            usage.clone().map(|it| (Vec::new(), it.used_bytes as f64 / it.total_bytes as f64)),
        );
        page.add(
            MetricKind::Gauge,
            "disk_days_left",
            "Days until the disk is full at the last week's growth; absent without growth or history.",
            usage.filter_map(|usage| Some((Vec::new(), usage.days_left?))),
        );
        page.one(
            MetricKind::Gauge,
            "disk_full",
            "1 if new data is refused because the disk is full.",
            u8::from(status.disk_full),
        );
        page.one(
            MetricKind::Gauge,
            "log_bytes",
            "Disk space used by the Raft log.",
            status.log_bytes,
        );
        page.one(
            MetricKind::Counter,
            "catch_up_received_bytes_total",
            "Bytes received by this node's replicas to catch up when the Raft log no longer had \
             the entries they needed.",
            status.catch_up_received_bytes,
        );
        let by_shard = |value: fn(&GroupStatus) -> u64| {
            let groups = status.groups.iter();
            groups
                .map(move |group| (vec![("shard", group.shard.to_string())], value(group)))
                .collect::<Vec<_>>()
        };
        let leads = by_shard(|group| u64::from(matches!(group.role, RaftRole::Leader)));
        page.add(MetricKind::Gauge, "shard_leader", "1 if this node is the shard's leader.", leads);
        page.add(
            MetricKind::Gauge,
            "shard_term",
            "Current Raft term of the shard.",
            by_shard(|group| group.term),
        );
        // These are gauges: after a crash they restart from the last flushed value, and a counter
        // that decreased would be read as a reset to zero.
        let applied = by_shard(|group| group.applied_index);
        page.add(
            MetricKind::Gauge,
            "shard_applied_index",
            "Index of the last applied entry in the shard's Raft log.",
            applied,
        );
        let committed = by_shard(|group| group.committed_index);
        page.add(
            MetricKind::Gauge,
            "shard_committed_index",
            "Index of the last committed entry in the shard's Raft log.",
            committed,
        );
        let flushed = by_shard(|group| group.flushed_index);
        page.add(
            MetricKind::Gauge,
            "shard_flushed_index",
            "Index of the last entry whose changes have been flushed to the database files.",
            flushed,
        );
        let in_flight = by_shard(|group| group.in_flight_bytes as u64);
        page.add(
            MetricKind::Gauge,
            "shard_in_flight_bytes",
            "Total size of the shard's in-flight commands.",
            in_flight,
        );
    }
}

/// Per-shard request load from this node's sessions and deliveries.
fn shard_loads(client: &StoreClient) -> Vec<(Vec<(&'static str, String)>, u64)> {
    let mut sums: BTreeMap<ShardId, u64> = BTreeMap::new();
    for load in client.account_loads() {
        *sums.entry(load.shard).or_default() += load.requests_per_hour;
    }
    let labelled = |(shard, sum): (ShardId, u64)| (vec![("shard", shard.to_string())], sum);
    sums.into_iter().map(labelled).collect()
}

impl ServerHost for RunningServer {
    fn has_canceled<'a>(&'a self, account: AccountId, log_id: &'a str) -> StoreFuture<'a, bool> {
        let client = self.store.read().as_ref().map(|store| store.client.clone());
        Box::pin(async move {
            let stopping = || StoreError::Unavailable("the server is stopping".to_owned());
            ScheduledMailboxes(client.ok_or_else(stopping)?)
                .mail()
                .is_canceled(account, log_id)
                .await
        })
    }
    fn reporter(&self) -> DsnGenerator {
        let store = self.store.read().clone();
        let config = self.config.read();
        let return_paths = store.as_ref().map(|store| {
            let client = Arc::new(store.client.clone());
            ReturnPaths::new(Arc::clone(&client) as _, client)
        });
        let signers = store.map(|store| {
            DomainSigners::new(Arc::new(store.client.clone()), config.hostname.clone())
        });
        DsnGenerator {
            return_paths,
            signer: signers.map(|signers| Arc::new(signers) as _),
            hostname: config.hostname.clone(),
            lifetime: config.outgoing.expire_after.0,
        }
    }

    fn status(&self) -> BoxFuture<'_, ServerStatus> {
        self.gather_status(Freshness::Current).boxed()
    }

    fn cached_status(&self) -> BoxFuture<'_, ServerStatus> {
        self.gather_status(Freshness::Cached).boxed()
    }

    fn overview(&self) -> BoxFuture<'_, Overview> {
        self.overview.get(self).boxed()
    }

    fn metric_history(&self, range: HistoryRange) -> BoxFuture<'_, Option<MetricHistory>> {
        let store = self.local_node();
        async move { Some(read_history(&store?.looking, range, Timestamp::now()).await) }.boxed()
    }

    fn health(&self) -> ServerHealth {
        RunningServer::health(self)
    }

    fn examined(&self) -> BoxFuture<'_, Result<ExaminationInput, String>> {
        async {
            let config = self.config.read().clone();
            let chain = self.tls.as_ref().map(|tls| tls.chain(Some(config.hostname.as_str())));
            let mut nodes = vec![config.cluster.name.clone()];
            if let Some(cluster) = self.cluster()
                && let Ok(seen) = cluster.status().await
            {
                nodes.extend(seen.nodes.into_iter().map(|node| node.name));
            }
            let mut site = SiteFacts::new(&config, chain.unwrap_or_default(), &nodes).await?;
            site.ordered_names = acme::examined_names(&config, self.tls.as_ref());
            let skipped = (config.listen.services().into_iter()).filter(|(service, addresses)| {
                !addresses.is_empty() && !self.listeners.listens(service)
            });
            Ok(ExaminationInput {
                site,
                listeners: self.listeners.addresses(),
                skipped_services: skipped.map(|(service, _)| service).collect(),
                local_mail_to: config.local.mail_to.clone(),
            })
        }
        .boxed()
    }

    fn renew_certificates(
        &self,
        name: Option<Domain>,
        new_key: bool,
    ) -> BoxFuture<'_, Result<String, AdminError>> {
        acme::renew(self.certificate_orders.get(), name, new_key).boxed()
    }

    fn rewind_time(&self) -> BoxFuture<'_, Result<u32, AdminError>> {
        super::clock::rewind(self).boxed()
    }

    fn raise_feature_level(&self) -> BoxFuture<'_, Result<u32, AdminError>> {
        let upgrade = self.upgrade();
        let stopping = || AdminError::Unavailable("the server is stopping".to_owned());
        async move { upgrade.ok_or_else(stopping)?.raise_now().await }.boxed()
    }

    fn sessions(&self) -> Arc<dyn SessionHost> {
        Arc::clone(&self.sessions) as _
    }

    fn reload(&self) -> Result<ReloadResult, String> {
        RunningServer::reload(self)
    }

    fn site_settings(&self) -> Option<&dyn SiteSettingsHost> {
        Some(self)
    }

    fn clear_errors(&self) {
        self.log.errors.clear();
    }

    fn erase_deleted(&self, no_wait: bool) -> BoxFuture<'_, Result<ErasureReport, AdminError>> {
        let name = self.config.read().cluster.name.clone();
        erase_deleted(self.local_node(), name, no_wait)
    }

    fn start_scrub(&self) -> BoxFuture<'_, Result<(), AdminError>> {
        let store = self.local_node();
        async move {
            let stopping = || AdminError::Unavailable("the server is stopping".to_owned());
            let store = store.ok_or_else(stopping)?;
            let started = self.scrub.start_everywhere(&store).await;
            started.map_err(AdminError::Refused)
        }
        .boxed()
    }

    fn stop(&self) {
        self.listeners.stop();
    }

    fn migrations(&self) -> Option<Arc<dyn MigrationHost>> {
        let is_open = self.store.read().is_some();
        is_open.then(|| Arc::clone(&self.migrations) as _)
    }

    fn account_sync(&self) -> Option<Arc<SyncService>> {
        self.ldap.sync()
    }

    fn folder_restore(&self) -> Option<Arc<dyn mailrook_admin_host::FolderRestoreHost>> {
        let own = self.backups.own_repository();
        let restorer = mailrook_restore::FolderRestorer::new(&self.config.read(), own)?;
        Some(Arc::new(restorer))
    }

    fn backups(&self) -> Option<Arc<dyn BackupHost>> {
        let is_open = self.store.read().is_some();
        is_open.then(|| Arc::clone(&self.backups) as _)
    }

    fn cold(&self) -> Option<Arc<dyn mailrook_admin_host::ColdHost>> {
        let is_open = self.store.read().is_some();
        is_open.then(|| Arc::clone(&self.cold) as _)
    }

    fn public_site(&self) -> Option<PublicSite> {
        web::public_site(&self.config.read())
    }

    fn rewrites_domain(&self, domain: &Domain) -> bool {
        let config = self.config.read();
        config.rewrite.iter().any(|rule| {
            let covers_domain = match &rule.from {
                AddressPattern::Domain(from) => from == domain,
                AddressPattern::Subdomains(parent) => {
                    domain.as_str().ends_with(&format!(".{parent}"))
                }
                AddressPattern::Address(address) => address.domain == *domain,
            };
            covers_domain && rule.of.contains(&RewriteScope::Recipients)
        })
    }

    fn tracer(&self) -> mailrook_trace::Tracer {
        self.tracer.clone()
    }

    fn configured_sending_limits(&self) -> mailrook_smtp_server::SendingLimits {
        (&self.config.read().submission).into()
    }

    fn site_addresses(&self) -> NodeAddresses {
        NodeAddresses::of(&self.config.read())
    }

    fn offers_scram(&self) -> bool {
        self.foreign_passwords.offers_scram(self.config.read().login.scram)
    }

    fn quota_config(&self) -> mailrook_config::QuotaConfig {
        self.config.read().quota.clone()
    }

    fn login_domain(&self) -> Option<Domain> {
        self.config.read().login.default_domain.clone()
    }

    fn smtp_clients(&self) -> Vec<mailrook_config::SmtpClientConfig> {
        self.config.read().smtp_client.clone()
    }

    fn has_trusted_hosts(&self) -> bool {
        self.config.read().has_trusted_hosts()
    }

    fn has_route_for(&self, domain: &Domain) -> bool {
        let config = self.config.read();
        config.outgoing.route.iter().any(|route| {
            matches!(&route.domain, MailRouteDomain::Exactly(name) if name.as_str() == domain.as_str())
        })
    }

    fn cluster(&self) -> Option<Arc<dyn ClusterHost>> {
        let store = self.store.read().clone()?;
        Some(store.administration(Arc::clone(&self.scrub))? as Arc<dyn ClusterHost>)
    }
}
