//! Encoding of DNS questions and answers (RFC 1035 §4). Names in answers are not compressed, as
//! size does not matter here.

use super::{Data, Zone};

const HEADER_BYTES: usize = 12;
/// Size of a datagram unless the client accepts more (RFC 1035 §2.3.4).
const DATAGRAM_BYTES: usize = 512;
/// Lifetime of records in seconds: short, so that a test need not wait after a change.
const TTL: u32 = 5;
/// Longest string within a text record (RFC 1035 §3.3).
const STRING_BYTES_MAX: usize = 255;
/// Longest chain of aliases.
const ALIASES_MAX: usize = 8;
const CLASS_IN: u16 = 1;

const A: u16 = 1;
const CNAME: u16 = 5;
const SOA: u16 = 6;
const PTR: u16 = 12;
const MX: u16 = 15;
const TXT: u16 = 16;
const AAAA: u16 = 28;
/// Type of the EDNS record (RFC 6891 §6.1.1).
const OPT: u16 = 41;

const NO_ERROR: u16 = 0;
const SERVER_FAILURE: u16 = 2;
const NAME_ERROR: u16 = 3;

const IS_ANSWER: u16 = 0x8000;
const IS_CUT_OFF: u16 = 0x0200;
const RECURSION_DESIRED: u16 = 0x0100;
const RECURSION_AVAILABLE: u16 = 0x0080;

struct Question {
    name: String,
    kind: u16,
    /// End of the question, which the answer repeats.
    end: usize,
    /// Size of a datagram that the client accepts, if it supports EDNS.
    datagram_bytes: Option<u16>,
}

/// Answers a message; `None` if it is no question.
pub(super) fn answer(message: &[u8], zone: &mut Zone, is_stream: bool) -> Option<Vec<u8>> {
    let question = question(message)?;
    zone.asked += 1;
    let (mut code, mut answers, mut is_absent) = (NO_ERROR, Vec::new(), false);
    if zone.failing.contains(&question.name) {
        code = SERVER_FAILURE;
    } else {
        let mut name = question.name.clone();
        for _ in 0..ALIASES_MAX {
            let Some(alias) = push_records(zone, &name, question.kind, &mut answers) else {
                break;
            };
            name = alias;
        }
        is_absent = !answers.iter().any(|(kind, _)| *kind == question.kind);
        if !exists(zone, &name) {
            code = NAME_ERROR;
        }
    }
    let room = match (is_stream, question.datagram_bytes) {
        (true, _) => usize::from(u16::MAX),
        (false, said) => usize::from(said.unwrap_or(0)).max(DATAGRAM_BYTES),
    };
    let whole = written(message, &question, code, &answers, is_absent, 0);
    if whole.len() <= room {
        return Some(whole);
    }
    Some(written(message, &question, code, &[], false, IS_CUT_OFF))
}

/// Adds the records of this type. If the name has an alias instead, adds and returns that.
fn push_records(
    zone: &Zone,
    name: &str,
    kind: u16,
    answers: &mut Vec<(u16, Vec<u8>)>,
) -> Option<String> {
    let here = zone.records.get(name)?;
    let mut alias = None;
    for data in here {
        if let Data::Cname(to) = data {
            alias = (kind != CNAME).then(|| to.clone());
        } else if kind_of(data) != kind {
            continue;
        }
        answers.push((kind_of(data), record(name, data)));
    }
    alias
}

/// True if the name has records, or if another name below it does (RFC 8020).
fn exists(zone: &Zone, name: &str) -> bool {
    let below = format!(".{name}");
    let mut names = zone.records.keys();
    names.any(|known| known == name || known.ends_with(&below))
}

fn question(message: &[u8]) -> Option<Question> {
    let header = message.get(..HEADER_BYTES)?;
    let flags = u16::from_be_bytes([header[2], header[3]]);
    let mut at = HEADER_BYTES;
    let mut labels = Vec::new();
    loop {
        let length = usize::from(*message.get(at)?);
        at += 1;
        if length == 0 {
            break;
        }
        let label = message.get(at..at + length)?;
        labels.push(String::from_utf8_lossy(label).to_lowercase());
        at += length;
    }
    let kind = u16::from_be_bytes(message.get(at..at + 2)?.try_into().ok()?);
    let end = at + 4;
    // The only other record in a question is EDNS: the root's name, the type, and the datagram size
    // in place of a class.
    let more: Option<[u8; 5]> = message.get(end..end + 5).and_then(|r| r.try_into().ok());
    let datagram_bytes = match more {
        Some([0, high, low, room @ ..]) if u16::from_be_bytes([high, low]) == OPT => {
            Some(u16::from_be_bytes(room))
        }
        _ => None,
    };
    (flags & IS_ANSWER == 0 && message.len() >= end).then_some(Question {
        name: labels.join("."),
        kind,
        end,
        datagram_bytes,
    })
}

fn written(
    asked: &[u8],
    question: &Question,
    code: u16,
    answers: &[(u16, Vec<u8>)],
    is_absent: bool,
    more_flags: u16,
) -> Vec<u8> {
    let desired = u16::from_be_bytes([asked[2], asked[3]]) & RECURSION_DESIRED;
    let flags = IS_ANSWER | RECURSION_AVAILABLE | desired | more_flags | code;
    let count = |is_there: bool| u16::from(is_there);
    let edns = question.datagram_bytes.is_some();
    let mut out = asked[..2].to_vec();
    let answer_count = u16::try_from(answers.len()).unwrap_or(u16::MAX);
    for number in [flags, 1, answer_count, count(is_absent), count(edns)] {
        out.extend(number.to_be_bytes());
    }
    out.extend_from_slice(&asked[HEADER_BYTES..question.end]);
    answers.iter().for_each(|(_, record)| out.extend(record));
    if is_absent {
        // SOA record with the lifetime of the negative answer (RFC 2308 §3): the root's name,
        // twice, and five numbers of which the last counts.
        let numbers = [1, TTL, TTL, TTL, TTL];
        let data = [0, 0].into_iter();
        let data = data.chain(numbers.into_iter().flat_map(u32::to_be_bytes));
        out.extend(raw_record("", SOA, &data.collect::<Vec<u8>>()));
    }
    if edns {
        let mut record = raw_record("", OPT, &[]);
        // Datagram size in place of the class; extended code, version and flags in place of the
        // lifetime.
        record[3..9].copy_from_slice(&[0x10, 0, 0, 0, 0, 0]);
        out.extend(record);
    }
    out
}

fn kind_of(data: &Data) -> u16 {
    match data {
        Data::A(_) => A,
        Data::Aaaa(_) => AAAA,
        Data::Mx(..) => MX,
        Data::Txt(_) => TXT,
        Data::Ptr(_) => PTR,
        Data::Cname(_) => CNAME,
    }
}

fn record(name: &str, data: &Data) -> Vec<u8> {
    let bytes = match data {
        Data::A(address) => address.octets().to_vec(),
        Data::Aaaa(address) => address.octets().to_vec(),
        Data::Mx(preference, exchange) => {
            [&preference.to_be_bytes(), &name_bytes(exchange)[..]].concat()
        }
        Data::Txt(text) => {
            let strings = text.as_bytes().chunks(STRING_BYTES_MAX);
            let string = |s: &[u8]| [&[u8::try_from(s.len()).unwrap_or(u8::MAX)], s].concat();
            strings.flat_map(string).collect()
        }
        Data::Ptr(host) | Data::Cname(host) => name_bytes(host),
    };
    raw_record(name, kind_of(data), &bytes)
}

fn raw_record(name: &str, kind: u16, data: &[u8]) -> Vec<u8> {
    let mut out = name_bytes(name);
    out.extend(kind.to_be_bytes());
    out.extend(CLASS_IN.to_be_bytes());
    out.extend(TTL.to_be_bytes());
    out.extend(u16::try_from(data.len()).unwrap_or(u16::MAX).to_be_bytes());
    out.extend_from_slice(data);
    out
}

fn name_bytes(name: &str) -> Vec<u8> {
    let mut out = Vec::new();
    for label in name.split('.').filter(|label| !label.is_empty()) {
        out.push(u8::try_from(label.len()).unwrap_or(u8::MAX));
        out.extend_from_slice(label.as_bytes());
    }
    out.push(0);
    out
}

#[cfg(test)]
mod tests {
    use super::super::Dns;

    fn asked(dns: &Dns, name: &str, kind: u16) -> Vec<u8> {
        let mut question = vec![7, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        question.extend(super::name_bytes(name));
        question.extend([0, u8::try_from(kind).unwrap(), 0, 1]);
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.send_to(&question, dns.address().unwrap()).unwrap();
        let mut buffer = vec![0; 4096];
        let length = socket.recv(&mut buffer).unwrap();
        buffer.truncate(length);
        buffer
    }

    #[test]
    fn dns_server_answers_records_nodata_nxdomain_and_servfail() {
        let dns = Dns::start("127.0.0.1:0".parse().unwrap()).unwrap();
        dns.add("example.test MX 10 mx.example.test\nmx.example.test A 192.0.2.7").unwrap();
        let flags = |answer: &[u8]| (answer[3] & 15, answer[7], answer[9]);
        let mx = asked(&dns, "Example.TEST", super::MX);
        assert_eq!(flags(&mx), (0, 1, 0));
        assert!(mx.ends_with(b"\0\x0a\x02mx\x07example\x04test\0"));
        assert!(asked(&dns, "mx.example.test", super::A).ends_with(&[0, 4, 192, 0, 2, 7]));
        assert_eq!(flags(&asked(&dns, "example.test", super::A)), (0, 0, 1));
        assert_eq!(flags(&asked(&dns, "test", super::A)), (0, 0, 1));
        assert_eq!(flags(&asked(&dns, "other.test", super::A)), (3, 0, 1));
        dns.fail("example.test", true);
        assert_eq!(flags(&asked(&dns, "example.test", super::MX)), (2, 0, 0));
        dns.fail("example.test", false);

        dns.add("www.test CNAME mx.example.test").unwrap();
        assert_eq!(flags(&asked(&dns, "www.test", super::A)), (0, 2, 0));
        let long = format!("long.test TXT {}", "x".repeat(600));
        dns.add(&long).unwrap();
        let cut_off = asked(&dns, "long.test", super::TXT);
        assert_eq!((cut_off[2] & 2, cut_off[7]), (2, 0));
    }
}
