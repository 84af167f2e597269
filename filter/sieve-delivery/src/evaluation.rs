//! Runs a recipient's script chain, and performs the lookups that the scripts need.
//!
//! A run starts on the async thread with a small budget, which ordinary scripts never exhaust. A
//! run that exhausts it is restarted on a separate thread, limited to one such run per account at a
//! time.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use mailrook_directory::subaddress::subaddress_owner_with;
use mailrook_hooks::smtp_filter::count;
use mailrook_sieve::{
    Action, ActionKind, ChainEntry, DuplicateId, Envelope, Environment, Facts, Input, Limits,
    Message, Need, Outcome, Question, Run, RuntimeError, Store, Tz,
};
use mailrook_store_api::{
    StoreError,
    shard::{MailboxInfo, TrackingId},
};
use mailrook_types::{MailboxName, RecipientDelimiters, ReversePath, SpecialUse};
use tokio::time::timeout;

use crate::{
    delivery::{Attempt, Knowledge},
    message_text::MessageText,
    scripts::Chain,
};

/// Step budget per script on an async thread: about a millisecond.
const INLINE_STEPS_MAX: u64 = 1_000_000;

/// Maximum deliveries to one account that may wait for a thread for expensive scripts, and their
/// timeout. Further deliveries are deferred, so that they do not occupy the connections of a
/// sending MTA.
const HEAVY_WAITING_MAX: usize = 16;
const HEAVY_WAIT_MAX: Duration = Duration::from_secs(2);

/// Inputs of a run, owned so that it can move to another thread.
struct Job {
    chain: Arc<Chain>,
    text: Arc<MessageText>,
    prefix: Bytes,
    from: String,
    to: String,
    other_to: Vec<String>,
    delimiters: String,
    recipient_user: String,
    auth: Option<String>,
    host: String,
    domain: String,
    now: i64,
    zone: Tz,
    spam_percent: Option<u8>,
    limits: Limits,
}

impl Attempt<'_> {
    /// Runs the chain. Returns `None` if it exceeds the budget of an async thread and
    /// [`Knowledge::is_heavy`] is not set.
    pub(crate) async fn evaluate(
        &self,
        chain: &Arc<Chain>,
        knowledge: &mut Knowledge,
    ) -> Result<Option<Outcome>, StoreError> {
        let mut job = self.job(chain);
        if chain.scripts.iter().any(|entry| entry.script.may_split_addresses()) {
            Box::pin(self.read_delimiters(&mut job)).await?;
        }
        let job = Arc::new(job);
        let mut facts = Facts::default();
        let (mut mailboxes, mut is_first) = (None, true);
        let mut needs_body = chain.scripts.iter().any(|entry| entry.script.needs_body());
        // The engine ends this loop after `ROUNDS_MAX` runs.
        loop {
            let run = match knowledge.is_heavy {
                true => self.run_heavy(&job, &mut facts).await?,
                false => match job.run_inline(&mut facts, needs_body, is_first)? {
                    Some(run) => run,
                    None => return Ok(None),
                },
            };
            is_first = false;
            let needs = match run {
                Run::Done(outcome) => return Ok(Some(outcome)),
                Run::Needs(needs) => needs,
            };
            for need in needs {
                match need {
                    Need::Script(script) => {
                        let found = chain.included(&script);
                        needs_body |= matches!(&found, Some(Ok(found)) if found.needs_body());
                        facts.set_script(script, found);
                    }
                    Need::Answer(question) => {
                        let answer =
                            self.answer(chain, &question, knowledge, &mut mailboxes).await?;
                        facts.set_answer(question, answer);
                    }
                }
            }
        }
    }

    /// Fills in what `:user` and `:detail` need to split the recipient as the directory did.
    async fn read_delimiters(&self, job: &mut Job) -> Result<(), StoreError> {
        let directory = &*self.service.dependencies.directory;
        let delimiters = directory.recipient_delimiters().await?;
        job.delimiters = delimiters.chars().collect();
        if delimiters != RecipientDelimiters::default() {
            let to = self.recipient.envelope_to;
            let owner = subaddress_owner_with(directory, to, delimiters).await?;
            let user = owner.as_ref().unwrap_or(to).local.as_str();
            // A catch-all's recipient has no owner, but can still have a `+detail`.
            if !(delimiters.contains('+') && user.contains('+')) {
                user.clone_into(&mut job.recipient_user);
            }
        }
        Ok(())
    }

    fn job(&self, chain: &Arc<Chain>) -> Job {
        let limits = self.service.dependencies.store.run_limits();
        Job {
            chain: Arc::clone(chain),
            text: Arc::clone(self.text),
            prefix: self.copy.prefix.clone(),
            from: match self.mail.sender {
                ReversePath::Null => String::new(),
                ReversePath::Address(sender) => sender.to_string(),
            },
            to: self.recipient.envelope_to.to_string(),
            other_to: (self.recipient.other_envelope_to.iter()).map(ToString::to_string).collect(),
            delimiters: String::new(),
            recipient_user: String::new(),
            auth: self.mail.submitter.map(ToString::to_string),
            host: self.service.dependencies.hostname.to_string(),
            domain: self.recipient.owner.domain.to_string(),
            now: self.now.0.div_euclid(1000),
            zone: self.service.dependencies.store.config().time_zone.rules(),
            spam_percent: match self.recipient.is_junk {
                true => Some(100),
                // The recipient's own Bayesian model can overrule the site's score.
                false => (self.mail.provenance.spam_percent).map(|percent| percent.min(99)),
            },
            limits,
        }
    }

    async fn run_heavy(&self, job: &Arc<Job>, facts: &mut Facts) -> Result<Run, StoreError> {
        let service = self.service;
        let busy = || {
            count(&service.metrics.throttled);
            StoreError::Unavailable(
                "too many deliveries are waiting for the account's Sieve scripts".to_owned(),
            )
        };
        let lock = service.heavy_accounts.get(self.copy.account);
        if Arc::strong_count(&lock) > HEAVY_WAITING_MAX {
            return Err(busy());
        }
        let turn = timeout(HEAVY_WAIT_MAX, lock.lock_owned()).await;
        let turn = turn.map_err(|_elapsed| busy())?;
        count(&service.metrics.heavy_runs);
        let (job, mut moved) = (Arc::clone(job), std::mem::take(facts));
        let running = service.heavy_pool.run(move || {
            let _turn = turn;
            let text = job.text.whole();
            let run = text.map(|text| job.run(&text, job.limits, &mut moved));
            (run, moved)
        });
        let (run, moved) = running.await.map_err(|_overloaded| busy())?;
        *facts = moved;
        run
    }

    /// Performs a lookup for a script. `mailboxes` holds the account's mailboxes once they have
    /// been read.
    async fn answer(
        &self,
        chain: &Chain,
        question: &Question,
        knowledge: &mut Knowledge,
        mailboxes: &mut Option<Vec<MailboxInfo>>,
    ) -> Result<bool, StoreError> {
        let (name, attribute) = match question {
            Question::Duplicate(id) => return Ok(self.is_tracked(duplicate_id(id), knowledge)),
            Question::MailboxExists(name) => (Some(name), None),
            Question::SpecialUseExists { mailbox, attribute } => {
                (mailbox.as_ref(), Some(attribute))
            }
        };
        if mailboxes.is_none() {
            let mailstore = &self.service.dependencies.mailstore;
            let list = mailstore.mailboxes(self.copy.account).await?;
            *mailboxes = Some(list.map(|list| list.mailboxes).unwrap_or_default());
        }
        let name = match name {
            Some(name) => {
                let internal = self.internal_name(name, chain, None).await?;
                Some(internal.and_then(|name| MailboxName::parse(&name).ok()))
            }
            None => None,
        };
        let special_use = attribute.map(|attribute| SpecialUse::parse(attribute));
        let is_own = mailboxes.iter().flatten().any(|mailbox| {
            let is_named = |name: &Option<MailboxName>| name.as_ref() == Some(&mailbox.name);
            name.as_ref().is_none_or(is_named)
                && special_use.is_none_or(|of| of.is_some() && of == mailbox.special_use)
        });
        match name {
            // RFC 5490 §3.1: a mailbox counts only if the user may deliver into it.
            Some(Some(name)) if !is_own && attribute.is_none() => {
                Ok(self.shared_destination(&name).await?.is_ok())
            }
            _ => Ok(is_own),
        }
    }
}

impl Job {
    /// Runs the scripts on the async thread. Returns `None` if they exceed its budget.
    fn run_inline(
        &self,
        facts: &mut Facts,
        needs_body: bool,
        is_first: bool,
    ) -> Result<Option<Run>, StoreError> {
        let Some(text) = self.text.start(needs_body)? else {
            return Ok(None);
        };
        let limits = Limits { steps_max: INLINE_STEPS_MAX, ..self.limits };
        let run = self.run(&text, limits, facts);
        // Earlier runs count against the budget too, and their steps are not known here.
        let is_cut_short = match &run {
            Run::Done(done) => {
                done.error.is_some() && (done.steps >= INLINE_STEPS_MAX || !is_first)
            }
            Run::Needs(_) => false,
        };
        Ok((!is_cut_short).then_some(run))
    }

    fn run(&self, text: &[u8], limits: Limits, facts: &mut Facts) -> Run {
        let entries = self.chain.scripts.iter().map(|entry| ChainEntry {
            name: &entry.name,
            script: &entry.script,
            joins_next: entry.joins_next,
        });
        let entries: Vec<ChainEntry<'_>> = entries.collect();
        let message = Message::parse(text).with_size(self.text.prepared.size().into());
        let items = [("domain", &*self.domain), ("host", &*self.host)];
        let input = Input {
            message: &message,
            prefix: &self.prefix,
            envelope: Envelope {
                from: &self.from,
                to: &self.to,
                other_to: &self.other_to,
                auth: self.auth.as_deref(),
            },
            environment: Environment {
                now: self.now,
                zone: &self.zone,
                spam_percent: self.spam_percent,
                items: &items,
                subaddress_separators: &self.delimiters,
                recipient_user: &self.recipient_user,
            },
            limits,
            trace: false,
        };
        // An uncaught panic would make the message undeliverable to all its recipients.
        catch_unwind(AssertUnwindSafe(|| mailrook_sieve::run(&entries, &input, facts)))
            .unwrap_or_else(|_panic| Run::Done(self.failed("internal error")))
    }

    fn failed(&self, cause: &str) -> Outcome {
        let scripts = &self.chain.scripts;
        let chain_index = scripts.iter().rposition(|entry| entry.is_users);
        let chain_index = chain_index.unwrap_or(0);
        let script = scripts.get(chain_index).map(|entry| entry.name.clone());
        Outcome {
            actions: vec![Action {
                kind: ActionKind::Store(Store { keep: true, ..Store::default() }),
                chain_index,
                line: 0,
                header: None,
            }],
            error: Some(RuntimeError {
                chain_index,
                script: script.unwrap_or_default(),
                line: 1,
                message: cause.to_owned(),
            }),
            ..Outcome::default()
        }
    }
}

/// Tracking ID for the `duplicate` test.
pub(crate) fn duplicate_id(id: &DuplicateId) -> TrackingId {
    tracking_id(&[b"duplicate", id.handle.as_bytes(), id.id.as_bytes()])
}

/// Derives a tracking ID. It is stored, so the derivation must not change.
pub(crate) fn tracking_id(parts: &[&[u8]]) -> TrackingId {
    let mut hasher = blake3::Hasher::new_derive_key("mailrook sieve tracking id 1");
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    TrackingId(*hasher.finalize().as_bytes())
}
