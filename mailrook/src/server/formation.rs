//! Connects the formation of a cluster to the configuration and the startup status.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use mailrook_admin_cluster::{ScrubService, collect_faults};
use mailrook_config::Config;
use mailrook_formation::{FormationService, NodeSetup, Replacement, RunningMember};
use mailrook_store_api::meta::FeatureLevels;
use mailrook_supervisor::Supervisor;
use mailrook_trace::{Actor, AuditLog, AuditOutcome};
use parking_lot::Mutex;
use tracing::warn;

use super::{
    cluster_links::listeners,
    startup_status::{OPENING, StartupStatus},
    store::{StoreServices, member},
};
use crate::process;

/// Interval at which an unchanged reason for waiting is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Settings with which this machine becomes a node.
pub fn node_setup(config: &Config, levels: FeatureLevels) -> NodeSetup {
    NodeSetup {
        member: member(config, levels),
        store_dir: config.store_dir(),
        cluster_dir: config.cluster_dir(),
        shards: u32::try_from(config.store.shards).unwrap_or(u32::MAX),
        founders: config.cluster.founders.clone(),
        seeds: config.cluster.seeds.clone(),
    }
}

/// Founds or joins the configured cluster if the data directory is empty.
pub(super) async fn converge(
    config: &Config,
    levels: FeatureLevels,
    starting: &StartupStatus,
) -> Result<(), String> {
    let Some(secret_file) = &config.cluster.secret_file else {
        return Ok(());
    };
    let setup = node_setup(config, levels);
    let existing = setup.existing().map_err(|error| error.to_string())?;
    if existing.is_some() || (setup.founders.is_empty() && setup.seeds.is_empty()) {
        return Ok(());
    }
    let listeners = listeners(&config.cluster.listen).await?;
    let on_wait = wait_reporter(starting);
    let converged = setup.converge(secret_file, listeners, &on_wait).await;
    starting.waits_for(OPENING);
    converged.map_err(|error| error.to_string())
}

impl StoreServices {
    /// Service for nodes that join by the secret; `None` without `cluster.secret_file`.
    pub(super) fn formation(&self) -> Option<&Arc<FormationService>> {
        self.cluster.as_ref()?.formation.as_ref()
    }

    /// Starts admitting nodes by the secret, and waits until a new cluster is replicated.
    pub(super) async fn finish_forming(
        &self,
        setup: &NodeSetup,
        starting: &StartupStatus,
    ) -> Result<(), String> {
        let (Some(cluster), Some(service)) = (&self.cluster, self.formation()) else {
            return Ok(());
        };
        let member = RunningMember {
            node: Arc::clone(&self.node),
            directory: Arc::new(self.client.clone()),
            network: Arc::clone(&self.network),
            credentials: Arc::clone(&cluster.credentials),
        };
        let on_wait = wait_reporter(starting);
        let started = service.start(member, setup, &on_wait).await;
        started.map_err(|error| error.to_string())
    }
}

/// Enables the replacement of wiped nodes, and follows the secret file.
pub(super) fn start_jobs(
    jobs: &mut Supervisor,
    store: &StoreServices,
    scrub: &Arc<ScrubService>,
    audit: AuditLog,
) {
    let Some(service) = store.formation() else {
        return;
    };
    let (local, scrub) = (store.local(), Arc::clone(scrub));
    service.set_fault_source(Box::new(move |state| collect_faults(state, &local, &scrub)));
    jobs.spawn("cluster-secret", Arc::clone(service), |service| service.watch_secret());
    jobs.spawn("replacement-audit", (Arc::clone(service), audit), |(service, audit)| {
        Box::pin(audit_replacements(service, audit))
    });
}

async fn audit_replacements(service: &FormationService, audit: &AuditLog) {
    while let Some(Replacement { former, error }) = service.next_replacement().await {
        // The previous release could not read a new kind of actor.
        let actor =
            Actor::Unix { user: "(cluster)".to_owned(), login: None, is_login_verified: false };
        let subject =
            format!("{} at {}, by an empty node of that name", former.name, former.address);
        let entry = audit.begin(actor, "node-replace", Some(subject));
        audit.finish(entry, error.map_or(AuditOutcome::Done, AuditOutcome::Failed)).await;
    }
}

/// Returns a callback that shows the reason for a wait in the status and the log.
fn wait_reporter(starting: &StartupStatus) -> impl Fn(&str) + Send + Sync {
    let logged = Mutex::new((String::new(), Instant::now()));
    move |reason: &str| {
        let text = format!("waiting to form or join the cluster: {reason}");
        let mut logged = logged.lock();
        if logged.0 != text || logged.1.elapsed() >= LOG_INTERVAL {
            warn!("{text}");
            *logged = (text.clone(), Instant::now());
        }
        starting.waits_for(text);
        process::notify_systemd("EXTEND_TIMEOUT_USEC=60000000");
    }
}
