//! Handlers for DKIM key and DNS record requests.
//!
//! Private keys are stored in the directory, and no request returns them.

use mailrook_admin_api::{AdminReply, AdminRequest, DkimKey, DkimKeyKind, DnsRecord};
use mailrook_dns::Resolve;
use mailrook_doctor::{examine_key, find_conflicting_record, is_key_published};
use mailrook_mailauth::{
    DkimAlgorithm, DkimKeyError, DkimKeyState, DkimSelectorKey, DomainDkimKeys,
};
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{
    AccountDirectory,
    meta::{MetaCommand, MetaRefusal},
};
use mailrook_types::{Domain, Timestamp};

use super::{
    dkim_schedule::DkimSchedule,
    records::{SiteHost, apply_rotation, host_spf_records, mx_hosts, publish},
    request_handler::{AdminError, AdminResult, DONE, RequestHandler, no_handler},
};

/// Stores a domain's keys by compare-and-set, provided that they still equal `before`.
pub(super) async fn replace_keys(
    directory: &dyn AccountDirectory,
    before: &DomainDkimKeys,
    keys: &DomainDkimKeys,
) -> Result<(), AdminError> {
    let name = DomainDkimKeys::setting_name(keys.domain());
    let replace = |stored: Option<Vec<u8>>| {
        if DomainDkimKeys::from_stored(keys.domain(), stored.as_deref())? != *before {
            let text = "the DKIM keys were changed at the same time; try again";
            return Err(AdminError::Unavailable(text.to_owned()));
        }
        Ok(keys.to_stored().map(|stored| stored.to_vec()))
    };
    let setting = Setting::new(&name, Codec::BYTES);
    setting.update(directory, replace).await.map(drop)
}

fn algorithm_of(kind: DkimKeyKind) -> DkimAlgorithm {
    match kind {
        DkimKeyKind::Rsa => DkimAlgorithm::Rsa,
        DkimKeyKind::Ed25519 => DkimAlgorithm::Ed25519,
    }
}

/// Refuses a key whose signatures a visible record would make fail, even with `--unseen`.
pub(super) async fn refuse_conflict(
    dns: &dyn Resolve,
    keys: &DomainDkimKeys,
    selector: &str,
) -> Result<(), AdminError> {
    if let Some(key) = keys.keys().iter().find(|key| key.selector.eq_ignore_ascii_case(selector))
        && let Some(conflict) = find_conflicting_record(dns, keys.domain(), key).await
    {
        return Err(AdminError::Refused(format!(
            "{conflict} Check the selector and the key, or correct the record and wait for its TTL"
        )));
    }
    Ok(())
}

/// Requires the DNS to have the imported key, and retires the active keys that it lacks.
pub(super) async fn confirm_import(
    dns: &dyn Resolve,
    domain: &Domain,
    keys: &mut DomainDkimKeys,
    selector: &str,
    now: Timestamp,
) -> Result<(), AdminError> {
    let mut active = keys.keys().to_vec();
    active.retain(|key| key.state == DkimKeyState::Active);
    for key in active {
        let is_published = is_key_published(dns, domain, &key).await;
        if key.selector.eq_ignore_ascii_case(selector) && is_published != Some(true) {
            return Err(AdminError::Refused(format!(
                "cannot find this key, and no other, in the DNS at {}: check the selector \
                 and the file. To skip this check, use --unseen",
                key.record_name(domain)
            )));
        }
        // The keys that came with the domain would add signatures that nobody can verify.
        if is_published == Some(false) {
            keys.retire(&key.selector, now)?;
        }
    }
    Ok(())
}

impl RequestHandler {
    pub(super) async fn handle_dkim(&self, request: AdminRequest) -> AdminResult {
        let now = Timestamp::now();
        match request {
            AdminRequest::DkimCreate { domain, algorithms, selector } => {
                self.known_domain(&domain).await?;
                let _turn = self.dkim_lock.lock().await;
                let before = self.keys(&domain).await?;
                self.create_keys(before, &algorithms, selector.as_deref()).await
            }
            AdminRequest::DkimImport { domain, selector, private_key, unseen } => {
                Box::pin(self.import_key(&domain, &selector, private_key.reveal(), unseen)).await
            }
            AdminRequest::DkimList { domain } => {
                self.known_domain(&domain).await?;
                let (keys, schedule) =
                    (self.keys(&domain).await?, self.dkim_schedule(&domain).await?);
                let dkim_keys = describe_keys(&keys, schedule.as_ref(), now)?;
                Ok(AdminReply::DkimKeys { dkim_keys })
            }
            AdminRequest::DkimActivate { domain, selector, unseen } => {
                if let Ok(examined) = self.host.examined().await {
                    let keys = self.keys(&domain).await?;
                    Box::pin(refuse_conflict(&*examined.site.dns, &keys, &selector)).await?;
                }
                if !unseen {
                    self.must_be_published(&domain, &selector).await?;
                }
                self.change_keys(&domain, |keys| keys.activate(&selector, now)).await
            }
            AdminRequest::DkimRetire { domain, selector } => {
                self.change_keys(&domain, |keys| keys.retire(&selector, now)).await
            }
            AdminRequest::DkimRemove { domain, selector } => {
                self.change_keys(&domain, |keys| keys.remove(&selector)).await
            }
            AdminRequest::DomainDns { domain } => self.records(&domain).await,
            other => Err(no_handler(&other)),
        }
    }

    /// Adds a domain with an active DKIM key of each algorithm. Until the records are published,
    /// receivers cannot verify the signatures and treat the mail as unsigned (RFC 6376 §6.1). An
    /// existing domain keeps its keys.
    pub(super) async fn add_domain(&self, domain: Domain) -> AdminResult {
        let added = self.change(MetaCommand::AddDomain(domain.clone())).await?;
        match self.create_first_keys(&domain).await {
            Ok(()) => Ok(added),
            Err(failure) => Ok(AdminReply::Noted {
                done: true,
                note: format!(
                    "The domain's mail is not signed yet because DKIM key generation failed: \
                     {failure}. Run `mailrook domain dkim create {domain}`."
                ),
            }),
        }
    }

    async fn create_first_keys(&self, domain: &Domain) -> Result<(), AdminError> {
        let _turn = self.dkim_lock.lock().await;
        let before = self.keys(domain).await?;
        if !before.keys().is_empty() {
            return Ok(());
        }
        let both = [DkimKeyKind::Rsa, DkimKeyKind::Ed25519];
        self.create_keys(before, &both, None).await?;
        Ok(())
    }

    /// Stores backed-up keys for a domain that is about to be added, and so never signs with others.
    pub(super) async fn restore_keys(
        &self,
        domain: &Domain,
        stored: &[u8],
    ) -> Result<(), AdminError> {
        let keys = DomainDkimKeys::from_stored(domain, Some(stored));
        let keys = keys.map_err(|error| AdminError::Invalid(error.to_string()))?;
        let _turn = self.dkim_lock.lock().await;
        let before = self.keys(domain).await?;
        if self.directory.has_domain(domain).await? {
            return Err(AdminError::Refused(format!("{domain} exists, and keeps its DKIM keys")));
        }
        self.store_keys(&before, &keys).await
    }

    /// Removes a domain and its DKIM keys.
    pub(super) async fn remove_domain(&self, domain: Domain) -> AdminResult {
        Box::pin(self.release_site_domain(&domain)).await?;
        let _turn = self.dkim_lock.lock().await;
        let had_scripts = !self.sieve.shared_scripts(Some(&domain)).await?.is_empty();
        let removed = self.change(MetaCommand::RemoveDomain(domain.clone())).await?;
        let name = DomainDkimKeys::setting_name(&domain);
        self.change(MetaCommand::PutSetting { name, value: None }).await?;
        if had_scripts {
            let note = "Its Sieve scripts were deleted.".to_owned();
            return Ok(AdminReply::Noted { done: true, note });
        }
        Ok(removed)
    }

    /// Generates DKIM keys. A new key is active at once if no key of its algorithm is active;
    /// otherwise it stays inactive until it is activated. The caller holds `dkim_lock`.
    async fn create_keys(
        &self,
        before: DomainDkimKeys,
        kinds: &[DkimKeyKind],
        selector: Option<&str>,
    ) -> AdminResult {
        if kinds.is_empty() || kinds.len() > 2 {
            return Err(AdminError::Invalid("specify one or two key algorithms".to_owned()));
        }
        let mut keys = before.clone();
        let now = Timestamp::now();
        for kind in kinds {
            let algorithm = algorithm_of(*kind);
            let selector = match (selector, kinds) {
                (None, _) => free_selector(&keys, algorithm, now),
                (Some(selector), [_]) => selector.to_owned(),
                (Some(selector), _) => format!("{selector}-{}", algorithm.key_name()),
            };
            let is_active = |key: &DkimSelectorKey| {
                key.algorithm == algorithm && key.state == DkimKeyState::Active
            };
            let state = match keys.keys().iter().any(is_active) {
                true => DkimKeyState::Next,
                false => DkimKeyState::Active,
            };
            // Generating an RSA key takes about 0.2 s.
            let make = move || {
                let made = keys.create(&selector, algorithm, state, now);
                made.map(|()| keys)
            };
            keys = self.hashing.run(make).await??;
        }
        self.store_keys(&before, &keys).await?;
        let dkim_keys = describe_keys(&keys, None, now)?.split_off(before.keys().len());
        Ok(AdminReply::DkimKeys { dkim_keys })
    }

    /// Stores and activates an existing key. A key that does not match its DNS record is not stored.
    async fn import_key(
        &self,
        domain: &Domain,
        selector: &str,
        text: &str,
        unseen: bool,
    ) -> AdminResult {
        self.known_domain(domain).await?;
        let (before, now) = (self.keys(domain).await?, Timestamp::now());
        let mut keys = before.clone();
        keys.import(selector, text, now)?;
        let examined = self.host.examined().await;
        if let Ok(examined) = &examined {
            refuse_conflict(&*examined.site.dns, &keys, selector).await?;
        }
        if !unseen {
            let examined = examined.map_err(AdminError::Unavailable)?;
            confirm_import(&*examined.site.dns, domain, &mut keys, selector, now).await?;
        }
        let _turn = self.dkim_lock.lock().await;
        self.store_keys(&before, &keys).await?;
        let dkim_keys = describe_keys(&keys, None, now)?;
        Ok(AdminReply::DkimKeys { dkim_keys })
    }

    async fn change_keys(
        &self,
        domain: &Domain,
        change: impl FnOnce(&mut DomainDkimKeys) -> Result<(), DkimKeyError>,
    ) -> AdminResult {
        let _turn = self.dkim_lock.lock().await;
        let before = self.keys(domain).await?;
        let mut keys = before.clone();
        change(&mut keys)?;
        self.store_keys(&before, &keys).await?;
        Ok(DONE)
    }

    /// Checks that the key's record is visible in DNS. Mail signed with an unpublished key looks
    /// forged, and is rejected if the domain's DMARC policy says so.
    async fn must_be_published(&self, domain: &Domain, selector: &str) -> Result<(), AdminError> {
        let keys = self.keys(domain).await?;
        let examined = self.host.examined().await.map_err(AdminError::Unavailable)?;
        match examine_key(&examined.site, &keys, selector).await {
            Some(trouble) => {
                Err(AdminError::Refused(format!("{trouble} To skip this check, use --unseen")))
            }
            None => Ok(()),
        }
    }

    /// Stores a domain's keys, unless they have changed since they were read as `before`.
    pub(super) async fn store_keys(
        &self,
        before: &DomainDkimKeys,
        keys: &DomainDkimKeys,
    ) -> Result<(), AdminError> {
        replace_keys(&*self.directory, before, keys).await
    }

    /// Reads a domain's DKIM keys.
    pub(super) async fn keys(&self, domain: &Domain) -> Result<DomainDkimKeys, AdminError> {
        let name = DomainDkimKeys::setting_name(domain);
        let stored = self.directory.setting(&name).await?;
        Ok(DomainDkimKeys::from_stored(domain, stored.as_deref())?)
    }

    pub(super) async fn known_domain(&self, domain: &Domain) -> Result<(), AdminError> {
        match self.directory.has_domain(domain).await? {
            true => Ok(()),
            false => Err(MetaRefusal::NoSuchDomain(domain.clone()).into()),
        }
    }

    pub(super) async fn records(&self, domain: &Domain) -> AdminResult {
        let records = self.dns_records(domain).await?;
        Ok(AdminReply::Records { records })
    }

    /// Returns the DNS records that a domain should publish.
    pub(super) async fn dns_records(&self, domain: &Domain) -> Result<Vec<DnsRecord>, AdminError> {
        if !self.host.rewrites_domain(domain) {
            self.known_domain(domain).await?;
        }
        let status = self.host.status().await;
        let keys = self.keys(domain).await?;
        let mut hosts = SiteHost::all(status.clone());
        let mut records = publish(&keys, &hosts)?;
        if let Some(schedule) = self.dkim_schedule(domain).await? {
            apply_rotation(&mut records, &describe_keys(&keys, Some(&schedule), Timestamp::now())?);
        }
        for host in std::mem::take(&mut hosts) {
            // A hosted domain has its own SPF record, and a second one would void both (RFC 7208 §4.5).
            if !self.directory.has_domain(&host.name).await? {
                hosts.push(host);
            }
        }
        records.extend(host_spf_records(domain, &hosts));
        if let Some(site) = self.host.public_site() {
            records.extend(site.records(domain, &mx_hosts(status)));
        }
        Ok(records)
    }
}

/// Returns an unused date-based selector. Reusing a name is unsafe because resolvers may have
/// cached the old key.
pub(super) fn free_selector(
    keys: &DomainDkimKeys,
    algorithm: DkimAlgorithm,
    now: Timestamp,
) -> String {
    let date: String = now.rfc3339().chars().take(10).filter(|c| *c != '-').collect();
    let base = format!("{}-{date}", algorithm.key_name());
    let is_free = |name: &String| keys.keys().iter().all(|key| *key.selector != **name);
    let mut names = std::iter::once(base.clone()).chain((2..).map(|n| format!("{base}-{n}")));
    names.find(is_free).unwrap_or(base)
}

/// Describes all keys, with their next steps under `schedule`.
pub(super) fn describe_keys(
    keys: &DomainDkimKeys,
    schedule: Option<&DkimSchedule>,
    now: Timestamp,
) -> Result<Vec<DkimKey>, DkimKeyError> {
    let domain = keys.domain();
    let described = keys.keys().iter().map(|key| {
        Ok(DkimKey {
            domain: domain.clone(),
            selector: key.selector.to_string(),
            algorithm: match key.algorithm {
                DkimAlgorithm::Rsa => DkimKeyKind::Rsa,
                DkimAlgorithm::Ed25519 => DkimKeyKind::Ed25519,
            },
            state: key.state.name().to_owned(),
            since: key.since.rfc3339(),
            name: key.record_name(domain),
            record: key.record()?,
            rotation: schedule.and_then(|schedule| schedule.step(keys, key, now)),
        })
    });
    described.collect()
}
