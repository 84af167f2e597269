//! Entry point for admin requests. During startup it only reports progress, and removes members that
//! keep the feature level from rising; afterwards it passes all requests to the handler.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_admin_api::{
    AdminReply, AdminRequest, RestoreReply, RoleGrant, ServerHealth, ServerStatus, SettingsRequest,
};
use mailrook_migrate_mailbox::{MailRequest, Pipelines};
use mailrook_store_api::AccountDirectory;
use mailrook_trace::AuditLog;

use super::{
    audit::{AuditedRequest, Auditor, OpenEntry},
    authenticator::AdminAuthenticator,
    cluster::{list_nodes, remove_node},
    peer::Peer,
    request_handler::{AdminError, AdminResult, ClusterHost, DONE, RequestHandler},
};

/// Admin interface of a server whose store is not open yet.
pub trait StartupHost: Send + Sync + 'static {
    /// Returns a not-ready status with the reason.
    fn status(&self) -> ServerStatus;
    /// Returns the health of the starting server, which can still give clients a temporary error.
    fn health(&self) -> ServerHealth;
    /// Returns the cluster and its directory while the server waits for the feature level to rise.
    fn cluster(&self) -> Option<(Arc<dyn ClusterHost>, Arc<dyn AccountDirectory>)> {
        None
    }
    /// Requests a shutdown.
    fn stop(&self);
    /// Answers an encoded request of `mailrook recover`, also once the store is open.
    fn recover<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Vec<u8>>;
}

/// Handles admin requests from the moment the process starts.
pub struct AdminEntryPoint {
    starting: Arc<dyn StartupHost>,
    admin: OnceLock<RequestHandler>,
    auditor: OnceLock<Auditor>,
    authenticator: OnceLock<AdminAuthenticator>,
    imports: Pipelines,
}

impl AdminEntryPoint {
    /// Creates the entry point for a starting server.
    pub fn new(starting: Arc<dyn StartupHost>) -> Arc<AdminEntryPoint> {
        Arc::new(AdminEntryPoint {
            starting,
            admin: OnceLock::new(),
            auditor: OnceLock::new(),
            authenticator: OnceLock::new(),
            imports: Pipelines::default(),
        })
    }

    /// Installs the handler, which enables all requests.
    pub fn open(&self, admin: RequestHandler) {
        // Called only once, so this cannot fail.
        let _ = self.admin.set(admin);
    }

    /// Records the listener's requests in the given audit log from now on.
    pub fn audit_to(&self, log: AuditLog) {
        // Called only once, so this cannot fail.
        let _ = self.auditor.set(Auditor::new(log));
    }

    /// Accepts API tokens and console sessions from now on.
    pub fn authenticate_with(&self, authenticator: AdminAuthenticator) {
        // Called only once, so this cannot fail.
        let _ = self.authenticator.set(authenticator);
    }

    pub(super) fn authenticator(&self) -> Result<&AdminAuthenticator, AdminError> {
        let text = "the server is starting: try again, or run `mailrook status` on the node";
        self.authenticator.get().ok_or_else(|| AdminError::Unavailable(text.to_owned()))
    }

    /// Records a failed sign-in or a forbidden request.
    pub(super) async fn audit_refusal(
        &self,
        peer: &Peer,
        name: &str,
        subject: Option<String>,
        why: &str,
    ) {
        if let Some(auditor) = self.auditor.get() {
            auditor.refuse(peer, name, subject, why).await;
        }
    }

    /// Records the start of a request in the audit log, unless it needs no entry of its own.
    pub(super) async fn begin_audit(
        &self,
        peer: &Peer,
        request: Option<AuditedRequest>,
    ) -> Option<OpenEntry<'_>> {
        self.auditor.get()?.begin(peer, request?).await
    }

    /// Returns a message of another history to the queue.
    pub async fn restore(&self, octets: Bytes) -> AdminResult {
        let admin = self.admin.get().ok_or_else(|| self.not_ready())?;
        let state = Box::pin(admin.restore_queued(octets)).await?;
        Ok(AdminReply::Restored { restored: RestoreReply::Policy(state) })
    }

    /// Handles a request of an import, an export, a restore or a merge.
    pub async fn mail(&self, request: MailRequest) -> Result<Vec<u8>, AdminError> {
        let admin = self.admin.get().ok_or_else(|| self.not_ready())?;
        if request.adds_kept_mail() {
            mailrook_quota_sweep::note_kept_mail(&*admin.directory).await?;
        }
        Ok(request.serve(admin.stores(), &self.imports).await)
    }

    /// Handles a request of `mailrook recover` that came over the Unix socket.
    pub(super) async fn recover(&self, request: &[u8]) -> Vec<u8> {
        self.starting.recover(request).await
    }

    /// Handles a request about the site settings that came over the Unix socket.
    pub(super) async fn socket_settings(&self, request: SettingsRequest) -> AdminResult {
        let admin = self.admin.get().ok_or_else(|| self.not_ready())?;
        admin.handle_socket_settings(request).await
    }

    /// Handles one request with only the permissions of the caller's grant.
    pub(super) async fn handle_for(
        &self,
        name: Option<&str>,
        account: Option<mailrook_types::AccountId>,
        grant: &RoleGrant,
        request: AdminRequest,
    ) -> AdminResult {
        match self.admin.get() {
            Some(admin) => admin.handle_for(name, account, grant, request).await,
            None if grant.is_site() => Box::pin(self.handle_during_startup(request)).await,
            None => Err(self.not_ready()),
        }
    }

    /// Handles the few requests that work at any feature level, and refuses all others.
    async fn handle_during_startup(&self, request: AdminRequest) -> AdminResult {
        match (request, self.starting.cluster()) {
            (AdminRequest::Status, cluster) => {
                let mut status = Box::new(self.starting.status());
                if let Some((cluster, _)) = cluster
                    && let Ok(seen) = cluster.status().await
                {
                    (status.cluster, status.cluster_unreached) = (Some(seen), None);
                }
                Ok(AdminReply::Status(status))
            }
            (AdminRequest::Health, _) => Ok(AdminReply::Health { health: self.starting.health() }),
            (AdminRequest::Stop, _) => {
                self.starting.stop();
                Ok(DONE)
            }
            (AdminRequest::NodeList, Some((cluster, _))) => list_nodes(&*cluster).await,
            (AdminRequest::NodeRemove { name }, Some((_, directory))) => {
                remove_node(&*directory, &name).await?;
                tracing::warn!(node = name, "an administrator has removed a member");
                Ok(DONE)
            }
            (AdminRequest::NodeReplace { name, force, keep_secret }, Some((cluster, _))) => {
                cluster.replace(name.clone(), force, keep_secret).await?;
                tracing::warn!(node = name, "an administrator has removed a lost member");
                Ok(DONE)
            }
            _ => Err(self.not_ready()),
        }
    }

    fn not_ready(&self) -> AdminError {
        let why = self.starting.status().not_ready_because.join(", ");
        AdminError::Unavailable(format!("not ready: {why}"))
    }
}
