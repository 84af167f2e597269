//! Reading and writing an account's contact cards.

use mailrook_shard::{
    CardWrite, ContactsPage, ContactsQuery,
    limits::{CARD_BATCH_BYTES_MAX, CARD_BATCH_MAX},
    shard_query,
};
use mailrook_types::AccountId;

use crate::{Mailstore, MailstoreCalls, StoreError};

impl dyn Mailstore {
    /// Returns one page of an account's cards; `None` if the account does not exist.
    ///
    /// # Errors
    /// The store cannot be reached.
    pub async fn contacts(
        &self,
        account: AccountId,
        query: ContactsQuery,
    ) -> Result<Option<ContactsPage>, StoreError> {
        self.read_account(account, shard_query::contacts(account, query)).await
    }

    /// Returns all cards with these keys; `None` if the account does not exist. The returned state
    /// is from the first read, so a later request for changes since that state misses nothing.
    ///
    /// # Errors
    /// The store cannot be reached.
    pub async fn cards(
        &self,
        account: AccountId,
        mut keys: &[u64],
    ) -> Result<Option<ContactsPage>, StoreError> {
        let query = ContactsQuery::Cards(keys.to_vec());
        let Some(mut all) = self.contacts(account, query).await? else {
            return Ok(None);
        };
        while let Some(count) = all.next {
            keys = keys.get(count as usize..).unwrap_or_default();
            let query = ContactsQuery::Cards(keys.to_vec());
            let Some(page) = self.contacts(account, query).await? else {
                return Ok(None);
            };
            all.cards.extend(page.cards);
            all.next = page.next;
        }
        Ok(Some(all))
    }
}

/// Splits writes into batches that each fit into one operation, keeping their order.
pub fn batch_card_writes(writes: impl IntoIterator<Item = CardWrite>) -> Vec<Vec<CardWrite>> {
    let (mut batches, mut bytes) = (Vec::<Vec<CardWrite>>::new(), 0);
    for write in writes {
        bytes += write.content_len();
        match batches.last_mut() {
            Some(last) if last.len() < CARD_BATCH_MAX && bytes <= CARD_BATCH_BYTES_MAX => {
                last.push(write);
            }
            _ => {
                bytes = write.content_len();
                batches.push(vec![write]);
            }
        }
    }
    batches
}
