//! Alias targets and catch-alls. Removing an account also removes those that point to it.

use std::{
    collections::{HashMap, HashSet},
    fmt,
};

use mailrook_admin_api::{AdminRequest, PolicyState, RestoredSetting};
use mailrook_store_api::meta::{
    AccountRecord, PolicyKind, PolicySelection, PolicySubject, meta_list, meta_query,
};
use mailrook_types::{Address, Domain, LocalPart};

use super::{
    account::AccountRestore,
    account_state::DirectoryState,
    counterparts::Counterparts,
    error::RestoreError,
    live_directory::LiveDirectory,
    recreated::{Object, state_note},
};

/// One target of an alias, or a catch-all.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) from: RouteSource,
    pub(super) target: Address,
    /// User of whom the target was a subaddress, in lowercase.
    pub(super) user: Option<LocalPart>,
    /// True if the server had created the alias itself.
    pub(super) is_default: bool,
}

/// Recipients that a [`Route`] matches: an alias address, or a domain's unknown users.
#[derive(Clone)]
pub(super) enum RouteSource {
    Alias(Address),
    CatchAll(Domain),
}

/// The server's response to adding a [`Route`].
#[must_use]
pub(super) enum RouteOutcome {
    /// The route was added, now or by an interrupted run; contains the line for the report.
    Done(Option<String>),
    /// The server refused; contains the line for the report.
    Refused(String),
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.from {
            RouteSource::Alias(alias) => write!(f, "alias {alias} to {}", self.target),
            RouteSource::CatchAll(domain) => write!(f, "catch-all of {domain} to {}", self.target),
        }
    }
}

impl Route {
    /// True if the route exists in the running cluster.
    pub(super) fn exists(&self, live: &LiveDirectory) -> bool {
        let target = self.target.to_lowercase();
        let is_target = |other: &Address| other.to_lowercase() == target;
        match &self.from {
            // The next target that is added would replace this one.
            RouteSource::Alias(alias) if live.is_default_alias(alias) && !self.is_default => false,
            RouteSource::Alias(alias) => {
                live.alias(alias).is_some_and(|all| all.iter().any(is_target))
            }
            RouteSource::CatchAll(domain) => live.catch_all(domain).is_some_and(is_target),
        }
    }

    /// True if the route would change a catch-all or a postmaster that was set after the backup.
    pub(super) fn is_superseded(&self, live: &LiveDirectory) -> bool {
        match &self.from {
            RouteSource::CatchAll(domain) => live.catch_all(domain).is_some(),
            RouteSource::Alias(alias) => {
                let has_targets = live.alias(alias).is_some_and(|all| !all.is_empty());
                self.is_default && (has_targets || live.account(alias).is_some())
            }
        }
    }

    /// Adds the route to the running cluster. `account` is its target, if that is known.
    pub(super) fn add(
        &self,
        restore: &AccountRestore<'_>,
        account: Option<&AccountRecord>,
    ) -> Result<RouteOutcome, RestoreError> {
        let (recreated, target) = (restore.recreated, &self.target);
        let (source, setting) = match &self.from {
            RouteSource::Alias(alias) => {
                if restore.live.alias(alias).is_none() {
                    recreated.begin(Object::Alias(alias))?;
                }
                let setting = RestoredSetting::Alias { alias: alias.clone() };
                (Object::Alias(alias), setting)
            }
            RouteSource::CatchAll(domain) => {
                let setting = RestoredSetting::CatchAll { domain: domain.clone() };
                (Object::Domain(domain), setting)
            }
        };
        let past = restore.directory.account(target)?;
        let account = account.or(past.as_deref()).map(Object::Account);
        // An alias vanishes with its last target, so the account's mark is the one that lasts.
        let object = account.filter(|of| recreated.contains(*of)).unwrap_or(source);
        let added = match setting {
            RestoredSetting::CatchAll { domain } if !recreated.contains(object) => {
                let call = AdminRequest::domain_catch_all(domain, Some(target.clone()));
                restore.server.send(call).map(|()| PolicyState::Restored)
            }
            setting => {
                recreated.restore_once(target, vec![object.key()], self.to_string(), setting)
            }
        };
        match added {
            Ok(state) => Ok(RouteOutcome::Done(state_note(state, &self.to_string()))),
            Err(RestoreError::Refused(why)) => Ok(RouteOutcome::Refused(format!("{self}: {why}"))),
            Err(error) => Err(error),
        }
    }

    /// Lowercase account addresses that the route may deliver to: the target, with and without its
    /// subaddress.
    pub(super) fn accounts(&self) -> Vec<Address> {
        let target = self.target.to_lowercase();
        let base = self.user.clone().map(|local| Address { local, domain: target.domain.clone() });
        [Some(target), base].into_iter().flatten().collect()
    }
}

/// Groups routes by the lowercase address of their target account.
pub(super) fn by_account(routes: &[Route]) -> HashMap<Address, Vec<Route>> {
    let mut found: HashMap<Address, Vec<Route>> = HashMap::new();
    for route in routes {
        for account in route.accounts() {
            found.entry(account).or_default().push(route.clone());
        }
    }
    found
}

/// Returns the aliases in `routes` that do not exist, or that an interrupted restore has begun.
pub(super) fn removed_aliases<'a>(
    routes: impl IntoIterator<Item = &'a Route>,
    restore: &AccountRestore<'_>,
) -> Result<Vec<PolicySubject>, RestoreError> {
    let counterparts = Counterparts::load(restore)?;
    let (mut seen, mut removed) = (HashSet::new(), Vec::new());
    for route in routes {
        if let RouteSource::Alias(alias) = &route.from
            && seen.insert(alias)
            && (restore.live.alias(alias).is_none()
                || counterparts.has_only_past_targets(alias)?
                    && restore.recreated.resume(Object::Alias(alias))?)
        {
            removed.push(PolicySubject::Alias(alias.clone()));
        }
    }
    Ok(removed)
}

/// Returns all alias targets and catch-alls in the backup.
pub(super) fn past_routes(directory: &DirectoryState<'_>) -> Result<Vec<Route>, RestoreError> {
    let (mut targets, mut aliases) = (Vec::new(), HashSet::new());
    for alias in directory.list(meta_list::aliases(None))? {
        aliases.insert(alias.address.to_lowercase());
        let from = RouteSource::Alias(alias.address);
        targets.extend(alias.targets.into_iter().map(|target| (from.clone(), target)));
    }
    for record in directory.list(meta_list::domains())? {
        let from = RouteSource::CatchAll(record.domain);
        targets.extend(record.catch_all.map(|target| (from, target)));
    }
    let marks = meta_list::policies(PolicySelection::Kind(PolicyKind::DEFAULT_ALIAS));
    let defaults: HashSet<_> =
        directory.list(marks)?.into_iter().map(|mark| mark.key.owner).collect();
    let (delimiters, mut routes) = (directory.delimiters()?, Vec::new());
    for (from, target) in targets {
        let (mut name, mut user) = (target.to_lowercase(), None);
        for shorter in delimiters.users(&name) {
            if aliases.contains(&name) || directory.read(meta_query::account(name))?.is_some() {
                break;
            }
            user = Some(shorter.local.clone());
            name = shorter;
        }
        let is_default = matches!(&from, RouteSource::Alias(alias)
            if defaults.contains(&PolicySubject::Alias(alias.clone())));
        routes.push(Route { from, target, user, is_default });
    }
    Ok(routes)
}
