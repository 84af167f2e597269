//! Access to the cluster's directory of accounts, addresses and domains.

use mailrook_meta::{
    AccountRecord, BackendRecord, DomainRecord, LoginAccount, LoginTarget, MetaAnswer, MetaCommand,
    MetaQuery, MetaReply, RecipientResolution, meta_list, meta_query,
};
use mailrook_types::{AccountId, Address, Domain, LocalPart, RecipientDelimiters};

use crate::{DirectoryCalls, StoreFuture};

/// Directory of accounts, addresses and domains, kept by the meta group.
pub trait AccountDirectory: Send + Sync + 'static {
    /// Executes a command. It is committed when this returns.
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply>;

    /// Runs a directory query. The result reflects every command that completed before the call.
    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer>;

    /// Checks that the directory is reachable. Every cluster node calls this once a second, which
    /// also renews the node's lease for local reads.
    fn ping(&self) -> StoreFuture<'_, ()> {
        let answer = self.query(MetaQuery::ClusterSettings);
        Box::pin(async move { answer.await.map(drop) })
    }

    /// Returns a revision number that changes whenever an account may have moved to or from an
    /// external back end. Sends no request; returns `None` if the revision is unknown.
    fn homes_revision(&self) -> Option<u64> {
        None
    }

    /// Reads a cluster-wide setting; `None` if it is not set.
    fn setting<'a>(&'a self, name: &str) -> StoreFuture<'a, Option<Vec<u8>>> {
        Box::pin(self.read(meta_query::setting(name.to_owned())))
    }

    /// Reads a setting that is stored as text; `None` also if it is not UTF-8.
    fn text_setting<'a>(&'a self, name: &str) -> StoreFuture<'a, Option<String>> {
        let value = self.setting(name);
        Box::pin(async move { Ok(value.await?.and_then(|value| String::from_utf8(value).ok())) })
    }

    /// Reads the characters that start a subaddress.
    fn recipient_delimiters(&self) -> StoreFuture<'_, RecipientDelimiters> {
        let stored = self.setting(RecipientDelimiters::SETTING);
        Box::pin(async move { Ok(RecipientDelimiters::from_stored(stored.await?.as_deref())) })
    }

    /// Looks up an account by ID; `None` if it was removed.
    fn account_by_id(&self, id: AccountId) -> StoreFuture<'_, Option<Box<AccountRecord>>> {
        Box::pin(self.read(meta_query::account_by_id(id)))
    }

    /// Finds the accounts that receive mail for `address`.
    fn resolve<'a>(&'a self, address: &Address) -> StoreFuture<'a, RecipientResolution> {
        Box::pin(self.read(meta_query::resolve(address.clone())))
    }

    /// True if the cluster accepts mail for `domain`.
    fn has_domain<'a>(&'a self, domain: &Domain) -> StoreFuture<'a, bool> {
        // Every local domain has a postmaster address.
        let postmaster = Address {
            local: LocalPart::parse("postmaster").expect("postmaster is a valid local part"),
            domain: domain.clone(),
        };
        let resolution = self.resolve(&postmaster);
        Box::pin(async move { Ok(resolution.await? != RecipientResolution::NotLocal) })
    }

    /// Looks up a local domain.
    fn domain_record<'a>(&'a self, domain: &Domain) -> StoreFuture<'a, Option<DomainRecord>> {
        Box::pin(self.read(meta_query::domain(domain.clone())))
    }

    /// Replaces an alias domain with its primary domain; returns any other domain unchanged.
    fn canonical_domain<'a>(&'a self, domain: &Domain) -> StoreFuture<'a, Domain> {
        let (record, domain) = (self.domain_record(domain), domain.clone());
        Box::pin(async move {
            let primary = record.await?.and_then(|record| record.alias_of);
            Ok(primary.unwrap_or(domain))
        })
    }

    /// Maps an address in an alias domain to the domain under which its account or alias is stored;
    /// returns any other address unchanged.
    fn canonical_address<'a>(&'a self, address: &Address) -> StoreFuture<'a, Address> {
        Box::pin(self.read(meta_query::canonical_address(address.clone())))
    }

    /// Lists the aliases through which mail for `address` is expanded, outermost first, spelled as
    /// in their records.
    fn traversed_aliases<'a>(&'a self, address: &Address) -> StoreFuture<'a, Vec<Address>> {
        Box::pin(self.read(meta_query::traversed_aliases(address.clone())))
    }

    /// Finds the account that logs in as `name`, whether its mail is on this cluster or on an
    /// external back end.
    fn login_account<'a>(&'a self, name: &str) -> StoreFuture<'a, Option<Box<LoginAccount>>> {
        let target = self.login_target(name);
        Box::pin(async move {
            Ok(match target.await? {
                LoginTarget::Account(account) => Some(account),
                LoginTarget::Backend { .. } | LoginTarget::Unknown => None,
            })
        })
    }

    /// Finds the account that logs in as `name` or, if there is none, the external back end of the
    /// name's domain.
    fn login_target<'a>(&'a self, name: &str) -> StoreFuture<'a, LoginTarget> {
        Box::pin(self.read(meta_query::login(name.to_owned())))
    }

    /// Looks up an external back end by name.
    fn backend<'a>(&'a self, name: &str) -> StoreFuture<'a, Option<Box<BackendRecord>>> {
        Box::pin(self.read(meta_query::backend(name.to_owned())))
    }

    /// Lists all external back ends, sorted by name.
    fn backends(&self) -> StoreFuture<'_, Vec<BackendRecord>> {
        Box::pin(self.list(meta_list::backends()).all())
    }

    /// Finds the account that owns `address`.
    fn account_by_address<'a>(
        &'a self,
        address: &Address,
    ) -> StoreFuture<'a, Option<Box<AccountRecord>>> {
        Box::pin(self.read(meta_query::account(address.clone())))
    }
}
