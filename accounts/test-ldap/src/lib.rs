//! A [`UserSource`] in memory, for tests of the sync and of logins.
//!
//! *Architecture Invariant:* only tests depend on this crate. It opens no socket and speaks no LDAP.

use std::{collections::HashMap, time::Duration};

use futures::future::BoxFuture;
use mailrook_ldap::{
    BindVerdict, EntryId, Explanation, ExplanationStep, Group, Snapshot, SourceError, User,
    UserSource,
};
use mailrook_types::Address;
use parking_lot::Mutex;

/// Source whose entries, passwords and availability a test sets.
#[derive(Default)]
pub struct MemorySource {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    snapshot: Snapshot,
    disabled_outside_filter: Vec<EntryId>,
    passwords: HashMap<String, String>,
    refusals: HashMap<String, Option<&'static str>>,
    outage: bool,
    delay: Duration,
    requests: usize,
    binds: usize,
    failed_binds: usize,
    snapshots: usize,
}

impl MemorySource {
    /// Creates a source without entries.
    pub fn new() -> MemorySource {
        MemorySource::default()
    }

    /// Replaces all entries. Passwords are kept.
    pub fn set_snapshot(&self, snapshot: Snapshot) {
        self.state.lock().snapshot = snapshot;
    }

    /// Changes the entries in place.
    pub fn update(&self, change: impl FnOnce(&mut Snapshot)) {
        change(&mut self.state.lock().snapshot);
    }

    /// Adds a disabled entry that snapshots do not list.
    pub fn add_disabled_outside_filter(&self, id: EntryId) {
        self.state.lock().disabled_outside_filter.push(id);
    }

    /// Sets the password of the user with this ID.
    pub fn set_password(&self, id: &str, password: &str) {
        let passwords = &mut self.state.lock().passwords;
        passwords.insert(id.to_owned(), password.to_owned());
    }

    /// Refuses every bind of a user for this reason, as for a locked account; `None` ends that.
    pub fn set_refusal(&self, id: &str, reason: Option<&'static str>) {
        self.state.lock().refusals.insert(id.to_owned(), reason);
    }

    /// Starts or ends an outage, in which every request fails.
    pub fn set_outage(&self, outage: bool) {
        self.state.lock().outage = outage;
    }

    /// Delays every answer.
    pub fn set_delay(&self, delay: Duration) {
        self.state.lock().delay = delay;
    }

    /// Number of calls of [`UserSource::authenticate`], including those during an outage.
    pub fn requests(&self) -> usize {
        self.state.lock().requests
    }

    /// Number of binds. Disabled and unknown users, and empty passwords, cause none.
    pub fn binds(&self) -> usize {
        self.state.lock().binds
    }

    /// Number of binds with a wrong password, which a server counts towards a lockout.
    pub fn failed_binds(&self) -> usize {
        self.state.lock().failed_binds
    }

    /// Number of calls of [`UserSource::snapshot`], including those during an outage.
    pub fn snapshots(&self) -> usize {
        self.state.lock().snapshots
    }

    async fn connect(&self) -> Result<(), SourceError> {
        let delay = self.state.lock().delay;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        match self.state.lock().outage {
            true => Err(SourceError("ldap://memory: connection refused".to_owned())),
            false => Ok(()),
        }
    }
}

impl State {
    fn bind(&mut self, id: &EntryId, password: &str) -> BindVerdict {
        match self.snapshot.users.iter().find(|user| user.id == *id) {
            None => return BindVerdict::NOT_LISTED,
            Some(user) if user.disabled => return BindVerdict::Refused("the account is disabled"),
            Some(_) => self.binds += 1,
        }
        if let Some(Some(reason)) = self.refusals.get(&id.0) {
            return BindVerdict::Refused(reason);
        }
        if (self.passwords.get(&id.0)).is_some_and(|right| right == password) {
            return BindVerdict::Accepted;
        }
        self.failed_binds += 1;
        BindVerdict::WrongPassword
    }

    fn find(&self, login: &str) -> Option<User> {
        let login = login.trim().to_lowercase();
        let matches = |user: &&User| {
            let mut addresses = user.address.iter().chain(&user.aliases);
            user.logins.contains(&login)
                || addresses.any(|address| address.to_lowercase().to_string() == login)
        };
        self.snapshot.users.iter().find(matches).cloned()
    }
}

impl UserSource for MemorySource {
    fn snapshot(&self) -> BoxFuture<'_, Result<Snapshot, SourceError>> {
        Box::pin(async move {
            self.state.lock().snapshots += 1;
            self.connect().await?;
            Ok(self.state.lock().snapshot.clone())
        })
    }

    fn find_disabled<'a>(
        &'a self,
        _url: &'a str,
        ids: &'a [EntryId],
    ) -> BoxFuture<'a, Result<Vec<EntryId>, SourceError>> {
        let mut found = self.state.lock().disabled_outside_filter.clone();
        found.retain(|id| ids.contains(id));
        Box::pin(std::future::ready(Ok(found)))
    }

    fn authenticate<'a>(
        &'a self,
        id: &'a EntryId,
        password: &'a str,
    ) -> BoxFuture<'a, Result<BindVerdict, SourceError>> {
        Box::pin(async move {
            self.state.lock().requests += 1;
            if password.is_empty() {
                return Ok(BindVerdict::WrongPassword);
            }
            self.connect().await?;
            Ok(self.state.lock().bind(id, password))
        })
    }

    fn explain<'a>(
        &'a self,
        login: &'a str,
        password: Option<&'a str>,
    ) -> BoxFuture<'a, Explanation> {
        Box::pin(async move {
            let step =
                |action: &str, outcome| ExplanationStep { action: action.to_owned(), outcome };
            if let Err(SourceError(error)) = self.connect().await {
                let steps = vec![step("connect to ldap://memory", Err(error))];
                return Explanation { steps, ..Explanation::default() };
            }
            let mut state = self.state.lock();
            let user = state.find(login);
            let found = user.as_ref().map(|user| user.dn.clone());
            let found = found.ok_or_else(|| "no entry matches".to_owned());
            let mut steps = vec![step("search for the user", found)];
            if let (Some(user), Some(password)) = (&user, password) {
                let outcome = match state.bind(&user.id, password) {
                    BindVerdict::Accepted => Ok("the password is accepted".to_owned()),
                    BindVerdict::WrongPassword => Err("the password is wrong".to_owned()),
                    BindVerdict::Refused(reason) => Err(reason.to_owned()),
                    BindVerdict::TimedOut => Err("the bind timed out".to_owned()),
                };
                steps.push(step("bind as the user", outcome));
            }
            let mut contacts = state.snapshot.contacts.iter();
            let is_contact =
                (user.as_ref()).is_some_and(|user| contacts.any(|one| one.id == user.id));
            Explanation { steps, user, is_contact }
        })
    }
}

/// Builds an enabled user whose login name is the local part of the address.
///
/// # Panics
/// Panics if the address is invalid.
pub fn user(id: &str, address: &str) -> User {
    let address = parse(address);
    let login = address.local.as_str().to_lowercase();
    User {
        id: EntryId(id.to_owned()),
        dn: format!("uid={login},ou=people,dc=example,dc=org"),
        logins: vec![login],
        address: Some(address),
        aliases: Vec::new(),
        name: None,
        quota_bytes: None,
        disabled: false,
    }
}

/// Builds a group from the IDs of its members.
///
/// # Panics
/// Panics if the address is invalid.
pub fn group(id: &str, name: &str, address: Option<&str>, members: &[&str]) -> Group {
    Group {
        id: EntryId(id.to_owned()),
        dn: format!("cn={name},ou=groups,dc=example,dc=org"),
        name: name.to_owned(),
        address: address.map(parse),
        aliases: Vec::new(),
        members: members.iter().map(|id| EntryId((*id).to_owned())).collect(),
        missing_members: Vec::new(),
        senders: None,
    }
}

fn parse(address: &str) -> Address {
    Address::parse(address).expect("tests pass valid addresses")
}
