//! The parts of `Mailbox/set` that concern sharing: a guest's rights, and changes of `shareWith`.

use mailrook_jmap::{CallContext, MethodError, SetError, SetErrorType};
use mailrook_store_api::shard::{AclGrantee, MailboxRef, account_operation};
use mailrook_types::{MailboxId, MailboxName, Rights};
use serde_json::{Map, Value};

use super::{MailboxSetter, Outcome, renamed};
use crate::{
    MAIL_SHARE_CAPABILITY,
    error::{store_error, store_set_error},
    mailbox::{
        input::MailboxInput,
        share_with::{AclChange, SHARE_WITH},
        sort_order::default_sort_order,
        tree::MailboxNode,
    },
    sharing::forbidden,
};

impl MailboxSetter<'_> {
    /// The user's rights to a mailbox, or to the top level. A new child mailbox inherits them.
    pub(super) fn rights(&self, mailbox: Option<MailboxId>) -> Rights {
        let Some(view) = &self.account.guest else {
            return Rights::ALL;
        };
        let of = |mailbox: MailboxId| {
            let created = self.created.get(&mailbox).map(|(_, rights)| *rights);
            created.or_else(|| self.tree.find(mailbox).map(|node| node.rights))
        };
        mailbox.and_then(of).unwrap_or(view.account_rights)
    }

    /// Refuses a new mailbox that the user may not create. A role would affect the owner's account.
    pub(super) fn check_may_create(&self, input: &MailboxInput) -> Result<(), SetError> {
        let has_role = matches!(input.role, Some(Some(_)));
        let may_create = self.rights(input.parent.flatten()).contains(Rights::CREATE);
        match may_create && !(has_role && self.account.guest.is_some()) {
            true => Ok(()),
            false => Err(forbidden()),
        }
    }

    /// Refuses changes that a guest may not make, and drops an unchanged sort order.
    pub(super) fn check_may_update(
        &self,
        node: &MailboxNode,
        input: &mut MailboxInput,
    ) -> Result<(), SetError> {
        if self.account.guest.is_none() {
            return Ok(());
        }
        let role = node.role();
        let order = input.sort_order.take().flatten();
        if order.is_some_and(|order| order != default_sort_order(role.as_deref()))
            || input.role.as_ref().is_some_and(|new| *new != role)
        {
            let text = "only the owner can set the role and the sort order of a mailbox";
            return Err(SetError::new(SetErrorType::Forbidden, text));
        }
        let parent = input.parent.unwrap_or(node.parent);
        let is_renamed = input.name.as_ref().is_some_and(|name| *name != node.name);
        let may_move = node.may_rename && self.rights(parent).contains(Rights::CREATE);
        match may_move || (parent == node.parent && !is_renamed) {
            true => Ok(()),
            false => Err(forbidden()),
        }
    }

    /// Moves the owner's subscriptions after a guest's rename. Clients that show only subscribed
    /// mailboxes would otherwise hide them from the owner.
    pub(super) async fn rename_owner_subscriptions(
        &mut self,
        from: &MailboxName,
        to: &MailboxName,
    ) -> Result<(), MethodError> {
        let store = &*self.methods.store;
        let list = store.mailboxes_by_prefix(self.account.id, from.as_str());
        let list = list.await.map_err(store_error)?.unwrap_or_default();
        for old in list.subscriptions {
            let Some(new) = renamed(&old, from, to) else {
                continue;
            };
            for (name, subscribed) in [(new, true), (old, false)] {
                // The mailbox is already renamed, so ignore a refusal.
                let subscribe = account_operation::subscribe(name, subscribed);
                let _ = self.execute(subscribe).await?;
            }
        }
        Ok(())
    }

    /// Value of `shareWith` for a new mailbox, including the shares that it has inherited.
    pub(super) async fn read_share_with(&self, mailbox: MailboxId) -> Result<Value, MethodError> {
        if !self.rights(Some(mailbox)).contains(Rights::ADMINISTER) {
            return Ok(Value::Null);
        }
        let lists = self.account.share_lists(&[mailbox]).await;
        let list = lists.map_err(store_error)?.remove(&mailbox);
        Ok(list.unwrap_or_default().to_value())
    }

    /// Validates patches of `shareWith` for a mailbox to which the user has `rights`. `mailbox` is
    /// `None` if it does not exist yet: the shares then add to those that it inherits.
    pub(super) async fn plan_shares(
        &self,
        mailbox: Option<MailboxId>,
        rights: Rights,
        patch: Map<String, Value>,
        context: &CallContext,
    ) -> Result<Vec<AclChange>, SetError> {
        let may_share = rights.contains(Rights::ADMINISTER);
        // A user who may not share is shown `null`, and may send that back.
        if patch.is_empty() || (!may_share && patch.get(SHARE_WITH) == Some(&Value::Null)) {
            return Ok(Vec::new());
        }
        if !context.uses(MAIL_SHARE_CAPABILITY) {
            let text = format!("\"using\" lacks \"{MAIL_SHARE_CAPABILITY}\"");
            return Err(SetError::invalid_properties([SHARE_WITH], text));
        }
        if !may_share {
            return Err(forbidden());
        }
        let lists = self.account.share_lists(mailbox.as_slice()).await;
        let list = lists.map_err(store_set_error)?.into_values().next();
        let list = list.unwrap_or_default();
        self.account.plan_sharing(&list, patch).await
    }

    /// Changes the ACL of a mailbox, one entry at a time.
    pub(super) async fn share(
        &mut self,
        mailbox: MailboxId,
        changes: Vec<AclChange>,
    ) -> Outcome<()> {
        for change in changes {
            let operation = account_operation::set_acl(
                MailboxRef::Id(mailbox),
                change.grantee,
                change.update,
                change.rights,
            );
            if let Err(error) = self.execute(operation).await? {
                return Ok(Err(error));
            }
            if let (Some(sharing), AclGrantee::Account(user)) =
                (&self.methods.sharing, change.grantee)
            {
                sharing.lists.expire(user);
            }
        }
        Ok(Ok(()))
    }
}
