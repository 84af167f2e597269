//! JMAP principals (RFC 9670): the people and groups that a user can look up and share with.
//!
//! A user can list and search the enabled accounts and the groups of their own domain, unless the
//! site has turned that off, and the accounts that share with them. Any other account is found only
//! by its complete address, as in IMAP's `SETACL`, or by an id that was derived from it.
//!
//! *Architecture Invariant:* this crate knows no sockets and no mail. It stores only the user's own
//! display name, and grants no access.

mod condition;
mod get;
mod id;
mod listing;
mod listing_cache;
mod principal;
mod query;
mod set;
mod share_notification;
mod view;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use mailrook_jmap::{
    Arguments, CallContext, Invocation, MethodError, MethodErrorType, Methods, SetArguments,
    SetError, SetResponse,
};
use mailrook_store_api::{AccountDirectory, Mailstore, StoreError};

pub use id::{
    ANYONE_PRINCIPAL_ID, account_number, account_principal_id, find_account, group_principal_id,
    is_group_id,
};
use listing_cache::ListingCache;

/// Capability of `Principal` and `ShareNotification`.
pub const PRINCIPALS_CAPABILITY: &str = "urn:ietf:params:jmap:principals";
/// Key in an account's capabilities that names the principal who owns the account.
pub const PRINCIPALS_OWNER_CAPABILITY: &str = "urn:ietf:params:jmap:principals:owner";

/// Methods of `Principal` and `ShareNotification`.
pub struct PrincipalMethods {
    directory: Arc<dyn AccountDirectory>,
    mailstore: Arc<dyn Mailstore>,
    listings: Arc<ListingCache>,
    is_lookup_enabled: Box<dyn Fn() -> bool + Send + Sync>,
}

impl PrincipalMethods {
    /// Creates the methods. Each call uses `is_lookup_enabled` to check whether users may list
    /// their domain.
    pub fn new(
        directory: Arc<dyn AccountDirectory>,
        mailstore: Arc<dyn Mailstore>,
        is_lookup_enabled: impl Fn() -> bool + Send + Sync + 'static,
    ) -> PrincipalMethods {
        PrincipalMethods {
            listings: Arc::new(ListingCache::new(Arc::clone(&directory))),
            directory,
            mailstore,
            is_lookup_enabled: Box::new(is_lookup_enabled),
        }
    }
}

impl Methods for PrincipalMethods {
    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        async move {
            let arguments = Arguments::new(call.arguments);
            let answer = match call.name.as_str() {
                "Principal/get" => self.get(arguments, context).await,
                "Principal/changes" => self.changes(arguments, context).await,
                "Principal/set" => self.set(arguments, context).await,
                "Principal/query" => self.query(arguments, context).await,
                "Principal/queryChanges" => self.query_changes(arguments, context).await,
                name => share_notification::call(name, arguments, context).await,
            };
            Ok(vec![answer?])
        }
        .boxed()
    }
}

/// Builds the response of a `/set` that changes nothing.
fn refuse_set(
    set: SetArguments,
    state: String,
    of_write: &SetError,
    of_destroy: &SetError,
) -> Result<SetResponse, MethodError> {
    set.check_state(&state)?;
    let mut response = SetResponse::new(set.account_id, Some(state.clone()), state);
    let (created, updated) = (set.create.into_keys(), set.update.into_keys());
    response.not_created = created.map(|id| (id, of_write.clone())).collect();
    response.not_updated = updated.map(|id| (id, of_write.clone())).collect();
    let destroyed = set.destroy.into_iter();
    response.not_destroyed = destroyed.map(|id| (id, of_destroy.clone())).collect();
    Ok(response)
}

/// Converts a failed read into a method error.
fn read_error(error: StoreError) -> MethodError {
    if let StoreError::Unavailable(_) = error {
        return MethodError::new(MethodErrorType::ServerUnavailable, error);
    }
    tracing::error!(%error, "cannot read principals");
    MethodErrorType::ServerFail.into()
}
