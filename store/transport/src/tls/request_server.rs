//! Server side of a connection, which executes the client's requests.
//!
//! Each request runs in its own task. A client that gives up cancels the request and receives no
//! reply. The handler still runs to completion, as it does after a lost connection, so handlers
//! need not be cancellation-safe.

use std::{
    collections::HashMap,
    panic::AssertUnwindSafe,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;

use super::{
    connection::{NodeConnection, ProtocolViolation, REQUEST_BYTES_MAX, REQUESTS_MAX, STREAMS_MAX},
    frame::{Frame, FrameKind, TEXT_BYTES_MAX},
    stream,
    tls_network::{HandshakePolicy, NetworkState},
};
use crate::{ITEM_BYTES_MAX, NodeRequestError, NodeRequestHandler, network::too_long_message};

/// Tracks a client's requests in flight, and holds their handler.
pub(crate) struct RequestServer {
    pub(crate) handler: Arc<dyn NodeRequestHandler>,
    pub(crate) handshake_policy: Arc<dyn HandshakePolicy>,
    network: Weak<NetworkState>,
    running: Mutex<RunningRequests>,
}

#[derive(Default)]
struct RunningRequests {
    requests: HashMap<u64, RunningRequest>,
    /// Total length of the requests.
    bytes: usize,
}

struct RunningRequest {
    bytes: usize,
    /// False after the client has cancelled the request.
    reply_wanted: bool,
}

impl RequestServer {
    pub(crate) fn new(
        handler: Arc<dyn NodeRequestHandler>,
        handshake_policy: Arc<dyn HandshakePolicy>,
        network: Weak<NetworkState>,
    ) -> RequestServer {
        RequestServer { handler, handshake_policy, network, running: Mutex::default() }
    }

    /// Returns the body for a pong: this node's link report.
    pub(crate) fn pong_body(&self) -> Bytes {
        let network = self.network.upgrade();
        network.map_or_else(Bytes::new, |network| network.topology().report.clone())
    }

    /// Suppresses the reply to a request. Returns false if no request with this ID is running.
    pub(crate) fn cancel(&self, id: u64) -> bool {
        match self.running.lock().requests.get_mut(&id) {
            Some(request) => {
                request.reply_wanted = false;
                true
            }
            None => false,
        }
    }

    fn start(&self, id: u64, bytes: usize) -> bool {
        let mut running = self.running.lock();
        if running.requests.len() >= REQUESTS_MAX || running.bytes + bytes > REQUEST_BYTES_MAX {
            return false;
        }
        running.bytes += bytes;
        let reply_wanted = true;
        running.requests.insert(id, RunningRequest { bytes, reply_wanted });
        true
    }

    /// Removes a request, and returns true if its reply is still wanted.
    fn finish(&self, id: u64) -> bool {
        let mut running = self.running.lock();
        let Some(request) = running.requests.remove(&id) else {
            return false;
        };
        running.bytes -= request.bytes;
        request.reply_wanted
    }
}

impl NodeConnection {
    /// Starts the handler for a request.
    pub(super) fn serve_request(
        self: &Arc<NodeConnection>,
        server: &Arc<RequestServer>,
        id: u64,
        request: Bytes,
    ) -> Result<(), ProtocolViolation> {
        if !server.start(id, request.len()) {
            // The client enforces the same limits, but does not count cancelled requests that are
            // still running.
            let permit = self.outbox.try_acquire_permit(TEXT_BYTES_MAX);
            let permit = permit.ok_or(ProtocolViolation(
                "it keeps sending requests without reading the responses",
            ))?;
            let busy = Frame::text(FrameKind::Failure, id, "too many requests in flight");
            self.outbox.push(busy, Some(permit));
            return Ok(());
        }
        let (connection, server) = (Arc::clone(self), Arc::clone(server));
        tokio::spawn(async move {
            let from = connection.peer();
            let response = async { server.handler.handle_request(from, request).await };
            let response = AssertUnwindSafe(response).catch_unwind().await;
            let response = response.unwrap_or_else(|_| {
                Err(NodeRequestError::unavailable("the request handler panicked"))
            });
            connection.send_reply(&server, id, response).await;
        });
        Ok(())
    }

    async fn send_reply(
        &self,
        server: &RequestServer,
        id: u64,
        response: Result<Bytes, NodeRequestError>,
    ) {
        let frame = match response {
            Ok(reply) if reply.len() > ITEM_BYTES_MAX => {
                Frame::text(FrameKind::Failure, id, &too_long_message("reply", &reply))
            }
            Ok(reply) => Frame::new(FrameKind::Reply, id, reply),
            Err(error) => Frame::text(FrameKind::Failure, id, &error.to_string()),
        };
        let permit = self.outbox.acquire_permit(frame.body.len()).await;
        // Finish the request before sending its reply, because the client's limits depend on that
        // order.
        let reply_wanted = server.finish(id);
        if let (Ok(permit), true) = (permit, reply_wanted) {
            self.outbox.push(frame, Some(permit));
        }
    }

    /// Starts the handler for a stream.
    pub(super) fn serve_stream(
        self: &Arc<NodeConnection>,
        server: &RequestServer,
        id: u64,
        request: Bytes,
    ) -> Result<(), ProtocolViolation> {
        let Some((stream, incoming_items)) = self.add_stream(id, STREAMS_MAX) else {
            return self.reject_stream(id);
        };
        let (duplex, channels) = stream::channels();
        let (handler, from) = (Arc::clone(&server.handler), self.peer());
        tokio::spawn(async move {
            // If the handler panics, the stream is dropped, which closes it.
            let serving = async { handler.handle_stream(from, request, duplex).await };
            let _ = AssertUnwindSafe(serving).catch_unwind().await;
        });
        let connection = Arc::clone(self);
        tokio::spawn(
            async move { connection.run_stream(id, stream, incoming_items, channels).await },
        );
        Ok(())
    }
}
