//! [`AccountDirectory`] of the client: commands and queries to the meta group.

use futures::FutureExt;
use mailrook_meta::{
    IdempotentMetaCommand, LEVEL_ACCESS, LEVEL_APP_PASSWORDS, LEVEL_BACKENDS,
    LEVEL_CONDITIONAL_SETTINGS, LEVEL_DOMAIN_ALIASES, LEVEL_FOREIGN_PASSWORDS, LEVEL_POLICIES,
    LEVEL_POLICY_LOG, LEVEL_TRANSACTIONS, MetaAnswer, MetaCommand, MetaQuery, MetaReply,
    RecipientResolution, meta_command,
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
        let command = self.downgrade_quota(command).await?;
        if !command.has_regular_addresses() {
            return Err(StoreError::Unacceptable(
                "a local address must have at most 64 bytes before '@' and no underscore in its domain"
                    .to_owned(),
            ));
        }
        if !command.is_known_before_app_passwords()
            && !self.is_at_level(LEVEL_APP_PASSWORDS).await?
        {
            return Err(StoreError::Unacceptable(format!(
                "app passwords and second factors need feature level {LEVEL_APP_PASSWORDS}, which the cluster has once all nodes run this version"
            )));
        }
        if command.concerns_foreign_password() && !self.is_at_level(LEVEL_FOREIGN_PASSWORDS).await?
        {
            return Err(StoreError::Unacceptable(format!(
                "imported passwords and LDAP accounts need feature level {LEVEL_FOREIGN_PASSWORDS}, which the cluster has once all nodes run this version"
            )));
        }
        if matches!(command, MetaCommand::PutSharedScript { .. }) {
            self.require_sieve_level().await?;
        }
        if command.is_about_backends() && !self.is_at_level(LEVEL_BACKENDS).await? {
            return Err(StoreError::Unacceptable(format!(
                "back ends need feature level {LEVEL_BACKENDS}, which the cluster has once all nodes run this version"
            )));
        }
        if command.needs_domain_alias_level() && !self.is_at_level(LEVEL_DOMAIN_ALIASES).await? {
            return Err(StoreError::Unacceptable(format!(
                "alias domains need feature level {LEVEL_DOMAIN_ALIASES}, which the cluster has once all nodes run this version"
            )));
        }
        if matches!(command, MetaCommand::ChangePolicies(_))
            && !self.is_at_level(LEVEL_POLICIES).await?
        {
            return Err(StoreError::Unacceptable(format!(
                "this setting needs feature level {LEVEL_POLICIES}, which the cluster has once all nodes run this version"
            )));
        }
        if matches!(command, MetaCommand::Transact { .. })
            && !self.is_at_level(LEVEL_TRANSACTIONS).await?
        {
            return Err(StoreError::Unacceptable(format!(
                "the LDAP sync needs feature level {LEVEL_TRANSACTIONS}, which the cluster has once all nodes run this version"
            )));
        }
        if matches!(command, MetaCommand::CompareAndPutSetting { .. })
            && !self.is_at_level(LEVEL_CONDITIONAL_SETTINGS).await?
        {
            return Err(StoreError::Unacceptable(format!(
                "conditional settings need feature level {LEVEL_CONDITIONAL_SETTINGS}, which the cluster has once all nodes run this version"
            )));
        }
        if matches!(command, MetaCommand::RenewCredential { .. })
            && !self.is_at_level(LEVEL_ACCESS).await?
        {
            return Err(StoreError::Unacceptable(format!(
                "renewing a password needs feature level {LEVEL_ACCESS}, which the cluster has once all nodes run this version"
            )));
        }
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
            (MetaCommand::SetQuota { .. }, MetaReply::Account(record)) => {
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
                if self
                    .complete_removal(record.id, record.shard)
                    .await
                    .is_err()
                {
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
            // Older leaders cannot decode these queries, and their clusters have no such records.
            let empty_below = match &query {
                MetaQuery::Backend(_) => Some((LEVEL_BACKENDS, MetaAnswer::Backend(None))),
                MetaQuery::Backends { .. } => {
                    Some((LEVEL_BACKENDS, MetaAnswer::Backends(Vec::new())))
                }
                MetaQuery::Domain(_) => {
                    Some((LEVEL_DOMAIN_ALIASES, MetaAnswer::Domains(Vec::new())))
                }
                MetaQuery::CanonicalAddress(address) => {
                    Some((LEVEL_DOMAIN_ALIASES, MetaAnswer::Address(address.clone())))
                }
                MetaQuery::TraversedAliases(_) => {
                    Some((LEVEL_DOMAIN_ALIASES, MetaAnswer::Addresses(Vec::new())))
                }
                MetaQuery::Policies { .. } => {
                    Some((LEVEL_POLICIES, MetaAnswer::Policies(Vec::new())))
                }
                MetaQuery::PolicyChanges { .. } => {
                    Some((LEVEL_POLICY_LOG, MetaAnswer::PolicyChanges(None)))
                }
                MetaQuery::AccountAliases(_) => {
                    Some((LEVEL_ACCESS, MetaAnswer::AccountAliases(None)))
                }
                _ => None,
            };
            if let Some((level, answer)) = empty_below
                && !self.is_at_level(level).await?
            {
                return Ok(answer);
            }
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
