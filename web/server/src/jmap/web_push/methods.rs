//! `PushSubscription/get` and `/set` (RFC 8620 §7.2.1, §7.2.2). They have no account and no state,
//! and see only the subscriptions of the request's credential.

use std::{collections::BTreeMap, sync::Arc};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use futures::future::{BoxFuture, FutureExt};
use mailrook_auth::StoredLogin;
use mailrook_jmap::{
    Arguments, CallContext, GetArguments, Id, IdReference, Invocation, MethodError,
    MethodErrorType, Methods, RefusalReason, SetArguments, SetError, SetErrorType, SetResponse,
    UtcDate,
};
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, ModSeq, Timestamp};
use serde_json::json;

use super::{
    WebPush,
    properties::{NewSubscription, Properties},
    push_service::PushMessage,
    sender,
    subscription::{Subscription, Subscriptions},
};
use crate::jmap::account_row::{self, random_bytes};

/// Maximum subscriptions per account: several browsers and apps on each of several devices.
const SUBSCRIPTIONS_MAX: usize = 32;

/// Maximum verification messages per account and hour. They go to hosts that have not agreed to
/// receive anything (RFC 8620 §8.7).
const VERIFICATIONS_MAX: usize = 40;

/// Methods of the data type `PushSubscription`.
pub(super) struct PushMethods(pub(super) Arc<WebPush>);

/// Account and credential of a request.
struct Caller {
    account: AccountId,
    login: StoredLogin,
}

/// One `/set` call, which can be applied to any version of the account's subscriptions.
struct SetCall<'a> {
    caller: &'a Caller,
    context: &'a CallContext,
    arguments: SetArguments,
    /// Each new subscription, or the reason why it is invalid, by creation id.
    creations: BTreeMap<Id, Result<Subscription, SetError>>,
}

impl Methods for PushMethods {
    fn call<'a>(
        &'a self,
        mut call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        async move {
            let own = context.accounts.first().ok_or(MethodErrorType::Forbidden)?;
            let login = mailrook_kv::decode(&context.login);
            let caller = Caller {
                account: own.account,
                login: login.map_err(|_| MethodErrorType::Forbidden)?,
            };
            // The standard parsers require an account.
            call.arguments.insert("accountId".to_owned(), json!(own.id));
            let arguments = Arguments::new(call.arguments);
            let mut response = match call.name.as_str() {
                "PushSubscription/get" => self.get(&caller, arguments, context).await?,
                "PushSubscription/set" => self.set(&caller, arguments, context).await?,
                _ => return Err(MethodErrorType::UnknownMethod.into()),
            };
            for name in ["accountId", "oldState", "newState"] {
                response.arguments.remove(name);
            }
            Ok(vec![response])
        }
        .boxed()
    }
}

impl PushMethods {
    async fn get(
        &self,
        caller: &Caller,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Invocation, MethodError> {
        let get = GetArguments::take(&mut arguments, &context.limits)?;
        arguments.finish()?;
        if get.properties.is_some() && (get.wants("url") || get.wants("keys")) {
            let text = "\"url\" and \"keys\" cannot be read: they are private to the device";
            return Err(MethodError::new(MethodErrorType::Forbidden, text));
        }
        let row = account_row::read::<Subscriptions>(&*self.0.tables, caller.account).await;
        let mut found = row.map_err(store_failure)?.list;
        found.retain(|subscription| {
            let is_named = |ids: &Vec<Id>| ids.iter().any(|id| id.as_str() == subscription.id);
            caller.owns(subscription) && get.ids.as_ref().is_none_or(is_named)
        });
        let is_missing = |id: &&Id| found.iter().all(|known| known.id != id.as_str());
        let not_found: Vec<&Id> = get.ids.iter().flatten().filter(is_missing).collect();
        let mut list: Vec<Properties> = found.iter().map(Subscription::properties).collect();
        for properties in &mut list {
            properties.retain(|name, _| get.wants(name));
        }
        let response = json!({"list": list, "notFound": not_found});
        Ok(Invocation::reply("PushSubscription/get", &response))
    }

    async fn set(
        &self,
        caller: &Caller,
        mut arguments: Arguments,
        context: &mut CallContext,
    ) -> Result<Invocation, MethodError> {
        let mut set = SetArguments::take(&mut arguments, &context.limits)?;
        arguments.finish()?;
        let creations = self.parse_creations(caller, std::mem::take(&mut set.create), context);
        let call = SetCall {
            caller,
            creations: creations.await.map_err(store_failure)?,
            context,
            arguments: set,
        };
        let tables = &self.0.tables;
        let apply = |row: &mut Subscriptions| call.apply(row);
        let applied = account_row::update(&**tables, caller.account, apply).await;
        let (response, unverified) = applied.map_err(store_failure)?;
        for subscription in unverified {
            self.verify(subscription);
        }
        for (creation, properties) in &response.created {
            if let Some(Ok(id)) = properties.get("id").and_then(|id| id.as_str()).map(Id::parse) {
                context.record_created(creation.clone(), id);
            }
        }
        if !response.updated.is_empty() || !response.destroyed.is_empty() {
            let announced = sender::announce(tables, caller.account).await;
            announced
                .map_err(|error| MethodError::new(MethodErrorType::ServerPartialFail, error))?;
        }
        Ok(Invocation::reply("PushSubscription/set", &response))
    }

    async fn parse_creations(
        &self,
        caller: &Caller,
        create: BTreeMap<Id, Properties>,
        context: &CallContext,
    ) -> Result<BTreeMap<Id, Result<Subscription, SetError>>, StoreError> {
        let mut creations = BTreeMap::new();
        if create.is_empty() {
            return Ok(creations);
        }
        let changes = self.0.mailstore.account_changes(caller.account, ModSeq::MAX).await?;
        let state = changes.map_or(ModSeq::ZERO, |changes| changes.modseq);
        for (creation, properties) in create {
            // A retried request gets the same id.
            let key = context.creation_key(&creation);
            let new = NewSubscription {
                id: format!("p{}", URL_SAFE_NO_PAD.encode(&key[..12])),
                login: &caller.login,
                verification_code: URL_SAFE_NO_PAD.encode(random_bytes::<18>()?),
                state,
            };
            let created = Subscription::create(new, properties, &*self.0.services.transport);
            creations.insert(creation, created);
        }
        Ok(creations)
    }

    /// Sends the verification code in the background. Nothing else may go to the URL until the
    /// client returns the code, so a failure is not retried: the client subscribes again.
    fn verify(&self, subscription: Subscription) {
        let push = Arc::clone(&self.0);
        tokio::spawn(async move {
            let object = json!({
                "@type": "PushVerification",
                "pushSubscriptionId": subscription.id,
                "verificationCode": subscription.verification_code,
            });
            let _turn = push.turns.acquire().await;
            push.send(&subscription, PushMessage::verification(&object)).await;
        });
    }
}

impl Caller {
    fn owns(&self, subscription: &Subscription) -> bool {
        self.login.has_same_credential(&subscription.login)
    }
}

impl SetCall<'_> {
    /// Changes the subscriptions. Also returns those that are to get a verification message.
    fn apply(&self, row: &mut Subscriptions) -> (SetResponse, Vec<Subscription>) {
        let mut response = SetResponse::new(self.arguments.account_id.clone(), None, String::new());
        for (reference, patch) in &self.arguments.update {
            match self.update(row, reference, patch) {
                Ok((id, changed)) => _ = response.updated.insert(id, changed),
                Err(error) => _ = response.not_updated.insert(reference.clone(), error),
            }
        }
        // Destructions come before creations, so that a client at the limit can replace its own.
        for reference in &self.arguments.destroy {
            match self.find(row, reference) {
                Ok((id, index)) => {
                    row.list.remove(index);
                    response.destroyed.push(id);
                }
                Err(error) => _ = response.not_destroyed.insert(reference.clone(), error),
            }
        }
        let mut unverified = Vec::new();
        for (creation, parsed) in &self.creations {
            match parsed.clone().and_then(|new| self.add(row, new)) {
                Ok(subscription) => {
                    let mut properties = subscription.properties();
                    properties.retain(|name, _| name == "id" || name == "expires");
                    response.created.insert(creation.clone(), properties);
                    unverified.extend((!subscription.is_verified).then_some(subscription));
                }
                Err(error) => _ = response.not_created.insert(creation.clone(), error),
            }
        }
        (response, unverified)
    }

    /// Returns the id and the index of one of the caller's subscriptions.
    fn find(&self, row: &Subscriptions, reference: &IdReference) -> Result<(Id, usize), SetError> {
        let id = self.context.resolve(reference).ok_or(SetErrorType::NotFound)?;
        let is_it = |known: &Subscription| known.id == id.as_str() && self.caller.owns(known);
        let index = row.list.iter().position(is_it).ok_or(SetErrorType::NotFound)?;
        Ok((id, index))
    }

    /// Updates a subscription. Returns its id, and its expiry if that differs from the requested
    /// one.
    fn update(
        &self,
        row: &mut Subscriptions,
        reference: &IdReference,
        patch: &Properties,
    ) -> Result<(Id, Option<Properties>), SetError> {
        let (id, index) = self.find(row, reference)?;
        let mut subscription = row.list[index].clone();
        subscription.update(patch.clone())?;
        let granted = json!(UtcDate(subscription.expires));
        row.list[index] = subscription;
        let differs = patch.get("expires").is_some_and(|wanted| *wanted != granted);
        let changed = differs.then(|| Properties::from_iter([("expires".to_owned(), granted)]));
        Ok((id, changed))
    }

    /// Adds a subscription, unless an earlier attempt of the request has already added it.
    fn add(&self, row: &mut Subscriptions, new: Subscription) -> Result<Subscription, SetError> {
        let is_same = |known: &&Subscription| known.id == new.id && self.caller.owns(known);
        let earlier = row.list.iter().find(is_same).cloned();
        if earlier.is_none() && row.list.len() >= SUBSCRIPTIONS_MAX {
            let text =
                format!("an account can have at most {SUBSCRIPTIONS_MAX} push subscriptions");
            let error = SetError::new(SetErrorType::OverQuota, text);
            return Err(error.with_reason(RefusalReason::LimitReached));
        }
        if row.verifications.len() >= VERIFICATIONS_MAX {
            let text =
                format!("an account is limited to {VERIFICATIONS_MAX} new subscriptions per hour");
            return Err(SetError::new(SetErrorType::RateLimit, text));
        }
        row.verifications.push(Timestamp::now());
        Ok(earlier.unwrap_or_else(|| {
            row.list.push(new.clone());
            new
        }))
    }
}

fn store_failure(error: StoreError) -> MethodError {
    let kind = match error {
        StoreError::Unavailable(_) => MethodErrorType::ServerUnavailable,
        _ => MethodErrorType::ServerFail,
    };
    MethodError::new(kind, error)
}
