//! JMAP over WebSocket (RFC 8887): discovery, and the opening handshake.
//!
//! A client authenticates the handshake with an `Authorization` header, a [`ticket`], or the
//! session cookie. Browsers apply no CORS to WebSockets, and add cookies and remembered passwords
//! by themselves, so those credentials are accepted only if the request is not cross-origin (RFC
//! 6455 §10.2).

mod frames;
mod socket;
pub(super) mod ticket;

use axum::{
    body::Body,
    extract::{FromRequestParts, Query, Request, State},
    http::{HeaderMap, HeaderValue, header, request::Parts},
    response::Response,
};
use futures::FutureExt;
use mailrook_auth::{BrowserLoginFailure, RequestUser};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;

use super::{JmapState, Problem};
use crate::{
    AuthRefusal, SignedInUser, auth::session_cookie, request_connection::RequestConnection,
    usage::RequestKind,
};

/// Capability of RFC 8887 §3.
pub(super) const WEBSOCKET_CAPABILITY: &str = "urn:ietf:params:jmap:websocket";

/// Capability without which Twake Mail opens no WebSocket.
pub(super) const TICKET_CAPABILITY: &str = "com:linagora:params:jmap:ws:ticket";

/// Name of the subprotocol (RFC 8887 §4.2).
const SUBPROTOCOL: &str = "jmap";

/// Adds the capabilities to a session object. Twake Mail looks for them in the account.
pub(super) fn advertise(session: &mut Value, account: &str, host: &str) {
    let socket = json!({"url": format!("wss://{host}/jmap/ws"), "supportsPush": true});
    let ticket = json!({"generationEndpoint": format!("https://{host}/jmap/ws/ticket")});
    for (uri, properties) in [(WEBSOCKET_CAPABILITY, socket), (TICKET_CAPABILITY, ticket)] {
        session["accounts"][account]["accountCapabilities"][uri] = properties.clone();
        session["capabilities"][uri] = properties;
    }
}

/// Answers the handshake, after which the connection serves the socket.
pub(super) async fn open(
    State(JmapState(server)): State<JmapState>,
    SocketUser(user): SocketUser,
    request: Request,
) -> Result<Response, Problem> {
    let mut response = create_response_with_body(&request, Body::empty)
        .map_err(|error| Problem::new(400, &format!("invalid WebSocket handshake: {error}")))?;
    let offers = request.headers().get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    let mut offers = offers.flat_map(|names| names.to_str().unwrap_or_default().split(','));
    if !offers.any(|name| name.trim() == SUBPROTOCOL) {
        return Err(Problem::new(400, "the WebSocket subprotocol must be \"jmap\""));
    }
    let name = HeaderValue::from_static(SUBPROTOCOL);
    response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, name);
    let permit = server.usage.begin(user.account, RequestKind::Events)?;
    let connection = request.extensions().get::<RequestConnection>();
    let connection = connection.cloned().unwrap_or_default();
    connection.set_user(&user);
    connection
        .upgrade(Box::new(move |upgraded| socket::serve(server, user, permit, upgraded).boxed()));
    Ok(response)
}

/// The authenticated user of a handshake.
pub(super) struct SocketUser(RequestUser);

#[derive(Deserialize)]
struct SocketQuery {
    ticket: String,
}

impl FromRequestParts<JmapState> for SocketUser {
    type Rejection = AuthRefusal;

    async fn from_request_parts(
        parts: &mut Parts,
        state: &JmapState,
    ) -> Result<SocketUser, AuthRefusal> {
        let server = &state.0;
        let query = Query::<SocketQuery>::try_from_uri(&parts.uri);
        if let Ok(Query(SocketQuery { ticket })) = query {
            let user = ticket::redeem(server, &ticket).await?;
            return Ok(SocketUser(user.ok_or(BrowserLoginFailure::Credentials)?));
        }
        let headers = &parts.headers;
        let authorization = headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
        let scheme = authorization.and_then(|value| value.get(..7));
        let is_bearer = scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer "));
        match (is_own_origin(headers), session_cookie(headers)) {
            (Some(false), _) if !is_bearer => return Err(AuthRefusal::OtherSite),
            (Some(true), Some(cookie)) if authorization.is_none() => {
                return Ok(SocketUser(server.logins.user_of_cookie(cookie).await?));
            }
            _ => {}
        }
        let SignedInUser(user) = SignedInUser::from_request_parts(parts, state).await?;
        Ok(SocketUser(user))
    }
}

/// True for a same-origin request; `None` if the request does not come from a web page.
fn is_own_origin(headers: &HeaderMap) -> Option<bool> {
    let origin = headers.get(header::ORIGIN)?.as_bytes();
    let host = headers.get(header::HOST).map(HeaderValue::as_bytes);
    let hosts = origin.strip_prefix(b"https://").zip(host);
    Some(hosts.is_some_and(|(origin, host)| origin.eq_ignore_ascii_case(host)))
}
