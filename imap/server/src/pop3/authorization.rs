//! CAPA, STLS, USER, PASS and AUTH (RFC 1939 §7, RFC 2449 §5, RFC 2595 §4, RFC 5034).

use std::time::Duration;

use mailrook_auth::{
    self as auth, FailedLoginAction, LoginContext, LoginDriver, LoginFailure, LoginStep, PROXY_TTL,
    ProxiedProtocol,
};
use mailrook_imap_proto::{
    command::SecretBytes,
    pop3::{Pop3Capabilities, Pop3Framer, Pop3FramerEvent, Pop3ResponseCode, Pop3State},
};
use mailrook_store_api::meta::{CredentialScope, LoginAccount};

use super::{ErrorReply, Pop3Session, SessionEnd, TransactionState, maildrop::Maildrop};
use crate::{MailAccessContext, account::LoggedInAccount};

/// Timeout for each client response in a SASL exchange. The overall login deadline also applies.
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
        logins.offered(&bindings, self.password_permitted()).collect()
    }

    pub(super) fn capa(&mut self) {
        let before_login = self.state() == Pop3State::Authorization;
        let mechanisms = if before_login { self.offered_mechanisms() } else { Vec::new() };
        let capabilities = Pop3Capabilities {
            user: before_login && self.password_permitted(),
            stls: self.may_start_tls(),
            sasl: &mechanisms,
            implementation: "Mailrook",
        };
        self.writer().capabilities(&capabilities);
    }

    /// Lists the SASL mechanisms, in reply to AUTH without an argument.
    pub(super) fn mechanisms(&mut self) {
        let mechanisms = self.offered_mechanisms();
        let mut writer = self.writer();
        writer.ok("mechanism list follows");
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
        // Plaintext input pipelined after the command is discarded, not executed (CVE-2011-0411).
        // The client's earlier state is discarded too (RFC 2595 §4).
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
        // Accept any name, so that USER does not reveal whether the user exists.
        self.user = Some(user);
        self.writer().ok("send PASS");
    }

    pub(super) async fn pass(&mut self, password: &SecretBytes) -> Result<(), SessionEnd> {
        if let Err(refused) = self.require_permission(None) {
            self.refuse(&refused);
            return Ok(());
        }
        let Some(user) = self.user.take() else {
            self.writer().err(None, "send USER first");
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
                // A rejected token counts as a failure regardless of the client's response.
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
                    return Err(SessionEnd::Refused(Pop3ResponseCode::SysPerm, "line too long"));
                }
            };
        }
        self.finish_login(step).await
    }

    fn require_permission(&self, user: Option<&str>) -> Result<(), ErrorReply> {
        if self.password_permitted() {
            return Ok(());
        }
        auth::log_refused_login(CredentialScope::Pop3, self.client_info.ip, user, "needs TLS");
        Err(ErrorReply::new("authentication requires TLS"))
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
            LoginStep::Forward(login) => {
                let (client, services) = (&self.client_info, self.context.forwarding());
                let forwarded =
                    client.forward_login(login, ProxiedProtocol::Pop3, PROXY_TTL, services);
                match forwarded.await {
                    Ok(backend) => {
                        self.writer().ok("logged in");
                        return Err(SessionEnd::Proxied(backend));
                    }
                    Err(failure) => failure,
                }
            }
            LoginStep::Failed(failure) => failure,
            // Not reached: the loop above never exits with a challenge.
            LoginStep::Challenge(_) => LoginFailure::Unavailable,
        };
        // Temporary failures count too, because they cost a request to another service.
        if failure != LoginFailure::NotOffered {
            self.count_failure().await?;
        }
        // RFC 3206 §4, RFC 5034 §4
        let code = match failure {
            LoginFailure::Credentials | LoginFailure::AppPasswordNeeded => {
                Some(Pop3ResponseCode::Auth)
            }
            LoginFailure::Unavailable
            | LoginFailure::TooManySessions
            | LoginFailure::HomeElsewhere => Some(Pop3ResponseCode::SysTemp),
            LoginFailure::Malformed | LoginFailure::NotOffered => None,
        };
        self.writer().err(code, failure.text());
        Ok(())
    }

    async fn count_failure(&mut self) -> Result<(), SessionEnd> {
        let limits = self.context.failed_login_limits();
        match self.client_info.failed_logins.record_failure(limits).await {
            FailedLoginAction::AllowRetry => Ok(()),
            FailedLoginAction::CloseConnection => {
                Err(SessionEnd::Refused(Pop3ResponseCode::Auth, "too many failed logins"))
            }
        }
    }

    /// Opens the maildrop. If that fails, the session stays in the authorization state (RFC 1939
    /// §4).
    async fn open_maildrop(&mut self, login: &LoginAccount) -> Result<(), SessionEnd> {
        let account = login.record.id;
        let opened = tokio::select! {
            biased;
            // Opening may block while another session holds the lock.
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
                tracing::info!(user, reason = refused.text, "cannot open the maildrop");
                self.client_info.registration.clear_user();
                self.refuse(&refused);
            }
        }
        Ok(())
    }
}
