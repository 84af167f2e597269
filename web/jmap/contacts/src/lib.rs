//! JMAP for Contacts (RFC 9610): one address book for each account, with JSContact cards (RFC 9553).
//!
//! [`ContactMethods`] implements the methods. The account's shard stores each card as JSON text,
//! under a key derived from its `uid`. Queries use an `index` that each node caches.
//!
//! *Architecture Invariant:* this crate knows no sockets and no vCard, and fetches no URI of a card.

mod address_book;
mod card;
mod changes;
mod filter;
mod get;
mod ids;
mod index;
mod indexed_card;
mod media;
mod query;
mod set;
mod validation;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use mailrook_jmap::{
    Arguments, CallContext, CopyArguments, Invocation, MethodError, MethodErrorType, Methods,
};
use mailrook_jmap_mail::{MailMethods, store_error};
use mailrook_store_api::{Mailstore, StoreError, shard::ContactsPage};
use serde_json::{Map, Value, json};

use crate::index::IndexCache;

/// Capability of these methods (RFC 9610 §1.4.1).
pub const CONTACTS_CAPABILITY: &str = "urn:ietf:params:jmap:contacts";

/// JSON object, such as a card.
type Object = Map<String, Value>;

/// Methods of `AddressBook` and `ContactCard`.
pub struct ContactMethods {
    store: Arc<dyn Mailstore>,
    blobs: Arc<MailMethods>,
    indexes: IndexCache,
}

impl ContactMethods {
    /// Creates the process-wide method handlers. `blobs` finds the photos that cards reference by
    /// blob id.
    pub fn new(store: Arc<dyn Mailstore>, blobs: Arc<MailMethods>) -> ContactMethods {
        ContactMethods { store, blobs, indexes: IndexCache::default() }
    }

    /// Properties of [`CONTACTS_CAPABILITY`] for an account.
    pub fn account_properties() -> Value {
        json!({"maxAddressBooksPerCard": 1, "mayCreateAddressBook": false})
    }

    async fn run(
        &self,
        name: &str,
        arguments: Arguments,
        context: &mut CallContext,
    ) -> Result<Invocation, MethodError> {
        Ok(match name {
            "AddressBook/get" => Invocation::reply(name, &address_book::get(arguments, context)?),
            "AddressBook/changes" => {
                Invocation::reply(name, &address_book::changes(arguments, context)?)
            }
            "AddressBook/set" => Invocation::reply(name, &address_book::set(arguments, context)?),
            "ContactCard/get" => {
                Invocation::reply(name, &get::get(self, arguments, context).await?)
            }
            "ContactCard/changes" => {
                Invocation::reply(name, &changes::changes(self, arguments, context).await?)
            }
            "ContactCard/query" => {
                Invocation::reply(name, &query::query(self, arguments, context).await?)
            }
            "ContactCard/queryChanges" => {
                Invocation::reply(name, &query::query_changes(self, arguments, context).await?)
            }
            "ContactCard/set" => {
                Invocation::reply(name, &set::set(self, arguments, context).await?)
            }
            "ContactCard/copy" => return refuse_copy(arguments, context),
            _ => return Err(MethodErrorType::UnknownMethod.into()),
        })
    }
}

impl Methods for ContactMethods {
    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        async move {
            let arguments = Arguments::new(call.arguments);
            Ok(vec![self.run(&call.name, arguments, context).await?])
        }
        .boxed()
    }
}

/// Refuses `ContactCard/copy`, which needs two accounts with contacts (RFC 8620 §5.4).
fn refuse_copy(mut arguments: Arguments, context: &CallContext) -> Result<Invocation, MethodError> {
    let copy = CopyArguments::take(&mut arguments, &context.limits)?;
    context.account(&copy.account_id)?;
    let kind = match context.account(&copy.from_account_id) {
        Err(error) if error.kind == MethodErrorType::AccountNotFound => {
            MethodErrorType::FromAccountNotFound
        }
        _ => MethodErrorType::FromAccountNotSupportedByMethod,
    };
    Err(kind.into())
}

/// Converts a store read into a method result. It fails if the account was removed meanwhile.
fn found(read: Result<Option<ContactsPage>, StoreError>) -> Result<ContactsPage, MethodError> {
    let page = read.map_err(store_error)?;
    page.ok_or_else(|| MethodErrorType::AccountNotFound.into())
}
