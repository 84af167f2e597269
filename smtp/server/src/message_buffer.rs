//! Buffer for the message that a session receives, within the memory budget of all sessions.

use std::time::Duration;

use mailrook_types::message_memory::{
    SMTP_BUFFER_GROWTH_MAX as BUFFER_GROWTH_MAX, SMTP_MEMORY_UNIT as MEMORY_UNIT,
};

use crate::memory_budget::{MemoryReservation, MemoryShare};

/// Octets of the message that is being received.
pub(crate) struct MessageBuffer {
    budget: MemoryShare,
    patience: Duration,
    octets: Vec<u8>,
    reservation: Option<MemoryReservation>,
    /// True if no memory was available: the message is deferred, and further data is discarded.
    overflowed: bool,
}

impl MessageBuffer {
    /// Creates an empty buffer.
    pub(crate) fn new(memory: MemoryShare, time_limit: Duration) -> MessageBuffer {
        MessageBuffer {
            budget: memory,
            patience: time_limit,
            octets: Vec::new(),
            reservation: None,
            overflowed: false,
        }
    }

    /// Appends message data, waiting for the memory budget if necessary.
    pub(crate) async fn push(&mut self, text: &[u8]) {
        if self.overflowed {
            return;
        }
        let needed = self.octets.len() + text.len();
        if needed > self.octets.capacity() {
            let doubled = self.octets.capacity()
                + self
                    .octets
                    .capacity()
                    .clamp(MEMORY_UNIT as usize, BUFFER_GROWTH_MAX);
            self.grow(needed.max(doubled)).await;
        }
        if !self.overflowed {
            self.octets.extend_from_slice(text);
        }
    }

    async fn grow(&mut self, capacity: usize) {
        let units = |octets: usize| {
            u32::try_from((octets as u64).div_ceil(MEMORY_UNIT)).unwrap_or(u32::MAX)
        };
        let have = self
            .reservation
            .as_ref()
            .map_or(0, MemoryReservation::units);
        let more = units(capacity).saturating_sub(have);
        match self.budget.reserve(more, self.patience).await {
            Some(room) => {
                match &mut self.reservation {
                    Some(held) => held.merge(room),
                    None => self.reservation = Some(room),
                }
                self.octets.reserve_exact(capacity - self.octets.len());
            }
            None => {
                self.overflowed = true;
                self.octets = Vec::new();
                self.reservation = None;
            }
        }
    }

    /// True if there was not enough memory for the message.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.overflowed
    }

    /// Message data received so far.
    pub(crate) fn octets(&self) -> &[u8] {
        &self.octets
    }

    /// Returns the octets with their memory reservation.
    pub(crate) fn into_parts(self) -> (Vec<u8>, Option<MemoryReservation>) {
        (self.octets, self.reservation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory_budget::MemoryBudget;

    #[tokio::test]
    async fn waits_for_memory_and_gives_up() {
        let memory = MemoryBudget::new(4 * MEMORY_UNIT);
        let mut first = MessageBuffer::new(
            memory.share(None, 4 * MEMORY_UNIT),
            Duration::from_millis(50),
        );
        first.push(&[b'x'; 12_000]).await;
        assert_eq!(memory.available_units(), 1);
        let mut second = MessageBuffer::new(
            memory.share(None, 4 * MEMORY_UNIT),
            Duration::from_millis(50),
        );
        second.push(&[b'y'; 5_000]).await;
        assert!(second.is_out_of_memory() && !first.is_out_of_memory());
        drop(first);
        assert_eq!(memory.available_units(), 4);
        let mut third = MessageBuffer::new(
            memory.share(None, 4 * MEMORY_UNIT),
            Duration::from_millis(50),
        );
        for _ in 0..16 {
            third.push(&[b'z'; 1024]).await;
        }
        assert_eq!(
            (third.octets().len(), third.is_out_of_memory()),
            (16_384, false)
        );
    }
}
