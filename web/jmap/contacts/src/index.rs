//! Cache of the accounts' searchable cards. Every use reads the changes from the store first, so a
//! query sees everything committed before it, on any node.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::Cache;
use mailrook_jmap::{MethodError, MethodErrorType};
use mailrook_store_api::{
    Mailstore,
    shard::{CardId, ContactsPage, ContactsQuery, ContactsState, limits::CARD_CHANGES_MAX},
};
use mailrook_types::AccountId;
use tokio::task::spawn_blocking;

use crate::{found, indexed_card::IndexedCard};

/// Time after which an unused index is dropped.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// Maximum pages read for one update of an index; the largest account has about 20.
const PAGES_MAX: usize = 100;

/// All cards of an account at a given state.
#[derive(Clone, Default)]
pub(crate) struct CardIndex {
    pub(crate) state: ContactsState,
    pub(crate) cards: BTreeMap<CardId, Arc<IndexedCard>>,
}

impl CardIndex {
    fn apply(&mut self, page: ContactsPage) {
        for card in page.cards {
            let indexed = Arc::new(IndexedCard::new(&card.content));
            self.cards.insert(card.id, indexed);
        }
        for id in page.destroyed {
            self.cards.remove(&id);
        }
        if page.next.is_none() {
            self.state = page.state;
        }
    }
}

/// Indexes of the accounts that were queried recently.
pub(crate) struct IndexCache(Cache<AccountId, Arc<CardIndex>>);

impl Default for IndexCache {
    fn default() -> IndexCache {
        let weigh = |_: &AccountId, index: &Arc<CardIndex>| {
            let bytes: usize = index.cards.values().map(|card| card.bytes()).sum();
            u32::try_from(size_of::<CardIndex>() + bytes).unwrap_or(u32::MAX)
        };
        let cache = Cache::builder()
            .max_capacity(MemoryShare::JmapContacts.bytes())
            .max_entry_weight(MemoryShare::JmapContacts.entry_bytes_max());
        IndexCache(cache.weigher(weigh).time_to_idle(IDLE_MAX).build())
    }
}

impl IndexCache {
    /// Returns the current index of an account.
    pub(crate) async fn current(
        &self,
        store: &Arc<dyn Mailstore>,
        account: AccountId,
    ) -> Result<Arc<CardIndex>, MethodError> {
        let cached = self.0.get(&account).unwrap_or_default();
        let cached_state = cached.state;
        for start in [cached, Arc::default()] {
            if let Some(index) = catch_up(store, account, start).await? {
                if index.state != cached_state {
                    self.0.insert(account, Arc::clone(&index));
                }
                return Ok(index);
            }
        }
        let text = "the contacts are changing too fast to be searched";
        Err(MethodError::new(MethodErrorType::ServerUnavailable, text))
    }
}

/// Applies the changes since an index's state; `None` if the change history is incomplete.
async fn catch_up(
    store: &Arc<dyn Mailstore>,
    account: AccountId,
    mut index: Arc<CardIndex>,
) -> Result<Option<Arc<CardIndex>>, MethodError> {
    let mut since = index.state.version;
    // An empty index needs to know only of the cards that are destroyed while it is filled.
    let mut start = (since > 0).then_some(index.state);
    for _ in 0..PAGES_MAX {
        let query = ContactsQuery::Changes { since, limit: CARD_CHANGES_MAX, with_content: true };
        let page = found(store.contacts(account, query).await)?;
        if page.state == index.state {
            return Ok(Some(index));
        }
        let start = *start.get_or_insert(page.state);
        let history = page.floor..=page.state.version;
        if page.state.epoch != start.epoch || !history.contains(&since.max(start.version)) {
            break;
        }
        let next = page.next;
        let applied = spawn_blocking(move || {
            Arc::make_mut(&mut index).apply(page);
            index
        });
        index = applied.await.map_err(|_| MethodErrorType::ServerFail)?;
        match next {
            Some(version) => since = version,
            None => return Ok(Some(index)),
        }
    }
    Ok(None)
}
