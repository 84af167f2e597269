//! Detection of delayed duplicates: transmissions that arrive after their client has timed out,
//! resent the message through another front end, and seen the acknowledgement.
//!
//! A delayed duplicate started before the message was accepted, whereas a deliberate resend of the
//! same bytes starts afterwards. The deduplication key of a confirmed message is therefore kept for
//! [`CONFIRMED_KEY_RETENTION`](crate::limits::CONFIRMED_KEY_RETENTION), together with the time at
//! which the message was accepted.

use mailrook_kv::{KvError, ReadView};
use mailrook_types::Timestamp;

use crate::{CommandRefusal, apply::rewind_time::has_rewound, transmissions::AcceptedTransmission};

/// True if the record was dated by a clock that ran ahead. It then counts as absent; otherwise
/// every transmission would look like an earlier one and be dropped.
///
/// Only a shard that has been rewound applies this rule. A move can carry a future timestamp to
/// any other shard, where versions below the rewind's feature level honour the record.
pub(crate) fn is_stale(
    known: Option<AcceptedTransmission>,
    view: &dyn ReadView,
    now: i64,
) -> Result<bool, KvError> {
    Ok(known.is_some_and(|known| known.accepted_ms > now) && has_rewound(view)?)
}

/// Start time of the transmission that a command belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransmissionTime {
    /// The start time is unknown: the command has an older format, or the mail was not sent by a
    /// client.
    Unknown,
    /// The start time is not included yet. The proposer looks it up only if the shard needs it,
    /// because that costs a request.
    OnRequest,
    /// Log time at which the transmission started.
    At(i64),
}

impl TransmissionTime {
    /// Creates the time from the `begun` field of a transmission command.
    pub(crate) fn new(begun: Option<Timestamp>) -> TransmissionTime {
        begun.map_or(TransmissionTime::OnRequest, |at| TransmissionTime::At(at.0))
    }

    /// True if this transmission duplicates a known message with the same deduplication key, and
    /// false if it is a new message. `known` is `None` for a message that was stored without times.
    ///
    /// # Errors
    /// Fails if the result depends on the transmission's start time, and the command does not
    /// include it.
    pub(crate) fn repeats(
        self,
        known: Option<AcceptedTransmission>,
    ) -> Result<bool, CommandRefusal> {
        match (known, self) {
            (Some(known), _) if !known.is_confirmed => Ok(true),
            (None, _) => Ok(true),
            (Some(_), TransmissionTime::Unknown) => Ok(false),
            (Some(_), TransmissionTime::OnRequest) => Err(CommandRefusal::TransmissionTimeNeeded),
            (Some(known), TransmissionTime::At(begun_ms)) => Ok(begun_ms < known.accepted_ms),
        }
    }

    /// Returns the record to store for a message accepted at log time `now`, whether for the first
    /// time or again. A delayed duplicate changes nothing.
    pub(crate) fn accept(
        self,
        known: Option<AcceptedTransmission>,
        now: i64,
    ) -> Option<AcceptedTransmission> {
        match (known, self) {
            (Some(known), _) if known.is_confirmed => Some(known),
            (known, TransmissionTime::Unknown) => known,
            (_, TransmissionTime::OnRequest | TransmissionTime::At(_)) => {
                Some(AcceptedTransmission { accepted_ms: now, is_confirmed: false })
            }
        }
    }
}
