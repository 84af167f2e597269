//! Confirms that the client received its replies, during the session and when it ends.

use mailrook_store_api::shard::EnqueueAckConfirmation;
use tokio::{io::AsyncWriteExt, time::timeout};
use tracing::debug;

use super::{FINAL_REPLY_TIMEOUT, SessionDriver};
use crate::acknowledgements::CLIENT_ACK_TIMEOUT;

impl SessionDriver {
    /// Registers the session as closing. A message with identical bytes then waits until it is
    /// known whether this client received its `250`.
    pub(super) fn register_closing(&mut self) {
        let in_doubt = self.confirmations.unconfirmed_keys();
        if self.closing_session.is_none()
            && !in_doubt.is_empty()
            && self.confirmations.is_confirmed_by_close()
        {
            self.closing_session = Some(self.shared.closing_sessions.register(in_doubt));
        }
    }

    /// Closes the connection, and stores which replies the client has received.
    pub(super) async fn end_connection(&mut self) {
        let is_in_doubt = self.closing_session.is_some() && self.session.output().is_empty();
        let mut stream = self.stream.take();
        if self.is_confirmed_by_write() {
            self.confirm_all();
        } else if let Some(stream) = stream.take_if(|_| is_in_doubt)
            && stream.close_acknowledged(CLIENT_ACK_TIMEOUT).await
        {
            self.confirm_all();
        }
        self.store_confirmations().await;
        self.wait_for_queue_confirmations().await;
        self.closing_session = None;
        if let Some(mut stream) = stream {
            // TLS sends a closing alert; the client may be gone already.
            let _ = timeout(FINAL_REPLY_TIMEOUT, stream.shutdown()).await;
        }
    }

    /// True if pending `250` replies count as received without proof, because they were written to
    /// a device that was still connected.
    pub(super) fn is_confirmed_by_write(&self) -> bool {
        let permission = self.relay_permission.as_ref();
        permission.is_some_and(|permission| !permission.is_for_programs())
            && self.confirmations.has_unconfirmed()
            && self.confirmations.is_confirmed_by_close()
            && self.session.output().is_empty()
            && !self.input.has_ended()
    }

    /// Records that the client has received all `250` replies sent so far.
    pub(super) fn confirm_all(&mut self) {
        let queued = self.confirmations.confirm_all();
        self.confirm_queued(queued);
    }

    /// Confirms queued messages whose acknowledgement the client has received.
    pub(super) fn confirm_queued(&mut self, queued: Vec<EnqueueAckConfirmation>) {
        if let (Some(outgoing), Some(last)) = (&self.shared.outgoing, queued.last()) {
            self.confirmed = Some(last.key);
            outgoing.confirmer.confirm(queued);
        }
    }

    /// Waits until the store has recorded that the client received the `250` for its queued
    /// messages.
    pub(super) async fn wait_for_queue_confirmations(&mut self) {
        if let (Some(outgoing), Some(key)) = (&self.shared.outgoing, self.confirmed.take())
            && let Err(error) = outgoing.confirmer.wait_until_stored(&key).await
        {
            debug!(%error, "cannot yet record that a client received the 250 reply for queued mail");
        }
    }

    pub(super) async fn store_confirmations(&mut self) {
        let seen = self.confirmations.confirmed().to_vec();
        let taken = self.confirmations.in_flight();
        if seen.is_empty() && taken.is_empty() {
            return;
        }
        let mailstore = &self.shared.dependencies.mailstore;
        let stored = async {
            mailstore.confirm_delivery_acks(seen).await?;
            mailstore.flush_confirmations(taken).await
        };
        match stored.await {
            Ok(()) => self.confirmations.mark_stored(),
            // The confirmations are resent with the next message or at the end of the session. At
            // worst, a message that is deliberately resent within a week is treated as a retry.
            Err(error) => debug!(%error, "cannot record which 250 replies the client received"),
        }
    }
}
