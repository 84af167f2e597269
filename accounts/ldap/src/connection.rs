//! One LDAP connection, for binds and searches. A search returns a complete result or fails.
//!
//! A connection whose request failed or was cancelled must be dropped, which closes it.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures::FutureExt;
use ldap3::{
    Ldap, LdapConnAsync, LdapError, LdapResult, Scope, SearchOptions,
    asn1::parse_tag,
    controls::{PagedResults, RawControl},
};
use mailrook_config::{LdapPreset, TimeSpan};
use tokio::task::JoinHandle;

use crate::{
    entry::{Entry, printable},
    reply::{self, Failure, FailureKind},
};

/// Entries per page: OpenLDAP's default size limit, and half of Active Directory's.
const PAGE_ENTRIES: i32 = 500;

/// Maximum number of entries per search.
const SEARCH_ENTRIES_MAX: usize = 1_000_000;

/// Maximum total size of a search result.
const SEARCH_BYTES_MAX: usize = 1 << 30;

/// Maximum number of pages of a search, or ranges of an attribute. Servers may send short pages.
const PAGES_MAX: usize = 20_000;

/// Maximum number of entries returned by a search that is expected to match only one.
const LOOKUP_ENTRIES_MAX: usize = 100;

/// Control for paged results (RFC 2696).
const PAGED_RESULTS_OID: &str = "1.2.840.113556.1.4.319";

/// Attribute selector that selects none (RFC 4511 §4.5.1.8).
pub(crate) const NO_ATTRIBUTES: &str = "1.1";

/// Parameters of a search.
pub(crate) struct Search<'a> {
    pub base: &'a str,
    pub scope: Scope,
    pub filter: String,
    pub attributes: &'a [String],
}

impl<'a> Search<'a> {
    /// Search for the entry with this DN.
    pub fn entry(dn: &'a str, attributes: &'a [String]) -> Search<'a> {
        Search { base: dn, scope: Scope::Base, filter: "(objectClass=*)".to_owned(), attributes }
    }
}

/// Open connection.
pub(crate) struct Connection {
    ldap: Ldap,
    driver: JoinHandle<Result<(), LdapError>>,
    preset: LdapPreset,
}

/// Remaining limits on the number and total size of the entries that a search may return.
struct Budget {
    entries: usize,
    bytes: usize,
}

impl Budget {
    /// Returns the result limits of a search for all users or all groups.
    fn for_listing() -> Budget {
        Budget { entries: SEARCH_ENTRIES_MAX, bytes: SEARCH_BYTES_MAX }
    }

    fn spend(&mut self, entry: &Entry) -> Result<(), Failure> {
        let entries = self.entries.checked_sub(1);
        let left = entries.zip(self.bytes.checked_sub(entry.size_bytes()));
        (self.entries, self.bytes) = left.ok_or_else(too_large)?;
        Ok(())
    }
}

impl Connection {
    pub fn new(driver: LdapConnAsync, ldap: Ldap, preset: LdapPreset) -> Connection {
        Connection { ldap, driver: tokio::spawn(driver.drive()), preset }
    }

    /// False once the server has closed the connection.
    pub fn is_open(&self) -> bool {
        !self.driver.is_finished()
    }

    /// Sends a simple bind. The password must not be empty (RFC 4513 §5.1.2).
    pub async fn bind(&mut self, dn: &str, password: &str) -> Result<LdapResult, Failure> {
        if dn.is_empty() || password.is_empty() {
            let text = "a bind needs a DN and a password";
            return Err(Failure::new(FailureKind::Request, text));
        }
        if self.preset != LdapPreset::ActiveDirectory {
            self.ldap.with_controls(RawControl {
                ctype: reply::PASSWORD_POLICY_OID.to_owned(),
                crit: false,
                val: None,
            });
        }
        // The library panics on a malformed result.
        let bind = AssertUnwindSafe(self.ldap.simple_bind(dn, password)).catch_unwind();
        bind.await.map_err(|_| malformed())?.map_err(disconnected)
    }

    /// Runs a search that is expected to match a single entry.
    pub async fn lookup(&mut self, search: &Search<'_>) -> Result<Vec<Entry>, Failure> {
        let mut budget = Budget { entries: LOOKUP_ENTRIES_MAX, bytes: SEARCH_BYTES_MAX };
        Ok(self.request(search, &mut budget).await?.0)
    }

    /// True if any entry matches. The server stops at the first, and sends no attributes.
    pub async fn has_match(&mut self, search: &Search<'_>) -> Result<bool, Failure> {
        (self.ldap).with_search_options(SearchOptions::new().sizelimit(1));
        let stream = (self.ldap).streaming_search::<String, Vec<String>>(
            search.base,
            search.scope,
            &search.filter,
            vec![NO_ATTRIBUTES.to_owned()],
        );
        let mut stream = stream.await.map_err(disconnected)?;
        let mut has_match = false;
        while let Some(item) = stream.next().await.map_err(disconnected)? {
            has_match |= !item.is_ref() && !item.is_intermediate();
        }
        let result = stream.finish().await;
        // With several matches, the result is `sizeLimitExceeded`.
        if !has_match {
            reply::check_search(&result, search.base, self.preset)?;
        }
        Ok(has_match)
    }

    /// Runs a search in pages, and passes each entry to `accept` with all its values. `timeout`
    /// applies to each request. After an error, the entries passed so far must be discarded.
    pub async fn list(
        &mut self,
        search: &Search<'_>,
        timeout: Duration,
        mut accept: impl FnMut(Entry) + Send,
    ) -> Result<(), Failure> {
        // The library's paging adapter is not used, so that every page's result code is checked.
        let mut budget = Budget::for_listing();
        let mut cookie = Vec::new();
        for page in 0..PAGES_MAX {
            let size = PAGE_ENTRIES;
            self.ldap.with_controls(PagedResults { size, cookie });
            let (entries, result) = within(timeout, self.request(search, &mut budget)).await?;
            for mut entry in entries {
                self.read_ranges(&mut entry, timeout, &mut budget).await?;
                accept(entry);
            }
            let mut controls = result.ctrls.iter().map(|control| &control.1);
            cookie = match controls.find(|control| control.ctype == PAGED_RESULTS_OID) {
                Some(control) => page_cookie(control).ok_or_else(malformed)?,
                // RFC 2696 §3: a server may ignore the control, and return everything at once.
                None if page == 0 => return Ok(()),
                None => return Err(Failure::server("the server stopped paging before the end")),
            };
            if cookie.is_empty() {
                return Ok(());
            }
        }
        Err(too_large())
    }

    /// Fetches the remaining values by range retrieval: Active Directory sends only 1,500 values of
    /// an attribute at a time, as `member;range=0-1499`.
    async fn read_ranges(
        &mut self,
        entry: &mut Entry,
        timeout: Duration,
        budget: &mut Budget,
    ) -> Result<(), Failure> {
        // Each range is appended, and so is examined in its turn.
        for index in 0..PAGES_MAX {
            let Some(attribute) = entry.attributes.get(index) else {
                return Ok(());
            };
            let Some(end) = attribute.partial_range_end() else {
                continue;
            };
            let next = u64::from(end.parse::<u32>().map_err(|_| malformed())?) + 1;
            let name = attribute.name().to_owned();
            let wanted = [format!("{name};range={next}-*")];
            let search = Search::entry(&entry.dn, &wanted);
            let (found, _) = within(timeout, self.request(&search, budget)).await?;
            let mut attributes = found.into_iter().flat_map(|found| found.attributes);
            let range =
                attributes.find(|it| it.is_range() && it.name().eq_ignore_ascii_case(&name));
            let Some(range) = range else {
                let dn = printable(&entry.dn);
                let text = format!("{dn} changed while it was read; try again");
                return Err(Failure::new(FailureKind::Request, text));
            };
            entry.attributes.push(range);
        }
        Err(too_large())
    }

    /// Sends one search request, and succeeds only if the server reports success at its end.
    async fn request(
        &mut self,
        search: &Search<'_>,
        budget: &mut Budget,
    ) -> Result<(Vec<Entry>, LdapResult), Failure> {
        let attributes = search.attributes.to_vec();
        let stream = (self.ldap).streaming_search::<String, Vec<String>>(
            search.base,
            search.scope,
            &search.filter,
            attributes,
        );
        let mut stream = stream.await.map_err(disconnected)?;
        let mut entries = Vec::new();
        while let Some(item) = stream.next().await.map_err(disconnected)? {
            // Continuation references (RFC 4511 §4.5.3) name other partitions, such as the DNS
            // zones that Active Directory keeps below every domain.
            if item.is_ref() || item.is_intermediate() {
                continue;
            }
            let entry = Entry::decode(item.0).ok_or_else(malformed)?;
            budget.spend(&entry)?;
            entries.push(entry);
        }
        let result = stream.finish().await;
        reply::check_search(&result, search.base, self.preset)?;
        Ok((entries, result))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Fails if `request` takes longer than `timeout`.
pub(crate) async fn within<T>(
    timeout: Duration,
    request: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let answer = tokio::time::timeout(timeout, request).await;
    answer.unwrap_or_else(|_| {
        Err(Failure::server(format!(
            "timeout: no answer within {}; check the server and the firewall, or raise ldap.timeout",
            TimeSpan(timeout)
        )))
    })
}

fn page_cookie(control: &RawControl) -> Option<Vec<u8>> {
    let (_, value) = parse_tag(control.val.as_deref()?).ok()?;
    let cookie = value.expect_constructed()?.into_iter().nth(1)?;
    cookie.expect_primitive()
}

fn disconnected(error: LdapError) -> Failure {
    match error {
        LdapError::FilterParsing => Failure::new(FailureKind::Request, "the filter is invalid"),
        // The other errors only say which of the library's channels was closed.
        _ => Failure::new(
            FailureKind::Disconnected,
            "the connection ended before the answer was complete",
        ),
    }
}

fn malformed() -> Failure {
    Failure::new(FailureKind::Request, "the server sent a malformed response")
}

fn too_large() -> Failure {
    let text = "the search returns too much data; narrow ldap.base_dn or the filters";
    Failure::new(FailureKind::Request, text)
}
