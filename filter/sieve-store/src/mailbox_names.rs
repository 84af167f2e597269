//! Records which names in a script mean shared mailboxes; see [`ScriptNames`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_directory::restored::bound_account;
use mailrook_namespaces::{BindingWindow, ScriptNames};
use mailrook_shared_state::policies;
use mailrook_sharing::guest_access::{OTHER_USERS, parse_shared_name};
use mailrook_sieve::{locate_mailbox_warnings, written_mailboxes};
use mailrook_store_api::{
    StoreError,
    meta::{MetaRefusal, PolicyKey, PolicyKind, PolicySubject},
};
use mailrook_types::{AccountId, Address, Timestamp};

use crate::{Diagnostic, ScriptSelection, SieveError, SieveStore};

/// Owner of a name whose meaning is unknown. No account has this ID, so the user keeps the mail.
const NOBODY: (AccountId, Timestamp) = (AccountId(u64::MAX), Timestamp(0));

/// Attempts at changing a record that others change too. Each conflict is another save's success, and
/// a save writes twice, so this is enough for 64 saves at once.
const ATTEMPTS_MAX: usize = 128;

/// Time after which an interrupted save has either stored its script or never will.
const LEASE_TIME: Duration = Duration::from_hours(24);

/// Entry of [`ScriptNames::leases`].
type Lease = (u64, Timestamp);

/// Mailbox name, with a message about it.
type Warning = (String, String);

type LeaseAndWarnings = (Option<Lease>, Vec<Warning>);

impl SieveStore {
    /// Records the present meaning of the names in scripts that an earlier release saved.
    pub async fn record_earlier_names(&self, owner: PolicySubject) -> Result<(), SieveError> {
        let recorded = self.namespaces.recorded_names(&*self.directory, &owner).await?;
        if let Some(recorded) = recorded.filter(|it| !it.has_bare_public) {
            // An earlier release may have changed the scripts since.
            let written = match self.written_names(&owner).await {
                Err(SieveError::NoSuchAccount) => return Ok(()),
                written => written?,
            };
            let window = BindingWindow::read(&*self.directory).await?;
            let present = self.present_owners(&owner, &written, window).await?;
            if present.keys().all(|name| recorded.owner(name).is_some()) {
                return Ok(());
            }
        }
        match self.record_names(owner, b"").await {
            Err(SieveError::NoSuchAccount) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Binds the unrecorded names that a restored script adds to [`NOBODY`], because their addresses
    /// may have changed owner since the backup. Removes no entry: other scripts may follow.
    /// An inherited prefix applies even if a save has created a record since the restore began.
    /// Returns the lease for [`Self::end_lease`].
    pub(crate) async fn record_restored_names(
        &self,
        account: AccountId,
        text: &[u8],
    ) -> Result<Option<Lease>, SieveError> {
        let owner = PolicySubject::Account(account);
        let written = names_in(vec![text.to_vec()]).await?;
        let addresses = self.addresses_in(&owner, &written).await?;
        if written.is_empty() {
            return Ok(None);
        }
        let inherited = self.or_inherited(None, &owner).await?;
        let mut shared = written;
        shared.retain(|name| !name.starts_with(OTHER_USERS) && inherited.is_shared(name));
        for _ in 0..ATTEMPTS_MAX {
            let (recorded, version) = self.get_names(&owner).await?;
            let has_names = recorded.as_ref().is_some_and(|it| !it.names.is_empty());
            if addresses.is_empty() && shared.is_empty() && !has_names {
                return Ok(None);
            }
            let existing = self.written_names(&owner).await?;
            let mut names = recorded.unwrap_or_else(|| inherited.clone());
            for name in shared.difference(&existing) {
                names.names.entry(name.clone()).or_insert(true);
            }
            for (name, address) in &addresses {
                if !existing.contains(name) && !has_variable(address) {
                    names.owners.entry(name.clone()).or_insert(NOBODY);
                }
            }
            let lease = (version, Timestamp::now());
            names.leases.insert(lease);
            if self.put_names(owner.clone(), &names, version).await? {
                return Ok(Some(lease));
            }
        }
        Err(contended())
    }

    /// Like [`Self::save_with_names`], but stores no script. With an empty `text`, only the stored
    /// scripts are examined.
    pub async fn record_names(
        &self,
        owner: PolicySubject,
        text: &[u8],
    ) -> Result<Vec<Diagnostic>, SieveError> {
        let save = std::future::ready(Ok(()));
        Ok(self.save_with_names(owner, text, save).await?.1)
    }

    /// Records the meaning of the names in `text`, and then lets `save` store it. A name that one of
    /// the owner's scripts has already keeps its meaning. Returns a warning for each name that looks
    /// shared but is personal.
    pub async fn save_with_names<T>(
        &self,
        owner: PolicySubject,
        text: &[u8],
        save: impl Future<Output = Result<T, SieveError>>,
    ) -> Result<(T, Vec<Diagnostic>), SieveError> {
        for _ in 0..ATTEMPTS_MAX {
            let recorded = self.try_record_names(owner.clone(), text).await?;
            if let Some((lease, warnings)) = recorded {
                let saved = save.await;
                Box::pin(self.end_lease(owner, lease, saved.as_ref().err())).await;
                return Ok((saved?, locate(text, warnings).await?));
            }
        }
        Err(contended())
    }

    /// Ends the lease of a save, unless its `error` leaves the outcome unknown. A failure here only
    /// delays the removal of unused entries until the lease expires.
    pub(crate) async fn end_lease(
        &self,
        owner: PolicySubject,
        lease: Option<Lease>,
        error: Option<&SieveError>,
    ) {
        let Some(lease) = lease.filter(|_| !matches!(error, Some(SieveError::Store(_)))) else {
            return;
        };
        if let Err(error) = self.remove_lease(&owner, lease).await {
            tracing::warn!(?owner, %error, "cannot end the lease of a Sieve save; it will expire");
        }
    }

    async fn remove_lease(&self, owner: &PolicySubject, lease: Lease) -> Result<(), SieveError> {
        for _ in 0..ATTEMPTS_MAX {
            let (Some(mut names), version) = self.get_names(owner).await? else {
                return Ok(());
            };
            names.leases.remove(&lease);
            if self.put_names(owner.clone(), &names, version).await? {
                return Ok(());
            }
        }
        Err(contended())
    }

    async fn or_inherited(
        &self,
        recorded: Option<ScriptNames>,
        owner: &PolicySubject,
    ) -> Result<ScriptNames, StoreError> {
        match recorded {
            Some(recorded) => Ok(recorded),
            None => self.namespaces.inherited_names(&*self.directory, owner).await,
        }
    }

    /// Returns a lease if `text` has entries, and the warnings. `None` if the record changed
    /// meanwhile. The record is read before the scripts, so a concurrent save shows in one of them.
    fn try_record_names<'a>(
        &'a self,
        owner: PolicySubject,
        text: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<LeaseAndWarnings>, SieveError>> {
        Box::pin(self.try_record_names_unboxed(owner, text))
    }

    async fn try_record_names_unboxed(
        &self,
        owner: PolicySubject,
        text: &[u8],
    ) -> Result<Option<LeaseAndWarnings>, SieveError> {
        let directory = &*self.directory;
        let layout = self.namespaces.layout(directory, &owner).await?;
        let (recorded, version) = self.get_names(&owner).await?;
        let mut before = self.or_inherited(recorded.clone(), &owner).await?;
        let new = names_in(vec![text.to_vec()]).await?;
        let is_plain = !text.is_empty() && !new.iter().any(|name| name.starts_with(OTHER_USERS));
        if is_plain && layout.is_none() && before == ScriptNames::default() {
            return Ok(Some((None, Vec::new())));
        }
        let old = names_in(self.texts_of(&owner).await?).await?;
        let mut personal = BTreeSet::new();
        if let PolicySubject::Account(account) = &owner
            && (layout.is_some() || !before.names.is_empty())
        {
            let list = self.mailstore.mailboxes(*account).await?.unwrap_or_default();
            personal.extend(list.mailboxes.into_iter().map(|own| String::from(own.name)));
        }
        // Even an empty record must then be stored, so that no later public folder is pinned.
        let mut needs_record = false;
        if let PolicySubject::Account(account) = &owner
            && before.has_bare_public
            && !(old.is_empty() && new.is_empty())
        {
            self.pin_bare_names(*account, &old, &personal, &mut before).await?;
            needs_record = true;
        }
        let (mut after, mut warnings) = (ScriptNames::default(), Vec::new());
        after.unpinned = &before.unpinned & &old;
        for name in old.union(&new) {
            let has_prefix = layout.as_ref().is_some_and(|it| it.has_shared_prefix(name));
            let was_shared = before.is_shared(name);
            if name.starts_with(OTHER_USERS) || !(has_prefix || was_shared) {
                continue;
            }
            let is_meant = if old.contains(name) { was_shared } else { has_prefix };
            let is_shared = is_meant && !personal.contains(name);
            if has_prefix && !is_shared && new.contains(name) {
                warnings.push(stays_personal(name));
            }
            let has_owner = layout.as_ref().is_some_and(|it| name.starts_with(&it.other_users));
            let has_many_users = !matches!(owner, PolicySubject::Account(_));
            if is_shared && has_owner && has_many_users && new.contains(name) {
                warnings.push(follows_no_rename(name));
            }
            after.names.insert(name.clone(), is_shared);
        }
        // Only a name that the save adds means the present owner of its address.
        let window = BindingWindow::read(directory).await?;
        let mut bound = self.present_owners(&owner, &old, window).await?;
        bound.extend(before.owners);
        after.owners = self.present_owners(&owner, &new, None).await?;
        for (name, former) in bound {
            match after.owners.get(&name).copied() {
                Some(present) if present != former => {
                    let meant = Box::pin(bound_account(directory, former)).await?;
                    if meant.as_ref().is_some_and(|it| it.id == present.0) {
                        // The same account, restored under a new ID.
                        continue;
                    }
                    if old.contains(&name) {
                        warnings.push(keeps_owner(&name, meant.is_some()));
                        after.owners.insert(name, former);
                    } else {
                        warnings.push(warning(&name, "now means another account"));
                    }
                }
                // A sweep keeps every owner, since a restore stores the record before the scripts.
                None if text.is_empty() || old.contains(&name) => {
                    after.owners.insert(name, former);
                }
                _ => {}
            }
        }
        if let Some(recorded) = recorded.as_ref().filter(|it| !it.leases.is_empty()) {
            after.add_missing(recorded);
        }
        let mut entries = after.names.keys().chain(after.owners.keys());
        let lease = (entries.any(|name| new.contains(name))).then(|| (version, Timestamp::now()));
        after.leases.extend(lease);
        let is_earlier = text.is_empty() && recorded.is_none();
        let is_inherited =
            is_earlier && after.owners.is_empty() && after.names.values().all(|it| *it);
        if needs_record || (!is_inherited && after != recorded.unwrap_or_default()) {
            let is_stored = self.put_names(owner, &after, version).await?;
            return Ok(is_stored.then_some((lease, warnings)));
        }
        Ok(Some((lease, warnings)))
    }

    /// Reads the record with its version, which is 0 if there is none. Drops expired leases.
    async fn get_names(
        &self,
        owner: &PolicySubject,
    ) -> Result<(Option<ScriptNames>, u64), StoreError> {
        let key = PolicyKey::of(PolicyKind::SCRIPT_NAMES, owner.clone());
        let stored = policies::get::<ScriptNames>(&*self.directory, key).await?;
        Ok(stored.map_or((None, 0), |mut it| {
            let now = Timestamp::now();
            it.value.leases.retain(|(_, at)| at.distance(now) < LEASE_TIME);
            (Some(it.value), it.version)
        }))
    }

    /// Returns false if the record no longer has that version.
    async fn put_names(
        &self,
        owner: PolicySubject,
        names: &ScriptNames,
        version: u64,
    ) -> Result<bool, SieveError> {
        let mut put = policies::put(PolicyKey::of(PolicyKind::SCRIPT_NAMES, owner), names);
        put.version_before = Some(version);
        match policies::change(&*self.directory, vec![put]).await? {
            Ok(_) => Ok(true),
            Err(MetaRefusal::EpochChanged { .. }) => Ok(false),
            Err(refusal) => Err(SieveError::Refused(refusal.to_string())),
        }
    }

    /// Lists the mailbox names in the scripts of `owner`, as they are written.
    pub async fn written_names(
        &self,
        owner: &PolicySubject,
    ) -> Result<BTreeSet<String>, SieveError> {
        Ok(names_in(self.texts_of(owner).await?).await?)
    }

    /// Looks up the accounts whose addresses are part of the names in the scripts of `owner`.
    /// A name that `window` makes doubtful gets [`NOBODY`].
    async fn present_owners(
        &self,
        owner: &PolicySubject,
        names: &BTreeSet<String>,
        window: Option<BindingWindow>,
    ) -> Result<BTreeMap<String, (AccountId, Timestamp)>, StoreError> {
        let (directory, mut owners) = (&*self.directory, BTreeMap::new());
        for (name, address) in self.addresses_in(owner, names).await? {
            let record = directory.account_by_address(&address).await?;
            let is_doubtful = window.as_ref().is_some_and(|it| it.is_doubtful(record.as_deref()));
            if is_doubtful && !has_variable(&address) {
                owners.insert(name, NOBODY);
            } else if let Some(record) = record {
                owners.insert(name, (record.id, record.created));
            }
        }
        Ok(owners)
    }

    /// Selects the names that contain an address, each with that address.
    async fn addresses_in(
        &self,
        owner: &PolicySubject,
        names: &BTreeSet<String>,
    ) -> Result<Vec<(String, Address)>, StoreError> {
        let (directory, mut addresses) = (&*self.directory, Vec::new());
        let view = match owner {
            PolicySubject::Account(account) => self.namespaces.view(directory, *account).await?,
            _ => None,
        };
        for name in names {
            let internal = view
                .as_ref()
                .filter(|view| view.prefix_of(name) == Some(view.layout.other_users.as_str()))
                .and_then(|view| view.script_to_internal(name));
            if let Some((address, _)) = parse_shared_name(internal.as_ref().unwrap_or(name)) {
                addresses.push((name.clone(), address));
            }
        }
        Ok(addresses)
    }

    pub(crate) async fn texts_of(&self, owner: &PolicySubject) -> Result<Vec<Vec<u8>>, SieveError> {
        let domain = match owner {
            PolicySubject::Account(account) => {
                let snapshot = self.snapshot(*account, ScriptSelection::All).await?;
                return Ok(snapshot.texts.into_iter().map(|(_, text)| text).collect());
            }
            PolicySubject::Domain(domain) => Some(domain),
            PolicySubject::Site | PolicySubject::Alias(_) => None,
        };
        let scripts = self.shared_scripts(domain).await?;
        Ok(scripts.into_iter().map(|script| script.text).collect())
    }
}

fn contended() -> SieveError {
    StoreError::Unavailable("other sessions are changing these scripts".to_owned()).into()
}

/// True if the address is computed, and so means whoever has it at delivery.
fn has_variable(address: &Address) -> bool {
    ScriptNames::before_variable(address.local.as_str()).is_some()
}

/// Parses scripts on a blocking thread.
async fn names_in(texts: Vec<Vec<u8>>) -> Result<BTreeSet<String>, StoreError> {
    if texts.iter().all(Vec::is_empty) {
        return Ok(BTreeSet::new());
    }
    let parsing = tokio::task::spawn_blocking(move || {
        BTreeSet::from_iter(texts.iter().flat_map(|text| written_mailboxes(text)))
    });
    parsing.await.map_err(|error| StoreError::Internal(error.to_string()))
}

/// Finds the lines of warnings, on a blocking thread.
async fn locate(text: &[u8], warnings: Vec<Warning>) -> Result<Vec<Diagnostic>, StoreError> {
    if warnings.is_empty() {
        return Ok(Vec::new());
    }
    let text = text.to_vec();
    let parsing = tokio::task::spawn_blocking(move || locate_mailbox_warnings(&text, warnings));
    parsing.await.map_err(|error| StoreError::Internal(error.to_string()))
}

/// Omits the owner's new address, which the user may have no right to know.
fn keeps_owner(name: &str, has_owner: bool) -> Warning {
    let meaning = match has_owner {
        true => "still means the account that had this address before",
        false => "gets no mail, because the account that it meant is removed or unknown",
    };
    let remedy = "remove the name from all scripts, save them, and add it again";
    warning(name, &format!("{meaning}; to mean the address's current owner, {remedy}"))
}

fn stays_personal(name: &str) -> Warning {
    let shared = format!("{OTHER_USERS}ADDRESS/FOLDER");
    warning(name, &format!("stays a personal folder; for a shared one, write {shared:?}"))
}

/// Each recipient has their own layout and domain, so such a name cannot be bound to one account.
fn follows_no_rename(name: &str) -> Warning {
    let shared = format!("{OTHER_USERS}ADDRESS/FOLDER");
    let remedy = format!("to follow one account, write {shared:?}");
    warning(name, &format!("means whoever has that name at delivery; {remedy}"))
}

fn warning(name: &str, predicate: &str) -> Warning {
    (name.to_owned(), format!("{name:?} {predicate}"))
}
