//! DNS lookups: the [`Resolve`] trait, query types and answers.

mod cache;
mod configured_host;
mod delegation;
mod dname;
mod probing;
mod records;
mod resolver;
mod response;
mod runtime;
mod server;
mod server_list;
mod special_use;
mod upstream;
mod validator;
mod zone_lookup;

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use thiserror::Error;

pub use cache::{
    ENTRY_BYTES_MIN, FAILURE_TTL, NEGATIVE_TTL_MAX, NEGATIVE_TTL_MIN, POSITIVE_TTL_MAX,
};
pub use probing::DnssecProbingResolver;
pub(crate) use records::to_hickory_name;
pub use resolver::{NameServers, Resolver, ResolverError, ResolverSettings};
pub use zone_lookup::ZoneLookup;

use crate::{DnsName, tlsa::TlsaRecord};

/// DNSSEC validation mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validation {
    /// Validates if the servers return signatures.
    Auto,
    /// Always validates.
    On,
    /// Never validates.
    Off,
}

/// Opens a resolver; needs a running Tokio runtime. `validation` replaces `settings.validate`.
///
/// # Errors
/// Fails if the settings are not valid.
pub fn open_resolver(
    settings: ResolverSettings,
    validation: Validation,
) -> Result<Arc<dyn Resolve>, ResolverError> {
    let validate = validation == Validation::On;
    Ok(match validation {
        Validation::Auto => Arc::new(DnssecProbingResolver::new(settings)?),
        Validation::On | Validation::Off => {
            Arc::new(Resolver::new(ResolverSettings { validate, ..settings })?)
        }
    })
}

/// Record type of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum QueryType {
    /// IPv4 addresses.
    A,
    /// IPv6 addresses.
    Aaaa,
    /// Mail hosts.
    Mx,
    /// Text records.
    Txt,
    /// Certificate associations (RFC 6698).
    Tlsa,
    /// Reverse DNS names.
    Ptr,
    /// CNAME of a name, which this query does not follow.
    Cname,
    /// Hosts and ports of a service (RFC 2782).
    Srv,
}

/// Data of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordData {
    /// An IPv4 address.
    A(Ipv4Addr),
    /// An IPv6 address.
    Aaaa(Ipv6Addr),
    /// Mail host.
    Mx(MxRecord),
    /// Text record, with its strings joined (RFC 7208 §3.3).
    Txt(Box<[u8]>),
    /// Certificate association.
    Tlsa(TlsaRecord),
    /// Reverse DNS name.
    Ptr(DnsName),
    /// Target of an alias.
    Cname(DnsName),
    /// Host of a service.
    Srv(SrvRecord),
}

/// An SRV record, without its weights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvRecord {
    /// Port of the service.
    pub port: u16,
    /// Target host. The root means that the domain does not offer the service.
    pub target: DnsName,
}

/// An MX record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MxRecord {
    /// Lower values are tried first.
    pub preference: u16,
    /// Mail host. The root denotes a null MX (RFC 7505).
    pub exchange: DnsName,
}

/// DNSSEC status of an answer (RFC 4035 §4.3). A bogus answer is an error: [`LookupError::Bogus`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DnssecStatus {
    /// Not validated.
    Indeterminate,
    /// Proven to be unsigned.
    Insecure,
    /// Signed, including every alias in the chain, and validated up to a trust anchor.
    Secure,
}

impl DnssecStatus {
    /// True for [`DnssecStatus::Secure`].
    pub fn is_secure(self) -> bool {
        self == DnssecStatus::Secure
    }
}

/// Records of the queried type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsAnswer {
    /// The records. Empty if none was usable, for example because the host names were invalid.
    pub records: Vec<RecordData>,
    /// Owner name of the records, after following all aliases.
    pub canonical_name: DnsName,
    /// Weakest DNSSEC status among all records that led to the answer.
    pub security: DnssecStatus,
    /// Time for which the answer may be cached.
    pub ttl: Duration,
}

/// Failed lookup. `NxDomain` and `NoData` mean that the records do not exist; with the other
/// variants, their existence is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum LookupError {
    /// The name does not exist (NXDOMAIN).
    #[error("the name does not exist")]
    NxDomain {
        /// DNSSEC status of the denial.
        security: DnssecStatus,
    },
    /// The name exists, but has no records of this type.
    #[error("the name has no records of this type")]
    NoData {
        /// DNSSEC status of the denial.
        security: DnssecStatus,
    },
    /// DNSSEC validation failed.
    #[error("the response failed DNSSEC validation")]
    Bogus,
    /// All servers timed out.
    #[error("the DNS query timed out")]
    Timeout,
    /// The servers failed or refused to answer.
    #[error("the DNS lookup failed: {0}")]
    Unavailable(Arc<str>),
}

impl LookupError {
    /// True if the name or records do not exist, as opposed to a failed lookup.
    pub fn is_not_found(&self) -> bool {
        matches!(self, LookupError::NxDomain { .. } | LookupError::NoData { .. })
    }
}

/// Result of a lookup.
pub type LookupResult = Result<Arc<DnsAnswer>, LookupError>;

/// DNS resolver.
pub trait Resolve: Send + Sync {
    /// Looks up the records of a type, following aliases.
    fn lookup<'a>(&'a self, name: &'a DnsName, kind: QueryType) -> BoxFuture<'a, LookupResult>;

    /// Looks up a host named in the configuration. It may be in the hosts file, under a search
    /// domain, or in an internal zone.
    fn lookup_configured_host<'a>(&'a self, name: &'a DnsName) -> BoxFuture<'a, AddressLookups> {
        Box::pin(lookup_addresses(self, name))
    }
}

/// Results of a host's A and AAAA lookups, in this order.
pub type AddressLookups = [LookupResult; 2];

/// Looks up the A and AAAA records of a host concurrently.
pub async fn lookup_addresses(
    resolver: &(impl Resolve + ?Sized),
    name: &DnsName,
) -> AddressLookups {
    let (v4, v6) =
        tokio::join!(resolver.lookup(name, QueryType::A), resolver.lookup(name, QueryType::Aaaa));
    [v4, v6]
}

impl DnsAnswer {
    /// MX records, unordered.
    pub fn mx_records(&self) -> impl Iterator<Item = &MxRecord> {
        self.records.iter().filter_map(|data| match data {
            RecordData::Mx(mx) => Some(mx),
            _ => None,
        })
    }

    /// A and AAAA records.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.records.iter().filter_map(|data| match data {
            RecordData::A(ip) => Some(IpAddr::V4(*ip)),
            RecordData::Aaaa(ip) => Some(IpAddr::V6(*ip)),
            _ => None,
        })
    }

    /// TXT records.
    pub fn txt_records(&self) -> impl Iterator<Item = &[u8]> {
        self.records.iter().filter_map(|data| match data {
            RecordData::Txt(text) => Some(&**text),
            _ => None,
        })
    }

    /// TLSA records.
    pub fn tlsa_records(&self) -> impl Iterator<Item = &TlsaRecord> {
        self.records.iter().filter_map(|data| match data {
            RecordData::Tlsa(record) => Some(record),
            _ => None,
        })
    }

    /// SRV records.
    pub fn srv_records(&self) -> impl Iterator<Item = &SrvRecord> {
        self.records.iter().filter_map(|data| match data {
            RecordData::Srv(record) => Some(record),
            _ => None,
        })
    }

    /// Targets of PTR and CNAME records.
    pub fn names(&self) -> impl Iterator<Item = &DnsName> {
        self.records.iter().filter_map(|data| match data {
            RecordData::Ptr(name) | RecordData::Cname(name) => Some(name),
            _ => None,
        })
    }
}
