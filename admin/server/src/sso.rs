//! Handlers for the binding of accounts to the identity provider's subjects.

use mailrook_admin_api::{AdminReply, AdminRequest, SsoBindingInfo};
use mailrook_auth::{SubjectBinding, revoke_sessions};
use mailrook_oauth::SUBJECT_BYTES_MAX;
use mailrook_policies as policies;
use mailrook_types::{AccountId, Address, Feature};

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
        self.mailstore.require(Feature::SubjectBindings).await??;
        let account = self.known_account(address).await?.id;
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
