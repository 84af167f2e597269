//! Restore of a domain, with its accounts and aliases, into a running cluster.

use std::collections::HashMap;

use mailrook_admin_api::{AdminRequest, LifecycleRequest};
use mailrook_store_api::meta::{
    AccountRecord, DomainRecord, PolicyKey, PolicyKind, PolicySubject, SharedScript, meta_list,
};
use mailrook_types::{Address, Domain};

use super::{
    account::AccountRestore,
    counterparts::Counterparts,
    current_names::CurrentNames,
    dkim::{restore_keys, restore_rotation},
    error::RestoreError,
    live_directory::{LiveDirectory, is_staging_address},
    losses::Losses,
    policies::restore_domain_policies,
    recreated::Object,
    references::{References, restore_references},
    routes::{Route, RouteOutcome, RouteSource, by_account, removed_aliases},
    sieve::{restore_deferred_scripts, restore_domain_scripts},
};

/// Warns about accounts that were removed before the latest recovery point. The removal may have
/// been intentional.
pub(super) fn warn_of_removed_accounts(
    restore: &AccountRestore<'_>,
    domain: &Domain,
) -> Result<(), RestoreError> {
    let names = CurrentNames::load(restore.directory, restore.live)?;
    let is_wanted = |address: &Address| names.domain(&address.domain) == names.domain(domain);
    for account in restore.directory.removed_accounts(&is_wanted, usize::MAX)? {
        let record = &account.record;
        let is_back = matches!(restore.live.locate(record, restore.server), Ok(Some(_)));
        if !is_back && !is_staging_address(&record.address) {
            restore.observer.warn(&format!(
                "{} is not restored: {} to this command or to `mailrook restore account {}`",
                record.address,
                account.advice(),
                record.address
            ));
        }
    }
    Ok(())
}

/// Restores the domain, and returns the number of restored messages.
pub(super) fn restore_domain(
    restore: &AccountRestore<'_>,
    domain: &Domain,
    by_address: bool,
    losses: &mut Losses,
) -> Result<usize, RestoreError> {
    let live = restore.live;
    let names = CurrentNames::load(restore.directory, live)?;
    let domain = &names.domain(domain);
    let scripts = restore_names(restore, &names, domain, losses)?;
    let routes = names.routes(restore.directory)?;
    let is_covered = |route: &&Route| {
        route.target.domain == *domain
            || matches!(&route.from, RouteSource::Alias(alias) if alias.domain == *domain)
    };
    let mut subjects = vec![PolicySubject::Domain(domain.clone())];
    subjects.extend(removed_aliases(routes.iter().filter(is_covered), restore)?);
    // Removed aliases are restored completely, after the accounts. Existing aliases only regain
    // restored accounts as targets.
    let is_gone = |route: &Route| match &route.from {
        RouteSource::Alias(alias) => {
            alias.domain == *domain
                && (live.alias(alias).is_none() || restore.recreated.contains(Object::Alias(alias)))
        }
        RouteSource::CatchAll(of) => of == domain && live.catch_all(of).is_none(),
    };
    let (gone, others): (Vec<Route>, Vec<Route>) = routes.into_iter().partition(is_gone);
    let records = restore.directory.accounts()?.into_iter();
    let mut records = Vec::from_iter(records.map(|record| names.record(record)));
    records.retain(|record| record.address.domain == *domain);
    subjects.extend(records.iter().map(|record| PolicySubject::Account(record.id)));
    let mut accounts = DomainAccounts { routes: by_account(&others), ..DomainAccounts::default() };
    // Existing accounts come last, because their deleted mailboxes may be shared with the others.
    let mut existing = Vec::new();
    for record in &records {
        let destination = match live.account(&record.address) {
            Some(account) if by_address => Ok(Some(account.user.clone())),
            _ => live.locate(record, restore.server),
        };
        let address = destination.as_ref().ok().cloned().flatten();
        accounts.addresses.insert(record.address.to_lowercase(), address);
        match destination {
            Ok(to) if restore.recreates(record, to.as_ref())? => {
                accounts.restore(restore, record, to.as_ref(), losses)?
            }
            Ok(to) => existing.push((record, to)),
            Err(RestoreError::Refused(why)) => losses.add(&record.address, why),
            Err(error) => return Err(error),
        }
    }
    let routes = accounts.retarget(restore, gone, losses)?;
    let routes = without_changed_groups(restore, routes, by_address, losses)?;
    restore_routes(restore, routes, domain, losses)?;
    // That record belongs to the passwords, and returns only with them.
    let is_restored = |key: &PolicyKey| key.kind != PolicyKind::PASSWORD_SETTERS;
    restore_domain_policies(restore, domain, &subjects, is_restored, losses)?;
    let live = &LiveDirectory::load(restore.server)?;
    let restore = &AccountRestore { live, ..*restore };
    restore_deferred_scripts(restore, domain, scripts, losses)?;
    let report = restore_references(restore, &accounts.references)?;
    restore.observer.notes(domain, &report.notes);
    losses.add_all(domain, &report.losses);
    restore.finish()?;
    for (record, to) in existing {
        accounts.restore(restore, record, to.as_ref(), losses)?;
    }
    Ok(accounts.messages)
}

/// Restore of a domain's accounts. Keys are lowercase addresses in the backup.
#[derive(Default)]
struct DomainAccounts {
    /// Routes to each account from aliases that are not restored as a whole.
    routes: HashMap<Address, Vec<Route>>,
    /// Current address of each account; `None` if it has none.
    addresses: HashMap<Address, Option<Address>>,
    references: Vec<References>,
    /// Number of restored messages.
    messages: usize,
}

impl DomainAccounts {
    fn restore(
        &mut self,
        restore: &AccountRestore<'_>,
        record: &AccountRecord,
        destination: Option<&Address>,
        losses: &mut Losses,
    ) -> Result<(), RestoreError> {
        let mut report = match restore.run(record, destination) {
            Err(RestoreError::Damaged(why) | RestoreError::Refused(why)) => {
                losses.add(&record.address, why);
                return Ok(());
            }
            result => result?,
        };
        let key = record.address.to_lowercase();
        let routes = self.routes.remove(&key).unwrap_or_default();
        restore.restore_routes(&routes, record, destination, &mut report)?;
        self.addresses.insert(key, Some(report.address.clone()));
        self.references.extend(report.references.take());
        self.messages += report.restored();
        losses.add_all(&record.address, &report.losses);
        restore.observer.account(&report);
        Ok(())
    }

    /// Returns the missing routes with the current addresses of their targets.
    fn retarget(
        &self,
        restore: &AccountRestore<'_>,
        past: Vec<Route>,
        losses: &mut Losses,
    ) -> Result<Vec<Route>, RestoreError> {
        let (counterparts, mut routes) = (Counterparts::load(restore)?, Vec::new());
        for route in past {
            let mut keys = route.accounts().into_iter();
            let target = match keys.find_map(|key| self.addresses.get_key_value(&key)) {
                Some((past, Some(now))) if *past == now.to_lowercase() => {
                    Some(route.target.clone())
                }
                Some((_, now)) => now.clone(),
                None => counterparts.target(&route.target)?,
            };
            match target {
                Some(target) => routes.push(Route { target, ..route }),
                // The address may now belong to someone else.
                None => losses.add(&route.target, route.to_string()),
            }
        }
        routes.retain(|route| !(route.is_default && route.is_superseded(restore.live)));
        routes.retain(|route| !route.exists(restore.live));
        Ok(routes)
    }
}

/// Restores the domain without its accounts: its name, alias domains, Sieve scripts and settings.
/// Returns the scripts that must wait for the accounts.
fn restore_names(
    restore: &AccountRestore<'_>,
    names: &CurrentNames,
    domain: &Domain,
    losses: &mut Losses,
) -> Result<Vec<SharedScript>, RestoreError> {
    let mut past = restore.directory.list(meta_list::domains())?;
    past.retain(|record| names.domain(&record.domain) == *domain);
    if past.is_empty() {
        return Err(RestoreError::Refused(format!(
            "the domain {domain} did not exist {}: select another time with --at",
            restore.backup()?.target_time_text()
        )));
    }
    if restore.live.has_domain(domain) {
        restore.recreated.resume(Object::Domain(domain))?;
    } else if !restore.dry_run {
        restore.recreated.begin(Object::Domain(domain))?;
        let without_keys = !restore_keys(restore, domain)?;
        restore.server.send(AdminRequest::domain_add(domain.clone(), without_keys))?;
    }
    if !restore.dry_run && restore.recreated.contains(Object::Domain(domain)) {
        restore_rotation(restore, domain)?;
        // The accounts may take hours, and receive mail meanwhile.
        let own = [PolicySubject::Domain(domain.clone())];
        let needs_no_account = |key: &PolicyKey| key.target.is_none();
        restore_domain_policies(restore, domain, &own, needs_no_account, losses)?;
    }
    let mut deferred = Vec::new();
    for record in &past {
        match record.alias_of {
            Some(_) => restore_alias_domain(restore, record, domain, losses)?,
            None => deferred.extend(restore_domain_scripts(restore, &record.domain, losses)?),
        }
    }
    Ok(deferred)
}

fn restore_alias_domain(
    restore: &AccountRestore<'_>,
    record: &DomainRecord,
    domain: &Domain,
    losses: &mut Losses,
) -> Result<(), RestoreError> {
    let (alias, live, server) = (&record.domain, restore.live, restore.server);
    if live.primary_domain(alias) == domain {
        if !restore.dry_run && restore.recreated.resume(Object::Domain(alias))? {
            restore_rotation(restore, alias)?;
        }
        return Ok(());
    }
    let what = format!("alias domain {alias} of {domain}");
    let add = LifecycleRequest::domain_alias_add(alias.clone(), domain.clone());
    let verb = if live.has_domain(alias) {
        "Changed since the backup, and left unchanged"
    } else if restore.dry_run {
        "Missing"
    } else {
        restore.recreated.begin(Object::Domain(alias))?;
        let has_keys = restore_keys(restore, alias)?;
        match server.send(add) {
            Ok(_) if has_keys => {}
            Ok(_) => warn_of_new_keys(alias, restore),
            Err(RestoreError::Refused(why)) => {
                losses.add(domain, format!("{what}: {why}"));
                return Ok(());
            }
            Err(error) => return Err(error),
        }
        restore_rotation(restore, alias)?;
        "Restored"
    };
    restore.observer.notes(domain, &[format!("{verb}: {what}.")]);
    Ok(())
}

fn warn_of_new_keys(domain: &Domain, restore: &AccountRestore<'_>) {
    restore.observer.warn(&format!(
        "{domain} had no DKIM keys, and has new ones: publish the records that \
         `mailrook domain dns {domain}` prints"
    ));
}

/// Reports the routes to an alias that may be a successor as losses, and returns the others.
fn without_changed_groups(
    restore: &AccountRestore<'_>,
    routes: Vec<Route>,
    by_address: bool,
    losses: &mut Losses,
) -> Result<Vec<Route>, RestoreError> {
    if routes.is_empty() || by_address {
        return Ok(routes);
    }
    let live = &LiveDirectory::load(restore.server)?;
    let now = AccountRestore { live, ..*restore };
    let (counterparts, mut kept) = (Counterparts::load(&now)?, Vec::new());
    for route in routes {
        match counterparts.live_alias(&route.target) {
            Some(group) if !counterparts.is_same_group(&group)? => {
                losses.add(&group, format!("{route}, which has new members"));
            }
            _ => kept.push(route),
        }
    }
    Ok(kept)
}

/// Restores aliases and catch-alls in repeated passes until none can be added, because an alias
/// must be added after the alias that it points to.
fn restore_routes(
    restore: &AccountRestore<'_>,
    mut routes: Vec<Route>,
    domain: &Domain,
    losses: &mut Losses,
) -> Result<(), RestoreError> {
    if restore.dry_run {
        for route in &routes {
            restore.observer.notes(domain, &[format!("Missing: {route}.")]);
        }
        return Ok(());
    }
    loop {
        let (count, mut refusals) = (routes.len(), Vec::new());
        for route in std::mem::take(&mut routes) {
            match route.add(restore, None)? {
                RouteOutcome::Done(note) => restore.observer.notes(domain, note.as_slice()),
                RouteOutcome::Refused(refusal) => {
                    refusals.push(refusal);
                    routes.push(route);
                }
            }
        }
        if routes.len() == count {
            losses.add_all(domain, &refusals);
            return Ok(());
        }
    }
}
