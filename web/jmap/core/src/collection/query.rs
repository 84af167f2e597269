//! `/query` and `/queryChanges` for data types with few objects, which are all read and then
//! filtered.

use std::cmp::Ordering;

use serde_json::Value;

use super::digest_state;
use crate::{
    Id, MethodError, MethodErrorType, QueryArguments, QueryChangesArguments, QueryChangesResponse,
    QueryResponse,
};

/// Condition of a filter.
pub trait ObjectCondition {
    /// Supported sort names, each with the property that it sorts by.
    const SORT_PROPERTIES: &[(&str, &str)];

    /// True if an object meets the condition.
    fn holds(&self, object: &Value) -> bool;
}

/// Response of a `/query`.
///
/// # Errors
/// `unsupportedSort` or `anchorNotFound`.
pub fn query_response<C: ObjectCondition>(
    query: QueryArguments<C>,
    all: Vec<(Id, Value)>,
) -> Result<QueryResponse, MethodError> {
    let query_state = digest_state(&all);
    let mut sort = Vec::new();
    for by in &query.sort {
        let mut known = C::SORT_PROPERTIES.iter();
        let Some((_, property)) = known.find(|(name, _)| *name == by.property) else {
            let text = format!("these objects cannot be sorted by \"{}\"", by.property);
            return Err(MethodError::new(MethodErrorType::UnsupportedSort, text));
        };
        sort.push((*property, by.is_ascending));
    }
    let mut found = all;
    if let Some(filter) = &query.filter {
        found.retain(|(_, object)| filter.matches(&|condition: &C| condition.holds(object)));
    }
    found.sort_by(|(_, one), (_, other)| {
        let orders = sort.iter().map(|(property, is_ascending)| {
            let order = compare(&one[*property], &other[*property]);
            if *is_ascending { order } else { order.reverse() }
        });
        orders.fold(Ordering::Equal, Ordering::then)
    });
    let ids: Vec<Id> = found.into_iter().map(|(id, _)| id).collect();
    let total = ids.len() as u64;
    let start = query.start(ids.len(), |anchor| ids.iter().position(|id| id == anchor))?;
    let limit = query.limit.and_then(|limit| usize::try_from(limit).ok());
    let ids = ids.into_iter().skip(start).take(limit.unwrap_or(usize::MAX));
    Ok(QueryResponse {
        account_id: query.account_id,
        query_state,
        can_calculate_changes: false,
        position: start as u64,
        ids: ids.collect(),
        total: query.calculate_total.then_some(total),
        limit: None,
    })
}

/// Compares two values of a property, both booleans, numbers or strings. Dates sort correctly as
/// strings.
fn compare(one: &Value, other: &Value) -> Ordering {
    let key = |value: &Value| (value.as_bool(), value.as_u64());
    let by_number = key(one).cmp(&key(other));
    by_number.then_with(|| one.as_str().cmp(&other.as_str()))
}

/// Builds the `/queryChanges` response for a data type with few objects.
///
/// # Errors
/// `cannotCalculateChanges` if any object has changed.
pub(super) fn unchanged_query_response<C: ObjectCondition>(
    query: QueryChangesArguments<C>,
    all: &[(Id, Value)],
) -> Result<QueryChangesResponse, MethodError> {
    let state = digest_state(all);
    if query.since_query_state != state {
        return Err(MethodErrorType::CannotCalculateChanges.into());
    }
    let matches = |object: &Value| {
        let filter = query.filter.as_ref();
        filter.is_none_or(|filter| filter.matches(&|condition: &C| condition.holds(object)))
    };
    let total = all.iter().filter(|(_, object)| matches(object)).count();
    Ok(QueryChangesResponse {
        account_id: query.account_id,
        old_query_state: state.clone(),
        new_query_state: state,
        total: query.calculate_total.then_some(total as u64),
        removed: Vec::new(),
        added: Vec::new(),
    })
}
