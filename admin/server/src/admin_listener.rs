//! HTTP listener for the admin API.

use std::{
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use axum::{
    Json, Router,
    extract::{DefaultBodyLimit, Request as HttpRequest, State, rejection::JsonRejection},
    http::{StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use bytes::Bytes;
use mailrook_admin_api::{AdminReply, AdminRequest, ErrorBody, RESTORE_BYTES_MAX, RestoreBatch};
use mailrook_config::ListenAddress;
use mailrook_migrate_mailbox::{MailError, response_error, summarize_request};
use mailrook_net::{ShutdownSignal, remove_stale_socket};
use rustix::fs::Mode;
use thiserror::Error;
use tokio::{
    net::{TcpListener, UnixListener, UnixSocket},
    task::JoinSet,
    time::timeout,
};
use tracing::{field::display, info, warn};

use super::{
    admin_service::AdminEntryPoint,
    audit::{AuditedRequest, Peer},
    request_handler::AdminError,
};

/// Maximum request body size. A Sieve script of 1 MiB takes 1.4 MB in Base64.
const BODY_BYTES_MAX: usize = 2 << 20;
/// Grace period for in-flight requests at shutdown.
const DRAIN: Duration = Duration::from_secs(5);
/// Maximum length of a Unix socket path: `sun_path` in unix(7) holds 108 bytes, including the
/// terminating NUL.
pub const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Failure to open the sockets for admin commands.
#[derive(Debug, Error)]
pub enum AdminListenerError {
    /// A socket or the token file cannot be created.
    #[error("cannot open the admin socket {place}: {error}")]
    Open {
        /// Path or address that could not be opened.
        place: String,
        /// Underlying I/O error.
        error: io::Error,
    },
    /// The socket path exceeds the kernel's length limit.
    #[error(
        "the admin socket path is {0} bytes long, but the kernel allows at most {max}; set a \
         shorter one: socket = \"…\" in [admin]",
        max = SOCKET_PATH_BYTES_MAX
    )]
    PathTooLong(usize),
}

/// Binds a socket that only this process's user can connect to, regardless of the directory's mode.
/// The kernel creates the socket file with the mode that the socket has at bind time.
fn bind_private(path: &Path) -> io::Result<UnixListener> {
    let socket = UnixSocket::new_stream()?;
    rustix::fs::fchmod(&socket, Mode::RUSR | Mode::WUSR)?;
    socket.bind(path)?;
    socket.listen(BACKLOG)
}

/// Listen backlog of the admin socket.
const BACKLOG: u32 = 64;

/// Open sockets for admin commands.
pub struct AdminListener {
    path: PathBuf,
    unix: UnixListener,
    tcp: Vec<TcpListener>,
    token: Arc<str>,
}

impl AdminListener {
    /// Opens the Unix socket, accessible only to this process's user, and any configured loopback
    /// ports.
    pub fn open(
        path: &Path,
        listen: &[ListenAddress],
    ) -> Result<AdminListener, AdminListenerError> {
        let len = path.as_os_str().len();
        if len > SOCKET_PATH_BYTES_MAX {
            return Err(AdminListenerError::PathTooLong(len));
        }
        let at_fault = |place: String| move |error| AdminListenerError::Open { place, error };
        let here = path.display().to_string();
        remove_stale_socket(path).map_err(at_fault(here.clone()))?;
        let unix = bind_private(path).map_err(at_fault(here))?;
        let mut tcp = Vec::new();
        for address in listen {
            let ListenAddress::Tcp(socket) = address else {
                continue;
            };
            let open = || {
                let listener = std::net::TcpListener::bind(socket)?;
                listener.set_nonblocking(true)?;
                TcpListener::from_std(listener)
            };
            tcp.push(open().map_err(at_fault(address.to_string()))?);
        }
        let token_path = path.with_file_name("admin.token");
        let token = if tcp.is_empty() {
            "".into()
        } else {
            make_token(&token_path)
                .map_err(at_fault(token_path.display().to_string()))?
                .into()
        };
        Ok(AdminListener {
            path: path.to_owned(),
            unix,
            tcp,
            token,
        })
    }

    /// Loopback addresses that the listener is bound to.
    pub fn tcp_addresses(&self) -> Vec<SocketAddr> {
        self.tcp
            .iter()
            .filter_map(|listener| listener.local_addr().ok())
            .collect()
    }

    /// Serves requests until shutdown.
    pub async fn serve(self, desk: Arc<AdminEntryPoint>, shutdown: ShutdownSignal) {
        let AdminListener {
            path,
            unix,
            tcp,
            token,
        } = self;
        let mut servers = JoinSet::new();
        let wait = |mut shutdown: ShutdownSignal| async move { shutdown.wait_for_request().await };
        let stop = wait(shutdown.clone());
        let app = router(Arc::clone(&desk)).into_make_service_with_connect_info::<Peer>();
        servers.spawn(async move { axum::serve(unix, app).with_graceful_shutdown(stop).await });
        for listener in tcp {
            let guard = middleware::from_fn_with_state(Arc::clone(&token), check_token);
            let app = router(Arc::clone(&desk)).layer(guard);
            let app = app.into_make_service_with_connect_info::<Peer>();
            let stop = wait(shutdown.clone());
            servers.spawn(async move {
                axum::serve(listener, app)
                    .with_graceful_shutdown(stop)
                    .await
            });
        }
        let mut shutdown = shutdown;
        shutdown.wait_for_request().await;
        // A client that keeps its connection open must not delay shutdown.
        if timeout(DRAIN, servers.join_all()).await.is_err() {
            warn!("timed out waiting for admin requests to finish");
        }
        let _ = fs::remove_file(path);
    }
}

fn router(desk: Arc<AdminEntryPoint>) -> Router {
    Router::new()
        .route("/v1/command", post(command))
        .route("/v1/status", get(status))
        .route(
            "/v1/restore",
            post(restore).layer(DefaultBodyLimit::max(RESTORE_BYTES_MAX)),
        )
        .route(
            "/v1/mail",
            post(mail).layer(DefaultBodyLimit::max(RESTORE_BYTES_MAX)),
        )
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(desk)
}

async fn command(
    State(desk): State<Arc<AdminEntryPoint>>,
    peer: Peer,
    request: Result<Json<AdminRequest>, JsonRejection>,
) -> Response {
    match request {
        Ok(Json(request)) => answer(desk, peer, request).await,
        Err(rejection) => error(StatusCode::BAD_REQUEST, rejection.body_text()),
    }
}

async fn status(State(desk): State<Arc<AdminEntryPoint>>, peer: Peer) -> Response {
    answer(desk, peer, AdminRequest::Status).await
}

/// Handles a batch of restored messages. The body is a four-byte header length, the JSON header,
/// then the messages.
async fn restore(State(desk): State<Arc<AdminEntryPoint>>, peer: Peer, body: Bytes) -> Response {
    let batch = body.split_first_chunk::<4>().and_then(|(len, rest)| {
        let (head, _) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
        let batch = serde_json::from_slice::<RestoreBatch>(head).ok()?;
        Some((batch, 4 + head.len()))
    });
    let Some((batch, messages_at)) = batch else {
        return error(StatusCode::BAD_REQUEST, "invalid message batch".to_owned());
    };
    let about = format!("{}/{}", batch.user, batch.mailbox);
    let name = "restore-messages";
    let audited = AuditedRequest {
        name,
        subject: Some(about.clone()),
        is_part_of_series: true,
    };
    let entry = desk.begin_audit(peer, Some(audited)).await;
    let outcome = desk.restore(batch, body.slice(messages_at..)).await;
    if let Some(entry) = entry {
        entry.finish(outcome.as_ref().err()).await;
    }
    reply(name, Some(about), peer, outcome)
}

/// Handles a request of an import or export.
async fn mail(State(desk): State<Arc<AdminEntryPoint>>, peer: Peer, body: Bytes) -> Response {
    let audited = summarize_request(&body).map(|(name, user)| AuditedRequest {
        name,
        subject: Some(user.to_string()),
        is_part_of_series: true,
    });
    let entry = desk.begin_audit(peer, audited).await;
    let outcome = desk.mail(&body).await;
    if let Some(entry) = entry {
        let inner = outcome.as_deref().ok().and_then(response_error);
        let inner = inner.map(|error| match error {
            MailError::Unavailable(why) => AdminError::Unavailable(why),
            other => AdminError::Refused(other.to_string()),
        });
        entry
            .finish(outcome.as_ref().err().or(inner.as_ref()))
            .await;
    }
    match outcome {
        Ok(response) => response.into_response(),
        Err(failure) => reply("mail", None, peer, Err(failure)),
    }
}

async fn answer(desk: Arc<AdminEntryPoint>, peer: Peer, request: AdminRequest) -> Response {
    let (name, about) = (request.name(), request.subject());
    let audited = request.is_audited().then(|| AuditedRequest {
        name,
        subject: request.audit_subject(),
        is_part_of_series: request.is_part_of_series(),
    });
    let entry = desk.begin_audit(peer, audited).await;
    let outcome = match request.deadline() {
        None => desk.handle(request).await,
        Some(deadline) => timeout(deadline, desk.handle(request))
            .await
            .unwrap_or_else(|_| Err(AdminError::Unavailable("the request timed out".to_owned()))),
    };
    if let Some(mut entry) = entry {
        if let Some(detail) = outcome.as_ref().ok().and_then(AdminReply::audit_detail) {
            entry.add_detail(&detail);
        }
        entry.finish(outcome.as_ref().err()).await;
    }
    reply(name, about, peer, outcome)
}

/// Logs the outcome of a request and builds the response.
fn reply(
    name: &str,
    about: Option<String>,
    actor: Peer,
    outcome: Result<AdminReply, AdminError>,
) -> Response {
    let about = about.as_deref().map(display);
    // Never log the request itself: it may contain a password.
    match &outcome {
        // Health checks arrive every second and would flood the log.
        Ok(AdminReply::Health { .. }) => {}
        Ok(_) if matches!(name, "account-sync-poll" | "backup-run" | "migration-list") => {}
        Ok(_) => info!(command = name, about, %actor, "admin command completed"),
        Err(why) => info!(command = name, about, %why, %actor, "admin command failed"),
    }
    match outcome {
        Ok(reply) => Json::<AdminReply>(reply).into_response(),
        Err(failure) => {
            let status = match failure {
                AdminError::Refused(_) => StatusCode::CONFLICT,
                AdminError::Invalid(_) => StatusCode::BAD_REQUEST,
                AdminError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
                AdminError::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
            };
            error(status, failure.to_string())
        }
    }
}

fn error(status: StatusCode, error: String) -> Response {
    (status, Json(ErrorBody { error })).into_response()
}

/// Requires the bearer token, because any local user or browser can connect to a loopback port.
async fn check_token(State(token): State<Arc<str>>, request: HttpRequest, next: Next) -> Response {
    let given = request
        .headers()
        .get(header::AUTHORIZATION)
        .and_then(|value| value.to_str().ok());
    let given = given
        .and_then(|value| value.strip_prefix("Bearer "))
        .unwrap_or_default();
    if is_equal(given.as_bytes(), token.as_bytes()) {
        next.run(request).await
    } else {
        error(
            StatusCode::UNAUTHORIZED,
            "authentication required: send the token from admin.token as \"Authorization: Bearer …\"".to_owned(),
        )
    }
}

/// Compares in constant time.
fn is_equal(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len()
        && a.iter()
            .zip(b)
            .fold(0, |differing, (a, b)| differing | (a ^ b))
            == 0
}

/// Generates a new token at each start and writes it to a file that only this process's user can
/// read.
fn make_token(path: &Path) -> io::Result<String> {
    use std::{io::Write, os::unix::fs::OpenOptionsExt};
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    let token = hex::encode(bytes);
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(token.as_bytes())?;
    Ok(token)
}
