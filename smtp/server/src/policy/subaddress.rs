//! Subaddresses that the directory does not resolve: those of a sender without an account, and
//! those with an empty detail.

use mailrook_directory::subaddress::{address_exists, delimiters_in, is_freed};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::{Address, LocalPart, RecipientDelimiters};

use super::is_own_address;

/// True if `address` is a subaddress of one of `own`, and of no present or former account or alias
/// with a longer name.
pub(super) async fn belongs_to(
    directory: &dyn AccountDirectory,
    address: &Address,
    own: &[Address],
) -> Result<bool, StoreError> {
    let users = RecipientDelimiters::ALL.users(address);
    if users.is_empty()
        || !directory.has_domain(&address.domain).await?
        || address_exists(directory, address).await?
    {
        return Ok(false);
    }
    let site = directory.recipient_delimiters().await?;
    let delimiters = delimiters_in(directory, &address.domain, site).await?;
    for user in delimiters.users(address) {
        if is_own_address(&user, own) {
            return Ok(!Box::pin(is_freed(directory, address, &user, delimiters)).await?);
        }
        if address_exists(directory, &user).await? {
            break;
        }
    }
    Ok(false)
}

/// Turns `user+` into `user`, if only that exists. A detail may be empty (RFC 5233 §4).
pub(super) async fn remove_empty_detail(
    directory: &dyn AccountDirectory,
    address: &mut Address,
) -> Result<(), StoreError> {
    let site = directory.recipient_delimiters().await?;
    let delimiters = delimiters_in(directory, &address.domain, site).await?;
    let Some(user) = without_final_delimiter(address, delimiters) else {
        return Ok(());
    };
    if address_exists(directory, &user).await?
        && !address_exists(directory, address).await?
        && !is_freed(directory, address, &user, delimiters).await?
    {
        *address = user;
    }
    Ok(())
}

/// True if [`remove_empty_detail`] may change the address. It needs no lookup.
pub(super) fn may_have_empty_detail(address: &Address) -> bool {
    without_final_delimiter(address, RecipientDelimiters::ALL).is_some()
}

fn without_final_delimiter(address: &Address, delimiters: RecipientDelimiters) -> Option<Address> {
    let user = address.local.as_str().strip_suffix(|c: char| delimiters.contains(c))?;
    Some(Address { local: LocalPart::parse(user).ok()?, domain: address.domain.clone() })
}
