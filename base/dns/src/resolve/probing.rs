//! Resolver that validates DNSSEC only if its name servers return signatures. Many routers and
//! container resolvers strip them, which would make every signed name bogus.
//!
//! Each server list is probed once. After the first valid signature, validation stays on; otherwise
//! an attacker could disable DANE by stripping signatures.

use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{
    AddressLookups, LookupError, LookupResult, QueryType, Resolve, Resolver, ResolverError,
    ResolverSettings, upstream::Upstream,
};
use crate::DnsName;

/// Interval at which servers that drop signatures are probed again.
const UNSIGNED_PROBE_INTERVAL: Duration = Duration::from_secs(600);

/// Probe interval while answers are bogus, to detect that all signatures are being stripped.
const BOGUS_PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// Resolver that validates once it has seen the root's signatures. An on-path attacker can prevent
/// that; if this matters, configure validation as mandatory.
pub struct DnssecProbingResolver {
    validating: Resolver,
    non_validating: Resolver,
    state: Mutex<ProbeState>,
}

#[derive(Clone, Copy)]
struct ProbeState {
    /// Version of the server list that was probed.
    generation: u64,
    signatures: SignatureSupport,
}

#[derive(Clone, Copy)]
enum SignatureSupport {
    /// No server has answered yet.
    Unknown,
    /// The servers return signatures. Holds the time of the last probe triggered by a bogus answer.
    Present(Option<Instant>),
    /// The servers did not return signatures when probed at this time.
    Missing(Instant),
}

impl DnssecProbingResolver {
    /// Creates a resolver; needs a running Tokio runtime. `validate` in the settings is ignored.
    pub fn new(settings: ResolverSettings) -> Result<DnssecProbingResolver, ResolverError> {
        let upstream = Upstream::new(&settings);
        let with = |validate| {
            let settings = ResolverSettings { validate, ..settings.clone() };
            Resolver::with_upstream(upstream.clone(), &settings)
        };
        Ok(DnssecProbingResolver::from_resolvers(with(true)?, with(false)?))
    }

    /// Combines a validating resolver and a non-validating one for the same servers.
    pub fn from_resolvers(validating: Resolver, plain: Resolver) -> DnssecProbingResolver {
        let state = ProbeState {
            generation: validating.generation(),
            signatures: SignatureSupport::Unknown,
        };
        DnssecProbingResolver { validating, non_validating: plain, state: Mutex::new(state) }
    }

    /// Chooses the resolver for the next lookup, probing the servers if needed.
    async fn choose_resolver(&self) -> &Resolver {
        let generation = self.validating.generation();
        let known = *self.state.lock();
        let finding = match known.signatures {
            _ if known.generation != generation => SignatureSupport::Unknown,
            SignatureSupport::Present(_) => return &self.validating,
            SignatureSupport::Missing(looked) if looked.elapsed() < UNSIGNED_PROBE_INTERVAL => {
                return &self.non_validating;
            }
            finding => finding,
        };
        let found = match self.are_signatures_missing().await {
            Some(true) => {
                if matches!(finding, SignatureSupport::Unknown) {
                    tracing::warn!(
                        "the DNS servers strip DNSSEC signatures, so responses are not validated \
                         and DANE is disabled; use a local validating resolver, such as unbound"
                    );
                }
                SignatureSupport::Missing(Instant::now())
            }
            Some(false) => SignatureSupport::Present(None),
            // No server responded; the lookup itself will report the failure.
            None => finding,
        };
        *self.state.lock() = ProbeState { generation, signatures: found };
        match found {
            SignatureSupport::Missing(_) => &self.non_validating,
            SignatureSupport::Unknown | SignatureSupport::Present(_) => &self.validating,
        }
    }

    /// Probes the servers by looking up the signed root zone. True if they strip its signatures;
    /// `None` if no server answers.
    async fn are_signatures_missing(&self) -> Option<bool> {
        match self.validating.lookup_uncached(&DnsName::root(), QueryType::A).await {
            Err(LookupError::Bogus) => Some(true),
            Ok(_) => Some(false),
            Err(error) => error.is_not_found().then_some(false),
        }
    }

    /// Logs an error if answers are bogus because the servers drop all signatures.
    async fn warn_if_signatures_missing(&self) {
        {
            let mut state = self.state.lock();
            match &mut state.signatures {
                SignatureSupport::Present(looked)
                    if looked.is_none_or(|looked| looked.elapsed() >= BOGUS_PROBE_INTERVAL) =>
                {
                    *looked = Some(Instant::now());
                }
                _ => return,
            }
        }
        if self.are_signatures_missing().await == Some(true) {
            tracing::error!(
                "the DNS servers have stopped returning DNSSEC signatures: outbound mail is \
                 deferred to prevent a DANE downgrade; fix the servers or replace them in \
                 dns.servers, or restart to send mail without DANE"
            );
        }
    }
}

impl Resolve for DnssecProbingResolver {
    fn lookup<'a>(&'a self, name: &'a DnsName, kind: QueryType) -> BoxFuture<'a, LookupResult> {
        Box::pin(async move {
            let lookup = self.choose_resolver().await.lookup(name, kind).await;
            if lookup == Err(LookupError::Bogus) {
                self.warn_if_signatures_missing().await;
            }
            lookup
        })
    }

    fn lookup_configured_host<'a>(&'a self, name: &'a DnsName) -> BoxFuture<'a, AddressLookups> {
        Box::pin(async move {
            let lookups = self.choose_resolver().await.lookup_configured_host(name).await;
            if lookups.contains(&Err(LookupError::Bogus)) {
                self.warn_if_signatures_missing().await;
            }
            lookups
        })
    }
}
