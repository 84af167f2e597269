//! Keeps accounts that share folders together in a cutover: sharing does not work across servers.
//!
//! Each pass stores the account's colleagues, so a request is checked without a login. A *group* is a
//! set of accounts at back ends that shares connect. An account that has left, is leaving, or has the
//! exception `sharing` is in no group.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_migrate_sync::{Exceptions, SyncReport};
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, Address};
use serde::{Deserialize, Serialize};

use crate::{
    MigrationService,
    commands::CONCURRENCY,
    record::{Migration, Phase, Request},
};

/// Maximum number of accounts that a refusal names.
const NAMES_MAX: usize = 8;

/// Shares of an account, as of its last pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sharing {
    /// Owners of the folders that the user sees, and the user's guests.
    pub colleagues: BTreeSet<AccountId>,
    /// True if a folder is shared with `anyone`.
    pub with_anyone: bool,
}

/// Progress of the check that lets no member of a group switch before all have been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GroupCheck {
    /// A cutover must stop after verifying the account.
    Due,
    /// The account waits for the others, without a job.
    Verified,
    /// The whole group is ready, or the account is in none.
    Passed,
    /// The cutover must be aborted for this reason.
    Failed(String),
}

impl MigrationService {
    /// Lists the accounts that may be in a group.
    pub(crate) async fn linked_accounts(&self) -> Result<BTreeSet<AccountId>, StoreError> {
        let mut linked = BTreeSet::new();
        for (id, sharing) in self.table.all_sharing().await? {
            linked.insert(id);
            linked.extend(sharing.colleagues);
        }
        Ok(linked)
    }

    /// Stores the shares that a pass has found.
    pub(crate) async fn record_sharing(
        &self,
        account: AccountId,
        report: &SyncReport,
    ) -> Result<(), StoreError> {
        let users = Vec::from_iter(report.colleagues.iter().cloned());
        let sharing = Sharing {
            colleagues: self.by_id(users).await?.into_keys().collect(),
            with_anyone: report.shares_with_anyone,
        };
        self.table.put_sharing(account, sharing).await
    }

    /// Returns a refusal for each account whose group a cutover of `users` would split.
    pub(crate) async fn held_back(
        &self,
        users: &[Address],
    ) -> Result<BTreeMap<AccountId, String>, StoreError> {
        let (shares, mut refusals) = (self.table.all_sharing().await?, BTreeMap::new());
        if shares.is_empty() {
            return Ok(refusals);
        }
        let selected = self.by_id(users.to_vec()).await?;
        let mut records = self.table.all().await?;
        // A selected account is a member even if its cutover is pending.
        for record in &mut records {
            if record.phase == Phase::Following && selected.contains_key(&record.account) {
                record.request = None;
            }
        }
        let records = BTreeMap::from_iter(records.into_iter().map(|it| (it.account, it)));
        let exceptions = self.table.all_exceptions().await?;
        let mut links = link_accounts(&shares, &selected, &records);
        for first in selected.keys() {
            let (mut group, mut pending) = (BTreeMap::new(), vec![*first]);
            while let Some(id) = pending.pop() {
                if let Some(colleagues) = links.remove(&id)
                    && !exceptions.get(&id).is_some_and(Exceptions::accepts_separation)
                    && let Some(user) = self.staying(id, records.get(&id)).await?
                {
                    group.insert(id, user);
                    pending.extend(colleagues);
                }
            }
            if let Some(why) = group_objection(&group, &selected, &records) {
                refusals.extend(group.into_keys().map(|id| (id, why.clone())));
            }
        }
        Ok(refusals)
    }

    /// Returns the reason to abort a cutover whose own pass has found colleagues beyond `checked`.
    pub(crate) async fn new_separation(
        &self,
        account: AccountId,
        checked: &Sharing,
    ) -> Result<Option<String>, StoreError> {
        let new = &self.table.sharing(account).await?.colleagues - &checked.colleagues;
        if new.is_empty() || self.table.exceptions(account).await?.accepts_separation() {
            return Ok(None);
        }
        let mut left = Vec::new();
        for id in new {
            if !self.table.exceptions(id).await?.accepts_separation() {
                let record = self.table.get(id).await?;
                left.extend(self.staying(id, record.as_ref()).await?);
            }
        }
        Ok((!left.is_empty()).then(|| left_behind(&left)))
    }

    /// Returns the address of an account that is at a back end, and has no cutover pending.
    async fn staying(
        &self,
        id: AccountId,
        record: Option<&Migration>,
    ) -> Result<Option<Address>, StoreError> {
        if let Some(record) = record.filter(|record| !record.has_ended()) {
            let is_leaving = matches!(record.request, Some(Request::Cutover { .. }));
            return Ok((!is_leaving && !record.phase.lives_here()).then(|| record.user.clone()));
        }
        let account = self.directory.account_by_id(id).await?;
        Ok(account.filter(|it| !it.home.is_here()).map(|it| it.address))
    }

    /// Looks accounts up, and omits unknown addresses.
    async fn by_id(&self, users: Vec<Address>) -> Result<BTreeMap<AccountId, Address>, StoreError> {
        let find = |user: Address| async move { self.directory.account_by_address(&user).await };
        let found = stream::iter(users).map(find).buffered(CONCURRENCY);
        let found: Vec<_> = found.try_collect().await?;
        Ok(found.into_iter().flatten().map(|it| (it.id, it.address)).collect())
    }
}

/// Links colleagues in both directions. A selected account that has not been copied is assumed to see
/// the folders that its domain shares with `anyone`.
fn link_accounts(
    shares: &BTreeMap<AccountId, Sharing>,
    selected: &BTreeMap<AccountId, Address>,
    records: &BTreeMap<AccountId, Migration>,
) -> BTreeMap<AccountId, Vec<AccountId>> {
    let mut uncopied = selected.clone();
    uncopied.retain(|id, _| records.get(id).is_none_or(|it| it.phase != Phase::Following));
    let mut links: BTreeMap<AccountId, Vec<AccountId>> = BTreeMap::new();
    for (id, sharing) in shares {
        let mut colleagues = sharing.colleagues.clone();
        if let Some(owner) = records.get(id).filter(|_| sharing.with_anyone) {
            let guests = uncopied.iter().filter(|(_, user)| user.domain == owner.user.domain);
            colleagues.extend(guests.map(|(guest, _)| *guest));
        }
        for colleague in colleagues {
            links.entry(*id).or_default().push(colleague);
            links.entry(colleague).or_default().push(*id);
        }
    }
    links
}

/// Returns the reason to refuse a group. It applies to an unready member too, which would move alone
/// if its retry succeeded.
fn group_objection(
    group: &BTreeMap<AccountId, Address>,
    selected: &BTreeMap<AccountId, Address>,
    records: &BTreeMap<AccountId, Migration>,
) -> Option<String> {
    if group.len() < 2 {
        return None;
    }
    let is_ready =
        |it: &Migration| it.phase == Phase::Following && it.error.is_none() && it.failed == 0;
    let mut left = Vec::new();
    for (id, user) in group {
        if !records.get(id).is_some_and(is_ready) {
            let cause = records.get(id).and_then(Migration::problem);
            let cause = cause.map(|why| format!(" ({why})")).unwrap_or_default();
            return Some(format!(
                "accounts that share folders move together, and {user} is not ready{cause}; run \
                 `mailrook migrate start {user}`, or detach an account with `mailrook migrate start \
                 ADDRESS --accept sharing`"
            ));
        }
        if !selected.contains_key(id) {
            left.push(user.clone());
        }
    }
    (!left.is_empty()).then(|| left_behind(&left))
}

fn left_behind(users: &[Address]) -> String {
    let mut names =
        Vec::from_iter(users.iter().take(NAMES_MAX).map(ToString::to_string)).join(", ");
    if users.len() > NAMES_MAX {
        names += &format!(" and {} more", users.len() - NAMES_MAX);
    }
    format!(
        "accounts that share folders move together; add {names} to the cutover, or detach an account \
         with `mailrook migrate start ADDRESS --accept sharing`"
    )
}
