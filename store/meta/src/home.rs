//! Homes of accounts: this cluster, or an external back end.

use mailrook_types::{AccountId, Address};
use serde::{Deserialize, Serialize};

use crate::Backend;

/// Server that holds an account's mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountHome {
    /// This cluster.
    #[default]
    Here,
    /// A back end, to which logins are proxied and mail is forwarded.
    Backend(ExternalHome),
    /// The account is changing between this cluster and the back end, in either direction. Logins
    /// wait, and deliveries are deferred.
    Switching(ExternalHome),
}

/// Account at a back end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalHome {
    /// Name of the back end.
    pub backend: String,
    /// Login name there; `None` to form it from [`Backend::login_format`].
    pub login: Option<String>,
}

/// Recipient whose mail must not be stored here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalRecipient {
    /// Address for the back end, with any subaddress. It resolves to this recipient alone.
    pub address: Address,
    /// The account; `None` for an unknown user of a domain with a back end, who may not exist.
    pub account: Option<AccountId>,
    /// Name of the back end.
    pub backend: String,
    /// True while the account is [switching](AccountHome::Switching): delivery must be deferred.
    pub is_switching: bool,
}

impl AccountHome {
    /// True if this cluster serves the account's mail.
    pub fn is_here(&self) -> bool {
        matches!(self, AccountHome::Here)
    }

    /// The back end at which the account lives, or from or to which it is switching.
    pub fn external(&self) -> Option<&ExternalHome> {
        match self {
            AccountHome::Here => None,
            AccountHome::Backend(home) | AccountHome::Switching(home) => Some(home),
        }
    }
}

impl ExternalHome {
    /// Login name at `backend` of the account with `address`.
    pub fn login_name(&self, backend: &Backend, address: &Address) -> String {
        let formed = || backend.login_name(address);
        self.login.clone().unwrap_or_else(formed)
    }
}
