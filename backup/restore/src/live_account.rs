//! Account in the running cluster that receives restored mail.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{
    AdminCall, AdminRequest, LifecycleRequest, MailboxShare, PasswordScope, QUOTA_UNLIMITED,
    RestoreStep, RestoredPassword, RestoredSecondFactor, Secret,
};
use mailrook_admin_host::RestoreMonitor;
use mailrook_migrate_mailbox::{AccountMail, Folder, MailError};
use mailrook_restore_plan::{self as plan, LiveMail};
use mailrook_store_api::{
    meta::{AccountRecord, CredentialScope, SecondFactor, meta_query},
    shard::KEPT_MAILBOX_ID,
};
use mailrook_types::{Address, SpecialUse};

use super::{
    account_state::DirectoryState,
    admin_connection::AdminConnection,
    error::RestoreError,
    live_directory::{LiveDirectory, origin, staging_address},
    observer::RestoreObserver,
    selection::is_within,
};

/// Name suffix of a mailbox that is still being restored.
pub(super) const UNFINISHED: &str = " (being restored)";

/// Account in the running cluster.
pub struct LiveAccount<'c> {
    /// The running cluster.
    pub server: &'c AdminConnection,
    /// The account's address, or a staging address while a removed account is being restored.
    pub address: Address,
    /// Folders by name, once they are listed.
    pub folders: BTreeMap<String, Folder>,
    /// Holder of the lease; `None` in a dry run.
    pub monitor: Option<&'c RestoreMonitor>,
}

impl<'c> LiveAccount<'c> {
    /// Creates a handle without loading any state.
    pub fn new(address: Address, server: &'c AdminConnection) -> LiveAccount<'c> {
        LiveAccount { server, address, folders: BTreeMap::new(), monitor: None }
    }

    /// Recreates a removed account under its staging address, with login disabled.
    pub fn stage(
        directory: &DirectoryState<'_>,
        live: &LiveDirectory,
        record: &AccountRecord,
        server: &'c AdminConnection,
    ) -> Result<LiveAccount<'c>, RestoreError> {
        let mut account = LiveAccount::new(staging_address(record)?, server);
        if live.account(&account.address).is_some() {
            // Remove the leftovers of an interrupted restore.
            account.remove()?;
        }
        let scope = |scope: &CredentialScope| match scope {
            CredentialScope::Imap => PasswordScope::Imap,
            CredentialScope::Pop3 => PasswordScope::Pop3,
            CredentialScope::Smtp => PasswordScope::Smtp,
            CredentialScope::Jmap => PasswordScope::Jmap,
            CredentialScope::Browser => PasswordScope::Browser,
        };
        let passwords = record.credentials.iter().map(|credential| RestoredPassword {
            name: credential.name.clone(),
            scopes: credential.scopes.iter().map(scope).collect(),
            verifier: Secret::new(STANDARD.encode(&credential.verifier)),
        });
        account.step(RestoreStep::Account {
            enabled: false,
            // Quotas are set after the restore, because the account may have exceeded them.
            quota_bytes: Some(QUOTA_UNLIMITED),
            quota_messages: Some(QUOTA_UNLIMITED),
            passwords: passwords.collect(),
            second_factor: past_second_factor(directory, record)?,
        })?;
        account.step(RestoreStep::Defer { address: record.address.clone() })?;
        account.list_folders()?;
        Ok(account)
    }

    /// Activates a staging account: sets its quota and any external back end, enables login, and
    /// renames it to its real address.
    pub fn publish(
        &self,
        record: &AccountRecord,
        observer: &dyn RestoreObserver,
    ) -> Result<(), RestoreError> {
        let address = || self.address.clone();
        let (bytes, messages) = (Some(record.quota_storage_bytes), Some(record.quota_messages));
        self.server.send(AdminRequest::account_quota(address(), bytes, messages))?;
        self.step(RestoreStep::MarkRestored { origin: origin(record) })?;
        if let Some(home) = record.home.external() {
            let (backend, login, force) = (Some(home.backend.clone()), home.login.clone(), true);
            match self.server.send(AdminRequest::account_home(address(), backend, login, force)) {
                Err(RestoreError::Refused(why)) => observer.warn(&format!(
                    "{} was hosted on an external back end, but is now hosted on this cluster, \
                     with only the mail from the backup: {why}",
                    record.address
                )),
                other => other.map(drop)?,
            }
        }
        // Rename last: a restore that is retried after the rename does not touch the account's
        // settings.
        self.server.send(AdminRequest::account_enable(address(), record.enabled))?;
        let rename = LifecycleRequest::account_rename(address(), record.address.clone(), false);
        self.server.send(rename)?;
        Ok(())
    }

    /// Removes a staged account.
    pub fn remove(&self) -> Result<(), RestoreError> {
        let address = self.address.clone();
        self.server.send(AdminRequest::account_remove(address, Vec::new())).map(drop)
    }

    /// Fails if this restore has lost its lease, in which case another node may have started a
    /// restore.
    fn check_lease(&self) -> Result<(), RestoreError> {
        if self.monitor.is_none_or(RestoreMonitor::holds_lease) {
            return Ok(());
        }
        let text =
            "lost contact with the cluster. Run the restore again: nothing is restored twice";
        Err(RestoreError::Unavailable(text.to_owned()))
    }

    /// Sends a call, unless this restore has lost its lease.
    pub fn call<T>(&self, call: AdminCall<T>) -> Result<T, RestoreError> {
        self.check_lease()?;
        self.server.send(call)
    }

    /// Sends a step that has no result.
    pub fn step(&self, step: RestoreStep) -> Result<(), RestoreError> {
        self.call(AdminRequest::restore(self.address.clone(), step)).map(drop)
    }

    /// Returns the shares of an existing mailbox, and those of the whole account.
    pub fn shares(
        &self,
        mailbox: &str,
    ) -> Result<(Vec<MailboxShare>, Vec<MailboxShare>), RestoreError> {
        let call = AdminRequest::mailbox_shares(self.address.clone(), Some(mailbox.to_owned()));
        let shares = self.call(call)?.into_iter();
        Ok(shares.partition(|share| share.mailbox == mailbox))
    }

    /// Runs calls to the account's mail, unless this restore has lost its lease.
    pub fn mail<T, F>(&self, calls: impl FnOnce(AccountMail) -> F) -> Result<T, RestoreError>
    where
        F: Future<Output = Result<T, MailError>>,
    {
        self.check_lease()?;
        self.server.mail(&self.address, calls)
    }

    /// Reads [`LiveAccount::folders`].
    pub fn list_folders(&mut self) -> Result<(), RestoreError> {
        let list = self.mail(|mail| async move { mail.folders().await })?;
        self.folders = list.folders.into_iter().map(|of| (of.name.to_string(), of)).collect();
        Ok(())
    }

    /// Lists the messages of the listed folders, optionally only below one, and the kept mail if
    /// `with_kept`. In this order, a message that is deleted meanwhile is still found.
    pub fn list_mail(
        &self,
        parent: Option<&str>,
        with_kept: bool,
    ) -> Result<LiveMail, RestoreError> {
        let copies = |id| self.mail(|mail| async move { mail.copies(id).await });
        let mut live = LiveMail::default();
        for (name, folder) in &self.folders {
            if parent.is_none_or(|parent| is_within(name, parent)) && !name.ends_with(UNFINISHED) {
                live.folders.push(plan::Folder {
                    name: folder.name.clone(),
                    is_trash: folder.special_use == Some(SpecialUse::Trash),
                    messages: copies(folder.id)?,
                });
            }
        }
        if with_kept {
            live.kept = copies(KEPT_MAILBOX_ID)?;
        }
        Ok(live)
    }
}

/// The account's second factor in the backup.
fn past_second_factor(
    directory: &DirectoryState<'_>,
    record: &AccountRecord,
) -> Result<Option<RestoredSecondFactor>, RestoreError> {
    let mut passwords = record.credentials.iter();
    if !passwords.any(|password| password.scopes == [CredentialScope::Browser]) {
        return Ok(None);
    }
    let factor = directory.read(meta_query::second_factor(record.id))?;
    let restored = |factor: Box<SecondFactor>| RestoredSecondFactor {
        totp_key: Secret::new(STANDARD.encode(factor.totp_key.reveal())),
        recovery_codes: factor.recovery_codes.iter().map(|hash| STANDARD.encode(hash)).collect(),
    };
    Ok(factor.map(restored))
}
