//! Routes that start, show and end a console session.

use std::time::Duration;

use axum::{
    Json,
    extract::{Request, State},
    http::{HeaderMap, StatusCode, header},
    response::{AppendHeaders, IntoResponse, Response},
};
use mailrook_admin_api::{
    CONSOLE_COOKIE, ConsoleSession, RoleGrant, Secret, SignInOptions, SignInRequest,
};
use mailrook_auth::{
    BrowserLogin, BrowserLoginFailure, CONSOLE_SESSION_LIFETIME, ConsoleLogin, ConsoleLoginFailure,
    log_refused_login_as,
};
use mailrook_types::Address;

use super::{
    EntryPoint, body,
    browser::{SameOrigin, cookie, session_cookie, user_agent},
    caller::Authentication,
    commands::JsonReply,
    connection::TcpClient,
    error::HttpError,
    single_sign_on::signed_out_cookie,
};
use crate::{
    AdminAuthenticator, AdminEntryPoint,
    access::permitted_operations,
    administrators::{grant_of, missing_second_factor},
    audit::AuditedRequest,
    authenticator::{Credential, cannot_verify},
    peer::Peer,
    request_handler::DONE,
};

/// Command name of a sign-in in the audit log.
const SIGN_IN: &str = "sign-in";

pub(super) async fn options(
    State(entry_point): EntryPoint,
) -> Result<Json<SignInOptions>, HttpError> {
    let single_sign_on = entry_point.authenticator()?.sign_on.is_some();
    Ok(Json(SignInOptions { single_sign_on }))
}

pub(super) async fn show(
    State(entry_point): EntryPoint,
    authentication: Authentication,
) -> Result<Json<ConsoleSession>, HttpError> {
    let caller = authentication.for_monitoring();
    let name = caller.peer.name().await;
    Ok(Json(describe(entry_point.authenticator()?, name, caller.grant)))
}

pub(super) async fn sign_in(
    State(entry_point): EntryPoint,
    SameOrigin(client): SameOrigin,
    headers: HeaderMap,
    request: Request,
) -> Result<Response, HttpError> {
    let request: SignInRequest = body::parse_json(request, body::SIGN_IN).await?;
    let authenticator = entry_point.authenticator()?;
    let form = BrowserLogin {
        username: &request.address,
        password: request.password.reveal(),
        code: request.code.as_ref().map(Secret::reveal),
        device: user_agent(&headers),
        address: Some(client.ip),
    };
    match Box::pin(authenticator.logins.verify_console_login(form)).await {
        Ok(login) => {
            let (cookie, session) =
                begin(&entry_point, login, "password and code", &client, &headers).await?;
            Ok(([(header::SET_COOKIE, cookie)], Json(session)).into_response())
        }
        Err(failure) => {
            let has_code = form.code.is_some_and(|code| !code.is_empty());
            let error = explain(authenticator, failure, has_code).await;
            let is_prompt = error.needs_code && !has_code;
            if error.status == StatusCode::UNAUTHORIZED && !is_prompt {
                // Any other text may be a password that was typed into the wrong field.
                let address = Address::parse(form.username).ok();
                audit_failure(&entry_point, &client, address, &error.text).await;
            }
            Err(error)
        }
    }
}

/// Ends the session. After a failure the browser keeps its cookie, which a retry needs.
pub(super) async fn sign_out(
    State(entry_point): EntryPoint,
    SameOrigin(client): SameOrigin,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    if let Some(cookie) = cookie(&headers, CONSOLE_COOKIE) {
        end(&entry_point, cookie, &client).await?;
    }
    let removal = [(header::SET_COOKIE, session_cookie("", Duration::ZERO))];
    let signed_out = signed_out_cookie(&entry_point).map(|cookie| (header::SET_COOKIE, cookie));
    Ok((removal, AppendHeaders(signed_out), JsonReply(DONE)).into_response())
}

/// Starts a session if the user is an administrator, and returns it with its `Set-Cookie` value.
pub(super) async fn begin(
    entry_point: &AdminEntryPoint,
    login: ConsoleLogin,
    method: &str,
    client: &TcpClient,
    headers: &HeaderMap,
) -> Result<(String, ConsoleSession), HttpError> {
    let (authenticator, name) = (entry_point.authenticator()?, login.address.to_string());
    let role = authenticator.role(login.account).await;
    let Some((assignment, grant)) = role.map_err(|_| cannot_verify())? else {
        log_refused_login_as("admin", Some(client.ip), Some(&name), "not an administrator");
        let error = not_an_administrator();
        audit_failure(entry_point, client, Some(login.address), &error.text).await;
        return Err(error);
    };
    let logins = &authenticator.logins;
    let cookie =
        logins.begin_console_session(login, assignment, user_agent(headers), Some(client.ip));
    let cookie = cookie.await.map_err(|_| cannot_verify())?;
    client.permit.mark_logged_in();
    let peer = Peer::Administrator(name.clone(), client.ip);
    tracing::info!(actor = %peer, method, "administrator signed in");
    audit_success(entry_point, &peer, SIGN_IN, Some(format!("{grant}, by {method}"))).await;
    Ok((session_cookie(&cookie, CONSOLE_SESSION_LIFETIME), describe(authenticator, name, grant)))
}

/// Records a failed sign-in. A site without administrators records none: it may still have nodes
/// that cannot read such an entry.
pub(super) async fn audit_failure(
    entry_point: &AdminEntryPoint,
    client: &TcpClient,
    address: Option<Address>,
    why: &str,
) {
    if let Ok(authenticator) = entry_point.authenticator()
        && authenticator.has_administrators().await
    {
        let (peer, subject) =
            (Peer::Anonymous(client.ip), address.as_ref().map(Address::to_string));
        entry_point.audit_refusal(&peer, SIGN_IN, subject, why).await;
    }
}

async fn end(
    entry_point: &AdminEntryPoint,
    cookie: &str,
    client: &TcpClient,
) -> Result<(), HttpError> {
    let authenticator = entry_point.authenticator()?;
    let ended = authenticator.logins.end_console_session(cookie).await;
    authenticator.forget(&Credential::Cookie(Secret::new(cookie.to_owned())));
    if let Some(user) = ended.map_err(|_| cannot_verify())? {
        let peer = Peer::Administrator(user.address.to_string(), client.ip);
        audit_success(entry_point, &peer, "sign-out", None).await;
    }
    Ok(())
}

async fn audit_success(
    entry_point: &AdminEntryPoint,
    peer: &Peer,
    name: &'static str,
    subject: Option<String>,
) {
    let request = AuditedRequest { name, subject, is_part_of_series: false };
    if let Some(entry) = entry_point.begin_audit(peer, Some(request)).await {
        entry.finish(None).await;
    }
}

async fn explain(
    authenticator: &AdminAuthenticator,
    failure: ConsoleLoginFailure,
    has_code: bool,
) -> HttpError {
    let needs_code = |text: &str| HttpError { needs_code: true, ..HttpError::unauthorized(text) };
    match failure {
        ConsoleLoginFailure::NoSecondFactor(address) => {
            match grant_of(&*authenticator.directory, &address).await {
                Ok(Some(_)) => HttpError::unauthorized(missing_second_factor(&address)),
                Ok(None) => not_an_administrator(),
                Err(_) => cannot_verify().into(),
            }
        }
        ConsoleLoginFailure::Login(failure) => match failure {
            BrowserLoginFailure::CodeRequired if has_code => {
                needs_code("the code is incorrect or has already been used")
            }
            BrowserLoginFailure::CodeRequired => {
                needs_code("enter the code from your authenticator app, or a recovery code")
            }
            BrowserLoginFailure::Wait(_) => {
                needs_code("too many incorrect codes: use a recovery code, or try again in an hour")
            }
            BrowserLoginFailure::Credentials
            | BrowserLoginFailure::AppPasswordNeeded
            | BrowserLoginFailure::HomeElsewhere => {
                HttpError::unauthorized("incorrect address or password")
            }
            BrowserLoginFailure::Unavailable => cannot_verify().into(),
        },
    }
}

fn not_an_administrator() -> HttpError {
    HttpError::unauthorized(
        "this account is not an administrator: `mailrook admin set` gives it a role",
    )
}

fn describe(authenticator: &AdminAuthenticator, name: String, grant: RoleGrant) -> ConsoleSession {
    ConsoleSession {
        name,
        operations: permitted_operations(&grant),
        grant,
        node: authenticator.node.clone(),
    }
}
