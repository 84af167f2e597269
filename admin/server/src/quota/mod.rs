//! Handlers for default quotas, usage, and the ages at which mail expires.
//!
//! Commands pass a change on to the shards at once; `accounts/quota-sweep` repairs what they missed.

mod ages;
mod defaults;
mod expiry_preview;
mod kept_sizes;
mod sweep_host;
mod usage;

use mailrook_admin_api::{AdminReply, LimitSetting, QuotaRequest};
use mailrook_quota_sweep::{ATTEMPTS_MAX, contended};
use mailrook_shared_state::policies::{self as policies, Policy};
use mailrook_store_api::meta::{MetaRefusal, PolicyChange, PolicyKey, PolicySubject};
use mailrook_types::Timestamp;

pub(crate) use kept_sizes::hide_legal_holds;
pub(crate) use usage::PAGE_ACCOUNTS;

use crate::{
    listing::AddressRange,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

impl RequestHandler {
    pub(super) async fn handle_quota(&self, request: QuotaRequest) -> AdminResult {
        let reply = match request {
            QuotaRequest::DefaultList { domain } => self.list_default_quotas(domain).await?,
            QuotaRequest::DefaultSet { domain, bytes, messages } => {
                self.set_default_quota(domain, [bytes, messages], true).await?
            }
            QuotaRequest::Usage { domain, after, prefix, limit } => {
                let range = AddressRange { domain, after, prefix, limit };
                self.usage_page(range, false).await?
            }
            QuotaRequest::Apply { domain, after } => {
                let range = AddressRange { domain, after, ..AddressRange::default() };
                self.usage_page(range, true).await?
            }
            QuotaRequest::AutoexpungeList => self.list_autoexpunge().await?,
            QuotaRequest::AutoexpungeSet {
                domain,
                account,
                trash_days,
                junk_days,
                other_days,
                keep_deleted_days,
            } => {
                let settings = [trash_days, junk_days, other_days, keep_deleted_days];
                self.set_autoexpunge((domain, account), settings).await?
            }
            QuotaRequest::AutoexpungePreview { domain, account, other_days, after } => {
                self.preview_autoexpunge((domain, account), other_days, after, Timestamp::now())
                    .await?
            }
        };
        let quota_reply = Box::new(reply);
        Ok(AdminReply::Quota { quota_reply })
    }

    /// Edits an owner's record, and deletes it if nothing remains set. Returns the new value, and
    /// true if it differs from the old one.
    pub(crate) async fn edit_limits<P: Policy + Default + PartialEq>(
        &self,
        owner: PolicySubject,
        edit: impl Fn(P) -> P,
    ) -> Result<(P, bool), AdminError> {
        if let PolicySubject::Domain(domain) = &owner {
            self.known_domain(domain).await?;
        }
        let key = PolicyKey::of(P::KIND, owner);
        for _ in 0..ATTEMPTS_MAX {
            let stored = policies::get::<P>(&*self.directory, key.clone()).await?;
            let version_before = Some(stored.as_ref().map_or(0, |stored| stored.version));
            let value = edit(stored.map(|stored| stored.value).unwrap_or_default());
            let change = match value == P::default() {
                true => policies::delete(key.clone()),
                false => policies::put(key.clone(), &value),
            };
            let change = PolicyChange { version_before, ..change };
            match policies::change(&*self.directory, vec![change]).await? {
                Ok(changed) => return Ok((value, changed.contains(&true))),
                Err(MetaRefusal::EpochChanged { .. }) => {}
                Err(refusal) => return Err(refusal.into()),
            }
        }
        Err(contended().into())
    }
}

/// Applies a requested setting to a stored limit. The site inherits nothing, so "no limit" needs no
/// record there.
pub(crate) fn edited(
    stored: Option<u64>,
    setting: Option<LimitSetting>,
    is_site: bool,
) -> Option<u64> {
    match setting {
        None => stored,
        Some(LimitSetting::Unlimited) if is_site => None,
        Some(setting) => setting.to_stored(),
    }
}

/// Converts a stored quota limit to its form in an API reply.
fn shown(stored: Option<u64>, is_site: bool) -> LimitSetting {
    match stored {
        None if is_site => LimitSetting::Unlimited,
        stored => LimitSetting::from_stored(stored),
    }
}
