//! DNS lists and reverse DNS against the fake resolver.

use mailrook_dns::dns_list::{
    DnsList, DnsListError, DnsListStatus, ReverseDnsStatus, check_address, check_domain,
    check_reverse_dns,
};

use super::*;

#[tokio::test]
async fn addresses_and_domains_are_asked_for() {
    let dns = FakeResolver::new();
    dns.add("2.0.0.127.bl.test", RecordData::A([127, 0, 0, 2].into()))
        .add("bad.example.bl.test", RecordData::A([127, 0, 0, 4].into()))
        .fail("3.0.0.127.bl.test", QueryType::A, LookupError::Timeout);
    let list = DnsList {
        zone: DnsName::parse("bl.test").unwrap(),
        weights: [([127, 0, 0, 2].into(), 10), ([127, 0, 0, 4].into(), 3)].into(),
        default_weight: None,
    };
    let address = |text: &str| check_address(&dns, &list, text.parse().unwrap());
    assert!(matches!(address("127.0.0.2").await, Ok(DnsListStatus::Listed { weight: 10, .. })));
    assert_eq!(address("192.0.2.1").await, Ok(DnsListStatus::NotListed));
    // A failed lookup is not "not listed".
    let unknown = Err(DnsListError::LookupFailed(LookupError::Timeout));
    assert_eq!(address("127.0.0.3").await, unknown);
    let domain = DnsName::parse("bad.example").unwrap();
    let listed = check_domain(&dns, &list, &domain).await;
    assert!(matches!(listed, Ok(DnsListStatus::Listed { weight: 3, .. })));
    let long = DnsName::parse(&["a".repeat(61).as_str(); 4].join(".")).unwrap();
    assert_eq!(check_domain(&dns, &list, &long).await, Err(DnsListError::NameTooLong));
}

#[tokio::test]
async fn a_name_counts_once_it_has_the_address() {
    let dns = FakeResolver::new();
    let ptr = |name: &str| RecordData::Ptr(DnsName::parse(name).unwrap());
    let reversed = "1.2.0.192.in-addr.arpa";
    let ask = || check_reverse_dns(&dns, "::ffff:192.0.2.1".parse().unwrap());
    assert_eq!(ask().await, ReverseDnsStatus::NoName);
    dns.add(reversed, ptr("a.test"));
    let name = |text: &str| DnsName::parse(text).unwrap();
    assert_eq!(ask().await, ReverseDnsStatus::Unconfirmed(name("a.test")));
    dns.fail("a.test", QueryType::A, LookupError::Timeout);
    assert_eq!(ask().await, ReverseDnsStatus::LookupFailed(LookupError::Timeout));
    dns.add(reversed, ptr("b.test")).add("b.test", RecordData::A([192, 0, 2, 1].into()));
    assert_eq!(ask().await, ReverseDnsStatus::Confirmed(name("b.test")));
    dns.fail(reversed, QueryType::Ptr, LookupError::Bogus);
    assert_eq!(ask().await, ReverseDnsStatus::LookupFailed(LookupError::Bogus));
}
