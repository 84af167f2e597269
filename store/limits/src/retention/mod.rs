//! Age limits, the time for which deleted mail is kept, and legal holds.
//!
//! The directory has the settings. An account's shard has the [`Retention`] that results from them,
//! because its state machine cannot read the directory.
//!
//! This module deletes no mail.

pub mod expiry_clock;

use std::time::Duration;

use crate::quota::finite;
use futures::future::{try_join_all, try_join3};
use mailrook_meta::{AccountRecord, PolicyKey, PolicyKind, PolicySubject, meta_query};
use mailrook_recovery_state::Permissions;
use mailrook_shard::{CommandRefusal, Retention, RetentionState, retention_call};
use mailrook_shared_state::policies::{self as policies, Policy};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, Mailstore, MailstoreCalls, StoreError};
use mailrook_types::{AccountId, Feature};
use serde::{Deserialize, Serialize};

/// Maximum attempts at setting a retention that others are setting too.
const ATTEMPTS_MAX: usize = 8;

/// Maximum number of commands with which one caller advances a purge: a few seconds' worth.
const PURGE_STEPS_MAX: usize = 1_000;

/// Ages in days. Like a default quota, each is inherited if `None`, and may be
/// [`UNLIMITED`](crate::quota::UNLIMITED).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Autoexpunge {
    /// Age at which mail in Trash is expunged.
    pub trash_days: Option<u64>,
    /// Age at which mail in Junk is expunged.
    pub junk_days: Option<u64>,
    /// Age at which mail in all other folders is expunged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_days: Option<u64>,
    /// Time for which deleted mail is kept. Zero keeps none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_deleted_days: Option<u64>,
}

impl Policy for Autoexpunge {
    const KIND: PolicyKind = PolicyKind::AUTOEXPUNGE;
}

impl Autoexpunge {
    /// Default time for which deleted mail is kept, as in Exchange Online.
    pub const KEEP_DELETED_DAYS: u64 = 14;

    /// Returns the ages that the site inherits, which depend on its feature level.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn built_in(directory: &dyn AccountDirectory) -> Result<Autoexpunge, StoreError> {
        let level = directory.read(meta_query::cluster_settings()).await?.feature_level;
        let keep_deleted_days =
            (level >= Feature::CommonDefaults.level()).then_some(Self::KEEP_DELETED_DAYS);
        Ok(Autoexpunge { keep_deleted_days, ..Autoexpunge::default() })
    }

    /// Fills the unset ages from the next level.
    #[must_use]
    pub fn or(self, inherited: Autoexpunge) -> Autoexpunge {
        Autoexpunge {
            trash_days: self.trash_days.or(inherited.trash_days),
            junk_days: self.junk_days.or(inherited.junk_days),
            other_days: self.other_days.or(inherited.other_days),
            keep_deleted_days: self.keep_deleted_days.or(inherited.keep_deleted_days),
        }
    }

    /// Time for which deleted mail is kept; zero if none is.
    pub fn keep_deleted(&self) -> Duration {
        age(self.keep_deleted_days).unwrap_or_default()
    }
}

/// Converts a stored number of days; `None` if it is unset or unlimited.
pub fn age(days: Option<u64>) -> Option<Duration> {
    finite(days).map(|days| Duration::from_secs(days.saturating_mul(86_400)))
}

/// Legal hold on an account or a domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LegalHold {
    /// Note of the administrator, such as a case number.
    pub reason: String,
}

impl Policy for LegalHold {
    const KIND: PolicyKind = PolicyKind::LEGAL_HOLD;
}

/// Settings that apply to one account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionPolicy {
    /// Its own ages, completed by those of its domain, of the site, and the built-in ones.
    pub ages: Autoexpunge,
    /// True if the account or its domain is under a legal hold.
    pub has_legal_hold: bool,
}

impl RetentionPolicy {
    /// Size of the held mail that is free of charge in an account without a storage quota: 100 GB,
    /// as in Exchange Online.
    pub const HELD_BYTES_MAX: u64 = 100_000_000_000;

    /// Lists the subjects whose settings apply to an account, the most specific first.
    pub fn owners(record: &AccountRecord) -> [PolicySubject; 3] {
        let domain = PolicySubject::Domain(record.address.domain.clone());
        [PolicySubject::Account(record.id), domain, PolicySubject::Site]
    }

    /// Reads the settings of an account.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn read(
        directory: &dyn AccountDirectory,
        record: &AccountRecord,
    ) -> Result<RetentionPolicy, StoreError> {
        let (ages, built_in, holds) = try_join3(
            read_levels::<Autoexpunge>(directory, record),
            Autoexpunge::built_in(directory),
            read_levels::<LegalHold>(directory, record),
        )
        .await?;
        Ok(RetentionPolicy {
            ages: ages.into_iter().fold(Autoexpunge::default(), Autoexpunge::or).or(built_in),
            has_legal_hold: !holds.is_empty(),
        })
    }

    /// Returns the retention for a shard that has this much kept mail.
    pub fn retention(&self, state: &RetentionState) -> Retention {
        let free_bytes = state.quota.storage_bytes.unwrap_or(Self::HELD_BYTES_MAX);
        let held_bytes = if self.has_legal_hold { state.bytes } else { 0 };
        Retention {
            keeps_deleted: !self.ages.keep_deleted().is_zero(),
            has_legal_hold: self.has_legal_hold,
            excess_bytes: held_bytes.saturating_sub(free_bytes),
        }
    }
}

/// Gives an account's shard the retention that the directory calls for, and returns the result;
/// `None` if the account does not exist.
///
/// The shard is read before the directory, and refuses the change if it has had another since. So a
/// slow caller cannot lift a legal hold that was set after it had read the directory. Nor is one lifted
/// while a history awaits its merge, since only that history's directory may have it.
///
/// # Errors
/// Fails if the directory or the shard is unavailable.
pub async fn apply_retention(
    directory: &dyn AccountDirectory,
    mailstore: &dyn Mailstore,
    account: AccountId,
) -> Result<Option<RetentionState>, StoreError> {
    for _ in 0..ATTEMPTS_MAX {
        let state = mailstore.read_account(account, retention_call::state(account)).await?;
        let (Some(state), Some(record)) = (state, directory.account_by_id(account).await?) else {
            return Ok(None);
        };
        let mut policy = RetentionPolicy::read(directory, &record).await?;
        if state.retention.has_legal_hold && !policy.has_legal_hold {
            policy.has_legal_hold = !Permissions::read(directory).await?.delete;
        }
        let retention = policy.retention(&state);
        let mut sequence = mailstore.open_operation_sequence().await?;
        let change = retention_call::set(retention, state.version);
        match mailstore.write_account(&mut sequence, account, change).await? {
            Ok(true) => {
                return Ok(Some(RetentionState { retention, version: state.version + 1, ..state }));
            }
            Ok(false) => {}
            Err(CommandRefusal::NoSuchAccount) => return Ok(None),
            Err(refusal) => return Err(StoreError::Internal(refusal.to_string())),
        }
    }
    Err(StoreError::Unavailable("the account's retention keeps changing".to_owned()))
}

/// Waits until all that an account has expunged is listed as kept mail. Every command to a shard
/// purges a little, so this sends empty ones.
///
/// # Errors
/// Fails if the shard is unavailable or refuses, or if that takes too long.
pub async fn complete_purge(
    mailstore: &dyn Mailstore,
    account: AccountId,
) -> Result<(), StoreError> {
    let is_purging = || mailstore.read_account(account, retention_call::is_purging(account));
    if !is_purging().await? {
        return Ok(());
    }
    let mut sequence = mailstore.open_operation_sequence().await?;
    for _ in 0..PURGE_STEPS_MAX {
        let step = mailstore.write_account(&mut sequence, account, retention_call::end(Vec::new()));
        match step.await? {
            Ok(_) if is_purging().await? => {}
            Ok(_) | Err(CommandRefusal::NoSuchAccount) => return Ok(()),
            Err(refusal) => {
                return Err(StoreError::Unavailable(format!(
                    "cannot complete a large deletion: {refusal}"
                )));
            }
        }
    }
    Err(StoreError::Unavailable("a large deletion is still in progress; try again".to_owned()))
}

async fn read_levels<P: Policy>(
    directory: &dyn AccountDirectory,
    record: &AccountRecord,
) -> Result<Vec<P>, StoreError> {
    let read = |owner| policies::get::<P>(directory, PolicyKey::of(P::KIND, owner));
    let levels = try_join_all(RetentionPolicy::owners(record).map(read)).await?;
    Ok(levels.into_iter().flatten().map(|stored| stored.value).collect())
}
