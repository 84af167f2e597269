//! The mailbox hierarchy.

use std::collections::{HashMap, HashSet};

use mailrook_store_api::shard::{MailboxInfo, MailboxList};
use mailrook_types::{MailboxId, MailboxName, Rights, SpecialUse};

/// Name that JMAP clients know the inbox by.
const INBOX: &str = "Inbox";

/// Mailbox as JMAP sees it.
#[derive(Clone, Debug)]
pub(super) struct MailboxNode {
    pub(super) info: MailboxInfo,
    /// Name relative to the parent. It has several levels if IMAP clients have deleted intermediate
    /// mailboxes.
    pub(super) name: String,
    pub(super) parent: Option<MailboxId>,
    pub(super) is_subscribed: bool,
    /// Rights of the user.
    pub(super) rights: Rights,
    /// True if the user may rename or move the mailbox.
    pub(super) may_rename: bool,
}

/// All mailboxes of an account that the user sees. Parents come before their children.
#[derive(Clone, Debug)]
pub(crate) struct MailboxTree {
    pub(super) nodes: Vec<MailboxNode>,
}

impl MailboxTree {
    pub(super) fn new(list: MailboxList) -> MailboxTree {
        let ids: HashMap<MailboxName, MailboxId> = list
            .mailboxes
            .iter()
            .map(|mailbox| (mailbox.name.clone(), mailbox.status.id))
            .collect();
        let subscriptions: HashSet<MailboxName> = list.subscriptions.into_iter().collect();
        let node = |info: MailboxInfo| {
            let ancestors = std::iter::successors(info.name.parent(), MailboxName::parent);
            let mut existing = ancestors.filter_map(|name| Some((*ids.get(&name)?, name)));
            let parent = existing.next();
            let name = match &parent {
                Some((_, parent)) => info.name.as_str()[parent.as_str().len() + 1..].to_owned(),
                None if info.name.is_inbox() => INBOX.to_owned(),
                None => info.name.to_string(),
            };
            MailboxNode {
                name,
                parent: parent.map(|(id, _)| id),
                // The inbox receives mail, so it is always subscribed.
                is_subscribed: info.name.is_inbox() || subscriptions.contains(&info.name),
                rights: Rights::ALL,
                may_rename: !info.name.is_inbox(),
                info,
            }
        };
        MailboxTree { nodes: list.mailboxes.into_iter().map(node).collect() }
    }

    pub(super) fn find(&self, id: MailboxId) -> Option<&MailboxNode> {
        self.nodes.iter().find(|node| node.id() == id)
    }

    pub(super) fn find_mut(&mut self, id: MailboxId) -> Option<&mut MailboxNode> {
        self.nodes.iter_mut().find(|node| node.id() == id)
    }

    pub(super) fn trash(&self) -> Option<MailboxId> {
        let mut nodes = self.nodes.iter();
        let trash = nodes.find(|node| node.info.special_use == Some(SpecialUse::Trash));
        trash.map(MailboxNode::id)
    }
}

impl MailboxNode {
    pub(super) fn id(&self) -> MailboxId {
        self.info.status.id
    }

    /// `role`: the special use in lower case, as in the IANA registry of mailbox attributes.
    pub(super) fn role(&self) -> Option<String> {
        if self.info.name.is_inbox() {
            return Some("inbox".to_owned());
        }
        self.info.special_use.map(role_of)
    }
}

/// Returns the JMAP role for a special-use attribute.
pub(super) fn role_of(special_use: SpecialUse) -> String {
    let name = special_use.attribute().trim_start_matches('\\');
    name.to_ascii_lowercase()
}

/// Parses a role into a special use, ignoring case.
pub(super) fn parse_role(role: &str) -> Option<SpecialUse> {
    match role.eq_ignore_ascii_case("scheduled") {
        true => Some(SpecialUse::Scheduled),
        false => SpecialUse::parse(&format!("\\{role}")),
    }
}
