//! Blocking calls to the admin API of the cluster that receives a restore.

use mailrook_admin_api::{AdminCall, AdminClient, AdminClientError, AdminReply, Pages};
use tokio::runtime::Builder;

use super::error::{RestoreError, failed};

/// Blocking counterpart of [`AdminClient`].
pub(super) struct AdminConnection(AdminClient);

impl AdminConnection {
    pub(super) fn new(client: AdminClient) -> AdminConnection {
        AdminConnection(client)
    }

    pub(super) fn send<T>(&self, call: AdminCall<T>) -> Result<T, RestoreError> {
        block_on(self.0.send(call))
    }

    /// Fetches the next page of a list; `None` after the last page.
    pub(super) fn next_page<T>(&self, pages: &mut Pages<T>) -> Result<Option<T>, RestoreError> {
        block_on(self.0.next_page(pages))
    }

    /// Fetches all records of a list.
    pub(super) fn collect<T>(&self, first: AdminCall<Vec<T>>) -> Result<Vec<T>, RestoreError> {
        block_on(self.0.collect(first))
    }

    /// Sends an encoded batch of messages.
    pub(super) fn send_messages(&self, body: Vec<u8>) -> Result<AdminReply, RestoreError> {
        block_on(self.0.restore(body))
    }
}

fn block_on<T>(call: impl Future<Output = Result<T, AdminClientError>>) -> Result<T, RestoreError> {
    let runtime = Builder::new_current_thread().enable_all().build();
    Ok(runtime.map_err(failed)?.block_on(call)?)
}
