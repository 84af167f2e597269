//! Memory used by incoming messages. The servers reserve memory by these numbers, and configuration
//! validation uses them to check that the limits are consistent.

/// Granularity of SMTP memory accounting, in bytes: one page, which is about the size of most
/// messages.
pub const SMTP_MEMORY_UNIT: u64 = 4096;

/// Maximum growth step of an SMTP message buffer, in bytes. The buffer doubles up to this step,
/// which bounds the unused space.
pub const SMTP_BUFFER_GROWTH_MAX: usize = 1 << 20;

/// Limit on the total size of a MULTIAPPEND (RFC 3502), as a multiple of the limit per message.
pub const APPEND_TOTAL_FACTOR: u64 = 2;

/// Maximum memory lost to rounding in one APPEND, in bytes: each of up to a thousand messages is
/// rounded up to a KiB.
const APPEND_ROUNDING_MAX: u64 = 1 << 20;

/// Returns the minimum SMTP memory limit that fits a message of `size_max` bytes. With less, the
/// largest messages would be deferred with 452 forever.
pub const fn smtp_memory_min(size_max: u64) -> u64 {
    size_max.saturating_add(SMTP_BUFFER_GROWTH_MAX as u64 + SMTP_MEMORY_UNIT)
}

/// Returns the minimum APPEND memory limit for messages of up to `append_limit` bytes. With less,
/// the largest APPEND would be deferred forever.
pub const fn append_memory_min(append_limit: u64) -> u64 {
    append_limit
        .saturating_mul(APPEND_TOTAL_FACTOR)
        .saturating_add(APPEND_ROUNDING_MAX)
}
