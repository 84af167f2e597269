//! Dry runs, in which the ordinary handlers work on a copy of the directory.
//!
//! An import takes many requests, each of which depends on those before it, so its draft stays in
//! this node's memory between them. A draft has all domains, and is read only through requests
//! that are authorized as usual.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_admin_api::{
    AdminReply, AdminRequest, DelegationRequest, LifecycleRequest, QuotaRequest, RoleGrant,
    RuleRequest,
};
use mailrook_store_api::draft::{DraftDirectory, read_contents};
use mailrook_store_api::{
    AccountDirectory,
    meta::{DirectoryContents, MetaCommand},
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};

use crate::request_handler::{AdminError, AdminResult, DONE, RequestHandler};

/// Maximum number of open drafts on a node. Each is about as large as the directory.
const DRAFTS_MAX: usize = 2;
/// Time after which an unused draft is dropped: twice the timeout of a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of all requests to one draft, which bounds its growth. About 200,000 accounts fit.
const REQUEST_BYTES_MAX: usize = 64 << 20;

/// Drafts of the dry runs in progress on this node.
#[derive(Default)]
pub struct Drafts {
    open: Mutex<Vec<OpenDraft>>,
    /// Held while the directory is copied, so that callers take turns.
    copying: Mutex<()>,
    /// Held by a dry run that has a draft for one request only, so that there is one at a time.
    pub(crate) single_request: Mutex<()>,
}

struct OpenDraft {
    id: String,
    /// Name of the caller who opened it.
    owner: Option<String>,
    directory: Arc<dyn AccountDirectory>,
    expires: Instant,
    request_bytes: usize,
}

impl Drafts {
    /// Adds a draft in place of its owner's previous one or, if necessary, the longest unused.
    async fn insert(&self, draft: OpenDraft) {
        let mut open = self.open.lock().await;
        open.retain(|other| other.owner != draft.owner);
        open.sort_by_key(|other| std::cmp::Reverse(other.expires));
        open.truncate(DRAFTS_MAX - 1);
        open.push(draft);
    }

    /// Returns a caller's draft for a request of this size.
    async fn get(
        &self,
        id: &str,
        owner: Option<&str>,
        bytes: usize,
    ) -> Option<Arc<dyn AccountDirectory>> {
        let mut open = self.open.lock().await;
        let draft = open.iter_mut().find(|of| of.id == id && of.owner.as_deref() == owner)?;
        draft.request_bytes += bytes;
        if draft.request_bytes > REQUEST_BYTES_MAX {
            return None;
        }
        draft.expires = Instant::now() + IDLE_TIMEOUT;
        Some(Arc::clone(&draft.directory))
    }
}

/// Frees the memory of a draft once it is idle.
async fn expire(drafts: Weak<Drafts>, id: String) {
    while let Some(drafts) = drafts.upgrade() {
        let mut open = drafts.open.lock().await;
        open.retain(|draft| draft.expires > Instant::now());
        let Some(expires) = open.iter().find(|of| of.id == id).map(|of| of.expires) else {
            return;
        };
        drop(open);
        drop(drafts);
        sleep_until(expires).await;
    }
}

impl RequestHandler {
    pub(crate) async fn open_draft(&self, owner: Option<&str>) -> AdminResult {
        let random = getrandom::u64().map_err(|error| AdminError::Internal(error.to_string()))?;
        let id = format!("{random:016x}");
        let draft = OpenDraft {
            id: id.clone(),
            owner: owner.map(str::to_owned),
            directory: self.copy().await?.directory,
            expires: Instant::now() + IDLE_TIMEOUT,
            request_bytes: 0,
        };
        self.drafts.insert(draft).await;
        tokio::spawn(expire(Arc::downgrade(&self.drafts), id.clone()));
        Ok(AdminReply::Draft { draft: id })
    }

    pub(crate) async fn try_on_draft(
        &self,
        name: Option<&str>,
        grant: &RoleGrant,
        id: &str,
        request: &str,
    ) -> AdminResult {
        let Some(directory) = self.drafts.get(id, name, request.len()).await else {
            let text = "the dry run's draft has expired, is full, or is on another node";
            return Err(AdminError::Unavailable(text.to_owned()));
        };
        let request = AdminRequest::from_command(request.as_bytes());
        let request = request.map_err(|error| AdminError::Invalid(error.to_string()))?;
        self.with_directory(directory).rehearse(name, grant, request).await
    }

    /// Returns a handler whose directory is a new draft.
    pub(crate) async fn copy(&self) -> Result<RequestHandler, AdminError> {
        let _turn = self.drafts.copying.lock().await;
        self.with_draft(read_contents(&*self.directory).await?).await
    }

    /// Returns a handler whose directory is a draft with these contents.
    pub(crate) async fn with_draft(
        &self,
        contents: DirectoryContents,
    ) -> Result<RequestHandler, AdminError> {
        let draft = DraftDirectory::new(contents, Some(Arc::clone(&self.directory))).await?;
        Ok(self.with_directory(Arc::new(draft)))
    }

    /// Handles a request on a handler whose directory is a draft. Its other stores are the real
    /// ones, so only requests that write nothing but the directory may be passed on.
    pub(crate) fn rehearse<'a>(
        &'a self,
        name: Option<&'a str>,
        grant: &'a RoleGrant,
        request: AdminRequest,
    ) -> BoxFuture<'a, AdminResult> {
        Box::pin(self.rehearse_unboxed(name, grant, request))
    }

    async fn rehearse_unboxed(
        &self,
        name: Option<&str>,
        grant: &RoleGrant,
        request: AdminRequest,
    ) -> AdminResult {
        let request = match request {
            AdminRequest::ForwardSet { .. } => {
                let check = self.check_forward_set(&request);
                return Box::pin(self.check_as(name, grant, &request, check)).await;
            }
            // DKIM keys take long to generate, and cannot be refused.
            AdminRequest::Lifecycle(LifecycleRequest::DomainAliasAdd { ref alias, ref domain }) => {
                let (alias, primary) = (alias.clone(), domain.clone());
                let change = self.change(MetaCommand::AddDomainAlias { alias, primary });
                return Box::pin(self.check_as(name, grant, &request, change)).await;
            }
            AdminRequest::DomainAdd { domain, .. } => {
                AdminRequest::DomainAdd { domain, without_keys: true }
            }
            AdminRequest::AccountImport { accounts, .. } => {
                AdminRequest::AccountImport { accounts, dry_run: false }
            }
            AdminRequest::AccountAdd { .. }
            | AdminRequest::AccountName { .. }
            | AdminRequest::AccountQuota { .. }
            | AdminRequest::AliasAdd { .. }
            | AdminRequest::AliasRemove { .. }
            | AdminRequest::DomainCatchAll { .. }
            | AdminRequest::Delegation(DelegationRequest::SendAsAdd { .. })
            | AdminRequest::Quota(QuotaRequest::DefaultSet { .. })
            | AdminRequest::Rule(RuleRequest::Add { .. }) => request,
            other => {
                let text = format!("{} cannot be tried on a draft", other.operation_id());
                return Err(AdminError::Invalid(text));
            }
        };
        Ok(match Box::pin(self.handle_granted(name, None, grant, request)).await? {
            reply @ (AdminReply::AccountsImported { .. } | AdminReply::Noted { .. }) => reply,
            _ => DONE,
        })
    }

    /// Returns a handler for another directory, whose records must not get into this one's caches.
    fn with_directory(&self, directory: Arc<dyn AccountDirectory>) -> RequestHandler {
        RequestHandler {
            sieve: self.sieve.with_directory(Arc::clone(&directory)),
            display_names: Arc::default(),
            directory,
            ..self.clone()
        }
    }
}
