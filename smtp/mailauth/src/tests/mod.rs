//! External evidence: the examples of the RFCs, the test suite of openspf.org, and the results of other programs for
//! the same mail.

mod dkim_peers;
mod dmarc;
mod rfc;
mod spf_peers;
mod suite;

use std::{
    io::Write,
    path::Path,
    process::{Command, Stdio},
};

use mailrook_dns::{
    DnsName,
    resolve::{LookupError, MxRecord, QueryType, RecordData},
};
use mailrook_test_dns::FakeResolver;
use serde_json::Value;

/// Calls a function of `peers.py` with Debian's Python, which has the packages.
fn peer(function: &str, question: &Value) -> Value {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/peers.py");
    let mut child = Command::new("/usr/bin/python3")
        .arg(script)
        .arg(function)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("python3: `apt-get install` the packages of tests/packages.txt");
    let mut input = child.stdin.take().unwrap();
    input.write_all(question.to_string().as_bytes()).unwrap();
    drop(input);
    let output = child.wait_with_output().unwrap();
    assert!(
        output.status.success(),
        "peers.py fails; are the packages of tests/packages.txt installed?"
    );
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Resolver with a zone from `peers.py`. Names that cannot be looked up are left out.
fn resolver(zone: &Value) -> FakeResolver {
    let resolver = FakeResolver::new();
    for (name, kinds) in zone.as_object().unwrap() {
        if DnsName::parse_printable(name).is_err() {
            continue;
        }
        for (kind, records) in kinds.as_object().unwrap() {
            let Some(records) = records.as_array() else {
                resolver.fail(name, kind_of(kind), LookupError::Timeout);
                continue;
            };
            for data in records.iter().filter_map(|record| data(kind, record)) {
                resolver.add(name, data);
            }
        }
    }
    resolver
}

fn kind_of(name: &str) -> QueryType {
    match name {
        "A" => QueryType::A,
        "AAAA" => QueryType::Aaaa,
        "CNAME" => QueryType::Cname,
        "MX" => QueryType::Mx,
        "PTR" => QueryType::Ptr,
        "TXT" => QueryType::Txt,
        _ => panic!("{name}"),
    }
}

/// Parses a record; `None` if it has an invalid name.
fn data(kind: &str, record: &Value) -> Option<RecordData> {
    let name = |value: &Value| match value.as_str().unwrap() {
        "" => Some(DnsName::root()),
        name => DnsName::parse(name).ok(),
    };
    Some(match kind {
        "A" => RecordData::A(record.as_str().unwrap().parse().unwrap()),
        "AAAA" => RecordData::Aaaa(record.as_str().unwrap().parse().unwrap()),
        "CNAME" => RecordData::Cname(name(record)?),
        "MX" => RecordData::Mx(MxRecord {
            preference: record[0].as_u64().unwrap().try_into().unwrap(),
            exchange: name(&record[1])?,
        }),
        "PTR" => RecordData::Ptr(name(record)?),
        _ => RecordData::Txt(record.as_str().unwrap().as_bytes().into()),
    })
}
