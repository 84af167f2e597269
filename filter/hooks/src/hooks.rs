//! The ordered list of hooks, and the SMTP sessions that pass through them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use mailrook_config::{HookConfig, HookMailSource, HookProtocolConfig};
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use tokio::time::Instant;
use tracing::warn;

use crate::{
    CombinedChanges, CombinedVerdict, HookClientInfo, HookNote, HookSetupError, MailFrom, RcptTo,
    RecipientChange,
    circuit_breaker::CircuitBreaker,
    message::EditableMessage,
    milter::{HookChanges, MilterConnection, MilterVerdict, may_truncate_fields},
    participant::{HookParticipant, TimeBudget},
    rspamd::{HookVerdict, RspamdClient},
};

/// Total timeout for all hooks at `MAIL` or `RCPT`. The front end accepts mail unfiltered after 30
/// seconds, of which other filters may use ten. Timing out earlier lets each hook's failure policy
/// apply.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(18);

/// Total timeout for all hooks on a message. The front end waits 120 seconds.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(90);

/// Ordered list of the configured hooks (external filters). Clones share the same hooks.
#[derive(Clone, Debug)]
pub struct Hooks {
    pub(crate) hooks: Arc<[Hook]>,
    size_max: Arc<AtomicUsize>,
}

/// One hook (external filter) with its runtime state.
#[derive(Debug)]
pub(crate) struct Hook {
    pub(crate) settings: HookConfig,
    pub(crate) rspamd: Option<RspamdClient>,
    pub(crate) circuit_breaker: Arc<CircuitBreaker>,
}

/// Status of a hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HookStatus {
    /// Name of the hook.
    pub hook: String,
    /// True while the hook is unresponsive and being bypassed.
    pub is_circuit_open: bool,
    /// Number of times that the circuit breaker has opened.
    pub circuit_open_count: u64,
    /// Last failure, unless the hook has succeeded since.
    pub last_failure: Option<String>,
}

/// SMTP session with the hooks that apply to it. Dropping an unfinished call closes the hook's connection, and the next
/// transaction opens a new one.
#[derive(Debug)]
pub struct HookSession {
    hooks: Arc<[Hook]>,
    size_max: usize,
    participants: Vec<HookParticipant>,
    client: Option<HookClientInfo>,
    sender: Option<MailFrom>,
    recipients: Vec<RcptTo>,
}

impl Hooks {
    /// Creates the hooks in the order of `settings`. A message that a hook replaces may have at
    /// most `size_max` octets.
    ///
    /// # Errors
    /// Fails if a password file cannot be read.
    pub fn new(settings: Vec<HookConfig>, size_max: usize) -> Result<Hooks, HookSetupError> {
        let hook = |settings: HookConfig| {
            let rspamd = match settings.kind {
                HookProtocolConfig::Milter => None,
                HookProtocolConfig::Rspamd => Some(RspamdClient::new(&settings)?),
            };
            let breaker = CircuitBreaker::new(settings.clone());
            Ok(Hook { settings, rspamd, circuit_breaker: breaker })
        };
        let hooks: Result<Vec<Hook>, HookSetupError> = settings.into_iter().map(hook).collect();
        Ok(Hooks { hooks: hooks?.into(), size_max: Arc::new(size_max.into()) })
    }

    /// Changes the size limit for new sessions.
    pub fn set_size_max(&self, size_max: usize) {
        self.size_max.store(size_max, Ordering::Relaxed);
    }

    /// Starts a session for inbound mail. `None` if no hook applies.
    pub fn begin_inbound_session(&self) -> Option<HookSession> {
        self.begin_session(HookMailSource::Inbound)
    }

    /// Starts a session for submission. `None` if no hook applies.
    pub fn begin_submission_session(&self) -> Option<HookSession> {
        self.begin_session(HookMailSource::Submission)
    }

    /// Starts a session for LMTP. `None` if no hook applies.
    pub fn begin_lmtp_session(&self) -> Option<HookSession> {
        self.begin_session(HookMailSource::Lmtp)
    }

    /// Status of each hook.
    pub fn statuses(&self) -> impl Iterator<Item = HookStatus> {
        self.hooks.iter().map(|hook| HookStatus {
            hook: hook.settings.name.clone(),
            is_circuit_open: hook.circuit_breaker.is_open(),
            circuit_open_count: hook.circuit_breaker.open_count(),
            last_failure: hook.circuit_breaker.last_failure(),
        })
    }

    fn begin_session(&self, source: HookMailSource) -> Option<HookSession> {
        let concerned = self.hooks.iter().enumerate();
        let concerned = concerned.filter(|(_, hook)| hook.settings.applies_to.contains(&source));
        let seats: Vec<HookParticipant> =
            concerned.map(|(hook, _)| HookParticipant::new(hook)).collect();
        (!seats.is_empty()).then(|| HookSession {
            hooks: Arc::clone(&self.hooks),
            size_max: self.size_max.load(Ordering::Relaxed),
            participants: seats,
            client: None,
            sender: None,
            recipients: Vec::new(),
        })
    }
}

impl HookSession {
    /// Passes `MAIL` to the hooks. On error, no transaction is started.
    pub async fn mail(
        &mut self,
        client: &HookClientInfo,
        sender: &MailFrom,
    ) -> Result<(), SmtpReply> {
        self.reset();
        let mut time = TimeBudget::new(STEP_TIMEOUT, self.participants.len());
        for participant in &mut self.participants {
            let hook = &self.hooks[participant.hook];
            let until = time.next_deadline();
            let verdict = participant.mail(hook, client, sender, self.size_max, until);
            if let Some(MilterVerdict::Refuse(reply)) = verdict.await? {
                return Err(reply);
            }
        }
        self.client = Some(client.clone());
        self.sender = Some(sender.clone());
        Ok(())
    }

    /// Passes `RCPT` to the hooks. An error rejects only this recipient.
    pub async fn rcpt(&mut self, recipient: &RcptTo) -> Result<(), SmtpReply> {
        let mut time = TimeBudget::new(STEP_TIMEOUT, self.participants.len());
        for participant in &mut self.participants {
            let hook = &self.hooks[participant.hook];
            let until = time.next_deadline();
            let verdict =
                participant.ask_milter(hook, until, |milter| milter.begin_rcpt(recipient.clone()));
            if let Some(MilterVerdict::Refuse(reply)) = verdict.await? {
                return Err(reply);
            }
        }
        self.recipients.push(recipient.clone());
        Ok(())
    }

    /// Passes the message to the hooks and ends the transaction. `id` identifies the message in
    /// logs.
    pub async fn message(&mut self, id: &str, octets: &Bytes) -> CombinedVerdict {
        let verdict = self.check_message(id, octets).await;
        self.reset();
        verdict.unwrap_or_else(CombinedVerdict::Refuse)
    }

    /// Ends the transaction without a message.
    pub fn reset(&mut self) {
        self.sender = None;
        self.recipients.clear();
        for participant in &mut self.participants {
            participant.failure = None;
            if let Some(milter) = &mut participant.milter {
                milter.reset();
            }
        }
    }

    async fn check_message(
        &mut self,
        id: &str,
        octets: &Bytes,
    ) -> Result<CombinedVerdict, SmtpReply> {
        let Some(mut message) = EditableMessage::parse(octets) else {
            let text = "message header too large for the content filter";
            return Err(too_large(text));
        };
        let hooks = Arc::clone(&self.hooks);
        let mut time = TimeBudget::new(MESSAGE_TIMEOUT, self.participants.len());
        let mut combined = CombinedChanges::default();
        let mut is_edited = false;
        for index in 0..self.participants.len() {
            let hook = &hooks[self.participants[index].hook];
            let name = &hook.settings.name;
            let until = time.next_deadline();
            let verdict = self.ask_hook(index, hook, until, id, &message).await?;
            // Only a verdict on the message counts as success: a milter may answer `MAIL` and still
            // fail on every message.
            if verdict.is_some() {
                hook.circuit_breaker.clear_failure();
            }
            if let Some(error) = &self.participants[index].failure {
                combined.notes.push(HookNote::new(name, error, true));
            }
            match verdict {
                None => {}
                Some(HookVerdict::Refuse(reply)) => return Err(reply),
                Some(HookVerdict::Discard) => return Ok(CombinedVerdict::Discard(name.clone())),
                Some(HookVerdict::Pass { mut changed, junk, explanation }) => {
                    for what in &changed.unsupported {
                        warn!(hook = name, id, what, "hook requested an unsupported change");
                    }
                    let note = |text: String| HookNote::new(name, &text, false);
                    let quarantine = changed.quarantine.take();
                    let quarantine = quarantine.map(|why| HookNote::of_quarantine(name, &why));
                    combined.quarantined_by.extend(quarantine);
                    combined.junk |= junk;
                    combined.notes.extend(explanation.map(note));
                    let mut changes = changed.recipients.iter();
                    if changes.any(|change| matches!(change, RecipientChange::Remove(_))) {
                        combined.removed_by.push(name.clone());
                    }
                    is_edited |= !changed.edits.is_empty();
                    self.apply_changes(changed, &mut message, &mut combined);
                }
            }
        }
        combined.octets = is_edited.then(|| message.octets());
        Ok(CombinedVerdict::Pass(combined))
    }

    /// Runs one hook on the message. Returns `None` if the hook failed and the mail is accepted
    /// without it.
    async fn ask_hook(
        &mut self,
        index: usize,
        hook: &Hook,
        until: Instant,
        id: &str,
        message: &EditableMessage,
    ) -> Result<Option<HookVerdict>, SmtpReply> {
        let participant = &mut self.participants[index];
        if let (Some(rspamd), Some(client), Some(sender)) =
            (&hook.rspamd, &self.client, &self.sender)
        {
            let (recipients, octets) = (&self.recipients, message.octets());
            let reply = rspamd.check_message(client, sender, recipients, id, octets, self.size_max);
            return participant.ask_rspamd(hook, until, reply).await;
        }
        if participant.milter.is_some() && !may_truncate_fields(message) {
            let text = "header field too long for the content filter";
            return Err(too_large(text));
        }
        let shown = message.clone();
        let begin = |milter: &mut MilterConnection| milter.begin_message(id, shown);
        let verdict = participant.ask_milter(hook, until, begin).await?;
        Ok(verdict.map(HookVerdict::from_milter))
    }

    /// Applies and records a hook's changes to the message and envelope, so that later hooks see
    /// them.
    fn apply_changes(
        &mut self,
        changed: HookChanges,
        message: &mut EditableMessage,
        combined: &mut CombinedChanges,
    ) {
        for edit in changed.edits {
            message.apply(edit);
        }
        for change in &changed.recipients {
            change.apply(&mut self.recipients);
        }
        combined.recipients.extend(changed.recipients);
        if let Some(reverse_path) = changed.reverse_path {
            if let Some(sender) = &mut self.sender {
                sender.reverse_path = reverse_path.clone();
            }
            combined.reverse_path = Some(reverse_path);
        }
    }
}

fn too_large(text: &'static str) -> SmtpReply {
    SmtpReply::new(ReplyCode::ExceededStorage552, EnhancedCode::MESSAGE_TOO_BIG, text)
}

impl HookVerdict {
    fn from_milter(answer: MilterVerdict) -> HookVerdict {
        let changed = match answer {
            MilterVerdict::Refuse(reply) => return HookVerdict::Refuse(reply),
            MilterVerdict::Discard => return HookVerdict::Discard,
            MilterVerdict::Pass => HookChanges::default(),
            MilterVerdict::Changed(changed) => *changed,
        };
        HookVerdict::Pass { changed, junk: false, explanation: None }
    }
}
