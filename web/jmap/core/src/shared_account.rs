//! Accounts of other users that appear in a user's session (RFC 8620 §1.6.2, §2).

use std::{collections::BTreeMap, sync::Arc};

use futures::future::{BoxFuture, FutureExt, ready};
use mailrook_types::{AccountId, Address};
use serde_json::Value;

use crate::{Id, MethodError};

/// Account that shares something with the user. Being listed grants no access: the methods check
/// the user's rights in each call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedAccount {
    /// JMAP account id.
    pub id: Id,
    /// Account id in the store.
    pub account: AccountId,
    /// Address of the owner.
    pub address: Address,
    /// True if the user can change nothing in the account.
    pub is_read_only: bool,
    /// Capabilities that apply to the account, each with its account-level properties.
    pub capabilities: Vec<(&'static str, Value)>,
}

/// State strings by data type.
pub type TypeStates = BTreeMap<&'static str, String>;

/// Source of the accounts that are shared with users.
pub trait SharedAccountSource: Send + Sync {
    /// Returns the accounts as this process last read them, without waiting; none on the first call
    /// for a user. Starts a refresh if they are stale.
    fn cached(&self, user: AccountId) -> Arc<[SharedAccount]>;

    /// Reads the accounts. If that fails, returns those last read, so that another user's
    /// unavailable account does not lock this user out.
    fn read(&self, user: AccountId) -> BoxFuture<'_, Arc<[SharedAccount]>>;

    /// Checks whether an account shares anything with the user now.
    ///
    /// # Errors
    /// `serverUnavailable` if the user's rights cannot be read.
    fn has_access(
        &self,
        user: AccountId,
        owner: AccountId,
    ) -> BoxFuture<'_, Result<bool, MethodError>>;

    /// Reads the states of an account as the user sees it; `None` if the user has no access.
    ///
    /// # Errors
    /// `serverUnavailable` if the user's rights cannot be read.
    fn states(
        &self,
        user: AccountId,
        owner: AccountId,
    ) -> BoxFuture<'_, Result<Option<TypeStates>, MethodError>>;
}

/// Source for a server on which nothing is shared.
#[derive(Clone, Copy, Debug)]
pub struct NoSharedAccounts;

impl SharedAccountSource for NoSharedAccounts {
    fn cached(&self, _: AccountId) -> Arc<[SharedAccount]> {
        Arc::default()
    }

    fn read(&self, _: AccountId) -> BoxFuture<'_, Arc<[SharedAccount]>> {
        ready(Arc::default()).boxed()
    }

    fn has_access(&self, _: AccountId, _: AccountId) -> BoxFuture<'_, Result<bool, MethodError>> {
        ready(Ok(false)).boxed()
    }

    fn states(
        &self,
        _: AccountId,
        _: AccountId,
    ) -> BoxFuture<'_, Result<Option<TypeStates>, MethodError>> {
        ready(Ok(None)).boxed()
    }
}
