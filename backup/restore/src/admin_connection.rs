//! Blocking calls to the admin API of the cluster that receives a restore.

use std::sync::OnceLock;

use mailrook_admin_api::{
    AdminCall, AdminClient, AdminReply, AdminRequest, NamespaceRequest, RestoreStep, ScriptOwner,
    restore_calls,
};
use mailrook_migrate_mailbox::{AccountMail, MailError};
use mailrook_namespaces::NamespaceLayout;
use mailrook_recovery_state::AbandonedHistory;
use mailrook_types::{Address, MailboxName};
use tokio::runtime::Builder;

use super::{
    error::{RestoreError, failed},
    live_directory::site_subject,
};

/// Blocking counterpart of [`AdminClient`].
#[derive(Clone)]
pub struct AdminConnection {
    client: AdminClient,
    damage: OnceLock<Option<bool>>,
}

impl AdminConnection {
    /// Wraps a client.
    pub fn new(client: AdminClient) -> AdminConnection {
        AdminConnection { client, damage: OnceLock::new() }
    }

    /// Sends a call, and decodes its reply.
    pub fn send<T>(&self, call: AdminCall<T>) -> Result<T, RestoreError> {
        block_on(self.client.send(call))
    }

    /// Sends a request whose reply does not matter.
    pub fn execute(&self, request: &AdminRequest) -> Result<(), RestoreError> {
        block_on(self.client.call(request)).map(drop)
    }

    /// Fetches all records of a list.
    pub fn collect<T>(&self, first: AdminCall<Vec<T>>) -> Result<Vec<T>, RestoreError> {
        block_on(self.client.collect(first))
    }

    /// True if the node's status showed unrepaired damage or a lost pack at the first call.
    pub fn reports_damage(&self) -> Result<bool, RestoreError> {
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

    /// Lists the histories in the backup that await a merge. Also returns true while the server may
    /// still assign their UIDs.
    pub fn histories(&self) -> Result<(Vec<AbandonedHistory>, bool), RestoreError> {
        let (text, awaits_skip) = self.send(restore_calls::histories(site_subject()))?;
        Ok((serde_json::from_str(&text).map_err(failed)?, awaits_skip))
    }

    /// Has the server forget the history with this end, or all of them.
    pub fn forget_history(&self, end_ms: Option<i64>) -> Result<(), RestoreError> {
        self.execute(&AdminRequest::Restore {
            user: site_subject(),
            step: RestoreStep::ForgetHistory { end_ms },
        })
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

    /// Sends the encoded command that returns a message to the queue.
    pub fn enqueue(&self, command: Vec<u8>) -> Result<AdminReply, RestoreError> {
        block_on(self.client.restore(command))
    }

    /// Runs calls to an account's mail.
    pub fn mail<T, F>(
        &self,
        user: &Address,
        calls: impl FnOnce(AccountMail) -> F,
    ) -> Result<T, RestoreError>
    where
        F: Future<Output = Result<T, MailError>>,
    {
        block_on(calls(AccountMail::connect_for_restore(self.client.clone(), user.clone())))
    }
}

fn block_on<T, E: Into<RestoreError>>(
    call: impl Future<Output = Result<T, E>>,
) -> Result<T, RestoreError> {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.map_err(failed)?.block_on(call).map_err(Into::into)
}
