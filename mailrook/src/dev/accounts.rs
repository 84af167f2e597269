//! Accounts of a throwaway server. Their passwords are stored beside the data, so that they survive
//! a restart or crash.

use std::{collections::BTreeSet, fs, io, path::Path};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{AdminCall, AdminClient, AdminReply, AdminRequest, Pages, Secret};
use mailrook_admin_cli::generate_password;
use mailrook_net::privileges::write_secret;
use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::server::Server;

/// Number of accounts added concurrently. Each password hash occupies a core, while the Raft log
/// batches the other accounts' writes.
const AT_ONCE: usize = 16;

/// Login name and password of a test account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// Login name, such as `user1@example.test`.
    pub user: String,
    /// Plaintext password.
    pub password: String,
}

/// Ways to send admin requests.
pub enum RequestSender<'a> {
    /// Requests are handled by the server in this process.
    Server(&'a Server),
    /// Requests are sent to a server in another process.
    Client(AdminClient),
}

impl RequestSender<'_> {
    /// Sends one call, and decodes its reply.
    pub async fn send<T>(&self, call: AdminCall<T>) -> Result<T, String> {
        let reply = self.ask(call.request).await?;
        call.decoder.decode(reply).map_err(|error| error.to_string())
    }

    async fn ask(&self, request: AdminRequest) -> Result<AdminReply, String> {
        match self {
            RequestSender::Server(server) => {
                let reply = server.admin().handle(request).await;
                reply.map_err(|error| error.to_string())
            }
            RequestSender::Client(client) => {
                let reply = client.call(&request).await;
                reply.map_err(|error| error.to_string())
            }
        }
    }
}

/// Creates the domain and its first `count` accounts, skipping those that exist.
pub async fn make(
    asker: &RequestSender<'_>,
    folder: &Path,
    domain: &str,
    count: u32,
) -> Result<Vec<Account>, String> {
    let accounts = known_or_new(&folder.join("accounts.json"), domain, count)?;
    let domain = Domain::parse(domain).map_err(|error| error.to_string())?;
    let without_keys = false;
    asker.send(AdminRequest::domain_add(domain, without_keys)).await?;
    let known = known(asker).await?;
    let mut adding = accounts
        .iter()
        .filter(|account| !known.contains(&account.user))
        .map(|account| add(asker, account));
    // The first account is the postmaster, which must be the same in every run.
    if let Some(first) = adding.next() {
        first.await?;
    }
    stream::iter(adding).buffer_unordered(AT_ONCE).try_collect::<Vec<()>>().await?;
    Ok(accounts)
}

/// Reads the passwords, or writes new ones before any account is created, so that a crash cannot
/// leave an account with an unknown password.
fn known_or_new(path: &Path, domain: &str, count: u32) -> Result<Vec<Account>, String> {
    let at_fault = |error: io::Error| format!("{}: {error}", path.display());
    let mut accounts: Vec<Account> = match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| at_fault(error.into()))?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(at_fault(error)),
    };
    let count = count as usize;
    if accounts.len() < count {
        for n in accounts.len() + 1..=count {
            accounts.push(Account {
                user: format!("user{n}@{domain}"),
                password: generate_password()?,
            });
        }
        let text = serde_json::to_vec_pretty(&accounts).map_err(|error| error.to_string())?;
        write_secret(path, &text, None).map_err(at_fault)?;
    }
    accounts.truncate(count);
    Ok(accounts)
}

/// Names of the existing accounts.
async fn known(asker: &RequestSender<'_>) -> Result<BTreeSet<String>, String> {
    let mut known = BTreeSet::new();
    let mut pages = Pages::new(AdminRequest::account_list(None, None, None, None));
    while let Some(request) = pages.request() {
        let reply = asker.ask(request.clone()).await?;
        let accounts = pages.accept(reply).map_err(|error| error.to_string())?;
        known.extend(accounts.iter().map(|account| account.user.to_string()));
    }
    Ok(known)
}

async fn add(asker: &RequestSender<'_>, account: &Account) -> Result<(), String> {
    let failed = |error: String| format!("{}: {error}", account.user);
    let address = Address::parse(&account.user).map_err(|error| failed(error.to_string()))?;
    let password = Secret::new(account.password.clone());
    let call = AdminRequest::account_add(address, Some(password), None, None);
    asker.send(call).await.map(drop).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_stay_the_same() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("accounts.json");
        let two = known_or_new(&path, "example.test", 2).unwrap();
        let three = known_or_new(&path, "example.test", 3).unwrap();
        assert_eq!(three[..2], two[..]);
        assert_eq!(three[2].user, "user3@example.test");
        assert_eq!(known_or_new(&path, "example.test", 1).unwrap(), two[..1]);
        assert_eq!(known_or_new(&path, "example.test", 3).unwrap(), three);
    }
}
