//! The first domain and account, added to the running server unless they exist.

use mailrook_admin_api::{
    AdminCall, AdminClient, AdminClientError, AdminRequest, DkimKeyKind, DnsRecord, FIRST_PASSWORD,
    Finding, Secret,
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
    let domains = client.send(AdminRequest::domain_list(None, None)).await?;
    let Some(first) = domains.into_iter().next() else {
        return Ok(None);
    };
    let list = AdminRequest::account_list(None, None, None, None);
    Ok(Some(match client.send(list).await?.into_iter().next() {
        Some(account) => (account.user.domain, true),
        None => (first.domain, false),
    }))
}

/// Adds a domain without DKIM keys. Generating them takes a second and is done later, because
/// mail may arrive at once, and is rejected permanently until the account exists.
pub async fn add_domain(client: &AdminClient, domain: &Domain) -> Result<AddOutcome, CliError> {
    let keys = AdminRequest::dkim_list(domain.clone());
    if look_up(client, keys).await?.is_some() {
        return Ok(AddOutcome::Before);
    }
    let without_keys = true;
    client.send(AdminRequest::domain_add(domain.clone(), without_keys)).await?;
    Ok(AddOutcome::New)
}

/// True if a domain has DKIM keys.
pub async fn has_keys(client: &AdminClient, domain: &Domain) -> Result<bool, CliError> {
    let keys = client.send(AdminRequest::dkim_list(domain.clone())).await?;
    Ok(!keys.is_empty())
}

/// Generates the DKIM keys of a domain.
pub async fn add_keys(client: &AdminClient, domain: &Domain) -> Result<(), CliError> {
    let algorithms = vec![DkimKeyKind::Rsa, DkimKeyKind::Ed25519];
    let create = AdminRequest::dkim_create(domain.clone(), algorithms, None);
    client.send(create).await?;
    Ok(())
}

/// True if the account has a password; `None` if there is no such account.
pub async fn has_account(
    client: &AdminClient,
    address: &Address,
) -> Result<Option<bool>, CliError> {
    let shown = look_up(client, AdminRequest::account_show(address.clone())).await?;
    Ok(shown.map(|(account, ..)| account.passwords > 0))
}

/// Adds an account. An existing one keeps its password, if it has one.
pub async fn add_account(
    client: &AdminClient,
    address: &Address,
    password: &Secret,
) -> Result<AddOutcome, CliError> {
    let has_password = has_account(client, address).await?;
    let (address, password) = (address.clone(), password.clone());
    let call = match has_password {
        Some(true) => return Ok(AddOutcome::Before),
        Some(false) => AdminRequest::password_set(address, FIRST_PASSWORD.to_owned(), password),
        None => AdminRequest::account_add(address, Some(password), None, None),
    };
    client.send(call).await?;
    Ok(AddOutcome::New)
}

/// DNS records that a domain should publish.
pub async fn records(client: &AdminClient, domain: &Domain) -> Result<Vec<DnsRecord>, CliError> {
    let call = AdminRequest::domain_dns(domain.clone());
    Ok(client.send(call).await?)
}

/// Findings of `mailrook doctor` for this machine and a domain.
pub async fn findings(client: &AdminClient, domain: &Domain) -> Result<Vec<Finding>, CliError> {
    let mut all = Vec::new();
    for domain in [None, Some(domain.clone())] {
        all.extend(client.send(AdminRequest::doctor(domain, None)).await?);
    }
    all.sort_by_key(|finding| finding.severity);
    Ok(all)
}

/// Sends a query; `None` if the server refuses it, as it does for an unknown domain or account.
async fn look_up<T>(
    client: &AdminClient,
    call: AdminCall<T>,
) -> Result<Option<T>, AdminClientError> {
    // `send` would report a reply of the wrong kind as a refusal too.
    match client.call(&call.request).await {
        Ok(reply) => Ok(Some(call.decoder.decode(reply)?)),
        Err(AdminClientError::Refused(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
