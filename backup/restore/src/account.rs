//! Restore of an account into a running cluster.
//!
//! The secret key never leaves this process, which rebuilds the account from the backup,
//! compares it with the live account, and uploads what is missing.

use mailrook_admin_api::RestoredSubject;
use mailrook_admin_host::RestoreMonitor;
use mailrook_restore_plan::{LiveMail, Rules};
use mailrook_store_api::meta::{AccountRecord, PolicyKind, PolicySubject};
use mailrook_types::{Address, MailboxName};

use super::{
    account_report::AccountReport,
    account_state::{DirectoryState, PastMailbox},
    admin_connection::AdminConnection,
    counterparts::Counterparts,
    current_names::CurrentNames,
    error::{RestoreError, failed},
    live_account::LiveAccount,
    live_directory::{LiveDirectory, is_same_account},
    losses::Losses,
    mail_plan::{MailPlanner, Placement},
    mail_writer::MailWriter,
    observer::RestoreObserver,
    policies::{restore_own_policies, restore_policies},
    recreated::{Object, Recreated},
    references::{References, restore_references},
    repository::RepositorySource,
    routes::{Route, RouteOutcome, RouteSource, by_account, removed_aliases},
    selection::Selection,
    shares::PastShares,
};

/// Policies that an account gets before it can log in or forward mail, and before its scripts. They
/// also precede its kept mail, which the sweep would otherwise end.
const RESTRICTIONS: [PolicyKind; 9] = [
    PolicyKind::AUTOEXPUNGE,
    PolicyKind::DISABLEMENT,
    PolicyKind::LEGAL_HOLD,
    PolicyKind::PASSWORD_SETTERS,
    PolicyKind::RULE,
    PolicyKind::SCRIPT_NAMES,
    PolicyKind::SENDING_HOLD,
    PolicyKind::SENDING_LIMITS,
    PolicyKind::SSO_SUBJECT,
];

/// Settings for restoring one or more accounts.
#[derive(Clone, Copy)]
pub struct AccountRestore<'a> {
    /// `None` if the mail comes from a node's tables.
    pub source: Option<&'a RepositorySource>,
    /// Directory of the source.
    pub directory: &'a DirectoryState<'a>,
    /// Directory of the running cluster.
    pub live: &'a LiveDirectory,
    /// Mail to restore.
    pub selection: &'a Selection,
    /// Parent of the restored mailboxes, if they are copies.
    pub into_folder: Option<&'a MailboxName>,
    /// True to change nothing.
    pub dry_run: bool,
    /// The running cluster.
    pub server: &'a AdminConnection,
    /// Objects that this run has recreated.
    pub recreated: &'a Recreated<'a>,
    /// Receiver of the progress.
    pub observer: &'a dyn RestoreObserver,
    /// Holder of the lease; `None` in a dry run.
    pub monitor: Option<&'a RestoreMonitor>,
}

impl<'a> AccountRestore<'a> {
    /// Reads the directories of the backup and of the running cluster. Passes `run` the settings for a
    /// dry run over all mail, and the losses of the backup's directory.
    pub(super) fn with<T>(
        source: &RepositorySource,
        server: &AdminConnection,
        observer: &dyn RestoreObserver,
        run: impl FnOnce(AccountRestore<'_>, Losses) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        DirectoryState::salvage(source, |directory| {
            let mut losses = Losses::default();
            directory.report(&mut losses)?;
            let restore = AccountRestore {
                source: Some(source),
                directory,
                live: &LiveDirectory::load(server)?,
                selection: &Selection::default(),
                into_folder: None,
                dry_run: true,
                server,
                recreated: &Recreated::new(server),
                observer,
                monitor: None,
            };
            run(restore, losses)
        })
    }

    /// Returns the backup, for the steps that cannot do without one.
    pub fn backup(&self) -> Result<&'a RepositorySource, RestoreError> {
        self.source.ok_or_else(|| failed("this step needs a backup"))
    }

    /// Restores the account that has or had `address`, or only its contents `into` another one.
    pub(super) fn restore_address(
        &self,
        address: &Address,
        into: Option<&Address>,
    ) -> Result<(AccountRecord, AccountReport), RestoreError> {
        let directory = self.directory;
        let names = CurrentNames::load(directory, self.live)?;
        let record = names.record(self.find_record(address, into, &names)?);
        let destination = self.destination(&record, into)?;
        if let Some(folder) = self.into_folder {
            self.server
                .check_new_parent(destination.as_ref().unwrap_or(&record.address), folder)?;
        }
        let mut report = self.run(&record, destination.as_ref())?;
        if into.is_none() {
            let routes =
                by_account(&names.routes(directory)?).remove(&record.address.to_lowercase());
            let routes = routes.unwrap_or_default();
            self.restore_routes(&routes, &record, destination.as_ref(), &mut report)?;
            let mut subjects = vec![PolicySubject::Account(record.id)];
            if destination.is_none() || self.recreated.contains(Object::Account(&record)) {
                subjects.extend(removed_aliases(&routes, self)?);
            }
            // That record belongs to the passwords, and returns only with them.
            let policies = restore_policies(self, &record.address, &subjects, |key| {
                key.kind != PolicyKind::PASSWORD_SETTERS
            })?;
            report.notes.extend(policies.notes);
            report.losses.extend(policies.losses);
            if let Some(references) = report.references.take() {
                let live = &LiveDirectory::load(self.server)?;
                let restored =
                    restore_references(&AccountRestore { live, ..*self }, &[references])?;
                report.notes.extend(restored.notes);
                report.losses.extend(restored.losses);
            }
            self.finish()?;
        }
        let addresses = [&record.address, address].map(Address::to_lowercase);
        for (address, loss) in directory.removals_since(self.selection.deleted_since) {
            if addresses.contains(&names.address(&address)) {
                report.losses.push(loss);
            }
        }
        Ok((record, report))
    }

    /// Ends the restore of all recreated objects.
    pub fn finish(&self) -> Result<(), RestoreError> {
        match self.dry_run {
            true => Ok(()),
            false => self.recreated.finish(),
        }
    }

    /// True if `destination` is the backed-up account, or is restored from it.
    fn is_own(
        &self,
        record: &AccountRecord,
        destination: Option<&Address>,
    ) -> Result<bool, RestoreError> {
        Ok(destination.is_none()
            || Counterparts::load(self)?.account(record.id)?.as_ref() == destination)
    }

    /// True if the account is to be recreated, or an interrupted restore has begun to.
    pub(super) fn recreates(
        &self,
        record: &AccountRecord,
        destination: Option<&Address>,
    ) -> Result<bool, RestoreError> {
        Ok(destination.is_none()
            || !self.live.has_original(record)
                && self.is_own(record, destination)?
                && self.recreated.resume(Object::Account(record))?)
    }

    /// Finds the account in the backup. If the address has a live account, searches by id, because
    /// the account may have been renamed.
    fn find_record(
        &self,
        address: &Address,
        into: Option<&Address>,
        names: &CurrentNames,
    ) -> Result<AccountRecord, RestoreError> {
        let by_address = names.find_account(self.directory, address)?;
        let by_id = match self.live.account(address) {
            Some(live) => {
                let mut accounts = self.directory.accounts()?.into_iter();
                accounts.find(|record| is_same_account(live, record))
            }
            None => None,
        };
        let record = match into {
            Some(_) => by_address.or(by_id),
            None => by_id.or(by_address),
        };
        let backup = self.backup()?;
        record.ok_or_else(|| self.directory.no_account(address, &backup.target_time_text()))
    }

    /// Current address of the account that receives the mail; `None` if the account must be
    /// created.
    fn destination(
        &self,
        record: &AccountRecord,
        into: Option<&Address>,
    ) -> Result<Option<Address>, RestoreError> {
        let Some(into) = into else {
            return self.live.locate(record, self.server);
        };
        match self.live.account(into) {
            Some(account) => Ok(Some(account.user.clone())),
            None => Err(RestoreError::Refused(format!(
                "there is no account {into}: add it with `mailrook account add {into}`"
            ))),
        }
    }

    /// Restores an account's mail into `destination`, or into a new account with its address and passwords.
    pub fn run(
        &self,
        record: &AccountRecord,
        destination: Option<&Address>,
    ) -> Result<AccountReport, RestoreError> {
        self.observer.progress(&format!("{}: reading the backup", record.address));
        let is_staged = destination.is_none();
        let is_recreated = self.recreates(record, destination)?;
        let is_in_place = self.into_folder.is_none() && self.is_own(record, destination)?;
        let (place, since) = ((record.shard, record.id), self.selection.deleted_since);
        self.selection.read_account(self.backup()?, place, |state| {
            let had = self.selection.candidates(state)?;
            let names: Vec<&str> = had.iter().map(|of| of.info.name.as_str()).collect();
            if let Some(folder) = &self.selection.folder
                && since.is_none()
                && state.replay.problems.is_empty()
                && !names.iter().any(|name| self.selection.takes_folder(name))
            {
                return Err(RestoreError::Refused(format!(
                    "{} had no mailbox {folder:?} {}; it had: {}",
                    record.address,
                    self.backup()?.target_time_text(),
                    names.join(", ")
                )));
            }
            let address = destination.unwrap_or(&record.address);
            let shares = &PastShares::load(self, record, address)?;
            let removed = self.removed_bodies((record, state), destination)?;
            let mut target = match is_staged && !self.dry_run {
                true => LiveAccount::stage(self.directory, self.live, record, self.server)?,
                false => LiveAccount::new(address.clone(), self.server),
            };
            target.monitor = self.monitor;
            let keeps_mail = is_in_place && !self.live.has_original(record);
            let mut live = LiveMail::default();
            if destination.is_some() {
                target.list_folders()?;
                live = target.list_mail(self.into_folder.map(MailboxName::as_str), keeps_mail)?;
            }
            live.removed = removed;
            // Ids from the backup are meaningless in another account.
            if since.is_some()
                && self.live.account(address).is_some_and(|of| is_same_account(of, record))
            {
                let lookalikes = state.replay.deletions.lookalikes(&state.contents()?);
                for folder in &mut live.folders {
                    folder.messages.retain(|of| !lookalikes.contains(&(of.id, of.body)));
                }
            }
            let mut report = AccountReport {
                creates: is_recreated,
                deletions: (state.replay.deletions.first).zip(state.replay.deletions.last),
                losses: state.replay.problems.clone(),
                ..AccountReport::new(address.clone(), self.dry_run)
            };
            if *address != record.address {
                report.notes.push(format!("The account in the backup is {}.", record.address));
            }
            let placement = Placement { is_staged, is_recreated, is_in_place };
            let target = &mut target;
            let mut writer = MailWriter {
                restore: self,
                record,
                state,
                shares,
                target,
                placement,
                report: &mut report,
            };
            let filled = self.fill(&mut writer, had, &live, keeps_mail);
            if filled.is_err() && is_staged && !self.dry_run && target.remove().is_err() {
                self.observer.warn(&format!(
                    "the partly restored account {} may remain: the next restore of {address} \
                     replaces it",
                    target.address
                ));
            }
            filled?;
            if is_recreated && !self.dry_run {
                report.references = Some(References::read(state, record, address, target)?);
            }
            Ok(report)
        })
    }

    /// Restores the mail, Sieve scripts and contacts, and then activates a staged account.
    fn fill(
        &self,
        writer: &mut MailWriter<'_, '_>,
        had: Vec<PastMailbox>,
        live: &LiveMail,
        keeps_mail: bool,
    ) -> Result<(), RestoreError> {
        let (record, is_staged) = (writer.record, writer.placement.is_staged && !self.dry_run);
        if is_staged {
            writer.target.discard_unknown(&had)?;
            writer.report.notes.push("The restored account has a new ID.".to_owned());
        }
        self.restore_folders(writer, had, live)?;
        if is_staged {
            self.recreated.begin(Object::Account(record))?;
            let (staged, name) = (&writer.target.address, record.address.to_string());
            let subject =
                (PolicySubject::Account(record.id), RestoredSubject::Account(staged.clone()));
            let object = Object::Account(record);
            let notes = restore_own_policies(self, staged, subject, object, &name, &RESTRICTIONS)?;
            writer.report.notes.extend(notes);
        }
        if keeps_mail {
            let mut kept = writer.state.mail_to_keep(false, &live.removed, &[])?;
            kept.retain(|_| self.selection.is_everything());
            writer.restore_kept(kept, live)?;
        }
        writer.restore_sieve()?;
        writer.restore_contacts()?;
        if is_staged {
            writer.target.publish(record, self.observer)?;
        }
        Ok(())
    }

    fn restore_folders(
        &self,
        writer: &mut MailWriter<'_, '_>,
        had: Vec<PastMailbox>,
        live: &LiveMail,
    ) -> Result<(), RestoreError> {
        if live.messages().next().is_some() {
            writer.repair_bodies(&had)?;
        }
        let named = had.into_iter().map(|past| {
            let Some(parent) = self.into_folder else { return Ok((past.info.name.clone(), past)) };
            let name = format!("{parent}/{}", past.info.name);
            let refused = |error| RestoreError::Refused(format!("{name:?}: {error}"));
            Ok((MailboxName::parse(&name).map_err(refused)?, past))
        });
        let named = named.collect::<Result<_, RestoreError>>()?;
        let (shares, target, placement) = (writer.shares, &*writer.target, writer.placement);
        let planner = MailPlanner { restore: self, shares, target, placement };
        let folders = planner.plan(named, live, Rules::Restore, writer.report)?;
        writer.write(&folders, Rules::Restore)
    }

    /// Adds the aliases and catch-alls that were removed with an account. If the account still
    /// exists, they are only listed, because they may have been removed on purpose.
    pub(super) fn restore_routes(
        &self,
        routes: &[Route],
        record: &AccountRecord,
        destination: Option<&Address>,
        report: &mut AccountReport,
    ) -> Result<(), RestoreError> {
        // Routes follow a renamed account.
        if destination.is_some_and(|address| *address != record.address) {
            return Ok(());
        }
        let existed = destination.is_some() && !self.recreated.contains(Object::Account(record));
        let mut missing = routes.iter().filter(|route| !route.exists(self.live)).peekable();
        if missing.peek().is_none() {
            return Ok(());
        }
        let counterparts = Counterparts::load(self)?;
        for route in missing {
            if existed || route.is_superseded(self.live) {
                report
                    .notes
                    .push(format!("Changed since the backup, and left unchanged: {route}."));
            } else if let RouteSource::Alias(alias) = &route.from
                && counterparts.is_reassigned(alias)?
            {
                let note = format!("Not restored, because {alias} has a new owner: {route}.");
                report.notes.push(note);
            } else if self.dry_run {
                report.notes.push(format!("Missing: {route}."));
            } else {
                match route.add(self, Some(record))? {
                    RouteOutcome::Done(note) => report.notes.extend(note),
                    RouteOutcome::Refused(refusal) => report.losses.push(refusal),
                }
            }
        }
        Ok(())
    }
}
