//! Delivery loop: runs the scripts and sends their actions to the shard. Repeats for recipients
//! whose shard reports that the run relied on stale cached state.

mod default_mailboxes;
pub(crate) mod external;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    num::NonZero,
    sync::Arc,
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::{Cache, EvictionPolicy};
use mailrook_hooks::smtp_filter::count;
use mailrook_namespaces::NamespaceCache;
use mailrook_net::BlockingPool;
use mailrook_rules::{Rule, RuleIndex};
use mailrook_shared_state::policies::PolicyCache;
use mailrook_sieve_store::SieveStore;
use mailrook_store_api::{
    AccountDirectory, DeliveryRequest, MailboxRecipient, Mailstore, OperationTracker,
    PreparedMessage, StoreError,
    shard::{CommandRefusal, DeliveryOutcome, SieveDeliveryRefusal, TrackingId},
};
use mailrook_types::{AccountId, Domain, MailboxName, Timestamp};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use crate::{
    IncomingMail, IncomingRecipient, Outbound, SieveMetrics,
    account_locks::AccountLocks,
    message_text::MessageText,
    plan::Plan,
    scripts::{ScriptCache, ScriptSet},
};

/// Maximum attempts per recipient. Each retry corrects one kind of stale assumption, and there are
/// only a few kinds.
const ATTEMPTS_MAX: u32 = 8;

/// Time after which no further command is sent, well within the two minutes for which a shard
/// recognises a late delivery.
const DURATION_MAX: Duration = Duration::from_secs(60);

/// Maximum number of expensive script runs waiting for a thread; at most one per account.
const HEAVY_QUEUE_MAX: usize = 256;

/// Maximum size of the edited copies of one message, over all recipients. All copies are in memory
/// at the same time, and a site script that adds a field creates a copy for every member of a
/// group.
const EDITED_BYTES_MAX: u64 = 256 << 20;

/// Estimated memory of a cached tracking ID.
const GUESS_BYTES: u64 = 256;

/// Time for which a failed site or domain script is reported as a problem, unless the scripts
/// change.
const FAILURE_SHOWN_FOR: Duration = Duration::from_secs(3600);

/// Maximum time that a status request waits for the version of the shared scripts.
const VERSION_WAIT_MAX: Duration = Duration::from_millis(500);

/// Result for each recipient of a delivery, in order.
pub type DeliveryOutcomes = Vec<Result<DeliveryOutcome, StoreError>>;

/// Recipient whose command is ready; it has no plan if it has no scripts.
type PlannedRecipient<'a, 'k> = (Attempt<'a>, &'k mut Knowledge, Option<Box<Plan>>);

/// Node services that [`SieveDelivery`] depends on.
pub struct SieveDependencies {
    /// Scripts and settings.
    pub store: SieveStore,
    /// Mailboxes.
    pub mailstore: Arc<dyn Mailstore>,
    /// Cached account directory.
    pub directory: Arc<dyn AccountDirectory>,
    /// Rules and keys for outbound mail.
    pub outbound: Arc<dyn Outbound>,
    /// Name of this server.
    pub hostname: Domain,
    /// Queue lifetime of the mail that scripts send.
    pub lifetime: Duration,
}

/// Delivers incoming mail through the recipients' scripts. One per process.
pub struct SieveDelivery {
    pub(crate) dependencies: SieveDependencies,
    pub(crate) metrics: SieveMetrics,
    pub(crate) aliases: mailrook_rules::AliasRestrictions,
    pub(crate) rules: Arc<PolicyCache<Rule, RuleIndex>>,
    pub(crate) namespaces: NamespaceCache,
    pub(crate) heavy_accounts: AccountLocks,
    pub(crate) heavy_pool: BlockingPool,
    pub(crate) edited_bytes_max: u64,
    pub(crate) edit_turns: Arc<tokio::sync::Mutex<()>>,
    scripts: ScriptCache,
    /// Cache of the tracking IDs that the shard has probably recorded. A wrong entry costs a round
    /// trip.
    guesses: Cache<(AccountId, TrackingId), ()>,
    /// Last failure of a shared script, with the version of the scripts and the time.
    shared_failure: Mutex<Option<(SharedScriptFailure, u64, Instant)>>,
}

/// Recent failure of a script of the site or a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedScriptFailure {
    /// Name of the script, such as `site/before` or `example.org/after`.
    pub script: String,
    /// Line and cause.
    pub error: String,
}

/// One attempt to deliver to one recipient.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub(crate) service: &'a SieveDelivery,
    pub(crate) mail: &'a IncomingMail<'a>,
    pub(crate) recipient: &'a IncomingRecipient<'a>,
    pub(crate) copy: &'a MailboxRecipient,
    /// All recipients of the delivery, including this one.
    pub(crate) all_recipients: &'a [IncomingRecipient<'a>],
    pub(crate) text: &'a Arc<MessageText>,
    pub(crate) now: Timestamp,
    /// Version of the site and domain scripts.
    version: u64,
}

/// State of a recipient that carries over between delivery attempts.
#[derive(Default)]
pub(crate) struct Knowledge {
    scripts: Option<Arc<ScriptSet>>,
    is_stale: bool,
    /// True if the scripts exceed the step budget for running on an async thread.
    pub(crate) is_heavy: bool,
    /// Tracking IDs that were guessed wrongly, each with the shard's answer: true if it is
    /// recorded.
    corrected: BTreeMap<TrackingId, bool>,
    /// Tracking IDs that the current attempt depends on.
    pub(crate) assumed: BTreeMap<TrackingId, bool>,
    pub(crate) missing_mailboxes: BTreeSet<MailboxName>,
    /// True once the missing mailboxes under default names were created.
    has_created_defaults: bool,
    attempts: u32,
    outcome: Option<Result<DeliveryOutcome, StoreError>>,
}

/// Result of preparing an attempt.
enum Preparation {
    NoScripts,
    Planned(Box<Plan>),
    TooHeavy,
}

impl SieveDelivery {
    /// Source of the scripts and their limits.
    pub fn store(&self) -> &SieveStore {
        &self.dependencies.store
    }

    /// Creates the service.
    pub fn new(dependencies: SieveDependencies) -> SieveDelivery {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        SieveDelivery {
            scripts: ScriptCache::new(dependencies.store.clone()),
            dependencies,
            metrics: SieveMetrics::default(),
            aliases: Default::default(),
            rules: Arc::new(RuleIndex::cache()),
            namespaces: NamespaceCache::default(),
            heavy_accounts: AccountLocks::default(),
            // Half the cores stay free for other mail.
            heavy_pool: BlockingPool::new(cores / 2, HEAVY_QUEUE_MAX),
            edited_bytes_max: EDITED_BYTES_MAX.min(MemoryShare::Messages.bytes() / 2),
            edit_turns: Arc::default(),
            guesses: Cache::builder()
                .max_capacity(MemoryShare::SieveTracking.bytes() / GUESS_BYTES)
                .eviction_policy(EvictionPolicy::Lru)
                .build(),
            shared_failure: Mutex::default(),
        }
    }

    /// Returns the cache of the access rules, so that a process compiles them only once.
    pub fn rule_cache(&self) -> Arc<PolicyCache<Rule, RuleIndex>> {
        Arc::clone(&self.rules)
    }

    /// Counters since the start of the process.
    pub fn metrics(&self) -> &SieveMetrics {
        &self.metrics
    }

    /// Returns the last failure of a site or domain script on this node, if it is recent. Call
    /// [`SieveDelivery::forget_outdated_failure`] first.
    pub fn shared_script_failure(&self) -> Option<SharedScriptFailure> {
        let (failure, _, at) = self.shared_failure.lock().clone()?;
        (at.elapsed() < FAILURE_SHOWN_FOR).then_some(failure)
    }

    /// Clears the recorded failure of a site or domain script if those scripts have changed since.
    /// The failure is kept if the directory lookup times out.
    pub async fn forget_outdated_failure(&self) {
        if self.shared_script_failure().is_some() {
            let _ = timeout(VERSION_WAIT_MAX, self.shared_version()).await;
        }
    }

    /// Reads the version of the site and domain scripts, and clears a failure recorded for another
    /// version.
    async fn shared_version(&self) -> Result<u64, StoreError> {
        let version = self.dependencies.store.shared_version().await?;
        (self.shared_failure.lock()).take_if(|(_, failed, _)| *failed != version);
        Ok(version)
    }

    /// Like [`Mailstore::deliver`], but runs each recipient's scripts. `recipients` corresponds to
    /// those of `request`, which needs a key and a start time.
    ///
    /// The only [`SieveDeliveryRefusal`] among the outcomes is `Rejected`, for a recipient with
    /// [`IncomingRecipient::may_reject`]. A failing script never causes an error; any error defers
    /// the delivery.
    pub fn deliver<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        request: DeliveryRequest,
        mail: &'a IncomingMail<'_>,
        recipients: &'a [IncomingRecipient<'_>],
    ) -> BoxFuture<'a, Result<DeliveryOutcomes, StoreError>> {
        Box::pin(self.deliver_unboxed(sequence, request, mail, recipients))
    }

    async fn deliver_unboxed(
        &self,
        sequence: &mut OperationTracker,
        mut request: DeliveryRequest,
        mail: &IncomingMail<'_>,
        recipients: &[IncomingRecipient<'_>],
    ) -> Result<DeliveryOutcomes, StoreError> {
        let started = Instant::now();
        let version = self.shared_version().await?;
        let text = Arc::new(MessageText::new(Arc::clone(&request.message)));
        let copies = mem::take(&mut request.recipients);
        let now = Timestamp::now();
        let mut all = Vec::with_capacity(copies.len());
        for (copy, recipient) in copies.iter().zip(recipients) {
            let attempt = Attempt {
                service: self,
                mail,
                recipient,
                copy,
                all_recipients: recipients,
                text: &text,
                now,
                version,
            };
            let knowledge =
                Knowledge { scripts: self.scripts.cached(copy.account), ..Knowledge::default() };
            all.push((attempt, knowledge));
        }
        loop {
            // Heavy scripts run last, so that other recipients have their copies first.
            let is_light = |of: &Knowledge| of.outcome.is_none() && !of.is_heavy;
            let has_light = all.iter().any(|(_, knowledge)| is_light(knowledge));
            let mut due = Vec::new();
            for (attempt, knowledge) in &mut all {
                if knowledge.outcome.is_none() && knowledge.is_heavy != has_light {
                    due.push((*attempt, knowledge));
                }
            }
            if due.is_empty() {
                break;
            }
            self.round(sequence, &mut request, due, started).await;
            text.release_copies().await;
        }
        Ok(all.into_iter().filter_map(|(_, of)| of.outcome).collect())
    }

    /// Makes one attempt for each of these recipients, in one call to the store for the message and
    /// one for each shared edit of it.
    async fn round(
        &self,
        sequence: &mut OperationTracker,
        request: &mut DeliveryRequest,
        mut due: Vec<(Attempt<'_>, &mut Knowledge)>,
        started: Instant,
    ) {
        let mut preparing = Vec::with_capacity(due.len());
        for (attempt, knowledge) in &mut due {
            preparing.push(attempt.prepare(knowledge));
        }
        let prepared = join_all(preparing).await;
        let is_late = started.elapsed() > DURATION_MAX;
        let mut batches: Vec<(Arc<PreparedMessage>, Vec<PlannedRecipient<'_, '_>>)> = Vec::new();
        for ((attempt, knowledge), preparation) in due.into_iter().zip(prepared) {
            knowledge.attempts += 1;
            let plan = match preparation {
                Ok(_) if is_late || knowledge.attempts > ATTEMPTS_MAX => {
                    let text = "the Sieve scripts did not finish in time".to_owned();
                    knowledge.outcome = Some(Err(StoreError::Unavailable(text)));
                    continue;
                }
                Ok(Preparation::NoScripts) => None,
                Ok(Preparation::Planned(plan)) => Some(plan),
                Ok(Preparation::TooHeavy) => {
                    knowledge.is_heavy = true;
                    continue;
                }
                Err(error) => {
                    knowledge.outcome = Some(Err(error));
                    continue;
                }
            };
            let edit = plan.as_ref().and_then(|plan| plan.shared_edit.as_ref());
            let message = Arc::clone(edit.map_or(&request.message, |edit| &edit.message));
            let known = batches.iter().position(|(of, _)| Arc::ptr_eq(of, &message));
            match known {
                Some(at) => batches[at].1.push((attempt, knowledge, plan)),
                None => batches.push((message, vec![(attempt, knowledge, plan)])),
            }
        }
        for (message, batch) in batches {
            // Otherwise the next round defers these recipients.
            if started.elapsed() <= DURATION_MAX {
                self.send(sequence, request, message, batch).await;
            }
        }
    }

    /// Delivers one version of the message to its recipients.
    async fn send(
        &self,
        sequence: &mut OperationTracker,
        request: &mut DeliveryRequest,
        message: Arc<PreparedMessage>,
        sent: Vec<PlannedRecipient<'_, '_>>,
    ) {
        let (mut copies, mut actions) = (Vec::new(), Vec::new());
        for (attempt, knowledge, plan) in &sent {
            copies.push(match plan {
                Some(plan) => plan.adjust(attempt.copy),
                None => attempt.copy.clone(),
            });
            actions.push(plan.as_ref().map(|plan| knowledge.actions_to_send(plan)));
        }
        let confirmed_acks = mem::take(&mut request.confirmed_acks);
        let delivery =
            DeliveryRequest { message, recipients: copies, confirmed_acks, ..request.clone() };
        let mailstore = &self.dependencies.mailstore;
        let outcomes = mailstore.deliver_with_sieve(sequence, delivery, actions);
        let outcomes = outcomes.await;
        let mut outcomes =
            outcomes.unwrap_or_else(|error| vec![Err(error); sent.len()]).into_iter();
        for (attempt, knowledge, plan) in sent {
            let missing = || Err(StoreError::Internal("a delivery result is missing".to_owned()));
            let outcome = outcomes.next().unwrap_or_else(missing);
            attempt.learn(knowledge, plan.as_deref(), outcome);
            if let Some(plan) = plan.as_deref().filter(|_| !knowledge.missing_mailboxes.is_empty())
            {
                Box::pin(attempt.create_defaults(sequence, knowledge, plan)).await;
            }
        }
    }
}

impl Attempt<'_> {
    /// Predicts whether a tracking ID is recorded, and saves the prediction for the shard to
    /// verify.
    pub(crate) fn is_tracked(&self, id: TrackingId, knowledge: &mut Knowledge) -> bool {
        let corrected = knowledge.corrected.get(&id).copied();
        let guess = || self.service.guesses.contains_key(&(self.copy.account, id));
        let assumed = knowledge.assumed.entry(id);
        *assumed.or_insert_with(|| corrected.unwrap_or_else(guess))
    }

    async fn prepare(&self, knowledge: &mut Knowledge) -> Result<Preparation, StoreError> {
        if knowledge.scripts.is_none() && !knowledge.is_stale && self.version == 0 {
            return Ok(Preparation::NoScripts);
        }
        // Most deliveries never allocate this large future.
        Box::pin(self.run_scripts(knowledge)).await
    }

    async fn run_scripts(&self, knowledge: &mut Knowledge) -> Result<Preparation, StoreError> {
        // A message for many recipients must not hold the thread for all their scripts.
        tokio::task::coop::consume_budget().await;
        let cache = &self.service.scripts;
        if mem::take(&mut knowledge.is_stale) {
            let stale = knowledge.scripts.as_ref().map_or(0, |set| set.state);
            knowledge.scripts = cache.reload(self.copy.account, stale).await?;
        }
        let (own, domain) = (knowledge.scripts.clone(), &self.recipient.owner.domain);
        let chain = Arc::new(cache.chain(own, domain, self.version).await?);
        if chain.state() == 0 && chain.scripts.is_empty() && chain.failures.is_empty() {
            return Ok(Preparation::NoScripts);
        }
        knowledge.assumed.clear();
        let Some(outcome) = self.evaluate(&chain, knowledge).await? else {
            return Ok(Preparation::TooHeavy);
        };
        let plan = self.plan(&chain, &outcome, knowledge).await;
        // On error, drop the cached scripts: no command reaches the shard, so it cannot report that
        // they are stale.
        let plan = plan.inspect_err(|_| cache.forget(self.copy.account))?;
        Ok(Preparation::Planned(Box::new(plan)))
    }

    /// Processes the shard's reply, which is either the final outcome or a correction for the next
    /// attempt.
    fn learn(
        &self,
        knowledge: &mut Knowledge,
        plan: Option<&Plan>,
        outcome: Result<DeliveryOutcome, StoreError>,
    ) {
        let refusal = match &outcome {
            Ok(DeliveryOutcome::Refused(CommandRefusal::SieveDelivery(refusal))) => Some(refusal),
            _ => None,
        };
        match refusal {
            Some(SieveDeliveryRefusal::StaleState) => knowledge.is_stale = true,
            Some(SieveDeliveryRefusal::MissingMailboxes(names)) => {
                knowledge.missing_mailboxes.extend(names.iter().cloned());
            }
            Some(SieveDeliveryRefusal::WrongAssumptions(ids)) => {
                for id in ids {
                    let is_recorded = knowledge.assumed.get(id) != Some(&true);
                    knowledge.corrected.insert(*id, is_recorded);
                    self.remember(*id, is_recorded);
                }
            }
            Some(SieveDeliveryRefusal::Rejected(_)) | None => {
                let is_new = matches!(outcome, Ok(DeliveryOutcome::Delivered(_)));
                if let Some(plan) = plan.filter(|_| is_new || refusal.is_some()) {
                    self.report(plan);
                }
                self.trace(plan, &outcome);
                knowledge.outcome = Some(outcome);
                return;
            }
        }
        count(&self.service.metrics.reruns);
    }

    fn remember(&self, id: TrackingId, is_recorded: bool) {
        let (guesses, key) = (&self.service.guesses, (self.copy.account, id));
        match is_recorded {
            true => guesses.insert(key, ()),
            false => guesses.invalidate(&key),
        }
    }

    /// Logs and counts a plan that has taken effect.
    fn report(&self, plan: &Plan) {
        let metrics = &self.service.metrics;
        let (mail, account) = (self.mail.log_id, self.recipient.owner);
        count(&metrics.deliveries);
        if plan.limited_recipients > 0 {
            let outbound = &self.service.dependencies.outbound;
            outbound.count_recipients(self.copy.account, plan.limited_recipients);
        }
        for (id, _) in &plan.actions.tracked {
            self.remember(*id, true);
        }
        for event in &plan.events {
            event.counter(metrics).into_iter().for_each(count);
        }
        if let Some(actions) = plan.summary() {
            info!(mail, %account, actions, "Sieve actions");
        }
        for failure in &plan.failures {
            let (script, error) = (failure.script.as_str(), failure.error.as_str());
            if failure.is_users {
                count(&metrics.user_errors);
                info!(mail, %account, script, error, "Sieve script failed");
                continue;
            }
            count(&metrics.site_errors);
            warn!(mail, %account, script, error, "site or domain Sieve script failed");
            let failure =
                SharedScriptFailure { script: script.to_owned(), error: error.to_owned() };
            *self.service.shared_failure.lock() = Some((failure, self.version, Instant::now()));
        }
    }
}
