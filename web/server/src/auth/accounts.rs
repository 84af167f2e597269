//! A user's own sessions, app passwords and second factor.

use axum::{
    Json,
    extract::{Path, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use mailrook_auth::{
    AppPasswordInfo, AppPasswordUse, BrowserSession, BrowserSessionId, PasswordProof,
};
use mailrook_store_api::meta::CredentialScope;
use serde::{Deserialize, Serialize};

use super::{ClientAddress, Logins, log_change, refusal::AuthRefusal, user::SessionUser};

/// Protocol that an app password grants access to. Requesting IMAP or POP3 grants both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Scope {
    Imap,
    Pop3,
    Smtp,
    Jmap,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SessionItem {
    id: String,
    device: String,
    address: Option<String>,
    created: String,
    last_used: String,
    /// True for the session of this request.
    current: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AppPasswordItem {
    name: String,
    scopes: Vec<Scope>,
    created: String,
    last_use: Option<UseItem>,
}

#[derive(Serialize)]
struct UseItem {
    at: String,
    protocol: Option<Scope>,
    network: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct NewAppPassword {
    name: String,
    #[serde(default)]
    scopes: Vec<Scope>,
    password: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct NewSecondFactor {
    key: String,
    code: String,
    password: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct SecondFactorCode {
    code: String,
}

impl Scope {
    /// Returns `None` for the login form, which never accepts app passwords.
    fn new(scope: CredentialScope) -> Option<Scope> {
        Some(match scope {
            CredentialScope::Imap => Scope::Imap,
            CredentialScope::Pop3 => Scope::Pop3,
            CredentialScope::Smtp => Scope::Smtp,
            CredentialScope::Jmap => Scope::Jmap,
            CredentialScope::Browser => return None,
        })
    }

    fn credential_scope(self) -> CredentialScope {
        match self {
            Scope::Imap => CredentialScope::Imap,
            Scope::Pop3 => CredentialScope::Pop3,
            Scope::Smtp => CredentialScope::Smtp,
            Scope::Jmap => CredentialScope::Jmap,
        }
    }
}

impl UseItem {
    fn new(last_use: AppPasswordUse) -> UseItem {
        UseItem {
            at: last_use.at.rfc3339(),
            protocol: Scope::new(last_use.protocol),
            network: last_use.network.map(|network| network.to_string()),
        }
    }
}

/// JSON response that must not be cached.
pub(super) fn private(value: impl Serialize) -> Response {
    ([(header::CACHE_CONTROL, "no-store")], Json(value)).into_response()
}

pub(super) async fn login_facts(
    State(logins): Logins,
    SessionUser(user): SessionUser,
) -> Result<Response, AuthRefusal> {
    let facts = logins.login_facts(&user).await?;
    Ok(private(serde_json::json!({
        "hasPassword": facts.has_password,
        "isSynced": facts.is_synced,
        "isSingleSignOn": user.is_single_sign_on(),
        "isRecent": facts.is_recent,
    })))
}

pub(super) async fn sessions(
    State(logins): Logins,
    SessionUser(user): SessionUser,
) -> Result<Response, AuthRefusal> {
    let item = |session: BrowserSession| SessionItem {
        id: session.id.to_string(),
        current: Some(session.id) == user.session,
        device: session.device,
        address: session.address.map(|address| address.to_string()),
        created: session.created.rfc3339(),
        last_used: session.last_used.rfc3339(),
    };
    let sessions = logins.sessions(&user).await?;
    Ok(private(sessions.into_iter().map(item).collect::<Vec<_>>()))
}

pub(super) async fn end_session(
    State(logins): Logins,
    SessionUser(user): SessionUser,
    ClientAddress(address): ClientAddress,
    Path(id): Path<String>,
) -> Result<StatusCode, AuthRefusal> {
    if id == "all" {
        logins.end_other_sessions(&user).await?;
        log_change(&user, address, "other browser sessions ended by their user", None);
    } else if let Some(id) = BrowserSessionId::parse(&id) {
        logins.end_session(&user, id).await?;
        log_change(&user, address, "browser session ended by its user", None);
    }
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn app_passwords(
    State(logins): Logins,
    SessionUser(user): SessionUser,
) -> Result<Response, AuthRefusal> {
    let item = |password: AppPasswordInfo| AppPasswordItem {
        name: password.name,
        scopes: password.scopes.into_iter().filter_map(Scope::new).collect(),
        created: password.created.rfc3339(),
        last_use: password.last_use.map(UseItem::new),
    };
    let passwords = logins.app_passwords(&user).await?;
    Ok(private(passwords.into_iter().map(item).collect::<Vec<_>>()))
}

pub(super) async fn add_app_password(
    State(logins): Logins,
    SessionUser(user): SessionUser,
    ClientAddress(address): ClientAddress,
    Json(new): Json<NewAppPassword>,
) -> Result<Response, AuthRefusal> {
    let scopes = new.scopes.into_iter().map(Scope::credential_scope);
    let scopes: Vec<_> = scopes.collect();
    let proof = PasswordProof { password: new.password.as_deref(), address };
    let password = logins.add_app_password(&user, &new.name, &scopes, proof).await?;
    log_change(&user, address, "app password added by its user", Some(&new.name));
    #[derive(Serialize)]
    struct Added {
        password: String,
    }
    Ok(private(Added { password }))
}

pub(super) async fn remove_app_password(
    State(logins): Logins,
    SessionUser(user): SessionUser,
    ClientAddress(address): ClientAddress,
    Path(name): Path<String>,
) -> Result<StatusCode, AuthRefusal> {
    logins.remove_app_password(&user, &name).await?;
    log_change(&user, address, "app password removed by its user", Some(&name));
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn second_factor(
    State(logins): Logins,
    SessionUser(user): SessionUser,
) -> Result<Response, AuthRefusal> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Status {
        enabled: bool,
        recovery_codes_left: usize,
    }
    let left = logins.recovery_codes_left(&user).await?;
    Ok(private(Status { enabled: left.is_some(), recovery_codes_left: left.unwrap_or(0) }))
}

pub(super) async fn new_totp_key(
    State(logins): Logins,
    SessionUser(user): SessionUser,
) -> Result<Response, AuthRefusal> {
    #[derive(Serialize)]
    struct Offered {
        key: String,
        uri: String,
    }
    let key = logins.new_totp_key(&user)?;
    Ok(private(Offered { key: key.text, uri: key.uri }))
}

pub(super) async fn turn_on_second_factor(
    State(logins): Logins,
    SessionUser(user): SessionUser,
    ClientAddress(address): ClientAddress,
    Json(new): Json<NewSecondFactor>,
) -> Result<Response, AuthRefusal> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct TurnedOn {
        recovery_codes: Vec<String>,
    }
    let proof = PasswordProof { password: new.password.as_deref(), address };
    let turned_on = logins.turn_on_second_factor(&user, &new.key, &new.code, proof);
    let recovery_codes = turned_on.await?;
    log_change(&user, address, "second factor turned on by its user", None);
    Ok(private(TurnedOn { recovery_codes }))
}

pub(super) async fn turn_off_second_factor(
    State(logins): Logins,
    SessionUser(user): SessionUser,
    ClientAddress(address): ClientAddress,
    Json(given): Json<SecondFactorCode>,
) -> Result<StatusCode, AuthRefusal> {
    logins.turn_off_second_factor(&user, &given.code).await?;
    log_change(&user, address, "second factor turned off by its user", None);
    Ok(StatusCode::NO_CONTENT)
}
