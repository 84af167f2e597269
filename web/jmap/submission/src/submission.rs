//! Submissions (RFC 8621 §7). Most are sent immediately and not retained. A delayed submission can
//! be listed and canceled until its release time.

use std::collections::BTreeMap;

use mailrook_jmap::{
    Arguments, CallContext, Id, IdReference, Invocation, MethodError, MethodErrorType,
    SetArguments, SetError, SetErrorType, SetResponse, UtcDate,
    collection::{ObjectCondition, digest_state},
};
use mailrook_jmap_mail::{store_error, store_set_error};
use mailrook_types::AccountId;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::{
    ScheduledMail, SubmissionMethods,
    default_name::DefaultName,
    held::{HeldSubmission, HeldSubmissions},
};

/// Conditions of `EmailSubmission/query`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct SubmissionCondition {
    identity_ids: Option<Vec<Id>>,
    email_ids: Option<Vec<Id>>,
    thread_ids: Option<Vec<Id>>,
    undo_status: Option<String>,
    before: Option<UtcDate>,
    after: Option<UtcDate>,
}

impl ObjectCondition for SubmissionCondition {
    const SORT_PROPERTIES: &[(&str, &str)] =
        &[("emailId", "emailId"), ("threadId", "threadId"), ("sentAt", "sendAt")];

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

/// A successfully submitted email, with the submission's reference and id.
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
        let (mut succeeded, mut waiting) = (Vec::new(), Vec::new());
        let scheduled = self.scheduled_mail();
        if !set.create.is_empty() {
            let user = self.sender(account).await?;
            // A submission uses only the addresses of the identities.
            let identities = self.identities(account, &user.senders, DefaultName::default());
            let identities = identities.await?;
            for (creation, object) in set.create {
                let created = self.create(context, &creation, object, &user, &identities);
                match created.await {
                    Ok((id, email, properties)) => {
                        context.record_created(creation.clone(), id.clone());
                        let by_creation = IdReference::Created(creation.clone());
                        if let Some(patch) = updates.as_ref().and_then(|all| all.get(&by_creation))
                        {
                            let row = scheduled.plan(account, (&id, &email), patch).await;
                            waiting.extend(row.map_err(partial_failure)?);
                        }
                        succeeded.push(Sent {
                            references: [Some(by_creation), Some(IdReference::Id(id))],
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
            let updated = match context.resolve(&reference) {
                Some(id) => self.update(account, &id, patch).await,
                None => Err(SetErrorType::NotFound.into()),
            };
            match updated {
                Ok((id, email)) => {
                    succeeded.extend(
                        email.map(|email| Sent { references: [Some(reference), None], email }),
                    );
                    response.updated.insert(id, None);
                }
                Err(error) => {
                    response.not_updated.insert(reference, error);
                }
            }
        }
        for reference in set.destroy {
            // Deliveries must continue (RFC 8621 §7.5), and the record expires on its own.
            let text = "a submission cannot be destroyed; it expires a day after it was sent";
            let error = match context.resolve(&reference).is_some_and(|id| held.contains_key(&id)) {
                true => SetError::new(SetErrorType::Forbidden, text),
                false => SetErrorType::NotFound.into(),
            };
            response.not_destroyed.insert(reference, error);
        }
        // A crash must not leave an email in the Scheduled mailbox without its row.
        scheduled.track(&waiting).await.map_err(partial_failure)?;
        let held = self.held(account).await.map_err(partial_failure)?;
        response.new_state = digest_state(&to_objects(&held));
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
                // The messages have been submitted, and this error must not hide that.
                Err(error) => answers.push(Invocation::reply("error", &error)),
            }
        }
        scheduled.track(&waiting).await.map_err(partial_failure)?;
        Ok(answers)
    }

    /// Cancels a delayed message. Returns the ids of the submission and the email.
    async fn update(
        &self,
        account: AccountId,
        id: &Id,
        patch: Map<String, Value>,
    ) -> Result<(Id, Option<Id>), SetError> {
        let records = self.held_submissions(account);
        let held = records.get(id).await.map_err(store_set_error)?;
        let held = held.ok_or(SetErrorType::NotFound)?;
        let object = held.to_object();
        let fixed = patch.iter().filter(|(name, value)| {
            *name != "undoStatus" && object.get(name.as_str()) != Some(*value)
        });
        let fixed: Vec<&String> = fixed.map(|(name, _)| name).collect();
        if !fixed.is_empty() {
            return Err(SetError::invalid_properties(fixed, "these properties are immutable"));
        }
        let email = object["emailId"].as_str().and_then(|id| Id::parse(id).ok());
        match patch.get("undoStatus").and_then(Value::as_str) {
            Some("canceled") => {}
            Some(status) if status == held.undo_status() => return Ok((id.clone(), email)),
            None if !patch.contains_key("undoStatus") => return Ok((id.clone(), email)),
            _ => {
                let text = "the only allowed update is setting undoStatus to \"canceled\"";
                return Err(SetError::invalid_properties(["undoStatus"], text));
            }
        }
        if !records.undo(id, held).await.map_err(store_set_error)? {
            let text = "the message has already been released for delivery";
            return Err(SetError::new(SetErrorType::CannotUnsend, text));
        }
        Ok((id.clone(), email))
    }

    pub(crate) fn held_submissions(&self, account: AccountId) -> HeldSubmissions<'_> {
        HeldSubmissions { tables: &*self.tables, queue: &*self.queue, account }
    }

    pub(crate) fn scheduled_mail(&self) -> ScheduledMail<'_> {
        ScheduledMail { mailstore: &*self.mailstore, tables: &*self.tables, queue: &*self.queue }
    }

    /// Reads the delayed submissions of an account.
    async fn held(&self, account: AccountId) -> Result<BTreeMap<Id, HeldSubmission>, MethodError> {
        self.held_submissions(account).list().await.map_err(store_error)
    }

    /// Reads the delayed submissions as objects.
    pub(crate) async fn submissions(
        &self,
        context: &CallContext,
        id: Id,
    ) -> Result<Vec<(Id, Value)>, MethodError> {
        Ok(to_objects(&self.held(context.account(&id)?).await?))
    }
}

/// Any other error would imply that nothing was sent (RFC 8620 §3.6.2).
fn partial_failure<E>(_: E) -> MethodError {
    MethodErrorType::ServerPartialFail.into()
}

fn to_objects(held: &BTreeMap<Id, HeldSubmission>) -> Vec<(Id, Value)> {
    let held = held.iter();
    held.map(|(id, held)| (id.clone(), held.to_object())).collect()
}

/// Builds the arguments of the implicit `Email/set` that follows a submission (RFC 8621 §7.5);
/// `None` if there is nothing to do.
fn email_changes(
    succeeded: &[Sent],
    updates: Option<BTreeMap<IdReference, Map<String, Value>>>,
    destroyed: Option<Vec<IdReference>>,
) -> Option<Map<String, Value>> {
    let email_of = |reference: &IdReference| {
        let of = |sent: &&Sent| sent.references.iter().flatten().any(|known| known == reference);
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
