//! Relay control: only authenticated users, and mail to a local forwarding address, may reach
//! remote recipients.
//!
//! Everything else is rejected regardless of address syntax, so the server is never an open relay.
//! LMTP is for a local MTA, which has its own queue and does not authenticate.

use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, meta::meta_query};
use mailrook_types::{Address, Domain};

use super::store_unreachable;
use crate::outgoing::OutgoingQueue;

/// Text of the refusal for a client that may not relay.
pub(crate) const RELAYING_DENIED: &str = "relaying denied";

/// Checks a recipient in a domain that is not local.
pub(crate) fn check_relay(
    outgoing: Option<&OutgoingQueue>,
    authenticated: bool,
    domain: &Domain,
) -> Result<(), SmtpReply> {
    if !authenticated {
        return Err(relay_refusal(RELAYING_DENIED.to_owned()));
    }
    let text =
        || format!("outbound mail is disabled on this server, and {domain} is not a local domain");
    outgoing.map(drop).ok_or_else(|| relay_refusal(text()))
}

/// Defers mail if the server has no domains, which means that it is not configured yet or its
/// storage is missing. A permanent rejection would tell senders that the recipient does not exist.
pub(crate) async fn check_domains(directory: &dyn AccountDirectory) -> Result<(), SmtpReply> {
    match directory.read(meta_query::domains(None, 1)).await {
        Ok(domains) if domains.is_empty() => {
            let text = "this server has no domains yet, try again later";
            Err(SmtpReply::new(ReplyCode::LocalError451, EnhancedCode::SYSTEM, text))
        }
        Ok(_) => Ok(()),
        Err(error) => Err(store_unreachable(&error)),
    }
}

/// Checks that mail for a local forwarding address can be forwarded. Delivering only to its local
/// targets and silently dropping the rest would lose mail.
pub(crate) fn check_forward(outgoing: Option<&OutgoingQueue>) -> Result<(), SmtpReply> {
    let text =
        "this address forwards to a remote recipient, but outbound mail is disabled on this server";
    outgoing.map(drop).ok_or_else(|| relay_refusal(text.to_owned()))
}

/// Defers mail for a postmaster without a recipient, on a server that has no queue in which it could
/// wait. That is the only local address among an alias's `remote` targets.
pub(crate) async fn check_postmasters(
    directory: &dyn AccountDirectory,
    remote: &[Address],
) -> Result<(), SmtpReply> {
    for to in remote.iter().filter(|to| to.local.as_str() == "postmaster") {
        if directory.has_domain(&to.domain).await.map_err(|error| store_unreachable(&error))? {
            let text = format!("{to} has no recipient yet, try again later");
            return Err(SmtpReply::new(ReplyCode::LocalError451, EnhancedCode::SYSTEM, text));
        }
    }
    Ok(())
}

fn relay_refusal(text: String) -> SmtpReply {
    SmtpReply::new(ReplyCode::MailboxUnavailable550, EnhancedCode::NOT_AUTHORISED, text)
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::meta::MetaCommand;
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    /// The server's disk may be missing, and senders must not be told that the recipients do not exist.
    #[tokio::test]
    async fn a_server_without_domains_refuses_nobody_for_good() {
        let store = MemoryCluster::new();
        let reply = check_domains(&store).await.unwrap_err();
        assert_eq!(reply.code, ReplyCode::LocalError451);
        let domain = Domain::parse("example.test").unwrap();
        let added = store.command(MetaCommand::AddDomain(domain)).await;
        added.unwrap();
        assert!(check_domains(&store).await.is_ok());
    }
}
