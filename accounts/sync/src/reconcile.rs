//! One run of the sync: read, plan, apply.

use std::collections::{HashMap, HashSet};

use mailrook_auth::store_ldap_login_names;
use mailrook_ldap::{EntryId, Snapshot, UserSource};
use mailrook_store_api::draft::{DraftDirectory, read_contents};
use mailrook_store_api::{AccountDirectory, SharedTables};
use mailrook_types::AccountId;

use crate::{
    Outcome, Problem, Progress, RenameServices, SyncOptions, SyncReport,
    apply::Applier,
    plan::{Objection, Plan, Step, plan},
    reuse,
    state::{Account, DirectoryState, read_epoch},
};

/// Makes the directory match the source, and reports what changed.
///
/// The future may be dropped at any time: the next run completes the work. Of two runs that overlap,
/// the one that writes first continues, and the other ends as [`Outcome::Superseded`].
pub async fn reconcile(
    directory: &dyn AccountDirectory,
    tables: &dyn SharedTables,
    renames: &RenameServices,
    source: &dyn UserSource,
    options: &SyncOptions,
    progress: &Progress,
) -> SyncReport {
    let mut report = SyncReport::default();
    let result: Result<(), Outcome> = async {
        let prepared = prepare(directory, renames, source, options, &mut report);
        let (epoch, snapshot, mut plan) = prepared.await?;
        for problem in plan.problems {
            report.add_problem(problem);
        }
        if options.dry_run {
            let steps = [plan.accounts, plan.groups];
            apply_to_draft(directory, steps, plan.account_ids, &mut report).await?;
            return stop_for(plan.objection, &mut report);
        }
        let vacates = !plan.vacated.is_empty();
        if let Some(guard) = &renames.guard {
            guard.record_owners(plan.vacated).await?;
        }
        progress.begin(plan.accounts.len() + plan.groups.len());
        let mut applier = Applier {
            directory,
            tables: Some(tables),
            progress,
            report: &mut report,
            epoch,
            account_ids: plan.account_ids,
            hang_after_first_write: options.hang_after_first_write,
        };
        if vacates || !plan.leaving_domain.is_empty() {
            // An unavailable shard must not delay disabling the users who have left.
            let lockouts = (plan.accounts).partition_point(|step| step.locks_out.is_some());
            let lockouts = Vec::from_iter(plan.accounts.drain(..lockouts));
            applier.apply(lockouts).await?;
        }
        if vacates && let Some(guard) = &renames.guard {
            guard.bind_names().await?;
        }
        if !plan.leaving_domain.is_empty() {
            renames.revoke_domain_shares(&plan.leaving_domain).await?;
        }
        applier.apply(plan.accounts).await?;
        applier.apply(plan.groups).await?;
        let account_ids = applier.account_ids;
        // This returns early if the snapshot is in doubt, so that no login name is removed.
        stop_for(plan.objection, &mut report)?;
        let account_of = |id: &EntryId| account_ids.get(&id.0).copied();
        store_ldap_login_names(tables, &snapshot.users, account_of).await?;
        Ok(())
    }
    .await;
    report.ended(result)
}

/// Applies the steps for accounts, and then those for groups, to a copy of the directory.
async fn apply_to_draft(
    directory: &dyn AccountDirectory,
    steps: [Vec<Step>; 2],
    account_ids: HashMap<String, AccountId>,
    report: &mut SyncReport,
) -> Result<(), Outcome> {
    if steps.iter().all(Vec::is_empty) {
        return Ok(());
    }
    let draft = DraftDirectory::new(read_contents(directory).await?, None).await?;
    let epoch = read_epoch(&draft).await?;
    let mut applier = Applier {
        directory: &draft,
        tables: None,
        progress: &Progress::default(),
        report,
        epoch,
        account_ids,
        hang_after_first_write: false,
    };
    for steps in steps {
        applier.apply(steps).await?;
    }
    Ok(())
}

/// Ends a run as stopped if its plan has an objection.
fn stop_for(objection: Option<Objection>, report: &mut SyncReport) -> Result<(), Outcome> {
    let Some(Objection { reason, held_back }) = objection else {
        return Ok(());
    };
    report.hold_back(held_back.into_iter().flat_map(|step| step.changes));
    Err(Outcome::Stopped(reason))
}

/// Reports the changes that a run would make for one entry, and that entry's problems.
pub async fn preview_entry(
    directory: &dyn AccountDirectory,
    renames: &RenameServices,
    source: &dyn UserSource,
    options: &SyncOptions,
    id: &EntryId,
) -> SyncReport {
    let mut report = SyncReport::default();
    let (snapshot, plan) = match prepare(directory, renames, source, options, &mut report).await {
        Ok((_, snapshot, plan)) => (snapshot, plan),
        Err(outcome) => return report.ended(Err(outcome)),
    };
    let has_account = plan.account_ids.contains_key(&id.0);
    for step in plan.accounts.into_iter().chain(plan.groups) {
        if step.entry == id.0 {
            report.add_changes(step.changes);
        }
    }
    let mut objection = plan.objection;
    if let Some(objection) = &mut objection {
        objection.held_back.retain(|step| step.entry == id.0);
    }
    let result = stop_for(objection, &mut report);
    if let Some(user) = snapshot.users.iter().find(|user| user.id == *id) {
        for problem in plan.problems {
            if problem.subject == user.dn {
                report.add_problem(problem);
            }
        }
        let is_contact = snapshot.contacts.iter().any(|contact| contact.id == *id);
        let has_changes = !report.changes.is_empty() || !report.applied.is_empty();
        if !has_account && !is_contact && !has_changes && report.problems.is_empty() {
            let text = "is skipped: it has no address in a local domain";
            report.add_problem(Problem::new(&user.dn, text));
        }
    }
    report.ended(result)
}

/// Reads the directory's sync epoch, the LDAP source and the directory, and computes the plan.
async fn prepare(
    directory: &dyn AccountDirectory,
    renames: &RenameServices,
    source: &dyn UserSource,
    options: &SyncOptions,
    report: &mut SyncReport,
) -> Result<(u64, Snapshot, Plan), Outcome> {
    // The epoch is read first, so that a run with an older snapshot cannot undo a newer one.
    let epoch = read_epoch(directory).await?;
    let snapshot = source.snapshot().await;
    let snapshot = snapshot.map_err(|error| Outcome::Failed(error.0))?;
    report.server.clone_from(&snapshot.server);
    (report.users, report.groups) = (snapshot.users.len() as u64, snapshot.groups.len() as u64);
    let mut state = DirectoryState::read(directory).await?;
    if snapshot.users.is_empty() && options.is_guarded() && state.has_enabled_synced_account() {
        return Err(Outcome::Failed(format!(
            "ldap.user_filter matches nobody on {}, which counts as an outage; check the filter, \
             ldap.base_dn and the permissions of the bind DN, and if all users have left, run \
             `mailrook account sync --force`",
            snapshot.server
        )));
    }
    // A leaver often loses an attribute that `user_filter` requires, and must not be held back.
    let unlisted = unlisted_entries(&state, &snapshot);
    if !unlisted.is_empty() {
        match source.find_disabled(&snapshot.server, &unlisted).await {
            Ok(ids) => state.disabled_outside_filter = ids.into_iter().map(|id| id.0).collect(),
            Err(error) => {
                let text = format!("cannot check if the vanished users are disabled: {error}");
                report.add_problem(Problem::new(&snapshot.server, text));
            }
        }
    }
    // An account can be migrating only if its home has ever changed.
    if (state.accounts.values()).any(|account| account.record.home_epoch != 0) {
        state.migrating.extend(renames.migrating().await?);
    }
    let (snapshot, plan) = plan_around_holds(state, snapshot, renames, options).await?;
    report.skipped = plan.skipped;
    Ok((epoch, snapshot, plan))
}

/// Computes a plan that gives out no address that is held back.
async fn plan_around_holds(
    mut state: DirectoryState,
    mut snapshot: Snapshot,
    renames: &RenameServices,
    options: &SyncOptions,
) -> Result<(Snapshot, Plan), Outcome> {
    loop {
        // A large plan takes long enough to delay the renewal of the caller's lease.
        let options = options.clone();
        let planning = tokio::task::spawn_blocking(move || {
            let mut plan = plan(&state, &snapshot, &options);
            plan.vacated = reuse::vacated(&plan, &state);
            let claims = reuse::claims(&plan, &state);
            ((state, snapshot), plan, claims)
        });
        let failed = |error| Outcome::Failed(format!("cannot compute the changes: {error}"));
        let (inputs, planned, claims) = planning.await.map_err(failed)?;
        (state, snapshot) = inputs;
        let known = state.held_addresses.len();
        if let Some(guard) = &renames.guard {
            state.held_addresses.extend(guard.holds(claims).await?);
        }
        if state.held_addresses.len() == known {
            return Ok((snapshot, planned));
        }
    }
}

/// Returns the entry IDs of the enabled accounts that the snapshot lacks.
fn unlisted_entries(state: &DirectoryState, snapshot: &Snapshot) -> Vec<EntryId> {
    let users = snapshot.users.iter();
    let listed: HashSet<&str> = users.map(|user| user.id.0.as_str()).collect();
    (state.accounts.values())
        .filter(|account| account.record.enabled)
        .filter_map(Account::entry_id)
        .filter(|id| !listed.contains(*id))
        .map(|id| EntryId(id.to_owned()))
        .collect()
}
