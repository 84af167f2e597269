//! `SieveScript/apply`: runs a script over one page of the emails in a mailbox.
//!
//! A call reads the page (`page`), runs the script for each email (`evaluate`), and makes all moves
//! and flag changes in one operation of the store (`filing`). An email's mailboxes are a set and
//! flags are only added, so repeating a call changes nothing. The server keeps nothing between
//! calls: the cursor holds the range of UIDs that is left.

mod evaluate;
mod filing;
mod page;

use std::sync::Arc;

use mailrook_jmap::{
    Arguments, CallContext, Id, IdReference, MethodError, MethodErrorType, RefusalReason,
};
use mailrook_jmap_mail::store_error;
use mailrook_store_api::{StoreError, shard::CommandRefusal};
use mailrook_types::{MailboxId, Uid, UidSet};
use serde::Serialize;
use serde_json::{Value, json};

use self::{evaluate::Evaluator, filing::Filer};
use crate::{FILTERS_CAPABILITY, SieveMethods, blobs::read_text, error::Failure, own_account};

/// Maximum emails that one call examines. Their stored details can take 300 KiB each.
pub(crate) const PAGE_EMAILS_MAX: u32 = 100;

/// Maximum calls that compile or run a script at once, so that they cannot occupy all cores.
pub(crate) const EVALUATIONS_MAX: usize = 2;

/// Numbers of emails that one `SieveScript/apply` call has processed, by outcome.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Counts {
    examined: usize,
    filed: usize,
    flagged: usize,
    trashed: usize,
    failed: usize,
    first_failure: Option<String>,
    first_failure_reason: Option<RefusalReason>,
}

/// Explanation of why an email stays as it is.
struct FilingFailure {
    text: String,
    reason: Option<RefusalReason>,
}

impl From<String> for FilingFailure {
    fn from(text: String) -> FilingFailure {
        FilingFailure { text, reason: None }
    }
}

impl From<CommandRefusal> for FilingFailure {
    fn from(refusal: CommandRefusal) -> FilingFailure {
        let text = refusal.to_string();
        let reason = match refusal {
            CommandRefusal::OverQuota => Some(RefusalReason::OverQuota),
            CommandRefusal::Limit(_) => Some(RefusalReason::LimitReached),
            _ => None,
        };
        FilingFailure { text, reason }
    }
}

impl Counts {
    fn add_failure(&mut self, failure: FilingFailure) {
        self.failed += 1;
        if self.first_failure.is_none() {
            self.first_failure = Some(failure.text);
            self.first_failure_reason = failure.reason;
        }
    }
}

/// Runs `SieveScript/apply`.
pub(crate) async fn apply(
    methods: &SieveMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Value, MethodError> {
    if !context.uses(FILTERS_CAPABILITY) {
        let text = format!("\"using\" lacks \"{FILTERS_CAPABILITY}\"");
        return Err(MethodError::new(MethodErrorType::UnknownMethod, text));
    }
    let account_id: Id = arguments.take("accountId")?;
    let blob: IdReference = arguments.take("blobId")?;
    let mailbox: IdReference = arguments.take("mailboxId")?;
    let cursor: Option<String> = arguments.take_optional("cursor")?;
    let limit: u64 = arguments.take_or("limit", u64::MAX)?;
    arguments.finish()?;
    if limit == 0 {
        return Err(MethodError::invalid_arguments("\"limit\" must be at least 1"));
    }
    let limit = u32::try_from(limit).unwrap_or(u32::MAX).min(PAGE_EMAILS_MAX);
    let account = own_account(context, &account_id)?;
    let services = &methods.services;
    let store = &*services.mailstore;

    let no_mailbox = || MethodError::invalid_arguments("there is no such mailbox");
    let mailbox = context.resolve(&mailbox).and_then(|id| MailboxId::parse(id.as_str()));
    let mailbox = mailbox.ok_or_else(no_mailbox)?;
    let uids = store.uids(account, mailbox).await.map_err(store_error)?;
    let mut uids = uids.ok_or_else(no_mailbox)?;
    if let Some(cursor) = cursor {
        let left = parse_cursor(&cursor, mailbox).ok_or_else(|| {
            MethodError::invalid_arguments("the cursor was not issued for this mailbox")
        })?;
        uids = uids.intersection(&left);
    }
    let text = read_text(services, account, &blob, context).await;
    let text = text.map_err(Failure::into_method_error)?;
    let view = methods.namespaces.view(&*services.directory, account).await;
    let view = view.map_err(store_error)?;
    let mut filer = Filer::new(store, account, mailbox, view).await.map_err(store_error)?;
    let mut evaluator = Evaluator::new(methods, account, text, filer.mailboxes()).await?;

    let page = page::read(store, account, mailbox, &uids, limit, evaluator.needs_body());
    let page = page.await.map_err(store_error)?;
    let bytes = page.iter().map(page::PageEntry::bytes_read).sum();
    context.budget.spend(bytes)?;
    let verdicts = methods.compute(move || evaluator.run_page(page)).await?;
    let (counts, last) = filer.file(verdicts).await.map_err(store_error)?;

    // An empty page means that the remaining emails were removed meanwhile.
    let left = uids.difference(&UidSet::from_range(Uid::MIN..=last.unwrap_or(Uid::MAX)));
    let mut response = json!(counts);
    response["accountId"] = json!(account_id);
    response["cursor"] = json!(format_cursor(mailbox, &left));
    response["remaining"] = json!(left.len());
    Ok(response)
}

impl SieveMethods {
    /// Runs CPU-bound work on a blocking thread.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, MethodError> {
        let permit = Arc::clone(&self.evaluations).acquire_owned().await;
        let result = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        (result.await).map_err(|error| store_error(StoreError::Internal(error.to_string())))
    }
}

/// Cursor for the UIDs that are left; `None` if there are none. Its upper bound excludes mail that
/// arrives during the run, so that every run terminates.
fn format_cursor(mailbox: MailboxId, left: &UidSet) -> Option<String> {
    Some(format!("{mailbox}-{}-{}", left.first()?, left.last()?))
}

fn parse_cursor(cursor: &str, mailbox: MailboxId) -> Option<UidSet> {
    let range = cursor.strip_prefix(&format!("{mailbox}-"))?;
    let (first, last) = range.split_once('-')?;
    let uid = |text: &str| Uid::new(text.parse().ok()?);
    let left = UidSet::from_range(uid(first)?..=uid(last)?);
    (!left.is_empty()).then_some(left)
}
