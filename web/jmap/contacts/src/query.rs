//! `ContactCard/query` and `/queryChanges` (RFC 9610 §3.3 and §3.4).

use std::{cmp::Ordering, collections::BTreeSet};

use mailrook_jmap::{
    AddedItem, Arguments, CallContext, Comparator, Filter, MethodError, MethodErrorType,
    QueryArguments, QueryChangesArguments, QueryChangesResponse, QueryResponse,
};
use mailrook_store_api::shard::{CardId, ContactsState};
use mailrook_types::AccountId;
use tokio::task::spawn_blocking;

use crate::{
    ContactMethods, Object,
    changes::read_changes,
    filter::{CardTest, compile},
    ids::{card_id, parse_card_id, parse_state, state_string},
    indexed_card::{Field, IndexedCard},
};

/// Runs `ContactCard/query`.
pub(crate) async fn query(
    methods: &ContactMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<QueryResponse, MethodError> {
    let mut query: QueryArguments<Object> = QueryArguments::take(&mut arguments)?;
    arguments.finish()?;
    let account = context.account(&query.account_id)?;
    let (state, results) = search(methods, account, query.filter.take(), &query.sort).await?;
    let start = query.start(results.len(), |anchor| {
        let anchor = parse_card_id(anchor)?;
        results.iter().position(|id| *id == anchor)
    })?;
    let limit = query.limit.and_then(|limit| usize::try_from(limit).ok());
    let ids = results.iter().skip(start).take(limit.unwrap_or(usize::MAX));
    Ok(QueryResponse {
        account_id: query.account_id,
        query_state: state_string(state),
        can_calculate_changes: true,
        position: start as u64,
        ids: ids.copied().map(card_id).collect(),
        total: query.calculate_total.then_some(results.len() as u64),
        limit: None,
    })
}

/// Runs `ContactCard/queryChanges`. Every changed card is removed, and added again if it matches
/// (RFC 8620 §5.6).
pub(crate) async fn query_changes(
    methods: &ContactMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<QueryChangesResponse, MethodError> {
    let mut query: QueryChangesArguments<Object> = QueryChangesArguments::take(&mut arguments)?;
    arguments.finish()?;
    let account = context.account(&query.account_id)?;
    let since = parse_state(&query.since_query_state);
    let since = since.ok_or(MethodErrorType::CannotCalculateChanges)?;
    let (state, results) = search(methods, account, query.filter.take(), &query.sort).await?;
    // Read after the results, so that no change between the two states is missing.
    let page = read_changes(methods, account, since, None).await?;
    if page.next.is_some() {
        return Err(MethodErrorType::CannotCalculateChanges.into());
    }
    let changed = page.cards.iter().map(|card| card.id).chain(page.destroyed);
    let changed = BTreeSet::from_iter(changed);
    let removed = changed.iter().filter(|id| id.created <= since.version);
    let removed = Vec::from_iter(removed.copied().map(card_id));
    let added = (0..).zip(&results).filter(|(_, id)| changed.contains(*id));
    let added = Vec::from_iter(added.map(|(index, id)| AddedItem { id: card_id(*id), index }));
    let count = (removed.len() + added.len()) as u64;
    if query.max_changes.is_some_and(|max| count > max) {
        return Err(MethodErrorType::TooManyChanges.into());
    }
    Ok(QueryChangesResponse {
        account_id: query.account_id,
        old_query_state: query.since_query_state,
        new_query_state: state_string(state),
        total: query.calculate_total.then_some(results.len() as u64),
        removed,
        added,
    })
}

/// Returns the current state and the sorted matching cards. Ties are in order of creation.
async fn search(
    methods: &ContactMethods,
    account: AccountId,
    filter: Option<Filter<Object>>,
    sort: &[Comparator],
) -> Result<(ContactsState, Vec<CardId>), MethodError> {
    let filter = compile(filter)?;
    let sort: Vec<SortKey> = sort.iter().map(SortKey::parse).collect::<Result<_, _>>()?;
    let index = methods.indexes.current(&methods.store, account).await?;
    let results = spawn_blocking(move || {
        let mut cards = Vec::from_iter(&index.cards);
        cards.retain(|(id, card)| filter.matches(&|test: &CardTest| test.holds(**id, card)));
        cards.sort_unstable_by(|(one_id, one), (other_id, other)| {
            let mut orders = sort.iter().map(|by| by.compare(one, other));
            let order = orders.find(|order| order.is_ne());
            order.unwrap_or_else(|| one_id.created.cmp(&other_id.created))
        });
        let ids = Vec::from_iter(cards.into_iter().map(|(id, _)| *id));
        (index.state, ids)
    });
    (results.await).map_err(|_| MethodErrorType::ServerFail.into())
}

/// Sort property (RFC 9610 §3.3.2), with its direction.
struct SortKey {
    property: SortProperty,
    is_ascending: bool,
}

enum SortProperty {
    Created,
    Updated,
    /// Sorts by the first text of the first listed field that the card has.
    Text(&'static [Field]),
}

impl SortKey {
    fn parse(by: &Comparator) -> Result<SortKey, MethodError> {
        let property = match by.property.as_str() {
            "created" => SortProperty::Created,
            "updated" => SortProperty::Updated,
            "name" => SortProperty::Text(&[Field::Name, Field::Organization, Field::Email]),
            "name/given" => SortProperty::Text(&[Field::Given]),
            "name/surname" => SortProperty::Text(&[Field::Surname]),
            "name/surname2" => SortProperty::Text(&[Field::Surname2]),
            other => {
                let text = format!("cards cannot be sorted by \"{other}\"");
                return Err(MethodError::new(MethodErrorType::UnsupportedSort, text));
            }
        };
        Ok(SortKey { property, is_ascending: by.is_ascending })
    }

    fn compare(&self, one: &IndexedCard, other: &IndexedCard) -> Ordering {
        let order = match self.property {
            SortProperty::Created => one.created.cmp(&other.created),
            SortProperty::Updated => one.updated.cmp(&other.updated),
            SortProperty::Text(fields) => {
                let texts = [one, other].map(|of| fields.iter().find_map(|field| of.first(*field)));
                texts[0].cmp(&texts[1])
            }
        };
        match self.is_ascending {
            true => order,
            false => order.reverse(),
        }
    }
}
