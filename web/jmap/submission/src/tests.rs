//! Methods over the in-memory store, with the real delivery behind them.

use std::{ops::Deref, time::Duration};

use mailrook_auth::LoginServices;
use mailrook_jmap::{CORE_CAPABILITY, Id};
use mailrook_net::{BlockingPool, LoginThrottle, LoginThrottleSettings, SessionRegistry};
use mailrook_sasl::{FakeSaltKey, PasswordCache};
use mailrook_smtp_server::{OutgoingMailDependencies, SmtpServerDependencies, SmtpServerSettings};
use mailrook_store_api::{
    budget::{MemoryUse, ResourceOwner},
    meta::MetaCommand,
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_jmap::{JmapRig, address};
use mailrook_types::{Domain, SystemFlags};
use serde_json::Map;

use super::*;

mod clients;
mod concurrent_attempts;
mod names;
mod scheduled;
mod send_as;
mod taking_back;
mod teams;

/// Answers calls with their arguments.
struct EchoedEmails;

impl Methods for EchoedEmails {
    fn call<'a>(
        &'a self,
        call: Invocation,
        _: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        std::future::ready(Ok(vec![call])).boxed()
    }
}

struct Rig {
    jmap: JmapRig,
    methods: SubmissionMethods,
}

impl Deref for Rig {
    type Target = JmapRig;

    fn deref(&self) -> &JmapRig {
        &self.jmap
    }
}

impl Rig {
    /// User `u@a.test` with the alias `sales@a.test`.
    async fn new() -> Rig {
        let mut jmap = JmapRig::new(MemoryCluster::new(), &[CORE_CAPABILITY]);
        jmap.add_domain("a.test").await;
        jmap.account = jmap.add_account("u@a.test", Some(1_000_000)).await;
        jmap.add_alias("sales@a.test", &["u@a.test"]).await;
        let store = Arc::new(jmap.cluster.clone());
        let smtp = SmtpServerDependencies {
            mailstore: Arc::clone(&store) as _,
            directory: Arc::clone(&store) as _,
            logins: LoginServices {
                cache: Arc::new(PasswordCache::new(1, Duration::from_secs(1)).unwrap()),
                fake_salts: FakeSaltKey::new([7; 32]),
                throttle: Arc::new(LoginThrottle::new(LoginThrottleSettings::default())),
                hashing: BlockingPool::new(1, 10),
                tokens: None,
                config: Arc::default(),
                app_password_uses: Arc::default(),
                history: Arc::default(),
                foreign_passwords: Arc::default(),
            },
            blocking_pool: BlockingPool::new(1, 10),
            sessions: SessionRegistry::new(),
            filter: None,
            sieve: None,
            tracer: Default::default(),
            outgoing: Some(OutgoingMailDependencies {
                queue: Arc::clone(&store) as _,
                runner: None,
                backends: None,
                tables: Arc::clone(&store) as _,
                lifetime: Duration::from_secs(86_400),
                signers: None,
            }),
        };
        let settings = SmtpServerSettings::new(Domain::parse("mx.a.test").unwrap());
        let methods = SubmissionMethods {
            mailstore: Arc::clone(&store) as _,
            directory: Arc::clone(&store) as _,
            tables: Arc::clone(&store) as _,
            queue: store,
            submitter: Arc::new(SmtpServer::new(settings, smtp)),
            emails: Arc::new(EchoedEmails),
            message_bytes_max: Arc::new((1_u64 << 20).into()),
        };
        jmap.register("", Arc::new(methods.clone()));
        Rig { jmap, methods }
    }

    /// Another node, which hands messages to `submitter`.
    fn with_submitter(&self, submitter: Arc<dyn Submitter>) -> JmapRig {
        let mut node = self.jmap.clone();
        node.register("", Arc::new(SubmissionMethods { submitter, ..self.methods.clone() }));
        node
    }

    async fn get(&self, name: &str) -> Vec<Value> {
        let answer = self.call(name, json!({"ids": null})).await;
        answer["list"].as_array().unwrap().clone()
    }

    /// Adds a draft, and returns its id.
    async fn draft(&self, from: &str, to: &str) -> String {
        let text = format!("From: {from}\r\nTo: {to}\r\nSubject: x\r\n\r\ntext\r\n");
        let appended = self.append("Drafts", &text, 0, SystemFlags::NONE).await;
        let entries =
            self.mailstore().index(self.account, appended.mailbox, appended.uids, 1).await;
        entries.unwrap().unwrap()[0].message.to_string()
    }

    async fn messages(&self) -> u64 {
        self.mailstore().quota(self.account).await.unwrap().unwrap().messages
    }
}

#[tokio::test]
async fn users_have_an_identity_for_each_address() {
    let rig = Rig::new().await;
    let identities = rig.get("Identity/get").await;
    let mut emails: Vec<&str> =
        identities.iter().map(|one| one["email"].as_str().unwrap()).collect();
    emails.sort_unstable();
    assert_eq!(emails, ["sales@a.test", "u@a.test"]);
    assert!(identities.iter().all(|one| one["mayDelete"] == false));

    let own = identities[0]["id"].as_str().unwrap();
    let set = json!({
        "update": {own: {"name": "Ursula", "htmlSignature": "<b>U</b>"}},
        "create": {
            "n": {"email": "Sales@a.test", "name": "Night shift"},
            "x": {"email": "ceo@a.test"},
            "y": {"email": "u@a.test", "colour": "red"},
        },
        "destroy": [own],
    });
    let answer = rig.call("Identity/set", set).await;
    assert_eq!(answer["updated"], json!({own: null}), "{answer}");
    assert_eq!(answer["notCreated"]["x"]["type"], "forbiddenFrom");
    assert_eq!(answer["notCreated"]["y"]["type"], "invalidProperties");
    assert_eq!(answer["notDestroyed"][own]["type"], "forbidden");
    let added = answer["created"]["n"]["id"].as_str().unwrap();

    let identities = rig.get("Identity/get").await;
    let find = |id: &str| identities.iter().find(|one| one["id"] == id).unwrap();
    assert_eq!(
        (&find(own)["name"], &find(added)["name"]),
        (&json!("Ursula"), &json!("Night shift"))
    );
    let answer = rig.call("Identity/set", json!({"destroy": [added]})).await;
    assert_eq!(answer["destroyed"], json!([added]));
    assert_eq!(rig.get("Identity/get").await.len(), 2);
}

#[tokio::test]
async fn an_email_is_sent_and_then_changed() {
    let rig = Rig::new().await;
    let identity = rig.get("Identity/get").await[0]["id"].clone();
    let email = rig.draft("u@a.test", "sales@a.test, far@b.test").await;
    let before = rig.messages().await;
    let create = |email: &str| json!({"identityId": identity, "emailId": email});
    let sent = json!({
        "create": {"s": create(&email), "t": create("e999")},
        "onSuccessUpdateEmail": {"#s": {"keywords/$draft": null}, "#t": {"x": 1}},
    });
    let answer = rig.send(json!([rig.invocation("EmailSubmission/set", sent)])).await;
    assert_eq!(answer[0].1["created"]["s"]["undoStatus"], "final", "{answer:?}");
    assert_eq!(answer[0].1["notCreated"]["t"]["type"], "invalidProperties");
    let change = json!({"accountId": rig.account.to_string(), "update": {&*email: {"keywords/$draft": null}}});
    assert_eq!(json!(answer[1]), json!(["Email/set", change, "c"]));
    assert_eq!(rig.messages().await, before + 1);

    let forged = rig.draft("ceo@a.test", "u@a.test").await;
    let set = rig.invocation("EmailSubmission/set", json!({"create": {"s": create(&forged)}}));
    let answer = rig.send(json!([set])).await;
    assert_eq!(answer[0].1["notCreated"]["s"]["type"], "forbiddenFrom", "{answer:?}");
    assert_eq!(answer.len(), 1);
}

#[tokio::test]
async fn refusal_names_a_full_recipient() {
    let rig = Rig::new().await;
    rig.add_account("small@a.test", Some(1)).await;
    let identity = rig.get("Identity/get").await[0]["id"].clone();
    let email = rig.draft("u@a.test", "small@a.test").await;
    let set = json!({"create": {"s": {"identityId": identity, "emailId": email}}});
    let answer = rig.call("EmailSubmission/set", set).await;
    let error = &answer["notCreated"]["s"];
    assert_eq!(error["reason"], "recipientFull", "{answer}");
    assert_eq!(error["address"], "small@a.test");
}

#[tokio::test]
async fn a_held_message_can_be_taken_back() {
    let rig = Rig::new().await;
    let identity = rig.get("Identity/get").await[0]["id"].clone();
    let email = rig.draft("u@a.test", "u@a.test").await;
    let before = rig.messages().await;
    let envelope = json!({
        "mailFrom": {"email": "u@a.test", "parameters": {"HOLDFOR": "3600"}},
        "rcptTo": [{"email": "u@a.test"}, {"email": "far@b.test"}],
    });
    let submission = json!({"identityId": identity, "emailId": email, "envelope": envelope});
    let answer = rig.call("EmailSubmission/set", json!({"create": {"s": submission}})).await;
    let created = &answer["created"]["s"];
    assert_eq!(created["undoStatus"], "pending", "{answer}");
    let id = created["id"].as_str().unwrap();
    assert_eq!(rig.messages().await, before, "delivered too early");
    assert_eq!(rig.get("EmailSubmission/get").await[0]["id"], id);

    let find = async |filter: Value| {
        let arguments =
            json!({"filter": filter, "sort": [{"property": "sentAt", "isAscending": false}]});
        rig.call("EmailSubmission/query", arguments).await
    };
    let (now, later) = ("2020-01-01T00:00:00Z", "2120-01-01T00:00:00Z");
    let pending =
        json!({"undoStatus": "pending", "emailIds": [email], "after": now, "before": later});
    let found = find(pending).await;
    assert_eq!(found["ids"], json!([id]));
    for other in [json!({"undoStatus": "final"}), json!({"threadIds": []}), json!({"before": now})]
    {
        assert_eq!(find(other).await["ids"], json!([]));
    }
    let since = json!({"sinceQueryState": found["queryState"]});
    let same = rig.call("EmailSubmission/queryChanges", since.clone()).await;
    assert_eq!((&same["removed"], &same["added"]), (&json!([]), &json!([])));

    let cancel = json!({"update": {id: {"undoStatus": "canceled"}}});
    let answer = rig.call("EmailSubmission/set", cancel).await;
    assert_eq!(answer["updated"], json!({id: null}), "{answer}");
    assert_eq!(rig.get("EmailSubmission/get").await[0]["undoStatus"], "canceled");
    let changed = rig.call("EmailSubmission/queryChanges", since).await;
    assert_eq!(changed["type"], "cannotCalculateChanges");
    let queue: &dyn MailQueue = &rig.cluster;
    for shard in queue.shards().await.unwrap() {
        assert_eq!(queue.summary(shard).await.unwrap().jobs, 0);
    }
}

#[tokio::test]
async fn quotas_are_those_of_the_account() {
    let rig = Rig::new().await;
    rig.draft("u@a.test", "u@a.test").await;
    let quotas = rig.get("Quota/get").await;
    assert_eq!(quotas.len(), 1);
    for (filter, count) in [
        (json!({"name": "stor", "type": "Mail", "scope": "account"}), 1),
        (json!({"resourceType": "count"}), 0),
    ] {
        let query = json!({"filter": filter, "sort": [{"property": "used"}]});
        let found = rig.call("Quota/query", query).await;
        assert_eq!(found["ids"].as_array().unwrap().len(), count, "{found}");
    }
    let wanted: Map<String, Value> = quotas[0].as_object().unwrap().clone();
    assert_eq!(
        (&wanted["hardLimit"], &wanted["resourceType"]),
        (&json!(1_000_000), &json!("octets"))
    );
    assert!(wanted["used"].as_u64().unwrap() > 0);
}

/// RFC 8621 §6.4.
#[tokio::test]
async fn identities_have_signatures_and_copies() {
    let rig = Rig::new().await;
    let joe = json!({
        "name": "Joe Bloggs",
        "email": "u@a.test",
        "replyTo": null,
        "bcc": [{"name": null, "email": "joe+archive@example.com"}],
        "textSignature": "-- \nJoe Bloggs\nMaster of Email",
        "htmlSignature": "<div><b>Joe Bloggs</b></div><div>Master of Email</div>",
    });
    let answer = rig.call("Identity/set", json!({"create": {"k": joe}})).await;
    let id = answer["created"]["k"]["id"].clone();
    let answer = rig.call("Identity/get", json!({"ids": [id, "none"]})).await;
    let mut expected = joe;
    expected["id"] = id;
    expected["mayDelete"] = json!(true);
    assert_eq!(answer["list"], json!([expected]));
    assert_eq!(answer["notFound"], json!(["none"]));
}

#[tokio::test]
async fn submission_waits_for_staging_memory() {
    let rig = Rig::new().await;
    let identity = rig.get("Identity/get").await[0]["id"].clone();
    let email = rig.draft("u@a.test", "u@a.test").await;
    let pool = rig.methods.mailstore.memory_pool();
    pool.set_total(400);
    pool.set_staging(100);
    let held = pool.stage(MemoryUse::Jmap, ResourceOwner::Server, 400).await;
    let set = json!({"create": {"s": {"identityId": identity, "emailId": email}}});
    let mut call = rig.call("EmailSubmission/set", set);
    let early = tokio::time::timeout(Duration::from_millis(200), &mut call).await;
    assert!(early.is_err());
    drop(held);
    assert_eq!(call.await["created"]["s"]["undoStatus"], "final");
}
