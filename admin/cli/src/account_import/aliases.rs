//! Imports aliases, catch-alls and forwarding. Targets are only ever added, and a catch-all or a
//! forwarding that is already set is kept.

use std::collections::{HashMap, HashSet};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{
    AdminClient, AdminClientError, AdminReply, AdminRequest, AliasInfo, DomainInfo, ImportOutcome,
    ImportResult::{self, Added, Failed, Skipped, Unchanged, Updated},
};
use mailrook_types::{Address, Domain};

use super::{Entry, Row, failed, report};
use crate::{CliError, Context, account, domain};

/// Number of concurrent requests, so that their Raft log writes are batched.
const CONCURRENCY: usize = 16;

/// Contents of the server's account directory, with addresses in lower case.
struct Directory {
    domains: HashMap<Domain, DomainInfo>,
    /// Account addresses, including those that a dry run would have added.
    accounts: HashSet<Address>,
    aliases: HashMap<Address, HashSet<Address>>,
    planned_aliases: HashSet<Address>,
    dry_run: bool,
}

/// Imports each row that has no outcome yet. `aliases` are the existing aliases.
pub(super) fn import(
    rows: &mut [Row],
    aliases: Vec<AliasInfo>,
    dry_run: bool,
    context: &Context,
) -> Result<(), CliError> {
    let mut pending: Vec<usize> = (0..rows.len())
        .filter(|at| rows[*at].outcome.is_none())
        .collect();
    if pending.is_empty() {
        return Ok(());
    }
    let directory = Directory::fetch(rows, aliases, dry_run, context)?;
    context.ask_all(|client| async move {
        // An alias may name one that comes later, so refused rows are retried while others succeed.
        let mut one_by_one = false;
        loop {
            let import = |at: &usize| directory.import(&rows[*at].entry, one_by_one, &client);
            let outcomes = stream::iter(&pending).map(import).buffered(CONCURRENCY);
            let outcomes: Vec<ImportOutcome> = outcomes.try_collect().await?;
            for (at, outcome) in pending.iter().zip(outcomes) {
                rows[*at].outcome = Some(outcome);
            }
            let tried = pending.len();
            pending.retain(|at| report::result(&rows[*at]) == Failed);
            if pending.is_empty() || dry_run || (one_by_one && pending.len() == tried) {
                return Ok(());
            }
            // One dead target must not cost a list its other members.
            one_by_one |= pending.len() == tried;
        }
    })
}

impl Directory {
    fn fetch(
        rows: &[Row],
        aliases: Vec<AliasInfo>,
        dry_run: bool,
        context: &Context,
    ) -> Result<Directory, CliError> {
        let domains = domain::all(context)?.into_iter();
        let accounts = account::all(None, context)?.into_iter();
        let aliases = aliases.into_iter().map(|known| {
            let targets = known.targets.iter().map(Address::to_lowercase);
            (known.alias.to_lowercase(), targets.collect())
        });
        let mut directory = Directory {
            domains: domains.map(|known| (known.domain.clone(), known)).collect(),
            accounts: accounts.map(|known| known.user.to_lowercase()).collect(),
            aliases: aliases.collect(),
            planned_aliases: HashSet::new(),
            dry_run,
        };
        for row in rows {
            match &row.entry {
                Entry::Account(account) if report::result(row) == Added => {
                    directory.accounts.insert(account.address.to_lowercase());
                }
                Entry::Alias { address, .. } => {
                    directory.planned_aliases.insert(address.to_lowercase());
                }
                _ => {}
            }
        }
        Ok(directory)
    }

    async fn import(
        &self,
        entry: &Entry,
        one_by_one: bool,
        client: &AdminClient,
    ) -> Result<ImportOutcome, CliError> {
        match entry {
            Entry::Alias {
                address,
                targets,
                may_forward,
            } => match (self.is_account(address), *may_forward) {
                (false, _) => {
                    self.import_alias(address, targets, one_by_one, client)
                        .await
                }
                (true, true) => self.import_forwarding(address, targets, client).await,
                (true, false) => Ok(failed("an account with this address already exists")),
            },
            Entry::CatchAll { domain, target } => {
                self.import_catch_all(domain, target, client).await
            }
            Entry::Account(_) | Entry::Other(_) => Ok(failed("the server gave no result")),
        }
    }

    async fn import_alias(
        &self,
        address: &Address,
        targets: &[Address],
        one_by_one: bool,
        client: &AdminClient,
    ) -> Result<ImportOutcome, CliError> {
        let key = address.to_lowercase();
        if !self.domains.contains_key(&address.domain) {
            return Ok(no_domain(&address.domain));
        }
        if targets.iter().any(|target| target.to_lowercase() == key) {
            return Ok(failed(
                "there is no such account; import the accounts first",
            ));
        }
        let present = self.aliases.get(&key);
        let is_new =
            |target: &&Address| present.is_none_or(|known| !known.contains(&target.to_lowercase()));
        let new: Vec<Address> = targets.iter().filter(is_new).cloned().collect();
        if new.is_empty() {
            return Ok(ImportOutcome::new(Unchanged));
        }
        let mut refusals = Vec::new();
        for targets in new.chunks(if one_by_one { 1 } else { new.len() }) {
            let request = AdminRequest::AliasAdd {
                address: address.clone(),
                targets: targets.to_vec(),
            };
            refusals.extend(self.send(&request, targets, client).await?);
        }
        Ok(outcome(
            if present.is_some() { Updated } else { Added },
            refusals,
        ))
    }

    async fn import_catch_all(
        &self,
        domain: &Domain,
        target: &Address,
        client: &AdminClient,
    ) -> Result<ImportOutcome, CliError> {
        let Some(known) = self.domains.get(domain) else {
            return Ok(no_domain(domain));
        };
        Ok(match &known.catch_all {
            Some(present) if present.to_lowercase() == target.to_lowercase() => {
                ImportOutcome::new(Unchanged)
            }
            Some(present) => {
                ImportOutcome::noted(Skipped, format!("keeps its existing catch-all {present}"))
            }
            None => {
                let request = AdminRequest::DomainCatchAll {
                    domain: domain.clone(),
                    target: Some(target.clone()),
                };
                let targets = std::slice::from_ref(target);
                outcome(Added, self.send(&request, targets, client).await?)
            }
        })
    }

    /// Imports an alias that has an account's address as that account's forwarding, because Postfix
    /// expands aliases first. PostfixAdmin has such an alias for every account, usually pointing
    /// only to the account itself.
    async fn import_forwarding(
        &self,
        address: &Address,
        targets: &[Address],
        client: &AdminClient,
    ) -> Result<ImportOutcome, CliError> {
        let is_own = |target: &Address| target.to_lowercase() == address.to_lowercase();
        let (own, targets): (Vec<Address>, Vec<Address>) =
            targets.iter().cloned().partition(is_own);
        if targets.is_empty() {
            return Ok(ImportOutcome::noted(
                Unchanged,
                "the only target is the account itself",
            ));
        }
        let (address, keep_copy) = (address.clone(), !own.is_empty());
        let present = match client.send(AdminRequest::sieve_show(address.clone())).await {
            Ok((sieve, _)) => sieve.forwarding,
            Err(AdminClientError::Refused(reason)) => return Ok(failed(reason)),
            Err(error) => return Err(error.into()),
        };
        if present.targets == targets && present.keep_copy == keep_copy {
            return Ok(ImportOutcome::new(Unchanged));
        }
        if !present.targets.is_empty() {
            let note = format!("keeps its existing forwarding {present}");
            return Ok(ImportOutcome::noted(Skipped, note));
        }
        let request = AdminRequest::ForwardSet {
            address,
            targets: targets.clone(),
            keep_copy,
        };
        let refusals = self.send(&request, &targets, client).await?;
        Ok(match refusals.is_empty() {
            true => ImportOutcome::noted(Added, "as the account's forwarding"),
            false => outcome(Added, refusals),
        })
    }

    /// Sends a request, and returns the reasons if the server refuses it. A dry run sends nothing,
    /// and only checks for unknown targets.
    async fn send(
        &self,
        request: &AdminRequest,
        targets: &[Address],
        client: &AdminClient,
    ) -> Result<Vec<String>, CliError> {
        if self.dry_run {
            let unknown = targets.iter().filter(|target| self.is_unknown(target));
            return Ok(unknown
                .map(|target| format!("there is no account {target}"))
                .collect());
        }
        match client.call(request).await {
            // The next sync from LDAP undoes the change.
            Ok(AdminReply::Noted { note, .. }) => Ok(vec![note]),
            Ok(_) => Ok(Vec::new()),
            Err(AdminClientError::Refused(reason)) => Ok(vec![reason]),
            Err(error) => Err(error.into()),
        }
    }

    fn is_account(&self, address: &Address) -> bool {
        self.accounts.contains(&address.to_lowercase())
    }

    fn is_unknown(&self, target: &Address) -> bool {
        let mut user = target.to_lowercase();
        let exists = |user: &Address| {
            self.is_account(user)
                || self.aliases.contains_key(user)
                || self.planned_aliases.contains(user)
                || ["postmaster", "abuse"].contains(&user.local.as_str())
        };
        if !exists(&user)
            && let Some((local, _)) = user.local.split_subaddress('+')
        {
            user.local = local;
        }
        let takes_only_users =
            |known: &DomainInfo| known.catch_all.is_none() && known.backend.is_none();
        !exists(&user) && self.domains.get(&user.domain).is_some_and(takes_only_users)
    }
}

fn outcome(success: ImportResult, refusals: Vec<String>) -> ImportOutcome {
    ImportOutcome {
        result: if refusals.is_empty() { success } else { Failed },
        notes: refusals,
    }
}

fn no_domain(domain: &Domain) -> ImportOutcome {
    failed(format!(
        "there is no domain {domain}; add it: mailrook domain add {domain}"
    ))
}
