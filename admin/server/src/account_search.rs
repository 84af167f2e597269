//! Search within the display names and addresses of accounts.
//!
//! No index serves such a search, so it scans the accounts in the directory's order. One request
//! scans a bounded number, and returns the address at which the next one continues. A role that is
//! limited to domains scans only those, so neither a cursor nor the cost reveals other accounts.

use mailrook_admin_api::{AdminReply, AdminRequest};
use mailrook_directory::display_name::{DISPLAY_NAME_BYTES_MAX, DisplayName, fold};
use mailrook_limits::quota::QuotaDefaults;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{AccountRecord, LIST_MAX, meta_query},
};
use mailrook_types::{Address, Domain};

use crate::{
    listing::{page_size, stored_form},
    quota::PAGE_ACCOUNTS,
    request_handler::{AdminError, AdminResult, RequestHandler, no_handler},
};

/// Number of accounts after which a request stops scanning: about 20 MB of records.
const SCANNED_MAX: usize = 20_000;

/// Accounts that a query counts as at least, which bounds the queries for many small domains.
const QUERY_COST_MIN: usize = 100;

/// Words that must all occur in the name or the address.
struct SearchText(Vec<Word>);

struct Word {
    folded: String,
    /// The folded word with its domain in A-labels, as addresses are stored.
    in_address: String,
}

/// Part of the directory that one request scans.
struct Scan {
    /// Domains in ascending order; a single `None` stands for all.
    domains: Vec<Option<Domain>>,
    after: Option<Address>,
    matches_max: usize,
    scanned_max: usize,
}

impl RequestHandler {
    /// Handles `account-search`. `scope` has the caller's domains in ascending order, or is `None`
    /// for the whole site.
    pub(crate) async fn search_accounts(
        &self,
        scope: Option<Vec<Domain>>,
        request: AdminRequest,
    ) -> AdminResult {
        let AdminRequest::AccountSearch { text, domain, after, limit } = request else {
            return Err(no_handler(&request));
        };
        let text = SearchText::parse(&text)?;
        let is_wanted = |of: &Domain| domain.as_ref().is_none_or(|only| only == of);
        let scan = Scan {
            domains: match scope {
                Some(scope) => scope.into_iter().filter(is_wanted).map(Some).collect(),
                None => vec![domain.clone()],
            },
            after,
            matches_max: page_size(limit, PAGE_ACCOUNTS)? as usize,
            scanned_max: SCANNED_MAX,
        };
        let directory = &*self.directory;
        let names = self.display_names.get(directory).await?;
        let is_match = |of: &AccountRecord| text.matches(&of.address, names.of(of.id));
        let (records, next) = scan.run(directory, &is_match).await?;
        let domains = records.iter().map(|of| of.address.domain.clone()).collect();
        let defaults = QuotaDefaults::read(directory, domains).await?;
        Ok(AdminReply::AccountsFound {
            found_accounts: self.with_usage(&records, &defaults, false).await?,
            next,
        })
    }
}

impl SearchText {
    fn parse(text: &str) -> Result<SearchText, AdminError> {
        if text.len() > DISPLAY_NAME_BYTES_MAX {
            let why = format!("a search text has at most {DISPLAY_NAME_BYTES_MAX} bytes");
            return Err(AdminError::Invalid(why));
        }
        // Mail clients copy a person as `"Stone, Bob" <bob@example.org>`.
        let words = text.split(|c: char| c.is_whitespace() || matches!(c, ',' | '"' | '<' | '>'));
        let words = words.filter(|word| !word.is_empty()).map(|word| Word {
            folded: search_form(word),
            in_address: search_form(&stored_form(word)),
        });
        Ok(SearchText(words.collect()))
    }

    fn matches(&self, address: &Address, name: Option<&DisplayName>) -> bool {
        let address = search_form(&address.to_string());
        let name = search_form(name.map_or("", DisplayName::as_str));
        let occurs =
            |word: &Word| address.contains(&word.in_address) || name.contains(&word.folded);
        self.0.iter().all(occurs)
    }
}

/// Extends [`fold`] to the letters that Unicode does not decompose, and to the apostrophes that
/// word processors and phones substitute.
fn search_form(text: &str) -> String {
    let folded = fold(text);
    if folded.is_ascii() {
        return folded;
    }
    let mut plain = String::with_capacity(folded.len());
    for character in folded.chars() {
        match character {
            'ø' => plain.push('o'),
            'ł' => plain.push('l'),
            'đ' | 'ð' => plain.push('d'),
            'ħ' => plain.push('h'),
            'ı' => plain.push('i'),
            'æ' => plain.push_str("ae"),
            'œ' => plain.push_str("oe"),
            'þ' => plain.push_str("th"),
            '\u{2018}' | '\u{2019}' | '\u{2bb}' | '\u{2bc}' => plain.push('\''),
            other => plain.push(other),
        }
    }
    plain
}

impl Scan {
    /// Returns the matches, and the cursor unless the scan has reached the end.
    async fn run(
        self,
        directory: &dyn AccountDirectory,
        is_match: &(dyn Fn(&AccountRecord) -> bool + Sync),
    ) -> Result<(Vec<AccountRecord>, Option<Address>), StoreError> {
        let (mut found, mut scanned) = (Vec::<AccountRecord>::new(), 0);
        for domain in self.domains {
            let mut after = match (&self.after, &domain) {
                (Some(after), Some(domain)) if *domain < after.domain => continue,
                (Some(after), Some(domain)) if *domain > after.domain => None,
                (after, _) => after.clone(),
            };
            loop {
                let query = meta_query::accounts(domain.clone(), after, LIST_MAX);
                let page = directory.read(query).await?;
                scanned += page.len().max(QUERY_COST_MIN);
                let Some(last) = page.last() else { break };
                after = Some(last.address.clone());
                found.extend(page.into_iter().filter(is_match));
                if found.len() > self.matches_max {
                    found.truncate(self.matches_max);
                    let next = found.last().map(|last| last.address.clone());
                    return Ok((found, next));
                }
                if scanned >= self.scanned_max {
                    return Ok((found, after));
                }
            }
        }
        Ok((found, None))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use mailrook_store_api::{
        StoreFuture,
        meta::{MetaAnswer, MetaCommand, MetaQuery, MetaReply, NewAccount},
    };
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    /// Accounts in each of the domains of [`LargeDirectory`].
    const PER_DOMAIN: usize = 25_000;

    /// Directory of `u00000` to `u24999` in `a.test` and in `c.test`, which counts its queries.
    struct LargeDirectory {
        template: AccountRecord,
        queries: AtomicUsize,
    }

    fn address(text: &str) -> Address {
        Address::parse(text).unwrap()
    }

    impl LargeDirectory {
        async fn new() -> LargeDirectory {
            let (cluster, user) = (MemoryCluster::new(), address("u@a.test"));
            let account = NewAccount {
                address: user.clone(),
                credential: None,
                quota_storage_bytes: None,
                quota_messages: None,
            };
            let domain = MetaCommand::AddDomain(user.domain.clone());
            for command in [domain, MetaCommand::AddAccount(account)] {
                AccountDirectory::command(&cluster, command).await.unwrap();
            }
            LargeDirectory {
                template: *cluster.account_by_address(&user).await.unwrap().unwrap(),
                queries: AtomicUsize::new(0),
            }
        }

        /// Follows the cursors, and returns the matches of each request.
        async fn pages(&self, domains: &[Option<&str>], text: &str) -> Vec<Vec<String>> {
            let text = SearchText::parse(text).unwrap();
            let is_match = |of: &AccountRecord| text.matches(&of.address, None);
            let parse = |name: &Option<&str>| name.map(|name| Domain::parse(name).unwrap());
            let (mut pages, mut after) = (Vec::new(), None);
            loop {
                let scan = Scan {
                    domains: domains.iter().map(parse).collect(),
                    after,
                    matches_max: 2,
                    scanned_max: SCANNED_MAX,
                };
                let (found, next) = scan.run(self, &is_match).await.unwrap();
                let queries = self.queries.swap(0, Ordering::Relaxed);
                assert!(queries <= 23, "{queries} queries");
                pages.push(found.iter().map(|of| of.address.to_string()).collect());
                if next.is_none() {
                    return pages;
                }
                after = next;
            }
        }
    }

    impl AccountDirectory for LargeDirectory {
        fn command(&self, _: MetaCommand) -> StoreFuture<'_, MetaReply> {
            unreachable!("a search changes nothing")
        }

        fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
            let MetaQuery::Accounts { domain, after, limit } = query else {
                unreachable!("a scan lists accounts");
            };
            self.queries.fetch_add(1, Ordering::Relaxed);
            let start = |name: &str| if name == "a.test" { 0 } else { PER_DOMAIN };
            let range = match domain.as_ref().map(Domain::as_str) {
                Some("b.test") => 0..0,
                Some(name) => start(name)..start(name) + PER_DOMAIN,
                None => 0..2 * PER_DOMAIN,
            };
            let first = after.map_or(range.start, |after| {
                let number: usize = after.local.as_str()[1..].parse().unwrap();
                start(after.domain.as_str()) + number + 1
            });
            let page = (first..range.end).take(limit as usize).map(|at| {
                let (number, domain) = (at % PER_DOMAIN, ["a", "c"][at / PER_DOMAIN]);
                AccountRecord {
                    address: address(&format!("u{number:05}@{domain}.test")),
                    ..self.template.clone()
                }
            });
            let answer = MetaAnswer::Accounts(page.collect());
            Box::pin(async { Ok(answer) })
        }
    }

    #[tokio::test]
    async fn scan_of_50_000_accounts_is_bounded_and_returns_each_match_once() {
        let directory = LargeDirectory::new().await;
        let expected =
            [vec!["u09999@a.test", "u19999@a.test"], vec!["u09999@c.test"], vec!["u19999@c.test"]];
        assert_eq!(directory.pages(&[None], "9999@").await, expected);
        let scope = [Some("a.test"), Some("b.test"), Some("c.test")];
        assert_eq!(directory.pages(&scope, "9999@").await, expected);
        let pages = directory.pages(&scope[1..], "u24999").await;
        assert_eq!(pages, [vec![], vec!["u24999@c.test"]]);
    }

    #[test]
    fn plain_letters_match_stroked_letters_and_apostrophes() {
        for (text, name) in [
            ("soren orsted", "Søren Ørsted"),
            ("lukasiewicz zolc", "Łukasiewicz Żółć"),
            ("dang", "Đặng"),
            ("o'brien", "O’Brien"),
            ("O’Brien Søren", "Soren O'Brien"),
        ] {
            let (words, name) = (SearchText::parse(text).unwrap(), DisplayName::sanitize(name));
            assert!(words.matches(&address("u@a.test"), name.as_ref()), "{text}");
        }
    }

    #[test]
    fn words_match_within_the_name_or_the_address() {
        let user = address("Bob.Stone@bücher.test");
        let name = DisplayName::sanitize("Robert Müller-Groß");
        for (text, is_match) in [
            ("stone", true),
            ("STONE@", true),
            ("muller rob", true),
            ("MU\u{308}LLER gross", true),
            ("\"Müller, Robert\" <bob.stone@Bücher.test>", true),
            ("", true),
            ("stone alice", false),
            ("s.*e", false),
        ] {
            let found = SearchText::parse(text).unwrap().matches(&user, name.as_ref());
            assert_eq!(found, is_match, "{text}");
        }
        assert!(SearchText::parse(&"a ".repeat(200)).is_err());
    }
}
