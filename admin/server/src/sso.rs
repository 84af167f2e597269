//! Handlers for the binding of accounts to the identity provider's subjects.

use mailrook_admin_api::{AdminReply, AdminRequest, Finding, Severity, SsoBindingInfo};
use mailrook_auth::{SubjectBinding, revoke_sessions};
use mailrook_oauth::SUBJECT_BYTES_MAX;
use mailrook_shared_state::policies;
use mailrook_types::{AccountId, Address};

use super::request_handler::{AdminError, AdminResult, RequestHandler, no_handler};

/// Maximum number of subjects in a rebind: one for each kind of token.
const SUBJECTS_MAX: usize = 2;

impl RequestHandler {
    pub(super) async fn handle_sso(&self, request: AdminRequest) -> AdminResult {
        match request {
            AdminRequest::SsoShow { address } => {
                let account = self.known_account(&address).await?.id;
                self.sso_binding(account).await
            }
            AdminRequest::SsoRebind { address, subjects } => {
                self.rebind_account(&address, subjects).await
            }
            AdminRequest::SsoRebindAll => {
                let unbound_accounts = SubjectBinding::remove_all(&*self.directory).await??;
                Ok(AdminReply::SsoUnbound { unbound_accounts })
            }
            other => Err(no_handler(&other)),
        }
    }

    /// Reports the subjects that open several accounts, as a restore or an earlier release allowed.
    pub(crate) async fn examine_subjects(&self) -> Result<Vec<Finding>, AdminError> {
        let mut findings = Vec::new();
        let bound = SubjectBinding::accounts_by_subject(&*self.directory).await?;
        for (subject, accounts) in bound.into_iter().filter(|(_, accounts)| accounts.len() > 1) {
            let mut addresses = Vec::new();
            for account in accounts {
                let record = self.directory.account_by_id(account).await?;
                addresses.extend(record.map(|record| record.address.to_string()));
            }
            let found = format!("The subject {subject:?} opens {}.", addresses.join(" and "));
            let advice = "Run `mailrook account sso rebind ADDRESS` for all but one of them.";
            let finding = Finding::new(Severity::Warning, "access", &"single sign-on", found);
            findings.push(finding.with_advice(advice));
        }
        Ok(findings)
    }

    /// Refuses subjects that open another account, since their logins to this one would fail.
    async fn check_not_bound_elsewhere(
        &self,
        account: AccountId,
        subjects: &[String],
    ) -> Result<(), AdminError> {
        if subjects.is_empty() {
            return Ok(());
        }
        let bound = SubjectBinding::accounts_by_subject(&*self.directory).await?;
        let accounts = subjects.iter().filter_map(|subject| bound.get(subject));
        let others = Vec::from_iter(accounts.flatten().copied().filter(|other| *other != account));
        for other in others {
            if let Some(record) = self.directory.account_by_id(other).await? {
                let address = record.address;
                return Err(AdminError::Refused(format!(
                    "the subject is bound to {address}: run `mailrook account sso rebind \
                     {address}` first"
                )));
            }
        }
        Ok(())
    }

    async fn sso_binding(&self, account: AccountId) -> AdminResult {
        let key = SubjectBinding::key(account);
        let stored = policies::get::<SubjectBinding>(&*self.directory, key).await?;
        let binding = stored.map(|stored| stored.value).unwrap_or_default();
        let sso_binding = Box::new(SsoBindingInfo {
            issuer: binding.provider.map(|provider| provider.issuer),
            id_token_subject: binding.id_token,
            access_token_subject: binding.access_token,
            admitted_subjects: binding.admitted,
        });
        Ok(AdminReply::SsoBinding { sso_binding })
    }

    async fn rebind_account(&self, address: &Address, admitted: Vec<String>) -> AdminResult {
        let is_valid = |subject: &String| {
            (1..=SUBJECT_BYTES_MAX).contains(&subject.len()) && !subject.contains(char::is_control)
        };
        if admitted.len() > SUBJECTS_MAX || !admitted.iter().all(is_valid) {
            return Err(AdminError::Invalid(format!(
                "expected at most {SUBJECTS_MAX} subjects, each a line of 1 to \
                 {SUBJECT_BYTES_MAX} bytes"
            )));
        }
        let account = self.known_account(address).await?.id;
        self.check_not_bound_elsewhere(account, &admitted).await?;
        let previous = self.sso_binding(account).await?;
        let key = SubjectBinding::key(account);
        let binding = SubjectBinding { admitted, ..SubjectBinding::default() };
        let change = match binding.admitted.is_empty() {
            true => policies::delete(key),
            false => policies::put(key, &binding),
        };
        policies::change(&*self.directory, vec![change]).await??;
        // In this order, so that the previous subject cannot start a session afterwards.
        revoke_sessions(&*self.directory, account).await?;
        Ok(previous)
    }
}
