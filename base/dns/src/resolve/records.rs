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
pub(crate) fn to_hickory_name(name: &DnsName) -> Option<Name> {
    let labels = name.as_str().split('.').map(str::as_bytes);
    let labels = labels.filter(|label| !label.is_empty());
    let mut name = Name::from_labels(labels).ok()?;
    name.set_fqdn(true);
    Some(name)
}

/// Converts from the raw labels, because hickory's text form escapes characters such as the slash
/// of a classless delegation (RFC 2317 §4).
pub(super) fn to_dns_name(name: &Name) -> Option<DnsName> {
    if name.is_root() {
        return Some(DnsName::root());
    }
    let labels: Vec<&[u8]> = name.iter().collect();
    // As text, such a label would be split or IDNA-mapped into a different name.
    if labels.iter().any(|label| label.contains(&b'.') || !label.is_ascii()) {
        return None;
    }
    DnsName::parse(std::str::from_utf8(&labels.join(&b'.')).ok()?).ok()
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
        RData::SRV(srv) => {
            RecordData::Srv(SrvRecord { port: srv.port, target: to_dns_name(&srv.target)? })
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raw_labels_convert_unchanged_or_not_at_all() {
        for character in (0..=255).map(char::from) {
            let label = format!("{character}0{character}25");
            let name = Name::from_labels([label.as_bytes(), "test".as_bytes()]).unwrap();
            let is_valid = character.is_ascii_alphanumeric() || "-_/".contains(character);
            let converted = to_dns_name(&name).as_ref().and_then(to_hickory_name);
            assert_eq!(converted, is_valid.then_some(name), "{label:?}");
        }
    }
}
