//! Changes of a domain's policy, its record and its web server over time.

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_dns::resolve::RecordData;
use mailrook_test_dns::FakeResolver;

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

/// Fake web server with one response.
struct Web {
    says: Mutex<Result<Bytes, HttpsError>>,
    asked: Mutex<u32>,
}

impl MtaStsPolicyFetcher for Web {
    fn fetch<'a>(&'a self, _: &'a DnsName) -> BoxFuture<'a, Result<Bytes, HttpsError>> {
        *self.asked.lock() += 1;
        let says = self.says.lock().clone();
        Box::pin(std::future::ready(says))
    }
}

struct Domain {
    dns: Arc<FakeResolver>,
    web: Arc<Web>,
    policies: MtaStsPolicyCache,
    began: Instant,
}

impl Domain {
    fn new() -> Domain {
        let dns = Arc::new(FakeResolver::new());
        let web =
            Arc::new(Web { says: Mutex::new(Err(HttpsError::Timeout)), asked: Mutex::default() });
        Domain {
            policies: MtaStsPolicyCache::new(dns.clone(), web.clone()),
            dns,
            web,
            began: Instant::now(),
        }
    }

    /// Sets the record's ID; `None` removes the record.
    fn record(&self, id: Option<&str>) {
        let absent =
            LookupError::NoData { security: mailrook_dns::resolve::DnssecStatus::Insecure };
        self.dns.fail("_mta-sts.example.test", QueryType::Txt, absent);
        if let Some(id) = id {
            self.dns.clear("_mta-sts.example.test", QueryType::Txt);
            let text = format!("v=STSv1; id={id};").into_bytes();
            self.dns.add("_mta-sts.example.test", RecordData::Txt(text.into()));
        }
    }

    fn page(&self, mode: &str) {
        let text = format!("version: STSv1\nmode: {mode}\nmx: mx.test\nmax_age: 172800\n");
        *self.web.says.lock() = Ok(text.into());
    }

    /// Mode, whether there was an error, and the number of fetches, at a time after the start.
    async fn at(&self, after: Duration) -> (Option<MtaStsMode>, bool, u32) {
        let name = DnsName::parse("example.test").unwrap();
        let found = self.policies.look_up_policy_at(&name, self.began + after).await;
        let mode = found.policy.map(|policy| policy.mode);
        (mode, found.error.is_some(), *self.web.asked.lock())
    }
}

#[tokio::test]
async fn a_policy_is_fetched_once_for_each_id() {
    let domain = Domain::new();
    assert_eq!(domain.at(Duration::ZERO).await, (None, false, 0));
    assert!(domain.policies.domains.lock().is_empty());
    domain.record(Some("1"));
    domain.page("testing");
    assert_eq!(domain.at(Duration::ZERO).await, (Some(MtaStsMode::Testing), false, 1));
    domain.page("enforce");
    assert_eq!(domain.at(DAY / 2).await, (Some(MtaStsMode::Testing), false, 1));
    domain.record(Some("2"));
    assert_eq!(domain.at(DAY).await, (Some(MtaStsMode::Enforce), false, 2));
}

#[tokio::test]
async fn what_cannot_be_fetched_leaves_the_old_policy_until_its_end() {
    let domain = Domain::new();
    domain.record(Some("1"));
    domain.page("enforce");
    assert_eq!(domain.at(Duration::ZERO).await, (Some(MtaStsMode::Enforce), false, 1));
    domain.record(Some("2"));
    *domain.web.says.lock() = Err(HttpsError::Status(404));
    assert_eq!(domain.at(DAY).await, (Some(MtaStsMode::Enforce), true, 2));
    // No second fetch right after a failure.
    assert_eq!(domain.at(DAY + FETCH_RETRY_DELAY / 2).await, (Some(MtaStsMode::Enforce), true, 2));
    *domain.web.says.lock() = Ok("nonsense".into());
    assert_eq!(domain.at(DAY + FETCH_RETRY_DELAY).await, (Some(MtaStsMode::Enforce), true, 3));
    assert_eq!(domain.at(2 * DAY).await, (None, true, 4));
}

/// The policy lasts for two days.
#[tokio::test]
async fn a_policy_does_not_end_while_its_domain_has_it() {
    let domain = Domain::new();
    domain.record(Some("1"));
    domain.page("enforce");
    let enforced = |error, asked| (Some(MtaStsMode::Enforce), error, asked);
    assert_eq!(domain.at(Duration::ZERO).await, enforced(false, 1));
    assert_eq!(domain.at(DAY).await, enforced(false, 2));
    *domain.web.says.lock() = Err(HttpsError::Timeout);
    assert_eq!(domain.at(2 * DAY).await, enforced(true, 3));
    domain.page("enforce");
    assert_eq!(domain.at(2 * DAY + FETCH_RETRY_DELAY).await, enforced(false, 4));
}

#[tokio::test]
async fn a_record_that_is_gone_or_cannot_be_asked_for_leaves_it_too() {
    let domain = Domain::new();
    domain.record(Some("1"));
    domain.page("enforce");
    assert_eq!(domain.at(Duration::ZERO).await, (Some(MtaStsMode::Enforce), false, 1));
    domain.record(None);
    assert_eq!(domain.at(DAY).await, (Some(MtaStsMode::Enforce), false, 1));
    domain.dns.fail("_mta-sts.example.test", QueryType::Txt, LookupError::Bogus);
    assert_eq!(domain.at(DAY).await, (Some(MtaStsMode::Enforce), true, 1));
    assert_eq!(domain.at(2 * DAY).await, (None, true, 1));
}

#[tokio::test]
async fn a_domain_says_that_it_has_none_any_more() {
    let domain = Domain::new();
    domain.record(Some("1"));
    domain.page("enforce");
    domain.at(Duration::ZERO).await;
    domain.record(Some("2"));
    *domain.web.says.lock() = Ok("version: STSv1\nmode: none\nmax_age: 86400\n".into());
    assert_eq!(domain.at(DAY).await, (Some(MtaStsMode::None), false, 2));
    let host = DnsName::parse("other.test").unwrap();
    let name = DnsName::parse("example.test").unwrap();
    let policy = domain.policies.look_up_policy_at(&name, domain.began + DAY);
    assert_eq!(mta_sts_status(policy.await.policy.as_deref(), &host), MtaStsStatus::NoPolicy);
}

#[test]
fn the_domains_are_bounded() {
    let domain = Domain::new();
    for i in 0..u32::try_from(DOMAINS_MAX).unwrap() + 50 {
        let name = DnsName::parse(&format!("d{i}.test")).unwrap();
        domain.policies.entry(&name, domain.began + Duration::from_millis(i.into()));
        assert!(domain.policies.domains.lock().len() <= DOMAINS_MAX);
    }
    let newest = DnsName::parse(&format!("d{}.test", DOMAINS_MAX + 49)).unwrap();
    let domains = domain.policies.domains.lock();
    assert!(domains.contains_key(&newest));
    assert!(!domains.contains_key(&DnsName::parse("d0.test").unwrap()));
}
