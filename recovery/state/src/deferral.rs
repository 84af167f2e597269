//! Reasons to defer mail and logins while a recovery is outstanding.
//!
//! A rejection would lose the mail for good (RFC 5321 §4.2.1), and a client that logs in to an empty
//! account discards its cache.

use std::time::Duration;

use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::{Address, Timestamp};
use tokio::time::{Instant, sleep};

use crate::{
    Permissions, RepositoryCheck, SiteState,
    site_state::CHECK_TIMEOUT,
    staged_accounts::{is_staged, users},
};

/// Time for which a session waits for the search of a new cluster's repository, which usually takes
/// less than a second.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(5);

const CHECK_POLL_INTERVAL: Duration = Duration::from_millis(20);

const RECOVERING: &str = "this server is being recovered";
const STARTING: &str = "this server has just started, and is checking its backup";
const CHECKING: &str = "this new server is looking for an earlier site in its backup repository";

/// Returns the reason to defer all mail and logins, if there is one.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn site_deferral(
    directory: &dyn AccountDirectory,
) -> Result<Option<&'static str>, StoreError> {
    Ok(reason_for_site(&checked_state(directory).await?))
}

/// Returns the reason to defer mail for `address`, whatever that resolves to now.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn recipient_deferral(
    directory: &dyn AccountDirectory,
    address: Option<&Address>,
) -> Result<Option<&'static str>, StoreError> {
    let state = checked_state(directory).await?;
    if let Some(address) = address
        && Box::pin(is_staged(directory, &state, address)).await?
    {
        return Ok(Some("this account is being restored"));
    }
    if let (Some(address), None) = (address, reason_for_site(&state))
        && let Some(reason) = reason_for_unknown(directory, &state).await?
        && Box::pin(is_for_catch_all(directory, address)).await?
    {
        return Ok(Some(reason));
    }
    Ok(reason_for_site(&state))
}

/// Returns the reason why an unknown recipient or domain may exist after all.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn unknown_recipient_deferral(
    directory: &dyn AccountDirectory,
) -> Result<Option<&'static str>, StoreError> {
    reason_for_unknown(directory, &SiteState::read(directory).await?).await
}

async fn reason_for_unknown(
    directory: &dyn AccountDirectory,
    state: &SiteState,
) -> Result<Option<&'static str>, StoreError> {
    let reason = if state.is_unchecked() { STARTING } else { RECOVERING };
    Ok((!Permissions::with_state(directory, state).await?.reject).then_some(reason))
}

/// True if the mail for `address` goes to its domain's catch-all, who may be another person.
async fn is_for_catch_all(
    directory: &dyn AccountDirectory,
    address: &Address,
) -> Result<bool, StoreError> {
    let domain = directory.canonical_domain(&address.domain).await?;
    if directory.domain_record(&domain).await?.is_none_or(|domain| domain.catch_all.is_none()) {
        return Ok(false);
    }
    let alias = directory.traversed_aliases(address).await?.first().map(Address::to_lowercase);
    for user in users(directory, address).await? {
        if matches!(user.local.as_str(), "postmaster" | "abuse")
            || alias.as_ref() == Some(&user)
            || directory.account_by_address(&user).await?.is_some()
        {
            return Ok(false);
        }
    }
    Ok(true)
}

fn reason_for_site(state: &SiteState) -> Option<&'static str> {
    match state.check.as_ref()?.1 {
        RepositoryCheck::Pending(since) if age(since) < CHECK_TIMEOUT => Some(CHECKING),
        RepositoryCheck::AwaitsRecovery => Some("this server is waiting to be recovered"),
        _ => None,
    }
}

/// Reads the state, after a short wait if the search of the repository has just begun.
async fn checked_state(directory: &dyn AccountDirectory) -> Result<SiteState, StoreError> {
    let started = Instant::now();
    loop {
        let state = SiteState::read(directory).await?;
        match state.check {
            Some((_, RepositoryCheck::Pending(since)))
                if age(since).max(started.elapsed()) < CHECK_WAIT_MAX => {}
            _ => return Ok(state),
        }
        sleep(CHECK_POLL_INTERVAL).await;
    }
}

fn age(time: Timestamp) -> Duration {
    Timestamp::now().distance(time)
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::meta::{MetaCommand, NewAccount};
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::ShardId;

    use super::*;
    use crate::{AbandonedHistory, Fork, defer_while_staged, prune_staged};

    async fn set_check(store: &MemoryCluster, check: RepositoryCheck) {
        let set = |state: &mut SiteState| state.check = Some(("/backup".to_owned(), check));
        SiteState::update(store, set).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn unreadable_repository_defers_only_for_a_while() {
        let (store, now, long_ago) = (MemoryCluster::new(), Timestamp::now(), Timestamp(1));
        for (check, defers) in [
            (RepositoryCheck::Pending(now), true),
            (RepositoryCheck::Pending(long_ago), false),
            (RepositoryCheck::AwaitsRecovery, true),
            (RepositoryCheck::Occupied, false),
        ] {
            set_check(&store, check).await;
            let reason = recipient_deferral(&store, None).await.unwrap();
            assert_eq!(reason.is_some(), defers, "{check:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn quick_search_of_an_empty_repository_defers_nothing() {
        let store = MemoryCluster::new();
        set_check(&store, RepositoryCheck::Pending(Timestamp::now())).await;
        let search = async {
            sleep(Duration::from_secs(1)).await;
            set_check(&store, RepositoryCheck::Vacant).await;
        };
        assert_eq!(tokio::join!(site_deferral(&store), search).0.unwrap(), None);
    }

    #[tokio::test]
    async fn only_a_forked_directory_defers_unknown_recipients() {
        let store = MemoryCluster::new();
        for (end_ms, shard) in [(1, ShardId(3)), (2, ShardId::META)] {
            let history = AbandonedHistory { end_ms, forks: [(shard, Vec::new())].into() };
            Fork::Backup(history).record(&store).await.unwrap();
            let reason = unknown_recipient_deferral(&store).await.unwrap();
            assert_eq!(reason.is_some(), shard == ShardId::META);
        }
    }

    #[tokio::test]
    async fn start_defers_unknown_recipients_for_two_minutes_at_most() {
        let store = MemoryCluster::new();
        for (seconds_ago, reason) in [(0, Some(STARTING)), (100, Some(STARTING)), (121, None)] {
            let since = Some(Timestamp(Timestamp::now().0 - seconds_ago * 1000));
            SiteState::update(&store, |state| state.unchecked_since = since).await.unwrap();
            assert_eq!(unknown_recipient_deferral(&store).await.unwrap(), reason);
            assert_eq!(site_deferral(&store).await.unwrap(), None);
        }
    }

    #[tokio::test]
    async fn catch_all_gets_no_mail_while_accounts_may_be_missing() {
        let store = MemoryCluster::new();
        let at = |local: &str| Address::parse(&format!("{local}@a.test")).unwrap();
        let new = NewAccount {
            address: at("ann"),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        store.command(MetaCommand::AddDomain(at("x").domain)).await.unwrap();
        store.command(MetaCommand::AddAccount(new)).await.unwrap();
        let catch_all =
            MetaCommand::SetCatchAll { domain: at("x").domain, target: Some(at("ann")) };
        store.command(catch_all).await.unwrap();
        let is_deferred = async |local: &str| {
            recipient_deferral(&store, Some(&at(local))).await.unwrap().is_some()
        };
        assert!(!is_deferred("bob").await);
        let history = AbandonedHistory { end_ms: 1, forks: [(ShardId::META, Vec::new())].into() };
        Fork::Backup(history).record(&store).await.unwrap();
        assert!(is_deferred("bob").await);
        assert!(!is_deferred("Ann+lists").await && !is_deferred("postmaster").await);
    }

    #[tokio::test]
    async fn real_address_is_deferred_until_its_account_is_published() {
        let store = MemoryCluster::new();
        let at = |local: &str| Address::parse(&format!("{local}@a.test")).unwrap();
        let new = NewAccount {
            address: at("restoring-7"),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        store.command(MetaCommand::AddDomain(at("x").domain)).await.unwrap();
        store.command(MetaCommand::AddAccount(new)).await.unwrap();
        defer_while_staged(&store, &at("Ann"), &at("restoring-7")).await.unwrap();
        prune_staged(&store).await.unwrap();
        let is_deferred = async |local: &str| {
            recipient_deferral(&store, Some(&at(local))).await.unwrap().is_some()
        };
        assert!(is_deferred("ann").await && is_deferred("ANN+lists").await);
        assert!(!is_deferred("bob").await);

        let publish = MetaCommand::RenameAccount { from: at("restoring-7"), to: at("ann") };
        store.command(publish).await.unwrap();
        assert!(!is_deferred("ann").await);
        prune_staged(&store).await.unwrap();
        assert_eq!(SiteState::read(&store).await.unwrap(), SiteState::default());
    }
}
