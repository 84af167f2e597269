//! Account in the running cluster that receives restored mail.

use std::collections::{BTreeSet, HashSet};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{
    AdminCall, AdminRequest, LifecycleRequest, MailboxInfo, MailboxShare, Pages, PasswordScope,
    QUOTA_UNLIMITED, RestoreStep, RestoredPassword, RestoredSecondFactor, Secret, restore_calls,
};
use mailrook_admin_host::RestoreMonitor;
use mailrook_store_api::meta::{AccountRecord, CredentialScope, SecondFactor, meta_query};
use mailrook_types::Address;

use super::{
    account_state::DirectoryState,
    admin_connection::AdminConnection,
    comparison::{MessageMark, PresentMessages},
    error::RestoreError,
    live_directory::{LiveDirectory, origin, staging_address},
    observer::RestoreObserver,
    selection::is_within,
};

/// Name suffix of a mailbox that is still being restored.
pub(super) const UNFINISHED: &str = " (being restored)";

/// Account in the running cluster.
pub(super) struct LiveAccount<'c> {
    pub(super) server: &'c AdminConnection,
    /// The account's address, or a staging address while a removed account is being restored.
    pub(super) address: Address,
    pub(super) mailboxes: BTreeSet<String>,
    /// Holder of the lease; `None` in a dry run.
    pub(super) monitor: Option<&'c RestoreMonitor>,
}

impl<'c> LiveAccount<'c> {
    /// Creates a handle without loading any state.
    pub(super) fn new(address: Address, server: &'c AdminConnection) -> LiveAccount<'c> {
        LiveAccount { server, address, mailboxes: BTreeSet::new(), monitor: None }
    }

    /// Recreates a removed account under its staging address, with login disabled.
    pub(super) fn stage(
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
        let defer = restore_calls::defer(account.address.clone(), record.address.clone());
        server.send(defer)?;
        account.list_mailboxes()?;
        Ok(account)
    }

    /// Activates a staging account: sets its quota and any external back end, enables login, and
    /// renames it to its real address.
    pub(super) fn publish(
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
    pub(super) fn remove(&self) -> Result<(), RestoreError> {
        let address = self.address.clone();
        self.server.send(AdminRequest::account_remove(address, Vec::new())).map(drop)
    }

    /// Fails if this restore has lost its lease, in which case another node may have started a
    /// restore.
    pub(super) fn check_lease(&self) -> Result<(), RestoreError> {
        if self.monitor.is_none_or(RestoreMonitor::holds_lease) {
            return Ok(());
        }
        let text =
            "lost contact with the cluster. Run the restore again: nothing is restored twice";
        Err(RestoreError::Unavailable(text.to_owned()))
    }

    /// Sends a call, unless this restore has lost its lease.
    pub(super) fn call<T>(&self, call: AdminCall<T>) -> Result<T, RestoreError> {
        self.check_lease()?;
        self.server.send(call)
    }

    /// Sends a step that has no result.
    pub(super) fn step(&self, step: RestoreStep) -> Result<(), RestoreError> {
        self.call(AdminRequest::restore(self.address.clone(), step)).map(drop)
    }

    /// Returns the shares of an existing mailbox, and those of the whole account.
    pub(super) fn shares(
        &self,
        mailbox: &str,
    ) -> Result<(Vec<MailboxShare>, Vec<MailboxShare>), RestoreError> {
        let call = AdminRequest::mailbox_shares(self.address.clone(), Some(mailbox.to_owned()));
        let shares = self.call(call)?.into_iter();
        Ok(shares.partition(|share| share.mailbox == mailbox))
    }

    /// Reads the mailboxes, and keeps their names.
    pub(super) fn list_mailboxes(&mut self) -> Result<Vec<MailboxInfo>, RestoreError> {
        let (_, mailboxes) = self.server.send(AdminRequest::mailbox_list(self.address.clone()))?;
        self.mailboxes = mailboxes.iter().map(|info| info.name.clone()).collect();
        Ok(mailboxes)
    }

    /// Lists the mailboxes and their messages, optionally limited to one folder.
    pub(super) fn list_messages(
        &mut self,
        folder: Option<&str>,
    ) -> Result<PresentMessages, RestoreError> {
        let mut present = PresentMessages::default();
        for mailbox in self.list_mailboxes()? {
            let is_outside = folder.is_some_and(|folder| !is_within(&mailbox.name, folder));
            if is_outside || mailbox.name.ends_with(UNFINISHED) {
                continue;
            }
            let first = restore_calls::list(self.address.clone(), mailbox.name.clone(), None);
            let (mut marks, mut pages) = (Vec::new(), Pages::new(first));
            self.check_lease()?;
            while let Some(page) = self.server.next_page(&mut pages)? {
                self.check_lease()?;
                marks.extend(
                    page.into_iter()
                        .map(|message| MessageMark { id: message.id, digest: message.digest }),
                );
            }
            let is_trash = mailbox.special_use.as_deref() == Some("\\Trash");
            present.add(&mailbox.name, is_trash, marks);
        }
        Ok(present)
    }

    /// Lists the digests of all messages, in folders or kept.
    pub(super) fn list_digests(&mut self) -> Result<HashSet<String>, RestoreError> {
        // In this order, a message that is deleted meanwhile is still found.
        let mut digests = self.list_messages(None)?.into_digests();
        let kept = self.server.collect(restore_calls::list_kept(self.address.clone(), None))?;
        digests.extend(kept.into_iter().map(|message| message.digest));
        Ok(digests)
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
