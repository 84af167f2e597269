//! The first domain and account, added to the running server unless they exist.

use mailrook_admin_api::{
    AdminClient, AdminClientError, AdminReply, AdminRequest, DkimKeyKind, DnsRecord,
    FIRST_PASSWORD, Finding, Secret,
};
use mailrook_admin_cli::CliError;
use mailrook_types::{Address, Domain};

/// Result of adding a domain or account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddOutcome {
    New,
    Before,
}

/// Returns the first local domain, and whether it has an account.
pub async fn first_domain(client: &AdminClient) -> Result<Option<(Domain, bool)>, CliError> {
    let AdminReply::Domains { domains } = client
        .call(&AdminRequest::DomainList {
            after: None,
            limit: None,
        })
        .await?
    else {
        return Err(misfit());
    };
    let Some(first) = domains.into_iter().next() else {
        return Ok(None);
    };
    let accounts = AdminRequest::AccountList {
        domain: None,
        after: None,
        prefix: None,
        limit: None,
    };
    match client.call(&accounts).await? {
        AdminReply::Accounts { accounts } => {
            let of_account = accounts
                .into_iter()
                .next()
                .map(|account| account.user.domain);
            let has_account = of_account.is_some();
            Ok(Some((of_account.unwrap_or(first.domain), has_account)))
        }
        _ => Err(misfit()),
    }
}

/// Adds a domain without DKIM keys. Generating them takes a second and is done later, because
/// mail may arrive at once, and is rejected permanently until the account exists.
pub async fn add_domain(client: &AdminClient, domain: &Domain) -> Result<AddOutcome, CliError> {
    let domain = domain.clone();
    let keys = AdminRequest::DkimList {
        domain: domain.clone(),
    };
    let request = match client.call(&keys).await {
        Ok(_) => return Ok(AddOutcome::Before),
        Err(AdminClientError::Refused(_)) => AdminRequest::DomainAdd {
            domain,
            without_keys: true,
        },
        Err(error) => return Err(error.into()),
    };
    client.call(&request).await?;
    Ok(AddOutcome::New)
}

/// True if a domain has DKIM keys.
pub async fn has_keys(client: &AdminClient, domain: &Domain) -> Result<bool, CliError> {
    let domain = domain.clone();
    match client.call(&AdminRequest::DkimList { domain }).await? {
        AdminReply::DkimKeys { dkim_keys } => Ok(!dkim_keys.is_empty()),
        _ => Err(misfit()),
    }
}

/// Generates the DKIM keys of a domain.
pub async fn add_keys(client: &AdminClient, domain: &Domain) -> Result<(), CliError> {
    let request = AdminRequest::DkimCreate {
        domain: domain.clone(),
        algorithms: vec![DkimKeyKind::Rsa, DkimKeyKind::Ed25519],
        selector: None,
    };
    client.call(&request).await?;
    Ok(())
}

/// True if the account has a password; `None` if there is no such account.
pub async fn has_account(
    client: &AdminClient,
    address: &Address,
) -> Result<Option<bool>, CliError> {
    let address = address.clone();
    match client.call(&AdminRequest::AccountShow { address }).await {
        Ok(AdminReply::Account { account, .. }) => Ok(Some(account.passwords > 0)),
        Ok(_) => Err(misfit()),
        Err(AdminClientError::Refused(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Adds an account. An existing one keeps its password, if it has one.
pub async fn add_account(
    client: &AdminClient,
    address: &Address,
    password: &Secret,
) -> Result<AddOutcome, CliError> {
    let (address_too, password) = (address.clone(), password.clone());
    let request = match has_account(client, address).await? {
        Some(true) => return Ok(AddOutcome::Before),
        Some(false) => AdminRequest::PasswordSet {
            address: address_too,
            name: FIRST_PASSWORD.to_owned(),
            password,
        },
        None => AdminRequest::AccountAdd {
            address: address_too,
            password: Some(password),
            quota_bytes: None,
            quota_messages: None,
        },
    };
    client.call(&request).await?;
    Ok(AddOutcome::New)
}

/// DNS records that a domain should publish.
pub async fn records(client: &AdminClient, domain: &Domain) -> Result<Vec<DnsRecord>, CliError> {
    let domain = domain.clone();
    match client.call(&AdminRequest::DomainDns { domain }).await? {
        AdminReply::Records { records } => Ok(records),
        _ => Err(misfit()),
    }
}

/// Findings of `mailrook doctor` for this machine and a domain.
pub async fn findings(client: &AdminClient, domain: &Domain) -> Result<Vec<Finding>, CliError> {
    let mut all = Vec::new();
    for domain in [None, Some(domain.clone())] {
        let request = AdminRequest::Doctor {
            domain,
            try_out: None,
        };
        match client.call(&request).await? {
            AdminReply::Findings { findings } => all.extend(findings),
            _ => return Err(misfit()),
        }
    }
    all.sort_by_key(|finding| finding.severity);
    Ok(all)
}

fn misfit() -> CliError {
    let text = "unexpected response from the server; is it running a different version?";
    CliError::Refused(text.to_owned())
}
