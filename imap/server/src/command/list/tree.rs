//! Tree of an account's mailboxes, including intermediate hierarchy levels.

use std::collections::BTreeMap;

use mailrook_store_api::shard::{MailboxInfo, MailboxList};
use mailrook_types::MailboxName;

/// Names that LIST can return, in ascending order: mailboxes, subscriptions, and their ancestors.
pub(super) struct MailboxTree<'a> {
    names: Vec<(&'a str, MailboxNode<'a>)>,
}

/// Node of the mailbox tree: a mailbox name, with its mailbox and subscription, if any.
#[derive(Clone, Copy, Debug)]
pub(super) struct MailboxNode<'a> {
    pub(super) name: &'a str,
    /// The mailbox; `None` if the name is only a hierarchy level or a subscription.
    pub(super) info: Option<&'a MailboxInfo>,
    pub(super) subscribed: bool,
    /// True if a mailbox exists below this node.
    pub(super) has_children: bool,
}

impl<'a> MailboxTree<'a> {
    /// Builds the tree. A name that is in `paths` is placed at that path.
    pub(super) fn new(
        list: &'a MailboxList,
        paths: &'a BTreeMap<MailboxName, String>,
    ) -> MailboxTree<'a> {
        let path = |name: &'a MailboxName| paths.get(name).map_or(name.as_str(), String::as_str);
        let mut nodes: BTreeMap<&str, MailboxNode<'_>> = BTreeMap::new();
        for info in &list.mailboxes {
            node(&mut nodes, path(&info.name)).info = Some(info);
            for above in ancestor_names(path(&info.name)) {
                node(&mut nodes, above).has_children = true;
            }
        }
        for name in &list.subscriptions {
            node(&mut nodes, path(name)).subscribed = true;
            for above in ancestor_names(path(name)) {
                node(&mut nodes, above);
            }
        }
        MailboxTree { names: nodes.into_iter().collect() }
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &MailboxNode<'a>> {
        self.names.iter().map(|(_, node)| node)
    }

    pub(super) fn node(&self, index: usize) -> &MailboxNode<'a> {
        &self.names[index].1
    }

    /// Indices of this node's ancestors; at most [`MailboxName::DEPTH_MAX`].
    pub(super) fn ancestors(&self, index: usize) -> impl Iterator<Item = usize> {
        ancestor_names(self.names[index].0)
            .filter_map(|name| self.names.binary_search_by_key(&name, |(name, _)| name).ok())
    }
}

fn node<'n, 'a>(
    nodes: &'n mut BTreeMap<&'a str, MailboxNode<'a>>,
    name: &'a str,
) -> &'n mut MailboxNode<'a> {
    nodes.entry(name).or_insert(MailboxNode {
        name,
        info: None,
        subscribed: false,
        has_children: false,
    })
}

/// Ancestors of a mailbox name, nearest first.
fn ancestor_names(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(parent(name), |name| parent(name))
}

fn parent(name: &str) -> Option<&str> {
    let (parent, _) = name.rsplit_once(MailboxName::SEPARATOR)?;
    Some(parent)
}
