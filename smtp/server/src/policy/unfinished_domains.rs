//! Defers the unknown recipients of domains that `mailrook apply` or a migration is adding.

use mailrook_sender::unfinished_domains;
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::AccountDirectory;
use mailrook_types::Domain;

use super::store_unreachable;

/// Defers a recipient that would be rejected, if its domain is unfinished.
pub(super) async fn check(
    directory: &dyn AccountDirectory,
    domain: &Domain,
) -> Result<(), SmtpReply> {
    match unfinished_domains(directory).await {
        Ok(domains) if domains.contains(domain) => Err(SmtpReply::new(
            ReplyCode::LocalError451,
            EnhancedCode::SYSTEM,
            "this domain is still being set up, try again later",
        )),
        Ok(_) => Ok(()),
        Err(error) => Err(store_unreachable(&error)),
    }
}

#[cfg(test)]
mod tests {
    use mailrook_sender::mark_domains;
    use mailrook_smtp_proto::ForwardPath;
    use mailrook_store_api::meta::MetaCommand;
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::Address;

    use super::*;
    use crate::policy::recipient::{RecipientLookup, resolve_recipient};

    async fn is_deferred(store: &MemoryCluster, domain: &Domain) -> bool {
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
        let path = ForwardPath::Address(Address::parse(&format!("ann@{domain}")).unwrap());
        resolve_recipient(lookup, path).await.unwrap_err().code == ReplyCode::LocalError451
    }

    #[tokio::test]
    async fn unknown_recipients_are_deferred_only_while_their_domain_is_unfinished() {
        let store = MemoryCluster::new();
        let domains = ["added.test", "next.test"].map(|name| Domain::parse(name).unwrap());
        let [added, next] = &domains;
        mark_domains(&store, &domains, true).await.unwrap();
        let add = MetaCommand::AddDomain(added.clone());
        store.command(add).await.unwrap();
        assert!(is_deferred(&store, added).await);

        mark_domains(&store, &domains[..1], false).await.unwrap();
        assert!(!is_deferred(&store, added).await);
        assert!(is_deferred(&store, next).await);
    }
}
