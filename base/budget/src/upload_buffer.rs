//! Buffer for bytes that a client sends, charged as they arrive.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;

use crate::{
    MemoryPool, MemoryUse, OutOfMemory, Reservation, ResourceOwner,
    ledger::{Demand, Evictable},
    pool::PROGRESS_TIMEOUT,
};

/// Maximum bytes that are reserved before they arrive. A smaller reservation doubles.
const GROWTH_MAX: u64 = 1 << 20;

/// Length from which the buffer is allocated for the whole upload, because a reallocation would
/// hold it twice. Pages take no memory until they are written.
const PREALLOCATION_LEN_MIN: u64 = 4 << 20;

/// Bytes between reports of progress: two seconds at the minimum rate.
const REPORT_BYTES: u64 = 32 << 10;

/// Bytes after which an upload yields its worker. Reads from a fast client never block, and tokio's
/// budget allows 128 of them.
const YIELD_BYTES: u64 = 64 << 10;

/// Unfinished upload. While others wait for memory, the pool may evict it; all calls then fail.
///
/// `E` holds the earlier messages of the same command, which are evicted with it. It must not
/// contain a [`Reservation`].
pub struct UploadBuffer<E = ()> {
    contents: Arc<Contents<E>>,
    reservation: Reservation,
    progress_timeout: Duration,
    earlier_bytes: u64,
    len: u64,
    reserved_len: u64,
    reported_len: u64,
    len_max: u64,
    peak: u64,
    is_announced: bool,
}

type Contents<E> = Mutex<Option<(Vec<u8>, E)>>;

impl<E: Send> Evictable for Contents<E> {
    fn evict(&self) {
        *self.lock() = None;
    }
}

impl<E: Default + Send + 'static> UploadBuffer<E> {
    /// Creates an empty buffer, which holds no memory.
    pub fn new(pool: &MemoryPool, memory_use: MemoryUse, owner: ResourceOwner) -> UploadBuffer<E> {
        UploadBuffer::resume(pool.open(memory_use, owner), E::default(), 0)
    }

    /// Creates the buffer for a command's next message. The earlier ones keep `earlier_bytes` of
    /// their reservation.
    pub fn resume(reservation: Reservation, earlier: E, earlier_bytes: u64) -> UploadBuffer<E> {
        let contents = Arc::new(Mutex::new(Some((Vec::new(), earlier))));
        {
            let mut ledger = reservation.ledger();
            let request = ledger.request_mut(reservation.id);
            request.upload = Some(Arc::clone(&contents) as _);
            request.clock.set_running(true);
            if request.charge.bytes() > earlier_bytes {
                ledger.shrink(reservation.id, earlier_bytes);
            }
        }
        UploadBuffer {
            contents,
            reservation,
            progress_timeout: PROGRESS_TIMEOUT,
            earlier_bytes,
            len: 0,
            reserved_len: 0,
            reported_len: 0,
            len_max: 0,
            peak: 0,
            is_announced: false,
        }
    }

    /// Sets the time without progress in the pool after which a wait fails.
    pub fn set_progress_timeout(&mut self, progress_timeout: Duration) {
        self.progress_timeout = progress_timeout;
    }

    /// Declares the length that the client announced, and the `peak` memory for processing it.
    /// This reserves nothing. Raising it later risks eviction if memory is short.
    pub fn announce(&mut self, len: u64, peak: u64) {
        (self.len_max, self.peak, self.is_announced) = (len, peak, true);
    }

    /// Like [`UploadBuffer::announce`], for an upload of which only the size limit is known.
    pub fn set_limit(&mut self, len_max: u64, peak: u64) {
        (self.len_max, self.peak, self.is_announced) = (len_max, peak, false);
    }

    /// Number of bytes received.
    pub fn received(&self) -> u64 {
        self.len
    }

    /// Calls `read` with the bytes received, which are empty after an eviction. It must not use
    /// the buffer or its pool.
    pub fn inspect<R>(&self, read: impl FnOnce(&[u8]) -> R) -> R {
        let contents = self.contents.lock();
        read(contents.as_ref().map_or(&[][..], |(bytes, _)| bytes))
    }

    /// Total time spent waiting for memory.
    pub fn waited(&self) -> Duration {
        self.reservation.waited
    }

    /// Appends bytes, waiting for memory if necessary.
    ///
    /// # Errors
    /// Fails if the upload was evicted, or the pool makes no progress.
    pub async fn push(&mut self, bytes: &[u8]) -> Result<(), OutOfMemory> {
        if let Some(len) = self.len_to_reserve(bytes) {
            let claim = self.earlier_bytes + self.peak.max(len);
            let demand = Demand {
                bytes: self.earlier_bytes + len,
                expected: if self.is_announced { claim } else { 0 },
                claim,
            };
            self.reservation.grow(demand, self.progress_timeout).await?;
            self.reserved_len = len;
        }
        self.append(bytes)?;
        if self.len % YIELD_BYTES < bytes.len() as u64 {
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Appends bytes without waiting. Memory that is reserved only in this way may be held during
    /// any wait.
    ///
    /// # Errors
    /// Fails if the upload was evicted, or exceeds its owner's share.
    pub fn try_push(&mut self, bytes: &[u8]) -> Result<(), OutOfMemory> {
        if let Some(len) = self.len_to_reserve(bytes) {
            let (id, mut ledger) = (self.reservation.id, self.reservation.ledger());
            while !ledger.try_grow(id, Demand::headroom(self.earlier_bytes + len)) {
                if ledger.request_mut(id).is_refused || !ledger.evict_for(id, Duration::ZERO) {
                    ledger.refuse(id);
                    return Err(OutOfMemory);
                }
            }
            self.reserved_len = len;
        }
        self.append(bytes)
    }

    /// Waits for the `peak` memory for processing the bytes, and ends the upload.
    ///
    /// # Errors
    /// See [`UploadBuffer::push`].
    pub async fn finish(mut self, peak: u64) -> Result<(Vec<u8>, E, Reservation), OutOfMemory> {
        self.report_progress();
        let demand = Demand::exactly(self.earlier_bytes + peak);
        self.reservation.grow(demand, self.progress_timeout).await?;
        self.into_parts()
    }

    /// Ends the upload with the memory that it has. It can no longer be evicted.
    ///
    /// # Errors
    /// Fails if the upload was evicted.
    pub fn into_parts(self) -> Result<(Vec<u8>, E, Reservation), OutOfMemory> {
        {
            let mut ledger = self.reservation.ledger();
            let request = ledger.request_mut(self.reservation.id);
            request.upload = None;
            request.clock.set_running(false);
        }
        let (bytes, earlier) = self.contents.lock().take().ok_or(OutOfMemory)?;
        Ok((bytes, earlier, self.reservation))
    }

    fn len_to_reserve(&self, more: &[u8]) -> Option<u64> {
        let len = self.len + more.len() as u64;
        (len > self.reserved_len).then(|| (len + len.min(GROWTH_MAX)).min(self.len_max).max(len))
    }

    fn append(&mut self, more: &[u8]) -> Result<(), OutOfMemory> {
        {
            let mut contents = self.contents.lock();
            let (bytes, _) = contents.as_mut().ok_or(OutOfMemory)?;
            if bytes.capacity() - bytes.len() < more.len() {
                let capacity = match self.reserved_len >= PREALLOCATION_LEN_MIN {
                    true => self.len_max.max(self.reserved_len),
                    false => self.reserved_len,
                };
                // If the system does not overcommit, the buffer grows as usual.
                let _ = bytes.try_reserve_exact((capacity - self.len) as usize);
            }
            bytes.extend_from_slice(more);
        }
        self.len += more.len() as u64;
        if self.len - self.reported_len >= REPORT_BYTES {
            self.report_progress();
        }
        Ok(())
    }

    fn report_progress(&mut self) {
        let received = self.len - std::mem::replace(&mut self.reported_len, self.len);
        let mut ledger = self.reservation.ledger();
        let request = ledger.request_mut(self.reservation.id);
        (request.clock).record_progress(received, request.charge.bytes());
    }
}
