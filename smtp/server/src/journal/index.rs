//! Journals as policy records, and their index by scope.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use mailrook_shared_state::policies::{Policy, PolicyCache, Stored};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{PolicyKey, PolicyKind, PolicySubject},
};
use mailrook_types::{AccountId, Address};
use serde::{Deserialize, Serialize};

/// Value of a journal's record. All information is in the record's key: its owner is the journal's
/// scope, and its target or name is the [`JournalDestination`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Journal {}

impl Policy for Journal {
    const KIND: PolicyKind = PolicyKind::JOURNAL;
}

/// Recipient of journal reports.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JournalDestination {
    /// Local account, regardless of its current address.
    Account(AccountId),
    /// Address at another site.
    Remote(Address),
}

impl JournalDestination {
    /// Reads the destination from the key of a journal's record.
    pub fn of(key: &PolicyKey) -> Option<JournalDestination> {
        match key.target {
            Some(PolicySubject::Account(id)) => Some(JournalDestination::Account(id)),
            _ => (Address::parse_lenient(&key.name).ok()).map(JournalDestination::Remote),
        }
    }

    /// Builds the key of the record that journals the mail of `scope` to this destination.
    pub fn key(&self, scope: PolicySubject) -> PolicyKey {
        let mut key = PolicyKey::of(Journal::KIND, scope);
        match self {
            JournalDestination::Account(id) => key.target = Some(PolicySubject::Account(*id)),
            JournalDestination::Remote(address) => key.name = address.to_string(),
        }
        key
    }

    /// Returns the destination's current address; `None` if its account has just been removed.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn address(
        &self,
        directory: &dyn AccountDirectory,
    ) -> Result<Option<Address>, StoreError> {
        Ok(match self {
            JournalDestination::Account(id) => {
                let record = directory.account_by_id(*id).await?;
                record.map(|record| record.address)
            }
            JournalDestination::Remote(address) => Some(address.clone()),
        })
    }
}

/// Cache of the current [`JournalIndex`].
pub(crate) type JournalCache = PolicyCache<Journal, JournalIndex>;

/// Destinations of all journals, by scope.
pub(crate) struct JournalIndex(HashMap<PolicySubject, Vec<JournalDestination>>);

/// Part of a message's envelope that a destination may see.
#[derive(Default)]
pub(super) struct JournalView {
    /// True if the whole envelope is visible, because the journal covers the site or the sender.
    pub(super) is_complete: bool,
    /// Indices of the recipients that are in scope.
    pub(super) recipients: BTreeSet<usize>,
}

impl JournalIndex {
    pub(crate) fn new(records: Vec<Stored<Journal>>) -> JournalIndex {
        let mut index: HashMap<_, Vec<_>> = HashMap::new();
        for Stored { key, .. } in records {
            let destination = JournalDestination::of(&key);
            index.entry(key.owner).or_default().extend(destination);
        }
        JournalIndex(index)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Finds the destinations for a message, each with the recipients that it may see: all of them
    /// if the sender is in its scope, and otherwise those in its scope. One domain's archive thus
    /// does not learn who in another domain received a message from an outside sender.
    pub(super) fn select(
        &self,
        senders: &[PolicySubject],
        recipients: &[Vec<PolicySubject>],
    ) -> BTreeMap<&JournalDestination, JournalView> {
        let mut selected: BTreeMap<_, JournalView> = BTreeMap::new();
        let of = |subject: &PolicySubject| self.0.get(subject).into_iter().flatten();
        for destination in senders.iter().chain([&PolicySubject::Site]).flat_map(of) {
            let view =
                JournalView { is_complete: true, recipients: (0..recipients.len()).collect() };
            selected.insert(destination, view);
        }
        for (at, subjects) in recipients.iter().enumerate() {
            for destination in subjects.iter().flat_map(of) {
                let view = selected.entry(destination).or_default();
                view.recipients.insert(at);
            }
        }
        selected
    }
}
