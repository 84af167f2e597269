//! Defers the recipients that an outstanding recovery or restore may bring back.

use mailrook_recovery_state::{recipient_deferral, unknown_recipient_deferral};
use mailrook_smtp_proto::{EnhancedCode, ForwardPath, ReplyCode, SmtpReply};
use mailrook_store_api::{AccountDirectory, StoreError};

use super::store_unreachable;

/// Checks a recipient before it is resolved, so that no catch-all gets its mail.
pub(super) async fn check(
    directory: &dyn AccountDirectory,
    path: &ForwardPath,
) -> Result<(), SmtpReply> {
    let address = match path {
        ForwardPath::Address(address) => Some(address),
        ForwardPath::Postmaster | ForwardPath::Local(_) => None,
    };
    defer(recipient_deferral(directory, address).await)
}

/// Checks a recipient that would be rejected as unknown.
pub(super) async fn check_unknown(directory: &dyn AccountDirectory) -> Result<(), SmtpReply> {
    defer(unknown_recipient_deferral(directory).await)
}

fn defer(reason: Result<Option<&str>, StoreError>) -> Result<(), SmtpReply> {
    let Some(reason) = reason.map_err(|error| store_unreachable(&error))? else {
        return Ok(());
    };
    let text = format!("{reason}, try again later");
    Err(SmtpReply::new(ReplyCode::LocalError451, EnhancedCode::SYSTEM, text))
}

#[cfg(test)]
mod tests {
    use mailrook_recovery_state::{AbandonedHistory, Fork, RepositoryCheck, SiteState};
    use mailrook_store_api::meta::{MetaCommand, NewAccount};
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::{Address, Domain, ShardId};

    use super::*;
    use crate::policy::recipient::{RecipientLookup, resolve_recipient};

    /// Replies to an account, an unknown user and an unknown domain; `None` if accepted.
    async fn replies(store: &MemoryCluster) -> Vec<Option<ReplyCode>> {
        let lookup = RecipientLookup {
            directory: store,
            hostname: &Domain::parse("mx.test").unwrap(),
            outgoing: None,
            authenticated: false,
            is_site_client: false,
            is_local_program: false,
            local_mail_to: None,
            is_report: false,
        };
        let mut replies = Vec::new();
        for address in ["ann@a.test", "bob@a.test", "bob@b.test"] {
            let path = ForwardPath::Address(Address::parse(address).unwrap());
            replies.push(resolve_recipient(lookup, path).await.err().map(|reply| reply.code));
        }
        replies
    }

    #[tokio::test]
    async fn no_recipient_is_rejected_before_a_recovery() {
        let (store, address) = (MemoryCluster::new(), Address::parse("ann@a.test").unwrap());
        store.command(MetaCommand::AddDomain(address.domain.clone())).await.unwrap();
        let new = NewAccount {
            address,
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        store.command(MetaCommand::AddAccount(new)).await.unwrap();
        let (rejected, deferred) =
            (Some(ReplyCode::MailboxUnavailable550), Some(ReplyCode::LocalError451));
        assert_eq!(replies(&store).await, [None, rejected, rejected]);

        let history = AbandonedHistory { end_ms: 1, forks: [(ShardId::META, Vec::new())].into() };
        Fork::Backup(history).record(&store).await.unwrap();
        assert_eq!(replies(&store).await, [None, deferred, deferred]);

        Fork::forget_backup(&store, None).await.unwrap();
        let check = Some(("/backup".to_owned(), RepositoryCheck::AwaitsRecovery));
        SiteState::update(&store, |state| state.check.clone_from(&check)).await.unwrap();
        assert_eq!(replies(&store).await, [deferred; 3]);
    }
}
