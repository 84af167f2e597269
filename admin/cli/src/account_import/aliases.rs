//! Imports the rows that are not accounts. Targets and grants are only ever added, and a catch-all,
//! a forwarding or a vacation reply that is already set is kept.

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{
    AdminClient, AdminClientError, AdminReply, AdminRequest, AliasInfo, DelegationRequest,
    ImportOutcome,
    ImportResult::{Added, Failed, Skipped, Unchanged},
    LifecycleRequest, VacationInfo,
};
use mailrook_types::Address;

use super::{
    Entry, Row,
    destination::Destination,
    directory::{Change, Decision, Directory, DomainState, Omissions},
    failed, order, report,
};
use crate::{CliError, Context, account, domain};

/// Number of concurrent requests, so that their Raft log writes are batched.
const CONCURRENCY: usize = 16;

/// Reads the directory, and adds the accounts that a dry run of `rows` would have created.
/// `aliases` are the existing aliases.
pub(super) fn fetch_directory(
    rows: &[Row],
    aliases: Vec<AliasInfo>,
    context: &Context,
) -> Result<Directory, CliError> {
    let domains = domain::all(context)?.into_iter().map(|known| {
        let state = DomainState {
            alias_of: known.alias_of,
            catch_all: known.catch_all,
            has_backend: known.backend.is_some(),
        };
        (known.domain, state)
    });
    let accounts = account::all(None, context)?;
    let disabled = accounts.iter().filter(|known| !known.enabled);
    let accounts = accounts.iter().map(|known| known.user.to_lowercase());
    let added = rows.iter().filter_map(|row| match &row.entry {
        Entry::Account(new) if report::result(row) == Added => Some(new.address.to_lowercase()),
        _ => None,
    });
    let aliases = aliases.into_iter().map(|known| {
        let targets = known.targets.iter().map(Address::to_lowercase);
        (known.alias.to_lowercase(), Vec::from_iter(targets))
    });
    let config = context.effective_config().ok().map(|effective| effective.config);
    Ok(Directory {
        domains: domains.collect(),
        delimiters: context.ask_all(crate::delimiter::fetch)?,
        accounts: accounts.chain(added).collect(),
        disabled: disabled.map(|known| known.user.to_lowercase()).collect(),
        aliases: aliases.collect(),
        forwarding_targets_max: config.map(|config| config.sieve.redirects_max),
        ..Directory::default()
    })
}

/// Imports each row that has no outcome yet.
pub(super) fn import(
    rows: &mut [Row],
    mut directory: Directory,
    destination: &Destination,
    context: &Context,
) -> Result<(), CliError> {
    context.ask_all(|client| async move {
        loop {
            let batch = order::next_batch(rows, &directory);
            if batch.is_empty() {
                return Ok(());
            }
            let decisions =
                Vec::from_iter(batch.iter().map(|at| directory.decide(&rows[*at].entry)));
            let mut outcomes = stream::iter(decisions)
                .map(|decision| carry_out(decision, destination, &client))
                .buffered(CONCURRENCY);
            for at in batch {
                rows[at].outcome = outcomes.try_next().await?;
            }
        }
    })
}

async fn carry_out(
    decision: Decision,
    destination: &Destination,
    client: &AdminClient,
) -> Result<ImportOutcome, CliError> {
    let Decision { change, outcome } = decision;
    let Some(change) = change else {
        return Ok(outcome);
    };
    if let Some(kept) = existing_forwarding(&change, client).await? {
        let is_incomplete = kept.result == Unchanged && outcome.result == Failed;
        return Ok(if is_incomplete { outcome } else { kept });
    }
    let request = match change {
        Change::Alias { address, targets } => {
            return add_alias(&address, &targets, outcome, destination, client).await;
        }
        Change::Vacation { address, vacation } => {
            let set = set_vacation(address, *vacation, destination, client).await;
            return set.or_else(|error| refusal(error).map(failed));
        }
        Change::Domain { domain, alias_of } => match alias_of {
            Some(primary) => LifecycleRequest::domain_alias_add(domain, primary).request,
            None => AdminRequest::domain_add(domain, false).request,
        },
        Change::Forwarding { address, targets, keep_copy, suspend } => {
            AdminRequest::forward_set(address, targets, keep_copy, suspend).request
        }
        Change::CatchAll { domain, target } => {
            AdminRequest::DomainCatchAll { domain, target: Some(target) }
        }
        Change::SendAs { address, grantee } => {
            DelegationRequest::send_as_add(grantee, address).request
        }
    };
    match destination.send(client, &request).await {
        Ok(Some(AdminReply::Noted { note, .. })) => Ok(ImportOutcome::noted(outcome.result, note)),
        Ok(_) => Ok(outcome),
        Err(error) => refusal(error).map(failed),
    }
}

/// Returns the outcome of a change of forwarding that must not be made.
async fn existing_forwarding(
    change: &Change,
    client: &AdminClient,
) -> Result<Option<ImportOutcome>, CliError> {
    let Change::Forwarding { address, targets, keep_copy, .. } = change else {
        return Ok(None);
    };
    let present = match client.send(AdminRequest::sieve_show(address.clone())).await {
        Ok((sieve, _)) => sieve.forwarding,
        Err(error) => return Ok(Some(failed(refusal(error)?))),
    };
    if present.targets == *targets && present.keep_copy == *keep_copy {
        return Ok(Some(ImportOutcome::new(Unchanged)));
    }
    let note = format!("keeps its existing forwarding {present}");
    Ok((!present.targets.is_empty()).then(|| ImportOutcome::noted(Skipped, note)))
}

/// Sets a vacation reply, unless the account has one, even one that is turned off.
async fn set_vacation(
    address: Address,
    vacation: VacationInfo,
    destination: &Destination,
    client: &AdminClient,
) -> Result<ImportOutcome, AdminClientError> {
    let (sieve, _) = client.send(AdminRequest::sieve_show(address.clone())).await?;
    if sieve.vacation == vacation {
        return Ok(ImportOutcome::new(Unchanged));
    }
    if sieve.vacation.text.is_some() || sieve.vacation.html.is_some() {
        return Ok(ImportOutcome::noted(Skipped, "keeps its existing vacation reply"));
    }
    // A draft has only the directory.
    if matches!(destination, Destination::Directory) {
        client.send(AdminRequest::vacation_set(address, vacation, false)).await?;
    }
    Ok(ImportOutcome::new(Added))
}

/// Adds the targets that the server accepts. One refused target must not cost a list its other
/// members, so a refused request is repeated in halves.
async fn add_alias(
    address: &Address,
    targets: &[Address],
    mut outcome: ImportOutcome,
    destination: &Destination,
    client: &AdminClient,
) -> Result<ImportOutcome, CliError> {
    let (mut pending, mut omissions) = (vec![targets], Omissions::default());
    while let Some(part) = pending.pop() {
        let call = AdminRequest::alias_add(address.clone(), part.to_vec());
        match destination.send(client, &call.request).await {
            // A note says that the next sync from LDAP undoes the change.
            Ok(Some(AdminReply::Noted { note, .. })) => outcome = failed(note),
            Ok(_) => {}
            Err(error) => match (refusal(error)?, part) {
                (reason, [target]) => omissions.add(target, reason),
                (reason, []) => outcome = failed(reason),
                _ => {
                    let (first, second) = part.split_at(part.len() / 2);
                    pending.extend([second, first]);
                }
            },
        }
    }
    Ok(omissions.report(outcome))
}

/// Returns the reason for a refusal. Any other error stops the import.
fn refusal(error: AdminClientError) -> Result<String, CliError> {
    match error {
        AdminClientError::Refused(refusal) => Ok(refusal),
        error => Err(error.into()),
    }
}
