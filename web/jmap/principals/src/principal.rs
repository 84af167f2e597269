//! A person or a group, with the text that searches compare.

use mailrook_directory::display_name::{DisplayName, fold};
use mailrook_jmap::Id;
use mailrook_types::{AccountId, Address};

use crate::{account_principal_id, group_principal_id};

/// Principal with an address (RFC 9670 §2).
#[derive(Clone, Debug)]
pub(crate) struct Principal {
    pub(crate) id: Id,
    /// Account of an individual; `None` for a group.
    pub(crate) account: Option<AccountId>,
    pub(crate) email: Box<str>,
    display_name: Option<Box<str>>,
    pub(crate) folded_email: Box<str>,
    folded_display_name: Option<Box<str>>,
}

impl Principal {
    pub(crate) fn individual(account: AccountId, address: &Address) -> Principal {
        Principal {
            account: Some(account),
            ..Principal::new(account_principal_id(account, address), address)
        }
    }

    pub(crate) fn group(address: &Address) -> Principal {
        Principal::new(group_principal_id(address), address)
    }

    fn new(id: Id, address: &Address) -> Principal {
        let email = address.to_string();
        Principal {
            id,
            account: None,
            folded_email: fold(&email).into(),
            email: email.into(),
            display_name: None,
            folded_display_name: None,
        }
    }

    /// Sets the display name.
    pub(crate) fn named(mut self, name: Option<&DisplayName>) -> Principal {
        self.display_name = name.map(|name| name.as_str().into());
        self.folded_display_name = self.display_name.as_deref().map(|name| fold(name).into());
        self
    }

    /// Display name, or else the address.
    pub(crate) fn name(&self) -> &str {
        self.display_name.as_deref().unwrap_or(&self.email)
    }

    pub(crate) fn folded_name(&self) -> &str {
        let name = self.folded_display_name.as_deref();
        name.unwrap_or(&self.folded_email)
    }

    /// Value of the property `type`.
    pub(crate) fn kind(&self) -> &'static str {
        match self.account {
            Some(_) => "individual",
            None => "group",
        }
    }
}
