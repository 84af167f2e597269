//! Settings for the ages at which mail expires, and for the time for which deleted mail is kept.

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{AutoexpungeInfo, LimitSetting, QuotaReply};
use mailrook_directory::sweep::CONCURRENCY;
use mailrook_limits::retention::Autoexpunge;
use mailrook_quota_sweep::{ExpiryRules, note_kept_mail};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{AccountRecord, PolicySubject};
use mailrook_types::{Address, Domain};

use super::{edited, shown};
use crate::request_handler::{AdminError, RequestHandler};

/// Maximum autoexpunge age that can be set: a hundred years.
const DAYS_MAX: u64 = 36_500;

impl RequestHandler {
    pub(super) async fn list_autoexpunge(&self) -> Result<QuotaReply, AdminError> {
        let mut rules = ExpiryRules::new(policies::list(&*self.directory, None).await?).0;
        let site = rules.remove(&PolicySubject::Site).unwrap_or_default();
        let site = site.or(Autoexpunge::built_in(&*self.directory).await?);
        if site != Autoexpunge::default() {
            rules.insert(PolicySubject::Site, site);
        }
        let reads: Vec<_> =
            rules.into_iter().map(|(owner, ages)| self.describe_autoexpunge(owner, ages)).collect();
        let found: Vec<_> = (stream::iter(reads).buffered(CONCURRENCY).try_collect()).await?;
        let mut settings: Vec<AutoexpungeInfo> = found.into_iter().flatten().collect();
        settings.sort_by(|a, b| (&a.account, &a.domain).cmp(&(&b.account, &b.domain)));
        Ok(QuotaReply::Autoexpunge(settings))
    }

    async fn describe_autoexpunge(
        &self,
        owner: PolicySubject,
        ages: Autoexpunge,
    ) -> Result<Option<AutoexpungeInfo>, AdminError> {
        Ok(match owner {
            PolicySubject::Site => Some(describe(None, None, ages)),
            PolicySubject::Domain(domain) => Some(describe(Some(domain), None, ages)),
            PolicySubject::Account(id) => (self.directory.account_by_id(id).await?)
                .map(|record| describe(None, Some(record.address), ages)),
            PolicySubject::Alias(_) => None,
        })
    }

    /// Changes the ages of Trash, Junk and the other folders, and the time for which mail is kept.
    pub(super) async fn set_autoexpunge(
        &self,
        (domain, account): (Option<Domain>, Option<Address>),
        settings: [Option<LimitSetting>; 4],
    ) -> Result<QuotaReply, AdminError> {
        check_ages(&settings)?;
        let [trash_days, junk_days, other_days, keep_deleted_days] = settings;
        let (owner, record) = self.autoexpunge_owner(&domain, &account).await?;
        if keep_deleted_days.is_some() {
            note_kept_mail(&*self.directory).await?;
        }
        let is_site = owner == PolicySubject::Site;
        let built_in = match is_site {
            true => Autoexpunge::built_in(&*self.directory).await?,
            false => Autoexpunge::default(),
        };
        let keep_deleted_days = match keep_deleted_days {
            // Below level 17, an unset time can pass for an opt-out of 0.5.0.
            Some(LimitSetting::Inherited) if is_site && built_in.keep_deleted_days.is_none() => {
                Some(LimitSetting::Value(Autoexpunge::KEEP_DELETED_DAYS))
            }
            Some(LimitSetting::Unlimited) => Some(LimitSetting::Value(0)),
            setting => setting,
        };
        let edit = move |old: Autoexpunge| Autoexpunge {
            trash_days: edited(old.trash_days, trash_days, is_site),
            junk_days: edited(old.junk_days, junk_days, is_site),
            other_days: edited(old.other_days, other_days, is_site),
            keep_deleted_days: edited(old.keep_deleted_days, keep_deleted_days, is_site),
        };
        let (value, changed) = self.edit_limits(owner, edit).await?;
        if let (Some(record), Some(_)) = (&record, keep_deleted_days) {
            self.quota_services().follow_retention(record).await?;
        }
        let setting = describe(domain, record.map(|record| record.address), value.or(built_in));
        Ok(QuotaReply::AutoexpungeSet { setting, changed })
    }

    /// Resolves the owner of a setting, with its record if it is an account.
    pub(super) async fn autoexpunge_owner(
        &self,
        domain: &Option<Domain>,
        account: &Option<Address>,
    ) -> Result<(PolicySubject, Option<Box<AccountRecord>>), AdminError> {
        match (domain, account) {
            (None, None) => Ok((PolicySubject::Site, None)),
            (Some(domain), None) => {
                self.known_domain(domain).await?;
                Ok((PolicySubject::Domain(domain.clone()), None))
            }
            (None, Some(address)) => {
                let record = self.known_account(address).await?;
                Ok((PolicySubject::Account(record.id), Some(record)))
            }
            (Some(_), Some(_)) => {
                let text = "specify either a domain or an account, not both";
                Err(AdminError::Invalid(text.to_owned()))
            }
        }
    }
}

pub(super) fn check_ages(settings: &[Option<LimitSetting>]) -> Result<(), AdminError> {
    for setting in settings {
        if matches!(setting, Some(LimitSetting::Value(days)) if !(1..=DAYS_MAX).contains(days)) {
            return Err(AdminError::Invalid(format!(
                "the age must be between 1 and {DAYS_MAX} days; \"none\" turns the setting off"
            )));
        }
    }
    Ok(())
}

fn describe(
    domain: Option<Domain>,
    account: Option<Address>,
    value: Autoexpunge,
) -> AutoexpungeInfo {
    let is_site = domain.is_none() && account.is_none();
    AutoexpungeInfo {
        domain,
        account,
        trash_days: shown(value.trash_days, is_site),
        junk_days: shown(value.junk_days, is_site),
        other_days: shown(value.other_days, is_site),
        keep_deleted_days: match value.keep_deleted_days {
            Some(0) => LimitSetting::Unlimited,
            days => shown(days, is_site),
        },
    }
}
