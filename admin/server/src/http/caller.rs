//! Authentication of a request: by the Unix socket, a bearer token or a session cookie.

use std::sync::Arc;

use axum::{
    extract::{ConnectInfo, FromRequestParts},
    http::{HeaderMap, request::Parts},
};
use mailrook_admin_api::{ADMIN_TOKEN_PREFIX, CONSOLE_COOKIE, LOGIN_UID_HEADER, RoleGrant, Secret};
use mailrook_auth::log_refused_login_as;
use mailrook_types::AccountId;

use super::{
    browser::{SameOrigin, cookie, header_text},
    connection::{LocalToken, TcpClient},
    error::HttpError,
};
use crate::{
    AdminEntryPoint,
    authenticator::{Credential, Verdict},
    peer::Peer,
};

/// Authenticated originator of a request.
pub(super) struct Caller {
    pub(super) peer: Peer,
    /// Account of the administrator, or owner of the token.
    pub(super) account: Option<AccountId>,
    pub(super) grant: RoleGrant,
}

/// Extractor that rejects requests without valid, or recently valid, credentials.
pub(super) struct Authentication {
    caller: Caller,
    /// The caller's credential, if the store did not confirm it in time.
    unconfirmed: Option<Credential>,
}

impl FromRequestParts<Arc<AdminEntryPoint>> for Authentication {
    type Rejection = HttpError;

    async fn from_request_parts(
        parts: &mut Parts,
        entry_point: &Arc<AdminEntryPoint>,
    ) -> Result<Authentication, HttpError> {
        if let Some(peer) = unix_peer(parts) {
            return Ok(Authentication::local(peer));
        }
        let client = TcpClient::from_request_parts(parts, &()).await?;
        let authentication = match credential(&parts.headers)? {
            Credential::Token(token)
                if parts.extensions.get() == Some(&LocalToken::new(token.reveal())) =>
            {
                Authentication::local(Peer::Token(client.ip))
            }
            token @ Credential::Token(_) => {
                Authentication::verify(entry_point, token, &client).await?
            }
            cookie @ Credential::Cookie(_) => {
                SameOrigin::from_request_parts(parts, &()).await?;
                Authentication::verify(entry_point, cookie, &client).await?
            }
        };
        client.permit.mark_logged_in();
        Ok(authentication)
    }
}

impl Authentication {
    /// Returns the caller of a request that must also work while the store has no quorum.
    pub(super) fn for_monitoring(self) -> Caller {
        self.caller
    }

    /// Returns the caller once the store has confirmed its credential.
    pub(super) async fn confirmed(
        mut self,
        entry_point: &AdminEntryPoint,
    ) -> Result<Caller, HttpError> {
        if let Some(credential) = &self.unconfirmed {
            let identity = entry_point.authenticator()?.verify(credential).await?;
            self.caller.grant = identity.ok_or_else(|| invalid(credential))?.grant;
        }
        Ok(self.caller)
    }

    fn local(peer: Peer) -> Authentication {
        Authentication {
            caller: Caller { peer, account: None, grant: RoleGrant::SITE },
            unconfirmed: None,
        }
    }

    async fn verify(
        entry_point: &AdminEntryPoint,
        credential: Credential,
        client: &TcpClient,
    ) -> Result<Authentication, HttpError> {
        let verdict = match &credential {
            Credential::Token(token) if !token.reveal().starts_with(ADMIN_TOKEN_PREFIX) => {
                Verdict::Invalid
            }
            _ => entry_point.authenticator()?.verify_or_recall(&credential).await?,
        };
        let (identity, is_confirmed) = match verdict {
            Verdict::Valid(identity) => (identity, true),
            Verdict::RecentlyValid(identity) => (identity, false),
            Verdict::Invalid => {
                // An open page keeps sending its expired cookie, which must not get its user banned.
                if let Credential::Token(token) = &credential {
                    log_refused_login_as("admin", Some(client.ip), None, "token refused");
                    delay_refusal(entry_point, client, token).await;
                }
                return Err(invalid(&credential));
            }
        };
        let peer = match credential {
            Credential::Token(_) => Peer::NamedToken(identity.name, client.ip),
            Credential::Cookie(_) => Peer::Administrator(identity.name, client.ip),
        };
        Ok(Authentication {
            caller: Caller { peer, account: identity.account, grant: identity.grant },
            unconfirmed: (!is_confirmed).then_some(credential),
        })
    }
}

/// Maximum delay before a wrong token is refused. Prometheus must get the 401 within its default
/// timeout of ten seconds.
const REFUSAL_DELAY_MAX: std::time::Duration = std::time::Duration::from_secs(5);

/// Applies the login throttle to a wrong token. Tokens are too long to guess, so valid ones need no
/// delay, which would let other clients at the same address slow monitoring down.
async fn delay_refusal(entry_point: &AdminEntryPoint, client: &TcpClient, token: &Secret) {
    // Failures on loopback would delay the logins of every local program, such as a webmail.
    if client.ip.is_loopback() {
        return;
    }
    let Ok(authenticator) = entry_point.authenticator() else {
        return;
    };
    let logins = &authenticator.logins;
    let delay = logins.throttle_refused_token(client.ip, token.reveal());
    // After the timeout, the refusal is sent all the same.
    let _ = tokio::time::timeout(REFUSAL_DELAY_MAX, delay).await;
}

/// Returns the process on the Unix socket, with the login UID that it claims if the kernel reported
/// none.
fn unix_peer(parts: &Parts) -> Option<Peer> {
    let mut peer = parts.extensions.get::<ConnectInfo<Peer>>()?.0.clone();
    if let Peer::Unix { login_uid, .. } = &mut peer {
        *login_uid =
            login_uid.or_else(|| header_text(&parts.headers, LOGIN_UID_HEADER)?.parse().ok());
    }
    Some(peer)
}

fn credential(headers: &HeaderMap) -> Result<Credential, HttpError> {
    let secret = |text: &str| Secret::new(text.trim().to_owned());
    let authorization =
        header_text(headers, "authorization").and_then(|value| value.split_once(' '));
    match (authorization, cookie(headers, CONSOLE_COOKIE)) {
        (Some((scheme, token)), _) if scheme.eq_ignore_ascii_case("bearer") => {
            Ok(Credential::Token(secret(token)))
        }
        (_, Some(cookie)) => Ok(Credential::Cookie(secret(cookie))),
        _ => Err(HttpError::unauthorized(
            "authentication required: sign in, or send a token as \"Authorization: Bearer …\"",
        )),
    }
}

fn invalid(credential: &Credential) -> HttpError {
    HttpError::unauthorized(match credential {
        Credential::Token(_) => {
            "the token is unknown, expired or revoked: create one with `mailrook admin token add`"
        }
        Credential::Cookie(_) => "the session has ended: sign in again",
    })
}
