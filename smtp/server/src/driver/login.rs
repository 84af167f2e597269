//! Client authentication: the offered mechanisms and the SASL exchange.

use mailrook_auth::{LoginContext, LoginDriver, LoginFailure, LoginGrant, LoginStep};
use mailrook_smtp_proto::{SecretAuthData, SmtpServiceKind};
use mailrook_store_api::meta::CredentialScope;
use tracing::{debug, info};

use super::{SessionDriver, SmtpSessionEnd};
use crate::{auth, metrics::count};

impl SessionDriver {
    pub(super) fn offer_mechanisms(&mut self) {
        if self.endpoint.service == SmtpServiceKind::Submission
            && let Some(stream) = &self.stream
        {
            let plaintext = self.endpoint.plaintext_auth && self.is_local_client();
            let logins = &self.shared.dependencies.logins;
            self.session.offer_mechanisms(auth::offered_mechanisms(logins, stream, plaintext));
        }
    }

    pub(super) async fn on_auth(
        &mut self,
        mechanism: &str,
        initial: Option<SecretAuthData>,
    ) -> Result<(), SmtpSessionEnd> {
        let stream = self.stream.as_ref().ok_or(SmtpSessionEnd::Closed)?;
        let initial = initial.as_ref().map(|initial| initial.0.as_slice());
        let services = &self.shared.dependencies;
        let place = LoginContext {
            logins: &services.logins,
            directory: &*services.directory,
            scope: CredentialScope::Smtp,
            ip: self.ip(),
            originating_ip: None,
            bindings: mailrook_auth::channel_bindings(stream),
        };
        let (login, step) = Box::pin(LoginDriver::start(mechanism, initial, place)).await;
        self.login = login;
        self.on_login(step).await;
        Ok(())
    }

    pub(super) async fn on_auth_response(&mut self, response: &SecretAuthData) {
        let services = &self.shared.dependencies;
        let step = match &mut self.login {
            Some(login) => {
                Box::pin(login.respond(&response.0, &services.logins, &*services.directory)).await
            }
            // The session returns responses only during an exchange.
            None => LoginStep::Failed(LoginFailure::Malformed),
        };
        self.on_login(step).await;
    }

    /// Reloads the user's account before each message, because its addresses and credentials may
    /// have changed since AUTH.
    pub(super) async fn refresh_user(&mut self) -> Result<(), SmtpSessionEnd> {
        let (Some(grant), Some(user)) = (&self.grant, &mut self.user) else {
            return Ok(());
        };
        let directory = &*self.shared.dependencies.directory;
        match grant.refresh(directory, &user.record).await {
            Ok(Ok(account)) => *user = account,
            Ok(Err(reason)) => {
                info!(user = %user.record.address, %reason, "session ended: access revoked");
                return Err(SmtpSessionEnd::Ended(reason));
            }
            // The recipients are deferred for the same reason.
            Err(error) => debug!(%error, "cannot reload the user's account"),
        }
        Ok(())
    }

    pub(super) async fn on_login(&mut self, step: LoginStep) {
        let directory = &*self.shared.dependencies.directory;
        match mailrook_auth::confirm_login(step, &self.registration, directory).await {
            LoginStep::Challenge(challenge) => self.session.challenge(&challenge),
            LoginStep::Done(user) => {
                self.master = None;
                if let Some(master) = user.master {
                    let record = directory.account_by_id(master.account).await.ok().flatten();
                    let address = record.map(|record| record.address.to_string());
                    self.master = Some(address.unwrap_or_else(|| "(unknown)".to_owned()).into());
                }
                let address = user.account.record.address.to_string();
                info!(account = address, "logged in");
                count(&self.shared.metrics.logins_succeeded);
                self.admission.mark_logged_in();
                (self.login, self.relay_permission) = (None, None);
                self.client_permission = None;
                self.grant = Some(Box::new(LoginGrant::of(&user)));
                self.user = Some(Box::new(user.account));
                self.session.accept();
            }
            // Not reached: submission is never proxied.
            LoginStep::Forward(_) => {
                self.login = None;
                self.session.reject(auth::auth_failure_reply(LoginFailure::Unavailable));
            }
            LoginStep::Failed(failure) => {
                let reply = auth::auth_failure_reply(failure);
                count(&self.shared.metrics.logins_failed);
                self.login = None;
                self.session.reject(reply);
            }
        }
    }
}
