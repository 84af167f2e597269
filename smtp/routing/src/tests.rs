//! Routes and DANE against the DNS test server.

use std::net::Ipv4Addr;

use mailrook_dns::{
    DnsName, Resolve, ResolverSettings,
    resolve::{DnssecStatus, LookupError, NameServers},
};
use mailrook_test_dns::{SimulatedDnsFault, TestDnsServer};

use crate::{
    dane::{DaneStatus, look_up_dane_status},
    route::{MailRoute, MailRouteError, MailRouteSettings, find_destination},
};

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

#[tokio::test]
async fn dane_from_the_domain_to_the_records() {
    let dns = server().await;
    let status = async |domain: &str| {
        // A new resolver each time, as answers are cached.
        let resolver = dns.resolver();
        let found =
            find_destination(&resolver, domain, None, &MailRouteSettings::default()).await.unwrap();
        look_up_dane_status(&resolver, &found.hosts[0], found.security).await
    };
    let DaneStatus::Records { records, base_domain } = status("example.test").await else {
        panic!("records");
    };
    assert_eq!((records.len(), base_domain.as_str()), (1, "mx.example.test"));
    assert_eq!(status("plain.test").await, DaneStatus::NotApplicable);
    dns.set_fault("_25._tcp.mx.example.test", Some(SimulatedDnsFault::Bogus));
    assert_eq!(status("example.test").await, DaneStatus::LookupFailed(LookupError::Bogus));
    dns.set_fault("_25._tcp.mx.example.test", Some(SimulatedDnsFault::ServFail));
    assert!(matches!(status("example.test").await, DaneStatus::LookupFailed(_)));
    dns.set_fault("_25._tcp.mx.example.test", None).remove("_25._tcp.mx.example.test");
    assert_eq!(status("example.test").await, DaneStatus::NotApplicable);
    // The absence of records must be proven, too.
    dns.set_fault("_25._tcp.mx.example.test", Some(SimulatedDnsFault::Bogus));
    assert_eq!(status("example.test").await, DaneStatus::LookupFailed(LookupError::Bogus));
}

#[tokio::test]
async fn a_relay_host_is_found_as_other_programs_find_it() {
    let dns = server().await;
    dns.add_records(
        "relay.corp.lan A 10.0.0.1
         alias.corp.lan CNAME relay.corp.lan
         inner.example.test A 192.168.0.2
         forged.example.test A 192.0.2.66
         mixed.example.test A 10.0.0.3
         mixed.example.test AAAA 2001:db8::66
         listed.example.test A 192.0.2.7
         denied.test.plain.test A 192.0.2.66",
    );
    for name in [
        "relay.corp.lan",
        "alias.corp.lan",
        "inner.example.test",
        "forged.example.test",
        "mixed.example.test",
        "denied.test",
    ] {
        dns.set_fault(name, Some(SimulatedDnsFault::Bogus));
    }
    let file = std::env::temp_dir().join(format!("mailrook-hosts-{}", dns.address().port()));
    // Each parser skips the other's lines.
    let text = "search old.test\nsearch corp.lan plain.test # example.test\n\
                192.0.2.8 first.test Listed.example.test # nothing.test\n";
    std::fs::write(&file, text).unwrap();
    let resolver = dns.resolver_with(&ResolverSettings {
        hosts_file: file.clone(),
        search_file: file.clone(),
        ..dns.settings()
    });
    let settings = MailRouteSettings::default();
    let bogus = || Err(MailRouteError::LookupFailed(LookupError::Bogus));
    for (host, expected) in [
        ("relay.corp.lan", Ok(("10.0.0.1", false))),
        ("alias.corp.lan", Ok(("10.0.0.1", false))),
        ("inner.example.test", Ok(("192.168.0.2", false))),
        ("listed.example.test", Ok(("192.0.2.8", false))),
        ("relay", Ok(("10.0.0.1", false))),
        ("mx", Ok(("192.0.2.2", false))),
        ("mx.example.test", Ok(("2001:db8::1", true))),
        ("nothing.test", Err(MailRouteError::NoHost)),
        ("forged.example.test", bogus()),
        ("mixed.example.test", bogus()),
        // A forged denial must not lead on to the search list.
        ("denied.test", bogus()),
    ] {
        let route = MailRoute::host(DnsName::parse(host).unwrap());
        let found = match find_destination(&resolver, "far.test", Some(&route), &settings).await {
            Ok(found) => {
                let first = &found.hosts[0];
                let has_dane = look_up_dane_status(&resolver, first, found.security).await
                    != DaneStatus::NotApplicable;
                Ok((first.addresses.as_ref().unwrap().addresses[0], has_dane))
            }
            Err(error) => Err(error),
        };
        let expected = expected.map(|(ip, has_dane)| (ip.parse().unwrap(), has_dane));
        assert_eq!(found, expected, "{host}");
    }
    // Hosts that other domains name get none of this.
    let found = find_destination(&resolver, "listed.example.test", None, &settings).await;
    let addresses = found.unwrap().hosts.remove(0).addresses.unwrap().addresses;
    assert_eq!(addresses, [Ipv4Addr::new(192, 0, 2, 7)]);
    dns.add_records("far.test MX 10 inner.example.test");
    let found = find_destination(&resolver, "far.test", None, &settings).await;
    assert_eq!(found, Err(MailRouteError::LookupFailed(LookupError::Bogus)));
    std::fs::remove_file(&file).unwrap();
}

#[tokio::test]
async fn a_signed_relay_host_is_not_taken_for_an_internal_one() {
    let dns = server().await;
    dns.add_records("relay.example.test A 10.0.0.1");
    let resolver = dns.resolver_with(&ResolverSettings { cache_bytes_max: 0, ..dns.settings() });
    let host = DnsName::parse("relay.example.test").unwrap();
    let [v4, _] = resolver.lookup_configured_host(&host).await;
    assert_eq!(v4.unwrap().security, DnssecStatus::Secure);
    dns.remove(host.as_str())
        .add_records("relay.example.test A 10.0.0.66")
        .set_fault(host.as_str(), Some(SimulatedDnsFault::Bogus));
    let [v4, _] = resolver.lookup_configured_host(&host).await;
    assert_eq!(v4, Err(LookupError::Bogus));
}

#[tokio::test]
async fn mail_is_deferred_while_only_a_fallback_server_denies_its_host() {
    let first = server().await;
    let second = first.start_with_same_key().await.unwrap();
    first
        .add_records("far.test MX 10 inner.test")
        .set_fault("inner.test", Some(SimulatedDnsFault::Refused));
    let servers = NameServers::Addresses(vec![first.address(), second.address()]);
    let settings = ResolverSettings { servers, ..first.settings() };
    let find = async || {
        let resolver = first.resolver_with(&settings);
        let found =
            find_destination(&resolver, "far.test", None, &MailRouteSettings::default()).await;
        found.unwrap_err()
    };
    assert!(!find().await.is_permanent());
    first.set_fault("inner.test", None);
    assert_eq!(find().await, MailRouteError::NoHost);
}
