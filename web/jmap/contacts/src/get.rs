//! `ContactCard/get` (RFC 9610 §3.1).

use std::collections::{BTreeMap, BTreeSet};

use mailrook_jmap::{
    Arguments, CallContext, GetArguments, GetResponse, Id, MethodError, MethodErrorType,
};
use mailrook_store_api::shard::{ContactsQuery, limits::CARD_CHANGES_MAX};
use mailrook_types::AccountId;
use serde_json::Value;

use crate::{
    ContactMethods,
    card::to_object,
    found,
    ids::{card_id, parse_card_id, state_string},
};

/// Bytes charged to the request's budget for each JSON value: about the memory of a small object. A
/// card of many tiny values takes a hundred times the size of its text.
const VALUE_BYTES: usize = 512;

/// Runs `ContactCard/get`.
pub(crate) async fn get(
    methods: &ContactMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<GetResponse, MethodError> {
    let get = GetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    let account = context.account(&get.account_id)?;
    context.budget.spend(0)?;
    let (ids, listed_state) = match get.ids {
        Some(ids) => (ids, None),
        None => {
            let (ids, state) = all_ids(methods, account, context.limits.max_objects_in_get).await?;
            (ids, Some(state))
        }
    };
    let keys = Vec::from_iter(ids.iter().filter_map(parse_card_id).map(|card| card.key));
    let page = found(methods.store.cards(account, &keys).await)?;
    let mut cards = BTreeMap::from_iter(page.cards.into_iter().map(|of| (card_id(of.id), of)));
    let properties: Option<BTreeSet<String>> = get.properties.map(BTreeSet::from_iter);
    let (mut list, mut not_found) = (Vec::new(), Vec::new());
    for id in ids {
        let Some(card) = cards.remove(&id) else {
            not_found.push(id);
            continue;
        };
        let mut object = to_object(&card)?;
        if let Some(properties) = &properties {
            object.retain(|name, _| name == "id" || properties.contains(name));
        }
        let values: usize = object.values().map(count_values).sum();
        (context.budget).spend(card.content.len() + values * VALUE_BYTES)?;
        list.push(object);
        tokio::task::yield_now().await;
    }
    if listed_state.is_some() {
        // These were destroyed a moment ago, and the client has not asked for them.
        not_found.clear();
    }
    Ok(GetResponse {
        account_id: get.account_id,
        state: listed_state.unwrap_or_else(|| state_string(page.state)),
        list,
        not_found,
    })
}

/// Lists all cards of an account, which must have at most `limit`, and returns the state from before
/// the listing.
async fn all_ids(
    methods: &ContactMethods,
    account: AccountId,
    limit: usize,
) -> Result<(Vec<Id>, String), MethodError> {
    let (mut ids, mut since, mut first_state) = (BTreeSet::new(), 0, None);
    loop {
        let query = ContactsQuery::Changes { since, limit: CARD_CHANGES_MAX, with_content: false };
        let page = found(methods.store.contacts(account, query).await)?;
        let state = *first_state.get_or_insert(page.state);
        ids.extend(page.cards.iter().map(|card| card_id(card.id)));
        if ids.len() > limit {
            let text = "the card count exceeds \"maxObjectsInGet\": get ids with ContactCard/query";
            return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
        }
        match page.next {
            Some(next) => since = next,
            None => return Ok((Vec::from_iter(ids), state_string(state))),
        }
    }
}

fn count_values(value: &Value) -> usize {
    let nested: usize = match value {
        Value::Array(items) => items.iter().map(count_values).sum(),
        Value::Object(object) => object.values().map(count_values).sum(),
        _ => 0,
    };
    nested + 1
}
