//! Blocking calls to the admin API of the cluster that receives a restore.

use std::sync::OnceLock;

use mailrook_admin_api::{
    AdminCall, AdminClient, AdminClientError, AdminReply, AdminRequest, NamespaceRequest, Pages,
    ScriptOwner,
};
use mailrook_namespaces::NamespaceLayout;
use mailrook_types::{Address, MailboxName};
use tokio::runtime::Builder;

use super::error::{RestoreError, failed};

/// Blocking counterpart of [`AdminClient`].
#[derive(Clone)]
pub(super) struct AdminConnection {
    client: AdminClient,
    damage: OnceLock<Option<bool>>,
}

impl AdminConnection {
    pub(super) fn new(client: AdminClient) -> AdminConnection {
        AdminConnection { client, damage: OnceLock::new() }
    }

    pub(super) fn send<T>(&self, call: AdminCall<T>) -> Result<T, RestoreError> {
        block_on(self.client.send(call))
    }

    /// Sends a request whose reply does not matter.
    pub(super) fn execute(&self, request: &AdminRequest) -> Result<(), RestoreError> {
        block_on(self.client.call(request)).map(drop)
    }

    /// Fetches the next page of a list; `None` after the last page.
    pub(super) fn next_page<T>(&self, pages: &mut Pages<T>) -> Result<Option<T>, RestoreError> {
        block_on(self.client.next_page(pages))
    }

    /// Fetches all records of a list.
    pub(super) fn collect<T>(&self, first: AdminCall<Vec<T>>) -> Result<Vec<T>, RestoreError> {
        block_on(self.client.collect(first))
    }

    /// True if the node's status showed unrepaired damage or a lost pack at the first call.
    pub(super) fn reports_damage(&self) -> Result<bool, RestoreError> {
        Ok(self.has_damage()? == Some(true))
    }

    /// The same, but `None` if a shard had not reported on its packs, as after a change of leader.
    pub(super) fn has_damage(&self) -> Result<Option<bool>, RestoreError> {
        if let Some(known) = self.damage.get() {
            return Ok(*known);
        }
        let status = self.send(AdminRequest::status())?;
        let is_complete = status.cold.as_ref().is_none_or(|cold| cold.is_complete);
        let has_damage = status.scrub.is_some_and(|scrub| !scrub.damage.is_empty())
            || status.cold.is_some_and(|cold| cold.lost_packs > 0);
        Ok(*self.damage.get_or_init(|| (has_damage || is_complete).then_some(has_damage)))
    }

    /// Refuses a parent for new mailboxes of `user` that IMAP clients could not use.
    pub(super) fn check_new_parent(
        &self,
        user: &Address,
        name: &MailboxName,
    ) -> Result<(), RestoreError> {
        let settings = self.send(NamespaceRequest::list())?.namespaces;
        let scopes = [
            ScriptOwner::Account(user.clone()),
            ScriptOwner::Domain(user.domain.clone()),
            ScriptOwner::Site,
        ];
        let Some(setting) =
            scopes.iter().find_map(|scope| settings.iter().find(|it| it.scope == *scope))
        else {
            return Ok(());
        };
        let layout = NamespaceLayout::parse(
            &setting.separator,
            &setting.personal,
            setting.other_users.as_deref(),
            setting.explicit_inbox,
            setting.public.as_deref(),
        );
        let checked = layout.and_then(|layout| layout.check_new_parent(name));
        checked.map_err(|why| RestoreError::Refused(format!("cannot restore into {name}: {why}")))
    }

    /// Sends an encoded batch of messages.
    pub(super) fn send_messages(&self, body: Vec<u8>) -> Result<AdminReply, RestoreError> {
        block_on(self.client.restore(body))
    }
}

fn block_on<T>(call: impl Future<Output = Result<T, AdminClientError>>) -> Result<T, RestoreError> {
    let runtime = Builder::new_current_thread().enable_all().build();
    Ok(runtime.map_err(failed)?.block_on(call)?)
}
