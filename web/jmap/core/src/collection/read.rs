//! All reading methods of a data type with few objects.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{
    ObjectCondition, changes_response, get_response, query::unchanged_query_response,
    query_response,
};
use crate::{
    Arguments, ChangesArguments, GetArguments, Id, Invocation, Limits, MethodError,
    MethodErrorType, QueryArguments, QueryChangesArguments,
};

/// Answers the `/get`, `/changes`, `/query` or `/queryChanges` called `name`, with conditions of
/// type `C`. `load` reads all objects of the account with that id.
///
/// # Errors
/// `unknownMethod` for any other name, or the error of the method or of `load`.
pub async fn read_collection<C, F>(
    name: &str,
    mut arguments: Arguments,
    limits: &Limits,
    load: impl FnOnce(Id) -> F,
) -> Result<Invocation, MethodError>
where
    C: ObjectCondition + DeserializeOwned,
    F: Future<Output = Result<Vec<(Id, Value)>, MethodError>>,
{
    match name.split_once('/').unwrap_or_default().1 {
        "get" => {
            let get = GetArguments::take(&mut arguments, limits)?;
            arguments.finish()?;
            let all = load(get.account_id.clone()).await?;
            Ok(Invocation::reply(name, &get_response(get, all)))
        }
        "changes" => {
            let changes = ChangesArguments::take(&mut arguments)?;
            arguments.finish()?;
            let all = load(changes.account_id.clone()).await?;
            Ok(Invocation::reply(name, &changes_response(changes, &all)?))
        }
        "query" => {
            let query = QueryArguments::<C>::take(&mut arguments)?;
            arguments.finish()?;
            let all = load(query.account_id.clone()).await?;
            Ok(Invocation::reply(name, &query_response(query, all)?))
        }
        "queryChanges" => {
            let query = QueryChangesArguments::<C>::take(&mut arguments)?;
            arguments.finish()?;
            let all = load(query.account_id.clone()).await?;
            Ok(Invocation::reply(name, &unchanged_query_response(query, &all)?))
        }
        _ => Err(MethodErrorType::UnknownMethod.into()),
    }
}
