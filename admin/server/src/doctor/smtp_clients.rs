//! Checks the domains and accounts that `[[smtp_client]]` names against the directory.

use mailrook_admin_api::{Finding, Severity};
use mailrook_auth::{AccountBindings, BoundSetting};
use mailrook_config::{SigningDomain, SmtpClientConfig};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::AddressPattern;

pub(super) async fn examine(
    directory: &dyn AccountDirectory,
    entries: &[SmtpClientConfig],
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for entry in entries {
        // Other checks report an unreachable directory.
        let Ok(unknown) = unknown_names(directory, entry).await else {
            break;
        };
        for (text, advice) in unknown {
            let name = entry.name();
            let found = format!("The SMTP client {name} has {text}.");
            let finding = Finding::new(Severity::Warning, "smtp-clients", &name, found);
            findings.push(finding.with_advice(advice));
        }
    }
    findings
}

/// Describes each name that does not mean what it says, with advice.
async fn unknown_names(
    directory: &dyn AccountDirectory,
    entry: &SmtpClientConfig,
) -> Result<Vec<(String, String)>, StoreError> {
    let add = || "Add it, or correct the `[[smtp_client]]` entry.".to_owned();
    let bindings = AccountBindings::read(BoundSetting::SmtpLogins, directory).await?;
    let mut unknown = Vec::new();
    for signer in entry.signing_domains.clone().unwrap_or_default() {
        let domain = signer.domain();
        let is_exact = signer == SigningDomain::of(&AddressPattern::Domain(domain.clone()));
        if is_exact && !directory.has_domain(domain).await? {
            unknown.push((
                format!("{domain} in `signing_domains`, which is not a local domain"),
                add(),
            ));
        }
    }
    for login in &entry.logins {
        let exists = match login.named() {
            Some(AddressPattern::Address(address)) if bindings.contains(address) => {
                let state = match bindings.account(address, directory).await? {
                    Some(bound) if bound.address.to_lowercase() == address.to_lowercase() => {
                        continue;
                    }
                    Some(bound) => format!("is now {}", bound.address),
                    None => "was removed".to_owned(),
                };
                let advice = format!(
                    "Correct the entry, or pass its rights to a new owner of the address with \
                     `mailrook admin master {address}`."
                );
                unknown.push((format!("{login} in `logins`, whose account {state}"), advice));
                continue;
            }
            Some(pattern @ AddressPattern::Address(address)) => {
                let account = directory.account_by_address(address).await?;
                account.is_some_and(|account| pattern.matches(&account.address))
            }
            Some(AddressPattern::Domain(domain)) => directory.has_domain(domain).await?,
            Some(AddressPattern::Subdomains(_)) | None => true,
        };
        if !exists {
            unknown.push((
                format!("{login} in `logins`, which matches no account's primary address"),
                add(),
            ));
        }
    }
    Ok(unknown)
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::meta::MetaCommand;
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::{AccountId, Address, Domain};

    use super::*;

    #[tokio::test]
    async fn unknown_signing_domains_and_logins_are_named() {
        let store = MemoryCluster::new();
        let add = MetaCommand::AddDomain(Domain::parse("a.test").unwrap());
        AccountDirectory::command(&store, add).await.unwrap();
        let table = "[[smtp_client]]\npreset = 'application'\nlogins = ['no@a.test', '@a.test']\n\
                     signing_domains = ['A.test', 'typo.test', '*.b.test']";
        let found = examine(&store, &SmtpClientConfig::parse_all(table).unwrap()).await;
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].found.contains("typo.test in `signing_domains`"));
        assert!(found[1].found.contains("no@a.test in `logins`"));

        let (entry, removed) = (Address::parse("no@a.test").unwrap(), AccountId(7));
        let bindings = AccountBindings::read(BoundSetting::SmtpLogins, &store).await.unwrap();
        bindings.replace(&entry, Some(removed), &store).await.unwrap();
        let found = examine(&store, &SmtpClientConfig::parse_all(table).unwrap()).await;
        assert!(found[1].found.contains("whose account was removed"), "{found:?}");
    }
}
