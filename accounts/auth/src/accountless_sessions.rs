//! Revocation of proxied sessions whose user has no account and is hosted on the domain's external
//! back end.
//!
//! Such a session ends when the revocation log names an account with the user's address, or when
//! the domain is suspended or its back end changes, which appears as a gap in the revocation log.

use std::collections::{BTreeSet, HashMap};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_directory::domain_controls::is_suspended;
use mailrook_net::{SessionEndMessage, SessionEntry, SessionRegistry};
use mailrook_store_api::{AccountDirectory, StoreError, meta::LoginTarget};
use mailrook_types::AccountId;

use crate::{REVOKED_SESSION_TIMEOUT, directory_reads::READ_AHEAD};

/// Terminates the sessions invalidated by changes to `accounts`; `None` checks all sessions.
pub(crate) async fn end_outdated(
    accounts: Option<Vec<AccountId>>,
    directory: &dyn AccountDirectory,
    registry: &SessionRegistry,
) -> Result<(), StoreError> {
    if accounts.as_ref().is_some_and(Vec::is_empty) {
        return Ok(());
    }
    let sessions = registry.list_page(None, usize::MAX, is_accountless);
    let mut users: BTreeSet<String> = sessions.into_iter().filter_map(|of| of.user).collect();
    if users.is_empty() {
        return Ok(());
    }
    if let Some(accounts) = accounts {
        let reads = stream::iter(accounts)
            .map(|account| async move { directory.account_by_id(account).await })
            .buffer_unordered(READ_AHEAD);
        let records: Vec<_> = reads.try_collect().await?;
        let records = records.into_iter().flatten();
        let named = records.map(|record| record.address.to_lowercase().to_string());
        users = named.filter(|name| users.contains(name)).collect();
    }
    let reads = stream::iter(users)
        .map(|user| async move {
            let backend = match directory.login_target(&user).await? {
                LoginTarget::Backend { address, backend } => {
                    let is_allowed = !is_suspended(directory, &address.domain).await?;
                    is_allowed.then_some(backend)
                }
                LoginTarget::Account(_) | LoginTarget::Unknown => None,
            };
            Ok::<_, StoreError>((user, backend))
        })
        .buffer_unordered(READ_AHEAD);
    let backends: HashMap<String, Option<String>> = reads.try_collect().await?;
    let is_outdated = |session: &SessionEntry| {
        let now = session.user.as_ref().and_then(|user| backends.get(user));
        is_accountless(session) && now.is_some_and(|now| *now != session.backend)
    };
    let message = SessionEndMessage::parse("your account has moved, log in again");
    let message = message.unwrap_or_default();
    for session in registry.end_sessions_within(REVOKED_SESSION_TIMEOUT, &message, is_outdated) {
        let user = session.user.as_deref().unwrap_or("-");
        tracing::info!(session = %session.id, user, "session ended: the user's mail has moved to another server");
    }
    Ok(())
}

fn is_accountless(session: &SessionEntry) -> bool {
    session.account.is_none() && session.backend.is_some()
}
