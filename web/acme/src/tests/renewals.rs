//! Changes of the CA, rate limits, keys and early renewals.

use mailrook_types::{Domain, Timestamp};
use rcgen::{KeyPair, PublicKeyData};
use serde_json::json;

use super::{mock_ca::MockCa, *};
use crate::{
    AcmeSettings, ExternalAccount, SharedState,
    record::{self, IssuedRecord},
    renewal_info,
};

pub(super) const HOST: &str = "mail.example.org";
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

fn node(
    ca: &TestAuthority,
    entries: &SharedEntries,
    names: &[&str],
    change: impl FnOnce(&mut AcmeSettings),
) -> Node {
    Node::with_settings(ca, entries, ChallengeKind::Http, names, |settings| {
        // A busy machine must not lose the lease in the middle of a pass.
        settings.timing.lease = HOUR;
        change(settings);
    })
}

/// One pass of the manager, after which its view is current.
pub(super) async fn pass(node: &Node) {
    node.manager.work().await.unwrap();
    node.manager.refresh().await.unwrap();
}

pub(super) fn failure(node: &Node, id: &str) -> Option<crate::OrderFailure> {
    let states = node.manager.states();
    states.into_iter().find(|state| state.id == id)?.failure
}

pub(super) async fn public_key(entries: &SharedEntries) -> Vec<u8> {
    let issued: Option<IssuedRecord> =
        record::read(entries, &format!("issued/{HOST}")).await.unwrap();
    KeyPair::from_pem(&issued.unwrap().key).unwrap().der_bytes().to_vec()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn nodes_with_different_cas_order_once_and_report_it() {
    let ca = TestAuthority::start(HOUR);
    let other = MockCa::start(&ca).await;
    let entries = SharedEntries::default();
    let first = node(&ca, &entries, &[HOST], |_| {});
    let second = node(&ca, &entries, &[HOST], |it| it.acme.directory = other.directory.clone());
    let _answers = first.answer_http(ca.http, |_| true);
    for node in [&first, &second, &first, &second] {
        pass(node).await;
    }
    assert_eq!(entries.orders(HOST), 1);
    assert_eq!(first.manager.problems(), []);
    assert!(second.manager.problems()[0].reason.contains(&other.directory));

    assert_eq!(second.manager.renew(None, false).await.unwrap().requested, [HOST]);
    for node in [&first, &second, &first, &second] {
        pass(node).await;
    }
    assert_eq!(entries.orders(HOST), 2);
    assert_eq!(second.manager.problems(), []);
    assert_eq!(first.manager.problems().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn a_renewal_keeps_the_key_unless_a_new_one_is_asked_for() {
    let ca = TestAuthority::start(HOUR);
    let entries = SharedEntries::default();
    let reusing = node(&ca, &entries, &[HOST], |_| {});
    let rotating = node(&ca, &entries, &[HOST], |it| it.acme.reuse_key = false);
    let _answers = reusing.answer_http(ca.http, |_| true);
    pass(&reusing).await;
    let name = Domain::parse(HOST).unwrap();
    for (node, new_key, is_kept) in
        [(&reusing, false, true), (&reusing, true, false), (&rotating, false, false)]
    {
        pass(node).await;
        let (key, chain) = (public_key(&entries).await, node.tls.chain(Some(HOST)));
        node.manager.renew(Some(&name), new_key).await.unwrap();
        // A further request does not withdraw the new key.
        node.manager.renew(Some(&name), false).await.unwrap();
        pass(node).await;
        assert_ne!(node.tls.chain(Some(HOST)), chain);
        assert_eq!(public_key(&entries).await == key, is_kept);
    }
    assert_eq!(entries.orders(HOST), 4);
    let unknown = Domain::parse("other.example.org").unwrap();
    let outcome = reusing.manager.renew(Some(&unknown), false).await.unwrap();
    assert_eq!(outcome, crate::RenewalOutcome::default());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn a_rate_limit_stops_one_name_at_one_ca_and_stays_reported() {
    let ca = TestAuthority::start(HOUR);
    let mock = MockCa::start(&ca).await;
    let entries = SharedEntries::default();
    let at_mock = |names: &[&str]| {
        node(&ca, &entries, names, |it| it.acme.directory = mock.directory.clone())
    };
    let limited = at_mock(&[HOST]);
    let _answers = limited.answer_http(ca.http, |_| true);
    let directory =
        mock.refuse_orders("429 Too Many Requests\r\nRetry-After: 259200", "rateLimited");
    pass(&limited).await;
    mock.respond("/dir", "200 OK", directory);

    let both = at_mock(&[HOST, "imap.example.org"]);
    pass(&both).await;
    both.manager.retry_now().await.unwrap();
    pass(&both).await;
    assert!(both.tls.covers("imap.example.org") && !both.tls.covers(HOST));
    let shown = failure(&both, HOST).unwrap();
    assert_eq!(shown.attempts, 1);
    assert!(shown.next_attempt > Timestamp::now().saturating_add(70 * HOUR), "{shown:?}");
    let outcome = limited.manager.renew(None, false).await.unwrap();
    assert!(outcome.requested.is_empty() && outcome.refused[0].1.contains("refuses orders until"));

    pass(&node(&ca, &entries, &[HOST], |_| {})).await;
    pass(&both).await;
    assert!(both.tls.covers(HOST));
    assert_eq!(failure(&both, HOST), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn a_refused_key_is_reported_with_its_remedy() {
    let ca = TestAuthority::start(HOUR);
    let mock = MockCa::start(&ca).await;
    let node = node(&ca, &SharedEntries::default(), &[HOST], |it| {
        it.acme.directory = mock.directory.clone();
    });
    mock.refuse_orders("400 Bad Request", "badCSR");
    pass(&node).await;
    let reason = failure(&node, HOST).unwrap().reason;
    assert!(reason.starts_with("refused") && reason.contains("--new-key"), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn renewal_information_brings_a_renewal_forward() {
    let ca = TestAuthority::start(HOUR);
    let mock = MockCa::start(&ca).await;
    let entries = SharedEntries::default();
    let node = node(&ca, &entries, &[HOST], |it| {
        it.acme.directory = mock.directory.clone();
        it.timing.renewal_info = Duration::ZERO;
    });
    let _answers = node.answer_http(ca.http, |_| true);
    for _ in 0..5 {
        pass(&node).await;
    }
    assert!(node.manager.problems()[0].reason.contains("renewal information"));

    let first = node.tls.chain(Some(HOST));
    let path = format!("/ari/{}", renewal_info::identifier(&first[0]).unwrap());
    for (year, is_renewed) in [(2999, false), (2001, true)] {
        let day = |day| format!("{year}-01-0{day}T00:00:00Z");
        mock.respond(&path, "200 OK", json!({"suggestedWindow": {"start": day(1), "end": day(2)}}));
        pass(&node).await;
        assert_eq!(node.manager.problems(), []);
        pass(&node).await;
        assert_eq!(node.tls.chain(Some(HOST)) != first, is_renewed, "{year}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn an_account_is_bound_to_an_external_one() {
    let key = "c2VjcmV0IG9mIHRoZSBleHRlcm5hbCBhY2NvdW50IQ";
    let ca = TestAuthority::start_with_binding(HOUR, Some(("kid-1", key)));
    let entries = SharedEntries::default();
    let unbound = node(&ca, &entries, &[HOST], |_| {});
    let _answers = unbound.answer_http(ca.http, |_| true);
    pass(&unbound).await;
    let reason = failure(&unbound, HOST).unwrap().reason;
    assert!(reason.contains("eab_key_id"), "{reason}");

    assert!(ExternalAccount::new("kid-1", "not base64!").is_none());
    let account = ExternalAccount::new("kid-1", &format!("{key}==\n"));
    let with_profile = node(&ca, &entries, &[HOST], |it| {
        it.external_account = account.clone();
        it.acme.profile = Some("unknown".to_owned());
    });
    with_profile.manager.retry_now().await.unwrap();
    pass(&with_profile).await;
    let reason = failure(&with_profile, HOST).unwrap().reason;
    assert!(reason.contains("no profile \"unknown\""), "{reason}");

    let bound = node(&ca, &entries, &[HOST], |it| it.external_account = account);
    bound.manager.retry_now().await.unwrap();
    pass(&bound).await;
    assert!(bound.tls.covers(HOST));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn a_certificate_that_no_node_orders_is_reported() {
    let ca = TestAuthority::start(HOUR);
    let entries = SharedEntries::default();
    let portless = node(&ca, &entries, &[HOST], |it| it.challenges.clear());
    pass(&portless).await;
    assert!(portless.manager.problems()[0].reason.contains("no listener"));
    let ordering = node(&ca, &entries, &[HOST], |_| {});
    let _answers = ordering.answer_http(ca.http, |_| true);
    pass(&ordering).await;
    pass(&portless).await;
    assert_eq!(portless.manager.problems(), []);
    for (node, expected) in [(&portless, true), (&ordering, false)] {
        let outcome = node.manager.renew(None, false).await.unwrap();
        assert_eq!(outcome.needs_other_node, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn an_order_that_the_ca_has_forgotten_is_replaced_in_the_same_attempt() {
    let ca = TestAuthority::start(HOUR);
    let mock = MockCa::start(&ca).await;
    mock.respond("/lost", "404 Not Found", json!("no problem document"));
    let entries = SharedEntries::default();
    let begun = record::OrderRecord {
        directory: ca.directory.clone(),
        url: mock.directory.replace("/dir", "/lost"),
        names: vec![HOST.to_owned()],
        key: KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem(),
        renewal_request: None,
    };
    let key = format!("{}{HOST}", record::ORDER);
    record::write(&entries, &key, &begun, None).await.unwrap();
    let node = node(&ca, &entries, &[HOST], |_| {});
    let _answers = node.answer_http(ca.http, |_| true);
    pass(&node).await;
    assert_eq!(*mock.requests.lock(), ["/lost"]);
    assert_eq!(failure(&node, HOST), None);
    assert!(node.manager.states()[0].expires.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn bad_nonces_and_a_lost_account_are_retried_at_once_but_not_forever() {
    let ca = TestAuthority::start(HOUR);
    for (kind, requests) in [("badNonce", 9), ("accountDoesNotExist", 3), ("malformed", 1)] {
        let mock = MockCa::start(&ca).await;
        mock.refuse_orders("400 Bad Request", kind);
        let node = node(&ca, &SharedEntries::default(), &[HOST], |it| {
            it.acme.directory = mock.directory.clone()
        });
        pass(&node).await;
        let paths = mock.requests.lock().clone();
        let orders = paths.iter().filter(|path| *path == "/order");
        assert_eq!(orders.count(), requests, "{kind}");
        assert_eq!(failure(&node, HOST).unwrap().attempts, 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn stuck_validation_keeps_its_answer_and_renew_starts_a_new_order() {
    let ca = TestAuthority::start(HOUR);
    let mock = MockCa::start(&ca).await;
    mock.stall_validation(HOST, "token");
    let entries = SharedEntries::default();
    let node = node(&ca, &entries, &[HOST], |it| it.acme.directory = mock.directory.clone());
    let requests = |path: &str| mock.requests.lock().iter().filter(|it| *it == path).count();
    for orders in 1..=3 {
        pass(&node).await;
        assert_eq!(requests("/order"), orders, "{:?}", failure(&node, HOST));
        // The answer expires, and a reload resumes the order.
        entries.put("http-01/token", None, None).await.unwrap();
        node.manager.retry_now().await.unwrap();
        pass(&node).await;
        assert_eq!(requests("/order"), orders);
        assert!(node.manager.http_answer("token").await.unwrap().is_some());
        node.manager.renew(None, false).await.unwrap();
    }
    assert_eq!(requests("/challenge"), 0);
}
