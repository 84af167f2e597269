//! Places, ends and reports holds on the outbound mail of accounts.

use futures::future::BoxFuture;
use mailrook_admin_api::{Finding, HoldInfo, SendingReply, Severity, Subsystem};
use mailrook_sender::{HoldCause, HoldRecord, SendingHold};
use mailrook_shared_state::policies;
use mailrook_store_api::{AccountDirectory, StoreError, meta::PolicySubject};
use mailrook_types::{Address, Timestamp};

use super::{LISTED_MAX, owner_addresses, retain_visible, truncate};
use crate::{AdminError, RequestHandler, access::DomainScope, operator::Operator};

/// Maximum length of an administrator's reason for a hold, which `status` prints on one line.
const REASON_CHARS_MAX: usize = 200;

/// Maximum number of holds that `status` names.
const REPORTED_MAX: usize = 10;

/// Reports each hold as a problem, for `status`. Returns nothing if the directory is unreachable,
/// which is reported separately.
pub fn sending_problems(directory: &dyn AccountDirectory) -> BoxFuture<'_, Vec<Finding>> {
    Box::pin(async move {
        let (holds, omitted) =
            holds(directory, &DomainScope::SITE, REPORTED_MAX).await.unwrap_or_default();
        let problem = |hold: &HoldInfo| {
            let HoldInfo { user, reason, .. } = hold;
            let found = format!("Outbound mail of {user} is on hold: {reason}.");
            Finding::new(Severity::Warning, "sending", user, found).with_advice(format!(
                "Review it with `mailrook queue list --account {user}`. If the password was stolen, run \
                 `mailrook account lockout {user}`. Then run `mailrook queue release --account {user} \
                 --ongoing`, with --delete to delete the mail."
            ))
        };
        let more = (omitted > 0).then(|| {
            let found = format!("More accounts are on hold: {omitted}.");
            Finding::new(Severity::Warning, "sending", &"site", found)
                .with_advice("`mailrook queue holds` lists them.")
        });
        (holds.iter().map(problem).chain(more))
            .map(|finding| finding.in_subsystem(Subsystem::Sending))
            .collect()
    })
}

impl RequestHandler {
    /// Places a hold on an account's outbound mail. An existing hold stays as it is, except that the
    /// site takes over a domain's.
    pub(super) async fn place_hold(
        &self,
        by: Operator<'_>,
        address: &Address,
        reason: &str,
    ) -> Result<SendingReply, AdminError> {
        let reason = match reason.trim().trim_end_matches('.') {
            "" => "held by an administrator",
            reason => reason,
        };
        if reason.chars().count() > REASON_CHARS_MAX || reason.contains(char::is_control) {
            return Err(AdminError::Invalid(format!(
                "the reason must be one line of at most {REASON_CHARS_MAX} characters"
            )));
        }
        let account = self.known_account(address).await?;
        let (mut record, version) = HoldRecord::fetch(&*self.directory, account.id).await?;
        let is_site = by.scope.is_site();
        let changed = (record.hold.as_ref()).is_none_or(|hold| is_site && hold.domain.is_some());
        if changed {
            record.hold = Some(SendingHold {
                cause: HoldCause::Manual,
                reason: reason.to_owned(),
                since: Timestamp::now(),
                domain: (!is_site).then(|| account.address.domain.clone()),
                administrator: by.name.map(str::to_owned),
            });
            let change = record.replacing(account.id, version);
            self.change_sending_policy(change).await?;
        }
        Ok(hold_reply(account.address, record.hold, changed))
    }

    pub(super) async fn show_hold(&self, address: &Address) -> Result<SendingReply, AdminError> {
        let account = self.known_account(address).await?;
        let (record, _) = HoldRecord::fetch(&*self.directory, account.id).await?;
        Ok(hold_reply(account.address, record.hold, false))
    }

    /// Lifts a sending hold. The site's release also resets the counters that can trigger one; a
    /// domain could otherwise evade the automatic hold.
    pub(super) async fn end_hold(
        &self,
        scope: &DomainScope,
        address: &Address,
    ) -> Result<SendingReply, AdminError> {
        let account = self.known_account(address).await?;
        let (record, version) = HoldRecord::fetch(&*self.directory, account.id).await?;
        // The account is in the scope, so a domain's hold is the caller's, even after a rename.
        if !scope.is_site() && (record.hold.as_ref()).is_some_and(|hold| hold.domain.is_none()) {
            let text = "ending a hold that the site placed requires the site role";
            return Err(AdminError::Forbidden(text.to_owned()));
        }
        let changed = record.hold.is_some();
        if changed {
            let released = HoldRecord {
                hold: None,
                released_at: (scope.is_site().then(Timestamp::now)).or(record.released_at),
            };
            let change = released.replacing(account.id, version);
            self.change_sending_policy(change).await?;
        }
        Ok(hold_reply(account.address, record.hold, changed))
    }

    pub(super) async fn list_holds(&self, scope: &DomainScope) -> Result<SendingReply, AdminError> {
        let (holds, omitted) = holds(&*self.directory, scope, LISTED_MAX).await?;
        Ok(SendingReply::HoldList { holds, omitted })
    }
}

/// Returns the oldest holds, and the number of holds omitted.
async fn holds(
    directory: &dyn AccountDirectory,
    scope: &DomainScope,
    most: usize,
) -> Result<(Vec<HoldInfo>, u64), StoreError> {
    let mut records = policies::list::<HoldRecord>(directory, None).await?;
    records.retain(|record| record.value.hold.is_some());
    retain_visible(directory, scope, &mut records).await?;
    records.sort_by_key(|record| record.value.hold.as_ref().map(|hold| hold.since));
    let omitted = truncate(&mut records, most);
    let addresses = owner_addresses(directory, &records).await?;
    let holds = (records.into_iter()).filter_map(|record| match record.key.owner {
        PolicySubject::Account(id) => Some(hold_info(addresses.get(&id)?, record.value.hold?)),
        _ => None,
    });
    Ok((holds.collect(), omitted))
}

fn hold_reply(user: Address, hold: Option<SendingHold>, changed: bool) -> SendingReply {
    SendingReply::Hold { hold: hold.map(|hold| hold_info(&user, hold)), user, changed }
}

pub(super) fn hold_info(user: &Address, hold: SendingHold) -> HoldInfo {
    let cause = match hold.cause {
        HoldCause::Spike => "spike",
        HoldCause::Bounces => "bounces",
        HoldCause::Manual => "manual",
    };
    HoldInfo {
        user: user.clone(),
        cause: cause.to_owned(),
        reason: hold.reason,
        since: hold.since.rfc3339(),
        domain: hold.domain.map(|_| user.domain.clone()),
    }
}
