//! Routes that run admin commands, and record them in the audit log and the server log.

use std::sync::Arc;

use axum::{
    extract::{Path, Request, State, rejection::PathRejection},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use futures::future::BoxFuture;
use mailrook_admin_api::{AdminReply, AdminRequest, OperationError};
use mailrook_migrate_mailbox::{MailError, MailRequest, response_error};
use tokio::time::timeout;
use tracing::{debug, field::display, info};

use super::{
    EntryPoint, body,
    caller::{Authentication, Caller},
    error::HttpError,
};
use crate::{AdminEntryPoint, AdminError, access::check_role, audit::AuditedRequest, peer::Peer};

type Reply = Result<JsonReply, HttpError>;

/// Equivalent of `axum::Json` that does not compile the reply's serializer again.
pub(super) struct JsonReply(pub(super) AdminReply);

impl IntoResponse for JsonReply {
    fn into_response(self) -> Response {
        match self.0.to_json() {
            Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    }
}

/// Read-only requests that local tools poll every few seconds.
const POLLED: [&str; 7] = [
    "health",
    "overview",
    "metric-history",
    "account-sync-poll",
    "backup-run",
    "cold-status",
    "migration-list",
];

pub(super) async fn command(
    State(entry_point): EntryPoint,
    authentication: Authentication,
    request: Request,
) -> Reply {
    let json = body::read_json(request, body::COMMAND).await;
    let json = json.map_err(|error| match error.status {
        // Released clients of this route expect 400.
        StatusCode::PAYLOAD_TOO_LARGE => HttpError::bad_request(error.text),
        _ => error,
    })?;
    let request = AdminRequest::from_command(&json)
        .map_err(|error| HttpError::bad_request(error.to_string()))?;
    answer(&entry_point, authentication, request).await
}

pub(super) async fn operation(
    State(entry_point): EntryPoint,
    authentication: Authentication,
    id: Result<Path<String>, PathRejection>,
    request: Request,
) -> Reply {
    let Path(id) = id.map_err(|rejection| HttpError::bad_request(rejection.body_text()))?;
    let fields = body::read_json(request, body::COMMAND).await?;
    let request = AdminRequest::from_operation(&id, &fields).map_err(|error| match error {
        OperationError::Unknown(_) => HttpError::new(StatusCode::NOT_FOUND, error.to_string()),
        OperationError::InvalidBody(_) => HttpError::bad_request(error.to_string()),
    })?;
    answer(&entry_point, authentication, request).await
}

pub(super) async fn status(
    State(entry_point): EntryPoint,
    authentication: Authentication,
) -> Reply {
    answer(&entry_point, authentication, AdminRequest::Status).await
}

/// Handles a message that a merge returns to the queue.
pub(super) async fn restore(
    State(entry_point): EntryPoint,
    authentication: Authentication,
    request: Request,
) -> Reply {
    let name = "restore-messages";
    let peer = require_site_role(&entry_point, authentication, name).await?;
    let body = body::read(request, body::MESSAGES).await?;
    let audited =
        AuditedRequest { name, subject: Some("queue".to_owned()), is_part_of_series: true };
    let entry = entry_point.begin_audit(&peer, Some(audited)).await;
    let outcome = entry_point.restore(body).await;
    if let Some(entry) = entry {
        entry.finish(outcome.as_ref().err()).await;
    }
    log(name, None, &peer, outcome.as_ref().err());
    Ok(JsonReply(outcome?))
}

/// Handles a request sent by `mailrook import` or `mailrook export`.
pub(super) async fn mail(
    State(entry_point): EntryPoint,
    authentication: Authentication,
    request: Request,
) -> Result<Vec<u8>, HttpError> {
    let peer = require_site_role(&entry_point, authentication, "mail").await?;
    let request = MailRequest::decode(&body::read(request, body::MESSAGES).await?);
    let audited = request.summary().map(|(name, user)| AuditedRequest {
        name,
        subject: Some(user.to_string()),
        is_part_of_series: true,
    });
    let entry = entry_point.begin_audit(&peer, audited).await;
    let outcome = entry_point.mail(request).await;
    if let Some(entry) = entry {
        let inner = outcome.as_deref().ok().and_then(response_error);
        let inner = inner.map(|error| match error {
            MailError::Unavailable(why) => AdminError::Unavailable(why),
            other => AdminError::Refused(other.to_string()),
        });
        entry.finish(outcome.as_ref().err().or(inner.as_ref())).await;
    }
    Ok(outcome.inspect_err(|error| log("mail", None, &peer, Some(error)))?)
}

/// Handles a request of `mailrook recover`. Its replies include the cluster's CA, and no audit log can
/// be written without a quorum, so no token is enough.
pub(super) async fn recover(
    State(entry_point): EntryPoint,
    authentication: Authentication,
    request: Request,
) -> Result<Vec<u8>, HttpError> {
    let caller = authentication.for_monitoring();
    if !matches!(caller.peer, Peer::Unix { .. }) {
        let why = "`mailrook recover` must run on a node".to_owned();
        return Err(forbid(&entry_point, &caller, "recover", None, why).await);
    }
    let request = body::read(request, body::MESSAGES).await?;
    // The step must end even if the command is killed.
    let step = tokio::spawn(async move { entry_point.recover(&request).await });
    Ok(step.await.map_err(|error| AdminError::Internal(error.to_string()))?)
}

async fn require_site_role(
    entry_point: &AdminEntryPoint,
    authentication: Authentication,
    name: &'static str,
) -> Result<Peer, HttpError> {
    let caller = authentication.confirmed(entry_point).await?;
    if caller.grant.is_site() {
        return Ok(caller.peer);
    }
    let why = "restores, imports and exports need the site role".to_owned();
    Err(forbid(entry_point, &caller, name, None, why).await)
}

async fn answer(
    entry_point: &Arc<AdminEntryPoint>,
    authentication: Authentication,
    request: AdminRequest,
) -> Reply {
    let caller = match request.name() {
        "status" | "overview" => authentication.for_monitoring(),
        _ => authentication.confirmed(entry_point).await?,
    };
    if !request.is_audited() {
        return run_read(entry_point, &caller, request).await;
    }
    // Disconnecting is the only way to stop a request without a deadline.
    if request.deadline().is_none() {
        return run_audited(entry_point, &caller, request).await;
    }
    // This future is dropped if the client disconnects, which must not leave a change half done.
    let entry_point = Arc::clone(entry_point);
    let change = tokio::spawn(async move { run_audited(&entry_point, &caller, request).await });
    let failed = |_| AdminError::Internal("the request failed; see the server log".to_owned());
    change.await.map_err(failed)?
}

async fn run_audited(
    entry_point: &AdminEntryPoint,
    caller: &Caller,
    request: AdminRequest,
) -> Reply {
    let (name, about, subject) = (request.name(), request.subject(), request.audit_subject());
    // Refuse before the entry is written, so that a read-only token cannot fill the audit log.
    if let Err(denial) = check_role(&caller.grant, &request) {
        return Err(forbid(entry_point, caller, name, subject, denial.to_string()).await);
    }
    let audited = AuditedRequest { name, subject, is_part_of_series: request.is_part_of_series() };
    let entry = entry_point.begin_audit(&caller.peer, Some(audited)).await;
    let person = caller.peer.person().await;
    let outcome = run(entry_point, caller, Some(&person), request).await;
    if let Some(entry) = entry {
        let details = outcome.as_ref().map(AdminReply::audit_details);
        let finished = entry.finish_with(details.unwrap_or_default(), outcome.as_ref().err());
        finished.await;
    }
    log(name, about.as_deref(), &caller.peer, outcome.as_ref().err());
    Ok(JsonReply(outcome?))
}

async fn run_read(entry_point: &AdminEntryPoint, caller: &Caller, request: AdminRequest) -> Reply {
    let (name, about, actor) = (request.name(), request.subject(), &caller.peer);
    // A draft belongs to its caller. Other reads do without the name, whose lookup can be slow.
    let person = match request {
        AdminRequest::DraftOpen | AdminRequest::DraftTry { .. } => Some(caller.peer.person().await),
        _ => None,
    };
    let outcome = run(entry_point, caller, person.as_deref(), request).await;
    if let Err(AdminError::Forbidden(why)) = outcome {
        return Err(forbid(entry_point, caller, name, about, why).await);
    }
    // A console or a monitoring system may poll any read.
    let is_remote = matches!(actor, Peer::Administrator(..) | Peer::NamedToken(..));
    match &outcome {
        Err(error @ AdminError::Internal(_)) => log(name, about.as_deref(), actor, Some(error)),
        _ if is_remote || POLLED.contains(&name) => {
            debug!(command = name, %actor, succeeded = outcome.is_ok(), "admin query");
        }
        _ => log(name, about.as_deref(), actor, outcome.as_ref().err()),
    }
    Ok(JsonReply(outcome?))
}

async fn run(
    entry_point: &AdminEntryPoint,
    caller: &Caller,
    person: Option<&str>,
    request: AdminRequest,
) -> Result<AdminReply, AdminError> {
    let deadline = request.deadline();
    let handling: BoxFuture<'_, _> = match (&caller.peer, request) {
        (Peer::Unix { .. }, AdminRequest::Settings(request)) => {
            Box::pin(entry_point.socket_settings(request))
        }
        (_, request) => {
            Box::pin(entry_point.handle_for(person, caller.account, &caller.grant, request))
        }
    };
    match deadline {
        None => handling.await,
        Some(deadline) => timeout(deadline, handling)
            .await
            .unwrap_or_else(|_| Err(AdminError::Unavailable("the request timed out".to_owned()))),
    }
}

async fn forbid(
    entry_point: &AdminEntryPoint,
    caller: &Caller,
    name: &'static str,
    subject: Option<String>,
    why: String,
) -> HttpError {
    let error = AdminError::Forbidden(why.clone());
    log(name, subject.as_deref(), &caller.peer, Some(&error));
    entry_point.audit_refusal(&caller.peer, name, subject, &why).await;
    error.into()
}

/// Logs the outcome of a request, but never the request itself: it may contain a password.
fn log(name: &str, about: Option<&str>, actor: &Peer, error: Option<&AdminError>) {
    // The caller chose parts of both texts, and must not be able to forge a log line.
    let one_line = |text: &str| display(text.replace(char::is_control, " "));
    let about = about.map(one_line);
    match error.map(|error| one_line(&error.to_string())) {
        None => info!(command = name, about, %actor, "admin command completed"),
        Some(why) => info!(command = name, about, why, %actor, "admin command failed"),
    }
}
