//! Server side of the requests that [`AccountMail::connect`](crate::AccountMail::connect) sends to
//! the admin API.

use mailrook_kv::RecordError;
use mailrook_types::Address;

use crate::{
    Destination, MailError, Pipelines, Stores,
    local::LocalAccount,
    request::{Purpose, Request, Response, WireRequest, WireResponse},
};

/// Request from an import or export, as the server received it.
pub struct MailRequest(Result<WireRequest, RecordError>);

impl MailRequest {
    /// Decodes the body of a request. [`MailRequest::serve`] reports a malformed one.
    pub fn decode(body: &[u8]) -> MailRequest {
        MailRequest(WireRequest::decode(body))
    }

    /// Returns `import` or `restore-messages` for a request that changes an account's mail or `export` for one that reads
    /// messages or contacts, with the account; `None` for any other. For the audit log.
    pub fn summary(&self) -> Option<(&'static str, &Address)> {
        let WireRequest { user, request, purpose } = self.0.as_ref().ok()?;
        match request {
            Request::Read(..) | Request::Contacts(_) => Some(("export", user)),
            other if other.is_read_only() => None,
            _ if *purpose == Purpose::Restore => Some(("restore-messages", user)),
            _ => Some(("import", user)),
        }
    }

    /// True if the request adds kept mail.
    pub fn adds_kept_mail(&self) -> bool {
        matches!(
            &self.0,
            Ok(WireRequest { request: Request::AddStored(Destination::Kept { .. }, _), .. })
        )
    }

    /// Executes the request, and returns the body of the response.
    pub async fn serve(self, stores: Stores, pipelines: &Pipelines) -> Vec<u8> {
        WireResponse(self.execute(stores, pipelines).await).encode()
    }

    async fn execute(self, stores: Stores, pipelines: &Pipelines) -> Result<Response, MailError> {
        let WireRequest { user, request, purpose } = self.0.map_err(|error| {
            MailError::Refused(format!("{error}; is the server running a different version?"))
        })?;
        let account = stores.directory.account_by_address(&user).await?;
        let account = account.ok_or(MailError::NoSuchAccount)?;
        // For an account on a back end, imported mail would be invisible, and an export
        // incomplete.
        let is_allowed = account.home.is_here()
            || purpose == Purpose::Restore
            || purpose == Purpose::LocalCopy && request.is_read_only();
        if !is_allowed {
            return Err(MailError::Refused(format!(
                "{user} is hosted on an external back end, not in this cluster: use `mailrook \
                 migrate` to move the account first, or `mailrook export --local-copy` for mail \
                 that a migration left here"
            )));
        }
        let local = LocalAccount::new(stores, account.id, None);
        match request {
            Request::OpenPipeline => Ok(Response::Pipeline(pipelines.open())),
            Request::AddPipelined(position, folder, messages) => {
                let turn = pipelines.turn(position)?;
                let added = local.add(Destination::Folder(folder), messages, Some(&turn)).await?;
                turn.finish();
                Ok(Response::Added(added))
            }
            other => local.execute(other).await,
        }
    }
}

/// Returns the error in a response of [`MailRequest::serve`].
pub fn response_error(response: &[u8]) -> Option<MailError> {
    WireResponse::decode(response).ok()?.0.err()
}
