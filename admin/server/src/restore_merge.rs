//! Restore steps that only the merge of an abandoned history needs.

use std::sync::Arc;

use bytes::Bytes;
use mailrook_admin_api::{PolicyState, RestoreReply};
use mailrook_recovery_state::Fork;
use mailrook_store_api::{
    OutgoingMessage, PreparedMessage,
    meta::{MetaAnswer, MetaQuery, PolicyKind, PolicySelection},
    shard::{
        DeduplicationKey, HoldKind, HoldOwner, HoldReason, JobEdit, JobEditOutcome, JobHold,
        JobSelection, NewQueuedMessage, QueueCommand, QueuedMessageId, QueuedRecipient,
        ShardCommand,
    },
};
use mailrook_types::{Address, ShardId, Timestamp};
use tokio::task::spawn_blocking;

use super::request_handler::{AdminError, RequestHandler};

/// Policies that give or take access. None holds a usable secret.
const ACCESS_KINDS: [PolicyKind; 7] = [
    PolicyKind::ACCOUNT_SHARE,
    PolicyKind::ADMIN_ROLE,
    PolicyKind::ADMIN_TOKEN,
    PolicyKind::DOMAIN_SUSPENSION,
    PolicyKind::SENDING_HOLD,
    PolicyKind::SEND_AS,
    PolicyKind::SSO_SUBJECT,
];

impl RequestHandler {
    pub(super) async fn abandoned_histories(&self) -> Result<RestoreReply, AdminError> {
        let histories = serde_json::to_string(&Fork::in_backup(&*self.directory).await?);
        Ok(RestoreReply::Histories {
            histories: histories.map_err(|error| AdminError::Internal(error.to_string()))?,
            awaits_skip: Fork::awaits_skip(&*self.directory).await?,
        })
    }

    /// Answers an encoded query for accounts or [`ACCESS_KINDS`], without password hashes.
    pub(super) async fn read_access(&self, query: &[u8]) -> Result<Vec<u8>, AdminError> {
        let is_allowed = |query: &MetaQuery| match query {
            MetaQuery::Accounts { .. } => true,
            MetaQuery::Policies { selection: PolicySelection::Kind(kind), .. } => {
                ACCESS_KINDS.contains(kind)
            }
            _ => false,
        };
        let Some(query) = MetaQuery::decode(query).ok().filter(is_allowed) else {
            return Err(AdminError::Invalid("expected a query for accounts or grants".to_owned()));
        };
        let mut answer = self.directory.query(query).await?;
        if let MetaAnswer::Accounts(accounts) = &mut answer {
            let passwords = accounts.iter_mut().flat_map(|account| &mut account.credentials);
            passwords.for_each(|password| password.verifier.clear());
        }
        Ok(answer.encode())
    }

    /// Queues the message of an encoded [`QueueCommand::Enqueue`], on hold. Its key is never
    /// confirmed, so the shard refuses a repetition even after the message has been sent.
    pub(super) async fn restore_queued(&self, octets: Bytes) -> Result<PolicyState, AdminError> {
        let prepared = spawn_blocking(move || prepare(&octets)).await;
        let (mut mail, key) =
            prepared.map_err(|error| AdminError::Internal(error.to_string()))??;
        // Without a known fork, the other history's mail may be from before it.
        if let Some(sender) = mail.envelope.account.filter(|_| mail.envelope.custody.is_scheduled)
            && self.host.has_canceled(sender, &mail.envelope.log_id).await?
        {
            return Ok(PolicyState::Unchanged);
        }
        let queued = self.queued_recipients(&mail).await?;
        let kind = HoldKind::Ordinary(HoldReason::Restore);
        let hold = JobHold::new(kind, "", HoldOwner::Site, Timestamp::now());
        for job in &mut mail.jobs {
            let is_same = |one: &QueuedRecipient, other: &QueuedRecipient| {
                one.address == other.address && one.target == other.target
            };
            job.recipients.retain(|to| !queued.iter().any(|other| is_same(to, other)));
            job.hold.get_or_insert_with(|| hold.clone());
        }
        mail.jobs.retain(|job| !job.recipients.is_empty());
        if mail.jobs.is_empty() {
            return Ok(PolicyState::Unchanged);
        }
        Ok(match self.queue.enqueue(mail, Some(key), None).await?.message {
            Some(_) => PolicyState::Restored,
            None => PolicyState::Unchanged,
        })
    }

    /// Deletes recipients of a queued message. Returns [`PolicyState::Changed`] if it had any of them.
    pub(super) async fn dequeue(
        &self,
        shard: ShardId,
        message: u64,
        received: Timestamp,
        recipients: Vec<Address>,
    ) -> Result<PolicyState, AdminError> {
        let queued = self.queue.queued_message(shard, QueuedMessageId(message)).await?;
        let jobs = queued.into_iter().flat_map(|of| of.jobs).filter(|job| job.received == received);
        let select = |job| JobSelection { job, recipients: Some(recipients.clone()) };
        let jobs = Vec::from_iter(jobs.map(|job| job.id).map(select));
        let outcomes = match jobs.is_empty() {
            true => Vec::new(),
            false => self.queue.edit_jobs(shard, jobs, JobEdit::Delete).await?,
        };
        let is_changed = outcomes.iter().any(|of| matches!(of, JobEditOutcome::Changed(_)));
        Ok(if is_changed { PolicyState::Changed } else { PolicyState::Missing })
    }

    /// Lists the recipients for which the queue still has this message.
    async fn queued_recipients(
        &self,
        mail: &OutgoingMessage,
    ) -> Result<Vec<QueuedRecipient>, AdminError> {
        let mut recipients = Vec::new();
        for (shard, id) in self.queue.find_by_log_id(&mail.envelope.log_id).await? {
            if let Some(queued) = self.queue.queued_message(shard, id).await?
                && queued.hash == mail.message.hash()
            {
                recipients.extend(queued.jobs.into_iter().flat_map(|job| job.recipients));
            }
        }
        Ok(recipients)
    }
}

/// Decodes a message, and checks its body.
fn prepare(octets: &[u8]) -> Result<(OutgoingMessage, DeduplicationKey), AdminError> {
    let invalid = || AdminError::Invalid("invalid message for the queue".to_owned());
    let Ok(ShardCommand::Queue(QueueCommand::Enqueue(command))) = ShardCommand::decode(octets)
    else {
        return Err(invalid());
    };
    let key = command.key.ok_or_else(invalid)?;
    let NewQueuedMessage { envelope, body, jobs } = command.message;
    let message = Arc::new(PreparedMessage::from_stored(body)?);
    Ok((OutgoingMessage { envelope, message, jobs }, key))
}
