//! Text form of records in tests.

use mailrook_dns::{
    DnsName,
    resolve::{MxRecord, QueryType, RecordData, SrvRecord},
    tlsa::TlsaRecord,
};

/// Name of a record type.
pub(super) fn type_name(kind: QueryType) -> &'static str {
    match kind {
        QueryType::A => "A",
        QueryType::Aaaa => "AAAA",
        QueryType::Mx => "MX",
        QueryType::Txt => "TXT",
        QueryType::Tlsa => "TLSA",
        QueryType::Ptr => "PTR",
        QueryType::Cname => "CNAME",
        QueryType::Srv => "SRV",
    }
}

/// Parses `NAME TYPE DATA`.
pub(super) fn parse(line: &str) -> Option<(DnsName, RecordData)> {
    let (name, rest) = line.split_once(' ')?;
    let (kind, data) = rest.trim_start().split_once(' ')?;
    let data = data.trim();
    let mut words = data.split_whitespace();
    let data = match kind {
        "A" => RecordData::A(data.parse().ok()?),
        "AAAA" => RecordData::Aaaa(data.parse().ok()?),
        "MX" => RecordData::Mx(MxRecord {
            preference: words.next()?.parse().ok()?,
            exchange: parse_host(words.next()?)?,
        }),
        "TXT" => RecordData::Txt(data.as_bytes().into()),
        "TLSA" => {
            let mut number = || words.next()?.parse::<u8>().ok();
            let (usage, selector, matching) = (number()?, number()?, number()?);
            RecordData::Tlsa(TlsaRecord {
                usage: usage.into(),
                selector: selector.into(),
                matching_type: matching.into(),
                data: hex::decode(words.next()?).ok()?.into(),
            })
        }
        "PTR" => RecordData::Ptr(parse_host(data)?),
        "CNAME" => RecordData::Cname(parse_host(data)?),
        "SRV" => {
            // Priority and weight come first.
            let mut words = words.skip(2);
            RecordData::Srv(SrvRecord {
                port: words.next()?.parse().ok()?,
                target: parse_host(words.next()?)?,
            })
        }
        _ => return None,
    };
    Some((DnsName::parse_printable(name).ok()?, data))
}

fn parse_host(text: &str) -> Option<DnsName> {
    match text {
        "." => Some(DnsName::root()),
        text => DnsName::parse(text).ok(),
    }
}
