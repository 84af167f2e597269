//! MAILBOXID, EMAILID and THREADID (RFC 8474).

use std::fmt;

use mailrook_types::AccountId;

/// Object id as sent to the client. Ids are unique only within an account, so ids in another user's
/// account are prefixed with the owner: `a7-m1` instead of `m1` (RFC 8474 §4, §5.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectId<T> {
    /// Account that owns the object; `None` for the user's own account.
    pub owner: Option<AccountId>,
    /// Id within that account.
    pub id: T,
}

impl<'t> ObjectId<&'t str> {
    /// Splits a client-supplied id into its owner prefix and the rest.
    pub fn split(text: &'t str) -> ObjectId<&'t str> {
        let parts = text.split_once('-');
        match parts.map(|(owner, id)| (AccountId::parse(owner), id)) {
            Some((owner @ Some(_), id)) => ObjectId { owner, id },
            _ => ObjectId::from(text),
        }
    }
}

impl<T> From<T> for ObjectId<T> {
    fn from(id: T) -> ObjectId<T> {
        ObjectId { owner: None, id }
    }
}

impl<T: fmt::Display> fmt::Display for ObjectId<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.owner {
            Some(owner) => write!(f, "{owner}-{}", self.id),
            None => self.id.fmt(f),
        }
    }
}
