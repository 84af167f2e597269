//! Handlers that set, lift and list legal holds.
//!
//! The directory has the records, and refuses the changes that would evade them. Each shard keeps
//! mail according to the retention that it was last given.

use std::time::Duration;

use futures::future::try_join_all;
use mailrook_admin_api::{
    AdminReply, LegalHoldInfo, LegalHoldOutcome, LegalHoldReply, LegalHoldRequest, LegalHoldScope,
};
use mailrook_directory::sweep::visit_accounts;
use mailrook_limits::retention::{LegalHold, apply_retention};
use mailrook_shared_state::policies;
use mailrook_sharing::delegation::address_of;
use mailrook_store_api::{
    DirectoryCalls,
    meta::{AccountRecord, MetaRefusal, PolicyKey, PolicyKind, PolicySubject, meta_list},
};
use mailrook_types::AccountId;

use crate::{
    quota::PAGE_ACCOUNTS,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Timeout for one account. It is below the store's own, so that a silent shard is given up early.
const ACCOUNT_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum number of accounts that an error names.
const NAMED_MAX: usize = 10;

impl RequestHandler {
    pub(super) async fn handle_legal_hold(&self, request: LegalHoldRequest) -> AdminResult {
        let reply = match request {
            LegalHoldRequest::Set { scope, reason } => {
                LegalHoldReply::Outcome(self.set_legal_hold(scope, reason).await?)
            }
            LegalHoldRequest::Lift { scope } => {
                LegalHoldReply::Outcome(self.lift_legal_hold(scope).await?)
            }
            LegalHoldRequest::List => LegalHoldReply::Holds(self.list_legal_holds().await?),
        };
        Ok(AdminReply::LegalHold { legal_hold_reply: Box::new(reply) })
    }

    /// Puts a stored legal hold in force on all shards, and returns the number of its accounts.
    pub(crate) async fn enforce_legal_hold(
        &self,
        owner: &PolicySubject,
    ) -> Result<u64, AdminError> {
        self.update_shards(owner, "the legal hold is stored, but not yet in force for").await
    }

    async fn set_legal_hold(
        &self,
        scope: LegalHoldScope,
        reason: String,
    ) -> Result<LegalHoldOutcome, AdminError> {
        let (scope, key) = self.legal_hold_key(scope).await?;
        let stored = policies::get::<LegalHold>(&*self.directory, key.clone()).await?;
        let is_new = stored.is_none();
        // One lift ends the legal hold for every case, so the list must show them all.
        let reason = match stored.map(|stored| stored.value.reason) {
            Some(old) if old.split("; ").any(|of| of == reason) => String::new(),
            Some(old) if !old.is_empty() && !reason.is_empty() => format!("{old}; {reason}"),
            _ => reason,
        };
        if is_new {
            self.refuse_migrations(&key.owner).await?;
        }
        // A repetition without a reason keeps the stored one.
        let mut changed = false;
        if is_new || !reason.is_empty() {
            let change = policies::put(key.clone(), &LegalHold { reason });
            changed = policies::change(&*self.directory, vec![change]).await??.contains(&true);
        }
        let held_accounts = self.enforce_legal_hold(&key.owner).await?;
        Ok(LegalHoldOutcome { scope, changed, held_accounts })
    }

    async fn lift_legal_hold(&self, scope: LegalHoldScope) -> Result<LegalHoldOutcome, AdminError> {
        let (scope, key) = self.legal_hold_key(scope).await?;
        let change = policies::delete(key.clone());
        let changed = policies::change(&*self.directory, vec![change]).await??.contains(&true);
        let failure = "the legal hold is lifted, but still in force for";
        let held_accounts = self.update_shards(&key.owner, failure).await?;
        Ok(LegalHoldOutcome { scope, changed, held_accounts })
    }

    async fn list_legal_holds(&self) -> Result<Vec<LegalHoldInfo>, AdminError> {
        let mut holds = Vec::new();
        for stored in policies::list::<LegalHold>(&*self.directory, None).await? {
            let scope = match &stored.key.owner {
                PolicySubject::Domain(domain) => Some(LegalHoldScope::Domain(domain.clone())),
                owner => address_of(&*self.directory, owner).await?.map(LegalHoldScope::Account),
            };
            let (reason, modified) = (stored.value.reason, stored.modified.rfc3339());
            holds.extend(scope.map(|scope| LegalHoldInfo { scope, reason, modified }));
        }
        Ok(holds)
    }

    /// Returns a scope as the directory spells it, and the key of its record.
    async fn legal_hold_key(
        &self,
        scope: LegalHoldScope,
    ) -> Result<(LegalHoldScope, PolicyKey), AdminError> {
        let (scope, owner) = match scope {
            LegalHoldScope::Account(address) => {
                let address = self.directory.canonical_address(&address).await?;
                let record = *self.known_account(&address).await?;
                (LegalHoldScope::Account(record.address), PolicySubject::Account(record.id))
            }
            LegalHoldScope::Domain(domain) => {
                let record = self.directory.domain_record(&domain).await?;
                let record = record.ok_or(MetaRefusal::NoSuchDomain(domain))?;
                let primary = record.alias_of.unwrap_or(record.domain);
                (LegalHoldScope::Domain(primary.clone()), PolicySubject::Domain(primary))
            }
        };
        Ok((scope, PolicyKey::of(PolicyKind::LEGAL_HOLD, owner)))
    }

    async fn covered_accounts(
        &self,
        owner: &PolicySubject,
    ) -> Result<Vec<AccountRecord>, AdminError> {
        Ok(match owner {
            PolicySubject::Domain(domain) => {
                self.directory.list(meta_list::accounts(Some(domain.clone()))).all().await?
            }
            PolicySubject::Account(id) => {
                Vec::from_iter(self.directory.account_by_id(*id).await?.map(|record| *record))
            }
            PolicySubject::Site | PolicySubject::Alias(_) => Vec::new(),
        })
    }

    /// Refuses accounts that a rollback could still return to their back end. The directory does not
    /// know them after the cutover.
    async fn refuse_migrations(&self, owner: &PolicySubject) -> Result<(), AdminError> {
        let Some(migrations) = self.host.migrations() else {
            return Ok(());
        };
        let mut accounts = self.covered_accounts(owner).await?;
        accounts.retain(|record| record.home_epoch != 0);
        for page in accounts.chunks(PAGE_ACCOUNTS as usize) {
            let lookups = Vec::from_iter(page.iter().map(|of| migrations.is_migrating(of.id)));
            if let Some(at) = try_join_all(lookups).await?.into_iter().position(|is_open| is_open) {
                return Err(AdminError::Refused(format!(
                    "{} is being migrated: set the legal hold after `mailrook migrate finish`",
                    page[at].address
                )));
            }
        }
        Ok(())
    }

    /// Applies the retention of an owner's accounts, and counts those whose shards then enforce a legal
    /// hold. A failed account does not stop the others; the error begins with `failure`, and names it.
    async fn update_shards(&self, owner: &PolicySubject, failure: &str) -> Result<u64, AdminError> {
        let accounts = self.covered_accounts(owner).await?;
        let results =
            visit_accounts(&accounts, ACCOUNT_TIMEOUT, |of| self.update_shard(of.id)).await;
        let (mut held, mut failed, mut cause) = (0_u64, Vec::new(), None);
        for (record, result) in accounts.iter().zip(results) {
            match result {
                Ok(is_held) => held += u64::from(is_held),
                Err(error) => {
                    failed.push(record.address.to_string());
                    cause = Some(error);
                }
            }
        }
        let Some(cause) = cause else {
            return Ok(held);
        };
        let mut names = failed[..failed.len().min(NAMED_MAX)].join(", ");
        if failed.len() > NAMED_MAX {
            names += &format!(" and {} more", failed.len() - NAMED_MAX);
        }
        Err(AdminError::Unavailable(format!("{failure} {names} ({cause}); repeat the command")))
    }

    /// Applies an account's retention, and returns true if that has a legal hold.
    async fn update_shard(&self, account: AccountId) -> Result<bool, AdminError> {
        // Boxed, so that the waiting tasks of a large domain stay small.
        let state = Box::pin(apply_retention(&*self.directory, &*self.mailstore, account)).await?;
        Ok(state.is_some_and(|state| state.retention.has_legal_hold))
    }
}
