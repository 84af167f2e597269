//! Work of the sweep for one account.

use std::sync::atomic::{AtomicU64, Ordering};

use mailrook_admin_api::RESTORE_STAGING_PREFIX;
use mailrook_limits::retention::{RetentionPolicy, expiry_clock::ExpiryClock};
use mailrook_store_api::{
    meta::AccountRecord,
    shard::{QuotaLimit, RetentionState},
};
use mailrook_types::{ShardId, SpecialUse, Timestamp};

use super::{autoexpunge::ExpiringMailbox, full_disks::FullDisks, usage::used_percent};
use crate::request_handler::{AdminError, RequestHandler};

/// Conditions that the visits of one page share.
pub(super) struct PageConditions {
    pub(super) now: Timestamp,
    /// Missing while no age is set.
    pub(super) clock: Option<ExpiryClock>,
    pub(super) expires_mail: bool,
    pub(super) may_have_kept_mail: bool,
    pub(super) full_disks: Option<FullDisks>,
    /// See [`DiskRelief`](super::full_disks::DiskRelief).
    pub(super) ration_bytes: AtomicU64,
    pub(super) disk_cutoff: Option<Timestamp>,
}

/// Visit of one account. Its results outlast the failure of a later step.
pub(super) struct Visit<'a> {
    pub(super) page: &'a PageConditions,
    pub(super) record: &'a AccountRecord,
    /// Quota limits that the account's shard should enforce; `None` if the account cannot have any.
    pub(super) limit: Option<QuotaLimit>,
    pub(super) policy: RetentionPolicy,
    pub(super) used_percent: Option<u64>,
    pub(super) kept: RetentionState,
    /// Date of the oldest kept message that could still make room on a full disk.
    pub(super) oldest: Option<Timestamp>,
    /// Mailboxes that have yet to be searched for expired mail.
    pub(super) expiring: Vec<ExpiringMailbox>,
}

impl PageConditions {
    /// True while kept mail of this shard may end to make room on a full disk.
    pub(super) fn needs_space(&self, shard: ShardId) -> bool {
        self.ration_bytes.load(Ordering::Relaxed) > 0
            && self.full_disks.as_ref().is_some_and(|disks| disks.has_shard(shard))
    }

    /// Counts a message that ends, for any reason. The visits of a page run in one task.
    pub(super) fn count_freed(&self, shard: ShardId, bytes: u32) {
        if self.needs_space(shard) {
            let left = self.ration_bytes.load(Ordering::Relaxed).saturating_sub(u64::from(bytes));
            self.ration_bytes.store(left, Ordering::Relaxed);
        }
    }
}

impl Visit<'_> {
    /// Takes the steps that are quick for any account.
    pub(super) async fn check(&mut self, admin: &RequestHandler) -> Result<(), AdminError> {
        let record = self.record;
        let is_staged = (record.address.local.as_str()).starts_with(RESTORE_STAGING_PREFIX);
        let is_served = record.home.is_here() && !is_staged;
        // The shard must know what to keep before mail expires.
        if self.page.may_have_kept_mail && !is_staged {
            self.kept = admin.repair_retention(record, self.policy).await?.unwrap_or_default();
        }
        // Expiry comes first, as it may make a warning unnecessary.
        let expired = match is_served {
            true => self.expire_trash_and_junk(admin).await,
            false => Ok(()),
        };
        let usage = match self.limit {
            Some(limit) => admin.enforce_quota(record.id, limit).await?,
            None => None,
        };
        let Some(usage) = usage.filter(|_| is_served) else {
            return expired;
        };
        self.used_percent = used_percent(&usage);
        expired.and(admin.warn_of_quota(record, &usage, self.page.now).await)
    }

    /// Takes the steps whose duration depends on the account's size.
    pub(super) async fn clean(&mut self, admin: &RequestHandler) -> Result<(), AdminError> {
        let ended = self.end_kept_mail(admin).await;
        ended.and(admin.expire_mail(self.record, &self.expiring).await)
    }

    async fn expire_trash_and_junk(&mut self, admin: &RequestHandler) -> Result<(), AdminError> {
        let (record, page) = (self.record, self.page);
        let (Some(clock), true) = (&page.clock, page.expires_mail) else {
            return Ok(());
        };
        let all = admin.expiring_mailboxes(record, self.policy.ages, clock, page.now).await?;
        let (first, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|expiring| {
            matches!(expiring.mailbox.special_use, Some(SpecialUse::Trash | SpecialUse::Junk))
        });
        self.expiring = others;
        admin.expire_mail(record, &first).await
    }
}
