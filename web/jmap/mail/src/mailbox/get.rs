//! `Mailbox/get` (RFC 8621 §2.1).

use std::collections::{HashMap, HashSet};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_jmap::{
    Arguments, CallContext, GetArguments, GetResponse, Id, Invocation, MethodError,
};
use mailrook_store_api::{StoreError, shard::MailboxStatus};
use mailrook_types::{AccountId, MailboxId, Rights, SystemFlags};
use serde_json::{Map, Value, json};

use super::{
    share_with::{SHARE_WITH, ShareList},
    sort_order::{read_sort_orders, sort_order},
    tree::{MailboxNode, MailboxTree},
};
use crate::{
    MAIL_SHARE_CAPABILITY, MailMethods,
    account::MailAccount,
    error::{store_error, unknown_account},
    ids::mailbox_id,
    index::MailboxCounts,
    sharing::rights_object,
};

/// Mailrook's property for the keywords in use. It is returned only if a client names it.
const KEYWORDS: &str = "emailKeywords";

const PROPERTIES: [&str; 13] = [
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
    SHARE_WITH,
    KEYWORDS,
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
    let account = methods.open(context, &get.account_id).await?;
    let (state, tree) = account.mailboxes().await?;
    let wanted: Option<HashSet<MailboxId>> = get.ids.as_ref().map(|ids| {
        let ids = ids.iter().filter_map(|id| MailboxId::parse(id.as_str()));
        ids.collect()
    });
    let is_wanted =
        |node: &&MailboxNode| wanted.as_ref().is_none_or(|wanted| wanted.contains(&node.id()));
    let nodes: Vec<&MailboxNode> = tree.nodes.iter().filter(is_wanted).collect();
    let orders = match get.wants("sortOrder") {
        true => read_sort_orders(&account).await.map_err(store_error)?,
        false => HashMap::new(),
    };
    let counts = read_counts(&account, &tree, &nodes, &get).await?;
    let uses_sharing = context.uses(MAIL_SHARE_CAPABILITY);
    let wants = |name: &str| match name {
        SHARE_WITH if !uses_sharing => false,
        KEYWORDS if get.properties.is_none() => false,
        _ => get.wants(name),
    };
    let keywords = match wants(KEYWORDS) {
        true => account.index().await?.get().keywords_by_mailbox(),
        false => HashMap::new(),
    };
    let shares = match wants(SHARE_WITH) {
        true => read_shares(&account, &nodes).await?,
        false => HashMap::new(),
    };
    let object = |node: &&MailboxNode| {
        let counts = counts.get(&node.id()).copied().unwrap_or_default();
        let named = PROPERTIES.iter().filter(|name| wants(name));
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
                "myRights" => {
                    let may_delete = !node.info.name.is_inbox();
                    my_rights(node.rights, (node.may_rename, may_delete), uses_sharing)
                }
                SHARE_WITH => shares.get(&node.id()).map_or(Value::Null, ShareList::to_value),
                KEYWORDS => keywords.get(&node.id()).map_or_else(|| json!([]), |all| json!(all)),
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
    let response = GetResponse { account_id: get.account_id.clone(), state, list, not_found };
    Ok(vec![Invocation::reply("Mailbox/get", &response)])
}

impl MailAccount<'_> {
    /// Reads the state string of mailboxes, and the mailboxes at that state or later.
    pub(crate) async fn mailboxes(&self) -> Result<(String, MailboxTree), MethodError> {
        match &self.guest {
            Some(view) => self.guest_mailboxes(view).await,
            None => Ok((self.state().await?, self.methods.mailbox_tree(self.id).await?)),
        }
    }
}

impl MailMethods {
    /// Reads all mailboxes of an account, as its owner sees them.
    pub(super) async fn mailbox_tree(
        &self,
        account: AccountId,
    ) -> Result<MailboxTree, MethodError> {
        let list = self.store.mailboxes(account).await.map_err(store_error)?;
        list.map(MailboxTree::new).ok_or_else(unknown_account)
    }
}

/// Builds `myRights`. The flags are false if the mailbox cannot be renamed or deleted despite the
/// rights, as is the case for the inbox.
pub(super) fn my_rights(
    rights: Rights,
    (can_rename, can_delete): (bool, bool),
    uses_sharing: bool,
) -> Value {
    let mut object = rights_object(rights);
    for (name, is_possible) in [("mayRename", can_rename), ("mayDelete", can_delete)] {
        if !is_possible {
            object.insert(name.to_owned(), Value::Bool(false));
        }
    }
    if !uses_sharing {
        object.remove("mayShare");
    }
    Value::Object(object)
}

/// Reads the shares of the mailboxes that the user may administer.
async fn read_shares(
    account: &MailAccount<'_>,
    nodes: &[&MailboxNode],
) -> Result<HashMap<MailboxId, ShareList>, MethodError> {
    let administered: Vec<MailboxId> = (nodes.iter())
        .filter(|node| node.rights.contains(Rights::ADMINISTER))
        .map(|node| node.id())
        .collect();
    account.share_lists(&administered).await.map_err(store_error)
}

/// Reads the requested counts: thread counts from the account's index, email counts from the
/// mailbox counters.
async fn read_counts(
    account: &MailAccount<'_>,
    tree: &MailboxTree,
    nodes: &[&MailboxNode],
    get: &GetArguments,
) -> Result<HashMap<MailboxId, MailboxCounts>, MethodError> {
    if get.wants("totalThreads") || get.wants("unreadThreads") {
        return Ok(account.index().await?.count(tree.trash()));
    }
    if !get.wants("totalEmails") && !get.wants("unreadEmails") {
        return Ok(HashMap::new());
    }
    // Collect first, because the compiler cannot infer the closure's lifetime through the stream.
    let counts: Vec<_> = nodes
        .iter()
        .map(|node| count_emails(account.methods, account.id, &node.info.status))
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
        let unread = methods.store.uids_by_flags(account, status.id, None, flags).await?;
        counts.unread_emails = unread.map_or(0, |uids| uids.len());
    }
    Ok((status.id, counts))
}
