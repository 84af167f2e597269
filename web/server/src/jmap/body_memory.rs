//! Charges JMAP requests and responses, over HTTP and WebSocket, to the node's memory pool.
//!
//! A request is charged from its first byte until it has run, and a response until it is sent. A
//! request that does not fit is refused: its methods may wait for memory, so its body must not.
//!
//! A response is never refused, because its request has had its effects. It can therefore take a
//! user beyond the share. That excess blocks only this user's requests, so that one client that
//! stops reading cannot block the node.

use bytes::Bytes;
use mailrook_store_api::budget::{
    MemoryPool, MemoryUse, OutOfMemory, Reservation, ResourceOwner, UploadBuffer,
};
use mailrook_types::AccountId;

/// Error text for a request that does not fit into the pool.
pub(super) const NO_MEMORY: &str = "too much data is in transit; try again later";

/// Source of charged buffers.
#[derive(Clone)]
pub(super) struct BodyMemory {
    pub(super) pool: MemoryPool,
    pub(super) request_bytes_max: u64,
}

/// Body of a request that is being received.
pub(super) struct RequestBuffer {
    upload: UploadBuffer,
    bytes_max: u64,
}

/// Complete body of a request or response, which is charged to a user.
pub(super) struct BodyBuffer {
    bytes: Vec<u8>,
    reservation: Reservation,
}

/// Reason why a request cannot be received.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum BufferError {
    /// The request exceeds `maxSizeRequest`.
    TooLarge,
    /// The user's share of the pool is exhausted, or the request stalled and was evicted.
    NoMemory,
}

impl BodyMemory {
    /// Returns an empty buffer for a request.
    pub(super) fn request(&self, user: AccountId) -> RequestBuffer {
        let (owner, bytes_max) = (ResourceOwner::Account(user.0), self.request_bytes_max);
        let mut upload = UploadBuffer::new(&self.pool, MemoryUse::Jmap, owner);
        upload.set_limit(bytes_max, bytes_max);
        RequestBuffer { upload, bytes_max }
    }

    /// Charges a response until the last slice of the result is dropped.
    pub(super) fn response(&self, user: AccountId, mut bytes: Vec<u8>) -> Bytes {
        bytes.shrink_to_fit();
        let owner = ResourceOwner::Account(user.0);
        let reservation = self.pool.charge(MemoryUse::Jmap, owner, bytes.len() as u64);
        Bytes::from_owner(BodyBuffer { bytes, reservation })
    }
}

impl RequestBuffer {
    /// Checks that the request may grow by `more` bytes without exceeding `maxSizeRequest`.
    pub(super) fn check_size(&self, more: usize) -> Result<(), BufferError> {
        match more as u64 > self.bytes_max - self.upload.received() {
            true => Err(BufferError::TooLarge),
            false => Ok(()),
        }
    }

    pub(super) fn append(&mut self, piece: &[u8]) -> Result<(), BufferError> {
        self.check_size(piece.len())?;
        Ok(self.upload.try_push(piece)?)
    }

    pub(super) fn finish(self) -> Result<BodyBuffer, BufferError> {
        let (bytes, (), reservation) = self.upload.into_parts()?;
        Ok(BodyBuffer { bytes, reservation })
    }
}

impl BodyBuffer {
    /// Frees the bytes, and keeps their charge for the parsed request.
    pub(super) fn into_reservation(self) -> Reservation {
        self.reservation
    }
}

impl AsRef<[u8]> for BodyBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl From<OutOfMemory> for BufferError {
    fn from(_: OutOfMemory) -> BufferError {
        BufferError::NoMemory
    }
}
