//! Repairs an account's retention on its shard, and ends its kept mail.

use std::{collections::BTreeSet, time::Duration};

use mailrook_directory::sweep::SweepError;
use mailrook_limits::retention::{Autoexpunge, RetentionPolicy, age, apply_retention};
use mailrook_recovery_state::Permissions;
use mailrook_store_api::{
    MailstoreCalls,
    meta::AccountRecord,
    shard::{CommandRefusal, QuotaLimit, RetentionState, retention_call},
};
use mailrook_types::{BatchSize, MessageId, Timestamp, Uid, UidSet};
use tracing::info;

use crate::{
    QuotaServices,
    autoexpunge::{BATCH_MESSAGES, FIRST_BATCH_MESSAGES},
    kept_limits::{EndReason, KeptLimits},
    kept_notes::KeptNotes,
    visit::Visit,
};

/// Time by which a correct date may lie after the start of the visit.
const DATE_TOLERANCE: Duration = Duration::from_secs(3_600);
/// Interval at which all kept mail is read, to find wrong dates behind younger messages.
const REVIEW_HOURS: u64 = 24;

impl QuotaServices<'_> {
    /// Returns an account's retention, after correcting it unless it matches `policy`.
    pub(crate) async fn repair_retention(
        &self,
        record: &AccountRecord,
        policy: RetentionPolicy,
    ) -> Result<Option<RetentionState>, SweepError> {
        let read = self.mailstore.read_account(record.id, retention_call::state(record.id));
        let Some(state) = read.await? else {
            return Ok(None);
        };
        let lifts_legal_hold = state.retention.has_legal_hold && !policy.has_legal_hold;
        if policy.retention(&state) == state.retention
            || self.is_changing_domain(record).await?
            || (lifts_legal_hold && !Permissions::read(self.directory).await?.delete)
        {
            return Ok(Some(state));
        }
        Ok(apply_retention(self.directory, self.mailstore, record.id).await?)
    }

    /// Gives an account's shard the current settings.
    pub async fn follow_retention(&self, record: &AccountRecord) -> Result<(), SweepError> {
        let policy = RetentionPolicy::read(self.directory, record).await?;
        self.repair_retention(record, policy).await.map(drop)
    }
}

impl Visit<'_> {
    /// Ends the kept mail that is beyond its limits.
    pub(crate) async fn end_kept_mail(&mut self) -> Result<(), SweepError> {
        let (account, page, state) = (self.record.id, self.page, self.kept);
        if state.messages == 0 || state.retention.has_legal_hold || self.policy.has_legal_hold {
            return Ok(());
        }
        // Below level 17, none may be set: after a legal hold, or a recovery of the directory.
        let days = self.policy.ages.keep_deleted_days.or(Some(Autoexpunge::KEEP_DELETED_DAYS));
        let keep_deleted = age(days).unwrap_or_default();
        let cutoff = match &page.clock {
            _ if keep_deleted.is_zero() => Timestamp(i64::MAX),
            Some(clock) => clock.cutoff(keep_deleted),
            None => return Ok(()),
        };
        let by_age = KeptLimits { cutoff, quota: QuotaLimit::default(), disk_cutoff: None };
        let limits = KeptLimits {
            quota: self.limit.unwrap_or_default(),
            disk_cutoff: page.disk_cutoff,
            ..by_age
        };
        let is_short = limits.exceeds_quota(&state) || page.needs_space(self.record.shard);
        if !(page.expires_mail || keep_deleted.is_zero() || is_short)
            || self.services.is_changing_domain(self.record).await?
        {
            return Ok(());
        }
        let before = KeptNotes::read(self.services.tables, account).await?;
        let mut notes =
            KeptNotes { reviewed_changes: state.version.saturating_sub(1), ..before.clone() };
        notes.sightings.retain(|(_, seen)| *seen <= page.now.saturating_add(DATE_TOLERANCE));
        let hour = page.now.since_epoch().as_secs() / 3_600;
        // After a legal hold, the mail that only it has kept may be anywhere. That mail goes first.
        let needs_review = notes.reviewed_changes != before.reviewed_changes
            || (page.expires_mail && hour % REVIEW_HOURS == account.0 % REVIEW_HOURS);
        if needs_review && !self.scan(by_age, &mut notes, true).await? {
            return Ok(());
        }
        if !self.scan(limits, &mut notes, false).await? {
            return Ok(());
        }
        notes.sightings.retain(|(_, seen)| *seen >= cutoff);
        if notes != before {
            notes.write(self.services.tables, account, page.now).await?;
        }
        Ok(())
    }

    /// Ends messages oldest first, up to a batch whose last one stays, unless it `reads_all`. Returns
    /// false if the account's mail may not be ended now.
    async fn scan(
        &mut self,
        limits: KeptLimits,
        notes: &mut KeptNotes,
        reads_all: bool,
    ) -> Result<bool, SweepError> {
        let (record, page) = (self.record, self.page);
        let now = page.now.saturating_add(DATE_TOLERANCE);
        let (mut first, mut limit) = (Some(Uid::MIN), FIRST_BATCH_MESSAGES.get_u32());
        // The count bounds the scan of an account that keeps deleting mail.
        let mut unread = self.kept.messages;
        while let Some(from) = first.filter(|_| unread > 0) {
            let read =
                retention_call::messages(record.id, UidSet::from_range(from..=Uid::MAX), limit);
            let mut batch =
                self.services.mailstore.read_account(record.id, read).await?.unwrap_or_default();
            batch.truncate(usize::try_from(unread).unwrap_or(usize::MAX));
            (first, unread) = (None, unread - batch.len() as u64);
            limit = BatchSize::new(BATCH_MESSAGES as usize).get_u32();
            if limits.exceeds_quota(&self.kept) {
                // The user may have restored mail since, or another node may have ended some.
                let read = self
                    .services
                    .mailstore
                    .read_account(record.id, retention_call::state(record.id));
                self.kept = read.await?.unwrap_or_default();
            }
            let (mut left, mut ending, mut reasons) = (self.kept, Vec::new(), BTreeSet::new());
            for mut message in batch {
                let is_misdated = message.deleted > now;
                message.deleted = notes.deleted_by(&message, now);
                let needs_space = page.needs_space(record.shard);
                let reason = (limits.end_reason(&message, &left))
                    .filter(|reason| needs_space || *reason != EndReason::FullDisk);
                first = message.uid.next().filter(|_| reads_all || is_misdated || reason.is_some());
                let Some(reason) = reason else {
                    if needs_space && !reads_all {
                        self.oldest = self.oldest.into_iter().chain([message.deleted]).min();
                    }
                    continue;
                };
                page.count_freed(record.shard, message.size);
                left.messages = left.messages.saturating_sub(1);
                left.bytes = left.bytes.saturating_sub(u64::from(message.size));
                ending.push(message.message);
                reasons.insert(reason);
            }
            if !ending.is_empty() {
                let Some(messages) = self.end_messages(ending).await? else {
                    return Ok(false);
                };
                info!(user = %record.address, messages, ?reasons, "ended kept mail");
                self.kept = left;
            }
        }
        Ok(true)
    }

    /// Ends messages, and returns their number; `None` if the directory no longer allows it.
    async fn end_messages(&self, messages: Vec<MessageId>) -> Result<Option<u64>, SweepError> {
        let (record, directory) = (self.record, self.services.directory);
        if RetentionPolicy::read(directory, record).await? != self.policy
            || self.services.is_changing_domain(record).await?
        {
            return Ok(None);
        }
        let mut sequence = self.services.mailstore.open_operation_sequence().await?;
        let end = retention_call::end(messages);
        match self.services.mailstore.write_account(&mut sequence, record.id, end).await? {
            Ok(ended) => Ok(Some(ended)),
            Err(CommandRefusal::NoSuchAccount) => Ok(None),
            Err(refusal) => Err(SweepError::Refused(format!("cannot end kept mail: {refusal}"))),
        }
    }
}
