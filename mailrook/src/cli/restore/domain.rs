//! `mailrook restore domain`: a domain with its accounts and aliases back into a running cluster.

use clap::Args;
use mailrook_admin_api::{AdminReply, AdminRequest};
use mailrook_admin_cli::{CliError, Context};
use mailrook_store_api::meta::{AccountRecord, MetaAnswer, MetaQuery};
use mailrook_types::{Address, Domain};

use super::{
    SourceArguments,
    account::{restore_whole_account, unexpected},
    account_state::DirectoryState,
};

/// Arguments of `mailrook restore domain`.
#[derive(Debug, Args)]
pub struct DomainArguments {
    /// The domain
    #[arg(value_parser = Domain::parse)]
    domain: Domain,
    #[command(flatten)]
    source: SourceArguments,
    /// Only say what is missing
    #[arg(long)]
    dry_run: bool,
}

/// Restores all accounts and aliases of a domain.
pub(super) fn run(arguments: DomainArguments, context: &Context) -> Result<(), CliError> {
    let source = arguments.source.open(context)?;
    let domain = &arguments.domain;
    let past = DirectoryState::with(&source, |directory| past_domain(directory, domain))?;
    let past = past.ok_or_else(|| {
        CliError::Refused(format!(
            "{domain} was not one of the domains {}: --at names another time",
            source.moment_text()
        ))
    })?;
    source.warn_if_short(context);
    let has_catch_all = !arguments.dry_run && add_domain(domain, context)?;
    for record in &past.accounts {
        restore_whole_account(&source, record, arguments.dry_run, context)?;
    }
    if arguments.dry_run {
        return Ok(());
    }
    past.restore_aliases(domain, context)?;
    if !has_catch_all && past.catch_all.is_some() {
        let (domain, target) = (domain.clone(), past.catch_all);
        context.ask(&AdminRequest::DomainCatchAll { domain, target })?;
    }
    Ok(())
}

/// Adds a domain if it is gone. Returns true if it has a catch-all now.
fn add_domain(domain: &Domain, context: &Context) -> Result<bool, CliError> {
    let mut after = None;
    loop {
        let AdminReply::Domains { domains } = context.ask(&AdminRequest::DomainList { after })?
        else {
            return Err(unexpected());
        };
        if let Some(known) = domains.iter().find(|known| known.domain == *domain) {
            return Ok(known.catch_all.is_some());
        }
        match domains.last() {
            Some(last) => after = Some(last.domain.clone()),
            None => break,
        }
    }
    let add = AdminRequest::DomainAdd {
        domain: domain.clone(),
        without_keys: false,
    };
    context.ask(&add)?;
    context.output.warn(&format!(
        "{domain} was added anew, and may have other DKIM keys: publish what `mailrook domain dns {domain}` prints"
    ));
    Ok(false)
}

/// Domain as it was.
struct PastDomain {
    accounts: Vec<AccountRecord>,
    aliases: Vec<(Address, Vec<Address>)>,
    catch_all: Option<Address>,
}

fn past_domain(
    directory: &DirectoryState<'_>,
    domain: &Domain,
) -> Result<Option<PastDomain>, CliError> {
    let mut known = None;
    let mut after = None;
    while let MetaAnswer::Domains(page) = directory.ask(&MetaQuery::Domains {
        after,
        limit: 1_000,
    })? {
        known = known.or(page.iter().find(|record| record.domain == *domain).cloned());
        match page.last() {
            Some(last) => after = Some(last.domain.clone()),
            None => break,
        }
    }
    let Some(known) = known else {
        return Ok(None);
    };
    let mut past = PastDomain {
        accounts: Vec::new(),
        aliases: Vec::new(),
        catch_all: known.catch_all,
    };
    let of_domain = Some(domain.clone());
    loop {
        let query = MetaQuery::Accounts {
            domain: of_domain.clone(),
            after: past
                .accounts
                .last()
                .map(|record: &AccountRecord| record.address.clone()),
            limit: 1_000,
        };
        match directory.ask(&query)? {
            MetaAnswer::Accounts(page) if !page.is_empty() => past.accounts.extend(page),
            _ => break,
        }
    }
    loop {
        let query = MetaQuery::Aliases {
            domain: of_domain.clone(),
            after: past.aliases.last().map(|(address, _)| address.clone()),
            limit: 1_000,
        };
        match directory.ask(&query)? {
            MetaAnswer::Aliases(page) if !page.is_empty() => {
                let pairs = page.into_iter().map(|alias| (alias.address, alias.targets));
                past.aliases.extend(pairs);
            }
            _ => return Ok(Some(past)),
        }
    }
}

impl PastDomain {
    /// Adds aliases that are gone. They may lead to restored accounts. Those that are there keep the targets that they have now.
    fn restore_aliases(&self, domain: &Domain, context: &Context) -> Result<(), CliError> {
        let mut present: Vec<Address> = Vec::new();
        loop {
            let list = AdminRequest::AliasList {
                domain: Some(domain.clone()),
                after: present.last().cloned(),
            };
            let AdminReply::Aliases { aliases } = context.ask(&list)? else {
                return Err(unexpected());
            };
            if aliases.is_empty() {
                break;
            }
            present.extend(aliases.into_iter().map(|info| info.alias));
        }
        let gone = |(address, _): &&(Address, Vec<Address>)| !present.contains(address);
        for (address, targets) in self.aliases.iter().filter(gone) {
            let add = AdminRequest::AliasAdd {
                address: address.clone(),
                targets: targets.clone(),
            };
            if let Err(CliError::Refused(why)) = context.ask(&add) {
                context
                    .output
                    .warn(&format!("the alias {address} is not restored: {why}"));
            }
        }
        Ok(())
    }
}
