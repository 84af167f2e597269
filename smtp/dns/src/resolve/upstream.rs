//! All name servers behind one handle: a query goes to the first server, and to the next one if that has no answer.
//!
//! Hickory's validator queries through it as well, for the chain of keys above a name. These answers are cached here,
//! since every validation needs them.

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
use moka::{Expiry, sync::Cache};
use parking_lot::Mutex;

use super::{
    LookupError,
    resolver::ResolverSettings,
    response::prepare_for_validation,
    runtime::Runtime,
    server::{NameServer, QueryTimeouts},
    server_list::ServerList,
};

/// Longest time for which keys, delegations and their absence are cached.
const CHAIN_TTL_MAX: Duration = Duration::from_secs(3_600);

/// Time for which a negative answer without an SOA record is cached.
const CHAIN_TTL_DEFAULT: Duration = Duration::from_secs(5);

/// Age below which keys and delegations are not fetched again after a failed validation. Anyone can cause such
/// failures, and a zone publishes a new key long before it signs with it (RFC 6781 §4.1.1).
const CHAIN_REFETCH_AGE_MIN: Duration = Duration::from_secs(60);

/// Size of the chain cache in bytes.
const CHAIN_BYTES_MAX: u64 = 4 << 20;

/// Size that an entry is counted with beyond its message.
const CHAIN_ENTRY_BYTES: usize = 1_024;

/// Queries per lookup, with its proofs. Few need a hundred. Cached answers take no time, so that no timeout would stop
/// a loop of signatures.
const QUERIES_MAX: usize = 1_000;

type AnswerFuture = BoxFuture<'static, Result<DnsResponse, NetError>>;

/// Query, and whether it asks for signatures.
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
    /// Keys and delegations that came from the cache.
    cached_chain: RefCell<HashSet<Query>>,
}

/// Result of a lookup, with what it depended on.
pub(super) struct TrackedLookup<T> {
    pub(super) result: T,
    /// Error of one of its queries.
    pub(super) failure: Option<NetError>,
    /// Keys and delegations that came from the cache.
    pub(super) cached_chain: HashSet<Query>,
}

/// Handle to the name servers. Clones share servers and caches.
#[derive(Clone)]
pub(crate) struct Upstream(Arc<Inner>);

struct Inner {
    servers: ServerList,
    /// Cached keys and delegations.
    chain_cache: Cache<Query, CachedAnswer>,
    /// Queries in progress. A second caller waits for the same answer.
    in_flight: Mutex<HashMap<QueryKey, WeakShared<AnswerFuture>>>,
}

#[derive(Clone)]
struct CachedAnswer {
    answer: Arc<DnsResponse>,
    cached_at: Instant,
    ttl: Duration,
}

struct AnswerExpiry;

impl Expiry<Query, CachedAnswer> for AnswerExpiry {
    fn expire_after_create(
        &self,
        _: &Query,
        cached: &CachedAnswer,
        _: Instant,
    ) -> Option<Duration> {
        Some(cached.ttl)
    }

    fn expire_after_update(
        &self,
        _: &Query,
        cached: &CachedAnswer,
        _: Instant,
        _: Option<Duration>,
    ) -> Option<Duration> {
        Some(cached.ttl)
    }
}

impl Upstream {
    pub(crate) fn new(settings: &ResolverSettings) -> Upstream {
        let timeouts = QueryTimeouts {
            attempt_timeout: settings.attempt_timeout,
            retries: settings.retries,
        };
        let weight = |_: &Query, kept: &CachedAnswer| {
            let bytes = kept.answer.as_buffer().len() + CHAIN_ENTRY_BYTES;
            u32::try_from(bytes).unwrap_or(u32::MAX)
        };
        let chain = Cache::builder()
            .max_capacity(CHAIN_BYTES_MAX)
            .weigher(weight)
            .expire_after(AnswerExpiry);
        Upstream(Arc::new(Inner {
            servers: ServerList::new(&settings.servers, timeouts),
            chain_cache: chain.build(),
            in_flight: Mutex::default(),
        }))
    }

    /// Generation of the server list.
    pub(super) fn generation(&self) -> u64 {
        self.0.servers.current().1
    }

    /// Clears the cache of keys and delegations.
    pub(super) fn clear_chain_cache(&self) {
        self.0.chain_cache.invalidate_all();
    }

    /// Drops these keys and delegations from the cache, unless they are new: an answer failed validation by them.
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
        // Hickory looks for the zone cut of an unsigned name by NS queries, which many load balancers fail, and whose
        // answers anyone can forge. The `validator` module finds it by DS queries instead.
        if query.query_type() == RecordType::NS {
            return Err("NS records are not queried".into());
        }
        let count = PROGRESS.try_with(|progress| {
            let questions = &progress.query_count;
            questions.replace(questions.get() + 1)
        });
        if count.is_ok_and(|count| count >= QUERIES_MAX) {
            let error = NetError::from("a proof takes too many questions");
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
        let waiting = InFlightQuery {
            upstream: self,
            question,
            asking: Some(asking.clone()),
        };
        let answer = asking.await;
        drop(waiting);
        answer
    }

    /// Queries the servers in order, unresponsive ones last, and returns the first answer. A server failure is not an
    /// answer, NXDOMAIN is (resolv.conf(5)).
    async fn query_servers(self, request: DnsRequest) -> Result<DnsResponse, NetError> {
        let (servers, _) = self.0.servers.current();
        let (resting, awake): (Vec<_>, Vec<_>) =
            servers.iter().partition(|server| server.is_backing_off());
        let mut failure = NetError::NoConnections;
        for server in awake.into_iter().chain(resting) {
            let error = match query_with_edns_fallback(server, &request).await {
                Ok(answer) => match response_error(&request, &answer) {
                    None => return Ok(answer),
                    Some(error) => error,
                },
                Err(error) => error,
            };
            tracing::debug!(server = %server.address(), %error, "a DNS server gave no answer");
            // A server's error code says more than another server's silence.
            if !matches!(failure, NetError::Dns(_)) {
                failure = error;
            }
        }
        Err(failure)
    }
}

/// Removes a query from the list once no caller waits for it.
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

/// Runs a lookup and records what it depends on.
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
        _ = progress
            .failure
            .borrow_mut()
            .get_or_insert_with(|| error.clone());
    });
}

/// Error that makes a response unusable.
fn response_error(request: &DnsRequest, response: &DnsResponse) -> Option<NetError> {
    // Over TCP hickory compares the ID only, which may belong to a query that was given up.
    if let (Some(queried), Some(answered)) = (request.queries.first(), response.queries.first())
        && !(queried.query_type() == answered.query_type()
            && queried.name().eq_ignore_root(answered.name()))
    {
        return Some(NetError::from("the answer is to another question"));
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

/// Repeats the query without EDNS if the server does not implement it (RFC 6891 §6.2.2, §7). This is not remembered, so
/// that a forged error spoils one lookup at most.
async fn query_with_edns_fallback(
    server: &NameServer,
    request: &DnsRequest,
) -> Result<DnsResponse, NetError> {
    let response = server.query(request).await?;
    let is_rejected = matches!(
        response.response_code,
        ResponseCode::FormErr | ResponseCode::NotImp
    );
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
    seconds.map_or(CHAIN_TTL_DEFAULT, |seconds| {
        Duration::from_secs(seconds.into()).min(CHAIN_TTL_MAX)
    })
}
