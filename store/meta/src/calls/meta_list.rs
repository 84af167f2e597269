//! Complete lists of the directory's records, read page by page.
//!
//! A list is not a snapshot: each page reflects the directory at the time of its query. A record
//! that exists throughout is returned exactly once.

use mailrook_types::{Domain, UnexpectedReply};

use crate::{
    AccountMove, AccountRecord, AliasRecord, BackendRecord, DomainRecord, LIST_MAX, MetaAnswer,
    MetaQuery, MetaQueryCall, NodeRecord, PendingAccountRemoval, PolicyRecord, PolicySelection,
    meta_query,
};

/// Position in a list of records. Only an empty page ends the list, because a page of long records
/// may be shorter than its limit.
#[must_use = "a listing does nothing until a client reads it"]
pub struct Listing<T> {
    page_after: Box<PageAfter<T>>,
    next: MetaQueryCall<Vec<T>>,
}

type PageAfter<T> = dyn Fn(Option<&T>) -> MetaQueryCall<Vec<T>> + Send + Sync;

impl<T> Listing<T> {
    /// Creates a listing from a function that returns the call for the page after a record, or for
    /// the first page.
    pub fn new(
        page_after: impl Fn(Option<&T>) -> MetaQueryCall<Vec<T>> + Send + Sync + 'static,
    ) -> Listing<T> {
        Listing { next: page_after(None), page_after: Box::new(page_after) }
    }

    /// Returns the query for the next page.
    pub fn query(&self) -> MetaQuery {
        self.next.request.clone()
    }

    /// Takes the answer to [`Listing::query`], and returns its records; `None` at the end.
    pub fn advance(&mut self, answer: MetaAnswer) -> Result<Option<Vec<T>>, UnexpectedReply> {
        let page = self.next.decoder.decode(answer)?;
        let Some(last) = page.last() else {
            return Ok(None);
        };
        self.next = (self.page_after)(Some(last));
        Ok(Some(page))
    }

    /// Reads all records from a local copy of the directory, which `answer` queries.
    pub fn read_all<E: From<UnexpectedReply>>(
        mut self,
        mut answer: impl FnMut(&MetaQuery) -> Result<MetaAnswer, E>,
    ) -> Result<Vec<T>, E> {
        let mut all = Vec::new();
        while let Some(page) = self.advance(answer(&self.next.request)?)? {
            all.extend(page);
        }
        Ok(all)
    }
}

/// Lists the domains by name.
pub fn domains() -> Listing<DomainRecord> {
    Listing::new(|last: Option<&DomainRecord>| {
        meta_query::domains(last.map(|last| last.domain.clone()), LIST_MAX)
    })
}

/// Lists the accounts of one domain or of all, by domain and local part.
pub fn accounts(domain: Option<Domain>) -> Listing<AccountRecord> {
    Listing::new(move |last: Option<&AccountRecord>| {
        let after = last.map(|last| last.address.clone());
        meta_query::accounts(domain.clone(), after, LIST_MAX)
    })
}

/// Lists the aliases of one domain or of all, by domain and local part.
pub fn aliases(domain: Option<Domain>) -> Listing<AliasRecord> {
    Listing::new(move |last: Option<&AliasRecord>| {
        let after = last.map(|last| last.address.clone());
        meta_query::aliases(domain.clone(), after, LIST_MAX)
    })
}

/// Lists the removed accounts that still have mail on their shards, by ID.
pub fn removals() -> Listing<PendingAccountRemoval> {
    Listing::new(|last: Option<&PendingAccountRemoval>| {
        meta_query::removals(last.map(|last| last.account), LIST_MAX)
    })
}

/// Lists the nodes by ID, including removed ones.
pub fn nodes() -> Listing<NodeRecord> {
    Listing::new(|last: Option<&NodeRecord>| meta_query::nodes(last.map(|last| last.id), LIST_MAX))
}

/// Lists the account moves by ID; with `pending`, only the unfinished ones.
pub fn account_moves(pending: bool) -> Listing<AccountMove> {
    Listing::new(move |last: Option<&AccountMove>| {
        meta_query::account_moves(pending, last.map_or(0, |last| last.id), LIST_MAX)
    })
}

/// Lists the back ends by name.
pub fn backends() -> Listing<BackendRecord> {
    Listing::new(|last: Option<&BackendRecord>| {
        meta_query::backends(last.map(|last| last.backend.name.clone()))
    })
}

/// Lists policy records by key.
pub fn policies(selection: PolicySelection) -> Listing<PolicyRecord> {
    Listing::new(move |last: Option<&PolicyRecord>| {
        meta_query::policies(selection.clone(), last.map(|last| last.key.clone()))
    })
}
