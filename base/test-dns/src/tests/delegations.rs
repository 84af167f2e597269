//! Insecure delegations of each kind, and forged proofs of them.

use data_encoding::BASE32_DNSSEC;
use hickory_proto::{
    dnssec::{
        Algorithm, DigestType, Nsec3HashAlgorithm,
        rdata::{DNSSECRData, DS, NSEC3},
    },
    rr::{Name, RData, Record, RecordType},
};

use super::*;

const ED448: Algorithm = Algorithm::Unknown(16);

fn name(text: &str) -> Name {
    Name::from_ascii(format!("{text}.")).unwrap()
}

fn ds(owner: &str, algorithm: Algorithm) -> Record {
    let ds = DS::new(1, algorithm, DigestType::SHA256, vec![7; 32]);
    Record::from_rdata(name(owner), TTL, RData::DNSSEC(DNSSECRData::DS(ds)))
}

/// Complete NSEC3 chain of a root zone with these names.
fn nsec3_chain(names: &[(&str, &[RecordType])], opt_out: bool) -> Vec<Record> {
    let algorithm = Nsec3HashAlgorithm::SHA1;
    let hash = |owner: &str| algorithm.hash(&[], &name(owner), 0).unwrap().as_ref().to_vec();
    let apex: &[RecordType] = &[RecordType::SOA, RecordType::NS];
    let all = names.iter().copied().chain([("", apex)]);
    let mut hashed: Vec<_> = all.map(|(owner, types)| (hash(owner), types)).collect();
    hashed.sort_by(|a, b| a.0.cmp(&b.0));
    let next = hashed.iter().cycle().skip(1);
    let records = hashed.iter().zip(next).map(|((hash, types), (next, _))| {
        let types = types.iter().copied();
        let nsec3 = NSEC3::try_new(algorithm, opt_out, 0, Vec::new(), next.clone(), types).unwrap();
        let owner = name(&BASE32_DNSSEC.encode(hash));
        Record::from_rdata(owner, TTL, RData::DNSSEC(DNSSECRData::NSEC3(nsec3)))
    });
    records.collect()
}

/// Appends a signature of the root to an RRset.
fn signed(dns: &TestDnsServer, mut set: Vec<Record>, is_bogus: bool) -> Vec<Record> {
    let labels = set[0].name.num_labels();
    set.extend(dns.shared.signer.sign(&set, labels, is_bogus));
    set
}

fn set_ds_response(dns: &TestDnsServer, owner: &str, records: Vec<Record>) {
    set_response(dns, owner, RecordType::DS, records);
}

fn set_response(dns: &TestDnsServer, owner: &str, kind: RecordType, records: Vec<Record>) {
    let query = (DnsName::parse(owner).unwrap(), kind);
    dns.shared.zone.lock().responses.insert(query, records);
}

/// Server with `mx.sub.empty.zone`, which has no signature; only `proof` tells about its delegations.
async fn unsigned_host(proof: impl Fn(&TestDnsServer) -> Vec<Record>) -> String {
    let dns = TestDnsServer::start().await.unwrap();
    dns.add_records("mx.sub.empty.zone A 192.0.2.1").mark_unsigned("sub.empty.zone");
    for owner in ["zone", "empty.zone", "sub.empty.zone", "mx.sub.empty.zone"] {
        set_ds_response(&dns, owner, proof(&dns));
    }
    ask(&dns.resolver(), "mx.sub.empty.zone", QueryType::A).await
}

/// RFC 4035 §5.2
#[tokio::test]
async fn only_signed_ds_of_unknown_algorithms_make_a_zone_insecure() {
    for (algorithms, is_bogus, expected) in [
        (&[ED448][..], false, "1 Insecure"),
        (&[ED448], true, "bogus"),
        (&[ED448, Algorithm::ED25519], false, "bogus"),
        (&[Algorithm::ED25519], false, "bogus"),
    ] {
        for owner in ["zone", "sub.empty.zone"] {
            let set = || algorithms.iter().map(|it| ds(owner, *it)).collect();
            let result = unsigned_host(|dns| signed(dns, set(), is_bogus)).await;
            assert_eq!(result, expected, "{owner} {algorithms:?} {is_bogus}");
        }
    }
    let stripped = unsigned_host(|_| vec![ds("zone", ED448)]).await;
    assert_eq!(stripped, "bogus");
    assert_eq!(unsigned_host(|_| Vec::new()).await, "bogus");
}

/// RFC 5155 §8.9
#[tokio::test]
async fn nsec3_proves_insecure_delegations_only_within_its_zone() {
    use RecordType::{A, DS, NS};
    type Names<'a> = &'a [(&'a str, &'a [RecordType])];
    let empty: Names = &[("zone", &[]), ("empty.zone", &[])];
    let with_cut = |types| [empty, &[("sub.empty.zone", types)]].concat();
    let mut host = with_cut(&[]);
    host.push(("mx.sub.empty.zone", &[A]));
    let cases: [(&str, Names, bool, bool, &str); 8] = [
        ("opt-out below an empty name", &[("zone", &[A])], true, false, "1 Insecure"),
        ("opt-out below a listed one", empty, true, false, "1 Insecure"),
        ("matching record", &with_cut(&[NS]), false, false, "1 Insecure"),
        ("no opt-out", empty, false, false, "bogus"),
        ("invalid signatures", empty, true, true, "bogus"),
        ("signed child", &with_cut(&[NS, DS]), true, false, "bogus"),
        ("below a signed child", &[("zone", &[NS, DS])], true, false, "bogus"),
        ("host of the signed zone", &host, true, false, "bogus"),
    ];
    for (case, names, opt_out, is_bogus, expected) in cases {
        let proof = |dns: &TestDnsServer| {
            let chain = nsec3_chain(names, opt_out).into_iter();
            chain.flat_map(|record| signed(dns, vec![record], is_bogus)).collect()
        };
        assert_eq!(unsigned_host(proof).await, expected, "{case}");
    }
}

/// RFC 5155 §8.8
#[tokio::test]
async fn a_wildcard_signature_without_data_denies_nothing() {
    let host = "mx.example.test";
    for (has_data, expected) in [(true, "1 Secure"), (false, "bogus")] {
        let dns = server().await;
        let address = Record::from_rdata(name(host), TTL, RData::A(Ipv4Addr::LOCALHOST.into()));
        let mut records = vec![address];
        records.extend(dns.shared.signer.sign(&records, 2, !has_data));
        let mut names: Vec<(&str, &[RecordType])> = vec![("test", &[])];
        if has_data {
            names.push(("example.test", &[]));
            names.push(("*.example.test", &[RecordType::A]));
        } else {
            // The parent's chain covers every name of its signed child.
            names.push(("example.test", &[RecordType::NS, RecordType::DS]));
            records.remove(0);
        }
        for nsec3 in nsec3_chain(&names, false) {
            records.extend(signed(&dns, vec![nsec3], false));
        }
        set_response(&dns, host, RecordType::A, records);
        assert_eq!(ask(&dns.resolver(), host, QueryType::A).await, expected);
    }
}

#[tokio::test]
async fn a_ds_in_an_unsigned_parent_is_insecure() {
    let dns = server().await;
    dns.mark_unsigned("island.plain.test").add_records("mx.island.plain.test A 192.0.2.3");
    let island = "island.plain.test";
    set_ds_response(&dns, island, vec![ds(island, Algorithm::ED25519)]);
    let result = ask(&dns.resolver(), "mx.island.plain.test", QueryType::A).await;
    assert_eq!(result, "1 Insecure");
}

/// Load balancers answer A and AAAA, and anything else with an error or not at all.
#[tokio::test]
async fn an_unsigned_zone_gets_no_query_but_the_lookup() {
    let dns = server().await;
    let result = ask(&dns.resolver(), "mx.plain.test", QueryType::A).await;
    assert_eq!(result, "1 Insecure");
    let zone = dns.shared.zone.lock();
    let queries = zone.queries.iter().map(|(query, _)| query.as_str());
    let queries: BTreeSet<&str> = queries.filter(|query| query.contains("plain")).collect();
    assert_eq!(queries, ["mx.plain.test A", "plain.test DS"].into());
}

#[tokio::test]
async fn an_unsigned_alias_does_not_hide_a_bogus_target() {
    let dns = server().await;
    dns.add_records("alias.plain.test CNAME mx.example.test");
    for name in ["alias.plain.test", "mx.example.test"] {
        dns.set_fault(name, Some(SimulatedDnsFault::Bogus));
    }
    let result = ask(&dns.resolver(), "alias.plain.test", QueryType::A).await;
    assert_eq!(result, "bogus");
}

#[tokio::test]
async fn insecure_zones_are_not_validated() {
    let dns = server().await;
    dns.add_records(
        "mx.broken.test A 192.0.2.4
         out.broken.test CNAME mx.unbroken.test
         mx.unbroken.test A 192.0.2.5
         in.test CNAME mx.broken.test",
    );
    for name in ["mx.broken", "no.broken", "out.broken", "mx.unbroken"] {
        dns.set_fault(&format!("{name}.test"), Some(SimulatedDnsFault::Bogus));
    }
    let resolver = dns.resolver_with(&ResolverSettings {
        insecure_zones: vec![DnsName::parse("broken.test").unwrap()],
        ..dns.settings()
    });
    for (name, expected) in [
        ("mx.broken.test", "1 Insecure"),
        ("no.broken.test", "no name Insecure"),
        ("in.test", "1 Insecure"),
        ("mx.unbroken.test", "bogus"),
        ("out.broken.test", "bogus"),
        ("mx.example.test", "1 Secure"),
    ] {
        assert_eq!(ask(&resolver, name, QueryType::A).await, expected, "{name}");
    }
}

#[tokio::test]
async fn a_trust_anchor_outranks_an_insecure_delegation_above_it() {
    let dns = server().await;
    let file = std::env::temp_dir().join(format!("mailrook-anchors-{}", dns.address().port()));
    let root = dns.trust_anchor();
    fs::write(&file, format!("{root}mx.plain.test{root}")).unwrap();
    let resolver =
        Resolver::new(ResolverSettings { trust_anchor: Some(file.clone()), ..dns.settings() });
    fs::remove_file(&file).unwrap();
    let resolver = resolver.unwrap();
    assert_eq!(ask(&resolver, "mx.plain.test", QueryType::A).await, "bogus");
    assert_eq!(ask(&resolver, "plain.test", QueryType::Mx).await, "1 Insecure");
}
