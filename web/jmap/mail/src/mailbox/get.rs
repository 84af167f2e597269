//! `Mailbox/get` (RFC 8621 §2.1).

use std::collections::{HashMap, HashSet};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_jmap::{
    Arguments, CallContext, GetArguments, GetResponse, Id, Invocation, MethodError,
};
use mailrook_store_api::{StoreError, shard::MailboxStatus};
use mailrook_types::{AccountId, MailboxId, SystemFlags};
use serde_json::{Map, Value, json};

use super::{
    sort_order::{read_sort_orders, sort_order},
    tree::{MailboxNode, MailboxTree},
};
use crate::{
    MailMethods,
    error::{store_error, unknown_account},
    ids::mailbox_id,
    index::MailboxCounts,
};

const PROPERTIES: [&str; 11] = [
    "id",
    "name",
    "parentId",
    "role",
    "sortOrder",
    "totalEmails",
    "unreadEmails",
    "totalThreads",
    "unreadThreads",
    "myRights",
    "isSubscribed",
];

/// Number of mailboxes whose counts are queried concurrently.
const IN_FLIGHT_MAX: usize = 8;

/// Runs `Mailbox/get`.
pub(crate) async fn get(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let get = GetArguments::take(&mut arguments, &context.limits)?;
    arguments.finish()?;
    let account = context.account(&get.account_id)?;
    let state = methods.state(account).await?;
    let tree = methods.mailbox_tree(account).await?;
    let wanted: Option<HashSet<MailboxId>> = get.ids.as_ref().map(|ids| {
        let ids = ids.iter().filter_map(|id| MailboxId::parse(id.as_str()));
        ids.collect()
    });
    let is_wanted = |node: &&MailboxNode| {
        wanted
            .as_ref()
            .is_none_or(|wanted| wanted.contains(&node.id()))
    };
    let nodes: Vec<&MailboxNode> = tree.nodes.iter().filter(is_wanted).collect();
    let orders = match get.wants("sortOrder") {
        true => read_sort_orders(&*methods.store, account)
            .await
            .map_err(store_error)?,
        false => HashMap::new(),
    };
    let counts = read_counts(methods, account, &tree, &nodes, &get).await?;
    let object = |node: &&MailboxNode| {
        let counts = counts.get(&node.id()).copied().unwrap_or_default();
        let named = PROPERTIES.iter().filter(|name| get.wants(name));
        let property = |name: &&str| {
            let value = match *name {
                "id" => json!(mailbox_id(node.id())),
                "name" => json!(node.name),
                "parentId" => json!(node.parent.map(mailbox_id)),
                "role" => json!(node.role()),
                "sortOrder" => json!(sort_order(node, &orders)),
                "totalEmails" => json!(counts.emails),
                "unreadEmails" => json!(counts.unread_emails),
                "totalThreads" => json!(counts.threads),
                "unreadThreads" => json!(counts.unread_threads),
                "myRights" => rights_value(node),
                _ => json!(node.is_subscribed),
            };
            ((*name).to_owned(), value)
        };
        named.map(property).collect::<Map<String, Value>>()
    };
    let list: Vec<Map<String, Value>> = nodes.iter().map(object).collect();
    let found: HashSet<Id> = nodes.iter().map(|node| mailbox_id(node.id())).collect();
    let ids = get.ids.iter().flatten();
    let not_found = ids.filter(|id| !found.contains(*id)).cloned().collect();
    let response = GetResponse {
        account_id: get.account_id.clone(),
        state,
        list,
        not_found,
    };
    Ok(vec![Invocation::reply("Mailbox/get", &response)])
}

impl MailMethods {
    pub(super) async fn mailbox_tree(
        &self,
        account: AccountId,
    ) -> Result<MailboxTree, MethodError> {
        let list = self.store.mailboxes(account).await.map_err(store_error)?;
        list.map(MailboxTree::new).ok_or_else(unknown_account)
    }
}

/// The owner's rights. The inbox receives mail, so it cannot be renamed or deleted.
fn rights_value(node: &MailboxNode) -> Value {
    let is_inbox = node.info.name.is_inbox();
    json!({
        "mayReadItems": true,
        "mayAddItems": true,
        "mayRemoveItems": true,
        "maySetSeen": true,
        "maySetKeywords": true,
        "mayCreateChild": true,
        "mayRename": !is_inbox,
        "mayDelete": !is_inbox,
        "maySubmit": true,
    })
}

/// Reads the requested counts: thread counts from the account's index, email counts from the
/// mailbox counters.
async fn read_counts(
    methods: &MailMethods,
    account: AccountId,
    tree: &MailboxTree,
    nodes: &[&MailboxNode],
    get: &GetArguments,
) -> Result<HashMap<MailboxId, MailboxCounts>, MethodError> {
    if get.wants("totalThreads") || get.wants("unreadThreads") {
        let index = methods
            .indexes
            .read(&*methods.store, account)
            .await
            .map_err(store_error)?;
        let index = index.ok_or_else(unknown_account)?;
        return Ok(index.count(tree.trash()));
    }
    if !get.wants("totalEmails") && !get.wants("unreadEmails") {
        return Ok(HashMap::new());
    }
    // Collect first, because the compiler cannot infer the closure's lifetime through the stream.
    let counts: Vec<_> = nodes
        .iter()
        .map(|node| count_emails(methods, account, &node.info.status))
        .collect();
    let counts = stream::iter(counts).buffer_unordered(IN_FLIGHT_MAX);
    counts.try_collect().await.map_err(store_error)
}

async fn count_emails(
    methods: &MailMethods,
    account: AccountId,
    status: &MailboxStatus,
) -> Result<(MailboxId, MailboxCounts), StoreError> {
    let mut counts = MailboxCounts {
        emails: status.messages.saturating_sub(status.deleted),
        ..MailboxCounts::default()
    };
    if status.unseen > 0 {
        let without = SystemFlags::SEEN | SystemFlags::DRAFT | SystemFlags::DELETED;
        let flags = (SystemFlags::NONE, without);
        let unread = methods
            .store
            .uids_by_flags(account, status.id, None, flags)
            .await?;
        counts.unread_emails = unread.map_or(0, |uids| uids.len());
    }
    Ok((status.id, counts))
}
