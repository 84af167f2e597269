//! JMAP for sending mail (RFC 8621 §6 and §7), and for quotas (RFC 9425).
//!
//! A submission goes through `smtp/server`, like all submitted mail. A delayed message waits in the
//! queue until its release time.
//!
//! *Architecture Invariant:* this crate knows no sockets, and does not decide who may send what.

mod creation;
mod default_name;
mod envelope;
mod error;
mod fence;
mod held;
mod held_jobs;
mod identity;
mod pending_undo;
mod quota;
mod scheduled;
mod server_set;
mod submission;
mod team;

#[cfg(test)]
mod tests;

use std::sync::{Arc, atomic::AtomicU64};

use futures::future::{BoxFuture, FutureExt};
use mailrook_jmap::{
    Arguments, CallContext, Id, Invocation, MethodError, MethodErrorType, Methods,
    collection::read_collection,
};
use mailrook_jmap_mail::store_error;
use mailrook_smtp_server::{DirectSubmission, SmtpServer, SubmissionRefusal};
use mailrook_store_api::{
    AccountDirectory, MailQueue, Mailstore, SharedTables, meta::LoginAccount,
};
use mailrook_types::AccountId;
use serde_json::{Value, json};

use crate::{quota::QuotaCondition, submission::SubmissionCondition};

pub use pending_undo::complete_interrupted_undos;
pub use scheduled::ScheduledMail;

/// Capability of `Identity` and `EmailSubmission`.
pub const SUBMISSION_CAPABILITY: &str = "urn:ietf:params:jmap:submission";
/// Capability of `Quota`.
pub const QUOTA_CAPABILITY: &str = "urn:ietf:params:jmap:quota";

/// Maximum delay of a message: 30 days (RFC 4865).
pub const HOLD_SECONDS_MAX: u64 = 30 * 86_400;

/// Entry point for delivering submitted mail.
pub trait Submitter: Send + Sync + 'static {
    /// Submits a message. See [`SmtpServer::submit`].
    fn submit(
        &self,
        submission: DirectSubmission,
    ) -> BoxFuture<'_, Result<String, SubmissionRefusal>>;
}

impl Submitter for SmtpServer {
    fn submit(
        &self,
        submission: DirectSubmission,
    ) -> BoxFuture<'_, Result<String, SubmissionRefusal>> {
        SmtpServer::submit(self, submission)
    }
}

/// Methods of `Identity`, `EmailSubmission` and `Quota`.
#[derive(Clone)]
pub struct SubmissionMethods {
    /// Store of the emails to send, and of the annotations that hold identities.
    pub mailstore: Arc<dyn Mailstore>,
    /// Directory of the addresses that users may send from.
    pub directory: Arc<dyn AccountDirectory>,
    /// Cluster-wide tables, which hold the records of delayed messages.
    pub tables: Arc<dyn SharedTables>,
    /// Outbound queue, from which canceled messages are removed.
    pub queue: Arc<dyn MailQueue>,
    /// Delivers submitted messages.
    pub submitter: Arc<dyn Submitter>,
    /// Methods of `Email`, for changes after sending.
    pub emails: Arc<dyn Methods>,
    /// Maximum message size.
    pub message_bytes_max: Arc<AtomicU64>,
}

/// Properties of the submission capability for an account.
pub fn submission_account_properties() -> Value {
    json!({
        "maxDelayedSend": HOLD_SECONDS_MAX,
        "submissionExtensions": {"DSN": [], "FUTURERELEASE": [], "REQUIRETLS": []},
    })
}

impl SubmissionMethods {
    /// Account with the addresses that the user may send from.
    async fn sender(&self, account: AccountId) -> Result<Box<LoginAccount>, MethodError> {
        let record = self.directory.account_by_id(account).await.map_err(store_error)?;
        let record = record.ok_or(MethodErrorType::AccountNotFound)?;
        let found = self.directory.login_account(&record.address.to_string());
        let found = found.await.map_err(store_error)?;
        // The address may since have been reassigned to another account.
        let found = found.filter(|found| found.record.id == account);
        Ok(found.ok_or(MethodErrorType::AccountNotFound)?)
    }
}

impl Methods for SubmissionMethods {
    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        async move {
            let arguments = Arguments::new(call.arguments);
            let answer = match call.name.as_str() {
                "Identity/get" => self.get_identities(arguments, context).await,
                "Identity/changes" => self.identity_changes(arguments, context).await,
                "Identity/set" => self.set_identities(arguments, context).await,
                "EmailSubmission/set" => return self.set_submissions(arguments, context).await,
                name if name.starts_with("EmailSubmission/") => {
                    let (context, limits) = (&*context, &context.limits);
                    let load = move |id: Id| self.submissions(context, id);
                    read_collection::<SubmissionCondition, _>(name, arguments, limits, load).await
                }
                name if name.starts_with("Quota/") => {
                    let (context, limits) = (&*context, &context.limits);
                    let load = move |id: Id| self.quotas(context, id);
                    read_collection::<QuotaCondition, _>(name, arguments, limits, load).await
                }
                _ => return Err(MethodErrorType::UnknownMethod.into()),
            };
            Ok(vec![answer?])
        }
        .boxed()
    }
}
