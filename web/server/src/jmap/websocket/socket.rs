//! The messages on an open WebSocket (RFC 8887 §4.3).

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{SinkExt, StreamExt, stream, stream::BoxStream};
use mailrook_auth::{RequestUser, StoredLogin};
use mailrook_jmap::RequestError;
use mailrook_net::Stream;
use serde::Deserialize;
use serde_json::json;
use tokio::{
    io::AsyncWriteExt,
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Error, Message, Utf8Bytes,
        protocol::{CloseFrame, Role, WebSocketConfig, frame::coding::CloseCode},
    },
};

use crate::{
    jmap::{
        JmapServer, Problem,
        state_changes::{self, Consumer, StateChange},
    },
    request_connection::{RequestConnection, UpgradedConnection},
    usage::{RequestKind, UsagePermit},
};

/// Interval of pings, within the idle timeouts of common proxies.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// Timeout for the next message or pong, and for sending one; the same as for an HTTP request body.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(300);

/// Timeout for the closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Initial size of the read buffer. Most sockets are idle.
const READ_BUFFER_BYTES: usize = 4 << 10;

/// Maximum size of a message that enables push: ten times a list of all data types.
const PUSH_ENABLE_BYTES_MAX: usize = 4 << 10;

/// Status code and reason with which a socket is closed (RFC 6455 §7.4).
struct Closing(CloseCode, &'static str);

const REVOKED: Closing = Closing(CloseCode::Policy, "the login is no longer valid");
const LOST: Closing = Closing(CloseCode::Away, "the connection has failed");

/// JSON properties common to all WebSocket messages from a client.
#[derive(Deserialize)]
struct Envelope {
    #[serde(rename = "@type")]
    kind: Option<String>,
    id: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PushEnable {
    data_types: Option<Vec<String>>,
    push_state: Option<String>,
}

struct JmapSocket {
    server: Arc<JmapServer>,
    user: RequestUser,
    socket: WebSocketStream<Stream>,
    /// Requests in progress, each of which ends with its response.
    requests: JoinSet<Message>,
    changes: BoxStream<'static, StateChange>,
}

/// Serves a socket until the client closes it, or its login or connection must end.
pub(super) async fn serve(
    server: Arc<JmapServer>,
    user: RequestUser,
    _permit: UsagePermit,
    upgraded: UpgradedConnection,
) {
    let bytes_max = usize::try_from(server.limits.max_size_request).ok();
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        .max_message_size(bytes_max)
        .max_frame_size(bytes_max);
    let (stream, read) = (upgraded.stream, upgraded.read_ahead.to_vec());
    let socket = WebSocketStream::from_partially_read(stream, read, Role::Server, Some(config));
    let revoked = Arc::clone(&server.logins).wait_for_revocation(user.clone());
    let mut socket = JmapSocket {
        server,
        user,
        socket: socket.await,
        requests: JoinSet::new(),
        changes: stream::pending().boxed(),
    };
    let closing = tokio::select! {
        biased;
        () = revoked => REVOKED,
        closing = socket.run(upgraded.connection) => closing,
    };
    socket.requests.abort_all();
    // The client may be gone already.
    let _ = timeout(CLOSE_TIMEOUT, socket.close(closing)).await;
}

impl JmapSocket {
    /// Exchanges messages. When the connection must end, the requests in progress are still answered.
    async fn run(&mut self, connection: RequestConnection) -> Closing {
        let mut ending = pin!(connection.wait_for_end());
        let mut is_draining = false;
        let mut heard_at = Instant::now();
        let mut next_ping = heard_at + PING_INTERVAL;
        let requests_max = self.server.limits.max_concurrent_requests as usize;
        while !is_draining || !self.requests.is_empty() {
            let may_read = !is_draining && self.requests.len() < requests_max;
            let result = tokio::select! {
                () = &mut ending, if !is_draining => {
                    is_draining = true;
                    Ok(())
                }
                Some(response) = self.requests.join_next() => match response {
                    Ok(response) => self.send(response).await,
                    Err(_) => Err(Closing(CloseCode::Error, "a request has failed")),
                },
                Some(change) = self.changes.next() => {
                    let mut object = change.to_json();
                    object["pushState"] = json!(change.push_state);
                    self.send(Message::text(object.to_string())).await
                }
                message = self.socket.next(), if may_read => {
                    heard_at = Instant::now();
                    self.receive(message).await
                }
                () = sleep_until(next_ping) => {
                    next_ping = Instant::now() + PING_INTERVAL;
                    match may_read && heard_at.elapsed() > MESSAGE_TIMEOUT {
                        true => Err(Closing(CloseCode::Away, "ping timeout")),
                        false => self.send(Message::Ping(Bytes::new())).await,
                    }
                }
            };
            if let Err(closing) = result {
                return closing;
            }
        }
        Closing(
            CloseCode::Away,
            "the server is closing this connection; reconnect",
        )
    }

    async fn receive(&mut self, message: Option<Result<Message, Error>>) -> Result<(), Closing> {
        match message {
            Some(Ok(Message::Text(text))) => self.handle(text).await,
            // Flushing the pong keeps a client that does not read from filling the write buffer.
            Some(Ok(Message::Ping(_))) => {
                let flushed = timeout(MESSAGE_TIMEOUT, self.socket.flush()).await;
                flushed.ok().and_then(Result::ok).ok_or(LOST)
            }
            Some(Ok(Message::Pong(_) | Message::Frame(_))) => Ok(()),
            Some(Ok(Message::Binary(_))) => Err(Closing(
                CloseCode::Unsupported,
                "JMAP messages must be text frames",
            )),
            Some(Ok(Message::Close(_))) | None => Err(Closing(CloseCode::Normal, "")),
            Some(Err(Error::Capacity(_))) => Err(Closing(
                CloseCode::Size,
                "the message exceeds maxSizeRequest",
            )),
            Some(Err(_)) => Err(Closing(CloseCode::Protocol, "invalid frame")),
        }
    }

    async fn handle(&mut self, text: Utf8Bytes) -> Result<(), Closing> {
        let Envelope { kind, id } = match serde_json::from_str(&text) {
            Ok(envelope) => envelope,
            Err(error) => return self.refuse(None, parse_error(&error)).await,
        };
        match kind.as_deref() {
            Some("Request") => {
                let (server, user) = (Arc::clone(&self.server), self.user.clone());
                self.requests.spawn(async move {
                    let response = run_request(server, &user, text.into()).await;
                    response_message(id, response)
                });
            }
            Some("WebSocketPushEnable") if text.len() <= PUSH_ENABLE_BYTES_MAX => {
                return match serde_json::from_str(&text) {
                    Ok(enable) => self.enable_push(enable).await,
                    Err(error) => self.refuse(id, parse_error(&error)).await,
                };
            }
            Some("WebSocketPushDisable") => self.changes = stream::pending().boxed(),
            _ => {
                let detail =
                    "\"@type\" is missing or unknown, or the message is too long for its type";
                return self
                    .refuse(id, RequestError::NotRequest(detail.to_owned()))
                    .await;
            }
        }
        Ok(())
    }

    /// Starts push before the next message is read, so that its changes are reported. This message
    /// has no response, so a failure closes the socket: otherwise the client would wait forever.
    async fn enable_push(&mut self, enable: PushEnable) -> Result<(), Closing> {
        let (types, state) = (enable.data_types.as_deref(), enable.push_state.as_deref());
        let changes =
            state_changes::follow(&self.server, &self.user, types, state, Consumer::Stream);
        let unavailable = |_| Closing(CloseCode::Again, crate::jmap::UNAVAILABLE);
        self.changes = changes.await.map_err(unavailable)?;
        Ok(())
    }

    async fn refuse(&mut self, id: Option<String>, error: RequestError) -> Result<(), Closing> {
        self.send(response_message(id, Err(error.into()))).await
    }

    async fn send(&mut self, message: Message) -> Result<(), Closing> {
        let sent = timeout(MESSAGE_TIMEOUT, self.socket.send(message)).await;
        sent.ok().and_then(Result::ok).ok_or(LOST)
    }

    /// Closes the socket. Unread input would reset the connection, and discard the last responses.
    async fn close(&mut self, Closing(code, reason): Closing) {
        let reason = reason.into();
        // After the client's own close frame, this only sends the reply.
        let _ = self.socket.close(Some(CloseFrame { code, reason })).await;
        while let Some(Ok(_)) = self.socket.next().await {}
        let _ = self.socket.get_mut().shutdown().await;
    }
}

/// Executes a request like one over HTTP, which includes checking its login.
async fn run_request(
    server: Arc<JmapServer>,
    user: &RequestUser,
    body: Bytes,
) -> Result<Vec<u8>, Problem> {
    let permit = server.usage.begin(user.account, RequestKind::Api)?;
    let login = StoredLogin::of(user);
    let user = server.logins.user_of_login(user.account, &login).await;
    let user = user.map_err(|error| Problem::unavailable(&error))?;
    let user = user.ok_or_else(|| Problem::new(401, REVOKED.1))?;
    server.run_request(&user, body, None, permit).await
}

fn parse_error(error: &serde_json::Error) -> RequestError {
    let detail = format!("{:.200}", error.to_string());
    match error.is_data() {
        true => RequestError::NotRequest(detail),
        false => RequestError::NotJson(detail),
    }
}

/// Builds a `Response` from the JSON of a JMAP response, or a `RequestError` (RFC 8887 §4.3.3,
/// §4.3.4).
fn response_message(id: Option<String>, response: Result<Vec<u8>, Problem>) -> Message {
    match response {
        Ok(object) => {
            let id = id
                .map(|id| format!("\"requestId\":{},", json!(id)))
                .unwrap_or_default();
            let members = String::from_utf8_lossy(object.get(1..).unwrap_or_default());
            Message::text(format!("{{\"@type\":\"Response\",{id}{members}"))
        }
        Err(Problem { mut body, .. }) => {
            body["@type"] = json!("RequestError");
            body["requestId"] = json!(id);
            Message::text(body.to_string())
        }
    }
}
