//! Objects that a restore recreates, across interruptions.
//!
//! Settings return only with a recreated object, but a repeated restore finds that object in place.
//! Each one is therefore marked in the directory before it appears, until the restore ends or the
//! mark expires.

use std::{cell::RefCell, collections::BTreeMap};

use mailrook_admin_api::{PolicyState, RestoredSetting, restore_calls};
use mailrook_store_api::meta::AccountRecord;
use mailrook_types::{Address, Domain};

use super::{
    admin_connection::AdminConnection,
    error::RestoreError,
    live_directory::{origin, postmaster},
};

/// Object that a restore can recreate.
#[derive(Clone, Copy)]
pub enum Object<'a> {
    /// An alias.
    Alias(&'a Address),
    /// An account of the source.
    Account(&'a AccountRecord),
    /// A domain or an alias domain.
    Domain(&'a Domain),
}

/// Objects that this restore has recreated, or has taken over from an interrupted one.
pub struct Recreated<'a> {
    server: &'a AdminConnection,
    /// Subject for the audit log, by the key of each object.
    marked: RefCell<BTreeMap<String, Address>>,
}

impl<'a> Recreated<'a> {
    /// Starts without any object.
    pub fn new(server: &'a AdminConnection) -> Recreated<'a> {
        Recreated { server, marked: RefCell::default() }
    }

    pub(crate) fn contains(&self, object: Object<'_>) -> bool {
        self.marked.borrow().contains_key(&object.key())
    }

    /// Marks an object that is about to be created.
    pub(super) fn begin(&self, object: Object<'_>) -> Result<(), RestoreError> {
        if !self.contains(object) {
            self.mark(object, Some(true))?;
            self.marked.borrow_mut().insert(object.key(), object.subject());
        }
        Ok(())
    }

    /// Takes over an existing object if an interrupted restore has marked it, and then returns true.
    pub fn resume(&self, object: Object<'_>) -> Result<bool, RestoreError> {
        let is_marked = self.mark(object, None)?;
        if is_marked {
            self.marked.borrow_mut().insert(object.key(), object.subject());
        }
        Ok(is_marked)
    }

    /// Reads or sets a mark.
    fn mark(&self, object: Object<'_>, set: Option<bool>) -> Result<bool, RestoreError> {
        let call = restore_calls::unfinished(object.subject(), object.key(), set);
        self.server.send(call)
    }

    /// Gives the objects with these keys a setting. Returns [`PolicyState::Missing`] instead if an
    /// interrupted run has done so under the same name `item`.
    pub(super) fn restore_once(
        &self,
        user: &Address,
        objects: Vec<String>,
        item: String,
        setting: RestoredSetting,
    ) -> Result<PolicyState, RestoreError> {
        let call = restore_calls::setting(user.clone(), objects, item, Box::new(setting));
        self.server.send(call)
    }

    /// Removes the marks. From then on, the objects keep their settings like any other.
    pub fn finish(&self) -> Result<(), RestoreError> {
        for (key, subject) in self.marked.take() {
            self.server.send(restore_calls::unfinished(subject, key, Some(false)))?;
        }
        Ok(())
    }
}

/// Report line about the setting `what`.
pub(super) fn state_note(state: PolicyState, what: &str) -> Option<String> {
    let verb = match state {
        PolicyState::Unchanged => return None,
        PolicyState::Restored => "Restored",
        PolicyState::Changed => "Changed since the backup, and left unchanged",
        PolicyState::Missing => "Removed since the backup, and not restored",
    };
    Some(format!("{verb}: {what}."))
}

impl Object<'_> {
    /// Aliases sort first, and so lose their marks before the account through which they are found.
    pub fn key(self) -> String {
        let (rank, name) = match self {
            Object::Alias(alias) => (1, alias.to_lowercase().to_string()),
            Object::Account(record) => (2, origin(record)),
            Object::Domain(domain) => (3, domain.to_string()),
        };
        format!("{rank}{}", &blake3::hash(name.as_bytes()).to_hex()[..31])
    }

    fn subject(self) -> Address {
        match self {
            Object::Alias(alias) => alias.clone(),
            Object::Account(record) => record.address.clone(),
            Object::Domain(domain) => postmaster(domain),
        }
    }
}
