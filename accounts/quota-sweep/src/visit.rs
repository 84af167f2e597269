//! Work of the sweep for one account.

use std::sync::atomic::{AtomicU64, Ordering};

use mailrook_directory::sweep::SweepError;
use mailrook_limits::retention::{RetentionPolicy, expiry_clock::ExpiryClock};
use mailrook_store_api::{
    meta::AccountRecord,
    shard::{QuotaLimit, RetentionState},
};
use mailrook_types::{RESTORE_STAGING_PREFIX, ShardId, SpecialUse, Timestamp};

use crate::{
    QuotaServices, autoexpunge::ExpiringMailbox, full_disks::FullDisks, quota::used_percent,
};

/// Conditions that the visits of one page share.
pub(crate) struct PageConditions {
    pub(crate) now: Timestamp,
    /// Missing while no age is set.
    pub(crate) clock: Option<ExpiryClock>,
    pub(crate) expires_mail: bool,
    pub(crate) may_have_kept_mail: bool,
    pub(crate) full_disks: Option<FullDisks>,
    /// See [`DiskRelief`](crate::full_disks::DiskRelief).
    pub(crate) ration_bytes: AtomicU64,
    pub(crate) disk_cutoff: Option<Timestamp>,
}

/// Visit of one account. Its results outlast the failure of a later step.
pub(crate) struct Visit<'a> {
    pub(crate) services: QuotaServices<'a>,
    pub(crate) page: &'a PageConditions,
    pub(crate) record: &'a AccountRecord,
    /// Quota limits that the account's shard should enforce; `None` if the account cannot have any.
    pub(crate) limit: Option<QuotaLimit>,
    pub(crate) policy: RetentionPolicy,
    pub(crate) used_percent: Option<u64>,
    pub(crate) kept: RetentionState,
    /// Date of the oldest kept message that could still make room on a full disk.
    pub(crate) oldest: Option<Timestamp>,
    /// Mailboxes that have yet to be searched for expired mail.
    pub(crate) expiring: Vec<ExpiringMailbox>,
}

impl PageConditions {
    /// True while kept mail of this shard may end to make room on a full disk.
    pub(crate) fn needs_space(&self, shard: ShardId) -> bool {
        self.ration_bytes.load(Ordering::Relaxed) > 0
            && self.full_disks.as_ref().is_some_and(|disks| disks.has_shard(shard))
    }

    /// Counts a message that ends, for any reason. The visits of a page run in one task.
    pub(crate) fn count_freed(&self, shard: ShardId, bytes: u32) {
        if self.needs_space(shard) {
            let left = self.ration_bytes.load(Ordering::Relaxed).saturating_sub(u64::from(bytes));
            self.ration_bytes.store(left, Ordering::Relaxed);
        }
    }
}

impl Visit<'_> {
    /// Takes the steps that are quick for any account.
    pub(crate) async fn check(&mut self) -> Result<(), SweepError> {
        let record = self.record;
        let is_staged = (record.address.local.as_str()).starts_with(RESTORE_STAGING_PREFIX);
        let is_served = record.home.is_here() && !is_staged;
        // The shard must know what to keep before mail expires.
        if self.page.may_have_kept_mail && !is_staged {
            self.kept =
                self.services.repair_retention(record, self.policy).await?.unwrap_or_default();
        }
        // Expiry comes first, as it may make a warning unnecessary.
        let expired = match is_served {
            true => self.expire_trash_and_junk().await,
            false => Ok(()),
        };
        let usage = match self.limit {
            Some(limit) => self.services.enforce_quota(record.id, limit).await?,
            None => None,
        };
        let Some(usage) = usage.filter(|_| is_served) else {
            return expired;
        };
        self.used_percent = used_percent(&usage);
        expired.and(self.services.warn_of_quota(record, &usage, self.page.now).await)
    }

    /// Takes the steps whose duration depends on the account's size.
    pub(crate) async fn clean(&mut self) -> Result<(), SweepError> {
        let ended = self.end_kept_mail().await;
        ended.and(self.services.expire_mail(self.record, &self.expiring).await)
    }

    async fn expire_trash_and_junk(&mut self) -> Result<(), SweepError> {
        let (record, page) = (self.record, self.page);
        let (Some(clock), true) = (&page.clock, page.expires_mail) else {
            return Ok(());
        };
        let all =
            self.services.expiring_mailboxes(record, self.policy.ages, clock, page.now).await?;
        let (first, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|expiring| {
            matches!(expiring.mailbox.special_use, Some(SpecialUse::Trash | SpecialUse::Junk))
        });
        self.expiring = others;
        self.services.expire_mail(record, &first).await
    }
}
