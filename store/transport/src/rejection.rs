//! Reasons for rejecting a peer's connections.

use std::fmt;

/// Machine-readable rejection reason, which the rejected node acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRejectionCode {
    /// Any other reason, which may be transient or may need an administrator.
    Unspecified,
    /// The data directory generation in the node's hello or ping indicates that the directory is an
    /// old copy. A newer message may simply have arrived first, so the rejected node makes the
    /// final decision.
    StaleData {
        /// Latest data directory generation that the node has reported; at most 56 bits.
        known_generation: u64,
    },
    /// According to its startup information, the node's data directory was an old copy when it was
    /// opened.
    OpenedStaleData {
        /// Latest data directory generation reported before the node started; at most 56 bits.
        known_generation: u64,
    },
    /// The node was removed from the cluster or replaced.
    Removed,
    /// The other node of the pair has taken over from this one.
    TakenOver {
        /// Number of the takeover; at most 56 bits.
        takeover: u64,
    },
}

/// Number of low bits that hold the reason in the encoded code. The higher bits hold the
/// variant's number.
const REASON_BITS: u32 = 8;
const STALE_DATA: u64 = 1;
const REMOVED: u64 = 2;
const OPENED_STALE_DATA: u64 = 3;
const TAKEN_OVER: u64 = 4;

impl PeerRejectionCode {
    /// Encodes the code for a frame. New numbers may be added.
    pub(crate) fn to_wire(self) -> u64 {
        match self {
            PeerRejectionCode::Unspecified => 0,
            PeerRejectionCode::StaleData { known_generation } => {
                known_generation << REASON_BITS | STALE_DATA
            }
            PeerRejectionCode::OpenedStaleData { known_generation } => {
                known_generation << REASON_BITS | OPENED_STALE_DATA
            }
            PeerRejectionCode::Removed => REMOVED,
            PeerRejectionCode::TakenOver { takeover } => takeover << REASON_BITS | TAKEN_OVER,
        }
    }

    pub(crate) fn from_wire(number: u64) -> PeerRejectionCode {
        let known_generation = number >> REASON_BITS;
        match number & ((1 << REASON_BITS) - 1) {
            STALE_DATA => PeerRejectionCode::StaleData { known_generation },
            OPENED_STALE_DATA => PeerRejectionCode::OpenedStaleData { known_generation },
            REMOVED => PeerRejectionCode::Removed,
            TAKEN_OVER => PeerRejectionCode::TakenOver { takeover: number >> REASON_BITS },
            // This may be a code from a newer version. The message still explains the reason.
            _ => PeerRejectionCode::Unspecified,
        }
    }
}

/// Reason why a node rejects a peer's connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerRejection {
    /// Machine-readable reason, for the rejected node.
    pub code: PeerRejectionCode,
    /// Human-readable reason.
    pub message: String,
}

impl From<String> for PeerRejection {
    fn from(message: String) -> PeerRejection {
        let code = PeerRejectionCode::Unspecified;
        PeerRejection { code, message }
    }
}

impl From<&str> for PeerRejection {
    fn from(message: &str) -> PeerRejection {
        message.to_owned().into()
    }
}

impl std::error::Error for PeerRejection {}

impl fmt::Display for PeerRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::PeerRejectionCode;

    #[test]
    fn codes_are_stable() {
        for (number, code) in [
            (0, PeerRejectionCode::Unspecified),
            (0x0012_3401, PeerRejectionCode::StaleData { known_generation: 0x1234 }),
            (2, PeerRejectionCode::Removed),
            (0x0012_3403, PeerRejectionCode::OpenedStaleData { known_generation: 0x1234 }),
            (0x0304, PeerRejectionCode::TakenOver { takeover: 3 }),
        ] {
            assert_eq!(code.to_wire(), number);
            assert_eq!(PeerRejectionCode::from_wire(number), code);
        }
        assert_eq!(PeerRejectionCode::from_wire(5), PeerRejectionCode::Unspecified);
    }
}
