//! Converts hickory's records and names.

use hickory_proto::rr::{Name, RData, RecordType, rdata::tlsa};

use super::{MxRecord, QueryType, RecordData, SrvRecord};
use crate::{
    DnsName,
    tlsa::{TlsaMatchingType, TlsaRecord, TlsaSelector, TlsaUsage},
};

pub(super) fn record_type(kind: QueryType) -> RecordType {
    match kind {
        QueryType::A => RecordType::A,
        QueryType::Aaaa => RecordType::AAAA,
        QueryType::Mx => RecordType::MX,
        QueryType::Txt => RecordType::TXT,
        QueryType::Tlsa => RecordType::TLSA,
        QueryType::Ptr => RecordType::PTR,
        QueryType::Cname => RecordType::CNAME,
        QueryType::Srv => RecordType::SRV,
    }
}

/// Converts to a hickory name, whose labels may contain any octet (RFC 2181 §11).
pub(super) fn to_hickory_name(name: &DnsName) -> Option<Name> {
    let labels = name.as_str().split('.').map(str::as_bytes);
    let labels = labels.filter(|label| !label.is_empty());
    let mut name = Name::from_labels(labels).ok()?;
    name.set_fqdn(true);
    Some(name)
}

pub(super) fn to_dns_name(name: &Name) -> Option<DnsName> {
    match name.is_root() {
        true => Some(DnsName::root()),
        false => DnsName::parse(&name.to_ascii()).ok(),
    }
}

pub(super) fn to_record_data(data: &RData) -> Option<RecordData> {
    Some(match data {
        RData::A(ip) => RecordData::A(ip.0),
        RData::AAAA(ip) => RecordData::Aaaa(ip.0),
        RData::MX(mx) => RecordData::Mx(MxRecord {
            preference: mx.preference,
            exchange: to_dns_name(&mx.exchange)?,
        }),
        RData::TXT(text) => RecordData::Txt(text.txt_data.concat().into()),
        RData::TLSA(tlsa) => RecordData::Tlsa(tlsa_record(tlsa)),
        RData::PTR(name) => RecordData::Ptr(to_dns_name(&name.0)?),
        RData::CNAME(name) => RecordData::Cname(to_dns_name(&name.0)?),
        RData::SRV(srv) => RecordData::Srv(SrvRecord {
            port: srv.port,
            target: to_dns_name(&srv.target)?,
        }),
        _ => return None,
    })
}

fn tlsa_record(tlsa: &tlsa::TLSA) -> TlsaRecord {
    TlsaRecord {
        usage: TlsaUsage::from(u8::from(tlsa.cert_usage)),
        selector: TlsaSelector::from(u8::from(tlsa.selector)),
        matching_type: TlsaMatchingType::from(u8::from(tlsa.matching)),
        data: tlsa.cert_data.clone().into(),
    }
}
