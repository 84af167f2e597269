//! Identifiers assigned by the store. They are immutable and never reused.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

macro_rules! numeric_id {
    ($(#[$doc:meta])* $name:ident, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        pub struct $name(pub u64);

        impl $name {
            /// Parses only the canonical display form, so that each id has exactly one text. The
            /// largest number is reserved for the store's own use, and no client may name it.
            pub fn parse(text: &str) -> Option<$name> {
                parse_decimal(text.strip_prefix($prefix)?).filter(|id| *id < u64::MAX).map($name)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}

/// Reads a number without a sign and without leading zeros.
fn parse_decimal(digits: &str) -> Option<u64> {
    let is_plain = digits.bytes().all(|byte| byte.is_ascii_digit());
    let is_shortest = digits == "0" || !digits.starts_with('0');
    digits.parse().ok().filter(|_| is_plain && is_shortest)
}

numeric_id!(
    /// Node id. Chosen at random when the data directory is created; never zero.
    NodeId,
    "n"
);
numeric_id!(
    /// Account id; stable across renames.
    AccountId,
    "a"
);
numeric_id!(
    /// Mailbox id, unique within its account. It survives RENAME (RFC 8474 §5.1, MAILBOXID).
    MailboxId,
    "m"
);
numeric_id!(
    /// Message id, unique within its account. It survives COPY and MOVE (RFC 8474 §5.2, EMAILID).
    MessageId,
    "e"
);
numeric_id!(
    /// Thread of messages within its account (RFC 8474 §5.3, THREADID).
    ThreadId,
    "t"
);

/// Shard: a Raft group that holds accounts and slices of the cluster-wide tables. Zero is the meta group.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub struct ShardId(pub u32);

impl ShardId {
    /// Meta group, which holds the directory, the placement and the settings.
    pub const META: ShardId = ShardId(0);
}

/// Maximum shards with a replica on one node. With the meta group this makes 64 Raft groups, a
/// limit set by openraft's idle cost.
pub const SHARDS_MAX: u32 = 63;

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// BLAKE3 hash of a raw message; the storage key of its body.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub struct BlobHash(pub [u8; 32]);

impl fmt::Debug for BlobHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BlobHash({self})")
    }
}

impl fmt::Display for BlobHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Random ID of a message body that is uploaded to a shard in chunks, chosen by the node that
/// proposes the command. The chunks are permanently stored under this ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UploadId(pub u128);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_read_as_they_are_shown() {
        for number in [0, 1, 10, u64::MAX - 1] {
            let id = MessageId(number);
            assert_eq!(MessageId::parse(&id.to_string()), Some(id));
        }
        for text in ["", "e", "1", "m1", "e01", "e+1", "e-1", "e1 ", "e18446744073709551616"] {
            assert_eq!(MessageId::parse(text), None, "{text}");
        }
        assert_eq!(MailboxId::parse(&MailboxId(u64::MAX).to_string()), None);
    }
}
