//! One end of a flow-controlled stream.
//!
//! Each direction has a window, measured in items and bytes. The sender blocks when the window is
//! exhausted, and the receiver returns credit in batches as items are consumed. A slow consumer
//! therefore blocks only the sender of its own stream.

use std::sync::{Arc, atomic::Ordering};

use bytes::{Buf, BufMut, Bytes};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

use super::{
    connection::{NodeConnection, ProtocolViolation},
    frame::{Frame, FrameKind},
};
use crate::{ITEM_BYTES_MAX, NodeChannel, STREAM_ITEMS_MAX};

/// Per-direction window of items and bytes that have been sent but not consumed. Below this limit,
/// one more item of any size may be sent.
const WINDOW: FlowSize = FlowSize { items: STREAM_ITEMS_MAX as u32, bytes: 4 << 20 };

/// Minimum credit that is returned at once. A blocked sender has used far more than this, so it
/// always receives credit eventually.
const CREDIT_MIN: FlowSize = FlowSize { items: WINDOW.items / 4, bytes: WINDOW.bytes / 4 };

/// Items buffered for the consumer in addition to the window. Buffered items count as consumed.
const RECEIVE_BUFFER_ITEMS: usize = 1;

/// Items buffered from the producer. The buffer is small, because items may be large.
const SEND_BUFFER_ITEMS: usize = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct FlowSize {
    items: u32,
    bytes: u32,
}

impl FlowSize {
    fn of(item: &Bytes) -> FlowSize {
        // The decoder or `send` has already rejected larger items.
        let bytes = item.len() as u32;
        FlowSize { items: 1, bytes }
    }

    fn plus(self, other: FlowSize) -> Option<FlowSize> {
        Some(FlowSize {
            items: self.items.checked_add(other.items)?,
            bytes: self.bytes.checked_add(other.bytes)?,
        })
    }

    fn minus(self, other: FlowSize) -> Option<FlowSize> {
        Some(FlowSize {
            items: self.items.checked_sub(other.items)?,
            bytes: self.bytes.checked_sub(other.bytes)?,
        })
    }

    /// Returns the size after adding one item; `None` if the window is exhausted.
    fn add_within_window(self, item: FlowSize) -> Option<FlowSize> {
        let is_open = self.items < WINDOW.items && self.bytes < WINDOW.bytes;
        is_open.then(|| self.plus(item))?
    }
}

/// Flow control of one end of a stream.
pub(crate) struct StreamState {
    sending: Mutex<SendWindow>,
    /// Notified when credit arrives or the stream closes.
    changed: Notify,
    /// Receive window; `None` once no more items are expected or wanted.
    receiving: Mutex<Option<ReceiveWindow>>,
}

#[derive(Default)]
struct SendWindow {
    used: FlowSize,
    stopped: bool,
}

struct ReceiveWindow {
    used: FlowSize,
    sender: mpsc::UnboundedSender<Bytes>,
}

/// Channel endpoints through which the connection exchanges items with the stream's user.
pub(crate) struct StreamChannels {
    from_user: mpsc::Receiver<Bytes>,
    to_user: mpsc::Sender<Bytes>,
}

/// Creates the channels between a stream and its user.
pub(crate) fn channels() -> (NodeChannel, StreamChannels) {
    let (outgoing, from_user) = mpsc::channel(SEND_BUFFER_ITEMS);
    let (to_user, incoming) = mpsc::channel(RECEIVE_BUFFER_ITEMS);
    (NodeChannel { outgoing, incoming }, StreamChannels { from_user, to_user })
}

impl StreamState {
    /// Creates the state and the channel for received items, which is bounded by the window.
    pub(crate) fn new() -> (Arc<StreamState>, mpsc::UnboundedReceiver<Bytes>) {
        let (sender, incoming_items) = mpsc::unbounded_channel();
        let used = FlowSize::default();
        let state = StreamState {
            sending: Mutex::default(),
            changed: Notify::new(),
            receiving: Mutex::new(Some(ReceiveWindow { used, sender })),
        };
        (Arc::new(state), incoming_items)
    }

    /// Handles an incoming item. Returns true if it was queued for the consumer.
    pub(crate) fn receive_item(&self, item: Bytes) -> Result<bool, ProtocolViolation> {
        let mut receiving = self.receiving.lock();
        let Some(receiving) = receiving.as_mut() else {
            // The peer sent this item before it learned of the cancellation.
            return Ok(false);
        };
        let used = receiving.used.add_within_window(FlowSize::of(&item));
        receiving.used = used.ok_or(ProtocolViolation("stream flow control window exceeded"))?;
        Ok(receiving.sender.send(item).is_ok())
    }

    /// Handles the peer's end-of-stream frame.
    pub(crate) fn receive_end(&self) {
        *self.receiving.lock() = None;
    }

    /// Handles the peer's credit for consumed items.
    pub(crate) fn receive_credit(&self, mut body: Bytes) -> Result<(), ProtocolViolation> {
        const MALFORMED: ProtocolViolation = ProtocolViolation("malformed flow control credit");
        let (Ok(items), Ok(bytes)) = (body.try_get_u32(), body.try_get_u32()) else {
            return Err(MALFORMED);
        };
        let mut sending = self.sending.lock();
        let used = sending.used.minus(FlowSize { items, bytes });
        sending.used =
            used.ok_or(ProtocolViolation("flow control credit exceeds what was sent"))?;
        drop(sending);
        self.changed.notify_one();
        Ok(())
    }

    /// Handles the peer's request to send no more items.
    pub(crate) fn receive_cancel(&self) {
        self.sending.lock().stopped = true;
        self.changed.notify_one();
    }

    /// Closes both directions.
    pub(crate) fn abort(&self) {
        self.receive_end();
        self.receive_cancel();
    }

    /// Waits until the window allows sending an item. Returns false if no more items may be sent.
    async fn wait_for_window(&self, item: FlowSize) -> bool {
        loop {
            {
                let mut sending = self.sending.lock();
                if sending.stopped {
                    return false;
                }
                if let Some(used) = sending.used.add_within_window(item) {
                    sending.used = used;
                    return true;
                }
            }
            self.changed.notified().await;
        }
    }

    async fn wait_stopped(&self) {
        while !self.sending.lock().stopped {
            self.changed.notified().await;
        }
    }

    fn release_window(&self, size: FlowSize) {
        if let Some(receiving) = self.receiving.lock().as_mut() {
            // Never negative: the consumed items were counted when they arrived.
            receiving.used = receiving.used.minus(size).unwrap_or_default();
        }
    }
}

/// Drives one open stream.
pub(crate) struct StreamRunner<'a> {
    pub(crate) connection: &'a NodeConnection,
    pub(crate) id: u64,
    pub(crate) state: &'a StreamState,
}

impl StreamRunner<'_> {
    /// Runs until both directions have ended.
    pub(crate) async fn run(
        &self,
        incoming_items: mpsc::UnboundedReceiver<Bytes>,
        channels: StreamChannels,
    ) {
        let sending = self.send(channels.from_user);
        let receiving = self.receive(incoming_items, channels.to_user);
        tokio::join!(sending, receiving);
    }

    async fn send(&self, mut from_user: mpsc::Receiver<Bytes>) {
        loop {
            let item = tokio::select! {
                item = from_user.recv() => item,
                () = self.state.wait_stopped() => return,
            };
            let Some(item) = item else {
                return self.push(FrameKind::End, Bytes::new()).await;
            };
            if item.len() > ITEM_BYTES_MAX {
                let (peer, bytes) = (self.connection.peer(), item.len());
                tracing::warn!(%peer, bytes, max = ITEM_BYTES_MAX, "closing a stream because an item is too large");
                return self.push(FrameKind::End, Bytes::new()).await;
            }
            if !self.state.wait_for_window(FlowSize::of(&item)).await {
                return;
            }
            let Ok(permit) = self.connection.outbox.acquire_permit(item.len()).await else {
                return;
            };
            let frame = Frame::new(FrameKind::Item, self.id, item);
            self.connection.outbox.push(frame, Some(permit));
        }
    }

    async fn receive(
        &self,
        mut incoming_items: mpsc::UnboundedReceiver<Bytes>,
        to_user: mpsc::Sender<Bytes>,
    ) {
        let mut credit = FlowSize::default();
        loop {
            if credit.items >= CREDIT_MIN.items || credit.bytes >= CREDIT_MIN.bytes {
                self.give_credit(&mut credit).await;
            }
            let item = tokio::select! {
                item = incoming_items.recv() => item,
                () = to_user.closed() => break,
            };
            let Some(item) = item else {
                return;
            };
            let size = FlowSize::of(&item);
            let sent = to_user.send(item).await;
            self.connection.buffered.fetch_sub(size.bytes as usize, Ordering::Relaxed);
            if sent.is_err() {
                break;
            }
            // Bounded by the window and one item, far below an overflow.
            credit = credit.plus(size).unwrap_or(credit);
        }
        self.cancel_receiving(incoming_items).await;
    }

    async fn give_credit(&self, credit: &mut FlowSize) {
        self.state.release_window(*credit);
        let mut body = Vec::with_capacity(8);
        body.put_u32(credit.items);
        body.put_u32(credit.bytes);
        self.push(FrameKind::Credit, body.into()).await;
        *credit = FlowSize::default();
    }

    async fn cancel_receiving(&self, mut incoming_items: mpsc::UnboundedReceiver<Bytes>) {
        self.state.receive_end();
        while let Ok(item) = incoming_items.try_recv() {
            self.connection.buffered.fetch_sub(item.len(), Ordering::Relaxed);
        }
        self.push(FrameKind::Cancel, Bytes::new()).await;
    }

    /// Enqueues a frame. Waiting for a permit applies backpressure to a peer that opens and closes
    /// streams without reading.
    async fn push(&self, kind: FrameKind, body: Bytes) {
        let frame = Frame::new(kind, self.id, body);
        if let Ok(permit) = self.connection.outbox.acquire_permit(frame.body.len()).await {
            self.connection.outbox.push(frame, Some(permit));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credit(items: u32, bytes: u32) -> Bytes {
        [items.to_be_bytes(), bytes.to_be_bytes()].concat().into()
    }

    #[tokio::test]
    async fn window_limits_items_and_bytes() {
        let (state, _arriving) = StreamState::new();
        let largest = FlowSize { items: 1, bytes: WINDOW.bytes };
        assert!(state.wait_for_window(largest).await);
        let other = FlowSize { items: 1, bytes: 1 };
        {
            let mut waiting = std::pin::pin!(state.wait_for_window(other));
            assert!(futures::poll!(&mut waiting).is_pending());
            state.receive_credit(credit(1, WINDOW.bytes)).unwrap();
            assert!(waiting.await);
        }
        assert!(state.receive_credit(credit(2, 1)).is_err());
        assert!(state.receive_credit(credit(1, 2)).is_err());
        assert!(state.receive_credit(Bytes::from_static(b"short")).is_err());
        for _ in 1..WINDOW.items {
            assert!(state.wait_for_window(FlowSize { items: 1, bytes: 0 }).await);
        }
        let mut waiting = std::pin::pin!(state.wait_for_window(other));
        assert!(futures::poll!(&mut waiting).is_pending());
        state.receive_cancel();
        assert!(!waiting.await);
    }

    #[test]
    fn items_beyond_the_window_are_refused() {
        let (state, mut incoming_items) = StreamState::new();
        for _ in 0..WINDOW.items {
            assert!(state.receive_item(Bytes::from_static(b"x")).unwrap());
        }
        assert!(state.receive_item(Bytes::from_static(b"x")).is_err());
        assert_eq!(incoming_items.len(), STREAM_ITEMS_MAX);
        state.receive_end();
        assert!(!state.receive_item(Bytes::from_static(b"x")).unwrap());
        while incoming_items.try_recv().is_ok() {}
        assert!(incoming_items.is_closed());
    }
}
