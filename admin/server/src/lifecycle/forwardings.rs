//! Users' forwardings that depend on other addresses.
//!
//! They are stored with the accounts and have no index, so a search reads every account.

use std::time::Duration;

use mailrook_rules::{AliasAccess, AliasRestrictions, AliasSender};
use mailrook_sieve_store::{Forwarding, SieveError};
use mailrook_store_api::meta::{AccountRecord, RecipientResolution};
use mailrook_types::{AccountId, Address, Domain};
use tokio::time::Instant;

use crate::{
    quota::{ShardTask, run_on_shards},
    request_handler::{AdminError, PAGE, RequestHandler},
};

/// Timeout for reading one account's forwarding: longer than a failover.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limit for finding forwardings before an alias domain is removed, well within the request's
/// deadline.
const RETARGET_SEARCH_TIME: Duration = Duration::from_secs(30);

/// Result of a search for forwardings.
#[derive(Default)]
pub(super) struct Forwardings {
    pub(super) found: Vec<(AccountRecord, Forwarding)>,
    /// Description of the first account that could not be read.
    pub(super) failure: Option<String>,
    /// Last account that was read, if the time ran out before the search was complete.
    pub(super) stopped_at: Option<Address>,
}

impl RequestHandler {
    /// Finds the forwardings with a target that `selects` accepts.
    pub(super) async fn find_forwardings(
        &self,
        within: Duration,
        selects: &(dyn Fn(&Address) -> bool + Sync),
    ) -> Result<Forwardings, AdminError> {
        let (mut all, deadline) = (Forwardings::default(), Instant::now() + within);
        let mut after = None;
        loop {
            let mut records = self.account_records(None, after.clone(), PAGE).await?;
            if records.is_empty() || Instant::now() >= deadline {
                all.stopped_at = after.filter(|_| !records.is_empty());
                return Ok(all);
            }
            after = records.last().map(|last| last.address.clone());
            records.retain(|record| record.home.is_here());
            let mut reads: Vec<ShardTask<'_, Option<Forwarding>>> = Vec::new();
            for record in &records {
                reads.push((record.shard, Box::pin(self.forwarding_of(record.id))));
            }
            let results = run_on_shards(reads, READ_TIMEOUT).await;
            for (record, result) in records.into_iter().zip(results) {
                match result {
                    Ok(Some(forwarding)) if forwarding.targets.iter().any(selects) => {
                        all.found.push((record, forwarding));
                    }
                    Ok(_) => {}
                    Err(error) => {
                        let user = record.address;
                        let text = || format!("cannot read the forwarding of {user}: {error}");
                        all.failure.get_or_insert_with(text);
                    }
                }
            }
        }
    }

    /// Moves the forwarding targets in an alias domain to its primary domain. After the removal of
    /// the alias domain, that mail would leave the cluster. Returns notes for the administrator.
    pub(crate) async fn retarget_forwardings(
        &self,
        alias: &Domain,
    ) -> Result<Vec<String>, AdminError> {
        let primary = self.directory.canonical_domain(alias).await?;
        if primary == *alias {
            return Ok(Vec::new());
        }
        let is_in_alias = |target: &Address| target.domain == *alias;
        let search = self
            .find_forwardings(RETARGET_SEARCH_TIME, &is_in_alias)
            .await?;
        if let Some(failure) = search.failure {
            return Err(AdminError::Unavailable(format!(
                "{alias} was not removed: {failure}"
            )));
        }
        let mut notes = Vec::new();
        for (record, mut forwarding) in search.found {
            for target in &mut forwarding.targets {
                if target.domain == *alias {
                    target.domain = primary.clone();
                }
            }
            let user = record.address;
            match self.sieve.set_forwarding(record.id, forwarding, None).await {
                Ok(_) => notes.push(format!(
                    "the forwarding of {user} now points to {primary} instead of {alias}"
                )),
                Err(SieveError::InvalidSetting { reason, .. }) => {
                    return Err(AdminError::Refused(format!(
                        "{user} forwards to an address in {alias}, and {reason}: first run \
                         `mailrook account forward set` or `off` for that account"
                    )));
                }
                Err(error) => return Err(error.into()),
            }
        }
        notes.extend(search.stopped_at.as_ref().map(unchecked_after));
        Ok(notes)
    }

    /// Refuses a forwarding target that is an alias to which the account may not send mail.
    pub(crate) async fn check_may_forward(
        &self,
        record: &AccountRecord,
        targets: &[Address],
    ) -> Result<(), AdminError> {
        let restrictions = AliasRestrictions::default();
        let user = &record.address;
        for target in targets {
            let access =
                restrictions.check(&*self.directory, target, AliasSender::User(record.id, user));
            if let AliasAccess::Denied(alias) = access.await? {
                return Err(AdminError::Refused(format!(
                    "{user} may not send mail to {alias}, so it cannot forward there; see `mailrook \
                     alias senders {alias}`"
                )));
            }
        }
        Ok(())
    }

    /// Refuses a forwarding target whose account keeps no copy and forwards back to the source.
    pub(super) async fn check_no_loop(
        &self,
        record: &AccountRecord,
        targets: &[Address],
    ) -> Result<(), AdminError> {
        for target in targets {
            let [other] = self.accounts_behind(target).await?[..] else {
                continue;
            };
            let forwarding = self.forwarding_of(other).await?;
            let Some(forwarding) = forwarding.filter(|forwarding| !forwarding.keep_copy) else {
                continue;
            };
            if let [back] = &forwarding.targets[..]
                && self.accounts_behind(back).await? == [record.id]
            {
                return Err(AdminError::Refused(format!(
                    "{target} forwards its mail back to {back}: change that forwarding first"
                )));
            }
        }
        Ok(())
    }

    async fn accounts_behind(&self, address: &Address) -> Result<Vec<AccountId>, AdminError> {
        Ok(match self.directory.resolve(address).await? {
            RecipientResolution::Local { accounts, .. } => {
                accounts.into_iter().map(|to| to.account).collect()
            }
            _ => Vec::new(),
        })
    }

    /// Reads an account's forwarding; `None` if the account has just been removed.
    async fn forwarding_of(&self, account: AccountId) -> Result<Option<Forwarding>, AdminError> {
        match self.sieve.list(account).await {
            Ok(sieve) => Ok(Some(sieve.forwarding)),
            Err(SieveError::NoSuchAccount) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Describes which accounts were left unchecked by a search that timed out.
pub(super) fn unchecked_after(last: &Address) -> String {
    format!(
        "the forwarding of the accounts after {last} was not checked, because the search timed out"
    )
}
