//! Repair of damaged bodies from the backup.

use std::collections::HashSet;

use mailrook_admin_api::AdminRequest;
use mailrook_admin_cli::Context;
use mailrook_backup::{BackupTarget, Identity};
use mailrook_merge::MergeReport;
use mailrook_restore::{
    account::AccountRestore,
    account_report::AccountReport,
    account_state::{AccountState, DirectoryState},
    admin_connection::AdminConnection,
    command::progress::Progress,
    error::RestoreError,
    live_account::LiveAccount,
    live_directory::{LiveDirectory, is_same_account},
    mail_plan::Placement,
    mail_writer::MailWriter,
    recreated::Recreated,
    repository::RepositorySource,
    selection::Selection,
    shares::PastShares,
};
use mailrook_types::Address;

/// Repairs the damaged bodies of the accounts that the node's status lists, and restores nothing else.
pub(crate) fn repair_bodies(
    server: &AdminConnection,
    target: &BackupTarget,
    identity: &Identity,
    context: &Context,
    dry_run: bool,
) -> Result<MergeReport, RestoreError> {
    let status = server.send(AdminRequest::status())?;
    let (scrub, cold) = (status.scrub.unwrap_or_default(), status.cold.unwrap_or_default());
    let messages = scrub.damage.iter().flat_map(|damage| &damage.messages);
    let accounts = messages.map(|message| &message.account).chain(&cold.lost_accounts);
    let damaged: HashSet<Address> = accounts.filter_map(|of| Address::parse(of).ok()).collect();
    let mut report = MergeReport { dry_run, is_repair: true, ..MergeReport::default() };
    let source = RepositorySource::open_beside_server(target, identity, None, context)?;
    DirectoryState::salvage(&source, |directory| {
        let restore = &AccountRestore {
            source: Some(&source),
            directory,
            live: &LiveDirectory::load(server)?,
            selection: &Selection::default(),
            into_folder: None,
            dry_run,
            server,
            recreated: &Recreated::new(server),
            observer: &Progress::new(context),
            monitor: None,
        };
        damaged.iter().try_for_each(|address| repair(restore, address, &mut report))
    })?;
    Ok(report)
}

fn repair(
    restore: &AccountRestore<'_>,
    address: &Address,
    report: &mut MergeReport,
) -> Result<(), RestoreError> {
    let live = restore.live.account(address);
    let mut records = restore.directory.accounts()?.into_iter();
    let Some(record) = &records.find(|of| live.is_some_and(|live| is_same_account(live, of)))
    else {
        report.problems.insert(format!("{address}: the backup does not have this account"));
        return Ok(());
    };
    let mut result = AccountReport::new(address.clone(), restore.dry_run);
    let repaired =
        AccountState::salvage(restore.backup()?, (record.shard, record.id), None, |state| {
            let shares = &PastShares::load(restore, record, address)?;
            let (target, placement) =
                (&mut LiveAccount::new(address.clone(), restore.server), Placement::default());
            MailWriter { restore, record, state, shares, target, placement, report: &mut result }
                .repair_bodies(&state.contents()?)
        });
    if !result.creates {
        result.losses.push("the backup does not have the damaged messages".to_owned());
    }
    report.add(&result);
    report.unless_lost(&address.to_string(), repaired).map(drop)
}
