//! Contact cards of an account: operations, queries and their results. The shard does not interpret
//! a card's content.
//!
//! Each change of a card gets the account's next *version*, which counts only these changes.

use serde::{Deserialize, Serialize};

/// ID of a card within its account. A card that is destroyed and created again gets a new ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CardId {
    /// Key that the proposer derives from the card's UID. No two existing cards share a key.
    pub key: u64,
    /// Version at which the card was created.
    pub created: u64,
}

/// Stored card.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredCard {
    /// ID.
    pub id: CardId,
    /// Version of the card's last change.
    pub version: u64,
    /// Content; empty if the query did not ask for it.
    pub content: String,
}

/// State of all cards of an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContactsState {
    /// Number of recoveries that may have lost changes. Versions are comparable only within an epoch.
    pub epoch: u32,
    /// Version of the last change; zero before the first change.
    pub version: u64,
}

/// Batch of card changes, each of which succeeds or fails independently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContactsOperation {
    /// State that the account must be in.
    pub if_in_state: Option<ContactsState>,
    /// Changes in order, at most [`CARD_BATCH_MAX`](crate::limits::CARD_BATCH_MAX).
    pub writes: Vec<CardWrite>,
}

impl ContactsOperation {
    /// True if the operation only destroys cards, which a full disk must not prevent.
    pub(crate) fn frees_space(&self) -> bool {
        let mut writes = self.writes.iter();
        writes.all(|write| matches!(write, CardWrite::Destroy(_)))
    }
}

/// Change of one card.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CardWrite {
    /// Creates a card unless a card with its key exists.
    Create {
        /// Key of the card.
        key: u64,
        /// Idempotency token: if the existing card was created with it, the write succeeds without
        /// effect.
        token: Option<u64>,
        /// Content.
        content: String,
    },
    /// Replaces the content of a card that is still at the given version.
    Update(StoredCard),
    /// Destroys a card.
    Destroy(CardId),
}

impl CardWrite {
    /// Size of the content that the write stores.
    pub fn content_len(&self) -> usize {
        match self {
            CardWrite::Create { content, .. } => content.len(),
            CardWrite::Update(card) => card.content.len(),
            CardWrite::Destroy(_) => 0,
        }
    }
}

/// Outcome of a [`CardWrite`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CardOutcome {
    /// This card was created, updated or destroyed.
    Done(CardId),
    /// This existing card already has the requested key.
    Exists(CardId),
    /// The card does not exist.
    NotFound,
    /// The card has changed since it was read.
    Conflict,
    /// The account would exceed [`CARDS_MAX`](crate::limits::CARDS_MAX) or
    /// [`CARDS_BYTES_MAX`](crate::limits::CARDS_BYTES_MAX).
    NoSpace,
}

/// Result of a [`ContactsOperation`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContactsChanged {
    /// State before the operation.
    pub old_state: ContactsState,
    /// State after it.
    pub new_state: ContactsState,
    /// Outcome of each write, in order.
    pub outcomes: Vec<CardOutcome>,
}

/// Query about the cards of an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContactsQuery {
    /// Cards with these keys, in this order; unknown keys are omitted.
    Cards(Vec<u64>),
    /// Cards whose last change is after a version, oldest change first. Version zero selects all
    /// cards.
    Changes {
        /// Version after which changes are returned.
        since: u64,
        /// Maximum number of cards, including destroyed ones; at least one is returned.
        limit: u32,
        /// True to include the cards' contents.
        with_content: bool,
    },
}

/// Answer to a [`ContactsQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContactsPage {
    /// Current state.
    pub state: ContactsState,
    /// Version up to which the records of destroyed cards have been pruned.
    pub floor: u64,
    /// Existing cards.
    pub cards: Vec<StoredCard>,
    /// Destroyed cards, for [`ContactsQuery::Changes`].
    pub destroyed: Vec<CardId>,
    /// Start of the next page, if there is one: the number of keys that were looked up, or the
    /// version to pass as `since`.
    pub next: Option<u64>,
}
