//! Cache of the addresses in users' address books. Each lookup first reads the changed cards.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use mailrook_cache::Cache;
use mailrook_store_api::{
    Mailstore, StoreError,
    shard::{ContactsPage, ContactsQuery, ContactsState},
};
use mailrook_types::{AccountId, Address};
use serde::Deserialize;

use super::author::address_key;
use crate::reputation::cache_bytes;

/// Maximum addresses per account, so that an address book fits the smallest cache.
const ADDRESSES_MAX: usize = 20_000;

/// Cards per read; few enough to parse on a runtime worker.
const PAGE_CARDS: u32 = 500;

/// Maximum reads per lookup: twice what the largest address book needs.
const PAGES_MAX: usize = 220;

/// Index of contacts' addresses.
pub(crate) struct ContactIndex {
    mailstore: Arc<dyn Mailstore>,
    books: Cache<AccountId, Arc<AddressBook>>,
}

#[derive(Clone, Default)]
struct AddressBook {
    /// State at the first read. Cards destroyed before it were never added.
    start: Option<ContactsState>,
    /// Version up to which the changes are applied.
    version: u64,
    /// Card keys, each with a hashed address.
    addresses: Vec<(u64, u64)>,
}

/// Addresses of a JSContact card (RFC 9553 §2.3.1).
#[derive(Default, Deserialize)]
struct Card {
    emails: BTreeMap<String, CardEmail>,
}

#[derive(Deserialize)]
struct CardEmail {
    #[serde(default)]
    address: String,
}

impl ContactIndex {
    pub(crate) fn new(mailstore: Arc<dyn Mailstore>) -> ContactIndex {
        let weigh = |_: &AccountId, book: &Arc<AddressBook>| {
            u32::try_from(256 + 16 * book.addresses.len()).unwrap_or(u32::MAX)
        };
        let books = Cache::builder().weigher(weigh).max_capacity(cache_bytes()).build();
        ContactIndex { mailstore, books }
    }

    /// True if a card of the account has this address. A cancelled lookup keeps its progress.
    pub(super) async fn contains(
        &self,
        account: AccountId,
        address: &Address,
    ) -> Result<bool, StoreError> {
        let mut book = self.books.get(&account).unwrap_or_default();
        for _ in 0..PAGES_MAX {
            let query = ContactsQuery::Changes {
                since: book.version,
                limit: PAGE_CARDS,
                with_content: true,
            };
            let Some(page) = self.mailstore.contacts(account, query).await? else {
                return Ok(false);
            };
            if book.has_missed_changes(&page) {
                self.books.invalidate(&account);
                book = Arc::default();
                continue;
            }
            if book.version != page.state.version {
                Arc::make_mut(&mut book).apply(account, &page);
                self.books.insert(account, Arc::clone(&book));
            }
            if page.next.is_none() {
                break;
            }
        }
        let wanted = address_key(account, address);
        Ok(book.addresses.iter().any(|(_, known)| *known == wanted))
    }
}

impl AddressBook {
    fn has_missed_changes(&self, page: &ContactsPage) -> bool {
        let kept = page.floor..=page.state.version;
        self.start.is_some_and(|start| {
            start.epoch != page.state.epoch || !kept.contains(&self.version.max(start.version))
        })
    }

    fn apply(&mut self, account: AccountId, page: &ContactsPage) {
        self.start.get_or_insert(page.state);
        self.version = page.next.unwrap_or(page.state.version);
        let changed = page.cards.iter().map(|card| &card.id).chain(&page.destroyed);
        let changed: HashSet<u64> = changed.map(|id| id.key).collect();
        self.addresses.retain(|(card, _)| !changed.contains(card));
        for stored in &page.cards {
            let card: Card = serde_json::from_str(&stored.content).unwrap_or_default();
            for email in card.emails.values().take(ADDRESSES_MAX - self.addresses.len()) {
                if let Ok(address) = Address::parse_lenient(email.address.trim()) {
                    self.addresses.push((stored.id.key, address_key(account, &address)));
                }
            }
        }
    }
}
