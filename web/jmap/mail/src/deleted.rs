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
use mailrook_store_api::{AccountDirectory, Mailstore, SharedTables};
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
        if name == "DeletedEmail/policy" {
            arguments.finish()?;
            let period = keep_period(&*self.directory, &owner).await.map_err(store_error)?;
            return Ok(json!({"keepDays": period.as_secs() / 86_400}));
        }
        let cursor = arguments.take_optional::<Id>("cursor")?.as_ref().map(parse_id).transpose()?;
        let services = KeptMailServices {
            directory: &*self.directory,
            mailstore: &*self.mailstore,
            tables: &*self.tables,
            namespaces: &self.namespaces,
        };
        let kept = KeptMail::open(services, &owner, Timestamp::now()).await.map_err(store_error)?;
        let (list, next) = match name {
            "DeletedEmail/count" => {
                arguments.finish()?;
                let page = kept.count(cursor).await.map_err(store_error)?;
                let row =
                    |(folder, count): (MailboxName, u64)| json!({"folder": folder, "count": count});
                (Vec::from_iter(page.items.into_iter().map(row)), page.next)
            }
            "DeletedEmail/list" => {
                let limit = arguments.take_or("limit", LISTED_MAX)?.clamp(1, LISTED_MAX);
                let selection = read_selection(arguments, context)?;
                let page = kept.list(&selection, cursor, limit).await.map_err(store_error)?;
                (page.items.iter().map(message_value).collect(), page.next)
            }
            "DeletedEmail/restore" => {
                let selection = read_selection(arguments, context)?;
                let page = kept.restore(&selection, cursor, false).await.map_err(store_error)?;
                (page.items.into_iter().map(counts_value).collect(), page.next)
            }
            _ => return Err(MethodErrorType::UnknownMethod.into()),
        };
        Ok(json!({"list": list, "cursor": next.map(email_id)}))
    }
}

/// Reads the last arguments of a call.
fn read_selection(
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Selection, MethodError> {
    let ids: Option<Vec<Id>> = arguments.take_optional("ids")?;
    if ids.as_ref().is_some_and(|ids| ids.len() > context.limits.max_objects_in_set) {
        let text = "more ids than maxObjectsInSet: split them, or name a folder";
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    }
    let selection = Selection {
        messages: ids
            .map(|ids| ids.iter().map(parse_id).collect::<Result<Vec<_>, _>>())
            .transpose()?,
        folder: arguments.take_optional("folder")?,
        with_subfolders: arguments.take_or("withSubfolders", false)?,
        ..Selection::default()
    };
    arguments.finish()?;
    Ok(selection)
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
        "diverted": counts.diverted,
        "overQuota": counts.over_quota,
        "failed": counts.failed,
        "failure": counts.failure,
    })
}
