//! An established connection between two nodes.
//!
//! A single task reads and writes the connection. It never blocks while handling a frame, and
//! spawns a task for anything slow. So no request or stream delays another, and pings are answered
//! immediately.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::FusedFuture};
use mailrook_types::{NodeId, link_errors};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    sync::{Semaphore, mpsc, oneshot, watch},
    time::{Instant, timeout},
};

use super::{
    client_requests::CallResponse,
    frame::{Frame, FrameDecoder, FrameError, FrameKind, ReadError, printable_text},
    frame_queue::{FrameQueue, FrameWriter},
    hello::NodeHello,
    link_report::LinkReport,
    request_server::RequestServer,
    stream::{StreamChannels, StreamRunner, StreamState},
};
use crate::{NodeName, PeerRejection};

/// Maximum number of requests in flight on one connection. Further callers wait.
pub(crate) const REQUESTS_MAX: usize = 1024;

/// Maximum total size of the requests in flight: eight maximum-size requests.
pub(crate) const REQUEST_BYTES_MAX: usize = 64 << 20;

/// Maximum number of streams on one connection.
pub(crate) const STREAMS_MAX: usize = 4096;

/// Maximum bytes of received but unconsumed items, across all streams. The sum of the stream
/// windows would allow far more.
const BUFFERED_BYTES_MAX: usize = 256 << 20;

/// Interval between pongs while a frame is arriving. On a narrow link, the peer's pings wait behind
/// that frame, and it would replace the connection before the frame is complete.
const UNSOLICITED_PONG_INTERVAL: Duration = Duration::from_millis(250);

/// Timeout for writing the last frame and for the peer to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Violation of the protocol by the peer.
#[derive(Debug)]
pub(crate) struct ProtocolViolation(pub(crate) &'static str);

/// Reason why the read loop ended.
enum ConnectionEnd {
    /// The peer closed the connection, or sent its reason for doing so.
    ClosedByPeer(String),
    /// This node rejects the peer.
    Rejected(PeerRejection),
}

impl From<ReadError> for ConnectionEnd {
    fn from(error: ReadError) -> ConnectionEnd {
        match error {
            ReadError::Io(_) | ReadError::End => ConnectionEnd::ClosedByPeer(error.to_string()),
            ReadError::Frame(_) => ConnectionEnd::Rejected(error.to_string().into()),
        }
    }
}

impl From<FrameError> for ConnectionEnd {
    fn from(error: FrameError) -> ConnectionEnd {
        ReadError::from(error).into()
    }
}

impl From<ProtocolViolation> for ConnectionEnd {
    fn from(violation: ProtocolViolation) -> ConnectionEnd {
        let message = format!("protocol violation by the peer: {}", violation.0);
        ConnectionEnd::Rejected(message.into())
    }
}

/// Established connection, on which the hello frames have been exchanged.
pub(crate) struct NodeConnection {
    hello: NodeHello,
    /// Peer's certificate.
    certificate: Option<CertificateDer<'static>>,
    /// Server for incoming requests; `None` on the client side, which receives no requests on this
    /// connection.
    request_server: Option<Arc<RequestServer>>,
    /// Relay through which this node dialed the connection, if any.
    relay: Option<NodeId>,
    /// Link report from the peer's last pong.
    link_report: watch::Sender<Option<Arc<LinkReport>>>,
    pub(super) outbox: FrameQueue,
    /// Bytes of received but unconsumed items.
    pub(super) buffered: AtomicUsize,
    pub(super) open_requests: Mutex<OpenRequests>,
    pub(super) requests: Semaphore,
    pub(super) request_bytes: Semaphore,
    last_received: watch::Sender<Instant>,
    /// Reason for closing, once the connection is closed.
    closed: watch::Sender<Option<Arc<str>>>,
}

#[derive(Default)]
pub(super) struct OpenRequests {
    /// Highest request or stream ID in use.
    pub(super) last_id: u64,
    pub(super) calls: HashMap<u64, oneshot::Sender<CallResponse>>,
    streams: HashMap<u64, Arc<StreamState>>,
    pub(super) ended: bool,
}

impl NodeConnection {
    /// Creates a connection from the peer's hello and certificate.
    pub(crate) fn new(
        hello: NodeHello,
        certificate: Option<CertificateDer<'static>>,
        request_server: Option<RequestServer>,
        relay: Option<NodeId>,
    ) -> (Arc<NodeConnection>, FrameWriter) {
        let (outbox, queue) = FrameQueue::new();
        let connection = NodeConnection {
            hello,
            certificate,
            request_server: request_server.map(Arc::new),
            relay,
            link_report: watch::Sender::new(None),
            outbox,
            buffered: AtomicUsize::new(0),
            open_requests: Mutex::default(),
            requests: Semaphore::new(REQUESTS_MAX),
            request_bytes: Semaphore::new(REQUEST_BYTES_MAX),
            last_received: watch::Sender::new(Instant::now()),
            closed: watch::Sender::new(None),
        };
        (Arc::new(connection), queue)
    }

    /// Returns the hello frame that the peer sent.
    pub(crate) fn hello(&self) -> &NodeHello {
        &self.hello
    }

    /// Peer's certificate.
    pub(crate) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.certificate.as_ref()
    }

    /// Id of the peer.
    pub(crate) fn peer(&self) -> NodeId {
        self.hello.node
    }

    /// Returns the relay through which this node dialed the connection; `None` if it is direct.
    pub(crate) fn relay(&self) -> Option<NodeId> {
        self.relay
    }

    /// Returns the peer's report of its broken links; `None` if it does not relay or has not
    /// answered a ping yet.
    pub(crate) fn link_report(&self) -> Option<Arc<LinkReport>> {
        self.link_report.borrow().clone()
    }

    /// Returns a receiver that is notified when the peer's link report changes.
    pub(crate) fn link_report_changes(&self) -> watch::Receiver<Option<Arc<LinkReport>>> {
        self.link_report.subscribe()
    }

    /// Returns a receiver for the time at which data was last received.
    pub(crate) fn last_received(&self) -> watch::Receiver<Instant> {
        self.last_received.subscribe()
    }

    /// Reason for closing, once the connection is closed.
    pub(crate) fn closed_because(&self) -> Option<Arc<str>> {
        self.closed.borrow().clone()
    }

    /// Waits until the connection is closed, and returns the reason.
    pub(crate) async fn wait_closed(&self) -> Arc<str> {
        let mut closed = self.closed.subscribe();
        loop {
            if let Some(cause) = closed.borrow_and_update().clone() {
                return cause;
            }
            if closed.changed().await.is_err() {
                // Unreachable: the sender is part of `self`.
                return "the connection was dropped".into();
            }
        }
    }

    /// Closes the connection. Only the first reason is kept.
    pub(crate) fn close(&self, cause: &str) {
        self.closed.send_if_modified(|closed| {
            let first = closed.is_none();
            if first {
                *closed = Some(cause.into());
            }
            first
        });
    }

    /// Sends the reason to the peer and closes the connection.
    pub(crate) fn reject(&self, rejection: &PeerRejection) {
        self.outbox.push(Frame::reject(rejection), None);
        self.close(&rejection.message);
    }

    /// Runs the connection until it is closed. `decoder` holds any bytes that were read after the
    /// hello.
    pub(crate) async fn run(
        self: Arc<NodeConnection>,
        io: impl AsyncRead + AsyncWrite,
        mut decoder: FrameDecoder,
        queue: FrameWriter,
    ) {
        let (mut from, to) = tokio::io::split(io);
        let mut writing = pin!(queue.write_to(to).fuse());
        let connection_end = tokio::select! {
            connection_end = self.read_frames(&mut from, &mut decoder) => connection_end,
            written = &mut writing => ConnectionEnd::ClosedByPeer(match written {
                Ok(()) => "the connection was closed".into(),
                Err(error) => error.to_string(),
            }),
            cause = self.wait_closed() => ConnectionEnd::ClosedByPeer(cause.to_string()),
        };
        match connection_end {
            ConnectionEnd::ClosedByPeer(cause) => self.close(&cause),
            ConnectionEnd::Rejected(rejection) => {
                tracing::warn!(peer = %NodeName(self.peer()), class = %self.hello.class, cause = %rejection, "connection refused");
                self.reject(&rejection);
            }
        }
        self.abort_all();
        if writing.is_terminated() {
            return;
        }
        let closing = async {
            let _ = writing.await;
            // Drain the socket: closing it with unread data would reset the connection and lose the
            // last frame.
            let mut rest = [0; 4096];
            while from.read(&mut rest).await.is_ok_and(|n| n > 0) {}
        };
        let _ = timeout(CLOSE_TIMEOUT, closing).await;
    }

    async fn read_frames(
        self: &Arc<NodeConnection>,
        from: &mut (impl AsyncRead + Unpin),
        decoder: &mut FrameDecoder,
    ) -> ConnectionEnd {
        let mut next_pong = Instant::now() + UNSOLICITED_PONG_INTERVAL;
        loop {
            loop {
                match decoder.next() {
                    Ok(Some(frame)) => {
                        if let Err(connection_end) = self.receive_frame(frame) {
                            return connection_end;
                        }
                    }
                    Ok(None) => break,
                    Err(error) => return error.into(),
                }
            }
            if decoder.has_partial_frame() && Instant::now() >= next_pong {
                self.send_pong();
                next_pong = Instant::now() + UNSOLICITED_PONG_INTERVAL;
            }
            if let Err(error) = decoder.fill(from).await {
                return error.into();
            }
            self.last_received.send_replace(Instant::now());
        }
    }

    fn receive_frame(self: &Arc<NodeConnection>, frame: Frame) -> Result<(), ConnectionEnd> {
        if frame.kind == FrameKind::Reject {
            let rejection = frame.rejection();
            // Only the server side reports the rejection. The client side redials, and is rejected
            // again.
            if let Some(request_server) = &self.request_server {
                request_server.handshake_policy.on_rejected(self.peer(), &rejection);
            }
            return Err(ConnectionEnd::ClosedByPeer(format!(
                "{}: {rejection}",
                link_errors::REJECTED_BY_PEER
            )));
        }
        let Frame { kind, id, body } = frame;
        match (kind, &self.request_server) {
            (FrameKind::Request, Some(request_server)) => {
                self.register_id(id)?;
                self.serve_request(request_server, id, body)?;
            }
            (FrameKind::Open, Some(request_server)) => {
                self.register_id(id)?;
                self.serve_stream(request_server, id, body)?;
            }
            (FrameKind::Ping, Some(request_server)) => {
                request_server
                    .handshake_policy
                    .check_introduction(self.peer(), body)
                    .map_err(ConnectionEnd::Rejected)?;
                self.send_pong();
            }
            (FrameKind::Reply, None) => self.receive_response(id, CallResponse::Reply(body))?,
            (FrameKind::Failure, None) => {
                self.receive_response(id, CallResponse::Failure(printable_text(&body)))?
            }
            (FrameKind::Pong, None) => {
                let report = LinkReport::decode(body);
                if self.link_report.borrow().as_deref() != report.as_ref() {
                    self.link_report.send_replace(report.map(Arc::new));
                }
            }
            (FrameKind::Cancel, Some(request_server)) if request_server.cancel(id) => {}
            (FrameKind::Item | FrameKind::End | FrameKind::Credit | FrameKind::Cancel, _) => {
                self.receive_stream_frame(kind, id, body)?;
            }
            _ => {
                return Err(ProtocolViolation("unexpected frame").into());
            }
        }
        Ok(())
    }

    /// Sends a pong, if this is the accepting side. A peer that does not read gets no more pongs.
    fn send_pong(&self) {
        let Some(request_server) = &self.request_server else {
            return;
        };
        let pong = Frame::new(FrameKind::Pong, 0, request_server.pong_body());
        if let Some(permit) = self.outbox.try_acquire_permit(pong.body.len()) {
            self.outbox.push(pong, Some(permit));
        }
    }

    fn register_id(&self, id: u64) -> Result<(), ProtocolViolation> {
        let mut open_requests = self.open_requests.lock();
        if id <= open_requests.last_id {
            return Err(ProtocolViolation("reused request ID"));
        }
        open_requests.last_id = id;
        Ok(())
    }

    fn receive_stream_frame(
        &self,
        kind: FrameKind,
        id: u64,
        body: Bytes,
    ) -> Result<(), ProtocolViolation> {
        let open_requests = self.open_requests.lock();
        if id > open_requests.last_id {
            return Err(ProtocolViolation("frame for a stream that was never opened"));
        }
        let Some(stream) = open_requests.streams.get(&id).cloned() else {
            // The stream is already closed locally, but the peer does not know yet.
            return Ok(());
        };
        drop(open_requests);
        match kind {
            FrameKind::Item => self.receive_item(&stream, id, body)?,
            FrameKind::End => stream.receive_end(),
            FrameKind::Credit => stream.receive_credit(body)?,
            _ => stream.receive_cancel(),
        }
        Ok(())
    }

    fn receive_item(
        &self,
        stream: &StreamState,
        id: u64,
        item: Bytes,
    ) -> Result<(), ProtocolViolation> {
        let bytes = item.len();
        let before = self.buffered.fetch_add(bytes, Ordering::Relaxed);
        if before + bytes > BUFFERED_BYTES_MAX {
            self.buffered.fetch_sub(bytes, Ordering::Relaxed);
            tracing::warn!(peer = %NodeName(self.peer()), "closing a stream that has too many unread items");
            stream.abort();
            return self.reject_stream(id);
        }
        if !stream.receive_item(item)? {
            self.buffered.fetch_sub(bytes, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Ends a stream in both directions.
    pub(super) fn reject_stream(&self, id: u64) -> Result<(), ProtocolViolation> {
        for kind in [FrameKind::Cancel, FrameKind::End] {
            let permit = self.outbox.try_acquire_permit(0);
            let permit = permit.ok_or(ProtocolViolation(
                "it keeps opening streams without reading the responses",
            ))?;
            self.outbox.push(Frame::new(kind, id, Bytes::new()), Some(permit));
        }
        Ok(())
    }

    /// Aborts all requests and streams.
    fn abort_all(&self) {
        let (calls, streams) = {
            let mut open_requests = self.open_requests.lock();
            open_requests.ended = true;
            let streams = std::mem::take(&mut open_requests.streams);
            (std::mem::take(&mut open_requests.calls), streams)
        };
        // Callers read the reason once their sender is dropped.
        drop(calls);
        streams.values().for_each(|stream| stream.abort());
        self.requests.close();
        self.request_bytes.close();
        self.outbox.close();
    }

    /// Sends a ping that carries this node's introduction, the opaque data from its handshake
    /// policy.
    pub(crate) fn ping(&self, introduction: Bytes) {
        self.outbox.push(Frame::new(FrameKind::Ping, 0, introduction), None);
    }

    /// Opens a stream and serves it until it ends.
    pub(crate) async fn open_stream(&self, request: Bytes, channels: StreamChannels) {
        let Ok(permit) = self.outbox.acquire_permit(request.len()).await else {
            return;
        };
        let (stream, incoming_items) = StreamState::new();
        let id = {
            let mut open_requests = self.open_requests.lock();
            if open_requests.ended {
                return;
            }
            open_requests.last_id += 1;
            let id = open_requests.last_id;
            open_requests.streams.insert(id, Arc::clone(&stream));
            self.outbox.push(Frame::new(FrameKind::Open, id, request), Some(permit));
            id
        };
        self.run_stream(id, stream, incoming_items, channels).await;
    }

    /// Adds a stream that the peer opened; `None` if there are too many.
    pub(super) fn add_stream(
        &self,
        id: u64,
        streams_max: usize,
    ) -> Option<(Arc<StreamState>, mpsc::UnboundedReceiver<Bytes>)> {
        let mut open_requests = self.open_requests.lock();
        if open_requests.ended || open_requests.streams.len() >= streams_max {
            return None;
        }
        let (stream, incoming_items) = StreamState::new();
        open_requests.streams.insert(id, Arc::clone(&stream));
        Some((stream, incoming_items))
    }

    pub(super) async fn run_stream(
        &self,
        id: u64,
        stream: Arc<StreamState>,
        incoming_items: mpsc::UnboundedReceiver<Bytes>,
        channels: StreamChannels,
    ) {
        let runner = StreamRunner { connection: self, id, state: &stream };
        runner.run(incoming_items, channels).await;
        self.open_requests.lock().streams.remove(&id);
    }
}
