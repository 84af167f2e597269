//! Alias targets and catch-alls. Removing an account also removes those that point to it.

use std::{
    collections::{HashMap, HashSet},
    fmt,
};

use mailrook_admin_api::AdminRequest;
use mailrook_store_api::meta::{DomainRecord, PolicySubject, meta_list};
use mailrook_types::{Address, Domain};

use super::{
    account::AccountRestore, account_state::DirectoryState, counterparts::Counterparts,
    error::RestoreError, live_directory::LiveDirectory, recreated::Object,
};

/// One target of an alias, or a catch-all.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) from: RouteSource,
    pub(super) target: Address,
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
    Added,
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
            RouteSource::Alias(alias) => live
                .alias(alias)
                .is_some_and(|all| all.iter().any(is_target)),
            RouteSource::CatchAll(domain) => live.catch_all(domain).is_some_and(is_target),
        }
    }

    /// True if the route would replace a catch-all that was set after the backup.
    pub(super) fn is_superseded(&self, live: &LiveDirectory) -> bool {
        matches!(&self.from, RouteSource::CatchAll(domain) if live.catch_all(domain).is_some())
    }

    /// Adds the route to the running cluster.
    pub(super) fn add(&self, restore: &AccountRestore<'_>) -> Result<RouteOutcome, RestoreError> {
        let (server, target) = (restore.server, self.target.clone());
        if let RouteSource::Alias(alias) = &self.from
            && restore.live.alias(alias).is_none()
        {
            restore.recreated.begin(Object::Alias(alias))?;
        }
        let added = match self.from.clone() {
            RouteSource::Alias(alias) => server
                .send(AdminRequest::alias_add(alias, vec![target]))
                .map(drop),
            RouteSource::CatchAll(domain) => {
                server.send(AdminRequest::domain_catch_all(domain, Some(target)))
            }
        };
        match added {
            Ok(()) => Ok(RouteOutcome::Added),
            Err(RestoreError::Refused(why)) => Ok(RouteOutcome::Refused(format!("{self}: {why}"))),
            Err(error) => Err(error),
        }
    }

    /// Lowercase account addresses that the route may deliver to: the target, with and without its
    /// subaddress.
    pub(super) fn accounts(&self) -> Vec<Address> {
        let target = self.target.to_lowercase();
        let base = target
            .local
            .split_subaddress('+')
            .map(|(local, _)| Address {
                local,
                domain: target.domain.clone(),
            });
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

/// All domains in the backup.
pub(super) fn past_domains(
    directory: &DirectoryState<'_>,
) -> Result<Vec<DomainRecord>, RestoreError> {
    directory.list(meta_list::domains())
}

/// Returns all alias targets and catch-alls in the backup.
pub(super) fn past_routes(directory: &DirectoryState<'_>) -> Result<Vec<Route>, RestoreError> {
    let mut routes = Vec::new();
    for alias in directory.list(meta_list::aliases(None))? {
        routes.extend(alias.targets.into_iter().map(|target| Route {
            from: RouteSource::Alias(alias.address.clone()),
            target,
        }));
    }
    for record in past_domains(directory)? {
        let from = RouteSource::CatchAll(record.domain);
        routes.extend(record.catch_all.map(|target| Route { from, target }));
    }
    Ok(routes)
}
