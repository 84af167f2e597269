//! `Email/set` (RFC 8621 §4.6).

use std::collections::{BTreeMap, BTreeSet, HashMap};

use mailrook_jmap::{
    Arguments, ByteBudget, CallContext, Id, IdReference, Invocation, MethodError, MethodErrorType,
    SetArguments, SetError, SetErrorType, SetResponse, UtcDate,
};
use mailrook_store_api::{
    MailstoreCalls, StoreError,
    budget::Reservation,
    shard::{EmailRecord, EmailUpdate, MailboxesUpdate, account_operation},
};
use mailrook_types::{MessageId, Timestamp};
use serde_json::{Map, Value};

use super::{
    by_mailbox::update_by_mailbox,
    create::{MailboxNames, NewEmail, created_value},
    get::get,
    place::{parse_update, take_keywords, take_mailboxes},
    training::TelltaleChange,
};
use crate::{
    MailMethods,
    account::MailAccount,
    compose::NewMessage,
    error::{refusal_error, store_error, store_set_error, unknown_account},
    ids::{email_id, mailbox_id},
    index::visible_copies,
    whole_object::{get_fixed, remove_unchanged},
};

/// Properties of an email that can be changed.
const SETTABLE: [&str; 2] = ["keywords", "mailboxIds"];

/// Maximum emails changed by one store operation.
const UPDATES_PER_OPERATION: usize = 1_000;

/// Runs `Email/set`.
pub(crate) async fn set(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &mut CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let set = SetArguments::take(&mut arguments, &context.limits)?;
    let destroy_only_in = arguments.take_optional("destroyOnlyIn")?;
    arguments.finish()?;
    let account = methods.open(context, &set.account_id).await?;
    let old_state = account.state().await?;
    set.check_state(&old_state)?;
    let mut setter = EmailSetter {
        methods,
        account,
        response: SetResponse::new(set.account_id, None, String::new()),
        steps: 0,
        destroy_only_in,
    };
    setter.create(set.create, context).await?;
    if let Err(error) = setter.change(set.update, set.destroy, context).await {
        return Err(match setter.steps {
            0 => error,
            _ => MethodErrorType::ServerPartialFail.into(),
        });
    }
    let EmailSetter { mut account, mut response, steps, .. } = setter;
    response.new_state = account.new_state().await?;
    // Omit the old state after a concurrent change, so that the client fetches the changes.
    response.old_state = is_successor(&old_state, &response.new_state, steps).then_some(old_state);
    Ok(vec![Invocation::reply("Email/set", &response)])
}

/// True if exactly `steps` changes lead from the old state to the new one. Each increments the
/// MODSEQ by one.
pub(crate) fn is_successor(old_state: &str, new_state: &str, steps: u64) -> bool {
    let parse = |state: &str| state.parse::<u64>().ok();
    match (parse(old_state), parse(new_state)) {
        (Some(old), Some(new)) => new == old + steps,
        _ => false,
    }
}

struct EmailSetter<'a> {
    methods: &'a MailMethods,
    account: MailAccount<'a>,
    response: SetResponse,
    /// Number of MODSEQ increments that the changes caused.
    steps: u64,
    /// Extension for delayed deletions: an email in any other mailbox is not destroyed.
    destroy_only_in: Option<Id>,
}

impl EmailSetter<'_> {
    async fn create(
        &mut self,
        create: BTreeMap<Id, Map<String, Value>>,
        context: &mut CallContext,
    ) -> Result<(), MethodError> {
        if create.is_empty() {
            return Ok(());
        }
        let names = self.account.mailbox_names().await.map_err(store_error)?;
        for (creation, properties) in create {
            match self.create_email(&names, &creation, properties, context).await {
                Ok((email, steps)) => {
                    self.steps += steps;
                    let (id, properties) = created_value(&email);
                    context.record_created(creation.clone(), id);
                    self.response.created.insert(creation, properties);
                }
                // The call will be retried, so nothing that the new email references may be
                // destroyed first.
                Err(error) if error.kind == SetErrorType::ServerUnavailable => {
                    return Err(MethodErrorType::ServerPartialFail.into());
                }
                Err(error) => {
                    self.response.not_created.insert(creation, error);
                }
            }
        }
        Ok(())
    }

    async fn create_email(
        &self,
        names: &MailboxNames,
        creation: &Id,
        mut properties: Map<String, Value>,
        context: &CallContext,
    ) -> Result<(EmailRecord, u64), SetError> {
        let mailboxes = take_mailboxes(&mut properties, context)?;
        let flags = take_keywords(&mut properties)?.unwrap_or_default();
        let now = Timestamp::now();
        let received = take_received(&mut properties)?.unwrap_or(now);
        context.budget.spend(0)?;
        let message = NewMessage::parse(properties)?;
        let _memory = self.reserve_memory(&message).await.map_err(store_set_error)?;
        let blobs = self.read_blobs(&message, &context.budget).await?;
        let key = context.creation_key(creation);
        let raw = message.write(&blobs, &key, now);
        drop(blobs);
        context.budget.spend(raw.len())?;
        let steps = if mailboxes.len() > 1 { 2 } else { 1 };
        let email = NewEmail { raw, mailboxes, flags, received, key };
        let email = self.account.create_email(names, email).await?;
        Ok((email, steps))
    }

    /// Waits for the memory to attach a message's blobs, which grow by three eighths in base64.
    async fn reserve_memory(&self, message: &NewMessage) -> Result<Reservation, StoreError> {
        let mut size: u64 = 0;
        for (id, parts) in message.blobs() {
            size += self.account.blob_source_size(&id).await? * parts as u64;
        }
        self.account.reserve_memory(size * 11 / 8).await
    }

    /// Reads the blobs that a message references, up to the message size limit.
    async fn read_blobs(
        &self,
        message: &NewMessage,
        budget: &ByteBudget,
    ) -> Result<BTreeMap<Id, Vec<u8>>, SetError> {
        let (mut blobs, mut missing, mut len) = (BTreeMap::new(), Vec::new(), 0);
        for (id, parts) in message.blobs() {
            let blob = self.account.find_blob(&id).await.map_err(store_set_error)?;
            let Some(blob) = blob else {
                missing.push(id);
                continue;
            };
            let bytes = blob.read_all().await.map_err(store_set_error)?;
            budget.spend(bytes.len())?;
            len += bytes.len().saturating_mul(parts);
            if len > self.methods.message_bytes_max() {
                let max = self.methods.message_bytes_max();
                let text = format!("the attachments exceed the message size limit of {max} bytes");
                return Err(SetError::new(SetErrorType::TooLarge, text));
            }
            blobs.insert(id, bytes);
        }
        match missing.is_empty() {
            true => Ok(blobs),
            false => {
                let error =
                    SetError::new(SetErrorType::BlobNotFound, "a part's blob does not exist");
                Err(error.with("notFound", serde_json::json!(missing)))
            }
        }
    }

    /// Reads the emails that exist for the user, and the ids of those that also have hidden copies.
    async fn read_emails(
        &self,
        ids: Vec<MessageId>,
    ) -> Result<(HashMap<MessageId, EmailRecord>, BTreeSet<MessageId>), MethodError> {
        let emails = self.methods.store.emails(self.account.id, ids, false).await;
        let emails = emails.map_err(store_error)?.ok_or_else(unknown_account)?;
        let has_hidden = |email: &&EmailRecord| {
            self.account.readable().is_some_and(|readable| {
                let mut copies = email.locations.iter();
                copies.any(|copy| !readable.contains(copy.mailbox))
            })
        };
        let partly_hidden = emails.iter().filter(has_hidden);
        let partly_hidden = partly_hidden.map(|email| email.message).collect();
        let visible = (self.account.restrict(emails).into_iter())
            .filter(|email| visible_copies(email).next().is_some())
            .map(|email| (email.message, email));
        Ok((visible.collect(), partly_hidden))
    }

    /// Updates and destroys emails, in as few operations of the store as possible.
    async fn change(
        &mut self,
        update: BTreeMap<IdReference, Map<String, Value>>,
        destroy: Vec<IdReference>,
        context: &CallContext,
    ) -> Result<(), MethodError> {
        let message = |reference: &IdReference| {
            let id = context.resolve(reference)?;
            MessageId::parse(id.as_str())
        };
        let to_destroy: BTreeSet<MessageId> = destroy.iter().filter_map(message).collect();
        let ids: BTreeSet<MessageId> = update.keys().filter_map(message).collect();
        let ids = ids.union(&to_destroy).copied().collect();
        let (emails, partly_hidden) = self.read_emails(ids).await?;
        let not_found = || SetError::from(SetErrorType::NotFound);
        let mut updates: Vec<(Change, EmailUpdate)> = Vec::new();
        for (reference, patch) in update {
            let email = message(&reference).and_then(|message| emails.get(&message));
            let update = match email {
                None => Err(not_found()),
                Some(email) if to_destroy.contains(&email.message) => {
                    Err(SetErrorType::WillDestroy.into())
                }
                Some(email) => {
                    let patch = self.without_unchanged(email, patch, context).await;
                    parse_update(email, patch, context)
                }
            };
            match update {
                Ok(Some(update)) => updates.push((Change::Update(reference), update)),
                Ok(None) => self.note_updated(&reference, context),
                Err(error) => {
                    self.response.not_updated.insert(reference, error);
                }
            }
        }
        let mut known = BTreeSet::new();
        for reference in destroy {
            match message(&reference).filter(|message| self.may_destroy(emails.get(message))) {
                None => {
                    self.response.not_destroyed.insert(reference, not_found());
                }
                Some(message) if known.insert(message) => {
                    let update = EmailUpdate {
                        message,
                        flags: None,
                        mailboxes: Some(MailboxesUpdate::Set(Vec::new())),
                    };
                    updates.push((Change::Destroy(reference), update));
                }
                Some(_) => {}
            }
        }
        if let Some(trainer) = &self.methods.trainer
            && !known.is_empty()
        {
            trainer.before_expunge(self.account.id, None).await;
        }
        let telltale = |(_, update): &(Change, EmailUpdate)| {
            let email = emails.get(&update.message)?;
            Some((update.message, TelltaleChange::of(email, update)))
        };
        let mut telltale: HashMap<_, _> = updates.iter().filter_map(telltale).collect();
        let updates = self.execute_for_guest(updates, &emails, &partly_hidden, context);
        let updates = updates.await?;
        self.execute(updates, context).await?;
        telltale.retain(|message, changes| {
            !changes.is_empty() && self.response.updated.contains_key(&email_id(*message))
        });
        self.account.train(telltale).await;
        Ok(())
    }

    fn may_destroy(&self, email: Option<&EmailRecord>) -> bool {
        match (email, &self.destroy_only_in) {
            (Some(email), Some(only)) => {
                visible_copies(email).all(|copy| mailbox_id(copy.mailbox) == *only)
            }
            (email, _) => email.is_some(),
        }
    }

    async fn without_unchanged(
        &self,
        email: &EmailRecord,
        mut patch: Map<String, Value>,
        context: &CallContext,
    ) -> Map<String, Value> {
        let id = email_id(email.message);
        if let Some(arguments) = get_fixed(&patch, &SETTABLE, &self.response.account_id, &id)
            && let Ok(answers) = get(self.methods, arguments, context).await
        {
            remove_unchanged(&mut patch, &SETTABLE, &answers);
        }
        patch
    }

    /// Refuses the updates for which a guest lacks a right, and applies those that must not affect
    /// hidden copies. Returns the remaining updates.
    async fn execute_for_guest(
        &mut self,
        updates: Vec<(Change, EmailUpdate)>,
        emails: &HashMap<MessageId, EmailRecord>,
        partly_hidden: &BTreeSet<MessageId>,
        context: &CallContext,
    ) -> Result<Vec<(Change, EmailUpdate)>, MethodError> {
        let Some(view) = &self.account.guest else {
            return Ok(updates);
        };
        let (mut refused, mut others) = (Vec::new(), Vec::new());
        let (mut changes, mut by_mailbox) = (Vec::new(), Vec::new());
        for (change, update) in updates {
            // Updates are made only for these emails.
            let email = &emails[&update.message];
            // A hidden copy may be added at any time, and must not be destroyed.
            let may_hit_hidden = partly_hidden.contains(&email.message)
                || (view.readable.is_some() && matches!(change, Change::Destroy(_)));
            match view.check_update(email, &update) {
                Err(error) => refused.push((change, Err(error))),
                Ok(()) if may_hit_hidden => {
                    changes.push(change);
                    by_mailbox.push((email, update));
                }
                Ok(()) => others.push((change, update)),
            }
        }
        let outcomes = update_by_mailbox(&self.account, &by_mailbox).await?;
        for (change, outcome) in changes.into_iter().zip(outcomes).chain(refused) {
            self.note_outcome(change, outcome, context);
        }
        Ok(others)
    }

    async fn execute(
        &mut self,
        updates: Vec<(Change, EmailUpdate)>,
        context: &CallContext,
    ) -> Result<(), MethodError> {
        if updates.is_empty() {
            return Ok(());
        }
        let store = &*self.methods.store;
        let mut sequence = store.open_operation_sequence().await.map_err(store_error)?;
        let mut updates = updates.into_iter().peekable();
        while updates.peek().is_some() {
            let page = updates.by_ref().take(UPDATES_PER_OPERATION);
            let (changes, page): (Vec<Change>, Vec<EmailUpdate>) = page.unzip();
            let operation = account_operation::update_emails(page);
            let reply = store.write_account(&mut sequence, self.account.id, operation).await;
            let outcomes = match reply {
                Ok(Ok(updated)) => {
                    let outcomes = updated.outcomes.into_iter();
                    outcomes
                        .map(|outcome| outcome.map_err(|refusal| refusal_error(&refusal)))
                        .collect()
                }
                Ok(Err(refusal)) => vec![Err(refusal_error(&refusal)); changes.len()],
                // A prompt retry would not help, and would delay the deletions that free space.
                Err(error @ StoreError::Full(_)) => {
                    vec![Err(store_set_error(error)); changes.len()]
                }
                Err(error) => return Err(store_error(error)),
            };
            for (change, outcome) in changes.into_iter().zip(outcomes) {
                self.note_outcome(change, outcome, context);
            }
        }
        Ok(())
    }

    fn note_outcome(
        &mut self,
        change: Change,
        outcome: Result<(), SetError>,
        context: &CallContext,
    ) {
        self.steps += u64::from(outcome.is_ok());
        match (change, outcome) {
            (Change::Update(reference), Ok(())) => self.note_updated(&reference, context),
            (Change::Update(reference), Err(error)) => {
                self.response.not_updated.insert(reference, error);
            }
            (Change::Destroy(reference), Ok(())) => {
                self.response.destroyed.extend(context.resolve(&reference));
            }
            (Change::Destroy(reference), Err(error)) => {
                self.response.not_destroyed.insert(reference, error);
            }
        }
    }

    fn note_updated(&mut self, reference: &IdReference, context: &CallContext) {
        if let Some(id) = context.resolve(reference) {
            self.response.updated.insert(id, None);
        }
    }
}

/// A change requested by the client.
enum Change {
    Update(IdReference),
    Destroy(IdReference),
}

/// Takes `receivedAt` out of the properties of a new email.
pub(crate) fn take_received(
    properties: &mut Map<String, Value>,
) -> Result<Option<Timestamp>, SetError> {
    let date = match properties.remove("receivedAt") {
        None | Some(Value::Null) => return Ok(None),
        Some(date) => serde_json::from_value::<UtcDate>(date),
    };
    let date = date.map_err(|error| SetError::invalid_properties(["receivedAt"], error))?;
    Ok(Some(date.0))
}
