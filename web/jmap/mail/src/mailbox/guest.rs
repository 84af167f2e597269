//! The mailbox tree of a shared account, and its state.
//!
//! A state is `modseq.digest`: the last change to a readable message, and a digest of the tree.
//! Neither depends on hidden mailboxes. After a change to the tree, clients fetch it again.

use std::collections::{HashMap, HashSet};

use mailrook_jmap::{MethodError, MethodErrorType};
use mailrook_sharing::guest_access::owner_prefix;
use mailrook_store_api::shard::MailboxList;
use mailrook_types::{MailboxId, MailboxName, Rights};
use serde_json::json;

use super::tree::{MailboxNode, MailboxTree};
use crate::{account::MailAccount, error::store_error, sharing::GuestView};

impl MailAccount<'_> {
    /// Reads the guest's subscriptions, and returns the tree with its state.
    pub(super) async fn guest_mailboxes(
        &self,
        view: &GuestView,
    ) -> Result<(String, MailboxTree), MethodError> {
        let prefix = owner_prefix(&view.owner);
        let mut names = Vec::new();
        if let Some(sharing) = &self.methods.sharing {
            let shared = sharing.subscriptions(&*self.methods.store, view.user);
            names = Box::pin(shared.list(Some(self.id))).await.map_err(store_error)?;
        }
        let subscribed = names.iter();
        let subscribed = subscribed.filter_map(|name| name.as_str().strip_prefix(&prefix));
        let tree = guest_tree(view, &subscribed.collect());
        let mut hasher = blake3::Hasher::new();
        for node in &tree.nodes {
            let place = json!([node.id(), node.parent, node.name, node.role()]);
            let access = json!([node.rights, node.may_rename, node.is_subscribed]);
            hasher.update(format!("{place}{access}").as_bytes());
        }
        let state = format!("{}.{}", view.modseq(), &hasher.finalize().to_hex()[..16]);
        Ok((state, tree))
    }
}

/// Fails if the mailbox tree differs between two states. Changed mailbox counts are allowed.
pub(super) fn require_same_tree(since: &str, current: &str) -> Result<(), MethodError> {
    let digests = [since, current].map(|state| state.split_once('.').map(|(_, digest)| digest));
    match digests[0] == digests[1] {
        true => Ok(()),
        false => Err(MethodErrorType::CannotCalculateChanges.into()),
    }
}

/// Builds the tree without the names of hidden mailboxes. A mailbox below a hidden one becomes a
/// child of its nearest visible ancestor, with a number added if that ancestor already has a child
/// of that name.
fn guest_tree(view: &GuestView, subscribed: &HashSet<&str>) -> MailboxTree {
    let mailboxes = view.mailboxes.values().map(|shared| shared.info.clone());
    let mut tree =
        MailboxTree::new(MailboxList { mailboxes: mailboxes.collect(), subscriptions: Vec::new() });
    let rights = |mailbox: Option<MailboxId>| {
        let shared = mailbox.and_then(|mailbox| view.mailboxes.get(&mailbox));
        shared.map_or(view.account_rights, |shared| shared.rights)
    };
    let mut taken = HashSet::new();
    for node in &mut tree.nodes {
        // The right to create mailboxes counts at the real parent, as in IMAP.
        let (leaf, at_parent) = match node.name.rsplit_once(MailboxName::SEPARATOR) {
            Some((_, leaf)) => (leaf.to_owned(), view.account_rights),
            None => (node.name.clone(), rights(node.parent)),
        };
        node.name.clone_from(&leaf);
        let mut number = 1;
        while !taken.insert((node.parent, node.name.clone())) {
            number += 1;
            node.name = format!("{leaf} ({number})");
        }
        node.rights = rights(Some(node.id()));
        node.may_rename &=
            node.rights.contains(Rights::DELETE_MAILBOX) && at_parent.contains(Rights::CREATE);
        node.is_subscribed = subscribed.contains(node.info.name.as_str());
    }
    // Parents must come first. The order of full names would depend on hidden names.
    let parent = |node: &MailboxNode| Some((node.id(), node.parent?));
    let parents: HashMap<MailboxId, MailboxId> = tree.nodes.iter().filter_map(parent).collect();
    tree.nodes.sort_by_cached_key(|node| {
        std::iter::successors(node.parent, |id| parents.get(id).copied()).count()
    });
    tree
}
