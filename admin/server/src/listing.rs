//! Page sizes, and the search of accounts and aliases by the start of their address.
//!
//! The directory sorts addresses by domain, then by lowercase local part, so the matches in each
//! domain are adjacent. A search seeks from one such range to the next: its cost depends on the
//! number of domains and matches, not on the number of addresses.

use mailrook_store_api::{
    AccountDirectory, DirectoryCalls,
    meta::{AccountRecord, AliasRecord, meta_query},
};
use mailrook_types::{Address, Domain};

use super::request_handler::AdminError;

/// Records per query of a search. A small domain takes one query, and a seek wastes little.
const SEARCH_BATCH: u32 = 32;

/// Length of the part of a prefix that is used to seek. It leaves room for one more character in a
/// local part of 64 octets.
const SEEK_BYTES_MAX: usize = 60;

/// Applies a request's `limit` to the maximum size of a page.
pub(crate) fn page_size(limit: Option<u32>, max: u32) -> Result<u32, AdminError> {
    match limit {
        // An empty page would mean the end of the list.
        Some(0) => Err(AdminError::Invalid("limit must be at least 1".to_owned())),
        _ => Ok(limit.map_or(max, |limit| limit.min(max))),
    }
}

/// Parameters that select a page of accounts or aliases.
#[derive(Clone, Default)]
pub(crate) struct AddressRange {
    pub(crate) domain: Option<Domain>,
    pub(crate) after: Option<Address>,
    pub(crate) prefix: Option<String>,
    pub(crate) limit: Option<u32>,
}

impl AddressRange {
    /// Reads at most `max` accounts.
    pub(crate) async fn accounts(
        &self,
        directory: &dyn AccountDirectory,
        max: u32,
    ) -> Result<Vec<AccountRecord>, AdminError> {
        let fetch = |after, limit| async move {
            let domain = self.domain.clone();
            let call = meta_query::accounts(domain, after, limit);
            Ok(directory.read(call).await?)
        };
        self.read(max, fetch, |record| &record.address).await
    }

    /// Reads at most `max` aliases.
    pub(crate) async fn aliases(
        &self,
        directory: &dyn AccountDirectory,
        max: u32,
    ) -> Result<Vec<AliasRecord>, AdminError> {
        let fetch = |after, limit| async move {
            let domain = self.domain.clone();
            let call = meta_query::aliases(domain, after, limit);
            Ok(directory.read(call).await?)
        };
        self.read(max, fetch, |record| &record.address).await
    }

    async fn read<T, F: Future<Output = Result<Vec<T>, AdminError>>>(
        &self,
        max: u32,
        fetch: impl Fn(Option<Address>, u32) -> F,
        address: fn(&T) -> &Address,
    ) -> Result<Vec<T>, AdminError> {
        let (limit, mut after) = (page_size(self.limit, max)?, self.after.clone());
        let prefix = self.prefix.as_deref().unwrap_or_default();
        let prefix = stored_form(prefix);
        if prefix.is_empty() {
            return fetch(after, limit).await;
        }
        let mut found = Vec::new();
        while found.len() < limit as usize {
            let mut batch = fetch(after, SEARCH_BATCH).await?;
            let Some(last) = batch.last().map(address) else {
                break;
            };
            after = Some(seek(last, &prefix).unwrap_or_else(|| last.clone()));
            batch.retain(|record| starts_with(address(record), &prefix));
            found.append(&mut batch);
        }
        found.truncate(limit as usize);
        Ok(found)
    }
}

/// Converts a prefix to lower case, and an internationalised domain in it to A-labels.
pub(crate) fn stored_form(prefix: &str) -> String {
    let prefix = prefix.trim().to_lowercase();
    if let Some((local, domain)) = prefix.rsplit_once('@')
        && !domain.is_ascii()
        && let Ok(domain) = Domain::parse(domain)
    {
        return format!("{local}@{domain}");
    }
    prefix
}

fn starts_with(address: &Address, prefix: &str) -> bool {
    let local = address.local.to_lowercase();
    format!("{}@{}", local.as_str(), address.domain).starts_with(prefix)
}

/// Returns a cursor beyond `last` that skips no match; `None` if the next address may match.
fn seek(last: &Address, prefix: &str) -> Option<Address> {
    let local = last.local.to_lowercase();
    let local = local.as_str();
    let wanted = prefix.split_once('@').map_or(prefix, |(local, _)| local);
    let stem = if local.starts_with(prefix) {
        return None;
    } else if local < wanted {
        predecessor(wanted)?
    } else {
        String::new()
    };
    let stem = stem.replace('\\', "\\\\").replace('"', "\\\"");
    let cursor = Address::parse(&format!("\"{stem}{}\"@{}", char::MAX, last.domain)).ok()?;
    (cursor.local.to_lowercase().as_str() > local).then_some(cursor)
}

/// Replaces the last character with the closest preceding character that is not uppercase.
fn predecessor(text: &str) -> Option<String> {
    let mut text = text[..text.floor_char_boundary(SEEK_BYTES_MAX)].to_owned();
    let last = text.pop()?;
    text.push((' '..last).rfind(|c| !c.is_control() && c.to_lowercase().eq([*c]))?);
    Some(text)
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::ready};

    use super::*;

    #[tokio::test]
    async fn a_search_finds_what_a_scan_finds_in_few_queries() {
        let key = |of: &Address| (of.domain.to_string(), of.local.as_str().to_lowercase());
        let names = ["Ann", "ann.a", "anm", "u7", "zoë", "āda", "_x"].map(str::to_owned);
        let names = (0..2000).map(|n| format!("u{n:04}")).chain(names);
        let mut all: Vec<Address> = names
            .flat_map(|name| ["a.test", "b.test"].map(|domain| format!("{name}@{domain}")))
            .map(|text| Address::parse(&text).unwrap())
            .collect();
        all.sort_by_cached_key(key);
        for (prefix, matches) in [
            (" ANN", 4),
            ("ann.", 2),
            ("ann@b", 1),
            ("u150", 20),
            ("u1500", 2),
            ("u1", 50),
            ("u@", 0),
            ("zoë", 2),
            ("Ā", 2),
            ("v#", 0),
            ("@", 0),
            (&"z".repeat(300), 0),
        ] {
            let queries = Cell::new(0);
            let fetch = |after: Option<Address>, limit| {
                queries.set(queries.get() + 1);
                let start = all.partition_point(|of| Some(key(of)) <= after.as_ref().map(key));
                ready(Ok(Vec::from_iter(all[start..].iter().take(limit as usize).cloned())))
            };
            let range = AddressRange { prefix: Some(prefix.to_owned()), ..AddressRange::default() };
            let found = range.read(50, fetch, |address| address).await.unwrap();
            assert_eq!(found.len(), matches, "{prefix}: {found:?}");
            assert!(queries.get() <= 5, "{prefix}: {queries:?}");
        }
    }

    #[test]
    fn a_unicode_domain_is_searched_by_its_a_labels() {
        assert_eq!(stored_form(" Zed@Bücher.test"), "zed@xn--bcher-kva.test");
        assert_eq!(stored_form("zoë@example."), "zoë@example.");
    }
}
