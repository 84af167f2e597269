//! LOGIN and AUTHENTICATE (RFC 9051 §6.2.2, §6.2.3).

use std::{sync::Arc, time::Duration};

use mailrook_auth::{
    self as auth, FailedLoginAction, FrontEndLogin, LoggedInUser, LoginClient, LoginContext,
    LoginDriver, LoginFailure, LoginStep, ProxiedProtocol,
};
use mailrook_imap_proto::{
    command::{SecretBytes, Tag},
    error::ParseError,
    response::ImapResponseCode,
};
use mailrook_store_api::meta::CredentialScope;

use super::capability::{capabilities, password_permitted};
use crate::{
    MailAccessContext,
    account::LoggedInAccount,
    command_result::{CommandError, CommandResult, TaggedResponse},
    session::{ClientLine, ImapSession},
};

/// Timeout for each client response in a SASL exchange. The overall login deadline also applies.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn login(
    session: &mut ImapSession,
    tag: &Tag,
    user: &str,
    password: &SecretBytes,
) -> CommandResult {
    require_permission(session, Some(user))?;
    let context = session.context.clone();
    let login_context = login_context(session, &context);
    let step =
        LoginDriver::with_password(user.as_bytes(), password.as_bytes(), login_context).await;
    finish_login(session, tag, step).await
}

pub(crate) async fn authenticate(
    session: &mut ImapSession,
    tag: &Tag,
    mechanism: &str,
    initial: Result<Option<SecretBytes>, ParseError>,
) -> CommandResult {
    require_permission(session, None)?;
    let context = session.context.clone();
    let initial = match initial {
        Err(error) if context.logins.mechanisms().any(|name| name == mechanism) => {
            return Err(TaggedResponse::bad(error.to_string()).into());
        }
        Err(_) => None,
        Ok(initial) => initial,
    };
    let login_context = login_context(session, &context);
    let initial = initial.as_ref().map(SecretBytes::as_bytes);
    let (mut login, mut step) = LoginDriver::start(mechanism, initial, login_context).await;
    while let (Some(login), LoginStep::Challenge(challenge)) = (&mut login, &step) {
        session.writer().challenge(challenge);
        session.framer.expect_auth_response();
        let line = response(session).await?;
        if login.has_failed() && !matches!(line, ClientLine::AuthResponse(Some(_))) {
            // Count the attempt even if the client does not acknowledge the rejection of its token.
            count_failure(session).await?;
        }
        step = match line {
            ClientLine::AuthResponse(Some(response)) => {
                context.continue_login(login, response.as_bytes()).await
            }
            // RFC 9051 §6.2.2: a cancelled exchange is BAD.
            ClientLine::AuthResponse(None) => {
                return Err(TaggedResponse::bad("authentication cancelled").into());
            }
            ClientLine::Bad(error) => return Err(TaggedResponse::bad(error.to_string()).into()),
            ClientLine::Done => return Err(CommandError::CloseSession("internal error")),
        };
    }
    finish_login(session, tag, step).await
}

fn login_context<'c>(session: &ImapSession, context: &'c MailAccessContext) -> LoginContext<'c> {
    let LoginClient { ip, originating_ip } = session.client_info.addresses();
    let bindings = session.stream.channel_bindings();
    LoginContext { originating_ip, ..context.login_context(CredentialScope::Imap, ip, bindings) }
}

async fn response(session: &mut ImapSession) -> Result<ClientLine, CommandError> {
    loop {
        if let Some(line) = session.take_line()? {
            return Ok(line);
        }
        session.await_input(RESPONSE_TIMEOUT).await?;
    }
}

fn require_permission(session: &ImapSession, user: Option<&str>) -> Result<(), TaggedResponse> {
    if session.account.is_some() {
        return Err(TaggedResponse::bad("already logged in"));
    }
    if !password_permitted(session) {
        let client = session.client_info.addresses();
        auth::log_refused_login(CredentialScope::Imap, client, user, "needs TLS");
        // RFC 9051 §6.2.3, RFC 5530
        return Err(TaggedResponse::no("authentication requires TLS")
            .with_code(ImapResponseCode::PrivacyRequired));
    }
    Ok(())
}

async fn finish_login(session: &mut ImapSession, tag: &Tag, mut step: LoginStep) -> CommandResult {
    if let LoginStep::Forward(login) = step {
        let (context, ttl) = (Arc::clone(&session.context), session.proxy_ttl);
        let (client, services) = (&session.client_info, context.forwarding());
        let forwarded = client.forward_login(login, ProxiedProtocol::Imap, ttl, services);
        match forwarded.await {
            Ok(backend) => {
                // RFC 9051 §6.2.2: from here on, the back end's capabilities apply.
                let code = ImapResponseCode::Capability(backend.capabilities().to_owned());
                session.send_tagged(tag, &TaggedResponse::ok("logged in").with_code(code));
                return Err(CommandError::Proxied(backend));
            }
            Err(failure) => step = LoginStep::Failed(failure),
        }
    }
    if let LoginStep::Done(user) = &step {
        let account = user.account.record.id;
        // With the wrong names, a client would discard its cached mailboxes.
        if let Err(error) = Box::pin(session.load_namespaces(account)).await {
            tracing::warn!(%error, "cannot read the namespaces");
            step = LoginStep::Failed(LoginFailure::Unavailable);
        }
    }
    let directory = Arc::clone(&session.context.directory);
    match auth::confirm_login(step, &session.client_info.registration, &*directory).await {
        LoginStep::Done(user) => {
            enter(session, &user);
            let code = ImapResponseCode::Capability(capabilities(session));
            Ok(TaggedResponse::ok("logged in").with_code(code))
        }
        // Respond as Dovecot does to too many connections, so that clients do not prompt for a new
        // password.
        LoginStep::Failed(
            failure @ (LoginFailure::Unavailable
            | LoginFailure::TooManySessions
            | LoginFailure::HomeElsewhere),
        ) => {
            // Count the failure even if the client is not at fault, because it cost a request to
            // another service.
            count_failure(session).await?;
            Err(TaggedResponse::no(failure.text()).with_code(ImapResponseCode::Unavailable).into())
        }
        LoginStep::Failed(LoginFailure::Malformed) => {
            count_failure(session).await?;
            Err(TaggedResponse::bad(LoginFailure::Malformed.text()).into())
        }
        LoginStep::Failed(LoginFailure::NotOffered) => {
            Err(TaggedResponse::no(LoginFailure::NotOffered.text())
                .with_code(ImapResponseCode::Cannot)
                .into())
        }
        // The user must see this text. With a wrong-password code, the client would just prompt for
        // another password.
        LoginStep::Failed(LoginFailure::AppPasswordNeeded) => {
            count_failure(session).await?;
            Err(TaggedResponse::no(LoginFailure::AppPasswordNeeded.text())
                .with_code(ImapResponseCode::Alert)
                .into())
        }
        LoginStep::Failed(LoginFailure::Credentials) => {
            count_failure(session).await?;
            Err(TaggedResponse::no(LoginFailure::Credentials.text())
                .with_code(ImapResponseCode::AuthenticationFailed)
                .into())
        }
        LoginStep::Challenge(_) | LoginStep::Forward(_) => {
            Err(CommandError::CloseSession("internal error"))
        }
    }
}

fn enter(session: &mut ImapSession, user: &LoggedInUser) {
    let (client, logins) = (session.client_info.addresses(), &session.context.logins);
    let mut account = LoggedInAccount::new(&user.account.record);
    if client.originating_ip.is_some() {
        // A master's login has been recorded only for the master.
        FrontEndLogin::of(user).record(client, logins);
    } else if logins.is_front_end(client.ip) {
        account.front_end_login = Some(Box::new(FrontEndLogin::of(user)));
    }
    session.account = Some(account);
    session.framer.set_authenticated(true);
    session.client_info.connection_permit.mark_logged_in();
    tracing::info!(
        user = user.account.record.address.to_string(),
        originating_ip = client.originating_ip.map(tracing::field::display),
        client_name = session.profile.name(),
        "logged in"
    );
}

async fn count_failure(session: &mut ImapSession) -> Result<(), CommandError> {
    let limits = session.context.failed_login_limits();
    match session.client_info.failed_logins.record_failure(limits).await {
        FailedLoginAction::AllowRetry => Ok(()),
        FailedLoginAction::CloseConnection => {
            Err(CommandError::CloseSession("too many failed logins"))
        }
    }
}
