//! Changes of shared accounts on the event stream.

use std::collections::BTreeMap;

use mailrook_jmap::{SharedAccount, TypeStates};
use mailrook_store_api::{
    default_mailboxes,
    shard::{AccountAdminOperation, QuotaLimit},
};

use super::*;

const OWNER: AccountId = AccountId(77);

/// One account whose states the test sets. It stays in the list after a revocation, like in a cache.
#[derive(Default)]
struct Share {
    is_listed: AtomicBool,
    state: parking_lot::Mutex<Option<u32>>,
}

impl SharedAccountSource for Share {
    fn cached(&self, _: AccountId) -> Arc<[SharedAccount]> {
        let account = SharedAccount {
            id: Id::parse(&OWNER.to_string()).unwrap(),
            account: OWNER,
            address: Address::parse("team@a.test").unwrap(),
            is_read_only: false,
            capabilities: Vec::new(),
        };
        self.is_listed.load(Ordering::Relaxed).then_some(account).into_iter().collect()
    }

    fn read(&self, user: AccountId) -> BoxFuture<'_, Arc<[SharedAccount]>> {
        std::future::ready(self.cached(user)).boxed()
    }

    fn has_access(&self, _: AccountId, _: AccountId) -> BoxFuture<'_, Result<bool, MethodError>> {
        let has_access = self.state.lock().is_some();
        std::future::ready(Ok(has_access)).boxed()
    }

    fn states(
        &self,
        _: AccountId,
        _: AccountId,
    ) -> BoxFuture<'_, Result<Option<TypeStates>, MethodError>> {
        let states = |state: u32| {
            BTreeMap::from([("Email", state.to_string()), ("Mailbox", "m".to_owned())])
        };
        std::future::ready(Ok(self.state.lock().map(states))).boxed()
    }
}

async fn operate(site: &Site, operation: AccountOperation) {
    let store: &dyn Mailstore = &site.cluster;
    let mut sequence = store.open_operation_sequence().await.unwrap();
    store.execute_operation(&mut sequence, OWNER, operation).await.unwrap().unwrap();
}

/// Changes the owner's account, in which the user then sees `state`.
async fn change(site: &Site, share: &Share, mailbox: &str, state: Option<u32>) {
    *share.state.lock() = state;
    let mailbox = NewMailbox {
        name: MailboxName::parse(mailbox).unwrap(),
        special_use: None,
        subscribed: false,
    };
    operate(site, AccountOperation::CreateMailbox(mailbox)).await;
}

/// Returns the id and the `changed` of the next event; `None` if there is none for half a minute.
async fn next_change(events: &mut axum::body::BodyDataStream) -> Option<(String, Value)> {
    let event = timeout(Duration::from_secs(29), next_event(events)).await.ok()?.unwrap();
    let field = |name: &str| event.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    let mut data: Value = serde_json::from_str(field("data: ")).unwrap();
    Some((field("id: ").to_owned(), data["changed"].take()))
}

#[tokio::test(start_paused = true)]
async fn shared_account_is_followed_from_its_grant_to_its_revocation() {
    let (mut site, share) = (Site::new().await, Arc::<Share>::default());
    site.router = jmap_router(JmapServices {
        shared_accounts: Arc::clone(&share) as _,
        ..services(&site.cluster, &site.notes)
    });
    let create = AccountAdminOperation::Create {
        mailboxes: default_mailboxes(),
        quota: QuotaLimit::default(),
    };
    operate(&site, AccountOperation::Account(create)).await;
    let mut events = open_events(&site, "Email,Mailbox", "no", &[]).await;
    assert_eq!(next_change(&mut events).await, None);

    *share.state.lock() = Some(1);
    share.is_listed.store(true, Ordering::Relaxed);
    let (granted, changed) = next_change(&mut events).await.unwrap();
    assert_eq!(changed, json!({"a77": {"Email": "1", "Mailbox": "m"}}));
    change(&site, &share, "Hidden", Some(1)).await;
    assert_eq!(next_change(&mut events).await, None);
    change(&site, &share, "Visible", Some(2)).await;
    let (latest, changed) = next_change(&mut events).await.unwrap();
    assert_eq!(changed, json!({"a77": {"Email": "2"}}));
    // A node of the previous release needs this to report missed mail.
    let modseq = latest.split('-').next().unwrap();
    assert!(modseq.parse::<u64>().is_ok(), "{latest}");

    for (id, has_missed) in [(granted, true), (latest, false)] {
        let mut again = open_events(&site, "Email,Mailbox", "no", &[("last-event-id", &*id)]).await;
        assert_eq!(next_change(&mut again).await.is_some(), has_missed, "{id}");
    }

    change(&site, &share, "Revoked", None).await;
    assert_eq!(next_change(&mut events).await.unwrap().1, json!({"a77": {}}));
    change(&site, &share, "Later", None).await;
    assert_eq!(next_change(&mut events).await, None);
}

#[tokio::test]
async fn session_state_follows_shares_without_building_the_accounts() {
    let (mut site, share) = (Site::new().await, Arc::<Share>::default());
    let mut services = services(&site.cluster, &site.notes);
    services.shared_accounts = Arc::clone(&share) as _;
    let principals = mailrook_jmap_principals::PRINCIPALS_CAPABILITY;
    services.capabilities.push(JmapCapability {
        uri: principals,
        properties: json!({}),
        account_properties: json!({}),
        data_types: &[],
        polled_types: &[],
        methods: Arc::clone(&site.notes) as _,
    });
    site.router = jmap_router(services);
    let calls = json!([["Note/countAccounts", {}, "0"]]);
    let with_principals = json!({"using": ["urn:test:notes", principals], "methodCalls": calls});
    let body = json!({"using": ["urn:test:notes"], "methodCalls": calls}).to_string();
    let mut states = Vec::new();
    for is_listed in [false, true] {
        share.is_listed.store(is_listed, Ordering::Relaxed);
        let session = site.ask("GET /jmap/session", &[LOGIN], "").await.json();
        let answer = site.ask("POST /jmap/api", &[LOGIN, JSON], body.clone());
        let answer = answer.await.json();
        assert_eq!(answer["methodResponses"][0][1]["count"], 0);
        assert_eq!(answer["sessionState"], session["state"]);
        states.push(session["state"].clone());
        let answer = site.ask("POST /jmap/api", &[LOGIN, JSON], with_principals.to_string());
        let count = &answer.await.json()["methodResponses"][0][1]["count"];
        assert_eq!(*count, 1 + u64::from(is_listed));
    }
    assert_ne!(states[0], states[1]);
}
