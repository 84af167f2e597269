//! `Thread/get` (RFC 8621 §3.1).

use std::collections::HashSet;

use mailrook_jmap::{
    Arguments, CallContext, GetArguments, GetResponse, Id, Invocation, MethodError, MethodErrorType,
};
use mailrook_types::{MessageId, ThreadId};
use serde_json::{Map, json};

use crate::{
    MailMethods,
    error::{store_error, unknown_account},
    ids::{email_id, thread_id},
    index::visible_copies,
};

/// Runs `Thread/get`.
pub(crate) async fn get(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let get = GetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    let account = methods.open(context, &get.account_id).await?;
    let store = &*methods.store;
    let state = account.state().await?;
    let Some(ids) = &get.ids else {
        let text = "too many threads to return them all: specify their ids";
        return Err(MethodError::new(MethodErrorType::RequestTooLarge, text));
    };
    let wanted: Vec<ThreadId> = ids.iter().filter_map(|id| ThreadId::parse(id.as_str())).collect();
    let threads = store.threads(account.id, wanted).await.map_err(store_error)?;
    let threads = threads.ok_or_else(unknown_account)?;
    // Emails that are marked as deleted do not exist for JMAP.
    let emails: Vec<MessageId> = threads.iter().flat_map(|(_, emails)| emails.clone()).collect();
    let emails = account.read_emails(emails).await?;
    let visible = emails.iter().filter(|email| visible_copies(email).next().is_some());
    let visible: HashSet<MessageId> = visible.map(|email| email.message).collect();
    let (mut list, mut found) = (Vec::new(), HashSet::new());
    for (thread, mut emails) in threads {
        emails.retain(|email| visible.contains(email));
        if emails.is_empty() {
            continue;
        }
        let id = thread_id(thread);
        let mut object = Map::new();
        object.insert("id".to_owned(), json!(id));
        if get.wants("emailIds") {
            let emails: Vec<Id> = emails.into_iter().map(email_id).collect();
            object.insert("emailIds".to_owned(), json!(emails));
        }
        list.push(object);
        found.insert(id);
    }
    let not_found = ids.iter().filter(|id| !found.contains(*id)).cloned().collect();
    let response = GetResponse { account_id: get.account_id, state, list, not_found };
    Ok(vec![Invocation::reply("Thread/get", &response)])
}
