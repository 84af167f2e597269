//! Push subscriptions, with a push service in memory and a paused clock.

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mailrook_auth::BrowserLogin;
use mailrook_shared_state::table_ids::PUSH;
use mailrook_test_dns::FakeResolver;
use mailrook_types::SystemFlags;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::*;
use crate::{GuardedClient, OutboundError, jmap::web_push::PushTransport};

const URL: &str = "https://push.test/device/1";

/// Longer than any delay of the sender but its backoff.
const SETTLED: Duration = Duration::from_secs(20);

/// Records the requests that the guarded client would send.
struct PushService {
    guards: GuardedClient,
    requests: Mutex<Vec<(Instant, HeaderMap, Bytes)>>,
    /// Statuses of the next responses; 201 after them.
    statuses: Mutex<Vec<u16>>,
}

impl PushTransport for PushService {
    fn origin_of(&self, url: &str) -> Option<String> {
        self.guards.origin_of(url)
    }

    fn post<'a>(
        &'a self,
        url: &'a str,
        headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'a, Result<(StatusCode, HeaderMap), OutboundError>> {
        assert_eq!(url, URL);
        self.requests.lock().push((Instant::now(), headers, body));
        let status = StatusCode::from_u16(self.statuses.lock().pop().unwrap_or(201)).unwrap();
        let headers = HeaderMap::from_iter([(header::RETRY_AFTER, HeaderValue::from(100))]);
        std::future::ready(Ok((status, headers))).boxed()
    }
}

struct Rig {
    site: Site,
    service: Arc<PushService>,
    /// Header fields that authenticate the calls.
    login: Vec<(&'static str, String)>,
}

impl Rig {
    /// Starts one node. The trigger stops its sender.
    async fn new() -> (Rig, ShutdownTrigger) {
        let roots = Arc::new(rustls::RootCertStore::empty());
        let mut rig = Rig {
            site: Site::new().await,
            service: Arc::new(PushService {
                guards: GuardedClient::new(Arc::new(FakeResolver::new()), roots),
                requests: Mutex::default(),
                statuses: Mutex::default(),
            }),
            login: vec![(LOGIN.0, LOGIN.1.to_owned())],
        };
        let trigger = rig.add_node();
        (rig, trigger)
    }

    /// Starts another node, which serves the calls from now on.
    fn add_node(&mut self) -> ShutdownTrigger {
        let (trigger, shutdown) = ShutdownTrigger::new();
        let web_push = WebPushServices {
            transport: Arc::clone(&self.service) as _,
            contact: "mailto:postmaster@a.test".to_owned(),
            counters: Arc::default(),
            shutdown,
        };
        self.site.router = jmap_router(JmapServices {
            web_push: Some(web_push),
            ..services(&self.site.cluster, &self.site.notes)
        });
        trigger
    }

    async fn call(&self, method: &str, arguments: Value) -> Value {
        let call = json!([format!("PushSubscription/{method}"), arguments, "0"]);
        let request = json!({"using": ["urn:ietf:params:jmap:core"], "methodCalls": [call]});
        let login = self.login.iter().map(|(name, value)| (*name, value.as_str()));
        let headers: Vec<_> = login.chain([JSON]).collect();
        let answer = self.site.ask("POST /jmap/api", &headers, request.to_string()).await;
        answer.json()["methodResponses"][0][1].take()
    }

    /// Returns the new object, or the error.
    async fn create(&self, properties: Value) -> Value {
        let mut object = json!({"deviceClientId": "phone", "url": URL});
        object.as_object_mut().unwrap().extend(properties.as_object().unwrap().clone());
        let mut response = self.call("set", json!({"create": {"k": object}})).await;
        let outcome = if response["created"].is_object() { "created" } else { "notCreated" };
        response[outcome]["k"].take()
    }

    /// Creates and verifies a subscription, and returns its id.
    async fn subscribe(&self, types: Value) -> String {
        let id = self.create(json!({"types": types})).await["id"].as_str().unwrap().to_owned();
        let code = self.pushed().await[0]["verificationCode"].take();
        let updated = self.call("set", json!({"update": {&id: {"verificationCode": code}}})).await;
        assert_eq!(updated["updated"], json!({&id: null}));
        assert_eq!(self.pushed().await, NOTHING);
        id
    }

    /// Lets time pass, and takes the messages that have been sent.
    async fn pushed(&self) -> Vec<Value> {
        sleep(SETTLED).await;
        let requests = std::mem::take(&mut *self.service.requests.lock());
        requests.iter().map(|(_, _, body)| serde_json::from_slice(body).unwrap()).collect()
    }

    async fn stored_entries(&self, prefix: &str) -> usize {
        self.site.cluster.scan(PUSH, prefix.into(), 100).await.unwrap().len()
    }

    async fn append(&self, mailbox: &str, flags: SystemFlags) {
        let store: &dyn Mailstore = &self.site.cluster;
        let mut sequence = store.open_operation_sequence().await.unwrap();
        let message = PreparedMessage::new(b"Subject: y\r\n\r\nbody\r\n").unwrap();
        let append = AppendRequest {
            mailbox: MailboxRef::Name(MailboxName::parse(mailbox).unwrap()),
            messages: vec![(Arc::new(message), Flags::system(flags), Timestamp(0))],
        };
        store.append(&mut sequence, self.site.account, append).await.unwrap().unwrap();
    }
}

const NOTHING: [Value; 0] = [];

#[tokio::test(start_paused = true)]
async fn changes_are_sent_only_between_verification_and_destruction() {
    let (rig, _node) = Rig::new().await;
    assert_eq!(rig.pushed().await, NOTHING);
    assert_eq!(rig.stored_entries("").await, 0, "nothing is written without subscriptions");
    let created = rig.create(json!({"types": ["Email"], "expires": "2999-01-01T00:00:00Z"})).await;
    assert!(created["expires"].as_str().unwrap() < "2999", "{created}");
    let id = created["id"].as_str().unwrap();
    rig.site.append().await;
    let [verification] = <[Value; 1]>::try_from(rig.pushed().await).unwrap();
    assert_eq!(verification["@type"], "PushVerification");
    assert_eq!(verification["pushSubscriptionId"], id);
    let listed = json!({
        "id": id, "deviceClientId": "phone", "verificationCode": null,
        "expires": created["expires"], "types": ["Email"],
    });
    assert_eq!(rig.call("get", json!({})).await, json!({"list": [listed], "notFound": []}));
    assert_eq!(rig.call("get", json!({"properties": ["url"]})).await["type"], "forbidden");

    let update = async |patch: Value| rig.call("set", json!({"update": {id: patch}})).await;
    for (name, value) in [("verificationCode", "guess"), ("url", "https://other.test/")] {
        let refused = update(json!({name: value})).await;
        assert_eq!(refused["notUpdated"][id]["properties"], json!([name]));
    }
    assert_eq!(rig.pushed().await, NOTHING);
    update(json!({"verificationCode": verification["verificationCode"]})).await;
    let types_pushed = async || {
        let [change] = <[Value; 1]>::try_from(rig.pushed().await).unwrap();
        let states = change["changed"][rig.site.account.to_string()].as_object().unwrap();
        states.keys().cloned().collect::<Vec<_>>()
    };
    assert_eq!(types_pushed().await, ["Email"]);
    update(json!({"types": ["Mailbox"]})).await;
    assert_eq!(rig.pushed().await, NOTHING);
    rig.site.append().await;
    assert_eq!(types_pushed().await, ["Mailbox"]);

    assert_eq!(rig.call("set", json!({"destroy": [id]})).await["destroyed"], json!([id]));
    rig.site.append().await;
    assert_eq!(rig.pushed().await, NOTHING);
}

#[tokio::test(start_paused = true)]
async fn messages_are_encrypted_and_signed_with_the_key_of_the_cluster() {
    let (mut rig, _first) = Rig::new().await;
    let session = rig.site.ask("GET /jmap/session", &[LOGIN], "").await.json();
    let vapid = &session["capabilities"]["urn:ietf:params:jmap:webpush-vapid"];
    let key = vapid["applicationServerKey"].as_str().unwrap();
    let _second = rig.add_node();
    // Any point on the curve serves as the device's key.
    rig.create(json!({"keys": {"p256dh": format!("{key}="), "auth": "AAAAAAAAAAAAAAAAAAAAAA=="}}))
        .await;
    sleep(SETTLED).await;
    let (_, headers, body) = rig.service.requests.lock().pop().unwrap();
    assert_eq!(headers["content-encoding"], "aes128gcm");
    assert_eq!(headers["ttl"], "3600");
    assert!(!String::from_utf8_lossy(&body).contains("PushVerification"));

    let authorization = headers["authorization"].to_str().unwrap();
    let token = authorization.strip_prefix("vapid t=").unwrap();
    let token = token.strip_suffix(&format!(", k={key}")).unwrap();
    let (signed, signature) = token.rsplit_once('.').unwrap();
    let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text).unwrap();
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, bytes(key));
    key.verify(signed.as_bytes(), &bytes(signature)).unwrap();
    let claims: Value = serde_json::from_slice(&bytes(signed.split_once('.').unwrap().1)).unwrap();
    assert_eq!(claims["aud"], "https://push.test");
    assert_eq!(claims["sub"], "mailto:postmaster@a.test");
    let lifetime = claims["exp"].as_i64().unwrap() - Timestamp::now().as_secs();
    assert!((1..24 * 3600).contains(&lifetime), "{claims}");
}

#[tokio::test(start_paused = true)]
async fn invalid_and_excessive_subscriptions_are_refused() {
    let (rig, _node) = Rig::new().await;
    for (name, value) in [
        ("url", json!("http://push.test/")),
        ("url", json!("https://127.0.0.1/")),
        ("url", json!("https://push.test:8443/")),
        ("keys", json!({"p256dh": "BAAA", "auth": "AAAAAAAAAAAAAAAAAAAAAA"})),
        ("expires", json!("2001-01-01T00:00:00Z")),
        ("verificationCode", json!("mine")),
        ("deviceClientId", json!(null)),
    ] {
        assert_eq!(rig.create(json!({name: value})).await["properties"], json!([name]));
    }
    assert_eq!(rig.pushed().await, NOTHING);
    let mut ids = Vec::new();
    for _ in 0..32 {
        ids.push(rig.create(json!({})).await["id"].take());
    }
    assert_eq!(rig.create(json!({})).await["type"], "overQuota");
    rig.call("set", json!({"destroy": ids})).await;
    for _ in 32..40 {
        assert!(rig.create(json!({})).await["id"].is_string());
    }
    assert_eq!(rig.create(json!({})).await["type"], "rateLimit");
    assert_eq!(rig.pushed().await.len(), 40);
}

#[tokio::test(start_paused = true)]
async fn subscription_belongs_to_its_credential_and_ends_with_it() {
    let (mut rig, _node) = Rig::new().await;
    let by_password = rig.subscribe(json!(["Mailbox"])).await;
    let logins = services(&rig.site.cluster, &rig.site.notes).logins;
    let form = BrowserLogin {
        username: "u@a.test",
        password: "secret",
        code: None,
        device: "",
        address: None,
    };
    let cookie = logins.log_in(form).await.unwrap();
    rig.login =
        vec![("cookie", format!("__Host-mailrook={cookie}")), ("x-mailrook", "1".to_owned())];
    assert_eq!(rig.call("get", json!({})).await["list"], json!([]));
    let refused = rig.call("set", json!({"destroy": [by_password]})).await;
    assert_eq!(refused["notDestroyed"][&by_password]["type"], "notFound");
    rig.subscribe(json!(["Email"])).await;
    rig.site.append().await;
    assert_eq!(rig.pushed().await.len(), 2);

    let user = logins.user_of_cookie(&cookie).await.unwrap();
    logins.end_session(&user, user.session.unwrap()).await.unwrap();
    rig.site.append().await;
    let [change] = <[Value; 1]>::try_from(rig.pushed().await).unwrap();
    assert!(change.to_string().contains("Mailbox"), "{change}");
    assert_eq!(rig.stored_entries("p").await, 1);

    let remove = MetaCommand::RemoveCredential { address: user.address, name: "main".to_owned() };
    rig.site.cluster.command(remove).await.unwrap();
    sleep(SETTLED).await;
    assert_eq!(rig.stored_entries("p").await, 0, "removed without waiting for a change");
    rig.site.append().await;
    assert_eq!(rig.pushed().await, NOTHING);
}

#[tokio::test(start_paused = true)]
async fn one_node_sends_and_another_continues_where_it_stopped() {
    let (mut rig, first) = Rig::new().await;
    rig.subscribe(json!(["EmailDelivery"])).await;
    let second = rig.add_node();
    sleep(SETTLED).await;
    rig.site.append().await;
    assert_eq!(rig.pushed().await.len(), 1);

    first.shut_down();
    rig.site.append().await;
    assert_eq!(rig.pushed().await.len(), 1, "mail that arrives during the takeover");
    let _third = rig.add_node();
    second.shut_down();
    assert_eq!(rig.pushed().await, NOTHING, "nothing is repeated");
    rig.site.append().await;
    assert_eq!(rig.pushed().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn lease_is_renewed_only_while_there_are_subscriptions() {
    let (rig, _node) = Rig::new().await;
    let is_renewed = async || {
        let lease = async || rig.site.cluster.get(PUSH, b"l".to_vec()).await.unwrap();
        sleep(SETTLED).await;
        let before = lease().await;
        sleep(SETTLED).await;
        lease().await != before
    };
    let unverified = rig.create(json!({})).await["id"].take();
    assert_eq!(rig.pushed().await.len(), 1);
    rig.call("set", json!({"destroy": [unverified]})).await;
    assert!(!is_renewed().await, "after a failed verification");

    let id = rig.subscribe(json!(["Email"])).await;
    assert!(is_renewed().await);
    rig.call("set", json!({"destroy": [id]})).await;
    assert!(!is_renewed().await, "after the last is destroyed");

    rig.subscribe(json!(["Email"])).await;
    *rig.service.statuses.lock() = vec![410];
    rig.site.append().await;
    assert_eq!(rig.pushed().await.len(), 1);
    assert!(!is_renewed().await, "after the last is gone");
}

#[tokio::test(start_paused = true)]
async fn push_service_can_delay_messages_and_end_the_subscription() {
    let (rig, _node) = Rig::new().await;
    for gone in [404, 410] {
        rig.subscribe(json!(["Email"])).await;
        *rig.service.statuses.lock() = vec![503, 429];
        rig.site.append().await;
        sleep(Duration::from_secs(500)).await;
        let requests = std::mem::take(&mut *rig.service.requests.lock());
        assert_eq!(requests.len(), 3);
        for pair in requests.windows(2) {
            assert!(pair[1].0 - pair[0].0 >= Duration::from_secs(100));
            assert_eq!(pair[1].2, pair[0].2);
        }

        *rig.service.statuses.lock() = vec![gone];
        rig.site.append().await;
        assert_eq!(rig.pushed().await.len(), 1);
        assert_eq!(rig.call("get", json!({})).await["list"], json!([]));
    }
}

#[tokio::test(start_paused = true)]
async fn frequent_changes_are_combined_and_the_last_one_is_sent() {
    let (rig, _node) = Rig::new().await;
    rig.subscribe(json!(["Email"])).await;
    for _ in 0..100 {
        rig.site.append().await;
        sleep(Duration::from_millis(100)).await;
    }
    let pushed = rig.pushed().await;
    assert!((11..=14).contains(&pushed.len()), "{}", pushed.len());
    let (store, account): (&dyn Mailstore, _) = (&rig.site.cluster, rig.site.account);
    let latest = store.account_changes(account, mailrook_types::ModSeq::MAX).await;
    let last = &pushed.last().unwrap()["changed"][account.to_string()]["Email"];
    assert_eq!(*last, latest.unwrap().unwrap().modseq.to_string());
}

#[tokio::test(start_paused = true)]
async fn inbox_delivery_is_sent_only_for_unread_mail_in_the_inbox() {
    let (rig, _node) = Rig::new().await;
    rig.subscribe(json!(["InboxDelivery"])).await;
    rig.append("Junk", SystemFlags::NONE).await;
    rig.append("INBOX", SystemFlags::DRAFT).await;
    for _ in 0..150 {
        rig.append("INBOX", SystemFlags::SEEN).await;
    }
    assert_eq!(rig.pushed().await, NOTHING);
    rig.append("INBOX", SystemFlags::NONE).await;
    sleep(SETTLED).await;
    assert_eq!(rig.service.requests.lock()[0].1["urgency"], "high");
    assert_eq!(rig.pushed().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_incoming_mail_is_urgent_and_has_no_topic() {
    let (rig, _node) = Rig::new().await;
    rig.subscribe(json!(["EmailDelivery"])).await;
    for (mailbox, flags, urgency) in [
        ("Drafts", SystemFlags::DRAFT, "normal"),
        ("INBOX", SystemFlags::NONE, "high"),
        ("Sent", SystemFlags::SEEN, "normal"),
    ] {
        rig.append(mailbox, flags).await;
        sleep(SETTLED).await;
        let (_, headers, _) = rig.service.requests.lock().pop().unwrap();
        assert_eq!(headers["urgency"], urgency, "{mailbox}");
        assert_eq!(headers.contains_key("topic"), urgency == "normal");
    }
}
