//! Resolves queued recipients at each attempt.
//!
//! A recipient with a [`LocalTarget`] reaches that account or nobody, whatever has become of its
//! address. Others, such as those that earlier releases queued, are resolved by address.

use std::time::Duration;

use mailrook_directory::restored::current_account;
use mailrook_recovery_state::{recipient_deferral, unknown_recipient_deferral};
use mailrook_store_api::{
    AccountDirectory,
    meta::{AccountHome, AccountRecord, ExternalRecipient, LocalRecipient, RecipientResolution},
    shard::{ClaimedDeliveryJob, LocalTarget, QueuedMessageOrigin},
};
use mailrook_types::{
    AccountId, Address, MailboxName, RecipientDelimiters, ReversePath, Timestamp,
};
use tokio::time::{Instant, sleep};

use super::{
    LocalTransport,
    results::{deferred_result, refused_result, store_error_result},
};
use crate::{
    DeliveryDiagnostic, DeliveryResult, is_program_account, is_system_user,
    resolve_system_mail_reader, unfinished_domains,
};

/// Time for which an attempt waits while a recipient migrates to or from an external back end. A
/// cutover is much shorter than the delay before the next attempt.
const SWITCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// Interval at which a recipient is resolved again during a migration cutover.
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Targets that a recipient resolves to: at least one account, remote address or external user.
#[derive(Default)]
pub(super) struct AddressTargets {
    pub(super) accounts: Vec<LocalRecipient>,
    pub(super) elsewhere: Vec<Address>,
    pub(super) external: Vec<ExternalRecipient>,
    /// Account and mailbox of a direct filing, which is then the only target.
    pub(super) filed: Option<LocalRecipient>,
}

impl AddressTargets {
    /// Returns one account as the target, at its current address and home.
    pub(super) fn of_account(record: AccountRecord, mailbox: Option<MailboxName>) -> Self {
        let mut targets = AddressTargets::default();
        match record.home.external() {
            None => targets.accounts.push(LocalRecipient {
                account: record.id,
                shard: record.shard,
                address: record.address,
                mailbox,
            }),
            Some(home) => targets.external.push(ExternalRecipient {
                address: record.address,
                account: Some(record.id),
                backend: home.backend.clone(),
                is_switching: matches!(record.home, AccountHome::Switching(_)),
            }),
        }
        targets
    }
}

impl LocalTransport {
    /// Like [`Self::resolve`], but waits briefly while a recipient is in a migration cutover.
    pub(super) async fn resolve_after_switch(
        &self,
        job: &ClaimedDeliveryJob,
    ) -> Vec<Result<AddressTargets, DeliveryResult>> {
        let deadline = Instant::now() + SWITCH_WAIT_MAX;
        loop {
            let resolved = self.resolve(job).await;
            let is_switching = (resolved.iter().flatten())
                .any(|found| found.external.iter().any(|to| to.is_switching));
            if !is_switching || Instant::now() >= deadline {
                return resolved;
            }
            sleep(SWITCH_POLL_INTERVAL).await;
        }
    }

    /// Resolves each recipient to its accounts, or to a delivery result if resolution fails.
    pub(super) async fn resolve(
        &self,
        job: &ClaimedDeliveryJob,
    ) -> Vec<Result<AddressTargets, DeliveryResult>> {
        let envelope = &job.envelope;
        // Inbound mail for a local account was never checked for forwarding, and forwarding it
        // could authenticate a spoofed author. The check runs when the sender resends the message.
        let is_unchecked = envelope.origin.transmission_key().is_some()
            || matches!(envelope.origin, QueuedMessageOrigin::LocalRedirect(_));
        let is_strangers = is_unchecked && envelope.account.is_none();
        let may_go_on = self.forwarder.is_some() && !is_strangers;
        // Scripts treat an SRS address as local, so it would bypass the rules for remote targets.
        let follows_srs = match envelope.origin {
            QueuedMessageOrigin::LocalRedirect(_) => false,
            QueuedMessageOrigin::Automatic => envelope.reverse_path == ReversePath::Null,
            _ => true,
        };
        let is_dsn = matches!(envelope.origin, QueuedMessageOrigin::Dsn);
        let is_program = envelope.account.is_some_and(is_program_account);
        let mut found = Vec::with_capacity(job.recipients.len());
        for (_, recipient) in &job.recipients {
            let is_system_dsn = is_dsn && (is_program || is_system_user(&recipient.address.local));
            let address = &recipient.address;
            let resolve = |directory| async move {
                match &recipient.target {
                    Some(LocalTarget { account, filing: Some(filing) }) => {
                        // Boxed, because most deliveries never need this large future.
                        Box::pin(self.resolve_filing(directory, envelope, *account, filing)).await
                    }
                    Some(target) => resolve_account(directory, address, target.account).await,
                    None => {
                        self.resolve_one(directory, address, may_go_on, follows_srs, is_system_dsn)
                            .await
                    }
                }
            };
            found.push(match resolve(&*self.directory).await {
                Err(DeliveryResult::Refused(_)) => resolve(&*self.leader_directory).await,
                resolved => resolved,
            });
        }
        found
    }

    async fn resolve_one(
        &self,
        directory: &dyn AccountDirectory,
        address: &Address,
        may_go_on: bool,
        follows_srs: bool,
        is_system_dsn: bool,
    ) -> Result<AddressTargets, DeliveryResult> {
        if let Some(onward) = self.forwarder.as_ref().filter(|_| follows_srs) {
            let sender = onward.srs.original_sender(address, Timestamp::now()).await;
            if let Some(sender) = sender.map_err(|error| store_error_result(&error))? {
                return Ok(AddressTargets { elsewhere: vec![sender], ..AddressTargets::default() });
            }
        }
        let deferral = Box::pin(recipient_deferral(directory, Some(address))).await;
        if let Some(reason) = deferral.map_err(|error| store_error_result(&error))? {
            return Err(deferred_result("4.3.0", reason));
        }
        let mut resolution = directory.resolve(address).await;
        if let (Some(backends), Ok(found), true) = (&self.backends, &resolution, is_system_dsn) {
            resolution = Ok(backends.verify(found.clone()).await.resolution);
        }
        // A bounce holds the only copy of a message from cron, whose sender has no mailbox.
        if is_system_dsn && matches!(resolution, Ok(RecipientResolution::NoSuchUser)) {
            let postmaster = || Address::parse(&format!("postmaster@{}", address.domain)).ok();
            if let Some(reader) = self.system_mail_to.clone().or_else(postmaster) {
                resolution = resolve_system_mail_reader(directory, &reader).await;
            }
        }
        // The only local address that resolves as a remote one is a postmaster without a recipient.
        if let Ok(RecipientResolution::Local { accounts, elsewhere, external }) = &resolution
            && let ([], [only], []) = (&accounts[..], &elsewhere[..], &external[..])
            && only.local.as_str() == "postmaster"
            && (directory.has_domain(&only.domain).await)
                .map_err(|error| store_error_result(&error))?
        {
            return Err(DeliveryResult::Deferred(DeliveryDiagnostic::vacant_postmaster(only)));
        }
        match resolution {
            Ok(RecipientResolution::Local { accounts, elsewhere, external })
                if elsewhere.is_empty() || may_go_on =>
            {
                Ok(AddressTargets { accounts, elsewhere, external, filed: None })
            }
            Ok(RecipientResolution::Local { .. } | RecipientResolution::NotLocal) => {
                // RFC 3463 §3.3: moved, and the new address cannot be reached from here.
                Err(refused_result("5.1.6", "the address now resolves to a remote recipient"))
            }
            Ok(RecipientResolution::NoSuchUser) => Err(unknown_address(directory, address).await),
            Ok(RecipientResolution::TooManyTargets) => Err(refused_result(
                "5.2.4",
                "the address expands to too many recipients for one message",
            )),
            Err(error) => Err(store_error_result(&error)),
        }
    }
}

/// Resolves a copy that was queued for `account` at `address`.
async fn resolve_account(
    directory: &dyn AccountDirectory,
    address: &Address,
    account: AccountId,
) -> Result<AddressTargets, DeliveryResult> {
    // Usually the address still leads to the account, and then also yields the subaddress.
    let resolution = directory.resolve(address).await;
    if let RecipientResolution::Local { mut accounts, mut external, .. } =
        resolution.map_err(|error| store_error_result(&error))?
    {
        accounts.retain(|to| to.account == account);
        external.retain(|to| to.account == Some(account));
        if accounts.len() + external.len() == 1 {
            return Ok(AddressTargets { accounts, external, ..AddressTargets::default() });
        }
    }
    let record = account_record(directory, account).await?;
    // An account's own name may contain the separator.
    let delimiters = directory.recipient_delimiters().await;
    let splits = delimiters.map_err(|error| store_error_result(&error))?.splits(address);
    let own = splits.iter().find(|(user, _)| user.local == record.address.local);
    // A copy is queued with `+` if the site has no delimiter, or if the directory was unavailable.
    let with_plus = RecipientDelimiters::default().splits(address).pop().map(|(_, name)| name);
    let subaddress =
        (own.map(|split| split.1).or(with_plus)).or(splits.first().map(|split| split.1));
    let subaddress = subaddress.filter(|_| address.local != record.address.local);
    let mailbox = subaddress.and_then(|name| MailboxName::parse(name).ok());
    let mailbox = mailbox.filter(|name| !name.has_wildcards());
    Ok(AddressTargets::of_account(record, mailbox))
}

/// Looks up an account. A removed account is a permanent failure, unless it was restored.
pub(super) async fn account_record(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<AccountRecord, DeliveryResult> {
    match current_account(directory, account).await {
        Ok(Some(record)) => Ok(*record),
        Ok(None) => Err(no_such_user()),
        Err(error) => Err(store_error_result(&error)),
    }
}

/// Refuses an address that does not exist, unless `mailrook apply` or a recovery may add it.
async fn unknown_address(directory: &dyn AccountDirectory, address: &Address) -> DeliveryResult {
    match unfinished_domains(directory).await {
        Ok(domains) if domains.contains(&address.domain) => {
            deferred_result("4.3.0", "this domain is still being set up")
        }
        Ok(_) => match unknown_recipient_deferral(directory).await {
            Ok(Some(reason)) => deferred_result("4.3.0", reason),
            Ok(None) => no_such_user(),
            Err(error) => store_error_result(&error),
        },
        Err(error) => store_error_result(&error),
    }
}

fn no_such_user() -> DeliveryResult {
    refused_result("5.1.1", "no such user here")
}
