//! CAPA, STLS, USER, PASS and AUTH (RFC 1939 §7, RFC 2449 §5, RFC 2595 §4, RFC 5034).

use std::time::Duration;

use mailrook_auth::{
    self as auth, FailedLoginAction, LoginContext, LoginDriver, LoginFailure, LoginStep,
};
use mailrook_imap_proto::{
    command::SecretBytes,
    pop3::{Pop3Capabilities, Pop3Framer, Pop3FramerEvent, Pop3ResponseCode, Pop3State},
};
use mailrook_store_api::meta::{CredentialScope, LoginAccount};

use super::{ErrorReply, Pop3Session, SessionEnd, TransactionState, maildrop::Maildrop};
use crate::{MailAccessContext, account::LoggedInAccount};

/// Maximum time between the lines of an exchange. The deadline of the whole login applies as well.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

impl Pop3Session {
    fn password_permitted(&self) -> bool {
        self.stream.is_tls() || self.client_info.plaintext_login
    }

    fn may_start_tls(&self) -> bool {
        self.client_info.starttls.is_some()
            && !self.stream.is_tls()
            && self.state() == Pop3State::Authorization
    }

    fn offered_mechanisms(&self) -> Vec<&'static str> {
        let (logins, bindings) = (&self.context.logins, self.stream.channel_bindings());
        logins
            .offered(&bindings, self.password_permitted())
            .collect()
    }

    pub(super) fn capa(&mut self) {
        let before_login = self.state() == Pop3State::Authorization;
        let mechanisms = if before_login {
            self.offered_mechanisms()
        } else {
            Vec::new()
        };
        let capabilities = Pop3Capabilities {
            user: before_login && self.password_permitted(),
            stls: self.may_start_tls(),
            sasl: &mechanisms,
            implementation: "Mailrook",
        };
        self.writer().capabilities(&capabilities);
    }

    /// Lists the mechanisms, for AUTH without one.
    pub(super) fn mechanisms(&mut self) {
        let mechanisms = self.offered_mechanisms();
        let mut writer = self.writer();
        writer.ok("these mechanisms:");
        for mechanism in mechanisms {
            writer.buffer().extend_from_slice(mechanism.as_bytes());
            writer.buffer().extend_from_slice(b"\r\n");
        }
        writer.end();
    }

    pub(super) async fn stls(&mut self) -> Result<(), SessionEnd> {
        let acceptor = self.client_info.starttls.clone();
        let Some(acceptor) = acceptor.filter(|_| self.may_start_tls()) else {
            self.writer().err(None, "STLS is not available now");
            return Ok(());
        };
        self.writer().ok("begin TLS negotiation");
        self.stream.flush().await?;
        // Input that followed the command in the clear is dropped and not executed (CVE-2011-0411),
        // and so is the client's earlier state (RFC 2595 §4).
        self.stream.start_tls(&acceptor).await?;
        self.framer = Pop3Framer::new();
        self.user = None;
        self.client_info.registration.mark_tls();
        Ok(())
    }

    pub(super) fn user(&mut self, user: String) {
        if let Err(refused) = self.require_permission(Some(&user)) {
            return self.refuse(&refused);
        }
        // True if the user exists shows only with the password.
        self.user = Some(user);
        self.writer().ok("now the password");
    }

    pub(super) async fn pass(&mut self, password: &SecretBytes) -> Result<(), SessionEnd> {
        if let Err(refused) = self.require_permission(None) {
            self.refuse(&refused);
            return Ok(());
        }
        let Some(user) = self.user.take() else {
            self.writer().err(None, "USER comes first");
            return Ok(());
        };
        let context = self.context.clone();
        let login_context = self.login_context(&context);
        let step =
            LoginDriver::with_password(user.as_bytes(), password.as_bytes(), login_context).await;
        self.finish_login(step).await
    }

    pub(super) async fn auth(
        &mut self,
        mechanism: &str,
        initial: Option<SecretBytes>,
    ) -> Result<(), SessionEnd> {
        if let Err(refused) = self.require_permission(None) {
            self.refuse(&refused);
            return Ok(());
        }
        let context = self.context.clone();
        let login_context = self.login_context(&context);
        let initial = initial.as_ref().map(SecretBytes::as_bytes);
        let (mut login, mut step) = LoginDriver::start(mechanism, initial, login_context).await;
        while let (Some(login), LoginStep::Challenge(challenge)) = (&mut login, &step) {
            self.writer().challenge(challenge);
            self.framer.expect_auth_response();
            step = match self.event(RESPONSE_TIMEOUT).await? {
                Pop3FramerEvent::AuthResponse(Some(response)) => {
                    context.continue_login(login, response.as_bytes()).await
                }
                // A rejected token stays rejected, whatever the client answers.
                Pop3FramerEvent::AuthResponse(None) | Pop3FramerEvent::Bad(_)
                    if login.has_failed() =>
                {
                    LoginStep::Failed(LoginFailure::Credentials)
                }
                Pop3FramerEvent::AuthResponse(None) => {
                    self.writer().err(None, "authentication cancelled");
                    return Ok(());
                }
                Pop3FramerEvent::Bad(error) => {
                    self.refuse_line(&error);
                    return Ok(());
                }
                Pop3FramerEvent::Command(_) | Pop3FramerEvent::Close => {
                    return Err(SessionEnd::Refused(
                        Pop3ResponseCode::SysPerm,
                        "this line does not end",
                    ));
                }
            };
        }
        self.finish_login(step).await
    }

    fn require_permission(&self, user: Option<&str>) -> Result<(), ErrorReply> {
        if self.password_permitted() {
            return Ok(());
        }
        auth::log_refused_login(
            CredentialScope::Pop3,
            self.client_info.ip,
            user,
            "needs TLS",
        );
        Err(ErrorReply::new("passwords need TLS here"))
    }

    fn login_context<'c>(&self, context: &'c MailAccessContext) -> LoginContext<'c> {
        context.login_context(
            CredentialScope::Pop3,
            self.client_info.ip,
            self.stream.channel_bindings(),
        )
    }

    async fn finish_login(&mut self, step: LoginStep) -> Result<(), SessionEnd> {
        let registration = &self.client_info.registration;
        let failure = match auth::confirm_login(step, registration, &*self.context.directory).await
        {
            LoginStep::Done(user) => {
                return self.open_maildrop(&user.account).await;
            }
            LoginStep::Failed(failure) => failure,
            // The loop above ends only without a challenge.
            LoginStep::Challenge(_) => LoginFailure::Unavailable,
        };
        // Checks that failed count as well, as another service had to be asked.
        if failure != LoginFailure::NotOffered {
            self.count_failure().await?;
        }
        // RFC 3206 §4, RFC 5034 §4
        let code = match failure {
            LoginFailure::Credentials | LoginFailure::AppPasswordNeeded => {
                Some(Pop3ResponseCode::Auth)
            }
            LoginFailure::Unavailable | LoginFailure::TooManySessions => {
                Some(Pop3ResponseCode::SysTemp)
            }
            LoginFailure::Malformed | LoginFailure::NotOffered => None,
        };
        self.writer().err(code, failure.text());
        Ok(())
    }

    async fn count_failure(&mut self) -> Result<(), SessionEnd> {
        let limits = self.context.failed_login_limits();
        match self.client_info.failed_logins.record_failure(limits).await {
            FailedLoginAction::AllowRetry => Ok(()),
            FailedLoginAction::CloseConnection => Err(SessionEnd::Refused(
                Pop3ResponseCode::Auth,
                "too many failed logins",
            )),
        }
    }

    /// Opens the maildrop. If that fails, the session stays in the authorization state (RFC 1939
    /// §4).
    async fn open_maildrop(&mut self, login: &LoginAccount) -> Result<(), SessionEnd> {
        let account = login.record.id;
        let opened = tokio::select! {
            biased;
            // Another session may have it locked.
            end_reason = self.client_info.end_signal.wait_for_request() => return Err(SessionEnd::Terminated(end_reason)),
            opened = Maildrop::open(&self.context, account) => opened,
        };
        match opened {
            Ok(maildrop) => {
                let address = login.record.address.to_string();
                self.client_info.registration.set_mailbox(Some("INBOX"));
                self.client_info.connection_permit.mark_logged_in();
                tracing::info!(user = address, "logged in");
                let text = format!("{} messages", maildrop.count());
                let account = LoggedInAccount::new(&login.record);
                self.transaction = Some(Box::new(TransactionState {
                    account,
                    maildrop,
                    pipeline: super::pipeline::Pipeline::default(),
                }));
                self.writer().ok(&text);
            }
            Err(refused) => {
                let user = login.record.address.to_string();
                tracing::info!(
                    user,
                    reason = refused.text,
                    "a maildrop could not be opened"
                );
                self.client_info.registration.clear_user();
                self.refuse(&refused);
            }
        }
        Ok(())
    }
}
