//! `SavedSearch`, `SearchFolder` and `Label`: Mailrook's JMAP data types whose properties are all text.
//!
//! Each record is an account annotation (RFC 5464) that holds JSON. It is therefore moved, backed
//! up and erased with the mail, and concurrent changes to different records cannot conflict.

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

/// Definition of a data type.
pub(crate) struct RecordType {
    /// Start of an annotation's name, which ends with the id.
    entry_prefix: &'static str,
    /// Plural for error messages.
    plural: &'static str,
    properties: &'static [&'static str],
    /// Property that determines the id, so that no two records have the same value.
    key: Option<&'static str>,
    /// Maximum records per account.
    records_max: usize,
    /// Maximum size of a property.
    text_bytes_max: usize,
}

/// The webmail's named queries. They take less than half of an account's space for annotations.
pub(crate) const SAVED_SEARCH: RecordType = RecordType {
    entry_prefix: "/private/vendor/mailrook/searches/",
    plural: "saved searches",
    properties: &["name", "query"],
    key: None,
    records_max: 100,
    text_bytes_max: 4 << 10,
};

/// The mailboxes that folder names in those queries stand for, by which a query follows a rename.
pub(crate) const SEARCH_FOLDER: RecordType = RecordType {
    entry_prefix: "/private/vendor/mailrook/search-folders/",
    plural: "folders in saved searches",
    properties: &["name", "accountId", "mailboxId"],
    key: Some("name"),
    records_max: 200,
    text_bytes_max: 255,
};

/// Display names and colours of keywords. They take less than a quarter of that space.
pub(crate) const LABEL: RecordType = RecordType {
    entry_prefix: "/private/vendor/mailrook/labels/",
    plural: "labels",
    properties: &["keyword", "name", "color"],
    key: Some("keyword"),
    records_max: 500,
    text_bytes_max: 255,
};

type Object = Map<String, Value>;

/// Runs the type's `/get` method.
pub(crate) async fn get(
    kind: &RecordType,
    services: &SieveServices,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Value, MethodError> {
    let get = GetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    let account = own_account(context, &get.account_id)?;
    let records = Records::read(kind, services, account).await?;
    let response = get_response(get, records.objects());
    Ok(json!(response))
}

/// Runs the type's `/set` method.
pub(crate) async fn set(
    kind: &RecordType,
    services: &SieveServices,
    mut arguments: Arguments,
    context: &mut CallContext,
) -> Result<Value, MethodError> {
    let set = SetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    let account = own_account(context, &set.account_id)?;
    let mut records = Records::read(kind, services, account).await?;
    let state = digest_state(&records.objects());
    set.check_state(&state)?;
    let mut response = SetResponse::new(set.account_id, Some(state.clone()), state);
    for (creation, object) in set.create {
        // A retry gets the same id, and so overwrites its first attempt.
        let id = kind.keyed_id(&object);
        let id = id.unwrap_or_else(|| id_of(context.creation_key(&creation).into()));
        match records.save(&id, object).await {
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
        match records.update(id, patch).await {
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
        match records.destroy(id).await {
            Ok(id) => response.destroyed.push(id),
            Err(failure) => {
                response.not_destroyed.insert(reference, failure.into_set_error()?);
            }
        }
    }
    response.new_state = digest_state(&records.objects());
    Ok(json!(response))
}

/// One account's records of one type.
struct Records<'a> {
    kind: &'a RecordType,
    services: &'a SieveServices,
    account: AccountId,
    all: BTreeMap<Id, Object>,
}

impl<'a> Records<'a> {
    async fn read(
        kind: &'a RecordType,
        services: &'a SieveServices,
        account: AccountId,
    ) -> Result<Records<'a>, MethodError> {
        let annotations = services.mailstore.annotations(account, Some(SERVER_MAILBOX_ID), true);
        let annotations = annotations.await.map_err(store_error)?;
        let annotations = annotations.ok_or(MethodErrorType::AccountNotFound)?;
        // An IMAP client may have written anything here.
        let valid = annotations.iter().filter_map(|annotation| {
            let id = Id::parse(annotation.entry.strip_prefix(kind.entry_prefix)?).ok()?;
            let object: Object = serde_json::from_slice(&annotation.value).ok()?;
            let object = kind.validate(&id, object).ok()?;
            Some((id, object))
        });
        let all = valid.collect();
        Ok(Records { kind, services, account, all })
    }

    fn objects(&self) -> Vec<(Id, Value)> {
        self.all.iter().map(|(id, object)| (id.clone(), json!(object))).collect()
    }

    async fn save(&mut self, id: &Id, object: Object) -> Result<(), Failure> {
        let object = self.kind.validate(id, object)?;
        if self.all.len() >= self.kind.records_max && !self.all.contains_key(id) {
            let text =
                format!("an account can have {} {}", self.kind.records_max, self.kind.plural);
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
        let entry = format!("{}{}", self.kind.entry_prefix, id.as_str());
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

impl RecordType {
    fn keyed_id(&self, object: &Object) -> Option<Id> {
        let key = object.get(self.key?)?.as_str()?;
        Some(id_of(blake3::hash(key.to_ascii_lowercase().as_bytes())))
    }

    /// Checks the properties of a record, and returns them with its id.
    fn validate(&self, id: &Id, object: Object) -> Result<Object, SetError> {
        if self.keyed_id(&object).is_some_and(|keyed| keyed != *id) {
            return Err(SetError::invalid_properties(self.key, "this property cannot be changed"));
        }
        let mut properties = Properties(object);
        properties.take_unchanged("id", &json!(id))?;
        let mut valid = Object::from_iter([("id".to_owned(), json!(id))]);
        for &name in self.properties {
            let text = properties.take::<String>(name)?.unwrap_or_default();
            if text.trim().is_empty() || text.len() > self.text_bytes_max {
                let max = self.text_bytes_max;
                let problem = format!("\"{name}\" must have 1 to {max} bytes of text");
                return Err(SetError::invalid_properties([name], problem));
            }
            valid.insert(name.to_owned(), Value::String(text));
        }
        properties.finish()?;
        Ok(valid)
    }
}

fn id_of(hash: blake3::Hash) -> Id {
    Id::parse(&format!("q{}", &hash.to_hex()[..16])).expect("hex digits are valid in an id")
}
