//! Facts that the calls of a request share.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_types::AccountId;

use crate::{ByteBudget, Id, IdReference, Limits, MethodError, MethodErrorType};

/// Account that the user may reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessibleAccount {
    /// Id in JMAP.
    pub id: Id,
    /// Id in the store.
    pub account: AccountId,
}

/// User, limits and created objects of a request.
#[derive(Clone, Debug)]
pub struct CallContext {
    /// Limits that the session object announces.
    pub limits: Arc<Limits>,
    /// Accounts that the user may reach, their own first.
    pub accounts: Vec<AccessibleAccount>,
    /// State of the session object.
    pub session_state: String,
    /// Key that is the same if a client sends a request again because the answer was lost.
    pub request_key: [u8; 32],
    /// Bytes of blobs that the request may still read or make.
    pub budget: ByteBudget,
    /// Capabilities that the request uses.
    pub(crate) using: Vec<String>,
    /// Index of the current call.
    pub(crate) call_index: u64,
    pub(crate) created_ids: BTreeMap<Id, Id>,
}

impl CallContext {
    /// Context of a request that has not begun.
    pub fn new(limits: Arc<Limits>, accounts: Vec<AccessibleAccount>) -> CallContext {
        CallContext {
            budget: ByteBudget::new(&limits),
            limits,
            accounts,
            session_state: String::new(),
            request_key: [0; 32],
            using: Vec::new(),
            call_index: 0,
            created_ids: BTreeMap::new(),
        }
    }

    /// Finds the account that a method is called for.
    ///
    /// # Errors
    /// `accountNotFound` if the user may not reach it, or if it does not exist.
    pub fn account(&self, id: &Id) -> Result<AccountId, MethodError> {
        let found = self.accounts.iter().find(|account| account.id == *id);
        let found = found.ok_or(MethodErrorType::AccountNotFound)?;
        Ok(found.account)
    }

    /// True if the request uses a capability. Properties and methods of others do not exist for it.
    pub fn uses(&self, capability: &str) -> bool {
        self.using.iter().any(|used| used == capability)
    }

    /// Records that an object was created, so that later calls can refer to it.
    pub fn record_created(&mut self, creation: Id, id: Id) {
        self.created_ids.insert(creation, id);
    }

    /// Finds the id that a reference stands for; `None` if nothing was created under that creation id.
    pub fn resolve(&self, reference: &IdReference) -> Option<Id> {
        match reference {
            IdReference::Id(id) => Some(id.clone()),
            IdReference::Created(creation) => self.created_ids.get(creation).cloned(),
        }
    }

    /// Key of one creation of the current call. It is the same when the request is sent again because its answer was
    /// lost, on any node, and differs from that of every other creation.
    pub fn creation_key(&self, creation: &Id) -> [u8; 32] {
        let mut hasher = self.call_hasher();
        hasher.update(creation.as_str().as_bytes());
        *hasher.finalize().as_bytes()
    }

    /// Key of the current call as a whole, with the same qualities.
    pub fn call_key(&self) -> [u8; 32] {
        *self.call_hasher().finalize().as_bytes()
    }

    fn call_hasher(&self) -> blake3::Hasher {
        let mut hasher = blake3::Hasher::new_keyed(&self.request_key);
        hasher.update(&self.call_index.to_be_bytes());
        hasher
    }
}
