//! Server on the memory store, with the ways in which the test acts on it: admin requests, logins
//! and submissions.

use std::{sync::Arc, time::Duration};

use mailrook_admin_api::{AdminReply, AdminRequest, RoleGrant};
use mailrook_auth::{LoginContext, LoginDriver, LoginServices, LoginStep};
use mailrook_config::LoginConfig;
use mailrook_net::{BlockingPool, SessionRegistry};
use mailrook_sasl::ChannelBindings;
use mailrook_shared_state::policies;
use mailrook_sieve_delivery::{SieveDelivery, SieveDependencies};
use mailrook_smtp_server::{
    DirectSubmission, DomainSigners, OutgoingMailDependencies, SieveOutbound, SmtpServer,
    SmtpServerDependencies, SmtpServerSettings, SubmissionRefusal,
};
use mailrook_store_api::{AccountDirectory, meta::CredentialScope, shard::DeduplicationKey};
use mailrook_store_memory::MemoryCluster;
use mailrook_trace::Tracer;
use mailrook_types::{Address, Domain, ReversePath};
use serde_json::{Value, json};

use crate::{
    AdminError, NodeAddresses, RequestHandler,
    tests::{access::host::Host, custody::node::login_services, sieve_store},
};

/// Name of the server, which is in no local domain.
pub const HOSTNAME: &str = "m.test";

/// `login.masters` of another node. The second has no account.
pub const MASTERS: [&str; 2] = ["master@own.test", "ghost@own.test"];

/// Password that the role sets.
pub const PASSWORD: &str = "correct horse battery";

/// Remote address that only the role names.
pub const ACCOMPLICE: &str = "accomplice@far.test";

/// Account that the site's enforced rule rejects mail from.
pub const BLOCKED_SENDER: &str = "peer@other.test";

/// Account that sends all other mail.
pub const SENDER: &str = "user@other.test";

const ACCOUNTS: [&str; 14] = [
    "ann@own.test",
    "bob@own.test",
    "cid@own.test",
    "dee@own.test",
    "eve@own.test",
    "fay@own.test",
    "user@own.test",
    "admin@own.test",
    MASTERS[0],
    "gus@second.test",
    "hal@second.test",
    "operator@provider.test",
    SENDER,
    BLOCKED_SENDER,
];

const QUEUE_LIFETIME: Duration = Duration::from_secs(86_400);

pub struct Site {
    pub store: Arc<MemoryCluster>,
    pub handler: RequestHandler,
    pub host: Host,
    /// First domain that was added, whose postmaster is therefore the site's.
    pub domain: &'static str,
    logins: LoginServices,
    server: SmtpServer,
}

pub fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

impl Site {
    /// Creates the domains and the accounts, each with one stored message.
    pub async fn new(domain: &'static str) -> Site {
        let site = Site::start(domain);
        for domain in [domain, "provider.test", "own.test", "second.test", "other.test"] {
            let body = json!({"domain": domain, "without_keys": true});
            site.run("domain-add", body).await;
        }
        let body = json!({"domain": "alias.own.test", "without_keys": true});
        site.run("domain-add", body).await;
        let body = json!({"alias": "alias.own.test", "domain": "own.test"});
        site.run("lifecycle/domain-alias-add", body).await;
        // An imported hash takes no time to compute.
        let password = json!({"hash": "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="});
        let accounts = ACCOUNTS.map(|of| json!({"address": of, "password": password}));
        site.run("account-import", json!({"accounts": accounts})).await;
        if domain == "provider.test" {
            let body = json!({"address": "postmaster@provider.test", "targets": ["operator@provider.test"]});
            site.run("alias-add", body).await;
        }
        let node = NodeAddresses {
            node: "m2".to_owned(),
            hostname: hostname(),
            masters: MASTERS.map(address).into(),
            local_mail_to: None,
            rewritten: Vec::new(),
            named: Vec::new(),
            rewrites: Vec::new(),
        };
        let change = policies::put(NodeAddresses::key("m2"), &node);
        let changed = policies::change(&*site.store, vec![change]).await;
        changed.unwrap().unwrap();
        let everybody = ACCOUNTS.map(address).into();
        site.submit(SENDER, everybody, "stored").await.unwrap();
        site
    }

    fn start(domain: &'static str) -> Site {
        let (store, host) = (Arc::new(MemoryCluster::new()), Host::new());
        let handler = RequestHandler {
            sieve: sieve_store(&store),
            directory: store.clone(),
            mailstore: store.clone(),
            tables: store.clone(),
            queue: store.clone(),
            display_names: Arc::default(),
            dkim_lock: Arc::default(),
            drafts: Arc::default(),
            hashing: BlockingPool::new(1, 1),
            bayes: mailrook_bayes::JunkClassifier::new(store.clone()),
            host: Arc::new(host.clone()),
        };
        let logins = LoginServices {
            config: Arc::new(LoginConfig {
                masters: MASTERS.map(address).into(),
                ..LoginConfig::default()
            }),
            ..login_services()
        };
        Site { server: smtp_server(&store, &logins), store, handler, host, domain, logins }
    }

    /// Makes a request of the site that must succeed.
    pub async fn run(&self, id: &str, body: Value) -> Value {
        let reply = self.call(&RoleGrant::SITE, id, &body).await;
        json!(reply.unwrap_or_else(|error| panic!("{id} {body}: {error}")))
    }

    pub async fn call(
        &self,
        grant: &RoleGrant,
        id: &str,
        body: &Value,
    ) -> Result<AdminReply, AdminError> {
        let request = AdminRequest::from_operation(id, body.to_string().as_bytes());
        let request = request.unwrap_or_else(|error| panic!("{id} {body}: {error}"));
        // Key changes share a lock with other tests. Waiting for it in paused time would time out.
        let takes_lock = id.starts_with("dkim-") && id != "dkim-list";
        if takes_lock {
            tokio::time::resume();
        }
        let reply = Box::pin(self.handler.handle_as(grant, request)).await;
        if takes_lock {
            tokio::time::pause();
        }
        reply
    }

    /// True if the role's password opens an IMAP session for this login name.
    pub async fn accepts_login(&self, name: &str) -> bool {
        let context = LoginContext {
            logins: &self.logins,
            directory: &*self.store,
            scope: CredentialScope::Imap,
            ip: None,
            originating_ip: None,
            bindings: ChannelBindings::default(),
        };
        let login = LoginDriver::with_password(name.as_bytes(), PASSWORD.as_bytes(), context);
        matches!(Box::pin(login).await, LoginStep::Done(_))
    }

    /// Submits a message. No queue runner takes it beyond its first recipients.
    pub async fn submit(
        &self,
        user: &str,
        recipients: Vec<Address>,
        subject: &str,
    ) -> Result<String, SubmissionRefusal> {
        let text = format!("From: {user}\r\nSubject: {subject}\r\n\r\nText\r\n");
        let submission = DirectSubmission {
            user: self.store.login_account(user).await.unwrap().unwrap(),
            sender: (ReversePath::Address(address(user)), Vec::new()),
            recipients: Vec::from_iter(recipients.into_iter().map(|to| (to, Vec::new()))),
            key: DeduplicationKey(rand::random()),
            message: text.into(),
            release_at: None,
            fence: None,
        };
        self.server.submit(submission).await
    }
}

fn hostname() -> Domain {
    Domain::parse(HOSTNAME).unwrap()
}

fn smtp_server(store: &Arc<MemoryCluster>, logins: &LoginServices) -> SmtpServer {
    let signers = Arc::new(DomainSigners::new(store.clone(), hostname()));
    let outbound = SieveOutbound::new(store.clone(), store.clone(), signers, hostname());
    let sieve = SieveDelivery::new(SieveDependencies {
        store: sieve_store(store),
        mailstore: store.clone(),
        directory: store.clone(),
        outbound: Arc::new(outbound),
        hostname: hostname(),
        lifetime: QUEUE_LIFETIME,
    });
    let dependencies = SmtpServerDependencies {
        mailstore: store.clone(),
        directory: store.clone(),
        logins: logins.clone(),
        blocking_pool: BlockingPool::new(1, 100),
        sessions: SessionRegistry::new(),
        filter: None,
        outgoing: Some(OutgoingMailDependencies {
            queue: store.clone(),
            runner: None,
            backends: None,
            tables: store.clone(),
            lifetime: QUEUE_LIFETIME,
            signers: None,
        }),
        sieve: Some(Arc::new(sieve)),
        tracer: Tracer::default(),
    };
    SmtpServer::new(SmtpServerSettings::new(hostname()), dependencies)
}
