//! Creation of a submission (RFC 8621 §7.5), which may be a retry after a lost response.

use std::sync::Arc;

use bytes::Bytes;
use mailrook_jmap::{CallContext, Id, IdReference, SetError, SetErrorType, UtcDate};
use mailrook_jmap_mail::{read_range, store_set_error};
use mailrook_shared_state::{Codec, Table, table_ids::TRANSMISSIONS};
use mailrook_smtp_server::DirectSubmission;
use mailrook_store_api::{
    StoreError,
    budget::{MemoryUse, Reservation, ResourceOwner},
    meta::LoginAccount,
    shard::{DeduplicationKey, EmailRecord},
};
use mailrook_types::{AccountId, MessageId, Timestamp};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::{
    SubmissionMethods,
    envelope::Envelope,
    error::{queued_error, refusal_error},
    fence::{AttemptFence, SubmissionState},
    held::HeldSubmission,
    identity::Identities,
    server_set::without_server_set,
};

/// Properties of a submission that a client sends.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct NewSubmission {
    identity_id: IdReference,
    email_id: IdReference,
    #[serde(default)]
    envelope: Option<Envelope>,
}

impl SubmissionMethods {
    /// Sends an email. Returns the ids of the submission and the email, and the server-set
    /// properties.
    pub(crate) async fn create(
        &self,
        context: &CallContext,
        creation: &Id,
        object: Map<String, Value>,
        user: &LoginAccount,
        identities: &Identities,
    ) -> Result<(Id, Id, Map<String, Value>), SetError> {
        let key = DeduplicationKey(context.creation_key(creation));
        let id = Id::parse(&format!("S{}", &blake3::Hash::from(key.0).to_hex()[..24]));
        let id = id.map_err(|_| SetErrorType::InvalidProperties)?;
        let records = self.held_submissions(user.record.id);
        let earlier = records.get(&id).await.map_err(store_set_error)?;
        if earlier.is_some_and(|earlier| earlier.is_canceled) {
            return Err(SetError::new(
                SetErrorType::ForbiddenToSend,
                "the submission was canceled",
            ));
        }
        let fence = Arc::new(AttemptFence::new(Arc::clone(&self.tables), &key));
        let error = match self.send(context, (key, &id, &fence), object, user, identities).await {
            Ok((email, created)) => {
                fence.mark_stored().await;
                return Ok((id, email, created));
            }
            Err(error) if error.kind == SetErrorType::ServerUnavailable => return Err(error),
            Err(error) => error,
        };
        // An earlier attempt may have queued the message, and thereby exhausted a limit or the
        // disk. A client that sees a refusal would send it again.
        let transmissions = Table::new(TRANSMISSIONS, Codec::BYTES);
        let queued = transmissions.get(&*self.tables, &key.0).await;
        let unknown = |error| SetError::new(SetErrorType::ServerUnavailable, error);
        if queued.map_err(unknown)?.is_some() {
            return Err(queued_error(&id, &error));
        }
        match fence.refuse().await.map_err(unknown)? {
            SubmissionState::Refused => {}
            SubmissionState::Stored => return Err(queued_error(&id, &error)),
            SubmissionState::Storing | SubmissionState::StoringConcurrently => {
                let text = "another attempt of this request may still send the message";
                return Err(SetError::new(SetErrorType::ServerUnavailable, text));
            }
        }
        records.remove(&id).await.map_err(store_set_error)?;
        Err(error)
    }

    /// Makes one attempt to send the email. Returns its id, and the server-set properties.
    async fn send(
        &self,
        context: &CallContext,
        (key, id, fence): (DeduplicationKey, &Id, &Arc<AttemptFence>),
        object: Map<String, Value>,
        user: &LoginAccount,
        identities: &Identities,
    ) -> Result<(Id, Map<String, Value>), SetError> {
        let wrong = |error: serde_json::Error| {
            let text = error.to_string();
            let names = ["identityId", "emailId", "envelope"];
            let named = names.into_iter().filter(|name| text.contains(*name));
            SetError::invalid_properties(named, text.clone())
        };
        let new: NewSubmission =
            serde_json::from_value(without_server_set(object)?).map_err(wrong)?;
        let unknown = |name: &str| SetError::invalid_properties([name], "no object has this id");
        let identity_id = context.resolve(&new.identity_id);
        let identity = identity_id.and_then(|id| Some((identities.all.get(&id)?, id)));
        let (identity, identity_id) = identity.ok_or_else(|| unknown("identityId"))?;
        let email_id = context.resolve(&new.email_id);
        let email_id = email_id.ok_or_else(|| unknown("emailId"))?;
        let account = user.record.id;
        context.budget.spend(0)?;
        let email = self.email(account, &email_id).await.map_err(store_set_error)?;
        let (email, message, _memory) = email.ok_or_else(|| unknown("emailId"))?;
        context.budget.spend(message.len())?;

        let now = Timestamp::now();
        let envelope =
            new.envelope.unwrap_or_else(|| Envelope::from_header(&message, &identity.email));
        let smtp = envelope.to_smtp(now)?;
        let send_at = smtp.release_at.unwrap_or(now);
        let properties = json!({
            "id": id, "identityId": identity_id, "emailId": email_id,
            "threadId": email.thread.to_string(), "envelope": envelope,
            "sendAt": UtcDate(send_at), "undoStatus": "final", "deliveryStatus": null,
            "dsnBlobIds": [], "mdnBlobIds": [],
        });
        let mut held = HeldSubmission {
            properties: properties.to_string(),
            log_id: DirectSubmission::log_id(&key),
            send_at,
            is_canceled: false,
        };
        let (records, is_held) = (self.held_submissions(account), smtp.release_at.is_some());
        if is_held {
            held = records.add(id, held).await.map_err(store_set_error)?;
        }
        let sole_recipient = match smtp.recipients.as_slice() {
            [(recipient, _)] => Some(recipient.clone()),
            _ => None,
        };
        let submission = DirectSubmission {
            user: Box::new(user.clone()),
            sender: smtp.sender,
            recipients: smtp.recipients,
            message,
            key,
            release_at: is_held.then_some(held.send_at),
            fence: Some(Arc::clone(fence) as _),
        };
        let submitted = self.submitter.submit(submission).await;
        submitted.map_err(|refusal| {
            let size_max = self.message_bytes_max.load(std::sync::atomic::Ordering::Relaxed);
            refusal_error(refusal, sole_recipient.as_ref(), size_max)
        })?;
        let created = held.to_object().as_object().cloned().unwrap_or_default();
        Ok((email_id, created))
    }

    /// Reads the email to be sent, including its raw message.
    async fn email(
        &self,
        account: AccountId,
        id: &Id,
    ) -> Result<Option<(EmailRecord, Bytes, Reservation)>, StoreError> {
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
        // The SMTP session waits for the pool while this copy exists.
        let (pool, owner) = (self.mailstore.memory_pool(), ResourceOwner::Account(account.0));
        let memory = pool.stage(MemoryUse::Jmap, owner, detail.body_size.into()).await?;
        let text = read_range(&*self.mailstore, account, detail.hash, 0..detail.body_size).await?;
        Ok(Some((email, text.into(), memory)))
    }
}
