//! Site with two populated domains behind the HTTP router.
//!
//! The word "canary" is only in data that the administrators of `own.test` must not see.

use axum::{
    Extension, Router,
    body::{Body, to_bytes},
    http::Request,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{RoleGrant, RuleScope};
use mailrook_shared_state::policies;
use mailrook_store_api::{
    meta::{PolicySelection, PolicySubject},
    shard::{DeliveryJobId, HoldOwner, HoldReason, JobHold},
};
use mailrook_trace::{Actor, AuditOutcome, Client, EventClass, Recorder, TraceEvent, TraceStep};
use mailrook_types::Timestamp;
use tower::ServiceExt;

use super::{
    super::{lockout::browser_logins, queue::enqueue, *},
    host::Host,
};
use crate::{authenticator::AdminAuthenticator, http::connection::TcpClient};

pub(super) struct Site {
    pub(super) handler: RequestHandler,
    host: Host,
    store: MemoryCluster,
    entry_point: Arc<AdminEntryPoint>,
    router: Router,
    /// Ids of queued messages, jobs and rules, each beginning with one of `own.test`.
    pub(super) messages: Vec<String>,
    pub(super) jobs: Vec<String>,
    pub(super) rules: Vec<Value>,
}

impl Site {
    pub(super) async fn new() -> Site {
        let mut site = Site::without_domains();
        // The hostname's domain, whose oldest account is the site's postmaster.
        let domain = json!({"domain": "m.test", "without_keys": true});
        site.run("domain-add", domain).await;
        let operator = json!({"address": "operator@m.test"});
        site.run("account-add", operator).await;
        site.add_domain("own.test", "plain").await;
        site.add_domain("other.test", "canary").await;
        site.add_links().await;
        site.add_queued_mail().await;
        site.add_history().await;
        site
    }

    pub(super) fn without_domains() -> Site {
        let (store, host) = (MemoryCluster::new(), Host::new());
        let handler = RequestHandler {
            sieve: sieve_store(&store),
            directory: Arc::new(store.clone()),
            mailstore: Arc::new(store.clone()),
            tables: Arc::new(store.clone()),
            queue: Arc::new(store.clone()),
            display_names: Arc::default(),
            dkim_lock: Arc::default(),
            drafts: Arc::default(),
            hashing: BlockingPool::new(2, 10),
            bayes: mailrook_bayes::JunkClassifier::new(Arc::new(store.clone())),
            host: Arc::new(host.clone()),
        };
        let entry_point = AdminEntryPoint::new(Arc::new(StillHost));
        let router = router(Arc::clone(&entry_point), &handler, &store);
        Site {
            handler,
            host,
            store,
            entry_point,
            router,
            messages: Vec::new(),
            jobs: Vec::new(),
            rules: Vec::new(),
        }
    }

    /// True if the password opens the account. Time must be paused.
    pub(super) async fn accepts_password(&self, username: &str, password: &str) -> bool {
        let form = mailrook_auth::BrowserLogin {
            username,
            password,
            code: None,
            device: "Firefox",
            address: None,
        };
        // Paused time would advance while the password is hashed.
        tokio::time::resume();
        let is_accepted = browser_logins(&self.store).log_in(form).await.is_ok();
        tokio::time::pause();
        is_accepted
    }

    /// Sets `login.masters` on this node.
    pub(super) fn set_masters(&self, masters: &[&str]) {
        let masters = masters.iter().map(|of| Address::parse(of).unwrap());
        *self.host.2.lock().unwrap() = masters.collect();
    }

    /// Gives this node a configuration with these tables.
    pub(super) fn configure(&self, tables: &str) {
        let text = format!(
            "hostname = 'm.test'\n{tables}\n[cluster]\nname = 'm1'\n\
             [[tls.certificate]]\nchain = 'a'\nkey = 'b'\n"
        );
        let config = mailrook_config::Config::parse(&text, "/m.toml".as_ref()).unwrap();
        *self.host.3.lock().unwrap() = Some(config);
    }

    /// Records the trace and the audit log until the recorder is stopped.
    pub(super) fn record(&self) -> Recorder {
        let handler = self.handler.clone();
        let recorder = Recorder::start("m2", handler.tables, handler.directory);
        self.entry_point.audit_to(recorder.audit_log());
        self.host.1.get_or_init(|| recorder.tracer());
        recorder
    }

    pub(super) fn advance_log_time(&self, by: Duration) {
        self.store.advance_log_time(by);
    }

    /// Makes a request that must succeed, without any role check.
    pub(super) async fn run(&self, id: &str, body: Value) -> Value {
        self.try_run(id, body).await.unwrap_or_else(|error| panic!("{id}: {error}"))
    }

    pub(super) async fn try_run(&self, id: &str, body: Value) -> Result<Value, AdminError> {
        let request = AdminRequest::from_operation(id, body.to_string().as_bytes()).unwrap();
        Ok(json!(self.handler.handle(request).await?))
    }

    pub(super) async fn token(&self, grant: &RoleGrant) -> String {
        let name = format!("{}-{}", grant.role, grant.scope().map_or(0, <[_]>::len));
        let added =
            self.run("administrator/token-add", json!({"name": name, "grant": grant})).await;
        added["administrator_reply"]["token"].as_str().unwrap().to_owned()
    }

    /// Calls an operation over HTTP, and returns the status and the body.
    pub(super) async fn call(&self, token: &str, id: &str, body: &Value) -> (u16, String) {
        self.send(token, "POST", &format!("/v1/commands/{id}"), body).await
    }

    pub(super) async fn send(
        &self,
        token: &str,
        method: &str,
        path: &str,
        body: &Value,
    ) -> (u16, String) {
        let request = (Request::builder().method(method).uri(path))
            .header("authorization", format!("Bearer {token}"))
            .header("content-type", "application/json")
            .body(Body::from(body.to_string()));
        let response = self.router.clone().oneshot(request.unwrap()).await.unwrap();
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        (status, String::from_utf8_lossy(&body).into_owned())
    }

    /// Describes what only the site role may change.
    pub(super) async fn reserved_state(&self) -> Value {
        let mut rules = self.run("rule/list", json!({})).await["rule_reply"]["rules"].take();
        rules.as_array_mut().unwrap().retain(|rule| rule["scope"] == json!(RuleScope::default()));
        json!([
            rules,
            self.run("trace/retention", json!({})).await,
            self.run("sending/limits", json!({"owner": "site"})).await,
            self.run("sieve-list", json!({"owner": "site"})).await,
            self.account_state("admin@own.test").await,
            self.account_state("archive@own.test").await,
        ])
    }

    pub(super) async fn domain_state(&self, domain: &str) -> Value {
        let name = Domain::parse(domain).unwrap();
        let mut state = vec![
            json!(self.handler.directory.domain_record(&name).await.unwrap()),
            self.policy_state(PolicySubject::Domain(name)).await,
            self.account_state(&format!("user@{domain}")).await,
            json!(self.try_run("sieve-list", json!({"owner": domain})).await.ok()),
        ];
        for id in ["account-list", "alias-list", "dkim-list"] {
            state.push(json!(self.try_run(id, json!({"domain": domain})).await.ok()));
        }
        for side in ["from", "to"] {
            let page = self.run("queue-list", json!({"filter": {side: domain}})).await;
            let jobs = page["queued"].as_array().unwrap().iter();
            state.extend(jobs.map(|job| json!([job["id"], job["state"], job["next_try"]])));
        }
        json!(state)
    }

    async fn account_state(&self, user: &str) -> Value {
        let address = Address::parse(user).unwrap();
        let Some(record) = self.handler.directory.account_by_address(&address).await.unwrap()
        else {
            return Value::Null;
        };
        let mut sessions = self.host.0.lock().unwrap().clone();
        sessions.retain(|session| session.user.as_deref() == Some(user));
        let mut policies = self.policy_state(PolicySubject::Account(record.id)).await;
        if address.domain.as_str() == "own.test" {
            // A domain's administrator may grant rights to any account of the domain.
            let owner = json!(PolicySubject::Account(record.id));
            policies.as_array_mut().unwrap().retain(|of| of["key"]["owner"] == owner);
        }
        json!([
            record,
            sessions,
            policies,
            self.run("sieve-show", json!({"address": user})).await,
            self.run("mailbox-list", json!({"address": user})).await,
            self.run("mailbox-shares", json!({"owner": user})).await,
        ])
    }

    async fn policy_state(&self, subject: PolicySubject) -> Value {
        let selection = PolicySelection::Referring(subject);
        json!(policies::records(&*self.handler.directory, selection).await.unwrap())
    }

    async fn add_domain(&mut self, domain: &str, word: &str) {
        let [user, peer, list, named] =
            ["user", "peer", "list", word].map(|local| format!("{local}@{domain}"));
        let alias = format!("alias.{domain}");
        // An imported hash and Ed25519 keys take no time to compute.
        let password = json!({"hash": "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="});
        let accounts =
            [&user, &peer, &named].map(|of| json!({"address": of, "password": password}));
        let key = |domain, selector| json!({"domain": domain, "algorithms": ["ed25519"], "selector": selector});
        let script = STANDARD.encode(format!("# {word}\r\nkeep;"));
        #[rustfmt::skip]
        let requests = [
            ("domain-add", json!({"domain": domain, "without_keys": true})),
            ("domain-add", json!({"domain": alias, "without_keys": true})),
            ("dkim-create", key(domain, word)),
            ("dkim-create", key(domain, "x")),
            ("dkim-create", key(&alias, word)),
            ("lifecycle/domain-alias-add", json!({"alias": alias, "domain": domain})),
            ("account-import", json!({"accounts": accounts})),
            ("alias-add", json!({"address": list, "targets": [peer, named]})),
            ("domain-catch-all", json!({"domain": domain, "target": named})),
            ("sieve-put", json!({"owner": user, "name": "x", "script": script})),
            ("sieve-put", json!({"owner": user, "name": word, "script": script})),
            ("sieve-put", json!({"owner": domain, "name": "before", "script": script})),
            ("vacation-set", json!({"address": user, "vacation": {"enabled": true, "text": word}})),
            ("delegation/share", json!({"owner": user, "grantee": peer, "read_only": true})),
            ("delegation/send-as-add", json!({"address": user, "grantee": peer})),
            ("mailbox-share", json!({"owner": user, "mailbox": "INBOX", "with": peer, "rights": "l"})),
            ("quota/default-set", json!({"domain": domain, "bytes": 1000})),
            ("quota/autoexpunge-set", json!({"account": named, "trash_days": 9})),
            ("sending/hold", json!({"address": named, "reason": word})),
            ("sending/limits", json!({"owner": named, "changes": {"messages": {"per_hour": 9}}})),
            ("report/import", json!({"name": "r", "content": dmarc_report(domain, word)})),
        ];
        for (id, body) in requests {
            self.run(id, body).await;
        }
        self.add_rule(json!({"domain": domain}), word).await;
        self.add_rule(json!({"account": user}), word).await;
    }

    /// Adds what connects `own.test` to the site and to the other domain.
    async fn add_links(&mut self) {
        let canary = "canary@other.test";
        #[rustfmt::skip]
        let requests = [
            ("account-add", json!({"address": "admin@own.test"})),
            ("account-add", json!({"address": "archive@own.test"})),
            ("alias-add", json!({"address": "delegates@own.test", "targets": ["plain@own.test"]})),
            ("administrator/set", json!({"address": "admin@own.test", "grant": {"role": "site"}})),
            ("journal/add", json!({"to": "archive@own.test", "account": canary})),
            ("journal/add", json!({"to": "canary@remote.test", "account": "user@own.test"})),
            ("forward-set", json!({"address": canary, "targets": ["user@own.test"]})),
            ("delegation/send-as-add", json!({"address": canary, "grantee": "delegates@own.test"})),
        ];
        for (id, body) in requests {
            self.run(id, body).await;
        }
        self.add_rule(json!({}), "canary").await;
        self.add_rule(json!({"account": "admin@own.test"}), "plain").await;
    }

    async fn add_rule(&mut self, scope: Value, comment: &str) {
        let conditions = json!({"sender": "user@own.test"});
        let rule =
            json!({"scope": scope, "conditions": conditions, "action": "junk", "comment": comment});
        let added = self.run("rule/add", json!({"rule": rule})).await;
        self.rules.push(added["rule_reply"]["rule"]["id"].clone());
    }

    async fn add_queued_mail(&mut self) {
        #[rustfmt::skip]
        let mail = [
            ("user@own.test", ["a@remote.test", "a@far.test"], "confidential\r\n\r\nplain"),
            ("user@other.test", ["canary@remote.test", "a@canary.test"], "canary\r\n\r\ncanary"),
            ("a@remote.test", ["canary@other.test", "user@own.test"], "confidential\r\n\r\ncanary"),
        ];
        let queue = &*self.handler.queue;
        for (sender, to, rest) in mail {
            let content = format!("Subject: {rest}");
            let id = enqueue(queue, sender, &to, 9, content.as_bytes()).await;
            if sender == "user@own.test" {
                let hold = JobHold {
                    reason: HoldReason::Administrator,
                    owner: HoldOwner::Domain(Domain::parse("own.test").unwrap()),
                    detail: String::new(),
                    since: Timestamp::now(),
                };
                let job = DeliveryJobId { message: id.id, number: 0 };
                queue.hold_jobs(id.shard, vec![job], hold).await.unwrap();
            }
            self.messages.push(id.to_string());
            self.jobs.push(format!("{id}.0"));
        }
    }

    async fn add_history(&self) {
        let RequestHandler { tables, directory, .. } = self.handler.clone();
        let (recorder, ip) = (Recorder::start("m1", tables, directory), [192, 0, 2, 1].into());
        let step = |topic, to: &str, text: &str| TraceStep::for_address(topic, to, text);
        let foreign = step("stored", "canary@other.test", "in INBOX");
        let submitted = vec![
            step("queued", "a@remote.test", "for remote delivery"),
            step("queued", "canary@remote.test", "forwarded by list@other.test"),
        ];
        let received = vec![
            step("held", "user@own.test", "by rule r1 (sender canary.test)"),
            step("stored", "user@own.test", "in INBOX"),
            TraceStep::new("rule", "canary"),
        ];
        for (id, user, subject, mut steps) in [
            ("s.1", Some("user@own.test"), "confidential", submitted),
            ("s.2", None, "confidential", received),
            ("s.3", None, "canary", vec![TraceStep::new("filter", "ham")]),
        ] {
            steps.push(foreign.clone());
            let event = TraceEvent {
                client: Some(Client {
                    ip: Some(ip),
                    user: user.map(str::to_owned),
                    ..Client::default()
                }),
                sender: Some("user@own.test".to_owned()),
                subject: Some(subject.to_owned()),
                steps,
                ..TraceEvent::new(id)
            };
            recorder.tracer().record(EventClass::Mail, event);
        }
        let log = recorder.audit_log();
        for (command, subject) in [
            ("account-add", "user@own.test"),
            ("account-add", "canary@other.test"),
            ("password-add", "\"own.test\" of canary@removed.test"),
            ("send-as-add", "delegates@own.test as canary@other.test"),
            ("rule-add", "site: junk recipient own.test sender canary.test"),
            ("journal-add", "mail of own.test to canary@remote.test"),
        ] {
            let actor = Actor::Administrator { name: "canary@other.test".to_owned(), client: ip };
            log.finish(log.begin(actor, command, Some(subject.to_owned())), AuditOutcome::Done)
                .await;
        }
        recorder.stop().await;
    }
}

/// Builds the router as a TLS client reaches it.
fn router(
    entry_point: Arc<AdminEntryPoint>,
    handler: &RequestHandler,
    store: &MemoryCluster,
) -> Router {
    entry_point.open(handler.clone());
    let (node, directory) = ("m1".to_owned(), Arc::new(store.clone()));
    let authenticator = AdminAuthenticator::new(node, directory, browser_logins(store), None);
    entry_point.authenticate_with(authenticator);
    let limiter = ConnectionLimiter::new(ConnectionLimits::default());
    let client = TcpClient {
        ip: [192, 0, 2, 1].into(),
        is_tls: true,
        permit: Arc::new(limiter.admit(None).unwrap()),
    };
    admin_router(entry_point, Router::new()).layer(Extension(client))
}

fn dmarc_report(domain: &str, reporter: &str) -> String {
    let at = Timestamp::now().0 / 1000 - 86_400;
    STANDARD.encode(format!(
        "<feedback><report_metadata><org_name>{reporter}</org_name><report_id>1</report_id>\
         <date_range><begin>{at}</begin><end>{at}</end></date_range></report_metadata>\
         <policy_published><domain>{domain}</domain></policy_published><record><row>\
         <source_ip>192.0.2.1</source_ip><count>1</count><policy_evaluated>\
         <disposition>none</disposition><dkim>pass</dkim><spf>pass</spf></policy_evaluated>\
         </row></record></feedback>"
    ))
}
