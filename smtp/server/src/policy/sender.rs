//! Checks that the envelope sender of a user's message is one of the user's own addresses,
//! optionally with a subaddress.
//!
//! `<>` is allowed, because read receipts use it (RFC 8098 §3).

use mailrook_directory::subaddress::{address_exists, is_freed};
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::AccountDirectory;
use mailrook_types::{Address, RecipientDelimiters, ReversePath};

use super::{store_unreachable, subaddress};

/// Maximum number of addresses in one message that are looked up as subaddresses.
const LOOKUPS_MAX: usize = 4;

/// Maximum number of different `user+detail` authors of one message. Each needs a lookup.
const DETAILS_MAX: usize = 16;

/// Checks the envelope sender of an authenticated session. `own` lists the user's addresses.
pub(crate) fn check(reverse_path: &ReversePath, own: &[Address]) -> Result<(), SmtpReply> {
    match reverse_path {
        ReversePath::Address(sender) if !is_own(sender, own) => {
            let text = "this sender is not one of your addresses";
            Err(SmtpReply::new(
                ReplyCode::MailboxNameNotAllowed553,
                EnhancedCode::NOT_AUTHORISED,
                text,
            ))
        }
        _ => Ok(()),
    }
}

/// True for one of the user's addresses, with or without a `+detail`, which users may send with
/// whatever the site's delimiters.
pub(crate) fn is_own(address: &Address, own: &[Address]) -> bool {
    let is_known =
        |address: &Address| own.iter().any(|own| own.to_lowercase() == address.to_lowercase());
    is_known(address) || RecipientDelimiters::default().users(address).iter().any(is_known)
}

/// Refuses a `user+detail` that [`is_own`] accepts, but that is or was another account or alias.
pub(crate) async fn check_subaddresses(
    directory: &dyn AccountDirectory,
    mut named: Vec<Address>,
    own: &[Address],
) -> Result<(), SmtpReply> {
    named.retain(|address| {
        is_own(address, own) && own.iter().all(|own| own.to_lowercase() != address.to_lowercase())
    });
    named.sort_unstable();
    named.dedup();
    let refusal = |text: String| {
        SmtpReply::new(ReplyCode::MailboxUnavailable550, EnhancedCode::NOT_AUTHORISED, text)
    };
    if named.len() > DETAILS_MAX {
        return Err(refusal(format!("the message has more than {DETAILS_MAX} authors")));
    }
    for address in named {
        let is_taken = Box::pin(address_exists(directory, &address)).await;
        if is_taken.map_err(|error| store_unreachable(&error))? {
            return Err(refusal(format!(
                "{address} is a separate account or alias, not one of your addresses"
            )));
        }
        let plus = RecipientDelimiters::default();
        for user in plus.users(&address) {
            let is_freed = Box::pin(is_freed(directory, &address, &user, plus)).await;
            if is_freed.map_err(|error| store_unreachable(&error))? {
                return Err(refusal(format!(
                    "{address} was a separate account or alias, not one of your addresses"
                )));
            }
        }
    }
    Ok(())
}

/// Returns those of `named` that are subaddresses of `own` by another recipient delimiter. Only the
/// directory can tell: `ann-marie` may be somebody else.
pub(crate) async fn own_subaddresses(
    directory: &dyn AccountDirectory,
    mut named: Vec<Address>,
    own: &[Address],
) -> Result<Vec<Address>, SmtpReply> {
    named.retain(|address| !is_own(address, own));
    named.truncate(LOOKUPS_MAX);
    let mut found = Vec::new();
    for address in named {
        let belongs = subaddress::belongs_to(directory, &address, own).await;
        if belongs.map_err(|error| store_unreachable(&error))? {
            found.push(address);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::meta::{MetaCommand, NewAccount};
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    #[tokio::test]
    async fn another_users_address_is_no_subaddress_to_send_from() {
        let at = |local: &str| Address::parse(&format!("{local}@a.test")).unwrap();
        let add = |local: &str| {
            MetaCommand::AddAccount(NewAccount {
                address: at(local),
                credential: None,
                quota_storage_bytes: None,
                quota_messages: None,
            })
        };
        let (store, own) = (MemoryCluster::new(), [at("ann")]);
        let (name, value) = ("recipient-delimiters".to_owned(), Some(b"-".to_vec()));
        for command in [
            MetaCommand::AddDomain(at("ann").domain),
            add("ann"),
            add("ann-marie"),
            MetaCommand::PutSetting { name, value },
        ] {
            AccountDirectory::command(&store, command).await.unwrap();
        }
        let named = Vec::from(["ann-marie", "ann-marie-x", "ann.x", "Ann-x"].map(at));
        let found = own_subaddresses(&store, named, &own).await;
        assert_eq!(found.ok(), Some(vec![at("Ann-x")]));
    }

    #[test]
    fn only_own_addresses() {
        let own = [
            Address::parse("User1@example.test").unwrap(),
            Address::parse("sales@example.test").unwrap(),
        ];
        let allowed =
            |text| check(&ReversePath::Address(Address::parse(text).unwrap()), &own).is_ok();
        assert!(
            allowed("user1@example.test")
                && allowed("USER1+news@Example.test")
                && allowed("sales@example.test")
        );
        assert!(
            !allowed("user2@example.test")
                && !allowed("user1@other.test")
                && !allowed("user1%x@example.test")
        );
        assert!(check(&ReversePath::Null, &own).is_ok());
    }
}
