//! DNSSEC-validating resolver with a size-bounded cache.

use std::{
    collections::HashSet,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use hickory_net::xfer::{DnsHandle, FirstAnswer};
use hickory_proto::{
    op::{DnsRequest, DnsRequestOptions, Message, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType},
};
use mailrook_budget::sizing::MemoryShare;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::time::timeout;

use super::{
    AddressLookups, DnsAnswer, DnssecStatus, LookupError, LookupResult, QueryType, Resolve,
    cache::AnswerCache,
    configured_host,
    dname::{NoAlias, add_alias},
    records::{record_type, to_dns_name, to_hickory_name, to_record_data},
    server_list::RESOLV_CONF,
    special_use::special_use_answer,
    upstream::{Upstream, to_lookup_error},
    validator::{Anchors, Validator},
};
use crate::DnsName;

/// Maximum number of CNAMEs followed per lookup.
const ALIASES_MAX: usize = 8;

/// Maximum number of records used from one answer. A TCP response could contain thousands.
const RECORDS_MAX: usize = 256;

/// Source of the name servers' addresses.
#[derive(Clone, Debug)]
pub enum NameServers {
    /// `/etc/resolv.conf`, reloaded when it changes.
    System,
    /// Another file in the format of `resolv.conf`.
    File(PathBuf),
    /// Fixed addresses, used over UDP and TCP.
    Addresses(Vec<SocketAddr>),
}

/// Settings of a resolver.
#[derive(Clone, Debug)]
pub struct ResolverSettings {
    /// Name servers, tried in order. A timeout or a server failure moves on to the next.
    pub servers: NameServers,
    /// Enables DNSSEC validation. The servers must return signatures (RFC 4035 §3.2.1), or every
    /// signed name is bogus.
    pub validate: bool,
    /// File of DNSKEY records that replaces the built-in root keys.
    pub trust_anchor: Option<PathBuf>,
    /// Negative trust anchors: zones treated as unsigned, including their subdomains (RFC 7646).
    pub insecure_zones: Vec<DnsName>,
    /// hosts(5) file, for hosts named in the configuration.
    pub hosts_file: PathBuf,
    /// resolv.conf(5) file with the search list for hosts named in the configuration.
    pub search_file: PathBuf,
    /// Timeout of one query to one server.
    pub attempt_timeout: Duration,
    /// Number of retransmissions within `attempt_timeout`.
    pub retries: usize,
    /// Overall timeout of a lookup, across all aliases, servers and signatures.
    pub timeout: Duration,
    /// Size of the cache in bytes.
    pub cache_bytes_max: u64,
}

impl Default for ResolverSettings {
    fn default() -> ResolverSettings {
        ResolverSettings {
            servers: NameServers::System,
            validate: true,
            trust_anchor: None,
            insecure_zones: Vec::new(),
            hosts_file: "/etc/hosts".into(),
            search_file: RESOLV_CONF.into(),
            attempt_timeout: Duration::from_secs(3),
            retries: 2,
            timeout: Duration::from_secs(20),
            cache_bytes_max: MemoryShare::Dns.bytes(),
        }
    }
}

/// Failure to create a resolver.
#[derive(Debug, Error)]
pub enum ResolverError {
    /// The trust anchors could not be read.
    #[error("cannot read the trust anchors in {path:?}: {error}")]
    TrustAnchor {
        /// Path of the file.
        path: PathBuf,
        /// Cause.
        error: String,
    },
}

/// Resolver that queries name servers.
pub struct Resolver {
    validator: Option<Validator>,
    insecure_zones: Vec<Name>,
    hosts_file: PathBuf,
    search_file: PathBuf,
    /// Hosts named in the configuration that have had a DNSSEC-secure answer.
    signed_hosts: Mutex<HashSet<DnsName>>,
    upstream: Upstream,
    cache: AnswerCache,
    /// Version of the name server list that the cached answers came from.
    generation: AtomicU64,
    timeout: Duration,
}

/// Response after validation, with the status of its records.
struct ValidatedResponse {
    message: Message,
    security: DnssecStatus,
}

/// CNAME chain that has been followed so far.
struct AliasChain {
    end: Name,
    /// Name as originally queried; `None` once an alias has been followed.
    queried_name: Option<DnsName>,
    security: DnssecStatus,
    ttl: u32,
}

/// Result of processing one response while following a CNAME chain.
enum ChainStep {
    Done(LookupResult, Option<Duration>),
    /// The CNAME chain continues at a name that the response does not cover.
    Follow(AliasChain),
}

impl Resolver {
    /// Creates a resolver; needs a running Tokio runtime.
    pub fn new(settings: ResolverSettings) -> Result<Resolver, ResolverError> {
        let upstream = Upstream::new(&settings);
        Resolver::with_upstream(upstream, &settings)
    }

    /// Creates a resolver on top of an existing upstream.
    pub(super) fn with_upstream(
        upstream: Upstream,
        settings: &ResolverSettings,
    ) -> Result<Resolver, ResolverError> {
        let anchors = match &settings.trust_anchor {
            Some(path) => Anchors::from_file(path)
                .map_err(|error| ResolverError::TrustAnchor { path: path.clone(), error })?,
            None => Anchors::default(),
        };
        let insecure_zones = settings.insecure_zones.iter().filter_map(to_hickory_name);
        Ok(Resolver {
            validator: (settings.validate).then(|| Validator::new(upstream.clone(), anchors)),
            insecure_zones: insecure_zones.collect(),
            hosts_file: settings.hosts_file.clone(),
            search_file: settings.search_file.clone(),
            signed_hosts: Mutex::default(),
            generation: AtomicU64::new(upstream.generation()),
            upstream,
            cache: AnswerCache::new(settings.cache_bytes_max),
            timeout: settings.timeout,
        })
    }

    /// Returns the version of the name server list, and clears the caches if it has changed.
    pub(super) fn generation(&self) -> u64 {
        let generation = self.upstream.generation();
        if self.generation.swap(generation, Ordering::Relaxed) != generation {
            self.cache.clear();
            self.upstream.clear_chain_cache();
        }
        generation
    }

    /// Looks up without reading the cache.
    pub(super) async fn lookup_uncached(&self, name: &DnsName, kind: QueryType) -> LookupResult {
        let lookup = self.lookup_following_aliases(name, kind, self.validator.as_ref());
        let resolved = timeout(self.timeout, lookup).await;
        let (lookup, negative) = resolved.unwrap_or((Err(LookupError::Timeout), None));
        self.cache.put(name, kind, &lookup, negative);
        lookup
    }

    /// Looks up without validation. Bypasses the cache, which holds only validated answers.
    pub(super) async fn lookup_unvalidated(&self, name: &DnsName, kind: QueryType) -> LookupResult {
        let resolved = timeout(self.timeout, self.lookup_following_aliases(name, kind, None)).await;
        resolved.map_or(Err(LookupError::Timeout), |(lookup, _)| lookup)
    }

    async fn lookup_following_aliases(
        &self,
        name: &DnsName,
        kind: QueryType,
        validator: Option<&Validator>,
    ) -> (LookupResult, Option<Duration>) {
        let Some(end) = to_hickory_name(name) else {
            let security = DnssecStatus::Indeterminate;
            return (Err(LookupError::NxDomain { security }), None);
        };
        let mut chain = AliasChain {
            end,
            queried_name: Some(name.clone()),
            security: DnssecStatus::Secure,
            ttl: u32::MAX,
        };
        for _ in 0..=ALIASES_MAX {
            // The target of an alias may be a special-use name.
            let known = chain.queried_name.clone().or_else(|| to_dns_name(&chain.end));
            if let Some(special) = known.and_then(|name| special_use_answer(&name, kind)) {
                return (special, None);
            }
            let response = match self.fetch_response(&chain.end, record_type(kind), validator).await
            {
                Ok(response) => response,
                Err(error) => return (Err(error), None),
            };
            match chain.follow(kind, &response) {
                ChainStep::Done(lookup, negative) => return (lookup, negative),
                ChainStep::Follow(further) => chain = further,
            }
        }
        (Err(LookupError::Unavailable("too many CNAME records".into())), None)
    }

    async fn fetch_response(
        &self,
        name: &Name,
        kind: RecordType,
        validator: Option<&Validator>,
    ) -> Result<ValidatedResponse, LookupError> {
        let query = Query::query(name.clone(), kind);
        let is_exempt = self.insecure_zones.iter().any(|zone| zone.zone_of(name));
        let (mut message, security) = match validator {
            _ if is_exempt => (self.query_upstream(query, true).await?, DnssecStatus::Insecure),
            Some(validator) => validator.query(query).await?,
            None => (self.query_upstream(query, false).await?, DnssecStatus::Indeterminate),
        };
        add_alias(name, &mut message).map_err(|NoAlias| LookupError::Bogus)?;
        Ok(ValidatedResponse { message, security })
    }

    async fn query_upstream(&self, query: Query, is_exempt: bool) -> Result<Message, LookupError> {
        let mut options = DnsRequestOptions::default();
        // With the DO bit, the response is reduced to the queried name, because an alias may point
        // outside the exempt zone.
        options.edns_set_dnssec_ok = is_exempt;
        let mut request = DnsRequest::from_query(query, options);
        // RFC 4035 §3.2.2: the CD bit makes a validating server return a broken zone's answers too.
        request.metadata.checking_disabled = is_exempt;
        let response = self.upstream.send(request).first_answer().await;
        Ok(response.map_err(to_lookup_error)?.into_message())
    }
}

impl Resolve for Resolver {
    fn lookup<'a>(&'a self, name: &'a DnsName, kind: QueryType) -> BoxFuture<'a, LookupResult> {
        Box::pin(async move {
            self.generation();
            if let Some(cached) = self.cache.get(name, kind) {
                return cached;
            }
            self.lookup_uncached(name, kind).await
        })
    }

    fn lookup_configured_host<'a>(&'a self, name: &'a DnsName) -> BoxFuture<'a, AddressLookups> {
        Box::pin(configured_host::lookup(
            self,
            name,
            &self.hosts_file,
            &self.search_file,
            &self.signed_hosts,
        ))
    }
}

impl AliasChain {
    fn follow(mut self, kind: QueryType, response: &ValidatedResponse) -> ChainStep {
        let message = &response.message;
        self.security = self.security.min(response.security);
        let wanted = record_type(kind);
        let mut is_alias = false;
        for _ in 0..ALIASES_MAX {
            let alias = message.answers.iter().find_map(|record| match &record.data {
                RData::CNAME(to) if record.name == self.end => Some((record, &to.0)),
                _ => None,
            });
            let Some((record, to)) = alias.filter(|_| kind != QueryType::Cname) else {
                break;
            };
            is_alias = true;
            self.include_record(record);
            self.end = to.clone();
            self.queried_name = None;
        }
        let is_found = |record: &&Record| record.name == self.end && record.record_type() == wanted;
        let found: Vec<&Record> =
            message.answers.iter().filter(is_found).take(RECORDS_MAX).collect();
        let soa = message.authorities.iter().find_map(|record| match &record.data {
            RData::SOA(soa) => Some(record.ttl.min(soa.minimum)),
            _ => None,
        });
        let is_name = message.response_code != ResponseCode::NXDomain;
        match found.is_empty() {
            true if is_alias && is_name && soa.is_none() => ChainStep::Follow(self),
            true => {
                let security = self.security;
                let error = match is_name {
                    true => LookupError::NoData { security },
                    false => LookupError::NxDomain { security },
                };
                // Negative TTL: RFC 2308 §5.
                ChainStep::Done(Err(error), soa.map(|ttl| Duration::from_secs(ttl.into())))
            }
            false => {
                for record in &found {
                    self.include_record(record);
                }
                ChainStep::Done(self.into_answer(&found), None)
            }
        }
    }

    fn include_record(&mut self, record: &Record) {
        self.ttl = self.ttl.min(record.ttl);
    }

    fn into_answer(self, found: &[&Record]) -> LookupResult {
        let Some(canonical) = self.queried_name.or_else(|| to_dns_name(&self.end)) else {
            let why = "a CNAME target is not a valid host name".into();
            return Err(LookupError::Unavailable(why));
        };
        let records = found.iter().filter_map(|record| to_record_data(&record.data));
        Ok(Arc::new(DnsAnswer {
            records: records.collect(),
            canonical_name: canonical,
            security: self.security,
            ttl: Duration::from_secs(self.ttl.into()),
        }))
    }
}
