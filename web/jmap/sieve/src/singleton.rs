//! `/get` and `/set` for settings, of which each account has exactly one object.

use mailrook_jmap::{
    Arguments, CallContext, GetArguments, Id, IdReference, MethodError, MethodErrorType,
    PatchObject, SetArguments, SetError, SetErrorType, SetResponse, collection::get_response,
};
use mailrook_sieve_store::{AccountSieve, SieveChanged, SieveError, SieveStore};
use mailrook_types::AccountId;
use serde_json::{Map, Value, json};

use crate::{
    error::{Failure, method_error},
    own_account,
    properties::Properties,
};

/// Fixed id of a singleton object, such as the vacation response (RFC 8621 §8).
const SINGLETON: &str = "singleton";

/// Maximum attempts of an update that races with other updates.
const ATTEMPTS_MAX: usize = 8;

/// Setting of an account as a JMAP data type.
pub(crate) trait Setting: Sized + Send {
    /// Returns the state number, and the properties besides `id`.
    fn read(
        store: &SieveStore,
        sieve: &AccountSieve,
    ) -> impl Future<Output = Result<(u64, Value), SieveError>> + Send;

    /// Takes all properties besides `id`. A missing one has its default.
    fn parse(properties: &mut Properties) -> Result<Self, SetError>;

    /// Stores the setting if its state number is still `state`.
    fn write(
        self,
        store: &SieveStore,
        account: AccountId,
        state: u64,
    ) -> impl Future<Output = Result<SieveChanged, SieveError>> + Send;
}

/// Runs `/get`.
pub(crate) async fn get<S: Setting>(
    store: &SieveStore,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Value, MethodError> {
    let get = GetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    let account = own_account(context, &get.account_id)?;
    let (state, object) = read::<S>(store, account).await?;
    let mut response = get_response(get, vec![(singleton_id(), Value::Object(object))]);
    response.state = state.to_string();
    Ok(json!(response))
}

/// Runs `/set`.
pub(crate) async fn set<S: Setting>(
    store: &SieveStore,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Value, MethodError> {
    let set = SetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    let account = own_account(context, &set.account_id)?;
    for _ in 0..ATTEMPTS_MAX {
        // A patch is applied to the current object, so it starts over after a concurrent change.
        match try_set::<S>(store, account, &set).await {
            Err(error)
                if error.kind == MethodErrorType::StateMismatch && set.if_in_state.is_none() => {}
            result => return result.map(|response| json!(response)),
        }
    }
    let text = "too many concurrent changes; try again";
    Err(MethodError::new(MethodErrorType::ServerUnavailable, text))
}

async fn try_set<S: Setting>(
    store: &SieveStore,
    account: AccountId,
    set: &SetArguments,
) -> Result<SetResponse, MethodError> {
    let (state, mut object) = read::<S>(store, account).await?;
    let old_state = state.to_string();
    set.check_state(&old_state)?;
    let mut response = SetResponse::new(set.account_id.clone(), Some(old_state.clone()), old_state);
    let singleton = IdReference::Id(singleton_id());
    for creation in set.create.keys() {
        response.not_created.insert(creation.clone(), SetErrorType::Singleton.into());
    }
    for reference in &set.destroy {
        let kind = match *reference == singleton {
            true => SetErrorType::Singleton,
            false => SetErrorType::NotFound,
        };
        response.not_destroyed.insert(reference.clone(), kind.into());
    }
    for reference in set.update.keys() {
        if *reference != singleton {
            response.not_updated.insert(reference.clone(), SetErrorType::NotFound.into());
        }
    }
    let Some(patch) = set.update.get(&singleton) else {
        return Ok(response);
    };
    match update::<S>(store, account, state, &mut object, patch.clone()).await {
        Ok(changed) => {
            response.new_state = changed.new_state.to_string();
            // RFC 8620 §5.3: report what was stored differently, such as a repeated target. The
            // update has succeeded even if this read fails.
            let stored = read::<S>(store, account).await.ok();
            let stored = stored.filter(|(state, _)| *state == changed.new_state);
            let mut different = stored.map(|(_, stored)| stored).unwrap_or_default();
            different.retain(|name, value| *value != *object.get(name).unwrap_or(&Value::Null));
            let different = (!different.is_empty()).then_some(different);
            response.updated.insert(singleton_id(), different);
        }
        Err(failure) => {
            response.not_updated.insert(singleton, failure.into_set_error()?);
        }
    }
    Ok(response)
}

async fn update<S: Setting>(
    store: &SieveStore,
    account: AccountId,
    state: u64,
    object: &mut Map<String, Value>,
    patch: Map<String, Value>,
) -> Result<SieveChanged, Failure> {
    PatchObject::parse(patch)?.apply(object)?;
    let mut properties = Properties(object.clone());
    properties.take_unchanged("id", &json!(SINGLETON))?;
    let setting = S::parse(&mut properties)?;
    properties.finish()?;
    Ok(setting.write(store, account, state).await?)
}

async fn read<S: Setting>(
    store: &SieveStore,
    account: AccountId,
) -> Result<(u64, Map<String, Value>), MethodError> {
    let sieve = store.list(account).await.map_err(method_error)?;
    let (state, properties) = S::read(store, &sieve).await.map_err(method_error)?;
    let mut object = properties.as_object().cloned().unwrap_or_default();
    object.insert("id".to_owned(), json!(SINGLETON));
    Ok((state, object))
}

fn singleton_id() -> Id {
    Id::parse(SINGLETON).expect("a word is a valid id")
}
