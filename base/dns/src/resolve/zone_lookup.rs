//! Lookups for watching a zone change: without a cache, and without DNSSEC validation.

use std::{net::SocketAddr, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use hickory_proto::{
    op::{DnsRequest, DnsRequestOptions, Query, ResponseCode},
    rr::{RData, Record, RecordType},
};

use super::{
    LookupError, NameServers, RecordData,
    records::{to_dns_name, to_hickory_name, to_record_data},
    server::{NameServer, QueryTimeouts},
    server_list::{PORT, ServerList},
};
use crate::{DnsName, tlsa::TlsaRecord};

const TIMEOUTS: QueryTimeouts =
    QueryTimeouts { attempt_timeout: Duration::from_secs(3), retries: 2 };

/// Maximum length of a CNAME chain.
const ALIASES_MAX: usize = 8;

/// Maximum number of NS records used; the root zone has as many.
const NAME_SERVERS_MAX: usize = 13;

/// Queries servers in order, until one answers.
#[derive(Clone, Debug)]
pub struct ZoneLookup(Vec<NameServers>);

impl ZoneLookup {
    /// Creates a lookup through these servers.
    pub fn new(servers: NameServers) -> ZoneLookup {
        ZoneLookup(vec![servers])
    }

    /// Returns a lookup that first tries `servers`, which may know only their own zones.
    pub fn preferring(&self, servers: &[SocketAddr]) -> ZoneLookup {
        let mut all = self.0.clone();
        all.insert(0, NameServers::Addresses(servers.to_vec()));
        ZoneLookup(all)
    }

    /// Follows CNAME records to the last name, which need not exist.
    pub async fn canonical_name(&self, name: &DnsName) -> Result<DnsName, LookupError> {
        let mut name = name.clone();
        for _ in 0..=ALIASES_MAX {
            let records = self.query(&name, RecordType::CNAME).await?;
            let target = records.iter().find_map(|record| match &record.data {
                RData::CNAME(target) => to_dns_name(&target.0),
                _ => None,
            });
            match target {
                Some(target) => name = target,
                None => return Ok(name),
            }
        }
        Err(unavailable("too many CNAME records"))
    }

    /// Returns the apex of the zone that contains `name`.
    pub async fn zone_of(&self, name: &DnsName) -> Result<DnsName, LookupError> {
        let mut next = Some(name.clone());
        while let Some(apex) = next {
            for record in self.query(&apex, RecordType::SOA).await? {
                // The answer for an alias has the SOA record of its target.
                if record.record_type() == RecordType::SOA
                    && to_dns_name(&record.name).as_ref() == Some(&apex)
                {
                    return Ok(apex);
                }
            }
            next = apex.parent();
        }
        Err(unavailable("no SOA record found"))
    }

    /// Returns the known addresses of the authoritative servers for `name`.
    pub async fn name_servers(&self, name: &DnsName) -> Result<Vec<SocketAddr>, LookupError> {
        let zone = self.zone_of(name).await?;
        let mut hosts = Vec::new();
        for record in self.query(&zone, RecordType::NS).await? {
            if let RData::NS(host) = &record.data {
                hosts.extend(to_dns_name(&host.0));
            }
        }
        hosts.truncate(NAME_SERVERS_MAX);
        let mut addresses = Vec::new();
        for host in hosts {
            for kind in [RecordType::A, RecordType::AAAA] {
                for record in self.query(&host, kind).await.unwrap_or_default() {
                    addresses.extend(record.data.ip_addr().map(|ip| SocketAddr::new(ip, PORT)));
                }
            }
        }
        Ok(addresses)
    }

    /// True if `name` has a TXT record with this text.
    pub async fn has_txt(&self, name: &DnsName, text: &str) -> Result<bool, LookupError> {
        let records = self.query(name, RecordType::TXT).await?;
        let wanted = Some(RecordData::Txt(text.as_bytes().into()));
        Ok((records.iter()).any(|record| to_record_data(&record.data) == wanted))
    }

    /// Returns the TLSA records of `name`, if any, and the longest TTL in the answer.
    pub fn tlsa_records<'a>(
        &'a self,
        name: &'a DnsName,
    ) -> BoxFuture<'a, Result<(Vec<TlsaRecord>, Duration), LookupError>> {
        Box::pin(async move {
            let (mut found, mut ttl) = (Vec::new(), 0_u32);
            for record in self.query(name, RecordType::TLSA).await? {
                ttl = ttl.max(record.ttl);
                if let Some(RecordData::Tlsa(tlsa)) = to_record_data(&record.data) {
                    found.push(tlsa);
                }
            }
            Ok((found, Duration::from_secs(ttl.into())))
        })
    }

    /// Returns the answer section.
    async fn query(&self, name: &DnsName, kind: RecordType) -> Result<Vec<Record>, LookupError> {
        let name = to_hickory_name(name).ok_or_else(|| unavailable("invalid name"))?;
        let request =
            DnsRequest::from_query(Query::query(name, kind), DnsRequestOptions::default());
        let mut failure = "no DNS server is configured".to_owned();
        for source in &self.0 {
            let (servers, _) = ServerList::new(source, TIMEOUTS).current();
            for server in servers.iter() {
                match answers(server, &request).await {
                    Ok(records) => return Ok(records),
                    Err(error) => failure = format!("{}: {error}", server.address()),
                }
            }
        }
        Err(unavailable(&failure))
    }
}

async fn answers(server: &NameServer, request: &DnsRequest) -> Result<Vec<Record>, String> {
    let response = (server.query(request).boxed().await).map_err(|error| error.to_string())?;
    let is_referral = response.answers.is_empty()
        && !response.authoritative
        && !response.recursion_available
        && (response.authorities.iter()).any(|record| record.record_type() == RecordType::NS);
    match response.response_code {
        ResponseCode::NoError if is_referral => Err("not authoritative".to_owned()),
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(response.answers.clone()),
        code => Err(code.to_string()),
    }
}

fn unavailable(reason: &str) -> LookupError {
    LookupError::Unavailable(reason.into())
}
