//! LIST and LSUB (RFC 9051 §6.3.9, RFC 3501 §6.3.9, RFC 5258, RFC 5819, RFC 6154, RFC 8440).
//!
//! Patterns are matched against *paths*: client names with `/` as the separator.

mod tree;

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures::future::{Either, select};
use mailrook_imap_proto::{
    command::{ListCommand, ListReturnOptions, ListSelectionOptions},
    response::{ListAttributes, ListResponse},
};
use mailrook_namespaces::NamespaceView;
use mailrook_store_api::shard::{MailboxInfo, MailboxList};
use mailrook_types::{AccountId, MailboxName, Rights};
use tokio::time::timeout;

use self::tree::{MailboxNode, MailboxTree};
use super::{metadata, status};
use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    list_pattern::ListPattern,
    mailbox_normalization::{stored_prefix, to_nfc},
    session::ImapSession,
    shared_mailboxes::{LAYOUT_TIMEOUT, OTHER_USERS},
};

/// Maximum number of patterns: each mailbox is compared with each of them. RFC 5258 sets no limit.
const PATTERNS_MAX: usize = 100;

/// Timeout for reading other users' mailboxes. A leader election takes a few hundred milliseconds.
const SHARED_MAILBOXES_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of mailbox names matched before yielding to other tasks: less than a millisecond,
/// regardless of name and pattern length.
const MATCHES_AT_ONCE: usize = 64;

pub(crate) async fn list(session: &mut ImapSession, list: &ListCommand) -> CommandResult {
    session.account()?;
    if !list.extended && list.patterns.iter().all(String::is_empty) {
        // The client requests the hierarchy separator, and the root of the reference.
        let root = (session.namespaces()).and_then(|view| view.prefix_of(&list.reference));
        let root = root.unwrap_or_default().to_owned();
        let entry = ListResponse {
            attributes: ListAttributes::NO_SELECT,
            name: &root,
            ..ListResponse::default()
        };
        send_entry(session, &entry, list);
        return Ok(TaggedResponse::ok("LIST completed"));
    }
    let own = session.account()?.id;
    let mut recent = status::look_up_recent(session, own, &list.returns.status);
    let with_subscriptions = list.select.subscribed || list.returns.subscribed;
    let (patterns, listed) =
        read(session, &list.reference, &list.patterns, true, with_subscriptions).await?;
    let tree = MailboxTree::new(&listed.mailboxes, &listed.paths);
    let chosen = choose(&tree, &patterns, list.select).await;
    let mut annotations = metadata::ListAnnotations::new(&list.returns.metadata);
    for (index, recursive) in chosen {
        let node = tree.node(index);
        send_list_response(session, node, recursive, list);
        if let Some(info) = node.info {
            let (account, rights) = listed.owner_and_rights(&info.name);
            if list.returns.my_rights {
                session.writer().my_rights(info.name.as_str(), rights);
            }
            let items = &list.returns.status;
            if !items.is_empty() && rights.contains(Rights::READ) {
                // RFC 5819: the status follows each mailbox.
                status::send_status(session, account, &info.name, &info.status, items, &mut recent)
                    .await?;
            }
            annotations.send_for_mailbox(session, account, rights, info).await?;
        }
        session.stream.flush_if_large().await?;
    }
    Ok(TaggedResponse::ok("LIST completed"))
}

pub(crate) async fn lsub(
    session: &mut ImapSession,
    reference: &str,
    pattern: &str,
) -> CommandResult {
    session.account()?;
    if pattern.is_empty() {
        session.writer().lsub(ListAttributes::NO_SELECT, &[], "");
        return Ok(TaggedResponse::ok("LSUB completed"));
    }
    // Subscribed names are listed whether or not the mailboxes exist.
    let (patterns, listed) = read(session, reference, &[pattern.to_owned()], false, true).await?;
    let tree = MailboxTree::new(&listed.mailboxes, &listed.paths);
    let select = ListSelectionOptions {
        subscribed: true,
        recursive_match: true,
        ..ListSelectionOptions::default()
    };
    for (index, _) in choose(&tree, &patterns, select).await {
        let node = tree.node(index);
        // RFC 3501 §6.3.9: a hierarchy level that is not subscribed itself but has a subscribed
        // descendant.
        let attributes = match node.subscribed {
            true => ListAttributes::NONE,
            false => ListAttributes::NO_SELECT,
        };
        // Clients that come from Dovecot have seen special uses here (RFC 6154 §2).
        let uses = node.info.and_then(|info| info.special_use);
        let uses = uses.filter(|_| node.subscribed && session.namespaces().is_some());
        let name = swap_separator(session.namespaces(), node.name);
        session.writer().verbatim().lsub(attributes, uses.as_slice(), &name);
        session.stream.flush_if_large().await?;
    }
    Ok(TaggedResponse::ok("LSUB completed"))
}

/// Compiles the patterns, and reads the mailboxes that they may match.
async fn read(
    session: &mut ImapSession,
    reference: &str,
    texts: &[String],
    with_others: bool,
    with_subscriptions: bool,
) -> Result<(Vec<ListPattern>, ListableMailboxes), CommandError> {
    let view = session.namespaces();
    let reference = swap_separator(view, reference);
    let texts: Vec<_> = texts.iter().map(|text| swap_separator(view, text)).collect();
    let patterns = patterns(&reference, &texts)?;
    let may_match =
        |prefix: &str| may_match_below(&swap_separator(view, prefix), &reference, &texts);
    let includes_shared = match view {
        None => may_match(OTHER_USERS),
        Some(view) => {
            may_match(&view.layout.other_users) || view.public_prefix().is_some_and(may_match)
        }
    };
    let common = common_prefix(&reference, &texts);
    let prefix = match view {
        // A subscription may be stored under a former name.
        None if common.starts_with(OTHER_USERS) => OTHER_USERS,
        None => common.as_str(),
        Some(_) if includes_shared => "",
        Some(view) => {
            let personal = view.swap_separator(&view.layout.personal);
            common.strip_prefix(&personal).unwrap_or_default()
        }
    };
    let mut listed = mailboxes(session, prefix, with_others && includes_shared).await?;
    if includes_shared {
        // While the directory or an owner is unavailable, the last known names are listed.
        let _ = timeout(LAYOUT_TIMEOUT, session.refresh_namespaces()).await;
        let context = Arc::clone(&session.context);
        if with_subscriptions && let Some(shared) = context.shared_subscriptions(listed.own) {
            let current = Box::pin(shared.resolve(&listed.mailboxes, None));
            let current = timeout(SHARED_MAILBOXES_TIMEOUT, current).await;
            if let Ok(Ok(current)) = current {
                listed.mailboxes.subscriptions = current;
            }
        }
    }
    if let Some(view) = session.namespaces() {
        listed.translate(view);
    }
    Ok((patterns, listed))
}

/// Converts a client name to its path, or a path to its client name.
fn swap_separator(view: Option<&NamespaceView>, text: &str) -> String {
    view.map_or_else(|| text.to_owned(), |view| view.swap_separator(text))
}

fn patterns(reference: &str, patterns: &[String]) -> Result<Vec<ListPattern>, TaggedResponse> {
    if patterns.len() > PATTERNS_MAX {
        let text = format!("at most {PATTERNS_MAX} patterns in one LIST");
        return Err(TaggedResponse::no(text)
            .with_code(mailrook_imap_proto::response::ImapResponseCode::Limit));
    }
    Ok(patterns
        .iter()
        .map(|pattern| ListPattern::new(&to_nfc(&format!("{reference}{pattern}"))))
        .collect())
}

/// Common prefix of all mailbox names that can match any of the patterns.
fn common_prefix(reference: &str, patterns: &[String]) -> String {
    let prefixes =
        patterns.iter().map(|pattern| name_prefix(&to_nfc(&format!("{reference}{pattern}"))));
    let common = prefixes.reduce(|one, other| {
        let pairs = one.bytes().zip(other.bytes());
        // Both strings are ASCII.
        let len = pairs.take_while(|(a, b)| a == b).count();
        one[..len].to_owned()
    });
    common.unwrap_or_default()
}

/// Common prefix of all mailbox names that can match the pattern.
fn name_prefix(pattern: &str) -> String {
    let literal = pattern.split(['*', '%']).next().unwrap_or_default();
    let level = literal.split(MailboxName::SEPARATOR).next().unwrap_or_default();
    let is_whole_level = literal.len() > level.len() || literal.len() == pattern.len();
    // INBOX is case-insensitive.
    match is_whole_level {
        true if level.eq_ignore_ascii_case("INBOX") => {
            format!("INBOX{}", stored_prefix(&literal[level.len()..]))
        }
        false if "inbox".starts_with(&level.to_ascii_lowercase()) => String::new(),
        _ => stored_prefix(literal).to_owned(),
    }
}

/// Mailboxes that LIST may return.
struct ListableMailboxes {
    mailboxes: MailboxList,
    /// Account of the user.
    own: AccountId,
    /// Owner and the user's rights for each mailbox shared by another user.
    others: BTreeMap<MailboxName, (AccountId, Rights)>,
    /// Path of each mailbox and subscription; empty if the client uses internal names.
    paths: BTreeMap<MailboxName, String>,
}

impl ListableMailboxes {
    /// Owner of a mailbox, and the user's rights to it.
    fn owner_and_rights(&self, name: &MailboxName) -> (AccountId, Rights) {
        let other = self.others.get(name).copied();
        other.unwrap_or((self.own, Rights::ALL))
    }

    fn translate(&mut self, view: &NamespaceView) {
        let list = &mut self.mailboxes;
        // The namespace replaces the parent of the public folders, unless that would hide mail.
        if let Some(root) = view.public_root() {
            (list.mailboxes).retain(|info| info.name.as_str() != root || info.status.messages > 0);
        }
        let names = list.mailboxes.iter().map(|info| &info.name);
        for name in names.chain(&list.subscriptions) {
            let path = view.swap_separator(&view.to_client(name.as_str()));
            self.paths.insert(name.clone(), path);
        }
    }
}

/// True if a pattern can match a path with this prefix, or a hierarchy level above it.
fn may_match_below(prefix: &str, reference: &str, patterns: &[String]) -> bool {
    patterns.iter().any(|pattern| {
        let whole = format!("{reference}{pattern}");
        let fixed = whole.split(['*', '%']).next().unwrap_or_default();
        // The prefix may begin with INBOX, which is case-insensitive.
        let mut pairs = prefix.bytes().zip(fixed.bytes());
        pairs.all(|(a, b)| a.eq_ignore_ascii_case(&b))
    })
}

fn mailboxes_unavailable() -> TaggedResponse {
    TaggedResponse::no("the mailbox list is temporarily unavailable")
        .with_code(mailrook_imap_proto::response::ImapResponseCode::Unavailable)
}

async fn mailboxes(
    session: &mut ImapSession,
    prefix: &str,
    with_others: bool,
) -> Result<ListableMailboxes, CommandError> {
    let own = session.account()?.id;
    let store = Arc::clone(&session.context.store);
    let read_own = pin!(store.mailboxes_by_prefix(own, prefix));
    let (mailboxes, found) = match with_others {
        false => (read_own.await?, None),
        // The reads share a round trip. A delay of the user's own shard is not the other users'.
        true => match select(read_own, Box::pin(session.list_shared_mailboxes())).await {
            Either::Left((list, shared)) => {
                let list = list?;
                (list, Some(timeout(SHARED_MAILBOXES_TIMEOUT, shared).await))
            }
            Either::Right((found, read_own)) => (read_own.await?, Some(Ok(found))),
        },
    };
    // An account without a mailbox list is being moved, or was removed after login.
    let mut mailboxes = mailboxes.ok_or_else(mailboxes_unavailable)?;
    let mut others = BTreeMap::new();
    if let Some(found) = found {
        let known: BTreeSet<MailboxName> = mailboxes
            .mailboxes
            .iter()
            .map(|info| &info.name)
            .filter(|name| name.as_str().starts_with(OTHER_USERS))
            .cloned()
            .collect();
        let follows = |name: &MailboxName| name.as_str().starts_with(OTHER_USERS);
        let found = match found {
            Ok(Ok(found)) => found,
            Ok(Err(end @ (CommandError::CloseSession(_) | CommandError::Terminated(_)))) => {
                return Err(end);
            }
            // Fail rather than omit the mailboxes: a client would delete its cached copy of them.
            _ if mailboxes.subscriptions.iter().any(follows) => {
                return Err(mailboxes_unavailable().into());
            }
            // If the user has no subscriptions to shared mailboxes, another user's unavailable
            // shard must not prevent listing the user's own mailboxes.
            _ => Vec::new(),
        };
        for other in found {
            // Skip names that exceed the length limit once the owner's prefix is added.
            let Ok(name) = other.target.internal_name() else {
                continue;
            };
            if !other.rights.contains(Rights::LOOKUP) || known.contains(&name) {
                continue;
            }
            mailboxes.mailboxes.push(MailboxInfo {
                name: name.clone(),
                // Special-use attributes apply only to the owner.
                special_use: None,
                status: other.status,
            });
            others.insert(name, (other.target.owner, other.rights));
        }
    }
    Ok(ListableMailboxes { mailboxes, own, others, paths: BTreeMap::new() })
}

/// Selects the mailbox tree nodes to list, each with a flag that is true if it has a selected
/// descendant.
async fn choose(
    tree: &MailboxTree<'_>,
    patterns: &[ListPattern],
    select: ListSelectionOptions,
) -> Vec<(usize, bool)> {
    let mut matched = Vec::new();
    for node in tree.nodes() {
        let name = to_nfc(node.name);
        matched.push(patterns.iter().any(|pattern| pattern.matches(&name)));
        if matched.len() % MATCHES_AT_ONCE == 0 {
            tokio::task::yield_now().await;
        }
    }
    let restricted = select.subscribed || select.special_use;
    let is_selected = |node: &MailboxNode<'_>| match restricted {
        false => node.info.is_some() || node.has_children,
        true => {
            (!select.subscribed || node.subscribed)
                && (!select.special_use || node.info.is_some_and(|info| info.special_use.is_some()))
        }
    };
    // RFC 5258 §3.5: an ancestor stands in for selected descendants that do not match the pattern
    // themselves.
    let mut selected_below = vec![false; matched.len()];
    let mut hidden_below = vec![false; matched.len()];
    if select.recursive_match && restricted {
        for (index, node) in tree.nodes().enumerate() {
            if is_selected(node) {
                for ancestor in tree.ancestors(index) {
                    selected_below[ancestor] = true;
                    hidden_below[ancestor] |= !matched[index];
                }
            }
        }
    }
    tree.nodes()
        .enumerate()
        .filter(|(index, node)| matched[*index] && (is_selected(node) || hidden_below[*index]))
        .map(|(index, _)| (index, selected_below[index]))
        .collect()
}

fn send_list_response(
    session: &mut ImapSession,
    node: &MailboxNode<'_>,
    selected_below: bool,
    list: &ListCommand,
) {
    let ListReturnOptions { subscribed, children, special_use, .. } = list.returns;
    let ListSelectionOptions {
        subscribed: select_subscribed,
        special_use: select_special_use,
        recursive_match,
        ..
    } = list.select;
    let mut attributes = ListAttributes::NONE;
    if node.info.is_none() {
        // Dovecot sends `\NonExistent` only in an extended LIST.
        attributes |= match list.extended || session.namespaces().is_none() {
            true => ListAttributes::NON_EXISTENT,
            false => ListAttributes::NO_SELECT,
        };
    }
    // RFC 3348: clients expect the CHILDREN attributes in plain LIST too. RFC 6154 §2 allows the
    // same for special-use attributes.
    if children || !list.extended {
        attributes |= match node.has_children {
            true => ListAttributes::HAS_CHILDREN,
            false => ListAttributes::HAS_NO_CHILDREN,
        };
    }
    if node.subscribed && (subscribed || select_subscribed) {
        attributes |= ListAttributes::SUBSCRIBED;
    }
    let uses = node.info.and_then(|info| info.special_use);
    let uses = uses.filter(|_| special_use || select_special_use || !list.extended);
    let name = swap_separator(session.namespaces(), node.name);
    let entry = ListResponse {
        attributes,
        special_uses: uses.as_slice(),
        name: &name,
        child_subscribed: recursive_match && select_subscribed && selected_below,
        old_name: None,
    };
    send_entry(session, &entry, list);
}

fn send_entry(session: &mut ImapSession, entry: &ListResponse<'_>, list: &ListCommand) {
    match list.is_xlist {
        true => session.writer().verbatim().xlist(entry),
        false => session.writer().verbatim().list(entry),
    }
}

#[cfg(test)]
mod tests {
    use super::common_prefix;

    #[test]
    fn names_that_match_begin_with_the_common_prefix() {
        for (patterns, prefix) in [
            (&["*"][..], ""),
            (&["a/%"], "a/"),
            (&["Lists/rust", "Lists/ruby/*"], "Lists/ru"),
            (&["a*", "b"], ""),
            // A pattern in lower case matches INBOX, as far as that is the whole level.
            (&["inbox"], "INBOX"),
            (&["Inbox/a*"], "INBOX/a"),
            (&["in*"], ""),
            (&["inbox%"], ""),
            (&["inboxes*"], "inboxes"),
            (&["in"], "in"),
            // Names are compared after normalisation.
            (&["Entwu\u{308}rfe"], "Entw"),
            (&["Kunden/*"], ""),
        ] {
            let patterns: Vec<String> = patterns.iter().map(|text| (*text).to_owned()).collect();
            assert_eq!(common_prefix("", &patterns), prefix, "{patterns:?}");
        }
        assert_eq!(common_prefix("a/", &["b".to_owned()]), "a/b");
    }
}
