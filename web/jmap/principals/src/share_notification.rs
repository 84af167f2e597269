//! `ShareNotification` (RFC 9670 §3). The server creates none, so the collection is always empty.
//! Clients learn of a new share from the session object.

use mailrook_jmap::{
    Arguments, CallContext, ChangesArguments, GetArguments, Invocation, MethodError,
    MethodErrorType, QueryArguments, QueryChangesArguments, SetArguments, SetError, SetErrorType,
    collection::{
        ObjectCondition, changes_response, digest_state, get_response, query_response,
        unchanged_query_response,
    },
};
use serde::Deserialize;
use serde_json::Value;

use crate::refuse_set;

/// Accepts any filter condition, because there are no objects to match.
#[derive(Deserialize)]
struct AnyCondition {}

impl ObjectCondition for AnyCondition {
    const SORT_PROPERTIES: &[(&str, &str)] = &[("created", "created")];

    fn holds(&self, _: &Value) -> bool {
        false
    }
}

pub(crate) fn call(
    name: &str,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Invocation, MethodError> {
    let reply = match name {
        "ShareNotification/get" => {
            let get = GetArguments::take(&mut arguments, &context.limits)?;
            context.account(&get.account_id)?;
            Invocation::reply(name, &get_response(get, Vec::new()))
        }
        "ShareNotification/changes" => {
            let changes = ChangesArguments::take(&mut arguments)?;
            context.account(&changes.account_id)?;
            Invocation::reply(name, &changes_response(changes, &[])?)
        }
        "ShareNotification/set" => {
            let set = SetArguments::take(&mut arguments, &context.limits)?;
            context.account(&set.account_id)?;
            let forbidden = SetError::new(SetErrorType::Forbidden, "only destroy is supported");
            let unknown = SetError::new(SetErrorType::NotFound, "there is no such notification");
            let response = refuse_set(set, digest_state(&[]), &forbidden, &unknown)?;
            Invocation::reply(name, &response)
        }
        "ShareNotification/query" => {
            let query = QueryArguments::<AnyCondition>::take(&mut arguments)?;
            context.account(&query.account_id)?;
            Invocation::reply(name, &query_response(query, Vec::new())?)
        }
        "ShareNotification/queryChanges" => {
            let query = QueryChangesArguments::<AnyCondition>::take(&mut arguments)?;
            context.account(&query.account_id)?;
            Invocation::reply(name, &unchanged_query_response(query, &[])?)
        }
        _ => return Err(MethodErrorType::UnknownMethod.into()),
    };
    arguments.finish()?;
    Ok(reply)
}
