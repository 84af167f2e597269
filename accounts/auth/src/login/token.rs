//! Steps of a login with a bearer token.

use mailrook_net::client_prefix_of;
use mailrook_oauth::{TokenIdentity, TokenRefusal, TokenVerificationError};
use mailrook_sasl::{BearerToken, TokenVerdict};
use mailrook_store_api::{
    AccountDirectory,
    meta::{LoginAccount, LoginTarget},
};

use super::{
    LoginDriver, LoginFailure, LoginServices, ldap::target_of_typed_name, log_unavailable,
};
use crate::{
    LoginClient,
    refused_login_log::log_refused_login_as,
    subject_binding::{TokenSubject, check_subject, outcome_of},
};

impl LoginDriver {
    /// Verifies a token, and returns its identity if it is valid. An unreachable issuer does not
    /// count as a client failure.
    pub(super) async fn verify_token(
        &self,
        token: &BearerToken,
        logins: &LoginServices,
    ) -> Result<(TokenVerdict, Option<Box<TokenIdentity>>), LoginFailure> {
        let tokens = logins.tokens.as_ref().ok_or(LoginFailure::NotOffered)?;
        let from = (self.attempt.map(|attempt| attempt.address))
            .filter(|ip| !logins.throttle.is_trusted(*ip))
            .map(client_prefix_of);
        match tokens.verify_token(token.as_str(), from).await {
            Ok(identity) => {
                let verdict = TokenVerdict::Valid(identity.account.clone());
                Ok((verdict, Some(Box::new(identity))))
            }
            Err(TokenVerificationError::Refused(refusal)) => {
                tracing::info!(%refusal, "bearer token rejected");
                let verdict = match refusal {
                    TokenRefusal::Scope => TokenVerdict::InsufficientScope,
                    _ => TokenVerdict::Invalid,
                };
                Ok((verdict, None))
            }
            Err(error @ TokenVerificationError::Unavailable(_)) => Err(log_unavailable(&error)),
        }
    }

    /// Accepts the name that the client sent with a token if it is a login name of the token's
    /// account. The token alone determines the account that is opened.
    pub(super) async fn resolve_authzid(
        &mut self,
        identity: &TokenIdentity,
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) -> Result<(), LoginFailure> {
        let name = self.exchange.token_authzid();
        let Some(name) = name.filter(|name| !name.eq_ignore_ascii_case(&identity.account)) else {
            return Ok(());
        };
        let own = directory.login_account(&identity.account).await;
        let own = own.map_err(|error| log_unavailable(&error))?;
        let named = target_of_typed_name(&name, self.scope, logins, directory).await?;
        if let (Some(own), LoginTarget::Account(named)) = (own, named)
            && own.record.id == named.record.id
        {
            self.exchange.accept_token_authzid();
        }
        Ok(())
    }

    /// Passes on the result of the account lookup, but without an account that the token's subject
    /// may not log in to.
    pub(super) async fn admit_subject(
        &mut self,
        identity: &TokenIdentity,
        found: Result<Option<Box<LoginAccount>>, LoginFailure>,
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) -> Result<Option<Box<LoginAccount>>, LoginFailure> {
        let account = match &found {
            Ok(Some(account)) if account.record.enabled => account.record.id,
            _ => return found,
        };
        let tokens = logins.tokens.as_ref().ok_or(LoginFailure::NotOffered)?;
        let subject = TokenSubject::AccessToken(identity.subject.as_deref());
        let verdict = check_subject(directory, account, subject, tokens.settings()).await;
        let verdict = verdict.map_err(|error| log_unavailable(&error))?;
        if let Some(outcome) = outcome_of(&verdict) {
            let user = identity.subject.as_ref().unwrap_or(&identity.account);
            tokens.record_binding(user, outcome);
        }
        let Err(refusal) = verdict else {
            return found;
        };
        let (client, reason) = (LoginClient::of(self.attempt), refusal.to_string());
        log_refused_login_as(self.protocol, client, self.user.as_deref(), &reason);
        (logins.history).record_failure(account, self.protocol, client, &reason);
        self.is_logged = true;
        Ok(None)
    }
}
