//! Memory used by incoming messages. The servers reserve memory by these numbers, and configuration
//! validation uses them to check that the limits are consistent.

/// Most bytes of a message that are on their way to a shard: sixteen chunks, and their frames.
pub const STORE_UPLOAD_BYTES_MAX: u64 = 8 << 20;

/// Limit on the total size of a MULTIAPPEND (RFC 3502), as a multiple of the limit per message.
pub const APPEND_TOTAL_FACTOR: u64 = 2;

/// Returns the memory for storing a message of `size` bytes. Two forms of it exist at a time: as
/// received and as edited, and then as edited and as compressed chunks.
pub const fn message_peak(size: u64) -> u64 {
    let in_transit = match size < STORE_UPLOAD_BYTES_MAX {
        true => size,
        false => STORE_UPLOAD_BYTES_MAX,
    };
    size.saturating_mul(2).saturating_add(in_transit)
}

/// Like [`message_peak`], with two more forms: a hook's new body and the message around it, and
/// later a journal report and its compressed chunks.
pub const fn copied_message_peak(size: u64) -> u64 {
    message_peak(size).saturating_add(size.saturating_mul(2))
}

/// Returns the smallest memory pool for messages of `size_max` bytes. Large messages get three
/// quarters of a pool; the margin lets others arrive while the largest is stored.
pub const fn pool_memory_min(size_max: u64) -> u64 {
    message_peak(size_max).saturating_mul(5) / 3
}
