//! Translation of a run's actions into the store's command.

mod automatic;
mod colleagues;
mod edited_header;
mod enforced_rules;
mod event;
mod redirect;
mod shared_mailbox;
mod suspension;
mod targets;

use std::{iter::successors, sync::Arc};

use bytes::Bytes;
use mailrook_namespaces::check_new_name;
use mailrook_sieve::{Action, ActionKind, Outcome, Store};
use mailrook_sieve_mail::{reject_reply_text, split_delivery_fields};
use mailrook_store_api::{
    MailboxRecipient, PreparedActions, PreparedMessage, StoreError, batch_jobs,
    shard::{Filing, QueuedEnvelope, QueuedRecipient, SieveMail},
};
use mailrook_types::{AccountId, Flags, Keyword, MailboxName, SpecialUse, SystemFlags};

pub(crate) use self::event::Event;
use crate::{
    delivery::{Attempt, Knowledge},
    evaluation::duplicate_id,
    message_text::offload,
    scripts::{Chain, Failure},
};

/// Maximum size of a recipient's actions with the metadata of all messages. With the inline bodies
/// this stays below the 512 KiB of a Raft log entry.
const COMMAND_BYTES_MAX: usize = 320 << 10;

/// Maximum edited versions of one message. Each is a full copy in memory.
const EDITED_VERSIONS_MAX: usize = 4;

/// Size from which recipients share an edited message. It costs a command of its own, but above this
/// size each unshared copy would cost an upload.
const SHARED_EDIT_BYTES_MIN: u32 = 128 << 10;

/// Error text for when the recipients' scripts have created too many edited copies of a message.
const EDITS_REFUSED: &str =
    "the message is too large to change its header for each of its many recipients";

/// Command for one recipient, with the events to log once it is committed.
pub(crate) struct Plan {
    pub(crate) actions: PreparedActions,
    pub(crate) events: Vec<Event>,
    pub(crate) failures: Vec<Failure>,
    /// Recipients that count against the account's hourly limit.
    pub(crate) limited_recipients: u64,
    /// Script that discards or rejects the accepted message, if the account stores no copy.
    pub(crate) dropped_by: Option<String>,
    /// Reason why a rejected message is held as undeliverable instead.
    pub(crate) hold_detail: Option<String>,
    pub(crate) shared_edit: Option<SharedEdit>,
}

/// Edited message that is delivered in place of the original. Unlike a body in the actions, it is
/// stored with a prefix, so recipients whose scripts make the same edit share it.
pub(crate) struct SharedEdit {
    pub(crate) message: Arc<PreparedMessage>,
    prefix: Bytes,
}

/// Plan under construction.
struct Planner<'a> {
    attempt: Attempt<'a>,
    chain: &'a Chain,
    knowledge: &'a mut Knowledge,
    plan: Plan,
    /// Headers of the edited versions so far, each with the index of its body.
    versions: Vec<(Arc<[u8]>, u32)>,
    /// False if there is no memory for edited versions.
    may_edit: bool,
}

impl Plan {
    fn new(chain: &Chain) -> Plan {
        Plan {
            actions: PreparedActions::new(chain.state()),
            events: Vec::new(),
            failures: chain.failures.clone(),
            limited_recipients: 0,
            dropped_by: None,
            hold_detail: None,
            shared_edit: None,
        }
    }

    /// Returns the recipient for the command. If the script creates the mailbox that a subaddress
    /// names, a retry will look for the delivery key there, so it must be stored there.
    pub(crate) fn adjust(&self, copy: &MailboxRecipient) -> MailboxRecipient {
        let created = copy.mailbox.as_ref().and_then(|asked| {
            let asked = asked.as_str().to_lowercase();
            let filings = self.actions.filings.iter().filter(|filing| filing.create);
            filings
                .flat_map(|filing| successors(filing.mailbox.clone(), MailboxName::parent))
                .find(|name| name.as_str().to_lowercase() == asked)
        });
        let created = created.filter(|_| copy.instead_of.is_none());
        let edit = self.shared_edit.as_ref();
        MailboxRecipient {
            prefix: edit.map_or(&copy.prefix, |edit| &edit.prefix).clone(),
            mailbox: created.or_else(|| copy.mailbox.clone()),
            ..copy.clone()
        }
    }

    /// Describes the actions for the mail log; `None` for a plain keep.
    pub(crate) fn summary(&self) -> Option<String> {
        if matches!(self.events[..], [Event::Kept]) {
            return None;
        }
        let events: Vec<String> = self.events.iter().map(Event::to_string).collect();
        Some(events.join(", "))
    }
}

impl Attempt<'_> {
    /// Builds the command for the outcome of a run.
    pub(crate) async fn plan(
        &self,
        chain: &Chain,
        outcome: &Outcome,
        knowledge: &mut Knowledge,
    ) -> Result<Plan, StoreError> {
        let mut planner = Planner {
            attempt: *self,
            chain,
            knowledge,
            plan: Plan::new(chain),
            versions: Vec::new(),
            may_edit: false,
        };
        if let Some(error) = &outcome.error {
            planner.plan.failures.push(Failure {
                script: error.script.clone(),
                ..chain.failure(error.chain_index, error.line, &error.message)
            });
        }
        let rejection = outcome.actions.iter().find_map(|action| match &action.kind {
            ActionKind::Reject { reason, .. } => Some(reason),
            _ => None,
        });
        let refusal = rejection.filter(|_| self.recipient.may_reject);
        let is_redirect = |action: &Action| matches!(action.kind, ActionKind::Redirect { .. });
        let failures = planner.plan.failures.clone();
        if refusal.is_none() || outcome.actions.iter().any(is_redirect) {
            planner.add_all(outcome).await?;
        }
        // An earlier step's redirect needs the message to be accepted.
        let is_redirected = planner.has(|event| matches!(event, Event::Redirected(_)));
        match refusal.filter(|_| !is_redirected) {
            // The message is never accepted, so nothing else happens.
            Some(reason) => {
                planner.plan = Plan { failures, ..Plan::new(chain) };
                planner.plan.actions.rejection = Some(reject_reply_text(reason));
                planner.plan.events.push(Event::Rejected(None));
            }
            // The failure notice says that the message was kept, so a rejected message gets none.
            None if planner.is_rejected() => {}
            None => planner.tell_owner().await?,
        }
        let mut plan = planner.plan;
        let has_copy = !plan.actions.filings.is_empty();
        for mail in &mut plan.actions.outgoing {
            if let Some(owner) = &mut mail.envelope.custody.forwarded_by {
                owner.has_copy = has_copy;
            }
        }
        plan.actions.assumptions = knowledge.assumed.iter().map(|(a, b)| (*a, *b)).collect();
        Ok(plan)
    }
}

impl Planner<'_> {
    async fn add_all(&mut self, outcome: &Outcome) -> Result<(), StoreError> {
        let versions = edited_versions(&outcome.actions);
        if versions <= EDITED_VERSIONS_MAX {
            let Attempt { service, text, .. } = self.attempt;
            self.may_edit = text.reserve_copies(versions, service.edited_bytes_max);
            if self.may_edit && versions > 0 {
                text.wait_for_turn(&service.edit_turns).await?;
            }
            if self.may_edit && versions == 1 && text.prepared.size() >= SHARED_EDIT_BYTES_MIN {
                self.plan.shared_edit = self.share_edit(&outcome.actions).await?;
            }
            self.add_actions(outcome).await?;
            if self.command_len() <= COMMAND_BYTES_MAX {
                return Ok(());
            }
        }
        self.plan = Plan::new(self.chain);
        if let Some(last) = outcome.actions.last() {
            self.fail(last, "the actions are too many or too large for one delivery");
        }
        self.keep();
        Ok(())
    }

    /// Shares the only edited version, if it is stored and no action needs the original.
    async fn share_edit(&self, actions: &[Action]) -> Result<Option<SharedEdit>, StoreError> {
        let mut stored = None;
        for action in actions {
            match (&action.kind, &action.header) {
                (ActionKind::Store(_) | ActionKind::Redirect { .. }, None) => return Ok(None),
                (ActionKind::Store(_), Some(header)) => stored = Some(header),
                _ => {}
            }
        }
        let Some(header) = stored else {
            return Ok(None);
        };
        let (prefix, header) = edited_header::extract_fields(header, &self.attempt.copy.prefix);
        let message = self.attempt.text.shared_version(header).await?;
        let prefix = Bytes::from(prefix);
        Ok(message.map(|message| SharedEdit { message, prefix }))
    }

    async fn add_actions(&mut self, outcome: &Outcome) -> Result<(), StoreError> {
        // A vacation reply depends on where the message is stored.
        let mut actions = Vec::from_iter(&outcome.actions);
        actions.sort_by_key(|action| matches!(action.kind, ActionKind::Vacation(_)));
        for action in actions {
            match &action.kind {
                ActionKind::Store(store) => self.store(action, store).await?,
                ActionKind::Vacation(vacation) => self.vacation(action, vacation).await?,
                ActionKind::Notify(notify) => self.notify(action, notify).await?,
                ActionKind::Reject { reason, .. } => self.reject_late(action, reason).await?,
                ActionKind::Redirect { .. } | ActionKind::Discard => {}
            }
        }
        let is_all_redirected = self.redirect(&outcome.actions).await?;
        if self.plan.actions.filings.is_empty() && !self.is_rejected() {
            // RFC 5228 §2.10.6: an error never loses the message, and the notice says so.
            if !is_all_redirected || !self.plan.failures.is_empty() {
                self.keep();
            } else if self.could_vanish() {
                self.plan.actions.filings.push(Filing::default());
                self.plan.events.push(Event::KeptForLackOfBounce);
            }
        }
        if !self.has(Event::disposes_of_message) {
            self.plan.events.push(Event::Discarded);
        }
        if self.has(|event| matches!(event, Event::Discarded | Event::Rejected(_))) {
            let drops = |action: &&Action| {
                matches!(action.kind, ActionKind::Discard | ActionKind::Reject { .. })
            };
            let action = outcome.actions.iter().rfind(drops);
            let script = action.and_then(|action| self.chain.scripts.get(action.chain_index));
            self.plan.dropped_by = script.map(|script| script.name.clone());
        }
        for record in &outcome.duplicates {
            let seconds = u32::try_from(record.seconds).unwrap_or(u32::MAX);
            let tracked = &mut self.plan.actions.tracked;
            tracked.push((duplicate_id(&record.id), seconds));
        }
        Ok(())
    }

    async fn store(&mut self, action: &Action, store: &Store) -> Result<(), StoreError> {
        let stays_in_junk =
            self.attempt.recipient.is_junk_enforced && !self.chain.is_sites(action.chain_index);
        let mut keeps = store.keep || stays_in_junk;
        let mut mailbox = store.mailbox.clone();
        if !keeps {
            let index = Some(action.chain_index);
            let internal = self.attempt.internal_name(&mailbox, self.chain, index).await?;
            match internal {
                Some(internal) => mailbox = internal,
                None => {
                    self.fail(action, &format!("the mailbox {mailbox:?} does not exist any more"));
                    keeps = true;
                }
            }
        }
        if !keeps
            && let Ok(name) = MailboxName::parse(&mailbox)
            && self.is_shared(&name, store).await?
        {
            if self.file_shared(action, store, name).await? {
                return Ok(());
            }
            keeps = true;
        }
        let mut filing = Filing {
            flags: flags(&store.flags),
            body: match &action.header {
                Some(_) if self.plan.shared_edit.is_some() => None,
                Some(header) if self.may_edit => Some(self.edited(header).await?),
                Some(_) => {
                    self.fail(action, EDITS_REFUSED);
                    None
                }
                None => None,
            },
            ..Filing::default()
        };
        let mut event = Event::Kept;
        if !keeps {
            let asked = &store.mailbox;
            match MailboxName::parse(&mailbox) {
                Ok(name) if self.knowledge.missing_mailboxes.contains(&name) => {
                    let problem = match (store.create, check_new_name(&name, None)) {
                        (true, Ok(())) => "cannot be created".to_owned(),
                        (true, Err(why)) => format!("cannot be created: {why}"),
                        (false, _) => Box::pin(self.attempt.explain_missing(asked)).await?,
                    };
                    self.fail(action, &format!("the mailbox {asked:?} {problem}"));
                }
                Ok(name) => {
                    event = Event::Filed(name.clone());
                    // The name is already adjusted to the layout.
                    filing.create = store.create && check_new_name(&name, None).is_ok();
                    filing.mailbox = Some(name);
                    filing.special_use = store.special_use.as_deref().and_then(SpecialUse::parse);
                }
                Err(error) => self.fail(action, &format!("invalid mailbox {asked:?}: {error}")),
            }
        }
        self.plan.actions.filings.push(filing);
        self.plan.events.push(event);
        Ok(())
    }

    fn has(&self, is_wanted: impl Fn(&Event) -> bool) -> bool {
        self.plan.events.iter().any(is_wanted)
    }

    fn is_rejected(&self) -> bool {
        self.has(|event| matches!(event, Event::Rejected(_)))
    }

    fn keep(&mut self) {
        self.plan.actions.filings.push(Filing::default());
        self.plan.events.push(Event::Kept);
    }

    /// Records that an action cannot be carried out as the script intended.
    fn fail(&mut self, action: &Action, cause: &str) {
        let failure = self.chain.failure(action.chain_index, action.line, cause);
        self.plan.failures.push(failure);
    }

    fn is_users(&self, action: &Action) -> bool {
        let entry = self.chain.scripts.get(action.chain_index);
        entry.is_none_or(|entry| entry.is_users)
    }

    /// Counts the recipients of a user's action against the hourly limit, or returns an error text
    /// if they would exceed it.
    fn reserve_recipients(&mut self, action: &Action, recipients: usize) -> Result<(), String> {
        if !self.is_users(action) || recipients == 0 {
            return Ok(());
        }
        let dependencies = &self.attempt.service.dependencies;
        let max = dependencies.store.config().recipients_per_hour;
        let sent = (dependencies.outbound).recipients_this_hour(self.attempt.copy.account);
        let planned = self.plan.limited_recipients + recipients as u64;
        if max > 0 && sent + planned > max {
            return Err(format!(
                "the account has reached its limit of {max} recipients per hour for automatic mail"
            ));
        }
        self.plan.limited_recipients = planned;
        Ok(())
    }

    /// Returns the account whose outbound hold applies to the mail that this action sends.
    fn sending_account(&self, action: &Action) -> Option<AccountId> {
        self.is_users(action).then_some(self.attempt.copy.account)
    }

    /// Returns the index of the message with this header.
    async fn edited(&mut self, header: &Arc<[u8]>) -> Result<u32, StoreError> {
        if let Some((_, index)) = self.versions.iter().find(|(known, _)| known == header) {
            return Ok(*index);
        }
        let message = self.attempt.text.with_header(header).await?;
        let index = self.add_body(message).await?;
        self.versions.push((Arc::clone(header), index));
        Ok(index)
    }

    /// Returns the unedited header without this delivery's fields. They are no sign of a loop, and a
    /// notice must not disclose the account behind an alias.
    async fn original_header(&self) -> Result<Vec<u8>, StoreError> {
        let header = self.attempt.text.read_header().await?;
        let (_, added) = split_delivery_fields(&self.attempt.copy.prefix);
        Ok([added, &header[..]].concat())
    }

    async fn add_body(&mut self, message: Bytes) -> Result<u32, StoreError> {
        let prepared = offload(message.len(), move || PreparedMessage::new(&message)).await??;
        let bodies = &mut self.plan.actions.bodies;
        bodies.push(Arc::new(prepared));
        Ok(bodies.len() as u32 - 1)
    }

    fn queue(&mut self, envelope: &QueuedEnvelope, to: Vec<QueuedRecipient>, body: Option<u32>) {
        let mails = batch_jobs(to).into_iter().map(|jobs| SieveMail {
            envelope: envelope.clone(),
            jobs,
            body,
        });
        self.plan.actions.outgoing.extend(mails);
    }

    fn command_len(&self) -> usize {
        let actions = &self.plan.actions;
        let edit = self.plan.shared_edit.as_ref();
        let message = edit.map_or(&self.attempt.text.prepared, |edit| &edit.message);
        let bodies = actions.bodies.iter().chain([message]);
        actions.encoded_len() + bodies.map(|body| body.metadata_len()).sum::<usize>()
    }
}

/// Number of different headers with which the message is stored or redirected.
fn edited_versions(actions: &[Action]) -> usize {
    let uses_message = |action: &&Action| {
        matches!(action.kind, ActionKind::Store(_) | ActionKind::Redirect { .. })
    };
    let actions = actions.iter().filter(uses_message);
    let mut headers: Vec<_> = actions.filter_map(|of| of.header.as_ref()).collect();
    headers.sort_unstable();
    headers.dedup();
    headers.len()
}

/// Parses flags. Those that a message cannot have are ignored (RFC 5232 §2).
fn flags(names: &[String]) -> Flags {
    let mut flags = Flags::default();
    for name in names {
        if let Some(system) = SystemFlags::parse(name) {
            flags.system |= system;
        } else if let Ok(keyword) = Keyword::parse(name) {
            flags.insert_keyword(keyword);
        }
    }
    flags
}
