//! Responses to refused requests.

use std::time::Duration;

use axum::{
    Json,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use mailrook_auth::{AccountChangeError, BrowserLoginFailure, CredentialRefusal, LoginFailure};
use mailrook_store_api::StoreError;
use serde::Serialize;

/// `Retry-After` value for an unreachable store.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Reason why a request is refused.
#[derive(Debug)]
pub enum AuthRefusal {
    /// The request is not authenticated. `asks_browser` is true if the browser may show its own
    /// login prompt; false for the site's own page, which has a form.
    NoUser {
        /// Reason why authentication failed.
        failure: BrowserLoginFailure,
        /// True to advertise the authentication schemes.
        asks_browser: bool,
    },
    /// The request may be a cross-site request forgery.
    OtherSite,
    /// The change needs the user's password.
    PasswordRequired,
    /// The change was refused, with the reason.
    Refused(String),
    /// The change was refused, for a cause that the response names in `reason`.
    Credential(CredentialRefusal),
    /// The store cannot be reached.
    Unavailable,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RefusalBody {
    #[serde(rename = "type")]
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
}

impl From<BrowserLoginFailure> for AuthRefusal {
    fn from(failure: BrowserLoginFailure) -> AuthRefusal {
        AuthRefusal::NoUser { failure, asks_browser: false }
    }
}

impl From<StoreError> for AuthRefusal {
    fn from(error: StoreError) -> AuthRefusal {
        tracing::warn!(%error, "authentication request failed");
        AuthRefusal::Unavailable
    }
}

impl From<AccountChangeError> for AuthRefusal {
    fn from(error: AccountChangeError) -> AuthRefusal {
        match error {
            AccountChangeError::Refused(text) | AccountChangeError::Invalid(text) => {
                AuthRefusal::Refused(text)
            }
            AccountChangeError::Credential(refusal) => AuthRefusal::Credential(refusal),
            AccountChangeError::PasswordRequired => AuthRefusal::PasswordRequired,
            AccountChangeError::Store(error) => error.into(),
            AccountChangeError::Overloaded(_) => AuthRefusal::Unavailable,
        }
    }
}

impl IntoResponse for AuthRefusal {
    fn into_response(self) -> Response {
        let (status, kind, retry_after, detail) = match &self {
            AuthRefusal::NoUser { failure, .. } => match failure {
                BrowserLoginFailure::Credentials => {
                    (StatusCode::UNAUTHORIZED, "credentials", None, None)
                }
                BrowserLoginFailure::CodeRequired => {
                    (StatusCode::UNAUTHORIZED, "codeRequired", None, None)
                }
                BrowserLoginFailure::Wait(time) => {
                    (StatusCode::UNAUTHORIZED, "wait", Some(*time), None)
                }
                BrowserLoginFailure::AppPasswordNeeded => {
                    let text = LoginFailure::AppPasswordNeeded.text().to_owned();
                    let kind = "appPasswordNeeded";
                    (StatusCode::UNAUTHORIZED, kind, None, Some(text))
                }
                BrowserLoginFailure::HomeElsewhere => {
                    let text = LoginFailure::HomeElsewhere.text().to_owned();
                    (StatusCode::FORBIDDEN, "homeElsewhere", None, Some(text))
                }
                BrowserLoginFailure::Unavailable => unavailable(),
            },
            AuthRefusal::OtherSite => {
                let text = "this request needs the header X-Mailrook: 1".to_owned();
                (StatusCode::FORBIDDEN, "otherSite", None, Some(text))
            }
            AuthRefusal::PasswordRequired => {
                let text = "this change requires the current password in the field \"password\""
                    .to_owned();
                (StatusCode::FORBIDDEN, "passwordRequired", None, Some(text))
            }
            AuthRefusal::Refused(text) => {
                (StatusCode::CONFLICT, "refused", None, Some(text.clone()))
            }
            AuthRefusal::Credential(refusal) => {
                (StatusCode::CONFLICT, "refused", None, Some(refusal.to_string()))
            }
            AuthRefusal::Unavailable => unavailable(),
        };
        let retry_after = retry_after.map(|time| time.as_secs());
        let body = RefusalBody {
            kind,
            retry_after,
            detail,
            reason: match &self {
                AuthRefusal::Credential(refusal) => Some(reason(refusal)),
                _ => None,
            },
        };
        let no_store = [(header::CACHE_CONTROL, "no-store")];
        let mut response = (status, no_store, Json(body)).into_response();
        let headers = response.headers_mut();
        if let Some(seconds) = retry_after {
            headers.insert(header::RETRY_AFTER, seconds.into());
        }
        if let AuthRefusal::NoUser { asks_browser: true, .. } = self
            && status == StatusCode::UNAUTHORIZED
        {
            let schemes = "Basic realm=\"mail\", charset=\"UTF-8\", Bearer";
            headers.insert(header::WWW_AUTHENTICATE, header::HeaderValue::from_static(schemes));
        }
        response
    }
}

/// Machine-readable name of a refusal. Clients choose their own text by it, so it never changes.
fn reason(refusal: &CredentialRefusal) -> &'static str {
    match refusal {
        CredentialRefusal::ManagedByLdap => "managedByLdap",
        CredentialRefusal::WeakPassword(_) => "weakPassword",
        CredentialRefusal::WrongPassword => "wrongPassword",
        CredentialRefusal::NameTaken(..) => "nameTaken",
        CredentialRefusal::WrongSetupCode | CredentialRefusal::WrongCode => "wrongCode",
        CredentialRefusal::TooManyCodes => "tooManyCodes",
        CredentialRefusal::Limit(_) => "limitReached",
    }
}

fn unavailable() -> (StatusCode, &'static str, Option<Duration>, Option<String>) {
    let status = StatusCode::SERVICE_UNAVAILABLE;
    (status, "unavailable", Some(RETRY_AFTER), None)
}
