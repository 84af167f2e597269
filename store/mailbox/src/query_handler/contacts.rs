//! Queries about contact cards.

use mailrook_kv::{AnswerBudget, KvError, ReadView};
use mailrook_types::AccountId;

use crate::{
    CardId, ContactsPage, ContactsQuery, ContactsState, StoredCard, contact_records,
    field_reader::Damage,
    key::account_table,
    limits::{CARD_BATCH_MAX, CARD_CHANGES_MAX},
    record::Skips,
};

pub(super) fn answer(
    view: &dyn ReadView,
    account: AccountId,
    skips: Skips,
    query: &ContactsQuery,
) -> Result<ContactsPage, KvError> {
    let counters = contact_records::read(view, account)?;
    let mut page = ContactsPage {
        state: ContactsState { epoch: skips.0, version: counters.version },
        floor: counters.floor,
        ..ContactsPage::default()
    };
    match query {
        ContactsQuery::Cards(keys) => add_cards(&mut page, view, account, keys)?,
        ContactsQuery::Changes { since, .. } if *since >= counters.version => {}
        ContactsQuery::Changes { since, limit, with_content } => {
            add_changes(&mut page, view, account, *since, *limit, *with_content)?
        }
    }
    Ok(page)
}

fn add_cards(
    page: &mut ContactsPage,
    view: &dyn ReadView,
    account: AccountId,
    keys: &[u64],
) -> Result<(), KvError> {
    let mut budget = AnswerBudget::default();
    for (index, &key) in keys.iter().enumerate() {
        let card = contact_records::read_card(view, account, key)?;
        let len = card.as_ref().map_or(0, |card| card.content.len());
        if index == CARD_BATCH_MAX || !budget.try_reserve(len) {
            page.next = Some(index as u64);
            break;
        }
        page.cards.extend(card.map(|card| StoredCard {
            id: CardId { key, created: card.created },
            version: card.version,
            content: card.content,
        }));
    }
    Ok(())
}

fn add_changes(
    page: &mut ContactsPage,
    view: &dyn ReadView,
    account: AccountId,
    since: u64,
    limit: u32,
    with_content: bool,
) -> Result<(), KvError> {
    let limit = limit.clamp(1, CARD_CHANGES_MAX);
    let mut changes = Vec::new();
    for table in [account_table::CHANGED_CARD, account_table::DESTROYED_CARD] {
        // One entry beyond the limit shows that there is another page.
        let entries = contact_records::read_index(view, account, table, since, limit + 1)?;
        let exists = table == account_table::CHANGED_CARD;
        changes.extend(entries.into_iter().map(|(at, id)| (at, id, exists)));
    }
    changes.sort_unstable();
    let (mut budget, mut last) = (AnswerBudget::default(), since);
    for (index, (version, id, exists)) in changes.into_iter().enumerate() {
        let mut content = String::new();
        if exists && with_content {
            let card = contact_records::read_card(view, account, id.key)?;
            content = card.ok_or(Damage("a contact card is missing"))?.content;
        }
        if index == limit as usize || !budget.try_reserve(content.len()) {
            page.next = Some(last);
            break;
        }
        last = version;
        match exists {
            true => page.cards.push(StoredCard { id, version, content }),
            false => page.destroyed.push(id),
        }
    }
    Ok(())
}
