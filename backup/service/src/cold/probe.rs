//! Periodic read of the tier's marker, so that `status` shows an outage before a client meets it.
//! The meta leader also initialises and claims the tier, and looks for the packs of other clusters.

use std::{
    collections::BTreeSet,
    error::Error,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use mailrook_backup::ColdStore;
use mailrook_cold::PackStore;
use mailrook_config::ColdConfig;
use mailrook_mailbox::PackId;
use mailrook_store_api::{DirectoryCalls as _, meta::meta_query};
use mailrook_supervisor::meter_blocking;
use tokio::{sync::oneshot, time::timeout};
use tracing::warn;

use super::{
    deletion::{CLAIM_EVERY, renew_claim},
    record::TierRecord,
    tier::{Tier, target},
};

const PROBE_EVERY: Duration = Duration::from_secs(4);

/// Time after which a read of a few bytes counts as hung.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

const SURVEY_EVERY: Duration = Duration::from_secs(60);
const SWEEP_EVERY: Duration = Duration::from_secs(86_400);

/// Maximum number of unknown directories in a report.
const UNKNOWN_MAX: usize = 1_024;

#[derive(Default)]
pub struct ProbeState {
    /// True once the tier has a marker, or should have one.
    is_initialised: bool,
    pub unknown_directories: Vec<String>,
    failure: Option<String>,
    /// Start of the probe in progress.
    begun: Option<Instant>,
}

impl ProbeState {
    pub fn access_failure(&self) -> Option<String> {
        let is_hung = self.begun.is_some_and(|at| at.elapsed() >= PROBE_TIMEOUT);
        self.failure.clone().or_else(|| is_hung.then(no_response))
    }
}

pub fn no_response() -> String {
    format!("the cold tier does not respond within {} s", PROBE_TIMEOUT.as_secs())
}

pub fn run(tier: &Arc<Tier>) {
    let Some(to) = &tier.config.to else { return };
    let (mut in_use, mut surveyed, mut swept) = (None, None::<Instant>, None::<Instant>);
    let mut claimed = None::<Instant>;
    let mut step = || {
        // After a failure too, because the CA file may have changed.
        let current = target(&tier.config, to);
        if in_use.as_ref() != Some(&current) || tier.probe.lock().failure.is_some() {
            tier.store.set_target(in_use.insert(current).clone());
        }
        tier.probe.lock().begun = Some(Instant::now());
        let failure = probe(tier, to).err().map(|error| error.to_string());
        let mut state = tier.probe.lock();
        if let (Some(cause), None) = (&failure, &state.failure) {
            warn!(cause, "cannot reach the cold tier; will retry");
        }
        (state.failure, state.begun) = (failure, None);
        let is_usable = state.is_initialised && state.failure.is_none();
        drop(state);
        if !tier.backups.leads_meta_group() {
            tier.probe.lock().unknown_directories.clear();
            surveyed = None;
        } else if is_usable && surveyed.is_none_or(|at| at.elapsed() >= SURVEY_EVERY) {
            // A failure that lasts shows in the probe, or in the rounds.
            surveyed = survey(tier).map(|()| Instant::now());
            if claimed.is_none_or(|at| at.elapsed() >= CLAIM_EVERY) {
                claimed = Some(Instant::now());
                if let Err(error) = renew_claim(tier) {
                    warn!(%error, "cannot claim the cold tier; will retry");
                }
            }
            if swept.is_none_or(|at| at.elapsed() >= SWEEP_EVERY) {
                let _ = tier.store.remove_unfinished();
                swept = Some(Instant::now());
            }
        }
    };
    loop {
        meter_blocking("cold-probe", &mut step);
        if !tier.sleep(PROBE_EVERY) {
            return;
        }
    }
}

/// Probes the location of settings that are about to be stored, unless only their times are new.
pub async fn try_settings(tier: &Tier, config: ColdConfig, dry_run: bool) -> Result<(), String> {
    let (after, delete_after) = (tier.config.after, tier.config.delete_after);
    let is_in_use = ColdConfig { after, delete_after, ..config.clone() } == tier.config;
    let Some(to) = config.to.clone().filter(|_| !is_in_use) else { return Ok(()) };
    let record = TierRecord::read(tier.directory(), tier.backups.cluster).await;
    let is_new = !record.map_err(|error| error.to_string())?.initialised.contains(&to);
    let (reply, outcome) = oneshot::channel();
    let probe = move || {
        let store = ColdStore::default();
        store.set_target(target(&config, &to));
        let _ = reply.send(match (is_new, dry_run) {
            (false, _) => store.check_marker(),
            (true, true) => store.has_marker().map(drop),
            (true, false) => store.initialise(),
        });
    };
    // A thread of the runtime's pool would delay the shutdown if it hung.
    thread::Builder::new().spawn(probe).map_err(|error| error.to_string())?;
    let outcome = timeout(PROBE_TIMEOUT, outcome).await.ok().and_then(Result::ok);
    outcome.ok_or_else(no_response)?.map_err(|error| error.to_string())
}

/// Checks the marker, or writes it if this cluster has never seen one there.
fn probe(tier: &Arc<Tier>, to: &str) -> Result<(), Box<dyn Error>> {
    if tier.probe.lock().is_initialised {
        return Ok(tier.store.check_marker()?);
    }
    let record = tier
        .wait(|tier| async move { TierRecord::read(tier.directory(), tier.backups.cluster).await });
    match record {
        Ok(Ok(record)) if record.initialised.contains(to) => {}
        Ok(Ok(_)) if tier.backups.leads_meta_group() => {
            tier.store.initialise()?;
            let to = to.to_owned();
            tier.wait(|tier| async move {
                let add = |record: &mut TierRecord| record.initialised.extend([to.clone()]);
                TierRecord::update(tier.directory(), tier.backups.cluster, add).await
            })??;
        }
        _ => return Ok(tier.store.has_marker().map(drop)?),
    }
    tier.probe.lock().is_initialised = true;
    Ok(tier.store.check_marker()?)
}

/// Finds the directories that belong to no shard. Returns `None` after a failure.
fn survey(tier: &Arc<Tier>) -> Option<()> {
    let mut found = BTreeSet::from_iter(tier.store.directories().ok()?);
    let shards = tier.wait(|tier| async move { tier.directory().read(meta_query::shards()).await });
    for (shard, _) in shards.ok()?.ok()? {
        found.remove(&PackId::directory(tier.pack_cluster(), shard));
    }
    tier.probe.lock().unknown_directories = found.into_iter().take(UNKNOWN_MAX).collect();
    Some(())
}
