//! State shared by the calls of a request.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_types::AccountId;
use serde_json::{Map, Value};

use crate::{ByteBudget, Id, IdReference, Limits, MethodError, MethodErrorType, SharedAccount};

/// An account that belongs to the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessibleAccount {
    /// JMAP account id.
    pub id: Id,
    /// Account id in the store.
    pub account: AccountId,
}

/// Context shared by a request's method calls: the user, the limits and the objects created.
#[derive(Clone, Debug)]
pub struct CallContext {
    /// Limits advertised in the session object.
    pub limits: Arc<Limits>,
    /// Accounts that belong to the user, the primary one first.
    pub accounts: Vec<AccessibleAccount>,
    /// Accounts of other users in the session object. The list may be out of date, and must not be
    /// used for access control.
    pub shared_accounts: Arc<[SharedAccount]>,
    /// The `accounts` property of the session object; empty unless the request uses principals
    /// (RFC 9670).
    pub session_accounts: Arc<Map<String, Value>>,
    /// Opaque reference to the credential of the request.
    pub login: Vec<u8>,
    /// State of the session object.
    pub session_state: String,
    /// Idempotency key, which stays the same if the client retries after a lost response.
    pub request_key: [u8; 32],
    /// Remaining bytes of blob data that the request may read or create.
    pub budget: ByteBudget,
    /// Capabilities that the request uses.
    pub(crate) using: Vec<String>,
    /// Index of the current call.
    pub(crate) call_index: u64,
    pub(crate) created_ids: BTreeMap<Id, Id>,
}

impl CallContext {
    /// Creates the context for a new request.
    pub fn new(limits: Arc<Limits>, accounts: Vec<AccessibleAccount>) -> CallContext {
        CallContext {
            budget: ByteBudget::new(&limits),
            limits,
            accounts,
            shared_accounts: Arc::default(),
            session_accounts: Arc::default(),
            login: Vec::new(),
            session_state: String::new(),
            request_key: [0; 32],
            using: Vec::new(),
            call_index: 0,
            created_ids: BTreeMap::new(),
        }
    }

    /// Finds the account that a method is called for, which must belong to the user. Methods that
    /// also serve shared accounts check the user's rights themselves.
    ///
    /// # Errors
    /// `accountNotSupportedByMethod` for a shared account, and `accountNotFound` for any other.
    pub fn account(&self, id: &Id) -> Result<AccountId, MethodError> {
        if let Some(own) = self.accounts.iter().find(|own| own.id == *id) {
            return Ok(own.account);
        }
        match self.shared_accounts.iter().any(|shared| shared.id == *id) {
            true => Err(MethodErrorType::AccountNotSupportedByMethod.into()),
            false => Err(MethodErrorType::AccountNotFound.into()),
        }
    }

    /// True if the request lists the capability in `using`. Properties and methods of other
    /// capabilities are hidden.
    pub fn uses(&self, capability: &str) -> bool {
        self.using.iter().any(|used| used == capability)
    }

    /// Records that an object was created, so that later calls can refer to it.
    pub fn record_created(&mut self, creation: Id, id: Id) {
        self.created_ids.insert(creation, id);
    }

    /// Resolves a reference to an id; `None` if nothing was created with that creation id.
    pub fn resolve(&self, reference: &IdReference) -> Option<Id> {
        match reference {
            IdReference::Id(id) => Some(id.clone()),
            IdReference::Created(creation) => self.created_ids.get(creation).cloned(),
        }
    }

    /// Idempotency key for one creation in the current call. It is unique to the creation, and
    /// stays the same if the request is retried on any node.
    pub fn creation_key(&self, creation: &Id) -> [u8; 32] {
        let mut hasher = self.call_hasher();
        hasher.update(creation.as_str().as_bytes());
        *hasher.finalize().as_bytes()
    }

    /// Idempotency key for the current call as a whole.
    pub fn call_key(&self) -> [u8; 32] {
        *self.call_hasher().finalize().as_bytes()
    }

    fn call_hasher(&self) -> blake3::Hasher {
        let mut hasher = blake3::Hasher::new_keyed(&self.request_key);
        hasher.update(&self.call_index.to_be_bytes());
        hasher
    }
}
