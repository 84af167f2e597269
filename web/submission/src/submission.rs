//! Submissions (RFC 8621 §7). Most are sent at once, and are then history. One that is held back can be listed and taken
//! back until its time has come.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use mailrook_jmap::{
    Arguments, CallContext, ChangesArguments, GetArguments, Id, IdReference, Invocation,
    MethodError, QueryArguments, QueryChangesArguments, SetArguments, SetError, SetErrorType,
    SetResponse, UtcDate,
};
use mailrook_jmap_mail::{store_error, store_set_error};
use mailrook_smtp_server::DirectSubmission;
use mailrook_store_api::{
    BODY_READ_MAX, StoreError,
    meta::LoginAccount,
    shard::{DeduplicationKey, DeliveryJobAction, EmailRecord, SharedTableOp},
    table_ids::HELD_SUBMISSIONS,
};
use mailrook_types::{AccountId, MessageId, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{
    SubmissionMethods,
    envelope::Envelope,
    error::refusal_error,
    held_jobs::HeldJobs,
    identity::{Identities, digest_state},
    object_query::{ObjectCondition, query_response, unchanged_query_response},
    quota::{get_response, unchanged_response},
};

/// Time for which a held message is remembered after it was sent.
const RETENTION: Duration = Duration::from_secs(86_400);

/// Held messages that are listed.
const LISTED_MAX: u32 = 1_000;

/// Time before the release in which a message can no longer be taken back: a runner may have it already.
const RELEASE_MARGIN: Duration = Duration::from_secs(1);

/// Properties of a submission that a client sends.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct NewSubmission {
    identity_id: IdReference,
    email_id: IdReference,
    #[serde(default)]
    envelope: Option<Envelope>,
}

/// Versions of a held message in the table.
#[derive(Serialize, Deserialize)]
enum StoredSubmission {
    V1(HeldSubmission),
}

#[derive(Clone, Serialize, Deserialize)]
struct HeldSubmission {
    /// Properties that never change, as JSON.
    properties: String,
    /// Name of the message in the queue.
    log_id: String,
    send_at: Timestamp,
    is_canceled: bool,
}

impl HeldSubmission {
    fn undo_status(&self) -> &'static str {
        match self.is_canceled {
            true => "canceled",
            false if self.can_cancel() => "pending",
            false => "final",
        }
    }

    fn can_cancel(&self) -> bool {
        Timestamp::now().saturating_add(RELEASE_MARGIN) < self.send_at
    }

    fn to_object(&self) -> Value {
        let mut object: Value = serde_json::from_str(&self.properties).unwrap_or_default();
        object["undoStatus"] = json!(self.undo_status());
        object
    }
}

/// Conditions of `EmailSubmission/query`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct SubmissionCondition {
    identity_ids: Option<Vec<Id>>,
    email_ids: Option<Vec<Id>>,
    thread_ids: Option<Vec<Id>>,
    undo_status: Option<String>,
    before: Option<UtcDate>,
    after: Option<UtcDate>,
}

impl ObjectCondition for SubmissionCondition {
    const SORT_PROPERTIES: &[(&str, &str)] = &[
        ("emailId", "emailId"),
        ("threadId", "threadId"),
        ("sentAt", "sendAt"),
    ];

    fn holds(&self, submission: &Value) -> bool {
        let is_one_of = |property: &str, wanted: &Option<Vec<Id>>| {
            let id = submission[property].as_str().unwrap_or_default();
            let is = |wanted: &Vec<Id>| wanted.iter().any(|wanted| wanted.as_str() == id);
            wanted.as_ref().is_none_or(is)
        };
        let sent = submission["sendAt"].as_str().and_then(UtcDate::parse);
        let is_before = |date: &UtcDate| sent.as_ref().is_some_and(|sent| sent.0 < date.0);
        let status = self.undo_status.as_ref();
        is_one_of("identityId", &self.identity_ids)
            && is_one_of("emailId", &self.email_ids)
            && is_one_of("threadId", &self.thread_ids)
            && status.is_none_or(|status| submission["undoStatus"] == *status)
            && self.before.as_ref().is_none_or(is_before)
            && self.after.as_ref().is_none_or(|date| !is_before(date))
    }
}

/// Email whose submission has succeeded, by the submission's reference and id.
struct Sent {
    references: [Option<IdReference>; 2],
    email: Id,
}

impl SubmissionMethods {
    pub(crate) async fn set_submissions(
        &self,
        mut arguments: Arguments,
        context: &mut CallContext,
    ) -> Result<Vec<Invocation>, MethodError> {
        let set = SetArguments::take(&mut arguments, &context.limits)?;
        let updates: Option<BTreeMap<IdReference, Map<String, Value>>> =
            arguments.take_optional("onSuccessUpdateEmail")?;
        let destroyed: Option<Vec<IdReference>> =
            arguments.take_optional("onSuccessDestroyEmail")?;
        arguments.finish()?;
        let account = context.account(&set.account_id)?;
        let held = self.held(account).await?;
        let old_state = digest_state(&to_objects(&held));
        set.check_state(&old_state)?;
        let account_id = set.account_id.clone();
        let mut response = SetResponse::new(set.account_id, Some(old_state), String::new());
        let mut succeeded = Vec::new();
        if !set.create.is_empty() {
            let user = self.sender(account).await?;
            let identities = self.identities(account, &user.senders).await?;
            for (creation, object) in set.create {
                let created = self.create(context, &creation, object, &user, &identities);
                match created.await {
                    Ok((id, email, properties)) => {
                        context.record_created(creation.clone(), id.clone());
                        let by_creation = Some(IdReference::Created(creation.clone()));
                        succeeded.push(Sent {
                            references: [by_creation, Some(IdReference::Id(id))],
                            email,
                        });
                        response.created.insert(creation, properties);
                    }
                    Err(error) => {
                        response.not_created.insert(creation, error);
                    }
                }
            }
        }
        for (reference, patch) in set.update {
            let id = context.resolve(&reference);
            let found = id.and_then(|id| Some((held.get(&id)?.clone(), id)));
            let updated = match found {
                Some((submission, id)) => self.update(account, &id, submission, patch).await,
                None => Err(SetErrorType::NotFound.into()),
            };
            match updated {
                Ok((id, email)) => {
                    succeeded.extend(email.map(|email| Sent {
                        references: [Some(reference), None],
                        email,
                    }));
                    response.updated.insert(id, None);
                }
                Err(error) => {
                    response.not_updated.insert(reference, error);
                }
            }
        }
        for reference in set.destroy {
            // Its deliveries go on (RFC 8621 §7.5); the record goes by itself.
            let text = "a submission is forgotten a day after it was sent";
            let error = match context
                .resolve(&reference)
                .is_some_and(|id| held.contains_key(&id))
            {
                true => SetError::new(SetErrorType::Forbidden, text),
                false => SetErrorType::NotFound.into(),
            };
            response.not_destroyed.insert(reference, error);
        }
        response.new_state = digest_state(&to_objects(&self.held(account).await?));
        let mut answers = vec![Invocation::reply("EmailSubmission/set", &response)];
        let change = email_changes(&succeeded, updates, destroyed);
        if let Some(mut change) = change {
            change.insert("accountId".to_owned(), json!(account_id));
            let call = Invocation {
                name: "Email/set".to_owned(),
                arguments: change,
                call_id: String::new(),
            };
            match self.emails.call(call, context).await {
                Ok(changed) => answers.extend(changed),
                // The messages are on their way, which this error must not hide.
                Err(error) => answers.push(Invocation::reply("error", &error)),
            }
        }
        Ok(answers)
    }

    /// Sends an email. Returns the ids of the submission and of the email, and what the client does not know.
    async fn create(
        &self,
        context: &CallContext,
        creation: &Id,
        object: Map<String, Value>,
        user: &LoginAccount,
        identities: &Identities,
    ) -> Result<(Id, Id, Map<String, Value>), SetError> {
        let wrong = |error: serde_json::Error| {
            let text = error.to_string();
            let names = ["identityId", "emailId", "envelope"];
            let named = names.into_iter().filter(|name| text.contains(*name));
            SetError::invalid_properties(named, text.clone())
        };
        let new: NewSubmission = serde_json::from_value(Value::Object(object)).map_err(wrong)?;
        let unknown = |name: &str| SetError::invalid_properties([name], "there is none of this id");
        let identity_id = context.resolve(&new.identity_id);
        let identity = identity_id.and_then(|id| Some((identities.all.get(&id)?, id)));
        let (identity, identity_id) = identity.ok_or_else(|| unknown("identityId"))?;
        let email_id = context.resolve(&new.email_id);
        let email_id = email_id.ok_or_else(|| unknown("emailId"))?;
        let account = user.record.id;
        context.budget.spend(0)?;
        let email = self
            .email(account, &email_id)
            .await
            .map_err(store_set_error)?;
        let (email, message) = email.ok_or_else(|| unknown("emailId"))?;
        context.budget.spend(message.len())?;

        let now = Timestamp::now();
        let envelope = new
            .envelope
            .unwrap_or_else(|| Envelope::from_header(&message, &identity.email));
        let smtp = envelope.to_smtp(now)?;
        let key = context.creation_key(creation);
        let submission = DirectSubmission {
            user: Box::new(user.clone()),
            sender: smtp.sender,
            recipients: smtp.recipients,
            message,
            key: DeduplicationKey(key),
            release_at: smtp.release_at,
        };
        let log_id = self.submitter.submit(submission).await;
        let log_id = log_id.map_err(|refusal| refusal_error(refusal, self.message_bytes_max))?;

        let id = Id::parse(&format!("S{}", &blake3::Hash::from(key).to_hex()[..24]));
        let id = id.map_err(|_| SetErrorType::InvalidProperties)?;
        let send_at = smtp.release_at.unwrap_or(now);
        let properties = json!({
            "id": id, "identityId": identity_id, "emailId": email_id,
            "threadId": email.thread.to_string(), "envelope": envelope,
            "sendAt": UtcDate(send_at), "undoStatus": "final", "deliveryStatus": null,
            "dsnBlobIds": [], "mdnBlobIds": [],
        });
        let held = HeldSubmission {
            properties: properties.to_string(),
            log_id,
            send_at,
            is_canceled: false,
        };
        if smtp.release_at.is_some()
            && let Err(error) = self.write_held(account, &id, &held).await
        {
            // It is sent all the same, and cannot be taken back.
            tracing::warn!(%error, "a held message cannot be listed");
        }
        let created = held.to_object().as_object().cloned().unwrap_or_default();
        Ok((id, email_id, created))
    }

    /// Takes a held message back. Returns its id, and the id of the email.
    async fn update(
        &self,
        account: AccountId,
        id: &Id,
        held: HeldSubmission,
        patch: Map<String, Value>,
    ) -> Result<(Id, Option<Id>), SetError> {
        let object = held.to_object();
        let fixed = patch.iter().filter(|(name, value)| {
            *name != "undoStatus" && object.get(name.as_str()) != Some(*value)
        });
        let fixed: Vec<&String> = fixed.map(|(name, _)| name).collect();
        if !fixed.is_empty() {
            return Err(SetError::invalid_properties(fixed, "these never change"));
        }
        let email = object["emailId"].as_str().and_then(|id| Id::parse(id).ok());
        match patch.get("undoStatus").and_then(Value::as_str) {
            Some("canceled") => {}
            Some(status) if status == held.undo_status() => return Ok((id.clone(), email)),
            None if !patch.contains_key("undoStatus") => return Ok((id.clone(), email)),
            _ => {
                let text = "the only change is to \"canceled\"";
                return Err(SetError::invalid_properties(["undoStatus"], text));
            }
        }
        let taken_back = self.take_back(account, id, held).await;
        if !taken_back.map_err(store_set_error)? {
            let text = "the message is on its way already";
            return Err(SetError::new(SetErrorType::CannotUnsend, text));
        }
        Ok((id.clone(), email))
    }

    /// Removes a held message from the queue; false if it is too late.
    ///
    /// Its jobs are deleted last. A try that follows one that broke off could not tell deleted jobs from delivered
    /// ones, and would call a message sent that nobody gets.
    async fn take_back(
        &self,
        account: AccountId,
        id: &Id,
        mut held: HeldSubmission,
    ) -> Result<bool, StoreError> {
        let jobs = HeldJobs::find(&*self.queue, account, &held.log_id).await?;
        if !held.is_canceled {
            if jobs.is_empty() || !(jobs.are_stopped() || stop_in_time(&jobs, &held).await?) {
                return Ok(false);
            }
            held.is_canceled = true;
            self.write_held(account, id, &held).await?;
        }
        jobs.change(DeliveryJobAction::Delete).await?;
        Ok(true)
    }

    /// Reads an email with its text.
    async fn email(
        &self,
        account: AccountId,
        id: &Id,
    ) -> Result<Option<(EmailRecord, Bytes)>, StoreError> {
        let Some(message) = MessageId::parse(id.as_str()) else {
            return Ok(None);
        };
        let found = self.mailstore.emails(account, vec![message], true).await?;
        let email = found.into_iter().flatten().next();
        let Some((email, detail)) = email.and_then(|mut email| {
            let detail = email.detail.take()?;
            Some((email, detail))
        }) else {
            return Ok(None);
        };
        let mut text = Vec::with_capacity(detail.body_size as usize);
        while text.len() < detail.body_size as usize {
            let start = u32::try_from(text.len()).unwrap_or(u32::MAX);
            let end = start.saturating_add(BODY_READ_MAX).min(detail.body_size);
            let read = self.mailstore.read_body(account, detail.hash, start, end);
            let read = read.await?;
            if read.is_empty() {
                let text = "a message ends before its size".to_owned();
                return Err(StoreError::Internal(text));
            }
            text.extend_from_slice(&read);
        }
        Ok(Some((email, text.into())))
    }

    /// Reads the held messages of an account.
    async fn held(&self, account: AccountId) -> Result<BTreeMap<Id, HeldSubmission>, MethodError> {
        let prefix = account.0.to_be_bytes().to_vec();
        let found = self.tables.scan(HELD_SUBMISSIONS, prefix, LISTED_MAX).await;
        let found = found.map_err(store_error)?;
        let read = |(key, value): (Vec<u8>, Vec<u8>)| {
            let id = std::str::from_utf8(key.get(8..)?).ok()?;
            let StoredSubmission::V1(held) = mailrook_kv::decode(&value).ok()?;
            Some((Id::parse(id).ok()?, held))
        };
        Ok(found.into_iter().filter_map(read).collect())
    }

    async fn write_held(
        &self,
        account: AccountId,
        id: &Id,
        held: &HeldSubmission,
    ) -> Result<(), StoreError> {
        let key = [&account.0.to_be_bytes(), id.as_str().as_bytes()].concat();
        let put = SharedTableOp::Put {
            value: mailrook_kv::encode(&StoredSubmission::V1(held.clone())),
            expires: Some(held.send_at.saturating_add(RETENTION)),
        };
        self.tables
            .update(vec![(HELD_SUBMISSIONS, key, put)])
            .await?;
        Ok(())
    }

    pub(crate) async fn get_submissions(
        &self,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Invocation, MethodError> {
        let get = GetArguments::take(&mut arguments, &context.limits)?;
        arguments.finish()?;
        get.check_properties(&[
            "id",
            "identityId",
            "emailId",
            "threadId",
            "envelope",
            "sendAt",
            "undoStatus",
            "deliveryStatus",
            "dsnBlobIds",
            "mdnBlobIds",
        ])?;
        let held = self.held(context.account(&get.account_id)?).await?;
        let response = get_response(get, to_objects(&held));
        Ok(Invocation::reply("EmailSubmission/get", &response))
    }

    pub(crate) async fn submission_changes(
        &self,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Invocation, MethodError> {
        let changes = ChangesArguments::take(&mut arguments)?;
        arguments.finish()?;
        let held = self.held(context.account(&changes.account_id)?).await?;
        let response = unchanged_response(changes, &to_objects(&held))?;
        Ok(Invocation::reply("EmailSubmission/changes", &response))
    }

    pub(crate) async fn query_submissions(
        &self,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Invocation, MethodError> {
        let query: QueryArguments<SubmissionCondition> = QueryArguments::take(&mut arguments)?;
        arguments.finish()?;
        let held = self.held(context.account(&query.account_id)?).await?;
        let response = query_response(query, to_objects(&held))?;
        Ok(Invocation::reply("EmailSubmission/query", &response))
    }

    pub(crate) async fn submission_query_changes(
        &self,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Invocation, MethodError> {
        let query: QueryChangesArguments<SubmissionCondition> =
            QueryChangesArguments::take(&mut arguments)?;
        arguments.finish()?;
        let held = self.held(context.account(&query.account_id)?).await?;
        let response = unchanged_query_response(query, &to_objects(&held))?;
        Ok(Invocation::reply("EmailSubmission/queryChanges", &response))
    }
}

/// Stops the jobs of a message, unless a runner may have them by then.
async fn stop_in_time(jobs: &HeldJobs<'_>, held: &HeldSubmission) -> Result<bool, StoreError> {
    if !held.can_cancel() {
        return Ok(false);
    }
    jobs.change(DeliveryJobAction::Hold).await?;
    // The store may have taken its time, as when it elects a leader.
    let is_in_time = held.can_cancel();
    if !is_in_time {
        jobs.change(DeliveryJobAction::Unhold).await?;
    }
    Ok(is_in_time)
}

fn to_objects(held: &BTreeMap<Id, HeldSubmission>) -> Vec<(Id, Value)> {
    let held = held.iter();
    held.map(|(id, held)| (id.clone(), held.to_object()))
        .collect()
}

/// Arguments of the `Email/set` that follows (RFC 8621 §7.5); `None` if there is nothing to do.
fn email_changes(
    succeeded: &[Sent],
    updates: Option<BTreeMap<IdReference, Map<String, Value>>>,
    destroyed: Option<Vec<IdReference>>,
) -> Option<Map<String, Value>> {
    let email_of = |reference: &IdReference| {
        let of = |sent: &&Sent| {
            sent.references
                .iter()
                .flatten()
                .any(|known| known == reference)
        };
        Some(succeeded.iter().find(of)?.email.to_string())
    };
    let updates = updates.unwrap_or_default().into_iter();
    let updates: Map<String, Value> = updates
        .filter_map(|(reference, patch)| Some((email_of(&reference)?, Value::Object(patch))))
        .collect();
    let destroyed = destroyed.unwrap_or_default();
    let destroyed: Vec<String> = destroyed.iter().filter_map(email_of).collect();
    let mut change = Map::new();
    if !updates.is_empty() {
        change.insert("update".to_owned(), Value::Object(updates));
    }
    if !destroyed.is_empty() {
        change.insert("destroy".to_owned(), json!(destroyed));
    }
    (!change.is_empty()).then_some(change)
}
