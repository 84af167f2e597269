//! JMAP for Sieve scripts (RFC 9661) and the vacation response (RFC 8621 §8), and Mailrook's own
//! capability for forwarding, saved searches, labels and applying a script to a mailbox
//! (`docs/reference/jmap.md`).
//!
//! [`SieveMethods`] implements the methods over [`SieveStore`], which validates and stores
//! everything. [`ScriptBlobs`] makes the scripts' texts readable as blobs.
//!
//! *Architecture Invariant:* this crate knows no sockets, and cannot send mail.

mod apply;
mod blobs;
mod error;
mod forwarding;
mod properties;
mod records;
mod script;
mod script_set;
mod singleton;
mod vacation;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use mailrook_jmap::{
    Arguments, CallContext, Id, Invocation, MethodError, MethodErrorType, Methods,
};
use mailrook_jmap_mail::MailMethods;
use mailrook_namespaces::NamespaceCache;
use mailrook_sieve::{CAPABILITIES, NOTIFY_METHODS};
use mailrook_sieve_store::{Forwarding, SCRIPT_NAME_BYTES_MAX, SieveStore, Vacation};
use mailrook_store_api::{AccountDirectory, Mailstore, SharedTables};
use mailrook_types::AccountId;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

pub use blobs::ScriptBlobs;
use records::{LABEL, SAVED_SEARCH, SEARCH_FOLDER};

/// Capability of `SieveScript` (RFC 9661 §1.2.1).
pub const SIEVE_CAPABILITY: &str = "urn:ietf:params:jmap:sieve";
/// Capability of `VacationResponse` (RFC 8621 §1.3.3).
pub const VACATION_CAPABILITY: &str = "urn:ietf:params:jmap:vacationresponse";
/// Capability of `Forwarding`, `SavedSearch`, `SearchFolder`, `Label` and `SieveScript/apply`.
pub const FILTERS_CAPABILITY: &str = "urn:mailrook:jmap:filters";

/// Dependencies of [`SieveMethods`].
pub struct SieveServices {
    /// Store of the accounts' Sieve scripts, vacation responses and forwarding settings.
    pub sieve: SieveStore,
    /// Store of the emails that scripts are applied to.
    pub mailstore: Arc<dyn Mailstore>,
    /// Directory of the accounts' addresses.
    pub directory: Arc<dyn AccountDirectory>,
    /// Tables in which attempts to create a script are recorded.
    pub tables: Arc<dyn SharedTables>,
    /// Source of the blobs that hold script texts.
    pub blobs: Arc<MailMethods>,
}

/// Methods of `SieveScript`, `VacationResponse`, `Forwarding`, `SavedSearch`, `SearchFolder` and `Label`.
pub struct SieveMethods {
    services: SieveServices,
    namespaces: NamespaceCache,
    /// Permits for the CPU work of `SieveScript/apply`.
    evaluations: Arc<Semaphore>,
}

impl SieveMethods {
    /// Creates the process-wide method handlers.
    pub fn new(services: SieveServices) -> SieveMethods {
        SieveMethods {
            services,
            namespaces: NamespaceCache::default(),
            evaluations: Arc::new(Semaphore::new(apply::EVALUATIONS_MAX)),
        }
    }

    /// Properties of [`SIEVE_CAPABILITY`] for the whole server.
    pub fn sieve_properties(&self) -> Value {
        json!({"implementation": "Mailrook"})
    }

    /// Properties of [`SIEVE_CAPABILITY`] for an account.
    pub fn sieve_account_properties(&self) -> Value {
        let config = self.services.sieve.config();
        json!({
            "maxSizeScriptName": SCRIPT_NAME_BYTES_MAX,
            "maxSizeScript": config.script_size_max.0,
            "maxNumberScripts": config.scripts_max,
            "maxNumberRedirects": config.redirects_max,
            "sieveExtensions": CAPABILITIES,
            "notificationMethods": NOTIFY_METHODS,
            "externalLists": null,
        })
    }

    /// Properties of [`FILTERS_CAPABILITY`] for an account.
    pub fn filters_account_properties(&self) -> Value {
        let config = self.services.sieve.config();
        json!({
            "mayForwardToRemote": config.remote_forwarding,
            "maxForwardingTargets": config.redirects_max,
            "maxEmailsInApply": apply::PAGE_EMAILS_MAX,
        })
    }
}

impl Methods for SieveMethods {
    fn live_account_properties(&self, capability: &str) -> Option<Value> {
        match capability {
            SIEVE_CAPABILITY => Some(self.sieve_account_properties()),
            FILTERS_CAPABILITY => Some(self.filters_account_properties()),
            _ => None,
        }
    }

    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        async move {
            let (services, sieve) = (&self.services, &self.services.sieve);
            let arguments = Arguments::new(call.arguments);
            let response = match call.name.as_str() {
                "SieveScript/get" => script::get(sieve, arguments, context).await,
                "SieveScript/query" => script::query(sieve, arguments, context).await,
                "SieveScript/validate" => script::validate(services, arguments, context).await,
                "SieveScript/set" => script_set::set(services, arguments, context).await,
                "SieveScript/apply" => apply::apply(self, arguments, context).await,
                "VacationResponse/get" => {
                    singleton::get::<Vacation>(sieve, arguments, context).await
                }
                "VacationResponse/set" => {
                    singleton::set::<Vacation>(sieve, arguments, context).await
                }
                "Forwarding/get" => singleton::get::<Forwarding>(sieve, arguments, context).await,
                "Forwarding/set" => singleton::set::<Forwarding>(sieve, arguments, context).await,
                "SavedSearch/get" => {
                    records::get(&SAVED_SEARCH, services, arguments, context).await
                }
                "SavedSearch/set" => {
                    records::set(&SAVED_SEARCH, services, arguments, context).await
                }
                "SearchFolder/get" => {
                    records::get(&SEARCH_FOLDER, services, arguments, context).await
                }
                "SearchFolder/set" => {
                    records::set(&SEARCH_FOLDER, services, arguments, context).await
                }
                "Label/get" => records::get(&LABEL, services, arguments, context).await,
                "Label/set" => records::set(&LABEL, services, arguments, context).await,
                _ => return Err(MethodErrorType::UnknownMethod.into()),
            };
            Ok(vec![Invocation::reply(&call.name, &response?)])
        }
        .boxed()
    }
}

/// Finds the account of a call, which must be the user's own: access to someone's mailboxes gives
/// no access to their scripts and settings.
fn own_account(context: &CallContext, id: &Id) -> Result<AccountId, MethodError> {
    let account = context.account(id)?;
    match context.accounts.first() {
        Some(own) if own.account == account => Ok(account),
        _ => Err(MethodErrorType::AccountNotSupportedByMethod.into()),
    }
}
