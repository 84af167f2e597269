//! Front end: the real sessions over the real client of the store.

use std::{
    net::SocketAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use mailrook_auth::LoginServices;
use mailrook_imap_server::{
    MailAccessContext, MailAccessSettings, MailClientConnection as Visitor, serve_imap, serve_pop3,
};
use mailrook_mailbox::DeduplicationKey;
use mailrook_meta::{Credential, MetaCommand, MetaReply, NewAccount};
use mailrook_net::{
    BlockingPool, ClientConnection, ConnectionLimiter, ConnectionLimits, LoginThrottle,
    LoginThrottleSettings, PeerAddress, SessionId, SessionRegistry, ShutdownSignal,
    ShutdownTrigger, Stream,
};
use mailrook_sasl::{FakeSaltKey, Password, PasswordCache, PasswordSalt, PasswordVerifier};
use mailrook_store_api::{
    AccountDirectory, DeliveryRequest, MailboxRecipient, Mailstore, PreparedMessage, StoreError,
};
use mailrook_store_client::StoreClient;
use mailrook_types::{AccountId, Address, Domain, Flags, Timestamp};
use tokio::io::DuplexStream;

use crate::survival::cluster::{Cluster, FRONT, SHARDS};

pub const USER: &str = "user@example.test";
pub const PASSWORD: &str = "secret";

/// Buffer of a connection.
const WIRE_BYTES: usize = 1 << 20;

/// Password hash for all seeds: hashing takes longer than a whole session.
static VERIFIER: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let password = Password::prepare(PASSWORD.as_bytes()).unwrap();
    PasswordVerifier::new(&password, PasswordSalt::from_bytes([3; 16])).to_bytes()
});
static CACHE: LazyLock<Arc<PasswordCache>> = LazyLock::new(|| {
    let lifetime = Duration::from_secs(24 * 3600);
    Arc::new(PasswordCache::new(1000, lifetime).unwrap())
});

/// Front end with one account.
pub struct FrontEnd {
    pub cluster: Arc<Cluster>,
    pub account: AccountId,
    pub store: StoreClient,
    context: Arc<MailAccessContext>,
    limiter: Arc<ConnectionLimiter>,
    registry: Arc<SessionRegistry>,
    shutdown: ShutdownSignal,
    _trigger: ShutdownTrigger,
}

impl FrontEnd {
    /// With `has_copies` the front end has replicas, which never lead.
    pub async fn new(cluster: Arc<Cluster>, has_copies: bool) -> FrontEnd {
        let store = cluster.client(FRONT, has_copies);
        FrontEnd::with_directory(cluster, Arc::new(store.clone()), store).await
    }

    /// Front end with replicas, shared mailboxes and a directory cache, like that of a real node.
    pub async fn with_sharing(cluster: Arc<Cluster>) -> FrontEnd {
        let store = cluster.client(FRONT, true);
        let directory = Arc::new(store.cached_directory());
        let front = FrontEnd::with_directory(cluster, directory, store).await;
        front.context.enable_sharing(Arc::new(front.store.clone()));
        front
    }

    /// Enables `\Recent` for later selections.
    pub fn enable_recent(&self) {
        self.context.enable_recent(Arc::new(self.store.clone()));
    }

    async fn with_directory(
        cluster: Arc<Cluster>,
        directory: Arc<dyn AccountDirectory>,
        store: StoreClient,
    ) -> FrontEnd {
        store.register_shards(SHARDS.to_vec()).await.unwrap();
        let account = add_account(&store).await;
        let logins = LoginServices {
            cache: Arc::clone(&CACHE),
            fake_salts: FakeSaltKey::new([7; 32]),
            throttle: Arc::new(LoginThrottle::new(LoginThrottleSettings {
                delay_max: Duration::ZERO,
                ..LoginThrottleSettings::default()
            })),
            hashing: BlockingPool::new(2, 100),
            tokens: None,
            config: Arc::default(),
            app_password_uses: Arc::default(),
            history: Arc::default(),
            foreign_passwords: Arc::default(),
        };
        let (trigger, shutdown) = ShutdownTrigger::new();
        let context = MailAccessContext::new(
            Arc::new(store.clone()),
            directory,
            logins,
            BlockingPool::new(2, 1000),
            settings_without_cache(),
        );
        FrontEnd {
            cluster,
            account,
            store,
            context,
            limiter: ConnectionLimiter::new(ConnectionLimits::default()),
            registry: SessionRegistry::new(),
            shutdown,
            _trigger: trigger,
        }
    }

    /// Client side of a new connection.
    pub fn connect(&self, is_pop3: bool) -> DuplexStream {
        let (ours, theirs) = tokio::io::duplex(WIRE_BYTES);
        let address: SocketAddr = "192.0.2.7:1234".parse().unwrap();
        let connection = ClientConnection {
            stream: Stream::from(theirs),
            peer: PeerAddress::Tcp { address, local: address },
            id: SessionId::next(),
            permit: self.limiter.admit(Some(address.ip())).unwrap(),
            shutdown: self.shutdown.clone(),
        };
        let registration = self.registry.register("test", &connection);
        let visitor = Visitor { connection, starttls: None, plaintext_login: true, registration };
        let context = Arc::clone(&self.context);
        match is_pop3 {
            true => drop(tokio::spawn(serve_pop3(visitor, context))),
            false => drop(tokio::spawn(serve_imap(visitor, context))),
        }
        ours
    }

    /// Delivers a message, repeated under the same key until it is accepted.
    pub async fn deliver(&self, text: &str) {
        let message = Arc::new(PreparedMessage::new(text.as_bytes()).unwrap());
        loop {
            match self.deliver_once(&message).await {
                Ok(()) => return,
                Err(StoreError::Unavailable(_)) => tokio::time::sleep(AGAIN_AFTER).await,
                Err(error) => panic!("{error}"),
            }
        }
    }

    async fn deliver_once(&self, message: &Arc<PreparedMessage>) -> Result<(), StoreError> {
        let mut sequence = self.store.open_operation_sequence().await?;
        let delivery = DeliveryRequest {
            message: Arc::clone(message),
            received: Timestamp(1_000_000_000_000),
            key: Some(DeduplicationKey(message.hash().0)),
            begun: None,
            recipients: vec![MailboxRecipient {
                account: self.account,
                mailbox: None,
                instead_of: None,
                prefix: Bytes::from_static(b"Return-Path: <>\r\n"),
                flags: Flags::default(),
            }],
            confirmed_acks: Vec::new(),
        };
        for outcome in self.store.deliver(&mut sequence, delivery).await? {
            outcome?;
        }
        Ok(())
    }
}

/// Pause of a client after a temporary failure.
pub const AGAIN_AFTER: Duration = Duration::from_secs(2);

async fn add_account(store: &StoreClient) -> AccountId {
    let domain = Domain::parse("example.test").unwrap();
    store.command(MetaCommand::AddDomain(domain)).await.unwrap();
    let account = NewAccount {
        address: Address::parse(USER).unwrap(),
        credential: Some(Credential {
            name: "main".to_owned(),
            scopes: Vec::new(),
            verifier: VERIFIER.clone(),
            version: 0,
            created: Timestamp::default(),
        }),
        quota_storage_bytes: None,
        quota_messages: None,
    };
    match store.command(MetaCommand::AddAccount(account)).await {
        Ok(MetaReply::Account(record)) => record.id,
        other => panic!("{other:?}"),
    }
}

/// Settings under which every read reaches the store.
fn settings_without_cache() -> MailAccessSettings {
    let mut settings = MailAccessSettings::default();
    settings.imap.body_cache.0 = 0;
    // No node has a word index.
    settings.imap.search_visible_text = false;
    settings
}
