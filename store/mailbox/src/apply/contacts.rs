//! Creation, update and destruction of contact cards.

#[cfg(test)]
mod tests;

use mailrook_kv::{KvError, decrease_counter};

use crate::{
    AccountOperationReply, CardId, CardOutcome, CardWrite, CommandRefusal, ContactsChanged,
    ContactsOperation, ContactsState, StoredCard,
    contact_records::{self, CardRecord, ContactsRecord},
    key::{self, account_table},
    limits::{CARD_BATCH_MAX, CARD_BYTES_MAX, CARDS_BYTES_MAX, CARDS_MAX, DESTROYED_CARDS_MAX},
    transaction::{AccountEdit, HandlerResult},
};

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    operation: &ContactsOperation,
) -> HandlerResult<AccountOperationReply> {
    let writes = &operation.writes;
    let is_large = |write: &CardWrite| write.content_len() > CARD_BYTES_MAX;
    if writes.len() > CARD_BATCH_MAX || writes.iter().any(is_large) {
        let text = format!("{CARD_BATCH_MAX} contact cards of {CARD_BYTES_MAX} bytes at once");
        return Err(CommandRefusal::Limit(text).into());
    }
    let counters = contact_records::read(account.view.as_read_view(), account.id)?;
    let old_state = ContactsState { epoch: account.record.skips.0, version: counters.version };
    if operation.if_in_state.is_some_and(|state| state != old_state) {
        return Ok(AccountOperationReply::Contacts(None));
    }
    let mut edit = ContactsEdit { account, counters };
    let mut outcomes = Vec::with_capacity(writes.len());
    for write in writes {
        outcomes.push(match write {
            CardWrite::Create { key, token, content } => edit.create(*key, *token, content)?,
            CardWrite::Update(card) => edit.update(card)?,
            CardWrite::Destroy(id) => edit.destroy(*id)?,
        });
    }
    let version = edit.counters.version;
    if version != old_state.version {
        edit.commit()?;
    }
    Ok(AccountOperationReply::Contacts(Some(ContactsChanged {
        old_state,
        new_state: ContactsState { version, ..old_state },
        outcomes,
    })))
}

/// Changes that one operation makes to an account's cards.
struct ContactsEdit<'a, 'b> {
    account: &'a mut AccountEdit<'b>,
    counters: ContactsRecord,
}

impl ContactsEdit<'_, '_> {
    fn create(
        &mut self,
        key: u64,
        token: Option<u64>,
        content: &str,
    ) -> Result<CardOutcome, KvError> {
        if let Some(existing) = self.read(key)? {
            let created = existing.created;
            return Ok(match token.is_some() && existing.token == token {
                true => CardOutcome::Done(CardId { key, created }),
                false => CardOutcome::Exists(CardId { key, created }),
            });
        }
        let bytes = self.counters.bytes + content.len() as u64;
        if self.counters.cards >= CARDS_MAX || bytes > CARDS_BYTES_MAX {
            return Ok(CardOutcome::NoSpace);
        }
        let created = self.counters.version + 1;
        let id = CardId { key, created };
        self.insert(id, token, content)?;
        Ok(CardOutcome::Done(id))
    }

    fn update(&mut self, card: &StoredCard) -> Result<CardOutcome, KvError> {
        let Some(old) = self.find(card.id)? else {
            return Ok(CardOutcome::NotFound);
        };
        if old.version != card.version {
            return Ok(CardOutcome::Conflict);
        }
        let growth = card.content.len().saturating_sub(old.content.len()) as u64;
        if growth > CARDS_BYTES_MAX.saturating_sub(self.counters.bytes) {
            return Ok(CardOutcome::NoSpace);
        }
        if old.content != card.content {
            self.remove(card.id, &old)?;
            self.insert(card.id, old.token, &card.content)?;
        }
        Ok(CardOutcome::Done(card.id))
    }

    fn destroy(&mut self, id: CardId) -> Result<CardOutcome, KvError> {
        let Some(old) = self.find(id)? else {
            return Ok(CardOutcome::NotFound);
        };
        self.remove(id, &old)?;
        self.counters.version += 1;
        self.counters.destroyed += 1;
        let version = self.counters.version;
        self.set(account_table::DESTROYED_CARD, version, Some(id.encode()))?;
        Ok(CardOutcome::Done(id))
    }

    /// Prunes the oldest records of destroyed cards, writes the counters, and wakes the account's
    /// watchers.
    fn commit(mut self) -> Result<(), KvError> {
        let excess = self.counters.destroyed.saturating_sub(DESTROYED_CARDS_MAX);
        if excess > 0 {
            let (table, floor) = (account_table::DESTROYED_CARD, self.counters.floor);
            let view = self.account.view.as_read_view();
            let oldest = contact_records::read_index(view, self.account.id, table, floor, excess)?;
            for (version, _) in oldest {
                self.set(table, version, None)?;
                self.counters.destroyed -= 1;
                self.counters.floor = version;
            }
        }
        self.account.modseq();
        let key = key::account_table_prefix(self.account.id, account_table::CONTACTS);
        self.account.set(key, Some(self.counters.encode()))
    }

    fn read(&self, key: u64) -> Result<Option<CardRecord>, KvError> {
        contact_records::read_card(self.account.view.as_read_view(), self.account.id, key)
    }

    fn find(&self, id: CardId) -> Result<Option<CardRecord>, KvError> {
        Ok(self.read(id.key)?.filter(|card| card.created == id.created))
    }

    /// Stores a card at the next version.
    fn insert(&mut self, id: CardId, token: Option<u64>, content: &str) -> Result<(), KvError> {
        self.counters.version += 1;
        self.counters.cards += 1;
        self.counters.bytes += content.len() as u64;
        let card = CardRecord {
            created: id.created,
            version: self.counters.version,
            token,
            content: content.to_owned(),
        };
        self.set(account_table::CARD, id.key, Some(card.encode()))?;
        self.set(account_table::CHANGED_CARD, card.version, Some(id.encode()))
    }

    fn remove(&mut self, id: CardId, old: &CardRecord) -> Result<(), KvError> {
        let counters = &mut self.counters;
        counters.cards = decrease_counter(counters.cards, 1);
        counters.bytes = decrease_counter(counters.bytes, old.content.len() as u64);
        self.set(account_table::CARD, id.key, None)?;
        self.set(account_table::CHANGED_CARD, old.version, None)
    }

    fn set(&mut self, table: u8, number: u64, value: Option<Vec<u8>>) -> Result<(), KvError> {
        let key = key::card_entry(self.account.id, table, number);
        self.account.set(key, value)
    }
}
