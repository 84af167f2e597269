//! `Mailbox/set` (RFC 8621 §2.5).
//!
//! The mailbox tree is read once for a call's creations, and once for its updates and destructions.
//! The call's own changes are applied to that in-memory tree.

mod create;
mod sharing;

use std::collections::{BTreeMap, HashMap, HashSet};

use mailrook_jmap::{
    Arguments, CallContext, Id, IdReference, Invocation, MethodError, SetArguments, SetError,
    SetErrorType, SetResponse, sort_creations,
};
use mailrook_limits::special_use::SpecialUseChange;
use mailrook_namespaces::{NamespaceLayout, check_new_name};
use mailrook_sharing::guest_access::owner_prefix;
use mailrook_store_api::{
    MailstoreCalls, OperationTracker,
    meta::PolicySubject,
    shard::{AccountOperationCall, MailboxRef, account_operation},
};
use mailrook_types::{AccountId, MailboxId, MailboxName, Rights, SpecialUse};
use serde_json::{Map, Value, json};

use super::{
    get::get,
    input::MailboxInput,
    share_with::take_share_patch,
    sort_order::sort_order_update,
    tree::{MailboxNode, MailboxTree, parse_role},
};
use crate::{
    MailMethods,
    account::MailAccount,
    email::is_successor,
    error::{refusal_error, store_error, store_set_error},
    ids::mailbox_id,
    sharing::forbidden,
    whole_object::{get_fixed, remove_unchanged},
};

/// Properties of a mailbox that can be changed.
const SETTABLE: [&str; 5] = ["name", "parentId", "role", "sortOrder", "isSubscribed"];

/// Runs `Mailbox/set`.
pub(crate) async fn set(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &mut CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let set = SetArguments::take(&mut arguments, &context.limits)?;
    let removes_emails = arguments.take_or("onDestroyRemoveEmails", false)?;
    arguments.finish()?;
    let account = methods.open(context, &set.account_id).await?;
    let (old_state, tree) = account.mailboxes().await?;
    set.check_state(&old_state)?;
    let sequence = methods.store.open_operation_sequence().await.map_err(store_error)?;
    let mut layout = None;
    if let Some(sharing) = &methods.sharing {
        let owner = PolicySubject::Account(account.id);
        let read = sharing.namespaces.layout(&*sharing.directory, &owner);
        layout = read.await.map_err(store_error)?;
    }
    let mut setter = MailboxSetter {
        layout,
        methods,
        account_id: set.account_id.clone(),
        account,
        sequence,
        tree,
        created: HashMap::new(),
        releasing_role: HashSet::new(),
        has_renamed: false,
        steps: 0,
    };
    let mut response = SetResponse::new(set.account_id, None, String::new());
    for (creation, properties) in sort_creations(set.create, "parentId") {
        match setter.create(properties, context).await? {
            Ok((id, properties)) => {
                context.record_created(creation.clone(), id);
                response.created.insert(creation, properties);
            }
            Err(error) => {
                response.not_created.insert(creation, error);
            }
        }
    }
    if !setter.created.is_empty() && set.update.len() + set.destroy.len() > 0 {
        setter.created.clear();
        setter.account.refresh().await?;
        setter.tree = setter.account.mailboxes().await?.1;
    }
    setter.note_released_roles(&set.update, context);
    for (reference, patch) in set.update {
        let id = context.resolve(&reference);
        match setter.update(id.as_ref(), patch, context).await? {
            Ok(()) => response.updated.extend(id.map(|id| (id, None))),
            Err(error) => {
                response.not_updated.insert(reference, error);
            }
        }
    }
    for reference in setter.children_first(set.destroy, context) {
        let id = context.resolve(&reference);
        match setter.destroy(id.as_ref(), removes_emails).await? {
            Ok(()) => response.destroyed.extend(id),
            Err(error) => {
                response.not_destroyed.insert(reference, error);
            }
        }
    }
    response.new_state = setter.new_state().await?;
    let roles = setter.roles_changed_by_renames().await?;
    // Omit the old state after other changes, so that the client fetches them.
    let is_alone = roles.is_empty() && is_successor(&old_state, &response.new_state, setter.steps);
    for (id, role) in roles {
        // RFC 8620 §5.3: return the properties that the server has changed.
        if let Some(told) = response.updated.get_mut(&id) {
            *told = Some(Map::from_iter([("role".to_owned(), json!(role))]));
        }
    }
    response.old_state = is_alone.then_some(old_state);
    Ok(vec![Invocation::reply("Mailbox/set", &response)])
}

struct MailboxSetter<'a> {
    methods: &'a MailMethods,
    account_id: Id,
    account: MailAccount<'a>,
    sequence: OperationTracker,
    tree: MailboxTree,
    /// IMAP namespaces of the account's owner.
    layout: Option<NamespaceLayout>,
    /// Mailboxes created since the tree was read, each with its name and the user's rights to it.
    created: HashMap<MailboxId, (MailboxName, Rights)>,
    /// Mailboxes whose role this call changes, so that another mailbox may claim the role first.
    releasing_role: HashSet<MailboxId>,
    has_renamed: bool,
    /// Number of MODSEQ increments that the changes caused.
    steps: u64,
}

/// Outcome of a change. The inner error affects one record; the outer error aborts the method.
type Outcome<T> = Result<Result<T, SetError>, MethodError>;

impl MailboxSetter<'_> {
    async fn execute<T>(&mut self, call: AccountOperationCall<T>) -> Outcome<T> {
        self.execute_in(self.account.id, call).await
    }

    async fn execute_in<T>(
        &mut self,
        account: AccountId,
        call: AccountOperationCall<T>,
    ) -> Outcome<T> {
        let store = &*self.methods.store;
        match store.write_account(&mut self.sequence, account, call).await {
            Ok(Ok(reply)) => {
                self.steps += 1;
                Ok(Ok(reply))
            }
            Ok(Err(refusal)) => Ok(Err(refusal_error(&refusal))),
            Err(error @ mailrook_store_api::StoreError::Unavailable(_)) => Err(store_error(error)),
            Err(error) => Ok(Err(store_set_error(error))),
        }
    }

    /// Finds the mailbox with this name. Fails, as for a missing right, if the user does not see it.
    async fn find_by_name(&self, name: MailboxName) -> Outcome<Option<MailboxId>> {
        let status = self.methods.store.status(self.account.id, MailboxRef::Name(name));
        let found = status.await.map_err(store_error)?.map(|status| status.id);
        let is_hidden = self.account.guest.is_some()
            && found
                .is_some_and(|id| self.tree.find(id).is_none() && !self.created.contains_key(&id));
        Ok(if is_hidden { Err(forbidden()) } else { Ok(found) })
    }

    /// Reads the state after the call's changes.
    async fn new_state(&mut self) -> Result<String, MethodError> {
        self.account.refresh().await?;
        match &self.account.guest {
            Some(view) => Ok(self.account.guest_mailboxes(view).await?.0),
            None => self.account.state().await,
        }
    }

    /// Reads the roles that the store has ended below a trash, or assigned under a default name.
    async fn roles_changed_by_renames(&self) -> Result<Vec<(Id, Option<String>)>, MethodError> {
        if !self.has_renamed {
            return Ok(Vec::new());
        }
        let expected: HashMap<_, _> =
            self.tree.nodes.iter().map(|node| (node.id(), node.role())).collect();
        let mut nodes = self.account.mailboxes().await?.1.nodes;
        nodes.retain(|node| expected.get(&node.id()).is_some_and(|role| *role != node.role()));
        Ok(nodes.iter().map(|node| (mailbox_id(node.id()), node.role())).collect())
    }

    fn note_released_roles(
        &mut self,
        update: &BTreeMap<IdReference, Map<String, Value>>,
        context: &CallContext,
    ) {
        for (reference, patch) in update {
            if let Some(node) = self.find(context.resolve(reference).as_ref())
                && patch.get("role").is_some_and(|role| *role != json!(node.role()))
            {
                self.releasing_role.insert(node.id());
            }
        }
    }

    fn find(&self, id: Option<&Id>) -> Option<MailboxNode> {
        self.tree.find(MailboxId::parse(id?.as_str())?).cloned()
    }

    /// Full name for a new or renamed mailbox below a parent.
    fn full_name(&self, parent: Option<MailboxId>, name: &str) -> Result<MailboxName, SetError> {
        let wrong = |text: &dyn std::fmt::Display| SetError::invalid_properties(["name"], text);
        if name.contains(MailboxName::SEPARATOR) {
            return Err(wrong(&"a name cannot contain \"/\""));
        }
        let full = match parent {
            None => name.to_owned(),
            Some(parent) => {
                let existing = || self.tree.find(parent).map(|node| &node.info.name);
                let created = self.created.get(&parent).map(|(name, _)| name);
                let parent = created.or_else(existing).ok_or_else(|| {
                    SetError::invalid_properties(["parentId"], "there is no such mailbox")
                })?;
                format!("{parent}{}{name}", MailboxName::SEPARATOR)
            }
        };
        let full = MailboxName::parse(&full).map_err(|error| wrong(&error))?;
        check_new_name(&full, self.layout.as_ref()).map_err(|why| wrong(&why))?;
        Ok(full)
    }

    async fn set_sort_order(&mut self, mailbox: MailboxId, order: Option<u32>) -> Outcome<()> {
        let annotate = account_operation::annotate(mailbox, vec![sort_order_update(order)]);
        let modseq = self.execute(annotate).await?;
        // An unchanged annotation takes no MODSEQ.
        self.steps -= u64::from(matches!(modseq, Ok(None)));
        Ok(modseq.map(drop))
    }

    /// Changes a subscription. A guest's subscription is kept in the guest's own account, as in
    /// IMAP.
    async fn subscribe(&mut self, name: MailboxName, subscribed: bool) -> Outcome<()> {
        let (account, name) = match &self.account.guest {
            None => (self.account.id, Ok(name)),
            Some(view) => {
                let prefix = owner_prefix(&view.owner);
                (view.user, MailboxName::parse(&format!("{prefix}{name}")))
            }
        };
        let name = match name {
            Ok(name) => name,
            Err(error) => return Ok(Err(SetError::invalid_properties(["isSubscribed"], error))),
        };
        let names = match &self.methods.sharing {
            Some(sharing) => {
                let shared = sharing.subscriptions(&*self.methods.store, account);
                Box::pin(shared.prepare(&name, subscribed)).await.map_err(store_error)?
            }
            None => vec![name],
        };
        for name in names {
            let subscribe = account_operation::subscribe(name, subscribed);
            if let Err(error) = self.execute_in(account, subscribe).await? {
                return Ok(Err(error));
            }
        }
        Ok(Ok(()))
    }

    async fn update(
        &mut self,
        id: Option<&Id>,
        mut patch: Map<String, Value>,
        context: &CallContext,
    ) -> Outcome<()> {
        let Some(node) = self.find(id) else {
            return Ok(Err(SetErrorType::NotFound.into()));
        };
        let id = mailbox_id(node.id());
        let share_patch = take_share_patch(&mut patch);
        if let Some(arguments) = get_fixed(&patch, &SETTABLE, &self.account_id, &id)
            && let Ok(answers) = get(self.methods, arguments, context).await
        {
            remove_unchanged(&mut patch, &SETTABLE, &answers);
        }
        let (input, name, special_use) = match self.check_patch(&node, patch, context) {
            Ok(checked) => checked,
            Err(error) => return Ok(Err(error)),
        };
        let shares = self.plan_shares(Some(node.id()), node.rights, share_patch, context);
        let shares = match shares.await {
            Ok(shares) => shares,
            Err(error) => return Ok(Err(error)),
        };
        if name != node.info.name {
            if let Err(error) = self.mark(node.id(), name.default_use()).await {
                return Ok(Err(error));
            }
            if let Err(error) = self.rename(&node.info.name, &name).await? {
                return Ok(Err(error));
            }
            self.has_renamed = true;
            if let Some(moved) = self.tree.find_mut(node.id()) {
                moved.parent = input.parent.unwrap_or(node.parent);
                moved.name = input.name.unwrap_or_else(|| node.name.clone());
            }
        }
        if special_use != node.info.special_use
            && let Err(error) = self.set_special_use(node.id(), special_use).await?
        {
            return Ok(Err(error));
        }
        if let Some(is_subscribed) = input.is_subscribed.filter(|new| *new != node.is_subscribed) {
            if let Err(error) = self.subscribe(name, is_subscribed).await? {
                return Ok(Err(error));
            }
            if let Some(changed) = self.tree.find_mut(node.id()) {
                changed.is_subscribed = is_subscribed;
            }
        }
        if let Err(error) = self.share(node.id(), shares).await? {
            return Ok(Err(error));
        }
        match input.sort_order {
            Some(order) => self.set_sort_order(node.id(), order).await,
            None => Ok(Ok(())),
        }
    }

    /// Validates a patch. Returns it with the mailbox's resulting full name and special use.
    fn check_patch(
        &self,
        node: &MailboxNode,
        patch: Map<String, Value>,
        context: &CallContext,
    ) -> Result<(MailboxInput, MailboxName, Option<SpecialUse>), SetError> {
        let mut input = MailboxInput::parse(patch, context)?;
        self.check_may_update(node, &mut input)?;
        let special_use = match &input.role {
            Some(role) if *role != node.role() => self.check_role(node, role.as_deref())?,
            _ => node.info.special_use,
        };
        let is_own_inbox = node.info.name.is_inbox() && self.account.guest.is_none();
        if is_own_inbox && input.is_subscribed == Some(false) {
            let text = "the inbox cannot be unsubscribed, because mail is delivered to it";
            return Err(SetError::invalid_properties(["isSubscribed"], text));
        }
        let parent = input.parent.unwrap_or(node.parent);
        let name = input.name.as_deref().unwrap_or(&node.name);
        if parent == node.parent && name == node.name {
            return Ok((input, node.info.name.clone(), special_use));
        }
        if node.info.name.is_inbox() {
            let text = "the inbox cannot be renamed or moved, because mail is delivered to it";
            return Err(SetError::invalid_properties(["name"], text));
        }
        let name = self.full_name(parent, name)?;
        Ok((input, name, special_use))
    }

    /// Validates a new role, which must be unique in the account (RFC 8621 §2).
    fn check_role(
        &self,
        node: &MailboxNode,
        role: Option<&str>,
    ) -> Result<Option<SpecialUse>, SetError> {
        if node.info.name.is_inbox() {
            return Err(SetError::invalid_properties(
                ["role"],
                "the role of the inbox cannot be changed",
            ));
        }
        let wanted = special_use(role)?;
        let keeps_it = |other: &&MailboxNode| {
            other.info.special_use == wanted && !self.releasing_role.contains(&other.id())
        };
        match wanted.and(self.tree.nodes.iter().find(keeps_it)) {
            None => Ok(wanted),
            Some(holder) => {
                let text =
                    format!("{} already has this role: set its role to null first", holder.id());
                Err(SetError::invalid_properties(["role"], text))
            }
        }
    }

    /// Keeps a mailbox's old mail from expiring at once if it becomes Trash or Junk.
    async fn mark(
        &self,
        mailbox: MailboxId,
        special_use: Option<SpecialUse>,
    ) -> Result<(), SetError> {
        let Some(sharing) = &self.methods.sharing else {
            return Ok(());
        };
        let change = SpecialUseChange { account: self.account.id, mailbox };
        let marked = change.mark(&*self.methods.store, &*sharing.tables, special_use);
        marked.await.map_err(store_set_error)
    }

    async fn set_special_use(
        &mut self,
        mailbox: MailboxId,
        special_use: Option<SpecialUse>,
    ) -> Outcome<()> {
        if let Err(error) = self.mark(mailbox, special_use).await {
            return Ok(Err(error));
        }
        let operation = account_operation::set_special_use(mailbox, special_use);
        if let Err(error) = self.execute(operation).await? {
            return Ok(Err(error));
        }
        self.releasing_role.remove(&mailbox);
        for node in &mut self.tree.nodes {
            if node.id() == mailbox {
                node.info.special_use = special_use;
            } else if node.info.special_use == special_use {
                node.info.special_use = None;
            }
        }
        Ok(Ok(()))
    }

    /// Renames a mailbox. Subscriptions are by name, so those of the mailbox and its children are
    /// renamed too.
    async fn rename(&mut self, from: &MailboxName, to: &MailboxName) -> Outcome<()> {
        let rename = account_operation::rename_mailbox(from.clone(), to.clone());
        if let Err(error) = self.execute(rename).await? {
            return Ok(self.find_by_name(to.clone()).await?.and(Err(error)));
        }
        let mut subscribed = Vec::new();
        for node in &mut self.tree.nodes {
            if let Some(new) = renamed(&node.info.name, from, to) {
                let old = std::mem::replace(&mut node.info.name, new.clone());
                subscribed.extend(node.is_subscribed.then_some((old, new)));
            }
        }
        for (old, new) in subscribed {
            // The mailbox is already renamed, so ignore a refused subscription.
            let _ = self.subscribe(new, true).await?;
            let _ = self.subscribe(old, false).await?;
        }
        if self.account.guest.is_some() {
            self.rename_owner_subscriptions(from, to).await?;
        }
        Ok(Ok(()))
    }

    /// Sorts mailboxes so that children are destroyed before their parents.
    fn children_first(
        &self,
        mut destroy: Vec<IdReference>,
        context: &CallContext,
    ) -> Vec<IdReference> {
        destroy.sort_by_cached_key(|reference| {
            let node = self.find(context.resolve(reference).as_ref());
            std::cmp::Reverse(node.map(|node| node.info.name))
        });
        destroy.dedup();
        destroy
    }

    async fn destroy(&mut self, id: Option<&Id>, removes_emails: bool) -> Outcome<()> {
        let Some(node) = self.find(id) else {
            return Ok(Err(SetErrorType::NotFound.into()));
        };
        if node.info.name.is_inbox() {
            let text = "the inbox cannot be destroyed, because mail is delivered to it";
            return Ok(Err(SetError::new(SetErrorType::Forbidden, text)));
        }
        if !node.rights.contains(Rights::DELETE_MAILBOX) {
            return Ok(Err(forbidden()));
        }
        let is_child = |other: &MailboxNode| other.info.name.is_below(&node.info.name);
        if self.tree.nodes.iter().any(is_child) {
            return Ok(Err(SetErrorType::MailboxHasChild.into()));
        }
        let name = node.info.name.clone();
        let destroy = account_operation::destroy_mailbox(name.clone(), node.id(), removes_emails);
        if let Err(error) = self.execute(destroy).await? {
            return Ok(Err(error));
        }
        self.tree.nodes.retain(|other| other.id() != node.id());
        if node.is_subscribed {
            // The mailbox is already deleted, so ignore a refused unsubscription.
            let _ = self.subscribe(name, false).await?;
        }
        Ok(Ok(()))
    }
}

/// New name of a mailbox after `from` is renamed; `None` if that does not affect it.
fn renamed(name: &MailboxName, from: &MailboxName, to: &MailboxName) -> Option<MailboxName> {
    if name != from && !name.is_below(from) {
        return None;
    }
    MailboxName::parse(&format!("{to}{}", &name.as_str()[from.as_str().len()..])).ok()
}

fn special_use(role: Option<&str>) -> Result<Option<SpecialUse>, SetError> {
    let unknown = || {
        let text = "expected archive, drafts, junk, scheduled, sent, trash or null";
        SetError::invalid_properties(["role"], text)
    };
    role.map(|role| parse_role(role).ok_or_else(unknown)).transpose()
}
