//! Sorting of emails (RFC 8621 §4.4.2).

use std::{collections::HashMap, sync::Arc, time::Duration};

use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::Cache;
use mailrook_jmap::{Comparator, MethodError, MethodErrorType};
use mailrook_search::{SortField, collation_key, sort_text};
use mailrook_search_text::fold;
use mailrook_store_api::{Mailstore, ParsedMessageDetail, StoreError, strip_localized_prefixes};
use mailrook_types::{AccountId, MessageId, ThreadId};

use super::{
    filter::{ThreadMatch, match_threads},
    scan::Candidate,
};
use crate::{
    email::decode_detail,
    index::{AccountIndex, KeywordTest},
};

/// Maximum bytes of a string that are compared. Most subjects and names are shorter.
const TEXT_BYTES_MAX: usize = 100;

/// Number of messages whose sort keys are read in one batch.
const DETAIL_PAGE: usize = 256;

/// Time for which an unused sort key is cached.
const CACHE_IDLE: Duration = Duration::from_secs(30 * 60);

/// Properties that emails can be sorted by.
pub(crate) const SORT_PROPERTIES: [&str; 9] = [
    "receivedAt",
    "sentAt",
    "size",
    "from",
    "to",
    "subject",
    "hasKeyword",
    "allInThreadHaveKeyword",
    "someInThreadHaveKeyword",
];

/// Sort order requested by a client.
#[derive(Debug)]
pub(crate) struct EmailOrder {
    keys: Vec<(SortKey, bool)>,
    /// False if a change to one email can affect the position of another.
    pub(crate) is_by_email: bool,
}

#[derive(Debug)]
enum SortKey {
    Received,
    Size,
    Keyword(KeywordTest),
    Threads(HashMap<ThreadId, bool>),
    Detail(DetailKey),
}

/// Sort properties that come from a message's stored details, and never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum DetailKey {
    From(Collation),
    To(Collation),
    Subject(Collation),
    SentAt,
}

/// Order of texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Collation {
    /// The default: `Ø` is an `O`, and `AW:` is ignored like `Re:`.
    Natural,
    /// RFC 5051, as in IMAP.
    Casemap,
}

impl DetailKey {
    fn bytes(self, detail: &ParsedMessageDetail, candidate: &Candidate) -> Box<[u8]> {
        let (field, collation) = match self {
            DetailKey::From(collation) => (SortField::DisplayFrom, collation),
            DetailKey::To(collation) => (SortField::DisplayTo, collation),
            DetailKey::Subject(collation) => (SortField::Subject, collation),
            DetailKey::SentAt => {
                let sent = detail.sent.map_or(candidate.row.received, |sent| sent.at);
                return ordered(sent.0).into();
            }
        };
        let text = sort_text(field, &detail.envelope);
        let mut key = collation_key(&match (collation, self) {
            (Collation::Casemap, _) => text,
            (Collation::Natural, DetailKey::Subject(_)) => fold(&strip_localized_prefixes(text)),
            (Collation::Natural, _) => fold(&text),
        });
        key.truncate(TEXT_BYTES_MAX);
        // The terminator must sort before every character.
        key.iter_mut().for_each(|byte| *byte = (*byte).max(1));
        key.push(0);
        key.into()
    }
}

/// Big-endian encoding in which negative numbers sort first.
fn ordered(number: i64) -> [u8; 8] {
    (number ^ i64::MIN).to_be_bytes()
}

/// Cache of the process's sort keys.
#[derive(Debug)]
pub(crate) struct SortKeyCache(Cache<(AccountId, MessageId, DetailKey), Arc<[u8]>>);

impl Default for SortKeyCache {
    fn default() -> SortKeyCache {
        const ENTRY_BYTES: usize = 150;
        let bytes =
            |_: &_, key: &Arc<[u8]>| u32::try_from(key.len() + ENTRY_BYTES).unwrap_or(u32::MAX);
        let cache = Cache::builder().max_capacity(MemoryShare::JmapSortKeys.bytes()).weigher(bytes);
        SortKeyCache(cache.time_to_idle(CACHE_IDLE).build())
    }
}

impl EmailOrder {
    /// Compiles a sort order. The default is newest first.
    ///
    /// # Errors
    /// `unsupportedSort` for unknown properties and collations, `invalidArguments` if a keyword is
    /// missing.
    pub(crate) fn compile(
        sort: &[Comparator],
        index: &AccountIndex,
    ) -> Result<EmailOrder, MethodError> {
        let mut order = EmailOrder { keys: Vec::new(), is_by_email: true };
        for comparator in sort {
            let key = order.key(comparator, index)?;
            order.keys.push((key, comparator.is_ascending));
        }
        if order.keys.is_empty() {
            order.keys.push((SortKey::Received, false));
        }
        Ok(order)
    }

    fn key(
        &mut self,
        comparator: &Comparator,
        index: &AccountIndex,
    ) -> Result<SortKey, MethodError> {
        let unsupported =
            |text: String| Err(MethodError::new(MethodErrorType::UnsupportedSort, text));
        let keyword =
            || match comparator.details.get("keyword").and_then(|keyword| keyword.as_str()) {
                Some(keyword) => Ok(index.keyword_test(keyword)),
                None => {
                    let property = &comparator.property;
                    let text = format!("sorting by \"{property}\" requires a \"keyword\"");
                    Err(MethodError::invalid_arguments(text))
                }
            };
        if let Some(collation) = &comparator.collation
            && !["i;ascii-casemap", "i;unicode-casemap"].contains(&&**collation)
        {
            return unsupported(format!("unsupported collation \"{collation}\""));
        }
        let collation = match comparator.collation {
            Some(_) => Collation::Casemap,
            None => Collation::Natural,
        };
        Ok(match &*comparator.property {
            "receivedAt" => SortKey::Received,
            "size" => SortKey::Size,
            "from" => SortKey::Detail(DetailKey::From(collation)),
            "to" => SortKey::Detail(DetailKey::To(collation)),
            "subject" => SortKey::Detail(DetailKey::Subject(collation)),
            "sentAt" => SortKey::Detail(DetailKey::SentAt),
            // aerc sends only the keyword, without the property.
            "hasKeyword" | "" => SortKey::Keyword(keyword()?),
            "allInThreadHaveKeyword" | "someInThreadHaveKeyword" => {
                self.is_by_email = false;
                let wanted = match comparator.property.starts_with("all") {
                    true => ThreadMatch::All,
                    false => ThreadMatch::Some,
                };
                SortKey::Threads(match_threads(index, &keyword()?, wanted))
            }
            other => return unsupported(format!("emails cannot be sorted by \"{other}\"")),
        })
    }

    /// Returns the sort direction if the sort is by time of receipt alone, which is the index's own
    /// order.
    pub(crate) fn by_received_alone(&self) -> Option<bool> {
        match self.keys[..] {
            [(SortKey::Received, is_ascending)] => Some(is_ascending),
            _ => None,
        }
    }

    /// Sorts emails, reading any sort keys that are not cached.
    pub(crate) async fn sort(
        &self,
        store: &dyn Mailstore,
        account: AccountId,
        cache: &SortKeyCache,
        candidates: Vec<Candidate>,
    ) -> Result<Vec<Candidate>, StoreError> {
        let mut keyed: Vec<(Vec<u8>, Candidate)> =
            candidates.into_iter().map(|candidate| (Vec::new(), candidate)).collect();
        for (key, is_ascending) in &self.keys {
            let details = match key {
                SortKey::Detail(detail) => {
                    read_keys(store, account, cache, *detail, &keyed).await?
                }
                _ => HashMap::new(),
            };
            for (bytes, candidate) in &mut keyed {
                let start = bytes.len();
                let row = &candidate.row;
                match key {
                    // `receivedAt` has no fraction.
                    SortKey::Received => bytes.extend(ordered(row.received.as_secs())),
                    SortKey::Size => bytes.extend(row.size.to_be_bytes()),
                    SortKey::Keyword(test) => bytes.push(test.holds(row).into()),
                    SortKey::Threads(threads) => {
                        let holds = threads.get(&row.thread).copied().unwrap_or_default();
                        bytes.push(holds.into());
                    }
                    SortKey::Detail(_) => {
                        let key = details.get(&row.message);
                        bytes.extend_from_slice(key.map_or(&[], |key| &key[..]));
                    }
                }
                if !is_ascending {
                    bytes[start..].iter_mut().for_each(|byte| *byte = !*byte);
                }
            }
        }
        keyed
            .sort_by(|(one, a), (other, b)| one.cmp(other).then(a.row.message.cmp(&b.row.message)));
        Ok(keyed.into_iter().map(|(_, candidate)| candidate).collect())
    }
}

/// Returns the emails' sort keys, from the cache or their stored details.
async fn read_keys(
    store: &dyn Mailstore,
    account: AccountId,
    cache: &SortKeyCache,
    key: DetailKey,
    emails: &[(Vec<u8>, Candidate)],
) -> Result<HashMap<MessageId, Arc<[u8]>>, StoreError> {
    let mut keys = HashMap::with_capacity(emails.len());
    let mut missing = Vec::new();
    for (_, email) in emails {
        match cache.0.get(&(account, email.row.message, key)) {
            Some(known) => {
                keys.insert(email.row.message, known);
            }
            None => missing.push(email),
        }
    }
    for page in missing.chunks(DETAIL_PAGE) {
        let ids = page.iter().map(|email| email.row.message).collect();
        let found = store.emails(account, ids, true).await?.unwrap_or_default();
        let by_id: HashMap<MessageId, &Candidate> =
            page.iter().map(|email| (email.row.message, *email)).collect();
        for email in found {
            if let (Some(stored), Some(candidate)) = (&email.detail, by_id.get(&email.message)) {
                let bytes: Arc<[u8]> = key.bytes(&decode_detail(stored)?, candidate).into();
                cache.0.insert((account, email.message, key), Arc::clone(&bytes));
                keys.insert(email.message, bytes);
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(keys)
}
