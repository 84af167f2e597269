//! `DeletedEmail/…`: the owner lists and restores kept mail (`docs/reference/jmap.md`). No method
//! deletes it, or reads more of it than sender and subject.

use std::sync::Arc;

use futures::{FutureExt, future::BoxFuture};
use mailrook_jmap::{
    Arguments, CallContext, Id, Invocation, MethodError, MethodErrorType, Methods, UtcDate,
};
use mailrook_kept_mail::{
    KeptMail, KeptMailServices, ListedMessage, RestoreCounts, Selection, keep_period,
};
use mailrook_namespaces::NamespaceCache;
use mailrook_store_api::{AccountDirectory, Mailstore, SharedTables, StoreError};
use mailrook_types::{MailboxName, MessageId, Timestamp};
use serde_json::{Value, json};

use crate::{
    error::{store_error, unknown_account},
    header::{addresses_value, text_value},
    ids::email_id,
};

/// Capability of `DeletedEmail`.
pub const DELETED_CAPABILITY: &str = "urn:mailrook:jmap:deleted";

/// Maximum messages per listing. Their stored details can take 300 KiB each.
const LISTED_MAX: usize = 100;

/// Methods of `DeletedEmail`.
pub struct DeletedEmailMethods {
    /// Directory with the accounts' settings.
    pub directory: Arc<dyn AccountDirectory>,
    /// Store of the mail.
    pub mailstore: Arc<dyn Mailstore>,
    /// Cluster-wide tables.
    pub tables: Arc<dyn SharedTables>,
    /// Cache of the namespace layouts.
    pub namespaces: NamespaceCache,
}

enum Method {
    Count,
    List(Selection, usize),
    Restore(Selection),
}

impl Methods for DeletedEmailMethods {
    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        async move {
            let mut arguments = Arguments::new(call.arguments);
            let account_id: Id = arguments.take("accountId")?;
            let mut response = self.run(&call.name, &account_id, arguments, context).await?;
            response["accountId"] = json!(account_id);
            Ok(vec![Invocation::reply(&call.name, &response)])
        }
        .boxed()
    }
}

impl DeletedEmailMethods {
    async fn run(
        &self,
        name: &str,
        account_id: &Id,
        mut arguments: Arguments,
        context: &CallContext,
    ) -> Result<Value, MethodError> {
        // This refuses every shared account, whatever the user's rights to it.
        let account = context.account(account_id)?;
        let owner = self.directory.account_by_id(account).await.map_err(store_error)?;
        let owner = owner.ok_or_else(unknown_account)?;
        let method = match name {
            "DeletedEmail/policy" => {
                arguments.finish()?;
                let period = keep_period(&*self.directory, &owner).await.map_err(store_error)?;
                return Ok(json!({"keepDays": period.as_secs() / 86_400}));
            }
            "DeletedEmail/count" => Method::Count,
            "DeletedEmail/list" => Method::List(
                take_selection(&mut arguments, context)?,
                arguments.take_or("limit", LISTED_MAX)?.clamp(1, LISTED_MAX),
            ),
            "DeletedEmail/restore" => Method::Restore(take_selection(&mut arguments, context)?),
            _ => return Err(MethodErrorType::UnknownMethod.into()),
        };
        let cursor = arguments.take_optional::<Id>("cursor")?.as_ref().map(parse_id).transpose()?;
        arguments.finish()?;
        let services = KeptMailServices {
            directory: &*self.directory,
            mailstore: &*self.mailstore,
            tables: &*self.tables,
            namespaces: &self.namespaces,
        };
        let kept = KeptMail::open(services, &owner, Timestamp::now()).await.map_err(store_error)?;
        let (list, next) = method.run(&kept, cursor).await.map_err(store_error)?;
        Ok(json!({"list": list, "cursor": next.map(email_id)}))
    }
}

impl Method {
    async fn run(
        self,
        kept: &KeptMail<'_>,
        cursor: Option<MessageId>,
    ) -> Result<(Vec<Value>, Option<MessageId>), StoreError> {
        Ok(match self {
            Method::Count => {
                let page = kept.count(cursor).await?;
                let row =
                    |(folder, count): (MailboxName, u64)| json!({"folder": folder, "count": count});
                (page.items.into_iter().map(row).collect(), page.next)
            }
            Method::List(selection, limit) => {
                let page = kept.list(&selection, cursor, limit).await?;
                (page.items.iter().map(message_value).collect(), page.next)
            }
            Method::Restore(selection) => {
                let page = kept.restore(&selection, cursor, false).await?;
                (page.items.into_iter().map(counts_value).collect(), page.next)
            }
        })
    }
}

fn take_selection(
    arguments: &mut Arguments,
    context: &CallContext,
) -> Result<Selection, MethodError> {
    let ids: Option<Vec<Id>> = arguments.take_optional("ids")?;
    if ids.as_ref().is_some_and(|ids| ids.len() > context.limits.max_objects_in_set) {
        let text = "more ids than maxObjectsInSet: split them, or name a folder";
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    }
    Ok(Selection {
        messages: ids
            .map(|ids| ids.iter().map(parse_id).collect::<Result<Vec<_>, _>>())
            .transpose()?,
        folder: arguments.take_optional("folder")?,
        with_subfolders: arguments.take_or("withSubfolders", false)?,
        since: arguments.take_optional::<UtcDate>("after")?.map(|date| date.0),
        until: arguments.take_optional::<UtcDate>("before")?.map(|date| date.0),
    })
}

fn parse_id(id: &Id) -> Result<MessageId, MethodError> {
    let invalid = || MethodError::invalid_arguments("use the ids and cursors of earlier responses");
    MessageId::parse(id.as_str()).ok_or_else(invalid)
}

fn message_value(message: &ListedMessage) -> Value {
    json!({
        "id": email_id(message.id),
        "folder": message.folder,
        "from": addresses_value(&message.from),
        "subject": message.subject.as_deref().map(text_value),
        "receivedAt": UtcDate(message.received),
        "deletedAt": UtcDate(message.deleted),
    })
}

fn counts_value((folder, counts): (MailboxName, RestoreCounts)) -> Value {
    json!({
        "folder": folder,
        "restored": counts.restored,
        "present": counts.present,
        "withheld": counts.withheld,
        "overQuota": counts.over_quota,
        "failed": counts.failed,
        "failure": counts.failure,
    })
}
