//! Finds the local account that an envelope sender names, so that its DSNs follow a rename and
//! never reach the next owner of the address.

use mailrook_store_api::meta::RecipientResolution;
use mailrook_types::{AccountId, ReversePath};
use tokio::time::timeout;

use super::{DeliveryContext, homes::LOOKUP_TIMEOUT};
use crate::policy;

/// Returns the account if the sender resolves to it alone. A user's own address needs no lookup.
/// If the directory is unavailable, the DSNs go to the user who is logged in, or else by address.
pub(super) async fn find(context: &DeliveryContext<'_>, sender: &ReversePath) -> Option<AccountId> {
    let ReversePath::Address(sender) = sender else {
        return None;
    };
    let user = context.logged_in().map(|user| &user.record);
    if let Some(user) = user
        && policy::is_own_address(sender, std::slice::from_ref(&user.address))
    {
        return Some(user.id);
    }
    let lookup = context.shared.dependencies.directory.resolve(sender);
    match timeout(LOOKUP_TIMEOUT, lookup).await {
        Ok(Ok(RecipientResolution::Local { accounts, elsewhere, external })) => {
            match (&accounts[..], &external[..], &elsewhere[..]) {
                ([only], [], []) => Some(only.account),
                ([], [only], []) => only.account,
                _ => None,
            }
        }
        Ok(Ok(_)) => None,
        Ok(Err(_)) | Err(_) => user.map(|user| user.id),
    }
}
