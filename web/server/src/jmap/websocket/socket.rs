//! The messages on an open WebSocket (RFC 8887 §4.3).

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream, stream::BoxStream};
use mailrook_auth::{RequestUser, StoredLogin};
use mailrook_jmap::RequestError;
use serde::Deserialize;
use serde_json::json;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

use super::frames::{self, Closing, FrameWriter, Incoming, IncomingStream, LOST, MESSAGE_TIMEOUT};
use crate::{
    jmap::{
        JmapServer, Problem,
        body_memory::BodyBuffer,
        state_changes::{self, Consumer, StateChange},
    },
    request_connection::{RequestConnection, UpgradedConnection},
    usage::{RequestKind, UsagePermit},
};

/// Interval of pings, within the idle timeouts of common proxies.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// Timeout for the closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum size of a message that enables push: ten times a list of all data types.
const PUSH_ENABLE_BYTES_MAX: usize = 4 << 10;

const REVOKED: Closing = Closing(CloseCode::Policy, "the login is no longer valid");
const DRAINED: Closing =
    Closing(CloseCode::Away, "the server is closing this connection; reconnect");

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
    incoming: IncomingStream,
    writer: FrameWriter,
    /// Requests in progress, each of which ends with its response.
    requests: JoinSet<Bytes>,
    changes: BoxStream<'static, StateChange>,
}

/// Serves a socket until the client closes it, or its login or connection must end.
pub(super) async fn serve(
    server: Arc<JmapServer>,
    user: RequestUser,
    _permit: UsagePermit,
    upgraded: UpgradedConnection,
) {
    let (read_ahead, memory) = (upgraded.read_ahead.to_vec(), server.memory.clone());
    let (incoming, writer) = frames::split(upgraded.stream, read_ahead, memory, user.account);
    let revoked = Arc::clone(&server.logins).wait_for_revocation(user.clone());
    let mut socket = JmapSocket {
        server,
        user,
        incoming,
        writer,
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
    let _ = timeout(CLOSE_TIMEOUT, socket.writer.shutdown()).await;
}

impl JmapSocket {
    /// Exchanges messages. When the connection must end, the requests in progress are still answered.
    async fn run(&mut self, connection: RequestConnection) -> Closing {
        let mut ending = pin!(connection.wait_for_end());
        let mut draining: Option<Closing> = None;
        let mut heard_at = Instant::now();
        let mut next_ping = heard_at + PING_INTERVAL;
        let requests_max = self.server.limits.max_concurrent_requests as usize;
        loop {
            if let Some(closing) = draining
                && self.requests.is_empty()
            {
                return closing;
            }
            let is_draining = draining.is_some();
            let may_read = !is_draining && self.requests.len() < requests_max;
            let result = tokio::select! {
                () = &mut ending, if !is_draining => {
                    draining = Some(DRAINED);
                    Ok(())
                }
                Some(response) = self.requests.join_next() => match response {
                    Ok(response) => self.send(response).await,
                    Err(_) => Err(Closing(CloseCode::Error, "a request has failed")),
                },
                Some(change) = self.changes.next() => {
                    let mut object = change.to_json();
                    object["pushState"] = json!(change.push_state);
                    self.send(object.to_string().into()).await
                }
                message = self.incoming.next(), if may_read => {
                    heard_at = Instant::now();
                    match message.unwrap_or(Err(LOST)) {
                        Ok(message) => self.receive(message).await,
                        Err(closing) if closing.0 == CloseCode::Again => {
                            draining = Some(closing);
                            Ok(())
                        }
                        Err(closing) => Err(closing),
                    }
                }
                () = sleep_until(next_ping) => {
                    next_ping = Instant::now() + PING_INTERVAL;
                    match may_read && heard_at.elapsed() > MESSAGE_TIMEOUT {
                        true => Err(Closing(CloseCode::Away, "ping timeout")),
                        false => self.writer.send(OpCode::Control(Control::Ping), &[]).await,
                    }
                }
            };
            if let Err(closing) = result {
                return closing;
            }
        }
    }

    async fn receive(&mut self, message: Incoming) -> Result<(), Closing> {
        match message {
            Incoming::Text(text) => self.handle(text).await,
            Incoming::Ping(data) => self.writer.send(OpCode::Control(Control::Pong), &data).await,
            Incoming::Pong => Ok(()),
            Incoming::Close(code) => Err(Closing(code, "")),
        }
    }

    async fn handle(&mut self, text: BodyBuffer) -> Result<(), Closing> {
        let Envelope { kind, id } = match serde_json::from_slice(text.as_ref()) {
            Ok(envelope) => envelope,
            Err(error) => return self.refuse(None, parse_error(&error)).await,
        };
        match kind.as_deref() {
            Some("Request") => {
                let (server, user) = (Arc::clone(&self.server), self.user.clone());
                self.requests.spawn(async move {
                    let response = run_request(Arc::clone(&server), &user, text).await;
                    let message = response_message(id, response);
                    server.memory.response(user.account, message.into_bytes())
                });
            }
            Some("WebSocketPushEnable") if text.as_ref().len() <= PUSH_ENABLE_BYTES_MAX => {
                return match serde_json::from_slice(text.as_ref()) {
                    Ok(enable) => self.enable_push(enable).await,
                    Err(error) => self.refuse(id, parse_error(&error)).await,
                };
            }
            Some("WebSocketPushDisable") => self.changes = stream::pending().boxed(),
            _ => {
                let detail =
                    "\"@type\" is missing or unknown, or the message is too long for its type";
                return self.refuse(id, RequestError::NotRequest(detail.to_owned())).await;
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
        self.send(response_message(id, Err(error.into())).into()).await
    }

    async fn send(&mut self, text: Bytes) -> Result<(), Closing> {
        self.writer.send(OpCode::Data(Data::Text), &text).await
    }

    /// Closes the socket. Unread input would reset the connection, and discard the last responses.
    async fn close(&mut self, closing: Closing) {
        if self.writer.send_close(closing).await.is_ok() {
            while self.incoming.next().await.is_some() {}
        }
    }
}

/// Executes a request like one over HTTP, which includes checking its login.
async fn run_request(
    server: Arc<JmapServer>,
    user: &RequestUser,
    body: BodyBuffer,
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
fn response_message(id: Option<String>, response: Result<Vec<u8>, Problem>) -> String {
    match response {
        Ok(object) => {
            let id = id.map(|id| format!("\"requestId\":{},", json!(id))).unwrap_or_default();
            let members = String::from_utf8_lossy(object.get(1..).unwrap_or_default());
            format!("{{\"@type\":\"Response\",{id}{members}")
        }
        Err(Problem { mut body, .. }) => {
            body["@type"] = json!("RequestError");
            body["requestId"] = json!(id);
            body.to_string()
        }
    }
}
