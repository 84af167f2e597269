//! Sends the changes of an import to the directory or, in a dry run, to a draft of it.

use std::cell::Cell;

use mailrook_admin_api::{AdminClient, AdminClientError, AdminReply, AdminRequest, Secret};

use crate::{CliError, Context};

pub(super) enum Destination {
    Directory,
    /// A dry run. It has no draft if the server has lost it.
    Draft {
        id: String,
        exists: Cell<bool>,
    },
}

impl Destination {
    pub(super) fn open(dry_run: bool, context: &Context) -> Result<Destination, CliError> {
        if !dry_run {
            return Ok(Destination::Directory);
        }
        Ok(Destination::Draft {
            id: context.send(AdminRequest::draft_open())?,
            exists: Cell::new(true),
        })
    }

    /// Sends a change. Returns `None` if a dry run cannot check it.
    pub(super) async fn send(
        &self,
        client: &AdminClient,
        request: &AdminRequest,
    ) -> Result<Option<AdminReply>, AdminClientError> {
        let Destination::Draft { id, exists } = self else {
            return client.call(request).await.map(Some);
        };
        if !exists.get() {
            return Ok(None);
        }
        let body = request.to_json().map_err(|why| AdminClientError::Refused(why.to_string()))?;
        let body = Secret::new(String::from_utf8_lossy(&body).into_owned());
        match client.call(&AdminRequest::draft_try(id.clone(), body).request).await {
            // A load balancer may have chosen another node.
            Err(AdminClientError::Unavailable(_)) => {
                exists.set(false);
                Ok(None)
            }
            reply => reply.map(Some),
        }
    }

    /// Warns if a dry run had to do without its draft.
    pub(super) fn warn_if_unchecked(&self, context: &Context) {
        if matches!(self, Destination::Draft { exists, .. } if !exists.get()) {
            context.output.warn(
                "the import may refuse more than this dry run: repeat it against a single node",
            );
        }
    }
}
