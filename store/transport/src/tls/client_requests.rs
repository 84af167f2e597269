//! Client side of a connection: requests and their responses.

use bytes::Bytes;
use tokio::{
    sync::{SemaphorePermit, oneshot},
    time::{Instant, timeout_at},
};

use super::{
    connection::{NodeConnection, ProtocolViolation},
    frame::{Frame, FrameKind},
    frame_queue::FramePermit,
};
use crate::{ITEM_BYTES_MAX, NodeCallError, network::too_long_message};

/// Response to a request.
pub(crate) enum CallResponse {
    Reply(Bytes),
    Failure(String),
}

/// Permits held by a request: a request slot, its byte budget, and space in the send queue.
type RequestPermits<'a> = (SemaphorePermit<'a>, SemaphorePermit<'a>, FramePermit);

impl NodeConnection {
    /// Sends a request and waits for the response.
    pub(crate) async fn call(
        &self,
        request: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, NodeCallError> {
        let to = self.peer();
        let unsent = |cause: String| NodeCallError::Unreachable { to, cause };
        let lost = |cause: String| NodeCallError::OutcomeUnknown { to, cause };
        if request.len() > ITEM_BYTES_MAX {
            let cause = too_long_message("request", &request);
            return Err(NodeCallError::Refused { to, cause });
        }
        let permits = timeout_at(deadline, self.acquire_permits(&request)).await;
        let permits =
            permits.map_err(|_| unsent("timed out behind other queued requests".into()))?;
        let (_request, _bytes, permit) = permits.ok_or_else(|| unsent(self.close_cause()))?;
        let (response_sender, response) = oneshot::channel();
        let id = self
            .send_request(request, permit, response_sender)
            .ok_or_else(|| unsent(self.close_cause()))?;
        // This guard cancels the request when it is dropped, including when this future is dropped.
        let _pending = PendingRequest { connection: self, id };
        match timeout_at(deadline, response).await {
            Ok(Ok(CallResponse::Reply(reply))) => Ok(reply),
            Ok(Ok(CallResponse::Failure(cause))) => Err(NodeCallError::Refused { to, cause }),
            Ok(Err(_)) => Err(lost(format!("connection lost: {}", self.close_cause()))),
            Err(_) => Err(lost("timed out".into())),
        }
    }

    /// Waits for the permits of a request; `None` if the connection has ended.
    async fn acquire_permits(&self, request: &Bytes) -> Option<RequestPermits<'_>> {
        let request_permit = self.requests.acquire().await.ok()?;
        // At most ITEM_BYTES_MAX, which fits.
        let bytes_permit = self.request_bytes.acquire_many(request.len() as u32).await.ok()?;
        let permit = self.outbox.acquire_permit(request.len()).await.ok()?;
        Some((request_permit, bytes_permit, permit))
    }

    fn close_cause(&self) -> String {
        match self.closed_because() {
            Some(cause) => cause.to_string(),
            None => "the connection was closed".into(),
        }
    }

    fn send_request(
        &self,
        request: Bytes,
        permit: FramePermit,
        response_sender: oneshot::Sender<CallResponse>,
    ) -> Option<u64> {
        let mut open_requests = self.open_requests.lock();
        if open_requests.ended {
            return None;
        }
        open_requests.last_id += 1;
        let id = open_requests.last_id;
        open_requests.calls.insert(id, response_sender);
        // Enqueue under the lock, so that IDs are also in ascending order on the wire.
        self.outbox.push(Frame::new(FrameKind::Request, id, request), Some(permit));
        Some(id)
    }

    /// Passes a response to its caller.
    pub(super) fn receive_response(
        &self,
        id: u64,
        response: CallResponse,
    ) -> Result<(), ProtocolViolation> {
        let mut open_requests = self.open_requests.lock();
        match open_requests.calls.remove(&id) {
            // An error means that the caller has just given up.
            Some(call) => drop(call.send(response)),
            None if id > open_requests.last_id => {
                return Err(ProtocolViolation("response to an unknown request"));
            }
            // The caller has already given up.
            None => {}
        }
        Ok(())
    }
}

/// A request that is awaiting its response. Dropping it cancels the request.
struct PendingRequest<'a> {
    connection: &'a NodeConnection,
    id: u64,
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        if self.connection.open_requests.lock().calls.remove(&self.id).is_some() {
            let cancel = Frame::new(FrameKind::Cancel, self.id, Bytes::new());
            self.connection.outbox.push(cancel, None);
        }
    }
}
