//! `Mailbox/query` and `Mailbox/queryChanges` (RFC 8621 §2.3 and §2.4).

use std::{
    cmp::Ordering,
    collections::{HashMap, HashSet},
};

use mailrook_jmap::{
    AddedItem, Arguments, CallContext, Comparator, Filter, Id, Invocation, MethodError,
    MethodErrorType, QueryArguments, QueryChangesArguments, QueryChangesResponse, QueryResponse,
};
use mailrook_search::collation_key;
use mailrook_store_api::shard::MailboxListChanges;
use mailrook_types::MailboxId;
use serde::{Deserialize, Deserializer};

use super::{
    guest::require_same_tree,
    sort_order::{read_sort_orders, sort_order},
    tree::{MailboxNode, MailboxTree},
};
use crate::{
    MailMethods,
    account::MailAccount,
    error::store_error,
    ids::{mailbox_id, parse_state},
};

/// `FilterCondition` for mailboxes. `null` matches mailboxes without a parent or role, which
/// differs from an absent condition.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct MailboxCondition {
    #[serde(deserialize_with = "given")]
    parent_id: Option<Option<Id>>,
    name: Option<String>,
    #[serde(deserialize_with = "given")]
    role: Option<Option<String>>,
    has_any_role: Option<bool>,
    is_subscribed: Option<bool>,
}

fn given<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

impl MailboxCondition {
    fn holds(&self, node: &MailboxNode) -> bool {
        let MailboxCondition { parent_id, name, role, has_any_role, is_subscribed } = self;
        let contains = |name: &String| {
            let (text, wanted) = (collation_key(&node.name), collation_key(name));
            memchr::memmem::find(&text, &wanted).is_some()
        };
        parent_id.as_ref().is_none_or(|parent| *parent == node.parent.map(mailbox_id))
            && name.as_ref().is_none_or(contains)
            && role.as_ref().is_none_or(|role| *role == node.role())
            && has_any_role.is_none_or(|has| has == node.role().is_some())
            && is_subscribed.is_none_or(|is| is == node.is_subscribed)
    }
}

/// Mailboxes that a query finds.
struct FoundMailboxes {
    state: String,
    /// Matching mailboxes, in sort order.
    ids: Vec<Id>,
    /// All existing mailboxes.
    all: Vec<Id>,
}

/// Query arguments specific to mailboxes.
struct TreeArguments {
    sort_as_tree: bool,
    filter_as_tree: bool,
}

impl TreeArguments {
    fn take(arguments: &mut Arguments) -> Result<TreeArguments, MethodError> {
        Ok(TreeArguments {
            sort_as_tree: arguments.take_or("sortAsTree", false)?,
            filter_as_tree: arguments.take_or("filterAsTree", false)?,
        })
    }

    async fn find(
        &self,
        account: &MailAccount<'_>,
        filter: Option<&Filter<MailboxCondition>>,
        sort: &[Comparator],
    ) -> Result<FoundMailboxes, MethodError> {
        let (state, tree) = account.mailboxes().await?;
        let orders = read_sort_orders(account).await.map_err(store_error)?;
        let sorter = MailboxSorter::new(sort, &tree, |node| sort_order(node, &orders))?;

        let mut matching: HashSet<MailboxId> = HashSet::new();
        for node in &tree.nodes {
            let holds =
                filter.is_none_or(|filter| filter.matches(&|condition| condition.holds(node)));
            // Parents come before their children.
            let has_ancestors = node.parent.is_none_or(|parent| matching.contains(&parent));
            if holds && (!self.filter_as_tree || has_ancestors) {
                matching.insert(node.id());
            }
        }
        let nodes = tree.nodes.iter();
        let mut found: Vec<&MailboxNode> =
            nodes.filter(|node| matching.contains(&node.id())).collect();
        match self.sort_as_tree {
            true => found.sort_by_cached_key(|node| sorter.path(node)),
            false => found.sort_by(|one, other| sorter.compare(one, other)),
        }
        Ok(FoundMailboxes {
            state,
            ids: found.iter().map(|node| mailbox_id(node.id())).collect(),
            all: tree.nodes.iter().map(|node| mailbox_id(node.id())).collect(),
        })
    }
}

/// Runs `Mailbox/query`.
pub(crate) async fn query(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let query = QueryArguments::<MailboxCondition>::take(&mut arguments)?;
    let tree = TreeArguments::take(&mut arguments)?;
    arguments.finish()?;
    let account = methods.open(context, &query.account_id).await?;
    let found = tree.find(&account, query.filter.as_ref(), &query.sort);
    let FoundMailboxes { state, ids, .. } = found.await?;
    let start = query.start(ids.len(), |anchor| ids.iter().position(|id| id == anchor))?;
    let limit = query.limit.and_then(|limit| usize::try_from(limit).ok());
    let response = QueryResponse {
        account_id: query.account_id,
        query_state: state,
        can_calculate_changes: true,
        position: start as u64,
        total: query.calculate_total.then_some(ids.len() as u64),
        ids: ids.into_iter().skip(start).take(limit.unwrap_or(usize::MAX)).collect(),
        limit: None,
    };
    Ok(vec![Invocation::reply("Mailbox/query", &response)])
}

/// Runs `Mailbox/queryChanges`.
pub(crate) async fn query_changes(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let query = QueryChangesArguments::<MailboxCondition>::take(&mut arguments)?;
    let tree = TreeArguments::take(&mut arguments)?;
    arguments.finish()?;
    let account = methods.open(context, &query.account_id).await?;
    let found = tree.find(&account, query.filter.as_ref(), &query.sort);
    let found = found.await?;
    let changes = if account.guest.is_some() {
        require_same_tree(&query.since_query_state, &found.state)?;
        MailboxListChanges { only_counts_changed: true, ..MailboxListChanges::default() }
    } else {
        let since = parse_state(&query.since_query_state)?;
        methods.mailbox_changes(account.id, since).await?
    };
    let (mut removed, mut added) = (Vec::new(), Vec::new());
    if !changes.created.is_empty() || !changes.destroyed.is_empty() || !changes.only_counts_changed
    {
        // A change to one mailbox can move its descendants and the mailboxes matched with it. There
        // are few, so report them all again.
        removed = found.all;
        removed.extend(changes.destroyed.into_iter().map(mailbox_id));
        let ids = (0..).zip(&found.ids);
        added = ids.map(|(index, id)| AddedItem { id: id.clone(), index }).collect();
    }
    let count = (removed.len() + added.len()) as u64;
    if query.max_changes.is_some_and(|max_changes| count > max_changes) {
        return Err(MethodErrorType::TooManyChanges.into());
    }
    let response = QueryChangesResponse {
        account_id: query.account_id,
        old_query_state: query.since_query_state,
        new_query_state: found.state,
        total: query.calculate_total.then_some(found.ids.len() as u64),
        removed,
        added,
    };
    Ok(vec![Invocation::reply("Mailbox/queryChanges", &response)])
}

/// Sort key of a mailbox among its siblings: one key per comparator, then its id for a stable
/// order.
type SiblingKey = (Vec<Vec<u8>>, MailboxId);

struct MailboxSorter<'t> {
    keys: HashMap<MailboxId, SiblingKey>,
    tree: &'t MailboxTree,
}

impl<'t> MailboxSorter<'t> {
    fn new(
        sort: &[Comparator],
        tree: &'t MailboxTree,
        order: impl Fn(&MailboxNode) -> u32,
    ) -> Result<MailboxSorter<'t>, MethodError> {
        let is_known = |by: &&Comparator| ["sortOrder", "name"].contains(&&*by.property);
        if let Some(unknown) = sort.iter().find(|by| !is_known(by)) {
            let text = format!("mailboxes cannot be sorted by \"{}\"", unknown.property);
            return Err(MethodError::new(MethodErrorType::UnsupportedSort, text));
        }
        let key = |node: &MailboxNode| {
            let criterion = |by: &Comparator| {
                let mut key = match &*by.property {
                    "name" => [&collation_key(&node.name)[..], &[0]].concat(),
                    _ => order(node).to_be_bytes().to_vec(),
                };
                if !by.is_ascending {
                    key.iter_mut().for_each(|byte| *byte = !*byte);
                }
                key
            };
            let id = node.id();
            (id, (sort.iter().map(criterion).collect(), id))
        };
        let keys = tree.nodes.iter().map(key).collect();
        Ok(MailboxSorter { keys, tree })
    }

    fn compare(&self, one: &MailboxNode, other: &MailboxNode) -> Ordering {
        self.keys.get(&one.id()).cmp(&self.keys.get(&other.id()))
    }

    /// Keys of a mailbox's ancestors and of the mailbox itself, so that children sort directly
    /// after their parent.
    fn path(&self, node: &MailboxNode) -> Vec<&SiblingKey> {
        let parent = |node: &&MailboxNode| self.tree.find(node.parent?);
        let ancestors = std::iter::successors(Some(node), parent);
        let mut path: Vec<_> = ancestors.filter_map(|node| self.keys.get(&node.id())).collect();
        path.reverse();
        path
    }
}
