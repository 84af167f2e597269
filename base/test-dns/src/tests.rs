//! The resolver against the test server: signed and unsigned names, and faults.

mod delegations;
mod dns_lists;
mod knot;
mod servers;
mod validation;

use std::time::Duration;

use mailrook_dns::resolve::{DnssecProbingResolver, DnssecStatus, LookupError, Resolve};

use super::*;

const TLSA: &str = "3 1 1 0707070707070707070707070707070707070707070707070707070707070707";

async fn server() -> TestDnsServer {
    let dns = TestDnsServer::start().await.unwrap();
    dns.add_records(
        "example.test MX 10 mx.example.test
         mx.example.test A 192.0.2.1
         mx.example.test AAAA 2001:db8::1
         alias.test CNAME example.test
         out.test CNAME plain.test
         plain.test MX 10 mx.plain.test
         mx.plain.test A 192.0.2.2",
    );
    dns.add_records(&format!("_25._tcp.mx.example.test TLSA {TLSA}"));
    dns.mark_unsigned("plain.test");
    dns
}

/// Answer as a short text.
async fn ask(resolver: &Resolver, name: &str, kind: QueryType) -> String {
    match resolver.lookup(&DnsName::parse(name).unwrap(), kind).await {
        Ok(answer) => format!("{} {:?}", answer.records.len(), answer.security),
        Err(LookupError::NxDomain { security }) => format!("no name {security:?}"),
        Err(LookupError::NoData { security }) => format!("no records {security:?}"),
        Err(LookupError::Bogus) => "bogus".to_owned(),
        Err(LookupError::Timeout | LookupError::Unavailable(_)) => "unavailable".to_owned(),
    }
}

#[tokio::test]
async fn what_is_signed_and_what_is_not() {
    let dns = server().await;
    let resolver = dns.resolver();
    for (name, kind, expected) in [
        ("example.test", QueryType::Mx, "1 Secure"),
        ("alias.test", QueryType::Mx, "1 Secure"),
        ("_25._tcp.mx.example.test", QueryType::Tlsa, "1 Secure"),
        ("mx.example.test", QueryType::Aaaa, "1 Secure"),
        ("plain.test", QueryType::Mx, "1 Insecure"),
        ("mx.plain.test", QueryType::A, "1 Insecure"),
        // An alias has the status of its target at most.
        ("out.test", QueryType::Mx, "1 Insecure"),
        ("example.test", QueryType::Txt, "no records Secure"),
        ("nothing.test", QueryType::A, "no name Secure"),
        ("_25._tcp.example.test", QueryType::Tlsa, "no name Secure"),
        ("plain.test", QueryType::Txt, "no records Insecure"),
        ("nothing.plain.test", QueryType::A, "no name Insecure"),
    ] {
        assert_eq!(ask(&resolver, name, kind).await, expected, "{name} {kind:?}");
    }
}

#[tokio::test]
async fn without_validation_nothing_is_known_of_signatures() {
    let dns = server().await;
    dns.set_fault("example.test", Some(SimulatedDnsFault::Bogus));
    let settings = ResolverSettings { validate: false, ..dns.settings() };
    let resolver = Resolver::new(settings).unwrap();
    assert_eq!(ask(&resolver, "example.test", QueryType::Mx).await, "1 Indeterminate");
    let none = ask(&resolver, "nothing.test", QueryType::A).await;
    assert_eq!(none, "no name Indeterminate");
}

#[tokio::test]
async fn another_root_key_makes_all_of_it_bogus() {
    let (dns, other) = (server().await, server().await);
    let folder = std::env::temp_dir().join(format!("mailrook-anchor-{}", dns.address().port()));
    for (anchor, expected) in [(dns.trust_anchor(), "1 Secure"), (other.trust_anchor(), "bogus")] {
        fs::write(&folder, anchor).unwrap();
        let settings = ResolverSettings { trust_anchor: Some(folder.clone()), ..dns.settings() };
        let resolver = Resolver::new(settings).unwrap();
        assert_eq!(ask(&resolver, "example.test", QueryType::Mx).await, expected);
    }
    fs::remove_file(&folder).unwrap();
}

#[tokio::test]
async fn faults_are_no_answers() {
    for (fault, expected) in [
        (SimulatedDnsFault::NoAnswer, "unavailable"),
        (SimulatedDnsFault::ServFail, "unavailable"),
        (SimulatedDnsFault::Refused, "unavailable"),
        (SimulatedDnsFault::WrongId, "unavailable"),
        (SimulatedDnsFault::Bogus, "bogus"),
        (SimulatedDnsFault::Truncated, "1 Secure"),
    ] {
        let dns = server().await;
        dns.set_fault("example.test", Some(fault));
        let said = ask(&dns.resolver(), "example.test", QueryType::Mx).await;
        assert_eq!(said, expected, "{fault:?}");
        if fault == SimulatedDnsFault::Truncated {
            assert_eq!(dns.query_count("example.test", QueryType::Mx), (1, 1));
        }
    }
}

#[tokio::test]
async fn a_long_answer_comes_over_tcp() {
    let dns = server().await;
    for i in 0..60 {
        dns.add_records(&format!("long.test TXT {i} {}", "x".repeat(200)));
    }
    assert_eq!(ask(&dns.resolver(), "long.test", QueryType::Txt).await, "60 Secure");
    assert!(dns.query_count("long.test", QueryType::Txt).1 > 0);
}

#[tokio::test]
async fn answers_and_their_absence_are_kept_and_forgotten() {
    let dns = server().await;
    let brief = DnsName::parse("brief.test").unwrap();
    dns.add_record(brief, RecordData::A([192, 0, 2, 9].into()), 1);
    let resolver = dns.resolver();
    for _ in 0..3 {
        assert_eq!(ask(&resolver, "example.test", QueryType::Mx).await, "1 Secure");
        assert_eq!(ask(&resolver, "nothing.test", QueryType::A).await, "no name Secure");
        assert_eq!(ask(&resolver, "brief.test", QueryType::A).await, "1 Secure");
    }
    for (name, kind) in [
        ("example.test", QueryType::Mx),
        ("nothing.test", QueryType::A),
        ("brief.test", QueryType::A),
    ] {
        assert_eq!(dns.query_count(name, kind), (1, 0), "{name}");
    }
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    dns.remove("brief.test");
    assert_eq!(ask(&resolver, "brief.test", QueryType::A).await, "no name Secure");
}

#[tokio::test]
async fn servers_that_drop_signatures_are_asked_without() {
    let dns = server().await;
    let probing = || {
        let plain = ResolverSettings { validate: false, ..dns.settings() };
        DnssecProbingResolver::from_resolvers(dns.resolver(), Resolver::new(plain).unwrap())
    };
    let name = DnsName::parse("example.test").unwrap();
    let security = async |resolver: &DnssecProbingResolver| {
        let answer = resolver.lookup(&name, QueryType::Mx).await.unwrap();
        (answer.records.len(), answer.security)
    };
    assert_eq!(security(&probing()).await, (1, DnssecStatus::Secure));
    dns.drop_signatures(true);
    assert_eq!(ask(&dns.resolver(), "example.test", QueryType::Mx).await, "bogus");
    assert_eq!(security(&probing()).await, (1, DnssecStatus::Indeterminate));
}
