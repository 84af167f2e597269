//! `SavedSearch`: a Mailrook-specific JMAP data type for the webmail's named queries.
//!
//! Each search is an account annotation (RFC 5464) that holds JSON. It is therefore moved, backed
//! up and erased with the mail, and concurrent changes to different searches cannot conflict.

use std::collections::BTreeMap;

use mailrook_jmap::{
    Arguments, CallContext, GetArguments, Id, MethodError, MethodErrorType, PatchObject,
    SetArguments, SetError, SetErrorType, SetResponse,
    collection::{digest_state, get_response},
};
use mailrook_jmap_mail::{limit_error, store_error};
use mailrook_store_api::{
    MailstoreCalls,
    shard::{AnnotationUpdate, CommandRefusal, SERVER_MAILBOX_ID, account_operation},
};
use mailrook_types::AccountId;
use serde_json::{Map, Value, json};

use crate::{SieveServices, error::Failure, own_account, properties::Properties};

/// Start of an annotation's name, which ends with the id.
const ENTRY_PREFIX: &str = "/private/vendor/mailrook/searches/";

/// Maximum searches per account. They then take less than half of its space for annotations.
const SEARCHES_MAX: usize = 100;

/// Maximum size of a name or a query.
const TEXT_BYTES_MAX: usize = 4 << 10;

type Object = Map<String, Value>;

/// Runs `SavedSearch/get`.
pub(crate) async fn get(
    services: &SieveServices,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Value, MethodError> {
    let get = GetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    let account = own_account(context, &get.account_id)?;
    let searches = SavedSearches::read(services, account).await?;
    let response = get_response(get, searches.objects());
    Ok(json!(response))
}

/// Runs `SavedSearch/set`.
pub(crate) async fn set(
    services: &SieveServices,
    mut arguments: Arguments,
    context: &mut CallContext,
) -> Result<Value, MethodError> {
    let set = SetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    let account = own_account(context, &set.account_id)?;
    let mut searches = SavedSearches::read(services, account).await?;
    let state = digest_state(&searches.objects());
    set.check_state(&state)?;
    let mut response = SetResponse::new(set.account_id, Some(state.clone()), state);
    for (creation, object) in set.create {
        // A retry gets the same id, and so overwrites its first attempt.
        let key = blake3::Hash::from(context.creation_key(&creation)).to_hex();
        let id = Id::parse(&format!("q{}", &key[..16])).expect("hex digits are valid in an id");
        match searches.save(&id, object).await {
            Ok(()) => {
                let created = Object::from_iter([("id".to_owned(), json!(id))]);
                response.created.insert(creation.clone(), created);
                context.record_created(creation, id);
            }
            Err(failure) => {
                response.not_created.insert(creation, failure.into_set_error()?);
            }
        }
    }
    for (reference, patch) in set.update {
        let id = context.resolve(&reference);
        match searches.update(id, patch).await {
            Ok(id) => {
                response.updated.insert(id, None);
            }
            Err(failure) => {
                response.not_updated.insert(reference, failure.into_set_error()?);
            }
        }
    }
    for reference in set.destroy {
        let id = context.resolve(&reference);
        match searches.destroy(id).await {
            Ok(id) => response.destroyed.push(id),
            Err(failure) => {
                response.not_destroyed.insert(reference, failure.into_set_error()?);
            }
        }
    }
    response.new_state = digest_state(&searches.objects());
    Ok(json!(response))
}

/// Saved searches of one account.
struct SavedSearches<'a> {
    services: &'a SieveServices,
    account: AccountId,
    all: BTreeMap<Id, Object>,
}

impl<'a> SavedSearches<'a> {
    async fn read(
        services: &'a SieveServices,
        account: AccountId,
    ) -> Result<SavedSearches<'a>, MethodError> {
        let annotations = services.mailstore.annotations(account, Some(SERVER_MAILBOX_ID), true);
        let annotations = annotations.await.map_err(store_error)?;
        let annotations = annotations.ok_or(MethodErrorType::AccountNotFound)?;
        // An IMAP client may have written anything here.
        let valid = annotations.iter().filter_map(|annotation| {
            let id = Id::parse(annotation.entry.strip_prefix(ENTRY_PREFIX)?).ok()?;
            let object: Object = serde_json::from_slice(&annotation.value).ok()?;
            let object = validate(&id, object).ok()?;
            Some((id, object))
        });
        let all = valid.collect();
        Ok(SavedSearches { services, account, all })
    }

    fn objects(&self) -> Vec<(Id, Value)> {
        self.all.iter().map(|(id, object)| (id.clone(), json!(object))).collect()
    }

    async fn save(&mut self, id: &Id, object: Object) -> Result<(), Failure> {
        let object = validate(id, object)?;
        if self.all.len() >= SEARCHES_MAX && !self.all.contains_key(id) {
            let text = format!("an account can have {SEARCHES_MAX} saved searches");
            return Err(limit_error(text).into());
        }
        let value = json!(object).to_string().into_bytes();
        self.write(id, Some(value)).await?;
        self.all.insert(id.clone(), object);
        Ok(())
    }

    async fn update(&mut self, id: Option<Id>, patch: Object) -> Result<Id, Failure> {
        let id = id.ok_or(SetErrorType::NotFound)?;
        let mut object = self.all.get(&id).cloned().ok_or(SetErrorType::NotFound)?;
        PatchObject::parse(patch)?.apply(&mut object)?;
        self.save(&id, object).await?;
        Ok(id)
    }

    async fn destroy(&mut self, id: Option<Id>) -> Result<Id, Failure> {
        let id = id.filter(|id| self.all.contains_key(id));
        let id = id.ok_or(SetErrorType::NotFound)?;
        self.write(&id, None).await?;
        self.all.remove(&id);
        Ok(id)
    }

    async fn write(&self, id: &Id, value: Option<Vec<u8>>) -> Result<(), Failure> {
        let entry = format!("{ENTRY_PREFIX}{}", id.as_str());
        let updates = vec![AnnotationUpdate { entry, value }];
        let annotate = account_operation::annotate(SERVER_MAILBOX_ID, updates);
        let store = &self.services.mailstore;
        let mut sequence = store.open_operation_sequence().await?;
        let written = store.write_account(&mut sequence, self.account, annotate).await?;
        match written {
            Ok(_) => Ok(()),
            Err(refusal @ CommandRefusal::TooManyAnnotations) => Err(limit_error(refusal).into()),
            Err(refusal) => Err(SetError::new(SetErrorType::Forbidden, refusal).into()),
        }
    }
}

/// Checks the properties of a search, and returns them with its id.
fn validate(id: &Id, object: Object) -> Result<Object, SetError> {
    let mut properties = Properties(object);
    properties.take_unchanged("id", &json!(id))?;
    let mut valid = Object::from_iter([("id".to_owned(), json!(id))]);
    for name in ["name", "query"] {
        let text = properties.take::<String>(name)?.unwrap_or_default();
        if text.trim().is_empty() || text.len() > TEXT_BYTES_MAX {
            let problem = format!("\"{name}\" must have 1 to {TEXT_BYTES_MAX} bytes of text");
            return Err(SetError::invalid_properties([name], problem));
        }
        valid.insert(name.to_owned(), Value::String(text));
    }
    properties.finish()?;
    Ok(valid)
}
