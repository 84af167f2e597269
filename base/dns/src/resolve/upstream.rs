//! All name servers behind one handle, with failover from each server to the next.
//!
//! Hickory's validator also uses this handle to fetch the chain of trust. Those answers are cached
//! here, because every validation needs them.

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, HashSet},
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{
    FutureExt, Stream,
    future::{BoxFuture, Shared, WeakShared},
    stream::once,
};
use hickory_net::{DnsError, NetError, xfer::DnsHandle};
use hickory_proto::{
    op::{DnsRequest, DnsResponse, Query, ResponseCode},
    rr::RecordType,
};
use mailrook_cache::Cache;
use parking_lot::Mutex;

use super::{
    LookupError,
    resolver::ResolverSettings,
    response::prepare_for_validation,
    runtime::Runtime,
    server::{NameServer, QueryTimeouts},
    server_list::ServerList,
};

/// Maximum TTL of cached DNSKEY and DS answers, including negative ones.
const CHAIN_TTL_MAX: Duration = Duration::from_secs(3_600);

/// Time for which a negative answer without an SOA record is cached.
const CHAIN_TTL_DEFAULT: Duration = Duration::from_secs(5);

/// Minimum age at which keys and delegations are refetched after a validation failure. Anyone can
/// cause such failures, and a zone publishes a new key long before signing with it
/// (RFC 6781 §4.1.1).
const CHAIN_REFETCH_AGE_MIN: Duration = Duration::from_secs(60);

/// Size in bytes of the cache for the DNSSEC chain of trust.
const CHAIN_BYTES_MAX: u64 = 4 << 20;

/// Overhead charged per cache entry, in addition to its message.
const CHAIN_ENTRY_BYTES: usize = 1_024;

/// Maximum queries per lookup, including proofs; few need a hundred. Cached answers return
/// instantly, so a timeout alone would not stop a signature loop.
const QUERIES_MAX: usize = 1_000;

type AnswerFuture = BoxFuture<'static, Result<DnsResponse, NetError>>;

/// Key of an in-flight query: the query, and whether it asks for DNSSEC signatures.
type QueryKey = (Query, bool);

tokio::task_local! {
    static PROGRESS: LookupProgress;
}

/// State of the running lookup.
#[derive(Default)]
struct LookupProgress {
    /// Error of a query that the lookup depends on.
    failure: RefCell<Option<NetError>>,
    /// Queries so far.
    query_count: Cell<usize>,
    /// DNSKEY and DS queries that were answered from the cache.
    cached_chain: RefCell<HashSet<Query>>,
}

/// Result of a lookup, with the failures and cached answers of the queries that it depended on.
pub(super) struct TrackedLookup<T> {
    pub(super) result: T,
    /// Error of one of the lookup's queries.
    pub(super) failure: Option<NetError>,
    /// DNSKEY and DS queries that were answered from the cache.
    pub(super) cached_chain: HashSet<Query>,
}

/// Handle to the name servers. Clones share servers and caches.
#[derive(Clone)]
pub(super) struct Upstream(Arc<Inner>);

struct Inner {
    servers: ServerList,
    /// Cached keys and delegations.
    chain_cache: Cache<Query, CachedAnswer>,
    /// Queries in flight. Concurrent callers share one response.
    in_flight: Mutex<HashMap<QueryKey, WeakShared<AnswerFuture>>>,
}

#[derive(Clone)]
struct CachedAnswer {
    answer: Arc<DnsResponse>,
    cached_at: Instant,
    ttl: Duration,
}

impl Upstream {
    pub(super) fn new(settings: &ResolverSettings) -> Upstream {
        let timeouts =
            QueryTimeouts { attempt_timeout: settings.attempt_timeout, retries: settings.retries };
        let weight = |_: &Query, kept: &CachedAnswer| {
            let bytes = kept.answer.as_buffer().len() + CHAIN_ENTRY_BYTES;
            u32::try_from(bytes).unwrap_or(u32::MAX)
        };
        let chain = Cache::builder()
            .max_capacity(CHAIN_BYTES_MAX)
            .weigher(weight)
            .expire_after(|cached: &CachedAnswer| cached.ttl);
        Upstream(Arc::new(Inner {
            servers: ServerList::new(&settings.servers, timeouts),
            chain_cache: chain.build(),
            in_flight: Mutex::default(),
        }))
    }

    /// Version of the name server list, incremented with each change.
    pub(super) fn generation(&self) -> u64 {
        self.0.servers.current().1
    }

    /// Clears the cache of keys and delegations.
    pub(super) fn clear_chain_cache(&self) {
        self.0.chain_cache.invalidate_all();
    }

    /// Evicts the keys and delegations involved in a failed validation, unless they were fetched
    /// recently.
    pub(super) fn invalidate_chain(&self, known: &HashSet<Query>) {
        let chain = &self.0.chain_cache;
        for query in known {
            let cached = chain.get(query);
            if cached.is_some_and(|kept| kept.cached_at.elapsed() >= CHAIN_REFETCH_AGE_MIN) {
                chain.invalidate(query);
            }
        }
    }

    async fn answer_request(self, request: DnsRequest) -> Result<DnsResponse, NetError> {
        let Some(query) = request.queries.first().cloned() else {
            return Err("a request without a question".into());
        };
        // Hickory finds the zone cut of an unsigned name with NS queries, which many load balancers
        // mishandle and whose answers anyone can forge. The `validator` module uses DS queries
        // instead.
        if query.query_type() == RecordType::NS {
            return Err("NS records are not queried".into());
        }
        let count = PROGRESS.try_with(|progress| {
            let questions = &progress.query_count;
            questions.replace(questions.get() + 1)
        });
        if count.is_ok_and(|count| count >= QUERIES_MAX) {
            let error = NetError::from("DNSSEC validation needs too many queries");
            record_failure(&error);
            return Err(error);
        }
        let is_signed = request.edns.as_ref();
        let is_signed = is_signed.is_some_and(|edns| edns.flags().dnssec_ok);
        let is_chain =
            is_signed && matches!(query.query_type(), RecordType::DNSKEY | RecordType::DS);
        if is_chain && let Some(cached) = self.0.chain_cache.get(&query) {
            // Outside of a tracked lookup there is nothing to record.
            let _ = PROGRESS.try_with(|progress| progress.cached_chain.borrow_mut().insert(query));
            return Ok(DnsResponse::clone(&cached.answer));
        }
        let answer = self.query_deduplicated(&query, is_signed, request).await;
        let mut answer = answer.inspect_err(record_failure)?;
        if is_signed {
            answer = prepare_for_validation(&query, answer)?;
        }
        if is_chain {
            let cached = CachedAnswer {
                cached_at: Instant::now(),
                ttl: ttl(&answer),
                answer: Arc::new(answer.clone()),
            };
            self.0.chain_cache.insert(query, cached);
        }
        Ok(answer)
    }

    async fn query_deduplicated(
        &self,
        query: &Query,
        is_signed: bool,
        request: DnsRequest,
    ) -> Result<DnsResponse, NetError> {
        let question = (query.clone(), is_signed);
        let asking = {
            let mut all = self.0.in_flight.lock();
            let known = all.get(&question).and_then(WeakShared::upgrade);
            known.unwrap_or_else(|| {
                let asking: Shared<AnswerFuture> =
                    self.clone().query_servers(request).boxed().shared();
                if let Some(weak) = asking.downgrade() {
                    all.insert(question.clone(), weak);
                }
                asking
            })
        };
        let waiting = InFlightQuery { upstream: self, question, asking: Some(asking.clone()) };
        let answer = asking.await;
        drop(waiting);
        answer
    }

    /// Queries the servers in order, unresponsive ones last, and returns the first answer. A server failure is not an
    /// answer, NXDOMAIN is (resolv.conf(5)). But only the first server can deny a mail domain: the
    /// others may not know internal names, and mail would bounce.
    async fn query_servers(self, request: DnsRequest) -> Result<DnsResponse, NetError> {
        let (servers, _) = self.0.servers.current();
        let (resting, awake): (Vec<_>, Vec<_>) =
            servers.iter().partition(|server| server.is_backing_off());
        let is_mx = request.queries.iter().any(|query| query.query_type() == RecordType::MX);
        let mut failure = NetError::NoConnections;
        for server in awake.into_iter().chain(resting) {
            let may_deny = !is_mx || Arc::ptr_eq(server, &servers[0]);
            let error = match query_with_edns_fallback(server, &request).await {
                Ok(answer) => match response_error(&request, &answer) {
                    None if !may_deny && answer.response_code == ResponseCode::NXDomain => {
                        NetError::from("the first DNS server failed, and the next lacks the name")
                    }
                    None => return Ok(answer),
                    Some(error) => error,
                },
                Err(error) => error,
            };
            tracing::debug!(server = %server.address(), %error, "a query to a DNS server failed");
            // An error code from one server is more informative than a timeout from another.
            if !matches!(failure, NetError::Dns(_)) {
                failure = error;
            }
        }
        Err(failure)
    }
}

/// Guard that removes a query from the in-flight map once no caller is waiting for it.
struct InFlightQuery<'a> {
    upstream: &'a Upstream,
    question: QueryKey,
    asking: Option<Shared<AnswerFuture>>,
}

impl Drop for InFlightQuery<'_> {
    fn drop(&mut self) {
        drop(self.asking.take());
        let mut all = self.upstream.0.in_flight.lock();
        let is_over = |asking: &WeakShared<AnswerFuture>| asking.upgrade().is_none();
        if all.get(&self.question).is_some_and(is_over) {
            all.remove(&self.question);
        }
    }
}

impl DnsHandle for Upstream {
    type Response = Pin<Box<dyn Stream<Item = Result<DnsResponse, NetError>> + Send>>;
    type Runtime = Runtime;

    fn send(&self, request: DnsRequest) -> Self::Response {
        Box::pin(once(self.clone().answer_request(request)))
    }
}

/// Runs a lookup, and records the failures and cached answers of the queries that it depends on.
pub(super) async fn track_lookup<T>(lookup: impl Future<Output = T>) -> TrackedLookup<T> {
    let followed = async {
        let result = lookup.await;
        PROGRESS.with(|progress| TrackedLookup {
            result,
            failure: progress.failure.take(),
            cached_chain: progress.cached_chain.take(),
        })
    };
    PROGRESS.scope(LookupProgress::default(), followed).await
}

fn record_failure(error: &NetError) {
    // Outside of a tracked lookup there is nothing to record.
    let _ = PROGRESS.try_with(|progress| {
        _ = progress.failure.borrow_mut().get_or_insert_with(|| error.clone());
    });
}

/// Error that makes a response unusable.
fn response_error(request: &DnsRequest, response: &DnsResponse) -> Option<NetError> {
    // Over TCP, hickory compares only the ID, which may belong to an abandoned query.
    if let (Some(queried), Some(answered)) = (request.queries.first(), response.queries.first())
        && !(queried.query_type() == answered.query_type()
            && queried.name().eq_ignore_root(answered.name()))
    {
        return Some(NetError::from("the response does not match the query"));
    }
    match response.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => {}
        code => return Some(DnsError::ResponseCode(code).into()),
    }
    // A server without recursion answers with a referral.
    let is_referral = response.response_code == ResponseCode::NoError
        && response.answers.is_empty()
        && !response.authoritative
        && !response.recursion_available
        && response.soa().is_none();
    is_referral.then(|| DnsError::ResponseCode(ResponseCode::Refused).into())
}

/// Retries the query without EDNS if the server does not support it (RFC 6891 §6.2.2, §7). The
/// fallback is not cached, so a forged error affects at most one lookup.
async fn query_with_edns_fallback(
    server: &NameServer,
    request: &DnsRequest,
) -> Result<DnsResponse, NetError> {
    let response = server.query(request).await?;
    let is_rejected =
        matches!(response.response_code, ResponseCode::FormErr | ResponseCode::NotImp);
    if !is_rejected || request.edns.is_none() {
        return Ok(response);
    }
    let mut plain = request.clone();
    plain.edns = None;
    server.query(&plain).await
}

/// Converts hickory's error.
pub(super) fn to_lookup_error(error: NetError) -> LookupError {
    match error {
        NetError::Dns(DnsError::Nsec { .. } | DnsError::DnssecBogus) => LookupError::Bogus,
        NetError::Timeout => LookupError::Timeout,
        other => {
            let why: String = other.to_string().chars().take(200).collect();
            LookupError::Unavailable(why.into())
        }
    }
}

fn ttl(answer: &DnsResponse) -> Duration {
    let ttl = answer.answers.iter().map(|record| record.ttl).min();
    let seconds = ttl.or_else(|| answer.negative_ttl());
    seconds
        .map_or(CHAIN_TTL_DEFAULT, |seconds| Duration::from_secs(seconds.into()).min(CHAIN_TTL_MAX))
}
