//! `ContactCard/set` (RFC 9610 §3.5).
//!
//! Creations, updates and destructions are written in this order, many in each store operation. Only
//! the first change is conditional on `ifInState`. An update is written only if its card has not
//! changed since it was read; otherwise the patch is applied again to the newer card.

use std::collections::BTreeMap;

use mailrook_jmap::{
    Arguments, CallContext, Id, IdReference, MethodError, MethodErrorType, PatchObject,
    RefusalReason, SetArguments, SetError, SetErrorType, SetResponse,
};
use mailrook_jmap_mail::{store_error, store_set_error};
use mailrook_store_api::{
    MailstoreCalls, OperationTracker, StoreError, batch_card_writes,
    shard::{
        CardId, CardOutcome, CardWrite, CommandRefusal, ContactsOperation, ContactsState,
        account_operation,
        limits::{CARDS_BYTES_MAX, CARDS_MAX},
    },
};
use serde_json::json;
use tokio::task::yield_now;

use crate::{
    ContactMethods, Object,
    card::{CardEditor, to_object},
    found,
    ids::{card_id, parse_card_id, state_string},
};

/// Maximum attempts to update a card. Each fails only because another request has succeeded.
const UPDATE_ATTEMPTS_MAX: usize = 16;

/// Runs `ContactCard/set`.
pub(crate) async fn set(
    methods: &ContactMethods,
    mut arguments: Arguments,
    context: &mut CallContext,
) -> Result<SetResponse, MethodError> {
    let set = SetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    let (store, account) = (&methods.store, context.account(&set.account_id)?);
    let state = found(store.cards(account, &[]).await)?.state;
    let old_state = state_string(state);
    set.check_state(&old_state)?;
    let sequence = store.open_operation_sequence().await;
    let mut setter = CardSetter {
        methods,
        editor: CardEditor { blobs: &methods.blobs, account, budget: context.budget.clone() },
        sequence: sequence.map_err(store_error)?,
        state,
        is_conditional: set.if_in_state.is_some(),
        has_changed: false,
        response: SetResponse::new(set.account_id.clone(), Some(old_state), String::new()),
    };
    match setter.run(set, context).await {
        Ok(()) => {}
        Err(_) if setter.has_changed => return Err(MethodErrorType::ServerPartialFail.into()),
        Err(error) => return Err(error),
    }
    setter.response.new_state = state_string(setter.state);
    Ok(setter.response)
}

/// State of one `ContactCard/set` call.
struct CardSetter<'a> {
    methods: &'a ContactMethods,
    editor: CardEditor<'a>,
    sequence: OperationTracker,
    /// State of the account's cards after the latest store operation.
    state: ContactsState,
    /// True if the client has sent `ifInState`.
    is_conditional: bool,
    has_changed: bool,
    response: SetResponse,
}

/// Update that is not written yet.
struct PendingUpdate {
    reference: IdReference,
    id: CardId,
    patch: PatchObject,
}

impl CardSetter<'_> {
    async fn run(
        &mut self,
        set: SetArguments,
        context: &mut CallContext,
    ) -> Result<(), MethodError> {
        self.create(set.create, context).await?;
        let mut pending = Vec::new();
        for (reference, patch) in set.update {
            match (resolve(&reference, context), PatchObject::parse(patch)) {
                (Ok(id), Ok(patch)) => pending.push(PendingUpdate { reference, id, patch }),
                (Err(error), _) | (_, Err(error)) => self.refuse_update(reference, error),
            }
        }
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            if !pending.is_empty() {
                pending = self.update(pending).await?;
            }
        }
        for update in pending {
            self.refuse_update(update.reference, busy());
        }
        self.destroy(set.destroy, context).await
    }

    async fn create(
        &mut self,
        create: BTreeMap<Id, Object>,
        context: &mut CallContext,
    ) -> Result<(), MethodError> {
        let (mut writes, mut creations) = (Vec::new(), Vec::new());
        for (creation, card) in create {
            let key = context.creation_key(&creation);
            match self.editor.create(card, &key).await {
                Ok(prepared) => {
                    writes.push(prepared.write);
                    creations.push((creation, prepared.server_set));
                }
                Err(error) => {
                    self.response.not_created.insert(creation, error);
                }
            }
            yield_now().await;
        }
        let outcomes = self.write(writes).await?;
        for ((creation, mut server_set), outcome) in creations.into_iter().zip(outcomes) {
            match outcome.and_then(written_id) {
                Ok(id) => {
                    server_set.insert("id".to_owned(), json!(id));
                    context.record_created(creation.clone(), id);
                    self.response.created.insert(creation, server_set);
                }
                Err(error) => {
                    self.response.not_created.insert(creation, error);
                }
            }
        }
        Ok(())
    }

    /// Reads, patches and writes cards. Returns the updates that conflicted with a concurrent
    /// change.
    async fn update(
        &mut self,
        pending: Vec<PendingUpdate>,
    ) -> Result<Vec<PendingUpdate>, MethodError> {
        let keys = Vec::from_iter(pending.iter().map(|update| update.id.key));
        let page = found(self.methods.store.cards(self.editor.account, &keys).await)?;
        let cards = BTreeMap::from_iter(page.cards.into_iter().map(|card| (card.id, card)));
        let (mut writes, mut updates) = (Vec::new(), Vec::new());
        for update in pending {
            let prepared = match cards.get(&update.id) {
                Some(card) => {
                    let old = to_object(card)?;
                    self.editor.update(card, old, &update.patch).await
                }
                None => Err(SetErrorType::NotFound.into()),
            };
            match prepared {
                Ok(prepared) => {
                    writes.push(prepared.write);
                    updates.push((update, prepared.server_set));
                }
                Err(error) => self.refuse_update(update.reference, error),
            }
            yield_now().await;
        }
        let (outcomes, mut conflicts) = (self.write(writes).await?, Vec::new());
        for ((update, server_set), outcome) in updates.into_iter().zip(outcomes) {
            if outcome == Ok(CardOutcome::Conflict) {
                conflicts.push(update);
                continue;
            }
            match outcome.and_then(written_id) {
                Ok(id) => {
                    let server_set = (!server_set.is_empty()).then_some(server_set);
                    self.response.updated.insert(id, server_set);
                }
                Err(error) => self.refuse_update(update.reference, error),
            }
        }
        Ok(conflicts)
    }

    fn refuse_update(&mut self, reference: IdReference, error: SetError) {
        self.response.not_updated.insert(reference, error);
    }

    async fn destroy(
        &mut self,
        references: Vec<IdReference>,
        context: &CallContext,
    ) -> Result<(), MethodError> {
        let mut cards = BTreeMap::new();
        for reference in references {
            match resolve(&reference, context) {
                Ok(id) => {
                    cards.insert(id, reference);
                }
                Err(error) => {
                    self.response.not_destroyed.insert(reference, error);
                }
            }
        }
        let writes = Vec::from_iter(cards.keys().copied().map(CardWrite::Destroy));
        let outcomes = self.write(writes).await?;
        for (reference, outcome) in cards.into_values().zip(outcomes) {
            match outcome.and_then(written_id) {
                Ok(id) => self.response.destroyed.push(id),
                Err(error) => {
                    self.response.not_destroyed.insert(reference, error);
                }
            }
        }
        Ok(())
    }

    /// Executes writes in batches, and returns the outcome of each.
    async fn write(
        &mut self,
        writes: Vec<CardWrite>,
    ) -> Result<Vec<Result<CardOutcome, SetError>>, MethodError> {
        let (store, account) = (&self.methods.store, self.editor.account);
        let mut outcomes = Vec::with_capacity(writes.len());
        for writes in batch_card_writes(writes) {
            let count = writes.len();
            let operation = account_operation::contacts(ContactsOperation {
                if_in_state: (self.is_conditional && !self.has_changed).then_some(self.state),
                writes,
            });
            let reply = store.write_account(&mut self.sequence, account, operation);
            let changed = match reply.await {
                Ok(Ok(changed)) => changed.ok_or(MethodErrorType::StateMismatch)?,
                Ok(Err(CommandRefusal::NoSuchAccount)) => {
                    return Err(MethodErrorType::AccountNotFound.into());
                }
                Ok(Err(refusal)) => {
                    return Err(MethodError::new(MethodErrorType::ServerFail, refusal));
                }
                // A full disk still lets the call destroy cards.
                Err(error @ StoreError::Full(_)) => {
                    outcomes.extend(vec![Err(store_set_error(error)); count]);
                    continue;
                }
                Err(error) => return Err(store_error(error)),
            };
            // Omit the old state after a concurrent change, so that the client reads the changes.
            if changed.old_state != self.state {
                self.response.old_state = None;
            }
            self.state = changed.new_state;
            self.has_changed |= changed.new_state != changed.old_state;
            outcomes.extend(changed.outcomes.into_iter().map(Ok));
        }
        Ok(outcomes)
    }
}

fn resolve(reference: &IdReference, context: &CallContext) -> Result<CardId, SetError> {
    let id = context.resolve(reference).as_ref().and_then(parse_card_id);
    id.ok_or_else(|| SetErrorType::NotFound.into())
}

/// Returns the id of the card that a write has changed, or the reason why the write failed.
fn written_id(outcome: CardOutcome) -> Result<Id, SetError> {
    Err(match outcome {
        CardOutcome::Done(id) => return Ok(card_id(id)),
        CardOutcome::Exists(id) => {
            let error = SetError::new(SetErrorType::AlreadyExists, "another card has this uid");
            error.with("existingId", json!(card_id(id)))
        }
        CardOutcome::NotFound => SetErrorType::NotFound.into(),
        CardOutcome::Conflict => busy(),
        CardOutcome::NoSpace => {
            let mib = CARDS_BYTES_MAX >> 20;
            let text = format!("an account is limited to {CARDS_MAX} cards and {mib} MiB in total");
            SetError::new(SetErrorType::OverQuota, text).with_reason(RefusalReason::LimitReached)
        }
    })
}

fn busy() -> SetError {
    let text = "other requests keep changing the card; try again";
    SetError::new(SetErrorType::ServerUnavailable, text)
}
