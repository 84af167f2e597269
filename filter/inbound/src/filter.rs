//! Spam filter for the SMTP server; selects the connections to filter.

use std::sync::Arc;

use mailrook_bayes::JunkClassifier;
use mailrook_config::SpamFilterConfig;
use mailrook_dns::{DnsName, DnsNameError, Resolve};
use mailrook_hooks::Hooks;
use mailrook_hooks::smtp_filter::{
    self as mail_filter, ClientFiltering, SmtpConnectionInfo, SmtpFilter,
};
use mailrook_mailauth::MessageAuthenticator;
use mailrook_net::BlockingPool;
use mailrook_reports::DmarcResultCollector;
use mailrook_smtp_proto::SmtpServiceKind;
use mailrook_store_api::{AccountDirectory, Mailstore, SharedTables};
use mailrook_types::{AccountId, Address, Domain};
use parking_lot::RwLock;

use crate::{
    Greylist, ReputationStore, SpamFilterMetrics, SpamScore,
    colleagues::Colleagues,
    monitored_resolver::MonitoredResolver,
    session::SpamFilterSession,
    standing::{ContactIndex, CorrespondentRecorder, HistoryCache},
};

/// Node services that the spam filter depends on.
pub struct SpamFilterDependencies {
    /// DNS resolver.
    pub dns: Arc<dyn Resolve>,
    /// Cluster-wide tables.
    pub shared: Arc<dyn SharedTables>,
    /// Store of the users' address books.
    pub mailstore: Arc<dyn Mailstore>,
    /// Directory with the users' display names.
    pub directory: Arc<dyn AccountDirectory>,
    /// Classifier trained by the site's users.
    pub classifier: Arc<JunkClassifier>,
    /// External filters (milters, rspamd).
    pub hooks: Hooks,
    /// Collector for DMARC reports to other domains.
    pub reports: Option<DmarcResultCollector>,
    /// Threads that parse messages.
    pub blocking_pool: BlockingPool,
}

/// Spam filter for inbound mail.
pub struct SpamFilter {
    /// State at startup. Later ones differ only in their settings.
    first: FilterState,
    /// State for new sessions.
    current: RwLock<Arc<FilterState>>,
}

/// Settings of a session, and the services that all sessions share.
#[derive(Clone)]
pub(crate) struct FilterState {
    pub(crate) settings: SpamFilterConfig,
    pub(crate) dns: Arc<MonitoredResolver>,
    pub(crate) authenticator: Arc<MessageAuthenticator>,
    pub(crate) greylist: Greylist,
    pub(crate) colleagues: Arc<Colleagues>,
    pub(crate) reputation: Arc<ReputationStore>,
    pub(crate) histories: Arc<HistoryCache>,
    pub(crate) contacts: Arc<ContactIndex>,
    correspondents: Arc<CorrespondentRecorder>,
    pub(crate) classifier: Arc<JunkClassifier>,
    pub(crate) hooks: Arc<Hooks>,
    pub(crate) reports: Option<DmarcResultCollector>,
    pub(crate) blocking_pool: BlockingPool,
    pub(crate) metrics: Arc<SpamFilterMetrics>,
}

impl FilterState {
    /// Returns the score at which a message goes to Junk.
    pub(crate) fn spam_threshold(&self) -> SpamScore {
        SpamScore(self.settings.spam_threshold.0)
    }
}

impl SpamFilter {
    /// Creates a filter for the server with this host name.
    ///
    /// # Errors
    /// Fails if the host name is not a valid DNS name.
    pub fn new(
        settings: SpamFilterConfig,
        hostname: &Domain,
        services: SpamFilterDependencies,
    ) -> Result<SpamFilter, DnsNameError> {
        let SpamFilterDependencies {
            dns,
            shared,
            mailstore,
            directory,
            classifier: words,
            hooks,
            reports,
            blocking_pool: reading,
        } = services;
        let host = DnsName::parse(hostname.as_str())?;
        let dns = Arc::new(MonitoredResolver::new(dns));
        let histories = Arc::new(HistoryCache::new(Arc::clone(&shared)));
        let first = FilterState {
            authenticator: Arc::new(MessageAuthenticator::new(Arc::clone(&dns) as _, host)),
            greylist: Greylist::new(Arc::clone(&shared), settings.clone()),
            histories: Arc::clone(&histories),
            contacts: Arc::new(ContactIndex::new(mailstore)),
            correspondents: CorrespondentRecorder::new(Arc::clone(&shared), histories),
            colleagues: Colleagues::new(directory),
            reputation: ReputationStore::new(shared),
            dns,
            classifier: words,
            hooks: Arc::new(hooks),
            reports,
            blocking_pool: reading,
            metrics: Arc::default(),
            settings,
        };
        Ok(SpamFilter { current: RwLock::new(Arc::new(first.clone())), first })
    }

    /// Changes the settings of new sessions.
    pub fn set_config(&self, settings: SpamFilterConfig) {
        let greylist = self.first.greylist.with_settings(settings.clone());
        *self.current.write() = Arc::new(FilterState { settings, greylist, ..self.first.clone() });
    }

    /// Counters since the start of the process.
    pub fn metrics(&self) -> &Arc<SpamFilterMetrics> {
        &self.first.metrics
    }

    /// Returns the external filters.
    pub fn hooks(&self) -> &Hooks {
        &self.first.hooks
    }

    /// Reputation of domains and networks.
    pub fn reputation(&self) -> &Arc<ReputationStore> {
        &self.first.reputation
    }
}

impl SmtpFilter for SpamFilter {
    /// Inbound mail is filtered as the client's entry says. Submitted mail goes only to the hooks
    /// that apply to it.
    fn open_session(
        &self,
        client: &SmtpConnectionInfo,
    ) -> Option<Box<dyn mail_filter::FilterSession>> {
        let (state, filtering) = (&Arc::clone(&self.current.read()), &client.filtering);
        let hooks = filtering.hooks.then_some(&*state.hooks);
        let session = match client.service {
            SmtpServiceKind::Mx if is_unfiltered(filtering) => return None,
            SmtpServiceKind::Mx => {
                let hooks = hooks.and_then(Hooks::begin_inbound_session);
                SpamFilterSession::for_inbound(Arc::clone(state), client.clone(), hooks)
            }
            SmtpServiceKind::Submission => {
                let hooks = hooks?.begin_submission_session()?;
                SpamFilterSession::for_hooks(Arc::clone(state), client.clone(), hooks)
            }
            SmtpServiceKind::Lmtp => {
                let hooks = state.hooks.begin_lmtp_session()?;
                SpamFilterSession::for_hooks(Arc::clone(state), client.clone(), hooks)
            }
        };
        Some(Box::new(session))
    }

    fn open_lmtp_session(
        &self,
        client: &SmtpConnectionInfo,
    ) -> Option<Box<dyn mail_filter::FilterSession>> {
        self.open_session(client)
    }

    fn record_correspondents(&self, account: AccountId, addresses: &[Address]) {
        if self.current.read().settings.enabled {
            self.first.correspondents.record(account, addresses);
        }
    }
}

/// True if an entry leaves the filter nothing to do.
fn is_unfiltered(filtering: &ClientFiltering) -> bool {
    filtering.senders_authenticated
        && !(filtering.hooks || filtering.spam_filter || filtering.is_gateway)
        && filtering.spam_header.is_none()
}
