//! [`AccountDirectory`] of the client: commands and queries to the meta group.

use futures::FutureExt;
use mailrook_meta::{
    IdempotentMetaCommand, MetaAnswer, MetaCommand, MetaQuery, MetaReply, RecipientResolution,
    meta_command,
};
use mailrook_store_api::{AccountDirectory, StoreError, StoreFuture};
use mailrook_types::ShardId;

use crate::StoreClient;

impl StoreClient {
    /// Adds existing shards to the directory, which then puts new accounts on them.
    ///
    /// # Errors
    /// The meta group is unreachable, or refuses the command ([`StoreError::Internal`]).
    pub async fn register_shards(&self, shards: Vec<ShardId>) -> Result<(), StoreError> {
        let call = meta_command::set_shards(shards);
        self.inner.groups.write_meta(&call).await
    }

    /// Applies a command to the directory, and then to the account's shard if the command has a
    /// second step. If a failure or crash occurs between the steps, a quota change is completed by
    /// retrying the command, an account creation by the account's first use, and a removal by
    /// [`StoreClient::complete_removals`].
    async fn command_now(&self, command: MetaCommand) -> Result<MetaReply, StoreError> {
        command.check_addresses().map_err(|text| StoreError::Unacceptable(text.to_owned()))?;
        let required = self.inner.groups.require(command.required_feature()).await?;
        required.map_err(|disabled| StoreError::Unacceptable(disabled.to_string()))?;
        let mut sequence = self.borrow_operation_sequence().await?;
        let op = sequence.begin_operation();
        let operation = IdempotentMetaCommand { op, command };
        let reply = self.inner.groups.meta_operation(&operation).await?;
        sequence.mark_answered(op);
        drop(sequence);
        match (&operation.command, &reply) {
            (
                MetaCommand::AddAccount(_) | MetaCommand::AddAccountWithHome { .. },
                MetaReply::Account(record),
            ) => {
                self.create_on_shard(record).await?;
            }
            (
                MetaCommand::SetQuota { .. } | MetaCommand::ChangeQuota { .. },
                MetaReply::Account(record),
            ) => {
                self.set_quota_on_shard(record).await?;
            }
            (
                MetaCommand::RenameAccount { from, .. }
                | MetaCommand::RenameAccountWithAlias { from, .. },
                MetaReply::Account(record),
            ) => {
                self.follow_domain_quota(&from.domain, record).await;
            }
            (_, MetaReply::Transacted(outcomes)) => self.follow_transactions(outcomes).await,
            (_, MetaReply::Removed(record)) => {
                self.inner.placement.forget(record.id);
                // The removal has taken effect: logins and deliveries fail, and the directory
                // records the remaining cleanup.
                if self.complete_removal(record.id, record.shard).await.is_err() {
                    self.inner.placement.removal_incomplete.notify_one();
                }
            }
            (MetaCommand::RaiseFeatureLevel { to }, MetaReply::Done) => self.record_level(*to),
            _ => {}
        }
        self.publish_command(&operation.command).await;
        Ok(reply)
    }
}

impl AccountDirectory for StoreClient {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        self.command_now(command).boxed()
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        async move {
            self.inner.groups.check_sendable(query.required_feature()).await?;
            let answer = self.inner.groups.meta_query(&query).await?;
            // Mail for these accounts follows: caching their shards saves a lookup.
            if let MetaAnswer::Resolution(RecipientResolution::Local { accounts, .. }) = &answer {
                for target in accounts {
                    self.cache_shard(target.account, target.shard);
                }
            }
            if let MetaAnswer::ClusterSettings(settings) = &answer {
                self.record_level(settings.feature_level);
            }
            Ok(answer)
        }
        .boxed()
    }

    fn ping(&self) -> StoreFuture<'_, ()> {
        self.renew_lease().boxed()
    }
}
