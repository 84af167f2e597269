//! Several servers, of which one, or one protocol, has no answer.

use super::*;

/// Two servers with the same records; only the second one has `second.test`.
async fn two() -> (TestDnsServer, TestDnsServer) {
    let first = server().await;
    let second = first.start_with_same_key().await.unwrap();
    second.add_records("example.test MX 10 mx.example.test").add_records("second.test A 192.0.2.2");
    (first, second)
}

fn resolver(servers: [&TestDnsServer; 2]) -> Resolver {
    let settings = ResolverSettings {
        servers: NameServers::Addresses(servers.map(TestDnsServer::address).to_vec()),
        ..servers[0].settings()
    };
    servers[0].resolver_with(&settings)
}

#[tokio::test]
async fn the_first_servers_word_counts_whatever_it_is() {
    let (first, second) = two().await;
    for _ in 0..10 {
        let there = resolver([&first, &second]);
        assert_eq!(ask(&there, "second.test", QueryType::A).await, "no name Secure");
        let back = resolver([&second, &first]);
        assert_eq!(ask(&back, "second.test", QueryType::A).await, "1 Secure");
    }
}

#[tokio::test]
async fn the_next_server_is_asked_where_one_has_no_answer() {
    for error in
        [SimulatedDnsFault::Refused, SimulatedDnsFault::ServFail, SimulatedDnsFault::NoAnswer]
    {
        let (first, second) = two().await;
        first.set_default_fault(Some(error));
        let resolver = resolver([&first, &second]);
        for name in ["example.test", "second.test"] {
            let kind = if name == "second.test" { QueryType::A } else { QueryType::Mx };
            assert_eq!(ask(&resolver, name, kind).await, "1 Secure", "{error:?}");
        }
        second.set_default_fault(Some(SimulatedDnsFault::Refused));
        let none = ask(&resolver, "mx.example.test", QueryType::A).await;
        assert_eq!(none, "unavailable", "{error:?}");
    }
}

#[tokio::test]
async fn only_the_first_server_denies_a_mail_domain() {
    let (first, second) = two().await;
    let name = "missing.test";
    assert_eq!(ask(&resolver([&first, &second]), name, QueryType::Mx).await, "no name Secure");
    first.set_default_fault(Some(SimulatedDnsFault::Refused));
    let resolver = resolver([&first, &second]);
    assert_eq!(ask(&resolver, name, QueryType::Mx).await, "unavailable");
    // DANE and DNS lists depend on denials.
    assert_eq!(ask(&resolver, name, QueryType::A).await, "no name Secure");
}

#[tokio::test]
async fn a_silent_server_is_waited_for_once() {
    let (first, second) = two().await;
    first.set_default_fault(Some(SimulatedDnsFault::NoAnswer));
    let resolver = resolver([&first, &second]);
    assert_eq!(ask(&resolver, "second.test", QueryType::A).await, "1 Secure");
    assert_eq!(ask(&resolver, "example.test", QueryType::Mx).await, "1 Secure");
    assert_eq!(first.query_count("example.test", QueryType::Mx), (0, 0));
}

/// Otherwise all queries would go to the second server, which may not know the site's internal names.
#[tokio::test]
async fn a_name_without_an_answer_does_not_set_its_server_back() {
    let (first, second) = two().await;
    first.set_fault("dead.test", Some(SimulatedDnsFault::NoAnswer));
    second.set_fault("dead.test", Some(SimulatedDnsFault::ServFail));
    let resolver = resolver([&first, &second]);
    let dead = ask(&resolver, "dead.test", QueryType::Mx).await;
    assert_eq!(dead, "unavailable");
    let own = ask(&resolver, "mx.example.test", QueryType::A).await;
    assert_eq!(own, "1 Secure");
    assert_eq!(second.query_count("mx.example.test", QueryType::A), (0, 0));
}

#[tokio::test]
async fn long_answers_come_over_tcp_from_each_of_two_servers() {
    let (first, second) = two().await;
    for i in 0..60 {
        first.add_records(&format!("long.test TXT {i} {}", "x".repeat(200)));
    }
    let resolver = resolver([&first, &second]);
    assert_eq!(ask(&resolver, "long.test", QueryType::Txt).await, "60 Secure");
    assert_eq!(second.query_count("long.test", QueryType::Txt), (0, 0));
}

/// During a key change the root has more than 1,232 octets of keys and signatures.
#[tokio::test]
async fn the_roots_keys_may_be_long() {
    for (keys, is_long) in [(2, false), (5, true)] {
        let (first, second) = two().await;
        first.set_unused_keys(keys);
        second.set_unused_keys(keys);
        let resolver = resolver([&first, &second]);
        assert_eq!(ask(&resolver, "example.test", QueryType::Mx).await, "1 Secure");
        assert_eq!(first.tcp_query_count() > 0, is_long, "{keys}");
        // The keys are fetched once.
        let asked = first.tcp_query_count();
        assert_eq!(ask(&resolver, "mx.example.test", QueryType::A).await, "1 Secure");
        assert_eq!(first.tcp_query_count(), asked);
    }
}

#[tokio::test]
async fn where_udp_is_blocked_tcp_is_used() {
    let dns = server().await;
    dns.set_default_fault(Some(SimulatedDnsFault::NoAnswerOverUdp));
    let resolver = dns.resolver();
    assert_eq!(ask(&resolver, "example.test", QueryType::Mx).await, "1 Secure");
    assert_eq!(ask(&resolver, "plain.test", QueryType::Mx).await, "1 Insecure");
    assert_eq!(dns.query_count("plain.test", QueryType::Mx), (0, 1));
}

#[tokio::test]
async fn the_systems_servers_are_read_again_when_they_change() {
    let (first, second) = two().await;
    let file = std::env::temp_dir().join(format!("mailrook-resolv-{}", first.address().port()));
    let name_server = |dns: &TestDnsServer| {
        let address = dns.address();
        let line = format!("nameserver [{}]:{}\n", address.ip(), address.port());
        fs::write(&file, line).unwrap();
    };
    name_server(&first);
    let settings =
        ResolverSettings { servers: NameServers::File(file.clone()), ..first.settings() };
    let resolver = first.resolver_with(&settings);
    assert_eq!(ask(&resolver, "second.test", QueryType::A).await, "no name Secure");
    name_server(&second);
    tokio::time::sleep(Duration::from_millis(2_100)).await;
    assert_eq!(ask(&resolver, "second.test", QueryType::A).await, "1 Secure");
    fs::remove_file(&file).unwrap();
}

#[tokio::test]
async fn what_is_asked_at_the_same_time_is_asked_once() {
    let dns = server().await;
    let resolver = dns.resolver();
    let asking = (0..20).map(|_| ask(&resolver, "example.test", QueryType::Mx));
    let said = futures::future::join_all(asking).await;
    assert!(said.iter().all(|said| said == "1 Secure"));
    assert_eq!(dns.query_count("example.test", QueryType::Mx), (1, 0));
}

/// RFC 6891 §6.2.2
#[tokio::test]
async fn a_server_without_edns_is_queried_without_it() {
    let dns = server().await;
    dns.set_default_fault(Some(SimulatedDnsFault::NoEdns));
    let plain = dns.resolver_with(&ResolverSettings { validate: false, ..dns.settings() });
    let resolver = DnssecProbingResolver::from_resolvers(dns.resolver(), plain);
    let name = DnsName::parse("example.test").unwrap();
    let answer = resolver.lookup(&name, QueryType::Mx).await.unwrap();
    assert_eq!((answer.records.len(), answer.security), (1, DnssecStatus::Indeterminate));
    // Required validation is not given up.
    assert_eq!(ask(&dns.resolver(), "example.test", QueryType::Mx).await, "bogus");
}
