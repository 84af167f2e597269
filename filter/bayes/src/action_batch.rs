//! Turns a batch of one account's actions into verdicts and candidates for ham.

use std::{
    collections::{BTreeMap, HashMap},
    iter::successors,
    sync::Arc,
};

use futures::future::try_join_all;
use mailrook_store_api::StoreError;
use mailrook_supervisor::record_result;
use mailrook_types::{AccountId, BlobHash, TrainingLabel};

use crate::{
    TrainingVerdict, VerdictSource,
    action_queue::{ActionKind, QueuedAction},
    dispatch::{RETRY_DELAYS, RecordedVerdict, retry},
    mailbox_role::{MailboxRole, MailboxRoles, read_roles},
    reuploads::{self, JunkIndex},
    stored_message::{Location, StoredMessage, find_messages},
    trainer::TrainerState,
    user_action::Intent,
};

/// Content that a worker holds at once: a full batch of typical mail.
const ROUND_BYTES_MAX: u32 = 4 << 20;

/// Messages that a worker reads and tokenises concurrently.
const CONCURRENT_READS: usize = 8;

/// Number of later moves through which a message is followed.
const MOVES_FOLLOWED_MAX: usize = 16;

/// New labels of distinct messages, which are applied together.
type Round = Vec<(StoredMessage, Option<TrainingLabel>)>;

/// Effects of a batch.
#[derive(Default)]
struct BatchPlan {
    rounds: Vec<Round>,
    kept: BTreeMap<BlobHash, Location>,
}

impl BatchPlan {
    fn add_verdict(&mut self, message: StoredMessage, label: Option<TrainingLabel>) {
        self.kept.remove(&message.hash);
        let open = self.rounds.last_mut().filter(|round| {
            round.iter().all(|(other, _)| other.hash != message.hash)
                && round.iter().map(|(other, _)| other.read_size).sum::<u32>() < ROUND_BYTES_MAX
        });
        match open {
            Some(round) => round.push((message, label)),
            None => self.rounds.push(vec![(message, label)]),
        }
    }
}

/// Actions of one turn.
pub(crate) struct ActionBatch<'a> {
    pub(crate) state: &'a TrainerState,
    pub(crate) account: AccountId,
    pub(crate) actions: Vec<QueuedAction>,
}

impl ActionBatch<'_> {
    /// Applies the actions. Each step is retried on its own, so that no sink gets a verdict twice.
    pub(crate) async fn apply(&self) -> Result<(), StoreError> {
        let (model, account) = (&self.state.model, self.account);
        let plan = retry(RETRY_DELAYS, || self.plan()).await?;
        // A report by APPEND affects its sender only if the scan has seen that sender's mail.
        if plan.rounds.iter().flatten().any(|(message, _)| message.is_upload()) {
            record_result("junk-training", self.state.scan_inbox(account, &[]).await);
        }
        for round in &plan.rounds {
            let verdicts = retry(RETRY_DELAYS, || self.read(round)).await?;
            let samples = Vec::from_iter(verdicts.iter().map(TrainingVerdict::to_sample));
            model.publish(Some(account), verdicts, RETRY_DELAYS).await?;
            retry(RETRY_DELAYS, || model.learn_from_user(account, &samples)).await?;
        }
        // The next scan makes up for a failed one.
        let scanned = match self.actions.iter().all(|one| one.kind == ActionKind::Appended) {
            true => Ok(()),
            false => self.state.scan_inbox(account, &self.actions).await,
        };
        self.state.kept_mail.add(account, &plan.kept).await;
        scanned
    }

    async fn plan(&self) -> Result<BatchPlan, StoreError> {
        const JUNK: Option<TrainingLabel> = Some(TrainingLabel::Junk);
        let (model, account) = (&self.state.model, self.account);
        let roles = self.roles().await?;
        let (intents, in_junk) = self.intents(&roles).await?;
        let mut found = self.find(intents).await?;
        self.find_moves_from_junk(&mut found, &in_junk).await?;
        let messages = Vec::from_iter(found.iter_mut().map(|(_, _, message)| message));
        reuploads::identify(&*model.shared, account, messages).await?;
        // A guess needs no read here: its check looks for a verdict.
        let judged = found.iter().filter(|(intent, ..)| *intent != Intent::Keep);
        let hashes = Vec::from_iter(judged.map(|(_, _, message)| message.hash));
        let records = model.recorded_verdicts(Some(account), &hashes).await?;
        let records = BTreeMap::from_iter(hashes.into_iter().zip(records));
        let mut planned = HashMap::<BlobHash, RecordedVerdict>::new();
        let mut plan = BatchPlan::default();
        for (intent, location, message) in found {
            let hash = message.hash;
            let record = planned.get(&hash).copied().or(records.get(&hash).copied().flatten());
            let mut previous = record.and_then(|record| record.label);
            if record.is_none() && matches!(intent, Intent::Dispute | Intent::Withdraw) {
                // Version 0.3.0 kept verdicts only in the model.
                previous = model.learnt_label(account, hash).await?;
            }
            // Clients remove `$Junk` before they set `$NotJunk`, so a withdrawn report counts.
            let was_spam = previous == JUNK || record.is_some();
            let label = match intent {
                Intent::Report => JUNK,
                Intent::Rescue => Some(TrainingLabel::Good),
                Intent::Dispute if was_spam => Some(TrainingLabel::Good),
                Intent::Reupload if previous == JUNK => Some(TrainingLabel::Good),
                Intent::Withdraw if previous == JUNK => None,
                Intent::Keep if record.is_none() && !message.is_flagged_as_spam() => {
                    plan.kept.insert(hash, location);
                    continue;
                }
                Intent::Dispute
                | Intent::Withdraw
                | Intent::Reupload
                | Intent::Discard
                | Intent::Keep => continue,
            };
            // The model may have been reset since the previous verdict.
            let is_repeat = previous == label
                && (planned.contains_key(&hash)
                    || model.learnt_label(account, hash).await? == label);
            if !is_repeat {
                planned.insert(hash, RecordedVerdict { label });
                plan.add_verdict(message, label);
            }
        }
        let judged = Vec::from_iter(plan.rounds.iter().flatten().map(|(message, _)| message));
        reuploads::remember(&*model.shared, account, judged).await?;
        Ok(plan)
    }

    /// Returns the actions' meanings and, if there are uploads, the newest messages in Junk.
    async fn intents(
        &self,
        roles: &MailboxRoles,
    ) -> Result<(Vec<(Intent, Location)>, Arc<JunkIndex>), StoreError> {
        let mut intents = Vec::new();
        for action in &self.actions {
            let intent = action.kind.intent(action.location.0, roles);
            intents.extend(intent.map(|intent| (intent, action.location)));
        }
        let has_guesses = intents.iter().any(|(intent, _)| *intent == Intent::Keep);
        if has_guesses && !self.state.model.wants_guesses(self.account).await {
            intents.retain(|(intent, _)| *intent != Intent::Keep);
        }
        let has_uploads = intents.iter().any(|(intent, _)| *intent == Intent::Reupload);
        let folders = roles.iter().filter(|(_, role)| **role == MailboxRole::Junk);
        let folders = Arc::<[_]>::from_iter(folders.map(|(id, _)| *id));
        self.state.junk_folders.insert(self.account, Arc::clone(&folders));
        let in_junk = match has_uploads {
            true => reuploads::index_junk(self.state, self.account, &folders).await?,
            false => Arc::default(),
        };
        let may_skip_uploads = has_uploads
            && in_junk.delivered.is_empty()
            && intents
                .iter()
                .all(|(intent, _)| !matches!(intent, Intent::Report | Intent::Discard));
        if may_skip_uploads
            && !reuploads::has_verdicts(&*self.state.model.shared, self.account).await?
        {
            intents.retain(|(intent, _)| *intent != Intent::Reupload);
        }
        Ok((intents, in_junk))
    }

    /// Turns an upload or a deletion in Junk into a rescue if the other step has just happened.
    async fn find_moves_from_junk(
        &self,
        found: &mut [(Intent, Location, StoredMessage)],
        in_junk: &JunkIndex,
    ) -> Result<(), StoreError> {
        let (tables, account) = (&*self.state.model.shared, self.account);
        let discarded = found.iter().filter(|(intent, ..)| *intent == Intent::Discard);
        let discarded = Vec::from_iter(discarded.map(|(_, _, message)| message));
        reuploads::remember_discarded(tables, account, discarded).await?;
        for (intent, _, message) in found {
            let step = if message.is_upload() { Intent::Reupload } else { Intent::Discard };
            if *intent == step
                && reuploads::completes_move(tables, account, in_junk, message).await?
            {
                *intent = Intent::Rescue;
            }
        }
        Ok(())
    }

    async fn roles(&self) -> Result<Arc<MailboxRoles>, StoreError> {
        let cached = self.state.roles.get(&self.account).filter(|roles| {
            self.actions.iter().all(|action| {
                roles.contains_key(&action.origin().0) && roles.contains_key(&action.location.0)
            })
        });
        if let Some(roles) = cached {
            return Ok(roles);
        }
        let roles = Arc::new(read_roles(&*self.state.store, self.account).await?);
        self.state.roles.insert(self.account, Arc::clone(&roles));
        Ok(roles)
    }

    /// Finds the messages, also those that the user has moved on since.
    async fn find(
        &self,
        mut intents: Vec<(Intent, Location)>,
    ) -> Result<Vec<(Intent, Location, StoredMessage)>, StoreError> {
        let mut found = HashMap::<Location, StoredMessage>::new();
        let mut wanted = Vec::from_iter(intents.iter().map(|(_, location)| *location));
        for _ in 0..MOVES_FOLLOWED_MAX {
            let more = find_messages(&*self.state.store, self.account, &wanted).await?;
            found.extend(more);
            if wanted.iter().all(|location| found.contains_key(location)) {
                break;
            }
            let moves = self.moves();
            wanted.clear();
            for (_, location) in &mut intents {
                let later = successors(moves.get(&*location), |at| moves.get(*at));
                let last = later.take(MOVES_FOLLOWED_MAX).last().copied();
                if let Some(last) = last.filter(|_| !found.contains_key(&*location)) {
                    *location = last;
                    wanted.push(last);
                }
            }
        }
        Ok((intents.into_iter())
            .filter_map(|(intent, at)| Some((intent, at, found.get(&at)?.clone())))
            .collect())
    }

    /// Maps the sources of the account's pending moves to their destinations.
    fn moves(&self) -> HashMap<Location, Location> {
        let queue = self.state.queue.lock();
        let mut moves = HashMap::new();
        for action in self.actions.iter().chain(queue.actions(self.account)) {
            if let ActionKind::Copied { from, .. } = action.kind {
                moves.insert(from, action.location);
            }
        }
        moves
    }

    async fn read(&self, round: &Round) -> Result<Vec<TrainingVerdict>, StoreError> {
        let (store, mut verdicts) = (&*self.state.store, Vec::new());
        for some in round.chunks(CONCURRENT_READS) {
            let mut reads = Vec::new();
            for (message, label) in some {
                reads.push(message.read_verdict(store, self.account, *label, VerdictSource::User));
            }
            let read = try_join_all(reads).await?;
            verdicts.extend(read.into_iter().flatten());
        }
        Ok(verdicts)
    }
}
