//! Domains that `mailrook apply` is adding. Their unknown recipients may be about to exist, and are
//! deferred instead of rejected (RFC 5321 §4.2.1).

use std::{collections::BTreeMap, time::Duration};

use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    shared_state::{Codec, Setting},
};
use mailrook_types::{Domain, Timestamp};

use super::store_unreachable;

/// Lifetime of the marks of an abandoned run: as long as senders retry (RFC 5321 §4.5.4.1).
const MARK_LIFETIME: Duration = Duration::from_secs(5 * 24 * 60 * 60);

/// Expiry time of each domain's mark.
type Marks = BTreeMap<Domain, Timestamp>;

const MARKS: Setting<'static, Marks> = Setting::new("unfinished-domains", Codec::VERSIONED);

/// Returns the domains that are marked as unfinished.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn unfinished_domains(
    directory: &dyn AccountDirectory,
) -> Result<Vec<Domain>, StoreError> {
    Ok(unexpired(MARKS.get(directory).await?).into_keys().collect())
}

/// Marks domains as unfinished, or removes their marks.
///
/// # Errors
/// Fails if the directory is unavailable, or the marks exceed the size of a setting.
pub async fn mark_domains(
    directory: &dyn AccountDirectory,
    domains: &[Domain],
    is_unfinished: bool,
) -> Result<(), StoreError> {
    let expiry = Timestamp::now().saturating_add(MARK_LIFETIME);
    let edit = |stored: Option<Marks>| {
        let mut marks = unexpired(stored);
        for domain in domains {
            match is_unfinished {
                true => marks.insert(domain.clone(), expiry),
                false => marks.remove(domain),
            };
        }
        Ok::<_, StoreError>((!marks.is_empty()).then_some(marks))
    };
    MARKS.update(directory, edit).await.map(drop)
}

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

fn unexpired(stored: Option<Marks>) -> Marks {
    let (mut marks, now) = (stored.unwrap_or_default(), Timestamp::now());
    marks.retain(|_, expiry| *expiry > now);
    marks
}

#[cfg(test)]
mod tests {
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

        let expired = Marks::from([(next.clone(), Timestamp(1))]);
        MARKS.put(&store, Some(&expired)).await.unwrap();
        assert!(!is_deferred(&store, next).await);
    }
}
