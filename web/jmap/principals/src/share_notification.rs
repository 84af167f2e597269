//! `ShareNotification` (RFC 9670 §3). The server creates none, so the collection is always empty.
//! Clients learn of a new share from the session object.

use std::future::ready;

use mailrook_jmap::{
    Arguments, CallContext, Id, Invocation, MethodError, MethodErrorType, SetArguments, SetError,
    SetErrorType,
    collection::{ObjectCondition, digest_state, read_collection},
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

pub(crate) async fn call(
    name: &str,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Invocation, MethodError> {
    match name {
        "ShareNotification/set" => {
            let set = SetArguments::take(&mut arguments, &context.limits)?;
            context.account(&set.account_id)?;
            let forbidden = SetError::new(SetErrorType::Forbidden, "only destroy is supported");
            let unknown = SetError::new(SetErrorType::NotFound, "there is no such notification");
            let response = refuse_set(set, digest_state(&[]), &forbidden, &unknown)?;
            arguments.finish()?;
            Ok(Invocation::reply(name, &response))
        }
        _ if name.starts_with("ShareNotification/") => {
            let load = |id: Id| ready(context.account(&id).map(|_| Vec::new()));
            read_collection::<AnyCondition, _>(name, arguments, &context.limits, load).await
        }
        _ => Err(MethodErrorType::UnknownMethod.into()),
    }
}
