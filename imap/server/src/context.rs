//! Services and settings shared by all sessions of a process, and the connection that a session
//! starts with.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use mailrook_admin_types::metrics::CacheStats;
use mailrook_auth::{FailedLoginLimits, LoginContext, LoginDriver, LoginServices, LoginStep};
use mailrook_bayes::JunkTrainer;
use mailrook_config::{ConnectionsConfig, ImapConfig, Pop3Config};
use mailrook_namespaces::NamespaceCache;
use mailrook_net::{BlockingPool, ClientConnection, SessionRegistration, TlsAcceptor};
use mailrook_sasl::ChannelBindings;
use mailrook_sharing::subscriptions::SharedSubscriptions;
use mailrook_store_api::{
    AccountDirectory, Mailstore, SharedTables, meta::CredentialScope,
    shard::limits::MAILDROP_RENEWAL_INTERVAL,
};
use mailrook_types::AccountId;
use parking_lot::Mutex;

use crate::{
    BackendProxy, ForwardingServices,
    bad_responses::BadResponses,
    body_cache::BodyCache,
    command::{search::ReceivedDateCache, sort::SortCache, thread::ThreadCache},
    pop3::MaildropCache,
    recent::RecentMarks,
    sequence_map_cache::SequenceMapCache,
};

/// Accepted connection of an IMAP, POP3 or ManageSieve client.
#[derive(Debug)]
pub struct MailClientConnection {
    /// Stream, peer address, connection permit and termination signal.
    pub connection: ClientConnection,
    /// TLS acceptor for STARTTLS and STLS; `None` if they are not offered.
    pub starttls: Option<TlsAcceptor>,
    /// True if passwords are accepted without TLS.
    pub plaintext_login: bool,
    /// Entry in the session registry.
    pub registration: SessionRegistration,
}

/// Limits and timeouts of sessions.
#[derive(Clone, Debug)]
pub struct MailAccessSettings {
    /// Table `[imap]`.
    pub imap: ImapConfig,
    /// Table `[pop3]`.
    pub pop3: Pop3Config,
    /// Time limit for logging in. RFC 9051 §5.4 sets no limit; Dovecot allows three minutes.
    pub login_timeout: Duration,
    /// Delay before responding to a connection's third and later failed logins.
    pub failed_login_delay: Duration,
    /// Lease duration of a POP3 maildrop lock. It can be as short as 10 seconds, because the grace
    /// period that follows protects a live holder. If a front end dies, the next session takes over
    /// 18 seconds later; Dovecot waits 5 minutes.
    pub maildrop_lease: Duration,
    /// Renewal interval of a maildrop lock. Shorter than the grace period that a competing session
    /// must wait.
    pub maildrop_renewal: Duration,
    /// Time that a POP3 login waits for a maildrop locked by another session. It exceeds the lease
    /// plus the grace period, so a client that reconnects after its front end died gets in once the
    /// lock expires. Clients wait a minute or more.
    pub maildrop_lock_timeout: Duration,
    /// Write timeout: the client must accept some data within this time.
    pub write_timeout: Duration,
    /// Time limit for retrying a read while the store is unavailable in the middle of a literal.
    /// The connection is then closed, because the protocol has no other way to report the error.
    pub literal_retry_timeout: Duration,
    /// Interval of progress responses for long-running commands. RFC 9585 §4 recommends several
    /// seconds.
    pub progress_interval: Duration,
}

impl MailAccessSettings {
    /// Returns the maximum size of an appended message in bytes (RFC 7889).
    pub(crate) fn append_limit(&self) -> u32 {
        u32::try_from(self.imap.append_size_max.0).unwrap_or(u32::MAX)
    }
}

impl Default for MailAccessSettings {
    fn default() -> MailAccessSettings {
        MailAccessSettings {
            imap: ImapConfig::default(),
            pop3: Pop3Config::default(),
            login_timeout: ConnectionsConfig::default().login_timeout.0,
            failed_login_delay: FailedLoginLimits::default().delay,
            maildrop_lease: Duration::from_secs(10),
            maildrop_renewal: MAILDROP_RENEWAL_INTERVAL,
            maildrop_lock_timeout: Duration::from_secs(21),
            write_timeout: Duration::from_secs(120),
            // Longer than a typical leader failover, and shorter than clients' read timeouts.
            literal_retry_timeout: Duration::from_secs(90),
            progress_interval: Duration::from_secs(10),
        }
    }
}

/// Services and settings shared by all IMAP and POP3 sessions. There must be one instance per
/// process, because the store assumes at most one POP3 lock per account and process.
pub struct MailAccessContext {
    pub(crate) store: Arc<dyn Mailstore>,
    pub(crate) directory: Arc<dyn AccountDirectory>,
    pub(crate) logins: LoginServices,
    /// Pool for work that would stall the I/O threads, such as preparing messages and verifying
    /// search results.
    pub(crate) blocking_pool: BlockingPool,
    pub(crate) settings: MailAccessSettings,
    /// Table `[imap]` as of the last reload.
    pub(crate) reloaded: Mutex<ImapConfig>,
    pub(crate) bad_responses: BadResponses,
    pub(crate) body_cache: BodyCache,
    pub(crate) sequence_maps: SequenceMapCache,
    pub(crate) received_dates: ReceivedDateCache,
    pub(crate) maildrops: MaildropCache,
    pub(crate) sort_cache: SortCache,
    pub(crate) thread_cache: ThreadCache,
    pub(crate) namespaces: NamespaceCache,
    /// Accounts whose maildrop is locked, or being locked, by a POP3 session of this process (RFC
    /// 1939 §4).
    pub(crate) locked_maildrops: Mutex<HashSet<AccountId>>,
    pub(crate) recent_marks: OnceLock<Arc<RecentMarks>>,
    trainer: OnceLock<JunkTrainer>,
    proxy: OnceLock<Arc<dyn BackendProxy>>,
    shared_tables: OnceLock<Arc<dyn SharedTables>>,
}

impl MailAccessContext {
    /// Creates the context for a mail store and an account directory. CPU-intensive work runs on
    /// the given blocking pool.
    pub fn new(
        store: Arc<dyn Mailstore>,
        directory: Arc<dyn AccountDirectory>,
        logins: LoginServices,
        working: BlockingPool,
        settings: MailAccessSettings,
    ) -> Arc<MailAccessContext> {
        let body_cache = BodyCache::new(settings.imap.body_cache.as_usize());
        Arc::new(MailAccessContext {
            store,
            directory,
            logins,
            blocking_pool: working,
            reloaded: Mutex::new(settings.imap.clone()),
            bad_responses: BadResponses::new(),
            settings,
            body_cache,
            sequence_maps: SequenceMapCache::default(),
            received_dates: ReceivedDateCache::default(),
            maildrops: MaildropCache::default(),
            sort_cache: SortCache::default(),
            thread_cache: ThreadCache::default(),
            namespaces: NamespaceCache::default(),
            locked_maildrops: Mutex::default(),
            recent_marks: OnceLock::new(),
            trainer: OnceLock::new(),
            proxy: OnceLock::new(),
            shared_tables: OnceLock::new(),
        })
    }

    /// Applies the reloadable settings of `[imap]` to new sessions and searches.
    pub fn reload(&self, imap: &ImapConfig) {
        self.reloaded.lock().clone_from(imap);
    }

    /// Numbers of BAD responses by client name. The number of names is bounded.
    pub fn bad_response_counts(&self) -> BTreeMap<String, u64> {
        self.bad_responses.counts()
    }

    /// Counters and size of the body cache.
    pub fn body_cache_stats(&self) -> CacheStats {
        self.body_cache.stats()
    }

    /// Sets the spam filter trainer, which learns from users' actions on their mail.
    pub fn set_trainer(&self, trainer: JunkTrainer) {
        // Only the first call has an effect.
        let _ = self.trainer.set(trainer);
    }

    /// Spam filter trainer.
    pub(crate) fn trainer(&self) -> Option<&JunkTrainer> {
        self.trainer.get()
    }

    /// Enables `\Recent`. The tables record which messages have been reported to a session.
    pub fn enable_recent(&self, tables: Arc<dyn SharedTables>) {
        // Only the first call has an effect.
        let _ = self.recent_marks.set(RecentMarks::new(tables));
    }

    /// Enables mailbox sharing. The tables record which accounts share mailboxes with which users.
    pub fn enable_sharing(&self, tables: Arc<dyn SharedTables>) {
        // Only the first call has an effect.
        let _ = self.shared_tables.set(tables);
    }

    /// Tables that record which accounts share mailboxes with which users.
    pub(crate) fn shared_tables(&self) -> Option<&dyn SharedTables> {
        self.shared_tables.get().map(|tables| &**tables)
    }

    /// A user's subscriptions to shared mailboxes; `None` without the shared tables.
    pub(crate) fn shared_subscriptions(&self, user: AccountId) -> Option<SharedSubscriptions<'_>> {
        Some(SharedSubscriptions {
            directory: &*self.directory,
            store: &*self.store,
            tables: self.shared_tables()?,
            user,
        })
    }

    /// Sets the proxy for users whose mail is on an external back end.
    pub fn set_proxy(&self, proxy: Arc<dyn BackendProxy>) {
        // Only the first call has an effect.
        let _ = self.proxy.set(proxy);
    }

    /// Services for a login that is forwarded to an external back end.
    pub(crate) fn forwarding(&self) -> ForwardingServices<'_> {
        ForwardingServices {
            proxy: self.proxy.get().map(|proxy| &**proxy),
            logins: &self.logins,
            directory: &*self.directory,
        }
    }

    /// Context of a login.
    pub(crate) fn login_context(
        &self,
        scope: CredentialScope,
        ip: Option<IpAddr>,
        bindings: ChannelBindings,
    ) -> LoginContext<'_> {
        let (logins, directory) = (&self.logins, &*self.directory);
        LoginContext { logins, directory, scope, ip, originating_ip: None, bindings }
    }

    /// Passes the client's next response to an authentication exchange.
    pub(crate) async fn continue_login(
        &self,
        login: &mut LoginDriver,
        response: &[u8],
    ) -> LoginStep {
        login.respond(response, &self.logins, &*self.directory).await
    }

    /// Limits on failed logins of a connection.
    pub(crate) fn failed_login_limits(&self) -> FailedLoginLimits {
        FailedLoginLimits {
            delay: self.settings.failed_login_delay,
            ..FailedLoginLimits::default()
        }
    }
}

impl fmt::Debug for MailAccessContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MailAccessContext")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
