//! Buffer for the message that a session receives, within the node's memory pool.

use std::time::Duration;

use mailrook_store_api::budget::{
    MemoryUse, OutOfMemory, Reservation, ResourceOwner, UploadBuffer,
};
use mailrook_types::message_memory::{copied_message_peak, message_peak};

use crate::server::SmtpServerState;

/// Part by which a message is expected to exceed its SIZE, which is an estimate (RFC 1870 §6).
/// Some clients count a line end as one octet.
const SIZE_MARGIN_DIVISOR: u64 = 16;

/// Octets of the message that is being received.
pub(crate) struct MessageBuffer {
    /// After an error, further data is discarded, and the message is deferred.
    upload: Result<Box<UploadBuffer>, OutOfMemory>,
    expected_size: u64,
    size_max: u64,
    /// Memory for the delivery of a message, by its size.
    peak: fn(u64) -> u64,
}

impl MessageBuffer {
    /// Creates an empty buffer. `size` is the SIZE parameter of MAIL. `is_copied` is true if a hook
    /// or a journal may get the message.
    pub(crate) fn new(
        shared: &SmtpServerState,
        owner: ResourceOwner,
        size: Option<u64>,
        is_copied: bool,
    ) -> MessageBuffer {
        let peak: fn(u64) -> u64 = match is_copied {
            true => copied_message_peak,
            false => message_peak,
        };
        let size_max = shared.settings.smtp.message_size_max.0;
        let size = size.unwrap_or(0).min(size_max);
        let expected_size = size_max.min(size + size / SIZE_MARGIN_DIVISOR);
        let pool = shared.dependencies.mailstore.memory_pool();
        let mut upload = Box::new(UploadBuffer::new(pool, MemoryUse::Smtp, owner));
        upload.set_progress_timeout(shared.settings.timeouts.memory);
        upload.announce(expected_size, peak(expected_size));
        MessageBuffer { upload: Ok(upload), expected_size, size_max, peak }
    }

    /// Appends message data. Returns the time that this had to wait for memory.
    pub(crate) async fn push(&mut self, text: &[u8]) -> Duration {
        let Ok(upload) = &mut self.upload else {
            return Duration::ZERO;
        };
        if upload.received() + text.len() as u64 > self.expected_size {
            upload.set_limit(self.size_max, (self.peak)(self.size_max));
        }
        let waited_before = upload.waited();
        let pushed = upload.push(text).await;
        let waited = upload.waited() - waited_before;
        if let Err(error) = pushed {
            self.upload = Err(error);
        }
        waited
    }

    /// Calls `read` with the data received so far, unless it was discarded.
    pub(crate) fn inspect<R>(&self, read: impl FnOnce(&[u8]) -> R) -> Option<R> {
        self.upload.as_ref().ok().map(|upload| upload.inspect(read))
    }

    /// Returns the octets, once there is memory for their delivery.
    pub(crate) async fn finish(self) -> Result<(Vec<u8>, Reservation), OutOfMemory> {
        let upload = self.upload?;
        let peak = (self.peak)(upload.received());
        let (octets, (), memory) = upload.finish(peak).await?;
        Ok((octets, memory))
    }
}
