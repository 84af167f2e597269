//! Valid proofs, impossible ones, and forgeries.

use super::*;

#[tokio::test]
async fn names_that_a_wildcard_stands_for() {
    let dns = server().await;
    dns.add_records(
        "*.wild.test MX 10 mx.example.test
         *.alias.wild.test CNAME example.test
         real.wild.test A 192.0.2.1",
    );
    let resolver = dns.resolver();
    for (name, kind, expected) in [
        ("a.wild.test", QueryType::Mx, "1 Secure"),
        ("b.a.wild.test", QueryType::Mx, "1 Secure"),
        ("a.wild.test", QueryType::Txt, "no records Secure"),
        ("a.alias.wild.test", QueryType::Mx, "1 Secure"),
        ("a.alias.wild.test", QueryType::Txt, "no records Secure"),
        ("real.wild.test", QueryType::A, "1 Secure"),
        ("real.wild.test", QueryType::Mx, "no records Secure"),
        ("a.real.wild.test", QueryType::Mx, "no name Secure"),
    ] {
        assert_eq!(ask(&resolver, name, kind).await, expected, "{name} {kind:?}");
    }
}

/// RFC 4035 §5.3.4: otherwise a wildcard's valid signature would do for every name below it.
#[tokio::test]
async fn a_wildcard_does_not_stand_for_names_that_exist() {
    let dns = server().await;
    dns.add_records(
        "*.wild.test A 192.0.2.66
         real.wild.test A 192.0.2.1",
    );
    dns.set_fault("real.wild.test", Some(SimulatedDnsFault::WildcardExpansion));
    assert_eq!(ask(&dns.resolver(), "real.wild.test", QueryType::A).await, "bogus");
    assert_eq!(ask(&dns.resolver(), "a.wild.test", QueryType::A).await, "1 Secure");
}

/// Otherwise an attacker could deny TLSA records.
#[tokio::test]
async fn an_unsigned_zone_says_nothing_of_others() {
    let dns = server().await;
    let tlsa = "_25._tcp.mx.example.test";
    dns.set_fault(tlsa, Some(SimulatedDnsFault::DenialFromUnsignedZone));
    assert_eq!(ask(&dns.resolver(), tlsa, QueryType::Tlsa).await, "bogus");
    dns.set_fault("nothing.plain.test", Some(SimulatedDnsFault::DenialFromUnsignedZone));
    let own = ask(&dns.resolver(), "nothing.plain.test", QueryType::A).await;
    assert_eq!(own, "no name Insecure");
}

/// A signed alias of the TLSA records, whose own signature is valid.
#[tokio::test]
async fn where_an_alias_leads_is_proven_by_itself() {
    let dns = server().await;
    let alias = "_25._tcp.other.example.test";
    dns.add_records(&format!("{alias} CNAME _25._tcp.mx.example.test"));
    dns.set_fault(alias, Some(SimulatedDnsFault::UnprovenAliasTarget));
    assert_eq!(ask(&dns.resolver(), alias, QueryType::Tlsa).await, "1 Secure");
}

#[tokio::test]
async fn unsigned_zones_below_unsigned_ones() {
    for below_cut in [false, true] {
        let dns = server().await;
        dns.mark_unsigned("l.plain.test")
            .add_records("mx.l.plain.test A 192.0.2.3")
            .answer_below_cut(below_cut);
        let resolver = dns.resolver();
        for (name, kind, expected) in [
            ("mx.l.plain.test", QueryType::A, "1 Insecure"),
            ("mx.l.plain.test", QueryType::Aaaa, "no records Insecure"),
            ("nothing.l.plain.test", QueryType::A, "no name Insecure"),
            ("mx.plain.test", QueryType::A, "1 Insecure"),
        ] {
            assert_eq!(ask(&resolver, name, kind).await, expected, "{name} {below_cut}");
        }
    }
}

#[tokio::test]
async fn what_could_not_be_asked_is_not_forged() {
    let dns = server().await;
    dns.set_fault("plain.test", Some(SimulatedDnsFault::NoAnswer));
    let unknown = ask(&dns.resolver(), "mx.plain.test", QueryType::A).await;
    assert_eq!(unknown, "unavailable");
}

/// Dropped signatures must not turn DANE off later.
#[tokio::test]
async fn validation_that_has_worked_is_insisted_on() {
    let dns = server().await;
    let plain = dns.resolver_with(&ResolverSettings { validate: false, ..dns.settings() });
    let resolver = DnssecProbingResolver::from_resolvers(dns.resolver(), plain);
    let lookup = async |name: &str| {
        let name = DnsName::parse(name).unwrap();
        resolver.lookup(&name, QueryType::Mx).await.map(|answer| answer.security)
    };
    assert_eq!(lookup("example.test").await, Ok(DnssecStatus::Secure));
    dns.drop_signatures(true);
    assert_eq!(lookup("alias.test").await, Err(LookupError::Bogus));
    dns.drop_signatures(false);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(lookup("plain.test").await, Ok(DnssecStatus::Insecure));
}

/// RFC 2317 §4
#[tokio::test]
async fn classless_delegation_resolves() {
    let dns = server().await;
    dns.add_records(
        "11.reverse.test CNAME 11.0/25.reverse.test
         11.0/25.reverse.test PTR mx.example.test",
    );
    let answer = ask(&dns.resolver(), "11.reverse.test", QueryType::Ptr).await;
    assert_eq!(answer, "1 Secure");
}

/// RFC 6672 §5.3.1: aliases derived from a DNAME are unsigned.
#[tokio::test]
async fn names_below_a_dname() {
    let dns = server().await;
    dns.add_records(
        "old.test TXT moved
         to.test CNAME example.old.test
         example.new.test MX 10 mx.example.test
         *.out.plain.test MX 10 mx.plain.test",
    );
    dns.add_dname("old.test", "new.test")
        .add_dname("out.test", "out.plain.test")
        .add_dname("from.plain.test", "new.test");
    let resolver = dns.resolver();
    for (name, kind, expected) in [
        ("example.old.test", QueryType::Mx, "1 Secure"),
        ("example.old.test", QueryType::Cname, "1 Secure"),
        ("example.old.test", QueryType::Txt, "no records Secure"),
        ("nothing.old.test", QueryType::Mx, "no name Secure"),
        ("old.test", QueryType::Txt, "1 Secure"),
        ("to.test", QueryType::Mx, "1 Secure"),
        ("a.out.test", QueryType::Mx, "1 Insecure"),
        ("example.from.plain.test", QueryType::Mx, "1 Insecure"),
    ] {
        let said = ask(&resolver, name, kind).await;
        assert_eq!(said, expected, "{name} {kind:?}");
    }
    dns.set_fault("b.old.test", Some(SimulatedDnsFault::Bogus));
    assert_eq!(ask(&resolver, "b.old.test", QueryType::Mx).await, "bogus");
}

/// Anyone can send mail from names with invalid signatures.
#[tokio::test]
async fn forged_answers_cost_no_keys() {
    let dns = server().await;
    let resolver = dns.resolver();
    let asked = || {
        let zone = dns.shared.zone.lock();
        let asked = zone.queries.iter();
        asked.filter(|(asked, _)| asked.ends_with("DNSKEY")).count()
    };
    assert_eq!(ask(&resolver, "example.test", QueryType::Mx).await, "1 Secure");
    let before = asked();
    for number in 0..20 {
        let name = format!("forged{number}.test");
        dns.add_records(&format!("{name} MX 10 mx.example.test"));
        dns.set_fault(&name, Some(SimulatedDnsFault::Bogus));
        assert_eq!(ask(&resolver, &name, QueryType::Mx).await, "bogus");
    }
    assert_eq!(asked(), before);
}
