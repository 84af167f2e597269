//! `SieveScript/get`, `/query` and `/validate` (RFC 9661 §2.3, §2.5 and §2.6).

use mailrook_jmap::{
    Arguments, CallContext, GetArguments, Id, IdReference, MethodError, QueryArguments,
    collection::{ObjectCondition, get_response, query_response},
};
use mailrook_sieve_store::{AccountSieve, ScriptId, ScriptInfo, SieveStore};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    SieveServices,
    blobs::{blob_id, read_text},
    error::{Failure, method_error},
    own_account,
};

/// Property that only queries see: the name in lowercase, for case-insensitive matching and
/// sorting.
const FOLDED_NAME: &str = "foldedName";

/// Conditions of `SieveScript/query`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct ScriptCondition {
    name: Option<String>,
    is_active: Option<bool>,
}

impl ObjectCondition for ScriptCondition {
    const SORT_PROPERTIES: &[(&str, &str)] = &[("name", FOLDED_NAME), ("isActive", "isActive")];

    fn holds(&self, script: &Value) -> bool {
        let name = script[FOLDED_NAME].as_str().unwrap_or_default();
        let contains = |part: &String| name.contains(&part.to_lowercase());
        self.name.as_ref().is_none_or(contains)
            && (self.is_active).is_none_or(|wanted| script["isActive"] == wanted)
    }
}

/// Runs `SieveScript/get`.
pub(crate) async fn get(
    store: &SieveStore,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Value, MethodError> {
    let get = GetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    let account = own_account(context, &get.account_id)?;
    let sieve = store.list(account).await.map_err(method_error)?;
    let object = |script: &ScriptInfo| (script_id(script.id), to_object(&sieve, script));
    let mut response = get_response(get, sieve.scripts.iter().map(object).collect());
    response.state = sieve.scripts_state.to_string();
    Ok(json!(response))
}

/// Runs `SieveScript/query`.
pub(crate) async fn query(
    store: &SieveStore,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Value, MethodError> {
    let query: QueryArguments<ScriptCondition> = QueryArguments::take(&mut arguments)?;
    arguments.finish()?;
    let account = own_account(context, &query.account_id)?;
    let sieve = store.list(account).await.map_err(method_error)?;
    let object = |script: &ScriptInfo| {
        let mut object = to_object(&sieve, script);
        object[FOLDED_NAME] = json!(script.name.to_lowercase());
        (script_id(script.id), object)
    };
    let response = query_response(query, sieve.scripts.iter().map(object).collect())?;
    Ok(json!(response))
}

/// Runs `SieveScript/validate`.
pub(crate) async fn validate(
    services: &SieveServices,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Value, MethodError> {
    let account_id: Id = arguments.take("accountId")?;
    let blob: IdReference = arguments.take("blobId")?;
    arguments.finish()?;
    let account = own_account(context, &account_id)?;
    let checked = match read_text(services, account, &blob, context).await {
        Ok(text) => services.sieve.check(account, &text).await.map_err(Failure::from),
        Err(failure) => Err(failure),
    };
    let error = checked.err().map(Failure::into_set_error).transpose()?;
    Ok(json!({"accountId": account_id, "error": error}))
}

/// JMAP id of a script.
pub(crate) fn script_id(script: ScriptId) -> Id {
    Id::parse(&format!("s{}", script.0)).expect("a letter and a number form a valid id")
}

/// Parses the canonical form of a script's id.
pub(crate) fn parse_script_id(id: &Id) -> Option<ScriptId> {
    let script = ScriptId(id.as_str().strip_prefix('s')?.parse().ok()?);
    (script_id(script) == *id).then_some(script)
}

/// `SieveScript` object (RFC 9661 §2.1).
pub(crate) fn to_object(sieve: &AccountSieve, script: &ScriptInfo) -> Value {
    json!({
        "id": script_id(script.id),
        "name": script.name,
        "blobId": blob_id(script),
        "isActive": sieve.active == Some(script.id),
    })
}
