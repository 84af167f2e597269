//! Fake resolver for tests.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_dns::{
    DnsName,
    resolve::{DnsAnswer, DnssecStatus, LookupError, LookupResult, QueryType, RecordData, Resolve},
};
use parking_lot::Mutex;

/// Resolver that serves records added by a test. Unknown names return NXDOMAIN, and other types of
/// a known name return no records. Answers are [`DnssecStatus::Insecure`] unless the test sets
/// another status.
#[derive(Default)]
pub struct FakeResolver {
    answers: Mutex<HashMap<(DnsName, QueryType), LookupResult>>,
    security: Mutex<HashMap<DnsName, DnssecStatus>>,
    queries: Mutex<Vec<(DnsName, QueryType)>>,
}

/// Maximum number of CNAMEs followed per lookup.
const ALIASES_MAX: usize = 8;

impl FakeResolver {
    /// Creates a resolver without records.
    pub fn new() -> FakeResolver {
        FakeResolver::default()
    }

    /// Adds a record.
    ///
    /// # Panics
    /// Panics if `name` is not a valid name.
    pub fn add(&self, name: &str, data: RecordData) -> &FakeResolver {
        let name = DnsName::parse_printable(name).expect("a test's name");
        let kind = match &data {
            RecordData::A(_) => QueryType::A,
            RecordData::Aaaa(_) => QueryType::Aaaa,
            RecordData::Mx(_) => QueryType::Mx,
            RecordData::Txt(_) => QueryType::Txt,
            RecordData::Tlsa(_) => QueryType::Tlsa,
            RecordData::Ptr(_) => QueryType::Ptr,
            RecordData::Cname(_) => QueryType::Cname,
            RecordData::Srv(_) => QueryType::Srv,
        };
        let mut answers = self.answers.lock();
        let entry = answers.entry((name.clone(), kind));
        let entry = entry.or_insert_with(|| {
            Ok(Arc::new(DnsAnswer {
                records: Vec::new(),
                canonical_name: name,
                security: DnssecStatus::Insecure,
                ttl: Duration::from_secs(300),
            }))
        });
        if let Ok(answer) = entry {
            Arc::make_mut(answer).records.push(data);
        }
        self
    }

    /// Makes lookups of this name and type fail with `error`.
    ///
    /// # Panics
    /// Panics if `name` is not a valid name.
    pub fn fail(&self, name: &str, kind: QueryType, error: LookupError) -> &FakeResolver {
        let name = DnsName::parse_printable(name).expect("a test's name");
        self.answers.lock().insert((name, kind), Err(error));
        self
    }

    /// Removes the records of a name and type.
    ///
    /// # Panics
    /// Panics if `name` is not a valid name.
    pub fn clear(&self, name: &str, kind: QueryType) -> &FakeResolver {
        let name = DnsName::parse_printable(name).expect("a test's name");
        self.answers.lock().remove(&(name, kind));
        self
    }

    /// Sets the DNSSEC status of all records at a name.
    ///
    /// # Panics
    /// Panics if `name` is not a valid name.
    pub fn set_dnssec_status(&self, name: &str, security: DnssecStatus) -> &FakeResolver {
        let name = DnsName::parse_printable(name).expect("a test's name");
        self.security.lock().insert(name, security);
        self
    }

    /// All lookups so far, in order.
    pub fn queries(&self) -> Vec<(DnsName, QueryType)> {
        self.queries.lock().clone()
    }

    fn answer(&self, name: &DnsName, kind: QueryType) -> LookupResult {
        let answers = self.answers.lock();
        let security_of = |name: &DnsName| {
            let known = self.security.lock();
            known.get(name).copied().unwrap_or(DnssecStatus::Insecure)
        };
        let mut at = name.clone();
        let mut security = security_of(&at);
        for _ in 0..ALIASES_MAX {
            match answers.get(&(at.clone(), kind)) {
                Some(Ok(answer)) => {
                    let mut answer = DnsAnswer::clone(answer);
                    answer.security = security;
                    return Ok(Arc::new(answer));
                }
                Some(Err(error)) => return Err(error.clone()),
                None => {}
            }
            let alias = answers.get(&(at.clone(), QueryType::Cname));
            let alias = alias.and_then(|alias| alias.as_ref().ok()?.names().next().cloned());
            let Some(to) = alias else {
                return match answers.keys().any(|(known, _)| *known == at) {
                    true => Err(LookupError::NoData { security }),
                    false => Err(LookupError::NxDomain { security }),
                };
            };
            at = to;
            security = security.min(security_of(&at));
        }
        Err(LookupError::Unavailable("too many CNAME records".into()))
    }
}

impl Resolve for FakeResolver {
    fn lookup<'a>(&'a self, name: &'a DnsName, kind: QueryType) -> BoxFuture<'a, LookupResult> {
        self.queries.lock().push((name.clone(), kind));
        Box::pin(std::future::ready(self.answer(name, kind)))
    }
}
