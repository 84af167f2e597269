//! Locking an intruder out of an account.
//!
//! The account is disabled while its credentials are replaced, so that the intruder cannot add a
//! new one in the meantime. An interrupted lockout therefore leaves the account disabled, never
//! open to the intruder. So does the lockout of a synced account, whose password only LDAP can change.

use mailrook_admin_api::{
    AccountLockout, AdminReply, AdminRequest, CHANGED_MAX, DeliveryState, FIRST_PASSWORD, Pages,
    QueueFilter, Secret, UnreachedShard,
};
use mailrook_auth::{
    REVOCATION_DELAY_MAX, has_second_factor, hash_password, turn_off_second_factor,
};
use mailrook_net::SessionEndMessage;
use mailrook_store_api::meta::{Credential, MetaCommand};
use mailrook_types::Address;

use crate::{
    operator::Operator,
    request_handler::{AdminError, AdminResult, RequestHandler, account_info},
};

impl RequestHandler {
    pub(super) async fn lock_out(
        &self,
        by: Operator<'_>,
        address: &Address,
        password: &Secret,
    ) -> AdminResult {
        let record = self.known_account(address).await?;
        let address = &record.address;
        // Use a new salt, since no other password is kept.
        let hashed =
            hash_password(&self.hashing, None, FIRST_PASSWORD, Vec::new(), password.reveal());
        let credential = hashed.await?;
        let sessions = self.end_sessions_of(address.clone(), SessionEndMessage::default()).await?;
        self.disable_account(by, address).await?;
        let mut lockout = AccountLockout {
            account: account_info(&record),
            password_randomized: false,
            removed_passwords: Vec::new(),
            second_factor_removed: false,
            revoked_tokens: Vec::new(),
            sessions,
            held_jobs: 0,
            sending_jobs: 0,
            shares: Vec::new(),
            turned_off: Vec::new(),
            failures: Vec::new(),
        };
        // Wait for in-flight requests to finish, and for sessions that logged in again immediately
        // to close.
        tokio::time::sleep(REVOCATION_DELAY_MAX).await;
        let interrupted = |error: AdminError| {
            AdminError::Unavailable(format!(
                "{address} is disabled, but not all of its credentials were replaced; retry the \
                 command, then run `mailrook account enable {address}`: {error}"
            ))
        };
        let replaced = self.replace_credentials(address, credential, &mut lockout);
        replaced.await.map_err(interrupted)?;
        if by.has_site_role
            && let Err(error) = self.forget_password_setters(record.id).await
        {
            lockout.failures.push(format!("a promotion may still be refused: {error}"));
        }
        // The new password is now in effect, so the caller must get the result even if later steps
        // fail.
        let reopens = record.enabled && record.ldap_id().is_none();
        if reopens && let Err(error) = self.enable_account(by, address).await {
            lockout.failures.push(format!("the account may still be disabled: {error}"));
        } else {
            lockout.account.enabled = reopens;
        }
        // A forwarding rule would keep sending the user's mail to the intruder.
        if let Err(error) = self.stop_sieve(record.id, &mut lockout.turned_off).await {
            let failure = format!("forwarding or a Sieve script may still be active: {error}");
            lockout.failures.push(failure);
        }
        if let Err(error) = self.hold_queued_mail(by, address, &mut lockout).await {
            lockout.failures.push(format!("queued mail may not be held: {error}"));
        }
        match self.shares(address, None).await {
            Ok(shares) => lockout.shares = shares,
            Err(error) => {
                lockout.failures.push(format!("shared mailboxes are not listed: {error}"))
            }
        }
        let lockout = Box::new(lockout);
        Ok(AdminReply::Lockout { lockout })
    }

    async fn replace_credentials(
        &self,
        address: &Address,
        credential: Credential,
        lockout: &mut AccountLockout,
    ) -> Result<(), AdminError> {
        let mut record = self.known_account(address).await?;
        lockout.revoked_tokens = self.revoke_tokens(record.id, false).await?;
        if has_second_factor(&*self.directory, record.id).await? {
            turn_off_second_factor(&*self.directory, address).await?;
            lockout.second_factor_removed = true;
            // The second factor had restricted the passwords' scopes.
            record = self.known_account(address).await?;
        }
        for name in record.credentials.iter().map(|known| &known.name) {
            if name != FIRST_PASSWORD {
                let command =
                    MetaCommand::RemoveCredential { address: address.clone(), name: name.clone() };
                self.change(command).await?;
                lockout.removed_passwords.push(name.clone());
            }
        }
        // The new password grants no more access than an old one did. An account with only tokens
        // or app passwords gets no password.
        let passwords = || record.credentials.iter();
        let model = passwords()
            .find(|known| known.scopes.is_empty())
            .or_else(|| passwords().find(|known| known.name == FIRST_PASSWORD));
        if let Some(model) = model.filter(|_| record.ldap_id().is_none()) {
            let credential = Credential { scopes: model.scopes.clone(), ..credential };
            let address = address.clone();
            self.change(MetaCommand::PutCredential { address, credential }).await?;
        }
        lockout.account = account_info(&*self.known_account(address).await?);
        Ok(())
    }

    async fn hold_queued_mail(
        &self,
        by: Operator<'_>,
        address: &Address,
        lockout: &mut AccountLockout,
    ) -> Result<(), AdminError> {
        let filter = QueueFilter { user: Some(address.clone()), ..QueueFilter::default() };
        let mut unreached: Vec<UnreachedShard> = Vec::new();
        let mut pages = Pages::new(AdminRequest::queue_list(filter, None, None));
        while let Some(request) = pages.request() {
            let reply = self.handle_queue(request.clone()).await?;
            let page = pages.accept(reply)?;
            unreached.extend(page.unreached);
            for jobs in page.queued.chunks(CHANGED_MAX) {
                let count = |state| jobs.iter().filter(|job| job.state == state).count() as u64;
                let ids = Vec::from_iter(jobs.iter().map(|job| job.id));
                let held = self.hold_submitted(by, &address.domain, &ids).await;
                // A job whose hold the site takes over is both changed and already held.
                let held_jobs = u64::from(held.counts.removed) + count(DeliveryState::Held);
                lockout.held_jobs += held_jobs.min(ids.len() as u64);
                lockout.sending_jobs += count(DeliveryState::Sending);
                unreached.extend(held.unreached);
            }
        }
        match unreached.pop() {
            Some(shard) => Err(AdminError::Unavailable(shard.why)),
            None => Ok(()),
        }
    }
}
