//! Access to the cluster's directory of accounts, addresses and domains.

use mailrook_meta::{
    AccountRecord, LoginAccount, MetaAnswer, MetaCommand, MetaQuery, MetaReply, RecipientResolution,
};
use mailrook_types::{Address, Domain, LocalPart};

use crate::{StoreFuture, unexpected_reply};

/// Directory of accounts, addresses and domains, kept by the meta group.
pub trait AccountDirectory: Send + Sync + 'static {
    /// Executes a command. It is committed when this returns.
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply>;

    /// Answers a query. The answer reflects every command that has returned before the call.
    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer>;

    /// Checks that the directory answers. Every node of a cluster calls this once a second, which
    /// also renews its lease for local reads.
    fn ping(&self) -> StoreFuture<'_, ()> {
        let answer = self.query(MetaQuery::ClusterSettings);
        Box::pin(async move { answer.await.map(drop) })
    }

    /// Finds the accounts that receive mail for `address`.
    fn resolve<'a>(&'a self, address: &Address) -> StoreFuture<'a, RecipientResolution> {
        let answer = self.query(MetaQuery::Resolve(address.clone()));
        Box::pin(async move {
            match answer.await? {
                MetaAnswer::Resolution(resolution) => Ok(resolution),
                other => Err(unexpected_reply(&other)),
            }
        })
    }

    /// True if the cluster takes mail for `domain`.
    fn has_domain<'a>(&'a self, domain: &Domain) -> StoreFuture<'a, bool> {
        // Every domain of ours has this address.
        let postmaster = Address {
            local: LocalPart::parse("postmaster").expect("a plain word is a local part"),
            domain: domain.clone(),
        };
        let resolution = self.resolve(&postmaster);
        Box::pin(async move { Ok(resolution.await? != RecipientResolution::NotLocal) })
    }

    /// Finds the account that logs in as `name`.
    fn login_account<'a>(&'a self, name: &str) -> StoreFuture<'a, Option<Box<LoginAccount>>> {
        let answer = self.query(MetaQuery::Login(name.to_owned()));
        Box::pin(async move {
            match answer.await? {
                MetaAnswer::Login(account) => Ok(account),
                other => Err(unexpected_reply(&other)),
            }
        })
    }

    /// Finds the account that owns `address`.
    fn account_by_address<'a>(
        &'a self,
        address: &Address,
    ) -> StoreFuture<'a, Option<Box<AccountRecord>>> {
        let answer = self.query(MetaQuery::Account(address.clone()));
        Box::pin(async move {
            match answer.await? {
                MetaAnswer::Account(account) => Ok(account),
                other => Err(unexpected_reply(&other)),
            }
        })
    }
}
