//! `/query` and `/queryChanges` (RFC 8620 §5.5 and §5.6).

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use super::take_max_changes;
use crate::{Arguments, Id, MethodError, MethodErrorType};

/// Maximum number of operators and conditions in a filter. Each may be evaluated for every object
/// in an account.
const FILTER_PARTS_MAX: usize = 250;

/// Conditions that objects have to meet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter<C> {
    /// Boolean combination of filters.
    Operator(FilterOperator, Vec<Filter<C>>),
    /// Single filter condition, whose form depends on the data type.
    Condition(C),
}

/// Boolean operator that combines filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum FilterOperator {
    /// Matches if all nested filters match.
    And,
    /// Matches if at least one nested filter matches.
    Or,
    /// Matches if none of the nested filters matches.
    Not,
}

impl<C: DeserializeOwned> Filter<C> {
    /// Takes the argument `filter`.
    fn take(arguments: &mut Arguments) -> Result<Option<Filter<C>>, MethodError> {
        let mut parts_left = FILTER_PARTS_MAX;
        let filter = arguments.take_optional("filter")?;
        filter.map(|filter| Filter::parse(filter, &mut parts_left)).transpose()
    }

    /// Parses a filter. The JSON depth limit bounds the recursion.
    fn parse(filter: Value, parts_left: &mut usize) -> Result<Filter<C>, MethodError> {
        let wrong = |problem: &dyn std::fmt::Display| {
            MethodError::invalid_arguments(format_args!("invalid filter: {problem}"))
        };
        *parts_left = parts_left.checked_sub(1).ok_or_else(|| {
            let text = format!("the filter has more than {FILTER_PARTS_MAX} conditions");
            MethodError::new(MethodErrorType::UnsupportedFilter, text)
        })?;
        let Value::Object(mut object) = filter else {
            return Err(wrong(&"expected an object"));
        };
        let Some(operator) = object.remove("operator") else {
            let condition = serde_json::from_value(Value::Object(object));
            return condition.map(Filter::Condition).map_err(|error| wrong(&error));
        };
        let operator = serde_json::from_value(operator).map_err(|error| wrong(&error))?;
        let Some(Value::Array(conditions)) = object.remove("conditions") else {
            return Err(wrong(&"an operator requires a \"conditions\" array"));
        };
        if let Some(unknown) = object.keys().next() {
            return Err(wrong(&format_args!("unknown operator property \"{unknown}\"")));
        }
        let conditions =
            conditions.into_iter().map(|condition| Filter::parse(condition, parts_left));
        Ok(Filter::Operator(operator, conditions.collect::<Result<_, _>>()?))
    }
}

impl<C> Filter<C> {
    /// True if an object matches the filter. `holds` evaluates one condition.
    pub fn matches(&self, holds: &impl Fn(&C) -> bool) -> bool {
        match self {
            Filter::Condition(condition) => holds(condition),
            Filter::Operator(operator, parts) => {
                let mut parts = parts.iter();
                match operator {
                    FilterOperator::And => parts.all(|part| part.matches(holds)),
                    FilterOperator::Or => parts.any(|part| part.matches(holds)),
                    FilterOperator::Not => !parts.any(|part| part.matches(holds)),
                }
            }
        }
    }
}

/// Property to sort by.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Comparator {
    /// Property to sort by; empty if the client omitted it, in which case `details` may imply one.
    #[serde(default)]
    pub property: String,
    /// True for ascending order, false for descending.
    #[serde(default = "ascending", deserialize_with = "ascending_if_null")]
    pub is_ascending: bool,
    /// Collation algorithm for strings.
    #[serde(default)]
    pub collation: Option<String>,
    /// Properties that the data type adds, such as `keyword`.
    #[serde(flatten)]
    pub details: Map<String, Value>,
}

fn ascending() -> bool {
    true
}

fn ascending_if_null<'de, D: serde::Deserializer<'de>>(value: D) -> Result<bool, D::Error> {
    Ok(Option::deserialize(value)?.unwrap_or_else(ascending))
}

/// Maximum number of comparators; more than any data type has sortable properties.
const COMPARATORS_MAX: usize = 20;

fn take_sort(arguments: &mut Arguments) -> Result<Vec<Comparator>, MethodError> {
    let sort: Vec<Comparator> = arguments.take_optional("sort")?.unwrap_or_default();
    let is_empty = |by: &Comparator| by.property.is_empty() && by.details.is_empty();
    if sort.iter().any(is_empty) {
        let text = "each comparator of \"sort\" needs a \"property\"";
        return Err(MethodError::invalid_arguments(text));
    }
    match sort.len() > COMPARATORS_MAX {
        false => Ok(sort),
        true => Err(MethodError::new(
            MethodErrorType::UnsupportedSort,
            format_args!("\"sort\" has more than {COMPARATORS_MAX} comparators"),
        )),
    }
}

/// Arguments of a `/query`.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryArguments<C> {
    /// Account id.
    pub account_id: Id,
    /// Conditions; `None` for all objects.
    pub filter: Option<Filter<C>>,
    /// Sort order, most significant comparator first.
    pub sort: Vec<Comparator>,
    /// Index of the first result to return; counted from the end if negative.
    pub position: i64,
    /// Object at which the results start, overriding `position`.
    pub anchor: Option<Id>,
    /// Offset of the first result from the anchor.
    pub anchor_offset: i64,
    /// Maximum number of results.
    pub limit: Option<u64>,
    /// True to return the total number of results.
    pub calculate_total: bool,
}

impl<C: DeserializeOwned> QueryArguments<C> {
    /// Takes the arguments common to all `/query` methods.
    ///
    /// # Errors
    /// `invalidArguments`, or `unsupportedFilter` or `unsupportedSort` if the query is too
    /// expensive.
    pub fn take(arguments: &mut Arguments) -> Result<QueryArguments<C>, MethodError> {
        Ok(QueryArguments {
            account_id: arguments.take("accountId")?,
            filter: Filter::take(arguments)?,
            sort: take_sort(arguments)?,
            position: arguments.take_or("position", 0)?,
            anchor: arguments.take_optional("anchor")?,
            anchor_offset: arguments.take_or("anchorOffset", 0)?,
            limit: arguments.take_optional("limit")?,
            calculate_total: arguments.take_or("calculateTotal", false)?,
        })
    }
}

impl<C> QueryArguments<C> {
    /// Computes the index of the first result to return out of `total` (RFC 8620 §5.5). `find`
    /// returns the anchor's index.
    ///
    /// # Errors
    /// `anchorNotFound` if the anchor is not among the results.
    pub fn start(
        &self,
        total: usize,
        find: impl FnOnce(&Id) -> Option<usize>,
    ) -> Result<usize, MethodError> {
        let total = i64::try_from(total).unwrap_or(i64::MAX);
        let start = match &self.anchor {
            Some(anchor) => {
                let found = find(anchor).ok_or(MethodErrorType::AnchorNotFound)?;
                let found = i64::try_from(found).unwrap_or(i64::MAX);
                found.saturating_add(self.anchor_offset)
            }
            None if self.position < 0 => total.saturating_add(self.position),
            None => self.position,
        };
        Ok(usize::try_from(start.clamp(0, total)).unwrap_or(0))
    }
}

/// Response of a `/query`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueryResponse {
    /// Account id.
    pub account_id: Id,
    /// State string of the query results, for use with `/queryChanges`.
    pub query_state: String,
    /// True if `/queryChanges` supports this query.
    pub can_calculate_changes: bool,
    /// Index of the first returned result.
    pub position: u64,
    /// Ids of the matching objects in the requested window, in sort order.
    pub ids: Vec<Id>,
    /// Total number of results, if requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
    /// Limit that the server applied, if it differs from the one that the client requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
}

/// Arguments of a `/queryChanges`.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryChangesArguments<C> {
    /// Account id.
    pub account_id: Id,
    /// Conditions of the query.
    pub filter: Option<Filter<C>>,
    /// Sort order of the query.
    pub sort: Vec<Comparator>,
    /// State of the results that the client knows.
    pub since_query_state: String,
    /// Maximum number of changes in the response, at least 1.
    pub max_changes: Option<u64>,
    /// Last result that the client has cached. Changes after it may be omitted.
    pub up_to_id: Option<Id>,
    /// True to return the total number of results.
    pub calculate_total: bool,
}

impl<C: DeserializeOwned> QueryChangesArguments<C> {
    /// Takes the arguments common to all `/queryChanges` methods.
    ///
    /// # Errors
    /// `invalidArguments`, or `unsupportedFilter` or `unsupportedSort` if the query is too
    /// expensive.
    pub fn take(arguments: &mut Arguments) -> Result<QueryChangesArguments<C>, MethodError> {
        Ok(QueryChangesArguments {
            account_id: arguments.take("accountId")?,
            filter: Filter::take(arguments)?,
            sort: take_sort(arguments)?,
            since_query_state: arguments.take("sinceQueryState")?,
            max_changes: take_max_changes(arguments)?,
            up_to_id: arguments.take_optional("upToId")?,
            calculate_total: arguments.take_or("calculateTotal", false)?,
        })
    }
}

/// Response of a `/queryChanges`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueryChangesResponse {
    /// Account id.
    pub account_id: Id,
    /// Query state that the client sent as `sinceQueryState`.
    pub old_query_state: String,
    /// State of the results with these changes.
    pub new_query_state: String,
    /// Total number of results, if requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
    /// Ids to remove from the client's cached results.
    pub removed: Vec<Id>,
    /// Results to insert after the removals, by ascending index.
    pub added: Vec<AddedItem>,
}

/// Object to insert into the client's cached query results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AddedItem {
    /// Object id.
    pub id: Id,
    /// Index in the results.
    pub index: u64,
}
