//! Layout of the mail queue's keys in the index space. [`crate::key`] has all others.
//!
//! | key | value |
//! |---|---|
//! | `50` | counters of the whole queue |
//! | `51` message | queued message |
//! | `52` message number | job |
//! | `53` destination `00` due message number | waiting job: neither claimed nor held |
//! | `54` destination | state of a destination with jobs |
//! | `55` time destination | time at which the destination is ready: its first job is due, and its backoff has ended |
//! | `56` claim | claim |
//! | `57` time claim | time at which the claim's lease, or the delay after it, ends |
//! | `58` claim message number | job of the claim |
//! | `59` received message | messages by age |
//! | `5a` since message number | job that is held as undeliverable |
//! | `5b` | totals of those jobs; missing if there are none |
//! | `5c` message | original that this queued bounce keeps |

use mailrook_types::Domain;

use crate::{DeliveryJobId, JobClaimId, QueuedMessageId, field_reader::Damage};

pub(crate) const SUMMARY: u8 = 0x50;
pub(crate) const MESSAGE: u8 = 0x51;
pub(crate) const JOB: u8 = 0x52;
pub(crate) const WAITING: u8 = 0x53;
pub(crate) const DESTINATION: u8 = 0x54;
pub(crate) const READY: u8 = 0x55;
pub(crate) const CLAIM: u8 = 0x56;
pub(crate) const CLAIM_EXPIRY: u8 = 0x57;
pub(crate) const CLAIMED: u8 = 0x58;
pub(crate) const MESSAGE_AGE: u8 = 0x59;
pub(crate) const UNDELIVERABLE: u8 = 0x5a;
pub(crate) const UNDELIVERABLE_TOTALS: u8 = 0x5b;
pub(crate) const ORIGINAL: u8 = 0x5c;

/// Terminator of a destination name. Names cannot contain this byte.
const END: u8 = 0;

fn start(tag: u8) -> Vec<u8> {
    let mut key = Vec::with_capacity(48);
    key.push(tag);
    key
}

/// Encodes a time so that it sorts as a number. Flipping the sign bit makes negative times come
/// first.
fn time(time_ms: i64) -> [u8; 8] {
    (time_ms.cast_unsigned() ^ (1 << 63)).to_be_bytes()
}

fn push_job(key: &mut Vec<u8>, job: DeliveryJobId) {
    key.extend_from_slice(&job.message.0.to_be_bytes());
    key.extend_from_slice(&job.number.to_be_bytes());
}

pub(crate) fn summary() -> Vec<u8> {
    start(SUMMARY)
}

pub(crate) fn message(message: QueuedMessageId) -> Vec<u8> {
    let mut key = start(MESSAGE);
    key.extend_from_slice(&message.0.to_be_bytes());
    key
}

pub(crate) fn job(job: DeliveryJobId) -> Vec<u8> {
    let mut key = start(JOB);
    push_job(&mut key, job);
    key
}

/// Prefix of all jobs of a message.
pub(crate) fn jobs_of(message: QueuedMessageId) -> Vec<u8> {
    let mut key = start(JOB);
    key.extend_from_slice(&message.0.to_be_bytes());
    key
}

/// Prefix of all waiting jobs of a destination.
pub(crate) fn waiting_for(destination: &Domain) -> Vec<u8> {
    let mut key = start(WAITING);
    key.extend_from_slice(destination.as_str().as_bytes());
    key.push(END);
    key
}

pub(crate) fn waiting(destination: &Domain, due_ms: i64, job: DeliveryJobId) -> Vec<u8> {
    let mut key = waiting_for(destination);
    key.extend_from_slice(&time(due_ms));
    push_job(&mut key, job);
    key
}

/// Start of a destination's jobs that are due after `due_ms`.
pub(crate) fn waiting_after(destination: &Domain, due_ms: i64) -> Vec<u8> {
    let mut key = waiting_for(destination);
    key.extend_from_slice(&time(due_ms.saturating_add(1)));
    key
}

pub(crate) fn destination(destination: &Domain) -> Vec<u8> {
    let mut key = start(DESTINATION);
    key.extend_from_slice(destination.as_str().as_bytes());
    key
}

pub(crate) fn ready(time_ms: i64, destination: &Domain) -> Vec<u8> {
    let mut key = start(READY);
    key.extend_from_slice(&time(time_ms));
    key.extend_from_slice(destination.as_str().as_bytes());
    key
}

pub(crate) fn claim(claim: JobClaimId) -> Vec<u8> {
    let mut key = start(CLAIM);
    key.extend_from_slice(&claim.0.to_be_bytes());
    key
}

pub(crate) fn claim_expiry(time_ms: i64, claim: JobClaimId) -> Vec<u8> {
    let mut key = start(CLAIM_EXPIRY);
    key.extend_from_slice(&time(time_ms));
    key.extend_from_slice(&claim.0.to_be_bytes());
    key
}

/// Prefix of all jobs of a claim.
pub(crate) fn claimed_by(claim: JobClaimId) -> Vec<u8> {
    let mut key = start(CLAIMED);
    key.extend_from_slice(&claim.0.to_be_bytes());
    key
}

pub(crate) fn claimed(claim: JobClaimId, job: DeliveryJobId) -> Vec<u8> {
    let mut key = claimed_by(claim);
    push_job(&mut key, job);
    key
}

pub(crate) fn message_age(received_ms: i64, message: QueuedMessageId) -> Vec<u8> {
    let mut key = start(MESSAGE_AGE);
    key.extend_from_slice(&time(received_ms));
    key.extend_from_slice(&message.0.to_be_bytes());
    key
}

pub(crate) fn undeliverable(since_ms: i64, job: DeliveryJobId) -> Vec<u8> {
    let mut key = start(UNDELIVERABLE);
    key.extend_from_slice(&time(since_ms));
    push_job(&mut key, job);
    key
}

pub(crate) fn original(bounce: QueuedMessageId) -> Vec<u8> {
    let mut key = start(ORIGINAL);
    key.extend_from_slice(&bounce.0.to_be_bytes());
    key
}

/// Exclusive end key for the entries up to and including `time_ms`, in one of the tables ordered by
/// time.
pub(crate) fn up_to_time(tag: u8, time_ms: i64) -> Vec<u8> {
    let mut key = start(tag);
    key.extend_from_slice(&time(time_ms.saturating_add(1)));
    key
}

/// Returns the job ID at the end of a key.
pub(crate) fn parse_job(key: &[u8]) -> Result<DeliveryJobId, Damage> {
    let last: &[u8; 12] = key.last_chunk().ok_or(CUT_SHORT)?;
    let (message, number) = last.split_at(8);
    match (message.first_chunk(), number.first_chunk()) {
        (Some(message), Some(number)) => Ok(DeliveryJobId {
            message: QueuedMessageId(u64::from_be_bytes(*message)),
            number: u32::from_be_bytes(*number),
        }),
        _ => Err(CUT_SHORT),
    }
}

/// Returns the message or claim ID at the end of a key.
pub(crate) fn parse_id(key: &[u8]) -> Result<u64, Damage> {
    let last = key.last_chunk().ok_or(CUT_SHORT)?;
    Ok(u64::from_be_bytes(*last))
}

/// Splits a key of a table ordered by time into the time and the rest.
pub(crate) fn parse_time(key: &[u8]) -> Result<(i64, &[u8]), Damage> {
    let (time, rest) = key.get(1..).and_then(<[u8]>::split_first_chunk).ok_or(CUT_SHORT)?;
    let time_ms = (u64::from_be_bytes(*time) ^ (1 << 63)).cast_signed();
    Ok((time_ms, rest))
}

/// Parses the time and the destination from a key of a table ordered by time.
pub(crate) fn parse_ready(key: &[u8]) -> Result<(i64, Domain), Damage> {
    let (time_ms, name) = parse_time(key)?;
    Ok((time_ms, parse_domain(name)?))
}

/// Returns the destination from its key in table `54`.
pub(crate) fn parse_destination(key: &[u8]) -> Result<Domain, Damage> {
    parse_domain(key.get(1..).ok_or(CUT_SHORT)?)
}

fn parse_domain(name: &[u8]) -> Result<Domain, Damage> {
    let text = std::str::from_utf8(name).ok();
    text.and_then(|text| Domain::parse_lenient(text).ok())
        .ok_or(Damage("a destination's key is not a domain"))
}

const CUT_SHORT: Damage = Damage("a queue key is truncated");

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn keys_are_read_back() {
        let (of, name) = (
            DeliveryJobId { message: QueuedMessageId(7), number: 3 },
            Domain::parse("a.example").unwrap(),
        );
        assert_eq!(parse_job(&job(of)), Ok(of));
        assert_eq!(parse_job(&waiting(&name, -5, of)), Ok(of));
        assert_eq!(parse_job(&claimed(JobClaimId(1), of)), Ok(of));
        assert_eq!(parse_ready(&ready(-5, &name)), Ok((-5, name.clone())));
        assert_eq!(parse_destination(&destination(&name)), Ok(name));
        assert_eq!(parse_id(&claim_expiry(9, JobClaimId(4))), Ok(4));
    }

    #[test]
    fn one_destination_is_not_another_s_beginning() {
        let (short, long) =
            (Domain::parse("a.example").unwrap(), Domain::parse("a.example.test").unwrap());
        assert!(!waiting_for(&long).starts_with(&waiting_for(&short)));
    }

    proptest! {
        #[test]
        fn never_panics_on_garbage(key in prop::collection::vec(any::<u8>(), 0..40)) {
            let _ = (parse_job(&key), parse_id(&key), parse_ready(&key), parse_destination(&key));
        }
    }
}
