//! Sets and shows sending limits.

use mailrook_admin_api::{
    LimitChange, LimitInfo, OwnerLimits, PerLimit, ScriptOwner, SendingReply,
};
use mailrook_sender::{
    CountedUnit, CounterName, HoldRecord, LimitIndex, LimitOverrides, SendingLimit,
};
use mailrook_shared_state::policies;
use mailrook_smtp_server::SendingLimits;
use mailrook_store_api::meta::{MetaRefusal, PolicyChange, PolicyKey, PolicyKind, PolicySubject};
use mailrook_types::{AccountId, Domain, Timestamp};

use super::{LISTED_MAX, holds::hold_info, owner_addresses, retain_visible, truncate};
use crate::{AdminError, RequestHandler, access::DomainScope};

/// The limits, in the order of the fields of [`PerLimit`].
const LIMITS: [SendingLimit; 4] = [
    SendingLimit::Messages,
    SendingLimit::Recipients,
    SendingLimit::HoldRecipients,
    SendingLimit::HoldBounces,
];

impl RequestHandler {
    pub(super) async fn sending_limits(
        &self,
        mut owner: ScriptOwner,
        changes: PerLimit<Option<LimitChange>>,
    ) -> Result<SendingReply, AdminError> {
        let directory = &*self.directory;
        let (subject, account, domain) = match owner.clone() {
            ScriptOwner::Site => (PolicySubject::Site, None, None),
            ScriptOwner::Domain(domain) => {
                if !directory.has_domain(&domain).await? {
                    return Err(MetaRefusal::NoSuchDomain(domain).into());
                }
                let domain = directory.canonical_domain(&domain).await?;
                owner = ScriptOwner::Domain(domain.clone());
                (PolicySubject::Domain(domain.clone()), None, Some(domain))
            }
            ScriptOwner::Account(address) => {
                let record = self.known_account(&address).await?;
                owner = ScriptOwner::Account(record.address.clone());
                let domain = Some(record.address.domain.clone());
                (PolicySubject::Account(record.id), Some(record), domain)
            }
        };
        let changed = self.change_limits(subject, &changes).await?;
        let index = LimitIndex::new(policies::list(directory, None).await?);
        let id = account.as_ref().map(|record| record.id);
        let mut limits = LIMITS.map(|limit| self.limit_info(&index, limit, id, domain.as_ref()));
        let mut hold = None;
        if let Some(account) = account {
            let (record, _) = HoldRecord::fetch(directory, account.id).await?;
            for (info, limit) in limits.iter_mut().zip(LIMITS) {
                let counter = counter_of(limit, account.id, record.released_at);
                // The change has been made, so an unreachable counter must not fail the request.
                info.count = counter.fetch(&*self.tables).await.ok();
            }
            hold = record.hold.map(|hold| hold_info(&account.address, hold));
        }
        Ok(SendingReply::Limits { owner, limits: Box::new(limits.into()), hold, changed })
    }

    pub(super) async fn list_sending_limits(
        &self,
        scope: &DomainScope,
    ) -> Result<SendingReply, AdminError> {
        let mut records = policies::list::<LimitOverrides>(&*self.directory, None).await?;
        retain_visible(&*self.directory, scope, &mut records).await?;
        let omitted = truncate(&mut records, LISTED_MAX);
        let addresses = owner_addresses(&*self.directory, &records).await?;
        let owners = records.into_iter().filter_map(|record| {
            let owner = match record.key.owner {
                PolicySubject::Site => ScriptOwner::Site,
                PolicySubject::Domain(domain) => ScriptOwner::Domain(domain),
                PolicySubject::Account(id) => ScriptOwner::Account(addresses.get(&id)?.clone()),
                PolicySubject::Alias(_) => return None,
            };
            let limits = LIMITS.map(|limit| record.value.get(limit)).into();
            Some(OwnerLimits { owner, limits })
        });
        let owners = owners.collect();
        Ok(SendingReply::LimitList { owners, omitted })
    }

    /// Changes the sending limits that the request specifies, and keeps the others.
    async fn change_limits(
        &self,
        owner: PolicySubject,
        changes: &PerLimit<Option<LimitChange>>,
    ) -> Result<bool, AdminError> {
        let key = PolicyKey::of(PolicyKind::SENDING_LIMITS, owner);
        let stored = policies::get::<LimitOverrides>(&*self.directory, key.clone()).await?;
        let (before, version) = stored.map_or_else(Default::default, |of| (of.value, of.version));
        let mut after: LimitOverrides = before;
        for (limit, (_, change)) in LIMITS.into_iter().zip(changes.named()) {
            match change {
                Some(LimitChange::Inherit) => *after.get_mut(limit) = None,
                Some(LimitChange::PerHour(value)) => *after.get_mut(limit) = Some(*value),
                None => {}
            }
        }
        if after == before {
            return Ok(false);
        }
        let change = match after == LimitOverrides::default() {
            true => policies::delete(key),
            false => policies::put(key, &after),
        };
        let change = PolicyChange { version_before: Some(version), ..change };
        self.change_sending_policy(change).await?;
        Ok(true)
    }

    fn limit_info(
        &self,
        index: &LimitIndex,
        limit: SendingLimit,
        account: Option<AccountId>,
        domain: Option<&Domain>,
    ) -> LimitInfo {
        let configured = self.host.configured_sending_limits();
        let default = SendingLimits::default();
        let origin = |is_default: bool, key: &'static str| if is_default { "default" } else { key };
        let (per_hour, set_by) = match (index.find(limit, account, domain), limit) {
            (Some((value, PolicySubject::Account(_))), _) => (Some(value), "account"),
            (Some((value, PolicySubject::Domain(_))), _) => (Some(value), "domain"),
            (Some((value, _)), _) => (Some(value), "site"),
            (None, SendingLimit::Messages) => {
                let is_default = configured.messages == default.messages;
                (configured.messages, origin(is_default, "submission.messages_per_hour"))
            }
            (None, SendingLimit::Recipients) => {
                let is_default = configured.recipients == default.recipients;
                (configured.recipients, origin(is_default, "submission.recipients_per_hour"))
            }
            (None, _) => (None, "default"),
        };
        LimitInfo {
            per_hour: per_hour.filter(|value| *value > 0),
            set_by: set_by.to_owned(),
            count: None,
        }
    }
}

fn counter_of(
    limit: SendingLimit,
    account: AccountId,
    released_at: Option<Timestamp>,
) -> CounterName {
    let (unit, reset_at) = match limit {
        SendingLimit::Messages => (CountedUnit::Messages, None),
        SendingLimit::Recipients => (CountedUnit::Recipients, None),
        SendingLimit::HoldRecipients => (CountedUnit::RemoteRecipients, released_at),
        SendingLimit::HoldBounces => (CountedUnit::Bounces, released_at),
    };
    CounterName { account, unit, reset_at }
}
