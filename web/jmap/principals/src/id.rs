//! Principal ids: `p12-DIGEST` for account 12, and `gDIGEST` for a group.
//!
//! Account numbers are sequential. If they were the ids, a user could learn every address in the
//! cluster by counting. An id therefore includes a digest of the address, and reveals nothing to
//! someone who can compute it. A renamed account becomes a new principal.

use mailrook_jmap::Id;
use mailrook_store_api::{AccountDirectory, StoreError, meta::AccountRecord};
use mailrook_types::{AccountId, Address};

/// Id of the group of all users in an account's domain.
pub const ANYONE_PRINCIPAL_ID: &str = "anyone";

/// Length of the digest in hexadecimal digits: 96 bits.
const DIGEST_DIGITS: usize = 24;

/// Returns the principal id of an account that has this address.
pub fn account_principal_id(account: AccountId, address: &Address) -> Id {
    with_digest(&format!("p{}-", account.0), address)
}

/// Returns the principal id of the group whose alias has this address.
pub fn group_principal_id(address: &Address) -> Id {
    with_digest("g", address)
}

/// True if an id has the form of a group's principal id.
pub fn is_group_id(id: &str) -> bool {
    id.starts_with('g')
}

/// Finds the account, enabled or not, that has this principal id.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn find_account(
    directory: &dyn AccountDirectory,
    id: &Id,
) -> Result<Option<Box<AccountRecord>>, StoreError> {
    let Some(account) = account_number(id.as_str()) else {
        return Ok(None);
    };
    let record = directory.account_by_id(account).await?;
    Ok(record.filter(|record| account_principal_id(record.id, &record.address) == *id))
}

/// Returns the account that a principal id names, without checking the digest. The result must not
/// reveal an account that the user does not know of.
pub fn account_number(id: &str) -> Option<AccountId> {
    let (number, _) = id.strip_prefix('p')?.split_once('-')?;
    number.parse().ok().map(AccountId)
}

fn with_digest(prefix: &str, address: &Address) -> Id {
    let digest = blake3::hash(format!("{prefix}{}", address.to_lowercase()).as_bytes());
    let id = format!("{prefix}{}", &digest.to_hex()[..DIGEST_DIGITS]);
    Id::parse(&id).expect("letters, digits and a hyphen form a valid id")
}
