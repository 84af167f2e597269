//! Location of an account's mail (its *home*): this cluster, or an external back end.

use mailrook_types::{AccountId, Address};
use serde::{Deserialize, Serialize};

use crate::Backend;

/// Server that holds an account's mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountHome {
    /// This cluster.
    #[default]
    Here,
    /// An external back end, to which logins are proxied and mail is forwarded.
    Backend(ExternalHome),
    /// The account is being cut over between this cluster and the back end, in either direction.
    /// Logins wait, and deliveries are deferred.
    Switching(ExternalHome),
}

/// Account on an external back end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalHome {
    /// Name of the back end.
    pub backend: String,
    /// Login name on the back end; `None` to derive it from [`Backend::login_format`].
    pub login: Option<String>,
}

/// Recipient whose mail must not be stored on this cluster.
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

    /// The external back end that holds the account's mail, or that the account is switching to or
    /// from.
    pub fn external(&self) -> Option<&ExternalHome> {
        match self {
            AccountHome::Here => None,
            AccountHome::Backend(home) | AccountHome::Switching(home) => Some(home),
        }
    }
}

impl ExternalHome {
    /// Returns the login name on `backend` for the account with `address`.
    pub fn login_name(&self, backend: &Backend, address: &Address) -> String {
        let formed = || backend.login_name(address);
        self.login.clone().unwrap_or_else(formed)
    }
}
