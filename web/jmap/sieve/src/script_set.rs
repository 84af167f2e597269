//! `SieveScript/set` (RFC 9661 §2.4).
//!
//! Each record is one operation of the store, and the activation is another. Only the first change
//! is conditional on `ifInState`.

use std::time::Duration;

use mailrook_jmap::{
    Arguments, CallContext, Id, IdReference, MethodError, MethodErrorType, PatchObject,
    SetArguments, SetError, SetErrorType, SetResponse,
};
use mailrook_shared_state::{Codec, Table, table_ids::JMAP_ANSWERS};
use mailrook_sieve_store::{
    ScriptId, ScriptRef, ScriptSelection, SieveChanged, SieveError, SieveSnapshot,
};
use mailrook_types::{AccountId, Timestamp};
use serde_json::{Map, Value, json};

use crate::{
    SieveServices,
    blobs::{blob_id, blob_id_with_text, read_text},
    error::{Failure, method_error},
    own_account,
    properties::Properties,
    script::{parse_script_id, script_id, to_object},
};

/// Retention of the record of an attempted creation: as long as a request can be retried.
const ATTEMPT_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// Empty rows that mark attempts to create a script, by creation key.
const ATTEMPTS: Table<Vec<u8>> = Table::new(JMAP_ANSWERS, Codec::BYTES);

/// Runs `SieveScript/set`.
pub(crate) async fn set(
    services: &SieveServices,
    mut arguments: Arguments,
    context: &mut CallContext,
) -> Result<Value, MethodError> {
    let set = SetArguments::take(&mut arguments, &context.limits)?;
    let activation = Activation {
        script: arguments.take_optional("onSuccessActivateScript")?,
        deactivates: arguments.take_or("onSuccessDeactivateScript", false)?,
    };
    arguments.finish()?;
    let account = own_account(context, &set.account_id)?;
    // RFC 8620 §6: a text that one update replaces remains a blob for the other updates.
    let texts = match set.update.len() > 1 {
        true => ScriptSelection::All,
        false => ScriptSelection::None,
    };
    let before = services.sieve.snapshot(account, texts).await;
    let before = before.map_err(method_error)?;
    let state = before.sieve.scripts_state;
    set.check_state(&state.to_string())?;
    let mut setter = ScriptSetter {
        services,
        account,
        before,
        state,
        required_state: set.if_in_state.is_some().then_some(state),
        has_changed: false,
        response: SetResponse::new(set.account_id.clone(), Some(state.to_string()), String::new()),
    };
    match setter.run(set, activation, context).await {
        Ok(()) => {}
        Err(_) if setter.has_changed => return Err(MethodErrorType::ServerPartialFail.into()),
        Err(error) => return Err(error),
    }
    setter.response.new_state = setter.state.to_string();
    Ok(json!(setter.response))
}

/// Change to which script is active, applied only if all of the call's other changes succeed.
struct Activation {
    /// Id or creation reference of the script to activate. An invalid or unknown one is ignored.
    script: Option<String>,
    deactivates: bool,
}

struct ScriptSetter<'a> {
    services: &'a SieveServices,
    account: AccountId,
    /// Scripts at the start of the call.
    before: SieveSnapshot,
    /// State of the account's scripts after the call's latest change.
    state: u64,
    /// State that the next change is conditional on.
    required_state: Option<u64>,
    has_changed: bool,
    response: SetResponse,
}

impl ScriptSetter<'_> {
    async fn run(
        &mut self,
        set: SetArguments,
        activation: Activation,
        context: &mut CallContext,
    ) -> Result<(), MethodError> {
        let mut has_failed = false;
        for (creation, properties) in set.create {
            if let Err(failure) = self.create(&creation, properties, context).await {
                let error = failure.into_set_error()?;
                self.response.not_created.insert(creation, error);
                has_failed = true;
            }
        }
        for (reference, patch) in set.update {
            if let Err(failure) = self.update(&reference, patch, context).await {
                let error = failure.into_set_error()?;
                self.response.not_updated.insert(reference, error);
                has_failed = true;
            }
        }
        for reference in set.destroy {
            if let Err(failure) = self.destroy(&reference, context).await {
                let error = failure.into_set_error()?;
                self.response.not_destroyed.insert(reference, error);
                has_failed = true;
            }
        }
        match has_failed {
            true => Ok(()),
            false => (self.activate(activation, context).await).map_err(method_error),
        }
    }

    async fn create(
        &mut self,
        creation: &Id,
        properties: Map<String, Value>,
        context: &mut CallContext,
    ) -> Result<(), Failure> {
        let mut properties = Properties(properties);
        properties.take::<Value>("id")?;
        take_is_active(&mut properties, false)?;
        let given_name: Option<String> = properties.take("name")?;
        let blob: Option<IdReference> = properties.take("blobId")?;
        properties.finish()?;
        let blob = blob.ok_or_else(missing_blob)?;
        let text = self.read_text(&blob, context).await?;
        let key = context.creation_key(creation);
        let generated = || format!("script-{}", &blake3::Hash::from(key).to_hex()[..8]);
        let name = given_name.clone().unwrap_or_else(generated);
        let script = self.create_once(key, &name, &text).await?;
        let mut created = Map::new();
        created.insert("id".to_owned(), json!(script_id(script)));
        created.insert("blobId".to_owned(), json!(blob_id_with_text(script, &text)));
        created.insert("isActive".to_owned(), json!(self.before.sieve.active == Some(script)));
        if given_name.is_none() {
            created.insert("name".to_owned(), json!(name));
        }
        context.record_created(creation.clone(), script_id(script));
        self.response.created.insert(creation.clone(), created);
        Ok(())
    }

    /// Creates a script, or finds the one that an earlier run of the request created. The attempt
    /// is recorded under its key first, so that a retry can be distinguished from a name conflict.
    async fn create_once(
        &mut self,
        key: [u8; 32],
        name: &str,
        text: &[u8],
    ) -> Result<ScriptId, Failure> {
        let SieveServices { sieve, tables, .. } = self.services;
        let by_name = ScriptRef::Name(name.to_owned());
        if self.before.sieve.script(&by_name).is_none() {
            let expires = Some(Timestamp::now().saturating_add(ATTEMPT_RETENTION));
            ATTEMPTS.put(&key, &Vec::new(), expires).apply(&**tables).await?;
        }
        let existing = match sieve.create(self.account, name, text, self.required_state).await {
            Ok(saved) => {
                self.record(saved.changed);
                return Ok(saved.id);
            }
            Err(SieveError::AlreadyExists(existing)) => existing,
            Err(error) => return Err(error.into()),
        };
        let is_retry = !self.is_created(existing)
            && ATTEMPTS.get(&**tables, &key).await?.is_some()
            && sieve.get(self.account, ScriptRef::Id(existing)).await?.text == text;
        match is_retry {
            true => Ok(existing),
            false => Err(SieveError::AlreadyExists(existing).into()),
        }
    }

    async fn update(
        &mut self,
        reference: &IdReference,
        patch: Map<String, Value>,
        context: &CallContext,
    ) -> Result<(), Failure> {
        let script = resolve(reference, context).ok_or(SetErrorType::NotFound)?;
        let known = self.before.sieve.script(&ScriptRef::Id(script));
        let known = known.map(|info| to_object(&self.before.sieve, info));
        if known.is_none() && !self.is_created(script) {
            return Err(SetErrorType::NotFound.into());
        }
        let known = known.unwrap_or_default();
        // No property has an inner structure, so a longer path is an invalid patch.
        PatchObject::parse(patch.clone())?.apply(&mut Map::new())?;
        let is_cleared = |name: &str| patch.get(name).is_some_and(Value::is_null);
        if is_cleared("blobId") {
            return Err(missing_blob().into());
        }
        let mut server_set = Map::new();
        if is_cleared("name") && known["name"].is_string() {
            // ManageSieve needs a name, so the script keeps the one it has.
            server_set.insert("name".to_owned(), known["name"].clone());
        }
        let mut properties = Properties(patch);
        properties.take_unchanged("id", &json!(script_id(script)))?;
        take_is_active(&mut properties, known["isActive"] == true)?;
        let name: Option<String> = properties.take("name")?;
        let blob: Option<IdReference> = properties.take("blobId")?;
        properties.finish()?;
        let text = match blob.filter(|blob| json!(blob) != known["blobId"]) {
            Some(blob) => Some(self.read_text(&blob, context).await?),
            None => None,
        };
        let saved = self.services.sieve.update(
            self.account,
            ScriptRef::Id(script),
            name.as_deref(),
            text.as_deref(),
            self.required_state,
        );
        let saved = saved.await?;
        self.record(saved.changed);
        if let Some(text) = text {
            server_set.insert("blobId".to_owned(), json!(blob_id_with_text(script, &text)));
        }
        let server_set = (!server_set.is_empty()).then_some(server_set);
        self.response.updated.insert(script_id(script), server_set);
        Ok(())
    }

    async fn destroy(
        &mut self,
        reference: &IdReference,
        context: &CallContext,
    ) -> Result<(), Failure> {
        let script = resolve(reference, context).ok_or(SetErrorType::NotFound)?;
        let id = script_id(script);
        if !self.response.destroyed.contains(&id) {
            let sieve = &self.services.sieve;
            let deleted = sieve.delete(self.account, ScriptRef::Id(script), self.required_state);
            let changed = deleted.await?;
            self.record(changed);
            self.response.destroyed.push(id);
        }
        Ok(())
    }

    /// Applies the activation. The active script is replaced atomically, so no message arrives
    /// unfiltered.
    async fn activate(
        &mut self,
        activation: Activation,
        context: &CallContext,
    ) -> Result<(), SieveError> {
        let sieve = &self.services.sieve;
        let reference = activation.script.and_then(|text| IdReference::parse(&text).ok());
        if let Some(script) = reference.and_then(|reference| resolve(&reference, context)) {
            let wanted = Some(ScriptRef::Id(script));
            match sieve.activate(self.account, wanted, self.required_state).await {
                Ok(changed) => {
                    self.record(changed);
                    if let Some(previous) = self.before.sieve.active {
                        self.report_active(previous, false);
                    }
                    self.report_active(script, true);
                    return Ok(());
                }
                Err(SieveError::NoSuchScript) => {}
                Err(error) => return Err(error),
            }
        }
        if activation.deactivates {
            let changed = sieve.activate(self.account, None, self.required_state).await?;
            self.record(changed);
            if let Some(previous) = changed.script {
                self.report_active(previous, false);
            }
        }
        Ok(())
    }

    /// Reports `isActive` of a script in `created` or `updated`.
    fn report_active(&mut self, script: ScriptId, is_active: bool) {
        let id = script_id(script);
        let mut created = self.response.created.values_mut();
        let properties = match created.find(|object| object["id"] == id.as_str()) {
            Some(properties) => properties,
            None => self.response.updated.entry(id).or_default().get_or_insert_default(),
        };
        properties.insert("isActive".to_owned(), json!(is_active));
    }

    fn is_created(&self, script: ScriptId) -> bool {
        let id = script_id(script);
        let mut created = self.response.created.values();
        created.any(|object| object["id"] == id.as_str())
    }

    fn record(&mut self, changed: SieveChanged) {
        // Omit the old state after a concurrent change, so that the client reads the scripts again.
        if changed.old_state != self.state {
            self.response.old_state = None;
        }
        self.state = changed.new_state;
        if changed.new_state != changed.old_state {
            self.has_changed = true;
            self.required_state = None;
        }
    }

    async fn read_text(
        &self,
        blob: &IdReference,
        context: &CallContext,
    ) -> Result<Vec<u8>, Failure> {
        let id = context.resolve(blob);
        let mut scripts = self.before.sieve.scripts.iter();
        let stored = scripts.find(|info| Some(blob_id(info)) == id);
        match stored.and_then(|info| self.before.text(info.id)) {
            Some(text) => Ok(text.to_vec()),
            None => read_text(self.services, self.account, blob, context).await,
        }
    }
}

fn resolve(reference: &IdReference, context: &CallContext) -> Option<ScriptId> {
    parse_script_id(&context.resolve(reference)?)
}

fn take_is_active(properties: &mut Properties, current: bool) -> Result<(), SetError> {
    match properties.take::<bool>("isActive")? {
        Some(wanted) if wanted != current => Err(SetError::invalid_properties(
            ["isActive"],
            "use onSuccessActivateScript or onSuccessDeactivateScript to change isActive",
        )),
        _ => Ok(()),
    }
}

fn missing_blob() -> SetError {
    SetError::invalid_properties(["blobId"], "a script needs a blobId")
}
