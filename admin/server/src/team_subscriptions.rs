//! Subscribes the members of a team to its folders, because many IMAP clients show no others.

use std::{collections::BTreeMap, time::Duration};

use mailrook_directory::sweep::{ShardTask, run_on_shards};
use mailrook_sharing::subscriptions::SharedSubscriptions;
use mailrook_sharing::{delegation::DelegatedAccess, guest_access::owner_prefix};
use mailrook_store_api::{
    MailstoreCalls,
    meta::{PolicySubject, RecipientResolution},
    shard::account_operation,
};
use mailrook_types::{AccountId, Address, MailboxName};

use crate::request_handler::{AdminError, RequestHandler};

/// Time limit for all members, well within the deadline of the request.
const TIME_MAX: Duration = Duration::from_secs(10);

impl RequestHandler {
    pub(crate) fn shared_subscriptions(&self, user: AccountId) -> SharedSubscriptions<'_> {
        let (directory, store, tables) = (&*self.directory, &*self.mailstore, &*self.tables);
        SharedSubscriptions { directory, store, tables, user }
    }

    /// Subscribes the accounts behind `members` to a team's folders, or unsubscribes those without
    /// access. A failure is only logged: the grants are in force, and members can subscribe themselves.
    pub(crate) async fn update_team_subscriptions(&self, team: &Address, members: &[&Address]) {
        let update = Box::pin(self.subscribe_members(team, members));
        match tokio::time::timeout(TIME_MAX, update).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%team, %error, "cannot update a team's subscriptions"),
            Err(_) => tracing::warn!(%team, "timed out updating a team's subscriptions"),
        }
    }

    async fn subscribe_members(
        &self,
        team: &Address,
        members: &[&Address],
    ) -> Result<(), AdminError> {
        let Some(team) = self.directory.account_by_address(team).await? else {
            return Ok(());
        };
        let mut shards = BTreeMap::new();
        for member in members {
            if let RecipientResolution::Local { accounts, .. } =
                self.directory.resolve(member).await?
            {
                shards.extend(accounts.into_iter().map(|to| (to.account, to.shard)));
            }
        }
        shards.remove(&team.id);
        let (prefix, mut names) = (owner_prefix(&team.address), Vec::new());
        for mailbox in self.mailstore.mailboxes(team.id).await?.unwrap_or_default().mailboxes {
            names.extend(MailboxName::parse(&format!("{prefix}{}", mailbox.name.as_str())).ok());
        }
        let mut tasks: Vec<ShardTask<'_, (), AdminError>> = Vec::new();
        for (member, shard) in shards {
            tasks.push((shard, Box::pin(self.subscribe_member(member, team.id, &names))));
        }
        run_on_shards(tasks, TIME_MAX).await.into_iter().collect()
    }

    async fn subscribe_member(
        &self,
        member: AccountId,
        team: AccountId,
        folders: &[MailboxName],
    ) -> Result<(), AdminError> {
        let shares = DelegatedAccess::of(&*self.directory, PolicySubject::Account(member)).await?;
        let has_access = shares.contains_key(&team);
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        for folder in folders {
            for name in self.shared_subscriptions(member).prepare(folder, has_access).await? {
                let call = account_operation::subscribe(name, has_access);
                let written = self.mailstore.write_account(&mut sequence, member, call).await?;
                written.map_err(|refusal| AdminError::Refused(refusal.to_string()))?;
            }
        }
        Ok(())
    }
}
