//! Carries out automatic DKIM key rotations by the rules of `dkim_schedule`.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_admin_api::{
    AdminReply, DkimRotationReply, DkimRotationRequest, DkimRotationStep, Finding, Severity,
};
use mailrook_dns::Resolve;
use mailrook_doctor::is_key_published;
use mailrook_mailauth::{DkimAlgorithm, DkimKeyError, DkimKeyState, DomainDkimKeys};
use mailrook_shared_state::policies::{self as policies, Stored};
use mailrook_store_api::meta::{MetaRefusal, PolicyChange, PolicyKey, PolicyKind, PolicySubject};
use mailrook_types::{Domain, Timestamp};
use tracing::info;

use super::{
    dkim::{describe_keys, free_selector},
    dkim_schedule::{DAY, DkimSchedule, is_past_grace},
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Interval at which the key rotations of all domains are advanced.
pub const DKIM_ROTATION_TICK: Duration = Duration::from_secs(10 * 60);
/// Permitted rotation intervals, in days. The minimum must not be less than the grace period of
/// retired keys.
const EVERY_DAYS: RangeInclusive<u64> = 7..=3650;

impl RequestHandler {
    /// Advances the key rotations of all domains. A domain that fails does not stop the others.
    ///
    /// # Errors
    /// Returns the first failure.
    pub fn rotate_dkim_keys(&self) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            let schedules = policies::list::<DkimSchedule>(&*self.directory, None).await?;
            if schedules.is_empty() {
                return Ok(());
            }
            // This resolver is new, so it has no cached responses.
            let examined = self.host.examined().await;
            let dns = Arc::clone(&examined.map_err(AdminError::Unavailable)?.site.dns);
            let mut result = Ok(());
            for schedule in schedules {
                if let PolicySubject::Domain(domain) = &schedule.key.owner {
                    let advanced = self.advance_rotation(domain, &*dns, Timestamp::now()).await;
                    let named = |error| AdminError::Unavailable(format!("{domain}: {error}"));
                    result = result.and(advanced.map_err(named));
                }
            }
            result
        })
    }

    pub(super) async fn handle_dkim_rotation(&self, request: DkimRotationRequest) -> AdminResult {
        let now = Timestamp::now();
        let (DkimRotationRequest::Start { domain, .. } | DkimRotationRequest::Off { domain }) =
            &request;
        self.known_domain(domain).await?;
        let (changed, created) = match request {
            DkimRotationRequest::Off { .. } => {
                let changes = vec![policies::delete(schedule_key(domain))];
                let changed = policies::change(&*self.directory, changes).await??;
                (changed.contains(&true), Vec::new())
            }
            DkimRotationRequest::Start { every_seconds, now: at_once, .. } => {
                let changed = self.start_rotation(domain, every_seconds, at_once, now).await?;
                (changed, self.create_successors(domain, now).await?)
            }
        };
        let (keys, schedule) = (self.keys(domain).await?, self.dkim_schedule(domain).await?);
        Ok(AdminReply::DkimRotation {
            dkim_rotation: Box::new(DkimRotationReply {
                changed: changed || !created.is_empty(),
                every_seconds: schedule.as_ref().and_then(|schedule| schedule.every_seconds),
                created,
                keys: describe_keys(&keys, schedule.as_ref(), now)?,
            }),
        })
    }

    /// Reads a domain's DKIM key rotation schedule.
    pub(super) async fn dkim_schedule(
        &self,
        domain: &Domain,
    ) -> Result<Option<DkimSchedule>, AdminError> {
        Ok(self.stored_schedule(domain).await?.map(|stored| stored.value))
    }

    /// Reports a rotation that is overdue, and DNS records that can be deleted.
    pub(super) async fn examine_rotation(
        &self,
        domain: &Domain,
        now: Timestamp,
    ) -> Result<Vec<Finding>, AdminError> {
        // Other checks report keys that cannot be read.
        let (Some(schedule), Ok(keys)) =
            (self.dkim_schedule(domain).await?, self.keys(domain).await)
        else {
            return Ok(Vec::new());
        };
        let mut findings = Vec::new();
        for key in schedule.successors(&keys, now) {
            // A record that was seen once can become unresolvable.
            let is_progressing =
                schedule.seen(key).is_some_and(|since| now.saturating_since(since) < 2 * DAY);
            if schedule.is_overdue(&keys, key, now) && !is_progressing {
                let found = format!(
                    "The DKIM key rotation of {domain} has waited for more than a week for the record at {}; the old key still signs.",
                    key.record_name(domain)
                );
                let advice = format!(
                    "Publish the record that `mailrook domain dkim show {domain} {}` prints, as the only TXT record of that name.",
                    key.selector
                );
                findings.push(
                    Finding::new(Severity::Warning, "dkim", domain, found).with_advice(advice),
                );
            }
        }
        for key in keys.keys() {
            if schedule.step(&keys, key, now) == Some(DkimRotationStep::DeleteRecord) {
                let found = format!("The retired DKIM key {} is no longer needed.", key.selector);
                let advice = format!("Delete the TXT record at {}.", key.record_name(domain));
                findings.push(
                    Finding::new(Severity::Advice, "dkim", domain, found).with_advice(advice),
                );
            }
        }
        Ok(findings)
    }

    /// Runs the steps of a domain's key rotation that are due at `now`.
    pub(super) async fn advance_rotation(
        &self,
        domain: &Domain,
        dns: &dyn Resolve,
        now: Timestamp,
    ) -> Result<(), AdminError> {
        self.create_successors(domain, now).await?;
        let Some(stored) = self.stored_schedule(domain).await? else {
            return Ok(());
        };
        let before = self.keys(domain).await?;
        let (mut keys, mut visible_since) = (before.clone(), BTreeMap::new());
        for key in stored.value.successors(&before, now) {
            let since = match is_key_published(dns, domain, key).await {
                Some(true) if stored.value.has_propagated(key, now) => {
                    keys.activate(&key.selector, now)?;
                    None
                }
                Some(true) => stored.value.seen(key).or(Some(now)),
                Some(false) => None,
                None => stored.value.seen(key),
            };
            visible_since.extend(since.map(|since| (key.selector.to_string(), since)));
        }
        for key in before.keys() {
            if is_past_grace(key, now) && is_key_published(dns, domain, key).await == Some(false) {
                keys.remove(&key.selector)?;
            }
        }
        let _turn = self.dkim_lock.lock().await;
        if self.stored_schedule(domain).await?.as_ref() != Some(&stored) {
            // An administrator changed the schedule during the lookups.
            return Ok(());
        }
        if keys != before {
            self.store_keys(&before, &keys).await?;
            let states =
                keys.keys().iter().map(|key| format!("{} {}", key.selector, key.state.name()));
            let keys = states.collect::<Vec<_>>().join(", ");
            info!(%domain, keys, "DKIM key rotation advanced");
        }
        let schedule = DkimSchedule { visible_since, ..stored.value.clone() };
        let change = match schedule.is_finished(&keys, now) {
            true => policies::delete(stored.key),
            false if schedule == stored.value => return Ok(()),
            false => policies::put(stored.key, &schedule),
        };
        self.change_schedule(change, stored.version).await.map(drop)
    }

    async fn start_rotation(
        &self,
        domain: &Domain,
        every_seconds: Option<u64>,
        at_once: bool,
        now: Timestamp,
    ) -> Result<bool, AdminError> {
        let is_valid = |seconds: u64| EVERY_DAYS.contains(&(seconds / DAY.as_secs()));
        if !every_seconds.map_or(at_once, is_valid) {
            let (min, max) = EVERY_DAYS.into_inner();
            return Err(AdminError::Invalid(format!(
                "specify an interval between {min}d and {max}d, such as 180d"
            )));
        }
        let keys = self.keys(domain).await?;
        let active = keys.keys().iter().filter(|key| key.state == DkimKeyState::Active);
        let Some(newest) = active.map(|key| key.since).max() else {
            return Err(AdminError::Refused(format!(
                "{domain} has no active DKIM key to replace; run `mailrook domain dkim create {domain}`"
            )));
        };
        let stored = self.stored_schedule(domain).await?;
        let version = stored.as_ref().map_or(0, |stored| stored.version);
        let mut schedule = stored.map(|stored| stored.value).unwrap_or_default();
        schedule.every_seconds = every_seconds.or(schedule.every_seconds);
        if at_once && schedule.requested.is_none_or(|requested| requested < newest) {
            schedule.requested = Some(now.max(newest));
        }
        self.change_schedule(policies::put(schedule_key(domain), &schedule), version).await
    }

    /// Creates missing successors for the keys that are due for rotation, and returns their
    /// selectors.
    async fn create_successors(
        &self,
        domain: &Domain,
        now: Timestamp,
    ) -> Result<Vec<String>, AdminError> {
        let _turn = self.dkim_lock.lock().await;
        let Some(schedule) = self.dkim_schedule(domain).await? else {
            return Ok(Vec::new());
        };
        let before = self.keys(domain).await?;
        let algorithms = schedule.missing_successors(&before, now);
        if algorithms.is_empty() {
            return Ok(Vec::new());
        }
        let mut keys = before.clone();
        let generate = move || {
            let add = |algorithm| add_successor(&mut keys, algorithm, now);
            let created: Result<Vec<String>, _> = algorithms.into_iter().map(add).collect();
            created.map(|created| (keys, created))
        };
        let (keys, created) = self.hashing.run(generate).await??;
        self.store_keys(&before, &keys).await?;
        let selectors = created.join(", ");
        info!(%domain, selectors, "created the next DKIM keys; publish their DNS records");
        Ok(created)
    }

    async fn stored_schedule(
        &self,
        domain: &Domain,
    ) -> Result<Option<Stored<DkimSchedule>>, AdminError> {
        Ok(policies::get(&*self.directory, schedule_key(domain)).await?)
    }

    async fn change_schedule(
        &self,
        change: PolicyChange,
        version: u64,
    ) -> Result<bool, AdminError> {
        let change = PolicyChange { version_before: Some(version), ..change };
        match policies::change(&*self.directory, vec![change]).await? {
            Ok(changed) => Ok(changed.contains(&true)),
            Err(MetaRefusal::EpochChanged { .. }) => Err(AdminError::Unavailable(
                "the rotation was changed at the same time; try again".to_owned(),
            )),
            Err(refusal) => Err(refusal.into()),
        }
    }
}

fn schedule_key(domain: &Domain) -> PolicyKey {
    PolicyKey::of(PolicyKind::DKIM_ROTATION, PolicySubject::Domain(domain.clone()))
}

/// Generates a `next` key. If the domain has too many keys, because old records were never deleted,
/// the oldest key that is no longer needed makes room.
fn add_successor(
    keys: &mut DomainDkimKeys,
    algorithm: DkimAlgorithm,
    now: Timestamp,
) -> Result<String, DkimKeyError> {
    let selector = free_selector(keys, algorithm, now);
    match keys.create(&selector, algorithm, DkimKeyState::Next, now) {
        Err(DkimKeyError::TooMany) => {
            let oldest = keys.keys().iter().find(|key| is_past_grace(key, now));
            let oldest = oldest.ok_or(DkimKeyError::TooMany)?.selector.clone();
            keys.remove(&oldest)?;
            keys.create(&selector, algorithm, DkimKeyState::Next, now)?;
        }
        created => created?,
    }
    Ok(selector)
}
