//! Creation of mailboxes in `Mailbox/set`.

use mailrook_jmap::{CallContext, Id, MethodError, SetError, SetErrorType};
use mailrook_store_api::shard::{NewMailbox, account_operation};
use mailrook_types::{MailboxId, MailboxName};
use serde_json::{Map, Value, json};

use super::{MailboxSetter, Outcome, special_use};
use crate::{
    MAIL_SHARE_CAPABILITY,
    ids::mailbox_id,
    mailbox::{
        get::my_rights,
        input::MailboxInput,
        share_with::{SHARE_WITH, take_share_patch},
        sort_order::default_sort_order,
        tree::{MailboxNode, role_of},
    },
};

impl MailboxSetter<'_> {
    /// Creates a mailbox. Returns its id, and the properties that the client did not send.
    pub(super) async fn create(
        &mut self,
        mut properties: Map<String, Value>,
        context: &CallContext,
    ) -> Outcome<(Id, Map<String, Value>)> {
        // Clients that send entire objects include server-set properties.
        let mut told = server_set_properties();
        properties.retain(|name, value| !value.is_null() && !told.contains_key(name));
        let share_patch = take_share_patch(&mut properties);
        if self.account.guest.is_some() {
            // The sort order is the owner's. The guest is told the default.
            properties.remove("sortOrder");
        }
        let mut sent = properties.clone();
        let (input, mut new) = match self.new_mailbox(properties, context) {
            Ok(new) => new,
            Err(error) => return Ok(Err(error)),
        };
        let rights = self.rights(input.parent.flatten());
        let shares = match self.plan_shares(None, rights, share_patch, context).await {
            Ok(shares) => shares,
            Err(error) => return Ok(Err(error)),
        };
        let guest_subscribes = self.account.guest.is_some() && std::mem::take(&mut new.subscribed);
        let create = account_operation::create_mailbox(new.clone());
        let id = match self.execute(create).await? {
            Ok(id) => id,
            Err(error) => return self.explain_refusal(new.name, error).await.map(Err),
        };
        self.created.insert(id, (new.name.clone(), rights));
        if guest_subscribes {
            new.subscribed = self.subscribe(new.name.clone(), true).await?.is_ok();
        }
        let mut outcome = self.share(id, shares).await?;
        if let (Ok(()), Some(order)) = (&outcome, input.sort_order) {
            outcome = self.set_sort_order(id, order).await?;
        }
        if let Err(error) = outcome {
            if self.undo_create(id, &new).await?.is_ok() {
                return Ok(Err(error));
            }
            // The mailbox stays, so report it with the sort order and the shares that it has.
            sent.remove("sortOrder");
        }
        told.insert("id".to_owned(), json!(mailbox_id(id)));
        let rights = my_rights(rights, (true, true), context.uses(MAIL_SHARE_CAPABILITY));
        told.insert("myRights".to_owned(), rights);
        if context.uses(MAIL_SHARE_CAPABILITY) {
            told.insert(SHARE_WITH.to_owned(), self.read_share_with(id).await?);
        }
        // RFC 8620 §5.3: also return the defaults of omitted properties.
        let mut role = new.special_use.map(role_of);
        if new.name.default_use().is_some() {
            // The store may have assigned the role of that name.
            self.account.refresh().await?;
            role = self.account.mailboxes().await?.1.find(id).and_then(MailboxNode::role);
        }
        for (name, default) in [
            ("parentId", Value::Null),
            ("role", json!(role)),
            ("sortOrder", json!(default_sort_order(role.as_deref()))),
            ("isSubscribed", json!(new.subscribed)),
        ] {
            if !sent.contains_key(name) {
                told.insert(name.to_owned(), default);
            }
        }
        Ok(Ok((mailbox_id(id), told)))
    }

    /// Destroys a mailbox that this call has created. Refused if mail has arrived in it.
    async fn undo_create(&mut self, id: MailboxId, new: &NewMailbox) -> Outcome<()> {
        let destroy = account_operation::destroy_mailbox(new.name.clone(), id, false);
        if let Err(error) = self.execute(destroy).await? {
            return Ok(Err(error));
        }
        self.created.remove(&id);
        if new.subscribed {
            // The mailbox is already deleted, so ignore a refused unsubscription.
            let _ = self.subscribe(new.name.clone(), false).await?;
        }
        Ok(Ok(()))
    }

    fn new_mailbox(
        &self,
        properties: Map<String, Value>,
        context: &CallContext,
    ) -> Result<(MailboxInput, NewMailbox), SetError> {
        let input = MailboxInput::parse(properties, context)?;
        let missing = || SetError::invalid_properties(["name"], "a mailbox name is required");
        let name = input.name.as_deref().ok_or_else(missing)?;
        let new = NewMailbox {
            name: self.full_name(input.parent.flatten(), name)?,
            special_use: special_use(input.role.as_ref().and_then(Option::as_deref))?,
            subscribed: input.is_subscribed.unwrap_or(true),
        };
        self.check_may_create(&input)?;
        Ok((input, new))
    }

    /// Maps the store's refusal to create a mailbox to `alreadyExists` if a mailbox with that name
    /// exists, and the user sees it.
    async fn explain_refusal(
        &self,
        name: MailboxName,
        error: SetError,
    ) -> Result<SetError, MethodError> {
        let text = "a mailbox with this name already exists";
        Ok(match self.find_by_name(name).await? {
            Ok(Some(existing)) => SetError::new(SetErrorType::AlreadyExists, text)
                .with("existingId", json!(mailbox_id(existing))),
            Ok(None) => error,
            Err(hidden) => hidden,
        })
    }
}

/// Properties of a new mailbox that only the server sets. The caller fills in the id and the rights.
fn server_set_properties() -> Map<String, Value> {
    let properties = [
        ("id", Value::Null),
        ("totalEmails", json!(0)),
        ("unreadEmails", json!(0)),
        ("totalThreads", json!(0)),
        ("unreadThreads", json!(0)),
        ("myRights", Value::Null),
    ];
    Map::from_iter(properties.map(|(name, value)| (name.to_owned(), value)))
}
