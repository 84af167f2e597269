//! `mailrook restore domain`: restores a domain with its accounts and aliases into a running
//! cluster.

use std::collections::HashMap;

use clap::Args;
use mailrook_admin_api::{AdminRequest, LifecycleRequest};
use mailrook_admin_cli::{CliError, Context};
use mailrook_store_api::meta::{AccountRecord, DomainRecord, PolicyKey, PolicySubject};
use mailrook_types::{Address, Domain};
use serde_json::json;

use super::{
    SourceArguments,
    account::AccountRestore,
    account_report::AccountReport,
    account_state::DirectoryState,
    current_names::CurrentNames,
    live_directory::{LiveDirectory, is_staging_address},
    losses::Losses,
    policies::restore_domain_policies,
    routes::{Route, RouteOutcome, RouteSource, by_account, past_domains, removed_aliases},
    selection::Selection,
    sieve::restore_domain_scripts,
};

/// Arguments of `mailrook restore domain`.
#[derive(Debug, Args)]
pub struct DomainArguments {
    /// Domain to restore
    #[arg(value_parser = Domain::parse)]
    domain: Domain,
    #[command(flatten)]
    source: SourceArguments,
    /// Match accounts by their current address, even if they were recreated since the backup
    #[arg(long)]
    by_address: bool,
    /// Show what is missing without restoring it
    #[arg(long)]
    dry_run: bool,
}

/// Restores all accounts and aliases of a domain, continuing after individual failures.
pub(super) fn run(arguments: &DomainArguments, context: &Context) -> Result<(), CliError> {
    let source = arguments.source.open(context)?;
    let domain = &arguments.domain;
    let result = DirectoryState::salvage(&source, |directory| {
        let mut losses = Losses::default();
        directory.report(&mut losses)?;
        let restore = AccountRestore {
            source: &source,
            directory,
            live: &LiveDirectory::load(context)?,
            selection: &Selection::default(),
            into_folder: None,
            dry_run: arguments.dry_run,
            context,
            monitor: None,
        };
        let result = restore_domain(&restore, arguments, &mut losses);
        let searched = match arguments.source.at {
            Some(_) => Ok(()),
            None => warn_of_removed_accounts(&restore, domain),
        };
        source.warn_if_short(context);
        if !losses.is_empty() {
            let reply = json!({ "domain": domain, "not_restored": losses });
            context.output.print(&reply, || losses.text());
        }
        losses.check(result?, arguments.dry_run).and(searched)
    });
    source.warn_of_damage(context);
    result
}

/// Warns about accounts that were removed before the latest recovery point. The removal may have
/// been intentional.
fn warn_of_removed_accounts(restore: &AccountRestore<'_>, domain: &Domain) -> Result<(), CliError> {
    let names = CurrentNames::load(restore.directory, restore.live)?;
    let is_wanted = |address: &Address| names.domain(&address.domain) == names.domain(domain);
    for account in restore.directory.removed_accounts(&is_wanted, usize::MAX)? {
        let record = &account.record;
        let is_back = matches!(restore.live.locate(record, restore.context), Ok(Some(_)));
        if !is_back && !is_staging_address(&record.address) {
            restore.context.output.warn(&format!(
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
fn restore_domain(
    restore: &AccountRestore<'_>,
    arguments: &DomainArguments,
    losses: &mut Losses,
) -> Result<usize, CliError> {
    let (live, context) = (restore.live, restore.context);
    let names = CurrentNames::load(restore.directory, live)?;
    let domain = &names.domain(&arguments.domain);
    restore_names(restore, &names, domain, losses)?;
    // Removed aliases are restored completely, after the accounts. Existing aliases only regain
    // restored accounts as targets.
    let is_gone = |route: &Route| match &route.from {
        RouteSource::Alias(alias) => alias.domain == *domain && live.alias(alias).is_none(),
        RouteSource::CatchAll(of) => of == domain && live.catch_all(of).is_none(),
    };
    let (gone, others): (Vec<Route>, Vec<Route>) = names
        .routes(restore.directory)?
        .into_iter()
        .partition(is_gone);
    let mut subjects = vec![PolicySubject::Domain(domain.clone())];
    let leads_here = others.iter().filter(|route| route.target.domain == *domain);
    subjects.extend(removed_aliases(gone.iter().chain(leads_here), live));
    let others = by_account(&others);
    // Current address of each account; `None` if it has none.
    let mut addresses: HashMap<Address, Option<Address>> = HashMap::new();
    let accounts = restore.directory.accounts()?.into_iter();
    let accounts = Vec::from_iter(accounts.map(|record| names.record(record)));
    let mut restored = 0;
    for record in accounts
        .iter()
        .filter(|record| record.address.domain == *domain)
    {
        subjects.push(PolicySubject::Account(record.id));
        let key = record.address.to_lowercase();
        let routes = others.get(&key).map(Vec::as_slice).unwrap_or_default();
        let address = addresses.entry(key).or_default();
        match restore_account(restore, record, arguments.by_address, routes, address) {
            Ok(report) => {
                restored += report.restored();
                losses.add_all(&record.address, &report.losses);
                report.print(restore.source, &Losses::default(), context);
            }
            Err(CliError::Refused(why)) => losses.add(&record.address, why),
            Err(error) => return Err(error),
        }
    }
    let mut routes = Vec::new();
    for mut route in gone {
        let account = route
            .accounts()
            .into_iter()
            .find_map(|key| addresses.get_key_value(&key));
        match account {
            // The address may now belong to someone else.
            Some((past, None)) => {
                losses.add(past, route.to_string());
                continue;
            }
            Some((past, Some(present))) if *past != present.to_lowercase() => {
                route.target = present.clone()
            }
            _ => {}
        }
        routes.push(route);
    }
    restore_routes(restore, routes, domain, losses)?;
    restore_domain_policies(restore, domain, &subjects, |_| true, losses)?;
    Ok(restored)
}

/// Restores the domain without its accounts: its name, alias domains, Sieve scripts and settings.
fn restore_names(
    restore: &AccountRestore<'_>,
    names: &CurrentNames,
    domain: &Domain,
    losses: &mut Losses,
) -> Result<(), CliError> {
    let mut past = past_domains(restore.directory)?;
    past.retain(|record| names.domain(&record.domain) == *domain);
    if past.is_empty() {
        return Err(CliError::Refused(format!(
            "the domain {domain} did not exist {}: select another time with --at",
            restore.source.target_time_text()
        )));
    }
    if !restore.dry_run && !restore.live.has_domain(domain) {
        let without_keys = false;
        restore
            .context
            .send(AdminRequest::domain_add(domain.clone(), without_keys))?;
        warn_of_new_keys(domain, restore.context);
        // The accounts may take hours. They receive mail meanwhile, and a repeated restore would
        // take the missing settings of an existing domain for intended.
        let own = [PolicySubject::Domain(domain.clone())];
        let needs_no_account = |key: &PolicyKey| key.target.is_none();
        restore_domain_policies(restore, domain, &own, needs_no_account, losses)?;
    }
    for record in &past {
        match record.alias_of {
            Some(_) => restore_alias_domain(restore, record, domain, losses)?,
            None => restore_domain_scripts(restore, &record.domain, losses)?,
        }
    }
    Ok(())
}

fn restore_alias_domain(
    restore: &AccountRestore<'_>,
    record: &DomainRecord,
    domain: &Domain,
    losses: &mut Losses,
) -> Result<(), CliError> {
    let (alias, live, context) = (&record.domain, restore.live, restore.context);
    if live.primary_domain(alias) == domain {
        return Ok(());
    }
    let what = format!("alias domain {alias} of {domain}");
    let add = LifecycleRequest::domain_alias_add(alias.clone(), domain.clone());
    let verb = if live.has_domain(alias) {
        "Changed since the backup, and left unchanged"
    } else if restore.dry_run {
        "Missing"
    } else {
        match context.send(add) {
            Ok(_) => warn_of_new_keys(alias, context),
            Err(CliError::Refused(why)) => {
                losses.add(domain, format!("{what}: {why}"));
                return Ok(());
            }
            Err(error) => return Err(error),
        }
        "Restored"
    };
    let note = format!("{verb}: {what}.");
    let value = json!({ "domain": domain, "notes": [&note] });
    context.output.print(&value, || note.clone());
    Ok(())
}

fn warn_of_new_keys(domain: &Domain, context: &Context) {
    context.output.warn(&format!(
        "{domain} was created again, and may have new DKIM keys: publish the records that \
         `mailrook domain dns {domain}` prints"
    ));
}

/// Restores one account, and sets `address` once the account exists in the running cluster.
fn restore_account(
    restore: &AccountRestore<'_>,
    record: &AccountRecord,
    by_address: bool,
    routes: &[Route],
    address: &mut Option<Address>,
) -> Result<AccountReport, CliError> {
    let destination = match restore.live.account(&record.address) {
        Some(account) if by_address => Some(account.user.clone()),
        _ => restore.live.locate(record, restore.context)?,
    };
    address.clone_from(&destination);
    let mut report = restore.run(record, destination.as_ref())?;
    *address = Some(report.address.clone());
    restore.restore_routes(routes, record, destination.as_ref(), &mut report)?;
    Ok(report)
}

/// Restores aliases and catch-alls in repeated passes until none can be added, because an alias
/// must be added after the alias that it points to.
fn restore_routes(
    restore: &AccountRestore<'_>,
    mut routes: Vec<Route>,
    domain: &Domain,
    losses: &mut Losses,
) -> Result<(), CliError> {
    let output = restore.context.output;
    let print = |verb: &str, route: &Route| {
        if !output.is_json() {
            output.raw(&format!("{verb}: {route}.\n"));
        }
    };
    if restore.dry_run {
        routes.iter().for_each(|route| print("Missing", route));
        return Ok(());
    }
    loop {
        let (count, mut refusals) = (routes.len(), Vec::new());
        for route in std::mem::take(&mut routes) {
            match route.add(restore.context)? {
                RouteOutcome::Added => print("Restored", &route),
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
