//! The cold tier under one set of settings. New settings get new threads, since these may hang.

use std::{collections::BTreeMap, fmt::Display, sync::Arc, thread, time::Duration};

use mailrook_backup::{BackupTarget, ColdStore};
use mailrook_cold::PackStore;
use mailrook_config::{AgreementScope, ColdConfig, Config};
use mailrook_store_client::StoreClient;
use mailrook_supervisor::{ShutdownSignal, ShutdownTrigger, supervise_blocking};
use mailrook_tiering::{Interruption, TierReport};
use mailrook_types::ShardId;
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::Semaphore};

use super::{NodeTierReport, OtherMembers, probe::ProbeState};
use crate::{BackupService, job};

/// Maximum number of checks for shard leaders that run, or hang, at a time.
const CHECKS_MAX: usize = 16;

pub struct Tier {
    pub backups: Arc<BackupService>,
    pub other_members: OtherMembers,
    /// Settings; without `to` on a node that never reads mail.
    pub config: ColdConfig,
    pub store: Arc<ColdStore>,
    pub probe: Mutex<ProbeState>,
    /// Last report of each shard, with the term in which it was made.
    pub shards: Mutex<BTreeMap<ShardId, (u64, TierReport)>>,
    pub checks: Arc<Semaphore>,
    /// Held while the backup repository is asked to confirm a deletion.
    pub confirming: Arc<Semaphore>,
    /// Triggered by new settings, and at shutdown.
    pub end: ShutdownTrigger,
    pub ended: ShutdownSignal,
    pub runtime: Handle,
}

impl Tier {
    /// Gives the node's reader its store.
    pub fn open(
        backups: Arc<BackupService>,
        others: OtherMembers,
        runtime: Handle,
        config: &Config,
    ) -> Arc<Tier> {
        let (end, ended) = ShutdownTrigger::new();
        let tier = Tier {
            backups,
            other_members: others,
            config: tier_config(config),
            store: Arc::default(),
            probe: Mutex::default(),
            shards: Mutex::default(),
            checks: Arc::new(Semaphore::new(CHECKS_MAX)),
            confirming: Arc::new(Semaphore::new(1)),
            end,
            ended,
            runtime,
        };
        let store = tier.config.to.as_ref().map(|to| {
            tier.store.set_target(target(&tier.config, to));
            Arc::clone(&tier.store) as Arc<dyn PackStore>
        });
        tier.directory().cold().set_store(store);
        Arc::new(tier)
    }

    pub fn directory(&self) -> &StoreClient {
        &self.backups.replicas.directory
    }

    /// Value of `PackId::cluster`.
    pub fn pack_cluster(&self) -> u32 {
        self.backups.cluster as u32
    }

    /// Returns the term in which this node leads a shard, if it does.
    pub fn led_term(&self, shard: ShardId) -> Option<u64> {
        let node = &self.backups.replicas.node;
        let (leader, term) = node.group(shard)?.leader_and_term()?;
        (leader == node.node_id()).then_some(term)
    }

    pub(super) fn report(&self) -> NodeTierReport {
        let reader = self.directory().cold();
        let (totals, mut shards) = (reader.totals(), self.shards.lock().clone());
        shards.retain(|shard, (term, _)| self.led_term(*shard) == Some(*term));
        let probe = self.probe.lock();
        NodeTierReport {
            to: self.config.to.clone(),
            access_failure: probe.access_failure(),
            read_requests: totals.requests,
            read_bytes: totals.bytes,
            read_failures: totals.failures,
            last_read_failure: reader.last_failure().map(|last| (last.at, last.error.to_string())),
            shards: shards.into_iter().map(|(shard, (_, report))| (shard, report)).collect(),
            unknown_directories: probe.unknown_directories.clone(),
        }
    }

    /// Runs a job on its own thread, and again after a panic.
    pub fn spawn(self: &Arc<Self>, name: &'static str, job: fn(&Arc<Tier>)) {
        let tier = Arc::clone(self);
        let run = move || supervise_blocking(name, || job(&tier), |delay| tier.sleep(delay));
        let spawned = thread::Builder::new().name(name.to_owned()).spawn(run);
        spawned.expect("the supervisor retries a job for which the system has no thread");
    }

    /// Runs `work` as a task, and blocks until it or the tier ends. Polled here, it could start
    /// threads of the runtime with this thread's low priority.
    pub fn wait<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(Arc<Tier>) -> F,
    ) -> Result<T, Interruption> {
        let (mut ended, task) = (self.ended.clone(), self.runtime.spawn(work(Arc::clone(self))));
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = ended.wait_for_request() => Err(waiting("the node is stopping or reloading")),
                result = task => result.map_err(waiting),
            }
        })
    }

    /// Sleeps, and returns false as soon as the tier ends.
    pub fn sleep(self: &Arc<Self>, time: Duration) -> bool {
        self.wait(|_| async move { tokio::time::sleep(time).await }).is_ok()
    }
}

/// Returns the tier's settings, without `to` on a node that never reads mail.
pub fn tier_config(config: &Config) -> ColdConfig {
    let to = config.cold.to.clone().filter(|_| AgreementScope::Mail.includes(config));
    ColdConfig { to, ..config.cold.clone() }
}

/// Builds the location, with the current content of the secret's file.
pub fn target(config: &ColdConfig, to: &str) -> Result<BackupTarget, String> {
    let target = job::cold_access(config).and_then(|s3| job::target(to, &s3));
    target.map_err(|error| error.to_string())
}

pub fn waiting(reason: impl Display) -> Interruption {
    Interruption::Waiting(reason.to_string())
}
