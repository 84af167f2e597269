//! Client for the admin API, on a server's Unix socket or at its URL.

use std::{
    io,
    path::{Path, PathBuf},
    pin::Pin,
    time::Duration,
};

use bytes::Bytes;
use mailrook_net::{HttpResponse, new_http_client, send_http_request};
use mailrook_types::UnexpectedReply;
use reqwest::{Client, Method, RequestBuilder, StatusCode, header};
use thiserror::Error;
use tokio::time::timeout;

use crate::{
    AdminCall, AdminReply, AdminRequest, ConsoleSession, ErrorBody, Pages, RESTORE_BYTES_MAX,
    RemoteServer, remote::PORT_ADVICE,
};

/// Maximum response size. A page of accounts is about 250 KB; the largest is a page of aliases with
/// 500 targets each.
const REPLY_BYTES_MAX: usize = 256 << 20;
/// Extra time allowed beyond the server's own deadline; only a hung server exceeds it.
const PATIENCE: Duration = Duration::from_secs(5);
/// Timeout for transferring a batch of messages, which may be as large as 1 GiB.
const RESTORE_DEADLINE: Duration = Duration::from_secs(600);
/// Timeout for fetching the caller's name and role, including the time to connect remotely.
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Client for a running server's admin API.
#[derive(Clone)]
pub struct AdminClient {
    endpoint: Endpoint,
    http: Client,
}

#[derive(Clone)]
enum Endpoint {
    Socket(PathBuf),
    Remote(RemoteServer),
}

/// Failure of a request.
#[derive(Debug, Error)]
pub enum AdminClientError {
    /// The server is not running, or this user cannot connect to it.
    #[error("cannot reach the server at {server}: {why}")]
    Unreachable {
        /// Path of the admin socket, or URL.
        server: String,
        /// Cause of the failure.
        why: String,
    },
    /// The server is temporarily unable to handle the request.
    #[error("{0}")]
    Unavailable(String),
    /// The server refused the request or its token.
    #[error("{0}")]
    Refused(String),
}

impl From<UnexpectedReply> for AdminClientError {
    fn from(error: UnexpectedReply) -> AdminClientError {
        AdminClientError::Refused(format!("{error}; is the server running a different version?"))
    }
}

impl AdminClient {
    /// Creates a client for the server at `socket`.
    pub fn new(socket: &Path) -> AdminClient {
        let http = new_http_client(None, |client| client.unix_socket(socket));
        AdminClient { endpoint: Endpoint::Socket(socket.to_owned()), http }
    }

    /// Creates a client for a server on another machine.
    pub fn remote(server: RemoteServer) -> AdminClient {
        AdminClient { http: server.http_client(), endpoint: Endpoint::Remote(server) }
    }

    /// True if all requests go to the server process on this machine.
    pub fn is_local(&self) -> bool {
        matches!(self.endpoint, Endpoint::Socket(_))
    }

    /// Returns the name and the role that the server assigns to this client.
    pub async fn session(&self) -> Result<ConsoleSession, AdminClientError> {
        let sent = self.send_http(self.request(Method::GET, "/v1/session"), REPLY_BYTES_MAX);
        match timeout(SESSION_TIMEOUT, sent).await {
            Ok(body) => serde_json::from_slice(&body?).map_err(|error| self.unparsable(&error)),
            Err(_) => Err(self.unreachable("the request timed out".to_owned())),
        }
    }

    /// Sends a typed call and returns its result.
    pub async fn send<T>(&self, call: AdminCall<T>) -> Result<T, AdminClientError> {
        Ok(call.decoder.decode(self.call(&call.request).await?)?)
    }

    /// Fetches the next page of a list; `None` after the last page.
    pub async fn next_page<T>(&self, pages: &mut Pages<T>) -> Result<Option<T>, AdminClientError> {
        let Some(request) = pages.request() else {
            return Ok(None);
        };
        let reply = self.call(request).await?;
        Ok(Some(pages.accept(reply)?))
    }

    /// Fetches all records of a list, starting at the page that `first` requests.
    pub async fn collect<T>(&self, first: AdminCall<Vec<T>>) -> Result<Vec<T>, AdminClientError> {
        let (mut pages, mut all) = (Pages::new(first), Vec::new());
        while let Some(page) = self.next_page(&mut pages).await? {
            all.extend(page);
        }
        Ok(all)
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

    /// Returns a message to the queue, on hold. `body` is the encoded command that queues it.
    pub async fn restore(&self, body: Vec<u8>) -> Result<AdminReply, AdminClientError> {
        let sent = self.post("/v1/restore", "application/octet-stream", body);
        match timeout(RESTORE_DEADLINE, sent).await {
            Ok(result) => result,
            Err(_) => Err(self.unreachable("the request timed out".to_owned())),
        }
    }

    /// Sends an encoded import or export request, and returns the encoded response. The encoding is
    /// private to `mailrook-migrate-mailbox`.
    pub async fn mail(&self, request: Vec<u8>) -> Result<Bytes, AdminClientError> {
        self.post_octets("/v1/mail", request).await
    }

    /// Sends an encoded recovery request, and returns the encoded reply. The encoding is private to
    /// `mailrook-recovery`.
    pub async fn recover(&self, request: Vec<u8>) -> Result<Bytes, AdminClientError> {
        self.post_octets("/v1/recover", request).await
    }

    async fn post_octets(&self, path: &str, request: Vec<u8>) -> Result<Bytes, AdminClientError> {
        let http = self
            .request(Method::POST, path)
            .header(header::CONTENT_TYPE, "application/octet-stream");
        let sent = self.send_http(http.body(request), RESTORE_BYTES_MAX);
        match timeout(RESTORE_DEADLINE, sent).await {
            Ok(result) => result,
            Err(_) => Err(self.unreachable("the request timed out".to_owned())),
        }
    }

    async fn exchange(&self, request: &AdminRequest) -> Result<AdminReply, AdminClientError> {
        let body = request.to_json();
        let body = body.map_err(|error| self.unreachable(error.to_string()))?;
        self.post("/v1/command", "application/json", body).await
    }

    async fn post(
        &self,
        path: &str,
        content_type: &str,
        body: Vec<u8>,
    ) -> Result<AdminReply, AdminClientError> {
        let http = self.request(Method::POST, path).header(header::CONTENT_TYPE, content_type);
        let reply = self.send_http(http.body(body), REPLY_BYTES_MAX).await?;
        AdminReply::from_json(&reply).map_err(|error| self.unparsable(&error))
    }

    fn unparsable(&self, error: &serde_json::Error) -> AdminClientError {
        match self.endpoint {
            Endpoint::Remote(_) if !error.is_data() => self.other_service(StatusCode::OK),
            _ => AdminClientError::Refused(format!(
                "cannot parse the server's response ({error}); is the server running a different version?"
            )),
        }
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let url = match &self.endpoint {
            Endpoint::Socket(_) => format!("http://localhost{path}"),
            Endpoint::Remote(server) => format!("{}{path}", server.url),
        };
        self.http.request(method, url)
    }

    /// Sends a request, and returns the body of a successful response. The future is boxed so that
    /// the HTTP client is compiled here, and not in each crate that awaits a request.
    fn send_http(
        &self,
        request: RequestBuilder,
        reply_bytes_max: usize,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, AdminClientError>> + Send + '_>> {
        Box::pin(async move {
            let response = match &self.endpoint {
                Endpoint::Socket(_) => send_to_socket(request).await,
                Endpoint::Remote(server) => server.send(request).await,
            };
            let response = response.map_err(|why| self.unreachable(why))?;
            let status = response.status();
            let body = response.body(reply_bytes_max).await;
            let body = body.map_err(|error| self.unreachable(error.to_string()))?;
            match status.is_success() {
                true => Ok(body),
                false => Err(self.failure(status, &body)),
            }
        })
    }

    /// Interprets an HTTP error response, which may come from a load balancer or another service.
    fn failure(&self, status: StatusCode, body: &[u8]) -> AdminClientError {
        let body = serde_json::from_slice::<ErrorBody>(body);
        let is_foreign = body.is_err() && matches!(self.endpoint, Endpoint::Remote(_));
        let text =
            body.map_or_else(|_| format!("the server responded with {status}"), |body| body.error);
        match status {
            StatusCode::TOO_MANY_REQUESTS
            | StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT => AdminClientError::Unavailable(text),
            StatusCode::PAYLOAD_TOO_LARGE => AdminClientError::Refused(text),
            _ if is_foreign => self.other_service(status),
            StatusCode::UNAUTHORIZED => {
                AdminClientError::Refused(format!("the server rejected the token: {text}"))
            }
            StatusCode::BAD_REQUEST if names_unknown_part(&text) => {
                AdminClientError::Refused(format!(
                    "{text}; the server seems to run an older version: upgrade it, or use the \
                     `mailrook` program of its version"
                ))
            }
            _ => AdminClientError::Refused(text),
        }
    }

    fn other_service(&self, status: StatusCode) -> AdminClientError {
        self.unreachable(format!(
            "the response ({status}) is not from the admin API; {PORT_ADVICE}"
        ))
    }

    fn unreachable(&self, why: String) -> AdminClientError {
        let server = match &self.endpoint {
            Endpoint::Socket(path) => path.display().to_string(),
            Endpoint::Remote(server) => server.url.to_string(),
        };
        AdminClientError::Unreachable { server, why }
    }
}

async fn send_to_socket(mut request: RequestBuilder) -> Result<HttpResponse, String> {
    if let Some(uid) = crate::login_uid("self") {
        request = request.header(crate::LOGIN_UID_HEADER, uid);
    }
    let response = send_http_request(request).await;
    response.map_err(|error| match error.find::<io::Error>().map(io::Error::kind) {
        Some(io::ErrorKind::NotFound) => {
            "the socket does not exist; is the server running?".to_owned()
        }
        Some(io::ErrorKind::ConnectionRefused) => "the server is not running".to_owned(),
        Some(io::ErrorKind::PermissionDenied) => {
            "permission denied; run this as root or as the server's user".to_owned()
        }
        _ => error.to_string(),
    })
}

/// True if serde has rejected a field or variant. Requests are typed, so only another release does.
fn names_unknown_part(refusal: &str) -> bool {
    refusal.contains("unknown field `") || refusal.contains("unknown variant `")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_field_or_variant_is_explained_by_the_server_version() {
        let client = AdminClient::new(Path::new("unused.sock"));
        let refusal = |error: &str| {
            let body = serde_json::json!({"error": error}).to_string();
            let failure = client.failure(StatusCode::BAD_REQUEST, body.as_bytes());
            failure.to_string()
        };
        let text = refusal("invalid request body: unknown field `name`, expected `address`");
        assert!(text.contains("`name`"), "{text}");
        assert!(text.contains("older version"), "{text}");
        assert!(refusal("unknown variant `lease`, expected `begin`").contains("older version"));
        assert_eq!(refusal("invalid quota"), "invalid quota");
    }
}
