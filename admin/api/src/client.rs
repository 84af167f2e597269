//! Client for the admin API on a server's Unix socket.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use hyper::{StatusCode, body::Bytes, header};
use mailrook_net::send_http_request;
use thiserror::Error;
use tokio::{net::UnixStream, time::timeout};

use crate::{AdminReply, AdminRequest, ErrorBody, RESTORE_BYTES_MAX, RestoreBatch};

/// Maximum response size. A page of accounts is about 250 KB; the largest is a page of aliases with
/// 500 targets each.
const REPLY_BYTES_MAX: usize = 256 << 20;
/// Extra time allowed beyond the server's own deadline; only a hung server exceeds it.
const PATIENCE: Duration = Duration::from_secs(5);
/// Timeout for transferring a batch of messages, which may be as large as 1 GiB.
const RESTORE_DEADLINE: Duration = Duration::from_secs(600);

/// Client for a running server's admin API.
pub struct AdminClient {
    socket: PathBuf,
}

/// Failure of a request.
#[derive(Debug, Error)]
pub enum AdminClientError {
    /// The server is not running, or this user cannot connect to it.
    #[error("cannot reach the server at {socket}: {why}")]
    Unreachable {
        /// Path of the admin socket.
        socket: PathBuf,
        /// Cause of the failure.
        why: String,
    },
    /// The server is temporarily unable to handle the request.
    #[error("{0}")]
    Unavailable(String),
    /// The server refused the request.
    #[error("{0}")]
    Refused(String),
}

impl AdminClient {
    /// Creates a client for the server at `socket`.
    pub fn new(socket: &Path) -> AdminClient {
        AdminClient {
            socket: socket.to_owned(),
        }
    }

    /// Sends a request and waits for the reply.
    pub async fn call(&self, request: &AdminRequest) -> Result<AdminReply, AdminClientError> {
        let Some(deadline) = request.deadline() else {
            return self.exchange(request).await;
        };
        match timeout(deadline + PATIENCE, self.exchange(request)).await {
            Ok(result) => result,
            Err(_) => Err(self.unreachable("the request timed out".to_owned())),
        }
    }

    /// Restores messages from a backup to a mailbox. `octets` contains them in the store's format.
    pub async fn restore(
        &self,
        batch: &RestoreBatch,
        octets: &[u8],
    ) -> Result<AdminReply, AdminClientError> {
        let broken = |why: String| self.unreachable(why);
        let head = serde_json::to_vec(batch).map_err(|error| broken(error.to_string()))?;
        let len = u32::try_from(head.len()).map_err(|error| broken(error.to_string()))?;
        let body = [&len.to_be_bytes(), &*head, octets].concat();
        let sent = self.post("/v1/restore", "application/octet-stream", body);
        match timeout(RESTORE_DEADLINE, sent).await {
            Ok(result) => result,
            Err(_) => Err(self.unreachable("the request timed out".to_owned())),
        }
    }

    /// Sends an encoded request of an import or export, and returns the encoded response. Their
    /// format is private to `mailrook-migrate-mailbox`.
    pub async fn mail(&self, request: Vec<u8>) -> Result<Bytes, AdminClientError> {
        let sent = self.send(
            "/v1/mail",
            "application/octet-stream",
            request,
            RESTORE_BYTES_MAX,
        );
        match timeout(RESTORE_DEADLINE, sent).await {
            Ok(result) => result,
            Err(_) => Err(self.unreachable("the request timed out".to_owned())),
        }
    }

    async fn exchange(&self, request: &AdminRequest) -> Result<AdminReply, AdminClientError> {
        let body = serde_json::to_vec(request);
        let body = body.map_err(|error| self.unreachable(error.to_string()))?;
        self.post("/v1/command", "application/json", body).await
    }

    async fn post(
        &self,
        path: &str,
        content_type: &str,
        body: Vec<u8>,
    ) -> Result<AdminReply, AdminClientError> {
        let body = self.send(path, content_type, body, REPLY_BYTES_MAX).await?;
        serde_json::from_slice(&body).map_err(|error| {
            AdminClientError::Refused(format!(
                "cannot parse the server's response ({error}); is the server running a different version?"
            ))
        })
    }

    /// Sends a request, and returns the body of a successful response.
    async fn send(
        &self,
        path: &str,
        content_type: &str,
        body: Vec<u8>,
        reply_bytes_max: usize,
    ) -> Result<Bytes, AdminClientError> {
        let stream = UnixStream::connect(&self.socket)
            .await
            .map_err(|error| self.no_connection(&error))?;
        let broken = |error: &dyn std::fmt::Display| self.unreachable(error.to_string());
        let mut http = hyper::Request::post(path)
            .header(header::HOST, "localhost")
            .header(header::CONTENT_TYPE, content_type);
        if let Some(uid) = crate::login_uid("self") {
            http = http.header(crate::LOGIN_UID_HEADER, uid);
        }
        let answer = send_http_request(stream, http, body.into()).await;
        let answer = answer.map_err(|error| broken(&error))?;
        let status = answer.status();
        let body = answer.body(reply_bytes_max).await;
        let body = body.map_err(|error| broken(&error))?;
        if status.is_success() {
            return Ok(body);
        }
        let said = serde_json::from_slice::<ErrorBody>(&body);
        let said = said.map_or_else(
            |_| format!("the server responded with {status}"),
            |body| body.error,
        );
        Err(match status {
            StatusCode::SERVICE_UNAVAILABLE => AdminClientError::Unavailable(said),
            _ => AdminClientError::Refused(said),
        })
    }

    fn no_connection(&self, error: &io::Error) -> AdminClientError {
        self.unreachable(match error.kind() {
            io::ErrorKind::NotFound => {
                "the socket does not exist; is the server running?".to_owned()
            }
            io::ErrorKind::ConnectionRefused => "the server is not running".to_owned(),
            io::ErrorKind::PermissionDenied => {
                "permission denied; run this as root or as the server's user".to_owned()
            }
            _ => error.to_string(),
        })
    }

    fn unreachable(&self, why: String) -> AdminClientError {
        AdminClientError::Unreachable {
            socket: self.socket.clone(),
            why,
        }
    }
}
