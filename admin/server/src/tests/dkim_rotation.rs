//! Automatic rotation of DKIM keys, with a fake resolver and explicit times.

use std::{sync::Arc, time::Duration};

use mailrook_admin_api::{AdminRequest, DkimRotationStep, Severity};
use mailrook_dns::resolve::{LookupError, QueryType, RecordData};
use mailrook_mailauth::DkimSelectorKey;
use mailrook_net::BlockingPool;
use mailrook_store_memory::MemoryCluster;
use mailrook_test_dns::FakeResolver;
use mailrook_types::{Domain, Timestamp};
use serde_json::{Value, json};

use super::{StillHost, sieve_store};
use crate::{AdminError, RequestHandler};

/// Domain with one active Ed25519 key.
struct Site {
    cluster: MemoryCluster,
    dns: FakeResolver,
    domain: Domain,
    start: Timestamp,
}

impl Site {
    async fn new() -> Site {
        let mut site = Site {
            cluster: MemoryCluster::new(),
            dns: FakeResolver::new(),
            domain: Domain::parse("example.test").unwrap(),
            start: Timestamp(0),
        };
        site.ask(json!({"command": "domain-add", "without_keys": true})).await.unwrap();
        site.create("first").await;
        site.start = Timestamp::now();
        site
    }

    /// Creates a new handler, as if the leader had changed.
    fn handler(&self) -> RequestHandler {
        RequestHandler {
            sieve: sieve_store(&self.cluster),
            directory: Arc::new(self.cluster.clone()),
            mailstore: Arc::new(self.cluster.clone()),
            tables: Arc::new(self.cluster.clone()),
            queue: Arc::new(self.cluster.clone()),
            display_names: Arc::default(),
            dkim_lock: Arc::default(),
            drafts: Arc::default(),
            hashing: BlockingPool::new(2, 10),
            bayes: mailrook_bayes::JunkClassifier::new(Arc::new(self.cluster.clone())),
            host: Arc::new(StillHost),
        }
    }

    async fn ask(&self, mut request: Value) -> Result<Value, AdminError> {
        request["domain"] = json!(self.domain);
        let request: AdminRequest = serde_json::from_value(request).unwrap();
        let reply = self.handler().handle(request).await?;
        Ok(serde_json::to_value(reply).unwrap())
    }

    async fn create(&self, selector: &str) {
        let request =
            json!({"command": "dkim-create", "algorithms": ["ed25519"], "selector": selector});
        self.ask(request).await.unwrap();
    }

    /// Sends `domain dkim rotate`, and returns whether it changed something.
    async fn rotate(&self, operation: &str, mut request: Value) -> Result<bool, AdminError> {
        (request["command"], request["operation"]) = (json!("dkim-rotation"), json!(operation));
        Ok(self.ask(request).await?["dkim_rotation"]["changed"] == true)
    }

    fn hour(&self, hours: u64) -> Timestamp {
        self.start.saturating_add(Duration::from_secs(hours * 3_600))
    }

    /// Advances the rotation at a time, and returns the states of the keys.
    async fn advance(&self, hours: u64) -> String {
        let handler = self.handler();
        handler.advance_rotation(&self.domain, &self.dns, self.hour(hours)).await.unwrap();
        let keys = handler.keys(&self.domain).await.unwrap();
        let states: Vec<_> = keys.keys().iter().map(|key| key.state.name()).collect();
        states.join(" ")
    }

    async fn key(&self, at: usize) -> DkimSelectorKey {
        self.handler().keys(&self.domain).await.unwrap().keys()[at].clone()
    }

    fn set_records(&self, key: &DkimSelectorKey, records: &[&str]) {
        let name = key.record_name(&self.domain);
        self.dns.clear(&name, QueryType::Txt);
        for record in records {
            self.dns.add(&name, RecordData::Txt(record.as_bytes().into()));
        }
    }

    fn publish(&self, key: &DkimSelectorKey) {
        self.set_records(key, &[&key.record().unwrap()]);
    }

    async fn findings(&self, hours: u64) -> Vec<Severity> {
        let handler = self.handler();
        let findings = handler.examine_rotation(&self.domain, self.hour(hours)).await;
        findings.unwrap().iter().map(|finding| finding.severity).collect()
    }
}

#[tokio::test]
async fn schedule_replaces_a_key_a_day_after_dns_shows_its_successor() {
    let site = Site::new().await;
    let every = json!({"every_seconds": 30 * 86_400});
    assert!(site.rotate("start", every.clone()).await.unwrap());
    assert!(!site.rotate("start", every).await.unwrap());
    let old = site.key(0).await;
    site.publish(&old);
    assert_eq!(site.advance(719).await, "active");
    assert_eq!(site.advance(720).await, "active next");
    assert_eq!(site.findings(800).await, []);
    assert_eq!(site.advance(900).await, "active next");
    assert_eq!(site.findings(900).await, [Severity::Warning]);

    site.publish(&site.key(1).await);
    assert_eq!(site.advance(1000).await, "active next");
    assert_eq!(site.findings(1000).await, []);
    assert_eq!(site.advance(1023).await, "active next");
    assert_eq!(site.advance(1024).await, "retired active");

    assert_eq!(site.findings(1024 + 167).await, []);
    assert_eq!(site.advance(1024 + 168).await, "retired active");
    assert_eq!(site.findings(1024 + 168).await, [Severity::Advice]);
    site.set_records(&old, &[]);
    assert_eq!(site.advance(1024 + 169).await, "active");
    assert_eq!(site.advance(1024 + 720).await, "active next");
}

#[tokio::test]
async fn wrong_missing_or_unresolvable_record_never_activates() {
    let site = Site::new().await;
    site.rotate("start", json!({"now": true})).await.unwrap();
    let next = site.key(1).await;
    let (right, other) = (next.record().unwrap(), site.key(0).await.record().unwrap());
    let mistyped = right.replace("k=ed25519; ", "");
    let mut hour = 1;
    for wrong in [&[][..], &[&*other], &[&*mistyped]] {
        // The wait starts again after each interruption.
        site.publish(&next);
        assert_eq!(site.advance(hour).await, "active next");
        site.set_records(&next, wrong);
        assert_eq!(site.advance(hour + 30).await, "active next");
        hour += 60;
    }
    site.publish(&next);
    assert_eq!(site.advance(hour).await, "active next");
    site.set_records(&next, &[&right, &other]);
    assert_eq!(site.advance(hour + 30).await, "active next");
    let name = next.record_name(&site.domain);
    site.dns.fail(&name, QueryType::Txt, LookupError::Bogus);
    assert_eq!(site.advance(hour + 60).await, "active next");
    assert_eq!(site.findings(hour + 60).await, [Severity::Warning]);
    site.publish(&next);
    assert_eq!(site.advance(hour + 61).await, "retired active");
    // Without a schedule, the rotation ends with the old key.
    assert_eq!(site.advance(hour + 61 + 168).await, "active");
    assert_eq!(site.handler().dkim_schedule(&site.domain).await.unwrap(), None);
}

#[tokio::test]
async fn manual_commands_take_part_in_a_rotation() {
    let site = Site::new().await;
    site.create("manual").await;
    assert!(site.rotate("start", json!({"now": true})).await.unwrap());
    assert!(!site.rotate("start", json!({"now": true})).await.unwrap());
    let listed = site.ask(json!({"command": "dkim-list"})).await.unwrap();
    let publish = json!(DkimRotationStep::Publish { overdue: false });
    assert_eq!(listed["dkim_keys"][1]["rotation"], publish);
    assert_eq!(site.advance(1).await, "active next");

    site.ask(json!({"command": "dkim-remove", "selector": "manual"})).await.unwrap();
    assert_eq!(site.advance(2).await, "active next");
    let next = site.key(1).await;
    site.publish(&next);
    assert_eq!(site.advance(3).await, "active next");
    assert!(site.rotate("off", json!({})).await.unwrap());
    assert!(!site.rotate("off", json!({})).await.unwrap());
    assert_eq!(site.advance(100).await, "active next");

    site.rotate("start", json!({"now": true})).await.unwrap();
    // Times have milliseconds, and a key activated in the one of the request would be due.
    tokio::time::sleep(Duration::from_millis(2)).await;
    let activate = json!({"command": "dkim-activate", "selector": next.selector, "unseen": true});
    site.ask(activate).await.unwrap();
    assert_eq!(site.advance(101).await, "retired active");

    site.ask(json!({"command": "dkim-retire", "selector": next.selector})).await.unwrap();
    let refused = site.rotate("start", json!({"now": true})).await;
    assert!(matches!(refused, Err(AdminError::Refused(_))), "{refused:?}");
    let invalid = site.rotate("start", json!({"every_seconds": 180})).await;
    assert!(matches!(invalid, Err(AdminError::Invalid(_))), "{invalid:?}");
}

#[tokio::test]
async fn records_that_are_never_deleted_do_not_stop_the_schedule() {
    let site = Site::new().await;
    site.rotate("start", json!({"every_seconds": 7 * 86_400})).await.unwrap();
    site.publish(&site.key(0).await);
    for round in 1..=20 {
        let states = site.advance(round * 200).await;
        assert!(states.ends_with("active next"), "{states}");
        site.publish(&site.key(states.split(' ').count() - 1).await);
        site.advance(round * 200 + 1).await;
        assert!(site.advance(round * 200 + 25).await.ends_with("retired active"));
    }
}

#[tokio::test]
async fn keys_that_changed_since_they_were_read_are_not_overwritten() {
    let site = Site::new().await;
    let handler = site.handler();
    let stale = handler.keys(&site.domain).await.unwrap();
    site.create("second").await;
    let stored = handler.store_keys(&stale, &stale).await;
    assert!(matches!(stored, Err(AdminError::Unavailable(_))), "{stored:?}");
    assert_eq!(site.advance(0).await, "active next");
}

#[tokio::test]
async fn imported_key_must_be_the_only_one_in_its_record() {
    let site = Site::new().await;
    let mut keys = site.handler().keys(&site.domain).await.unwrap();
    // RFC 8463 §A.1 and §A.2.
    let private = "nWGxne/9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A=";
    let own = "v=DKIM1; k=ed25519; p=11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=";
    keys.import("Old", private, site.start).unwrap();
    let other = site.key(0).await.record().unwrap();
    for records in [vec![], vec![&*other], vec![own, &*other], vec![own]] {
        site.set_records(&keys.keys()[1], &records);
        let confirmed =
            crate::dkim::confirm_import(&site.dns, &site.domain, &mut keys, "Old", site.start)
                .await;
        assert_eq!(confirmed.is_ok(), records == [own], "{records:?}");
    }
    // This check also applies with `--unseen`.
    let sha1 = own.replace("k=", "h=sha1; k=");
    for (records, is_accepted) in [
        (vec![], true),
        (vec![own], true),
        (vec!["v=spf1 -all"], true),
        (vec![&*other], false),
        (vec![own, &*other], false),
        (vec!["v=DKIM1; p="], false),
        (vec![&*sha1], false),
    ] {
        site.set_records(&keys.keys()[1], &records);
        let result = crate::dkim::refuse_conflict(&site.dns, &keys, "Old").await;
        assert_eq!(result.is_ok(), is_accepted, "{records:?}");
    }
}
