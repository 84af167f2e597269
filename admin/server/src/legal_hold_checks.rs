//! Effects of legal holds on other requests, and their secrecy.
//!
//! The directory has the last word on each refusal, but gives no cause. The check here comes before
//! a request's preparations, and tells the site role why.

use mailrook_admin_api::{AdminRequest, AuditEntryInfo, LifecycleRequest, RESTORE_STAGING_PREFIX};
use mailrook_limits::retention::{LegalHold, apply_retention};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{PolicyKey, PolicyKind, PolicySubject};
use mailrook_types::AccountId;

use crate::request_handler::{AdminError, RequestHandler};

/// Mark of an [`AdminError::LegalHold`] in the audit log, which stores only text. It is a stored
/// format: older entries have these words anywhere in the error.
const AUDIT_MARK: &str = "legal hold";

impl RequestHandler {
    /// Refuses a request that a legal hold forbids. Access control has already denied it to lesser
    /// roles, in other words.
    pub(crate) async fn check_legal_holds(&self, request: &AdminRequest) -> Result<(), AdminError> {
        match self.forbidding_legal_hold(request).await? {
            Some(name) => Err(AdminError::LegalHold(format!(
                "{name} is under a legal hold, which forbids this; see `mailrook legal-hold list`"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the account or domain whose legal hold forbids a request.
    pub(crate) async fn forbidding_legal_hold(
        &self,
        request: &AdminRequest,
    ) -> Result<Option<String>, AdminError> {
        use LifecycleRequest::{AccountRename, DomainRename, DomainRenamePlan};
        let mut owners = Vec::new();
        let domains = match request {
            AdminRequest::AccountRemove { address, .. }
            | AdminRequest::AccountHome { address, backend: Some(_), .. }
                if !address.local.as_str().starts_with(RESTORE_STAGING_PREFIX) =>
            {
                let Some(record) = self.directory.account_by_address(address).await? else {
                    return Ok(None);
                };
                owners.push((address.to_string(), PolicySubject::Account(record.id)));
                vec![&address.domain]
            }
            AdminRequest::Lifecycle(AccountRename { from, to, .. }) if from.domain != to.domain => {
                let record = self.directory.account_by_address(from).await?;
                Vec::from_iter(record.map(|_| &from.domain))
            }
            AdminRequest::DomainRemove { domain }
            | AdminRequest::DomainBackend { domain, backend: Some(_), .. } => vec![domain],
            AdminRequest::Lifecycle(DomainRenamePlan { from, to } | DomainRename { from, to }) => {
                vec![from, to]
            }
            _ => return Ok(None),
        };
        for domain in domains {
            owners.push((domain.to_string(), PolicySubject::Domain(domain.clone())));
        }
        for (name, owner) in owners {
            let key = PolicyKey::of(PolicyKind::LEGAL_HOLD, owner);
            if policies::get::<LegalHold>(&*self.directory, key).await?.is_some() {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Gives a renamed account the retention of its new domain, which may have a legal hold.
    pub(crate) async fn follow_domain_retention(&self, id: AccountId) -> Result<(), AdminError> {
        if let Err(error) = apply_retention(&*self.directory, &*self.mailstore, id).await {
            return Err(AdminError::Unavailable(format!(
                "the account was renamed, but gets its new domain's settings for deleted mail only \
                 with the next autoexpunge sweep: {error}"
            )));
        }
        Ok(())
    }
}

/// Returns the text of an [`AdminError::LegalHold`] as the audit log stores it.
pub(crate) fn marked_for_audit(why: &str) -> String {
    format!("{AUDIT_MARK}: {why}")
}

/// Returns an audit entry as a lesser role may see it: with no mention of a legal hold.
pub(crate) fn without_legal_holds(mut entry: AuditEntryInfo) -> Option<AuditEntryInfo> {
    entry.error.take_if(|error| error.contains(AUDIT_MARK));
    (!entry.command.starts_with("legal-hold-")).then_some(entry)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn refusal_by_a_hold_is_hidden_whatever_its_wording() {
        for (error, is_shown) in [
            (marked_for_audit("the mail of a.test is preserved"), false),
            ("a.test is under a legal hold, which forbids this".to_owned(), false),
            ("a.test still has accounts".to_owned(), true),
        ] {
            let entry = json!({"at": "", "node": "n1", "actor": "root", "login_user_verified": false,
                               "command": "domain-remove", "outcome": "refused", "error": error});
            let entry = without_legal_holds(serde_json::from_value(entry).unwrap()).unwrap();
            assert_eq!(entry.error.is_some(), is_shown, "{error}");
        }
    }
}
