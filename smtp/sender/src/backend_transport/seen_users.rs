//! Users without an account whose mail a back end has accepted. Their mail would bounce if their
//! domain lost its back end.

use std::collections::BTreeSet;

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError, meta::RecipientResolution};
use mailrook_types::{Address, Domain};

/// Maximum number of users recorded per domain. It bounds the writes that senders can cause at a back
/// end that accepts any address.
const USERS_MAX: usize = 10;

type Users = BTreeSet<Address>;

/// Lists the recorded users of a domain who still have neither an account nor an alias.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn seen_backend_users(
    directory: &dyn AccountDirectory,
    domain: &Domain,
) -> Result<BTreeSet<Address>, StoreError> {
    let name = setting_name(domain);
    let recorded = Setting::<Users>::new(&name, Codec::VERSIONED).get(directory).await?;
    let mut users = Users::new();
    for user in recorded.unwrap_or_default() {
        if let RecipientResolution::Local { external, .. } = directory.resolve(&user).await?
            && external.iter().any(|it| it.account.is_none() && it.address.to_lowercase() == user)
        {
            users.insert(user);
        }
    }
    Ok(users)
}

/// Records a user, unless the domain's list is full.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn record_backend_user(
    directory: &dyn AccountDirectory,
    user: &Address,
) -> Result<(), StoreError> {
    let mut users = seen_backend_users(directory, &user.domain).await?;
    if users.len() >= USERS_MAX || !users.insert(user.to_lowercase()) {
        return Ok(());
    }
    // A user whom a concurrent write drops is recorded again at the next verification.
    let name = setting_name(&user.domain);
    Setting::<Users>::new(&name, Codec::VERSIONED).put(directory, Some(&users)).await
}

/// Deletes the list of a domain.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn forget_backend_users(
    directory: &dyn AccountDirectory,
    domain: &Domain,
) -> Result<(), StoreError> {
    let name = setting_name(domain);
    Setting::<Users>::new(&name, Codec::VERSIONED).put(directory, None).await
}

/// A digest keeps the name within the limit, however long the domain is.
fn setting_name(domain: &Domain) -> String {
    format!("backend-users-{:.32}", blake3::hash(domain.as_str().as_bytes()).to_hex().as_str())
}
