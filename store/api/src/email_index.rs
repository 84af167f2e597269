//! On-demand indexing of an account's emails that were stored before feature level 12.

use mailrook_mailbox::{AccountOperation, AccountOperationReply, ShardAnswer, ShardQuery};
use mailrook_types::{AccountId, MessageId};

use crate::{
    Mailstore, OperationTracker, ParsedMessageDetail, StoreError, thread_keys::derive_thread_keys,
    unexpected_reply,
};

impl dyn Mailstore {
    /// Indexes all emails of an account by ID. This takes a few seconds per hundred thousand
    /// messages, once; progress is kept if the caller is cancelled. Concurrent calls are safe.
    ///
    /// # Errors
    /// The store cannot be reached, or is below feature level
    /// [`LEVEL_EMAILS`](mailrook_mailbox::LEVEL_EMAILS).
    pub async fn index_emails(&self, account: AccountId) -> Result<(), StoreError> {
        let mut sequence = self.open_operation_sequence().await?;
        while !self.index_some_emails(&mut sequence, account).await? {}
        Ok(())
    }

    /// Performs one step of [`index_emails`](#method.index_emails). Returns true if indexing is
    /// complete.
    ///
    /// # Errors
    /// Same as `index_emails`.
    pub async fn index_some_emails(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
    ) -> Result<bool, StoreError> {
        let query = ShardQuery::UnindexedEmails { account };
        let emails = match self.query(account, query).await? {
            ShardAnswer::UnindexedEmails {
                is_complete: false,
                emails,
            } => emails,
            ShardAnswer::UnindexedEmails { .. } | ShardAnswer::NoSuchAccount => return Ok(true),
            other => return Err(unexpected_reply(&other)),
        };
        let emails = emails.into_iter().map(with_thread_keys).collect();
        let operation = AccountOperation::IndexEmails(emails);
        let outcome = self.execute_operation(sequence, account, operation);
        match outcome.await? {
            Ok(AccountOperationReply::EmailsIndexed { is_complete }) => Ok(is_complete),
            Ok(other) => Err(unexpected_reply(&other)),
            Err(refusal) => {
                let text = format!("cannot index the emails of {account}: {refusal}");
                Err(StoreError::Unavailable(text))
            }
        }
    }
}

/// Derives the thread keys of a stored message. A message whose parsed details cannot be read forms
/// its own thread.
fn with_thread_keys((message, detail): (MessageId, Vec<u8>)) -> (MessageId, Vec<u64>) {
    let Ok(detail) = ParsedMessageDetail::decode(&detail) else {
        return (message, Vec::new());
    };
    let references = detail.references.unwrap_or_default();
    (message, derive_thread_keys(&detail.envelope, &references))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mailrook_mailbox::{EmailRecord, LEVEL_EMAILS, MailboxRef};
    use mailrook_meta::{MetaCommand, MetaReply, NewAccount};
    use mailrook_types::{Address, Domain, Flags, MailboxName, ThreadId, Timestamp};

    use super::*;
    use crate::{AccountDirectory, AppendRequest, PreparedMessage, memory::MemoryCluster};

    async fn account(cluster: &MemoryCluster) -> AccountId {
        let domain = Domain::parse("example.test").unwrap();
        let new = NewAccount {
            address: Address::parse("alice@example.test").unwrap(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        let directory: &dyn AccountDirectory = cluster;
        directory
            .command(MetaCommand::AddDomain(domain))
            .await
            .unwrap();
        match directory.command(MetaCommand::AddAccount(new)).await {
            Ok(MetaReply::Account(record)) => record.id,
            other => panic!("{other:?}"),
        }
    }

    async fn append(store: &dyn Mailstore, account: AccountId, header: &str) {
        let raw = format!("{header}\r\n\r\ntext\r\n");
        let message = Arc::new(PreparedMessage::new(raw.as_bytes()).unwrap());
        let append = AppendRequest {
            mailbox: MailboxRef::Name(MailboxName::inbox()),
            messages: vec![(message, Flags::default(), Timestamp(1))],
        };
        let mut sequence = store.open_operation_sequence().await.unwrap();
        let appended = store.append(&mut sequence, account, append).await;
        appended.unwrap().unwrap();
    }

    const QUESTION: &str = "Message-ID: <a@x>\r\nSubject: Lunch?";
    const ANSWER: &str = "Message-ID: <b@x>\r\nIn-Reply-To: <a@x>\r\nSubject: Re: Lunch?";
    const OTHER: &str = "Message-ID: <c@x>\r\nIn-Reply-To: <a@x>\r\nSubject: Dinner?";

    #[tokio::test]
    async fn old_mail_is_in_the_same_threads_as_new_mail() {
        for old in 0..=3 {
            let cluster = MemoryCluster::new();
            let store: &dyn Mailstore = &cluster;
            let account = account(&cluster).await;
            cluster.set_level(LEVEL_EMAILS - 1);
            for (number, header) in [QUESTION, ANSWER, OTHER].iter().enumerate() {
                if number == old {
                    cluster.set_level(LEVEL_EMAILS);
                }
                append(store, account, header).await;
            }
            cluster.set_level(LEVEL_EMAILS);
            let ids = vec![MessageId(2), MessageId(9), MessageId(1), MessageId(3)];
            let emails = store.emails(account, ids, true).await.unwrap().unwrap();
            let thread = |email: &EmailRecord| (email.message.0, email.thread.0);
            let threads: Vec<_> = emails.iter().map(thread).collect();
            assert_eq!(threads, [(2, 1), (1, 1), (3, 3)], "{old} are old");
            let lunch = store.threads(account, vec![ThreadId(1)]).await.unwrap();
            let expected = (ThreadId(1), vec![MessageId(1), MessageId(2)]);
            assert_eq!(lunch, Some(vec![expected]));
        }
    }
}
