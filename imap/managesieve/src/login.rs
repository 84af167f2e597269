//! STARTTLS, AUTHENTICATE and UNAUTHENTICATE (RFC 5804 §2.1, §2.2, §2.14.1).

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_auth::{
    FailedLoginAction, FailedLoginLimits, LoginContext, LoginDriver, LoginFailure, LoginStep,
    PROXY_TTL, ProxiedProtocol, confirm_login, log_refused_login_as,
};
use mailrook_imap_server::ForwardingServices;
use mailrook_store_api::meta::CredentialScope;

use crate::{
    framing::{Frame, Token},
    response::{Response, TRY_LATER, write_string},
    session::{Owner, Session, SessionEnd},
};

/// Name of the protocol in the log of failed logins.
const PROTOCOL: &str = "managesieve";

/// Timeout for each client response in a SASL exchange. The overall login deadline also applies.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

const NOT_BASE64: &str = "a SASL response must be one string in base64";

impl Session {
    fn password_permitted(&self) -> bool {
        self.stream.is_tls() || self.client.plaintext_login
    }

    pub(crate) fn offered_mechanisms(&self) -> Vec<&'static str> {
        let (logins, bindings) = (&self.context.logins, self.stream.channel_bindings());
        let offered = logins.offered(&bindings, self.password_permitted());
        offered.collect()
    }

    pub(crate) async fn start_tls(&mut self) -> Result<Response, SessionEnd> {
        let acceptor = self.client.starttls.clone();
        let Some(acceptor) = acceptor.filter(|_| !self.stream.is_tls()) else {
            return Ok(Response::no("STARTTLS is not available now"));
        };
        Response::ok("begin TLS negotiation").write(self.stream.output());
        self.stream.flush().await?;
        // Plaintext input pipelined after the command is discarded, not executed (CVE-2011-0411).
        self.stream.start_tls(&acceptor).await?;
        self.client.registration.mark_tls();
        // RFC 5804 §2.2: the capabilities follow the handshake, unasked.
        Ok(self.capabilities("TLS established"))
    }

    pub(crate) async fn authenticate(
        &mut self,
        mechanism: &str,
        initial: Option<Vec<u8>>,
    ) -> Result<Response, SessionEnd> {
        if !self.password_permitted() {
            log_refused_login_as(PROTOCOL, self.client.ip, None, "needs TLS");
            let refusal = Response::no("authentication requires TLS; send STARTTLS first");
            return Ok(refusal.with_code("ENCRYPT-NEEDED"));
        }
        let Ok(initial) = initial.map(|text| STANDARD.decode(text)).transpose() else {
            return Ok(Response::no(NOT_BASE64));
        };
        let context = self.context.clone();
        let (logins, directory) = (&context.logins, &*context.directory);
        let place = LoginContext {
            logins,
            directory,
            // Clients have one password for IMAP and ManageSieve.
            scope: CredentialScope::Imap,
            ip: self.client.ip,
            originating_ip: None,
            bindings: self.stream.channel_bindings(),
        };
        let (mut login, mut step) =
            LoginDriver::start_as(PROTOCOL, mechanism, initial.as_deref(), place).await;
        while let (Some(login), LoginStep::Challenge(challenge)) = (&mut login, &step) {
            step = match self.challenge(challenge).await? {
                Ok(response) => login.respond(&response, logins, directory).await,
                // A rejected token counts as a failure regardless of the client's response.
                Err(_) if login.has_failed() => LoginStep::Failed(LoginFailure::Credentials),
                Err(text) => return Ok(Response::no(text)),
            };
        }
        match confirm_login(step, &self.client.registration, directory).await {
            LoginStep::Done(user) => {
                let (account, address) =
                    (user.account.record.id, user.account.record.address.clone());
                self.client.connection_permit.mark_logged_in();
                tracing::info!(user = address.to_string(), "logged in");
                self.owner = Some(Owner { account, address, deleted: None });
                Ok(Response::ok("logged in"))
            }
            LoginStep::Forward(login) => {
                let services =
                    ForwardingServices { proxy: context.proxy.as_deref(), logins, directory };
                let protocol = ProxiedProtocol::ManageSieve;
                let forwarded = self.client.forward_login(login, protocol, PROXY_TTL, services);
                match forwarded.await {
                    Ok(backend) => Err(SessionEnd::Proxied(backend)),
                    Err(failure) => self.refuse_login(failure).await,
                }
            }
            LoginStep::Failed(failure) => self.refuse_login(failure).await,
            // Not reached: the loop above never exits with a challenge.
            LoginStep::Challenge(_) => self.refuse_login(LoginFailure::Unavailable).await,
        }
    }

    /// Sends a challenge. Returns the client's response, or the reason why the exchange ends.
    async fn challenge(
        &mut self,
        challenge: &[u8],
    ) -> Result<Result<Vec<u8>, &'static str>, SessionEnd> {
        let output = self.stream.output();
        write_string(output, STANDARD.encode(challenge).as_bytes());
        output.extend_from_slice(b"\r\n");
        Ok(match self.read(RESPONSE_TIMEOUT).await? {
            Frame::Request(tokens) => match &tokens[..] {
                [Token::String(text)] if text == b"*" => Err("authentication cancelled"),
                [Token::String(text)] => STANDARD.decode(text).map_err(|_| NOT_BASE64),
                _ => Err(NOT_BASE64),
            },
            Frame::Malformed(text) => Err(text),
            Frame::TooLarge | Frame::LineOverflow | Frame::LiteralOverflow => {
                return Err(Response::bye("request too long").into());
            }
        })
    }

    async fn refuse_login(&mut self, failure: LoginFailure) -> Result<Response, SessionEnd> {
        let limits = FailedLoginLimits {
            delay: self.context.settings.failed_login_delay,
            ..FailedLoginLimits::default()
        };
        // Temporary failures count too, because they cost a request to another service.
        if failure != LoginFailure::NotOffered
            && self.client.failed_logins.record_failure(limits).await
                == FailedLoginAction::CloseConnection
        {
            return Err(Response::bye("too many failed logins").into());
        }
        let refusal = Response::no(failure.text());
        Ok(match failure {
            LoginFailure::Unavailable | LoginFailure::TooManySessions => {
                refusal.with_code(TRY_LATER)
            }
            _ => refusal,
        })
    }

    pub(crate) fn unauthenticate(&mut self) -> Response {
        self.owner = None;
        self.client.log_out(self.context.settings.login_timeout);
        Response::ok("logged out; log in again")
    }
}
